//! Model-based tests of exactly-once ingestion from Kafka producers.
//!
//! A reference model predicts whether each batch is applied, deduplicated or rejected. The engine runs on the
//! test thread with a manually driven log. A batch is normally split across partitions, each of which may
//! reject or miss its part. A batch for a multi-partition procedure is accepted or rejected as a whole.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use tollgate_engine::{
    call::{Arrival, Batch, Call, PartitionId, PayloadKind, ReplySink, Target},
    engine::Engine,
    failure::{FailedCall, Failure, FailureKind},
    ingest_batch::{IngestCall, IngestHeader, IngestRecord, IngestWriter},
    submission::Submission,
};
use tollgate_procedures::{
    Abort, MultiTx, Procedure, Tx,
    builtin::{logs::Appended, producers::Admission},
    system_call::decode_response,
};
use tollgate_registry::{Registry, registry::ProcedureId};
use tollgate_schema::{
    codec::{ParamWriter, response::Response},
    ddl,
    ring::Ring,
    value::Value,
};
use tollgate_storage::{dynamic, typed::Access};
use tollgate_testkit::engine::{self, ManualLog};

const PARTITIONS: u16 = 3;
const TOPIC: i64 = 7;
/// Number of recent batches per producer for which a partition detects duplicates.
const DEDUP_WINDOW: usize = 5;

fn registry() -> Registry {
    /// Inserts one row per execution, which makes duplicates visible.
    fn put(tx: &mut Tx<'_>, id: i64, fails: i8) -> Result<i64, Abort> {
        let table = tx.tables()[0];
        let now_us = Access::now_us(tx);
        dynamic::insert(tx.store_mut(), table, &[Value::BigInt(id), Value::BigInt(now_us)], now_us)?;
        if fails != 0 { Err(Abort::user("requested failure")) } else { Ok(id) }
    }

    fn put_anywhere(tx: &mut MultiTx<'_>, id: i64, fails: i8) -> Result<i64, Abort> {
        put(&mut tx.partition_of(id), id, fails)
    }

    fn rows(tx: &mut Tx<'_>, _: i64) -> Result<i64, Abort> {
        Ok(tx.store().count(tx.tables()[0]) as i64)
    }

    fn ids(tx: &mut Tx<'_>, _: i64) -> Result<i64, Abort> {
        Ok(tx.store().count(tx.tables()[1]) as i64)
    }

    let procedures = vec![
        Procedure::single("Put", ["id", "fails"], put),
        Procedure::multi("PutAnywhere", ["id", "fails"], put_anywhere).with_keys(["id"]),
        Procedure::single("Rows", ["id"], rows).read_only(),
        Procedure::single("Ids", ["id"], ids).read_only(),
    ];

    let ddl = "CREATE TABLE t (id BIGINT NOT NULL, at BIGINT NOT NULL, PRIMARY KEY (id, at));
        PARTITION TABLE t ON COLUMN id;
        CREATE VIEW ids (id, times) AS SELECT id, COUNT(*) FROM t GROUP BY id;";
    Registry::new().schema("test", ddl, procedures).expect("valid schema")
}

/// The response frame of the last call, or why it failed.
#[derive(Default)]
struct Replies(Mutex<Option<Result<Vec<u8>, Failure>>>);

impl ReplySink for Replies {
    fn send(&self, frames: Vec<u8>, mut failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        let reply = match failed.pop() {
            Some((_, failure)) => Err(failure),
            None => Ok(frames),
        };
        *self.0.lock().expect("the lock is not poisoned") = Some(reply);
    }
}

struct Harness {
    engine: Engine,
    registry: Arc<Registry>,
    ring: Ring,
    log: ManualLog,
    log_budget: u64,
    now_us: i64,
}

impl Harness {
    fn new(registry: Registry) -> Harness {
        let registry = Arc::new(registry);
        Harness {
            engine: engine::leading(&registry, PARTITIONS),
            registry,
            ring: Ring::new(PARTITIONS),
            log: ManualLog::default(),
            log_budget: u64::MAX,
            now_us: 1,
        }
    }

