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
    median::middle,
    node::history::{self, History},
    transit::stream::TapStream,
};
use local_cluster::LocalCluster;
use serde::Serialize;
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

/// One line of the table.
#[derive(Serialize)]
pub(crate) struct Figure {
    measure: String,
    value: String,
}

struct Run<'a> {
    plan: &'a Plan,
    stream: TapStream,
    figures: Vec<Figure>,
}

pub(crate) fn run(plan: &Plan, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let History { seed, population, .. } = plan.history;
    let mut run = Run { plan, stream: TapStream::new(seed, population), figures: Vec::new() };
    let mut ratios = Vec::new();
    drop(run.pair(options, &mut ratios)?);
    // The single node stays with its trio: memory that is given back slows a virtual machine's disk.
    let (single, mut trio) = run.pair(options, &mut ratios)?;
    let stream = run.stream.clone();
    run.latency("one node", &single)?;
    run.stream = stream;
    run.latencies(&trio)?;
    run.over_all_partitions(&trio)?;
    run.silences(&mut trio)?;
    drop((single, trio));
    let (single, mut trio) = run.pair(options, &mut ratios)?;
    run.note("three nodes beside one, the median", format!("{:.2} x", middle(ratios, f64::total_cmp)));
    run.restarts(&mut trio)?;
    drop((single, trio));
    run.cut_cables(options)?;
    run.idle(&LocalCluster::start(&Options { partitions: Some(16), ..options.clone() })?)?;
    Ok(run.figures)
}

fn table(figures: &[Figure]) -> String {
    let lines = figures.iter().map(|figure| format!("| {} | {} |\n", figure.measure, figure.value));
    format!("| measure | value |\n|---|---|\n{}", lines.collect::<String>())
}

pub(crate) fn text(figures: &[Figure]) -> String {
    format!(
        "{}\nAll nodes and the generator share the machine and its disk. Microseconds are processor time for a decision, the \
         leader's first. Latencies are p50 / p99 / p99.9, open loop. A silence is the longest time without a decision, for a \
         client that taps {PROBE_RATE} times a second through a node that survives. Half load is half of what the three nodes \
         decide once they have their history. \"disk\" is the slowest sync meanwhile of a file that is nobody's.\n",
        table(figures)
    )
}

fn processor_seconds(nodes: &[Tollgate]) -> Vec<f64> {
    nodes.iter().map(|node| machine::processor_seconds(node.process_id())).collect()
}

fn quantiles(result: &OpenResult) -> String {
    result.tally.first_failure.iter().for_each(|failure| eprintln!("the first failure: {failure}"));
    let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| result.tally.latency_ms(quantile));
    let (slowest, failed) = (result.tally.max_latency_ms(), result.tally.counts.failed);
    format!("{p50:.2} / {p99:.1} / {p999:.1} ms, slowest {slowest:.0} ms, {failed} failed")
}

