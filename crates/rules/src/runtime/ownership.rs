//! Determines the [cell](tollgate_schema::cell) of a ledger's holder, so that an operator's change cannot end
//! up in a cell that never decides the holder's events.
//!
//! The key of an entity that lies within the cell key does not reveal its cell. Its stored events do.

use crate::model::{EntityPath, HistoryPath, Policies, Policy};
use std::ops::Bound;
use tollgate_procedures::{abort::Abort, transaction::MultiTx};
use tollgate_schema::{
    record::column_value,
    ring::Ring,
    value::{Value, convert},
};
use tollgate_storage::{Store, key, tier::Direction};

/// The entities that hold one ledger and lie within the cell key.
pub struct NestedHolders<'a> {
    ring: &'a Ring,
    cell_key: &'a str,
    /// The policies with the position of the entity. This is never empty.
    entities: Vec<(&'a Policy, usize)>,
}

impl<'a> NestedHolders<'a> {
    /// Returns `None` unless the holders of the ledger with this stored name lie within `cell_key`. `ring`
    /// must be that of the stores that are searched.
    pub fn find(policies: &'a Policies, ring: &'a Ring, cell_key: &'a str, ledger: &str) -> Option<Self> {
        let mut entities = Vec::new();
        for policy in policies.iter() {
            for (position, entity) in policy.sources.entities.iter().enumerate() {
                let holds = entity.ledgers.iter().any(|held| held.full_name == ledger)
                    || position == 0 && policy.sources.suppressions == ledger;
                let is_within =
                    entity.within.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(cell_key));
                if holds && is_within && !entity.column.eq_ignore_ascii_case(cell_key) {
                    entities.push((&**policy, position));
                }
            }
        }

        (!entities.is_empty()).then_some(NestedHolders { ring, cell_key, entities })
    }

    /// Returns the cell key of a holder, if an index finds one of its events in `stores`.
    pub fn cell_key_of(&self, stores: &[&Store], holder: &str) -> Option<Value> {
        self.indexed(stores[0]).find_map(|(entity, path)| {
            let value = convert(&Value::from(holder), entity.key_type).ok()?;
            let mut encoded = Vec::new();
            match &value {
                Value::Varchar(text) => key::push_text(Some(text.as_bytes()), &mut encoded),
                number => key::push_integer(number.as_integer()?, entity.key_type, &mut encoded),
            }

            let home = usize::from(self.ring.partition_of_value(&value)?);
            let stores = if path.is_scattered { stores } else { &stores[home..=home] };
            stores.iter().find_map(|store| {
                let reader = store.reader(path.table);
                let bound = Bound::Included(&encoded[..]);
                let mut rows = match path.index {
                    Some(index) => reader.index_range(index, bound, bound, Direction::Backward),
                    None => reader.history(&encoded, i64::MIN..=i64::MAX, Direction::Backward),
                };

                let table = store.catalog().table(path.table);
                Some(column_value(table, rows.next()?.row(), table.column(self.cell_key)?))
            })
        })
    }

    fn indexed(&self, store: &Store) -> impl Iterator<Item = (&EntityPath, HistoryPath)> {
        self.entities.iter().filter_map(|&(policy, position)| {
            Some((&policy.sources.entities[position], policy.event_path(store.catalog(), position)?))
        })
    }

    /// Parses and normalizes a value of the cell key that a user has entered.
    fn parse(&self, store: &Store, text: &str) -> Result<Value, Abort> {
        let event = &self.entities[0].0.event;
        let table = store.catalog().table(event.table);
        let column = &table.columns[table.column(self.cell_key).expect("`within` names a column")];

        let normalizer = event.normalizer(&column.name);
        let value = convert(&Value::from(&*normalizer.apply(text)), column.column_type).ok();
        value.filter(|value| !value.is_null()).ok_or_else(|| {
            Abort::user(format!("within: expected a {} of type {}", self.cell_key, column.column_type))
        })
    }
}

/// The use that a call makes of a holder's entries.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// A read that has found no entries, which is only meaningful in the holder's cell.
    EmptyRead,
    /// A write, with the holder's cell key if the caller has stated it.
    Write { within: Option<&'a str> },
}

/// Checks that a holder that lies within the cell key belongs to this cell.
///
/// # Errors
///
/// Fails if the holder belongs to another cell, or if nothing shows that it belongs to this one.
pub(crate) fn check_holder(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    (ledger, holder): (&str, &str),
    purpose: Purpose<'_>,
) -> Result<(), Abort> {
    let ring = tx.ring();
    let Some(cell) = ring.cell() else { return Ok(()) };
    let cell_key = &cell.ownership.key;
    let Some(holders) = NestedHolders::find(policies, ring, cell_key, ledger) else { return Ok(()) };

    let stores = Vec::from_iter(tx.stores().iter().map(|store| &**store));
    if let Purpose::Write { within: Some(text) } = purpose {
        return Ok(cell.check(&holders.parse(stores[0], text)?)?);
    }
    if holders.cell_key_of(&stores, holder).is_some() {
        return Ok(());
    }

    let (policy, position) = holders.entities[0];
    let entity = &policy.sources.entities[position].name;
    let is_indexed = holders.indexed(stores[0]).next().is_some();
    let absent =
        format!("cell {} has no events of this {entity}, which may belong to another cell", cell.name);
    let remedy = format!("state its {cell_key} with --within, or with `within` in the request");

    Err(Abort::user(match purpose {
        Purpose::EmptyRead if is_indexed => {
            format!("{absent}; send the request to the cell of its {cell_key}")
        }
        Purpose::EmptyRead => return Ok(()),
        Purpose::Write { .. } if is_indexed => format!("{absent}; {remedy}"),
        Purpose::Write { .. } => format!(
            "cannot determine the cell of this {entity}, because its events have no index; {remedy}, or run {}",
            policy.missing_index(stores[0].catalog(), position).unwrap_or_default()
        ),
    }))
}
