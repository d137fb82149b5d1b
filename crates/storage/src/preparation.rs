//! Online catalog changes: the expensive work is done in advance, while calls continue to run.
//!
//! 1. A background thread rewrites tables, builds indexes and views and checks new constraints on a snapshot.
//!    From then on, the store checks these constraints for each row that is written.
//! 2. It catches up with concurrent writes by comparing successive snapshots, with less work each time.
//! 3. The store tracks the rows that are written, and they are copied in small batches between calls.
//! 4. The catalog change transaction copies the few remaining rows and swaps in the new tables.
//!
//! Most changes that only add columns [need no snapshots](Preparation::needs_snapshots) and copy all rows in
//! step 3. The result is always the same as that of [`Store::change_catalog`].

use crate::{
    CatalogChangeError, NextCatalog, ReadSnapshot, RowCow, Store, WriteError,
    catalog_change::{
        RowsMigration, StoredTable, fill_view, has_new_indexes, has_same_partition_column, keeps_groups,
        rewrite_table, rows_migration,
    },
    conversion::{Conversion, Order},
    differences::Difference,
    id_table::NO_ID,
    index::Index,
    meter,
    pages::{Pages, TablePages},
    read_snapshot::Contents,
    rows::RowPages,
    shape::Shape,
    table::{Body, Table},
    tier::{Generation, TableReader},
    validation::{TableValidation, ValidatorCompiler},
    view::View,
    view_plan::ViewPlan,
    written::{RowCounts, WrittenRow},
};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind, ViewDef},
    row::{RowBuf, RowRef},
};

/// The tables and views being built for a catalog change in one partition, ahead of its transaction.
#[derive(Debug)]
pub struct Preparation {
    before: Arc<Catalog>,
    after: Arc<Catalog>,
    now_us: i64,
    tables: Vec<PreparedTable>,
    validations: Vec<Arc<TableValidation>>,
    /// Whether the store checks written rows against `validations`.
    validates_writes: bool,
    /// The first error. A preparation that has failed cannot be used.
    failure: Option<CatalogChangeError>,
    /// Whether a transaction has consumed the prepared tables.
    is_used: bool,
    tracking: ChangeTracking,
}

/// The rows of a table that still have to be copied.
enum PendingRows<'a> {
    /// The rows that changed since the last snapshot, or all rows if there was none.
    SinceSnapshot,
    /// The listed rows, and the `conflicts` argument for [`PreparedTable::apply_by_id`].
    Written(&'a [WrittenRow], Option<&'a mut Vec<WrittenRow>>),
}

/// The state of write tracking in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeTracking {
    Off,
    /// Writes are tracked from now on. The next read snapshot covers all other rows.
    Starting,
    Active,
}

const _: () = {
    const fn assert_send<T: Send + 'static>() {}
    assert_send::<Preparation>();
};

/// A map from row IDs in the live table to row IDs in the prepared table. It avoids key lookups, which would
/// dominate the cost of copying.
#[derive(Debug, Default)]
struct RowIdMap(Vec<u32>);

/// The preparation state of one table and the views over it.
#[derive(Debug)]
struct PreparedTable {
    id: TableId,
    /// The most recent snapshot of the table that was copied.
    last_snapshot: Option<Contents>,
    /// The generation of the table that rows were last copied from. Only rows in memory are copied.
    generation: Option<Generation>,
    /// The rewritten table, or `None` if the rows stay in place and only views are built.
    table: Option<Table>,
    /// The row ID mapping, if both the live and the rewritten table have row IDs.
    id_map: Option<RowIdMap>,
    views: Vec<(TableId, View)>,
    /// Whether any rows newer than `last_snapshot` have been copied.
    is_ahead: bool,
    /// Whether other partitions read the live table.
    is_shared: bool,
}

