//! At-least-once export to Kafka.
//!
//! One thread and one idempotent producer send the rows of all streams and partitions in order. After a
//! failure, a new producer resumes each partition from its watermark, so rows delivered beyond the watermark
//! are duplicated.

use crate::{
    calls::{Caller, PendingRows},
    error::ExportError,
    partition_export::{PartitionExport, SendOutcome, untag},
    progress::{Failure, WINDOW_ROWS},
    retry, target, topics,
};
use rdkafka::{error::KafkaError, producer::Producer as _};
use std::time::{Duration, Instant};
use tollgate_config::export::ExportConfig;
use tollgate_kafka_client::{Connector, DeliveryReport, Producer, STALL_TIMEOUT};
use tollgate_node::background::Backoff;
use tollgate_sys::{clock, stop::StopSignal};

/// Time between polls while rows are in flight.
const BUSY_POLL: Duration = Duration::from_millis(1);
/// Time between polls while there is nothing to send.
const IDLE_POLL: Duration = Duration::from_millis(10);
/// Time allowed for delivering in-flight rows at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The worker for one at-least-once export.
pub(crate) struct AtLeastOnce {
    export: ExportConfig,
    connector: Connector,
    caller: Caller,
    partition_exports: Vec<PartitionExport>,
    /// For each partition with rows in flight, the time since which none has been delivered.
    waiting_since: Vec<Option<Instant>>,
    backoff: Backoff,
}

impl AtLeastOnce {
    pub(crate) fn new(
        export: ExportConfig,
        connector: Connector,
        caller: Caller,
        partition_exports: Vec<PartitionExport>,
    ) -> AtLeastOnce {
        AtLeastOnce {
            export,
            connector,
            caller,
            waiting_since: vec![None; partition_exports.len()],
            partition_exports,
            backoff: Backoff::default(),
        }
    }

    /// Runs the export until it is stopped, then saves the positions.
    pub(crate) fn run(mut self, stop: &StopSignal) {
        while !stop.is_stopped() {
            let Err(error) = self.session(stop) else { break };
            for partition_export in &self.partition_exports {
                partition_export.stats.record_error(&error.to_string());
            }

            stop.wait_until(clock::now() + self.backoff.failed());
        }

        for partition_export in &mut self.partition_exports {
            if let Some(position) = partition_export.progress.unsaved_position() {
                let now_ms = now_ms();
                if let Err(error) = partition_export.save_position(&self.caller, position, now_ms) {
                    tracing::warn!("cannot save the export position: {error}; some rows will be sent again");
                }
            }
        }
    }

    /// Creates a producer and uses it until the export stops or fails.
    fn session(&mut self, stop: &StopSignal) -> Result<(), ExportError> {
        let now_ms = now_ms();
        for partition_export in &mut self.partition_exports {
            partition_export.load_position(&self.caller)?;
            let position = match partition_export.position {
                Some(position) => position,
                None => {
                    let (first, _) = partition_export.bounds(&self.caller)?;
                    partition_export.save_position(&self.caller, first, now_ms)?;
                    first
                }
            };

            partition_export.progress.resume(position);
            partition_export.progress.mark_saved(position, now_ms);
            partition_export.publish_position();
        }

        let producer =
            target::gapless_producer(&self.connector, 2 * WINDOW_ROWS * self.partition_exports.len())?;
        topics::prepare(&self.caller, &producer, &mut self.partition_exports)?;

        // Only a delivery shows that a stalled partition has recovered.
        for (partition_export, since) in self.partition_exports.iter().zip(&self.waiting_since) {
            if !is_stalled(*since) {
                partition_export.stats.mark_running();
            }
        }

        let outcome = self.send_loop(&producer, stop);
        if matches!(outcome, Ok(()) | Err(ExportError::Stalled(_))) {
            // Rows that are not delivered in time are sent again by the next producer.
            let _ = producer.flush(FLUSH_TIMEOUT);
        }

        // Dropping the producer can generate more delivery reports, so keep its context.
        let context = producer.client().context().clone();
        drop(producer);
        let _ = self.process_reports(&context.take_reports());
        for partition_export in &mut self.partition_exports {
            partition_export.restart();
        }

        outcome
    }

