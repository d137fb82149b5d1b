//! A summary of the rows of a large key that have a label. An event that must not see
//! [later labels](super::label_times) checks only these, instead of reading the whole window.

use crate::model::LabeledHistory;
use rustc_hash::FxBuildHasher;
use std::{collections::BTreeMap, hash::BuildHasher, iter::repeat_n, sync::Arc};
use tollgate_cel::RowBudget;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    record::column_value,
    row::{RowBuf, RowRef},
};
use tollgate_storage::{Summary, Timeline};

/// The number of rows up to which a key is scanned instead.
const SHORT_ROWS: usize = 1024;
/// The approximate memory of an entry, in addition to its row.
const ENTRY_BYTES: usize = 128;
/// A window length that includes all later rows. The end moves with the start, which identifies late events.
const UNBOUNDED_US: i64 = i64::MAX / 2;

#[derive(Debug)]
struct LabeledRows {
    catalog: Arc<Catalog>,
    table: TableId,
    columns: Vec<usize>,
    /// The number of copies of each row, by its fixed part and tail.
    rows: BTreeMap<(Vec<u8>, Vec<u8>), i64>,
    bytes: usize,
}

impl Summary for LabeledRows {
    fn change(&mut self, row: RowRef<'_>, sign: i64) {
        let table = self.catalog.table(self.table);
        if self.columns.iter().all(|column| column_value(table, row, *column).is_null()) {
            return;
        }

        let image = (row.fixed.to_vec(), row.tail.to_vec());
        let copies = self.rows.remove(&image).unwrap_or(0) + sign;
        if copies > 0 {
            self.rows.insert(image, copies);
        }

        let bytes = ENTRY_BYTES + row.fixed.len() + row.tail.len();
        self.bytes = if sign > 0 { self.bytes + bytes } else { self.bytes - bytes };
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Returns the labeled rows from `since_us` on. Returns `None` if the caller should scan instead, or if they
/// are not available within the window limit.
pub(super) fn of_large_key(
    history: &LabeledHistory,
    timeline: Timeline<'_>,
    since_us: i64,
    window_limit: usize,
) -> Option<Vec<RowBuf>> {
    let [store] = timeline.stores else { return None };
    if window_limit == usize::MAX {
        return None;
    }

    let signature = u128::from(FxBuildHasher.hash_one(&history.columns));
    if !timeline.has_summary(&[signature]) {
        let mut budget = RowBudget::new(SHORT_ROWS);
        timeline.visit(since_us..=i64::MAX, |row| budget.admits(row));
        if !budget.is_exceeded() {
            return None;
        }
    }

    let create = || LabeledRows {
        catalog: store.catalog().clone(),
        table: timeline.table,
        columns: history.columns.clone(),
        rows: BTreeMap::new(),
        bytes: 0,
    };
    let read = |labeled: &mut LabeledRows, _: usize| -> Option<Vec<RowBuf>> {
        let mut budget = RowBudget::new(window_limit);
        let rows = labeled
            .rows
            .iter()
            .flat_map(|((fixed, tail), copies)| repeat_n(RowRef { fixed, tail }, *copies as usize));
        rows.map(|row| budget.admits(row).then(|| row.to_buf())).collect()
    };

    let span = (since_us.saturating_sub(1), since_us.max(0).saturating_add(UNBOUNDED_US));
    timeline.summarize(signature, span, window_limit, create, read).ok()?
}