    /// Runs a call, waits for it to commit, and returns its response frame.
    fn call(&mut self, procedure: &str, target: Target, form: PayloadKind, bytes: Vec<u8>) -> Vec<u8> {
        let procedure = self.registry.find(procedure).expect("the procedure is registered");
        self.try_call(procedure, target, form, bytes).unwrap_or_else(|failure| panic!("{failure:?}"))
    }

    fn try_call(
        &mut self,
        procedure: ProcedureId,
        target: Target,
        form: PayloadKind,
        bytes: Vec<u8>,
    ) -> Result<Vec<u8>, Failure> {
        let replies = Arc::new(Replies::default());
        let call = Call {
            handle: 1,
            procedure,
            target,
            parameters: 0..bytes.len() as u32,
            payload_kind: form,
            idempotency_key: None,
        };

        let sink = replies.clone();
        self.now_us += 1;
        let batch = Batch { sink, received_us: 0, bytes: bytes.into(), calls: vec![call], shortage: None };
        self.engine.submit(Submission::new(batch, &self.registry, &self.ring, false));

        let mut job = self.engine.new_job().with_log_budget(Arc::new(self.log_budget.into()));
        while self.engine.assign(&mut job, true) {
            job.run(self.now_us).expect("committed entries are valid");
            self.engine.finish(&mut job);
        }

        self.log.settle(&mut self.engine);
        replies.0.lock().expect("the lock is not poisoned").take().expect("the server responds")
    }

    /// Returns the number of records applied in a partition, and asserts that there are no duplicates.
    fn applied(&mut self, partition: PartitionId) -> i64 {
        let mut counts = ["Rows", "Ids"].map(|procedure| {
            let mut bytes = Vec::new();
            let mut set = ParamWriter::new(&mut bytes);
            set.put_i64(0);
            set.finish();

            let frame = self.call(procedure, Target::Partition(partition), PayloadKind::Parameters, bytes);
            let response = Response::from_frame(&frame).expect("valid response");
            let table = response.tables.iter().next().expect("valid table").expect("valid table");
            match table.to_values().expect("valid rows")[0][0] {
                Value::BigInt(count) => count,
                ref other => panic!("expected a BIGINT, got {other:?}"),
            }
        });

        counts.sort_unstable();
        assert_eq!(counts[0], counts[1], "a record was applied twice");
        counts[0]
    }

    /// Sends a partition its part of a batch.
    fn feed(&mut self, partition: PartitionId, sent: &SentBatch) -> Vec<i64> {
        self.ingest("Put", Target::Partition(partition), sent)
    }

    fn ingest(&mut self, procedure: &str, target: Target, sent: &SentBatch) -> Vec<i64> {
        let frame = self.call(procedure, target, PayloadKind::Ingest, Harness::encode_part(target, sent));
        let Appended { admission, base_offset, first_offset, .. } =
            decode_response(frame).expect("the server responds");
        vec![admission as i64, base_offset, first_offset]
    }

    fn encode_part(target: Target, sent: &SentBatch) -> Vec<u8> {
        let mut feed = IngestWriter::new(&IngestHeader {
            routing: 0,
            topic: TOPIC,
            part: sent.part,
            producer: sent.producer,
            epoch: sent.epoch,
            sequence: sent.sequence,
            count: sent.records.len() as i32,
            home: sent.home(),
            dead_letters: None,
            redacts_records: false,
            is_import: false,
            topic_name: "topic",
        });

        for (offset, record) in (0..).zip(&sent.records) {
            if ![Target::All, Target::Partition(record.partition)].contains(&target) {
                continue;
            }

            let mut bytes = Vec::new();
            let mut set = ParamWriter::new(&mut bytes);
            set.put_i64(record.id).put_i8(i8::from(record.fails));
            set.finish();

            let call = IngestCall::Parameters(&bytes);
            feed.push(&IngestRecord {
                partition: record.partition,
                part: sent.part,
                offset,
                timestamp_ms: 1,
                call,
                key: None,
                value: None,
                headers: &[],
            });
        }

        feed.bytes
    }
}

#[derive(Clone, Debug)]
struct Record {
    id: i64,
    partition: PartitionId,
    fails: bool,
}

/// A record batch as sent by a producer.
#[derive(Clone, Debug)]
struct SentBatch {
    part: i32,
    /// Producer ID, or -1 for a non-idempotent producer.
    producer: i64,
    epoch: i16,
    sequence: i32,
    records: Vec<Record>,
}

