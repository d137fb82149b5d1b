//! Parquet input for `tollgate load`. Columns are matched by name, and row numbers serve as line numbers.

use super::{
    InputRow,
    columns::{ColumnMap, Header},
    dataset::{Dataset, METADATA_PREFIX},
    progress::Progress,
};
use anyhow::{Context, Result};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_client::catalog::DeclaredTable;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

/// An open Parquet file or directory, and its mapping to a table's columns.
pub(super) struct ParquetInput {
    reader: Dataset,
    pub(super) map: ColumnMap,
    /// Number of leading columns to load, which excludes the export metadata.
    width: usize,
    read_bytes: Arc<AtomicU64>,
}

impl ParquetInput {
    pub(super) fn open(path: &Path, table: &DeclaredTable) -> Result<ParquetInput> {
        let reader = Dataset::open(path)?;
        let mut names: Vec<&str> = reader.columns.iter().map(|(name, _)| name.as_str()).collect();
        let is_declared = |name| table.columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
        while names.last().is_some_and(|name| name.starts_with(METADATA_PREFIX) && !is_declared(*name)) {
            names.pop();
        }

        let width = names.len();
        let (map, _) = ColumnMap::new(table, &names.into(), Header::Yes, clock::wall_us())?;
        Ok(ParquetInput { reader, map, width, read_bytes: Arc::default() })
    }

    pub(super) fn progress(&self) -> Progress {
        Progress::new(self.read_bytes.clone(), Some(self.reader.total_bytes))
    }

    /// Returns the rows after the first `skip`.
    pub(super) fn rows(self, skip: u64) -> impl Iterator<Item = Result<InputRow>> {
        let ParquetInput { mut reader, map, width, read_bytes } = self;
        let rows = std::iter::from_fn(move || {
            read_bytes.store(reader.read_bytes(), Ordering::Relaxed);
            reader.next()
        });

        rows.zip(1_u64..).filter(move |(row, line)| *line > skip || row.is_err()).map(move |(row, line)| {
            let row = row.with_context(|| format!("row {line} and later rows were not loaded"))?;
            let text = |value: &Value| if *value == Value::Null { String::new() } else { value.to_string() };
            Ok(InputRow { line, record: row[..width].iter().map(text).collect(), values: map.convert(&row) })
        })
    }
}
