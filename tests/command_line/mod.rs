//! End-to-end tests of the CLI: standard output, standard error and exit codes.

mod conventions;
mod demo;
mod features;
mod new_project;
mod payments;
mod tools;

use serde_json::Value;
use std::{
    path::Path,
    process::{Command, Stdio},
};

/// The exit code and output of a command.
#[derive(Debug)]
struct Outcome {
    code: i32,
    out: String,
    err: String,
}

impl Outcome {
    /// Parses standard output, which must be a single line of JSON.
    fn json(&self) -> Value {
        assert_eq!(self.out.lines().count(), 1, "expected one line of output: {self:?}");
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error} in {self:?}"))
    }
}

fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tollgate"));
    command.args(arguments).current_dir(directory).stdin(Stdio::null());
    command
}

/// Runs a command to completion.
fn run(directory: &Path, arguments: &[&str]) -> Outcome {
    outcome(&mut command(directory, arguments))
}

fn outcome(command: &mut Command) -> Outcome {
    let output = command.output().expect("cannot run tollgate");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Outcome { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
}
