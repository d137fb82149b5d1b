//! Row-level differences between two versions of a table.
//!
//! Only changed pages are examined. They are compared slot by slot, because random writes leave most rows of
//! a changed page untouched.

use crate::{
    chunks::ChunkPages,
    history::{TimeColumn, equals_before},
    id_table::NO_ID,
    pages::{Pages, TablePages},
};
use tollgate_schema::row::RowRef;

/// The old and new versions of a changed row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Difference<'a> {
    pub(crate) old: Option<RowRef<'a>>,
    pub(crate) new: Option<RowRef<'a>>,
    /// For a history table, the number of preceding rows with the same key and timestamp. Exactly one of
    /// `old` and `new` is set in that case.
    pub(crate) equals_before: u32,
    /// The row ID, or `NO_ID` for a history table.
    pub(crate) id: u32,
    /// Whether both versions exist and have the same tail.
    pub(crate) has_same_tail: bool,
}

impl<'a> TablePages<'a> {
    /// Iterates over all rows. History rows are grouped by key, in time order.
    pub(crate) fn iter(self) -> Box<dyn Iterator<Item = RowRef<'a>> + 'a> {
        match self.0 {
            Pages::Rows(pages) => Box::new(pages.iter().map(|(_, row)| row)),
            Pages::History(pages, _) => Box::new(pages.keys_oldest_first().flatten()),
        }
    }

    /// Returns the number of rows.
    pub fn count(self) -> usize {
        match self.0 {
            Pages::Rows(pages) => pages.count() as usize,
            Pages::History(pages, _) => pages.count as usize,
        }
    }

    /// Returns the changes since `before`, a snapshot of the same table.
    ///
    /// For a history table, removed rows come first, by descending `equals_before`. Added rows follow, by
    /// ascending `equals_before`. Applying them in this order keeps every position valid.
    pub(crate) fn differences(self, before: TablePages<'a>) -> Vec<Difference<'a>> {
        match (self.0, before.0) {
            (Pages::Rows(now), Pages::Rows(before)) => {
                let mut differences = Vec::new();
                now.visit_differences(before, &mut |id, [old, new], has_same_tail| {
                    differences.push(Difference { old, new, equals_before: 0, id, has_same_tail });
                });
                differences
            }
            (Pages::History(now, time), Pages::History(before, _)) => history_differences(now, before, time),
            _ => panic!("the pages belong to different tables"),
        }
    }
}

fn history_differences<'a>(
    now: &'a ChunkPages,
    before: &'a ChunkPages,
    time: TimeColumn,
) -> Vec<Difference<'a>> {
    let mut old = Vec::new();
    let mut new = Vec::new();
    let row = |pages: &'a ChunkPages, chunk, position: usize| {
        let width = pages.row_width();
        let row = pages.row(&pages.chunk(chunk).rows[position * width..(position + 1) * width]);
        (row, equals_before(pages, time, chunk, position) as u32)
    };

    now.visit_differences(before, &mut |chunk, old_positions, new_positions| {
        old.extend(old_positions.map(|position| row(before, chunk, position)));
        new.extend(new_positions.map(|position| row(now, chunk, position)));
    });
    old.sort_by_key(|(_, equals_before)| std::cmp::Reverse(*equals_before));
    new.sort_by_key(|(_, equals_before)| *equals_before);

    let old = old.into_iter().map(|(row, equals_before)| (Some(row), None, equals_before));
    let new = new.into_iter().map(|(row, equals_before)| (None, Some(row), equals_before));
    let difference =
        |(old, new, equals_before)| Difference { old, new, equals_before, id: NO_ID, has_same_tail: false };
    old.chain(new).map(difference).collect()
}
