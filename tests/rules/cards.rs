//! Replays a public card payment dataset with labels that arrive a week late, and checks each payment's
//! reasons against an independent reference model.

use super::pack_directory;
use crate::support::{Server, Settings, cluster::run_cli, wait};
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

/// Reads the first `days` days of payments for a sample of customers and terminals. Each sampled customer or
/// terminal has its complete history.
fn payments(file: &Path, days: i64) -> Vec<Payment> {
    let file = File::open(file).expect("cannot open the dataset");
    let mut reader = csv::Reader::from_reader(GzDecoder::new(file));
    let mut payments: Vec<Payment> = Vec::new();
    for record in reader.records() {
        let record = record.expect("a payment");
        let number = |field: usize| record[field].parse::<i32>().expect("a number");
        let at_us = timestamp::parse_timestamp(&record[1]).expect("a timestamp");
        if payments.first().is_some_and(|first| at_us >= first.at_us + days * DAY_US) {
            break;
        }

        let customer = number(2);
        let terminal = number(3);
        if customer % CUSTOMER_STRIDE == 0 || terminal % TERMINAL_STRIDE == 0 {
            let id = number(0).into();
            let cents = number(4);
            let is_fraud = number(5) != 0;
            payments.push(Payment { id, at_us, customer, terminal, cents, is_fraud });
        }
    }

    payments
}

const DAYS: i64 = 30;
const CUSTOMER_STRIDE: i32 = 40;
const TERMINAL_STRIDE: i32 = 40;

/// A sliding window of events and the sum of their values.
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

    fn expire_until(&mut self, at_us: i64) {
        while let Some((_, value)) = self.events.pop_front_if(|(known_us, _)| *known_us <= at_us) {
            self.sum -= value;
        }
    }

    fn len(&self) -> i64 {
        self.events.len() as i64
    }
}

/// Returns the expected reasons for each payment.
fn expected(payments: &[Payment]) -> Vec<Vec<String>> {
    let mut customers = BTreeMap::new();
    let mut terminals = BTreeMap::new();
    let mut to_label = payments.iter();
    let evaluate = |payment: &Payment| {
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
        past.expire_until(at_us - 30 * DAY_US);
        known.expire_until(at_us - 14 * DAY_US);

        let cents = i64::from(cents);
        let mut reasons = Vec::new();
        if cents > 22_000 {
            reasons.push("A large amount".to_string());
        }
        if past.len() >= 5 && cents * past.len() > 3 * past.sum {
            reasons.push("More than three times the customer's average payment".to_string());
        }

        if known.len() >= 2 && 2 * known.sum >= known.len() {
            let frauds = known.sum;
            let count = known.len();
            reasons.push(format!("{frauds} of the terminal's last {count} known payments were fraud"));
        }

        past.add(at_us, cents);
        reasons
    };

    payments.iter().map(evaluate).collect()
}

/// A procedure call, with the index of its payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    Evaluate(usize),
    Label(usize),
}

/// Sends the payments and labels to the server, and returns the reasons for each payment.
fn actual_reasons(server: &Server, payments: &[Payment]) -> Vec<Vec<String>> {
    let (sender, responses) = mpsc::channel();
    let on_reply = move |call: Call, reply: Reply<'_>| {
        let response =
            reply.response.map(|response| CallResponse::decode(&response).expect("a valid response"));
        sender.send((call, response)).expect("the receiver is alive");
    };

    let mut pipeline = Pipeline::open(&server.volt.into(), 1000, on_reply).expect("a connection");
    let mut labeled = 0;
    for (number, payment) in payments.iter().enumerate() {
        while payments[labeled].at_us <= payment.at_us - LABELS_AFTER_US {
            let known = &payments[labeled];
            let label = if known.is_fraud { "fraud" } else { "genuine" };
            let called =
                pipeline.call("JudgePayment.label", Call::Label(labeled), wait::now(), |parameters| {
                    parameters.put_i64(known.id).put_str(label);
                });
            called.expect("the request is sent");
            labeled += 1;
        }

        let Payment { id, at_us, customer, terminal, cents, .. } = *payment;
        let called = pipeline.call("JudgePayment", Call::Evaluate(number), wait::now(), |parameters| {
            parameters.put_i32(customer).put_timestamp(at_us).put_i64(id).put_i32(terminal).put_i32(cents);
        });
        called.expect("the request is sent");
    }

    pipeline.finish(wait::TIMEOUT).expect("all calls complete");
    let mut responses: Vec<_> = responses.iter().collect();
    responses.sort_by_key(|(call, _)| *call);

    let reasons = responses.into_iter().filter_map(|(call, response)| {
        let response = response.expect("a response");
        assert!(response.is_success(), "{call:?}: {}", response.status_text);

        let table = response.into_first_table();
        if let Call::Label(_) = call {
            assert_eq!(table.rows, [[Value::BigInt(1)]], "{call:?}: the label must find its payment");
            return None;
        }

        let reasons = table.text(&table.rows[0], "reasons").expect("reasons");
        Some(serde_json::from_str(reasons).expect("an array of strings"))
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

    let server = Server::with(&Settings { packs: vec![pack_directory("cards")], ..Settings::default() });
    run_cli(&server, &["rules", "shadow", &pack_directory("cards").to_string_lossy()]);
    let actual_reasons = actual_reasons(&server, &payments);
    assert_eq!(actual_reasons.len(), expected.len());

    let response = |command| {
        run_cli(&server, &["rules", command, "cards", "--json"]).parse::<serde_json::Value>().unwrap()
    };
    let report = &response("report")["policies"][0];
    let backtest = &response("verify")["policies"][0];

    for scorecard in [&report["all"], &report["shadows"][0]["after"], &backtest["after"]] {
        assert_eq!(
            scorecard["declined"]["hits"],
            expected.iter().filter(|reasons| !reasons.is_empty()).count()
        );
    }

    for ((payment, actual_reasons), expected) in payments.iter().zip(actual_reasons).zip(expected) {
        assert_eq!(actual_reasons, expected, "payment {}", payment.id);
    }
}
