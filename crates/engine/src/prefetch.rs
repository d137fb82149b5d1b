//! Calls whose turn comes soon: what a group of them will look at is asked of memory before the first one
//! runs. That is the rows of their keys, then what their procedures foresee from those rows.
//!
//! Changes no answer. It never knows: what procedures do, beyond the tables they say they touch and what they
//! foresee.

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

/// A hint costs every call some lookups, and only spares time where it foresees something. It is worth that
/// if one in so many does.
const HINTS_PER_GAIN_MAX: usize = 8;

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
    /// False once the hints of a group have foreseen too little.
    asks_hints: bool,
}

impl<'a, I: Iterator<Item = UpcomingCall<'a>>> Prefetcher<'a, I> {
    pub(crate) fn new(calls: I) -> Prefetcher<'a, I> {
        Prefetcher { calls, group: Vec::with_capacity(RowPrefetch::KEYS), done: 0, asks_hints: true }
    }

    /// A call's turn comes.
    #[inline]
    pub(crate) fn advance<S: Stores + ?Sized>(&mut self, stores: &S) {
        if self.done == self.group.len() {
            self.done = 0;
            self.group.clear();
            self.group.extend(self.calls.by_ref().take(RowPrefetch::KEYS));
            prefetch_rows(&self.group, stores);
            self.asks_hints = self.asks_hints && follow_hints(&self.group, stores);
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

/// Asks for what the procedures foresee, and answers whether that was worth it.
#[inline(never)]
fn follow_hints<S: Stores + ?Sized>(group: &[UpcomingCall<'_>], stores: &S) -> bool {
    let mut hints = 0;
    let foreseen = group.iter().filter_map(|call| {
        let (hint, store) = (call.registered.procedure.prefetch_hint?, stores.store(call.partition?)?);
        hints += 1;
        Some((store, hint(store, &call.registered.tables, call.parameters)?))
    });
    let foreseen: Vec<_> = foreseen.collect();
    foreseen.iter().for_each(|(store, group)| store.prefetch_group_row(*group));
    foreseen.iter().for_each(|(store, group)| store.prefetch_group_strings(*group));
    hints <= foreseen.len() * HINTS_PER_GAIN_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tollgate_procedures::{Abort, Procedure, Tx};
    use tollgate_registry::Registry;
    use tollgate_schema::catalog::TableId;
    use tollgate_storage::GroupPrefetch;

    thread_local!(static HINTS: Cell<usize> = const { Cell::new(0) });

    /// It foresees a group for any call with parameters.
    fn hint(store: &Store, _tables: &[TableId], parameters: &[u8]) -> Option<GroupPrefetch> {
        HINTS.set(HINTS.get() + 1);
        parameters.first()?;
        store.prefetch_group(store.catalog().find("names")?, parameters)
    }

    fn echo(_tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
        Ok(id)
    }

    #[test]
    fn hints_end_with_the_first_group_in_which_few_foresee_something() {
        let ddl = "CREATE TABLE cards (id BIGINT NOT NULL, name VARCHAR(9), PRIMARY KEY (id));
            PARTITION TABLE cards ON COLUMN id;
            CREATE VIEW names (name, total) AS SELECT name, COUNT(*) FROM cards GROUP BY name;";
        let procedure = Procedure::single("Echo", ["id"], echo).touching(["cards"]).foreseeing(hint);
        let registry = Registry::new().schema("test", ddl, vec![procedure]).unwrap();
        let registered = registry.get(registry.find("Echo").unwrap());
        let store = Store::new(registry.catalog().clone());
        for (one_in, expected) in [(16, RowPrefetch::KEYS), (8, 100), (1, 100)] {
            let parameters = (0..100).map(|call| if call % one_in == 0 { &b"name"[..] } else { b"" });
            let calls = parameters.map(|parameters| UpcomingCall::in_partition(registered, 0, parameters));
            let mut prefetcher = Prefetcher::new(calls);
            (0..100).for_each(|_| prefetcher.advance(&store));
            assert_eq!(HINTS.take(), expected, "one in {one_in}");
        }
    }
}
