//! Isolation of long-running calls.
//!
//! Most calls take about a microsecond, and many of them share a job. A call that takes too long is rolled
//! back and restarted on a thread of its own, so that it blocks only its partitions. Procedures that are not
//! yet known to be short start out that way.

use crate::call::{Batch, Call};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use tollgate_registry::{Registry, registry::ProcedureId};

/// The set of procedures that are believed to be short, shared by all executors.
pub struct ShortProcedures(Vec<AtomicBool>);

impl ShortProcedures {
    /// Creates the initial set from the procedures that are known to respond to cancellation: system
    /// procedures, policies and procedures declared as bounded.
    pub fn new(registry: &Registry) -> ShortProcedures {
        // Cover every possible ID, because tables created at run time add procedures.
        let known = registry
            .procedures()
            .iter()
            .map(|known| known.is_builtin() || known.procedure.is_bounded || known.policy.is_some());
        let all = known.chain(std::iter::repeat(true)).take(usize::from(ProcedureId::MAX) + 1);
        ShortProcedures(all.map(AtomicBool::new).collect())
    }

    #[inline]
    pub fn is_short(&self, procedure: ProcedureId) -> bool {
        self.0[usize::from(procedure)].load(Ordering::Relaxed)
    }

    /// Records whether the latest call of `procedure` was short.
    pub fn record(&self, procedure: ProcedureId, is_short: bool) {
        self.0[usize::from(procedure)].store(is_short, Ordering::Relaxed);
    }
}

/// Copies one call into its own batch, so that it does not keep the original buffer alive while it waits.
pub(crate) fn single_call_batch(batch: &Batch, call: &Call) -> Batch {
    let mut bytes = batch.parameters(call).to_vec();
    let parameters = 0..bytes.len() as u32;
    let key = call.idempotency_key.as_ref().map(|key| key.copy(batch, &mut bytes));
    let calls = vec![Call { parameters, idempotency_key: key, ..call.clone() }];

    Batch {
        sink: batch.sink.clone(),
        received_us: batch.received_us,
        bytes: Bytes::from(bytes),
        calls,
        shortage: batch.shortage.clone(),
    }
}