impl Preparation {
    /// Plans a catalog change, or returns `None` if it needs no preparation. `now_us` must be the timestamp
    /// that is later passed to [`Store::change_catalog_prepared`].
    ///
    /// `compiler` must be the one that the store [enforces](Store::enforce_constraints), if any.
    pub fn new(
        before: &Arc<Catalog>,
        after: &Arc<Catalog>,
        now_us: i64,
        compiler: Option<ValidatorCompiler>,
    ) -> Option<Preparation> {
        // The catalog change rejects a new partitioning column unless the table is empty.
        let validations: Vec<_> = TableValidation::tables(before, after)
            .filter(|table| has_same_partition_column(before.table(*table), after.table(*table)))
            .map(|table| TableValidation::new(table, [before, after], now_us, compiler))
            .collect();

        let mut tables: Vec<PreparedTable> = Vec::new();
        for (id, new) in (0..).zip(&after.tables) {
            if let TableKind::View(view_def) = &new.kind {
                prepare_view(&mut tables, before, after, id, view_def);
            } else if let Some(old) = before.tables.get(usize::from(id))
                && needs_rewrite(old, new)
            {
                let table = Some(Table::new(after, id, &Shape::new(new)));
                tables.push(PreparedTable::new(id, table));
            }
        }

        (!tables.is_empty() || !validations.is_empty()).then(|| Preparation {
            before: before.clone(),
            after: after.clone(),
            now_us,
            tables,
            validations,
            validates_writes: false,
            failure: None,
            is_used: false,
            tracking: ChangeTracking::Off,
        })
    }

    /// Adapts a new preparation to one of several partitions, of which only the first has the rows of
    /// [replicated tables](crate::replicated).
    #[must_use]
    pub fn for_partition(mut self, partition: u16) -> Preparation {
        if partition > 0 {
            self.tables.retain(|prepared| !self.before.is_replicated(prepared.id));
            self.validations.retain(|validation| !self.before.is_replicated(validation.table));
        }
        for prepared in &mut self.tables {
            prepared.is_shared = self.before.is_replicated(prepared.id);
        }

        self
    }

    /// Makes the store check written rows against the new constraints until the preparation is dropped. Call
    /// this before taking the first snapshot. Otherwise, the transaction has to check all rows.
    pub fn validate_writes(&mut self, store: &mut Store) {
        if !self.validates_writes && self.is_based_on(store.catalog()) {
            store.pending_validations.extend(self.validations.iter().map(Arc::downgrade));
            self.validates_writes = true;
        }
    }

    /// Copies the rows that changed since the previous snapshot, or all rows on the first call, and returns
    /// their number. `pause` is called for each row so that the thread can yield the CPU.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot's rows are incompatible with the new catalog.
    pub fn catch_up(
        &mut self,
        mut snapshot: ReadSnapshot,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        // Another catalog change intervened. Either it will be rolled back, or this change will be rejected.
        if !self.is_based_on(snapshot.catalog()) {
            return Ok(0);
        }

        // A scan can take long, so release the other tables first.
        let validated = self.validations.iter().map(|validation| validation.table);
        snapshot.narrow(&self.tables.iter().map(|prepared| prepared.id).chain(validated).collect());

        if self.validates_writes {
            for validation in &self.validations {
                validation.scan_once(snapshot.reader(validation.table), pause)?;
            }
        }

        let mut count = 0;
        for position in 0..self.tables.len() {
            let table = snapshot.reader(self.tables[position].id);
            count += self.sync_table(position, table, PendingRows::SinceSnapshot, pause)?;
        }

        // The next call compares its pages with these to find the changes.
        let snapshots = snapshot.into_tables(self.tables.iter().map(|prepared| prepared.id));
        for (prepared, contents) in self.tables.iter_mut().zip(snapshots) {
            prepared.last_snapshot = Some(contents);
        }

        // This snapshot covers the writes from before tracking started, so the list is now sufficient.
        if self.tracking == ChangeTracking::Starting {
            self.tracking = ChangeTracking::Active;
        }

        Ok(count)
    }

    /// Returns whether the preparation must start from a read snapshot.
    ///
    /// While a snapshot exists, calls must copy every page they write. Snapshots are therefore skipped when
    /// the change cannot introduce conflicts between rows.
    pub fn needs_snapshots(&self) -> bool {
        !self.validations.is_empty()
            || !self.tables.iter().all(|prepared| {
                let old = self.before.table(prepared.id);
                let new = self.after.table(prepared.id);
                matches!(prepared.table, Some(Table { body: Body::Rows(_), .. }))
                    && !prepared.is_shared
                    && old.kind == new.kind
                    && old.primary_key == new.primary_key
                    && new.visible().starts_with(old.visible())
                    && new.columns.ends_with(&old.columns[old.visible().len()..])
                    && !has_new_indexes(old, new)
                    && !prepared.views.iter().any(|(_, view)| view.has_sums())
            })
    }

