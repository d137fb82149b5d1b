//! The clients that run during the faults. Each has its own thread, and checks its responses against the
//! model.

use super::model::{Action, DECISION_COLUMNS, Decision, Model, Payment};
use crate::support::{http, import::Source, wait};
use parking_lot::Mutex;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};
use rdkafka::producer::BaseRecord;
use rustc_hash::FxHashSet;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};
use tollgate_sys::clock;

pub(super) const HTTP_CLIENTS: i64 = 4;
pub(super) const TOPIC: &str = "pays";
pub(super) const TOPIC_PARTITIONS: i32 = 4;

/// The number of its latest events that a client may label or send again.
const RECENT_EVENTS: usize = 50;

/// The state that the clients share.
pub(super) struct Workload {
    pub(super) model: Mutex<Model>,
    nodes: Vec<SocketAddr>,
    /// Events per second. Half of them go through Kafka.
    rate: u32,
    pub(super) should_stop: AtomicBool,
    pub(super) produced: AtomicU64,
    pub(super) queries: AtomicU64,
    pub(super) retries: AtomicU64,
    requests: AtomicUsize,
}

impl Workload {
    pub(super) fn new(model: Model, nodes: Vec<SocketAddr>, rate: u32) -> Workload {
        Workload {
            model: Mutex::new(model),
            nodes,
            rate,
            should_stop: AtomicBool::new(false),
            produced: AtomicU64::new(0),
            queries: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            requests: AtomicUsize::new(0),
        }
    }

    /// Runs `step` with the given pause in between until the workload stops.
    fn repeat(&self, pause: Duration, mut step: impl FnMut()) {
        while !self.should_stop.load(Relaxed) {
            step();
            wait::pause(pause);
        }
    }

    /// Sends a request to one node after another until it succeeds. Only the errors that are documented as
    /// transient are retried.
    fn request(&self, path: &str, send: impl Fn(SocketAddr) -> std::io::Result<http::Reply>) -> Json {
        let deadline = wait::now() + self.model.lock().latency_max().min(wait::TIMEOUT);
        loop {
            let node = self.nodes[self.requests.fetch_add(1, Relaxed) % self.nodes.len()];
            let failure = match send(node) {
                // A node that is killed can truncate the body.
                Ok(reply) if reply.status == 200 => match serde_json::from_str(&reply.body) {
                    Ok(response) => return response,
                    Err(error) => error.to_string(),
                },
                Ok(reply) if matches!(reply.status, 503 | 504) => reply.body,
                Ok(reply) => panic!("{path} on {node}: status {}: {}", reply.status, reply.body),
                Err(error) => error.to_string(),
            };

            assert!(wait::now() < deadline, "{path} is unavailable: {failure}");
            self.retries.fetch_add(1, Relaxed);
            wait::pause(Duration::from_millis(20));
        }
    }

    pub(super) fn get(&self, path: &str) -> Json {
        self.request(path, |node| http::get(node, path))
    }

    fn post(&self, path: &str, body: &Json) -> Json {
        self.request(path, |node| http::post_json(node, path, body))
    }

    pub(super) fn query<T: DeserializeOwned>(&self, sql: &str) -> Vec<T> {
        // On a busy machine, an unoptimized server can exceed the default timeout to scan all decisions.
        rows(self.post("/api/v1/sql", &json!({ "sql": sql, "timeout_ms": wait::TIMEOUT.as_millis() })))
    }

    pub(super) fn deploy(&self, ttl_us: i64) {
        let files = self.model.lock().next_pack(ttl_us);
        self.post("/api/v1/packs/shop", &json!({ "files": files }));
        self.model.lock().revision += 1;
    }

    pub(super) fn run_deployments(&self) {
        let ttl_us = self.model.lock().ttl_us;
        self.repeat(Duration::from_secs(7), || self.deploy(ttl_us));
    }

