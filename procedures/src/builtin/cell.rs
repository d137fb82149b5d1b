//! Records which keys a [cell](tollgate_schema::cell) holds, so that a changed configuration cannot make it
//! decide events whose history it lacks.

use super::tables::TollgateCellRef;
use crate::abort::Abort;
use tollgate_schema::{
    cell::{Ownership, Partitioner, key_column},
    value::Value,
};
use tollgate_storage::{Store, dynamic};

pub const TABLE: &str = "TOLLGATE_CELL";

/// Returns the ownership in `store`, which must be partition 0, or `None` if the database holds all keys.
pub fn read(store: &Store) -> Option<Ownership> {
    let row = store.scan(store.catalog().find(TABLE)?).next()?;
    let row = TollgateCellRef::from(row.row());
    let partitioner = Partitioner::ALL.into_iter().find(|known| known.name() == row.partitioner());

    Some(Ownership {
        key: row.key_column().to_string(),
        partitioner: partitioner.expect("the stored partitioner is known"),
        topic_partitions: row.topic_partitions() as u16,
        partitions: row.partitions().parse().expect("the stored partitions are valid"),
    })
}

/// Records the ownership in `store`, which must be partition 0, unless it already has one.
///
/// # Errors
///
/// Fails if the write does.
pub fn record(store: &mut Store, ownership: &Ownership) -> Result<(), Abort> {
    if read(store).is_some() {
        return Ok(());
    }

    let missing = || Abort::user("the database predates cells; start it once without [cell]");
    let table = store.catalog().find(TABLE).ok_or_else(missing)?;
    let row = [
        ownership.key.as_str().into(),
        ownership.partitioner.name().into(),
        Value::Integer(ownership.topic_partitions.into()),
        ownership.partitions.to_string().as_str().into(),
    ];
    Ok(dynamic::insert(store, table, &row, 0)?)
}

/// Checks that a node with the `configured` ownership may serve the database, whose partitions are `stores`.
///
/// # Errors
///
/// Fails if the database holds other keys.
pub fn check(stores: &[&Store], configured: Option<&Ownership>) -> Result<(), Abort> {
    const SPLIT: &str = "back it up and run `tollgate restore --cell` (docs/operations/cells.md)";

    let has_keys = |key: &str| {
        let mut tables = (0..).zip(&stores[0].catalog().tables);
        tables.any(|(id, table)| {
            key_column(table, key).is_some() && stores.iter().any(|store| store.estimated_count(id) > 0)
        })
    };

    match (read(stores[0]), configured) {
        (Some(stored), None) => Err(Abort::user(format!(
            "the database is a cell that holds only {stored}, but the configuration has no [cell] section; \
             restore that section"
        ))),
        (Some(stored), Some(configured)) if stored != *configured => Err(Abort::user(format!(
            "the database holds {stored}, but [cell] specifies {configured}; correct the section, or to \
             split the cell, {SPLIT}"
        ))),
        (None, Some(configured)) if has_keys(&configured.key) => Err(Abort::user(format!(
            "the database holds the keys of all cells; remove [cell], or to make it a cell, {SPLIT}"
        ))),
        _ => Ok(()),
    }
}
