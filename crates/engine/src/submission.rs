//! Prepares a batch for the queue. The submitting thread does this, so that the engine does not have to
//! decode parameters while it is locked.

use crate::{
    call::{Batch, Call, PartitionId, PayloadKind, Target},
    idempotency::KeyHash,
    ingest_batch::{IngestCall, IngestReader, IngestRecord},
    load::Charge,
};
use std::{
    collections::VecDeque,
    mem::replace,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};
use tollgate_cluster::consensus::LeaderEpoch;
use tollgate_procedures::{Footprint, PartitionSet, Procedure, procedure::Code};
use tollgate_registry::{Registry, registry::RegisteredProcedure};
use tollgate_schema::ring::Ring;

/// Maximum size of an ingest batch whose records are examined. A larger one is likely to need all partitions.
const INGEST_BYTES_MAX: usize = 64 << 10;

/// The locks and the order of a call that has a footprint.
pub(crate) struct Keys {
    pub footprint: Footprint,
    /// The partition of the event, if the call is a decision.
    pub home: Option<PartitionId>,
    /// Whether the footprint lacks keys, so that the call must be ordered by its partitions too.
    pub is_exclusive: bool,
    /// The serial number of the registry entry that computed the footprint.
    pub serial: u64,
}

/// A batch with the footprints of its calls.
pub struct Submission {
    pub(crate) batch: Arc<Batch>,
    /// The index and footprint of each call that is ordered by its keys.
    pub(crate) footprints: VecDeque<(usize, Keys)>,
    /// The index of the first call that has not been queued.
    pub(crate) next: usize,
    /// The index after the last call. Later calls of the batch belong to another submission.
    pub(crate) end: usize,
    /// The price of each call that has not been queued. Empty if the calls do not count toward the load.
    pub(crate) charges: VecDeque<Charge>,
    /// The leader epoch in which the engine received the calls.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// Whether a network thread must not run the calls.
    pub needs_executor: bool,
}

impl Submission {
    /// Computes the footprints. Single-partition calls are cheaper to order by partition, so they get one
    /// only if they have an idempotency key, or if `is_tiered`, that is, if they may have to wait for the
    /// disk.
    pub fn new(batch: Batch, registry: &Registry, ring: &Ring, is_tiered: bool) -> Submission {
        let footprints = batch.calls.iter().enumerate().filter_map(|(index, call)| {
            let registered = || registry.get(call.procedure);
            let keys = match (call.payload_kind, call.target) {
                (PayloadKind::Ingest, Target::All) => {
                    ingest_keys(registry, registered(), ring, batch.parameters(call))
                }
                (PayloadKind::Ingest, Target::Partition(_)) => None,
                (PayloadKind::Parameters, _)
                    if call.idempotency_key.is_some()
                        && let Some(key) = batch.effective_key(call, registered()) =>
                {
                    let hash = call.key_hash(registered(), key).protect(registry.token_key());
                    idempotent_keys(registered(), ring, call, batch.parameters(call), &hash)
                }
                (PayloadKind::Parameters, Target::Partition(_)) if !is_tiered => None,
                (PayloadKind::Parameters, _) => call_keys(registered(), ring, call, batch.parameters(call)),
            };
            Some((index, keys?))
        });

        Submission {
            footprints: footprints.collect(),
            next: 0,
            end: batch.calls.len(),
            charges: VecDeque::new(),
            batch: Arc::new(batch),
            leader_epoch: None,
            needs_executor: is_tiered,
        }
    }

    /// Returns whether no call is left.
    pub fn is_empty(&self) -> bool {
        self.next == self.end
    }

    /// Removes and returns the calls before the index `end`.
    pub(crate) fn split_to(&mut self, end: usize) -> Submission {
        debug_assert!((self.next..=self.end).contains(&end), "the index is out of range");
        debug_assert!(self.charges.is_empty(), "the calls were already charged");

        let later = self.footprints.split_off(self.footprints.partition_point(|(index, _)| *index < end));
        Submission {
            batch: self.batch.clone(),
            footprints: replace(&mut self.footprints, later),
            next: replace(&mut self.next, end),
            end,
            charges: VecDeque::new(),
            leader_epoch: self.leader_epoch,
            needs_executor: self.needs_executor,
        }
    }
}

/// Returns the partitions that a call locks at first. The set is empty if its target does not exist.
#[inline]
pub(crate) fn locks_of(call: &Call, keys: Option<&Keys>, partitions: PartitionId) -> PartitionSet {
    match (keys, call.target) {
        (Some(keys), _) => keys.footprint.partitions,
        (None, Target::All) => PartitionSet::all(partitions),
        (None, Target::Partition(id)) if id < partitions => PartitionSet::one(id),
        (None, Target::Partition(_)) => PartitionSet::EMPTY,
    }
}