    /// Sends events one at a time. Occasionally labels a recent event, or sends it again.
    pub(super) fn run_http_client(&self, source: i64, mut random: SmallRng) {
        let decide = |payment: Payment| {
            let decision = serde_json::from_value(self.post("/pay", &json!(payment))).unwrap();
            self.model.lock().observe("response", decision);
        };

        let mut recent = VecDeque::new();
        self.repeat(Duration::from_secs(2 * HTTP_CLIENTS as u64) / self.rate, || {
            let payment = self.model.lock().generate(source, &mut random);
            decide(payment);

            // Older events could expire while a request is retried.
            let oldest_us = clock::wall_us() - self.model.lock().ttl_us / 4;
            recent.push_front(payment);
            recent.truncate(RECENT_EVENTS);
            recent.retain(|payment| payment.at > oldest_us);

            let Some(&earlier) = recent.make_contiguous().choose(&mut random) else { return };
            match random.random_range(0..20) {
                0 => decide(earlier),
                1 | 2 => self.label(earlier.id),
                _ => {}
            }
        });
    }

    /// Labels an event as fraud. The idempotency key makes repetitions change nothing.
    fn label(&self, id: usize) {
        let path = "/api/v1/procedures/pay.label";
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {id}");
        let body = json!({ "parameters": { "id": id, "label": "fraud" } }).to_string();

        let response = self.request(path, |node| http::post_with(node, path, &headers, &body));
        assert_eq!(rows::<[i64; 1]>(response), [[1]], "event {id} was not labeled");
        self.model.lock().events[id].is_fraud = true;
    }

    pub(super) fn run_producer(&self, broker: SocketAddr, mut random: SmallRng) {
        let producer = Source::connect(broker, &[("reconnect.backoff.max.ms", "200")]);
        self.repeat(Duration::from_secs(2) / self.rate, || {
            let partition = random.random_range(0..TOPIC_PARTITIONS);
            let payment = self.model.lock().generate(HTTP_CLIENTS + i64::from(partition), &mut random);

            let value = json!(payment).to_string();
            producer.send(BaseRecord::to(TOPIC).partition(partition).key("").payload(value.as_str()));
            producer.0.poll(Duration::ZERO);
            self.produced.fetch_add(1, Relaxed);
        });

        producer.flush();
    }

    /// Reads the histories of random accounts with SQL and with the decision search.
    pub(super) fn run_queries(&self, mut random: SmallRng) {
        self.repeat(Duration::from_millis(200), || {
            let Some(payment) = self.model.lock().events.choose(&mut random).map(|event| event.payment)
            else {
                return;
            };

            let account_id = payment.account_id;
            let retained = self.model.lock().retained(account_id);
            let ids = if random.random() { self.select(account_id) } else { self.search(account_id) };

            let unique = FxHashSet::from_iter(&ids);
            assert_eq!(unique.len(), ids.len(), "account {account_id} has duplicates: {ids:?}");

            let cutoff_us = clock::wall_us() - self.model.lock().ttl_us;
            for payment in retained.iter().filter(|payment| payment.at > cutoff_us) {
                assert!(unique.contains(&payment.id), "{payment:?} is missing from {ids:?}");
            }
            self.queries.fetch_add(1, Relaxed);
        });
    }

    fn select(&self, account_id: i64) -> Vec<usize> {
        let decisions: Vec<Decision> =
            self.query(&format!("SELECT {DECISION_COLUMNS} FROM pays WHERE account_id = {account_id}"));

        let mut model = self.model.lock();
        for decision in &decisions {
            model.observe("query", *decision);
        }
        decisions.iter().map(|decision| decision.id).collect()
    }

    fn search(&self, account_id: i64) -> Vec<usize> {
        let first_page = format!("/api/v1/decisions?entity_type=account&entity={account_id}&limit=200");
        let mut page = self.get(&first_page);
        let mut ids = Vec::new();
        loop {
            for found in page["decisions"].as_array().unwrap() {
                let id: usize = found["event"].as_str().unwrap().parse().unwrap();
                let action: Action = serde_json::from_value(found["action"].clone()).unwrap();

                let event = &self.model.lock().events[id];
                assert_eq!(event.payment.account_id, account_id, "{found}");
                assert!(event.decision.is_none_or(|known| known.action == action), "{found}: {event:?}");
                ids.push(id);
            }

            let Some(cursor) = page["next_cursor"].as_str() else { return ids };
            page = self.get(&format!("{first_page}&cursor={cursor}"));
        }
    }
}

/// Returns the rows of the first result in a response.
#[track_caller]
pub(super) fn rows<T: DeserializeOwned>(mut response: Json) -> Vec<T> {
    let rows = serde_json::from_value(response["results"][0]["rows"].take());
    rows.unwrap_or_else(|error| panic!("{error}: {response}"))
}
