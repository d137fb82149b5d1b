//! A partition's bookkeeping for ingest batches: producer sequences, topic offsets and dead letters.

use super::{CallOutcome, Partition};
use crate::{
    call::Call,
    failure::Failure,
    ingest_batch::{self, IngestHeader, IngestReader, IngestRecord},
    shares,
};
use std::borrow::Cow;
use tollgate_procedures::{
    Abort, Results, Tx,
    builtin::{
        FIRST_TABLES,
        logs::{self, Appended},
        producers::{self, Admission, EMPTY_SHARE, NO_OFFSET},
    },
};
use tollgate_protocol::kafka::records::{BatchWriter, Compression, NewRecord};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_schema::{catalog::Catalog, codec::response, redact};

/// The size at which a dead-letter batch is closed. The last record may overshoot it, but the limits below
/// keep the batch within the maximum batch size.
const DEAD_LETTER_BATCH_BYTES: usize = 32 << 10;
/// Maximum size of the key, value and headers that a dead letter retains.
const CONTENT_BYTES_MAX: usize = 1_000_000;
/// Maximum length of a dead letter's error message.
const REASON_BYTES_MAX: usize = 2 << 10;

/// A record that could not be processed, with the reason.
pub(crate) struct DeadLetter<'a> {
    pub(crate) record: IngestRecord<'a>,
    pub(crate) reason: String,
}

impl<'a> DeadLetter<'a> {
    /// Creates the dead letter for a record whose call failed. Also returns the call's outcome.
    pub(crate) fn from_abort(
        record: IngestRecord<'a>,
        abort: Abort,
        registered: &RegisteredProcedure,
        catalog: &Catalog,
    ) -> (Self, CallOutcome) {
        let failure = Failure::from_abort(abort, catalog);
        // For a policy, name the event field. Its producers are not aware of procedure parameters.
        let kafka = registered
            .policy
            .as_ref()
            .and_then(|policy| Some((&policy.event, policy.trigger.kafka.as_ref()?)));
        let reason = match (kafka, &failure.parameter) {
            (Some((event, kafka)), Some(invalid)) => {
                format!("{}: {}", event.path_of(&kafka.inputs, &invalid.name), failure.text)
            }
            _ => failure.to_string(),
        };

        (DeadLetter { record, reason }, CallOutcome::from_failure(&failure))
    }
}

/// Appends the response frame for an ingest batch to `out`.
pub(crate) fn write_reply(
    out: &mut Vec<u8>,
    call: &Call,
    (admission, base_offset): (Admission, i64),
    failed_records: u32,
) {
    let start = response::begin_success(out);
    let mut results = Results::new(out);
    let base_offset = if base_offset == EMPTY_SHARE { NO_OFFSET } else { base_offset };
    results.message(&Appended { admission, base_offset, first_offset: 0, failed_records });
    let tables = results.tables();
    response::end_success(out, start, call.handle, tables);
}

