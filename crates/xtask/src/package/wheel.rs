//! Builds the Python wheel: the package in `python/` and the executable that its Spark tasks run.

use super::{Release, VERSION, copy};
use crate::{
    steps::{Workspace, capture_stdout, run_checked},
    tools::install_python,
};
use anyhow::{Context as _, Result, ensure};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The build frontend, the backend that `python/pyproject.toml` names, and the tool that retags a wheel.
const TOOLS: [&str; 3] = ["build", "flit_core>=4.2", "wheel"];

/// The staged files under `usr` that the wheel includes, at the same paths inside the package.
const FILES: [&str; 4] =
    ["bin/tollgate", "share/doc/tollgate/copyright", "share/doc/tollgate/third-party-licenses", super::SBOM];

/// Installs the tools that build the wheel, unless they are present. Returns their Python interpreter.
pub(crate) fn install_tools(workspace: &Workspace) -> Result<PathBuf> {
    install_python(workspace, "wheel", &TOOLS)
        .context("building the wheel requires Python with the venv module")?;
    Ok(workspace.tools().join("wheel/bin/python"))
}

/// Builds the wheel with the interpreter from [`install_tools`] and returns its file name.
pub(super) fn build(release: &Release<'_>, python: &Path) -> Result<String> {
    let project = release.staging.join("python");
    copy(&release.sources.join("python"), &project)?;
    for file in FILES {
        copy(&release.usr().join(file), &project.join("tollgate").join(file))?;
    }

    let module = |name: &str| {
        let mut command = Command::new(python);
        command.args(["-m", name]).env("SOURCE_DATE_EPOCH", &release.time).current_dir(&release.staging);
        command
    };

    run_checked(module("build").args(["--wheel", "--no-isolation", "--outdir", "."]).arg(&project))?;
    let untagged = format!("tollgate-{VERSION}-py3-none-any.whl");
    ensure!(release.staging.join(&untagged).exists(), "python/pyproject.toml: set version to {VERSION}");

    // A `manylinux` tag would be wrong, because the executable loads the system's OpenSSL.
    let platform = format!("--platform-tag=linux_{}", std::env::consts::ARCH);
    let name = capture_stdout(module("wheel").args(["tags", &platform, &untagged]))?;
    copy(&release.staging.join(&name), &release.output.join(&name))?;
    Ok(name)
}
