//! Key and index access to a read snapshot of a table that has rows on disk.
//!
//! Queries on snapshots are planned as full scans, which suits tables in memory. The disk tier is ordered,
//! so the scan can skip the rows that constant conditions exclude. It still evaluates all conditions.

use super::{
    Context,
    scan::{index_bounds, push_key},
};
use crate::{
    Datum,
    error::Result,
    plan::{Access, Path},
};
use std::{collections::BTreeSet, ops::Bound};
use tollgate_storage::tier::{Direction, RowStream, TableReader};

/// Returns the rows that `access` selects.
pub(super) fn rows<'a>(
    reader: TableReader<'a>,
    access: &Access,
    context: &mut Context<'_>,
) -> Result<RowStream<'a>> {
    let mut keys = BTreeSet::from([Vec::new()]);
    for (position, (expr, column_type)) in access.keys.iter().enumerate() {
        let value = expr.value(context)?;
        let values =
            if access.list == Some(position) { value.elements() } else { std::slice::from_ref(&value) };
        let pairs = keys.iter().flat_map(|key| values.iter().map(|value| (key.clone(), value)));

        keys = pairs
            .filter_map(|(mut key, value)| push_key(value, *column_type, &mut key).then_some(key))
            .collect();
    }

    let path = access.path;
    let bounds = access.bounds(context)?;
    let rows_of = move |key: Vec<u8>| -> Option<RowStream<'a>> {
        match path {
            Path::Index(index) => {
                let bounds = index_bounds(&key, &bounds)?;
                let [from, to] = bounds.each_ref().map(|bound| Bound::as_ref(bound).map(Vec::as_slice));
                Some(reader.index_range(index, from, to, Direction::Forward))
            }
            Path::History => {
                let [from, to] = bounds.each_ref().map(|bound| match bound {
                    Some((Datum::Timestamp(time) | Datum::Integer(time), _)) => Some(*time),
                    _ => None,
                });
                let times = from.unwrap_or(i64::MIN)..=to.unwrap_or(i64::MAX);
                (!times.is_empty()).then(|| reader.history(&key, times, Direction::Backward))
            }
            Path::PrimaryKey => Some(Box::new(reader.get(&key).into_iter())),
            Path::Group | Path::FullScan => unreachable!("{path:?} is not a lookup in a table"),
        }
    };

    Ok(Box::new(keys.into_iter().filter_map(rows_of).flatten()))
}
