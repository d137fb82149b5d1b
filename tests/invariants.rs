//! Rules of the server's core that `ARCHITECTURE.md` numbers, one by one: partitions without threads and
//! with the log in the test's own hands, so that "before" and "after" are what the test says.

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
/// Rows of a mebibyte that `PutMuch` writes.
const MUCH_ROWS: i64 = 9;

/// The key of that number among those that belong to a partition: no procedure writes another there.
fn key_in(ring: &Ring, partition: PartitionId, number: i64) -> i64 {
    let mut keys = (0..).filter(|&key| ring.partition_of_int(key) == partition);
    keys.nth(number as usize).expect("there is no end of keys")
}

fn registry() -> Registry {
    fn write(tx: &mut Tx<'_>, id: i64) -> Result<(), Abort> {
        let (table, now_us) = (tx.tables()[0], Access::now_us(tx));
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
    fn put_much(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        let (table, now_us) = (tx.tables()[1], Access::now_us(tx));
        for part in 0..MUCH_ROWS {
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
    // These make nothing of what they are told.
    fn put_and_ignore(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        let _ = write(tx, id);
        Ok(id)
    }
    fn put_replicated(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        let (table, now_us) = (tx.tables()[2], Access::now_us(tx));
        let _ = dynamic::insert(tx.store_mut(), table, &[Value::BigInt(id)], now_us);
        Ok(id)
    }
    fn put_astray(tx: &mut MultiTx<'_>, id: i64) -> Result<i64, Abort> {
        for partition in 0..tx.partitions() {
            let _ = write(&mut tx.partition(partition), id);
        }
        Ok(id)
    }
    fn put_replicated_everywhere(tx: &mut MultiTx<'_>, id: i64) -> Result<i64, Abort> {
        for partition in 0..tx.partitions() {
            put_replicated(&mut tx.partition(partition), id)?;
        }
        Ok(id)
    }
    let procedures = vec![
        Procedure::single("Put", ["id"], put),
        Procedure::single("PutAndIgnore", ["id"], put_and_ignore),
        Procedure::single("PutReplicated", ["id"], put_replicated),
        Procedure::multi("PutAstray", ["id"], put_astray),
        Procedure::multi("PutReplicatedEverywhere", ["id"], put_replicated_everywhere),
        Procedure::single("Count", ["id"], count).read_only(),
        Procedure::single("PutAndPanic", ["id"], put_and_panic),
        Procedure::single("PutThoughReadOnly", ["id"], put).read_only(),
        Procedure::single("PutMuch", ["id"], put_much),
        Procedure::multi("PutEverywhere", ["id"], put_everywhere),
    ];
    let ddl = "CREATE TABLE t (id BIGINT NOT NULL, PRIMARY KEY (id));
        PARTITION TABLE t ON COLUMN id;
        CREATE TABLE much (id BIGINT NOT NULL, part BIGINT NOT NULL, text VARCHAR(1048576 BYTES) NOT NULL,
            PRIMARY KEY (id, part));
        PARTITION TABLE much ON COLUMN id;
        CREATE TABLE replicated (id BIGINT NOT NULL, PRIMARY KEY (id));";
    Registry::new().schema("test", ddl, procedures).expect("a schema")
}

/// Replies as they came: the handle, the status, the scalar answer.
#[derive(Default)]
struct Replies(Mutex<Vec<(i64, Status, Option<i64>)>>);

impl ReplySink for Replies {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        let failed =
            failed.into_iter().map(|(call, failure)| (call, SystemError::from(failure).status, None));
        self.0.lock().expect("one thread").extend(failed);
        let mut rest = &frames[..];
        while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
            let response = Response::read(body).expect("a response");
            let table = response.tables.iter().next().map(|table| table.expect("a table"));
            let answer = table.map(|table| match table.to_values().expect("rows")[0][0] {
                Value::BigInt(answer) => answer,
                ref other => panic!("{other:?} is no scalar"),
            });
            self.0.lock().expect("one thread").push((response.handle, response.status, answer));
            rest = after;
        }
    }
}

/// A core, and what its log was given and has not done.
struct Bench {
    core: Engine,
    registry: Arc<Registry>,
    replies: Arc<Replies>,
    log: ManualLog,
    calls: i64,
}

impl Bench {
    fn new() -> Bench {
        let registry = Arc::new(registry());
        let core = engine::leading(&registry, PARTITIONS);
        Bench { core, registry, replies: Arc::default(), log: ManualLog::default(), calls: 0 }
    }

    /// Runs a call with this argument, of a partition's own keys if it runs in one, as number `calls`.
    fn call(&mut self, procedure: &str, target: Target, argument: i64, now_us: i64) {
        let argument = match target {
            Target::Partition(partition) => key_in(&Ring::new(PARTITIONS), partition, argument),
            Target::All => argument,
        };
        self.call_with(procedure, target, argument, now_us);
    }

    /// Runs a call with just this argument.
    fn call_with(&mut self, procedure: &str, target: Target, argument: i64, now_us: i64) {
        let mut bytes = Vec::new();
        let mut params = ParamWriter::new(&mut bytes);
        params.put_i64(argument);
        params.finish();
        self.calls += 1;
        let call = Call {
            handle: self.calls,
            procedure: self.registry.find(procedure).expect("registered"),
            target,
            parameters: 0..bytes.len() as u32,
            form: PayloadKind::Parameters,
            identity: None,
        };
        let sink = self.replies.clone();
        self.core.run(
            &[Batch { sink, received_us: 0, bytes: bytes.into(), calls: vec![call], shortage: None }],
            now_us,
        );
    }

    fn flush(&mut self) {
        self.core.flush(&mut self.log, true);
    }

    fn hear(&mut self, event: &LogEvent) {
        self.core.hear(event).expect("nothing is wrong");
        self.flush();
    }

    fn replies(&self) -> Vec<(i64, Status, Option<i64>)> {
        std::mem::take(&mut *self.replies.0.lock().expect("one thread"))
    }

    /// Everything that is under way is done; the replies.
    fn settle(&mut self) -> Vec<(i64, Status, Option<i64>)> {
        self.log.settle(&mut self.core);
        self.replies()
    }
}

const HERE: Target = Target::Partition(0);

#[test]
fn no_reply_leaves_before_its_block_is_durable() {
    let mut bench = Bench::new();
    bench.call("Put", HERE, 7, 1000);
    assert_eq!(bench.replies(), [], "not before it is logged");
    bench.flush();
    assert_eq!(bench.replies(), [], "nor before it is durable");
    // What was read from it waits as well: it could still be lost.
    bench.call("Count", HERE, 0, 1001);
    bench.flush();
    assert_eq!(bench.replies(), []);
    bench.log.answer(&mut bench.core);
    bench.flush();
    assert_eq!(bench.replies(), [(1, Status::Success, Some(1000)), (2, Status::Success, Some(1))]);
    // With nothing under way there is nothing to wait for.
    bench.call("Count", HERE, 0, 1002);
    bench.flush();
    assert_eq!(bench.replies(), [(3, Status::Success, Some(1))]);
}

#[test]
fn transaction_times_increase_whatever_the_clock_does() {
    let mut bench = Bench::new();
    for (id, clock_us) in [(1, 5000), (2, 5000), (3, 100), (4, 9000)] {
        bench.call("Put", HERE, id, clock_us);
    }
    let times: Vec<_> = bench.settle().into_iter().map(|(_, _, time_us)| time_us).collect();
    assert_eq!(times, [Some(5000), Some(5001), Some(5002), Some(9000)]);
    bench.call("PutEverywhere", Target::All, 5, 10);
    bench.call("Put", Target::Partition(1), 6, 10);
    let (_, _, after) = bench.settle()[1];
    assert!(after > Some(9000), "a transaction over all partitions has one time, after all of theirs");
}

#[test]
fn a_transaction_over_all_partitions_is_one_record_of_the_log() {
    let mut bench = Bench::new();
    bench.call("Put", Target::Partition(1), 1, 1000);
    bench.call("PutEverywhere", Target::All, 2, 1000);
    bench.flush();
    let [LogEvent::Commit(entry)] = &bench.log.due[..] else { panic!("one entry, not {:?}", bench.log.due) };
    assert_eq!(round::decode(&entry.data, PARTITIONS).unwrap().len(), 2, "it has the blocks of both");
    assert_eq!(bench.replies(), []);
    assert_eq!(bench.settle().len(), 2);
    // One that aborts has changed no partition.
    bench.call("PutEverywhere", Target::All, -3, 1000);
    bench.call("Count", Target::Partition(0), 0, 1000);
    bench.call("Count", Target::Partition(1), 0, 1000);
    let replies = bench.settle();
    assert!(
        replies.contains(&(4, Status::Success, Some(1))) && replies.contains(&(5, Status::Success, Some(2)))
    );
    assert!(replies.contains(&(3, Status::UserAbort, None)));
}

#[test]
fn a_read_waits_for_proof_of_leadership_and_writes_nothing() {
    let mut bench = Bench::new();
    bench.log.has_peers = true;
    bench.call("Count", HERE, 0, 1000);
    bench.call("Count", Target::Partition(1), 0, 1000);
    bench.flush();
    assert_eq!(bench.log.due, [LogEvent::Proof(1)]);
    assert_eq!(bench.replies(), []);
    assert_eq!(bench.settle().len(), 2);
    bench.call("Count", HERE, 0, 1000);
    bench.flush();
    bench.hear(&LogEvent::TenureEnd);
    assert_eq!(bench.replies(), [(3, Status::ServerUnavailable, None)]);
}

#[test]
fn a_deposed_leader_says_unknown_only_when_it_does_not_know() {
    let deposed = || {
        let mut bench = Bench::new();
        bench.call("PutEverywhere", Target::All, 1, 1000);
        bench.flush();
        bench.hear(&LogEvent::TenureEnd);
        assert_eq!(bench.replies(), []);
        bench
    };
    assert_eq!(deposed().settle(), [(1, Status::Success, Some(1))], "its successor commits it");
    let mut overwritten = deposed();
    let position = Position { term: 2, index: 1 };
    overwritten.hear(&LogEvent::Commit(CommittedEntry {
        position,
        data: Default::default(),
        kind: EntryKind::Empty,
    }));
    assert_eq!(overwritten.replies(), [(1, Status::ServerUnavailable, None)]);
    let mut cut_off = deposed();
    (0..limits::OUTCOME_TICKS_MAX).for_each(|_| cut_off.core.tick());
    cut_off.flush();
    assert_eq!(cut_off.replies(), [(1, Status::ResponseUnknown, None)]);
}

#[test]
fn a_procedure_that_panics_is_rolled_back_and_answered() {
    let mut bench = Bench::new();
    bench.call("PutAndPanic", HERE, 1, 1000);
    bench.call("PutThoughReadOnly", HERE, 2, 1000);
    bench.call("Count", HERE, 0, 1000);
    let failed = Status::UnexpectedFailure;
    assert_eq!(bench.settle(), [(1, failed, None), (2, failed, None), (3, Status::Success, Some(0))]);
}

#[test]
fn no_row_is_written_where_it_does_not_belong() {
    let mut bench = Bench::new();
    let elsewhere = key_in(&Ring::new(PARTITIONS), 1, 0);
    let refused = |call| (call, Status::GracefulFailure, None);
    // Even a procedure that goes on as if nothing had happened does not commit.
    bench.call_with("PutAndIgnore", HERE, elsewhere, 1000);
    bench.call_with("PutReplicated", HERE, 1, 1000);
    bench.call_with("PutAstray", Target::All, elsewhere, 1000);
    bench.call_with("PutReplicatedEverywhere", Target::All, 1, 1000);
    bench.call_with("PutAndIgnore", Target::Partition(1), elsewhere, 1000);
    let expected = [
        refused(1),
        refused(2),
        refused(3),
        (4, Status::Success, Some(1)),
        (5, Status::Success, Some(elsewhere)),
    ];
    let mut replies = bench.settle();
    replies.sort_by_key(|(call, ..)| *call);
    assert_eq!(replies, expected);
    bench.call("Count", HERE, 0, 1000);
    bench.call("Count", Target::Partition(1), 0, 1000);
    let count = |call, rows| (call, Status::Success, Some(rows));
    assert_eq!(bench.settle(), [count(6, 0), count(7, 1)]);
}

#[test]
fn a_frozen_view_is_published_once_it_is_committed() {
    let mut bench = Bench::new();
    bench.call("Put", HERE, 1, 1000);
    let views: Arc<Mutex<Vec<PositionedSnapshot>>> = Arc::default();
    let published = views.clone();
    bench.core.freeze(
        &mut bench.log,
        Target::All,
        Freshness::Latest,
        &(Arc::new(move |view| published.lock().expect("one thread").push(view)) as _),
    );
    bench.call("Put", HERE, 2, 1000);
    let table = bench.registry.catalog().find("t").expect("its table");
    let of_first = |views: &Mutex<Vec<PositionedSnapshot>>| {
        let views = views.lock().expect("one thread");
        views.iter().find(|view| view.partition == 0).map(|view| view.rows.scan(table).count())
    };
    bench.flush();
    assert_eq!(of_first(&views), None, "its last block could still be lost");
    bench.settle();
    assert_eq!(of_first(&views), Some(1), "and shows what was there when it was taken");
}

#[test]
fn a_disk_that_stalls_makes_callers_wait_and_refuses_none() {
    let mut bench = Bench::new();
    let calls = 10;
    for id in 0..calls {
        bench.call("PutMuch", HERE, id, 1000);
        bench.flush();
    }
    assert_eq!(bench.replies(), []);
    let done = (1..=calls).map(|call| (call, Status::Success, Some(call * MUCH_ROWS)));
    assert_eq!(bench.settle(), done.collect::<Vec<_>>());
}

/// What was proposed may still be committed after its changes were rolled back: nothing runs without them
/// meanwhile.
#[test]
fn no_call_runs_on_rows_that_lack_what_is_on_its_way() {
    let mut bench = Bench::new();
    bench.call("Put", HERE, 7, 1000);
    bench.flush();
    bench.hear(&LogEvent::TenureEnd);
    bench.call("Put", HERE, 7, 1001);
    assert_eq!(bench.replies(), [(2, Status::ServerUnavailable, None)]);
    assert_eq!(bench.settle(), [(1, Status::Success, Some(1000))]);
    bench.hear(&LogEvent::TenureStart(LeaderEpoch(2)));
    bench.call("Put", HERE, 7, 1002);
    bench.call("Count", HERE, 0, 1003);
    assert_eq!(bench.settle(), [(3, Status::GracefulFailure, None), (4, Status::Success, Some(1))]);
}

#[test]
fn no_call_begins_whose_round_might_not_fit_a_record_of_the_log() {
    let mut bench = Bench::new();
    let fitting = (limits::ROUND_EFFECT_BYTES_MAX >> 20) as i64 / MUCH_ROWS + 1;
    for id in 0..fitting {
        bench.call("PutMuch", Target::Partition(id as PartitionId % PARTITIONS), id, 1000);
    }
    assert_eq!(bench.replies(), []);
    bench.call("Put", HERE, 0, 1000);
    assert!(matches!(bench.replies()[..], [(_, status, None)] if status != Status::Success));
    bench.flush();
    bench.call("Put", HERE, 0, 1000);
    let successes = bench.settle().into_iter().filter(|(_, status, _)| *status == Status::Success);
    assert_eq!(successes.count() as i64, fitting + 1);
}
