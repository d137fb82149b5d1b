//! `bench sql`: compares stored procedures in SQL and Rust, times analytical queries, and measures tap
//! latency while a dashboard runs those queries.

use super::history::{self, History, LoadedNode};
use crate::{
    clock,
    contenders::{Contender, Options, tollgate::Tollgate},
    load::{
        closed_loop::ClosedLoop,
        connection::Connection,
        open_loop::{self, OpenLoop},
    },
    machine,
    transit::{
        reference::Outcome,
        stream::{Tap, TapStream},
    },
    wire::{
        Codec, Parsed, Reply,
        volt::{self, Parameter},
    },
};
use anyhow::ensure;
use std::time::Duration;

/// The SQL equivalent of the Rust procedure `RechargeCard`.
const DDL: &str = "
    CREATE PROCEDURE RechargeCardBySql PARTITION ON TABLE cards COLUMN card_id AS BEGIN
        UPDATE cards SET balance = balance + $2
        WHERE card_id = $1 AND card_type = 0 AND $2 > 0 AND EXISTS (SELECT 1 FROM stations WHERE station_id = $3);
        INSERT INTO card_alert_export
        SELECT card_id, NOW, s.name, c.name, phone, email, notify,
            CASE card_type WHEN 0 THEN 'Card recharged successfully' ELSE 'Card not recharged: unlimited card' END
        FROM cards c LEFT JOIN stations s ON s.station_id = $3 WHERE card_id = $1;
    END;";

const PLPGSQL: &str = include_str!("../../../examples/plpgsql/recharge_card.sql");

/// The name and report label of each equivalent of `RechargeCard`.
const PROCEDURES: [(&str, &str); 2] = [
    ("RechargeCardBySql", "RechargeCard: a join, an update and an alert"),
    ("recharge_card", "RechargeCard in PL/pgSQL, with all of its checks"),
];

const CALLS: u64 = 1_000_000;

const QUERIES: [&str; 6] = [
    "SELECT station_id, COUNT(*) FROM card_events GROUP BY station_id",
    "SELECT station_id, COUNT(*), SUM(amount) FROM card_events WHERE accept = 1 GROUP BY station_id",
    "SELECT card_type, SUM(amount) FROM card_events JOIN cards USING (card_id) GROUP BY card_type",
    "SELECT TRUNCATE(HOUR, date_time), COUNT(*) FROM card_events WHERE accept < 0 GROUP BY 1",
    "SELECT card_id, balance FROM cards ORDER BY balance DESC LIMIT 10",
    "SELECT * FROM card_events WHERE card_id = 4242 ORDER BY date_time DESC LIMIT 20",
];

