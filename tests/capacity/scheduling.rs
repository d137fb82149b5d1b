//! Parallel execution of calls that lock only some partitions.

use crate::support::wait;
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};
use tollgate::server::Node;
use tollgate_client::Connection;
use tollgate_cluster::consensus::{LeaderEpoch, LogEvent};
use tollgate_config::Config;
use tollgate_engine::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink, Target},
    engine::Engine,
    failure::{FailedCall, FailureKind},
    ingest_batch::{IngestCall, IngestHeader, IngestRecord, IngestWriter},
    job::Job,
    limits,
    long_calls::ShortProcedures,
    submission::Submission,
};
use tollgate_procedures::{
    Abort, Footprint, MultiTx, Procedure,
    partitions::RoutedEvent,
    statistics::{CountedDecision, Statistics},
    transaction::{AnyTx, Outcome},
};
use tollgate_registry::Registry;
use tollgate_schema::{
    codec::{ParamReader, ParamWriter},
    ring::Ring,
    value::Value,
};
use tollgate_testkit::engine::{ManualLog, leading};

tollgate_schema_macros::schema! {
    pub mod tables {
        "CREATE TABLE steps (id BIGINT NOT NULL, step BIGINT NOT NULL, PRIMARY KEY (id, step));
         PARTITION TABLE steps ON COLUMN id;"
    }
}

use tables::{Steps, Tables as _};

const PARTITIONS: u16 = 8;
const NOT_IDEMPOTENT: i64 = -1;

fn key(partition: u16) -> i64 {
    let ring = Ring::new(PARTITIONS);
    (0..).find(|id| ring.partition_of_int(*id) == partition).expect("every partition has a key")
}

/// Inserts a step for two keys, and fails if the first key lacks the previous step.
fn step(tx: &mut MultiTx<'_>, id: i64, other: i64, step: i64) -> Result<i64, Abort> {
    if step > 0 && tx.partition_of(id).steps().get(id, step - 1).is_none() {
        return Err(Abort::user("out of order"));
    }

    tx.partition_of(id).steps().insert(Steps { id, step })?;
    tx.partition_of(other).steps().insert(Steps { id: other, step: -1 - step })?;
    Ok(0)
}

/// Declares the first `count` parameters as a procedure's keys.
fn with_keys(procedure: Procedure, count: usize) -> Procedure {
    procedure.with_footprint(move |ring, parameters| {
        let mut reader = ParamReader::new(parameters).ok()?;
        let mut footprint = Footprint::default();
        for _ in 0..count {
            footprint.add_integer(ring, reader.take_integer()?);
        }

        Some(footprint)
    })
}

fn registry(mut procedures: Vec<Procedure>) -> Arc<Registry> {
    procedures.push(with_keys(Procedure::multi("Step", ["id", "other", "step"], step), 2).bounded());
    procedures.push(with_keys(Procedure::multi("Unforeseen", ["id", "other", "step"], step), 1));
    Arc::new(Registry::new().schema("steps", tables::DDL, procedures).expect("the schema is valid"))
}

/// The number of successful calls, and the failures.
#[derive(Default)]
struct Outcomes(Mutex<(usize, Vec<FailureKind>)>);

impl ReplySink for Outcomes {
    fn send(&self, _frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        let mut outcomes = self.0.lock().expect("the lock is not poisoned");
        outcomes.0 += arrivals.iter().map(|arrival| arrival.calls as usize).sum::<usize>() - failed.len();
        outcomes.1.extend(failed.iter().map(|(_, failure)| failure.kind));
    }
}

fn encode(values: [i64; 3]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    for value in values {
        writer.put_i64(value);
    }

    writer.finish();
    bytes
}

struct Harness {
    registry: Arc<Registry>,
    ring: Ring,
    engine: Engine,
    log: ManualLog,
    sink: Arc<Outcomes>,
}

impl Harness {
    fn new() -> Harness {
        Harness::with(registry(Vec::new()))
    }

    fn with(registry: Arc<Registry>) -> Harness {
        Harness {
            engine: leading(&registry, PARTITIONS),
            registry,
            ring: Ring::new(PARTITIONS),
            log: ManualLog::default(),
            sink: Arc::default(),
        }
    }

    fn submit(&mut self, name: &str, values: [i64; 3], padding: usize) {
        let mut bytes = encode(values);
        bytes.extend(vec![0; padding]);
        self.submit_payload(name, PayloadKind::Parameters, bytes);
    }

