//! Launchers for the third-party programs that `cargo xtask tools` installs. A missing tool fails the test.

pub(crate) mod kafka;
mod kafka_broker;
mod link;
mod service;

pub(crate) use kafka_broker::{BrokerSettings, KafkaBroker};
pub(crate) use link::Link;
pub(crate) use service::Service;

use crate::support::programs::run;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

pub(crate) const JAVA_CLIENT_VERSIONS: [&str; 2] = ["16.0.0", "11.4.2"];

/// JVM options that disable the optimizing compiler and concurrent GC, which do not pay off in short runs.
pub(crate) const SHORT_LIVED_JVM: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// Returns the directory that `cargo xtask tools` installs into.
pub(crate) fn directory() -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("CARGO_TARGET_TMPDIR has a parent");
    target.join("test-tools")
}

/// Returns the directory of a tool. Panics if the tool is not installed.
pub(crate) fn installed(name: &str) -> PathBuf {
    let path = directory().join(name);
    assert!(path.join("installed").exists(), "{name} is not installed; run `cargo xtask tools`");
    path
}

/// Returns a Python command that can import the VoltDB client.
pub(crate) fn python() -> Command {
    venv_python(&installed("python"))
}

/// Returns the interpreter of a virtual environment. Bytecode is cached outside the source tree, because
/// compiling a client takes longer than most scenarios.
pub(crate) fn venv_python(environment: &Path) -> Command {
    let mut command = Command::new(environment.join("bin/python"));
    command.env_remove("PYTHONDONTWRITEBYTECODE").env("PYTHONPYCACHEPREFIX", directory().join("bytecode"));
    command.env("PYTHONUNBUFFERED", "1");
    command
}

/// Returns a command that runs a script of `tests/console` against Chromium.
pub(crate) fn browser(script: &str) -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", installed("console").join("node_modules"));
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/console").join(script));
    command
}

/// Java test programs compiled against one version of a client library.
pub(crate) struct Java {
    class_path: String,
    _classes: tempfile::TempDir,
}

impl Java {
    /// Compiles sources against a version of the VoltDB client.
    pub(crate) fn compile(version: &str, sources: &[PathBuf]) -> Java {
        Java::compile_with(&installed(&format!("java/{version}")), sources)
    }

    /// Compiles sources against the jars in a directory.
    pub(crate) fn compile_with(jars: &Path, sources: &[PathBuf]) -> Java {
        let classes = tempfile::tempdir().expect("cannot create a temporary directory");
        let class_path = format!("{}:{}/*", classes.path().display(), jars.display());
        let mut javac = Command::new("javac");
        javac.args(SHORT_LIVED_JVM.map(|option| format!("-J{option}")));
        javac.args(["-Xlint:all,-processing,-classfile,-path", "-Werror", "-cp", &class_path, "-d"]);
        run(javac.arg(classes.path()).args(sources));
        Java { class_path, _classes: classes }
    }

    /// Returns a command that runs `class`. Older clients need `--add-opens` to access JDK internals.
    pub(crate) fn start(&self, class: &str) -> Command {
        let mut command = Command::new("java");
        command.args(["-Xmx256m", "-ea", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED"]);
        command.args(SHORT_LIVED_JVM).args(["-cp", &self.class_path, class]);
        command
    }
}

/// Returns the Java source files in a directory of the repository.
pub(crate) fn java_sources(directory: &str) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let entries = fs::read_dir(&directory).expect("cannot list the Java sources");
    let paths = entries.map(|entry| entry.expect("cannot read a directory entry").path());
    let mut sources: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "java")).collect();
    sources.sort();
    sources
}

/// Returns a psql command that connects to `url` and ignores the user's settings.
pub(crate) fn psql(url: &str) -> Command {
    let mut psql = Command::new("psql");
    psql.args(["--no-psqlrc", "--no-password", "--no-align", "--set", "ON_ERROR_STOP=1", url]);
    psql.env("LC_ALL", "C.UTF-8");
    psql
}
