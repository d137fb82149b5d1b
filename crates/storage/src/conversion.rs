//! Conversion of rows from a table's old columns to its new columns during a catalog change.

use crate::catalog_change::{CatalogChangeError, is_widening};
use tollgate_schema::{
    catalog::{TableDef, TableId, TableKind, TableOrganization},
    record::{self, default_value},
    row::{RowBuf, RowRef, Slot},
};

/// A plan for converting rows from the old layout to the new one.
pub(crate) struct Conversion<'a> {
    table: TableId,
    old: &'a TableDef,
    new: &'a TableDef,
    /// The parts of a new row, in storage order.
    pub(crate) parts: Vec<Part>,
}

/// The order of rows with the same key and timestamp in a rewritten history table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// The existing order.
    Preserved,
    /// Byte order, used when the previous physical order may differ between replicas.
    ByImage,
}

#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// A byte range copied from the old fixed part.
    Fixed { from: usize, to: usize },
    /// A variable-length value copied from the old tail.
    Tail { ordinal: usize },
    /// A value converted from the old column's type to the new one.
    Value { old: usize, new: usize },
    /// The default value of a new column.
    Constant(RowBuf),
}

impl<'a> Conversion<'a> {
    /// Plans the conversion. `now_us` is the value of new columns with `DEFAULT NOW`.
    pub(crate) fn new(table: TableId, old: &'a TableDef, new: &'a TableDef, now_us: i64) -> Conversion<'a> {
        let mut parts: Vec<Part> = Vec::new();
        for &position in &new.layout.order {
            let position = usize::from(position);
            let column = &new.columns[position];
            let Some(old_position) = old.column(&column.name) else {
                let mut constant = RowBuf::default();
                let default = default_value(column, now_us);
                record::write(&default, column.column_type, &mut constant.fixed, &mut constant.tail);
                parts.push(Part::Constant(constant));
                continue;
            };

            let old_column = &old.columns[old_position];
            // A value that may be invalid under the new definition must be checked, so it cannot be copied.
            if !is_widening(column, old_column) || old_column.nullable && !column.nullable {
                parts.push(Part::Value { old: old_position, new: position });
                continue;
            }

            match (old.layout.slots[old_position], old_column.column_type.fixed_width(), parts.last_mut()) {
                (Slot::Tail { ordinal }, ..) => parts.push(Part::Tail { ordinal: ordinal as usize }),
                // Adjacent columns are copied as one range.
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

    /// Restores a conversion that was planned earlier.
    pub(crate) fn from_parts(table: TableId, old: &'a TableDef, new: &'a TableDef, parts: Vec<Part>) -> Self {
        Conversion { table, old, new, parts }
    }

    pub(crate) fn table(&self) -> TableId {
        self.table
    }

    /// Returns the row order of the new table, or `None` if it is not a history table.
    pub(crate) fn order(&self) -> Option<Order> {
        let clustering = |table: &'a TableDef| match table.kind {
            TableKind::Table(TableOrganization::History { key, time }) => {
                Some((&table.columns[key], &table.columns[time]))
            }
            _ => None,
        };

        let (new, new_time) = clustering(self.new)?;
        let is_preserved = clustering(self.old).is_some_and(|(old, old_time)| {
            // The conversion must not merge distinct keys.
            let is_one_to_one =
                is_widening(new, old) || new.column_type.is_integer() && old.column_type.is_integer();
            old.name == new.name
                && old_time.name == new_time.name
                && is_widening(new_time, old_time)
                && is_one_to_one
        });

        Some(if is_preserved { Order::Preserved } else { Order::ByImage })
    }

    /// Converts only the fixed part of `row` into `image`, without reading the tail. Returns `false` if a
    /// value needs a type conversion, which requires the full row.
    pub(crate) fn fixed(&self, row: RowRef<'_>, image: &mut RowBuf) -> bool {
        image.fixed.clear();
        for part in &self.parts {
            match part {
                Part::Fixed { from, to } => image.fixed.extend_from_slice(&row.fixed[*from..*to]),
                Part::Constant(constant) => image.fixed.extend_from_slice(&constant.fixed),
                Part::Tail { .. } => {}
                Part::Value { .. } => return false,
            }
        }
        true
    }

    /// Converts `row`, using `image` as the output buffer.
    pub(crate) fn row<'r>(
        &self,
        row: RowRef<'_>,
        image: &'r mut RowBuf,
    ) -> Result<RowRef<'r>, CatalogChangeError> {
        crate::meter::charge_row(row);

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

        if self.new.layout.is_too_long(image.as_ref()) {
            return Err(crate::WriteError::RowTooLong { table: self.table }.into());
        }

        Ok(image.as_ref())
    }
}