    /// Submits a Kafka batch for the topic partition that `home` stores.
    fn produce(&mut self, name: &str, home: u16, producer: i64, records: &[[i64; 3]]) {
        self.produce_at(name, home, producer, 0, records);
    }

    fn produce_at(&mut self, name: &str, home: u16, producer: i64, sequence: i32, records: &[[i64; 3]]) {
        let mut writer = IngestWriter::new(&IngestHeader {
            routing: 0,
            topic: 1,
            part: home.into(),
            producer,
            epoch: 0,
            sequence,
            count: records.len() as i32,
            home,
            dead_letters: None,
            redacts_records: false,
            is_import: false,
            topic_name: "steps",
        });

        for (offset, values) in (0..).zip(records) {
            writer.push(&IngestRecord {
                partition: self.ring.partition_of_int(values[0]),
                part: home.into(),
                offset,
                timestamp_ms: 0,
                call: IngestCall::Parameters(&encode(*values)),
                key: None,
                value: None,
                headers: &[],
            });
        }

        self.submit_payload(name, PayloadKind::Ingest, writer.bytes);
    }

    fn unlocked(&self) -> Vec<u16> {
        self.engine.partitions().map(|partition| partition.id).collect()
    }

    /// Returns the number of steps in the unlocked partitions.
    fn rows(&self) -> usize {
        let table = self.registry.catalog().find("STEPS").expect("the table exists");
        self.engine.partitions().map(|partition| partition.store().count(table) as usize).sum()
    }

    fn submit_payload(&mut self, name: &str, payload_kind: PayloadKind, bytes: Vec<u8>) {
        let calls = vec![Call {
            handle: 0,
            procedure: self.registry.find(name).expect("the procedure is registered"),
            target: Target::All,
            payload_kind,
            parameters: 0..bytes.len() as u32,
            idempotency_key: None,
        }];

        let batch =
            Batch { sink: self.sink.clone(), received_us: 0, bytes: bytes.into(), calls, shortage: None };
        self.engine.submit(Submission::new(batch, &self.registry, &self.ring, false));
    }

    /// Runs the next job without finishing it.
    fn start(&mut self) -> Job {
        let mut job = self.engine.new_job().timed(|| 0, Arc::new(ShortProcedures::new(&self.registry)));
        assert!(self.engine.assign(&mut job, true));
        job.run(1).expect("there is nothing to apply");
        job
    }

    fn settle(&mut self) -> (usize, Vec<FailureKind>) {
        self.engine.run_queued(1);
        self.log.settle(&mut self.engine);
        std::mem::take(&mut *self.sink.0.lock().expect("the lock is not poisoned"))
    }
}

#[test]
fn restarted_calls_keep_their_order_and_share_a_round() {
    let mut harness = Harness::new();
    let keys: Vec<_> = (0..PARTITIONS).map(key).collect();
    for step in 0..40 {
        harness.submit("Unforeseen", [keys[0], keys[step % 8], step as i64], 0);
    }

    harness.engine.run_queued(1);
    harness.engine.flush(&mut harness.log, true);
    assert_eq!((harness.log.due.len(), harness.engine.counters.restarts), (1, 35));
    assert_eq!(harness.settle(), (40, vec![]));
}

#[test]
fn call_waits_for_other_procedures_of_its_own_connection() {
    let mut harness = Harness::new();
    harness.submit("Step", [key(0), key(1), 0], 0);
    let mut job = harness.start();
    harness.submit("Step", [key(2), key(3), 0], 0);
    harness.submit("Unforeseen", [key(4), key(5), 0], 0);
    harness.submit("Step", [key(4), key(5), 1], 0);
    assert_eq!(harness.settle(), (1, vec![]));

    let first = std::mem::take(&mut harness.sink);
    harness.submit("Unforeseen", [key(6), key(7), 0], 0);
    assert_eq!(harness.settle(), (1, vec![]), "other connections do not wait");

    harness.sink = first;
    harness.engine.finish(&mut job);
    assert_eq!(harness.settle(), (3, vec![]));
    assert!(harness.engine.is_settled());
}

