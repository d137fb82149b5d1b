//! Developer commands: checks, compatibility tests and releases. `cargo xtask help` lists them.

mod checks;
mod console;
mod deny;
mod librdkafka;
mod package;
mod previous_release;
mod release;
mod steps;
mod suites;
mod tools;
mod tools_kafka;
mod tools_packages;

use std::process::ExitCode;
use steps::{FULL, Steps, Workspace};
use suites::Tier;

// This dependency only enables the features of the workspace's test build.
#[cfg(test)]
use workspace_hack as _;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  check              check formatting, workflows and dependencies, and run Clippy, rustdoc and tidy
  test               run `cargo test --workspace`
  compat [FILTER]    install third-party clients and tools, then run the compatibility tests
  ci                 run check, test and compat
  nightly [FILTER]   run every test with more seeds and rows, including the slow third-party suites
  deny               check the dependencies for advisories, licenses and bans (deny.toml)
  tools              install the tools for compat and nightly without running tests
  vendor-console     rebuild the console's third-party bundles from their pinned versions (requires npm)
  format-console     format the console's JavaScript and CSS with Prettier (requires npm)
  librdkafka ADDRESS [NUMBER…]
                     run librdkafka's test suite against a server (default: tests/kafka/librdkafka/tests.txt)
  simulate [SEEDS]   run the optimized simulator with one, three and five nodes (default: 10000 seeds each)
  release            run deny, then build with profile-guided optimization and package in target/packages
  package [--fast] BINARY [DIRECTORY]
                     package an existing server binary: archive, .deb, image, wheel, chart, SBOM and SHA256SUMS
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let arguments: Vec<String> = arguments.collect();
    let workspace = Workspace::find();
    let mut steps = Steps::new(&workspace);

    match command.as_str() {
        "check" => checks::run(&mut steps),
        "test" => suites::workspace(&mut steps),
        "compat" => {
            tools::install(&mut steps, Tier::Regular);
            suites::compat(&mut steps, &arguments);
        }
        "nightly" => {
            tools::install(&mut steps, Tier::Nightly);
            suites::nightly(&mut steps, &arguments);
        }
        "deny" => deny::run(&mut steps, &[]),
        "tools" => tools::install(&mut steps, Tier::Nightly),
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

/// Runs what every change must pass. Downloads and tests often wait, so compilation overlaps with them.
fn ci(steps: &mut Steps<'_>) {
    checks::run_without_compiling(steps);
    tools::install_during(steps, Tier::Regular, |steps| {
        steps.cargo("building the tests", &["test", "--workspace", "--no-run"]);
        suites::build_compat(steps);
    });

    steps.concurrently(|steps| steps.cargo_when_idle("lints", checks::CLIPPY), suites::workspace);
    suites::compare_evaluators(steps);
    steps.concurrently(
        |steps| steps.cargo_when_idle("API documentation", checks::RUSTDOC),
        |steps| suites::run_compat(steps, &[]),
    );
}
