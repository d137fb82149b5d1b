//! Calls whose turn comes soon: what they will look at is asked of memory before they run, so that it is in
//! the cache by then. A call is looked at several times: the place of its key, then the newest rows there,
//! then what those lead to, then the group of a view that it will count, each as long before its turn as
//! memory takes to answer.
//!
//! Changes no answer. It never knows: what procedures do, beyond the tables they say they touch and what they
//! foresee.

use super::{
    call::{Batch, Call, Form, PartitionId, Target},
    partition::Partition,
};
use tollgate_procedures::{Kind, registry::Registered};
use tollgate_schema::{
    codec::ParamReader,
    store::{GroupAhead, RowAhead, Store, prefetch_line},
};

/// Calls before its turn that a call is looked at.
const KEY: usize = 12;
const POINTERS: usize = 9;
const ROWS: usize = 7;
const REST: usize = 4;
const GROUP: usize = 2;
const GROUP_STRINGS: usize = 1;
const _: () = assert!(PLACES > KEY && KEY > POINTERS && POINTERS > ROWS);
const _: () = assert!(ROWS > REST && REST > GROUP && GROUP > GROUP_STRINGS);

/// So far behind a call's parameters the bytes of its batch are asked for: another processor may have them.
const BYTES_AHEAD: usize = 512;

/// Rows are asked for in so many of the tables that a procedure touches.
const TABLES_MAX: usize = 4;

/// Calls that are known at a time.
const PLACES: usize = 16;

/// A call whose turn comes.
#[derive(Clone, Copy)]
pub(crate) struct UpcomingCall<'a> {
    registered: &'a Registered,
    parameters: &'a [u8],
    /// The partition and the key, if the call looks at tables by its key.
    key: Option<(PartitionId, i64)>,
    rows: [RowAhead; TABLES_MAX],
    group: Option<GroupAhead>,
}

impl<'a> UpcomingCall<'a> {
    #[inline]
    pub(crate) fn of_call(registered: &'a Registered, batch: &'a Batch, call: &Call) -> UpcomingCall<'a> {
        let ahead = batch.bytes.as_ptr().wrapping_add(call.parameters.start as usize + BYTES_AHEAD);
        (0..3).for_each(|line| prefetch_line(ahead.wrapping_add(64 * line)));
        match (call.target, call.form) {
            (Target::Partition(id), Form::Parameters) => {
                UpcomingCall::in_partition(registered, id, batch.parameters(call))
            }
            _ => UpcomingCall {
                registered,
                parameters: &[],
                key: None,
                rows: [RowAhead::NONE; TABLES_MAX],
                group: None,
            },
        }
    }

    /// `parameters`: those of a call, or something else.
    #[inline]
    pub(crate) fn in_partition(
        registered: &'a Registered,
        id: PartitionId,
        parameters: &'a [u8],
    ) -> UpcomingCall<'a> {
        let looks =
            registered.procedure.kind == Kind::Single { parameter: 0 } && !registered.reads_tables.is_empty();
        let key = looks.then(|| ParamReader::new(parameters).ok()?.take_integer()).flatten();
        UpcomingCall {
            registered,
            parameters,
            key: key.map(|key| (id, key)),
            rows: [RowAhead::NONE; TABLES_MAX],
            group: None,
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

/// Some calls, in turn, and what is known of those to come.
pub(crate) struct Prefetcher<'a, I> {
    turns: I,
    /// Calls that were looked at, and how many of them had their turn.
    known: usize,
    done: usize,
    places: [Option<UpcomingCall<'a>>; PLACES],
}

impl<'a, I: Iterator<Item = UpcomingCall<'a>>> Prefetcher<'a, I> {
    pub(crate) fn new<S: Stores + ?Sized>(turns: I, stores: &S) -> Prefetcher<'a, I> {
        let mut prefetcher = Prefetcher { turns, known: 0, done: 0, places: [None; PLACES] };
        // The first ones have no turns before theirs: all of them now.
        (0..KEY).for_each(|_| prefetcher.look_at_next(stores));
        (0..POINTERS).for_each(|at| prefetcher.ask(at, stores, Store::prefetch_pointer));
        (0..ROWS).for_each(|at| prefetcher.ask(at, stores, Store::prefetch_row));
        (0..REST).for_each(|at| prefetcher.ask_rest(at, stores));
        (0..GROUP).for_each(|at| prefetcher.ask_group(at, stores, Store::prefetch_group_row));
        prefetcher
    }

    /// A call's turn comes.
    #[inline]
    pub(crate) fn advance<S: Stores + ?Sized>(&mut self, stores: &S) {
        self.look_at_next(stores);
        self.ask(self.done + POINTERS, stores, Store::prefetch_pointer);
        self.ask(self.done + ROWS, stores, Store::prefetch_row);
        self.ask_rest(self.done + REST, stores);
        self.ask(self.done + GROUP, stores, Store::prefetch_row);
        self.ask_group(self.done + GROUP, stores, Store::prefetch_group_row);
        self.ask_group(self.done + GROUP_STRINGS, stores, Store::prefetch_group_strings);
        self.done += 1;
    }

    #[inline]
    fn look_at_next<S: Stores + ?Sized>(&mut self, stores: &S) {
        let Some(turn) = self.turns.next() else { return };
        let turn = self.places[self.known % PLACES].insert(turn);
        self.known += 1;
        if let Some((partition, key)) = turn.key
            && let Some(store) = stores.store(partition)
        {
            for (row, table) in turn.rows.iter_mut().zip(&turn.registered.reads_tables) {
                *row = store.prefetch_key(*table, key);
            }
        }
    }

    /// The call at that place, if there is one.
    #[inline]
    fn turn(&self, at: usize) -> Option<&UpcomingCall<'a>> {
        self.places[at % PLACES].as_ref().filter(|_| at < self.known)
    }

    /// Asks for something of each table that a call touches.
    #[inline]
    fn ask<S: Stores + ?Sized>(
        &mut self,
        at: usize,
        stores: &S,
        step: impl Fn(&Store, RowAhead) -> RowAhead,
    ) {
        if at < self.known
            && let Some(UpcomingCall { registered, key: Some((partition, _)), rows, .. }) =
                &mut self.places[at % PLACES]
            && let Some(store) = stores.store(*partition)
        {
            for row in rows.iter_mut().take(registered.reads_tables.len()) {
                *row = step(store, *row);
            }
        }
    }

    /// Asks for the rest, and for what can be foreseen now that the rows are here.
    #[inline]
    fn ask_rest<S: Stores + ?Sized>(&mut self, at: usize, stores: &S) {
        self.ask(at, stores, Store::prefetch_rest);
        if let Some(&UpcomingCall { registered, parameters, key: Some((partition, _)), .. }) = self.turn(at)
            && let Some(prefetch_hint) = registered.procedure.prefetch_hint
            && let Some(store) = stores.store(partition)
            && let Some(place) = &mut self.places[at % PLACES]
        {
            place.group = prefetch_hint(store, &registered.tables, parameters);
        }
    }

    #[inline]
    fn ask_group<S: Stores + ?Sized>(&self, at: usize, stores: &S, ask: impl Fn(&Store, GroupAhead)) {
        if let Some(&UpcomingCall { group: Some(group), key: Some((partition, _)), .. }) = self.turn(at)
            && let Some(store) = stores.store(partition)
        {
            ask(store, group);
        }
    }
}
