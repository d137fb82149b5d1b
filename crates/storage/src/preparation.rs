//! Preparing a change of the catalogue beside the work: tables are written anew, indexes filled and views
//! counted from frozen views, on any thread. What changes meanwhile is taken in view by view, and each time
//! it is less. In the end the store remembers which rows are written, and takes those in itself, some at a
//! time; what is left is small enough for the transaction, which then puts the tables in their places.
//! Most tables that only get columns [need no view](Preparation::needs_views): all rows are taken in so.
//!
//! The same comes of it as of [`Store::change_catalog`]. Never knows: who freezes the views, and when.

use crate::{
    CatalogChangeError, NextCatalog, ReadSnapshot, Store, WriteError,
    catalog_change::{
        RowsMigration, StoredTable, counted_view, has_new_indexes, is_partitioned_alike, is_same_view,
        rows_fate, written_anew,
    },
    conversion::{Conversion, Order},
    differences::Difference,
    id_table::NO_ID,
    index::Index,
    pages::{Pages, TablePages},
    read_snapshot::Contents,
    rows::RowPages,
    shape::Shape,
    table::{Body, Table},
    view::View,
    view_plan::ViewPlan,
    written::{RowCounts, WrittenRow},
};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind, ViewDef},
    row::{RowBuf, RowRef},
};

/// The part of a change of the catalogue that takes long, done for one partition before the transaction.
#[derive(Debug)]
pub struct Preparation {
    before: Arc<Catalog>,
    after: Arc<Catalog>,
    now_us: i64,
    tables: Vec<PreparedTable>,
    /// What was prepared is of no more use then.
    refusal: Option<CatalogChangeError>,
    /// The tables are where they belong.
    is_used: bool,
    follows: ChangeTracking,
}

/// Which rows of a table are to be taken in.
enum Missing<'a> {
    /// Those that differ from the view before; without one, all.
    SinceView,
    /// These. `in_the_way`: as in [`PreparedTable::take_in_by_number`].
    Written(&'a [WrittenRow], Option<&'a mut Vec<WrittenRow>>),
}

/// The state of the store's tracking of rows that the preparation has not yet processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeTracking {
    No,
    /// Writes are tracked from now on. The next read snapshot covers all other rows.
    SinceNow,
    Yes,
}

const _: () = {
    const fn is_sent<T: Send + 'static>() {}
    is_sent::<Preparation>();
};

/// The numbers that rows have in the prepared table, by those that they have in the present one. To look for
/// a row by its key would take longer than all else.
#[derive(Debug, Default)]
struct RowNumbers(Vec<u32>);

/// What is prepared of one table.
#[derive(Debug)]
struct PreparedTable {
    id: TableId,
    /// Its rows as they were taken in last.
    seen: Option<Contents>,
    /// `None`: the rows stay where they are, and only views are counted.
    table: Option<Table>,
    /// Where its rows are in `table`, if they have numbers in both.
    numbers: Option<RowNumbers>,
    views: Vec<(TableId, View)>,
    /// Rows were taken in that were written after the view that was `seen`.
    is_ahead: bool,
}

impl Preparation {
    /// `None`: the change is quick without. `now_us`: the time that the transaction will give, too.
    pub fn new(before: &Arc<Catalog>, after: &Arc<Catalog>, now_us: i64) -> Option<Preparation> {
        let mut tables: Vec<PreparedTable> = Vec::new();
        for (id, new) in (0..).zip(&after.tables) {
            if let TableKind::View(of) = &new.kind {
                prepare_view(&mut tables, before, after, id, of);
            } else if let Some(old) = before.tables.get(usize::from(id))
                && is_written_anew(old, new)
            {
                let table = Some(Table::new(after, id, &Shape::new(new)));
                tables.push(PreparedTable::new(id, table));
            }
        }
        (!tables.is_empty()).then(|| Preparation {
            before: before.clone(),
            after: after.clone(),
            now_us,
            tables,
            refusal: None,
            is_used: false,
            follows: ChangeTracking::No,
        })
    }

