//! Rows of a table as rows of the same table with other columns. Knows nothing of where rows are.

use crate::catalog_change::{CatalogChangeError, takes_all};
use tollgate_schema::{
    catalog::{TableDef, TableId, TableKind, TableOrganization},
    record::{self, default_value},
    row::{RowBuf, RowRef, Slot},
};

/// How a row with the new columns is made of one with the old.
pub(crate) struct Conversion<'a> {
    table: TableId,
    old: &'a TableDef,
    new: &'a TableDef,
    /// One after the other, as columns follow each other in a row.
    parts: Vec<Part>,
}

/// How rows of one key and time follow each other in a history that is written anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// As they did before.
    AsBefore,
    /// By their bytes: where rows lay before differs from replica to replica.
    ByImage,
}

enum Part {
    /// Bytes of the fixed part as they are.
    Fixed { from: usize, to: usize },
    /// A string as it is.
    Tail { ordinal: usize },
    /// The old column's value as one of the new column.
    Value { old: usize, new: usize },
    /// The same for every row.
    Constant(RowBuf),
}

impl<'a> Conversion<'a> {
    /// `now_us`: what columns hold that begin with the present time.
    pub(crate) fn new(table: TableId, old: &'a TableDef, new: &'a TableDef, now_us: i64) -> Conversion<'a> {
        let mut parts: Vec<Part> = Vec::new();
        for &position in &new.layout.order {
            let position = usize::from(position);
            let column = &new.columns[position];
            let Some(before) = old.column(&column.name) else {
                let (mut constant, default) = (RowBuf::default(), default_value(column, now_us));
                record::write(&default, column.column_type, &mut constant.fixed, &mut constant.tail);
                parts.push(Part::Constant(constant));
                continue;
            };
            let known = &old.columns[before];
            if !takes_all(column.column_type, known.column_type) || known.nullable && !column.nullable {
                parts.push(Part::Value { old: before, new: position });
                continue;
            }
            match (old.layout.slots[before], known.column_type.fixed_width(), parts.last_mut()) {
                (Slot::Tail { ordinal }, ..) => parts.push(Part::Tail { ordinal: ordinal as usize }),
                (Slot::Fixed { offset }, Some(width), Some(Part::Fixed { to, .. }))
                    if *to == offset as usize =>
                {
                    *to += width;
                }
                (Slot::Fixed { offset }, width, _) => {
                    let from = offset as usize;
                    parts.push(Part::Fixed { from, to: from + width.unwrap_or_default() });
                }
            }
        }
        Conversion { table, old, new, parts }
    }

    pub(crate) fn table(&self) -> TableId {
        self.table
    }

    /// `None`: the new table is no history, and its rows have no order.
    pub(crate) fn order(&self) -> Option<Order> {
        let clustering = |table: &'a TableDef| match table.kind {
            TableKind::Table(TableOrganization::History { key, time }) => {
                Some((&table.columns[key], &table.columns[time].name))
            }
            _ => None,
        };
        let (new, new_time) = clustering(self.new)?;
        let is_as_before = clustering(self.old).is_some_and(|(old, old_time)| {
            // Keys that differ stay different.
            let is_one_to_one = takes_all(new.column_type, old.column_type)
                || new.column_type.is_integer() && old.column_type.is_integer();
            old.name == new.name && old_time == new_time && is_one_to_one
        });
        Some(if is_as_before { Order::AsBefore } else { Order::ByImage })
    }

    /// The fixed part of the row with the new columns, in `image`, if that can be had without its strings;
    /// whether it can.
    pub(crate) fn fixed(&self, row: RowRef<'_>, image: &mut RowBuf) -> bool {
        image.fixed.clear();
        self.parts.iter().all(|part| {
            match part {
                Part::Fixed { from, to } => image.fixed.extend_from_slice(&row.fixed[*from..*to]),
                Part::Constant(constant) => image.fixed.extend_from_slice(&constant.fixed),
                Part::Tail { .. } => {}
                Part::Value { .. } => return false,
            }
            true
        })
    }

    /// The row with the new columns, in `image`.
    pub(crate) fn row<'r>(
        &self,
        row: RowRef<'_>,
        image: &'r mut RowBuf,
    ) -> Result<RowRef<'r>, CatalogChangeError> {
        image.fixed.clear();
        image.tail.clear();
        for part in &self.parts {
            match part {
                Part::Fixed { from, to } => image.fixed.extend_from_slice(&row.fixed[*from..*to]),
                Part::Tail { ordinal } => image.push_tail(row.tail_value(*ordinal)),
                Part::Constant(constant) => {
                    image.fixed.extend_from_slice(&constant.fixed);
                    image.tail.extend_from_slice(&constant.tail);
                }
                Part::Value { old, new } => {
                    let value = record::column_value(self.old, row, *old);
                    let column = &self.new.columns[*new];
                    record::encode(self.new, column, &value, &mut image.fixed, &mut image.tail)
                        .map_err(|_| CatalogChangeError::Value { table: self.table, column: *new as u16 })?;
                }
            }
        }
        Ok(image.as_ref())
    }
}
