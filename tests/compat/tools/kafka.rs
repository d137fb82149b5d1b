//! Launchers for the programs in `tests/kafka`. Each uses a pinned, unmodified Kafka client that `cargo xtask
//! tools` installs.

use super::{Java, directory, installed, venv_python};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

pub(crate) const JAVA_VERSIONS: [&str; 3] = ["2.3.0", "3.9.2", "4.4.0"];

/// The Python clients and their test programs.
pub(crate) const PYTHON_CLIENTS: [(&str, &str); 6] = [
    ("confluent-kafka", "confluent.py"),
    ("kafka-python-2.0", "kafka_python.py"),
    ("kafka-python-2.3", "kafka_python.py"),
    ("kafka-python-3.0", "kafka_python.py"),
    ("aiokafka", "aio.py"),
    ("faust-streaming", "faust_worker.py"),
];

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kafka").join(path)
}

/// Returns a command that runs `program` with `client`. The caller appends the server address, the scenario
/// and its arguments.
pub(crate) fn python(client: &str, program: &str) -> Command {
    let mut command = venv_python(&installed(&format!("kafka-python/{client}")));
    command.arg(source("python").join(program));
    command
}

/// Returns a command that runs the kcat scenarios. It clears Cargo's `LD_LIBRARY_PATH` so that kcat loads the
/// system's librdkafka.
pub(crate) fn kcat() -> Command {
    let mut command = Command::new("python3");
    command.env_remove("LD_LIBRARY_PATH");
    command.env("PYTHONDONTWRITEBYTECODE", "1").arg(source("python/kcat.py"));
    command
}

pub(crate) fn javascript() -> Command {
    let modules = installed("kafka-js").join("node_modules");
    let mut command = Command::new("node");
    command.env("NODE_PATH", modules).arg(source("js/kafka_caller.js"));
    command
}

pub(crate) fn go(client: &str) -> Command {
    Command::new(directory().join("kafka-go").join(client))
}

/// Compiles the Java program against a client version. Its main class is `KafkaCaller`.
pub(crate) fn java(version: &str, sources: &[PathBuf]) -> Java {
    let jars = installed(&format!("kafka-java/{version}"));
    Java::compile_with(&jars, sources)
}
