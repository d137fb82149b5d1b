//! Static checks: formatting, lints, API documentation, workflows and the dependency policy.

use crate::{
    deny,
    steps::{Steps, run_recorded},
    tools_packages::conda_program,
};

pub(crate) const CLIPPY: &[&str] = &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"];

/// This also type-checks the libraries without the optional features, which test builds always enable.
pub(crate) const RUSTDOC: &[&str] = &["doc", "--workspace", "--no-deps", "--keep-going"];

/// Runs all static checks.
pub(crate) fn run(steps: &mut Steps<'_>) {
    run_without_compiling(steps);
    steps.cargo("lints", CLIPPY);
    steps.cargo("API documentation", RUSTDOC);
    steps.cargo("repository conventions", &["test", "--package=tidy"]);
}

/// Runs the checks that only read files.
pub(crate) fn run_without_compiling(steps: &mut Steps<'_>) {
    steps.cargo("formatting", &["fmt", "--all", "--check"]);
    steps.step("GitHub workflows", |workspace, _| run_recorded(conda_program(workspace, "actionlint")?));
    deny::run(steps, &deny::REPRODUCIBLE_CHECKS);
}
