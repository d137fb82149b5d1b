//! Services that a node talks to, as the Python programs of `tests/services` play them.

use std::{
    io::{BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Child, Stdio},
};

/// It ends with its input, so also when the test is killed.
pub(crate) struct Service {
    pub(crate) address: SocketAddr,
    /// What it printed behind its port.
    pub(crate) words: Vec<String>,
    process: Child,
}

impl Service {
    /// Starts a program and waits until it serves.
    pub(crate) fn start(program: &str) -> Service {
        let mut command = super::python_of(&super::installed("services"));
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services").join(program));
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("it is piped")).read_line(&mut line).expect("a line");
        let mut words = line.split_whitespace().map(str::to_string);
        let port: u16 = words.next().and_then(|port| port.parse().ok()).expect("it prints its port");
        Service { address: (Ipv4Addr::LOCALHOST, port).into(), words: words.collect(), process }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
