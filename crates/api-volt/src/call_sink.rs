//! Delivers procedure responses and rejections to a connection's writer, and updates its per-procedure
//! metrics.

use crate::{VoltContext, writer::ConnectionSink};
use std::sync::Arc;
use tollgate_engine::{
    call::{Arrival, ReplySink},
    failure::FailedCall,
    forwarding::{Forwarded, ONLY_STEP},
};
use tollgate_node::calls::volt::{self, SystemError};
use tollgate_procedures::interrupt::ReservationError;
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::codec::status::Status;
use tollgate_services::status::connections::ConnectionMetrics;
use tollgate_sys::clock;

/// The `ReplySink` that executors use for the calls of one connection.
pub(crate) struct CallSink {
    pub(crate) context: Arc<VoltContext>,
    pub(crate) connection: Arc<ConnectionSink>,
    pub(crate) metrics: Arc<ConnectionMetrics>,
    forwarded: Option<Forwarded>,
}

impl CallSink {
    pub(crate) fn new(
        context: Arc<VoltContext>,
        connection: Arc<ConnectionSink>,
        metrics: Arc<ConnectionMetrics>,
    ) -> CallSink {
        let forwarded = connection.channel.clone().map(|channel| Forwarded {
            channel,
            identify: Box::new(|handle| (handle as u64, ONLY_STEP)),
            write_failure: Some(volt::write_failures),
        });
        CallSink { context, connection, metrics, forwarded }
    }

    /// Fails calls that were rejected before reaching an executor.
    ///
    /// In a cluster, this first confirms leadership with a quorum. A deposed leader could otherwise report a
    /// newly created procedure as unknown, and clients do not retry that error.
    pub(crate) fn reject(&self, rejections: Vec<(i64, SystemError)>) {
        let Some(cluster) = self.context.cluster.clone() else {
            self.connection.fail(rejections);
            return;
        };

        let connection = self.connection.clone();
        tokio::spawn(async move {
            match cluster.confirm_leadership().await {
                Ok(_) => connection.fail(rejections),
                Err(reason) => {
                    let error =
                        || SystemError { status: Status::ServerUnavailable, text: reason.to_string() };
                    connection.fail(rejections.into_iter().map(|(handle, _)| (handle, error())));
                }
            }
        });
    }
}

impl ReplySink for CallSink {
    fn send(&self, mut frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        volt::write_failures(&mut frames, failed);
        let now_us = clock::stopwatch_us();
        self.metrics.call_stats.record_replies(arrivals, now_us);
        self.connection.send_at(frames, arrivals, now_us);
    }

    fn forwarded(&self) -> Option<&Forwarded> {
        self.forwarded.as_ref()
    }

    fn buffer(&self) -> Vec<u8> {
        self.connection.buffer()
    }

    fn reserve_reply(&self, bytes: usize) -> Result<(), ReservationError> {
        Ok(self.connection.reserve_reply(bytes)?)
    }

    fn is_abandoned(&self) -> bool {
        self.connection.is_closed()
    }

    fn caller(&self) -> String {
        self.metrics.peer.to_string()
    }

    fn on_rollback(&self, procedure: ProcedureId, aborted: bool) {
        self.metrics.call_stats.record_rollback(procedure, aborted);
    }
}
