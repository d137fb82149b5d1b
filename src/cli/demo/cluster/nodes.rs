//! The demo's nodes: this program once more for each, with a folder, a configuration and a log file of its
//! own.

use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tollgate_config::{Config, Listen};
use tollgate_node::peers::joining;
use tollgate_sys::child::ChildProcess;

pub(super) struct DemoNode {
    pub(super) config: Config,
    folder: PathBuf,
    /// `None` while it is dead.
    pub(super) process: Option<ChildProcess>,
}

/// Founds a cluster and starts its nodes. The first one listens at `first`, as far as that names ports.
pub(super) fn start(folder: &Path, count: u8, first: &Listen) -> Result<Vec<DemoNode>> {
    // Below the ports of outgoing connections, so that they are still free when a node comes back.
    let candidates =
        (22_000 + (std::process::id() % 256) as u16 * 32..32_000).map(|port| ([127, 0, 0, 1], port).into());
    let mut free = candidates.filter(|address: &SocketAddr| TcpListener::bind(address).is_ok());
    let seeds: Vec<String> = free.by_ref().take(count.into()).map(|address| address.to_string()).collect();
    let mut nodes = Vec::new();
    for (peers, name) in seeds.iter().zip('a'..) {
        let mut port = |wanted: SocketAddr| {
            Some(wanted)
                .filter(|wanted| name == 'a' && wanted.port() != 0)
                .or_else(|| free.next())
                .context("no port is free")
        };
        let (volt, http, kafka) = (port(first.volt)?, port(first.http)?, port(first.kafka)?);
        let postgres = first.postgres.map(port).transpose()?;
        let postgres = postgres.map_or(String::new(), |address| format!("postgres = \"{address}\"\n"));
        let text = format!(
            "data_dir = \"data\"\n\n[listen]\nvolt = \"{volt}\"\nhttp = \"{http}\"\nkafka = \"{kafka}\"\n\
             {postgres}\n[cluster]\nname = \"{name}\"\nlisten = \"{peers}\"\nseeds = {seeds:?}\n"
        );
        let folder = folder.join(name.to_string());
        fs::create_dir(&folder).and_then(|()| fs::write(folder.join("tollgate.toml"), &text))?;
        nodes.push(DemoNode {
            config: Config { data_dir: folder.join("data"), ..Config::parse(&text)? },
            folder,
            process: None,
        });
    }
    joining::found(&nodes[0].config)?;
    nodes.iter_mut().try_for_each(DemoNode::start)?;
    Ok(nodes)
}

impl DemoNode {
    pub(super) fn start(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").current_dir(&self.folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.process = Some(ChildProcess::start(&mut command).context("a node could not be started")?);
        Ok(())
    }

    /// Fails if it has ended by itself.
    pub(super) fn check(&mut self) -> Result<()> {
        let has_ended = self.process.as_mut().is_some_and(ChildProcess::has_ended);
        ensure!(!has_ended, "node {} has ended: see {}", self.config.cluster.name, self.log_path().display());
        Ok(())
    }

    fn log_path(&self) -> PathBuf {
        self.folder.join("server.log")
    }
}
