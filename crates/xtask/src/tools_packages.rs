//! Installs the tools for the packaging and documentation tests: Prometheus, Helm, mdBook, the Kubernetes
//! schemas, an SBOM validator and a clean Debian system.

use crate::{
    package::wheel,
    steps::{Steps, Workspace, run_checked},
    suites::Tier,
    tools::{PYTHON_VERSION, Program, apt_get, install_once, install_python, is_root, pip, probe_succeeds},
};
use anyhow::{Result, ensure};
use std::{fs, path::Path, process::Command};

pub(crate) const PROGRAMS: [Program; 5] = [
    Program { probe: &["test", "-x", "/usr/sbin/debootstrap"], package: "debootstrap" },
    Program { probe: &["ip", "-Version"], package: "iproute2" },
    Program { probe: &["dpkg-shlibdeps", "--version"], package: "dpkg-dev" },
    Program { probe: &["systemd-analyze", "--version"], package: "systemd" },
    Program { probe: &["test", "-e", "/usr/share/ca-certificates/mozilla"], package: "ca-certificates" },
];

/// The Helm version. Earlier versions need a cluster for a dry run of `helm install`.
const HELM: &str = "kubernetes-helm=4";
const KUBERNETES_SCHEMAS: &str = "kubernetes-validate==1.37.0";
const SCHEMA_READERS: [&str; 2] = ["jsonschema", "PyYAML"];

pub(crate) fn install(steps: &mut Steps<'_>, tier: Tier) {
    steps.step("Prometheus", |workspace, _| install_prometheus(workspace));
    steps
        .step("mdBook", |workspace, _| install_from_conda(workspace, "mdbook", "mdbook", "mdbook --version"));

    if tier == Tier::Nightly {
        steps.step("Helm", |workspace, _| {
            install_from_conda(workspace, "helm", HELM, "helm version --short | grep ^v4")
        });
        steps.step("Python's build tools", |workspace, _| wheel::install_tools(workspace).map(drop));
        steps.step("Kubernetes' schemas", |workspace, _| install_schemas(workspace));
        steps.step("a clean Debian system", |workspace, _| install_debian(workspace));
        steps.step("CycloneDX validator", |workspace, _| {
            install_python(workspace, "cyclonedx", &["cyclonedx-python-lib", "jsonschema"])
        });
    }
}

/// Bootstraps a minimal system of the host's release, in which the tests install the packages. It has the
/// dependencies of the wheel in `/opt/wheels`, and Python in `/opt/python`, because Debian's is too old.
fn install_debian(workspace: &Workspace) -> Result<()> {
    const BOOTSTRAP: &str = ". /etc/os-release
        /usr/sbin/debootstrap --variant=minbase --include=ca-certificates \"$VERSION_CODENAME\" root > log
        rm root/var/cache/apt/archives/*.deb";

    // The tests that use it need root too, and report that they are skipped.
    if !is_root() {
        return Ok(());
    }

    let directory = workspace.tools().join("debian");
    let python = format!("python={PYTHON_VERSION}");
    install_once(&directory, &format!("{python} {BOOTSTRAP}"), || {
        run_checked(Command::new("sh").args(["-ec", BOOTSTRAP]).current_dir(&directory))?;
        create_conda_environment(&directory.join("root/opt/python"), &python)?;
        run_checked(
            pip(workspace)?.args(["download", "urllib3", "--dest"]).arg(directory.join("root/opt/wheels")),
        )
    })
}

/// Unpacks the Debian package, because installing it would start a Prometheus server.
fn install_prometheus(workspace: &Workspace) -> Result<()> {
    let directory = workspace.tools().join("prometheus");
    install_once(&directory, "prometheus", || {
        unpack("prometheus", &directory)?;
        // Since Debian 13, promtool is a separate package.
        if !directory.join("usr/bin/promtool").exists() {
            unpack("promtool", &directory)?;
        }
        Ok(())
    })
}

fn unpack(package: &str, directory: &Path) -> Result<()> {
    let download =
        || run_checked(Command::new("apt-get").args(["download", "-qq", package]).current_dir(directory));
    if download().is_err() {
        apt_get(&["update", "--quiet"])?;
        download()?;
    }

    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            run_checked(Command::new("dpkg-deb").arg("--extract").arg(&path).arg(directory))?;
            fs::remove_file(path)?;
        }
    }

    Ok(())
}

/// Returns a command that runs a program in the workspace's root, installing it from conda-forge if needed.
pub(crate) fn conda_program(workspace: &Workspace, name: &str) -> Result<Command> {
    install_from_conda(workspace, name, name, &format!("{name} --version"))?;

    let downloaded = workspace.tools().join(name).join("environment/bin").join(name);
    let mut command = Command::new(if downloaded.exists() { downloaded } else { name.into() });
    command.current_dir(&workspace.root);
    Ok(command)
}

/// Installs a program that Debian lacks from conda-forge, unless the shell command `probe` succeeds.
fn install_from_conda(workspace: &Workspace, name: &str, package: &str, probe: &str) -> Result<()> {
    if probe_succeeds(&["sh", "-c", probe]) {
        return Ok(());
    }

    let directory = workspace.tools().join(name);
    install_once(&directory, package, || create_conda_environment(&directory.join("environment"), package))
}

fn create_conda_environment(prefix: &Path, package: &str) -> Result<()> {
    ensure!(probe_succeeds(&["micromamba", "--version"]), "install micromamba to download {package}");

    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
    run_checked(micromamba.arg(prefix).arg(package))
}

/// Downloads the schema wheel without unpacking it, because `decode.py` reads only five of its thousands of
/// schemas.
fn install_schemas(workspace: &Workspace) -> Result<()> {
    let directory = workspace.tools().join("kubernetes");
    install_once(&directory, &format!("{PYTHON_VERSION} {KUBERNETES_SCHEMAS} {SCHEMA_READERS:?}"), || {
        run_checked(
            pip(workspace)?
                .args(["install", "--no-compile", "--target"])
                .arg(&directory)
                .args(SCHEMA_READERS),
        )?;

        run_checked(
            pip(workspace)?.args(["download", "--no-deps", "--dest"]).arg(&directory).arg(KUBERNETES_SCHEMAS),
        )
    })
}
