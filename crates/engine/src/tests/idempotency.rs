//! Tests of calls with an idempotency key.

use super::*;
use crate::{
    expiry::Retention,
    idempotency::{self, KeyHash, KeyedCall, StoredReply, sessions},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::collections::BTreeMap;
use tollgate_procedures::{
    Abort,
    builtin::replies,
    plpgsql::{Cause, Exception},
};
use tollgate_rules::formats::tokens::TokenKey;
use tollgate_schema::codec::response::{self, Tables};

const PARTITIONS: u16 = 4;
const SECOND_US: i64 = 1_000_000;
/// Steps are whole seconds apart, so no row is exactly this old.
const RETENTION_US: i64 = 40 * SECOND_US + SECOND_US / 2;

/// The state of the procedure `Pay`, which a test controls.
#[derive(Default)]
struct Script {
    runs: i64,
    abort: Option<Abort>,
}

/// A node whose procedure `Pay` runs in any partition, as if it were replaced before each call.
struct Harness {
    node: Node,
    script: Arc<Mutex<Script>>,
    disk: MemoryDisk,
    epoch: u64,
}

impl Harness {
    fn new(kind: Kind) -> Harness {
        let script = Arc::<Mutex<Script>>::default();
        let shared = script.clone();
        let code = Code::Single(Box::new(move |_, _, results| {
            let mut script = shared.lock();
            script.runs += 1;
            results.app_status_text = Some(script.runs.to_string());
            script.abort.clone().map_or(Ok(()), Err)
        }));

        let node = Node::new(registry([Procedure::new("Pay", Vec::new(), kind, code)]), PARTITIONS);
        Harness { node, script, disk: MemoryDisk::default(), epoch: EPOCH.0 }
    }

    fn batch(&self, partition: u16, key: &str, amount: i64) -> Batch {
        with_target(with_key(self.node.batch("Pay", parameters(amount)), key), Target::Partition(partition))
    }

    fn pay(&mut self, partition: u16, key: &str, amount: i64) -> Result<Vec<u8>, Failure> {
        self.node.run(self.batch(partition, key, amount))
    }

    fn runs(&self) -> i64 {
        self.script.lock().runs
    }

    fn flush(&mut self) {
        let catalog = self.node.registry.catalog();
        let tables = &replies::TABLES.map(|name| catalog.find(name).unwrap()).into();
        self.node.engine.catch_up().unwrap();

        for id in 0..PARTITIONS {
            let options = FlushOptions { tables, bytes_min: 0, cache: &SegmentCache::new(0) };
            let store = self.node.engine.partition_mut(id).unwrap().store_mut();
            assert!(store.install(store.freeze().flush(options, &mut self.disk).unwrap()));
        }
    }

    fn restart_epoch(&mut self) {
        self.epoch += 1;
        self.node.engine.handle_event(&LogEvent::EpochEnd).unwrap();
        self.node.engine.handle_event(&LogEvent::EpochStart(LeaderEpoch(self.epoch))).unwrap();
    }

    fn retain_sessions(&mut self, rows: u64) {
        let retain = move |partition: &mut Partition| partition.retain_sessions(rows);
        self.node.engine.visit(Visit::new(PartitionSet::all(PARTITIONS), retain));
        self.node.engine.run_queued(self.node.now_us);
    }

    fn expire(&mut self) {
        let retention = Retention {
            stream_rows: 1,
            sessions_us: RETENTION_US,
            exports: Vec::new(),
            webhook_backlog_rows: 1,
        };
        self.node.engine.expire(self.node.now_us, true, &retention);
        self.node.commit();
    }

    /// Stores a reply as a leader of release 0.1.0 does, unless the partition has the key. Returns its frame.
    fn store_session(&mut self, partition: u16, key: &str, amount: i64) -> Option<Vec<u8>> {
        let call = KeyedCall {
            procedure: "Pay",
            hash: KeyHash::plain("Pay", key.as_bytes(), None),
            parameters: idempotency::digest(&parameters(amount)),
            destination: None,
        };
        let mut frame = Vec::new();
        response::write_success(&mut frame, 1, Tables { count: 0, bytes: &[] });

        let now_us = self.node.now_us;
        let partition = self.node.engine.partition_mut(partition).unwrap();
        let reply = StoredReply::from_frame(&frame);
        sessions::store_reply(partition.store_mut(), &call, key.as_bytes(), reply, now_us).ok()?;
        partition.record_transaction();

        // A job moves the effects to the log.
        self.node.engine.visit(Visit::new(PartitionSet::all(PARTITIONS), |_| {}));
        self.node.engine.run_queued(now_us);
        self.node.commit();
        self.restart_epoch();
        Some(frame)
    }
}

/// The time and the outcome of each stored call, by key and amount.
type Model = BTreeMap<(String, i64), (i64, Result<Vec<u8>, Failure>)>;

/// Makes a random call, and compares its outcome with the model. Returns whether it was a retry.
fn check_call(harness: &mut Harness, model: &mut Model, rng: &mut SmallRng, call: (String, i64)) -> bool {
    let runs = harness.runs();
    let (abort, is_stored) = match rng.random_range(0..6) {
        0 => (Some(Abort::user(format!("declined after {runs} runs"))), true),
        1 => (Some(Abort::Unavailable("busy".to_string())), false),
        _ => (None, true),
    };
    harness.script.lock().abort = abort;

    let outcome = harness.pay(rng.random_range(0..PARTITIONS), &call.0, call.1);
    if let Some((_, expected)) = model.get(&call) {
        let expected = expected.clone().map_err(|failure| Failure { is_replayed: true, ..failure });
        assert_eq!((outcome, harness.runs()), (expected, runs));
        return true;
    }

    if model.keys().any(|(key, _)| *key == call.0) {
        assert_eq!((outcome.unwrap_err().kind, harness.runs()), (FailureKind::KeyReused, runs));
    } else {
        assert_eq!(harness.runs(), runs + 1, "{outcome:?}");
        model.extend(is_stored.then_some((call, (harness.node.now_us, outcome))));
    }

    false
}

/// Mixes calls with flushes, expiry and leader changes. A rolling upgrade ends and a data key appears at
/// random steps.
#[test]
fn replies_match_a_map_model_until_they_expire() {
    const STEPS: u32 = 400;

    for seed in 0..12 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut harness = Harness::new(Kind::Anywhere);
        let mut model = Model::new();
        let upgrade_end = rng.random_range(0..STEPS / 2);
        let data_key_start = rng.random_range(0..STEPS / 2);
        let mut retries = 0;
        harness.retain_sessions(2);

        for step in 0..STEPS {
            harness.node.now_us += SECOND_US;
            if step == upgrade_end {
                harness.retain_sessions(0);
            }
            if step == data_key_start {
                harness.node.registry.set_token_key(&TokenKey::for_test_cases());
            }

            let now_us = harness.node.now_us;
            let call = (format!("key {}", rng.random_range(0..12)), rng.random_range(0..2));
            match rng.random_range(0..12) {
                0 => harness.flush(),
                1 => harness.restart_epoch(),
                2 | 3 => {
                    harness.expire();
                    model.retain(|_, (at_us, _)| *at_us > now_us - RETENTION_US);
                }
                4 | 5 if step < upgrade_end && !model.contains_key(&call) => {
                    let frame = harness.store_session(rng.random_range(0..PARTITIONS), &call.0, call.1);
                    model.extend(frame.map(|frame| (call, (now_us, Ok(frame)))));
                }
                _ => retries += u32::from(check_call(&mut harness, &mut model, &mut rng, call)),
            }
        }

        assert!(retries > 40, "seed {seed}: only {retries} retries");
        let counts =
            ["TOLLGATE_SESSIONS", replies::PLAIN, replies::PROTECTED].map(|name| harness.node.count(name));
        assert_eq!(counts, [0, 0, model.len() as u64], "seed {seed}");
    }
}

