//! `bench cards`: replays a public card payment dataset through a node, with labels delayed by several days.
//!
//! The hit counts of the `cards` pack must equal reference counts that were computed without the rule engine.

use crate::{
    clock,
    contenders::{
        Contender, Options,
        tollgate::{Purpose, Tollgate},
    },
    machine,
    wire::volt::{Parameter, any_reply, encode_call},
};
use anyhow::{Context, bail, ensure};
use flate2::read::GzDecoder;
use indicatif::{ProgressBar, ProgressStyle};
use serde::{Deserialize, Serialize};
use std::{
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
};
use tollgate_schema::{duration, value::timestamp::parse_timestamp};

const EXPECTED: &str = include_str!("../../tests/rules/card_payments.toml");

/// Number of calls per pipelined batch.
const BATCH_CALLS: usize = 1_000;

/// The number of payments that a rule matched, and the number of frauds among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HitCounts {
    hits: u64,
    frauds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RuleResults {
    /// Label delay, such as `7d`.
    labels_after: String,
    /// Width of the window of labeled payments that the rules read.
    known_within: String,
    large: HitCounts,
    unlike_before: HitCounts,
    bad_terminal: HitCounts,
    /// Payments that matched at least one rule.
    review: HitCounts,
}

impl RuleResults {
    fn compare(&self, source: &str, scorecard: &serde_json::Value) -> anyhow::Result<()> {
        // The scorecard lists rules in name order.
        let counts = (
            Vec::<HitCounts>::deserialize(&scorecard["rules"])?,
            HitCounts::deserialize(&scorecard["declined"])?,
        );
        let expected = (vec![self.bad_terminal, self.large, self.unlike_before], self.review);
        ensure!(counts == expected, "{source}: found hit counts {counts:?}, expected {expected:?}");
        Ok(())
    }
}

#[derive(Deserialize)]
struct Expected {
    run: Vec<RuleResults>,
}

/// The results of one replay of the dataset.
#[derive(Debug, Serialize)]
pub(crate) struct Run {
    #[serde(flatten)]
    findings: RuleResults,
    payments: usize,
    labels: usize,
    seconds: f64,
    calls_per_s: f64,
    resident_mib: u64,
    backtest_seconds: f64,
    /// Payments that a backtest of the `cards_tuned` pack sends to review.
    tuned: HitCounts,
}

struct Payment {
    at_us: i64,
    id: i32,
    customer: i32,
    terminal: i32,
    cents: i32,
    is_fraud: bool,
}

/// Replays the gzipped CSV file `data` once for each set of reference counts.
pub(crate) fn run(data: &Path, options: &Options) -> anyhow::Result<Vec<Run>> {
    let payments = read(data)?;
    let Expected { run: expected } = toml::from_str(EXPECTED)?;
    expected.iter().map(|expected| run_one(&payments, expected, options)).collect()
}

