//! Every test of the workspace, in one `cargo test`: what it prints is passed on, and which tests
//! failed, and why, is kept for the summary.

use crate::steps::{Steps, cargo, shown};
use anyhow::{Context as _, Result, bail};
use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

/// Tells the tests that a missing tool is a failure, since this command was to install it.
const TOOLS_REQUIRED: (&str, &str) = ("TOLLGATE_TEST_TOOLS", "required");

/// Many tests wait, for a timeout or for another program. With one for each processor, these are often idle.
const TESTS_A_PROCESSOR: usize = 2;

/// Its place, its message, and both sides of an assertion.
const PANIC_LINES: usize = 4;

pub(crate) fn run(steps: &mut Steps<'_>, arguments: &[String]) {
    steps.step("tests", |workspace, failures| {
        let mut command = cargo(workspace);
        command.args(["test", "--workspace", "--no-fail-fast"]).args(arguments);
        command.env(TOOLS_REQUIRED.0, TOOLS_REQUIRED.1).stdout(Stdio::piped());
        // The tests of the packages call this program. By way of cargo they would wait for any build that
        // somebody else has begun.
        command.env("TOLLGATE_XTASK", std::env::current_exe()?);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            command.env("RUST_TEST_THREADS", (TESTS_A_PROCESSOR * processors).to_string());
        }
        let mut child = command.spawn().context("cannot start cargo")?;
        let output = child.stdout.take().expect("its output is piped");
        let mut panics = Panics::default();
        for line in BufReader::new(output).split(b'\n') {
            let line = line.context("reading what cargo test prints")?;
            let line = String::from_utf8_lossy(&line);
            println!("{line}");
            failures.extend(failed_test(&line).map(|name| format!("{name} failed")));
            failures.extend(panics.pick(&line).map(|line| format!("  {line:.300}")));
        }
        ended(&shown(&command), child.wait().context("waiting for cargo")?.success(), failures)
    });
}

/// The summary has the failed tests by name; a build that failed has none, so the command stands for it.
fn ended(command: &str, success: bool, failures: &[String]) -> Result<()> {
    if !success && failures.is_empty() {
        bail!("{command} failed");
    }
    Ok(())
}

/// Picks the first lines of each panic from what failed tests have printed. The log of a long run is often
/// cut off in the middle, where these are.
#[derive(Default)]
struct Panics {
    lines_left: usize,
}

impl Panics {
    fn pick<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        let is_first = line.starts_with("thread '") && line.contains(" panicked at ");
        self.lines_left = if is_first { PANIC_LINES } else { self.lines_left.saturating_sub(1) };
        (self.lines_left > 0).then_some(line)
    }
}

/// The name in `test NAME ... FAILED`.
fn failed_test(line: &str) -> Option<&str> {
    line.strip_prefix("test ")?.strip_suffix(" ... FAILED")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_tests_are_found_by_name() {
        assert_eq!(failed_test("test tidy::lines_are_short ... FAILED"), Some("tidy::lines_are_short"));
        assert_eq!(failed_test("test tidy::lines_are_short ... ok"), None);
        assert_eq!(failed_test("test result: FAILED. 1 passed; 1 failed"), None);
    }

    #[test]
    fn the_beginning_of_a_panic_is_picked() {
        let lines = ["before", "thread 'a' (7) panicked at a.rs:1:1:", "unequal", "left", "right", "after"];
        let mut panics = Panics::default();
        assert_eq!(lines.iter().filter_map(|line| panics.pick(line)).collect::<Vec<_>>(), lines[1..5]);
    }

    #[test]
    fn a_failure_without_a_named_test_names_the_command() {
        assert!(ended("cargo test", true, &[]).is_ok());
        assert!(ended("cargo test", false, &["a failed".to_string()]).is_ok());
        assert!(ended("cargo test", false, &[]).is_err());
    }
}
