//! Runs an ingest batch: each of its records is a call that stands or falls by itself, yet all of them become
//! durable together, with what is known of the producer, so that a batch that comes again is not done again.

use super::{CallOutcome, Partition, begins_again, fail};
use crate::{
    call::{Batch, Call},
    failure::Failure,
    ingest_batch::{IngestCall, IngestHeader, IngestReader, IngestRecord},
    prefetch::{Prefetcher, UpcomingCall},
    running::CallTracker,
};
use tollgate_procedures::{
    Abort, Results, Tx,
    builtin::{
        FIRST_TABLES,
        logs::{self, Appended},
        producers::{self, Admission, NO_OFFSET, ProducerBatch},
    },
};
use tollgate_protocol::kafka::records::{BatchWriter, Compression, NewRecord};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_schema::{catalog::Catalog, codec::response};
use tollgate_storage::{Savepoint, WriteError};

/// A batch of dead letters is closed behind the one that reaches this: it stays below what a batch may be,
/// since no record is longer than the difference.
const DEAD_BATCH_BYTES: usize = 32 << 10;
/// Of a reason, in bytes.
const REASON_BYTES_MAX: usize = 2 << 10;

/// A record that is not carried out, and why.
pub(crate) struct DeadLetter<'a> {
    pub(crate) record: IngestRecord<'a>,
    pub(crate) reason: String,
}

impl<'a> DeadLetter<'a> {
    /// Of a record whose call was given up, and what became of that call.
    pub(crate) fn of(
        mut record: IngestRecord<'a>,
        abort: Abort,
        registered: &RegisteredProcedure,
        catalog: &Catalog,
    ) -> (Self, CallOutcome) {
        // A number that must not be stored may be anywhere in the record.
        if matches!(abort, Abort::Write(WriteError::NoToken { .. })) {
            (record.key, record.value, record.headers) = (None, None, &[]);
        }
        let failure = Failure::of(abort, catalog);
        // Whoever produces a policy's events knows their members, and nothing of VoltDB or of parameters.
        let door = registered.policy.as_ref().and_then(|policy| policy.trigger.kafka.as_ref());
        let reason = door.map_or_else(
            || failure.voltdb_text(),
            |door| match failure.parameter.as_ref().and_then(|wrong| door.inputs.get(wrong.position)) {
                Some(input) => format!("{}: {}", input.member(), failure.text),
                None => failure.to_string(),
            },
        );
        (DeadLetter { record, reason }, CallOutcome::of(&failure))
    }
}

/// Appends the response frame to an ingest batch.
pub(crate) fn write_reply(out: &mut Vec<u8>, call: &Call, (admission, base_offset): (Admission, i64)) {
    let start = response::begin_success(out);
    let mut results = Results::new(out);
    results.message(&Appended { admission, base_offset, first_offset: 0 });
    let tables = results.tables();
    response::end_success(out, start, call.handle, tables);
}

/// `None`: the producer numbers nothing.
fn claim_of(head: &IngestHeader<'_>) -> Option<ProducerBatch> {
    let IngestHeader { topic, part, producer, epoch, sequence, count, .. } = *head;
    (producer >= 0).then_some(ProducerBatch { topic, part, producer, epoch, sequence, count })
}

/// Who sees the records of an ingest batch run.
pub(crate) struct Observer<'a> {
    pub running: &'a CallTracker,
    /// Told what became of each. An ingest batch that begins again tells it again.
    pub count: &'a mut dyn FnMut(CallOutcome),
}

impl Partition {
    /// Runs an ingest batch and keeps its reply with the open block.
    pub(crate) fn run_ingest_batch(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
        observer: &mut Observer<'_>,
    ) -> CallOutcome {
        let (head, records) = IngestReader::new(batch.parameters(call));
        let mark = self.store.mark();
        let outcome = match self.admit(&head, now_us) {
            (Admission::New, _) if batch.shortage.is_some() => Err(WriteError::NoSpace.into()),
            (Admission::New, _) => self.carry_out(registered, &head, records, now_us, observer),
            known => Ok(known),
        };
        match outcome {
            Ok(answer) => {
                write_reply(&mut self.open.replies.bytes, call, answer);
                self.open.replies.close_frame(&batch.sink, batch.received_us);
                self.wrote_since(mark);
                CallOutcome::Committed(Default::default())
            }
            Err(abort) => {
                let catalog = self.store.catalog().clone();
                self.store.rollback_to(mark);
                if begins_again(&abort, observer.running) {
                    return CallOutcome::Interrupted;
                }
                let failure = Failure::of(abort, &catalog);
                fail(&mut self.open.replies, batch, call, failure)
            }
        }
    }

    fn wrote_since(&mut self, mark: Savepoint) {
        if self.store.mark() != mark {
            self.joined();
        }
    }

