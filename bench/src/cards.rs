//! `bench cards`: published card payments through a node, in their order, with labels that come days late.
//! What the rules of the pack `cards` find in them has to be what a count without any engine finds.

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
use tollgate_cel::span_us;
use tollgate_schema::value::timestamp::parse_timestamp;

const EXPECTED: &str = include_str!("../../tests/rules/card_payments.toml");

/// Calls that are sent before the answers to those before them are read.
const CALLS_AT_ONCE: usize = 1_000;

/// What a rule hits, and how much of it is fraud.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    hits: u64,
    frauds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Findings {
    /// `7d`
    labels_after: String,
    /// The window of labelled payments that the rules look at.
    known_within: String,
    large: Found,
    unlike_before: Found,
    bad_terminal: Found,
    /// Payments that any of the rules hits.
    review: Found,
}

impl Findings {
    fn compare(&self, how: &str, scorecard: &serde_json::Value) -> anyhow::Result<()> {
        // Rules are told in the order of their names.
        let found =
            (Vec::<Found>::deserialize(&scorecard["rules"])?, Found::deserialize(&scorecard["declined"])?);
        let expected = (vec![self.bad_terminal, self.large, self.unlike_before], self.review);
        ensure!(found == expected, "{how}, the rules find {found:?}, and a count {expected:?}");
        Ok(())
    }
}

#[derive(Deserialize)]
struct Expected {
    run: Vec<Findings>,
}

/// One way through all payments.
#[derive(Debug, Serialize)]
pub(crate) struct Run {
    #[serde(flatten)]
    findings: Findings,
    payments: usize,
    labels: usize,
    seconds: f64,
    calls_per_s: f64,
    resident_mib: u64,
    backtest_seconds: f64,
    /// The reviews of the pack `cards_tuned`, by a back-test.
    tuned: Found,
}

struct Payment {
    at_us: i64,
    id: i32,
    customer: i32,
    terminal: i32,
    cents: i32,
    is_fraud: bool,
}

pub(crate) fn run(data: &Path, options: &Options) -> anyhow::Result<Vec<Run>> {
    let payments = read(data)?;
    let Expected { run: expected } = toml::from_str(EXPECTED)?;
    expected.iter().map(|expected| run_one(&payments, expected, options)).collect()
}

fn run_one(payments: &[Payment], expected: &Findings, options: &Options) -> anyhow::Result<Run> {
    let node = Tollgate::start(options, "sync", Purpose::State)?;
    let temporary = tempfile::tempdir()?;
    let (tuned, pack) = (
        pack(temporary.path(), "cards_tuned", "14d")?,
        pack(temporary.path(), "cards", &expected.known_within)?,
    );
    node.deploy(&pack)?;
    node.rules(&["shadow"], &pack)?;
    let labels_after_us = span_us(&expected.labels_after).map_err(anyhow::Error::msg)?;
    let style =
        ProgressStyle::with_template("labels after {msg}  {bar:40} {percent:>3} %  {per_sec}  {eta} left");
    let bar = ProgressBar::new(payments.len() as u64).with_style(style?);
    bar.set_message(expected.labels_after.clone());

    let mut caller = Caller::new(node.connect()?, payments);
    let (began_ns, mut labelled) = (clock::now_ns(), 0);
    for (number, payment) in payments.iter().enumerate() {
        while payments[labelled].at_us <= payment.at_us - labels_after_us {
            caller.label(labelled)?;
            labelled += 1;
        }
        caller.judge(number)?;
        if number % CALLS_AT_ONCE == 0 {
            bar.set_position(number as u64);
        }
    }
    let found = caller.finish()?;
    let seconds = (clock::now_ns() - began_ns) as f64 / 1e9;
    bar.finish_and_clear();
    let [large, unlike_before, bad_terminal, review] = found;
    let findings = Findings { large, unlike_before, bad_terminal, review, ..expected.clone() };
    ensure!(findings == *expected, "the rules find {findings:?}, and a count {expected:?}");
    let resident_mib = machine::resident_bytes(node.process_id()) >> 20;
    // The figures are those of a day on which every label has come.
    let mut caller = Caller::new(node.connect()?, payments);
    (labelled..payments.len()).try_for_each(|number| caller.label(number))?;
    caller.finish()?;
    let report = &node.rules(&["report"], "cards")?["policies"][0];
    expected.compare("reported", &report["all"])?;
    expected.compare("in the shadow", &report["shadows"][0]["after"])?;
    let began_ns = clock::now_ns();
    expected.compare("back-tested", &node.rules(&["backtest"], &pack)?["policies"][0]["after"])?;
    let backtest_seconds = (clock::now_ns() - began_ns) as f64 / 1e9;
    Ok(Run {
        backtest_seconds,
        tuned: Found::deserialize(&node.rules(&["backtest"], tuned)?["policies"][0]["after"]["declined"])?,
        findings,
        payments: payments.len(),
        labels: labelled,
        seconds,
        calls_per_s: ((payments.len() + labelled) as f64 / seconds).round(),
        resident_mib,
    })
}

