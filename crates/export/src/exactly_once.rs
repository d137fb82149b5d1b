//! Exactly-once export to Kafka, with one thread and one transactional producer per stream partition. The
//! checkpoint is written to the target cluster in the same transaction as the rows.
//!
//! A new producer first fences its predecessor, which resolves any open transaction. It must not read the
//! checkpoint before that, because the predecessor could still change it.

use crate::{
    at_least_once::now_ms,
    calls::Caller,
    checkpoint,
    error::ExportError,
    partition_export::{PartitionExport, untag},
    progress::WINDOW_ROWS,
    retry::{self, RetryAction},
    target::{self, PROGRESS_TOPIC, TRANSACTION_TIMEOUT},
    topics,
};
use rdkafka::{
    error::KafkaError,
    producer::{BaseRecord, Producer as _, PurgeConfig},
};
use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tollgate_config::export::ExportConfig;
use tollgate_kafka_client::{Client as _, Connector, Producer, REQUEST_TIMEOUT, STALL_TIMEOUT};
use tollgate_node::background::Backoff;
use tollgate_sys::{clock, stop::StopSignal};

/// Time after which a transaction is committed.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// Number of rows after which a transaction is committed.
const COMMIT_ROWS: usize = WINDOW_ROWS;
/// Time after which an idle export repeats its checkpoint. This keeps it near the end of the topic, where the
/// search starts, and keeps the transactional ID from expiring.
const IDLE_CHECKPOINT_INTERVAL: Duration = Duration::from_hours(1);
/// Time between polls while there is nothing to send.
const IDLE_POLL: Duration = Duration::from_millis(10);
/// The delivery tag of a checkpoint record.
const CHECKPOINT_TAG: usize = usize::MAX;

/// The export of one partition of a stream by one transactional producer.
pub(crate) struct ExactlyOnce {
    export: ExportConfig,
    connector: Connector,
    caller: Caller,
    partition_export: PartitionExport,
    backoff: Backoff,
    id: String,
}

/// The reason a transaction was not committed.
enum TransactionFailure {
    /// The transaction was aborted, and the producer remains usable.
    Aborted(ExportError),
    /// The producer is no longer usable.
    Lost(ExportError),
}

impl ExactlyOnce {
    pub(crate) fn new(
        export: ExportConfig,
        connector: Connector,
        caller: Caller,
        partition_export: PartitionExport,
    ) -> ExactlyOnce {
        let stats = &partition_export.stats;
        let cluster = caller.node.cluster_id;
        let id = format!("tollgate-{cluster:016x}-{}-{}-{}", export.name, stats.stream_name, stats.partition);

        ExactlyOnce { export, connector, caller, partition_export, backoff: Backoff::default(), id }
    }

    /// Runs the export until it is stopped or a fatal error occurs.
    pub(crate) fn run(mut self, stop: &StopSignal) {
        while !stop.is_stopped() {
            let Err(cause) = self.session(stop) else { break };
            self.partition_export.restart();

            // In a cluster, being fenced is not fatal: a stalled former leader that has not yet noticed
            // losing its leadership may fence this node's producer.
            let is_transient = self.caller.node.is_in_cluster && matches!(cause, ExportError::Fenced(_));
            if cause.is_fatal() && !is_transient {
                self.partition_export.stats.mark_stopped(&cause.to_string());
                return;
            }

            self.back_off(&cause, stop);
        }

        if let Some(position) = self.partition_export.progress.unsaved_position() {
            // The local position is only a hint. The checkpoint in the target is authoritative.
            let _ = self.partition_export.save_position(&self.caller, position, now_ms());
        }
    }

    fn back_off(&mut self, cause: &ExportError, stop: &StopSignal) {
        self.partition_export.stats.record_error(&cause.to_string());
        stop.wait_until(clock::now() + self.backoff.failed());
    }

    /// Creates a producer and uses it until the export stops or the producer fails.
    fn session(&mut self, stop: &StopSignal) -> Result<(), ExportError> {
        // The status shows the stored position until the checkpoint has been read.
        self.partition_export.load_position(&self.caller)?;
        let position = self.partition_export.position.unwrap_or(0);
        self.partition_export.stats.acknowledged.fetch_max(position, Relaxed);

        let producer = target::transactional_producer(&self.connector, 2 * COMMIT_ROWS, &self.id)?;
        let partition_exports = std::slice::from_mut(&mut self.partition_export);
        for destination in topics::prepare(&self.caller, &producer, partition_exports)?.values() {
            topics::prepare_checkpoints(&self.connector, &producer, destination)?;
        }

        // This call succeeds only on the leader, which keeps a deposed leader from fencing its successor.
        self.partition_export.load_position(&self.caller)?;
        if !self.fence(&producer, stop)? {
            return Ok(());
        }

        let Some(progress) = checkpoint::read(&self.connector, &self.id, stop)? else {
            return Ok(());
        };

        let (first, end) = self.partition_export.bounds(&self.caller)?;
        let position = self.partition_export.position;
        let reset = self.export.reset;
        let inherited = position.filter(|_| self.partition_export.is_inherited);
        let begin = retry::resume_offset(progress.or(inherited), position, (first, end), reset)?;

        self.partition_export.progress = super::progress::Progress::new(begin);
        self.partition_export.publish_position();

        // The first transaction needs no rows. Its commit shows that the export works.
        let mut working_at = clock::now();
        while !stop.is_stopped() {
            match self.transaction(&producer, stop) {
                Ok(true) => {
                    self.wait_for_rows(&producer, stop)?;
                    working_at = clock::now();
                }
                Ok(false) => break,
                Err(TransactionFailure::Lost(cause)) => return Err(cause),
                Err(TransactionFailure::Aborted(cause)) if clock::now() - working_at >= STALL_TIMEOUT => {
                    return Err(ExportError::Stalled(cause.to_string()));
                }
                Err(TransactionFailure::Aborted(cause)) => {
                    self.partition_export.restart();
                    self.back_off(&cause, stop);
                }
            }
        }

        Ok(())
    }

