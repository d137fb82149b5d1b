//! The building of new indexes on disk, and the conversion of rows to the current layout.
//!
//! Both scan all disk rows of a table. Each flush takes one bounded step, so that it still frees memory
//! promptly. The position is part of the table's metadata, and survives a restart.

use super::{
    Direction, DiskError, DiskTable, DiskWriter,
    disk_table::is_same,
    format::{DiskIndex, KeyRange, Pass},
    table_writer::{TableWriter, empty_tree},
};
use crate::{
    Store, expiry::has_stored_view, index::IndexKey, key::KeyColumn, shape::key_columns,
    table::declared_indexes,
};
use tollgate_schema::{catalog::Catalog, types::Type};

/// The number of layout versions at which all rows are converted to the current one.
const UPGRADES_MAX: usize = 64;

impl DiskTable {
    /// Returns the columns of each index that needs entries on disk, and how many of them form its prefix.
    fn wanted_indexes(&self, catalog: &Catalog) -> Vec<(Vec<KeyColumn>, usize)> {
        let definition = catalog.table(self.id);
        let mut wanted = vec![(self.shape.key.clone(), self.shape.key.len())];

        for (key, unique) in declared_indexes(definition) {
            let IndexKey::Columns(columns) = key else { continue };
            let columns = key_columns(definition, columns);
            let prefix_columns = match unique {
                Some(_) => columns.len(),
                None if columns[0].column_type == Type::Timestamp => 0,
                None => 1,
            };
            wanted.push((columns, prefix_columns));
        }

        // A view must retract each row that expires, also under a TTL that is added later.
        if let Some(time) = self.metadata.time
            && has_stored_view(catalog, self.id)
        {
            wanted.push((vec![time], 0));
        }

        wanted.retain(|(columns, _)| !self.is_ordered_by(columns));
        wanted
    }

    /// Returns the number of rows that are in all indexes, or `None` if the indexes are complete.
    fn indexed_rows(&self, catalog: &Catalog) -> Option<u64> {
        let progress = |(columns, _): (Vec<KeyColumn>, usize)| match self.index(&columns) {
            Some(index) => index.build.as_ref().map(|pass| pass.rows),
            None => Some(0),
        };

        self.wanted_indexes(catalog).into_iter().filter_map(progress).min()
    }

    fn needs_conversion(&self) -> bool {
        // The values of a dropped column may be personal data, so they must not stay on disk.
        let upgrades = &self.metadata.upgrades;
        upgrades.len() >= UPGRADES_MAX || upgrades.iter().any(|upgrade| upgrade.drops_columns)
    }

    /// Drops the indexes that the catalog no longer has, and starts to build the new ones.
    pub(super) fn reconcile_indexes(
        &mut self,
        catalog: &Catalog,
        writer: &mut dyn DiskWriter,
    ) -> Result<(), DiskError> {
        let wanted = self.wanted_indexes(catalog);
        self.metadata
            .indexes
            .retain(|index| wanted.iter().any(|(columns, _)| is_same(columns, &index.columns)));

        let has_rows = !self.metadata.histogram.buckets.is_empty();
        for (columns, prefix_columns) in wanted {
            if self.index(&columns).is_none() {
                self.metadata.indexes.push(DiskIndex {
                    columns,
                    prefix_columns,
                    entries: empty_tree(writer)?,
                    overflow: empty_tree(writer)?,
                    build: has_rows.then(Pass::default),
                });
            }
        }

        Ok(())
    }

    /// Takes one step of each unfinished pass.
    pub(super) fn maintain(&mut self, writer: &mut dyn DiskWriter) -> Result<(), DiskError> {
        for position in 0..self.metadata.indexes.len() {
            if let Some(pass) = self.metadata.indexes[position].build.clone() {
                self.metadata.indexes[position].build = self.step(pass, Some(position), writer)?;
            }
        }

        if self.needs_conversion() {
            let rest = self.step(self.metadata.conversion.clone(), None, writer)?;
            if rest.is_none() {
                self.metadata.oldest_layout = self.metadata.layout_version();
                self.metadata.upgrades.clear();
            }
            self.metadata.conversion = rest.unwrap_or_default();
        }

        Ok(())
    }

    /// Adds one batch of rows to an index, or rewrites them if `index` is `None`. Returns the rest of the
    /// pass.
    fn step(
        &mut self,
        mut pass: Pass,
        index: Option<usize>,
        writer: &mut dyn DiskWriter,
    ) -> Result<Option<Pass>, DiskError> {
        let range = KeyRange { from: pass.from, ..KeyRange::default() };
        let rows = self
            .scan_rows(&range, Direction::Forward, |locator, value| (locator.to_vec(), self.decode(value)));

        let mut output = TableWriter::new(self, i64::MIN, writer);
        let mut rest = None;
        for (locator, row) in rows {
            if output.is_full() {
                rest = Some(Pass { from: locator, rows: pass.rows });
                break;
            }

            match index {
                Some(index) => output.put_entry(index, &locator, row.as_ref(), Some(&[])),
                None => output.put_row(&locator, Some(row.as_ref())),
            }
            pass.rows += 1;
        }

        self.metadata = output.finish()?;
        Ok(rest)
    }
}

impl Store {
    fn disk_tables(&self) -> impl Iterator<Item = &DiskTable> {
        self.tables.iter().filter_map(|table| Some(&*table.disk.as_ref()?.table))
    }

    /// Returns whether an index is incomplete on disk. Until flushes have built it, each lookup through it
    /// reads all disk rows of its time range.
    pub fn has_unbuilt_indexes(&self) -> bool {
        self.disk_tables().any(|table| table.indexed_rows(&self.catalog).is_some())
    }

    /// Returns whether some disk rows or index entries are known to be unreadable.
    pub fn has_corrupt_file(&self) -> bool {
        self.disk_tables().any(|table| table.metadata.trees().any(|tree| tree.has_corrupt_file()))
            || self.streams().filter_map(|stream| stream.disk()).any(|disk| disk.tree.has_corrupt_file())
    }

    /// Returns whether a flush has work to do even without new writes.
    pub fn needs_maintenance(&self) -> bool {
        self.has_unbuilt_indexes() || self.disk_tables().any(DiskTable::needs_conversion)
    }

    /// Returns the number of indexed rows and the estimated total, for the tables with incomplete indexes.
    pub fn index_progress(&self) -> (u64, u64) {
        let mut done = 0;
        let mut total = 0;

        for table in self.disk_tables() {
            if let Some(rows) = table.indexed_rows(&self.catalog) {
                done += rows;
                total += table.metadata.histogram.rows_from(i64::MIN).max(rows + 1);
            }
        }

        (done, total)
    }
}