/// The pack, with another window of labelled payments.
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
        .with_context(|| format!("{}: --data names the published payments", data.display()))?;
    let mut reader = csv::Reader::from_reader(GzDecoder::new(file));
    let payments = reader.records().map(|record| {
        let record = record?;
        let number = |field: usize| record[field].parse::<i32>().with_context(|| format!("in {record:?}"));
        Ok(Payment {
            at_us: parse_timestamp(&record[1]).with_context(|| format!("no time in {record:?}"))?,
            id: number(0)?,
            customer: number(2)?,
            terminal: number(3)?,
            cents: number(4)?,
            is_fraud: number(5)? != 0,
        })
    });
    payments.collect()
}

/// Sends calls in their order over one connection, and counts what the rules hit.
struct Caller<'a> {
    payments: &'a [Payment],
    socket: TcpStream,
    out: Vec<u8>,
    queued: usize,
    /// Sent, and not answered yet.
    waiting: usize,
    input: Vec<u8>,
    found: [Found; 4],
}

impl<'a> Caller<'a> {
    fn new(socket: TcpStream, payments: &'a [Payment]) -> Caller<'a> {
        let found = Default::default();
        Caller { payments, socket, out: Vec::new(), queued: 0, waiting: 0, input: Vec::new(), found }
    }

    fn judge(&mut self, number: usize) -> anyhow::Result<()> {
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
        if self.queued < CALLS_AT_ONCE { Ok(()) } else { self.send() }
    }

    /// Sends what is queued, then reads the answers to what was sent before.
    fn send(&mut self) -> anyhow::Result<()> {
        self.socket.write_all(&self.out)?;
        self.out.clear();
        let before = std::mem::replace(&mut self.waiting, 0);
        self.read(before)?;
        self.waiting = std::mem::take(&mut self.queued);
        Ok(())
    }

    fn read(&mut self, mut waiting: usize) -> anyhow::Result<()> {
        let mut at = 0;
        while waiting > 0 {
            if let Some((used, number, answer)) = any_reply(&self.input[at..])? {
                let answer = answer.map_err(anyhow::Error::msg)?;
                count(answer, self.payments[number as usize].is_fraud, &mut self.found);
                (at, waiting) = (at + used, waiting - 1);
                continue;
            }
            let mut bytes = [0; 64 << 10];
            match self.socket.read(&mut bytes)? {
                0 => bail!("the node closed the connection"),
                read => self.input.extend_from_slice(&bytes[..read]),
            }
        }
        self.input.drain(..at);
        Ok(())
    }

    fn finish(mut self) -> anyhow::Result<[Found; 4]> {
        self.send()?;
        self.send()?;
        Ok(self.found)
    }
}

/// Counts the rules whose reasons are in an answer; one to a label has none.
fn count(answer: &[u8], is_fraud: bool, found: &mut [Found; 4]) {
    const REASONS: [&[u8]; 3] = [b"A large amount", b"More than three times", b"known payments were fraud"];
    let mut is_any = false;
    for (reason, found) in REASONS.iter().zip(&mut *found) {
        if answer.windows(reason.len()).any(|text| text == *reason) {
            found.add(is_fraud);
            is_any = true;
        }
    }
    if is_any {
        found[REASONS.len()].add(is_fraud);
    }
}

impl Found {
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
        for (pack, found) in [("Pack cards", &run.findings.review), ("Pack cards_tuned", &run.tuned)] {
            samples.record(pack, &row, &[("Reviews", found.hits as f64), ("Frauds", found.frauds as f64)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payment_that_two_rules_hit_is_reviewed_once() {
        let mut found = Default::default();
        count(b"[\"A large amount\",\"More than three times what\"]", true, &mut found);
        count(b"[]", true, &mut found);
        count(b"[\"A large amount\"]", false, &mut found);
        let [one, two] = [(1, 1), (2, 1)].map(|(hits, frauds)| Found { hits, frauds });
        assert_eq!(found, [two, one, Found::default(), two]);
    }
}
