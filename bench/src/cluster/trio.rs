//! Three nodes on this machine, and what can be done to them from outside.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::clock;
use crate::contenders::Options;
use crate::contenders::process::{self, free_port};
use crate::contenders::tollgate::{Purpose, START_LIMIT, Tollgate};
use crate::node::http;

pub(super) struct Trio {
    pub(super) nodes: Vec<Tollgate>,
    /// By node; see slow_disk.c.
    sync_delays: Vec<File>,
    _directory: TempDir,
}

impl Trio {
    pub(super) fn start(options: &Options) -> anyhow::Result<Trio> {
        let directory = tempfile::tempdir()?;
        let (source, library) = (directory.path().join("slow_disk.c"), directory.path().join("slow_disk.so"));
        std::fs::write(&source, include_str!("slow_disk.c"))?;
        process::run(Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source))?;
        let seeds = [free_port()?, free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
        let (mut nodes, mut sync_delays) = (Vec::new(), Vec::new());
        for (number, listen) in seeds.iter().enumerate() {
            let delay = directory.path().join(format!("delay-{number}"));
            sync_delays.push(File::create(&delay)?);
            sync_delays[number].set_len(4)?;
            let mut node = Tollgate::start(options, "sync", Purpose::Speed)?;
            node.stop();
            std::fs::remove_dir_all(node.data_dir())?;
            node.configure(&format!(
                "\n[cluster]\nname = \"{number}\"\nlisten = {listen:?}\nseeds = {seeds:?}\n"
            ))?;
            node.environment = vec![("LD_PRELOAD", library.clone()), ("BENCH_SYNC_DELAY", delay)];
            if number == 0 {
                node.found_cluster()?;
            }
            node.restart()?;
            nodes.push(node);
        }
        Ok(Trio { nodes, sync_delays, _directory: directory })
    }

    /// Waits until all three keep up, and says which one leads.
    pub(super) fn leader(&self) -> anyhow::Result<usize> {
        let mut leader = None;
        let is_whole = clock::wait_until(START_LIMIT, || {
            let is_well =
                |node: &Tollgate| http::request(node.http(), "GET", "/api/v1/health", START_LIMIT).is_ok();
            leader = self.nodes.iter().all(is_well).then(|| self.nodes.iter().position(leads_all)).flatten();
            leader.is_some()
        });
        ensure!(
            is_whole,
            "the cluster is not whole:\n{}",
            self.nodes.iter().map(Tollgate::last_words).collect::<Vec<_>>().join("\n\n")
        );
        leader.context("there is no leader")
    }

    pub(super) fn delay_syncs(&self, node: usize, ms: u32) -> anyhow::Result<()> {
        Ok(self.sync_delays[node].write_all_at(&ms.to_ne_bytes(), 0)?)
    }
}

/// Whether a node leads, and every member could take over.
fn leads_all(node: &Tollgate) -> bool {
    let report = http::request(node.http(), "GET", "/api/v1/cluster", START_LIMIT).unwrap_or_default();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap_or_default();
    let is_able = |node: &serde_json::Value| node["is_caught_up"] == true && node["impediment"].is_null();
    report["nodes"][0]["role"] == "leader"
        && report["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(is_able))
}
