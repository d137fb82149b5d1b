//! Installs the third-party tools that the compatibility tests need, skipping those already present.
//!
//! Debian packages are installed with `apt-get`. Everything else goes into the target directory.

use crate::{
    previous_release,
    steps::{Steps, Workspace, capture_stdout, run_checked},
    suites::Tier,
    tools_kafka, tools_packages,
};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

/// A required program: a command that detects it and the Debian package that provides it.
pub(crate) struct Program {
    pub probe: &'static [&'static str],
    pub package: &'static str,
}

/// The Python version of the virtual environments. There are no 3.15 wheels of lz4 and pandas 2.
pub(crate) const PYTHON_VERSION: &str = include_str!("../../../.python-version").trim_ascii();

/// The toolchains whose Debian packages are too old: the name, the minimum version, and a shell command whose
/// output starts with the installed version, after any text without digits.
const TOOLCHAINS: [(&str, &str, &str); 6] = [
    ("GCC", "16", "cc -dumpversion"),
    ("Go", "1.27", "go version"),
    ("the JDK", "25", "javac -version"),
    ("Maven", "3.10", "mvn --batch-mode --version"),
    ("Node.js with npm", "26", "npm --version >/dev/null && node --version"),
    ("Python with venv", PYTHON_VERSION, "python3 -c 'import venv, ensurepip, sqlite3' && python3 --version"),
];

const PROGRAMS: [Program; 7] = [
    // librdkafka is built from its source, with OpenSSL.
    Program { probe: &["sh", "-c", "make --version && c++ --version"], package: "build-essential" },
    Program { probe: &["pkg-config", "--version"], package: "pkg-config" },
    Program { probe: &["pkg-config", "--exists", "openssl"], package: "libssl-dev" },
    Program { probe: &["curl", "--version"], package: "curl" },
    // The headless shell omits the browser UI, which takes longer to start than the pages under test.
    Program { probe: &["chromium-headless-shell", "--version"], package: "chromium-headless-shell" },
    // `bench` runs the same rules on these servers and compares the results.
    Program { probe: &["redis-server", "--version"], package: "redis-server" },
    Program { probe: &["sh", "-c", "ls /usr/lib/postgresql/*/bin/postgres"], package: "postgresql" },
];

/// VoltDB's Python client. It is unpinned, so a fresh target directory gets the latest version.
const PYTHON_CLIENT: &str = "voltdbclient";

/// The S3 server and OTLP definitions for `tests/services`. Flask is listed directly because moto's `server`
/// extra would install the dependencies of every AWS service.
const SERVICES: [&str; 4] = ["moto[s3]", "flask", "flask-cors", "opentelemetry-proto"];

/// pyarrow, which verifies Parquet and Arrow output, and the PostgreSQL clients for Python.
const PYARROW: [&str; 7] = [
    "pyarrow==27.0.0",
    "adbc-driver-postgresql==1.13.0",
    "asyncpg==0.32.0",
    "pandas==3.1.2",
    "psycopg[binary]==3.3.11",
    "psycopg2-binary==2.9.13",
    "SQLAlchemy==2.1.11",
];

/// The build backend, type checker and dependencies of `python/` and its guide. They share pyarrow's
/// environment.
const PYTHON_PACKAGE: [&str; 6] =
    ["flit_core", "lightgbm==4.7.0", "mypy==2.5.0", "scikit-learn==1.10.0", "urllib3", "xgboost-cpu==3.5.1"];

/// The further libraries that the model zoo is trained with. After you update a model library, run the zoo,
/// and then raise the tested version in `crates/models`.
const MODEL_ZOO: [&str; 4] = ["catboost==1.2.10", "onnxmltools==1.16.0", "pandas==3.1.2", "skl2onnx==1.21.0"];

/// The `spark` extra of `python/`. Spark 4.3 does not fully support pandas 3, so it has its own environment.
const SPARK: [&str; 4] = ["pyspark==4.3.0", "pandas==2.3.3", "pyarrow==27.0.0", "urllib3"];

/// The OpenAPI client generator and validator for `tests/openapi`.
const OPENAPI: [&str; 2] = ["openapi-python-client==0.29.1", "openapi-spec-validator==0.9.0"];

/// The VoltDB Java client versions: the latest on Maven Central and one from before the Java 17 rewrite.
/// Their dependencies are in `tests/java/pom.xml`.
pub(crate) const JAVA_CLIENT_VERSIONS: [&str; 2] = ["16.0.0", "11.4.2"];

/// Installs the missing tools. If an installation fails, only the tests that need that tool fail.
pub(crate) fn install(steps: &mut Steps<'_>, tier: Tier) {
    install_during(steps, tier, |_| {});
}