    /// Starts tracking writes in the store. After one more snapshot has been copied,
    /// [`Preparation::copy_written`] can take over from [`Preparation::catch_up`].
    ///
    /// Returns whether all tables support tracking. History tables, shared tables and the sources of views
    /// with SUM do not, and rely on snapshots until the end.
    ///
    /// If [`Preparation::needs_snapshots`] is true, call `catch_up` at least once before this method.
    pub fn start_tracking(&mut self, store: &mut Store) -> bool {
        if !self.is_based_on(store.catalog()) {
            return false;
        }

        if !self.needs_snapshots() && self.tables.iter().all(|prepared| prepared.last_snapshot.is_none()) {
            self.tracking = ChangeTracking::Active;
            for prepared in &mut self.tables {
                prepared.id_map =
                    Some(RowIdMap(Vec::with_capacity(store.table(prepared.id).body.stored_rows())));
                store.track_all_as_written(prepared.id, WRITTEN_MAX);
            }
            return true;
        }

        self.tracking = ChangeTracking::Starting;
        for prepared in self.tables.iter().filter(|prepared| prepared.supports_tracking()) {
            store.track_writes(prepared.id, WRITTEN_MAX);
        }
        self.tables.iter().all(PreparedTable::supports_tracking)
    }

    /// Copies up to `counts` tracked rows of each table from the live store, and returns how many remain.
    ///
    /// # Errors
    ///
    /// Fails if a row is incompatible with the new catalog.
    pub fn copy_written(
        &mut self,
        store: &mut Store,
        counts: RowCounts,
    ) -> Result<RowCounts, CatalogChangeError> {
        let mut left = RowCounts::default();
        if self.tracking != ChangeTracking::Active || !self.is_based_on(store.catalog()) {
            return Ok(left);
        }

        for position in 0..self.tables.len() {
            let id = self.tables[position].id;
            if !self.tables[position].supports_tracking() {
                continue;
            }

            // Tracking ends if the list overflows or a flush replaces the table. `copy_remaining` catches up.
            let Some((rows, unlisted)) = store.take_some_written(id, counts) else { continue };

            let mut conflicts = Vec::new();
            self.sync_table(
                position,
                store.reader(id),
                PendingRows::Written(&rows, Some(&mut conflicts)),
                &mut || (),
            )?;

            if let Some(written) = store.written_mut(id) {
                // Retry conflicting rows later, when the rows that hold their keys may have been copied.
                for row in conflicts {
                    let _ = written.push(row);
                }
                left.written += written.count();
                left.unlisted += unlisted;
            }
        }

        Ok(left)
    }

    /// Copies all remaining rows from the live store.
    fn copy_remaining(&mut self, store: &mut Store) -> Result<(), CatalogChangeError> {
        for position in 0..self.tables.len() {
            let id = self.tables[position].id;
            let written = match self.tracking {
                ChangeTracking::Active if self.tables[position].supports_tracking() => {
                    store.take_some_written(id, RowCounts::ALL).map(|(rows, _)| rows)
                }
                _ => None,
            };

            let pending = match &written {
                Some(written) => PendingRows::Written(written, None),
                None => PendingRows::SinceSnapshot,
            };
            self.sync_table(position, store.reader(id), pending, &mut || ())?;
        }

        Ok(())
    }

    /// Copies the pending rows of the table at `position` and returns their number.
    fn sync_table(
        &mut self,
        position: usize,
        source: TableReader<'_>,
        mut pending: PendingRows<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }

        let prepared = &mut self.tables[position];
        let id = prepared.id;
        let conversion = Conversion::new(id, self.before.table(id), self.after.table(id), self.now_us);
        let now = source.memory_pages();
        let mut last_snapshot = prepared.last_snapshot.take();

        // If a flush has replaced the table, start over with the few rows that are still in memory.
        let last_generation = prepared.generation.replace(source.generation.clone());
        if last_generation.is_some_and(|last| last != *source.generation) {
            pending = PendingRows::SinceSnapshot;
            last_snapshot = None;
        }

        let copied = match (pending, &last_snapshot) {
            (PendingRows::Written(rows, conflicts), _) => {
                prepared.copy_written(&conversion, now, rows, conflicts).map(|()| rows.len())
            }
            // A comparison would miss a row that was copied after the snapshot and has changed back since.
            (PendingRows::SinceSnapshot, Some(last_snapshot)) if !prepared.is_ahead => {
                prepared.copy_changes(&conversion, now, last_snapshot.pages(), pause)
            }
            (PendingRows::SinceSnapshot, _) => prepared.copy_all(&self.after, &conversion, now, pause),
        };

