//! Warms the caches from other threads, so that transactions rarely wait for the disk.

use super::{DiskError, DiskTable, cache::lock, format::Position, segment::Segment};
use crate::{Store, dynamic::push_value, key, shape::ShapeKind};
use std::{
    ops::RangeInclusive,
    sync::{Arc, Mutex, Weak},
};
use tollgate_schema::{
    catalog::TableId,
    value::{Value, convert},
};

/// The amount of a key's history that is read ahead. Larger keys are mostly served by running totals.
const KEY_BYTES_MAX: usize = 64 << 10;
/// The number of rows from which rules are assumed to read a key through its totals and summaries.
const SUMMARIZED_ROWS_MIN: usize = 512;

impl Store {
    /// Returns the part of `times` that [`ReadAhead::load`] should read, or `None` if it is cached. A key
    /// with running totals needs only its latest rows, and loading the others would evict useful ones.
    pub fn uncached_times(
        &self,
        table: TableId,
        key: &Value,
        times: RangeInclusive<i64>,
    ) -> Option<RangeInclusive<i64>> {
        let rows = self.tables.get(usize::from(table))?.disk.as_ref()?;
        let disk = &*rows.table;
        if disk.shape.kind != ShapeKind::History {
            return disk.may_have_key(&encode(disk, key)?).then_some(times);
        }

        let times = rows.earliest_us().max(*times.start())..=*times.end();
        if disk.resident().covers(*times.start()) {
            return None;
        }

        let key = encode(disk, key)?;
        let is_summarized = self.table(table).totals.covers(disk.clustering[0], &key, SUMMARIZED_ROWS_MIN);
        let times = if is_summarized { *times.end()..=*times.end() } else { times };
        let is_cached = has_segments(disk, &times, |position| disk.cache.peek(&key, position));
        (!is_cached && disk.may_have_older_rows(&key, &times)).then_some(times)
    }
}

/// A thread-safe handle to the current disk rows of one store. It affects speed only, never results.
#[derive(Clone, Debug, Default)]
pub struct ReadAhead(Arc<Mutex<Vec<Weak<DiskTable>>>>);

impl ReadAhead {
    pub(super) fn publish(&self, tables: Vec<Weak<DiskTable>>) {
        *lock(&self.0) = tables;
    }

    /// Reads the newest rows of a history key within `times`, or the row with a single-column primary key.
    pub fn load(&self, table: TableId, key: &Value, times: RangeInclusive<i64>) -> Result<(), DiskError> {
        let Some((table, key)) = self.resolve(table, key) else { return Ok(()) };
        DiskError::catch(|| {
            if table.shape.kind == ShapeKind::History {
                has_segments(&table, &times, |position| Some(table.segment(&key, *times.start(), position)));
            } else {
                table.get(&key, |_| false);
            }
        })
    }

    fn resolve(&self, table: TableId, key: &Value) -> Option<(Arc<DiskTable>, Vec<u8>)> {
        let table = lock(&self.0).get(usize::from(table))?.upgrade()?;
        encode(&table, key).map(|key| (table, key))
    }
}

impl DiskTable {
    /// Returns `false` if the files' filters show that a key has only resident rows in `times`.
    fn may_have_older_rows(&self, key: &[u8], times: &RangeInclusive<i64>) -> bool {
        let Some(last_us) = self.resident().older_us.min(Some(*times.end())) else { return false };
        self.metadata.rows.may_contain(key, &self.history_times(*times.start()..=last_us))
    }
}

fn encode(table: &DiskTable, key: &Value) -> Option<Vec<u8>> {
    let column_type = table.shape.key.first().unwrap_or(&table.clustering[0]).column_type;
    let mut encoded = Vec::with_capacity(64);
    match (key, column_type.fixed_width()) {
        (Value::Varchar(text), None) => key::push_text(Some(text.as_bytes()), &mut encoded),
        (Value::Varbinary(bytes), None) => key::push_text(Some(bytes), &mut encoded),
        _ => push_value(&convert(key, column_type).ok()?, column_type, &mut encoded),
    }

    Some(encoded)
}

/// Returns whether `segment_at` returns each of the newest segments within `times`.
fn has_segments(
    table: &DiskTable,
    times: &RangeInclusive<i64>,
    segment_at: impl Fn(Position) -> Option<Arc<Segment>>,
) -> bool {
    let mut next = table.resident().older_us.min(Some(*times.end())).map(Position::last);
    let mut bytes = 0;
    while let Some(position) = next
        && position.time_us >= *times.start()
        && bytes < KEY_BYTES_MAX
    {
        let Some(segment) = segment_at(position) else { return false };
        next = segment.from.offset(-1);
        bytes += segment.block.bytes;
    }

    true
}
