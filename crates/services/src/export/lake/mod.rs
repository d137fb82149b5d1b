//! The lake: streams and tables leave as Parquet files, for a directory or a bucket (docs/guides/parquet-export.md).
//!
//! In reading order: `progress`, the steps by which each row of a stream gets into exactly one file, and
//! `layout`, what files are called, both without IO; `store`, where they go; `streams` and `tables`, the
//! two threads of an export.
//!
//! It never knows: rows' meaning, the log.

mod layout;
mod progress;
mod store;
mod streams;
mod tables;
#[cfg(test)]
mod tests;

pub(super) use streams::StreamExport;
pub(super) use tables::TableExport;

use anyhow::{Result, ensure};
use tollgate_config::export::ExportConfig;
use tollgate_schema::catalog::Catalog;

/// Checks an export against the schema; the error names the key.
pub(super) fn check(export: &ExportConfig, catalog: &Catalog) -> Result<()> {
    let streams = export.streams(catalog)?.into_iter().map(|stream| stream.id);
    for table in streams.chain(export.tables(catalog)?).map(|id| catalog.table(id)) {
        for column in [layout::PARTITION_COLUMN, layout::OFFSET_COLUMN, layout::TIME_COLUMN, layout::DATE_KEY]
        {
            ensure!(
                table.column(column).is_none(),
                "export {}: {} has a column {column}, a name that the lake's files need for themselves",
                export.name,
                table.name
            );
        }
    }
    Ok(())
}
