//! Where the replies to a connection's calls of procedures go: to its writer, counted on the way for each
//! procedure. So do the refusals of calls that never reach an executor.

use crate::{VoltContext, writer::ConnectionSink};
use std::sync::Arc;
use tollgate_engine::{
    call::{Arrival, ReplySink},
    failure::FailedCall,
    forwarding::{Forwarded, ONLY_STEP},
};
use tollgate_node::calls::volt::{self, SystemError};
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::codec::status::Status;
use tollgate_services::status::connections::ConnectionMetrics;
use tollgate_sys::clock;

/// Takes the replies of one connection's calls from the executors.
pub(crate) struct CallSink {
    pub(crate) context: Arc<VoltContext>,
    pub(crate) connection: Arc<ConnectionSink>,
    pub(crate) facts: Arc<ConnectionMetrics>,
    forwarded: Option<Forwarded>,
}

impl CallSink {
    pub(crate) fn new(
        context: Arc<VoltContext>,
        connection: Arc<ConnectionSink>,
        facts: Arc<ConnectionMetrics>,
    ) -> CallSink {
        let forwarded = connection.channel.clone().map(|channel| Forwarded {
            channel,
            identify: Box::new(|handle| (handle as u64, ONLY_STEP)),
            write_failure: Some(volt::write_failures),
        });
        CallSink { context, connection, facts, forwarded }
    }

    /// Answers calls that were turned away before they reached an executor. In a cluster a majority is asked
    /// first: a successor may have made the procedure that is unknown here, and nobody would try again.
    pub(crate) fn refuse(&self, refusals: Vec<(i64, SystemError)>) {
        let Some(cluster) = self.context.cluster.clone() else { return self.connection.fail(refusals) };
        let connection = self.connection.clone();
        tokio::spawn(async move {
            let Err(why) = cluster.prove_leadership().await else { return connection.fail(refusals) };
            let error = || SystemError { status: Status::ServerUnavailable, text: why.to_string() };
            connection.fail(refusals.into_iter().map(|(handle, _)| (handle, error())));
        });
    }
}

impl ReplySink for CallSink {
    fn send(&self, mut frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        volt::write_failures(&mut frames, failed);
        let now_us = clock::stopwatch_us();
        self.facts.initiated.answered(arrivals, now_us);
        self.connection.send_at(frames, arrivals, now_us);
    }

    fn forwarded(&self) -> Option<&Forwarded> {
        self.forwarded.as_ref()
    }

    fn buffer(&self) -> Vec<u8> {
        self.connection.buffer()
    }

    fn reserve_reply(&self, bytes: usize) -> Result<(), String> {
        self.connection.reserve_reply(bytes).map_err(|error| error.to_string())
    }

    fn caller(&self) -> String {
        self.facts.peer.to_string()
    }

    fn refused(&self, procedure: ProcedureId, aborted: bool) {
        self.facts.initiated.refused(procedure, aborted);
    }
}