        // Keep the snapshot, because dropping it is slow and this may run inside the transaction.
        prepared.last_snapshot = last_snapshot;
        if let Err(error) = copied {
            self.failure = Some(error);
        }
        copied
    }

    /// Returns whether the change starts from `catalog`. Compares pointers first for speed, because procedure
    /// calls wait while this runs.
    fn is_based_on(&self, catalog: &Arc<Catalog>) -> bool {
        Arc::ptr_eq(&self.before, catalog) || self.before == *catalog
    }

    /// Returns whether this preparation is unused and matches the given change.
    fn is_for(&self, before: &Arc<Catalog>, after: &Catalog, now_us: i64) -> bool {
        !self.is_used && self.is_based_on(before) && *self.after == *after && self.now_us == now_us
    }

    fn take_tables(&mut self) -> BTreeMap<TableId, StoredTable> {
        let mut tables = BTreeMap::new();
        for PreparedTable { id, table, views, .. } in &mut self.tables {
            if let Some(table) = table.take() {
                tables.insert(*id, StoredTable { table, view: None });
            }
            for (id, view) in std::mem::take(views) {
                let table = Table::new(&self.after, id, &Shape::new(self.after.table(id)));
                tables.insert(id, StoredTable { table, view: Some(view) });
            }
        }

        tables
    }
}

impl Store {
    /// Like [`Store::change_catalog`], but uses the tables built by `preparation`. They are ignored
    /// if it is for a different change or has already been used, or if the change loads rows from disk.
    pub fn change_catalog_prepared(
        &mut self,
        after: impl Into<NextCatalog>,
        now_us: i64,
        preparation: &mut Preparation,
    ) -> Result<(), CatalogChangeError> {
        let after = after.into();
        let must_load = |prepared: &PreparedTable| self.must_load(&after.catalog, prepared.id);
        if !preparation.is_for(&self.catalog, &after.catalog, now_us) {
            return self.change_catalog(after, now_us);
        }
        if preparation.tables.iter().any(must_load) {
            return self.change_catalog_with(after, now_us, BTreeMap::new(), &preparation.validations);
        }

        preparation.copy_remaining(self)?;

        // Disk rows are added only now, because deletes kept adding tombstones during the preparation.
        preparation.is_used = true;
        for PreparedTable { id, table, views, .. } in &mut preparation.tables {
            if let Some(table) = table {
                table.disk = self.migrate_disk_rows(&after.catalog, *id, now_us);
            }

            let source = table.as_ref().unwrap_or(self.table(*id));
            if source.disk.is_some() {
                for (view_id, view) in views {
                    fill_view(view, *view_id, source.stream_disk_rows())?;
                }
            }
        }

        self.change_catalog_with(after, now_us, preparation.take_tables(), &preparation.validations)
    }
}

/// Returns whether the preparation rewrites a table. This includes tables that only gain an index, so that
/// both cases share one code path and rollback can restore the old table intact.
fn needs_rewrite(old: &TableDef, new: &TableDef) -> bool {
    match rows_migration(Some(old), new) {
        RowsMigration::Empty => false,
        RowsMigration::Keep => !new.is_stream() && has_new_indexes(old, new),
        // Changes to a stream's columns or to the partitioning column need no preparation. The catalog change
        // rejects them, except that an empty table can be repartitioned.
        RowsMigration::Rewrite => !old.is_stream() && !new.is_stream() && has_same_partition_column(old, new),
    }
}

fn prepare_view(
    tables: &mut Vec<PreparedTable>,
    before: &Catalog,
    after: &Catalog,
    id: TableId,
    view_def: &ViewDef,
) {
    let source = after.table(view_def.source);
    if source.is_stream() || ViewPlan::is_virtual(after, view_def) || keeps_groups(before, after, id) {
        return;
    }

    let view = (id, View::new(ViewPlan::new(after, after.table(id), view_def), false));
    if let Some(prepared) = tables.iter_mut().find(|prepared| prepared.id == view_def.source) {
        prepared.views.push(view);
    } else if rows_migration(before.tables.get(usize::from(view_def.source)), source) == RowsMigration::Keep {
        tables.push(PreparedTable { views: vec![view], ..PreparedTable::new(view_def.source, None) });
    }
}