    /// Sends rows until the export stops or fails.
    fn send_loop(&mut self, producer: &Producer, stop: &StopSignal) -> Result<(), ExportError> {
        let started = clock::now();
        let mut wait = Duration::ZERO;
        let mut last_error = None;
        while !stop.is_stopped() {
            target::poll(producer, wait);
            self.process_reports(&producer.context().take_reports())?;
            if let Some((code, _)) = producer.client().fatal_error() {
                // Prefer the delivery report of the failing row, which has a more specific error.
                target::poll(producer, IDLE_POLL);
                self.process_reports(&producer.context().take_reports())?;
                return Err(ExportError::Kafka {
                    operation: "sending rows",
                    error: KafkaError::Global(code),
                });
            }

            if let Some(error) = producer.context().take_error() {
                for export in &self.partition_exports {
                    if export.progress.in_flight_rows() > 0 {
                        export.stats.record_error(&error);
                    }
                }
                last_error = Some(error);
            }

            // Each producer gets the whole time, also for rows that stalled its predecessor.
            if self.has_stalled_partition() && is_stalled(Some(started)) {
                return Err(ExportError::Stalled(
                    last_error.unwrap_or_else(|| "rows are not acknowledged".into()),
                ));
            }

            let now_ms = now_ms();
            for partition_export in &mut self.partition_exports {
                partition_export.save_position_if_due(&self.caller, now_ms)?;
            }

            let has_read = self.read(producer)?;
            wait = if has_read {
                Duration::ZERO
            } else if self.has_rows_in_flight() {
                BUSY_POLL
            } else {
                IDLE_POLL
            };
        }

        Ok(())
    }

    fn has_stalled_partition(&mut self) -> bool {
        for (export, since) in self.partition_exports.iter().zip(&mut self.waiting_since) {
            if export.progress.in_flight_rows() > 0 {
                since.get_or_insert_with(clock::now);
            } else if !export.wants_rows(&self.caller) {
                *since = None;
            }
        }

        self.waiting_since.iter().any(|since| is_stalled(*since))
    }

    fn has_rows_in_flight(&self) -> bool {
        self.partition_exports.iter().any(|export| export.progress.in_flight_rows() > 0)
    }

    /// Applies delivery reports to the progress and stats. Returns an error if any row failed.
    fn process_reports(&mut self, reports: &[DeliveryReport]) -> Result<(), ExportError> {
        let mut failed = Ok(());
        let mut delivered = vec![0; self.partition_exports.len()];
        for report in reports {
            let (index, offset) = untag(report.tag);
            let export = &mut self.partition_exports[index];
            match report.failure {
                None => delivered[index] += u64::from(export.progress.delivered(offset)),
                Some(code) => {
                    export.record_failure(offset, code);
                    if failed.is_ok() || retry::classify_row_error(code) == Failure::Permanent {
                        failed = Err(ExportError::Row { offset, code });
                    }
                }
            }
        }

        for (index, (partition_export, delivered)) in self.partition_exports.iter().zip(delivered).enumerate()
        {
            if delivered > 0 {
                self.waiting_since[index] = None;
                self.backoff.succeeded();
                partition_export.stats.record_delivered(delivered);
                partition_export.publish_position();
            }
        }

        failed
    }

    /// Reads and sends as many rows as the windows allow. Returns whether any partition sent all the rows it
    /// read.
    fn read(&mut self, producer: &Producer) -> Result<bool, ExportError> {
        let isolating = self.partition_exports.iter().position(|export| export.progress.is_isolating());
        let wanted: Vec<usize> = match isolating {
            // The producer is shared, so all partitions must drain before a row is sent in isolation.
            Some(_) if self.has_rows_in_flight() => Vec::new(),
            Some(isolated) => vec![isolated],
            None => (0..self.partition_exports.len()).collect(),
        };

        let mut reads: Vec<(usize, PendingRows)> = Vec::new();
        for index in wanted {
            if self.partition_exports[index].wants_rows(&self.caller) {
                reads.push((index, self.partition_exports[index].start_reading(&self.caller)?));
            }
        }

        let mut has_read = false;
        for (index, pending) in reads {
            let slice = pending.wait(&self.caller)?;
            let outcome =
                self.partition_exports[index].send(&self.export, &self.caller, producer, index, &slice)?;
            has_read |= outcome == SendOutcome::All;
        }

        Ok(has_read)
    }
}

fn is_stalled(since: Option<Instant>) -> bool {
    since.is_some_and(|since| clock::now() - since >= STALL_TIMEOUT)
}

/// Returns the monotonic time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    clock::stopwatch_us() / 1000
}
