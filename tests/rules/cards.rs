//! Published card payments, with the labels that come a week late, find what a count without any engine
//! finds: for each payment the same rules, with the same reasons.

use super::folder;
use crate::support::{Server, Settings, cluster::ask, wait};
use flate2::read::GzDecoder;
use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    path::Path,
    sync::mpsc,
};
use tollgate_client::{CallResponse, Pipeline, Reply};
use tollgate_schema::value::{Value, timestamp};

const DAY_US: i64 = 86_400_000_000;
const LABELS_AFTER_US: i64 = 7 * DAY_US;

struct Payment {
    id: i64,
    at_us: i64,
    customer: i32,
    terminal: i32,
    cents: i32,
    is_fraud: bool,
}

/// The payments of the first days, of some customers and at some terminals: each of those has all of its
/// payments.
fn payments(file: &Path, days: i64) -> Vec<Payment> {
    let file = File::open(file).expect("cannot open the dataset");
    let mut reader = csv::Reader::from_reader(GzDecoder::new(file));
    let mut payments: Vec<Payment> = Vec::new();
    for record in reader.records() {
        let record = record.expect("a payment");
        let number = |field: usize| record[field].parse::<i32>().expect("a number");
        let at_us = timestamp::parse_timestamp(&record[1]).expect("a time");
        if payments.first().is_some_and(|first| at_us >= first.at_us + days * DAY_US) {
            break;
        }
        let (customer, terminal) = (number(2), number(3));
        if customer % CUSTOMERS_OF == 0 || terminal % TERMINALS_OF == 0 {
            let (id, cents, is_fraud) = (number(0).into(), number(4), number(5) != 0);
            payments.push(Payment { id, at_us, customer, terminal, cents, is_fraud });
        }
    }
    payments
}

const DAYS: i64 = 30;
const CUSTOMERS_OF: i32 = 40;
const TERMINALS_OF: i32 = 40;

/// Events of the last days, and the sum of their values.
#[derive(Default)]
struct Window {
    events: VecDeque<(i64, i64)>,
    sum: i64,
}

impl Window {
    fn add(&mut self, at_us: i64, value: i64) {
        self.events.push_back((at_us, value));
        self.sum += value;
    }

    fn forget_until(&mut self, at_us: i64) {
        while let Some((_, value)) = self.events.pop_front_if(|(known_us, _)| *known_us <= at_us) {
            self.sum -= value;
        }
    }

    fn len(&self) -> i64 {
        self.events.len() as i64
    }
}

/// The reasons that the rules of the pack have for each payment.
fn expected(payments: &[Payment]) -> Vec<Vec<String>> {
    let (mut customers, mut terminals) = (BTreeMap::new(), BTreeMap::new());
    let mut to_label = payments.iter();
    let judge = |payment: &Payment| {
        let Payment { at_us, cents, .. } = *payment;
        while let Some(known) =
            to_label.as_slice().first().filter(|known| known.at_us <= at_us - LABELS_AFTER_US)
        {
            let terminal: &mut Window = terminals.entry(known.terminal).or_default();
            terminal.add(known.at_us, known.is_fraud.into());
            to_label.next();
        }
        let past: &mut Window = customers.entry(payment.customer).or_default();
        let known = terminals.entry(payment.terminal).or_default();
        past.forget_until(at_us - 30 * DAY_US);
        known.forget_until(at_us - 14 * DAY_US);
        let (cents, mut reasons) = (i64::from(cents), Vec::new());
        if cents > 22_000 {
            reasons.push("A large amount".to_string());
        }
        if past.len() >= 5 && cents * past.len() > 3 * past.sum {
            reasons.push("More than three times what the customer pays".to_string());
        }
        if known.len() >= 2 && 2 * known.sum >= known.len() {
            let (frauds, count) = (known.sum, known.len());
            reasons.push(format!("{frauds} of the terminal's last {count} known payments were fraud"));
        }
        past.add(at_us, cents);
        reasons
    };
    payments.iter().map(judge).collect()
}