impl SentBatch {
    fn home(&self) -> PartitionId {
        self.part as PartitionId % PARTITIONS
    }
}

const NEW: i64 = Admission::New as i64;
const REPEATED: i64 = Admission::Repeated as i64;
const OUT_OF_ORDER: i64 = Admission::OutOfOrder as i64;
const FENCED: i64 = Admission::Fenced as i64;

/// The batches that a partition has accepted in a producer's latest epoch.
#[derive(Clone, Default)]
struct ProducerState {
    epoch: i16,
    /// Base sequence, record count and base offset of each batch.
    batches: Vec<(i32, usize, i64)>,
}

#[derive(Clone, Default)]
struct Oracle {
    accepted: BTreeMap<(PartitionId, i32, i64), ProducerState>,
    ends: BTreeMap<i32, i64>,
    applied: BTreeMap<PartitionId, i64>,
}

impl Oracle {
    /// Applies one partition's part of a batch to the model and returns the expected result.
    fn feed(&mut self, partition: PartitionId, sent: &SentBatch) -> Vec<i64> {
        let count = sent.records.len();
        let known = self.accepted.get(&(partition, sent.part, sent.producer));
        if sent.producer >= 0
            && let Some(ProducerState { epoch, batches }) = known
        {
            if sent.epoch < *epoch {
                return vec![FENCED, -1, 0];
            }

            if sent.epoch == *epoch {
                let latest = &batches[batches.len().saturating_sub(DEDUP_WINDOW)..];
                let same =
                    latest.iter().find(|(first, records, _)| *first == sent.sequence && *records == count);
                if let Some((.., offset)) = same {
                    return vec![REPEATED, *offset, 0];
                }
            }

            let (first, records, _) = *batches.last().expect("a known producer has at least one batch");
            let next = if sent.epoch > *epoch { 0 } else { first + records as i32 };
            if sent.sequence != next {
                return vec![OUT_OF_ORDER, -1, 0];
            }
        }

        let mut offset = -1;
        if partition == sent.home() {
            let end = self.ends.entry(sent.part).or_default();
            offset = *end;
            *end += count as i64;
        }

        let done = sent.records.iter().filter(|record| record.partition == partition && !record.fails);
        *self.applied.entry(partition).or_default() += done.count() as i64;
        if sent.producer >= 0 {
            let accepted = self.accepted.entry((partition, sent.part, sent.producer)).or_default();
            if sent.epoch > accepted.epoch {
                *accepted = ProducerState { epoch: sent.epoch, batches: Vec::new() };
            }
            accepted.batches.push((sent.sequence, count, offset));
        }

        vec![NEW, offset, 0]
    }

    /// Applies a batch atomically: if any partition rejects its part, nothing changes.
    fn feed_all(&mut self, sent: &SentBatch) -> Vec<i64> {
        let mut after = self.clone();
        let results: Vec<Vec<i64>> = (0..PARTITIONS).map(|partition| after.feed(partition, sent)).collect();
        let was_returned = |rejection: &i64| results.iter().any(|result| result[0] == *rejection);
        if let Some(rejection) = [FENCED, OUT_OF_ORDER].into_iter().find(was_returned) {
            return vec![rejection, -1, 0];
        }

        *self = after;
        let admission = if was_returned(&REPEATED) { REPEATED } else { NEW };
        vec![admission, results[usize::from(sent.home())][1], 0]
    }
}

/// A generator of records with unique IDs.
struct RecordGenerator {
    ring: Ring,
    next: i64,
}

impl RecordGenerator {
    fn records(&mut self, random: &mut SmallRng) -> Vec<Record> {
        let mut next_record = |random: &mut SmallRng| {
            self.next += 1;
            let partition = self.ring.partition_of_int(self.next);
            Record { id: self.next, partition, fails: random.random_ratio(1, 10) }
        };
        (0..random.random_range(1..6)).map(|_| next_record(random)).collect()
    }
}

