//! Prepares a batch for the queue. The submitting thread does this, so that the engine does not have to
//! decode parameters while it is locked.

use crate::call::{Batch, Call, PayloadKind, Target};
use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};
use tollgate_cluster::consensus::LeaderEpoch;
use tollgate_procedures::{Footprint, PartitionSet, Procedure};
use tollgate_registry::Registry;
use tollgate_schema::ring::Ring;

/// A call's footprint, and the partition of its event if it is a decision.
pub(crate) type Keys = (Footprint, Option<u16>);

/// A batch with the footprints of its calls.
pub struct Submission {
    pub(crate) batch: Arc<Batch>,
    /// The index and footprint of each call that is ordered by its keys.
    pub(crate) footprints: VecDeque<(usize, Keys)>,
    /// The index of the first call that has not been queued.
    pub(crate) next: usize,
    /// The leader epoch in which the engine received the calls.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// Whether a network thread must not run the calls.
    pub needs_executor: bool,
}

impl Submission {
    /// Computes the footprints. Single-partition calls are cheaper to order by partition, so they get one
    /// only if `is_tiered`, that is, if they may have to wait for the disk.
    pub fn new(batch: Batch, registry: &Registry, ring: &Ring, is_tiered: bool) -> Submission {
        let is_candidate = |(_, call): &(usize, &Call)| {
            (is_tiered || call.target == Target::All) && call.payload_kind == PayloadKind::Parameters
        };
        let footprints = batch.calls.iter().enumerate().filter(is_candidate).filter_map(|(index, call)| {
            let registered = registry.get(call.procedure);
            let parameters = batch.parameters(call);
            let footprint = footprint(&registered.procedure, ring, parameters)?;
            match call.target {
                Target::Partition(id) => {
                    // The footprint becomes the call's locks, so it is unusable without the call's partition.
                    footprint.partitions.contains(id).then_some((index, (footprint, Some(id))))
                }
                Target::All => {
                    let home =
                        registered.policy.as_ref().and_then(|policy| policy.partition_of(ring, parameters));
                    Some((index, (footprint, home)))
                }
            }
        });

        Submission {
            footprints: footprints.collect(),
            batch: Arc::new(batch),
            next: 0,
            leader_epoch: None,
            needs_executor: is_tiered,
        }
    }
}

/// Returns a call's footprint, unless the procedure has none, panics or returns an invalid one.
pub(crate) fn footprint(procedure: &Procedure, ring: &Ring, parameters: &[u8]) -> Option<Footprint> {
    let code = procedure.footprint.as_ref()?;
    let footprint = catch_unwind(AssertUnwindSafe(|| code(ring, parameters))).ok()??;
    let is_valid = footprint.partitions.is_subset(PartitionSet::all(ring.partitions()));
    (is_valid && !footprint.partitions.is_empty()).then_some(footprint)
}
