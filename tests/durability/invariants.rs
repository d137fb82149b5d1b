//! Tests of the engine invariants in `docs/internals/invariants.md`. The engine runs on the test thread with
//! a manually driven log, so each test controls the exact order of events.

use std::sync::{Arc, Mutex};
use tollgate_cluster::{
    consensus::{LeaderEpoch, LogEvent},
    replica::{CommittedEntry, EntryKind, Position},
};
use tollgate_engine::{
    call::{Arrival, Batch, Call, PartitionId, PayloadKind, ReplySink, Target},
    engine::{Engine, Freshness},
    failure::FailedCall,
    limits,
    partition::PositionedSnapshot,
    round,
};
use tollgate_node::calls::volt::SystemError;
use tollgate_procedures::{Abort, MultiTx, Procedure, Tx};
use tollgate_registry::Registry;
use tollgate_schema::{
    codec::{
        ParamWriter,
        frame::{self, Frame},
        response::Response,
        status::Status,
    },
    ring::Ring,
    value::Value,
};
use tollgate_storage::{dynamic, typed::Access};
use tollgate_testkit::engine::{self, ManualLog};

const PARTITIONS: u16 = 2;
/// Number of 1 MiB rows that `PutMuch` writes.
const LARGE_ROWS: i64 = 9;

/// Returns the key at index `number` among those that hash to `partition`.
fn key_in(ring: &Ring, partition: PartitionId, number: i64) -> i64 {
    let mut keys = (0..).filter(|&key| ring.partition_of_int(key) == partition);
    keys.nth(number as usize).expect("the range is unbounded")
}

fn registry() -> Registry {
    fn write(tx: &mut Tx<'_>, id: i64) -> Result<(), Abort> {
        let table = tx.tables()[0];
        let now_us = Access::now_us(tx);
        Ok(dynamic::insert(tx.store_mut(), table, &[Value::BigInt(id)], now_us)?)
    }

    fn put(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        write(tx, id)?;
        Ok(Access::now_us(tx))
    }

    fn count(tx: &mut Tx<'_>, _: i64) -> Result<i64, Abort> {
        Ok(tx.store().count(tx.tables()[0]) as i64)
    }

    fn put_and_panic(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        write(tx, id)?;
        panic!("the procedure has a bug")
    }

    fn put_large(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        let table = tx.tables()[1];
        let now_us = Access::now_us(tx);
        for part in 0..LARGE_ROWS {
            let row = [Value::BigInt(id), Value::BigInt(part), Value::Varchar("x".repeat(1 << 20))];
            dynamic::insert(tx.store_mut(), table, &row, now_us)?;
        }

        Ok(tx.store().count(table) as i64)
    }

    fn put_everywhere(tx: &mut MultiTx<'_>, id: i64) -> Result<i64, Abort> {
        for partition in 0..tx.partitions() {
            let key = key_in(tx.ring(), partition as PartitionId, id.abs());
            write(&mut tx.partition(partition), key)?;
        }
        if id < 0 { Err(Abort::user("no")) } else { Ok(id) }
    }

    // The following procedures ignore write errors.
    fn put_and_ignore(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        let _ = write(tx, id);
        Ok(id)
    }

    fn put_replicated(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        let table = tx.tables()[2];
        let now_us = Access::now_us(tx);
        let _ = dynamic::insert(tx.store_mut(), table, &[Value::BigInt(id)], now_us);
        Ok(id)
    }

    fn put_in_wrong_partition(tx: &mut MultiTx<'_>, id: i64) -> Result<i64, Abort> {
        for partition in 0..tx.partitions() {
            let _ = write(&mut tx.partition(partition), id);
        }
        Ok(id)
    }

    fn put_replicated_everywhere(tx: &mut MultiTx<'_>, id: i64) -> Result<i64, Abort> {
        tx.everywhere(|tx| Ok(put_replicated(tx, id)))?
    }

    let procedures = vec![
        Procedure::single("Put", ["id"], put),
        Procedure::single("PutAndIgnore", ["id"], put_and_ignore),
        Procedure::single("PutReplicated", ["id"], put_replicated),
        Procedure::multi("PutAstray", ["id"], put_in_wrong_partition),
        Procedure::multi("PutReplicatedEverywhere", ["id"], put_replicated_everywhere),
        Procedure::single("Count", ["id"], count).read_only(),
        Procedure::single("PutAndPanic", ["id"], put_and_panic),
        Procedure::single("PutThoughReadOnly", ["id"], put).read_only(),
        Procedure::single("PutMuch", ["id"], put_large),
        Procedure::multi("PutEverywhere", ["id"], put_everywhere),
    ];

    let ddl = "CREATE TABLE t (id BIGINT NOT NULL, PRIMARY KEY (id));
        PARTITION TABLE t ON COLUMN id;
        CREATE TABLE much (id BIGINT NOT NULL, part BIGINT NOT NULL, text VARCHAR(1048576 BYTES) NOT NULL,
            PRIMARY KEY (id, part));
        PARTITION TABLE much ON COLUMN id;
        CREATE TABLE replicated (id BIGINT NOT NULL, PRIMARY KEY (id));";
    Registry::new().schema("test", ddl, procedures).expect("valid schema")
}

