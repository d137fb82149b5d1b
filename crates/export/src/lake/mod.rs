//! Exports streams and tables as Parquet files to a directory or bucket (docs/guides/parquet-export.md).
//!
//! - `progress`: the state machine that puts each stream row in exactly one file.
//! - `layout`: file naming.
//! - `store`: atomic file creation at the destination.
//! - `streams` and `tables`: the two threads of an export.

mod layout;
mod progress;
mod store;
mod streams;
mod tables;
#[cfg(test)]
mod tests;

pub(crate) use streams::StreamExport;
pub(crate) use tables::TableExport;

use anyhow::{Result, ensure};
use tollgate_config::export::ExportConfig;
use tollgate_formats::columnar::ColumnarError;
use tollgate_schema::catalog::Catalog;

/// Formats an error for the export's status. The Parquet writer repeats the text of the errors that it wraps.
fn describe(error: &anyhow::Error) -> String {
    if error.is::<ColumnarError>() { error.root_cause().to_string() } else { format!("{error:#}") }
}

/// Validates an export against the schema, including the reserved column names.
pub(crate) fn check(export: &ExportConfig, catalog: &Catalog) -> Result<()> {
    let streams = export.streams(catalog)?.into_iter().map(|stream| stream.id);
    for table in streams.chain(export.tables(catalog)?).map(|id| catalog.table(id)) {
        for column in [layout::PARTITION_COLUMN, layout::OFFSET_COLUMN, layout::TIME_COLUMN, layout::DATE_KEY]
        {
            ensure!(
                table.column(column).is_none(),
                "export {}: {} has a column named {column}, which is reserved for Parquet exports",
                export.name,
                table.name
            );
        }
    }

    Ok(())
}
