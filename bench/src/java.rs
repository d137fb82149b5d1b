//! Compiles the Java contenders against their Maven dependencies.

use std::{fs, path::PathBuf, process::Command};

use anyhow::Context as _;
use tempfile::TempDir;

use crate::{contenders::process::run, installation};

/// Compiled Java classes and their class path.
pub(crate) struct Classes {
    pub(crate) directory: TempDir,
    pub(crate) class_path: String,
    jars: PathBuf,
}

impl Classes {
    /// Compiles `sources`, given as pairs of file name and contents.
    pub(crate) fn compile(name: &str, pom: &str, sources: &[(&str, &str)]) -> anyhow::Result<Classes> {
        let jars = installation::jars(name, pom)?;
        let directory = tempfile::Builder::new().prefix("bench-java-").tempdir()?;
        let class_path = format!("{}:{}/*", directory.path().display(), jars.display());
        let mut javac = Command::new("javac");
        javac.args(["-proc:none", "-cp", &class_path, "-d"]).arg(directory.path());

        for (name, text) in sources {
            let path = directory.path().join(name);
            fs::write(&path, text)?;
            javac.arg(path);
        }

        run(&mut javac)?;
        Ok(Classes { directory, class_path, jars })
    }

    /// Returns the version of a dependency, parsed from its JAR file name.
    pub(crate) fn version_of(&self, jar: &str) -> anyhow::Result<String> {
        let names = fs::read_dir(&self.jars)?.flatten().map(|entry| entry.file_name().into_string());
        let version = names.flatten().find_map(|name| {
            Some(name.strip_prefix(jar)?.strip_prefix('-')?.strip_suffix(".jar")?.to_owned())
        });
        version.with_context(|| format!("{jar} not found in {}", self.jars.display()))
    }
}
