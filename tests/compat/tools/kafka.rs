//! Callers of the Kafka endpoint in other languages, each with an unmodified client of a named version.
//! `cargo xtask tools` installs the clients; the programs stand in tests/kafka.

use super::{Java, directory, installed, python_of};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

pub(crate) const JAVA_VERSIONS: [&str; 3] = ["2.3.0", "3.9.0", "4.4.0"];

/// Python's clients, and the program that is written for each.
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

/// A Python program with its client: the arguments are the server's address, a scenario, and what that needs.
pub(crate) fn python(client: &str, program: &str) -> Command {
    let mut command = python_of(&installed(&format!("kafka-python/{client}")));
    command.arg(source("python").join(program));
    command
}

/// The program that runs kcat, which is a Debian package; with that package's librdkafka, not with the one
/// whose directory cargo names to what it starts.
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

/// The one Java program, compiled against one version; start its class `KafkaCaller`.
pub(crate) fn java(version: &str, sources: &[PathBuf]) -> Java {
    let jars = installed(&format!("kafka-java/{version}"));
    Java::compile_with(&jars, sources)
}