/// Installs the missing tools and runs `work` during the downloads, which leave the CPU idle. Debian packages
/// are installed first because the build needs some of them.
pub(crate) fn install_during(steps: &mut Steps<'_>, tier: Tier, work: impl FnOnce(&mut Steps<'_>)) {
    steps.step("Debian packages that the tests need", |_, _| install_programs());
    steps.step("toolchain versions", |workspace, _| check_toolchains(workspace));
    steps.concurrently(|steps| download(steps, tier), work);
}

fn download(steps: &mut Steps<'_>, tier: Tier) {
    steps
        .step("VoltDB's Python client", |workspace, _| install_python(workspace, "python", &[PYTHON_CLIENT]));
    steps.step("S3 server and trace collector", |workspace, _| {
        install_python(workspace, "services", &SERVICES)
    });
    steps.step("pyarrow, pandas, XGBoost and PostgreSQL's drivers", |workspace, _| {
        install_python(workspace, "pyarrow", &[&PYARROW[..], &PYTHON_PACKAGE].concat())
    });

    for version in JAVA_CLIENT_VERSIONS {
        steps.step(&format!("VoltDB's Java client {version}"), |workspace, _| {
            install_java_client(workspace, version)
        });
    }

    steps.step("PostgreSQL's JDBC driver", |workspace, _| {
        tools_kafka::install_jars(workspace, "tests/postgres/java", "postgres-java", None)
    });
    steps.step("Chromium's driver and axe", |workspace, _| {
        tools_kafka::install_javascript(workspace, "tests/console", "console")
    });
    steps.step("OpenAPI validator and client generators", |workspace, _| {
        install_python(workspace, "openapi-python", &OPENAPI)?;
        tools_kafka::install_javascript(workspace, "tests/openapi", "openapi-js")
    });
    steps.step("CEL's conformance tests", |workspace, _| install_conformance_tests(workspace));
    tools_kafka::install(steps, tier);
    tools_packages::install(steps, tier);

    if tier == Tier::Nightly {
        steps.step("PySpark and Delta Lake", |workspace, _| {
            install_python(workspace, "spark", &SPARK)?;
            tools_kafka::install_jars(workspace, "tests/spark", "spark-jars", None)
        });
        steps.step("OpenID provider", |workspace, _| {
            tools_kafka::install_javascript(workspace, "tests/services/identity", "identity-provider")
        });
        steps.step("model libraries", |workspace, _| {
            install_python(workspace, "models", &[&MODEL_ZOO[..], &PYTHON_PACKAGE].concat())
        });
    }

    if tier == Tier::Nightly && std::env::var_os(previous_release::VARIABLE).is_none() {
        steps.step("the previous release", |workspace, _| previous_release::install(workspace));
    }
}

/// Converts the CEL conformance suite to the JSON file that the tests read.
fn install_conformance_tests(workspace: &Workspace) -> Result<()> {
    tools_kafka::install_javascript(workspace, "tests/rules/cel", "cel")?;
    let directory = workspace.tools().join("cel");
    let mut node = Command::new("node");
    node.arg(workspace.root.join("tests/rules/cel/cases.js"));
    node.arg(directory.join("node_modules/@bufbuild/cel-spec")).arg(directory.join("conformance.json"));
    run_checked(&mut node)
}

