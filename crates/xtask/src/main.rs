//! Developer commands: checks, compatibility tests and releases. `cargo xtask help` lists them.

mod cargo_test;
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
  librdkafka ADDRESS [NUMBER…]
                     run librdkafka's test suite against a server (default: tests/kafka/librdkafka/tests.txt)
  simulate [SEEDS]   run the optimized simulator with one, three and five nodes (default: 10000 seeds each)
  release            run deny, then build with profile-guided optimization and package in target/packages
  package [--fast] BINARY [DIRECTORY]
                     package an existing server binary: archive, .deb, image, chart, SBOM and SHA256SUMS
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let arguments: Vec<String> = arguments.collect();
    let workspace = Workspace::find();
    let mut steps = Steps::new(&workspace);
    match command.as_str() {
        "check" => {
            lint(&mut steps);
            cargo_test::run(&mut steps, "tidy and unit tests", &["--lib", "--bins"]);
        }
        "compat" => {
            tools::install(&mut steps);
            compat(&mut steps, &arguments);
        }
        "deny" => deny::run(&mut steps, &[]),
        "tools" => tools::install(&mut steps),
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
        "ci" => {
            tools::install_during(&mut steps, lint);
            deny::run(&mut steps, &deny::REPRODUCIBLE_CHECKS);
            // This includes the tests of `check`.
            cargo_test::run(&mut steps, "workspace tests", &[]);
            compat(&mut steps, &[]);
        }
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

fn lint(steps: &mut Steps<'_>) {
    steps.cargo("formatting", &["fmt", "--all", "--check"]);
    steps.cargo("lints", &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]);
    steps.cargo("API documentation", &["doc", "--workspace", "--no-deps", "--keep-going"]);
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

/// Runs the whole compatibility tier or, with a filter, the matching tests of the `compat` target.
fn compat(steps: &mut Steps<'_>, filter: &[String]) {
    if filter.is_empty() {
        ignored_tests(steps);
    }
    let mut arguments = vec![FULL, "--test=compat"];
    let build = ["build", "--workspace", "--example=every_type", "--example=own_procedure"];
    if !steps.cargo("building the compatibility tests", &[&build[..], &arguments].concat()) {
        return;
    }
    arguments.extend(filter.iter().map(String::as_str));
    cargo_test::run(steps, "compatibility tests", &arguments);
    if filter.is_empty() {
        // Several of librdkafka's tests assert latencies, so they must not compete with ours for CPU.
        librdkafka::run_on_own_server(steps);
    }
}
