//! Tests of failed calls and entries. Each drives a whole engine with a log that commits immediately.

mod idempotency;
mod load;

use crate::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink, Target},
    engine::{Engine, Visit},
    failure::{FailedCall, Failure, FailureKind},
    forwarding::{Channel, Forwarded, Receipt},
    ingest_batch::{IngestCall, IngestHeader, IngestRecord, IngestWriter},
    long_calls::single_call_batch,
    partition::{FatalError, Partition, PartitionState},
    round,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::BTreeSet, mem::take, sync::Arc};
use tollgate_cluster::{
    consensus::{LeaderEpoch, LogEvent, ReadIndexTicket, ReplicatedLog},
    replica::{CommittedEntry, EntryKind, Position},
};
use tollgate_procedures::{
    Footprint, Kind, PartitionSet, Procedure, partitions::restart_with, procedure::Code,
};
use tollgate_protocol::kafka::records::{Batches, Record};
use tollgate_registry::Registry;
use tollgate_schema::{
    catalog::TableId,
    codec::ParamWriter,
    derived::{self, Derived},
    record::column_value,
    ring::Ring,
    value::Value,
};
use tollgate_storage::{
    Store, dynamic, replicated,
    tier::{DiskError, FlushOptions, MemoryDisk, SegmentCache},
};

const DDL: &str = "CREATE TABLE taps (id BIGINT NOT NULL, PRIMARY KEY (id));
                   PARTITION TABLE taps ON COLUMN id;";
const EPOCH: LeaderEpoch = LeaderEpoch(1);
const NOW_US: i64 = 1_700_000_000_000_000;

#[derive(Default)]
struct Log(Vec<CommittedEntry>);

impl ReplicatedLog for Log {
    fn propose(&mut self, leader_epoch: LeaderEpoch, data: Bytes) -> Option<Position> {
        let position = Position { term: leader_epoch.0, index: self.0.len() as u64 + 1 };
        self.0.push(CommittedEntry { position, data, kind: EntryKind::Block });
        Some(position)
    }

    fn request_read_index(&mut self, _leader_epoch: LeaderEpoch) -> Option<ReadIndexTicket> {
        Some(ReadIndexTicket::NotNeeded)
    }
}

#[derive(Default)]
struct Sink {
    frames: Mutex<Vec<u8>>,
    failed: Mutex<Vec<FailedCall>>,
    forwarded: Option<Forwarded>,
}

impl ReplySink for Sink {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        self.frames.lock().extend(frames);
        self.failed.lock().extend(failed);
    }

    fn forwarded(&self) -> Option<&Forwarded> {
        self.forwarded.as_ref()
    }
}

/// A leader with its log and one client.
struct Node {
    registry: Arc<Registry>,
    engine: Engine,
    log: Log,
    sink: Arc<Sink>,
    now_us: i64,
}

impl Node {
    fn new(registry: Registry, partitions: u16) -> Node {
        let registry = Arc::new(registry);
        let empty = |id| Partition::new(id, PartitionState::empty(Store::new(registry.catalog().clone())));
        let ring = Arc::new(Ring::new(partitions));
        let mut engine =
            Engine::new(Arc::new(registry.clone().into()), ring, (0..partitions).map(empty).collect());
        engine.handle_event(&LogEvent::EpochStart(EPOCH)).unwrap();

        Node { registry, engine, log: Log::default(), sink: Arc::default(), now_us: NOW_US }
    }

    /// Returns a batch with one call to partition 0.
    fn batch(&self, procedure: &str, parameters: Vec<u8>) -> Batch {
        let call = Call {
            handle: 1,
            procedure: self.registry.find(procedure).unwrap(),
            target: Target::Partition(0),
            payload_kind: PayloadKind::Parameters,
            parameters: 0..parameters.len() as u32,
            idempotency_key: None,
        };

        let bytes = parameters.into();
        Batch { sink: self.sink.clone(), received_us: 0, bytes, calls: vec![call], shortage: None }
    }