impl Partition {
    /// Returns a transaction on the system tables.
    pub(crate) fn system_tx(&mut self, now_us: i64) -> Tx<'_> {
        let timestamp_us = self.next_timestamp_us(now_us);
        Tx::new(&mut self.store, &FIRST_TABLES, timestamp_us, 0)
    }

    /// Checks the producer's epoch and sequence for this partition's share of a batch. For a duplicate, also
    /// returns the original base offset.
    pub(crate) fn admit(&mut self, header: &IngestHeader<'_>, now_us: i64) -> (Admission, i64) {
        let tx = self.system_tx(now_us);
        header.producer_batch().map_or((Admission::New, NO_OFFSET), |batch| producers::admit(&tx, &batch))
    }

    /// Records this partition's share of a batch as processed. `split` has its records if the share commits
    /// by itself. Returns the base offset, which is negative except in the batch's home partition.
    pub(crate) fn finish_share(
        &mut self,
        header: &IngestHeader<'_>,
        split: Option<IngestReader<'_>>,
        is_delegated: bool,
        now_us: i64,
    ) -> Result<i64, Abort> {
        let id = self.id;
        let log = (header.topic, header.part);
        let mut tx = self.system_tx(now_us);
        let mut base_offset = NO_OFFSET;

        // The records ran as calls and are not stored, but the producer still expects offsets for them.
        if header.home == id && !header.is_import {
            base_offset = logs::advance(&mut tx, log, header.count, 0)?;
            logs::discard_records(&mut tx, log)?;
        }

        let Some(batch) = header.producer_batch().filter(|_| header.home == id || !is_delegated) else {
            return Ok(base_offset);
        };

        // Most shares of a small batch are empty, and a row for each would double their cost.
        if header.home != id && split.as_ref().is_some_and(IngestReader::is_empty) {
            base_offset = EMPTY_SHARE;
        }

        let at_us = tx.now_us();
        if let Some(displaced) = producers::record(&mut tx, &batch, base_offset)? {
            shares::forget(&mut self.store, &batch, displaced)?;
        }
        if let Some(records) = split.filter(|_| base_offset != EMPTY_SHARE) {
            // A record with several events has a call for each, all of which are in this share.
            let mut offsets = Vec::from_iter(records.map(|record| record.offset));
            offsets.dedup();
            shares::record(&mut self.store, &batch, &offsets, at_us)?;
        }

        Ok(base_offset)
    }

    /// Stores the dead letters of the records that this partition owns, unless their topic discards them.
    pub(crate) fn store_dead_letters(
        &mut self,
        header: &IngestHeader<'_>,
        letters: &[DeadLetter<'_>],
        now_us: i64,
    ) -> Result<(), Abort> {
        let Some(topic) = header.dead_letters.filter(|_| !letters.is_empty()) else { return Ok(()) };
        let log = (topic, i32::from(self.id));
        write_dead_letters(&mut self.system_tx(now_us), header, log, letters)
    }
}

/// Appends records to the dead-letter topic. Each keeps its key, value and headers, and gains the headers
/// `tollgate.error`, `tollgate.topic`, `tollgate.partition` and `tollgate.record` (its offset within the
/// batch) or, if it is imported, `tollgate.offset`. A record in which a card number has been redacted also
/// gains `tollgate.redacted`.
fn write_dead_letters(
    tx: &mut Tx<'_>,
    header: &IngestHeader<'_>,
    log: (i64, i32),
    letters: &[DeadLetter<'_>],
) -> Result<(), Abort> {
    // Retention would delete a dead letter at once if it kept the timestamp of an old record, and would stop
    // at one with a timestamp in the future.
    let timestamp_ms = tx.now_us() / 1000;

    let mut writer = BatchWriter::new();
    for (number, DeadLetter { record, reason }) in letters.iter().enumerate() {
        let part = record.part.to_string();
        let offset = record.offset.to_string();
        let reason = redact::record(reason.as_bytes());
        let reason = String::from_utf8_lossy(&reason);
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];

        // A dead letter that cannot be stored would fail its batch at every retry.
        let parts = [record.key, record.value, Some(record.headers)];
        let is_too_large = parts.iter().flatten().map(|part| part.len()).sum::<usize>() > CONTENT_BYTES_MAX;

        // Redaction keeps all lengths, so the encoded headers stay valid.
        let parts = parts.map(|part| part.filter(|_| !is_too_large)).map(|part| {
            part.map(|bytes| if header.redacts_records { redact::record(bytes) } else { bytes.into() })
        });
        let [key, value, encoded_headers] = parts.each_ref().map(Option::as_deref);

        let mut headers = Vec::from_iter(ingest_batch::headers(encoded_headers.unwrap_or_default()));
        if parts.iter().flatten().any(|part| matches!(part, Cow::Owned(_))) {
            headers.push(("tollgate.redacted", Some(b"true")));
        }
        if is_too_large {
            headers.push(("tollgate.truncated", Some(b"true")));
        }
        headers.push(("tollgate.error", Some(reason.as_bytes())));
        headers.push(("tollgate.topic", Some(header.topic_name.as_bytes())));
        headers.push(("tollgate.partition", Some(part.as_bytes())));
        let offset_header = if header.is_import { "tollgate.offset" } else { "tollgate.record" };
        headers.push((offset_header, Some(offset.as_bytes())));

        writer.push(&NewRecord { timestamp_ms, key, value, headers: &headers });

        if writer.bytes() >= DEAD_LETTER_BATCH_BYTES || number + 1 == letters.len() {
            let full = std::mem::take(&mut writer);
            let count = full.count();
            let batch =
                full.finish(Compression::None, None).map_err(|error| Abort::Internal(error.to_string()))?;
            logs::append(tx, log, count, timestamp_ms * 1000, &batch)?;
        }
    }

    Ok(())
}
