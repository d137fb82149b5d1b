//! The in-memory storage engine.
//!
//! A [`Store`] holds the tables, streams, indexes and materialized views of one partition. Every write
//! produces an undo record for rollback and an effect for the write-ahead log. Use [`typed`] for tables known
//! at compile time and [`dynamic`] for the others. The older rows of a [tiered table](tier) are on disk.
//!
//! Only the partition's executor accesses a store. Other threads read a copy-on-write [`ReadSnapshot`],
//! [`HistorySlice`] or [`StreamSlice`]. This crate performs no I/O and reads no clock.

mod apply;
mod catalog_change;
mod chunks;
mod conversion;
mod copies;
mod cow;
mod cpu_cache;
mod differences;
mod digest;
mod directories;
pub mod dynamic;
mod edits;
mod effect;
mod entry_set;
mod exact_sum;
mod expiry;
mod expression_key;
mod free_slots;
mod growth;
mod guard;
mod hashed_rows;
mod history;
mod id_table;
mod index;
pub mod key;
mod key_totals;
mod keying;
mod leaves;
mod load;
mod local_timeline;
pub mod meter;
mod packed_entry;
mod pages;
mod partition;
mod prefetch;
mod preparation;
mod read_snapshot;
mod reclaim;
mod redistribute;
pub mod replicated;
mod rollback;
mod rows;
mod runs;
mod section;
mod shape;
mod shared_catalogs;
mod slices;
mod stream;
mod stream_patches;
mod summaries;
mod summary_window;
mod table;
mod tails;
pub mod tier;
mod timeline;
mod totals;
pub mod typed;
mod undo;
mod validation;
mod values;
mod view;
mod view_plan;
mod view_row;
mod watch;
mod window_wait;
mod write;
mod written;

pub use catalog_change::{CatalogChangeError, NextCatalog, ReplacedTables};
pub use copies::{BackfillStep, DeliveryError, backfill_copy, deliver_copies, position_of};
pub use cpu_cache::{prefetch_bytes, prefetch_line, prefetch_past_end};
pub use effect::{EffectError, Malformed};
pub use expiry::{Expired, expire};
pub use growth::{Growth, GrowthLimit};
pub use guard::Scope;
pub use pages::{PageNumber, TablePages};
pub use partition::{IndexRange, Store};
pub use prefetch::{Extent, KeyTag, RowPrefetch};
pub use preparation::Preparation;
pub use read_snapshot::ReadSnapshot;
pub use shared_catalogs::parse_shared_catalog;
pub use slices::{HistorySlice, SliceCursor};
pub use stream::{PendingSlice, StreamSlice};
pub use summary_window::{NoSummary, Summary, set_summary_capacity};
pub use tier::History;
pub use timeline::{EdgeTotals, Timeline};
pub use totals::{Measure, Summands};
pub use validation::{CheckFailure, RowValidator, ValidatorCompiler};
pub use write::KeyCheck;
pub use written::RowCounts;

use thiserror::Error;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    expression::ExpressionError,
    row::{RowBuf, RowRef},
};

/// The physical ID of a row in a keyed table or heap. It is valid until the row is deleted, and may differ
/// between replicas. In a [tiered table](tier), it is valid only within its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowId(pub u32);

/// A callback that receives the rows of one page. It may modify the vector.
pub type PageVisitor<'v, 'a, E> = &'v mut dyn FnMut(&mut Vec<RowRef<'a>>) -> Result<(), E>;

/// A point between two changes. The store can roll back to it, or discard the undo records before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Savepoint {
    undo_position: u64,
    effects_position: u64,
    growth: Growth,
}

/// The reason a write was rejected. A rejected write changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WriteError {
    #[error("duplicate key in table {table} violates unique constraint {key:?}")]
    Duplicate { table: TableId, key: UniqueKey },
    #[error("SUM in view {view} would overflow")]
    SumOverflow { view: TableId },
    #[error("cannot update view {view}: {error}")]
    Expression { view: TableId, error: ExpressionError },
    #[error("table {table} is full")]
    Full { table: TableId },
    /// A NULL in a NOT NULL column, detected by the typed API before the row reaches the store.
    #[error("column {column} of table {table} must not be NULL")]
    NotNull { table: TableId, column: u16 },
    /// A value that exceeds its column's length, detected by the typed API before the row reaches the store.
    #[error("value is too long for column {column} of table {table}")]
    TooLong { table: TableId, column: u16 },
    /// A malformed UUID, detected by the typed API before the row reaches the store.
    #[error("column {column} of table {table} requires a lowercase UUID with hyphens")]
    NotAUuid { table: TableId, column: u16 },
    /// `check` is a position in `TableDef::checks`.
    #[error("row fails check constraint {check} of table {table}: {failure:?}")]
    Check { table: TableId, check: u16, failure: CheckFailure },
    /// A value that the column's refinement excludes, such as malformed JSON or a DATE with a time of day.
    #[error("invalid value for column {column} of table {table}")]
    InvalidValue { table: TableId, column: u16 },
    #[error("row is too long for table {table}")]
    RowTooLong { table: TableId },
    /// A procedure wrote a row to a partition that does not own its key.
    #[error("cannot write to table {table}: the row belongs to another partition")]
    OtherPartition { table: TableId },
    /// A procedure wrote a row whose cell key is in a topic partition of another cell.
    #[error("cannot write to table {table}: the row belongs to another cell")]
    OtherCell { table: TableId, partition: u16 },
    /// A transaction wrote to a replicated table without [reclaiming](replicated::reclaim) it.
    #[error("table {table} is replicated: only multi-partition procedures can write to it")]
    Replicated { table: TableId },
    /// The transaction [adds too much](Store::limit_growth).
    #[error("the node is low on memory or disk space")]
    NoSpace,
}

