//! Consumes a topic from the stored offsets, and applies its records in batches.
//!
//! A reader never recovers from an error. Its controller starts another in a new epoch, which fences this
//! one's batches and reads the offsets that did commit.

use crate::{
    Import, ImportError, Warning,
    merge::{Merge, Polled},
    order::Lateness,
    source,
    target::{HOME, Target},
};
use rdkafka::{
    Message,
    consumer::{Consumer as _, base_consumer::PartitionQueue},
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use tokio::runtime::Runtime;
use tollgate_engine::{
    call,
    ingest_batch::{IngestCall, IngestHeader, IngestWriter},
};
use tollgate_formats::topic_identity::{dead_letters_of, declared_id, number_of};
use tollgate_kafka_client::{Client as _, Consumer, Events, REQUEST_TIMEOUT, records};
use tollgate_node::{calls::system::SystemCalls, runtime::mailbox::RunOn};
use tollgate_procedures::{
    builtin::imports::{self, ImportAdvance, PartitionOffset, StoredImport},
    system_call::{Message as _, SystemCall},
};
use tollgate_rules::runtime::{backlog, lists::ListExpiries};
use tollgate_schema::timestamp;
use tollgate_services::records::{SourceRecord, UnknownSchema, VALUE_SCHEMA_HEADER, encode_header};
use tollgate_sys::clock;

/// The limits on a batch, which is one transaction and so delays other calls while it runs.
pub(crate) const BATCH_RECORDS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The number of batches that are submitted together, and so can share a log write.
const BATCHES_IN_FLIGHT_MAX: usize = 8;

/// The number of a record's headers that its dead letter retains.
const HEADERS_MAX: usize = 1_000;

/// The interval at which an idle reader updates its clock and skips transaction markers.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The distance from timestamp order above which an import of events warns.
const DISORDER_MS_MAX: i64 = imports::LATENESS_US_MAX / 1000;

/// A fetched record with its timestamp in milliseconds, which is never missing or in the future.
type Record<'q> = (BorrowedMessage<'q>, i64);

pub(crate) struct Reader {
    import: Arc<Import>,
    runtime: Runtime,
    target: Target,
    epoch: i64,
    /// The number of batches that have been submitted.
    batches: i64,
    batch_records_max: usize,
    /// The next offset of each partition, as of the last submitted batch.
    offsets: BTreeMap<i32, PartitionOffset>,
    /// For each partition and offset at which an open transaction hides further records, the time in
    /// milliseconds before which none of them had arrived.
    open_transactions: BTreeMap<(i32, i64), i64>,
    lateness: Lateness,
    /// The latest timestamp that has been applied.
    newest_ms: i64,
    /// The time from which the lists are known to have all their entries.
    lists_complete_us: i64,
}

impl Reader {
    /// Creates the reader for an epoch that has just begun.
    pub(crate) fn new(
        import: Arc<Import>,
        stored: StoredImport,
        batch_records_max: usize,
    ) -> Result<Reader, ImportError> {
        Ok(Reader {
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            target: Target::new(&import.config, import.router.registry())?,
            import,
            epoch: stored.epoch,
            batches: 0,
            open_transactions: BTreeMap::new(),
            lateness: Lateness::default(),
            newest_ms: 0,
            lists_complete_us: i64::MAX,
            batch_records_max,
            offsets: stored.offsets.into_iter().map(|offset| (offset.partition, offset)).collect(),
        })
    }

