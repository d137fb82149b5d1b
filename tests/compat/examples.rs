//! Runs the Python, Java and curl clients of `examples/` and `docs/guides/stored-procedures.md`.

use crate::compat::tools::{self, Java};
use crate::support::{Server, Settings, documents::blocks, line, programs};
use std::{path::PathBuf, process::Command};

fn example(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("examples").join(name)
}

/// Starts a server with the metro stations and card 42, a pay-per-ride card with a balance of 10.00.
fn metro() -> Server {
    let server = Server::start();
    line::load(&server);
    line::new_card(&mut server.connect(), 42, 1000);
    server
}

/// Checks an example's output. Each one taps at Harvard, recharges 5.00 and prints the balance.
fn assert_output(printed: &str) {
    assert_eq!(printed, "accepted: Remaining Balance: 7.50\nbalance: 12.50\n");
}

#[test]
fn python() {
    let mut python = tools::python();
    let server = metro();
    assert_output(&programs::run(python.arg(example("tap.py")).arg(server.volt.port().to_string())));
}

#[test]
fn java() {
    let version = tools::JAVA_CLIENT_VERSIONS[0];
    let java = Java::compile(version, &[example("Tap.java")]);
    let server = metro();
    assert_output(&programs::run(java.start("Tap").arg(server.volt.port().to_string())));
}

#[test]
fn curl() {
    let server = metro();
    let mut bash = Command::new("bash");
    assert_output(&programs::run(bash.arg(example("tap.sh")).arg(server.http.to_string())));
}

/// Runs the guide's snippets in order. They create a voucher worth 5.00, then redeem 3.50 and 0.50.
#[test]
fn stored_procedure_guide_examples() {
    let server = Server::with(&Settings::example("own_procedure"));
    let page = "docs/guides/stored-procedures.md";
    let curl = blocks(page, "sh").concat().replace("127.0.0.1:8080", &server.http.to_string());
    let printed = programs::run(Command::new("bash").args(["-e", "-c", &curl]));
    assert!(printed.contains("\"1.500000000000\""), "{printed}");

    let mut python = tools::python();
    let program = blocks(page, "python").concat().replace("21212", &server.volt.port().to_string());
    assert_eq!(programs::run(python.args(["-c", &program])), "1.000000000000\n");
}
