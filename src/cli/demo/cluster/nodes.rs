//! The nodes of the cluster demo. Each is a child process with its own directory, configuration and log file.

use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tollgate_config::{Config, Listen, VARIABLE_PREFIX};
use tollgate_node::peers::joining;
use tollgate_sys::child::ChildProcess;

pub(super) struct DemoNode {
    pub(super) config: Config,
    directory: PathBuf,
    /// The node's process, or `None` after it was killed.
    pub(super) process: Option<ChildProcess>,
}

/// Initializes a cluster and starts its nodes. The first node uses the nonzero ports in `first`.
pub(super) fn start(directory: &Path, count: u8, first: &Listen) -> Result<Vec<DemoNode>> {
    // Stay below the ephemeral port range so that the ports are still free when a node restarts.
    let candidates =
        (22_000 + (std::process::id() % 256) as u16 * 32..32_000).map(|port| ([127, 0, 0, 1], port).into());
    let mut free = candidates.filter(|address: &SocketAddr| TcpListener::bind(address).is_ok());
    let seeds: Vec<String> = free.by_ref().take(count.into()).map(|address| address.to_string()).collect();
    let mut nodes = Vec::new();

    for (peers, name) in seeds.iter().zip('a'..) {
        let mut port = |preferred: SocketAddr| {
            if name == 'a' && preferred.port() != 0 {
                Ok(preferred)
            } else {
                free.next().context("no port is free")
            }
        };

        let volt = port(first.volt)?;
        let http = port(first.http)?;
        let kafka = port(first.kafka)?;
        let postgres = first.postgres.map(port).transpose()?;
        let postgres = postgres.map_or(String::new(), |address| format!("postgres = \"{address}\"\n"));
        let text = format!(
            "data_dir = \"data\"\n\n[listen]\nvolt = \"{volt}\"\nhttp = \"{http}\"\nkafka = \"{kafka}\"\n\
             {postgres}\n[cluster]\nname = \"{name}\"\nlisten = \"{peers}\"\nseeds = {seeds:?}\n"
        );

        let directory = directory.join(name.to_string());
        fs::create_dir(&directory)?;
        fs::write(directory.join("tollgate.toml"), &text)?;
        nodes.push(DemoNode {
            config: Config { data_dir: directory.join("data"), ..Config::parse(&text)? },
            directory,
            process: None,
        });
    }

    joining::init_cluster(&nodes[0].config)?;
    nodes.iter_mut().try_for_each(DemoNode::start)?;
    Ok(nodes)
}

impl DemoNode {
    pub(super) fn start(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(std::env::current_exe()?);

        // Overrides that are meant for a real server must not redirect the demo to its data or ports.
        let inherited =
            std::env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with(VARIABLE_PREFIX));
        command
            .env_clear()
            .envs(inherited)
            .arg("serve")
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        self.process = Some(ChildProcess::start(&mut command).context("a node could not be started")?);

        Ok(())
    }

    /// Fails if the process has exited unexpectedly.
    pub(super) fn check(&mut self) -> Result<()> {
        let has_ended = self.process.as_mut().is_some_and(ChildProcess::has_ended);
        ensure!(
            !has_ended,
            "node {} exited unexpectedly; see {}",
            self.config.cluster.name,
            self.log_path().display()
        );

        Ok(())
    }

    fn log_path(&self) -> PathBuf {
        self.directory.join("server.log")
    }
}