/// Number of dashboard panels. Each runs one of `QUERIES` once per `REFRESH` interval.
const PANELS: usize = 10;
const REFRESH: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Sql {
    pub(crate) taps: u64,
    /// The label of each procedure, with its saturated calls per second in Rust and in SQL.
    pub(crate) procedures: Vec<(&'static str, [f64; 2])>,
    /// Each query with its median latency in milliseconds, over HTTP on an idle node.
    pub(crate) queries: Vec<(&'static str, f64)>,
    pub(crate) phases: Vec<Phase>,
}

/// Tap latency with a given number of dashboard panels.
#[derive(Debug)]
pub(crate) struct Phase {
    pub(crate) panels: usize,
    /// Half of the saturated throughput measured before the phases.
    pub(crate) taps_per_s: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// Slowest sync of an unrelated file.
    pub(crate) disk_ms: f64,
    /// Maximum latency of a successful dashboard query.
    pub(crate) slowest_panel_ms: f64,
    pub(crate) rejected_queries: usize,
}

/// Runs all SQL benchmarks. `seconds` is the duration of each dashboard phase.
pub(crate) fn run(history: &History, seconds: f64, options: &Options) -> anyhow::Result<Sql> {
    let procedures = procedures(history, options)?;
    let LoadedNode { node, mut stream, .. } = history.fill(history.start(options)?)?;
    machine::settle()?;

    let mut queries = Vec::new();
    for query in QUERIES {
        let mut times =
            (0..5).map(|_| time_query(&node, query, false)).collect::<anyhow::Result<Vec<f64>>>()?;
        times.sort_by(f64::total_cmp);
        queries.push((query, times[times.len() / 2]));
    }

    let full = ClosedLoop { window: node.concurrency().window, seconds: seconds / 5.0, max_calls: u64::MAX };
    let mut phases = Vec::new();
    let taps_per_s = history::saturate(&full, &mut stream, &mut history::connections(&node)?)?.per_second();
    machine::settle()?;

    let open = OpenLoop { calls_per_s: (taps_per_s / 2.0).round(), seconds };
    for panels in [0, PANELS] {
        phases.push(phase(&node, &mut stream, &open, panels)?);
    }

    Ok(Sql { taps: history.taps, procedures, queries, phases })
}

/// Runs a query and returns its latency in milliseconds.
fn time_query(node: &Tollgate, query: &str, allow_stale: bool) -> anyhow::Result<f64> {
    let start_ns = clock::now_ns();
    node.post("/api/v1/sql", &serde_json::json!({ "sql": query, "allow_stale": allow_stale }).to_string())?;
    Ok((clock::now_ns() - start_ns) as f64 / 1e6)
}

fn phase(node: &Tollgate, stream: &mut TapStream, open: &OpenLoop, panels: usize) -> anyhow::Result<Phase> {
    let mut connections = history::connections(node)?;
    let start_ns = clock::now_ns();
    let panel = |query| {
        let refreshes = (0..).map(|number| REFRESH * number).take_while(|at| at.as_secs_f64() < open.seconds);
        let refresh = |at: Duration| {
            clock::pause(at.saturating_sub(Duration::from_nanos(clock::now_ns() - start_ns)));
            time_query(node, query, true).ok()
        };
        refreshes.map(refresh).collect::<Vec<_>>()
    };

    std::thread::scope(|scope| {
        let threads: Vec<_> =
            QUERIES.into_iter().cycle().take(panels).map(|query| scope.spawn(move || panel(query))).collect();
        let taps = || open_loop::run_until(open, &|| false, &mut || stream.next_tap(), &mut connections);
        let (result, disk_ms) = machine::watch_disk(taps)?;
        let tally = result?.tally;
        ensure!(tally.counts.failed == 0, "a tap failed: {:?}", tally.first_failure);

        let latencies: Vec<_> =
            threads.into_iter().flat_map(|thread| thread.join().expect("panel thread panicked")).collect();
        Ok(Phase {
            panels,
            taps_per_s: open.calls_per_s,
            p50_ms: tally.latency_ms(0.5),
            p99_ms: tally.latency_ms(0.99),
            p999_ms: tally.latency_ms(0.999),
            max_ms: tally.max_latency_ms(),
            disk_ms,
            slowest_panel_ms: latencies.iter().flatten().copied().fold(0.0, f64::max),
            rejected_queries: latencies.iter().filter(|result| result.is_none()).count(),
        })
    })
}

/// Measures procedure throughput on a separate node.
fn procedures(history: &History, options: &Options) -> anyhow::Result<Vec<(&'static str, [f64; 2])>> {
    let node = history.start(options)?;
    node.sql(DDL)?;
    node.sql(PLPGSQL)?;

    let mut stream = TapStream::new(history.seed, history.population);
    let plan = ClosedLoop { window: node.concurrency().window, seconds: 10.0, max_calls: CALLS };
    let mut rate = |procedure| {
        let connect = |_| Connection::new(node.connect()?, Box::new(RechargeCodec { procedure }));
        let mut connections = (0..Tollgate::CONNECTIONS).map(connect).collect::<anyhow::Result<Vec<_>>>()?;
        anyhow::Ok(history::saturate(&plan, &mut stream, &mut connections)?.per_second())
    };

    PROCEDURES.into_iter().map(|(name, label)| Ok((label, [rate("RechargeCard")?, rate(name)?]))).collect()
}

/// A codec that turns a tap into a one-cent recharge.
struct RechargeCodec {
    procedure: &'static str,
}

impl Codec for RechargeCodec {
    fn encode(&mut self, handle: u64, tap: &Tap, out: &mut Vec<u8>) {
        let parameters = [tap.card_id, 1, tap.station_id].map(Parameter::Integer);
        volt::encode_call(self.procedure, handle, &parameters, out);
    }

    fn decode_reply<'a>(&mut self, bytes: &'a [u8]) -> Parsed<(usize, Reply<'a>)> {
        Ok(volt::any_reply(bytes)?.map(|(used, handle, result)| {
            let outcome = if result.is_ok() { Outcome::Accepted } else { Outcome::Failed };
            (used, Reply { handle: Some(handle), outcome, message: &bytes[..used] })
        }))
    }
}