    /// Takes in what differs from the view before, the first time everything. How many rows that were. After
    /// an error the change would be refused, too, as far as one knows. `pause` is called row by row: there
    /// the thread may let others have the processor.
    pub fn catch_up(
        &mut self,
        view: ReadSnapshot,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        // Another change came in between: then this one is refused, or that one undone.
        if !self.begins_from(view.catalog()) {
            return Ok(0);
        }
        let views = view.into_tables(self.tables.iter().map(|prepared| prepared.id));
        let mut count = 0;
        for (place, view) in views.iter().enumerate() {
            count += self.take_in_one(place, view.pages(), Missing::SinceView, pause)?;
        }
        for (prepared, view) in self.tables.iter_mut().zip(views) {
            prepared.seen = Some(view);
        }
        if self.follows == ChangeTracking::SinceNow {
            self.follows = ChangeTracking::Yes;
        }
        Ok(count)
    }

    /// Whether it has to begin with a frozen view. While there is one, calls copy each page that they write
    /// to, so it is spared where no row can be in another's way.
    pub fn needs_views(&self) -> bool {
        !self.tables.iter().all(|prepared| {
            let (old, new) = (self.before.table(prepared.id), self.after.table(prepared.id));
            matches!(prepared.table, Some(Table { body: Body::Rows(_), .. }))
                && (&old.kind, &old.primary_key) == (&new.kind, &new.primary_key)
                && new.visible().starts_with(old.visible())
                && new.columns.ends_with(&old.columns[old.visible().len()..])
                && !has_new_indexes(old, new)
                && !prepared.views.iter().any(|(_, view)| view.has_sums())
        })
    }

    /// From now on the store remembers which rows are written. Once the next view is taken in, those are all
    /// that is missing, and [`Preparation::take_in_written`] needs no more views. Whether that is so of all
    /// tables: of histories, and of those that sums are counted over, views tell it until the end. Before a
    /// first view was taken in, this may be called only if none is [needed](Preparation::needs_views).
    pub fn follow(&mut self, store: &mut Store) -> bool {
        if !self.begins_from(store.catalog()) {
            return false;
        }
        if !self.needs_views() && self.tables.iter().all(|prepared| prepared.seen.is_none()) {
            self.follows = ChangeTracking::Yes;
            for prepared in &mut self.tables {
                prepared.numbers = Some(RowNumbers(Vec::with_capacity(store.count(prepared.id) as usize)));
                store.remember_all_as_written(prepared.id, WRITTEN_MAX);
            }
            return true;
        }
        self.follows = ChangeTracking::SinceNow;
        let by_number = self.tables.iter().filter(|prepared| prepared.can_follow());
        by_number.for_each(|prepared| store.remember_written(prepared.id, WRITTEN_MAX));
        self.tables.iter().all(PreparedTable::can_follow)
    }

    /// Takes in so many of the rows that the store remembers, while it stands still. How many are left.
    pub fn take_in_written(
        &mut self,
        store: &mut Store,
        counts: RowCounts,
    ) -> Result<RowCounts, CatalogChangeError> {
        let mut left = RowCounts::default();
        if self.follows != ChangeTracking::Yes || !self.begins_from(store.catalog()) {
            return Ok(left);
        }
        for place in 0..self.tables.len() {
            let id = self.tables[place].id;
            if !self.tables[place].can_follow() {
                continue;
            }
            let Some((rows, unlisted)) = store.take_some_written(id, counts) else { continue };
            let mut in_the_way = Vec::new();
            self.take_in_one(
                place,
                store.pages(id),
                Missing::Written(&rows, Some(&mut in_the_way)),
                &mut || (),
            )?;
            if let Some(written) = store.written_mut(id) {
                in_the_way.into_iter().for_each(|row| _ = written.push(row));
                left.written += written.count();
                left.unlisted += unlisted;
            }
        }
        Ok(left)
    }

    /// Takes in all that is missing.
    fn take_in_rest(&mut self, store: &mut Store) -> Result<(), CatalogChangeError> {
        for place in 0..self.tables.len() {
            let id = self.tables[place].id;
            let written = match self.follows {
                ChangeTracking::Yes if self.tables[place].can_follow() => {
                    store.take_some_written(id, RowCounts::ALL).map(|(rows, _)| rows)
                }
                _ => None,
            };
            let missing = match &written {
                Some(written) => Missing::Written(written, None),
                None => Missing::SinceView,
            };
            self.take_in_one(place, store.pages(id), missing, &mut || ())?;
        }
        Ok(())
    }