#[test]
fn job_that_outlives_its_epoch_is_rolled_back() {
    let mut harness = Harness::new();
    harness.submit("Step", [key(0), key(1), 0], 0);
    let mut job = harness.start();
    harness.submit("Step", [key(1), key(2), 0], 0);

    for event in [LogEvent::EpochEnd, LogEvent::EpochStart(LeaderEpoch(2))] {
        harness.engine.handle_event(&event).unwrap();
    }

    assert!(!harness.engine.is_serving());
    harness.engine.finish(&mut job);
    harness.submit("Step", [key(0), key(1), 0], 0);
    assert_eq!(harness.settle(), (1, vec![FailureKind::Unavailable; 2]));
}

#[test]
fn queue_behind_long_call_is_bounded_and_spares_other_partitions() {
    let mut harness = Harness::new();
    let id = key(0);
    harness.submit("Unforeseen", [id, id, 0], 0);

    let mut deferred = harness.start();
    harness.engine.finish(&mut deferred);
    let mut long = harness.start();
    assert!(long.long_call().is_some(), "a new procedure starts as a long call");

    harness.sink = Arc::default();
    harness.submit("Step", [id, id, 1], 0);
    for _ in 0..4 {
        harness.submit("Step", [id, id, 2], limits::LONG_CALL_WAITING_BYTES_MAX / 4);
    }

    harness.submit("Step", [key(1), key(2), 0], 0);
    assert!(!harness.engine.is_full());
    assert_eq!(harness.settle(), (1, vec![FailureKind::Unavailable]));

    harness.engine.finish(&mut long);
    assert_eq!(harness.settle(), (1, vec![FailureKind::Parameter; 3]), "the padding is invalid");
}

#[test]
fn blocked_call_does_not_delay_calls_on_other_partitions() {
    static IS_BLOCKED: AtomicBool = AtomicBool::new(false);

    let block = |_: &mut MultiTx<'_>, _: i64, _: i64, _: i64| {
        IS_BLOCKED.store(true, SeqCst);
        wait::until(|| (!IS_BLOCKED.load(SeqCst)).then_some(0_i64)).ok_or(Abort::user("never released"))
    };
    let directory = tempfile::tempdir().unwrap();
    let config = format!(
        "data_dir = {:?}\ncreate_data_dir = true\npartitions = {PARTITIONS}\nexecutors = 2\n[listen]\n\
         volt = '127.0.0.1:0'\nhttp = '127.0.0.1:0'\nkafka = '127.0.0.1:0'\n[limits]\ndisk_free_bytes = 0\n\
         [log]\nsegment_bytes = 1048576\n",
        directory.path().join("data")
    );

    let block = with_keys(Procedure::multi("Block", ["id", "other", "step"], block), 2).bounded();
    let node = Node::start(Config::parse(&config).unwrap(), registry(vec![block])).unwrap();
    let address = node.volt_address;
    let call = move |name, first, second| {
        let mut connection = Connection::open(&address.into()).unwrap();
        connection.call(name, &[key(first), key(second), 0].map(Value::BigInt)).unwrap().is_success()
    };
    let blocked = std::thread::spawn(move || call("Block", 1, 2));

    wait::until_true(|| IS_BLOCKED.load(SeqCst)).expect("the call starts");
    let conflicting = std::thread::spawn(move || call("Step", 2, 3));
    assert!(call("Step", 4, 5) && call("Step", 6, 7));
    assert!(!blocked.is_finished() && !conflicting.is_finished());

    IS_BLOCKED.store(false, SeqCst);
    assert!(blocked.join().unwrap() && conflicting.join().unwrap());
    node.stop();
}

#[test]
fn kafka_batch_locks_only_the_partitions_of_its_records() {
    let mut harness = Harness::new();
    harness.produce("Step", 0, NOT_IDEMPOTENT, &[[key(1), key(2), 0], [key(1), key(3), 1]]);
    let mut job = harness.start();
    assert_eq!(harness.unlocked(), [4, 5, 6, 7], "partition 0 assigns the offsets");

    harness.produce("Step", 4, NOT_IDEMPOTENT, &[[key(5), key(6), 0]]);
    assert_eq!(harness.settle(), (1, vec![]), "another topic partition does not wait");

    harness.engine.finish(&mut job);
    assert_eq!(harness.settle(), (1, vec![]));
    assert_eq!((harness.rows(), harness.engine.counters.restarts), (6, 0));
}

