//! Reads rule packs from directories and writes bundled packs to disk.

use anyhow::{Context, Result, anyhow, ensure};
use std::{fs, path::Path};
use tollgate_rules::{bundled::PackFiles, model_store};
use tollgate_schema::{catalog::PackDef, ddl::DDL_BYTES_MAX};

/// Extensions of the files that belong to a pack. Model files are included only if a policy references them.
pub const EXTENSIONS: [&str; 3] = [".toml", ".csv", ".sql"];

/// Returns the pack name for a directory: its last component, with `-` replaced by `_`.
pub fn name_of(directory: &Path) -> String {
    directory.file_name().map(|name| name.to_string_lossy().replace('-', "_")).unwrap_or_default()
}

/// Reads the pack in a directory. Its model files become references; see [`model_store::add_local`].
///
/// # Errors
///
/// Fails if the directory is unreadable, has an invalid name or contains no pack files, if a text file is not
/// UTF-8, or if the pack is too large.
pub fn read(directory: &Path) -> Result<PackDef> {
    let display_path = directory.display();
    let canonical = directory.canonicalize().with_context(|| format!("cannot read pack {display_path}"))?;
    ensure!(canonical.is_dir(), "{display_path} is not a directory; specify the directory of the pack");

    let name = name_of(&canonical);
    ensure!(
        tollgate_rules::is_name(&name),
        "invalid name for pack directory {display_path}; use only letters, digits and underscores"
    );

    let mut files = Vec::new();
    let mut others = Vec::new();
    let mut bytes = 0;
    for entry in fs::read_dir(&canonical).with_context(|| format!("cannot read pack {display_path}"))? {
        let path = entry?.path();
        let file = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if !path.is_file() {
            continue;
        }
        if !EXTENSIONS.iter().any(|extension| file.ends_with(extension)) {
            others.push((file, path));
            continue;
        }

        ensure!(
            file != "tollgate.toml",
            "{display_path} contains the server's tollgate.toml; move the pack to a directory of its own"
        );

        bytes += fs::metadata(&path)?.len();
        ensure!(bytes < DDL_BYTES_MAX as u64, "pack {display_path} is larger than {DDL_BYTES_MAX} bytes");

        let content = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let text = String::from_utf8(content).map_err(|error| {
            let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = before.split(|byte| *byte == b'\n').count();
            anyhow!("{}:{line}: invalid UTF-8; in Excel, save the file as \"CSV UTF-8\"", path.display())
        })?;
        files.push((file, text));
    }

    ensure!(
        !files.is_empty(),
        "pack {display_path} has no files; add a .toml file for each policy and a schema.sql"
    );

    let mut pack = PackDef { name, files };
    let models = tollgate_rules::model_files(&pack);
    for (file, path) in others.into_iter().filter(|(file, _)| models.contains(file)) {
        let reference = model_store::add_local(&file, read_model(&path)?);
        pack.files.push((file, reference));
    }

    // Directory order varies, but all nodes must derive the same pack from the same files.
    pack.files.sort_unstable();
    Ok(pack)
}

/// Reads a model file.
///
/// # Errors
///
/// Fails if the file is unreadable or too large.
pub fn read_model(path: &Path) -> Result<Vec<u8>> {
    let name = path.display();
    let limit = model_store::BYTES_MAX as u64;
    let size = fs::metadata(path).with_context(|| format!("cannot read {name}"))?.len();
    ensure!(
        size <= limit,
        "model {name} has {size} bytes, but the limit is {} MiB; train a smaller model",
        limit >> 20
    );

    fs::read(path).with_context(|| format!("cannot read {name}"))
}

/// Writes a pack to a new directory. Returns `false` without writing if the directory exists, which preserves
/// the user's edits.
pub fn write(directory: &Path, files: PackFiles) -> Result<bool> {
    if directory.exists() {
        return Ok(false);
    }

    let failed = || format!("cannot write pack {}", directory.display());
    fs::create_dir_all(directory).with_context(failed)?;
    for (name, text) in files {
        fs::write(directory.join(name), text).with_context(failed)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_pack_from_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("my-shop");
        fs::create_dir(&directory).unwrap();
        assert!(read(&directory).is_err_and(|error| error.to_string().contains("has no file")));

        for name in ["b.toml", "a.csv", "notes.md"] {
            fs::write(directory.join(name), name).unwrap();
        }

        assert!(read(&directory.join("b.toml")).unwrap_err().to_string().contains("is not a directory"));

        let pack = read(&directory).unwrap();
        assert_eq!(pack.name, "my_shop");
        assert_eq!(pack.files, ["a.csv", "b.toml"].map(|name| (name.to_string(), name.to_string())));
    }

    #[test]
    fn rejects_the_directory_of_a_server() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("shop");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("tollgate.toml"), "partitions = 4").unwrap();

        let error = read(&directory).unwrap_err().to_string();
        assert!(error.ends_with("move the pack to a directory of its own"), "{error}");
    }

    #[test]
    fn includes_only_referenced_models() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("shop");
        let policy = "policy = 'p'
            models.a = { file = 'a.onnx', inputs = [] }
            models.b = { file = '../outside.json', inputs = [] }";

        write(&directory, &[("sample.json", "{}"), ("../outside.json", "{}")]).unwrap();
        fs::write(directory.join("p.toml"), policy).unwrap();
        fs::write(directory.join("a.onnx"), [0xFF, 0]).unwrap();

        let reference = format!("sha256:{}", model_store::hash(&[0xFF, 0]));
        let expected =
            [("a.onnx", &*reference), ("p.toml", policy)].map(|(name, text)| (name.into(), text.into()));
        assert_eq!(read(&directory).unwrap().files, expected);

        fs::File::create(directory.join("a.onnx")).unwrap().set_len((64 << 20) + 1).unwrap();
        assert!(read(&directory).is_err_and(|error| error.to_string().contains("the limit is 64 MiB")));
    }

    #[test]
    fn write_preserves_existing_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("shop");
        assert!(write(&directory, &[("a.toml", "first")]).unwrap());
        assert!(!write(&directory, &[("a.toml", "second")]).unwrap());
        assert_eq!(read(&directory).unwrap().files, [("a.toml".to_string(), "first".to_string())]);
    }
}
