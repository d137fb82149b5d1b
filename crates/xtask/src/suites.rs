//! The test suites. They share the build of `cargo test --workspace`, except for [`FULL_BUILD_TESTS`].

use crate::{
    librdkafka, previous_release,
    steps::{FULL, Steps, cargo, run_recorded},
};
use std::process::Command;

/// A level of test coverage.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tier {
    /// The tests that every change must pass.
    Regular,
    /// All tests, including those marked `#[ignore]`, with more seeds and rows.
    Nightly,
}

/// Many tests wait for a timeout or another process, so one thread per CPU would leave CPUs idle.
const THREADS_PER_CPU: usize = 2;

/// The compatibility tests that need the `kafka-tls` feature, or check that packages include its libraries.
const FULL_BUILD_TESTS: [&str; 3] =
    ["brokers::", "tls::librdkafka_logs_in_with_a_client_certificate", "packages::image"];

/// The ignored test that writes a release's database to `tests/golden/releases`.
const FIXTURE_GENERATOR: &str = "write_release_fixture";

/// Runs `cargo test --workspace`.
pub(crate) fn workspace(steps: &mut Steps<'_>) {
    cargo_test(steps, "workspace tests", Tier::Regular, &[]);
}

/// Builds and runs the regular compatibility tests that match `filters`.
pub(crate) fn compat(steps: &mut Steps<'_>, filters: &[String]) {
    if filters.is_empty() {
        compare_evaluators(steps);
    }
    if build_compat(steps) {
        run_compat(steps, filters);
    }
}

/// Compares the CEL and SQL evaluators with other implementations. These tests use private APIs, so they
/// are not in the `compat` target.
pub(crate) fn compare_evaluators(steps: &mut Steps<'_>) {
    let arguments = ["--lib", "--", "--ignored", "cel_conformance_suite", "random_statements_match_sqlite"];
    cargo_test(steps, "CEL and SQL conformance", Tier::Regular, &arguments);
}

/// Builds the `compat` target and the servers that it starts. Returns whether the build succeeded.
pub(crate) fn build_compat(steps: &mut Steps<'_>) -> bool {
    let arguments = ["build", "--workspace", "--examples", "--test=compat"];
    steps.cargo("building the compatibility tests", &arguments)
}

/// Runs the regular tests of the `compat` target that match `filters`.
pub(crate) fn run_compat(steps: &mut Steps<'_>, filters: &[String]) {
    let mut arguments = vec!["--test=compat", "--"];
    arguments.extend(filters.iter().map(String::as_str));
    cargo_test(steps, "compatibility tests", Tier::Regular, &arguments);
}

/// Runs the tests of every suite that match `filters`. Without a filter, also runs librdkafka's test suite
/// and the model zoo. The tests of the full build run without a filter, or if one starts with their module.
pub(crate) fn nightly(steps: &mut Steps<'_>, filters: &[String]) {
    if !build_compat(steps) {
        return;
    }

    let mut selection = vec!["--", "--include-ignored", "--skip", FIXTURE_GENERATOR];
    selection.extend(filters.iter().map(String::as_str));

    // Existing packages do not depend on the features of the test build.
    let has_packages = std::env::var_os("RELEASE_PACKAGES").is_some();
    for test in FULL_BUILD_TESTS.into_iter().filter(|test| !(has_packages && test.starts_with("packages::")))
    {
        selection.extend(["--skip", test]);
    }
    if std::env::var_os("TOLLGATE_DATASETS").is_none() {
        println!("==> TOLLGATE_DATASETS is not set: skipping the tests on external datasets");
        selection.extend(["--skip", "_dataset_"]);
    }

    for (name, target) in [("workspace tests", "--tests"), ("compatibility tests", "--test=compat")] {
        let mut arguments = vec![target];
        arguments.extend(&selection);
        cargo_test(steps, name, Tier::Nightly, &arguments);
    }

    if filters.is_empty() {
        librdkafka::run_on_own_server(steps);
        model_zoo(steps);
    }

    let needs_full_build = |filter: &&str| FULL_BUILD_TESTS.iter().any(|test| filter.starts_with(test));
    let full = match filters {
        [] => FULL_BUILD_TESTS.to_vec(),
        _ => filters.iter().map(String::as_str).filter(needs_full_build).collect(),
    };
    if !full.is_empty() {
        let mut arguments = vec![FULL, "--test=compat", "--", "--include-ignored"];
        arguments.extend(full);
        cargo_test(steps, "tests of the full build", Tier::Nightly, &arguments);
    }
}

/// Trains models of every supported kind with the current libraries, and compares their scores with ours.
fn model_zoo(steps: &mut Steps<'_>) {
    steps.step("model zoo", |workspace, _| {
        let directory = workspace.target.join("model-zoo");
        let mut train = Command::new(workspace.tools().join("models/bin/python"));
        train.arg("-B").arg(workspace.root.join("crates/models/tests/models/zoo.py")).arg(&directory);
        train.env("PYTHONPATH", workspace.root.join("python"));
        run_recorded(train)?;

        let mut compare = cargo(workspace);
        compare.args(["test", "--workspace", "--lib", "tests::zoo::"]).env("TOLLGATE_MODEL_ZOO", directory);
        run_recorded(compare)
    });
}

fn cargo_test(steps: &mut Steps<'_>, name: &str, tier: Tier, arguments: &[&str]) {
    steps.step(name, |workspace, _| {
        let mut command = cargo(workspace);
        command.args(["test", "--workspace", "--no-fail-fast"]).args(arguments);

        // The packaging tests run this program directly, to avoid waiting for Cargo's build lock.
        command.env("TOLLGATE_XTASK", std::env::current_exe()?);
        if tier == Tier::Nightly {
            command.env("TOLLGATE_NIGHTLY", "1");
        }
        let previous = previous_release::binary(workspace);
        if previous.exists() && std::env::var_os(previous_release::VARIABLE).is_none() {
            command.env(previous_release::VARIABLE, previous);
        }
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            let cpus = std::thread::available_parallelism().map_or(1, usize::from);
            command.env("RUST_TEST_THREADS", (THREADS_PER_CPU * cpus).to_string());
        }

        run_recorded(command)
    });
}