    /// Takes in rows of the table at that place. How many.
    fn take_in_one(
        &mut self,
        place: usize,
        now: TablePages<'_>,
        missing: Missing<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        let prepared = &mut self.tables[place];
        let (id, table) = (prepared.id, usize::from(prepared.id));
        let conversion =
            Conversion::new(id, &self.before.tables[table], &self.after.tables[table], self.now_us);
        let seen = prepared.seen.take();
        let taken_in = match (missing, &seen) {
            (Missing::Written(rows, in_the_way), _) => {
                prepared.take_in_written(&conversion, now, rows, in_the_way).map(|()| rows.len())
            }
            (Missing::SinceView, None) => prepared.begin(&self.after, &conversion, now, pause),
            (Missing::SinceView, Some(seen)) => prepared.take_in(&conversion, now, seen.pages(), pause),
        };
        // To drop it takes long, and this may be the transaction.
        prepared.seen = seen;
        taken_in.inspect_err(|error| self.refusal = Some(*error))
    }

    /// Calls wait for the answer, so whole catalogues are compared only if they are two.
    fn begins_from(&self, catalog: &Arc<Catalog>) -> bool {
        Arc::ptr_eq(&self.before, catalog) || self.before == *catalog
    }

    /// Whether it is for that change, and was not used yet.
    fn is_for(&self, before: &Arc<Catalog>, after: &Catalog, now_us: i64) -> bool {
        !self.is_used && self.begins_from(before) && *self.after == *after && self.now_us == now_us
    }

    fn take_tables(&mut self) -> BTreeMap<TableId, StoredTable> {
        let mut tables = BTreeMap::new();
        self.is_used = true;
        for PreparedTable { id, table, views, .. } in &mut self.tables {
            tables.extend(table.take().map(|table| (*id, StoredTable { table, view: None })));
            for (id, view) in std::mem::take(views) {
                let table = Table::new(&self.after, id, &Shape::new(self.after.table(id)));
                tables.insert(id, StoredTable { table, view: Some(view) });
            }
        }
        tables
    }
}

impl Store {
    /// As [`Store::change_catalog`], with what was prepared for this change. A preparation for another one,
    /// or one that was used, is of no use, and no harm.
    pub fn change_catalog_prepared(
        &mut self,
        after: impl Into<NextCatalog>,
        now_us: i64,
        preparation: &mut Preparation,
    ) -> Result<(), CatalogChangeError> {
        let after = after.into();
        if !preparation.is_for(&self.catalog, &after.catalog, now_us) {
            return self.change_catalog(after, now_us);
        }
        preparation.take_in_rest(self)?;
        self.change_catalog_with(after, now_us, preparation.take_tables())
    }
}

/// A table that needs only an index is written anew as well: so there is one way for both, and undoing the
/// change brings back the table as it was.
fn is_written_anew(old: &TableDef, new: &TableDef) -> bool {
    match rows_fate(Some(old), new) {
        RowsMigration::Begin => false,
        RowsMigration::Stay => !new.is_stream() && has_new_indexes(old, new),
        // Other changes are refused, unless the table is empty.
        RowsMigration::WrittenAnew => !old.is_stream() && !new.is_stream() && is_partitioned_alike(old, new),
    }
}

fn prepare_view(
    tables: &mut Vec<PreparedTable>,
    before: &Catalog,
    after: &Catalog,
    id: TableId,
    of: &ViewDef,
) {
    let (old, new, source) = (before.tables.get(usize::from(id)), after.table(id), after.table(of.source));
    if source.is_stream() || ViewPlan::is_runs_of(after, of) {
        return;
    }
    let view = || (id, View::new(ViewPlan::new(after, new, of), false));
    let prepared = tables.iter_mut().find(|prepared| prepared.id == of.source);
    if let Some(prepared) = prepared {
        if prepared.table.is_some() || !old.is_some_and(|old| is_same_view(before, old, after, new)) {
            prepared.views.push(view());
        }
    } else if rows_fate(before.tables.get(usize::from(of.source)), source) == RowsMigration::Stay
        && !old.is_some_and(|old| is_same_view(before, old, after, new))
    {
        tables.push(PreparedTable { views: vec![view()], ..PreparedTable::new(of.source, None) });
    }
}

