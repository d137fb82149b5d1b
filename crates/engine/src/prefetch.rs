//! Prefetches the rows of a group of calls into the CPU cache before the first one runs, based on the tables
//! that their procedures declare. Prefetching never affects results.

use crate::{
    call::{Batch, Call, PartitionId, PayloadKind, Target},
    partition::Partition,
};
use tollgate_procedures::Kind;
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_schema::codec::{ParamReader, RawParam};
use tollgate_storage::{Extent, KeyTag, RowPrefetch, Store, key, prefetch_line};

/// So far behind a call's parameters the bytes of its batch are asked for: another processor may have them.
const BYTES_AHEAD: usize = 2048;

/// How many rows of a history a compiled procedure mostly looks at, and the windows of a policy.
const PROCEDURE_ROWS: usize = 4;
const POLICY_ROWS: usize = 32;

/// A call whose turn comes.
#[derive(Clone, Copy)]
pub(crate) struct UpcomingCall<'a> {
    registered: &'a RegisteredProcedure,
    parameters: &'a [u8],
    /// `None`: nothing is asked for.
    partition: Option<PartitionId>,
}

impl<'a> UpcomingCall<'a> {
    #[inline]
    pub(crate) fn of_call(
        registered: &'a RegisteredProcedure,
        batch: &'a Batch,
        call: &Call,
    ) -> UpcomingCall<'a> {
        let parameters = batch.parameters(call);
        (0..2).for_each(|line| prefetch_line(parameters.as_ptr().wrapping_add(BYTES_AHEAD + 64 * line)));
        match (call.target, call.form) {
            (Target::Partition(id), PayloadKind::Parameters) => {
                UpcomingCall::in_partition(registered, id, parameters)
            }
            _ => UpcomingCall { registered, parameters, partition: None },
        }
    }

    /// `parameters`: those of a call, or something else.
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
        }
    }

    /// Its partitioning key. `scratch`: memory for one that is a text.
    #[inline]
    fn key(&self, scratch: &mut Vec<u8>) -> Option<KeyTag> {
        let Kind::Single { parameter } = self.registered.procedure.kind else { return None };
        let mut reader = ParamReader::new(self.parameters).ok()?;
        if parameter == 0
            && let Some(key) = reader.take_integer()
        {
            return Some(KeyTag::of_integer(key));
        }
        match reader.nth(parameter)?.ok()? {
            RawParam::Varchar(text) => {
                scratch.clear();
                key::push_text(Some(text.as_bytes()), scratch);
                Some(KeyTag::of_encoded(scratch))
            }
            other => other.as_integer().map(KeyTag::of_integer),
        }
    }
}

/// Where the rows are that calls will look at.
pub(crate) trait Stores {
    fn store(&self, id: PartitionId) -> Option<&Store>;
}

impl Stores for [Option<Partition>] {
    #[inline]
    fn store(&self, id: PartitionId) -> Option<&Store> {
        Some(self.get(usize::from(id))?.as_ref()?.store())
    }
}

/// For calls of one partition.
impl Stores for Store {
    #[inline]
    fn store(&self, _id: PartitionId) -> Option<&Store> {
        Some(self)
    }
}

/// Goes ahead of some calls, a group at a time.
pub(crate) struct Prefetcher<'a, I> {
    calls: I,
    group: Vec<UpcomingCall<'a>>,
    /// Calls of the group that have had their turn.
    done: usize,
}

impl<'a, I: Iterator<Item = UpcomingCall<'a>>> Prefetcher<'a, I> {
    pub(crate) fn new(calls: I) -> Prefetcher<'a, I> {
        Prefetcher { calls, group: Vec::with_capacity(RowPrefetch::KEYS), done: 0 }
    }

    /// A call's turn comes.
    #[inline]
    pub(crate) fn advance<S: Stores + ?Sized>(&mut self, stores: &S) {
        if self.done == self.group.len() {
            self.done = 0;
            self.group.clear();
            self.group.extend(self.calls.by_ref().take(RowPrefetch::KEYS));
            prefetch_rows(&self.group, stores);
        }
        self.done += 1;
    }
}

#[inline(never)]
fn prefetch_rows<S: Stores + ?Sized>(group: &[UpcomingCall<'_>], stores: &S) {
    let (mut rows, mut scratch) = (RowPrefetch::default(), Vec::new());
    for (call, store) in group.iter().filter_map(|call| Some((call, stores.store(call.partition?)?))) {
        let Some(key) = call.key(&mut scratch) else { continue };
        let procedure = &call.registered.procedure;
        let newest_rows = if call.registered.policy.is_some() { POLICY_ROWS } else { PROCEDURE_ROWS };
        let extent = Extent { newest_rows, has_strings: procedure.reads_strings };
        call.registered.reads_tables.iter().for_each(|table| rows.add(store, *table, key, extent));
    }
    rows.run();
}
