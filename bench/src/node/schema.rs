//! `bench schema`: compares tap latency with and without a concurrent schema change.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;

use super::history::{self, History, LoadedNode};
use crate::clock;
use crate::contenders::{Contender, Options, tollgate::Tollgate};
use crate::load::closed_loop::ClosedLoop;
use crate::load::open_loop::{self, OpenLoop};
use crate::machine;
use tollgate_testkit::many_rules;

#[derive(Debug)]
pub(crate) struct Schema {
    /// Number of rows in `cards`, the table that is altered.
    pub(crate) cards: u64,
    pub(crate) calls_per_s: f64,
    /// Load as a fraction of the initial saturated throughput.
    pub(crate) share: f64,
    /// Load as a fraction of the saturated throughput at the end of the run, when histories are longer and
    /// more cards have run out of money.
    pub(crate) final_share: f64,
    pub(crate) phases: Vec<Phase>,
}

/// Tap latency during one schema change.
#[derive(Debug)]
pub(crate) struct Phase {
    pub(crate) change: String,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// Duration of the change.
    pub(crate) change_s: f64,
    /// Longest time for which one step of the change, or its transaction, blocked calls. The latencies also
    /// include slowdowns from background preparation and from the machine.
    pub(crate) longest_hold_ms: f64,
    /// Maximum scheduling delay of the load generator.
    pub(crate) generator_lag_ms: f64,
    /// Slowest sync of an unrelated file.
    pub(crate) disk_ms: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    None,
    Statement(&'static str),
    /// Deployment of a pack with the given number of rules.
    Pack(usize),
}

const CHANGES: [Change; 5] = [
    Change::None,
    Change::Statement("CREATE TABLE shops (id INTEGER NOT NULL, name VARCHAR(20), PRIMARY KEY (id))"),
    Change::Pack(1_000),
    Change::Statement("ALTER TABLE cards ADD COLUMN country VARCHAR(2) DEFAULT 'AT' NOT NULL"),
    Change::None,
];

/// Time for which load continues after a change, to cover the node's cleanup work.
const CLEANUP_PERIOD: Duration = Duration::from_millis(200);

impl Change {
    fn text(self) -> String {
        match self {
            Change::None => "none".to_owned(),
            Change::Statement(statement) => format!("`{statement}`"),
            Change::Pack(rules) => format!("a pack of {rules} rules"),
        }
    }

    /// Applies the change and returns its duration in seconds. `Change::None` sleeps for `seconds`.
    fn apply(self, node: &Tollgate, seconds: f64) -> anyhow::Result<f64> {
        let start_ns = clock::now_ns();
        match self {
            Change::None => clock::pause(Duration::from_secs_f64(seconds)),
            Change::Statement(statement) => node.sql(statement)?,
            Change::Pack(rules) => {
                let files: BTreeMap<_, _> = many_rules::pack(rules).files.into_iter().collect();
                node.post("/api/v1/packs/payments", &serde_json::json!({ "files": files }).to_string())?;
            }
        }

        let elapsed_s = (clock::now_ns() - start_ns) as f64 / 1e9;
        clock::pause(CLEANUP_PERIOD);
        Ok(elapsed_s)
    }
}

/// Applies each change under load. `share` is the load as a fraction of saturated throughput, in `(0, 1]`.
pub(crate) fn run(history: &History, seconds: f64, share: f64, options: &Options) -> anyhow::Result<Schema> {
    ensure!(share > 0.0 && share <= 1.0, "--share must be greater than 0 and at most 1, got {share}");

    let LoadedNode { node, mut stream, .. } = history.fill(history.start(options)?)?;
    let mut connections = history::connections(&node)?;
    let plan = ClosedLoop { window: node.concurrency().window, seconds: 3.0, max_calls: u64::MAX };
    let saturated = history::saturate(&plan, &mut stream, &mut connections)?.per_second();
    let open = OpenLoop { calls_per_s: saturated * share, seconds: f64::INFINITY };

    machine::settle()?;
    let mut phases = Vec::new();
    for change in CHANGES {
        let (load, disk_ms, change_s) = std::thread::scope(|scope| {
            let thread = scope.spawn(|| change.apply(&node, seconds));
            let is_done = || thread.is_finished();
            let taps = || open_loop::run_until(&open, &is_done, &mut || stream.next_tap(), &mut connections);
            let (load, disk_ms) = machine::watch_disk(taps)?;
            anyhow::Ok((load?, disk_ms, thread.join().expect("schema change thread panicked")?))
        })?;

        phases.push(Phase {
            change: change.text(),
            p50_ms: load.tally.latency_ms(0.5),
            p99_ms: load.tally.latency_ms(0.99),
            p999_ms: load.tally.latency_ms(0.999),
            max_ms: load.tally.max_latency_ms(),
            change_s,
            longest_hold_ms: if change == Change::None { 0.0 } else { node.schema_hold_ms()? },
            generator_lag_ms: load.max_lag_ns as f64 / 1e6,
            disk_ms,
        });
    }

    let final_share =
        open.calls_per_s / history::saturate(&plan, &mut stream, &mut connections)?.per_second();
    let cards = history.population.len() as u64;
    Ok(Schema { cards, calls_per_s: open.calls_per_s.round(), share, final_share, phases })
}
