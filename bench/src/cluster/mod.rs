//! What three nodes cost beside one, and what clients see when one of them dies, falls silent or falls slow.
//! All nodes and the generator share this machine and its disk.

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
        closed_loop::Closed,
        connection::Connection,
        open_loop::{self, Open, OpenResult},
    },
    machine,
    node::history::{self, History},
    samples::Samples,
    transit::stream::TapStream,
};
use local_cluster::LocalCluster;
use std::time::Duration;

const LATENCY_RATE: f64 = 10_000.0;
/// About one call for each partition each millisecond.
const PROBE_RATE: f64 = 4_000.0;

pub(crate) struct Plan {
    pub(crate) history: History,
    /// Of each phase at a fixed rate.
    pub(crate) seconds: f64,
    pub(crate) kills: usize,
    pub(crate) stall_seconds: f64,
}

struct Run<'a> {
    plan: &'a Plan,
    stream: TapStream,
    samples: &'a mut Samples,
}

pub(crate) fn run(plan: &Plan, options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let History { seed, population, .. } = plan.history;
    let mut run = Run { plan, stream: TapStream::new(seed, population), samples };
    let mut single = [Tollgate::start(options, "sync", Purpose::Speed)?];
    let single_rate = run.fill("one node", &mut single, 0)?;
    run.latency("one node", &single[0])?;
    drop(single);
    let mut trio = LocalCluster::start(options)?;
    let leader = trio.leader()?;
    let rate = run.fill("three nodes", &mut trio.nodes, leader)?;
    run.samples.record("Saturated", "three nodes", &[("Relative to one node", rate / single_rate)]);
    run.latencies(&trio)?;
    run.restarts(&mut trio)?;
    run.over_all_partitions(&trio)?;
    run.silences(&mut trio)?;
    drop(trio);
    run.cut_cables(options)?;
    run.idle(&LocalCluster::start(&Options { partitions: Some(16), ..options.clone() })?)
}

fn processor_seconds(nodes: &[Tollgate]) -> Vec<f64> {
    nodes.iter().map(|node| machine::processor_seconds(node.process_id())).collect()
}