#[test]
fn keys_spread_over_the_partitions_without_restarts() {
    let mut harness = Harness::new(Kind::Anywhere);
    harness.expire();
    for key in 0..100 {
        harness.pay(0, &key.to_string(), 1).unwrap();
    }

    let table = harness.node.registry.catalog().find(replies::PLAIN).unwrap();
    assert!(harness.node.engine.partitions().all(|partition| partition.store().count(table) > 10));
    assert_eq!(harness.node.engine.counters.restarts, 0);
}

#[test]
fn only_verdicts_on_the_request_are_stored() {
    let exception =
        |cause| Abort::Exception(Exception::new(cause, "P0002", "phone 4915112345678 is unknown"));
    let invalid = tollgate_procedures::parameter::ParameterError::count("Pay", 2, 1);
    let cases = [
        (Abort::user("phone 4915112345678 is blocked"), true),
        (Abort::Row("too long".to_string()), true),
        (Abort::Statement("division by zero".to_string()), true),
        (exception(Cause::Raised), true),
        (exception(Cause::Statement), true),
        (exception(Cause::Fatal), false),
        (invalid.into(), false),
        (Abort::Interrupted("too slow".to_string()), false),
        (Abort::Internal("a bug".to_string()), false),
    ];

    for (abort, is_stored) in cases {
        let mut harness = Harness::new(Kind::Anywhere);
        harness.script.lock().abort = Some(abort.clone());
        let first = harness.pay(0, "key", 1).unwrap_err();

        harness.script.lock().abort = None;
        let describe = |failure: Failure| {
            (failure.kind, failure.text, failure.exception.map(|exception| exception.error.sqlstate))
        };
        assert_eq!(
            harness.pay(1, "key", 1).err().map(describe),
            is_stored.then(|| describe(first)),
            "{abort}"
        );

        let mut windows = harness.node.log.0.iter().flat_map(|entry| entry.data.windows(10));
        assert!(!windows.any(|window| window == b"5112345678"), "{abort}");
    }
}

