//! Measures end-to-end latency in an open loop, from the scheduled send time of a call or record until a
//! long-polling consumer receives the record.
//!
//! The decision benchmark measures the time from a tap to its fraud alert, so every timed tap must raise an
//! alert. Each card therefore taps once before timing starts, and again half a second later in event time.
//! The card ID in the alert identifies the tap that caused it.

use super::{
    measurement::Measurement,
    reader::{Reader, Receipt},
    sender::Sender,
};
use crate::{
    contenders::tollgate::Tollgate,
    load::{
        closed_loop::{self, ClosedLoop},
        open_loop::{self, OpenLoop, Schedule},
        tally::Tally,
    },
    node::history,
    transit::{
        population::Population,
        stream::{Tap, TapStream},
    },
};
use anyhow::{Context as _, ensure};
use std::{collections::BTreeMap, net::SocketAddr};

const PER_SECOND: f64 = 10_000.0;
/// Number of initial calls excluded from the results while caches and connections warm up.
const WARM_UP: u64 = 10_000;
const CALLS: u64 = WARM_UP + 30_000;
const SEED: u64 = 1;
/// Event time between a card's two taps. Any interval below one second counts as fraud.
const DOUBLE_TAP_MS: i64 = 500;
/// Approximate size of a `FRAUD` row.
const VALUE_BYTES: usize = 64;

/// Sends taps to the VoltDB port and consumes their fraud alerts from the Kafka port.
pub(super) fn decision_to_consumer(node: &Tollgate, population: Population) -> anyhow::Result<Measurement> {
    let entries = entries_of_distinct_cards(population);
    let call_by_card: BTreeMap<i32, u64> = entries.iter().map(|tap| tap.card_id).zip(0..).collect();
    let mut connections = history::connections(node)?;
    let mut first = entries.iter().copied();
    let closed = ClosedLoop { window: 1_000, seconds: f64::from(u16::MAX), max_calls: CALLS };
    let mut next = || first.next().expect("the loop stops at max_calls");
    let first_taps = closed_loop::run(&closed, &mut next, &mut connections, &mut |_, _| {})?.tally;
    ensure!(
        first_taps.counts.accepted == CALLS,
        "expected {CALLS} accepted taps, found {:?}",
        first_taps.counts
    );

    let reader = Reader::start(node.kafka(), "FRAUD", CALLS)?;
    let mut second = entries.iter().map(|tap| Tap { time_ms: tap.time_ms + DOUBLE_TAP_MS, ..*tap });
    let mut next = || second.next().expect("the loop stops after the planned calls");
    let open = OpenLoop { calls_per_s: PER_SECOND, seconds: CALLS as f64 / PER_SECOND };
    let double_taps = open_loop::run(&open, &mut next, &mut connections)?;
    ensure!(
        double_taps.tally.counts.fraud == CALLS,
        "expected {CALLS} fraudulent taps, found {:?}",
        double_taps.tally.counts
    );
    eprintln!(
        "kafka: tollgate: tap latency p50 {:.3} ms, p99 {:.3} ms; maximum generator lag {:.3} ms",
        double_taps.tally.latency_ms(0.5),
        double_taps.tally.latency_ms(0.99),
        double_taps.max_lag_ns as f64 / 1e6
    );

    let receipts = reader.finish()?;
    let call_of = |receipt: &Receipt| call_by_card.get(&(receipt.number as i32)).copied();
    summarize("tollgate", "decision to consumer", &double_taps.schedule, &receipts, call_of)
}

/// Produces records with `linger.ms=0` and consumes them from the same broker.
pub(super) fn producer_to_consumer(
    name: &'static str,
    address: SocketAddr,
    topic: &str,
) -> anyhow::Result<Measurement> {
    // Unlimited in-flight requests would flood a slow broker with small batches. A limit of five, as in the
    // Java client, lets waiting records accumulate into larger batches.
    let properties = [("linger.ms", "0"), ("max.in.flight.requests.per.connection", "5")];
    let sender = Sender::connect(address, topic, &properties)?;
    let reader = Reader::start(address, topic, CALLS)?;
    let value = |number| format!("{:.<VALUE_BYTES$}", format!("{number}_"));
    let schedule = sender.paced(CALLS, PER_SECOND, value)?;
    let receipts = reader.finish()?;
    summarize(name, "produce to consumer", &schedule, &receipts, |receipt| Some(receipt.number))
}

/// Returns `CALLS` taps from the standard stream, keeping only the first tap of each card.
fn entries_of_distinct_cards(population: Population) -> Vec<Tap> {
    let mut stream = TapStream::new(SEED, population);
    let mut is_seen = vec![false; population.cards as usize + 1];
    let mut entries = Vec::new();
    while (entries.len() as u64) < CALLS {
        let tap = stream.next_tap();
        if !std::mem::replace(&mut is_seen[tap.card_id as usize], true) {
            entries.push(tap);
        }
    }

    entries
}

/// Computes throughput and latency, and checks that each timed call produced exactly one record.
fn summarize(
    name: &'static str,
    workload: &'static str,
    schedule: &Schedule,
    receipts: &[Receipt],
    call_of: impl Fn(&Receipt) -> Option<u64>,
) -> anyhow::Result<Measurement> {
    let mut is_read = vec![false; CALLS as usize];
    let mut latency_ns = Tally::new().latency_ns;
    let mut last_ns = 0;
    for receipt in receipts {
        let call = call_of(receipt).filter(|&call| call < CALLS);
        let call = call.with_context(|| format!("{workload}: unexpected record {}", receipt.number))?;
        let is_duplicate = std::mem::replace(&mut is_read[call as usize], true);
        ensure!(!is_duplicate, "{workload}: duplicate record {}", receipt.number);

        if call >= WARM_UP {
            latency_ns.saturating_record(receipt.at_ns.saturating_sub(schedule.intended_ns(call)));
            last_ns = last_ns.max(receipt.at_ns);
        }
    }

    let samples = latency_ns.len();
    ensure!(samples == CALLS - WARM_UP, "{workload}: received {samples} of {} records", CALLS - WARM_UP);

    let seconds = last_ns.saturating_sub(schedule.intended_ns(WARM_UP)) as f64 / 1e9;
    Ok(Measurement::new(name, workload, samples, samples as f64 / seconds).with_latency(&latency_ns))
}