/// The identifier of a unique constraint within a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UniqueKey {
    Primary,
    /// Position in `TableDef::uniques`.
    Unique(usize),
    /// Position in `TableDef::indexes`.
    Index(usize),
    /// Position in `TableDef::expression_indexes`.
    Expressions(usize),
}

impl UniqueKey {
    /// Returns whether a key that contains a NULL never counts as a duplicate.
    pub fn has_distinct_nulls(self, table: &TableDef) -> bool {
        match self {
            UniqueKey::Primary => false,
            UniqueKey::Unique(index) => table.uniques[index].nulls_distinct,
            UniqueKey::Index(index) => table.indexes[index].nulls_distinct,
            UniqueKey::Expressions(index) => {
                table.expression_indexes[index].unique.iter().any(|unique| unique.nulls_distinct)
            }
        }
    }
}

impl WriteError {
    /// Formats the error with table, column and constraint names from `catalog`.
    pub fn message(&self, catalog: &Catalog) -> String {
        match *self {
            WriteError::Duplicate { table, key } => {
                let table = catalog.table(table);
                let key = match key {
                    UniqueKey::Primary => {
                        table.primary_key.as_ref().map_or("PRIMARY KEY", |primary| &primary.name)
                    }
                    UniqueKey::Unique(index) => &table.uniques[index].name,
                    UniqueKey::Index(index) => &table.indexes[index].name,
                    UniqueKey::Expressions(index) => &table.expression_indexes[index].name,
                };

                format!("duplicate key in {} violates unique constraint {key}", table.name)
            }
            WriteError::SumOverflow { view } => {
                format!("SUM in view {} would overflow", catalog.table(view).name)
            }
            WriteError::Expression { view, error } => {
                format!("cannot update view {}: {error}", catalog.table(view).name)
            }
            WriteError::Check { table, check, failure } => failure.message(catalog.table(table), check),
            WriteError::InvalidValue { table, column } => {
                let table = catalog.table(table);
                let column = &table.columns[usize::from(column)];
                format!("{}.{} requires a valid {}", table.name, column.name, column.declared_type())
            }
            WriteError::NoSpace => self.to_string(),
            WriteError::Full { table } => {
                let name = &catalog.table(table).name;
                format!(
                    "{name} has run out of row addresses in this partition: delete rows, or use more \
                     partitions"
                )
            }
            WriteError::OtherPartition { table } => {
                let table = catalog.table(table);
                let column = &table.columns[table.partition_column.expect("the table is partitioned")].name;
                format!(
                    "cannot write to {}: the row belongs to another partition (partitioning column \
                     {column})",
                    table.name
                )
            }
            WriteError::OtherCell { table, .. } => {
                format!("cannot write to {}: the row belongs to another cell", catalog.table(table).name)
            }
            WriteError::Replicated { table } => {
                let name = &catalog.table(table).name;
                format!(
                    "{name} is replicated: only multi-partition procedures can write to it (in Rust, through \
                     `MultiTx::everywhere`)"
                )
            }
            WriteError::NotNull { table, column } => {
                let table = catalog.table(table);
                format!("{}.{} must not be NULL", table.name, table.columns[usize::from(column)].name)
            }
            WriteError::NotAUuid { table, column } => {
                let table = catalog.table(table);
                let column = &table.columns[usize::from(column)].name;
                format!("{}.{column} requires a lowercase UUID with hyphens", table.name)
            }
            WriteError::RowTooLong { table } => {
                let name = &catalog.table(table).name;
                let limit = tollgate_schema::row::ROW_BYTES_MAX;
                format!("row is too long for {name}: shorten its values to {limit} bytes in total")
            }
            WriteError::TooLong { table, column } => {
                let table = catalog.table(table);
                let column = &table.columns[usize::from(column)];
                format!(
                    "value is too long for column {}.{} of type {}",
                    table.name, column.name, column.column_type
                )
            }
        }
    }
}

/// An error from loading snapshot sections.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LoadError {
    #[error("section {section} of kind {kind}: {reason}")]
    Section { section: usize, kind: u32, reason: String },
    #[error("incomplete snapshot: {0}")]
    Incomplete(String),
}

/// The memory allocated for a table, including unused capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableMemory {
    pub table: TableId,
    /// The number of rows in memory and on disk. Once disk rows expire, their number is an estimate.
    pub rows: u64,
    pub disk_rows: u64,
    /// The approximate size of the disk rows before compression.
    pub disk_bytes: u64,
    /// Bytes for fixed-width row data, or for a stream's chunks.
    pub row_bytes: u64,
    /// Bytes for variable-length values.
    pub tail_bytes: u64,
    /// Bytes for hash tables, secondary indexes, running totals, tombstones and the multisets of views.
    pub index_bytes: u64,
    /// The part of `row_bytes` and `tail_bytes` that deleted rows left free for new rows of this table.
    pub reusable_bytes: u64,
}

impl TableMemory {
    /// Returns the bytes that are subject to copy-on-write while a read snapshot exists.
    pub fn copied_bytes(&self) -> u64 {
        self.row_bytes + self.tail_bytes
    }
}

/// A borrowed stored row, or a row that was computed for a virtual view or streamed from disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowCow<'a> {
    Stored(RowRef<'a>),
    Computed(RowBuf),
}

impl RowCow<'_> {
    pub fn row(&self) -> RowRef<'_> {
        match self {
            RowCow::Stored(row) => *row,
            RowCow::Computed(row) => row.as_ref(),
        }
    }
}
