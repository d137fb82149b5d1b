//! Developer commands. `cargo xtask test` runs every test there is; `cargo xtask ci` is what a change has to
//! pass. Never part of the product: it only starts other programs and says how they went.

mod cargo_test;
mod librdkafka;
mod package;
mod release;
mod steps;
mod tools;
mod tools_kafka;
mod tools_packages;

use std::{convert::Infallible, process::ExitCode, sync::mpsc};
use steps::{Steps, Workspace};

const USAGE: &str = "\
usage: cargo xtask COMMAND

  test [ARGUMENTS…]  install what the tests need, then run them all; arguments go to `cargo test --workspace`
  tools              only install what the tests need
  librdkafka ADDRESS [NUMBER…]
                     librdkafka's own tests against a server: those of tests/kafka/librdkafka/tests.txt, or others
  ci                 formatting, clippy without warnings, then every test
  simulate [SEEDS]   the simulator with one, three and five nodes, optimised; 10000 seeds each unless told
  release            a release in target/dist: the server, built twice, the second time guided by a profile, and its packages
  package [--fast] BINARY [DIRECTORY]
                     only the packages, of a server that is built: archive, .deb, image, chart and SHA256SUMS
";

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let command = arguments.next().unwrap_or_default();
    let arguments: Vec<String> = arguments.collect();
    let workspace = Workspace::find();
    let mut steps = Steps::new(&workspace);
    match command.as_str() {
        "test" => test(&mut steps, &arguments),
        "tools" => tools::install(&mut steps),
        "librdkafka" => librdkafka::run(&mut steps, &arguments, || Ok(())),
        "simulate" => {
            let seeds = format!("env.TOLLGATE_SEEDS='{}'", arguments.first().map_or("10000", String::as_str));
            steps.cargo(
                "simulator",
                &[
                    "--config",
                    &seeds,
                    "test",
                    "--release",
                    "--test",
                    "all",
                    "--",
                    "--nocapture",
                    "simulator::",
                ],
            );
        }
        "release" => release::run(&mut steps),
        "package" => package::run(&mut steps, &arguments),
        "ci" => {
            steps.cargo("formatting", &["fmt", "--all", "--check"]);
            tools::install_beside(&mut steps, |steps| {
                // Clippy builds the schema for its macros once more, and that copy decides nothing.
                let quick = "--config=profile.dev.package.tollgate-schema.opt-level=0";
                steps.cargo(
                    "lints",
                    &["clippy", quick, "--workspace", "--all-targets", "--", "-D", "warnings"],
                );
            });
            run_tests(&mut steps, &arguments);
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

fn test(steps: &mut Steps<'_>, arguments: &[String]) {
    tools::install(steps);
    run_tests(steps, arguments);
}

fn run_tests(steps: &mut Steps<'_>, arguments: &[String]) {
    if !arguments.is_empty() {
        return cargo_test::run(steps, arguments);
    }
    // librdkafka's tests mostly wait, so they run beside ours, with the server that is built for those.
    steps.cargo("building the tests", &["test", "--workspace", "--no-run"]);
    let (running, end) = mpsc::channel::<Infallible>();
    steps.side_by_side(
        move |steps| librdkafka::run_on_own_server(steps, || _ = end.recv()),
        move |steps| {
            cargo_test::run(steps, arguments);
            drop(running);
        },
    );
}
