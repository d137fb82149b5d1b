//! Tests both modules of VoltDB's unmodified Python client from PyPI. The programs in `tests/python` contain
//! the assertions.

use crate::compat::tools;
use crate::support::{Server, Settings, programs};
use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Command, Stdio},
};

/// Returns a command that runs a program from `tests/python` with the VoltDB client.
fn program(name: &str) -> Command {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/python").join(name);
    let mut command = tools::python();
    // The client reads timestamps in the machine's time zone.
    command.arg(path).env("TZ", "UTC");
    command
}

#[test]
fn synchronous_calls() {
    let mut python = program("one_call_at_a_time.py");
    let server = Server::start();
    programs::run(python.arg(server.volt.port().to_string()));
}

#[test]
fn every_type() {
    let mut python = program("every_type.py");
    let server = Server::with(&Settings::example("every_type"));
    programs::run(python.arg(server.volt.port().to_string()));
}

#[test]
fn topology_aware() {
    let mut python = program("topology_aware.py");
    let settings = Settings { partitions: 8, ..Settings::example("every_type") };
    let server = Server::with(&settings);
    programs::run(python.arg(server.volt.port().to_string()).arg(settings.partitions.to_string()));
}

#[test]
fn reconnects_after_restart() {
    let mut python = program("across_a_restart.py");
    let mut server = Server::start();
    python.arg(server.volt.port().to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());

    let mut python = python.spawn().expect("cannot start Python");
    let mut to_python = python.stdin.take().expect("stdin is piped");
    let mut output = Vec::new();
    for line in BufReader::new(python.stdout.take().expect("stdout is piped")).lines() {
        let line = line.expect("cannot read the client's output");
        // Match substrings, because a background thread of the client can print errors on the same line.
        if line.contains("kill it") {
            server.kill();
        } else if line.contains("start it") {
            server.restart();
        }

        output.push(line);
        // The write can fail, because the program exits after its last line of output.
        let _ = to_python.write_all(b"done\n");
    }

    let status = python.wait().expect("cannot wait for Python");
    assert!(status.success(), "{status} after {output:?}");
    assert_eq!(output.last().map(String::as_str), Some("done"));
}
