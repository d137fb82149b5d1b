//! What the tests need and the workspace doesn't bring: each named here, installed once, and left alone when
//! it is there. Debian's packages through apt-get, VoltDB's own clients from PyPI and Maven Central into the
//! target directory.

use crate::{
    steps::{Steps, Workspace, succeed},
    tools_kafka, tools_packages,
};
use anyhow::{Context as _, Result, bail};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

/// A program the tests start: how to see that it is there, and the package that brings it.
pub(crate) struct Program {
    pub probe: &'static [&'static str],
    pub package: &'static str,
}

const PROGRAMS: [Program; 10] = [
    // librdkafka is built from its source, with OpenSSL.
    Program { probe: &["sh", "-c", "make --version && c++ --version"], package: "build-essential" },
    Program { probe: &["pkg-config", "--version"], package: "pkg-config" },
    Program { probe: &["pkg-config", "--exists", "openssl"], package: "libssl-dev" },
    Program { probe: &["python3", "-c", "import venv, ensurepip, sqlite3"], package: "python3-venv" },
    Program { probe: &["javac", "-version"], package: "default-jdk-headless" },
    Program { probe: &["mvn", "--version"], package: "maven" },
    Program { probe: &["curl", "--version"], package: "curl" },
    // Chromium without its own windows and tabs, which take more time than the pages in them.
    Program { probe: &["chromium-headless-shell", "--version"], package: "chromium-headless-shell" },
    // bench's peers: a server of each is started and its answers are compared with the rules.
    Program { probe: &["redis-server", "--version"], package: "redis-server" },
    Program { probe: &["sh", "-c", "ls /usr/lib/postgresql/*/bin/postgres"], package: "postgresql" },
];

/// VoltDB's Python client: the newest there is when the target directory is made.
const PYTHON_CLIENT: &str = "voltdbclient";

/// What `tests/services` is made of: an S3 server, and OTLP's definitions. moto's extra `server` would bring
/// all of AWS, where flask is enough.
const SERVICES: [&str; 4] = ["moto[s3]", "flask", "flask-cors", "opentelemetry-proto"];

/// pyarrow, which verifies Parquet and Arrow output, and the PostgreSQL clients for Python.
const PYARROW: [&str; 6] = [
    "pyarrow==27.0.0",
    "adbc-driver-postgresql==1.13.0",
    "pandas==3.1.2",
    "psycopg[binary]==3.3.11",
    "psycopg2-binary==2.9.13",
    "SQLAlchemy==2.1.10",
];

/// VoltDB's Java client: the newest on Maven Central, and one from before its rewrite for Java 17. What else
/// they need is in tests/java/pom.xml.
pub(crate) const JAVA_CLIENT_VERSIONS: [&str; 2] = ["13.2.2", "11.4.2"];

/// Installs what is missing. A failure doesn't keep the tests from running: those that lack a tool fail by
/// name.
pub(crate) fn install(steps: &mut Steps<'_>) {
    install_beside(steps, |_| {});
}

/// The same, with `work` beside the downloads, which leave a processor idle. Debian's packages come before
/// both, since the product is built with some of them.
pub(crate) fn install_beside(steps: &mut Steps<'_>, work: impl FnOnce(&mut Steps<'_>)) {
    steps.step("Debian packages that the tests need", |_, _| install_programs());
    steps.side_by_side(download, work);
}