pub(crate) fn probe_succeeds(probe: &[&str]) -> bool {
    let mut command = Command::new(probe[0]);
    command.args(&probe[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

pub(crate) fn is_root() -> bool {
    probe_succeeds(&["sh", "-c", "test $(id -u) = 0"])
}

/// Fails with a list of the toolchains that are missing or too old.
fn check_toolchains(workspace: &Workspace) -> Result<()> {
    let mut missing = Vec::new();
    for (name, minimum, script) in TOOLCHAINS {
        let output = capture_stdout(Command::new("sh").args(["-c", script]).current_dir(&workspace.root));
        if !output.is_ok_and(|output| first_version(&output) >= first_version(minimum)) {
            missing.push(format!("{name} {minimum} or later"));
        }
    }

    ensure!(missing.is_empty(), "missing or outdated toolchains; install {}", missing.join(", "));
    Ok(())
}

/// Returns the components of the first version number in `text`.
fn first_version(text: &str) -> Vec<u32> {
    let start = text.trim_start_matches(|character: char| !character.is_ascii_digit());
    start.split(|character: char| !character.is_ascii_digit()).map_while(|part| part.parse().ok()).collect()
}

fn install_programs() -> Result<()> {
    let programs = PROGRAMS.iter().chain(&tools_kafka::PROGRAMS).chain(&tools_packages::PROGRAMS);
    let missing: Vec<&str> =
        programs.filter(|program| !probe_succeeds(program.probe)).map(|program| program.package).collect();
    if missing.is_empty() {
        return Ok(());
    }

    println!("    missing: {}", missing.join(", "));
    let advice = || format!("install them with `apt-get install {}`", missing.join(" "));
    apt_get(&["update", "--quiet"]).with_context(advice)?;
    apt_get(&[&["install", "--yes", "--quiet", "--no-install-recommends"], missing.as_slice()].concat())
}

/// Runs `apt-get` as root.
pub(crate) fn apt_get(arguments: &[&str]) -> Result<()> {
    let words: &[&str] = if is_root() {
        &["apt-get"]
    } else if probe_succeeds(&["sudo", "--non-interactive", "true"]) {
        &["sudo", "--non-interactive", "apt-get"]
    } else {
        bail!("apt-get {} needs root", arguments.join(" "));
    };

    let mut command = Command::new(words[0]);
    run_checked(command.args(&words[1..]).args(arguments).env("DEBIAN_FRONTEND", "noninteractive"))
}

/// Creates a Python virtual environment with `packages` under the tools directory.
pub(crate) fn install_python(workspace: &Workspace, directory: &str, packages: &[&str]) -> Result<()> {
    let directory = workspace.tools().join(directory);
    install_once(&directory, &format!("{PYTHON_VERSION} {}", packages.join(" ")), || {
        run_checked(venv(workspace).arg("--without-pip").arg(&directory))?;
        // Skip bytecode compilation, because most modules are never imported.
        run_checked(
            pip(workspace)?.arg("--python").arg(&directory).args(["install", "--no-compile"]).args(packages),
        )
    })
}

/// Returns a command that creates a virtual environment. It runs in the workspace's root, where version
/// managers such as pyenv find `.python-version`.
fn venv(workspace: &Workspace) -> Command {
    let mut python = Command::new("python3");
    python.args(["-m", "venv"]).current_dir(&workspace.root);
    python
}

/// Returns a command for the pip that all environments share. Installing pip into each would be slower than
/// installing most of their packages.
pub(crate) fn pip(workspace: &Workspace) -> Result<Command> {
    let directory = workspace.tools().join("pip");
    install_once(&directory, PYTHON_VERSION, || run_checked(venv(workspace).arg(&directory)))?;

    let mut pip = Command::new(directory.join("bin/python"));
    pip.args(["-m", "pip", "--quiet", "--disable-pip-version-check"]);
    Ok(pip)
}

fn install_java_client(workspace: &Workspace, version: &str) -> Result<()> {
    let directory = workspace.tools().join("java").join(version);
    let pom = workspace.root.join("tests/java/pom.xml");
    let cache_key = fs::read_to_string(&pom).with_context(|| pom.display().to_string())?;

    install_once(&directory, &cache_key, || {
        let mut maven = Command::new("mvn");
        maven
            .args(["--quiet", "--batch-mode", "-Dstyle.color=never", "dependency:copy-dependencies"])
            .arg("--file")
            .arg(&pom);
        maven.arg(format!("-Dvoltdbclient.version={version}"));
        maven.arg(format!("-DoutputDirectory={}", directory.display()));
        run_checked(&mut maven)
    })
}

/// Runs `fill` in a clean directory, unless it has already succeeded there for the same `cache_key`.
pub(crate) fn install_once(
    directory: &Path,
    cache_key: &str,
    fill: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let marker = directory.join("installed");
    if fs::read_to_string(&marker).is_ok_and(|found| found == cache_key) {
        return Ok(());
    }
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("removing {}", directory.display()))?;
    }

    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    fill()?;
    fs::write(&marker, cache_key).with_context(|| format!("writing {}", marker.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn install_is_cached_by_key_and_retried_after_failure() {
        let directory = std::env::temp_dir().join(format!("tollgate-xtask-{}", std::process::id()));
        let fills = Cell::new(0);
        let fill = || {
            fills.set(fills.get() + 1);
            Ok(())
        };

        install_once(&directory, "one", fill).unwrap();
        install_once(&directory, "one", fill).unwrap();
        assert_eq!(fills.get(), 1);
        assert!(install_once(&directory, "two", || bail!("no network")).is_err());

        install_once(&directory, "two", fill).unwrap();
        assert_eq!(fills.get(), 2);
        fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn versions_are_compared_numerically() {
        assert_eq!(first_version("go version go1.27.5 linux/amd64"), [1, 27, 5]);
        assert!(first_version("Apache Maven 3.9.11 (3e54c93a)") < first_version("3.10"));
        assert!(first_version("v26.0.0") >= first_version("26"));
        assert!(first_version("no version") < first_version("16"));
    }

    #[test]
    fn probe_fails_for_missing_program() {
        assert!(probe_succeeds(&["true"]));
        assert!(!probe_succeeds(&["false"]));
        assert!(!probe_succeeds(&["a-program-that-is-not-there"]));
    }
}
