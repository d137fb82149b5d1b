//! Checks the dependencies against `deny.toml` with cargo-deny.

use crate::{
    steps::{Steps, Workspace, run_recorded},
    tools_packages::install_from_conda,
};
use anyhow::Result;
use std::process::Command;

/// The checks whose results depend only on the source tree. The remaining check, `advisories`, downloads the
/// RustSec database.
pub(crate) const REPRODUCIBLE_CHECKS: [&str; 3] = ["bans", "licenses", "sources"];

/// Runs the given checks as a step, or all checks if there are none.
pub(crate) fn run(steps: &mut Steps<'_>, checks: &[&str]) {
    steps.step("dependency policy", |workspace, _| check(workspace, checks));
}

fn check(workspace: &Workspace, checks: &[&str]) -> Result<()> {
    install_from_conda(workspace, "cargo-deny", "cargo-deny", "cargo-deny --version")?;
    let downloaded = workspace.tools().join("cargo-deny/environment/bin/cargo-deny");
    let mut command = Command::new(if downloaded.exists() { downloaded } else { "cargo-deny".into() });
    command.args(["--locked", "check"]).args(checks).current_dir(&workspace.root);
    run_recorded(command)
}
