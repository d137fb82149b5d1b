//! Catalog changes of tables with disk rows.
//!
//! Rows stay on disk if the change only adds or drops columns, non-unique indexes, CHECK or NOT NULL. Any
//! other change loads them into memory, so its result does not depend on which rows were there.
//! [`Store::disk_scans`] lets the caller reject a change that would take too long.

use super::{
    DiskRows, DiskTable,
    block::image_bytes,
    can_tier,
    disk_table::is_same,
    format::{Pass, Upgrade, position_of},
};
use crate::{
    Store,
    catalog_change::{RowsMigration, keeps_groups, rows_migration},
    conversion::{Conversion, Part},
    index::IndexKey,
    key::KeyColumn,
    shape::key_column,
    table::declared_indexes,
    validation::needs_validation,
    view_plan::ViewPlan,
};
use std::{collections::BTreeSet, fmt, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind},
    row::ROW_BYTES_MAX,
};

/// The estimated memory that a row needs for each index or hash table.
const LOOKUP_BYTES: u64 = 48;

/// A scan of the disk rows of a table, made by the transaction that changes the catalog.
#[derive(Clone, Copy, Debug)]
pub struct DiskScan {
    pub table: TableId,
    pub reason: ScanReason,
    /// The estimated number of rows.
    pub rows: u64,
    /// The estimated memory that the rows need, or 0 if they stay on disk.
    pub loaded_bytes: u64,
}

/// The purpose of a [`DiskScan`]. It is displayed as a phrase that precedes the table's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanReason {
    Check,
    View,
    UniqueIndex,
    Rewrite,
}

impl fmt::Display for ScanReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ScanReason::Check => "validating the constraints of",
            ScanReason::View => "building a materialized view over",
            ScanReason::UniqueIndex => "building a unique index on",
            ScanReason::Rewrite => "changing the key, a column type or the TTL column of",
        })
    }
}

/// Returns whether `new` has a unique index on columns that `old` does not enforce.
fn adds_unique_index(old: &TableDef, new: &TableDef) -> bool {
    fn unique_indexes(table: &TableDef) -> BTreeSet<(Vec<&str>, bool)> {
        let indexes = declared_indexes(table).filter_map(|(key, unique)| {
            let IndexKey::Columns(columns) = key else { return None };
            let names = Vec::from_iter(columns.iter().map(|column| table.columns[*column].name.as_str()));
            Some((names, unique?.has_distinct_nulls(table)))
        });
        indexes.collect()
    }

    !unique_indexes(new).is_subset(&unique_indexes(old))
}

impl Store {
    /// Returns every scan of disk rows that a change to the catalog `next` would make. Performs no I/O.
    pub fn disk_scans(&self, next: &Catalog) -> Vec<DiskScan> {
        let mut scans = Vec::new();
        for (table, (old, new)) in (0..).zip(self.catalog.tables.iter().zip(&next.tables)) {
            let Some(disk) = self.disk(table) else { continue };
            let rows = disk.estimated_count();
            let mut add = |reason, loaded_bytes| scans.push(DiskScan { table, reason, rows, loaded_bytes });

            if needs_validation(old, new) {
                add(ScanReason::Check, 0);
            }

            if self.must_load(next, table) {
                let reason =
                    if adds_unique_index(old, new) { ScanReason::UniqueIndex } else { ScanReason::Rewrite };
                let lookups = 1 + declared_indexes(new).count() as u64;
                add(reason, disk.image_bytes() + rows * lookups * LOOKUP_BYTES);
                continue;
            }

            for (id, other) in (0..).zip(&next.tables) {
                if let TableKind::View(view) = &other.kind
                    && view.source == table
                    && !ViewPlan::is_virtual(next, view)
                    && !keeps_groups(&self.catalog, next, id)
                {
                    add(ScanReason::View, 0);
                }
            }
        }

        scans
    }

    /// Returns whether a table has disk rows that a change to `next` loads into memory.
    pub(crate) fn must_load(&self, next: &Catalog, id: TableId) -> bool {
        self.tables.get(usize::from(id)).is_some_and(|table| table.disk.is_some())
            && rows_migration(Some(self.catalog.table(id)), next.table(id)) != RowsMigration::Empty
            && self.migrate_disk_rows(next, id, 0).is_none()
    }

    /// Returns a table's disk rows under the catalog `next`, or `None` if it has none or they must be loaded.
    pub(crate) fn migrate_disk_rows(
        &self,
        next: &Catalog,
        id: TableId,
        now_us: i64,
    ) -> Option<Box<DiskRows>> {
        let current = self.tables.get(usize::from(id))?.disk.as_ref()?;
        let old = self.catalog.table(id);
        let new = next.table(id);
        if !can_tier(next, id) || adds_unique_index(old, new) {
            return None;
        }

        let mut disk = current.freeze();
        disk.tombstones = current.tombstones.clone();
        if rows_migration(Some(old), new) == RowsMigration::Keep {
            return disk.table.supports_ttl(new).then_some(disk);
        }

        let renumber = |columns: &[KeyColumn]| -> Option<Vec<KeyColumn>> {
            let names = columns.iter().map(|column| &old.columns[position_of(old, column)].name);
            names.map(|name| Some(key_column(new, new.column(name)?))).collect()
        };
        let mut metadata = disk.table.metadata.clone();
        let parts = Conversion::new(id, old, new, now_us).parts;

        for part in &parts {
            match part {
                // A conversion can fail, which must be detected now rather than when the row is read.
                Part::Value { .. } => return None,
                Part::Constant(constant) => {
                    metadata.row_bytes_max += image_bytes(constant.as_ref()) as u64;
                    metadata.bytes += image_bytes(constant.as_ref()) as u64 * disk.table.estimated_count();
                }
                Part::Fixed { .. } | Part::Tail { .. } => {}
            }
        }

        metadata.order = renumber(metadata.order.as_slice())?.pop();
        metadata.time = renumber(metadata.time.as_slice())?.pop();
        metadata.indexes.retain_mut(|index| {
            index.columns = renumber(&index.columns).unwrap_or_default();
            !index.columns.is_empty()
        });

        metadata.conversion = Pass::default();
        for bucket in &mut metadata.histogram.buckets {
            bucket.digest = Arc::default();
        }

        // The stored rows keep their layout, and are converted whenever they are read.
        metadata.upgrades.push(Upgrade {
            fixed_width: old.layout.fixed_width,
            tail_columns: old.layout.tail_columns,
            drops_columns: old.columns.iter().any(|column| new.column(&column.name).is_none()),
            parts,
        });

        let table = DiskTable::new(id, new, metadata, &disk.table.cache.shared);
        // The locators must stay valid, and the added columns must not make any row too long.
        let is_compatible = table.shape.kind == disk.table.shape.kind
            && is_same(&table.clustering, &renumber(&disk.table.clustering)?)
            && table.supports_ttl(new)
            && table.metadata.row_bytes_max <= ROW_BYTES_MAX as u64;
        disk.table = Arc::new(table);
        is_compatible.then_some(disk)
    }
}
