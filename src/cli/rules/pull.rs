//! `tollgate rules pull`, and the file in which a pack directory records the versions it is based on.

use super::{
    api::{Api, cell, path},
    models,
};
use crate::cli::{explain::version_suffix, options};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_api_http_admin::{
    packs::{PullRequest, PullResult},
    versions::VersionReference,
};
use tollgate_config::limits;
use tollgate_node::settings::packs;
use tollgate_rules::{model::Ruleset, model_store};
use tollgate_schema::catalog::PackDef;

const BASE_FILE: &str = ".tollgate-base";
const BASE_HEADER: &str = "# Rulesets that this pack was deployed as or pulled from, oldest first.";

type Contents = BTreeMap<String, Content>;

/// A file of a deployed pack.
struct Content {
    hash: String,
    /// `None` for a model that must be downloaded.
    bytes: Option<Vec<u8>>,
}

impl Content {
    fn decode(name: &str, text: &str) -> Result<Content> {
        if let Some(hash) = model_store::referenced_hash(text) {
            return Ok(Content { hash: hash.to_string(), bytes: None });
        }
        let bytes = model_store::file_bytes(name, text).map_err(|error| anyhow!("{name}: {error}"))?;
        Ok(Content { hash: model_store::hash(&bytes), bytes: Some(bytes) })
    }
}

fn read_if_exists(file: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", file.display())),
    }
}

/// Replaces a file atomically.
fn replace(directory: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    let temporary = directory.join(format!(".tollgate-{}", std::process::id()));
    let file = directory.join(name);
    let written = fs::write(&temporary, bytes).and_then(|()| fs::rename(&temporary, &file));
    written.with_context(|| format!("cannot write {}", file.display()))
}

fn recorded_bases(directory: &Path) -> Result<Vec<String>> {
    let bytes = read_if_exists(&directory.join(BASE_FILE))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes)
        .lines()
        .filter_map(Ruleset::parse)
        .map(|base| base.to_string())
        .collect())
}

/// Returns the rulesets that a directory may be based on, in ascending priority. The first entry is the
/// ruleset of the directory's current files. It lets the server recognize an unmodified copy that has no
/// `.tollgate-base` file.
pub(super) fn bases(directory: &Path) -> Result<Vec<String>> {
    let current = packs::read(directory).ok().map(|pack| tollgate_rules::ruleset(&pack).to_string());
    Ok(current.into_iter().chain(recorded_bases(directory)?).collect())
}

/// Records that a directory was deployed as, or pulled from, a ruleset.
pub(in crate::cli) fn record_base(directory: &Path, ruleset: &str) -> Result<()> {
    let mut bases = recorded_bases(directory)?;
    bases.retain(|base| base != ruleset);
    bases.push(ruleset.to_string());
    let recent = bases[bases.len().saturating_sub(limits::PACK_BASES_MAX)..].join("\n");
    replace(directory, BASE_FILE, format!("{BASE_HEADER}\n{recent}\n").as_bytes())
}

#[derive(Args)]
pub(super) struct Pull {
    /// The pack directory, named after the pack; it is created if it does not exist
    #[arg(value_name = "DIR", value_parser = options::path())]
    directory: PathBuf,
    /// Replace files that changed both locally and on the server, saving your version as FILE.orig
    #[arg(long)]
    force: bool,
    /// Version number or ruleset to pull, instead of the active one
    #[arg(long, value_name = "VERSION")]
    ruleset: Option<String>,
    #[command(flatten)]
    api: Api,
}

/// Decodes the files that belong in a pack directory, and returns the names of the skipped files. File names
/// are untrusted, because anyone who can deploy chooses them. A name is skipped if it could refer to another
/// directory or to a kind of file that packs do not use.
fn decode(files: BTreeMap<String, String>) -> Result<(Contents, Vec<String>)> {
    let pack = PackDef { name: String::new(), files: files.into_iter().collect() };
    let models = tollgate_rules::model_files(&pack);
    let mut contents = Contents::new();
    let mut skipped = Vec::new();

    for (name, text) in &pack.files {
        let is_safe_name =
            !name.starts_with('.') && !name.contains(['/', '\\']) && !name.contains(char::is_control);
        if is_safe_name
            && (models.contains(name) || packs::EXTENSIONS.iter().any(|extension| name.ends_with(extension)))
        {
            contents.insert(name.clone(), Content::decode(name, text)?);
        } else {
            skipped.push(name.clone());
        }
    }

    Ok((contents, skipped))
}

