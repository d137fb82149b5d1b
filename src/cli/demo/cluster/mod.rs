//! `tollgate demo --nodes 3`: runs a local cluster and sends taps through every node while the leader is
//! killed, paused or slowed. At the end, it verifies that every acknowledged decision was stored.

mod keys;
mod nodes;
mod terminal;

use super::ports::Ports;
use crate::cli::{
    cluster::{report, status_text},
    demo::{simulate::create_cards, workload::Seconds},
    output::{grouped, print_json, print_line},
};
use anyhow::{Context, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use keys::Keys;
use nodes::DemoNode;
use std::{
    fs,
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_client::ServerAddress;
use tollgate_config::Listen;
use tollgate_loadgen::{
    audit::{Audit, AuditResults, ClientStats},
    simulate::drive::{self, DriverContext, Rate},
};
use tollgate_node::peers::report::ClusterReport;
use tollgate_sys::{
    clock,
    stop::{self, StopSignal},
};

const FAULT_DURATION: Duration = Duration::from_secs(3);
const STEP: Duration = Duration::from_millis(20);
/// Number of steps between redraws (one second).
const STEPS_PER_FRAME: u64 = 50;
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct ClusterDemo {
    pub(super) nodes: u8,
    pub(super) rate: Rate,
    pub(super) cards: i32,
    pub(super) data_dir: PathBuf,
    pub(super) seconds: Seconds,
    pub(super) ports: Ports,
    pub(super) chaos: bool,
    pub(super) json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    /// The process runs a quarter of the time.
    Slowness,
}

/// The key and description of each fault.
const FAULTS: [(u8, Fault, &str); 3] =
    [(b'k', Fault::Kill, "killed"), (b'p', Fault::Pause, "paused"), (b's', Fault::Slowness, "slowed")];

/// The demo's nodes and the fault injection state.
struct DemoCluster {
    nodes: Vec<DemoNode>,
    /// The active fault, with the index of the affected node and the end time.
    fault: Option<(Fault, usize, Instant)>,
    faults: usize,
}

impl ClusterDemo {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Rate::PerSecond(rate) = self.rate else {
            bail!("--rate max cannot be used with --nodes; specify a number")
        };

        let stop = StopSignal::on_signals()?;
        let (listen, replaced) = self.ports.choose(Listen::default())?;
        for line in replaced {
            eprintln!("{line}");
        }

        let directory = PathBuf::from(format!(
            "{}-cluster-{}",
            self.data_dir.components().as_path().display(),
            std::process::id()
        ));

        fs::create_dir(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        eprintln!("starting {} nodes in temporary directory {}", self.nodes, directory.display());
        let cluster =
            DemoCluster { nodes: nodes::start(&directory, self.nodes, &listen)?, fault: None, faults: 0 };

        let (results, faults) = self.run_workload(cluster, rate, &stop)?;
        let AuditResults { seen, found, twice, .. } = results;

        if self.json {
            let mut line = serde_json::to_value(results)?;
            line["faults"] = faults.into();
            print_json(&line)?;
        } else {
            print_line(&format!("faults: {faults}; {}", client_stats_text(seen)))?;
            print_line(&format!(
                "{} acknowledged decisions, {} found, {twice} duplicated",
                grouped(seen.acknowledged),
                grouped(found)
            ))?;
        }

        ensure!(
            results.is_consistent(),
            "the stored data does not match the responses (data preserved in {}): {results:?}",
            directory.display()
        );

        fs::remove_dir_all(&directory)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Runs the workload and stops the nodes. Returns the verification results and the number of faults.
    fn run_workload(
        &self,
        mut cluster: DemoCluster,
        rate: f64,
        stop: &Arc<StopSignal>,
    ) -> Result<(AuditResults, usize)> {
        cluster.wait_until_healthy()?;
        let ports: Vec<ServerAddress> =
            cluster.nodes.iter().map(|node| node.config.listen.volt.into()).collect();
        drive::line::create(&ports[0]).context("cannot create stations and trains")?;

        let created = create_cards(
            &DriverContext { server: ports[0].clone(), stop: stop.clone(), end: None, window: 10_000 },
            self.cards,
        );
        if stop.is_stopped() {
            return Ok((AuditResults::default(), 0));
        }

        created?;
        let mut audit = Audit::start(&ports, rate, self.cards);
        self.watch(&mut cluster, &audit, stop)?;
        cluster.heal()?;
        cluster.wait_until_healthy()?;
        eprintln!("verifying all acknowledged decisions");
        Ok((audit.verify(&ports[0])?, cluster.faults))
    }

    fn watch(&self, cluster: &mut DemoCluster, audit: &Audit, stop: &StopSignal) -> Result<()> {
        let keys = Keys::start();
        let end = self.seconds.end();
        let bar = ProgressBar::new_spinner().with_style(ProgressStyle::with_template("{msg}")?);
        let mut pending_fault = None;

        for step in 1.. {
            if stop.wait_until(clock::now() + STEP) || stop::has_passed(end) {
                break;
            }
            cluster.tick(step)?;

            if pending_fault.is_none()
                && let Some(key) = keys.pressed()
            {
                pending_fault = FAULTS.iter().find(|fault| fault.0 == key);
            }
            if self.chaos && cluster.fault.is_none() && step % (2 * STEPS_PER_FRAME) == 0 {
                pending_fault = Some(&FAULTS[cluster.faults % FAULTS.len()]);
            }

            if let Some((_, fault, done)) = pending_fault
                && let Some(name) = cluster.inject(*fault)
            {
                bar.suspend(|| {
                    eprintln!("leader {name} {done}; restoring it in {} s", FAULT_DURATION.as_secs())
                });
                pending_fault = None;
            }

            if step % STEPS_PER_FRAME == 0 {
                draw(&bar, cluster.report().as_ref(), audit);
            }
        }

        Ok(())
    }
}

impl DemoCluster {
    /// Fetches a report from an unaffected node. Prefers the leader, because a restarted node may be stale.
    fn report(&self) -> Option<ClusterReport> {
        let is_unaffected = |&node: &usize| self.fault.is_none_or(|(_, victim, _)| victim != node);
        let reports = (0..self.nodes.len())
            .filter(is_unaffected)
            .filter_map(|node| report(&self.nodes[node].config.listen.http.into()).ok());

        reports.max_by_key(|report| {
            (report.term, report.leader().is_some_and(|leader| leader.view == report.nodes[0].view))
        })
    }

    fn report_if_healthy(&self) -> Option<ClusterReport> {
        if self.fault.is_some() {
            return None;
        }
        self.report().filter(|report| report.caught_up() == self.nodes.len())
    }

    fn wait_until_healthy(&mut self) -> Result<()> {
        let deadline = clock::now() + HEALTHY_TIMEOUT;
        while self.report_if_healthy().is_none() {
            self.nodes.iter_mut().try_for_each(DemoNode::check)?;
            ensure!(
                clock::now() < deadline,
                "the nodes did not form a healthy cluster; see server.log in each node's directory"
            );
            std::thread::park_timeout(5 * STEP);
        }

        Ok(())
    }

    /// Injects a fault into the leader and returns its name. Returns `None` if the cluster is not healthy.
    fn inject(&mut self, fault: Fault) -> Option<String> {
        let name = self.report_if_healthy()?.leader()?.view.name.clone();
        let victim = self.nodes.iter().position(|node| node.config.cluster.name == name)?;
        if fault == Fault::Kill {
            // Dropping the handle kills the process.
            self.nodes[victim].process = None;
        }

        self.fault = Some((fault, victim, clock::now() + FAULT_DURATION));
        self.faults += 1;
        Some(name)
    }

    fn tick(&mut self, step: u64) -> Result<()> {
        self.nodes.iter_mut().try_for_each(DemoNode::check)?;
        let Some((fault, victim, _)) = self.fault.filter(|&(.., end)| clock::now() < end) else {
            return self.heal();
        };

        if let Some(process) = &mut self.nodes[victim].process {
            process.set_paused(fault == Fault::Pause || !step.is_multiple_of(4));
        }

        Ok(())
    }

    fn heal(&mut self) -> Result<()> {
        let Some((_, victim, _)) = self.fault.take() else { return Ok(()) };
        match &mut self.nodes[victim].process {
            Some(process) => process.set_paused(false),
            None => self.nodes[victim].start()?,
        }
        Ok(())
    }
}

fn client_stats_text(seen: ClientStats) -> String {
    let stall = grouped(seen.longest_silence_ms);
    let refused = grouped(seen.refused);
    let unknown = grouped(seen.unknown);
    let late = grouped(seen.late);
    format!(
        "longest stall {stall} ms; calls: {refused} rejected, {unknown} with unknown outcome, {late} \
         slower than 100 ms"
    )
}

fn draw(bar: &ProgressBar, report: Option<&ClusterReport>, audit: &Audit) {
    let seen = audit.seen();
    let latency = audit.take_latency().summary();
    let taps = format!(
        "{} decisions, p50 {:.1} ms, p99 {:.1} ms",
        grouped(seen.acknowledged),
        latency.p50_ms,
        latency.p99_ms
    );
    if bar.is_hidden() {
        let leader = report.and_then(ClusterReport::leader).map_or("none", |leader| &leader.view.name);
        eprintln!("leader: {leader}; {taps}; {}", client_stats_text(seen));
        return;
    }

    let nodes = report.map(status_text).unwrap_or_default();
    let keys = "k kills the leader, p pauses it, s slows it; Ctrl-C verifies all decisions and exits";
    bar.set_message(format!("\n{nodes}\n\n{taps}\n{}\n\n{keys}", client_stats_text(seen)));
}
