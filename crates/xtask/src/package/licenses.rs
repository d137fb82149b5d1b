//! The licences of the crates that are compiled into the server: most of them ask to be passed on with it.

use crate::steps::{FULL, Workspace, cargo, printed};
use anyhow::{Context as _, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// A list of the crates, then each text of a licence once, with the crates that bring it.
pub(super) fn gather(workspace: &Workspace) -> Result<String> {
    let mut tree = cargo(workspace);
    tree.args(["tree", "--quiet", "--locked", "--package=tollgate", "--edges=normal,no-proc-macro"]);
    let tree = printed(tree.args([FULL, "--prefix=none", "--format={p}: {l}"]))?;
    // The workspace's own crates come with their paths.
    let crates: BTreeSet<&str> =
        tree.lines().filter(|line| !line.contains(" (/")).map(|line| line.trim_end_matches(" (*)")).collect();
    let registries = entries(&cargo_home()?.join("registry/src"));
    let mut texts: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for name in crates.iter().filter_map(|line| line.split(':').next()) {
        let mut places = registries.iter().map(|registry| registry.join(name.replacen(" v", "-", 1)));
        let sources = places.find(|place| place.exists());
        for file in license_files(&sources.with_context(|| format!("Cargo has no sources of {name}"))?) {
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
    let usual = || std::env::home_dir().map(|home| home.join(".cargo"));
    std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(usual).context("CARGO_HOME is not set")
}

/// Those of the crate, and those of a C library in one of its directories.
fn license_files(sources: &Path) -> Vec<PathBuf> {
    let is_license = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        path.is_file() && ["LICENSE", "COPYING", "NOTICE"].iter().any(|word| name.starts_with(word))
    };
    let top = entries(sources);
    top.iter().flat_map(|path| entries(path)).chain(top.clone()).filter(is_license).collect()
}

/// Nothing for what is no directory.
fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
