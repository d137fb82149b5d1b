//! Sorting and merging of row streams.

use super::{Direction, RowStream};
use crate::{
    RowCow,
    key::{self, KeyColumn},
};
use std::{cmp::Reverse, iter::from_fn};

impl Direction {
    /// Iterates over ascending `items` in this direction.
    pub(super) fn apply<I: DoubleEndedIterator>(self, mut items: I) -> impl Iterator<Item = I::Item> {
        from_fn(move || if self == Direction::Forward { items.next() } else { items.next_back() })
    }
}

/// Merges two streams that are sorted by `order`. Of two equal rows, the one from `older` is the lesser.
pub(super) fn merge<'a>(
    older: RowStream<'a>,
    newer: RowStream<'a>,
    order: Vec<KeyColumn>,
    direction: Direction,
) -> RowStream<'a> {
    let with_key = move |row: RowCow<'a>| (key::of_row(row.row(), &order), row);
    let mut older = older.map(with_key.clone()).peekable();
    let mut newer = newer.map(with_key).peekable();

    Box::new(from_fn(move || {
        let takes_older = match (older.peek(), newer.peek()) {
            (Some((older, _)), Some((newer, _))) => match direction {
                Direction::Forward => older <= newer,
                Direction::Backward => older > newer,
            },
            (older, _) => older.is_some(),
        };
        let (_, row) = if takes_older { older.next()? } else { newer.next()? };
        Some(row)
    }))
}

/// Sorts rows in memory. Equal rows keep their order.
pub(super) fn sorted<'a>(
    rows: impl Iterator<Item = RowCow<'a>>,
    order: &[KeyColumn],
    direction: Direction,
) -> RowStream<'a> {
    let mut rows: Vec<_> = rows.collect();
    match direction {
        Direction::Forward => rows.sort_by_cached_key(|row| key::of_row(row.row(), order)),
        Direction::Backward => rows.sort_by_cached_key(|row| Reverse(key::of_row(row.row(), order))),
    }
    Box::new(rows.into_iter())
}

/// Sorts each run of rows that have the same values in `group`.
pub(super) fn sort_groups<'a>(
    rows: impl Iterator<Item = RowCow<'a>> + 'a,
    group: &'a [KeyColumn],
    order: Vec<KeyColumn>,
    direction: Direction,
) -> RowStream<'a> {
    let mut rows = rows.peekable();
    let groups = from_fn(move || {
        let key = key::of_row(rows.peek()?.row(), group);
        Some(sorted(from_fn(|| rows.next_if(|row| key::equals(row.row(), group, &key))), &order, direction))
    });
    Box::new(groups.flatten())
}