#[test]
fn decline_that_cannot_be_stored_is_not_reported() {
    let mut harness = Harness::new(Kind::Anywhere);
    harness.script.lock().abort = Some(Abort::user("declined"));

    let batch = with_shortage(harness.batch(0, "key", 1));
    assert_eq!(harness.node.run(batch.clone()), Err(Failure::no_space("the disk is full")));
    assert_eq!(harness.pay(0, "key", 1).unwrap_err().kind, FailureKind::Aborted);
    assert!(harness.node.run(batch).unwrap_err().is_replayed);
}

#[test]
fn call_does_not_run_while_its_key_cannot_be_looked_up() {
    let mut harness = Harness::new(Kind::Anywhere);
    harness.node.registry.set_token_key(&TokenKey::for_test_cases());
    let reply = harness.pay(0, "key", 1);

    let mut without_key = Harness::new(Kind::Anywhere);
    without_key.node.engine.handle_event(&LogEvent::EpochEnd).unwrap();
    without_key.node.engine.handle_event(&LogEvent::Commit(harness.node.log.0[0].clone())).unwrap();
    without_key.restart_epoch();
    assert!(without_key.pay(0, "key", 1).unwrap_err().text.contains("lacks the token key"));

    harness.flush();
    harness.disk.fail_reads(true);
    assert_eq!(harness.pay(0, "key", 1).unwrap_err().kind, FailureKind::Unavailable);

    harness.disk.fail_reads(false);
    assert_eq!(harness.pay(0, "key", 1), reply);
    assert_eq!([harness.runs(), without_key.runs()], [1, 0]);
    assert!(harness.node.engine.counters.parked > 0, "a retry waits for the disk without locks");
}

#[test]
fn partition_of_a_directed_call_counts_as_a_parameter() {
    let mut harness = Harness::new(Kind::Directed);
    let reply = harness.pay(0, "key", 1);

    assert_eq!(harness.pay(1, "key", 1).unwrap_err().kind, FailureKind::KeyReused);
    assert_eq!(harness.pay(0, "key", 1), reply);
}

/// Release 0.1.0 gives the calls of a run the same key in every partition.
#[test]
fn task_run_that_an_upgrade_interrupts_runs_once_in_each_partition() {
    const KEY: &str = "task sweep 1700000000000000";

    for is_converted in [false, true] {
        let mut harness = Harness::new(Kind::Directed);
        harness.retain_sessions(0);
        for partition in 0..2 {
            harness.store_session(partition, KEY, 1).unwrap();
        }
        if is_converted {
            harness.expire();
            harness.expire();
            assert_eq!(harness.node.count("TOLLGATE_SESSIONS"), 0);
        }

        let key = idempotency::task_key("sweep", 1_700_000_000_000_000);
        for partition in (0..PARTITIONS).chain(0..PARTITIONS) {
            harness.pay(partition, &key, 1).unwrap();
        }
        assert_eq!(harness.runs(), i64::from(PARTITIONS) - 2);
    }

    // A leader of that release finds the call that an upgraded leader has made.
    let mut harness = Harness::new(Kind::Directed);
    harness.retain_sessions(3);
    harness.pay(2, &idempotency::task_key("sweep", 1_700_000_000_000_000), 1).unwrap();
    assert_eq!(harness.store_session(2, KEY, 1), None);
}

#[test]
fn sessions_are_written_until_the_upgrade_is_complete() {
    let mut harness = Harness::new(Kind::Anywhere);
    harness.retain_sessions(3);
    let replies = Vec::from_iter((0..5).map(|key| harness.pay(2, &key.to_string(), 1)));

    // One tick counts the sessions, and the next converts the excess.
    harness.expire();
    harness.expire();
    let in_partition = |harness: &mut Harness| harness.node.engine.partition_mut(2).unwrap().store().count(0);
    assert_eq!(in_partition(&mut harness), 3);

    harness.retain_sessions(0);
    harness.expire();
    assert_eq!(in_partition(&mut harness), 0);
    assert_eq!(Vec::from_iter((0..5).map(|key| harness.pay(0, &key.to_string(), 1))), replies);
}

/// Stored replies depend on this derivation.
#[test]
fn hashes_are_stable() {
    let plain = KeyHash::plain("Pay", b"key", None);
    let protected = plain.protect(Some(&TokenKey::for_test_cases()));
    assert_eq!(
        [plain, protected].map(|hash| u128::from_be_bytes(hash.stored())),
        [0x7891_32bd_df02_e0de_1913_3b27_2bd5_5457, 0x6391_1f8d_0aa7_2935_8c8b_1455_52c0_1361]
    );
}
