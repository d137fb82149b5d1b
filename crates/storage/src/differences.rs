//! Which rows of a table differ between two moments. Looks at changed pages alone, and there for the places
//! that changed, for under random changes most rows of a changed page are as they were.

use crate::{
    chunks::ChunkPages,
    history::{TimeColumn, equals_before},
    id_table::NO_ID,
    pages::{Pages, TablePages},
};
use tollgate_schema::row::RowRef;

/// A row that is not as it was: what it was, and what it is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Difference<'a> {
    pub(crate) old: Option<RowRef<'a>>,
    pub(crate) new: Option<RowRef<'a>>,
    /// Of a history, whose differences have an old row or a new one: how many rows of its key and time come
    /// before it.
    pub(crate) equals_before: u32,
    /// The number of the rows, if those of the table have one.
    pub(crate) id: u32,
    /// Both rows are there and have the same strings.
    pub(crate) has_same_tail: bool,
}

impl<'a> TablePages<'a> {
    /// Every row there is; a history's key by key in the order of time.
    pub(crate) fn iter(self) -> Box<dyn Iterator<Item = RowRef<'a>> + 'a> {
        match self.0 {
            Pages::Rows(pages) => Box::new(pages.iter().map(|(_, row)| row)),
            Pages::History(pages, _) => Box::new(pages.keys_oldest_first().flatten()),
        }
    }

    /// How many rows the pages have.
    pub fn count(self) -> usize {
        match self.0 {
            Pages::Rows(pages) => pages.count() as usize,
            Pages::History(pages, _) => pages.count as usize,
        }
    }

    /// What differs from `before`, frozen pages of the same table. Of a history first the old rows, those
    /// with more equals before them first; then the new ones, those with fewer first. In this order each is
    /// taken out and put in at the place it says.
    pub(crate) fn differences(self, before: TablePages<'a>) -> Vec<Difference<'a>> {
        match (self.0, before.0) {
            (Pages::Rows(now), Pages::Rows(before)) => {
                let mut differences = Vec::new();
                now.visit_differences(before, &mut |id, [old, new], has_same_tail| {
                    differences.push(Difference { old, new, equals_before: 0, id, has_same_tail });
                });
                differences
            }
            (Pages::History(now, time), Pages::History(before, _)) => of_history(now, before, time),
            _ => panic!("the pages are of different tables"),
        }
    }
}

fn of_history<'a>(now: &'a ChunkPages, before: &'a ChunkPages, time: TimeColumn) -> Vec<Difference<'a>> {
    let (mut old, mut new) = (Vec::new(), Vec::new());
    let row = |pages: &'a ChunkPages, chunk, place: usize| {
        let width = pages.row_width();
        let row = pages.row(&pages.chunk(chunk).rows[place * width..(place + 1) * width]);
        (row, equals_before(pages, time, chunk, place) as u32)
    };
    now.visit_differences(before, &mut |chunk, old_places, new_places| {
        old.extend(old_places.map(|place| row(before, chunk, place)));
        new.extend(new_places.map(|place| row(now, chunk, place)));
    });
    old.sort_by_key(|(_, equals_before)| std::cmp::Reverse(*equals_before));
    new.sort_by_key(|(_, equals_before)| *equals_before);
    let old = old.into_iter().map(|(row, equals_before)| (Some(row), None, equals_before));
    let new = new.into_iter().map(|(row, equals_before)| (None, Some(row), equals_before));
    let difference =
        |(old, new, equals_before)| Difference { old, new, equals_before, id: NO_ID, has_same_tail: false };
    old.chain(new).map(difference).collect()
}
