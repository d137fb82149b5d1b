//! Collects the licenses of the server's dependencies, most of which must be distributed with the binary.

use super::dependencies::{Crate, Graph};
use anyhow::{Context as _, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Returns the list of dependencies, followed by each distinct license text and the crates that use it.
pub(super) fn gather(graph: &Graph) -> Result<String> {
    let registries = entries(&cargo_home()?.join("registry/src"));
    let mut all = String::from("Tollgate contains these libraries:\n\n");
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for Crate { name, version, license, .. } in graph.keys().filter(|package| !package.is_workspace_member) {
        all += &format!("{name} v{version}: {license}\n");
        let mut candidates = registries.iter().map(|registry| registry.join(format!("{name}-{version}")));
        let sources = candidates.find(|candidate| candidate.exists());
        for file in license_files(&sources.with_context(|| format!("cannot find the sources of {name}"))?) {
            let text = String::from_utf8_lossy(&fs::read(file)?).into_owned();
            texts.entry(text).or_default().insert(format!("{name} v{version}"));
        }
    }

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
