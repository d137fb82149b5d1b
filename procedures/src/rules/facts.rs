//! What rules look at, in the store: the rows of the entities that an event is about, and lists.

use super::{
    language::Facts,
    policy::{EntityPath, HistoryPath, Policy},
};
use std::ops::Bound;
use tollgate_schema::{
    row::RowRef,
    store::{Store, key},
    types::Type,
    value::{NULL_BIGINT, Value},
};

/// For one event.
pub(super) struct StoredFacts<'a> {
    policy: &'a Policy,
    /// The event's partition.
    home: &'a Store,
    /// All partitions, if entities live in others.
    all: &'a [&'a Store],
    /// The event's values.
    event: &'a [Value],
    now_us: i64,
}

impl<'a> StoredFacts<'a> {
    pub(super) fn new(
        policy: &'a Policy,
        home: &'a Store,
        all: &'a [&'a Store],
        event: &'a [Value],
        now_us: i64,
    ) -> StoredFacts<'a> {
        StoredFacts { policy, home, all, event, now_us }
    }

    /// The partitions that may have rows of an entity.
    fn stores(&self, entity: &EntityPath) -> &'a [&'a Store] {
        if entity.is_home { &[] } else { self.all }
    }
}

/// What the rows of an entity are found by: most keys are numbers, for which there is a quicker way.
enum Key {
    Integer(i64),
    /// In the encoding of indexes.
    Text(Vec<u8>),
}

impl Key {
    /// `None`: the event does not say whom it is about.
    fn new(value: &Value, column_type: Type) -> Option<Key> {
        match value {
            Value::Null => None,
            Value::Varchar(_) => Some(Key::Text(encoded(value, column_type))),
            value => value.as_integer().map(Key::Integer),
        }
    }
}

/// The encoding of a key, for indexes; empty for NULL.
pub(super) fn encoded(value: &Value, column_type: Type) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(24);
    match value {
        Value::Varchar(text) => key::push_text(Some(text.as_bytes()), &mut bytes),
        value => {
            if let Some(number) = value.as_integer() {
                key::push_integer(number, column_type, &mut bytes);
            }
        }
    }
    bytes
}

impl Facts for StoredFacts<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.event[self.policy.entities[entity].value] != Value::Null
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        let path = &self.policy.entities[entity];
        let table = path.row?;
        let key = Key::new(&self.event[path.value], path.key_type)?;
        let find = |store: &'_ Store| match &key {
            Key::Integer(key) => store.find_int(table, *key),
            Key::Text(key) => store.find(table, key),
        };
        match self.stores(path) {
            [] => find(self.home).map(|id| self.home.row(table, id)),
            stores => stores.iter().find_map(|store| Some(store.row(table, find(store)?))),
        }
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        until_us: i64,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let path = &self.policy.entities[entity];
        let history = path.histories[history];
        let value = &self.event[path.value];
        let Some(key) = Key::new(value, path.key_type) else { return };
        let stores = self.stores(path);
        if stores.is_empty() && history.index.is_none() {
            let rows = match &key {
                Key::Integer(key) => self.home.history(history.table, *key),
                Key::Text(key) => self.home.history_bytes(history.table, key),
            };
            return rows.up_to(until_us).visit(visit);
        }
        let key = encoded(value, path.key_type);
        let stores = if stores.is_empty() { std::slice::from_ref(&self.home) } else { stores };
        let mut newest: Vec<_> = stores
            .iter()
            .map(|store| newest_first(store, history, key.clone(), until_us).peekable())
            .collect();
        let time = |row: &RowRef<'_>| row.integer(history.time_offset, 8);
        loop {
            let next = newest.iter_mut().filter_map(|rows| {
                let at = time(rows.peek()?);
                Some((at, rows))
            });
            // Of equal ones the last, as a history has them.
            let Some(row) = next.max_by_key(|(at, _)| *at).and_then(|(_, rows)| rows.next()) else { return };
            if !visit(row) {
                return;
            }
        }
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        let Some(lists) = self.policy.lists_table else { return false };
        let shown;
        let entry = match value {
            Value::Null => return false,
            Value::Varchar(text) => text,
            value => {
                shown = value.to_string();
                &shown
            }
        };
        let list = &self.policy.lists[list].name;
        let mut key = Vec::with_capacity(64);
        key::push_text(Some(list.as_bytes()), &mut key);
        key::push_text(Some(entry.as_bytes()), &mut key);
        let Some(found) = self.home.find(lists.table, &key).filter(|_| !entry.is_empty()) else {
            return false;
        };
        let until_us = self.home.fixed_of(lists.table, found).integer(lists.until_offset, 8);
        until_us == NULL_BIGINT || until_us > self.now_us
    }
}

/// The rows of a key in one partition, from the newest not later than that.
fn newest_first<'a>(
    store: &'a Store,
    history: HistoryPath,
    key: Vec<u8>,
    until_us: i64,
) -> Box<dyn Iterator<Item = RowRef<'a>> + 'a> {
    let Some(index) = history.index else {
        return Box::new(store.history_bytes(history.table, &key).up_to(until_us));
    };
    // An index is read forwards, so it is read in pieces that reach back further and further.
    const DAY_US: i64 = 86_400_000_000;
    const PIECES_US: [i64; 5] = [DAY_US, 8 * DAY_US, 64 * DAY_US, 512 * DAY_US, i64::MAX];
    let at = move |time_us: i64| -> Vec<u8> {
        let mut bound = key.clone();
        key::push_integer(time_us, Type::Timestamp, &mut bound);
        bound
    };
    let mut before_us = until_us;
    Box::new(PIECES_US.into_iter().flat_map(move |width_us| {
        let from_us = until_us.saturating_sub(width_us).max(i64::MIN + 1);
        let (from, to) = (at(from_us), at(before_us));
        before_us = from_us;
        let rows = store.index_range(
            history.table,
            index,
            Bound::Excluded(from.as_slice()),
            Bound::Included(to.as_slice()),
        );
        rows.backwards()
    }))
}