impl Pull {
    pub(super) fn run(self) -> Result<ExitCode> {
        let name = packs::name_of(&self.directory.canonicalize().unwrap_or_else(|_| self.directory.clone()));
        let request = PullRequest {
            bases: bases(&self.directory)?,
            ruleset: self.ruleset.clone().map(VersionReference::Text),
        };
        let PullResult { pack, ruleset, version, files, base_files } =
            self.api.post(&path(&["packs", &name, "pull"]), &request)?;

        let (remote, skipped) = decode(files)?;
        for name in skipped {
            eprintln!("warning: skipped {name:?}, which is not a valid name for a file in a pack directory");
        }

        let changes = self.update(&decode(base_files)?.0, &remote)?;
        record_base(&self.directory, &ruleset)?;

        let result = json!({ "pack": pack, "ruleset": ruleset, "version": version, "changes": changes });
        self.api.print(&result, |_| {
            let changes: String = changes.iter().map(|line| cell(line) + "\n").collect();
            format!("{changes}{pack}: pulled ruleset {ruleset}{}", version_suffix(version))
        })
    }

    /// Applies the changes from `base` to `remote` to the directory, and describes them.
    fn update(&self, base: &Contents, remote: &Contents) -> Result<Vec<String>> {
        let mut outdated = Vec::new();
        let mut conflicts = Vec::new();
        let mut report = Vec::new();
        for name in base.keys().chain(remote.keys()).map(String::as_str).collect::<BTreeSet<_>>() {
            let local = read_if_exists(&self.directory.join(name))?.map(|bytes| model_store::hash(&bytes));
            let base = base.get(name).map(|content| &content.hash);
            let remote = remote.get(name).map(|content| &content.hash);
            if local.as_ref() == remote {
                continue;
            }
            if base == remote {
                report.push(format!("preserved your changes to {name}"));
                continue;
            }

            outdated.push(name);
            if local.is_some() && local.as_ref() != base {
                conflicts.push(name);
            }
        }

        ensure!(
            self.force || conflicts.is_empty(),
            "pulling would overwrite your changes to {}, so no file was changed. Merge by hand with the \
             help of `tollgate rules diff`, or use --force to take the server's version and save yours as \
             FILE.orig",
            conflicts.join(", ")
        );

        // Download first, so that a failure leaves the directory unchanged.
        let mut updates = Vec::new();
        for &name in &outdated {
            updates.push(match remote.get(name) {
                Some(Content { bytes: Some(bytes), .. }) => Some(bytes.clone()),
                Some(Content { hash, bytes: None }) => Some(models::download(&self.api, name, hash)?),
                None => None,
            });
        }

        fs::create_dir_all(&self.directory)
            .with_context(|| format!("cannot create {}", self.directory.display()))?;
        for name in conflicts {
            let mut backup = format!("{name}.orig");
            while self.directory.join(&backup).exists() {
                backup += ".orig";
            }

            fs::copy(self.directory.join(name), self.directory.join(&backup))
                .with_context(|| format!("cannot write {backup}"))?;
            report.push(format!("saved your version of {name} as {backup}"));
        }

        for (name, update) in outdated.into_iter().zip(updates) {
            if let Some(bytes) = update {
                replace(&self.directory, name, &bytes)?;
                report.push(format!("updated {name}"));
            } else {
                fs::remove_file(self.directory.join(name))
                    .with_context(|| format!("cannot remove {name}"))?;
                report.push(format!("removed {name}"));
            }
        }

        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pack_files_inside_the_directory_are_written() {
        let policy = "policy = 'p'\nmodels.a = { file = 'a.onnx', inputs = [] }";
        let hostile = ["../x.toml", ".mise.toml", "/x.sql", "Makefile"];
        let files =
            hostile.map(|name| (name, "")).into_iter().chain([("p.toml", policy), ("a.onnx", "/wA=")]);
        let (contents, skipped) =
            decode(files.map(|(name, text)| (name.into(), text.into())).collect()).unwrap();
        assert_eq!(skipped, hostile);
        assert_eq!(contents["a.onnx"].bytes, Some(vec![0xFF, 0]));
    }
}
