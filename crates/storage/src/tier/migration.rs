//! Catalog changes of tables with disk rows.
//!
//! Rows stay on disk if the change cannot fail for any of them: it only adds or drops columns and non-unique
//! indexes. Any other change loads them into memory, so its result does not depend on which rows were there.

use super::{
    DiskRows, DiskTable,
    block::image_bytes,
    can_tier,
    disk_table::is_same,
    format::{Pass, Upgrade, position_of},
};
use crate::{
    Store,
    catalog_change::{RowsMigration, rows_migration},
    conversion::{Conversion, Part},
    key::KeyColumn,
    shape::key_column,
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    row::ROW_BYTES_MAX,
};

/// The estimated memory that a row needs for each index or hash table.
const LOOKUP_BYTES: u64 = 48;

impl Store {
    /// Estimates the memory needed for the disk rows that a change to catalog `next` would load.
    pub fn bytes_to_load(&self, next: &Catalog) -> u64 {
        let mut bytes = 0;
        for (id, (table, new)) in (0..).zip(self.tables.iter().zip(&next.tables)) {
            if let Some(disk) = &table.disk
                && self.must_load(next, id)
            {
                bytes += disk.image_bytes()
                    + disk.estimated_count() * LOOKUP_BYTES * (1 + new.indexes.len() as u64);
            }
        }
        bytes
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
        if !can_tier(next, id) {
            return None;
        }

        let mut disk = current.freeze();

        let old = self.catalog.table(id);
        let new = next.table(id);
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