    /// Applies records until `should_stop` is set and the thread is unparked.
    pub(crate) fn run(mut self, should_stop: &AtomicBool) -> Result<(), ImportError> {
        let consumer = Arc::new(source::consumer(&self.import.connector, &self.import.config)?);
        let partitions = Vec::from_iter(self.offsets.keys().copied());
        let queues = self.assign(&consumer)?;
        let mut merge = Merge::new(queues.len());
        let mut idle_due = clock::now();
        let started_ms = clock::wall_us() / 1000;
        *self.import.progress.reader.lock() = Some(thread::current());

        while !should_stop.load(Relaxed) {
            // The controller reports connection errors.
            consumer.handle_events();

            let now_ms = clock::wall_us() / 1000;
            let poll = |index: usize| self.poll(&queues[index], partitions[index], now_ms);
            merge.fetch(now_ms, poll)?;

            let has_outage =
                self.import.progress.outage_since_us.lock().is_some() || merge.has_straggler(now_ms);
            let reached_ms = (!has_outage).then(|| merge.clock_ms(now_ms));
            let peers_ms = self.import.peers.limit_ms(now_ms, now_ms - started_ms, reached_ms);
            let limit_ms = peers_ms.min(self.timer_limit_ms(&merge, now_ms));
            let batches = self.collect(&mut merge, (now_ms, limit_ms), poll)?;
            self.apply(&batches)?;
            self.check_order(&batches);
            if let Some((_, timestamp_ms)) = batches.last().and_then(|batch| batch.last()) {
                self.lateness.observe_record(*timestamp_ms, now_ms);
            }

            if clock::now() >= idle_due {
                let finished = partitions.iter().enumerate().filter(|(index, _)| merge.is_at_end(*index));
                let finished = Vec::from_iter(finished.map(|(_, partition)| *partition));
                self.skip_markers(&consumer, &finished)?;
                self.find_open_transactions(&consumer, &finished, now_ms);

                let expirable_us = self.clock_ms(&merge, now_ms) * 1000 - imports::LATENESS_US_MAX;
                self.lists_complete_us = self.lists_complete_us.max(expirable_us);
                idle_due = clock::now() + IDLE_INTERVAL;
            }

            let clock_ms = self.clock_ms(&merge, now_ms);
            self.lateness.observe_clock(clock_ms);

            // A peer that this clock lets continue must already know whether it is now the slowest.
            self.timer_limit_ms(&merge, now_ms);
            self.publish_clock(clock_ms, now_ms);
            if batches.is_empty() {
                thread::park_timeout(IDLE_INTERVAL);
            }
        }

        Ok(())
    }

