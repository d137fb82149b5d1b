//! Preserves the order of the calls that are pipelined on one connection.
//!
//! Keys order only the calls of one procedure reliably. A label, for example, names an event but not the
//! entities whose later decisions it affects. A connection's calls are therefore queued in *phases*: runs of
//! calls to one procedure with footprints, or runs of calls without footprints. A phase is queued once the
//! previous one has run, without waiting for its commit.

use super::Engine;
use crate::{call::Batch, submission::Submission};
use std::{collections::VecDeque, sync::Arc};
use tollgate_registry::registry::ProcedureId;

#[derive(Default)]
pub(super) struct Connection {
    /// The procedure of the current phase, if its calls have footprints.
    pub phase: Option<ProcedureId>,
    /// The number of references from queue entries to the connection's batches.
    pub references: usize,
    /// The calls of later phases.
    waiting: VecDeque<Submission>,
}

/// Returns the address of a batch's sink, which is unique for as long as the batch exists.
fn address(batch: &Batch) -> usize {
    Arc::as_ptr(&batch.sink).cast::<()>() as usize
}

fn waiting_bytes(Submission { batch, .. }: &Submission) -> usize {
    size_of::<Batch>() + batch.bytes.len() + size_of_val(&batch.calls[..])
}

impl Engine {
    /// Queues the calls of a batch.
    pub fn submit(&mut self, mut submission: Submission) {
        submission.leader_epoch = self.leader_epoch;
        let address = address(&submission.batch);
        let mut connection = self.connections.remove(&address).unwrap_or_default();

        // A new batch must not overtake those that wait for their phase.
        if !connection.waiting.is_empty() || !self.queue_phase(&mut connection, &mut submission) {
            self.queued_bytes += waiting_bytes(&submission);
            connection.waiting.push_back(submission);
        }

        debug_assert!(connection.references > 0 || connection.waiting.is_empty(), "calls would be lost");
        if connection.references > 0 {
            self.connections.insert(address, connection);
        }
    }

    /// Releases a finished entry's reference to a batch. The last one starts the connection's next phase.
    pub(super) fn release_batch(&mut self, batch: &Batch) {
        let address = address(batch);
        let connection = self.connections.get_mut(&address).expect("the connection has a reference");
        debug_assert!(connection.references > 0, "the batch was released twice");
        connection.references -= 1;
        if connection.references > 0 {
            return;
        }

        let mut connection = self.connections.remove(&address).expect("it was just found");
        while let Some(mut submission) = connection.waiting.pop_front() {
            if !self.queue_phase(&mut connection, &mut submission) {
                connection.waiting.push_front(submission);
                break;
            }
            self.queued_bytes -= waiting_bytes(&submission);
        }

        debug_assert!(connection.references > 0 || connection.waiting.is_empty(), "calls would be lost");
        if connection.references > 0 {
            self.connections.insert(address, connection);
        }
    }
}