impl Run<'_> {
    fn note(&mut self, measure: &str, value: String) {
        eprintln!("{measure}: {value}");
        self.figures.push(Figure { measure: measure.to_owned(), value });
    }

    /// Fills a single node, then three, and adds their ratio. A shared host changes its speed within a
    /// minute, so one pair says little.
    fn pair(&mut self, options: &Options, ratios: &mut Vec<f64>) -> anyhow::Result<(Tollgate, LocalCluster)> {
        let name = |nodes| format!("{nodes}, run {}", ratios.len() + 1);
        let mut single = [Tollgate::start(options, "sync", Purpose::Speed)?];
        let single_rate = self.fill(&name("one node"), &mut single, 0)?;
        let mut trio = LocalCluster::start(options)?;
        let leader = trio.leader()?;
        let rate = self.fill(&name("three nodes"), &mut trio.nodes, leader)?;
        ratios.push(rate / single_rate);
        let [single] = single;
        Ok((single, trio))
    }

    /// Loads the cards and sends the history from its beginning, at full speed; decisions a second.
    fn fill(&mut self, name: &str, nodes: &mut [Tollgate], leader: usize) -> anyhow::Result<f64> {
        let History { seed, population, taps } = self.plan.history;
        self.stream = TapStream::new(seed, population);
        nodes[leader].load(population)?;
        machine::settle()?;
        let before = processor_seconds(nodes);
        let rate = self.saturate(&nodes[leader], taps)?;
        let used = processor_seconds(nodes).into_iter().zip(before);
        let mut used: Vec<_> =
            used.map(|(after, before)| format!("{:.2}", (after - before) * 1e6 / taps as f64)).collect();
        used.swap(0, leader);
        self.note(&format!("{name}: {taps} taps"), format!("{rate:.0} a second; {} µs", used.join(", ")));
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

    /// The same, and notes the latencies beside the longest time that the disk stood still. `work` answers
    /// what is said before them.
    fn note_during(
        &mut self,
        measure: &str,
        through: Vec<Connection>,
        calls_per_s: f64,
        work: impl FnOnce() -> anyhow::Result<String> + Send,
    ) -> anyhow::Result<OpenResult> {
        let (mut words, mut disk_ms) = (String::new(), 0.0);
        let result = self.during(through, calls_per_s, || {
            let (outcome, slowest_ms) = machine::watch_disk(work)?;
            (words, disk_ms) = (outcome?, slowest_ms);
            Ok(())
        })?;
        self.note(measure, format!("{words}{}; disk {disk_ms:.0} ms", quantiles(&result)));
        Ok(result)
    }

    fn latency(&mut self, name: &str, through: &Tollgate) -> anyhow::Result<()> {
        machine::settle()?;
        let open = Open { calls_per_s: LATENCY_RATE, seconds: self.plan.seconds };
        let result =
            open_loop::run(&open, &mut || self.stream.next_tap(), &mut history::connections(through)?)?;
        self.note(&format!("{name}: latency at {LATENCY_RATE} a second"), quantiles(&result));
        Ok(())
    }

    fn latencies(&mut self, trio: &LocalCluster) -> anyhow::Result<()> {
        self.latency("three nodes", &trio.nodes[trio.leader()?])?;
        self.latency("through a follower", &trio.nodes[(trio.leader()? + 1) % 3])?;
        for (whose, offset) in [("the leader", 0), ("a follower", 1)] {
            let leader = trio.leader()?;
            trio.delay_syncs((leader + offset) % 3, 20)?;
            self.latency(&format!("each sync of {whose} 20 ms longer"), &trio.nodes[leader])?;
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
        self.note("100000 taps a second beside 1000 transfers between cards", quantiles(&result));
        let add_column =
            || leader.sql("ALTER TABLE cards ADD COLUMN note INTEGER DEFAULT 0").and(trio.leader().map(drop));
        let result = self.during(history::connections(leader)?, TAPS_RATE, add_column)?;
        self.note("100000 taps a second while the cards get a column", quantiles(&result));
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
        self.silence(
            &format!("the leader's disk stands still for {stall_seconds} s"),
            1,
            trio,
            |trio, leader| {
                trio.delay_syncs(leader, u32::MAX)?;
                clock::pause(Duration::from_secs_f64(stall_seconds));
                trio.delay_syncs(leader, 0)
            },
        )?;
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
        self.silence("the leader's cables are cut", self.plan.kills.div_ceil(5), &mut trio, |_, leader| {
            let others = [1, 2].map(|offset| (leader + offset) % 3);
            cables.cut(others.map(|other| [(leader, other), (other, leader)]).as_flattened());
            clock::pause(Duration::from_secs(2));
            cables.cut(&[]);
            Ok(())
        })
    }

    /// `fault`: does something to the leader, and undoes it.
    fn silence(
        &mut self,
        name: &str,
        times: usize,
        trio: &mut LocalCluster,
        fault: impl Fn(&mut LocalCluster, usize) -> anyhow::Result<()> + Sync,
    ) -> anyhow::Result<()> {
        let mut silences_ms = Vec::new();
        for time in 0..times {
            let leader = trio.leader()?;
            let through = history::connections(&trio.nodes[(leader + 1 + time % 2) % 3])?;
            silences_ms.push(
                self.during(through, PROBE_RATE, || fault(trio, leader))?.longest_silence_ns / 1_000_000,
            );
        }
        silences_ms.sort_unstable();
        if let Some(worst) = silences_ms.last() {
            self.note(
                &format!("silence: {name}"),
                format!("median {} ms, worst {worst} ms of {times}", silences_ms[times / 2]),
            );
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
        self.note("idle with 16 partitions, the busiest node", format!("{most:.1} % of a core"));
        Ok(())
    }
}