    /// Warns if the decisions on `batches` may miss list entries that are already deleted. Expiry waits for a
    /// running import, but cannot foresee a new one, a seek or a very late record.
    fn check_expired_entries(&mut self, batches: &[Vec<Record<'_>>]) -> Result<(), ImportError> {
        let timestamps_us = batches.iter().flatten().map(|(_, timestamp_ms)| timestamp_ms * 1000);
        let Some(oldest_us) = timestamps_us.min() else { return Ok(()) };

        let import = &self.import;
        let targets = import.clocks.targets(&import.config.name, &self.target.registry);
        let is_replay = targets.iter().any(|policy| backlog::follows_event_time(policy));
        let since_us = if is_replay { 0 } else { oldest_us };
        if since_us >= self.lists_complete_us || import.warnings.lock().contains_key(&Warning::ExpiredEntries)
        {
            return Ok(());
        }

        let policies = targets.iter().flat_map(|policy| policy.with_follow_ups());
        let uses = policies.flat_map(|policy| &policy.sources.lists);
        let lists = Vec::from_iter(BTreeSet::from_iter(uses.map(|list| list.name.clone())));
        if lists.is_empty() {
            return Ok(());
        }

        let names = lists.join(", ");
        let message = match self.runtime.block_on(import.call(ListExpiries { lists, since_us })) {
            Ok(None) => {
                self.lists_complete_us = since_us;
                return Ok(());
            }
            Ok(Some(complete_us)) => format!(
                "events before {} may miss list entries that had already expired ({names}); review their \
                 decisions, or seek to that time",
                timestamp::iso(complete_us)
            ),
            // The check for old events reads the archive. An unreadable file there must not stop decisions.
            Err(error) if since_us < clock::wall_us() - backlog::BACKLOG_AGE_US => format!(
                "old events may miss list entries that had already expired ({names}); the check for such \
                 entries failed: {error}"
            ),
            Err(error) => return Err(error.into()),
        };

        import.warn(Warning::ExpiredEntries, message);
        Ok(())
    }

    /// Warns about events that reached the topic after much later ones had been decided.
    fn check_order(&mut self, batches: &[Vec<Record<'_>>]) {
        let mut disorder_ms = 0;
        for (_, timestamp_ms) in batches.iter().flatten() {
            self.newest_ms = self.newest_ms.max(*timestamp_ms);
            disorder_ms = disorder_ms.max(self.newest_ms - timestamp_ms);
        }

        if disorder_ms > DISORDER_MS_MAX && self.import.config.target().takes_events() {
            self.import.warn(Warning::Disorder, format!(
                "a record arrived {} minutes out of timestamp order, so later events were decided without it; \
                 if you are copying past events, sort them, and pause the import until the copy is complete",
                disorder_ms / 60_000
            ));
        }
    }

    /// Returns the time before which all records have been applied.
    fn clock_ms<R>(&self, merge: &Merge<R>, now_ms: i64) -> i64 {
        merge.clock_ms(now_ms).min(self.hidden_since_ms().unwrap_or(i64::MAX))
    }

    /// Returns the time from which a partition may have records although it seems to be at its end.
    fn hidden_since_ms(&self) -> Option<i64> {
        let outage_ms = self.import.progress.outage_since_us.lock().map(|since_us| since_us / 1000);
        self.open_transactions.values().copied().chain(outage_ms).min()
    }

    /// Lets the timers fire that this import has reached, and returns the latest timestamp that they allow.
    fn timer_limit_ms<R>(&self, merge: &Merge<R>, now_ms: i64) -> i64 {
        let registry = self.import.router.registry();
        let follow_ups = registry.policies().iter().flat_map(|policy| &policy.follow_ups);
        let delays_us = follow_ups.map(|rules| rules.delay_us);

        let mut clock_ms = self.clock_ms(merge, now_ms);
        if clock_ms == now_ms {
            clock_ms -= self.lateness.expected_ms(now_ms, delays_us.max().unwrap_or(0) / 1000);
        }
        let limit_us = self.import.clocks.advance(&self.import.config.name, clock_ms * 1000, &registry);

        // A partition that holds back the clock, and so the timers, must not also stop the other partitions.
        let is_held_back = self.hidden_since_ms().is_some() || merge.has_straggler(now_ms);
        if is_held_back { i64::MAX } else { limit_us / 1000 }
    }

    fn publish_clock(&self, clock_ms: i64, now_ms: i64) {
        let previous_us = self.import.progress.clock_us.swap(clock_ms * 1000, Relaxed);

        // The clock of an idle import always moves, so two of them would wake each other forever.
        if previous_us != clock_ms * 1000 && clock_ms < now_ms {
            self.import.peers.wake();
        }
    }

    /// Starts fetching, and returns a queue for each partition that unparks this thread when it fills.
    fn assign(&self, consumer: &Arc<Consumer>) -> Result<Vec<PartitionQueue<Events>>, ImportError> {
        let failed = ImportError::kafka("assign the partitions");
        let topic = &self.import.config.topic;
        let mut queues = Vec::new();

        // The queues are split off first, so that no record can arrive in the common one.
        for &partition in self.offsets.keys() {
            let queue = consumer.split_partition_queue(topic, partition);
            let mut queue = queue.ok_or(ImportError::UnknownPartition(partition))?;
            let reader = thread::current();
            queue.set_nonempty_callback(move || reader.unpark());
            queues.push(queue);
        }

        let assignment = source::to_list(topic, self.offsets.values()).map_err(&failed)?;
        consumer.assign(&assignment).map_err(&failed)?;

        // Only a seek reliably makes librdkafka check the leader epochs. It discards what was fetched before.
        if assignment.count() > 0 {
            let sought = consumer.seek_partitions(assignment, REQUEST_TIMEOUT).map_err(&failed)?;
            source::from_list(&sought).map_err(failed)?;
        }

        Ok(queues)
    }

    fn poll<'q>(
        &self,
        queue: &'q PartitionQueue<Events>,
        partition: i32,
        now_ms: i64,
    ) -> Result<Polled<BorrowedMessage<'q>>, ImportError> {
        match queue.poll(Duration::ZERO) {
            None => Ok(Polled::Pending),
            Some(Ok(record)) => {
                let timestamp_ms = record.timestamp().to_millis().filter(|ms| *ms > 0).unwrap_or(now_ms);
                Ok(Polled::Record { record, timestamp_ms })
            }
            Some(Err(KafkaError::PartitionEOF(_))) => Ok(Polled::End),
            Some(Err(error)) => Err(match error.rdkafka_error_code() {
                Some(Code::AutoOffsetReset | Code::OffsetOutOfRange | Code::LogTruncation) => {
                    ImportError::OffsetLost { partition, offset: self.offsets[&partition].next_offset }
                }
                // librdkafka would continue after a batch that it cannot read, and so skip it.
                _ => ImportError::kafka("fetch records")(error),
            }),
        }
    }

