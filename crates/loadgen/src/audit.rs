//! Verifies that a cluster under faults neither loses nor duplicates acknowledged taps.
//!
//! The audit sends taps through every node, records each response, and finally compares the responses with
//! the stored rows. Each tap has a unique event time that identifies its row. The caller injects the faults.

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

/// The event time of tap 0 (2020-09-13). Each later tap adds `STEP_MS`.
const FIRST_TAP_MS: i64 = 1_600_000_000_000;
const STEP_MS: i64 = 10;
/// The latency above which a rider notices the delay.
const LATE: Duration = Duration::from_millis(100);
const WINDOW: u32 = 20_000;
const TAPS_PER_QUERY: usize = 50_000;

/// The outcome of a tap as seen by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TapOutcome {
    Unknown,
    NotApplied,
    /// The expected value of the `accept` column.
    Decision(i8),
}

/// The call outcomes that clients have observed.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ClientStats {
    pub acknowledged: u64,
    pub refused: u64,
    /// Calls with an unknown outcome, either reported by the server or due to a lost connection.
    pub unknown: u64,
    /// Calls acknowledged after more than 100 ms.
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
    /// Taps that are stored more than once.
    pub twice: u64,
    /// Taps that are stored although they were reported as not applied.
    pub refused_but_there: u64,
}

impl AuditResults {
    /// Returns whether the stored data agrees with every response.
    pub fn is_consistent(&self) -> bool {
        self.found == self.seen.acknowledged && self.twice == 0 && self.refused_but_there == 0
    }

    /// Checks one tap. `rows` holds the `accept` value of each row stored for it.
    fn add(&mut self, tap_outcome: TapOutcome, rows: &[i8]) {
        self.twice += u64::from(rows.len() > 1);
        match tap_outcome {
            TapOutcome::Decision(accept) => self.found += u64::from(rows.contains(&accept)),
            TapOutcome::NotApplied => self.refused_but_there += u64::from(!rows.is_empty()),
            TapOutcome::Unknown => {}
        }
    }
}

#[derive(Default)]
struct CallLog {
    /// The outcomes, indexed by tap number.
    outcomes: Vec<TapOutcome>,
    seen: ClientStats,
    last_acknowledged: Option<Instant>,
    latency: Latency,
}

impl CallLog {
    fn begin(&mut self) -> usize {
        self.outcomes.push(TapOutcome::Unknown);
        self.outcomes.len() - 1
    }

    fn record(&mut self, tap: usize, reply: &Reply<'_>) {
        let Some(response) =
            reply.response.as_ref().filter(|response| response.status != Status::ResponseUnknown)
        else {
            self.seen.unknown += 1;
            return;
        };
        let Ok(outcome) = Outcome::from_response(response) else {
            self.seen.refused += 1;
            self.outcomes[tap] = TapOutcome::NotApplied;
            return;
        };

        self.outcomes[tap] = TapOutcome::Decision(match outcome {
            Outcome::Accepted => 1,
            Outcome::Fraud => -1,
            _ => 0,
        });
        self.seen.acknowledged += 1;
        self.seen.late += u64::from(reply.latency > LATE);
        self.latency.record(reply.latency);

        let silence =
            self.last_acknowledged.replace(clock::now()).map_or(Duration::ZERO, |last| last.elapsed());
        self.seen.longest_silence_ms = self.seen.longest_silence_ms.max(silence.as_millis() as u64);
    }
}

/// A running audit.
pub struct Audit {
    log: Arc<Mutex<CallLog>>,
    stop: Arc<StopSignal>,
    gates: Vec<JoinHandle<()>>,
}

impl Audit {
    /// Starts sending taps for cards 1 to `cards`, spread evenly across `nodes`.
    pub fn start(nodes: &[ServerAddress], per_second: f64, cards: i32) -> Audit {
        let log = Arc::<Mutex<CallLog>>::default();
        let stop = Arc::<StopSignal>::default();
        let per_second = per_second / nodes.len() as f64;
        let start = |node: &ServerAddress| {
            let gate = Gate { node: node.clone(), per_second, cards, log: log.clone(), stop: stop.clone() };
            std::thread::spawn(move || gate.run())
        };

        Audit { gates: nodes.iter().map(start).collect(), log, stop }
    }