impl PreparedTable {
    fn new(id: TableId, table: Option<Table>) -> PreparedTable {
        PreparedTable {
            id,
            last_snapshot: None,
            generation: None,
            table,
            id_map: None,
            views: Vec::new(),
            is_ahead: false,
            is_shared: false,
        }
    }

    /// Returns whether the prepared table can be brought up to date from the IDs of the written rows alone.
    /// This is not possible if a view has a SUM: the sum may overflow temporarily, and checking the final
    /// result requires the old and new version of each changed row. A shared table is immutable between
    /// transactions, so it cannot hand over a list of written rows.
    fn supports_tracking(&self) -> bool {
        !self.is_shared && self.id_map.is_some() && !self.views.iter().any(|(_, view)| view.has_sums())
    }

    /// Copies all rows and returns their number.
    fn copy_all(
        &mut self,
        after: &Catalog,
        conversion: &Conversion<'_>,
        rows: TablePages<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        if let Some(table) = &mut self.table {
            *table = rewrite_table(
                after,
                &Shape::new(after.table(self.id)),
                conversion,
                rows.iter().map(RowCow::Stored),
                pause,
            )?;

            // The rows were inserted in row ID order, so both tables iterate in the same order.
            if let Pages::Rows(old) = rows.0
                && let Pages::Rows(new) = table.pages().0
            {
                let mut id_map = RowIdMap::default();
                for ((id, _), (new_id, _)) in old.iter().zip(new.iter()) {
                    id_map.set(old, id, new_id);
                    pause();
                }
                self.id_map = Some(id_map);
            }
        }

        let images = self.table.as_ref().map_or(rows, Table::pages);
        for (id, view) in &mut self.views {
            *view = View::new(ViewPlan::clone(&view.plan), false);
            fill_view(view, *id, images.iter().inspect(|_| pause()).map(RowCow::Stored))?;
        }

        Ok(rows.count())
    }

    /// Copies the rows that changed since `last_snapshot` and returns their number. After an error, the
    /// prepared table is unusable.
    fn copy_changes(
        &mut self,
        conversion: &Conversion<'_>,
        now: TablePages<'_>,
        last_snapshot: TablePages<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        let differences = now.differences(last_snapshot);

        for index in self.indexes() {
            index.begin_batch();
        }
        match (now.0, self.id_map.take()) {
            (Pages::Rows(now), Some(mut id_map)) => {
                self.apply_by_id(conversion, now, &mut id_map, &differences, pause, None)?;
                self.id_map = Some(id_map);
            }
            _ => self.apply_by_image(conversion, &differences, pause)?,
        }
        for index in self.indexes() {
            index.end_batch();
        }

        self.check_sums(conversion, &differences)?;
        Ok(differences.len())
    }

    /// Copies the current versions of the `written` rows. See [`PreparedTable::apply_by_id`] for `conflicts`.
    fn copy_written(
        &mut self,
        conversion: &Conversion<'_>,
        now: TablePages<'_>,
        written: &[WrittenRow],
        conflicts: Option<&mut Vec<WrittenRow>>,
    ) -> Result<(), CatalogChangeError> {
        let Pages::Rows(now) = now.0 else { unreachable!("write tracking requires row IDs") };
        let mut id_map = self.id_map.take().expect("write tracking requires row IDs");

        self.is_ahead = true;
        for index in self.indexes() {
            index.begin_batch();
        }
        for row in written {
            now.prefetch(row.id);
        }

        // The old version is not needed, because the ID map locates it in the prepared table.
        let differences = written.iter().map(|row| Difference {
            old: None,
            new: now.contains(row.id).then(|| now.row(row.id)),
            equals_before: 0,
            id: row.id,
            has_same_tail: !row.has_new_tail,
        });

        let differences: Vec<_> = differences.collect();
        self.apply_by_id(conversion, now, &mut id_map, &differences, &mut || (), conflicts)?;
        self.id_map = Some(id_map);
        for index in self.indexes() {
            index.end_batch();
        }
        Ok(())
    }