/// A batch for a procedure that a schema change has replaced must fail with a retriable error, because the
/// topic is about to switch to the new procedure.
#[test]
fn batch_for_replaced_procedure_is_not_dead_lettered() {
    let before = registry();
    let old_procedure = before.find("T.update").expect("default procedure exists");
    let mut catalog = (**before.catalog()).clone();
    ddl::change(&mut catalog, "ALTER TABLE t ADD COLUMN more BIGINT").expect("valid DDL");

    let mut harness = Harness::new(before.bind(Arc::new(catalog)));
    assert_ne!(
        harness.registry.find("T.update"),
        Some(old_procedure),
        "adding a column must replace the procedure"
    );

    let mut random = SmallRng::seed_from_u64(1);
    let mut ids = RecordGenerator { ring: Ring::new(PARTITIONS), next: 0 };
    let records = ids.records(&mut random);
    let sent = SentBatch { part: 0, producer: 5, epoch: 0, sequence: 0, records };

    for _ in 0..2 {
        let first = Target::Partition(0);
        let result =
            harness.try_call(old_procedure, first, PayloadKind::Ingest, Harness::encode_part(first, &sent));
        assert_eq!(result.expect_err("the batch must be rejected").kind, FailureKind::Unavailable);
    }

    assert_eq!(harness.feed(0, &sent), [NEW, 0, 0], "a rejected batch must not count as a duplicate");
}

/// Any subset of the shares commits before the retry assigns the records to other partitions.
#[test]
fn rerouted_retry_applies_exactly_the_missing_records() {
    let mut random = SmallRng::seed_from_u64(3);
    let mut harness = Harness::new(registry());
    let mut ids = RecordGenerator { ring: Ring::new(PARTITIONS), next: 0 };
    let mut expected = [0; PARTITIONS as usize];
    let mut sequence = 0;

    for step in 0..80 {
        let sent = SentBatch { part: 0, producer: 5, epoch: 0, sequence, records: ids.records(&mut random) };
        let committed = Vec::from_iter((0..PARTITIONS).filter(|partition| step & 1 << partition != 0));
        for &partition in &committed {
            harness.feed(partition, &sent);
        }

        let mut moved = sent.clone();
        for record in &mut moved.records {
            record.partition = random.random_range(0..PARTITIONS);
        }
        let mut retry = IngestWriter { bytes: Harness::encode_part(Target::All, &moved), records: 1 };
        retry.set_routing(1);

        let missing = sent.records.iter().filter(|record| !committed.contains(&record.partition));
        let mut dead_letters = missing.filter(|record| record.fails).count() as u32;
        for is_new in [committed.is_empty(), false] {
            let frame = harness.call("PutAnywhere", Target::All, PayloadKind::Ingest, retry.bytes.clone());
            let reply: Appended = decode_response(frame).expect("the server responds");
            assert_eq!(
                (reply.admission == Admission::New, reply.base_offset, reply.failed_records),
                (is_new, sequence.into(), std::mem::take(&mut dead_letters)),
                "step {step}"
            );
        }

        for record in sent.records.iter().filter(|record| !record.fails) {
            expected[usize::from(record.partition)] += 1;
        }
        assert_eq!([0, 1, 2].map(|partition| harness.applied(partition)), expected, "step {step}");
        sequence += sent.records.len() as i32;
    }

    let shares = harness.registry.catalog().find("TOLLGATE_PRODUCER_SHARES").expect("the table exists");
    assert!(
        harness.engine.partitions().all(|partition| partition.store().count(shares) <= DEDUP_WINDOW as u64)
    );
}

/// Release 0.1.0 does not store which records a share had.
#[test]
fn rerouted_retry_is_rejected_if_its_applied_records_are_unknown() {
    let records = vec![Record { id: 1, partition: Ring::new(PARTITIONS).partition_of_int(1), fails: false }];
    let first = records[0].partition;
    let sent = SentBatch { part: 0, producer: 5, epoch: 0, sequence: 0, records };
    let mut harness = Harness::new(registry());
    harness.feed(first, &sent);

    let shares = harness.registry.catalog().find("TOLLGATE_PRODUCER_SHARES").expect("the table exists");
    let key = [Value::BigInt(TOPIC), Value::Integer(0), Value::BigInt(5), Value::Integer(0)];
    let partition = harness.engine.partition_mut(first).expect("no job holds the partition");
    assert_eq!(dynamic::delete(partition.store_mut(), shares, &key), Ok(true));

    let mut retry = IngestWriter { bytes: Harness::encode_part(Target::All, &sent), records: 1 };
    retry.set_routing(1);
    let frame = harness.call("PutAnywhere", Target::All, PayloadKind::Ingest, retry.bytes);
    let reply: Appended = decode_response(frame).expect("the server responds");
    assert_eq!((reply.admission, harness.applied(first)), (Admission::Torn, 1));
}

