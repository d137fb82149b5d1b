//! `bench cluster`: measures replication overhead, and client latency when a node crashes, hangs or slows
//! down. All nodes and the load generator share one machine and one disk.

mod local_cluster;
mod restarts;
pub(crate) mod upgrade;

use crate::{
    clock,
    contenders::{
        Contender, Options,
        tollgate::{Purpose, TRANSFER, Tollgate},
    },
    load::{
        closed_loop::ClosedLoop,
        connection::Connection,
        open_loop::{self, OpenLoop, OpenResult},
    },
    machine,
    node::history::{self, History},
    samples::Samples,
    transit::stream::TapStream,
};
use local_cluster::LocalCluster;
use std::time::Duration;

const LATENCY_RATE: f64 = 10_000.0;
/// Calls per second while measuring an outage: about one per partition per millisecond.
const PROBE_RATE: f64 = 4_000.0;

pub(crate) struct Plan {
    pub(crate) history: History,
    /// Duration of each fixed-rate phase.
    pub(crate) seconds: f64,
    /// Taps per second while nodes restart.
    pub(crate) rate: f64,
    pub(crate) kills: usize,
    pub(crate) stall_seconds: f64,
}

struct Run<'a> {
    plan: &'a Plan,
    stream: TapStream,
    samples: &'a mut Samples,
}

/// Measures a single node as the baseline, then runs each three-node scenario.
pub(crate) fn run(plan: &Plan, options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let History { seed, population, .. } = plan.history;
    let mut run = Run { plan, stream: TapStream::new(seed, population), samples };
    let mut single = [Tollgate::start(options, "sync", Purpose::Speed)?];
    let single_rate = run.fill("one node", &mut single, 0)?;
    run.latency("one node", &single[0])?;
    drop(single);

    let mut cluster = LocalCluster::start(options)?;
    let leader = cluster.leader()?;
    let rate = run.fill("three nodes", &mut cluster.nodes, leader)?;
    run.samples.record("Saturated", "three nodes", &[("Relative to one node", rate / single_rate)]);

    run.latencies(&cluster)?;
    run.restarts(&mut cluster)?;
    run.measure_multi_partition(&cluster)?;
    run.measure_outages(&mut cluster)?;
    drop(cluster);
    run.measure_network_partition(options)?;

    run.idle(&LocalCluster::start(&Options { partitions: Some(16), ..options.clone() })?)
}

fn cpu_seconds(nodes: &[Tollgate]) -> Vec<f64> {
    nodes.iter().map(|node| machine::cpu_seconds(node.process_id())).collect()
}