    /// Fences earlier producers with the same transactional ID. Returns `false` if the export is stopped
    /// first.
    fn fence(&self, producer: &Producer, stop: &StopSignal) -> Result<bool, ExportError> {
        let began = clock::now();
        while !stop.is_stopped() {
            match producer.init_transactions(REQUEST_TIMEOUT) {
                Ok(()) => return Ok(true),
                Err(error) => match retry::classify_transaction_error(&error, false) {
                    RetryAction::Retry => {
                        self.before_retry(producer, began, "initializing transactions", &error)?
                    }
                    // This producer has no epoch yet, so the error cannot mean that it was fenced.
                    _ => {
                        return Err(ExportError::Kafka { operation: "fencing the previous producer", error });
                    }
                },
            }
        }

        Ok(false)
    }

    /// Reports the error of an operation that can be retried, or fails if it has been tried for too long.
    fn before_retry(
        &self,
        producer: &Producer,
        began: Instant,
        operation: &str,
        error: &KafkaError,
    ) -> Result<(), ExportError> {
        producer.handle_events();
        let text = producer.context().take_error().unwrap_or_else(|| format!("{operation}: {error}"));
        if clock::now() - began >= STALL_TIMEOUT {
            return Err(ExportError::Stalled(text));
        }

        self.partition_export.stats.record_error(&text);
        Ok(())
    }

    /// Waits until rows are available, a checkpoint is due or the export is stopped.
    fn wait_for_rows(&mut self, producer: &Producer, stop: &StopSignal) -> Result<(), ExportError> {
        let checkpoint_due = clock::now() + IDLE_CHECKPOINT_INTERVAL;
        while !stop.is_stopped() && clock::now() < checkpoint_due {
            self.partition_export.save_position_if_due(&self.caller, now_ms())?;
            if self.partition_export.wants_rows(&self.caller) {
                break;
            }
            target::poll(producer, IDLE_POLL);
        }

        Ok(())
    }

    /// Atomically commits a batch of rows and its checkpoint. Returns `false` if the export is stopped before
    /// the outcome is known.
    fn transaction(&mut self, producer: &Producer, stop: &StopSignal) -> Result<bool, TransactionFailure> {
        let began = clock::now();
        producer
            .begin_transaction()
            .map_err(|error| self.handle_error(producer, began, "beginning a transaction", error))?;

        self.fill(producer, began, stop).map_err(|cause| self.handle_send_error(producer, began, cause))?;

        self.send_checkpoint(producer)
            .map_err(|error| self.handle_error(producer, began, "writing the checkpoint", error))?;
        if !self.commit(producer, began, stop)? {
            return Ok(false);
        }

        let rows = self.partition_export.progress.in_flight_rows() as u64;
        self.partition_export.progress.all_delivered();
        if rows > 0 || !self.partition_export.is_blocked() {
            self.partition_export.stats.record_delivered(rows);
        }
        self.partition_export.publish_position();
        self.backoff.succeeded();

        let now_ms = now_ms();
        let saved = match self.partition_export.position {
            Some(_) => self.partition_export.save_position_if_due(&self.caller, now_ms),
            None => self.partition_export.save_position(
                &self.caller,
                self.partition_export.progress.acknowledged(),
                now_ms,
            ),
        };

        saved.map_err(|error| TransactionFailure::Lost(error.into()))?;
        Ok(true)
    }

    /// Sends rows until the transaction reaches its size or time limit.
    fn fill(&mut self, producer: &Producer, began: Instant, stop: &StopSignal) -> Result<(), ExportError> {
        loop {
            let mut has_read = false;
            if self.partition_export.wants_rows(&self.caller) {
                let slice = self.partition_export.start_reading(&self.caller)?.wait(&self.caller)?;
                let before = self.partition_export.progress.next();
                self.partition_export.send(&self.export, &self.caller, producer, 0, &slice)?;
                has_read = self.partition_export.progress.next() > before;
            }

            target::poll(producer, if has_read { Duration::ZERO } else { IDLE_POLL });
            self.check_deliveries(producer)?;

            let rows = self.partition_export.progress.in_flight_rows();
            let is_full = rows >= COMMIT_ROWS || !self.partition_export.progress.has_capacity();
            let is_due = clock::now().duration_since(began) >= COMMIT_INTERVAL;
            if is_full || is_due || stop.is_stopped() {
                return Ok(());
            }
        }
    }