    /// Applies differences when both the live table (`now`) and the prepared table have row IDs.
    ///
    /// A row's key may collide with a stale row whose change has not been copied yet. Such rows are added to
    /// `conflicts` to be retried. If `conflicts` is `None`, a collision is an error.
    fn apply_by_id(
        &mut self,
        conversion: &Conversion<'_>,
        now: &RowPages,
        id_map: &mut RowIdMap,
        differences: &[Difference<'_>],
        pause: &mut dyn FnMut(),
        mut conflicts: Option<&mut Vec<WrittenRow>>,
    ) -> Result<(), CatalogChangeError> {
        let mut image = RowBuf::default();
        // Apply all deletes first, because inserted rows may reuse their keys.
        let mut inserts = Vec::new();
        for block in differences.chunks(PREFETCH_ROWS) {
            let table = self.table.as_ref().expect(REWRITTEN);
            for id in block.iter().filter_map(|difference| id_map.get(now, difference.id)) {
                table.rows().rows.pages.prefetch(id);
            }

            for difference in block {
                pause();
                meter::charge(meter::STEPS_PER_ROW);
                if let Some(id) = id_map.get(now, difference.id) {
                    if self.replace(id, conversion, difference, &mut image)? {
                        continue;
                    }
                    self.remove_at(id);
                    id_map.set(now, difference.id, NO_ID);
                }
                if let Some(new) = difference.new {
                    inserts.push((difference.id, new));
                }
            }
        }

        for (id, new) in inserts {
            pause();
            match (self.insert(conversion.row(new, &mut image)?, None, 0), &mut conflicts) {
                (Ok(new_id), _) => id_map.set(now, id, new_id),
                (Err(WriteError::Duplicate { .. }), Some(conflicts)) => {
                    conflicts.push(WrittenRow { id, has_new_tail: true });
                }
                (Err(error), _) => return Err(error.into()),
            }
        }

        Ok(())
    }

    /// Applies differences by row contents. Used if either table lacks row IDs, or if only views are built.
    fn apply_by_image(
        &mut self,
        conversion: &Conversion<'_>,
        differences: &[Difference<'_>],
        pause: &mut dyn FnMut(),
    ) -> Result<(), CatalogChangeError> {
        let is_converted = self.table.is_some();
        let mut row = RowBuf::default();

        // Apply all deletes first, because inserted rows may reuse their keys.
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

    /// Checks the sums of the affected view groups, since overflow is ignored while differences are applied.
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

    /// Updates a row in place if its primary and unique keys are unchanged, which rules out conflicts.
    /// Returns whether the row was updated.
    fn replace(
        &mut self,
        id: u32,
        conversion: &Conversion<'_>,
        difference: &Difference<'_>,
        image: &mut RowBuf,
    ) -> Result<bool, CatalogChangeError> {
        let Some(new) = difference.new else { return Ok(false) };
        let Table { body, indexes, .. } = self.table.as_mut().expect(REWRITTEN);
        let Body::Rows(rows) = body else { unreachable!("the table has row IDs") };
        let old = rows.rows.pages.row(id);

        // Tails rarely change, and reading them would miss the cache.
        let has_same_tail = difference.has_same_tail && conversion.fixed(new, image);
        let new = if has_same_tail {
            meter::charge_row(old);
            RowRef { fixed: &image.fixed, tail: old.tail }
        } else {
            conversion.row(new, image)?
        };

        let has_same_keys = rows.keying.is_some()
            && rows.same_key(old, new)
            && indexes.iter().all(|index| index.unique.is_none() || index.same_entry(old, new));
        if !has_same_keys {
            return Ok(false);
        }

        // `old` borrows the stored row, so the row itself is overwritten last.
        for index in indexes.iter_mut().filter(|index| !index.same_entry(old, new)) {
            index.remove(old, id);
            index.insert(new, id);
        }

        for (view_id, view) in &mut self.views {
            view.retract_unchecked(old);
            view.add_unchecked(new).map_err(|error| error.for_view(*view_id))?;
        }

        if has_same_tail {
            rows.rows.pages.fixed_mut(id).copy_from_slice(&image.fixed);
        } else {
            rows.replace(id, image.as_ref());
        }

        Ok(true)
    }

    /// Removes a row by its ID in the prepared table.
    fn remove_at(&mut self, id: u32) {
        let table = self.table.as_mut().expect(REWRITTEN);
        let row = table.rows().rows.pages.row(id).to_buf();
        table.rows_mut().remove(id);
        table.remove_from_indexes(row.as_ref(), id);

        for (_, view) in self.views.iter_mut() {
            view.retract_unchecked(row.as_ref());
        }
    }

    fn remove(&mut self, row: RowRef<'_>, order: Option<Order>, equals_before: usize) {
        if let Some(table) = &mut self.table {
            let id = match &mut table.body {
                Body::Rows(rows) => {
                    let id = rows.find_matching(row).expect(ALREADY_COPIED);
                    rows.remove(id);
                    id
                }
                Body::History(history) => {
                    if order == Some(Order::Preserved) {
                        // Equal rows can be at several positions, and removing another one would change the
                        // order.
                        history.remove_after(row, equals_before);
                    } else {
                        history.remove_equal(row).expect(ALREADY_COPIED);
                    }
                    0
                }
                _ => unreachable!("only tables are prepared"),
            };
            table.remove_from_indexes(row, id);
        }

        for (_, view) in self.views.iter_mut() {
            view.retract_unchecked(row);
        }
    }

    /// Inserts a row and returns its ID, or [`NO_ID`] if only views are built.
    fn insert(
        &mut self,
        row: RowRef<'_>,
        order: Option<Order>,
        equals_before: usize,
    ) -> Result<u32, WriteError> {
        let mut row_id = NO_ID;
        if let Some(table) = &mut self.table {
            row_id = table.insert_by(self.id, row, |history| match order {
                Some(Order::Preserved) => history.insert_after(row, equals_before),
                _ => history.insert_in_order(row),
            })?;
            table.add_to_indexes(row, row_id);
        }

        for (id, view) in &mut self.views {
            view.add_unchecked(row).map_err(|error| error.for_view(*id))?;
        }

        Ok(row_id)
    }
}

impl RowIdMap {
    /// Maps `id`, a row ID in the live table `pages`. Returns `None` if the row has not been copied.
    fn get(&self, pages: &RowPages, id: u32) -> Option<u32> {
        self.0.get(pages.dense_index(id)).copied().filter(|id| *id != NO_ID)
    }

    fn set(&mut self, pages: &RowPages, id: u32, new: u32) {
        let index = pages.dense_index(id);
        if index >= self.0.len() {
            self.0.resize(index + 1, NO_ID);
        }
        self.0[index] = new;
    }
}

/// Maximum number of tracked writes (32 MiB). This bounds the memory used by an abandoned preparation.
const WRITTEN_MAX: usize = 4 << 20;

/// Number of rows prefetched together.
const PREFETCH_ROWS: usize = 16;

const ALREADY_COPIED: &str = "the old row was copied earlier";

const REWRITTEN: &str = "only rewritten tables have a row ID map";

/// Returns `row` in the prepared table's format, converting it into `image` if necessary.
fn image<'r>(
    conversion: &Conversion<'_>,
    is_converted: bool,
    row: Option<RowRef<'r>>,
    image: &'r mut RowBuf,
) -> Result<Option<RowRef<'r>>, CatalogChangeError> {
    match row {
        Some(row) if is_converted => conversion.row(row, image).map(Some),
        row => Ok(row.inspect(|row| meter::charge_row(*row))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use tollgate_schema::{ddl, record, value::Value};

    #[test]
    fn reverted_writes_are_not_lost_when_tracking_overflows() {
        let [before, after] = ["INTEGER", "BIGINT"].map(|column_type| {
            let text = format!("CREATE TABLE t (k INTEGER NOT NULL PRIMARY KEY, n {column_type})");
            Arc::new(ddl::parse(&text).unwrap())
        });
        let put = |store: &mut Store, row: [i32; 2]| {
            dynamic::upsert(store, 0, &row.map(Value::Integer), &[], 0).unwrap();
        };
        let mut store = Store::new(before.clone());
        put(&mut store, [1, 10]);

        let mut preparation = Preparation::new(&before, &after, 0, None).unwrap();
        preparation.catch_up(store.freeze(), &mut || ()).unwrap();
        assert!(preparation.start_tracking(&mut store));
        preparation.catch_up(store.freeze(), &mut || ()).unwrap();

        put(&mut store, [1, 11]);
        put(&mut store, [2, 20]);
        preparation.copy_written(&mut store, RowCounts::ALL).unwrap();

        // The next write overflows the list, and the table returns to its state in the last snapshot.
        store.track_writes(0, 0);
        put(&mut store, [1, 10]);
        dynamic::delete(&mut store, 0, &[Value::Integer(2)]).unwrap();
        store.change_catalog_prepared(&after, 0, &mut preparation).unwrap();

        let rows = Vec::from_iter(store.scan(0).map(|row| record::decode_row(after.table(0), row.row())));
        assert_eq!(rows, [[Value::Integer(1), Value::BigInt(10)]]);
    }
}
