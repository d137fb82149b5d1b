//! `tollgate demo --nodes 3`: a cluster on loopback, taps through all of its nodes, and a leader that is
//! killed, paused or slowed meanwhile. At the end every acknowledged decision is looked up.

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

const FAULT_LASTS: Duration = Duration::from_secs(3);
const STEP: Duration = Duration::from_millis(20);
/// A second.
const STEPS_PER_DRAWING: u64 = 50;
const WHOLE_MAX: Duration = Duration::from_secs(120);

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

/// Each with its key, and what is said of it.
const FAULTS: [(u8, Fault, &str); 3] =
    [(b'k', Fault::Kill, "killed"), (b'p', Fault::Pause, "paused"), (b's', Fault::Slowness, "slowed")];

/// The nodes, and what is being done to one of them.
struct DemoCluster {
    nodes: Vec<DemoNode>,
    /// With its node and its end.
    fault: Option<(Fault, usize, Instant)>,
    faults: usize,
}

impl ClusterDemo {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Rate::PerSecond(rate) = self.rate else { bail!("with --nodes, --rate is a number") };
        let stop = StopSignal::on_signals()?;
        let (listen, replaced) = self.ports.choose(Listen::default())?;
        replaced.iter().for_each(|line| eprintln!("{line}"));
        let folder = PathBuf::from(format!(
            "{}-cluster-{}",
            self.data_dir.components().as_path().display(),
            std::process::id()
        ));
        fs::create_dir(&folder).with_context(|| format!("{} could not be made", folder.display()))?;
        eprintln!("starting {} nodes in {}, which is removed at the end", self.nodes, folder.display());
        let cluster =
            DemoCluster { nodes: nodes::start(&folder, self.nodes, &listen)?, fault: None, faults: 0 };
        let (findings, faults) = self.tap(cluster, rate, &stop)?;
        let AuditResults { seen, found, twice, .. } = findings;
        if self.json {
            let mut line = serde_json::to_value(findings)?;
            line["faults"] = faults.into();
            print_json(&line)?;
        } else {
            print_line(&format!("faults: {faults}; {}", experience_text(seen)))?;
            print_line(&format!(
                "{} acknowledged decisions, {} found, {twice} twice",
                grouped(seen.acknowledged),
                grouped(found)
            ))?;
        }
        ensure!(
            findings.is_sound(),
            "the data does not agree with the answers; it stays in {}: {findings:?}",
            folder.display()
        );
        fs::remove_dir_all(&folder)?;
        Ok(ExitCode::SUCCESS)
    }

    /// What was found, and how many faults there were. The nodes end with it.
    fn tap(
        &self,
        mut cluster: DemoCluster,
        rate: f64,
        stop: &Arc<StopSignal>,
    ) -> Result<(AuditResults, usize)> {
        cluster.wait_until_whole()?;
        let ports: Vec<ServerAddress> =
            cluster.nodes.iter().map(|node| node.config.listen.volt.into()).collect();
        drive::line::create(&ports[0]).context("stations and trains")?;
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
        cluster.wait_until_whole()?;
        eprintln!("looking up every decision");
        Ok((audit.verify(&ports[0])?, cluster.faults))
    }

    fn watch(&self, cluster: &mut DemoCluster, audit: &Audit, stop: &StopSignal) -> Result<()> {
        let (keys, end) = (Keys::start(), self.seconds.end());
        let bar = ProgressBar::new_spinner().with_style(ProgressStyle::with_template("{msg}")?);
        let mut wanted = None;
        for step in (1..).take_while(|_| !stop.wait_until(clock::now() + STEP) && !stop::has_passed(end)) {
            cluster.go_on(step)?;
            wanted =
                wanted.or_else(|| keys.pressed().and_then(|key| FAULTS.iter().find(|fault| fault.0 == key)));
            if self.chaos && cluster.fault.is_none() && step % (2 * STEPS_PER_DRAWING) == 0 {
                wanted = Some(&FAULTS[cluster.faults % FAULTS.len()]);
            }
            if let Some((_, fault, done)) = wanted
                && let Some(name) = cluster.strike(*fault)
            {
                bar.suspend(|| {
                    eprintln!("the leader, {name}, is {done}; it is back in {} s", FAULT_LASTS.as_secs())
                });
                wanted = None;
            }
            if step % STEPS_PER_DRAWING == 0 {
                draw(&bar, cluster.report().as_ref(), audit);
            }
        }
        Ok(())
    }
}

impl DemoCluster {
    /// By a node that is left alone, and the leader if possible: one that is back knows least.
    fn report(&self) -> Option<ClusterReport> {
        let is_well = |&node: &usize| self.fault.is_none_or(|(_, victim, _)| victim != node);
        let reports = (0..self.nodes.len())
            .filter(is_well)
            .filter_map(|node| report(&self.nodes[node].config.listen.http.into()).ok());
        reports.max_by_key(|report| {
            (report.term, report.leader().is_some_and(|leader| leader.view == report.nodes[0].view))
        })
    }

    fn report_if_whole(&self) -> Option<ClusterReport> {
        self.fault.is_none().then(|| self.report())?.filter(|report| report.caught_up() == self.nodes.len())
    }

    fn wait_until_whole(&mut self) -> Result<()> {
        let deadline = clock::now() + WHOLE_MAX;
        while self.report_if_whole().is_none() {
            self.nodes.iter_mut().try_for_each(DemoNode::check)?;
            ensure!(clock::now() < deadline, "the nodes did not find each other: see their server.log");
            std::thread::park_timeout(5 * STEP);
        }
        Ok(())
    }

    /// Does that to the leader once all nodes are well, and says who it is.
    fn strike(&mut self, fault: Fault) -> Option<String> {
        let name = self.report_if_whole()?.leader()?.view.name.clone();
        let victim = self.nodes.iter().position(|node| node.config.cluster.name == name)?;
        self.nodes[victim].process.take_if(|_| fault == Fault::Kill);
        (self.fault, self.faults) = (Some((fault, victim, clock::now() + FAULT_LASTS)), self.faults + 1);
        Some(name)
    }

    fn go_on(&mut self, step: u64) -> Result<()> {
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

fn experience_text(seen: ClientStats) -> String {
    let [silence, refused, unknown, late] =
        [seen.longest_silence_ms, seen.refused, seen.unknown, seen.late].map(grouped);
    format!(
        "longest silence {silence} ms; calls: {refused} refused, {unknown} unknown, {late} later than 100 ms"
    )
}

fn draw(bar: &ProgressBar, report: Option<&ClusterReport>, audit: &Audit) {
    let (seen, latency) = (audit.seen(), audit.take_latency().summary());
    let taps = format!(
        "{} decisions, p50 {:.1} ms, p99 {:.1} ms",
        grouped(seen.acknowledged),
        latency.p50_ms,
        latency.p99_ms
    );
    if bar.is_hidden() {
        let leader = report.and_then(ClusterReport::leader).map_or("nobody", |leader| &leader.view.name);
        return eprintln!("{leader} leads; {taps}; {}", experience_text(seen));
    }
    let nodes = report.map(status_text).unwrap_or_default();
    let keys = "k kills the leader, p pauses it, s slows it; Ctrl-C looks up every decision and ends";
    bar.set_message(format!("\n{nodes}\n\n{taps}\n{}\n\n{keys}", experience_text(seen)));
}