impl PreparedTable {
    fn new(id: TableId, table: Option<Table>) -> PreparedTable {
        PreparedTable { id, seen: None, table, numbers: None, views: Vec::new(), is_ahead: false }
    }

    /// Whether it is enough to know which rows were written, and not what they were before. A sum may
    /// overflow in between: only who knows all old and new rows can say that it does not in the end.
    fn can_follow(&self) -> bool {
        self.numbers.is_some() && !self.views.iter().any(|(_, view)| view.has_sums())
    }

    /// Takes in all rows. How many there are.
    fn begin(
        &mut self,
        after: &Catalog,
        conversion: &Conversion<'_>,
        rows: TablePages<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        if let Some(table) = &mut self.table {
            *table = written_anew(after, &Shape::new(after.table(self.id)), conversion, rows, pause)?;
            // The rows were added in the order of their numbers.
            if let (Pages::Rows(old), Pages::Rows(new)) = (rows.0, table.pages().0) {
                let mut numbers = RowNumbers::default();
                for ((id, _), (new_id, _)) in old.iter().zip(new.iter()) {
                    numbers.set(old, id, new_id);
                    pause();
                }
                self.numbers = Some(numbers);
            }
        }
        let images = self.table.as_ref().map_or(rows, Table::pages);
        for (id, view) in &mut self.views {
            let TableKind::View(of) = &after.table(*id).kind else { unreachable!("it is a view") };
            *view = counted_view(after, *id, of, images, pause)?;
        }
        Ok(rows.count())
    }

    /// Takes in what differs from the rows that were `seen`. How many rows that are. After an error it is of
    /// no more use.
    fn take_in(
        &mut self,
        conversion: &Conversion<'_>,
        now: TablePages<'_>,
        seen: TablePages<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        let mut differences = now.differences(seen);
        if self.is_ahead {
            // The strings are those that were seen, and may be others than those that were taken in.
            differences.iter_mut().for_each(|difference| difference.has_same_tail = false);
        }
        self.indexes().for_each(Index::begin_batch);
        match (now.0, self.numbers.take()) {
            (Pages::Rows(now), Some(mut numbers)) => {
                self.take_in_by_number(conversion, now, &mut numbers, &differences, pause, None)?;
                self.numbers = Some(numbers);
            }
            _ => self.take_in_by_image(conversion, &differences, pause)?,
        }
        self.indexes().for_each(Index::end_batch);
        self.check_sums(conversion, &differences)?;
        Ok(differences.len())
    }

    /// Takes in rows that were written, as they are `now`. `in_the_way`: as in
    /// [`PreparedTable::take_in_by_number`].
    fn take_in_written(
        &mut self,
        conversion: &Conversion<'_>,
        now: TablePages<'_>,
        written: &[WrittenRow],
        in_the_way: Option<&mut Vec<WrittenRow>>,
    ) -> Result<(), CatalogChangeError> {
        let (Pages::Rows(now), Some(mut numbers)) = (now.0, self.numbers.take()) else {
            unreachable!("only rows that have numbers are followed")
        };
        self.is_ahead = true;
        self.indexes().for_each(Index::begin_batch);
        for row in written {
            now.prefetch(row.id);
        }
        let differences = written.iter().map(|row| Difference {
            old: None,
            new: now.has(row.id).then(|| now.row(row.id)),
            equals_before: 0,
            id: row.id,
            has_same_tail: !row.has_new_tail,
        });
        let differences: Vec<_> = differences.collect();
        self.take_in_by_number(conversion, now, &mut numbers, &differences, &mut || (), in_the_way)?;
        self.numbers = Some(numbers);
        self.indexes().for_each(Index::end_batch);
        Ok(())
    }

