//! `bench overload`: sends payments at twice a node's capacity, and measures what it still decides and how
//! soon it recovers.

use crate::{
    clock,
    contenders::{
        Options,
        tollgate::{Purpose, Tollgate},
    },
    load::{
        callers::{self, Calls},
        connection::Connection,
        tally::Tally,
    },
    machine,
    samples::Samples,
    wire::{
        Reply,
        http::{HttpCodec, post},
    },
};
use anyhow::{Result, bail, ensure};
use serde_json::json;
use std::net::TcpStream;

/// The policy is made slow enough that [`CONNECTIONS_MAX`] can hold a second of work. Otherwise the load
/// generator would limit the queue, instead of the node.
const CAPACITY_MAX: f64 = 900.0;
/// The factor by which the rule must slow down the node. A rejection costs a request too, so the node and the
/// load generator need spare time for twice as many.
const RULE_FACTOR: f64 = 4.0;
const CONNECTIONS_MAX: usize = 900;
/// The number of connections that saturate the node without overloading it.
const PEAK_CONNECTIONS: usize = 32;
const CARDS: u32 = 8;
/// The numbers of earlier payments that the rule compares with each other, from cheap to expensive.
const WINDOWS: [u32; 14] = [8, 12, 18, 25, 35, 50, 70, 100, 140, 200, 280, 400, 560, 800];
/// The duration of the phases before and after the overload.
const PHASE_SECONDS: f64 = 4.0;

const SCHEMA: &str = "
    CREATE TABLE pays (
        card INTEGER NOT NULL, cents INTEGER NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8 BYTES) NOT NULL
    ) USING TTL 30 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX pays_by_card ON pays (card, at);";

pub(crate) fn run(seconds: f64, options: &Options, samples: &mut Samples) -> Result<()> {
    let node = Tollgate::start(options, "sync", Purpose::Speed)?;
    machine::settle()?;
    let capacity = calibrate(&node, samples)?;
    samples.record_values(&[("peak decisions per second", capacity)]);

    // The first phase must use every connection, because the node closes those that never send a request.
    let connections = ((capacity / 2.0 * PHASE_SECONDS) as usize).clamp(1, CONNECTIONS_MAX);

    for (column, deadline_ms) in [("No deadline", None), ("Deadline of 100 ms", Some(100))] {
        let mut clients = Clients::connect(&node, connections, deadline_ms)?;
        let normal = clients.offer(capacity / 2.0, PHASE_SECONDS)?;
        let overload = clients.offer(2.0 * capacity, seconds)?;
        let after = clients.offer(capacity / 2.0, PHASE_SECONDS)?;

        let normal_ms = normal.latencies(Answer::Decision).latency_ms(0.99);
        let decided = overload.latencies(Answer::Decision);
        let decided_per_second = decided.latency_ns.len() as f64 / overload.seconds;
        let drain_seconds = (overload.seconds - seconds).max(0.0);

        for (row, value) in [
            ("decisions as a share of the peak", decided_per_second / capacity),
            ("fallbacks", overload.latencies(Answer::Fallback).latency_ns.len() as f64),
            ("p99 of decisions, ms", decided.latency_ms(0.99)),
            ("slowest decision, ms", decided.max_latency_ms()),
            ("p99 of rejections, ms", overload.latencies(Answer::Busy).latency_ms(0.99)),
            ("p99 at half the capacity, ms", normal_ms),
            ("seconds until normal latency", drain_seconds + after.seconds_until_within(2.0 * normal_ms)),
        ] {
            samples.record("At twice the capacity", row, &[(column, value)]);
        }
    }

    Ok(())
}

/// Deploys ever slower rules until the node's capacity is low enough. Returns its decisions per second.
fn calibrate(node: &Tollgate, samples: &mut Samples) -> Result<f64> {
    let saturate = |seconds, max_calls| -> Result<f64> {
        let mut clients = Clients::connect(node, PEAK_CONNECTIONS, None)?;
        let phase = clients.send(&Calls { per_second: None, seconds, max_calls })?;
        Ok(phase.latencies(Answer::Decision).latency_ns.len() as f64 / phase.seconds)
    };

    // Full windows keep the cost of a decision constant.
    deploy(node, 1)?;
    let without_rule = saturate(60.0, u64::from(CARDS * WINDOWS[WINDOWS.len() - 1]))?;
    let capacity_max = CAPACITY_MAX.min(without_rule / RULE_FACTOR);
    saturate_connections(node, samples)?;

    for window in WINDOWS {
        deploy(node, window)?;
        if saturate(1.0, u64::MAX)? < capacity_max {
            return saturate(PHASE_SECONDS, u64::MAX);
        }
    }

    bail!("the node is too fast to overload; pass --executors 1")
}

/// Measures a rule so cheap that reading the requests is the bottleneck. Nothing is rejected then, and each
/// connection waits for its turn.
fn saturate_connections(node: &Tollgate, samples: &mut Samples) -> Result<()> {
    for count in [PEAK_CONNECTIONS, CONNECTIONS_MAX] {
        let mut clients = Clients::connect(node, count, None)?;
        let calls = Calls { per_second: None, seconds: PHASE_SECONDS, max_calls: u64::MAX };
        let phase = clients.send(&calls)?;

        let column = format!("{count} connections");
        let decisions = phase.latencies(Answer::Decision).latency_ns.len() as f64;
        for (row, value) in
            [("decisions per second", decisions / phase.seconds), ("slowest reply, ms", phase.slowest_ms)]
        {
            samples.record("With a cheap rule and no idle connection", row, &[(&column, value)]);
        }
    }

    Ok(())
}

