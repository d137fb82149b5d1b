//! Collects the licenses of the server's dependencies, most of which must be distributed with the binary.

use crate::steps::{FULL, Workspace, capture_stdout, cargo};
use anyhow::{Context as _, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Returns the list of dependencies, followed by each distinct license text and the crates that use it.
pub(super) fn gather(workspace: &Workspace) -> Result<String> {
    let mut tree = cargo(workspace);
    tree.args(["tree", "--quiet", "--locked", "--package=tollgate", "--edges=normal,no-proc-macro"]);
    let tree = capture_stdout(tree.args([FULL, "--prefix=none", "--format={p}: {l}"]))?;
    // Skip workspace crates, which `cargo tree` prints with a path.
    let crates: BTreeSet<&str> =
        tree.lines().filter(|line| !line.contains(" (/")).map(|line| line.trim_end_matches(" (*)")).collect();
    let registries = entries(&cargo_home()?.join("registry/src"));
    let mut texts: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for name in crates.iter().filter_map(|line| line.split(':').next()) {
        let mut candidates = registries.iter().map(|registry| registry.join(name.replacen(" v", "-", 1)));
        let sources = candidates.find(|candidate| candidate.exists());
        for file in license_files(&sources.with_context(|| format!("cannot find the sources of {name}"))?) {
            texts.entry(String::from_utf8_lossy(&fs::read(file)?).into_owned()).or_default().insert(name);
        }
    }
    let mut all = format!("Tollgate contains these libraries:\n\n{}\n", Vec::from_iter(crates).join("\n"));
    for (text, names) in texts {
        all += &format!("\n==== {}\n\n{text}", Vec::from_iter(names).join(", "));
    }
    Ok(all)
}

fn cargo_home() -> Result<PathBuf> {
    let default_home = || std::env::home_dir().map(|home| home.join(".cargo"));
    std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(default_home).context("CARGO_HOME is not set")
}

/// Returns a crate's license files, including those of C libraries vendored one level down.
fn license_files(sources: &Path) -> Vec<PathBuf> {
    let is_license = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        path.is_file() && ["LICENSE", "COPYING", "NOTICE"].iter().any(|word| name.starts_with(word))
    };
    let top = entries(sources);
    top.iter().flat_map(|path| entries(path)).chain(top.clone()).filter(is_license).collect()
}

/// Returns the entries of `directory`, or nothing if it is not a readable directory.
fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