    /// Takes in rows that have numbers, in the present table `now` and in the prepared one. `in_the_way`:
    /// gets the rows whose keys other rows still have, of which it is not known yet that they have gone;
    /// without it this is an error.
    fn take_in_by_number(
        &mut self,
        conversion: &Conversion<'_>,
        now: &RowPages,
        numbers: &mut RowNumbers,
        differences: &[Difference<'_>],
        pause: &mut dyn FnMut(),
        mut in_the_way: Option<&mut Vec<WrittenRow>>,
    ) -> Result<(), CatalogChangeError> {
        let mut image = RowBuf::default();
        // All rows that go are gone before others come, which may have their keys.
        let mut coming = Vec::new();
        for block in differences.chunks(BLOCK) {
            let table = self.table.as_ref().expect(WRITTEN_ANEW);
            let numbers_before = block.iter().filter_map(|difference| numbers.get(now, difference.id));
            numbers_before.for_each(|id| table.rows().rows.pages.prefetch(id));
            for difference in block {
                pause();
                if let Some(id) = numbers.get(now, difference.id) {
                    if self.replace(id, conversion, difference, &mut image)? {
                        continue;
                    }
                    self.remove_at(id);
                    numbers.set(now, difference.id, NO_ID);
                }
                coming.extend(difference.new.map(|new| (difference.id, new)));
            }
        }
        for (id, new) in coming {
            pause();
            match (self.insert(conversion.row(new, &mut image)?, None, 0), &mut in_the_way) {
                (Ok(new_id), _) => numbers.set(now, id, new_id),
                (Err(WriteError::Duplicate { .. }), Some(in_the_way)) => {
                    in_the_way.push(WrittenRow { id, has_new_tail: true });
                }
                (Err(error), _) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Takes in rows that have no numbers on both sides, or that are only counted.
    fn take_in_by_image(
        &mut self,
        conversion: &Conversion<'_>,
        differences: &[Difference<'_>],
        pause: &mut dyn FnMut(),
    ) -> Result<(), CatalogChangeError> {
        let is_converted = self.table.is_some();
        let mut row = RowBuf::default();
        // All rows that go are gone before others come, which may have their keys.
        for difference in differences {
            pause();
            if let Some(old) = image(conversion, is_converted, difference.old, &mut row)? {
                self.remove(old, conversion.order(), difference.equals_before as usize);
            }
        }
        for difference in differences {
            pause();
            if let Some(new) = image(conversion, is_converted, difference.new, &mut row)? {
                self.insert(new, conversion.order(), difference.equals_before as usize)?;
            }
        }
        Ok(())
    }

    /// In between a sum may have overflown.
    fn check_sums(
        &mut self,
        conversion: &Conversion<'_>,
        differences: &[Difference<'_>],
    ) -> Result<(), CatalogChangeError> {
        let mut buffer = RowBuf::default();
        let is_converted = self.table.is_some();
        for (id, view) in self.views.iter_mut().filter(|(_, view)| view.has_sums()) {
            for row in differences.iter().flat_map(|difference| [difference.old, difference.new]) {
                if let Some(row) = image(conversion, is_converted, row, &mut buffer)?
                    && !view.check_sum(row)
                {
                    return Err(WriteError::SumOverflow { view: *id }.into());
                }
            }
        }
        Ok(())
    }

    fn indexes(&mut self) -> impl Iterator<Item = &mut Index> {
        self.table.iter_mut().flat_map(|table| &mut table.indexes)
    }

    /// Puts the new row in the place of the old one, if no other row can be in its way: both have the same
    /// primary and unique keys. Whether that is so.
    fn replace(
        &mut self,
        id: u32,
        conversion: &Conversion<'_>,
        difference: &Difference<'_>,
        image: &mut RowBuf,
    ) -> Result<bool, CatalogChangeError> {
        let Some(new) = difference.new else { return Ok(false) };
        let Table { body, indexes, .. } = self.table.as_mut().expect(WRITTEN_ANEW);
        let Body::Rows(rows) = body else { unreachable!("its rows have numbers") };
        let old = rows.rows.pages.row(id);
        // Strings are far from their rows, and seldom change.
        let has_same_tail = difference.has_same_tail && conversion.fixed(new, image);
        let new = match has_same_tail {
            true => RowRef { fixed: &image.fixed, tail: old.tail },
            false => conversion.row(new, image)?,
        };
        let has_same_keys = rows.keying.is_some()
            && rows.same_key(old, new)
            && indexes.iter().all(|index| index.unique.is_none() || index.same(old, new));
        if !has_same_keys {
            return Ok(false);
        }
        for index in indexes.iter_mut().filter(|index| !index.same(old, new)) {
            index.remove(old, id);
            index.insert(new, id);
        }
        for (view_id, view) in &mut self.views {
            view.discount(old);
            view.recount(new).map_err(|error| error.of_view(*view_id))?;
        }
        match has_same_tail {
            true => rows.rows.pages.fixed_mut(id).copy_from_slice(&image.fixed),
            false => rows.replace(id, image.as_ref()),
        }
        Ok(true)
    }

    /// Takes out a row by its number in the prepared table.
    fn remove_at(&mut self, id: u32) {
        let table = self.table.as_mut().expect(WRITTEN_ANEW);
        let row = table.rows().rows.pages.row(id).to_buf();
        table.rows_mut().remove(id);
        table.remove_from_indexes(row.as_ref(), id);
        self.views.iter_mut().for_each(|(_, view)| view.discount(row.as_ref()));
    }

    fn remove(&mut self, row: RowRef<'_>, order: Option<Order>, equals_before: usize) {
        if let Some(table) = &mut self.table {
            let id = match &mut table.body {
                Body::Rows(rows) => {
                    let id = rows.find_like(row).expect(TAKEN_IN);
                    rows.remove(id);
                    id
                }
                Body::History(history) => {
                    match order {
                        Some(Order::AsBefore) => history.remove_after(row, equals_before),
                        _ => _ = history.remove_equal(row).expect(TAKEN_IN),
                    }
                    0
                }
                _ => unreachable!("only tables are prepared"),
            };
            table.remove_from_indexes(row, id);
        }
        self.views.iter_mut().for_each(|(_, view)| view.discount(row));
    }

    /// Says the row's number, [`NO_ID`] if it has none.
    fn insert(
        &mut self,
        row: RowRef<'_>,
        order: Option<Order>,
        equals_before: usize,
    ) -> Result<u32, WriteError> {
        let mut number = NO_ID;
        if let Some(table) = &mut self.table {
            number = table.insert_by(self.id, row, |history| match order {
                Some(Order::AsBefore) => history.insert_after(row, equals_before),
                _ => history.insert_in_order(row),
            })?;
            table.add_to_indexes(row, number);
        }
        for (id, view) in &mut self.views {
            view.recount(row).map_err(|error| error.of_view(*id))?;
        }
        Ok(number)
    }
}

impl RowNumbers {
    /// `of`: the table that `id` is a number of, as it is now. `None`: the row is not taken in.
    fn get(&self, of: &RowPages, id: u32) -> Option<u32> {
        self.0.get(of.place_index(id)).copied().filter(|id| *id != NO_ID)
    }

    fn set(&mut self, of: &RowPages, id: u32, new: u32) {
        let at = of.place_index(id);
        if at >= self.0.len() {
            self.0.resize(at + 1, NO_ID);
        }
        self.0[at] = new;
    }
}

/// A preparation that nobody goes on with is forgotten after so many writes, 32 MiB of them.
const WRITTEN_MAX: usize = 4 << 20;

/// So many rows are looked for at once: memory answers for all of them in the time of one.
const BLOCK: usize = 16;

const TAKEN_IN: &str = "a row that was there before was taken in";

const WRITTEN_ANEW: &str = "only a table that is written anew has numbers of both";

/// The row as it is taken in.
fn image<'r>(
    conversion: &Conversion<'_>,
    is_converted: bool,
    row: Option<RowRef<'r>>,
    image: &'r mut RowBuf,
) -> Result<Option<RowRef<'r>>, CatalogChangeError> {
    match row {
        Some(row) if is_converted => conversion.row(row, image).map(Some),
        row => Ok(row),
    }
}
