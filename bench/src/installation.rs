//! What peers are made of and the workspace doesn't bring, from PyPI and Maven Central: installed into the
//! target directory once for each wish.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use anyhow::Context as _;

use crate::contenders::process::run;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/bench-peers");

/// An environment with the packages of a `requirements.txt`; the path is that of its directory.
pub(crate) fn python(name: &str, requirements: &str) -> anyhow::Result<PathBuf> {
    once(name, requirements, |directory| {
        run(Command::new("python3").args(["-m", "venv"]).arg(directory))?;
        let list = directory.join("requirements.txt");
        fs::write(&list, requirements)?;
        let mut pip = Command::new(directory.join("bin/python"));
        pip.args(["-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check", "-r"])
            .arg(list);
        run(&mut pip)
    })
}

/// A directory with the jars that a `pom.xml` names, and what they need.
pub(crate) fn jars(name: &str, pom: &str) -> anyhow::Result<PathBuf> {
    once(name, pom, |directory| {
        let path = directory.join("pom.xml");
        fs::write(&path, pom)?;
        let mut maven = Command::new("mvn");
        maven.args(["--quiet", "--batch-mode", "dependency:copy-dependencies", "--file"]).arg(path);
        run(maven.arg("-DoutputDirectory=."))
    })
}

/// Fills a directory unless it was filled for the same wish before; a half-filled one starts anew.
fn once(
    name: &str,
    wanted: &str,
    fill: impl FnOnce(&Path) -> anyhow::Result<String>,
) -> anyhow::Result<PathBuf> {
    // Tests run side by side.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = Path::new(DIRECTORY).join(name);
    let marker = directory.join("installed");
    if fs::read_to_string(&marker).is_ok_and(|found| found == wanted) {
        return Ok(directory);
    }
    eprintln!("installing {name}");
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("removing {}", directory.display()))?;
    }
    fs::create_dir_all(&directory).with_context(|| format!("making {}", directory.display()))?;
    fill(&directory).with_context(|| format!("installing {name}"))?;
    fs::write(&marker, wanted).with_context(|| format!("writing {}", marker.display()))?;
    Ok(directory)
}
