//! Access by time, key and index to a table that has rows on disk.
//!
//! Queries on snapshots are planned as full scans, which suits tables in memory. The disk tier is ordered,
//! so the scan can skip the rows that constant conditions exclude. It still evaluates all conditions.

use super::{
    Context, Flow,
    scan::{index_bounds, push_key},
    try_flow,
};
use crate::{
    Datum,
    error::Result,
    expression::Expr,
    plan::{Access, Path, Scan, TimeBound},
};
use std::{collections::BTreeSet, ops::Bound};
use tollgate_schema::row::RowRef;
use tollgate_storage::tier::{Direction, RowStream, TableReader};

impl Access {
    /// Returns `false` if the lookup needs an index that is still being built.
    pub(super) fn is_built(&self, reader: TableReader<'_>) -> bool {
        !matches!(self.path, Path::Index(index) if !reader.is_index_built(index))
    }
}

impl Scan {
    /// Restricts a reader to the disk rows in the scan's time range.
    pub(crate) fn prune<'a>(&self, reader: TableReader<'a>, context: &mut Context<'_>) -> TableReader<'a> {
        if self.time_bounds.is_empty() {
            return reader;
        }

        let Some(time) = reader.time_column() else { return reader };
        let [from, to] = time_range(&self.time_bounds, time, context);
        reader.prune(from..=to.max(from))
    }

    /// Visits the rows with the prefix `key` in an index that is not built yet. It uses the next best lookup,
    /// so that creating an index does not turn a statement into a table scan.
    pub(super) fn scan_for_key(
        &self,
        reader: TableReader<'_>,
        index: usize,
        key: &[u8],
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
    ) -> Result<Flow> {
        let table = context.partitions.catalog().table(self.table);
        let uniques = table.uniques.iter().map(|unique| &unique.columns);
        let columns = table.indexes.iter().map(|index| &index.columns).chain(uniques).nth(index);
        let columns = &columns.expect("the plan uses an existing index")[..self.access.keys.len()];

        let reader = self.prune(reader, context);
        let candidates = match self.fallbacks.iter().find(|access| access.is_built(reader)) {
            Some(access) => rows(reader, access, context)?,
            None => reader.rows(Direction::Backward),
        };

        let mut row_key = Vec::new();
        for row in candidates {
            context.spend(1)?;
            row_key.clear();

            let mut loads = columns.iter().map(|column| &self.columns[*column]);
            if loads.all(|load| push_key(&load.read(row.row()), load.column_type, &mut row_key))
                && row_key == key
            {
                try_flow!(visit(context, row.row()));
            }
        }

        Ok(Flow::Continue)
    }
}

/// Returns the lowest and highest value of the column `time` that all `bounds` allow.
fn time_range(bounds: &[TimeBound], time: usize, context: &mut Context<'_>) -> [i64; 2] {
    let mut from = i64::MIN;
    let mut to = i64::MAX;
    for bound in bounds {
        match bound {
            TimeBound::From(column, value) if *column == time => from = from.max(extremes(value, context)[0]),
            TimeBound::To(column, value) if *column == time => to = to.min(extremes(value, context)[1]),
            TimeBound::From(..) | TimeBound::To(..) => {}
            TimeBound::Any(branches) => {
                let [lowest, highest] = hull(branches.iter().map(|branch| time_range(branch, time, context)));
                from = from.max(lowest);
                to = to.min(highest);
            }
        }
    }

    [from, to]
}

const UNBOUNDED: [i64; 2] = [i64::MIN, i64::MAX];

/// Returns the lowest and highest time in a value or array.
fn extremes(expr: &Expr, context: &mut Context<'_>) -> [i64; 2] {
    // The condition itself reports an error, but only if a row reaches it.
    let Ok(value) = expr.value(context) else { return UNBOUNDED };

    let values =
        if matches!(value, Datum::Array(_)) { value.elements() } else { std::slice::from_ref(&value) };
    hull(values.iter().filter_map(|value| match value {
        Datum::Null => None,
        Datum::Timestamp(time) | Datum::Integer(time) => Some([*time; 2]),
        _ => Some(UNBOUNDED),
    }))
}

/// Returns the smallest range that contains all `ranges`.
fn hull(ranges: impl Iterator<Item = [i64; 2]>) -> [i64; 2] {
    ranges.fold([i64::MAX, i64::MIN], |[from, to], [lowest, highest]| [from.min(lowest), to.max(highest)])
}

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