fn deploy(node: &Tollgate, window: u32) -> Result<()> {
    let recent = format!("holder.pays.recent({window})");
    let policy = format!(
        r#"
        policy = "pay"
        procedure = "Pay"
        event = {{ table = "pays", time = "at", time_mode = "arrival" }}
        entities = {{ holder = "card" }}
        http = {{ path = "/pay" }}
        otherwise = {{ action = "APPROVE" }}

        [[rule]]
        name = "pair"
        when = "{recent}.exists(p, {recent}.exists(q, p.cents * 2 + q.cents * 3 + cents == 777777))"
        action = "REJECT"
        "#
    );

    let body = json!({ "files": { "schema.sql": SCHEMA, "pay.toml": policy } });
    node.post("/api/v1/packs/shop", &body.to_string())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Decision,
    Fallback,
    Busy,
}

impl Answer {
    fn of(reply: &Reply<'_>) -> Option<Answer> {
        let body = String::from_utf8_lossy(reply.message);
        let markers = [
            (r#""APPROVE""#, Answer::Decision),
            (r#""REVIEW""#, Answer::Fallback),
            (r#""busy""#, Answer::Busy),
        ];
        markers.into_iter().find(|(marker, _)| body.contains(marker)).map(|(_, answer)| answer)
    }
}

struct Payment {
    answer: Answer,
    /// The time from the start of the phase at which it was due to be sent.
    due_ns: u64,
    latency_ns: u64,
}

struct Phase {
    payments: Vec<Payment>,
    /// The time until the last reply.
    seconds: f64,
    slowest_ms: f64,
}

impl Phase {
    fn latencies(&self, answer: Answer) -> Tally {
        let mut tally = Tally::new();
        for payment in self.payments.iter().filter(|payment| payment.answer == answer) {
            tally.latency_ns.saturating_record(payment.latency_ns);
        }
        tally
    }

    /// Returns the time at which the first of 100 consecutive payments was due that were all decided within
    /// `limit_ms`, or the duration of the phase if there is none.
    fn seconds_until_within(mut self, limit_ms: f64) -> f64 {
        let is_normal = |payment: &Payment| {
            payment.answer == Answer::Decision && payment.latency_ns as f64 <= limit_ms * 1e6
        };

        self.payments.sort_by_key(|payment| payment.due_ns);
        let first_normal = self.payments.windows(100).find(|run| run.iter().all(is_normal));
        first_normal.map_or(self.seconds, |run| run[0].due_ns as f64 / 1e9)
    }
}

struct Clients {
    connections: Vec<Connection<Vec<u8>>>,
    /// One request for each card.
    requests: Vec<Vec<u8>>,
}

impl Clients {
    fn connect(node: &Tollgate, count: usize, deadline_ms: Option<u32>) -> Result<Clients> {
        let request = |card| {
            let request = post("/pay", &json!({ "card": card, "cents": 100 }).to_string());
            let Some(ms) = deadline_ms else { return request };
            let header = format!("\r\nDeadline-Ms: {ms}\r\n");
            String::from_utf8_lossy(&request).replacen("\r\n", &header, 1).into_bytes()
        };

        let connect = |_| Connection::new(TcpStream::connect(node.http())?, Box::new(HttpCodec));
        let connections = (0..count).map(connect).collect::<Result<_>>()?;
        Ok(Clients { connections, requests: (0..CARDS).map(request).collect() })
    }

    /// Sends payments at a fixed rate, whether or not the earlier ones have been answered.
    fn offer(&mut self, per_second: f64, seconds: f64) -> Result<Phase> {
        self.send(&Calls { per_second: Some(per_second), seconds, max_calls: u64::MAX })
    }

    fn send(&mut self, calls: &Calls) -> Result<Phase> {
        let mut requests = self.requests.iter().cycle();
        let mut next_request = || requests.next().expect("the cycle is endless").clone();
        let mut payments = Vec::new();
        let mut unexpected = None;

        let start_ns = clock::now_ns();
        let result = callers::run(calls, &mut next_request, &mut self.connections, &mut |number, reply| {
            let due_ns = calls.per_second.map_or(0, |per_second| (number as f64 * 1e9 / per_second) as u64);
            let latency_ns = (clock::now_ns() - start_ns).saturating_sub(due_ns);
            match Answer::of(reply) {
                Some(answer) => payments.push(Payment { answer, due_ns, latency_ns }),
                None => unexpected = Some(String::from_utf8_lossy(reply.message).into_owned()),
            }
        })?;

        ensure!(unexpected.is_none(), "unexpected response: {}", unexpected.unwrap_or_default());
        let seconds = result.elapsed_ns as f64 / 1e9;
        Ok(Phase { payments, seconds, slowest_ms: result.tally.max_latency_ms() })
    }
}