/// A call for the payment of that number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    Judge(usize),
    Label(usize),
}

/// The reasons that the server had for each payment.
fn judged(server: &Server, payments: &[Payment]) -> Vec<Vec<String>> {
    let (sender, answers) = mpsc::channel();
    let on_reply = move |call: Call, reply: Reply<'_>| {
        let answer =
            reply.response.map(|response| CallResponse::of(&response).expect("a reply that can be read"));
        sender.send((call, answer)).expect("the test waits for it");
    };
    let mut pipeline = Pipeline::open(&server.volt.into(), 1000, on_reply).expect("the server is there");
    let mut labelled = 0;
    for (number, payment) in payments.iter().enumerate() {
        while payments[labelled].at_us <= payment.at_us - LABELS_AFTER_US {
            let known = &payments[labelled];
            let label = if known.is_fraud { "fraud" } else { "genuine" };
            let called =
                pipeline.call("JudgePayment.label", Call::Label(labelled), wait::now(), |parameters| {
                    parameters.put_i64(known.id).put_str(label);
                });
            called.expect("the server reads");
            labelled += 1;
        }
        let Payment { id, at_us, customer, terminal, cents, .. } = *payment;
        let called = pipeline.call("JudgePayment", Call::Judge(number), wait::now(), |parameters| {
            parameters.put_i32(customer).put_timestamp(at_us).put_i64(id).put_i32(terminal).put_i32(cents);
        });
        called.expect("the server reads");
    }
    pipeline.finish(wait::PATIENCE).expect("all answers");
    let mut answers: Vec<_> = answers.iter().collect();
    answers.sort_by_key(|(call, _)| *call);
    let reasons = answers.into_iter().filter_map(|(call, answer)| {
        let answer = answer.expect("an answer");
        assert!(answer.is_success(), "{call:?}: {}", answer.status_text);
        let table = answer.into_first_table();
        if let Call::Label(_) = call {
            assert_eq!(table.rows, [[Value::BigInt(1)]], "{call:?}: the payment is known");
            return None;
        }
        let reasons = table.text(&table.rows[0], "reasons").expect("reasons");
        Some(serde_json::from_str(reasons).expect("a list of texts"))
    });
    reasons.collect()
}

#[test]
#[ignore = "requires fdh-2018.csv.gz in $TOLLGATE_DATASETS"]
fn payment_dataset_matches_the_reference_model() {
    let file = Path::new(&std::env::var("TOLLGATE_DATASETS").expect("TOLLGATE_DATASETS must be set"))
        .join("fdh-2018.csv.gz");
    let payments = payments(&file, DAYS);
    let expected = expected(&payments);
    for rule in ["A large", "More than", "known payments"] {
        let hits = expected.iter().flatten().filter(|reason| reason.contains(rule)).count();
        assert!(hits > 10, "{hits} hits of {rule} in {} payments", payments.len());
    }
    let server = Server::with(&Settings { packs: vec![folder("cards")], ..Settings::default() });
    ask(&server, &["rules", "shadow", &folder("cards").to_string_lossy()]);
    let judged = judged(&server, &payments);
    assert_eq!(judged.len(), expected.len());
    let answer =
        |command| ask(&server, &["rules", command, "cards", "--json"]).parse::<serde_json::Value>().unwrap();
    let (report, backtest) = (&answer("report")["policies"][0], &answer("verify")["policies"][0]);
    for scorecard in [&report["all"], &report["shadows"][0]["after"], &backtest["after"]] {
        assert_eq!(
            scorecard["declined"]["hits"],
            expected.iter().filter(|reasons| !reasons.is_empty()).count()
        );
    }
    for ((payment, judged), expected) in payments.iter().zip(judged).zip(expected) {
        assert_eq!(judged, expected, "payment {}", payment.id);
    }
}
