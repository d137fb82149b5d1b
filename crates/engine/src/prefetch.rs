//! Prefetches the rows of a group of calls into the CPU cache before the first one runs, based on their
//! routed events or the tables that their procedures declare. Prefetching never affects results.

use crate::{
    call::{Batch, Call, PartitionId, PayloadKind, Target},
    partition::Partition,
};
use tollgate_procedures::{
    Kind,
    partitions::{Lookup, RoutedEvent},
};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_schema::codec::{ParamReader, RawParam};
use tollgate_storage::{Extent, KeyTag, RowPrefetch, Store, key, prefetch_line};

/// Prefetch distance within the batch buffer, which may still be in another CPU's cache.
const BYTES_AHEAD: usize = 2048;

/// The number of history rows that a compiled procedure typically reads.
const PROCEDURE_ROWS: usize = 4;
/// The number of history rows that a policy's windows typically read.
const POLICY_ROWS: usize = 32;

/// A call that is about to run.
#[derive(Clone, Copy)]
pub(crate) struct UpcomingCall<'a> {
    registered: &'a RegisteredProcedure,
    parameters: &'a [u8],
    /// The partition to prefetch from, or `None` to skip prefetching.
    partition: Option<PartitionId>,
    /// The keys of a routed event, which replace the partitioning key.
    lookups: &'a [Lookup],
}

impl<'a> UpcomingCall<'a> {
    #[inline]
    pub(crate) fn from_call(
        registered: &'a RegisteredProcedure,
        batch: &'a Batch,
        call: &Call,
    ) -> UpcomingCall<'a> {
        let parameters = batch.parameters(call);
        for line in 0..2 {
            prefetch_line(parameters.as_ptr().wrapping_add(BYTES_AHEAD + 64 * line));
        }

        match (call.target, call.payload_kind) {
            (Target::Partition(id), PayloadKind::Parameters) => {
                UpcomingCall::in_partition(registered, id, parameters)
            }
            _ => UpcomingCall { registered, parameters, partition: None, lookups: &[] },
        }
    }

    /// Creates a single-partition call. If `parameters` is malformed, nothing is prefetched.
    #[inline]
    pub(crate) fn in_partition(
        registered: &'a RegisteredProcedure,
        id: PartitionId,
        parameters: &'a [u8],
    ) -> UpcomingCall<'a> {
        UpcomingCall {
            registered,
            parameters,
            partition: (!registered.reads_tables.is_empty()).then_some(id),
            lookups: &[],
        }
    }

    /// Uses the keys of the call's event, if it has been routed.
    #[inline]
    pub(crate) fn with_event(self, event: Option<&'a RoutedEvent>) -> UpcomingCall<'a> {
        event.map_or(self, |event| UpcomingCall { partition: None, lookups: &event.lookups, ..self })
    }

    /// Returns the call's partitioning key. `scratch` is a buffer for encoding string keys.
    #[inline]
    fn key(&self, scratch: &mut Vec<u8>) -> Option<KeyTag> {
        let Kind::Single { parameter } = self.registered.procedure.kind else { return None };
        let mut reader = ParamReader::new(self.parameters).ok()?;
        if parameter == 0
            && let Some(key) = reader.take_integer()
        {
            return Some(KeyTag::from_integer(key));
        }

        match reader.nth(parameter)?.ok()? {
            RawParam::Varchar(text) => {
                scratch.clear();
                key::push_text(Some(text.as_bytes()), scratch);
                Some(KeyTag::from_encoded(scratch))
            }
            other => other.as_integer().map(KeyTag::from_integer),
        }
    }
}

/// Access to the store of each partition.
pub(crate) trait Stores {
    fn store(&self, id: PartitionId) -> Option<&Store>;
}

impl Stores for [Option<Box<Partition>>] {
    #[inline]
    fn store(&self, id: PartitionId) -> Option<&Store> {
        Some(self.get(usize::from(id))?.as_ref()?.store())
    }
}

/// A cursor over upcoming calls that prefetches their rows one group at a time.
pub(crate) struct Prefetcher<I> {
    calls: I,
    /// The number of prefetched calls that have not started.
    ahead: usize,
}

impl<'a, I: Iterator<Item = UpcomingCall<'a>>> Prefetcher<I> {
    pub(crate) fn new(calls: I) -> Prefetcher<I> {
        Prefetcher { calls, ahead: 0 }
    }

    /// Advances to the next call, prefetching a new group if necessary. Call it before running each call.
    #[inline]
    pub(crate) fn advance<S: Stores + ?Sized>(&mut self, stores: &S) {
        if self.ahead == 0 {
            prefetch_rows(self.calls.by_ref().take(RowPrefetch::KEYS), stores);
            self.ahead = RowPrefetch::KEYS;
        }
        self.ahead -= 1;
    }
}

/// Prefetches the rows of about [`RowPrefetch::KEYS`] calls.
#[inline(never)]
pub(crate) fn prefetch_rows<'a, S: Stores + ?Sized>(
    group: impl Iterator<Item = UpcomingCall<'a>>,
    stores: &S,
) {
    let mut rows = RowPrefetch::default();
    let mut scratch = Vec::new();
    for call in group {
        let procedure = &call.registered.procedure;
        let newest_rows = if call.registered.policy.is_some() { POLICY_ROWS } else { PROCEDURE_ROWS };
        let extent = Extent { newest_rows, has_strings: procedure.reads_strings };

        for lookup in call.lookups {
            if let Some(store) = stores.store(lookup.partition) {
                rows.add(store, lookup.table, lookup.key, extent);
            }
        }

        if let Some(store) = call.partition.and_then(|id| stores.store(id))
            && let Some(key) = call.key(&mut scratch)
        {
            for table in call.registered.reads_tables.iter() {
                rows.add(store, *table, key, extent);
            }
        }
    }

    rows.run();
}
