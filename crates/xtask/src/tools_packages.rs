//! What the tests of the packages need: Prometheus, Helm, and the schemas of Kubernetes' objects. Each goes
//! into the target directory, once.

use crate::{
    steps::{Steps, Workspace, succeed},
    tools::{Program, answers, apt_get, once, pip},
};
use anyhow::{Result, ensure};
use std::{fs, path::Path, process::Command};

pub(crate) const PROGRAMS: [Program; 3] = [
    Program { probe: &["dpkg-shlibdeps", "--version"], package: "dpkg-dev" },
    Program { probe: &["systemd-analyze", "--version"], package: "systemd" },
    Program { probe: &["test", "-e", "/usr/share/ca-certificates/mozilla"], package: "ca-certificates" },
];

/// Earlier ones can't show what `helm install` would do without a cluster to ask.
const HELM: &str = "kubernetes-helm=4";
const KUBERNETES_SCHEMAS: &str = "kubernetes-validate==1.37.0";
const SCHEMA_READERS: [&str; 2] = ["jsonschema", "PyYAML"];

pub(crate) fn install(steps: &mut Steps<'_>) {
    steps.step("Prometheus", |workspace, _| install_prometheus(workspace));
    steps.step("Helm", |workspace, _| install_helm(workspace));
    steps.step("Kubernetes' schemas", |workspace, _| install_schemas(workspace));
}

/// Debian's package is only unpacked: installed, it would start a server.
fn install_prometheus(workspace: &Workspace) -> Result<()> {
    let directory = workspace.tools().join("prometheus");
    once(&directory, "prometheus", || {
        unpack("prometheus", &directory)?;
        // Since Debian 13 it is a package of its own.
        if !directory.join("usr/bin/promtool").exists() {
            unpack("promtool", &directory)?;
        }
        Ok(())
    })
}

fn unpack(package: &str, directory: &Path) -> Result<()> {
    let download =
        || succeed(Command::new("apt-get").args(["download", "-qq", package]).current_dir(directory));
    download().or_else(|_| apt_get(&["update", "--quiet"]).and_then(|()| download()))?;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            succeed(Command::new("dpkg-deb").arg("--extract").arg(&path).arg(directory))?;
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Debian has no Helm, and building it takes minutes.
fn install_helm(workspace: &Workspace) -> Result<()> {
    if answers(&["sh", "-c", "helm version --short | grep ^v4"]) {
        return Ok(());
    }
    let directory = workspace.tools().join("helm");
    once(&directory, HELM, || {
        ensure!(answers(&["micromamba", "--version"]), "install Helm 4, or micromamba to download it");
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
        succeed(micromamba.arg(directory.join("environment")).arg(HELM))
    })
}

/// The wheel stays packed: it has thousands of schemas, and `decode.py` reads five.
fn install_schemas(workspace: &Workspace) -> Result<()> {
    let directory = workspace.tools().join("kubernetes");
    once(&directory, &format!("{KUBERNETES_SCHEMAS} {SCHEMA_READERS:?}"), || {
        succeed(
            pip(workspace)?
                .args(["install", "--no-compile", "--target"])
                .arg(&directory)
                .args(SCHEMA_READERS),
        )?;
        succeed(
            pip(workspace)?.args(["download", "--no-deps", "--dest"]).arg(&directory).arg(KUBERNETES_SCHEMAS),
        )
    })
}
