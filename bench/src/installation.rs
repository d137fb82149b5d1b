//! Installs the contenders' dependencies from PyPI and Maven Central, and caches them in
//! `target/bench-peers`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use anyhow::Context as _;

use crate::contenders::process::run;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/bench-peers");

/// Creates a virtual environment from the contents of a `requirements.txt`, and returns its directory.
pub(crate) fn python(name: &str, requirements: &str) -> anyhow::Result<PathBuf> {
    install_once(name, requirements, |directory| {
        run(Command::new("python3").args(["-m", "venv"]).arg(directory))?;
        let list = directory.join("requirements.txt");
        fs::write(&list, requirements)?;

        let mut pip = Command::new(directory.join("bin/python"));
        pip.args(["-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check", "-r"])
            .arg(list);
        run(&mut pip)
    })
}

/// Downloads the dependencies of a `pom.xml`, and returns the directory that contains the JARs.
pub(crate) fn jars(name: &str, pom: &str) -> anyhow::Result<PathBuf> {
    install_once(name, pom, |directory| {
        let path = directory.join("pom.xml");
        fs::write(&path, pom)?;
        let mut maven = Command::new("mvn");
        maven.args(["--quiet", "--batch-mode", "dependency:copy-dependencies", "--file"]).arg(path);
        run(maven.arg("-DoutputDirectory=."))
    })
}

/// Runs `install` in an empty directory, unless a complete installation of the same `manifest` exists.
fn install_once(
    name: &str,
    manifest: &str,
    install: impl FnOnce(&Path) -> anyhow::Result<String>,
) -> anyhow::Result<PathBuf> {
    // Tests may call this concurrently.
    static INSTALLING: Mutex<()> = Mutex::new(());

    let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = Path::new(DIRECTORY).join(name);
    let marker = directory.join("installed");
    if fs::read_to_string(&marker).is_ok_and(|found| found == manifest) {
        return Ok(directory);
    }

    eprintln!("installing {name}");
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("removing {}", directory.display()))?;
    }

    fs::create_dir_all(&directory).with_context(|| format!("creating {}", directory.display()))?;
    install(&directory).with_context(|| format!("installing {name}"))?;
    fs::write(&marker, manifest).with_context(|| format!("writing {}", marker.display()))?;
    Ok(directory)
}
