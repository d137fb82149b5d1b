//! Storage metadata that is precomputed from table definitions.

use crate::{
    key::KeyColumn,
    validation::{LazyValidator, has_constraints},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind, TableOrganization},
    record,
    row::{Layout, RowBuf, Slot},
    types::Type,
    value::Value,
};

/// The storage metadata of one table, stream or view.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) layout: Layout,
    pub(crate) kind: ShapeKind,
    /// The primary key columns of a table or the group columns of a view. Empty if there are none.
    pub(crate) key: Vec<KeyColumn>,
    /// Whether every column of the key is in the fixed part.
    pub(crate) key_is_fixed: bool,
    /// For each tail column, whether it must be UTF-8.
    pub(crate) tail_is_text: Vec<bool>,
    pub(crate) partitioning: Partitioning,
    /// For a stream, the fixed part of a row in which every column is NULL.
    pub(crate) null_fixed: Vec<u8>,
    /// Whether columns were added after the table was created.
    pub(crate) has_added_columns: bool,
    pub(crate) has_ttl: bool,
    /// Set if new rows must be validated.
    pub(crate) validator: Option<LazyValidator>,
    /// The tail ordinals of the columns in which card numbers are redacted.
    pub(crate) free_text: Vec<usize>,
    /// Whether this is an event table with stored decisions.
    pub(crate) has_decisions: bool,
    /// Whether this is a user table with a primary key and without decisions.
    pub(crate) may_hold_entities: bool,
    /// The journal and the table of its subjects. Only the first shape of a catalog has them.
    pub(crate) journal: Option<(TableId, TableId)>,
    /// The entity copies of this table.
    pub(crate) copies: Vec<TableId>,
    /// Set if this table is an entity copy.
    pub(crate) copy: Option<Box<crate::copies::CopyShape>>,
}

/// The rule that assigns a row to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partitioning {
    /// An integer column in the fixed-width part of the row.
    Integer { offset: usize, width: usize },
    /// A VARCHAR or VARBINARY column, at this position in the row's tail.
    Bytes { ordinal: usize },
    /// A replicated table: every partition can read the row.
    Replicated,
    /// No constraint. This applies to views, streams without a partitioning column, and system tables.
    Unconstrained,
}

impl Partitioning {
    fn for_table(table: &TableDef) -> Partitioning {
        if table.is_view() {
            return Partitioning::Unconstrained;
        }
        let Some(column) = table.partition_column else {
            let is_replicated = matches!(table.kind, TableKind::Table(_)) && !table.is_internal();
            return if is_replicated { Partitioning::Replicated } else { Partitioning::Unconstrained };
        };

        match (table.layout.slots[column], table.columns[column].column_type.fixed_width()) {
            (Slot::Fixed { offset }, Some(width)) => Partitioning::Integer { offset: offset as usize, width },
            (Slot::Tail { ordinal }, _) => Partitioning::Bytes { ordinal: ordinal as usize },
            (Slot::Fixed { .. }, None) => unreachable!("a fixed slot has a fixed type"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShapeKind {
    Keyed,
    History,
    Heap,
    Stream,
    View,
}

impl Shape {
    pub(crate) fn new(table: &TableDef) -> Shape {
        let kind = match &table.kind {
            TableKind::Table(TableOrganization::Keyed) => ShapeKind::Keyed,
            TableKind::Table(TableOrganization::History { .. }) => ShapeKind::History,
            TableKind::Table(TableOrganization::Heap) => ShapeKind::Heap,
            TableKind::Stream { .. } => ShapeKind::Stream,
            TableKind::View(_) => ShapeKind::View,
        };

        let key: Vec<KeyColumn> = match &table.kind {
            TableKind::View(view) => (0..view.groups.len()).map(|column| key_column(table, column)).collect(),
            _ => table
                .primary_key
                .iter()
                .flat_map(|primary| &primary.columns)
                .map(|&column| key_column(table, column))
                .collect(),
        };
        let tail_is_text = table
            .columns
            .iter()
            .filter(|column| column.column_type.fixed_width().is_none())
            .map(|column| matches!(column.column_type.physical(), Type::Varchar { .. }))
            .collect();

        let key_is_fixed = key.iter().all(|column| column.width().is_some());
        let partitioning = Partitioning::for_table(table);
        let has_added_columns = table.columns.iter().any(|column| column.added > 0);
        let layout = table.layout.clone();

        Shape {
            layout,
            kind,
            key,
            key_is_fixed,
            tail_is_text,
            partitioning,
            null_fixed: if table.is_stream() { null_fixed(table) } else { Vec::new() },
            has_added_columns,
            has_ttl: table.ttl.is_some(),
            validator: has_constraints(table).then(LazyValidator::new),
            free_text: free_text(table),
            has_decisions: false,
            may_hold_entities: false,
            journal: None,
            copies: Vec::new(),
            copy: None,
        }
    }
}

fn null_fixed(table: &TableDef) -> Vec<u8> {
    let mut row = RowBuf::default();
    for &position in &table.layout.order {
        let column_type = table.columns[usize::from(position)].column_type;
        record::write(&Value::Null, column_type, &mut row.fixed, &mut row.tail);
    }
    row.fixed
}

fn free_text(table: &TableDef) -> Vec<usize> {
    let ordinal = |column: usize| match table.layout.slots[column] {
        Slot::Tail { ordinal } => Some(ordinal as usize),
        Slot::Fixed { .. } => None,
    };
    table.free_text_columns().filter_map(ordinal).collect()
}

pub(crate) fn key_column(table: &TableDef, column: usize) -> KeyColumn {
    KeyColumn { slot: table.layout.slots[column], column_type: table.columns[column].column_type }
}

pub(crate) fn key_columns(table: &TableDef, columns: &[usize]) -> Vec<KeyColumn> {
    columns.iter().map(|&column| key_column(table, column)).collect()
}

/// Returns the shapes of all tables, indexed by table ID.
pub(crate) fn shapes(catalog: &Catalog) -> Vec<Shape> {
    assert!(catalog.tables.len() <= usize::from(TableId::MAX), "too many tables: {}", catalog.tables.len());
    let mut shapes: Vec<_> = catalog.tables.iter().map(Shape::new).collect();
    crate::copies::link_shapes(catalog, &mut shapes);
    shapes
}
