//! Launcher for the external services in `tests/services`.

use std::{
    io::{BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Child, Command, Stdio},
};

/// A running service. It exits when its stdin closes, so it does not outlive a killed test.
pub(crate) struct Service {
    pub(crate) address: SocketAddr,
    /// The values that the service printed after its port, such as credentials.
    pub(crate) startup_values: Vec<String>,
    process: Child,
}

impl Service {
    /// Starts a program and waits until it is listening.
    pub(crate) fn start(program: &str) -> Service {
        let mut command = super::venv_python(&super::installed("services"));
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services").join(program));
        Service::spawn(&mut command)
    }

    /// Starts the certified OpenID provider `oidc-provider`. It sends browsers back to `public_url`.
    pub(crate) fn identity_provider(public_url: &str) -> Service {
        let mut node = Command::new("node");
        node.env("NODE_PATH", super::installed("identity-provider").join("node_modules"));
        node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services/identity/provider.js"));
        Service::spawn(node.arg(public_url))
    }

    fn spawn(command: &mut Command) -> Service {
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("cannot start the service");
        let mut line = String::new();

        BufReader::new(process.stdout.take().expect("stdout is piped"))
            .read_line(&mut line)
            .expect("cannot read the service's output");

        let mut startup_values = line.split_whitespace().map(str::to_string);
        let port: u16 = startup_values
            .next()
            .and_then(|port| port.parse().ok())
            .expect("the service did not print its port");

        Service {
            address: (Ipv4Addr::LOCALHOST, port).into(),
            startup_values: startup_values.collect(),
            process,
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
