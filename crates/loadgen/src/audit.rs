//! Taps through every node of a cluster, whatever happens to the nodes, with a note of each answer; and at
//! the end the question whether the data agrees with all those answers. Each tap has an event time of its
//! own, by which its row is found. It never knows: what is done to the nodes.

use crate::simulate::{line::STATIONS, tally::Outcome};
use anyhow::{Result, bail, ensure};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_client::{Connection, Pipeline, Reply, ServerAddress, latency::Latency, pacer::Pacer};
use tollgate_schema::{codec::status::Status, value::Value};
use tollgate_sys::{clock, stop::StopSignal};

/// Tap number n is at this time and n steps: 2020-09-13.
const FIRST_TAP_MS: i64 = 1_600_000_000_000;
const STEP_MS: i64 = 10;
/// A rider notices an answer that takes longer.
const LATE: Duration = Duration::from_millis(100);
const WINDOW: u32 = 20_000;
const TAPS_PER_QUERY: usize = 50_000;

/// What a tap was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Unknown,
    NotApplied,
    /// As the column `accept` has it.
    Decision(i8),
}

/// The call outcomes that clients have observed.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ClientStats {
    pub acknowledged: u64,
    pub refused: u64,
    /// Calls with an unknown outcome, either reported by the server or due to a lost connection.
    pub unknown: u64,
    /// Acknowledged after more than 100 ms.
    pub late: u64,
    /// The longest time in which no tap was acknowledged through any node.
    pub longest_silence_ms: u64,
}

/// The result of checking the taps against the stored data.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct AuditResults {
    #[serde(flatten)]
    pub seen: ClientStats,
    /// Acknowledged taps that are stored with the decision that the client received.
    pub found: u64,
    pub twice: u64,
    /// Taps that are stored although they were reported as not applied.
    pub refused_but_there: u64,
}

impl AuditResults {
    pub fn is_sound(&self) -> bool {
        self.found == self.seen.acknowledged && self.twice == 0 && self.refused_but_there == 0
    }

    /// `rows`: the decisions that the data has of one tap.
    fn add(&mut self, verdict: Verdict, rows: &[i8]) {
        self.twice += u64::from(rows.len() > 1);
        match verdict {
            Verdict::Decision(given) => self.found += u64::from(rows.contains(&given)),
            Verdict::NotApplied => self.refused_but_there += u64::from(!rows.is_empty()),
            Verdict::Unknown => {}
        }
    }
}

#[derive(Default)]
struct Ledger {
    /// By tap.
    verdicts: Vec<Verdict>,
    seen: ClientStats,
    last_acknowledged: Option<Instant>,
    latency: Latency,
}

impl Ledger {
    fn begin(&mut self) -> usize {
        self.verdicts.push(Verdict::Unknown);
        self.verdicts.len() - 1
    }

    fn note(&mut self, tap: usize, reply: &Reply<'_>) {
        let Some(response) =
            reply.response.as_ref().filter(|response| response.status != Status::ResponseUnknown)
        else {
            self.seen.unknown += 1;
            return;
        };
        let Ok(outcome) = Outcome::of(response) else {
            self.seen.refused += 1;
            self.verdicts[tap] = Verdict::NotApplied;
            return;
        };
        self.verdicts[tap] =
            Verdict::Decision(i8::from(outcome == Outcome::Accepted) - i8::from(outcome == Outcome::Fraud));
        self.seen.acknowledged += 1;
        self.seen.late += u64::from(reply.took > LATE);
        self.latency.record(reply.took);
        let silence =
            self.last_acknowledged.replace(clock::now()).map_or(Duration::ZERO, |last| last.elapsed());
        self.seen.longest_silence_ms = self.seen.longest_silence_ms.max(silence.as_millis() as u64);
    }
}

/// Taps that are under way.
pub struct Audit {
    ledger: Arc<Mutex<Ledger>>,
    stop: Arc<StopSignal>,
    gates: Vec<JoinHandle<()>>,
}

impl Audit {
    /// Begins to tap with the cards from 1 to `cards`, an equal share through each node.
    pub fn start(nodes: &[ServerAddress], per_second: f64, cards: i32) -> Audit {
        let (ledger, stop) = (Arc::<Mutex<Ledger>>::default(), Arc::<StopSignal>::default());
        let per_second = per_second / nodes.len() as f64;
        let start = |node: &ServerAddress| {
            let gate =
                Gate { node: node.clone(), per_second, cards, ledger: ledger.clone(), stop: stop.clone() };
            std::thread::spawn(move || gate.run())
        };
        Audit { gates: nodes.iter().map(start).collect(), ledger, stop }
    }

