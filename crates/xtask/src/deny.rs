//! Checks the dependencies against `deny.toml` with cargo-deny.

use crate::{
    steps::{Steps, Workspace, run_recorded},
    tools_packages::conda_program,
};
use anyhow::Result;

/// The checks whose results depend only on the source tree. The remaining check, `advisories`, downloads the
/// RustSec database.
pub(crate) const REPRODUCIBLE_CHECKS: [&str; 3] = ["bans", "licenses", "sources"];

/// Runs the given checks as a step, or all checks if there are none.
pub(crate) fn run(steps: &mut Steps<'_>, checks: &[&str]) {
    steps.step("dependency policy", |workspace, _| check(workspace, checks));
}

fn check(workspace: &Workspace, checks: &[&str]) -> Result<()> {
    let mut command = conda_program(workspace, "cargo-deny")?;
    command.args(["--locked", "check"]).args(checks);
    run_recorded(command)
}
