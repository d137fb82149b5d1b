//! An export that sends each row at least once: one thread and one idempotent producer for all its streams
//! and partitions. Rows go in order; after a failure each partition goes on from its watermark with a new
//! producer, and what had arrived beyond it arrives again.

use super::{
    calls::{Caller, PendingRows},
    error::ExportError,
    partition_export::{PartitionExport, SendOutcome, untag},
    progress::{Failure, WINDOW_ROWS},
    retry::{self, Backoff},
    target::{self, DeliveryReport, Producer},
    topics::Topics,
};
use rdkafka::{error::KafkaError, producer::Producer as _};
use std::time::Duration;
use tollgate_config::export::ExportConfig;
use tollgate_sys::{clock, stop::StopSignal};

/// How long to wait for reports while rows are on their way, and while there is nothing to do.
const BUSY: Duration = Duration::from_millis(1);
const IDLE: Duration = Duration::from_millis(10);
/// What is on its way when the node stops may arrive so long.
const LAST_MOMENT: Duration = Duration::from_secs(1);

/// All partitions of an export's streams, sent by one idempotent producer.
pub(super) struct AtLeastOnce {
    export: ExportConfig,
    caller: Caller,
    partition_exports: Vec<PartitionExport>,
    backoff: Backoff,
    topics: Topics,
}

impl AtLeastOnce {
    pub(super) fn new(
        export: ExportConfig,
        caller: Caller,
        partition_exports: Vec<PartitionExport>,
    ) -> AtLeastOnce {
        AtLeastOnce {
            export,
            caller,
            partition_exports,
            backoff: Backoff::default(),
            topics: Topics::default(),
        }
    }

    /// Until told to stop.
    pub(super) fn run(mut self, stop: &StopSignal) {
        while !stop.is_stopped() {
            let Err(trouble) = self.session(stop) else { break };
            for partition_export in &self.partition_exports {
                partition_export.facts.waits(&trouble.to_string());
            }
            let wait = Duration::from_millis(self.backoff.failed());
            stop.wait_until(clock::now() + wait);
        }
        for partition_export in &mut self.partition_exports {
            if let Some(position) = partition_export.progress.unkept() {
                let now_ms = now_ms();
                if let Err(error) = partition_export.keep_now(&self.caller, position, now_ms) {
                    tracing::warn!("a position could not be kept: {error}; rows will be sent again");
                }
            }
        }
    }

    /// One producer's life.
    fn session(&mut self, stop: &StopSignal) -> Result<(), ExportError> {
        let now_ms = now_ms();
        for partition_export in &mut self.partition_exports {
            partition_export.learn_position(&self.caller)?;
            let position = match partition_export.position {
                Some(position) => position,
                None => {
                    let (first, _) = partition_export.bounds(&self.caller)?;
                    partition_export.keep_now(&self.caller, first, now_ms)?;
                    first
                }
            };
            partition_export.progress.resume(position);
            partition_export.progress.kept(position, now_ms);
            partition_export.tell();
        }
        let config = target::gapless_config(&self.export, (2 * WINDOW_ROWS) * self.partition_exports.len());
        let producer = target::producer(&config)?;
        self.topics.find(&self.export, &self.caller, &producer, &mut self.partition_exports, None)?;
        let outcome = self.carry(&producer, stop);
        if outcome.is_ok() {
            // Rows that do not arrive in this moment are sent again.
            let _ = producer.flush(LAST_MOMENT);
        }
        // Whatever the producer still tells when it ends is counted.
        let carrier = producer.client().context().clone();
        drop(producer);
        let _ = self.count(&carrier.reports());
        for partition_export in &mut self.partition_exports {
            partition_export.restart();
        }
        outcome
    }

    /// Sends rows until told to stop or something fails.
    fn carry(&mut self, producer: &Producer, stop: &StopSignal) -> Result<(), ExportError> {
        let mut wait = Duration::ZERO;
        while !stop.is_stopped() {
            producer.poll(wait);
            self.count(&producer.context().reports())?;
            if let Some((code, _)) = producer.client().fatal_error() {
                // The row that did it says more.
                producer.poll(IDLE);
                self.count(&producer.context().reports())?;
                return Err(ExportError::Kafka { doing: "sending rows", error: KafkaError::Global(code) });
            }
            if let Some(error) = producer.context().trouble() {
                let behind =
                    |partition_export: &&PartitionExport| partition_export.progress.in_flight_rows() > 0;
                self.partition_exports
                    .iter()
                    .filter(behind)
                    .for_each(|partition_export| partition_export.facts.waits(&error));
            }
            let now_ms = now_ms();
            for partition_export in &mut self.partition_exports {
                partition_export.keep_when_due(&self.caller, now_ms)?;
            }
            let has_read = self.read(producer)?;
            let is_busy = self
                .partition_exports
                .iter()
                .any(|partition_export| partition_export.progress.in_flight_rows() > 0);
            wait = match (has_read, is_busy) {
                (true, _) => Duration::ZERO,
                (false, true) => BUSY,
                (false, false) => IDLE,
            };
        }
        Ok(())
    }

    /// Takes note of what became of rows.
    fn count(&mut self, reports: &[DeliveryReport]) -> Result<(), ExportError> {
        let mut failed = Ok(());
        let mut delivered = vec![0; self.partition_exports.len()];
        for report in reports {
            let (number, offset) = untag(report.tag);
            let progress = &mut self.partition_exports[number].progress;
            match report.failure {
                None => delivered[number] += u64::from(progress.delivered(offset)),
                Some(code) => {
                    progress.failed(offset, retry::of_row(code));
                    if failed.is_ok() || retry::of_row(code) == Failure::Refused {
                        failed = Err(ExportError::Row { offset, code });
                    }
                }
            }
        }
        for (partition_export, delivered) in self.partition_exports.iter().zip(delivered) {
            if delivered > 0 {
                self.backoff.succeeded();
                partition_export.facts.arrived(delivered);
                partition_export.tell();
            }
        }
        failed
    }

    /// Reads what there is room for and sends it. Whether anything was read.
    fn read(&mut self, producer: &Producer) -> Result<bool, ExportError> {
        let wanted: Vec<usize> = match self
            .partition_exports
            .iter()
            .position(|partition_export| partition_export.progress.goes_alone())
        {
            // It shares its way with others.
            Some(_)
                if self
                    .partition_exports
                    .iter()
                    .any(|partition_export| partition_export.progress.in_flight_rows() > 0) =>
            {
                Vec::new()
            }
            Some(alone) => vec![alone],
            None => (0..self.partition_exports.len()).collect(),
        };
        let mut reads: Vec<(usize, PendingRows)> = Vec::new();
        for number in wanted {
            if self.partition_exports[number].wants_rows(&self.caller) {
                reads.push((number, self.partition_exports[number].start_reading(&self.caller)?));
            }
        }
        let mut has_read = false;
        for (number, pending) in reads {
            let slice = pending.wait(&self.caller)?;
            let went = self.partition_exports[number].send(&self.caller, producer, number, &slice)?;
            has_read |= went == SendOutcome::All;
        }
        Ok(has_read)
    }
}

/// The node's monotonic clock.
pub(super) fn now_ms() -> u64 {
    clock::stopwatch_us() / 1000
}
