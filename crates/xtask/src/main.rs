//! Developer commands: checks, compatibility tests and releases. `cargo xtask help` lists them.

mod cargo_test;
mod console;
mod deny;
mod librdkafka;
mod package;
mod release;
mod steps;
mod tools;
mod tools_kafka;
mod tools_packages;

use std::process::ExitCode;
use steps::{FULL, Steps, Workspace};

const USAGE: &str = "\
usage: cargo xtask COMMAND

  check              check formatting, and run Clippy, rustdoc, tidy and the unit tests
  compat [FILTER]    install third-party clients and tools, then run the compatibility tests
  ci                 run check, deny (without advisories), `cargo test --workspace` and compat
  deny               check the dependencies for advisories, licenses and bans (deny.toml)
  tools              install the tools for compat without running tests
  vendor-console     rebuild the console's third-party bundles from their pinned versions (requires npm)
  format-console     format the console's JavaScript and CSS with Prettier (requires npm)
  librdkafka ADDRESS [NUMBER…]
                     run librdkafka's test suite against a server (default: tests/kafka/librdkafka/tests.txt)
  simulate [SEEDS]   run the optimized simulator with one, three and five nodes (default: 10000 seeds each)
  release            run deny, then build with profile-guided optimization and package in target/packages
  package [--fast] BINARY [DIRECTORY]
                     package an existing server binary: archive, .deb, image, chart, SBOM and SHA256SUMS
";

/// The name of a step and its Cargo arguments.
type Check = (&'static str, &'static [&'static str]);

const FORMATTING: Check = ("formatting", &["fmt", "--all", "--check"]);
const LINTS: Check = ("lints", &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]);
/// This also type-checks the libraries without the optional features, which test builds always enable.
const API_DOCUMENTATION: Check = ("API documentation", &["doc", "--workspace", "--no-deps", "--keep-going"]);

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let arguments: Vec<String> = arguments.collect();
    let workspace = Workspace::find();
    let mut steps = Steps::new(&workspace);
    match command.as_str() {
        "check" => {
            for (name, arguments) in [FORMATTING, LINTS, API_DOCUMENTATION] {
                steps.cargo(name, arguments);
            }
            cargo_test::run(&mut steps, "tidy and unit tests", &["--lib", "--bins"]);
        }
        "compat" => {
            tools::install(&mut steps);
            if compat(&mut steps, &arguments) && arguments.is_empty() {
                librdkafka::run_on_own_server(&mut steps);
            }
        }
        "deny" => deny::run(&mut steps, &[]),
        "tools" => tools::install(&mut steps),
        "vendor-console" => steps.step("console bundles", |workspace, _| console::vendor(workspace)),
        "format-console" => steps.step("console formatting", |workspace, _| console::format(workspace)),
        "librdkafka" => librdkafka::run(&mut steps, &arguments),
        "simulate" => {
            let seeds = format!("env.TOLLGATE_SEEDS='{}'", arguments.first().map_or("10000", String::as_str));
            steps.cargo(
                "simulator",
                &[
                    "--config",
                    &seeds,
                    "test",
                    "--profile=dist",
                    FULL,
                    "--test",
                    "all",
                    "--",
                    "--nocapture",
                    "simulator::",
                ],
            );
        }
        "release" => {
            deny::run(&mut steps, &[]);
            release::run(&mut steps);
        }
        "package" => package::run(&mut steps, &arguments),
        "ci" => ci(&mut steps),
        "help" | "--help" | "-h" => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    }
    steps.summary()
}

/// Runs every tier. Downloads and tests often wait, so compilation overlaps with them.
fn ci(steps: &mut Steps<'_>) {
    let when_idle =
        |(name, arguments): Check| move |steps: &mut Steps<'_>| steps.cargo_when_idle(name, arguments);
    steps.cargo(FORMATTING.0, FORMATTING.1);
    tools::install_during(steps, |steps| {
        steps.cargo("building the tests", &["test", "--workspace", "--no-run"]);
    });
    deny::run(steps, &deny::REPRODUCIBLE_CHECKS);
    // This includes the tests of `check`.
    steps.concurrently(when_idle(LINTS), |steps| cargo_test::run(steps, "workspace tests", &[]));
    if compat(steps, &[]) {
        // Several of librdkafka's tests assert latencies, so they must not compete with ours for CPU.
        steps.concurrently(when_idle(API_DOCUMENTATION), librdkafka::run_on_own_server);
    }
}

/// Runs the tests that are marked `#[ignore]` because they require a third-party program or a dataset. They
/// use the default features, and so share their build with `cargo test --workspace`.
fn ignored_tests(steps: &mut Steps<'_>) {
    let mut arguments = vec!["--tests", "--", "--ignored"];
    if std::env::var_os("TOLLGATE_DATASETS").is_none() {
        println!("==> TOLLGATE_DATASETS is not set: skipping the tests on external datasets");
        arguments.push("--skip=_dataset_");
    }
    cargo_test::run(steps, "comparisons with third-party implementations", &arguments);
}

/// Runs our compatibility tests or, with a filter, the matching tests of the `compat` target. Returns whether
/// they could be built.
fn compat(steps: &mut Steps<'_>, filter: &[String]) -> bool {
    if filter.is_empty() {
        ignored_tests(steps);
    }
    let mut arguments = vec![FULL, "--test=compat"];
    let build = ["build", "--workspace", "--example=every_type", "--example=own_procedure"];
    if !steps.cargo("building the compatibility tests", &[&build[..], &arguments].concat()) {
        return false;
    }
    arguments.extend(filter.iter().map(String::as_str));
    cargo_test::run(steps, "compatibility tests", &arguments);
    true
}