fn run_one(payments: &[Payment], expected: &RuleResults, options: &Options) -> anyhow::Result<Run> {
    let node = Tollgate::start(options, "sync", Purpose::State)?;
    let temporary = tempfile::tempdir()?;
    let tuned = pack(temporary.path(), "cards_tuned", "14d")?;
    let pack = pack(temporary.path(), "cards", &expected.known_within)?;
    node.deploy(&pack)?;
    node.rules(&["shadow"], &pack)?;

    let labels_after_us = duration::parse_us(&expected.labels_after)?;
    let style =
        ProgressStyle::with_template("labels after {msg}  {bar:40} {percent:>3} %  {per_sec}  {eta} left");
    let bar = ProgressBar::new(payments.len() as u64).with_style(style?);
    bar.set_message(expected.labels_after.clone());

    let mut caller = Caller::new(node.connect()?, payments);
    let start_ns = clock::now_ns();
    let mut labeled = 0;
    for (number, payment) in payments.iter().enumerate() {
        while payments[labeled].at_us <= payment.at_us - labels_after_us {
            caller.label(labeled)?;
            labeled += 1;
        }

        caller.evaluate(number)?;
        if number % BATCH_CALLS == 0 {
            bar.set_position(number as u64);
        }
    }
    let counts = caller.finish()?;
    let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
    bar.finish_and_clear();

    let [large, unlike_before, bad_terminal, review] = counts;
    let results = RuleResults { large, unlike_before, bad_terminal, review, ..expected.clone() };
    ensure!(results == *expected, "found hit counts {results:?}, expected {expected:?}");
    let resident_mib = machine::resident_bytes(node.process_id()) >> 20;

    // The reference counts cover every payment, so send the remaining labels before requesting reports.
    let mut caller = Caller::new(node.connect()?, payments);
    for number in labeled..payments.len() {
        caller.label(number)?;
    }
    caller.finish()?;

    let report = &node.rules(&["report"], "cards")?["policies"][0];
    expected.compare("report", &report["all"])?;
    expected.compare("shadow", &report["shadows"][0]["after"])?;

    let start_ns = clock::now_ns();
    expected.compare("backtest", &node.rules(&["backtest"], &pack)?["policies"][0]["after"])?;
    let backtest_seconds = (clock::now_ns() - start_ns) as f64 / 1e9;

    Ok(Run {
        backtest_seconds,
        tuned: HitCounts::deserialize(
            &node.rules(&["backtest"], tuned)?["policies"][0]["after"]["declined"],
        )?,
        findings: results,
        payments: payments.len(),
        labels: labeled,
        seconds,
        calls_per_s: ((payments.len() + labeled) as f64 / seconds).round(),
        resident_mib,
    })
}

/// Copies a pack into `directory`, replacing its 14-day label window with `known_within`.
fn pack(directory: &Path, name: &str, known_within: &str) -> anyhow::Result<PathBuf> {
    let pack = directory.join(name).join("cards");
    std::fs::create_dir_all(&pack)?;
    let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("../procedures/packs").join(name);
    for file in ["schema.sql", "payments.toml"] {
        let text = std::fs::read_to_string(original.join(file)).context("reading the pack")?;
        std::fs::write(pack.join(file), text.replace("\"14d\"", &format!("{known_within:?}")))?;
    }

    Ok(pack)
}

fn read(data: &Path) -> anyhow::Result<Vec<Payment>> {
    let file = std::fs::File::open(data)
        .with_context(|| format!("cannot open dataset {}; check --data", data.display()))?;
    let mut reader = csv::Reader::from_reader(GzDecoder::new(file));
    let payments = reader.records().map(|record| {
        let record = record?;
        let number = |field: usize| record[field].parse::<i32>().with_context(|| format!("in {record:?}"));
        Ok(Payment {
            at_us: parse_timestamp(&record[1]).with_context(|| format!("invalid timestamp in {record:?}"))?,
            id: number(0)?,
            customer: number(2)?,
            terminal: number(3)?,
            cents: number(4)?,
            is_fraud: number(5)? != 0,
        })
    });

    payments.collect()
}

/// A client that pipelines calls over one connection and counts rule matches.
struct Caller<'a> {
    payments: &'a [Payment],
    socket: TcpStream,
    out: Vec<u8>,
    queued: usize,
    in_flight: usize,
    input: Vec<u8>,
    counts: [HitCounts; 4],
}