    /// Processes delivery reports and returns an error if any record failed.
    fn check_deliveries(&mut self, producer: &Producer) -> Result<(), ExportError> {
        let mut failed = Ok(());
        for report in producer.context().take_reports() {
            let Some(code) = report.failure else { continue };
            if report.tag != CHECKPOINT_TAG {
                self.partition_export.record_failure(untag(report.tag).1, code);
            }

            if failed.is_ok() {
                failed = Err(ExportError::Kafka {
                    operation: "sending rows",
                    error: KafkaError::MessageProduction(code),
                });
            }
        }

        failed
    }

    fn send_checkpoint(&self, producer: &Producer) -> Result<(), KafkaError> {
        let value = checkpoint::encode(self.partition_export.progress.next());
        let record = BaseRecord::with_opaque_to(PROGRESS_TOPIC, CHECKPOINT_TAG)
            .partition(0)
            .key(self.id.as_bytes())
            .payload(value.as_bytes());
        producer.send(record).map_err(|(error, _)| error)
    }

    /// Commits the transaction, retrying transient errors. Returns `false` if the export is stopped before
    /// the outcome is known.
    fn commit(
        &mut self,
        producer: &Producer,
        began: Instant,
        stop: &StopSignal,
    ) -> Result<bool, TransactionFailure> {
        while !stop.is_stopped() || clock::now().duration_since(began) < REQUEST_TIMEOUT {
            let outcome = producer.commit_transaction(REQUEST_TIMEOUT);
            self.check_deliveries(producer)
                .map_err(|cause| self.handle_send_error(producer, began, cause))?;

            let Err(error) = outcome else { return Ok(true) };
            if self.classify(&error, began) != RetryAction::Retry {
                return Err(self.handle_error(producer, began, "committing", error));
            }

            // The next producer's fencing settles a commit whose outcome is unknown.
            self.before_retry(producer, began, "committing", &error).map_err(TransactionFailure::Lost)?;
        }

        Ok(false)
    }

    fn classify(&self, error: &KafkaError, began: Instant) -> RetryAction {
        // Allow a margin, because the broker's transaction timer is not synchronized with this one.
        let is_expired = clock::now().duration_since(began) + Duration::from_secs(1) >= TRANSACTION_TIMEOUT;
        retry::classify_transaction_error(error, is_expired)
    }

    fn handle_send_error(
        &self,
        producer: &Producer,
        began: Instant,
        cause: ExportError,
    ) -> TransactionFailure {
        match cause {
            ExportError::Kafka { operation, error } => self.handle_error(producer, began, operation, error),
            other => self.abort(producer, began, other),
        }
    }

    /// Aborts the transaction or gives up the producer, depending on the error. A fatal producer error takes
    /// precedence over `error`, because it is the root cause.
    fn handle_error(
        &self,
        producer: &Producer,
        began: Instant,
        operation: &'static str,
        error: KafkaError,
    ) -> TransactionFailure {
        let fatal = producer.client().fatal_error();
        let is_row_error = fatal.is_none() && matches!(error, KafkaError::MessageProduction(_));
        let error = fatal.map_or(error, |(code, _)| KafkaError::Global(code));
        match self.classify(&error, began) {
            RetryAction::Fenced => TransactionFailure::Lost(ExportError::Fenced(error)),
            RetryAction::Recreate if !is_row_error => {
                TransactionFailure::Lost(ExportError::Kafka { operation, error })
            }
            _ => self.abort(producer, began, ExportError::Kafka { operation, error }),
        }
    }

    /// Aborts the transaction. If that fails, the producer is discarded and its successor aborts the
    /// transaction during fencing.
    fn abort(&self, producer: &Producer, began: Instant, cause: ExportError) -> TransactionFailure {
        producer.purge(PurgeConfig::default().queue().inflight());
        let deadline = clock::now() + REQUEST_TIMEOUT;
        while producer.in_flight_count() > 0 && clock::now() < deadline {
            target::poll(producer, IDLE_POLL);
        }

        let aborted = producer.abort_transaction(REQUEST_TIMEOUT);
        // Discard the delivery reports of the aborted rows.
        drop(producer.context().take_reports());
        let Err(error) = aborted else { return TransactionFailure::Aborted(cause) };
        let error = producer.client().fatal_error().map_or(error, |(code, _)| KafkaError::Global(code));

        match self.classify(&error, began) {
            RetryAction::Fenced => TransactionFailure::Lost(ExportError::Fenced(error)),
            _ => TransactionFailure::Lost(cause),
        }
    }
}