    /// Divides the available records into batches.
    fn collect<'q>(
        &self,
        merge: &mut Merge<BorrowedMessage<'q>>,
        (now_ms, limit_ms): (i64, i64),
        poll: impl FnMut(usize) -> Result<Polled<BorrowedMessage<'q>>, ImportError>,
    ) -> Result<Vec<Vec<Record<'q>>>, ImportError> {
        let mut batches = Vec::new();
        let mut batch = Vec::new();
        let mut bytes = 0;

        // A batch is one transaction, for which other calls have to wait.
        let affordable = self.import.router.admission.calls_per_transaction(self.target.procedure);
        let records_max = self.batch_records_max.min(affordable);

        merge.drain((now_ms, limit_ms), poll, |message, timestamp_ms| {
            bytes += message.key_len() + message.payload_len();
            batch.push((message, timestamp_ms));
            if batch.len() >= records_max || bytes >= BATCH_BYTES_MAX {
                batches.push(std::mem::take(&mut batch));
                bytes = 0;
            }
            batches.len() < BATCHES_IN_FLIGHT_MAX
        })?;

        batches.extend((!batch.is_empty()).then_some(batch));
        Ok(batches)
    }

    /// Submits batches in order, and waits until they have committed.
    fn apply(&mut self, batches: &[Vec<Record<'_>>]) -> Result<(), ImportError> {
        if batches.is_empty() {
            return Ok(());
        }

        let import = self.import.clone();
        let registry = import.router.registry();
        if !Arc::ptr_eq(&registry, &self.target.registry) {
            self.target = Target::new(&import.config, registry)?;
            // The new rules may read other lists.
            self.lists_complete_us = i64::MAX;
        }
        self.check_expired_entries(batches)?;

        import.clocks.record_progress(&import.config.name, clock::wall_us());
        let mut calls = SystemCalls::new(&import.router);
        let mut handles = Vec::new();
        for batch in batches {
            let last = BTreeMap::from_iter(batch.iter().map(|(message, _)| (message.partition(), message)));
            let advance = self.advance(last.into_values().map(offset_after).collect());
            let encoded = self.encode(&advance, batch)?;
            handles.push(calls.add_ingest_batch(self.target.procedure, call::Target::All, &encoded)?);
        }

        let mut results =
            self.runtime.block_on(async { calls.submit(RunOn::Executor).await?.results().await })?;
        for (handle, batch) in handles.into_iter().zip(batches) {
            let applied = results.take(handle)?;
            import.records.fetch_add(batch.len() as u64, Relaxed);
            import.dead_letters.fetch_add(applied.failed_records.into(), Relaxed);
        }

        if let Some(reason) = self.target.misplacement.take() {
            import.warn(Warning::MisplacedRecord, format!("a record became a dead letter: {reason}"));
        }

        // The size was reduced only to get past a batch that failed as a whole.
        self.batch_records_max = BATCH_RECORDS_MAX.min(2 * self.batch_records_max);
        Ok(())
    }

    /// Returns the call that begins the next batch, after which the partitions are at `offsets`.
    fn advance(&mut self, offsets: Vec<PartitionOffset>) -> ImportAdvance {
        let batch = self.batches;
        self.batches += 1;
        self.offsets.extend(offsets.iter().map(|offset| (offset.partition, offset.clone())));

        ImportAdvance { name: self.import.config.name.clone(), epoch: self.epoch, batch, offsets }
    }

    /// Converts records to an ingest batch, fetching their schemas as needed.
    fn encode(
        &mut self,
        advance: &ImportAdvance,
        records: &[Record<'_>],
    ) -> Result<IngestWriter, ImportError> {
        let headers = Vec::from_iter(records.iter().map(|(message, _)| encode_headers(message)));
        let records = records.iter().zip(&headers).map(|((message, timestamp_ms), headers)| SourceRecord {
            part: message.partition(),
            offset: message.offset(),
            timestamp_ms: *timestamp_ms,
            key: message.key(),
            value: message.payload(),
            headers,
            schema_header: VALUE_SCHEMA_HEADER,
        });
        let records = Vec::from_iter(records);

        self.target.evict_schemas();
        let mut absent_schemas = BTreeSet::new();
        loop {
            let mut batch = self.begin_batch(advance);
            let Err(UnknownSchema(id)) =
                self.target.convert(&self.import.router, &records, &absent_schemas, &mut batch)?
            else {
                return Ok(batch);
            };

            if !self.runtime.block_on(self.target.fetch_schema(&self.import.schemas, id))? {
                absent_schemas.insert(id);
            }
        }
    }

    fn begin_batch(&self, advance: &ImportAdvance) -> IngestWriter {
        let Import { config, router, .. } = &*self.import;
        let dead_letters = number_of(&declared_id(&dead_letters_of(&config.name)));
        let mut batch = IngestWriter::new(&IngestHeader {
            routing: 0,
            // The batches of one topic partition run in order, so all of the import's batches share one.
            topic: dead_letters,
            part: 0,
            producer: -1,
            epoch: -1,
            sequence: -1,
            count: 0,
            home: HOME,
            dead_letters: Some(dead_letters),
            redacts_records: router.token_key().is_some(),
            is_import: true,
            topic_name: &config.topic,
        });

        let mut parameters = Vec::new();
        advance.write(&mut parameters);
        let call = IngestCall::Other(router.system_procedure(ImportAdvance::NAME), &parameters);
        let empty = SourceRecord {
            part: 0,
            offset: 0,
            timestamp_ms: 0,
            key: None,
            value: None,
            headers: &[],
            schema_header: VALUE_SCHEMA_HEADER,
        };
        batch.push(&empty.to_ingest(imports::PARTITION, call));
        batch
    }

    /// Notes which of the `finished` partitions end only because a producer has yet to commit or abort. The
    /// clock must not pass the records behind its transaction.
    fn find_open_transactions(&mut self, consumer: &Consumer, finished: &[i32], now_ms: i64) {
        let previous_check_ms = now_ms - 2 * IDLE_INTERVAL.as_millis() as i64;
        let open = finished.iter().filter_map(|&partition| {
            let offset = self.offsets[&partition].next_offset;
            let end = records::high_watermark(consumer, &self.import.config.topic, partition)?;
            let since_ms = self.open_transactions.get(&(partition, offset)).copied();
            (end > offset).then_some(((partition, offset), since_ms.unwrap_or(previous_check_ms)))
        });
        self.open_transactions = open.collect();
    }

    /// Moves the `finished` partitions past their trailing transaction markers and aborted records. Their lag
    /// would otherwise never reach zero, and retention could delete the stored offset.
    fn skip_markers(&mut self, consumer: &Consumer, finished: &[i32]) -> Result<(), ImportError> {
        let positions = consumer.position().and_then(|positions| source::from_list(&positions));
        let mut moved = positions.map_err(ImportError::kafka("read the position"))?;
        moved.retain(|PartitionOffset { partition, next_offset, .. }| {
            finished.contains(partition) && *next_offset > self.offsets[partition].next_offset
        });

        if !moved.is_empty() {
            let advance = self.advance(moved);
            self.runtime.block_on(self.import.call(advance))?;
        }

        Ok(())
    }
}

fn offset_after(message: &BorrowedMessage<'_>) -> PartitionOffset {
    PartitionOffset {
        partition: message.partition(),
        next_offset: message.offset() + 1,
        leader_epoch: records::leader_epoch(message),
        starts_at_us: None,
    }
}

fn encode_headers(message: &BorrowedMessage<'_>) -> Vec<u8> {
    let mut encoded = Vec::new();
    let mut remaining = HEADERS_MAX;
    records::visit_headers(message, |name, value| {
        if remaining > 0 {
            encode_header(&mut encoded, name.as_bytes(), value);
            remaining -= 1;
        }
    });
    encoded
}
