//! `bench schema`: the slowest replies while the schema is changed under load, beside the same load without a
//! change.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;

use super::history::{self, Filled, History};
use crate::clock;
use crate::contenders::{Contender, Options, tollgate::Tollgate};
use crate::load::closed_loop::Closed;
use crate::load::open_loop::{self, Open};
use crate::machine;
use tollgate_testkit::many_rules;

#[derive(Debug)]
pub(crate) struct Schema {
    /// Cards the node held: the rows of the table that gets a column.
    pub(crate) cards: u64,
    pub(crate) calls_per_s: f64,
    /// Of what the node can do.
    pub(crate) share: f64,
    /// The same after the last phase: histories have grown by then, and more cards are empty.
    pub(crate) final_share: f64,
    pub(crate) phases: Vec<Phase>,
}

/// Latencies in ms.
#[derive(Debug)]
pub(crate) struct Phase {
    pub(crate) change: String,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// How long the change took.
    pub(crate) change_s: f64,
    /// The longest of its steps and its transaction, which calls wait for. What else slows them down while it
    /// is prepared is in the latencies, together with all that the machine does to them.
    pub(crate) longest_hold_ms: f64,
    /// How late the generator itself woke up at worst.
    pub(crate) generator_late_ms: f64,
    /// The slowest sync of a file that is nobody's.
    pub(crate) disk_ms: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    None,
    Statement(&'static str),
    /// A pack with so many rules is deployed.
    Pack(usize),
}

const CHANGES: [Change; 5] = [
    Change::None,
    Change::Statement("CREATE TABLE shops (id INTEGER NOT NULL, name VARCHAR(20), PRIMARY KEY (id))"),
    Change::Pack(1_000),
    Change::Statement("ALTER TABLE cards ADD COLUMN country VARCHAR(2) DEFAULT 'AT' NOT NULL"),
    Change::None,
];

/// The load goes on for so long after a change, while the node tidies up.
const AFTERMATH: Duration = Duration::from_millis(200);

impl Change {
    fn text(self) -> String {
        match self {
            Change::None => "none".to_owned(),
            Change::Statement(statement) => format!("`{statement}`"),
            Change::Pack(rules) => format!("a pack of {rules} rules"),
        }
    }

    /// Makes the change; none takes `seconds`. How many seconds it took.
    fn make(self, node: &Tollgate, seconds: f64) -> anyhow::Result<f64> {
        let start_ns = clock::now_ns();
        match self {
            Change::None => clock::pause(Duration::from_secs_f64(seconds)),
            Change::Statement(statement) => node.sql(statement)?,
            Change::Pack(rules) => {
                let files: BTreeMap<_, _> = many_rules::pack(rules).files.into_iter().collect();
                node.post("/api/v1/packs/payments", &serde_json::json!({ "files": files }).to_string())?;
            }
        }
        let took_s = (clock::now_ns() - start_ns) as f64 / 1e9;
        clock::pause(AFTERMATH);
        Ok(took_s)
    }
}

/// `share`: of what the node can do, above 0 and at most 1.
pub(crate) fn run(history: &History, seconds: f64, share: f64, options: &Options) -> anyhow::Result<Schema> {
    ensure!(share > 0.0 && share <= 1.0, "--share is above 0 and at most 1, not {share}");
    let Filled { node, mut stream, .. } = history.fill(history.start(options)?)?;
    let mut connections = history::connections(&node)?;
    let plan = Closed { window: node.shape().window, seconds: 3.0, max_calls: u64::MAX };
    let saturated = history::saturate(&plan, &mut stream, &mut connections)?.per_second();
    let open = Open { calls_per_s: saturated * share, seconds: f64::INFINITY };
    machine::settle()?;
    let mut phases = Vec::new();
    for change in CHANGES {
        let (load, disk_ms, change_s) = std::thread::scope(|scope| {
            let thread = scope.spawn(|| change.make(&node, seconds));
            let is_over = || thread.is_finished();
            let taps = || open_loop::run_until(&open, &is_over, &mut || stream.next_tap(), &mut connections);
            let (load, disk_ms) = machine::watch_disk(taps)?;
            anyhow::Ok((load?, disk_ms, thread.join().expect("a change does not panic")?))
        })?;
        phases.push(Phase {
            change: change.text(),
            p50_ms: load.tally.latency_ms(0.5),
            p99_ms: load.tally.latency_ms(0.99),
            p999_ms: load.tally.latency_ms(0.999),
            max_ms: load.tally.max_latency_ms(),
            change_s,
            longest_hold_ms: if change == Change::None { 0.0 } else { node.schema_hold_ms()? },
            generator_late_ms: load.latest_wake_ns as f64 / 1e6,
            disk_ms,
        });
    }
    let final_share =
        open.calls_per_s / history::saturate(&plan, &mut stream, &mut connections)?.per_second();
    let cards = history.population.len() as u64;
    Ok(Schema { cards, calls_per_s: open.calls_per_s.round(), share, final_share, phases })
}