    fn carry_out<'a>(
        &mut self,
        registered: &RegisteredProcedure,
        head: &IngestHeader<'a>,
        records: IngestReader<'a>,
        now_us: i64,
        observer: &mut Observer<'_>,
    ) -> Result<(Admission, i64), Abort> {
        let dead = self.run_records(registered, records, now_us, observer)?;
        Ok((Admission::New, self.close_share(head, &dead, now_us)?))
    }

    /// What is to be done with this partition's share of a batch; one that came before has its offset.
    pub(crate) fn admit(&mut self, head: &IngestHeader<'_>, now_us: i64) -> (Admission, i64) {
        let own_us = self.next_timestamp_us(now_us);
        let tx = Tx::new(&mut self.store, &FIRST_TABLES, own_us, 0);
        claim_of(head).map_or((Admission::New, NO_OFFSET), |claim| producers::admit(&tx, &claim))
    }

    /// Notes that this partition's share of a batch is carried out, but for those dead letters. Answers the
    /// batch's offset if this is its home.
    pub(crate) fn close_share(
        &mut self,
        head: &IngestHeader<'_>,
        dead: &[DeadLetter<'_>],
        now_us: i64,
    ) -> Result<i64, Abort> {
        let (own_us, log) = (self.next_timestamp_us(now_us), (head.topic, head.part));
        let mut tx = Tx::new(&mut self.store, &FIRST_TABLES, own_us, 0);
        let mut base_offset = NO_OFFSET;
        if head.home == self.id {
            base_offset = logs::advance(&mut tx, log, head.count, 0)?;
            logs::keep_none(&mut tx, log)?;
        }
        if let Some(claim) = claim_of(head) {
            producers::keep(&mut tx, &claim, base_offset)?;
        }
        if let Some(dead_letters) = head.dead_letters {
            bury(&mut tx, head, (dead_letters, i32::from(self.id)), dead)?;
        }
        Ok(base_offset)
    }

    fn run_records<'a>(
        &mut self,
        registered: &RegisteredProcedure,
        records: IngestReader<'a>,
        now_us: i64,
        observer: &mut Observer<'_>,
    ) -> Result<Vec<DeadLetter<'a>>, Abort> {
        let mut dead = Vec::new();
        let id = self.id;
        let turns = records.clone().map(|record| match record.call {
            IngestCall::Parameters(parameters) => UpcomingCall::in_partition(registered, id, parameters),
            IngestCall::Unreadable(_) => UpcomingCall::in_partition(registered, id, &[]),
        });
        let mut prefetcher = Prefetcher::new(turns);
        for record in records {
            prefetcher.advance(&self.store);
            let parameters = match record.call {
                IngestCall::Parameters(parameters) => parameters,
                IngestCall::Unreadable(reason) => {
                    dead.push(DeadLetter { record, reason: reason.to_string() });
                    continue;
                }
            };
            let timestamp_us = self.next_timestamp_us(now_us);
            let (mark, replies_end) = (self.store.mark(), self.open.replies.bytes.len());
            let outcome = self.execute(registered, parameters, timestamp_us, observer.running);
            // A producer is not told the results of its records.
            self.open.replies.bytes.truncate(replies_end);
            match outcome {
                Ok((_, decision)) => (observer.count)(CallOutcome::Committed(decision)),
                // All of them begin again.
                Err(abort) if begins_again(&abort, observer.running) => return Err(abort),
                Err(abort) => {
                    let (letter, outcome) = DeadLetter::of(record, abort, registered, self.store.catalog());
                    self.store.rollback_to(mark);
                    (observer.count)(outcome);
                    dead.push(letter);
                }
            }
        }
        Ok(dead)
    }
}

/// Writes dead letters to the log that takes them: each record with its key, value and headers, and behind
/// those the headers `tollgate.error`, `tollgate.topic`, `tollgate.partition` and `tollgate.record` (its
/// place in its batch).
fn bury(
    tx: &mut Tx<'_>,
    head: &IngestHeader<'_>,
    log: (i64, i32),
    dead: &[DeadLetter<'_>],
) -> Result<(), Abort> {
    let mut writer = BatchWriter::new();
    let mut max_time_ms = i64::MIN;
    for (number, DeadLetter { record, reason }) in dead.iter().enumerate() {
        let (part, delta) = (head.part.to_string(), record.offset_delta.to_string());
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        let mut headers: Vec<(&str, Option<&[u8]>)> = IngestReader::headers(record.headers).collect();
        headers.push(("tollgate.error", Some(reason.as_bytes())));
        headers.push(("tollgate.topic", Some(head.topic_name.as_bytes())));
        headers.push(("tollgate.partition", Some(part.as_bytes())));
        headers.push(("tollgate.record", Some(delta.as_bytes())));
        let IngestRecord { timestamp_ms, key, value, .. } = *record;
        // A timestamp in the future would block retention for all later dead letters.
        let timestamp_ms = timestamp_ms.min(tx.now_us() / 1000);
        writer.push(&NewRecord { timestamp_ms, key, value, headers: &headers });
        max_time_ms = max_time_ms.max(timestamp_ms);
        if writer.bytes() >= DEAD_BATCH_BYTES || number + 1 == dead.len() {
            let full = std::mem::take(&mut writer);
            let count = full.count();
            let batch = full.finish(Compression::None, None);
            let batch = batch.map_err(|error| Abort::Internal(error.to_string()))?;
            logs::append(tx, log, count, max_time_ms.saturating_mul(1000), &batch)?;
            max_time_ms = i64::MIN;
        }
    }
    Ok(())
}