/// The handle, status and scalar result of each reply, in arrival order.
#[derive(Default)]
struct Replies(Mutex<Vec<(i64, Status, Option<i64>)>>);

impl ReplySink for Replies {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        let failed =
            failed.into_iter().map(|(call, failure)| (call, SystemError::from(failure).status, None));
        self.0.lock().expect("the lock is not poisoned").extend(failed);

        let mut rest = &frames[..];
        while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
            let response = Response::read(body).expect("valid response");
            let table = response.tables.iter().next().map(|table| table.expect("valid table"));
            let result = table.map(|table| match table.to_values().expect("valid rows")[0][0] {
                Value::BigInt(result) => result,
                ref other => panic!("expected a BIGINT, got {other:?}"),
            });

            self.0.lock().expect("the lock is not poisoned").push((response.handle, response.status, result));
            rest = after;
        }
    }
}

/// An engine with a log whose events the test delivers manually.
struct Harness {
    engine: Engine,
    registry: Arc<Registry>,
    replies: Arc<Replies>,
    log: ManualLog,
    calls: i64,
}

impl Harness {
    fn new() -> Harness {
        let registry = Arc::new(registry());
        let engine = engine::leading(&registry, PARTITIONS);
        Harness { engine, registry, replies: Arc::default(), log: ManualLog::default(), calls: 0 }
    }

    /// Runs a call. For a single-partition call, `argument` is first mapped to a key of that partition.
    fn call(&mut self, procedure: &str, target: Target, argument: i64, now_us: i64) {
        let argument = match target {
            Target::Partition(partition) => key_in(&Ring::new(PARTITIONS), partition, argument),
            Target::All => argument,
        };
        self.call_with(procedure, target, argument, now_us);
    }

    /// Runs a call with `argument` unchanged. Call handles are numbered from 1.
    fn call_with(&mut self, procedure: &str, target: Target, argument: i64, now_us: i64) {
        let mut bytes = Vec::new();
        let mut params = ParamWriter::new(&mut bytes);
        params.put_i64(argument);
        params.finish();
        self.calls += 1;

        let call = Call {
            handle: self.calls,
            procedure: self.registry.find(procedure).expect("the procedure is registered"),
            target,
            parameters: 0..bytes.len() as u32,
            payload_kind: PayloadKind::Parameters,
            idempotency_key: None,
        };

        let sink = self.replies.clone();
        self.engine.run(
            &[Batch { sink, received_us: 0, bytes: bytes.into(), calls: vec![call], shortage: None }],
            now_us,
        );
    }

    fn flush(&mut self) {
        self.engine.flush(&mut self.log, true);
    }

    fn deliver(&mut self, event: &LogEvent) {
        self.engine.handle_event(event).expect("valid log event");
        self.flush();
    }

    fn replies(&self) -> Vec<(i64, Status, Option<i64>)> {
        std::mem::take(&mut *self.replies.0.lock().expect("the lock is not poisoned"))
    }

    /// Commits all in-flight work and returns the replies.
    fn settle(&mut self) -> Vec<(i64, Status, Option<i64>)> {
        self.log.settle(&mut self.engine);
        self.replies()
    }
}

const FIRST_PARTITION: Target = Target::Partition(0);

#[test]
fn replies_wait_for_durability() {
    let mut harness = Harness::new();
    harness.call("Put", FIRST_PARTITION, 7, 1000);
    assert_eq!(harness.replies(), [], "replied before the block was logged");

    harness.flush();
    assert_eq!(harness.replies(), [], "replied before the block was durable");

    // A read must wait too, because the write that it observed could still be lost.
    harness.call("Count", FIRST_PARTITION, 0, 1001);
    harness.flush();
    assert_eq!(harness.replies(), []);

    harness.log.deliver(&mut harness.engine);
    harness.flush();
    assert_eq!(harness.replies(), [(1, Status::Success, Some(1000)), (2, Status::Success, Some(1))]);

    // With no writes in flight, a read returns immediately.
    harness.call("Count", FIRST_PARTITION, 0, 1002);
    harness.flush();
    assert_eq!(harness.replies(), [(3, Status::Success, Some(1))]);
}