fn call_keys(registered: &RegisteredProcedure, ring: &Ring, call: &Call, parameters: &[u8]) -> Option<Keys> {
    let footprint = footprint(&registered.procedure, ring, parameters)?;
    let home = match call.target {
        // The footprint becomes the call's locks, so it is unusable without the call's partition.
        Target::Partition(id) if !footprint.partitions.contains(id) => return None,
        Target::Partition(id) => Some(id),
        Target::All => footprint.event.as_ref().map(|event| event.home),
    };

    Some(Keys { footprint, home, is_exclusive: false, serial: registered.serial })
}

/// Adds the hash of a call's idempotency key to its footprint. Even a single-partition call gets one, so that
/// it holds up no other call while it waits for the second partition.
fn idempotent_keys(
    registered: &RegisteredProcedure,
    ring: &Ring,
    call: &Call,
    parameters: &[u8],
    hash: &KeyHash,
) -> Option<Keys> {
    let mut keys = call_keys(registered, ring, call, parameters).or_else(|| {
        let Target::Partition(id) = call.target else { return None };
        // The queue rejects a call to a missing partition only if it has no footprint.
        if id >= ring.partitions() {
            return None;
        }

        let footprint = Footprint { partitions: PartitionSet::one(id), ..Footprint::default() };
        Some(Keys { footprint, home: Some(id), is_exclusive: false, serial: registered.serial })
    })?;

    keys.footprint.add_in(hash.partition(ring), hash.stored());
    Some(keys)
}

/// Combines the footprints of the records of a multi-partition ingest batch.
fn ingest_keys(
    registry: &Registry,
    registered: &RegisteredProcedure,
    ring: &Ring,
    bytes: &[u8],
) -> Option<Keys> {
    let (header, mut records) = IngestReader::new(bytes);

    // The producer's other batches are split, and so are ordered only by their partitions.
    if !header.is_import && matches!(registered.procedure.code, Code::Single(_)) {
        return None;
    }

    // This key keeps the batches of a topic partition in order, even if their records are unrelated.
    let mut order = Footprint::default();
    order.add_in(header.home, (header.topic, header.part));

    // The batches of an import are small. They keep their keys, so that they can wait for the disk unlocked.
    let all = PartitionSet::all(ring.partitions());
    let mut combined = order.clone();
    let is_narrow = (header.is_import || bytes.len() <= INGEST_BYTES_MAX)
        && records.all(|record| {
            // This partition stores the dead letter if the record fails.
            combined.partitions.insert(record.partition);
            if let IngestCall::Unreadable(_) = record.call {
                return true;
            }

            let Some(footprint) = record_footprint(registry, registered, ring, &record) else { return false };
            combined.partitions = combined.partitions.union(footprint.partitions);
            combined.keys.extend(footprint.keys);
            header.is_import || combined.partitions != all
        });

    let footprint = if is_narrow { combined } else { Footprint { partitions: all, ..order } };
    Some(Keys { footprint, home: None, is_exclusive: !is_narrow, serial: registered.serial })
}

/// Returns the footprint of a record in a multi-partition batch for the procedure `registered`.
pub(crate) fn record_footprint(
    registry: &Registry,
    registered: &RegisteredProcedure,
    ring: &Ring,
    record: &IngestRecord<'_>,
) -> Option<Footprint> {
    let (procedure, parameters) = match record.call {
        IngestCall::Parameters(parameters) => (&registered.procedure, parameters),
        IngestCall::Other(procedure, parameters) => (&registry.get(procedure).procedure, parameters),
        IngestCall::Unreadable(_) => return None,
    };

    match procedure.code {
        Code::Single(_) => {
            Some(Footprint { partitions: PartitionSet::one(record.partition), ..Footprint::default() })
        }
        Code::Multi(_) => footprint(procedure, ring, parameters),
    }
}

/// Returns a call's footprint, unless the procedure has none, panics or returns an invalid one.
fn footprint(procedure: &Procedure, ring: &Ring, parameters: &[u8]) -> Option<Footprint> {
    let code = procedure.footprint.as_ref()?;
    let footprint = catch_unwind(AssertUnwindSafe(|| code(ring, parameters))).ok()??;
    let is_valid = footprint.partitions.is_subset(PartitionSet::all(ring.partitions()));
    (is_valid && !footprint.partitions.is_empty()).then_some(footprint)
}