#[test]
fn only_the_first_batch_of_an_idempotent_producer_locks_all_partitions() {
    let mut harness = Harness::new();
    harness.produce_at("Step", 0, 1, 0, &[[key(7), key(7), 0]]);
    assert_eq!(harness.settle(), (1, vec![]));
    assert_eq!(harness.engine.counters.restarts, 1);

    // The second batch repeats the sequence number. Its record differs, so that it would add rows if it ran.
    for (id, other) in [(key(1), key(2)), (key(2), key(1))] {
        harness.produce_at("Step", 0, 1, 1, &[[id, other, 0]]);
        let mut job = harness.start();
        assert_eq!(harness.unlocked(), [3, 4, 5, 6, 7]);

        harness.engine.finish(&mut job);
        assert_eq!(harness.settle(), (1, vec![]));
        assert_eq!((harness.rows(), harness.engine.counters.restarts), (4, 1));
    }
}

#[test]
fn kafka_batches_of_a_topic_partition_keep_their_order() {
    let narrow = [[key(4), key(5), 0]];
    let wide = Vec::from_iter((0..PARTITIONS).map(|partition| [key(partition), key(partition), 0]));
    for second in [&narrow[..], &wide[..]] {
        let mut harness = Harness::new();
        harness.submit("Step", [key(1), key(1), 0], 0);
        let mut job = harness.start();

        // The first batch waits for that call, and the second must not overtake it.
        harness.produce("Step", 0, NOT_IDEMPOTENT, &[[key(1), key(3), 1]]);
        harness.produce("Step", 0, NOT_IDEMPOTENT, second);
        harness.engine.run_queued(1);
        assert_eq!(harness.rows(), 0);

        harness.engine.finish(&mut job);
        let _first = harness.start();
        assert_eq!(harness.unlocked(), [2, 4, 5, 6, 7]);
        assert_eq!(harness.settle().0, 1);
    }
}

#[test]
fn kafka_batch_with_incomplete_footprint_is_restarted_and_applied_once() {
    let mut harness = Harness::new();
    harness.produce("Unforeseen", 0, NOT_IDEMPOTENT, &[[key(1), key(1), 0], [key(1), key(5), 1]]);
    assert_eq!(harness.settle(), (1, vec![]));
    assert_eq!((harness.rows(), harness.engine.counters.restarts), (4, 1));
}

#[test]
fn restarted_and_failed_records_do_not_inflate_statistics() {
    #[derive(Default)]
    struct Decisions(AtomicUsize);

    impl Statistics for Decisions {
        fn count(&self, _: &CountedDecision) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    let decisions = Arc::new(Decisions::default());
    let policy = decisions.clone();
    let code = move |tx: &mut MultiTx<'_>, id: i64, other: i64, number: i64| {
        let hits = Default::default();
        let decision = CountedDecision { outcome: Outcome::Accept, decided_us: 0, hits, customer: None };
        AnyTx::Multi(tx).statistics().unwrap().push(&policy, decision);
        step(tx, id, other, number)
    };
    let procedure = with_keys(Procedure::multi("Counted", ["id", "other", "step"], code), 1);
    let mut harness = Harness::with(registry(vec![procedure]));

    // The second record fails, and the third restarts the batch.
    let records = [[key(1), key(1), 0], [key(1), key(1), 7], [key(1), key(5), 1]];
    harness.produce("Counted", 0, NOT_IDEMPOTENT, &records);
    assert_eq!(harness.settle(), (1, vec![]));
    assert_eq!(harness.engine.counters.restarts, 1);

    let counters =
        &harness.engine.counters.procedures[usize::from(harness.registry.find("Counted").unwrap())];
    assert_eq!((counters.invocations, counters.aborts, decisions.0.load(SeqCst)), (3, 1, 2));
}

#[test]
fn routed_decision_id_is_used_only_with_the_same_registry_entry() {
    let new_registry = || {
        let code = |tx: &mut MultiTx<'_>, _: i64, _: i64, _: i64| {
            tx.decision_id.map(|_| 0_i64).ok_or(Abort::user("no ID"))
        };
        let procedure = Procedure::multi("Routed", ["id", "other", "step"], code).with_footprint(|_, _| {
            let event = Some(RoutedEvent { home: 0, decision_id: Some([7; 16]), ..RoutedEvent::default() });
            Some(Footprint { partitions: [0].into_iter().collect(), event, ..Footprint::default() })
        });
        registry(vec![procedure])
    };

    let mut harness = Harness::with(new_registry());
    harness.submit("Routed", [0; 3], 0);
    assert_eq!(harness.settle(), (1, vec![]));

    harness.registry = new_registry();
    harness.submit("Routed", [0; 3], 0);
    assert_eq!(harness.settle(), (0, vec![FailureKind::Aborted]));
}