#[test]
fn transaction_timestamps_strictly_increase() {
    let mut harness = Harness::new();
    for (id, clock_us) in [(1, 5000), (2, 5000), (3, 100), (4, 9000)] {
        harness.call("Put", FIRST_PARTITION, id, clock_us);
    }

    let times: Vec<_> = harness.settle().into_iter().map(|(_, _, time_us)| time_us).collect();
    assert_eq!(times, [Some(5000), Some(5001), Some(5002), Some(9000)]);

    harness.call("PutEverywhere", Target::All, 5, 10);
    harness.call("Put", Target::Partition(1), 6, 10);
    let (_, _, after) = harness.settle()[1];
    assert!(
        after > Some(9000),
        "a multi-partition transaction must advance the timestamp of every partition"
    );
}

#[test]
fn multi_partition_transaction_is_one_log_record() {
    let mut harness = Harness::new();
    harness.call("Put", Target::Partition(1), 1, 1000);
    harness.call("PutEverywhere", Target::All, 2, 1000);
    harness.flush();

    let [LogEvent::Commit(entry)] = &harness.log.due[..] else {
        panic!("expected one entry, got {:?}", harness.log.due)
    };
    assert_eq!(
        round::decode(&entry.data, PARTITIONS).unwrap().len(),
        2,
        "the entry must contain the blocks of both partitions"
    );
    assert_eq!(harness.replies(), []);
    assert_eq!(harness.settle().len(), 2);

    // An abort rolls back every partition.
    harness.call("PutEverywhere", Target::All, -3, 1000);
    harness.call("Count", Target::Partition(0), 0, 1000);
    harness.call("Count", Target::Partition(1), 0, 1000);

    let replies = harness.settle();
    assert!(
        replies.contains(&(4, Status::Success, Some(1))) && replies.contains(&(5, Status::Success, Some(2)))
    );
    assert!(replies.contains(&(3, Status::UserAbort, None)));
}

#[test]
fn read_confirms_leadership_without_logging() {
    let mut harness = Harness::new();
    harness.log.has_peers = true;
    harness.call("Count", FIRST_PARTITION, 0, 1000);
    harness.call("Count", Target::Partition(1), 0, 1000);
    harness.flush();
    assert_eq!(harness.log.due, [LogEvent::ReadIndexConfirmed(1)]);
    assert_eq!(harness.replies(), []);
    assert_eq!(harness.settle().len(), 2);

    harness.call("Count", FIRST_PARTITION, 0, 1000);
    harness.flush();
    harness.deliver(&LogEvent::EpochEnd);
    assert_eq!(harness.replies(), [(3, Status::ServerUnavailable, None)]);
}

#[test]
fn deposed_leader_reports_accurate_outcomes() {
    let deposed = || {
        let mut harness = Harness::new();
        harness.call("PutEverywhere", Target::All, 1, 1000);
        harness.flush();
        harness.deliver(&LogEvent::EpochEnd);
        assert_eq!(harness.replies(), []);
        harness
    };
    assert_eq!(deposed().settle(), [(1, Status::Success, Some(1))], "the next leader commits the entry");

    let mut overwritten = deposed();
    let position = Position { term: 2, index: 1 };
    overwritten.deliver(&LogEvent::Commit(CommittedEntry {
        position,
        data: Default::default(),
        kind: EntryKind::Empty,
    }));
    assert_eq!(overwritten.replies(), [(1, Status::ServerUnavailable, None)]);

    let mut isolated = deposed();
    for _ in 0..limits::OUTCOME_TICKS_MAX {
        isolated.engine.tick();
    }

    isolated.flush();
    assert_eq!(isolated.replies(), [(1, Status::ResponseUnknown, None)]);
}

#[test]
fn panicking_procedure_rolls_back_and_returns_error() {
    let mut harness = Harness::new();
    harness.call("PutAndPanic", FIRST_PARTITION, 1, 1000);
    harness.call("PutThoughReadOnly", FIRST_PARTITION, 2, 1000);
    harness.call("Count", FIRST_PARTITION, 0, 1000);

    let failed = Status::UnexpectedFailure;
    assert_eq!(harness.settle(), [(1, failed, None), (2, failed, None), (3, Status::Success, Some(0))]);
}