    pub fn seen(&self) -> ClientStats {
        self.ledger.lock().seen
    }

    /// Of the taps since this was last asked.
    pub fn take_latency(&self) -> Latency {
        std::mem::take(&mut self.ledger.lock().latency)
    }

    /// Ends the taps, and looks up every one of them through that node.
    pub fn verify(&mut self, node: &ServerAddress) -> Result<AuditResults> {
        self.stop.stop();
        self.gates.drain(..).for_each(|gate| gate.join().expect("a gate does not panic"));
        let (ledger, mut connection) = (self.ledger.lock(), Connection::open(node)?);
        let mut findings = AuditResults { seen: ledger.seen, ..AuditResults::default() };
        for (page, verdicts) in ledger.verdicts.chunks(TAPS_PER_QUERY).enumerate() {
            let [from_us, to_us] = [page, page + 1].map(|page| time_ms(page * TAPS_PER_QUERY) * 1000);
            let sql = "SELECT date_time, accept FROM card_events WHERE date_time >= ? AND date_time < ?";
            let parameters =
                [Value::Varchar(sql.to_string()), Value::Timestamp(from_us), Value::Timestamp(to_us)];
            let answer = connection.call("@AdHoc", &parameters)?;
            ensure!(answer.is_success(), "the taps could not be read: {}", answer.status_text);
            let mut rows = vec![Vec::new(); TAPS_PER_QUERY];
            for row in answer.into_first_table().rows {
                let [Value::Timestamp(at_us), Value::TinyInt(accept)] = row[..] else {
                    bail!("{row:?} is no tap")
                };
                rows[((at_us - from_us) / 1000 / STEP_MS) as usize].push(accept);
            }
            verdicts.iter().zip(&rows).for_each(|(&verdict, rows)| findings.add(verdict, rows));
        }
        Ok(findings)
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.stop.stop();
    }
}

fn time_ms(tap: usize) -> i64 {
    FIRST_TAP_MS + tap as i64 * STEP_MS
}

/// The taps through one node.
struct Gate {
    node: ServerAddress,
    per_second: f64,
    cards: i32,
    ledger: Arc<Mutex<Ledger>>,
    stop: Arc<StopSignal>,
}

impl Gate {
    fn run(&self) {
        while self.tap().is_err() && !self.stop.wait_until(clock::now() + Duration::from_millis(100)) {}
    }

    /// Until it is told to stop, or the connection is lost.
    fn tap(&self) -> Result<()> {
        let ledger = self.ledger.clone();
        let mut pipeline =
            Pipeline::open(&self.node, WINDOW, move |tap, reply| ledger.lock().note(tap, &reply))?;
        let (began, mut pacer) = (clock::now(), Pacer::new(self.per_second, 0));
        while !self.stop.wait_until(clock::now() + Duration::from_millis(1)) {
            let now_us = began.elapsed().as_micros() as u64;
            while let Some(due_us) = pacer.take(now_us).filter(|_| !self.stop.is_stopped()) {
                let tap = self.ledger.lock().begin();
                let (card, station) =
                    (1 + (tap % self.cards as usize) as i32, STATIONS[tap % STATIONS.len()].id);
                pipeline.call("ValidateEntry", tap, began + Duration::from_micros(due_us), |params| {
                    params.put_i32(card).put_i64(time_ms(tap)).put_i32(station.into()).put_i8(1).put_i32(0);
                })?;
            }
            pipeline.flush()?;
        }
        Ok(pipeline.finish(Duration::from_secs(10))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_lost_changed_or_made_twice_is_found() {
        let is_sound = |verdict, rows: &[i8]| {
            let mut findings = AuditResults::default();
            findings.seen.acknowledged = u64::from(matches!(verdict, Verdict::Decision(_)));
            findings.add(verdict, rows);
            findings.is_sound()
        };
        let rows: [&[i8]; 4] = [&[], &[1], &[0], &[1, 1]];
        assert_eq!(rows.map(|rows| is_sound(Verdict::Decision(1), rows)), [false, true, false, false]);
        assert_eq!(rows.map(|rows| is_sound(Verdict::NotApplied, rows)), [true, false, false, false]);
        assert_eq!(rows.map(|rows| is_sound(Verdict::Unknown, rows)), [true, true, true, false]);
    }
}
