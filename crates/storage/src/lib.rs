//! The in-memory storage engine.
//!
//! A [`Store`] holds the tables, streams, indexes and materialized views of one partition. Every write
//! produces an undo record for rollback and an effect for the write-ahead log. Use [`typed`] for tables known
//! at compile time and [`dynamic`] for the others.
//!
//! Only the partition's executor accesses a store. Other threads read a copy-on-write [`ReadSnapshot`],
//! [`HistorySlice`] or [`StreamSlice`]. This crate performs no I/O and reads no clock.

mod apply;
mod catalog_change;
mod chunks;
mod conversion;
mod cow;
mod cpu_cache;
mod differences;
mod digest;
mod directories;
pub mod dynamic;
mod effect;
mod entry_number;
mod entry_set;
mod exact_sum;
mod expression_key;
mod free_slots;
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
mod pages;
mod partition;
mod prefetch;
mod preparation;
mod read_snapshot;
mod reclaim;
mod rollback;
mod rows;
mod runs;
mod section;
mod shape;
mod slices;
mod stream;
mod sweep;
mod table;
mod tails;
mod timeline;
mod totals;
pub mod typed;
mod undo;
mod values;
mod view;
mod view_plan;
mod view_row;
mod watch;
mod write;
mod written;

pub use catalog_change::{CatalogChangeError, NextCatalog, ReplacedTables};
pub use cpu_cache::{prefetch_behind, prefetch_bytes, prefetch_line};
pub use effect::{EffectError, Malformed};
pub use guard::{Scope, TokenColumns};
pub use history::History;
pub use pages::{PageNumber, TablePages};
pub use partition::{IndexRange, Store};
pub use prefetch::{Extent, KeyTag, RowPrefetch};
pub use preparation::Preparation;
pub use read_snapshot::ReadSnapshot;
pub use slices::{HistorySlice, SliceCursor};
pub use stream::StreamSlice;
pub use sweep::SweepCursor;
pub use timeline::{EdgeTotals, Timeline};
pub use totals::{Measure, Summands};
pub use written::RowCounts;

use thiserror::Error;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    expression::ExpressionError,
    row::{RowBuf, RowRef},
};

/// Where a row of a keyed table or a heap is, until it is deleted. Differs from replica to replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowId(pub u32);

/// A callback that receives the rows of one page. It may modify the vector.
pub type PageVisitor<'v, 'a, E> = &'v mut dyn FnMut(&mut Vec<RowRef<'a>>) -> Result<(), E>;

/// A point between two changes. The store can roll back to it, or discard the undo records before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Savepoint {
    undo_at: u64,
    effects_at: u64,
}

/// A change that the store refuses; it has then changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WriteError {
    #[error("table {table} already has a row with this {key:?} key")]
    Duplicate { table: TableId, key: UniqueKey },
    #[error("a sum of view {view} would overflow")]
    SumOverflow { view: TableId },
    #[error("view {view} can't count the row: {error}")]
    Expression { view: TableId, error: ExpressionError },
    #[error("table {table} holds as many rows as it can")]
    Full { table: TableId },
    /// Found before the row reaches the store, by typed rows.
    #[error("column {column} of table {table} is NOT NULL")]
    NotNull { table: TableId, column: u16 },
    /// Found before the row reaches the store, by typed rows.
    #[error("a value is too long for column {column} of table {table}")]
    TooLong { table: TableId, column: u16 },
    /// A procedure of one partition wrote a row that belongs to another.
    #[error("the row of table {table} belongs to another partition")]
    OtherPartition { table: TableId },
    /// A procedure of one partition wrote to a replicated table.
    #[error("table {table} is replicated: only a procedure of all partitions writes it")]
    Replicated { table: TableId },
    #[error("column {column} of table {table} takes only tokens")]
    NoToken { table: TableId, column: u16 },
    /// The transaction [may only delete](Store::allow_only_deletes).
    #[error("the node is short of memory or disk space and accepts only deletes")]
    NoSpace,
}

/// Which of a table's unique keys.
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

impl WriteError {
    /// The error in the user's names.
    pub fn message(&self, catalog: &Catalog) -> String {
        match *self {
            WriteError::Duplicate { table, key } => {
                let table = catalog.table(table);
                let key = match key {
                    UniqueKey::Primary => table.primary_key.as_ref().map_or("the primary key", |k| &k.name),
                    UniqueKey::Unique(i) => &table.uniques[i].name,
                    UniqueKey::Index(i) => &table.indexes[i].name,
                    UniqueKey::Expressions(i) => &table.expression_indexes[i].name,
                };
                format!("{} already has a row with this key: {key}", table.name)
            }
            WriteError::SumOverflow { view } => {
                format!("a sum of view {} would overflow", catalog.table(view).name)
            }
            WriteError::Expression { view, error } => {
                format!("view {} can't count the row: {error}", catalog.table(view).name)
            }
            WriteError::NoSpace => self.to_string(),
            WriteError::Full { table } => {
                let name = &catalog.table(table).name;
                format!(
                    "{name} has run out of row addresses in this partition: delete rows, or use more partitions"
                )
            }
            WriteError::OtherPartition { table } => {
                let table = catalog.table(table);
                let column = &table.columns[table.partition_column.expect("it is partitioned")].name;
                format!("{}: the row belongs to another partition, by its {column}", table.name)
            }
            WriteError::Replicated { table } => {
                let name = &catalog.table(table).name;
                format!("{name} is replicated: only a procedure of all partitions writes it")
            }
            WriteError::NoToken { table, column } => {
                let table = catalog.table(table);
                let (table, column) = (&table.name, &table.columns[usize::from(column)].name);
                format!(
                    "{table}.{column} is kept as a token and takes nothing else: POST /api/v1/tokens makes them"
                )
            }
            WriteError::NotNull { table, column } => {
                let table = catalog.table(table);
                format!("{}.{} is NOT NULL", table.name, table.columns[usize::from(column)].name)
            }
            WriteError::TooLong { table, column } => {
                let table = catalog.table(table);
                let column = &table.columns[usize::from(column)];
                format!("a value is too long for {}.{}, {}", table.name, column.name, column.column_type)
            }
        }
    }
}

/// Snapshot sections that can't be loaded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LoadError {
    #[error("section {section} of kind {kind}: {reason}")]
    Section { section: usize, kind: u32, reason: String },
    #[error("the snapshot is not complete: {0}")]
    Incomplete(String),
}

/// Bytes a table takes, as allocated: slack included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableMemory {
    pub table: TableId,
    pub rows: u64,
    /// Pages of fixed parts, or a stream's chunks.
    pub row_bytes: u64,
    /// Strings.
    pub tail_bytes: u64,
    /// Hash tables, secondary indexes, multisets of views.
    pub index_bytes: u64,
    /// The part of `row_bytes` and `tail_bytes` that deleted rows left free for new rows of this table.
    pub reusable_bytes: u64,
}

impl TableMemory {
    /// What is copied, page by page, when it changes while somebody has a frozen view of it.
    pub fn copied_bytes(&self) -> u64 {
        self.row_bytes + self.tail_bytes
    }
}

/// A row that is stored, or that was made up to be read (a view's that is not stored).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowCow<'a> {
    Stored(RowRef<'a>),
    Made(RowBuf),
}

impl RowCow<'_> {
    pub fn row(&self) -> RowRef<'_> {
        match self {
            RowCow::Stored(row) => *row,
            RowCow::Made(row) => row.as_ref(),
        }
    }
}