#[test]
fn writes_to_wrong_partition_are_rejected() {
    let mut harness = Harness::new();
    let other_partition_key = key_in(&Ring::new(PARTITIONS), 1, 0);
    let rejected = |call| (call, Status::GracefulFailure, None);

    // The transaction aborts even if the procedure ignores the error.
    harness.call_with("PutAndIgnore", FIRST_PARTITION, other_partition_key, 1000);
    harness.call_with("PutReplicated", FIRST_PARTITION, 1, 1000);
    harness.call_with("PutAstray", Target::All, other_partition_key, 1000);
    harness.call_with("PutReplicatedEverywhere", Target::All, 1, 1000);
    harness.call_with("PutAndIgnore", Target::Partition(1), other_partition_key, 1000);

    let expected = [
        rejected(1),
        rejected(2),
        rejected(3),
        (4, Status::Success, Some(1)),
        (5, Status::Success, Some(other_partition_key)),
    ];

    let mut replies = harness.settle();
    replies.sort_by_key(|(call, ..)| *call);
    assert_eq!(replies, expected);

    harness.call("Count", FIRST_PARTITION, 0, 1000);
    harness.call("Count", Target::Partition(1), 0, 1000);
    let count = |call, rows| (call, Status::Success, Some(rows));
    assert_eq!(harness.settle(), [count(6, 0), count(7, 1)]);
}

#[test]
fn read_snapshot_is_published_after_commit() {
    let mut harness = Harness::new();
    harness.call("Put", FIRST_PARTITION, 1, 1000);
    let snapshots: Arc<Mutex<Vec<PositionedSnapshot>>> = Arc::default();
    let published = snapshots.clone();
    harness.engine.freeze(
        &mut harness.log,
        Target::All,
        Freshness::Latest,
        &(Arc::new(move |snapshot| published.lock().expect("the lock is not poisoned").push(snapshot)) as _),
    );
    harness.call("Put", FIRST_PARTITION, 2, 1000);

    let table = harness.registry.catalog().find("t").expect("the table exists");
    let first_partition_rows = |snapshots: &Mutex<Vec<PositionedSnapshot>>| {
        let snapshots = snapshots.lock().expect("the lock is not poisoned");
        snapshots
            .iter()
            .find(|snapshot| snapshot.partition == 0)
            .map(|snapshot| snapshot.rows.scan(table).count())
    };

    harness.flush();
    assert_eq!(
        first_partition_rows(&snapshots),
        None,
        "the snapshot was published before its last block committed"
    );

    harness.settle();
    assert_eq!(first_partition_rows(&snapshots), Some(1), "the snapshot must not include later writes");
}

#[test]
fn stalled_disk_delays_calls_without_rejecting_them() {
    let mut harness = Harness::new();
    let calls = 10;
    for id in 0..calls {
        harness.call("PutMuch", FIRST_PARTITION, id, 1000);
        harness.flush();
    }

    assert_eq!(harness.replies(), []);

    let done = (1..=calls).map(|call| (call, Status::Success, Some(call * LARGE_ROWS)));
    assert_eq!(harness.settle(), done.collect::<Vec<_>>());
}

/// A deposed leader rolls back proposed entries, but they may still commit. No call may run until their
/// outcome is known.
#[test]
fn calls_are_rejected_while_rolled_back_entries_may_commit() {
    let mut harness = Harness::new();
    harness.call("Put", FIRST_PARTITION, 7, 1000);
    harness.flush();
    harness.deliver(&LogEvent::EpochEnd);
    harness.call("Put", FIRST_PARTITION, 7, 1001);
    assert_eq!(harness.replies(), [(2, Status::ServerUnavailable, None)]);
    assert_eq!(harness.settle(), [(1, Status::Success, Some(1000))]);

    harness.deliver(&LogEvent::EpochStart(LeaderEpoch(2)));
    harness.call("Put", FIRST_PARTITION, 7, 1002);
    harness.call("Count", FIRST_PARTITION, 0, 1003);
    assert_eq!(harness.settle(), [(3, Status::GracefulFailure, None), (4, Status::Success, Some(1))]);
}

#[test]
fn calls_are_rejected_when_round_is_full() {
    let mut harness = Harness::new();
    let fitting = (limits::ROUND_EFFECT_BYTES_MAX >> 20) as i64 / LARGE_ROWS + 1;
    for id in 0..fitting {
        harness.call("PutMuch", Target::Partition(id as PartitionId % PARTITIONS), id, 1000);
    }

    assert_eq!(harness.replies(), []);
    harness.call("Put", FIRST_PARTITION, 0, 1000);
    assert!(matches!(harness.replies()[..], [(_, status, None)] if status != Status::Success));

    harness.flush();
    harness.call("Put", FIRST_PARTITION, 0, 1000);
    let successes = harness.settle().into_iter().filter(|(_, status, _)| *status == Status::Success);
    assert_eq!(successes.count() as i64, fitting + 1);
}