impl Run<'_> {
    fn record_latency(&mut self, table: &str, row: &str, OpenResult { tally, .. }: &OpenResult) {
        eprintln!("measured: {row}");
        tally.first_failure.iter().for_each(|failure| eprintln!("first failure: {failure}"));
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| tally.latency_ms(quantile));
        self.samples.record_latency(table, row, [p50, p99, p999, tally.max_latency_ms()]);
        self.samples.record(table, row, &[("Errors", tally.counts.failed as f64)]);
    }

    /// Loads the cards and sends the history from its beginning, at full speed; decisions a second.
    fn fill(&mut self, name: &str, nodes: &mut [Tollgate], leader: usize) -> anyhow::Result<f64> {
        let History { seed, population, taps } = self.plan.history;
        self.stream = TapStream::new(seed, population);
        nodes[leader].load(population)?;
        machine::settle()?;
        let before = processor_seconds(nodes);
        let rate = self.saturate(&nodes[leader], taps)?;
        self.samples.record("Saturated", name, &[("Decisions/s", rate)]);
        for (node, (after, before)) in processor_seconds(nodes).into_iter().zip(before).enumerate() {
            let column = if node == leader { "Leader CPU µs/call" } else { "Follower CPU µs/call" };
            self.samples.record("Saturated", name, &[(column, (after - before) * 1e6 / taps as f64)]);
        }
        Ok(rate)
    }

    /// Sends so many taps at full speed; decisions a second.
    fn saturate(&mut self, node: &Tollgate, taps: u64) -> anyhow::Result<f64> {
        let closed = Closed { window: node.shape().window, seconds: 3_600.0, max_calls: taps };
        Ok(history::saturate(&closed, &mut self.stream, &mut history::connections(node)?)?.per_second())
    }

    /// Taps at a rate until a moment after `work` is done.
    fn during(
        &mut self,
        mut through: Vec<Connection>,
        calls_per_s: f64,
        work: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<OpenResult> {
        const MARGIN: Duration = Duration::from_millis(200);
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                clock::pause(MARGIN);
                work().inspect(|()| clock::pause(MARGIN))
            });
            let open = Open { calls_per_s, seconds: 600.0 };
            let result = open_loop::run_until(
                &open,
                &|| worker.is_finished(),
                &mut || self.stream.next_tap(),
                &mut through,
            );
            worker.join().expect("the work does not panic").and(result)
        })
    }

    /// Sends taps while `work` runs, and records their latency, the duration and the slowest disk sync.
    fn record_during(
        &mut self,
        row: &str,
        through: Vec<Connection>,
        calls_per_s: f64,
        work: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<OpenResult> {
        let (mut seconds, mut disk_ms) = (0.0, 0.0);
        let result = self.during(through, calls_per_s, || {
            let start_ns = clock::now_ns();
            let (outcome, slowest_ms) = machine::watch_disk(work)?;
            (seconds, disk_ms) = ((clock::now_ns() - start_ns) as f64 / 1e9, slowest_ms);
            outcome
        })?;
        self.record_latency("Operation", row, &result);
        self.samples.record("Operation", row, &[("Duration s", seconds), ("Max disk sync ms", disk_ms)]);
        Ok(result)
    }

    fn latency(&mut self, name: &str, through: &Tollgate) -> anyhow::Result<()> {
        machine::settle()?;
        let open = Open { calls_per_s: LATENCY_RATE, seconds: self.plan.seconds };
        let result =
            open_loop::run(&open, &mut || self.stream.next_tap(), &mut history::connections(through)?)?;
        self.record_latency("10,000 taps/s", name, &result);
        Ok(())
    }

    fn latencies(&mut self, trio: &LocalCluster) -> anyhow::Result<()> {
        self.latency("three nodes", &trio.nodes[trio.leader()?])?;
        self.latency("through a follower", &trio.nodes[(trio.leader()? + 1) % 3])?;
        for (whose, offset) in [("the leader", 0), ("a follower", 1)] {
            let leader = trio.leader()?;
            trio.delay_syncs((leader + offset) % 3, 20)?;
            self.latency(&format!("20 ms sync delay on {whose}"), &trio.nodes[leader])?;
            trio.delay_syncs((leader + offset) % 3, 0)?;
        }
        Ok(())
    }

    fn over_all_partitions(&mut self, trio: &LocalCluster) -> anyhow::Result<()> {
        const TAPS_RATE: f64 = 100_000.0;
        let (leader, seconds) = (&trio.nodes[trio.leader()?], self.plan.seconds);
        leader.sql(TRANSFER)?;
        let result =
            self.during(history::connections(leader)?, TAPS_RATE, || leader.transfer(1_000.0, seconds))?;
        self.record_latency("100,000 taps/s", "with 1,000 multi-partition transfers/s", &result);
        let add_column =
            || leader.sql("ALTER TABLE cards ADD COLUMN note INTEGER DEFAULT 0").and(trio.leader().map(drop));
        let result = self.during(history::connections(leader)?, TAPS_RATE, add_column)?;
        self.record_latency("100,000 taps/s", "during ADD COLUMN", &result);
        Ok(())
    }

    fn silences(&mut self, trio: &mut LocalCluster) -> anyhow::Result<()> {
        let Plan { kills, stall_seconds, .. } = *self.plan;
        self.silence("SIGSTOP of the leader", kills.div_ceil(5), trio, |trio, leader| {
            trio.nodes[leader].signal(libc::SIGSTOP);
            clock::pause(Duration::from_secs(2));
            trio.nodes[leader].signal(libc::SIGCONT);
            Ok(())
        })?;
        self.silence(&format!("{stall_seconds} s disk stall on the leader"), 1, trio, |trio, leader| {
            trio.delay_syncs(leader, u32::MAX)?;
            clock::pause(Duration::from_secs_f64(stall_seconds));
            trio.delay_syncs(leader, 0)
        })?;
        // Or each restart would read the whole log.
        trio.take_snapshots()?;
        self.silence("SIGKILL of the leader", kills, trio, |trio, leader| {
            trio.nodes[leader].kill()?;
            clock::pause(Duration::from_millis(500));
            trio.nodes[leader].restart()
        })
    }

    /// In a cluster of its own, which has the cards and no history.
    fn cut_cables(&mut self, options: &Options) -> anyhow::Result<()> {
        let (mut trio, cables) = LocalCluster::start_with_cables(options)?;
        let leader = trio.leader()?;
        trio.nodes[leader].load(self.plan.history.population)?;
        machine::settle()?;
        self.silence(
            "network partition isolates the leader",
            self.plan.kills.div_ceil(5),
            &mut trio,
            |_, leader| {
                let others = [1, 2].map(|offset| (leader + offset) % 3);
                cables.cut(others.map(|other| [(leader, other), (other, leader)]).as_flattened());
                clock::pause(Duration::from_secs(2));
                cables.cut(&[]);
                Ok(())
            },
        )
    }

    /// `fault`: does something to the leader, and undoes it.
    fn silence(
        &mut self,
        name: &str,
        times: usize,
        trio: &mut LocalCluster,
        fault: impl Fn(&mut LocalCluster, usize) -> anyhow::Result<()> + Sync,
    ) -> anyhow::Result<()> {
        for time in 0..times {
            let leader = trio.leader()?;
            let through = history::connections(&trio.nodes[(leader + 1 + time % 2) % 3])?;
            let result = self.during(through, PROBE_RATE, || fault(trio, leader))?;
            self.samples.record("Fault", name, &[("Outage ms", result.longest_silence_ns as f64 / 1e6)]);
        }
        Ok(())
    }

    fn idle(&mut self, trio: &LocalCluster) -> anyhow::Result<()> {
        trio.leader()?;
        // Spare segments and memory are made ready first.
        clock::pause(Duration::from_secs_f64(self.plan.seconds));
        let before = processor_seconds(&trio.nodes);
        clock::pause(Duration::from_secs_f64(self.plan.seconds));
        let used =
            processor_seconds(&trio.nodes).into_iter().zip(before).map(|(after, before)| after - before);
        let most = used.fold(0.0, f64::max) * 100.0 / self.plan.seconds;
        self.samples.record_values(&[("idle CPU of the busiest node with 16 partitions, % of a core", most)]);
        Ok(())
    }
}
