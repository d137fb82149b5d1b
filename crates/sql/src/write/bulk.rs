//! Bulk loads, as used by COPY. The rows are converted, validated and encoded before the transaction starts,
//! so that it only has to store them. This allows a larger transaction than other statements get.

use super::{Action, Write, partition_of_row, row_error, storage_error};
use crate::{
    Datum, Environment, ErrorKind, Partitions, SqlError, Usage, constraints, error::Result, execute::Context,
    plan::Node,
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    record::encode_row,
    row::{RowBuf, RowRef},
};
use tollgate_storage::Store;

/// The size that a row counts at least toward the size limit, which thereby also bounds the row count.
const ROW_BYTES_MIN: usize = 32;

/// Encoded rows in input order.
#[derive(Debug, Default)]
pub(crate) struct BulkRows {
    /// The concatenated fixed parts and tails.
    images: RowBuf,
    rows: Vec<BulkRow>,
    /// The total size of the rows in all partitions.
    stored_bytes: usize,
}

#[derive(Debug)]
struct BulkRow {
    line: usize,
    partition: u16,
    tail_bytes: u32,
}

impl Write {
    /// Turns an INSERT of one row of unbound parameters into a bulk load. `rows` yields the line number and
    /// the parameter values of each row. The result must run on all partitions.
    ///
    /// # Errors
    ///
    /// Fails if a row is invalid, or if the rows exceed `bytes_max` across all partitions.
    pub fn into_bulk_load(
        self,
        rows: impl Iterator<Item = (usize, Vec<Datum>)>,
        bytes_max: usize,
        catalog: &Catalog,
        environment: &mut Environment<'_>,
    ) -> Result<Write> {
        let unsupported = || SqlError::unsupported("a bulk load with this statement");
        let ring = environment.ring.ok_or_else(unsupported)?;
        let Action::Insert(super::Insert { source: Node::Values { rows: casts, slots }, cells, .. }) =
            &self.action
        else {
            return Err(unsupported());
        };

        let source = |cell| slots.iter().position(|slot| cell == &crate::expression::Expr::Slot(*slot));
        let cells: Vec<_> =
            cells.iter().map(|cell| source(cell).map_or(cell, |index| &casts[0][index])).collect();
        let table = catalog.table(self.table);
        let validator = constraints::compile(table, self.table);
        let now_us = environment.now_us;

        let mut context = Context::new(self.frame, Partitions::Snapshots(&[]), environment);
        let mut bulk = BulkRows::default();
        let mut values = Vec::new();
        let mut row = RowBuf::default();

        for (line, parameters) in rows {
            let at_line = |error: SqlError| error.within(format_args!("line {line}"));
            for (slot, value) in context.slots.iter_mut().zip(parameters) {
                *slot = value;
            }

            for (cell, column) in cells.iter().zip(&table.columns) {
                let in_column = |error: SqlError| {
                    error.within(format_args!("line {line}, column {}", column.name.to_lowercase()))
                };
                values.push(cell.value(&mut context).map_err(in_column)?.to_value());
            }

            encode_row(table, &values, now_us, &mut row.fixed, &mut row.tail)
                .map_err(|error| at_line(row_error(&error)))?;
            validator
                .validate(row.as_ref())
                .map_err(|error| at_line(storage_error(error.into(), catalog)))?;
            let partition = match table.partition_column {
                Some(column) => {
                    partition_of_row(&values[column], table, column, ring).map_err(at_line)? as u16
                }
                None => 0,
            };
            let bytes = row.fixed.len() + row.tail.len();

            bulk.stored_bytes += bytes.max(ROW_BYTES_MIN);
            if bulk.stored_bytes > bytes_max {
                return Err(at_line(too_large(bytes_max)));
            }

            context.budget.hold(bytes + size_of::<BulkRow>())?;
            bulk.rows.push(BulkRow { line, partition, tail_bytes: row.tail.len() as u32 });
            bulk.images.fixed.append(&mut row.fixed);
            bulk.images.tail.append(&mut row.tail);
            values.clear();
        }

        Ok(Write { action: Action::Bulk(bulk), ..self })
    }
}

fn too_large(bytes_max: usize) -> SqlError {
    SqlError::new(ErrorKind::Limit, format!("one transaction cannot load more than {} MiB", bytes_max >> 20))
}

impl BulkRows {
    pub(super) fn store(
        &self,
        table: TableId,
        stores: &mut [&mut Store],
        environment: &mut Environment<'_>,
    ) -> Result<u64> {
        let catalog = stores[0].catalog().clone();
        let width = catalog.table(table).layout.fixed_width;
        let is_stream = catalog.table(table).is_stream();

        // The node notices growth only after a delay, so reserve memory for the new rows and the log record.
        let usage = Usage { rows: 0, bytes: 2 * self.stored_bytes };
        let mut tails = &self.images.tail[..];
        for (number, BulkRow { line, partition, tail_bytes }) in self.rows.iter().enumerate() {
            if number % 1_024 == 0 {
                (environment.watch)(usage)?;
            }

            let (tail, rest) = tails.split_at(*tail_bytes as usize);
            let row = RowRef { fixed: &self.images.fixed[number * width..][..width], tail };
            let store = &mut *stores[usize::from(*partition)];
            store.assume_validated(true);
            let stored = if is_stream {
                store.append(table, row, environment.now_us).map(drop)
            } else {
                store.insert(table, row)
            };
            store.assume_validated(false);
            stored
                .map_err(|error| storage_error(error.into(), &catalog).within(format_args!("line {line}")))?;

            tails = rest;
        }

        Ok(self.rows.len() as u64)
    }
}
