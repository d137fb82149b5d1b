//! Packs of rules as folders: read for the configuration, and for `tollgate rules`; written down from those
//! that the program brings along. Never knows: what is in the files.

use anyhow::{Context, Result, anyhow, ensure};
use std::{fs, path::Path};
use tollgate_rules::bundled::PackFiles;
use tollgate_schema::{catalog::PackDef, ddl::DDL_BYTES_MAX};

/// Files that belong to a pack, by how their names end. Those of models do if a policy names them.
pub const ENDINGS: [&str; 3] = [".toml", ".csv", ".sql"];

/// What the pack in a folder is called.
pub fn name_of(folder: &Path) -> String {
    folder.file_name().map(|name| name.to_string_lossy().replace('-', "_")).unwrap_or_default()
}

/// Reads a pack, which has the name of its folder.
pub fn read(folder: &Path) -> Result<PackDef> {
    let shown = folder.display();
    let whole = folder.canonicalize().with_context(|| format!("the pack {shown} could not be read"))?;
    let name = name_of(&whole);
    ensure!(
        tollgate_rules::is_name(&name),
        "the pack {shown} has its folder's name, and that is no name: letters, digits and _"
    );
    let mut files = Vec::new();
    let mut others = Vec::new();
    let mut bytes = 0;
    for entry in fs::read_dir(&whole).with_context(|| format!("the pack {shown} could not be read"))? {
        let path = entry?.path();
        let file = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if !path.is_file() {
            continue;
        }
        if !ENDINGS.iter().any(|ending| file.ends_with(ending)) {
            others.push((file, path));
            continue;
        }
        let size = fs::metadata(&path)?.len();
        bytes += size;
        ensure!(bytes < DDL_BYTES_MAX as u64, "the pack {shown} is larger than {DDL_BYTES_MAX} bytes");
        let content = fs::read(&path).with_context(|| format!("{} could not be read", path.display()))?;
        let text = String::from_utf8(content).map_err(|error| {
            let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = before.split(|byte| *byte == b'\n').count();
            anyhow!(
                "{}:{line}: this is no UTF-8; Excel writes that if it saves as \"CSV UTF-8\"",
                path.display()
            )
        })?;
        files.push((file, text));
    }
    ensure!(!files.is_empty(), "the pack {shown} has no file: a .toml for each policy, and a schema.sql");
    let mut pack = PackDef { name, files };
    let models = tollgate_rules::model_files(&pack);
    for (file, path) in others.into_iter().filter(|(file, _)| models.contains(file)) {
        let too_large = format!("with {file} the pack {shown} is larger than {DDL_BYTES_MAX} bytes");
        ensure!(fs::metadata(&path)?.len() < DDL_BYTES_MAX as u64, "{too_large}; train a smaller model");
        let content = fs::read(&path).with_context(|| format!("{} could not be read", path.display()))?;
        let text = tollgate_cel::models::model_text(&file, &content);
        bytes += text.len() as u64;
        ensure!(bytes < DDL_BYTES_MAX as u64, "{too_large} as text; train a smaller model");
        pack.files.push((file, text));
    }
    pack.files.sort_unstable();
    Ok(pack)
}

/// Writes a pack's files into a folder of its own, unless there is one: what a user changed stays. Whether it
/// did.
pub fn write(folder: &Path, files: PackFiles) -> Result<bool> {
    if folder.exists() {
        return Ok(false);
    }
    let failed = || format!("the pack {} could not be written", folder.display());
    fs::create_dir_all(folder).with_context(failed)?;
    files.iter().try_for_each(|(name, text)| fs::write(folder.join(name), text)).with_context(failed)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_a_pack() {
        let temporary = tempfile::tempdir().expect("a directory");
        let folder = temporary.path().join("my-shop");
        fs::create_dir(&folder).expect("a folder");
        assert!(read(&folder).is_err_and(|error| error.to_string().contains("has no file")));
        for name in ["b.toml", "a.csv", "notes.md"] {
            fs::write(folder.join(name), name).expect("a file");
        }
        let pack = read(&folder).expect("a pack");
        assert_eq!(pack.name, "my_shop");
        assert_eq!(pack.files, [("a.csv", "a.csv"), ("b.toml", "b.toml")].map(|(a, b)| (a.into(), b.into())));
    }

    #[test]
    fn a_pack_has_the_models_that_it_names() {
        let temporary = tempfile::tempdir().expect("a directory");
        let folder = temporary.path().join("shop");
        let policy = "policy = 'p'
            models.a = { file = 'a.onnx', inputs = [] }
            models.b = { file = '../outside.json', inputs = [] }";
        write(&folder, &[("sample.json", "{}"), ("../outside.json", "{}")]).expect("written");
        fs::write(folder.join("p.toml"), policy).expect("a file");
        fs::write(folder.join("a.onnx"), [0xFF, 0]).expect("a file");
        let expected = [("a.onnx", "/wA="), ("p.toml", policy)].map(|(a, b)| (a.into(), b.into()));
        assert_eq!(read(&folder).expect("a pack").files, expected);
        fs::write(folder.join("a.onnx"), vec![0; DDL_BYTES_MAX / 4 * 3]).expect("a file");
        assert!(read(&folder).is_err_and(|error| error.to_string().contains("with a.onnx")));
    }

    #[test]
    fn a_folder_that_is_there_stays_as_it_is() {
        let temporary = tempfile::tempdir().expect("a directory");
        let folder = temporary.path().join("shop");
        assert!(write(&folder, &[("a.toml", "first")]).expect("written"));
        assert!(!write(&folder, &[("a.toml", "second")]).expect("left alone"));
        assert_eq!(read(&folder).expect("a pack").files, [("a.toml".to_string(), "first".to_string())]);
    }
}