/// Sends a random mix of new batches, duplicates, sequence gaps and epoch changes. Batches that are split
/// across partitions are interleaved with batches that are applied as a whole, as happens when a deployment
/// makes a policy multi-partition.
#[test]
fn batch_admission_matches_model() {
    for seed in 0..6 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut harness = Harness::new(registry());
        let mut oracle = Oracle::default();
        let mut ids = RecordGenerator { ring: Ring::new(PARTITIONS), next: 0 };
        let mut sent: Vec<SentBatch> = Vec::new();
        let mut results: BTreeMap<i64, usize> = BTreeMap::new();

        for step in 0..250 {
            let batch = match sent.len() {
                count if count > 0 && random.random_ratio(1, 3) => {
                    // Usually resend a recent batch.
                    let back = if random.random_ratio(1, 4) { count } else { count.min(12) };
                    sent[count - 1 - random.random_range(0..back)].clone()
                }
                _ => next_batch(&mut random, &mut ids, &sent),
            };

            // Only a run of whole batches lets the partitions delegate a producer to its home.
            let is_multi_partition = random.random_ratio(if seed % 2 == 0 { 2 } else { 5 }, 6);
            if is_multi_partition {
                // A retry for a single-partition procedure is not split either.
                let procedure = if step % 5 == 0 { "Put" } else { "PutAnywhere" };
                let result = harness.ingest(procedure, Target::All, &batch);
                let expected = oracle.feed_all(&batch);
                assert_eq!(result, expected, "seed {seed}, step {step}: {batch:?}");
                *results.entry(result[0]).or_default() += 1;
            }

            for partition in 0..PARTITIONS {
                // Occasionally skip a partition to simulate a lost or rejected part.
                if !is_multi_partition && random.random_ratio(7, 8) {
                    let result = harness.feed(partition, &batch);
                    let expected = oracle.feed(partition, &batch);
                    assert_eq!(
                        result, expected,
                        "seed {seed}, step {step}, partition {partition}: {batch:?}"
                    );
                    *results.entry(result[0]).or_default() += 1;
                }

                let done = oracle.applied.get(&partition).copied().unwrap_or_default();
                if batch.producer >= 0 {
                    assert_eq!(harness.applied(partition), done, "seed {seed}, step {step}: {batch:?}");
                }
            }

            sent.push(batch);
        }

        for result in [NEW, REPEATED, OUT_OF_ORDER, FENCED] {
            assert!(results.get(&result).is_some_and(|&count| count > 5), "seed {seed}: {results:?}");
        }
    }
}

/// Generates a producer's next batch, occasionally with a sequence gap or a different epoch.
fn next_batch(random: &mut SmallRng, ids: &mut RecordGenerator, sent: &[SentBatch]) -> SentBatch {
    let part = random.random_range(0..2);
    let producer = random.random_range(0..2);
    let records = ids.records(random);
    let same_producer = |batch: &&SentBatch| batch.part == part && batch.producer == producer;
    let Some(epoch) = sent.iter().filter(same_producer).map(|batch| batch.epoch).max() else {
        return SentBatch { part, producer, epoch: 0, sequence: 0, records };
    };

    let same_epoch = sent.iter().filter(same_producer).filter(|batch| batch.epoch == epoch);
    let next = same_epoch.map(|batch| batch.sequence + batch.records.len() as i32).max().unwrap_or_default();
    match random.random_range(0..20) {
        0 => SentBatch { part, producer, epoch: epoch + 1, sequence: 0, records },
        1 => SentBatch { part, producer, epoch: epoch + 1, sequence: 3, records },
        2 if epoch > 0 => SentBatch { part, producer, epoch: epoch - 1, sequence: next, records },
        3 => SentBatch { part, producer, epoch, sequence: next + 1, records },
        _ => SentBatch { part, producer, epoch, sequence: next, records },
    }
}