impl<'a> Caller<'a> {
    fn new(socket: TcpStream, payments: &'a [Payment]) -> Caller<'a> {
        let counts = Default::default();
        Caller { payments, socket, out: Vec::new(), queued: 0, in_flight: 0, input: Vec::new(), counts }
    }

    fn evaluate(&mut self, number: usize) -> anyhow::Result<()> {
        let Payment { at_us, id, customer, terminal, cents, .. } = self.payments[number];
        let parameters = [
            Parameter::Integer(customer),
            Parameter::Timestamp(Some(at_us)),
            Parameter::Integer(id),
            Parameter::Integer(terminal),
            Parameter::Integer(cents),
        ];

        self.call("JudgePayment", number, &parameters)
    }

    fn label(&mut self, number: usize) -> anyhow::Result<()> {
        let Payment { id, is_fraud, .. } = self.payments[number];
        let label = Parameter::Text(if is_fraud { "fraud" } else { "genuine" });
        self.call("JudgePayment.label", number, &[Parameter::Integer(id), label])
    }

    fn call(&mut self, procedure: &str, number: usize, parameters: &[Parameter<'_>]) -> anyhow::Result<()> {
        encode_call(procedure, number as u64, parameters, &mut self.out);
        self.queued += 1;
        if self.queued < BATCH_CALLS { Ok(()) } else { self.send() }
    }

    /// Sends the queued batch, then reads the responses to the previous batch.
    fn send(&mut self) -> anyhow::Result<()> {
        self.socket.write_all(&self.out)?;
        self.out.clear();
        let before = std::mem::replace(&mut self.in_flight, 0);
        self.read(before)?;
        self.in_flight = std::mem::take(&mut self.queued);
        Ok(())
    }

    fn read(&mut self, mut in_flight: usize) -> anyhow::Result<()> {
        let mut offset = 0;
        while in_flight > 0 {
            if let Some((used, number, response)) = any_reply(&self.input[offset..])? {
                let response = response.map_err(anyhow::Error::msg)?;
                count(response, self.payments[number as usize].is_fraud, &mut self.counts);
                offset += used;
                in_flight -= 1;
                continue;
            }

            let mut bytes = [0; 64 << 10];
            match self.socket.read(&mut bytes)? {
                0 => bail!("the node closed the connection"),
                read => self.input.extend_from_slice(&bytes[..read]),
            }
        }

        self.input.drain(..offset);
        Ok(())
    }

    fn finish(mut self) -> anyhow::Result<[HitCounts; 4]> {
        self.send()?;
        self.send()?;
        Ok(self.counts)
    }
}

/// Counts a match for each rule whose reason appears in the response. Label responses contain no reasons.
fn count(response: &[u8], is_fraud: bool, counts: &mut [HitCounts; 4]) {
    const REASONS: [&[u8]; 3] = [b"A large amount", b"More than three times", b"known payments were fraud"];

    let mut any_matched = false;
    for (reason, counts) in REASONS.iter().zip(&mut *counts) {
        if response.windows(reason.len()).any(|text| text == *reason) {
            counts.add(is_fraud);
            any_matched = true;
        }
    }

    if any_matched {
        counts[REASONS.len()].add(is_fraud);
    }
}

impl HitCounts {
    fn add(&mut self, is_fraud: bool) {
        self.hits += 1;
        self.frauds += u64::from(is_fraud);
    }
}

/// Records one table row for each label delay.
pub(crate) fn record(samples: &mut crate::samples::Samples, runs: &[Run]) {
    for run in runs {
        let row =
            format!("labels after {}, known within {}", run.findings.labels_after, run.findings.known_within);
        let load = [
            ("Payments", run.payments as f64),
            ("Labels", run.labels as f64),
            ("Duration s", run.seconds),
            ("Calls/s", run.calls_per_s),
            ("Resident MiB", run.resident_mib as f64),
            ("Backtest s", run.backtest_seconds),
        ];

        samples.record("Load", &row, &load);
        for (pack, counts) in [("Pack cards", &run.findings.review), ("Pack cards_tuned", &run.tuned)] {
            samples.record(pack, &row, &[("Reviews", counts.hits as f64), ("Frauds", counts.frauds as f64)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payment_matching_two_rules_counts_as_one_review() {
        let mut counts = Default::default();
        count(b"[\"A large amount\",\"More than three times what\"]", true, &mut counts);
        count(b"[]", true, &mut counts);
        count(b"[\"A large amount\"]", false, &mut counts);

        let one_hit = HitCounts { hits: 1, frauds: 1 };
        let two_hits = HitCounts { hits: 2, frauds: 1 };
        assert_eq!(counts, [two_hits, one_hit, HitCounts::default(), two_hits]);
    }
}