    pub fn seen(&self) -> ClientStats {
        self.log.lock().seen
    }

    /// Returns the latencies recorded since the previous call.
    pub fn take_latency(&self) -> Latency {
        std::mem::take(&mut self.log.lock().latency)
    }

    /// Stops sending taps and checks all of them by querying `node`.
    pub fn verify(&mut self, node: &ServerAddress) -> Result<AuditResults> {
        self.stop.stop();
        for gate in self.gates.drain(..) {
            gate.join().expect("a gate does not panic");
        }

        let log = self.log.lock();
        let mut connection = Connection::open(node)?;
        let mut results = AuditResults { seen: log.seen, ..AuditResults::default() };
        for (page, outcomes) in log.outcomes.chunks(TAPS_PER_QUERY).enumerate() {
            let from_us = time_ms(page * TAPS_PER_QUERY) * 1000;
            let to_us = time_ms((page + 1) * TAPS_PER_QUERY) * 1000;
            let sql = "SELECT date_time, accept FROM card_events WHERE date_time >= ? AND date_time < ?";
            let parameters =
                [Value::Varchar(sql.to_string()), Value::Timestamp(from_us), Value::Timestamp(to_us)];
            let response = connection.call("@AdHoc", &parameters)?;
            ensure!(response.is_success(), "cannot read the taps: {}", response.status_text);

            let mut rows = vec![Vec::new(); TAPS_PER_QUERY];
            for row in response.into_first_table().rows {
                let [Value::Timestamp(at_us), Value::TinyInt(accept)] = row[..] else {
                    bail!("unexpected tap row {row:?}")
                };
                rows[((at_us - from_us) / 1000 / STEP_MS) as usize].push(accept);
            }

            for (&tap_outcome, rows) in outcomes.iter().zip(&rows) {
                results.add(tap_outcome, rows);
            }
        }

        Ok(results)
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

/// A worker that sends taps to one node.
struct Gate {
    node: ServerAddress,
    per_second: f64,
    cards: i32,
    log: Arc<Mutex<CallLog>>,
    stop: Arc<StopSignal>,
}

impl Gate {
    fn run(&self) {
        while self.tap().is_err() {
            if self.stop.wait_until(clock::now() + Duration::from_millis(100)) {
                break;
            }
        }
    }

    /// Sends taps until the audit stops or the connection is lost.
    fn tap(&self) -> Result<()> {
        let log = self.log.clone();
        let mut pipeline =
            Pipeline::open(&self.node, WINDOW, move |tap, reply| log.lock().record(tap, &reply))?;
        let began = clock::now();
        let mut pacer = Pacer::new(self.per_second, 0);

        while !self.stop.wait_until(clock::now() + Duration::from_millis(1)) {
            let now_us = began.elapsed().as_micros() as u64;
            while let Some(due_us) = pacer.take(now_us)
                && !self.stop.is_stopped()
            {
                let tap = self.log.lock().begin();
                let card = 1 + (tap % self.cards as usize) as i32;
                let station = STATIONS[tap % STATIONS.len()].id;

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
    fn detects_lost_changed_and_duplicated_taps() {
        let is_consistent = |tap_outcome, rows: &[i8]| {
            let mut results = AuditResults::default();
            results.seen.acknowledged = u64::from(matches!(tap_outcome, TapOutcome::Decision(_)));
            results.add(tap_outcome, rows);
            results.is_consistent()
        };

        let rows: [&[i8]; 4] = [&[], &[1], &[0], &[1, 1]];
        assert_eq!(
            rows.map(|rows| is_consistent(TapOutcome::Decision(1), rows)),
            [false, true, false, false]
        );
        assert_eq!(rows.map(|rows| is_consistent(TapOutcome::NotApplied, rows)), [true, false, false, false]);
        assert_eq!(rows.map(|rows| is_consistent(TapOutcome::Unknown, rows)), [true, true, true, false]);
    }
}