/// The producer keeps five batches in flight and retries, in order, those that any partition rejected. Every
/// record must be applied exactly once, with consecutive offsets.
#[test]
fn retried_batches_are_applied_exactly_once() {
    for seed in 0..6 {
        let mut random = SmallRng::seed_from_u64(100 + seed);
        let mut harness = Harness::new(registry());
        let mut ids = RecordGenerator { ring: Ring::new(PARTITIONS), next: 0 };
        let mut window: Vec<SentBatch> = Vec::new();
        let mut sequence: i32 = 0;
        let mut acknowledged = 0;
        let mut expected = [0; PARTITIONS as usize];
        let mut retries = 0;

        while acknowledged < 100 {
            while window.len() < DEDUP_WINDOW {
                let records = ids.records(&mut random);
                let batch = SentBatch { part: 1, producer: 9, epoch: 0, sequence, records };
                sequence += batch.records.len() as i32;
                window.push(batch);
            }

            let mut done = 0;
            for (index, batch) in window.iter().enumerate() {
                let mut accepted = true;
                for partition in 0..PARTITIONS {
                    // Never drop the first batch: an unknown producer may start at any sequence number.
                    if random.random_ratio(1, 4) && batch.sequence > 0 {
                        accepted = false;
                        continue;
                    }

                    let result = harness.feed(partition, batch);
                    assert!([NEW, REPEATED, OUT_OF_ORDER].contains(&result[0]), "{result:?}");

                    accepted &= result[0] != OUT_OF_ORDER;
                    if result[0] != OUT_OF_ORDER && partition == batch.home() {
                        assert_eq!(result[1], i64::from(batch.sequence), "wrong offset for {batch:?}");
                    }
                }

                // Acknowledgments are processed in order, so all batches after a rejected one are retried
                // too.
                if accepted && index == done {
                    done += 1;
                }
            }

            retries += window.len() - done;
            for batch in window.drain(..done) {
                acknowledged += 1;
                for record in batch.records.iter().filter(|record| !record.fails) {
                    expected[usize::from(record.partition)] += 1;
                }
            }

            // Unacknowledged batches may already be applied in some partitions.
            for partition in 0..PARTITIONS {
                let unacknowledged = window.iter().flat_map(|batch| &batch.records);
                let unacknowledged = unacknowledged
                    .filter(|record| record.partition == partition && !record.fails)
                    .count() as i64;
                let minimum = expected[usize::from(partition)];
                let actual = harness.applied(partition);
                assert!(
                    (minimum..=minimum + unacknowledged).contains(&actual),
                    "seed {seed}: {actual} records applied, expected {minimum} plus at most {unacknowledged}"
                );
            }
        }

        for batch in &window {
            for partition in 0..PARTITIONS {
                assert!(
                    [NEW, REPEATED].contains(&harness.feed(partition, batch)[0]),
                    "the final retry was rejected"
                );
            }

            for record in batch.records.iter().filter(|record| !record.fails) {
                expected[usize::from(record.partition)] += 1;
            }
        }

        let actual: Vec<i64> = (0..PARTITIONS).map(|partition| harness.applied(partition)).collect();
        assert_eq!(actual, expected, "seed {seed}");
        assert!(retries > 100, "seed {seed}: {retries}");
    }
}

#[test]
fn batch_beyond_the_log_budget_is_rolled_back_and_can_be_retried() {
    let mut harness = Harness::new(registry());
    let put = harness.registry.find("Put").expect("the procedure is registered");
    let target = Target::Partition(0);
    let ring = Ring::new(PARTITIONS);
    let id = (0..100).find(|&id| ring.partition_of_int(id) == 0).expect("an ID in partition 0");
    let records = vec![Record { id, partition: 0, fails: false }];
    let sent = SentBatch { part: 0, producer: 1, epoch: 0, sequence: 0, records };

    harness.log_budget = 1;
    let outcome = harness.try_call(put, target, PayloadKind::Ingest, Harness::encode_part(target, &sent));
    assert_eq!(outcome.unwrap_err().kind, FailureKind::NoSpace);
    assert_eq!(harness.applied(0), 0);

    harness.log_budget = u64::MAX;
    assert_eq!(harness.feed(0, &sent), [NEW, 0, 0]);
    assert_eq!(harness.applied(0), 1);
}