    fn insert(&self, id: i64) -> Batch {
        self.batch("TAPS.insert", parameters(id))
    }

    /// Returns an ingest batch of an idempotent producer for `TAPS.insert`.
    fn ingest(&self, sequence: i32, records: &[IngestRecord<'_>]) -> Batch {
        let mut writer = IngestWriter::new(&IngestHeader {
            routing: 0,
            topic: 1,
            part: 0,
            producer: 7,
            epoch: 0,
            sequence,
            count: records.len() as i32,
            home: 0,
            dead_letters: Some(2),
            redacts_records: false,
            is_import: false,
            topic_name: "taps",
        });
        for record in records {
            writer.push(record);
        }

        let mut batch = self.batch("TAPS.insert", writer.bytes);
        batch.calls[0].payload_kind = PayloadKind::Ingest;
        batch
    }

    /// Runs a batch and commits its round. Returns the first failure, or else the response frames.
    fn run(&mut self, batch: Batch) -> Result<Vec<u8>, Failure> {
        self.engine.run(&[batch], self.now_us);
        self.commit();

        let frames = take(&mut *self.sink.frames.lock());
        let failed = take(&mut *self.sink.failed.lock());
        failed.into_iter().next().map_or(Ok(frames), |(_, failure)| Err(failure))
    }

    fn commit(&mut self) {
        let committed = self.log.0.len();
        self.engine.flush(&mut self.log, true);

        for entry in &self.log.0[committed..] {
            self.engine.handle_event(&LogEvent::Commit(entry.clone())).unwrap();
        }
        self.engine.flush(&mut self.log, true);
        assert!(self.engine.is_settled(), "a call has no reply");
    }

    fn count(&self, table: &str) -> u64 {
        let table = self.registry.catalog().find(table).unwrap();
        self.engine.partitions().map(|partition| partition.store().count(table)).sum()
    }

    fn dead_letters(&self) -> Vec<Record> {
        let store = self.engine.partitions().next().unwrap().store();
        let id = store.catalog().find("TOLLGATE_BATCHES").unwrap();
        let table = store.catalog().table(id);

        let mut records = Vec::new();
        for row in store.scan(id) {
            let value = column_value(table, row.row(), table.column("BATCH").unwrap());
            let Value::Varbinary(bytes) = value else { panic!("unexpected batch {value:?}") };
            let batch = Batches::new(bytes.into()).next().unwrap().unwrap();
            records.extend(batch.records(2 << 20).unwrap().map(Result::unwrap));
        }

        records
    }
}

fn registry(procedures: impl IntoIterator<Item = Procedure>) -> Registry {
    Registry::new().schema("test", DDL, procedures).unwrap()
}

fn registry_with_refunds() -> Registry {
    registry([]).schema("refunds", &DDL.replace("taps", "refunds"), []).unwrap()
}

fn parameters(id: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    writer.put_i64(id);
    writer.finish();
    bytes
}

fn record(call: IngestCall<'_>) -> IngestRecord<'_> {
    IngestRecord {
        partition: 0,
        part: 0,
        offset: 0,
        timestamp_ms: 0,
        call,
        key: None,
        value: None,
        headers: &[],
    }
}

fn with_key(mut batch: Batch, key: &str) -> Batch {
    let mut bytes = batch.bytes.to_vec();
    let key = crate::call::IdempotencyKey::append(
        &mut bytes,
        key.as_bytes(),
        crate::call::KeyScope::Procedure,
        None,
    );
    batch.calls[0].idempotency_key = Some(key);
    batch.bytes = bytes.into();
    batch
}

fn with_shortage(batch: Batch) -> Batch {
    Batch { shortage: Some("the disk is full".into()), ..batch }
}

fn with_target(mut batch: Batch, target: Target) -> Batch {
    batch.calls[0].target = target;
    batch
}

fn insert_tap(store: &mut Store, id: i64) {
    let taps = store.catalog().find("TAPS").unwrap();
    dynamic::insert(store, taps, &[Value::BigInt(id)], NOW_US).unwrap();
}

#[test]
fn call_to_unknown_partition_fails_without_affecting_the_rest_of_its_batch() {
    let mut node = Node::new(registry([]), 1);
    let mut batch = node.insert(1);
    batch.calls.insert(0, Call { handle: 2, target: Target::Partition(1), ..batch.calls[0].clone() });

    assert_eq!(node.run(batch), Err(Failure::new(FailureKind::Unavailable, "the partition does not exist")));
    assert_eq!(node.count("TAPS"), 1);
}

#[test]
fn call_is_rolled_back_if_its_reply_is_too_large_for_the_idempotency_key() {
    let code = Code::Single(Box::new(|tx, _, results| {
        insert_tap(tx.held_stores()[0], 2);
        results.app_status_text = Some("x".repeat(1 << 20));
        Ok(())
    }));
    let mut node = Node::new(registry([Procedure::new("Large", Vec::new(), Kind::Directed, code)]), 1);
    node.run(node.insert(1)).unwrap();

    let failure = node.run(with_key(node.batch("Large", vec![0, 0]), "second")).map(drop).unwrap_err();
    assert_eq!(failure.kind, FailureKind::Constraint);
    assert!(failure.text.starts_with("cannot store the reply for the idempotency key"), "{failure}");
    assert_eq!(node.count("TAPS"), 1);
    assert_eq!(node.count("TOLLGATE_REPLIES"), 0, "the failure is not a decline");

    node.run(node.batch("Large", Vec::new())).unwrap();
    assert_eq!(node.count("TAPS"), 2, "the call succeeds without a key");
}

#[test]
fn call_that_is_copied_out_of_its_batch_retains_its_idempotency_key() {
    let node = Node::new(registry([]), 1);
    let batch = with_key(node.insert(1), "key");

    let copy = single_call_batch(&batch, &batch.calls[0]);
    assert_eq!(copy.parameters(&copy.calls[0]), parameters(1));
    assert_eq!(copy.idempotency_key(&copy.calls[0]), Some(&b"key"[..]));
}

#[test]
fn request_for_held_partitions_fails_instead_of_restarting_forever() {
    let code = Code::Multi(Box::new(|tx, _, _| {
        insert_tap(tx.held_stores()[0], 1);
        restart_with(PartitionSet::one(0))
    }));
    let mut node = Node::new(registry([Procedure::new("Restart", Vec::new(), Kind::Multi, code)]), 1);

    let failure = node.run(with_target(node.batch("Restart", Vec::new()), Target::All)).unwrap_err();
    assert_eq!(failure.kind, FailureKind::Internal);
    assert!(failure.text.contains("partitions that it already holds"), "{failure}");
    assert_eq!(node.count("TAPS"), 0);
}

#[test]
fn replicated_write_outside_the_footprint_restarts_with_all_partitions() {
    let code = Code::Multi(Box::new(|tx, _, _| {
        let fares = tx.held_stores()[0].catalog().find("FARES").unwrap();
        let insert =
            |stores: &mut [&mut Store]| dynamic::insert(stores[0], fares, &[Value::BigInt(1)], NOW_US);
        // The engine must notice the rejected write even if the procedure ignores it.
        let _ = replicated::reclaim(tx.held_stores(), insert);
        Ok(())
    }));
    let procedure = Procedure::new("AddFare", Vec::new(), Kind::Multi, code)
        .with_footprint(|_, _| Some(Footprint { partitions: PartitionSet::one(1), ..Footprint::default() }));
    let registry = Registry::new().schema("test", "CREATE TABLE fares (id BIGINT);", [procedure]).unwrap();
    let mut node = Node::new(registry, 2);

    node.run(with_target(node.batch("AddFare", Vec::new()), Target::All)).unwrap();
    assert_eq!(node.count("FARES"), 2, "both partitions see the one row");
}

/// Returns a registry whose table `RIDES` has an entity copy, and the ID of that copy.
fn registry_with_copy() -> (Registry, TableId) {
    let ddl = "CREATE TABLE rides (id BIGINT NOT NULL, card BIGINT NOT NULL, at TIMESTAMP NOT NULL,
                                   PRIMARY KEY (id));
               PARTITION TABLE rides ON COLUMN id;
               CREATE INDEX rides_of_card ON rides (card, at);";
    let registry = Registry::new().schema("test", ddl, []).unwrap();
    let declared = registry.catalog();

    let source = declared.find("RIDES").unwrap();
    let wanted = Derived::Copy { source, key: "CARD".into(), time: "AT".into() };
    let catalog = derived::reconcile(declared, declared, [(wanted, BTreeSet::new())].into());
    let copy = catalog.copies_of(source).next().unwrap();

    (registry.bind(Arc::new(catalog)), copy)
}

#[test]
fn disk_error_in_an_entity_copy_rolls_back_the_write_to_its_source() {
    let (registry, copy) = registry_with_copy();
    let copy_name = registry.catalog().table(copy).name.clone();
    let mut node = Node::new(registry, 1);
    let mut ride = Vec::new();
    let mut writer = ParamWriter::new(&mut ride);
    writer.put_i64(1).put_i64(2).put_timestamp(NOW_US);
    writer.finish();
    node.run(node.batch("RIDES.insert", ride)).unwrap();

    // Only the copy moves to disk, so the procedure itself succeeds.
    let mut disk = MemoryDisk::default();
    let options = FlushOptions { tables: &[copy].into(), bytes_min: 0, cache: &SegmentCache::new(0) };
    let store = node.engine.partition_mut(0).unwrap().store_mut();
    store.install(store.freeze().flush(options, &mut disk).unwrap());

    disk.fail_reads(true);
    let delete = node.batch("RIDES.delete", parameters(1));
    assert_eq!(node.run(delete.clone()).unwrap_err().kind, FailureKind::Unavailable);
    assert_eq!([node.count("RIDES"), node.count(&copy_name)], [1, 1]);

    disk.fail_reads(false);
    node.run(delete).unwrap();
    assert_eq!([node.count("RIDES"), node.count(&copy_name)], [0, 0]);
}

#[test]
fn forwarded_write_gets_a_receipt_for_a_failure_unless_it_is_transient() {
    let mut node = Node::new(registry([]), 1);
    node.run(node.insert(1)).unwrap();
    let forwarded = Forwarded {
        channel: Arc::new(Channel::new(EPOCH, &[])),
        identify: Box::new(|_| (5, 6)),
        write_failure: Some(|out, failed| out.extend(failed[0].1.text.as_bytes())),
    };
    node.sink = Arc::new(Sink { forwarded: Some(forwarded), ..Sink::default() });

    let transient = node.run(with_shortage(node.insert(2))).unwrap_err();
    let duplicate = node.run(node.insert(1)).unwrap_err();
    assert_eq!([transient.kind, duplicate.kind], [FailureKind::NoSpace, FailureKind::Constraint]);

    let receipts = node.log.0.iter().flat_map(|entry| Receipt::read_all(round::receipts(&entry.data)));
    assert_eq!(Vec::from_iter(receipts), [Receipt { request: 5, step: 6, reply: duplicate.text.as_bytes() }]);
}

#[test]
fn shortage_rejects_new_ingest_batches_but_acknowledges_duplicates() {
    let mut node = Node::new(registry([]), 1);
    let first = node.ingest(0, &[record(IngestCall::Parameters(&parameters(1)))]);
    let second = node.ingest(1, &[record(IngestCall::Parameters(&parameters(2)))]);
    node.run(first.clone()).unwrap();

    node.run(with_shortage(first)).unwrap();
    assert_eq!(node.run(with_shortage(second.clone())), Err(Failure::no_space("the disk is full")));
    assert_eq!(node.count("TAPS"), 1);

    node.run(second).unwrap();
    assert_eq!(node.count("TAPS"), 2, "the rejected batch did not use its sequence number");
    assert_eq!(node.dead_letters(), []);
}

#[test]
fn record_for_a_retired_procedure_rolls_back_its_ingest_batch() {
    let before = registry_with_refunds();
    let retired = before.find("REFUNDS.insert").unwrap();
    let mut node = Node::new(before.bind(registry([]).catalog().clone()), 1);
    let parameters = parameters(1);
    let records = [IngestCall::Parameters(&parameters), IngestCall::Other(retired, &parameters)].map(record);

    let expected =
        Failure::new(FailureKind::Unavailable, "not applied: a record's procedure is being replaced");
    assert_eq!(node.run(node.ingest(0, &records)), Err(expected));
    assert_eq!(node.count("TAPS"), 0);
    assert_eq!(node.dead_letters(), []);

    node.run(node.ingest(0, &records[..1])).unwrap();
    assert_eq!(node.count("TAPS"), 1, "the rejected batch did not use its sequence number");
}

#[test]
fn oversized_dead_letter_is_truncated_and_its_batch_commits() {
    let mut node = Node::new(registry([]), 1);
    let parameters = parameters(1);
    let value = vec![b'x'; 1 << 20];
    let small = IngestRecord { key: Some(b"key"), ..record(IngestCall::Unreadable("invalid JSON")) };
    let large = IngestRecord { value: Some(&value), ..small };

    node.run(node.ingest(0, &[large, small, record(IngestCall::Parameters(&parameters))])).unwrap();
    assert_eq!(node.count("TAPS"), 1);

    let [large, small] = node.dead_letters().try_into().unwrap();
    let header =
        |letter: &Record, key: &str| letter.headers.iter().find(|header| header.key == key)?.value.clone();
    assert!(large.key.is_none() && large.value.is_none());
    assert_eq!(header(&large, "tollgate.truncated"), Some("true".into()));
    assert_eq!(header(&large, "tollgate.error"), Some("invalid JSON".into()));
    assert_eq!(header(&small, "tollgate.truncated"), None);
    assert_eq!(small.key, Some("key".into()));
}

#[test]
fn disk_error_in_a_visit_does_not_skip_the_other_partitions() {
    let mut node = Node::new(registry([]), 2);
    let visited = Arc::new(Mutex::new(Vec::new()));
    let shared = visited.clone();

    node.engine.visit(Visit::new(PartitionSet::all(2), move |partition| {
        shared.lock().push(partition.id);
        DiskError("the segment is unreadable".into()).raise()
    }));
    node.engine.run_queued(NOW_US);

    assert_eq!(*visited.lock(), [0, 1]);
    assert_eq!(node.engine.partitions().filter(|partition| partition.is_serving()).count(), 2);
}

#[test]
fn follower_rejects_a_block_that_was_written_for_another_schema() {
    let mut leader = Node::new(registry([]), 1);
    leader.run(leader.insert(1)).unwrap();
    let mut follower = Node::new(registry_with_refunds(), 1);
    follower.engine.handle_event(&LogEvent::EpochEnd).unwrap();

    let error = follower.engine.handle_event(&LogEvent::Commit(leader.log.0[0].clone())).unwrap_err();
    let FatalError::Catalog { partition: 0, index: 1, found, expected } = error else { panic!("{error}") };
    let fingerprint = |node: &Node| node.engine.partitions().next().unwrap().store().fingerprint();
    assert_eq!([found, expected], [&leader, &follower].map(fingerprint));
    assert_eq!(follower.count("TAPS"), 0);
}
