//! Installs pinned, unmodified Kafka clients and the Apache Kafka broker into the target directory, from
//! PyPI, npm, Maven Central and Go modules.

use crate::{
    steps::{Steps, Workspace, run_checked},
    suites::Tier,
    tools::{Program, install_once, install_python},
};
use anyhow::{Context as _, Result};
use std::{fs, path::Path, process::Command};

/// The required Debian packages: kcat and the build dependencies of librdkafka's tests.
pub(crate) const PROGRAMS: [Program; 7] = [
    Program { probe: &["kcat", "-V"], package: "kcat" },
    Program { probe: &["c++", "--version"], package: "g++" },
    Program { probe: &["make", "--version"], package: "make" },
    Program { probe: &["test", "-e", "/usr/include/openssl/ssl.h"], package: "libssl-dev" },
    Program { probe: &["test", "-e", "/usr/include/sasl/sasl.h"], package: "libsasl2-dev" },
    Program { probe: &["test", "-e", "/usr/include/zlib.h"], package: "zlib1g-dev" },
    Program { probe: &["test", "-e", "/usr/include/zstd.h"], package: "libzstd-dev" },
];

/// The compression codecs for kafka-python, which are separate packages.
const PYTHON_CODECS: [&str; 3] = ["python-snappy==0.7.3", "lz4==4.4.5", "zstandard==0.26.0"];

/// The Python clients, as pairs of virtual environment name and packages.
const PYTHON_CLIENTS: [(&str, &[&str]); 6] = [
    ("confluent-kafka", &["confluent-kafka[avro,json,protobuf,schemaregistry]==2.16.2"]),
    ("kafka-python-2.0", &["kafka-python==2.0.6", PYTHON_CODECS[0], PYTHON_CODECS[1], PYTHON_CODECS[2]]),
    ("kafka-python-2.3", &["kafka-python==2.3.3", PYTHON_CODECS[0], PYTHON_CODECS[1], PYTHON_CODECS[2]]),
    ("kafka-python-3.0", &["kafka-python==3.0.13", PYTHON_CODECS[0], PYTHON_CODECS[1], PYTHON_CODECS[2]]),
    ("aiokafka", &["aiokafka==0.15.0", "cramjam==2.15.1"]),
    ("faust-streaming", &["faust-streaming==0.15.6", "aiokafka==0.15.0", "cramjam==2.15.1"]),
];

/// The Apache Kafka Java client versions: the one in VoltDB's metro demo, a late 3.x release (4.0 dropped old
/// protocol versions), and the latest.
pub(crate) const JAVA_CLIENT_VERSIONS: [&str; 3] = ["2.3.0", "3.9.2", "4.4.0"];

/// The latest broker that completes its transactions after a crash. Releases 4.3.0 to 4.4.0 skip the marker
/// of a partition that has no leader (KAFKA-20734).
const CRASH_SAFE_BROKER_VERSION: &str = "4.2.2";

/// The Python clients and the Java client version that the regular tests use.
const REGULAR_CLIENTS: [&str; 3] = ["confluent-kafka", "faust-streaming", JAVA_CLIENT_VERSIONS[2]];

/// Installs the clients and the broker. The `tools` module installs `PROGRAMS`.
pub(crate) fn install(steps: &mut Steps<'_>, tier: Tier) {
    let is_needed = |client: &str| tier == Tier::Nightly || REGULAR_CLIENTS.contains(&client);

    for (name, packages) in PYTHON_CLIENTS.into_iter().filter(|(name, _)| is_needed(name)) {
        steps.step(&format!("Kafka client {name} for Python"), |workspace, _| {
            install_python(workspace, &format!("kafka-python/{name}"), packages)
        });
    }
    steps.step("Kafka client KafkaJS", |workspace, _| {
        install_javascript(workspace, "tests/kafka/js", "kafka-js")
    });
    for version in JAVA_CLIENT_VERSIONS.into_iter().filter(|version| is_needed(version)) {
        steps.step(&format!("Kafka client {version} for Java"), |workspace, _| {
            install_jars(workspace, "tests/kafka/java", &format!("kafka-java/{version}"), Some(version))
        });
    }
    if tier == Tier::Nightly {
        steps.step("Kafka clients for Go", |workspace, _| build_go_clients(workspace));
    }
    steps.step("Apache Kafka's broker", |workspace, _| {
        install_jars(workspace, "tests/kafka/broker", "kafka-broker", None)?;
        let directory = format!("kafka-broker-{CRASH_SAFE_BROKER_VERSION}");
        install_jars(workspace, "tests/kafka/broker", &directory, Some(CRASH_SAFE_BROKER_VERSION))
    });
}

/// Installs the dependencies in `source/package.json`. npm needs a copy of that file in the destination.
pub(crate) fn install_javascript(workspace: &Workspace, source: &str, directory: &str) -> Result<()> {
    let directory = workspace.tools().join(directory);
    let manifest = read(&workspace.root.join(source).join("package.json"))?;
    install_once(&directory, &manifest, || {
        fs::write(directory.join("package.json"), &manifest).context("writing package.json")?;
        let mut npm = Command::new("npm");
        npm.args(["install", "--silent", "--no-audit", "--no-fund", "--no-package-lock"]);
        run_checked(npm.current_dir(&directory))
    })
}

/// Copies the transitive runtime dependencies of a Maven project into `directory`.
pub(crate) fn install_jars(
    workspace: &Workspace,
    pom: &str,
    directory: &str,
    version: Option<&str>,
) -> Result<()> {
    let directory = workspace.tools().join(directory);
    let pom = workspace.root.join(pom).join("pom.xml");
    install_once(&directory, &read(&pom)?, || {
        let mut maven = Command::new("mvn");
        maven
            .args(["--quiet", "--batch-mode", "-Dstyle.color=never", "dependency:copy-dependencies"])
            .arg("-DincludeScope=runtime")
            .arg("--file")
            .arg(&pom);
        maven.args(version.map(|version| format!("-Dkafka.version={version}")));
        maven.arg(format!("-DoutputDirectory={}", directory.display()));
        run_checked(&mut maven)
    })
}

/// Builds the Go clients. This always runs, because Go has its own build cache.
fn build_go_clients(workspace: &Workspace) -> Result<()> {
    let directory = workspace.tools().join("kafka-go");
    fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let mut go = Command::new("go");

    // Optimizing the clients would take longer than running them.
    go.args(["build", "-mod=readonly", "-gcflags=all=-N -l", "-o"])
        .arg(&directory)
        .args(["./franz", "./sarama"]);
    go.current_dir(workspace.root.join("tests/kafka/go")).env("CGO_ENABLED", "0");
    run_checked(&mut go)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| path.display().to_string())
}
