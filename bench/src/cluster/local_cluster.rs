//! A three-node cluster on the local machine, with external fault injection.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::clock;
use crate::contenders::Options;
use crate::contenders::process::{self, free_port};
use crate::contenders::tollgate::{Purpose, START_LIMIT, Tollgate};
use crate::node::http;
use tollgate_testkit::cables::{self, Cables};

pub(super) struct LocalCluster {
    pub(super) nodes: Vec<Tollgate>,
    /// The control file for each node's injected sync delay; see slow_disk.c.
    sync_delays: Vec<File>,
    _directory: TempDir,
}

impl LocalCluster {
    pub(super) fn start(options: &Options) -> anyhow::Result<LocalCluster> {
        LocalCluster::start_at(options, &peer_addresses()?, "127.0.0.1")
    }

    /// Starts a cluster whose peer traffic passes through proxy threads, so that links can be cut. The
    /// proxies add delay, which makes this cluster unsuitable for latency measurements.
    pub(super) fn start_with_proxies(options: &Options) -> anyhow::Result<(LocalCluster, Arc<Cables>)> {
        let ports = peer_addresses()?;
        let cables = Cables::start(&ports);
        Ok((LocalCluster::start_at(options, &ports, cables::HOST)?, cables))
    }

    /// Starts nodes that listen for peers on `ports` and connect to each other through `host`.
    fn start_at(options: &Options, ports: &[SocketAddr], host: &str) -> anyhow::Result<LocalCluster> {
        let directory = tempfile::tempdir()?;
        let source = directory.path().join("slow_disk.c");
        let library = directory.path().join("slow_disk.so");
        std::fs::write(&source, include_str!("slow_disk.c"))?;
        process::run(
            Command::new("cc").args(["-std=c23", "-shared", "-fPIC", "-o"]).arg(&library).arg(source),
        )?;

        let seeds: Vec<_> = ports.iter().map(|port| format!("{host}:{}", port.port())).collect();
        let mut nodes = Vec::new();
        let mut sync_delays = Vec::new();
        for (number, listen) in ports.iter().enumerate() {
            let delay = directory.path().join(format!("delay-{number}"));
            sync_delays.push(File::create(&delay)?);
            sync_delays[number].set_len(4)?;

            let mut node = Tollgate::start(options, "sync", Purpose::Speed)?;
            node.stop();
            std::fs::remove_dir_all(node.data_dir())?;
            node.configure(&format!(
                "\n[cluster]\nname = \"{number}\"\nlisten = \"{listen}\"\nhost = {host:?}\nseeds = {seeds:?}\n"
            ))?;
            node.environment = vec![("LD_PRELOAD", library.clone()), ("BENCH_SYNC_DELAY", delay)];
            if number == 0 {
                node.init_cluster()?;
            }

            node.restart()?;
            nodes.push(node);
        }

        Ok(LocalCluster { nodes, sync_delays, _directory: directory })
    }

    /// Waits until all nodes are healthy and caught up, and returns the index of the leader.
    pub(super) fn leader(&self) -> anyhow::Result<usize> {
        let mut leader = None;
        let is_ready = clock::wait_until(START_LIMIT, || {
            let is_healthy =
                |node: &Tollgate| http::request(node.http(), "GET", "/api/v1/health", START_LIMIT).is_ok();
            if self.nodes.iter().all(is_healthy) {
                leader = self.nodes.iter().position(leads_healthy_cluster);
            }
            leader.is_some()
        });
        ensure!(
            is_ready,
            "timed out waiting for a healthy cluster:\n{}",
            self.nodes.iter().map(Tollgate::log_tail).collect::<Vec<_>>().join("\n\n")
        );

        leader.context("the cluster has no leader")
    }

    pub(super) fn take_snapshots(&self) -> anyhow::Result<()> {
        self.nodes.iter().try_for_each(|node| node.post("/api/v1/admin/snapshot", "{}"))
    }

    /// Delays each of the node's disk syncs by `ms` milliseconds. Zero removes the delay.
    pub(super) fn delay_syncs(&self, node: usize, ms: u32) -> anyhow::Result<()> {
        Ok(self.sync_delays[node].write_all_at(&ms.to_ne_bytes(), 0)?)
    }
}

fn peer_addresses() -> anyhow::Result<Vec<SocketAddr>> {
    (0..3).map(|_| Ok((Ipv4Addr::LOCALHOST, free_port()?).into())).collect()
}

/// Returns whether `node` is the leader and every member could take over from it.
fn leads_healthy_cluster(node: &Tollgate) -> bool {
    let report = http::request(node.http(), "GET", "/api/v1/cluster", START_LIMIT).unwrap_or_default();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap_or_default();
    let is_electable =
        |node: &serde_json::Value| node["is_caught_up"] == true && node["impediment"].is_null();
    report["nodes"][0]["role"] == "leader"
        && report["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(is_electable))
}
