//! Collects what librdkafka reports outside of any request.

use crate::tokens::Login;
use parking_lot::Mutex;
use rdkafka::{
    ClientContext, TopicPartitionList,
    config::RDKafkaLogLevel,
    consumer::ConsumerContext,
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
    message::DeliveryResult,
    producer::ProducerContext,
};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The context of a client.
#[derive(Default)]
pub struct Events {
    pub(crate) login: Option<Login>,
    pub(crate) last_error: Mutex<Option<String>>,
    /// The error of the last offset commit whose result is known, if it failed.
    pub commit_error: Mutex<Option<KafkaError>>,
    reports: Mutex<Vec<DeliveryReport>>,
    /// The number of callbacks so far, which tells whether a poll handled an event.
    pub(crate) callbacks: AtomicU64,
}

/// The delivery result of a record: the tag it was sent with, and the error, if any.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryReport {
    pub tag: usize,
    pub failure: Option<Code>,
}

impl Events {
    pub(crate) fn new(login: Option<Login>) -> Events {
        Events { login, ..Events::default() }
    }

    /// Returns the delivery reports received since the last call.
    pub fn take_reports(&self) -> Vec<DeliveryReport> {
        std::mem::take(&mut self.reports.lock())
    }

    /// Returns and clears the latest connection error.
    pub fn take_error(&self) -> Option<String> {
        self.last_error.lock().take()
    }
}

impl ClientContext for Events {
    fn log(&self, _level: RDKafkaLogLevel, facility: &str, message: &str) {
        // Debug level is enough, because important events also reach the error callback.
        tracing::debug!(target: "librdkafka", facility, "{message}");
        self.callbacks.fetch_add(1, Relaxed);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(target: "librdkafka", "{error}: {reason}");
        self.callbacks.fetch_add(1, Relaxed);

        // The first follows the error of each broker, and would hide its cause.
        if !matches!(error.rdkafka_error_code(), Some(Code::AllBrokersDown | Code::PartitionEOF)) {
            let text = if reason.is_empty() { error.to_string() } else { reason.to_string() };
            *self.last_error.lock() = Some(text);
        }
    }
}

impl ConsumerContext for Events {
    fn commit_callback(&self, result: KafkaResult<()>, _: &TopicPartitionList) {
        *self.commit_error.lock() = result.err();
        self.callbacks.fetch_add(1, Relaxed);
    }
}

impl ProducerContext for Events {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, tag: usize) {
        let failure =
            result.as_ref().err().map(|(error, _)| error.rdkafka_error_code().unwrap_or(Code::Fail));
        self.reports.lock().push(DeliveryReport { tag, failure });
        self.callbacks.fetch_add(1, Relaxed);
    }
}