impl Run<'_> {
    fn record_latency(&mut self, table: &str, row: &str, OpenResult { tally, .. }: &OpenResult) {
        eprintln!("measured: {row}");
        if let Some(failure) = &tally.first_failure {
            eprintln!("first failure: {failure}");
        }

        self.samples.record_latency(table, row, tally.latencies_ms());
        self.samples.record(table, row, &[("Errors", tally.counts.failed as f64)]);
    }

    /// Loads the cards, then sends the tap history at full speed. Returns decisions per second.
    fn fill(&mut self, name: &str, nodes: &mut [Tollgate], leader: usize) -> anyhow::Result<f64> {
        let History { seed, population, taps } = self.plan.history;
        self.stream = TapStream::new(seed, population);
        nodes[leader].load(population)?;
        machine::settle()?;

        let before = cpu_seconds(nodes);
        let rate = self.saturate(&nodes[leader], taps)?;
        self.samples.record("Saturated", name, &[("Decisions/s", rate)]);
        for (node, (after, before)) in cpu_seconds(nodes).into_iter().zip(before).enumerate() {
            let column = if node == leader { "Leader CPU µs/call" } else { "Follower CPU µs/call" };
            self.samples.record("Saturated", name, &[(column, (after - before) * 1e6 / taps as f64)]);
        }

        Ok(rate)
    }

    /// Sends `taps` taps at full speed and returns decisions per second.
    fn saturate(&mut self, node: &Tollgate, taps: u64) -> anyhow::Result<f64> {
        let closed = ClosedLoop { window: node.concurrency().window, seconds: 3_600.0, max_calls: taps };
        Ok(history::saturate(&closed, &mut self.stream, &mut history::connections(node)?)?.per_second())
    }

    /// Sends taps at a fixed rate from shortly before `work` starts until shortly after it finishes.
    fn send_during(
        &mut self,
        mut connections: Vec<Connection>,
        calls_per_s: f64,
        work: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<OpenResult> {
        const MARGIN: Duration = Duration::from_millis(200);

        std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                clock::pause(MARGIN);
                work()?;
                clock::pause(MARGIN);
                anyhow::Ok(())
            });
            let open = OpenLoop { calls_per_s, seconds: 600.0 };
            let result = open_loop::run_until(
                &open,
                &|| worker.is_finished(),
                &mut || self.stream.next_tap(),
                &mut connections,
            );

            worker.join().expect("worker thread panicked").and(result)
        })
    }

    /// Sends taps while `work` runs, and records latency, outage, duration and the slowest disk sync.
    fn record_during(
        &mut self,
        row: &str,
        connections: Vec<Connection>,
        work: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<OpenResult> {
        let mut seconds = 0.0;
        let mut disk_ms = 0.0;
        let result = self.send_during(connections, self.plan.rate, || {
            let start_ns = clock::now_ns();
            let (outcome, slowest_ms) = machine::watch_disk(work)?;
            seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
            disk_ms = slowest_ms;
            outcome
        })?;

        self.record_latency("Operation", row, &result);

        // A latency far above the outage means that the cluster kept responding, but fell behind.
        let columns = [
            ("Outage ms", result.longest_outage_ns as f64 / 1e6),
            ("Duration s", seconds),
            ("Max disk sync ms", disk_ms),
        ];
        self.samples.record("Operation", row, &columns);
        Ok(result)
    }

    fn latency(&mut self, name: &str, node: &Tollgate) -> anyhow::Result<()> {
        machine::settle()?;
        let open = OpenLoop { calls_per_s: LATENCY_RATE, seconds: self.plan.seconds };
        let mut connections = history::connections(node)?;
        let (result, disk_ms) =
            machine::watch_disk(|| open_loop::run(&open, &mut || self.stream.next_tap(), &mut connections))?;

        self.record_latency("10,000 taps/s", name, &result?);
        self.samples.record("10,000 taps/s", name, &[("Max disk sync ms", disk_ms)]);
        Ok(())
    }

    fn latencies(&mut self, cluster: &LocalCluster) -> anyhow::Result<()> {
        self.latency("three nodes", &cluster.nodes[cluster.leader()?])?;
        self.latency("through a follower", &cluster.nodes[(cluster.leader()? + 1) % 3])?;
        for (role, offset) in [("the leader", 0), ("a follower", 1)] {
            let leader = cluster.leader()?;
            cluster.delay_syncs((leader + offset) % 3, 20)?;
            self.latency(&format!("20 ms sync delay on {role}"), &cluster.nodes[leader])?;
            cluster.delay_syncs((leader + offset) % 3, 0)?;
        }

        Ok(())
    }

    fn measure_multi_partition(&mut self, cluster: &LocalCluster) -> anyhow::Result<()> {
        const TAPS_RATE: f64 = 100_000.0;

        let leader = &cluster.nodes[cluster.leader()?];
        let seconds = self.plan.seconds;
        leader.sql(TRANSFER)?;

        let result =
            self.send_during(history::connections(leader)?, TAPS_RATE, || leader.transfer(1_000.0, seconds))?;
        self.record_latency("100,000 taps/s", "with 1,000 multi-partition transfers/s", &result);

        let add_column = || {
            leader.sql("ALTER TABLE cards ADD COLUMN note INTEGER DEFAULT 0").and(cluster.leader().map(drop))
        };
        let result = self.send_during(history::connections(leader)?, TAPS_RATE, add_column)?;
        self.record_latency("100,000 taps/s", "during ADD COLUMN", &result);
        Ok(())
    }

    fn measure_outages(&mut self, cluster: &mut LocalCluster) -> anyhow::Result<()> {
        let Plan { kills, stall_seconds, .. } = *self.plan;
        self.measure_outage("SIGSTOP of the leader", kills.div_ceil(5), cluster, |cluster, leader| {
            cluster.nodes[leader].signal(libc::SIGSTOP);
            clock::pause(Duration::from_secs(2));
            cluster.nodes[leader].signal(libc::SIGCONT);
            Ok(())
        })?;
        self.measure_outage(
            &format!("{stall_seconds} s disk stall on the leader"),
            1,
            cluster,
            |cluster, leader| {
                cluster.delay_syncs(leader, u32::MAX)?;
                clock::pause(Duration::from_secs_f64(stall_seconds));
                cluster.delay_syncs(leader, 0)
            },
        )?;

        // Without snapshots, each restart would replay the whole write-ahead log.
        cluster.take_snapshots()?;
        self.measure_outage("SIGKILL of the leader", kills, cluster, |cluster, leader| {
            cluster.nodes[leader].kill()?;
            clock::pause(Duration::from_millis(500));
            cluster.nodes[leader].restart()
        })
    }

    /// Measures the outage caused by isolating the leader, on a new cluster without tap history.
    fn measure_network_partition(&mut self, options: &Options) -> anyhow::Result<()> {
        let (mut cluster, cables) = LocalCluster::start_with_proxies(options)?;
        let leader = cluster.leader()?;
        cluster.nodes[leader].load(self.plan.history.population)?;
        machine::settle()?;

        self.measure_outage(
            "network partition isolates the leader",
            self.plan.kills.div_ceil(5),
            &mut cluster,
            |_, leader| {
                let others = [1, 2].map(|offset| (leader + offset) % 3);
                cables.cut(others.map(|other| [(leader, other), (other, leader)]).as_flattened());
                clock::pause(Duration::from_secs(2));
                cables.cut(&[]);
                Ok(())
            },
        )
    }

    /// Records the outage seen by a follower's clients. `fault` must inject a leader fault and then undo it.
    fn measure_outage(
        &mut self,
        name: &str,
        times: usize,
        cluster: &mut LocalCluster,
        fault: impl Fn(&mut LocalCluster, usize) -> anyhow::Result<()> + Sync,
    ) -> anyhow::Result<()> {
        for time in 0..times {
            let leader = cluster.leader()?;
            let connections = history::connections(&cluster.nodes[(leader + 1 + time % 2) % 3])?;
            let result = self.send_during(connections, PROBE_RATE, || fault(cluster, leader))?;
            self.samples.record("Fault", name, &[("Outage ms", result.longest_outage_ns as f64 / 1e6)]);
        }
        Ok(())
    }

    fn idle(&mut self, cluster: &LocalCluster) -> anyhow::Result<()> {
        cluster.leader()?;
        // Let the nodes finish preallocating log segments and memory.
        clock::pause(Duration::from_secs_f64(self.plan.seconds));
        let before = cpu_seconds(&cluster.nodes);
        clock::pause(Duration::from_secs_f64(self.plan.seconds));

        let used = cpu_seconds(&cluster.nodes).into_iter().zip(before).map(|(after, before)| after - before);
        let max_percent = used.fold(0.0, f64::max) * 100.0 / self.plan.seconds;
        self.samples
            .record_values(&[("idle CPU of the busiest node with 16 partitions, % of a core", max_percent)]);
        Ok(())
    }
}
