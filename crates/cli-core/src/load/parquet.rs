//! Parquet input for `tollgate load`. Columns are matched by name, and row numbers serve as line numbers.

use super::{
    InputRow,
    columns::{ColumnMap, Header},
    progress::Progress,
};
use anyhow::{Context, Result};
use std::{
    fs::File,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_client::catalog::DeclaredTable;
use tollgate_formats::columnar::ParquetReader;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

/// Prefix of the metadata columns that a Parquet export appends to each row.
const METADATA_PREFIX: &str = "tollgate_";

pub(super) fn is_parquet(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("parquet"))
}

/// An open Parquet file and its mapping to a table's columns.
pub(super) struct ParquetInput {
    reader: ParquetReader,
    pub(super) map: ColumnMap,
    /// Number of leading columns to load, which excludes the export metadata.
    width: usize,
    total_bytes: u64,
    read_bytes: Arc<AtomicU64>,
}

impl ParquetInput {
    pub(super) fn open(path: &Path, table: &DeclaredTable) -> Result<ParquetInput> {
        let file = File::open(path).with_context(|| format!("{} could not be opened", path.display()))?;
        let total_bytes = file.metadata()?.len();
        let reader = ParquetReader::open(file).with_context(|| path.display().to_string())?;
        let mut names: Vec<&str> = reader.columns().iter().map(|(name, _)| name.as_str()).collect();
        let is_declared = |name| table.columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
        while names.last().is_some_and(|name| name.starts_with(METADATA_PREFIX) && !is_declared(*name)) {
            names.pop();
        }

        let width = names.len();
        let (map, _) = ColumnMap::new(table, &names.into(), Header::Yes, clock::wall_us())?;
        Ok(ParquetInput { reader, map, width, total_bytes, read_bytes: Arc::default() })
    }

    pub(super) fn progress(&self) -> Progress {
        Progress::new(self.read_bytes.clone(), Some(self.total_bytes))
    }

    /// Returns the rows after the first `skip`.
    pub(super) fn rows(self, skip: u64) -> impl Iterator<Item = Result<InputRow>> {
        let ParquetInput { reader, map, width, total_bytes, read_bytes } = self;
        let bytes_per_row = total_bytes as f64 / reader.row_count().max(1) as f64;
        let rows = reader.zip(1_u64..).filter(move |(row, line)| *line > skip || row.is_err());

        rows.map(move |(row, line)| {
            let row = row.with_context(|| format!("row {line} and later rows were not loaded"))?;
            read_bytes.store((line as f64 * bytes_per_row) as u64, Ordering::Relaxed);
            let text = |value: &Value| if *value == Value::Null { String::new() } else { value.to_string() };
            Ok(InputRow { line, record: row[..width].iter().map(text).collect(), values: map.convert(&row) })
        })
    }
}