fn download(steps: &mut Steps<'_>) {
    steps
        .step("VoltDB's Python client", |workspace, _| install_python(workspace, "python", &[PYTHON_CLIENT]));
    steps.step("an S3 server and a collector of traces", |workspace, _| {
        install_python(workspace, "services", &SERVICES)
    });
    steps.step("pyarrow, pandas and PostgreSQL's drivers", |workspace, _| {
        install_python(workspace, "pyarrow", &PYARROW)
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
    steps.step("CEL's conformance tests", |workspace, _| install_conformance_tests(workspace));
    tools_kafka::install(steps);
    tools_packages::install(steps);
}

/// Where the test of the rules' language looks for them.
fn install_conformance_tests(workspace: &Workspace) -> Result<()> {
    tools_kafka::install_javascript(workspace, "tests/rules/cel", "cel")?;
    let directory = workspace.tools().join("cel");
    let mut node = Command::new("node");
    node.arg(workspace.root.join("tests/rules/cel/cases.js"));
    node.arg(directory.join("node_modules/@bufbuild/cel-spec")).arg(directory.join("conformance.json"));
    succeed(&mut node)
}

pub(crate) fn answers(probe: &[&str]) -> bool {
    let mut command = Command::new(probe[0]);
    command.args(&probe[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn install_programs() -> Result<()> {
    let programs = PROGRAMS.iter().chain(&tools_kafka::PROGRAMS).chain(&tools_packages::PROGRAMS);
    let missing: Vec<&str> = programs.filter(|p| !answers(p.probe)).map(|p| p.package).collect();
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
    let words: &[&str] = if answers(&["sh", "-c", "test $(id -u) = 0"]) {
        &["apt-get"]
    } else if answers(&["sudo", "--non-interactive", "true"]) {
        &["sudo", "--non-interactive", "apt-get"]
    } else {
        bail!("apt-get {} needs root", arguments.join(" "));
    };
    let mut command = Command::new(words[0]);
    succeed(command.args(&words[1..]).args(arguments).env("DEBIAN_FRONTEND", "noninteractive"))
}

/// An environment of Python's with these packages from PyPI, in a directory among the tools.
pub(crate) fn install_python(workspace: &Workspace, directory: &str, packages: &[&str]) -> Result<()> {
    let directory = workspace.tools().join(directory);
    once(&directory, &packages.join(" "), || {
        succeed(Command::new("python3").args(["-m", "venv", "--without-pip"]).arg(&directory))?;
        // Most modules are never imported, and the others are compiled when they are.
        succeed(
            pip(workspace)?.arg("--python").arg(&directory).args(["install", "--no-compile"]).args(packages),
        )
    })
}

/// One pip fills all environments, for to install it takes longer than most of what it installs.
pub(crate) fn pip(workspace: &Workspace) -> Result<Command> {
    /// The first with `--python`.
    const VERSION: &str = "pip>=22.3";
    let directory = workspace.tools().join("pip");
    let pip = || {
        let mut pip = Command::new(directory.join("bin/python"));
        pip.args(["-m", "pip", "--quiet", "--disable-pip-version-check"]);
        pip
    };
    once(&directory, VERSION, || {
        succeed(Command::new("python3").args(["-m", "venv"]).arg(&directory))?;
        succeed(pip().args(["install", VERSION]))
    })?;
    Ok(pip())
}

fn install_java_client(workspace: &Workspace, version: &str) -> Result<()> {
    let directory = workspace.tools().join("java").join(version);
    let pom = workspace.root.join("tests/java/pom.xml");
    let wanted = fs::read_to_string(&pom).with_context(|| pom.display().to_string())?;
    once(&directory, &wanted, || {
        let mut maven = Command::new("mvn");
        maven
            .args(["--quiet", "--batch-mode", "-Dstyle.color=never", "dependency:copy-dependencies"])
            .arg("--file")
            .arg(&pom);
        maven.arg(format!("-Dvoltdbclient.version={version}"));
        maven.arg(format!("-DoutputDirectory={}", directory.display()));
        succeed(&mut maven)
    })
}

/// Fills a directory unless it was filled for the same wish before; a half-filled one starts anew.
pub(crate) fn once(directory: &Path, wanted: &str, fill: impl FnOnce() -> Result<()>) -> Result<()> {
    let marker = directory.join("installed");
    if fs::read_to_string(&marker).is_ok_and(|found| found == wanted) {
        return Ok(());
    }
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("removing {}", directory.display()))?;
    }
    fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
    fill()?;
    fs::write(&marker, wanted).with_context(|| format!("writing {}", marker.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_directory_is_filled_once_for_each_wish_and_again_after_a_failure() {
        let directory = std::env::temp_dir().join(format!("tollgate-xtask-{}", std::process::id()));
        let fills = Cell::new(0);
        let fill = || {
            fills.set(fills.get() + 1);
            Ok(())
        };
        once(&directory, "one", fill).unwrap();
        once(&directory, "one", fill).unwrap();
        assert_eq!(fills.get(), 1);
        assert!(once(&directory, "two", || bail!("no network")).is_err());
        once(&directory, "two", fill).unwrap();
        assert_eq!(fills.get(), 2);
        fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn a_probe_of_a_program_that_is_not_there_fails() {
        assert!(answers(&["true"]));
        assert!(!answers(&["false"]));
        assert!(!answers(&["a-program-that-is-not-there"]));
    }
}
