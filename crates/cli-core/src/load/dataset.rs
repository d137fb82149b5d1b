//! Reads a Parquet file, or a directory of them, as one table.
//!
//! Columns are matched by name, and are NULL in the files that lack them. As in Spark, names that start with
//! `.` or `_` are skipped, and a directory named `key=value` adds a column.

use super::lake::Lake;
use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};
use tollgate_formats::columnar::ParquetReader;
use tollgate_schema::{
    lake::DATE,
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

/// Prefix of the metadata columns that a Parquet export appends to each row.
pub(super) const METADATA_PREFIX: &str = "tollgate_";

/// The depth at which directories are assumed to be a cycle of symbolic links.
const DEPTH_MAX: usize = 32;

/// The directory name that Hive and Spark use for NULL.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

pub(super) fn is_parquet(path: &Path) -> bool {
    path.is_dir() || path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("parquet"))
}

/// A file, with the columns that its directories add.
struct Part {
    path: PathBuf,
    keys: Vec<(String, Value)>,
}

impl Part {
    fn open(&self) -> Result<ParquetReader> {
        let name = self.path.display();
        let file = File::open(&self.path).with_context(|| format!("{name} could not be opened"))?;
        ParquetReader::open(file).with_context(|| name.to_string())
    }
}

/// The file that is being read.
struct OpenPart {
    path: PathBuf,
    reader: ParquetReader,
    /// The position of each of its columns in the dataset.
    targets: Vec<usize>,
    /// A row with only the values of the directories.
    blank: Vec<Value>,
}

/// An iterator over the rows of all files, in the order of their paths.
pub(super) struct Dataset {
    pub(super) columns: Vec<(String, Type)>,
    pub(super) total_bytes: u64,
    row_count: u64,
    rows_read: u64,
    parts: std::vec::IntoIter<Part>,
    current: Option<OpenPart>,
    lake: Option<Lake>,
}

impl Dataset {
    /// Opens a file or directory. If it belongs to an export, its restores, erasures and labels apply.
    pub(super) fn open(path: &Path) -> Result<Dataset> {
        let mut dataset = Dataset::open_plain(path)?;
        ensure!(!dataset.columns.is_empty(), "{} contains no Parquet files", path.display());
        dataset.lake = Lake::open(path, &mut dataset.columns)?;
        Ok(dataset)
    }

    pub(super) fn open_plain(path: &Path) -> Result<Dataset> {
        let mut parts = Vec::new();
        list(Part { path: path.to_path_buf(), keys: Vec::new() }, 0, &mut parts)?;

        let mut columns = Vec::<(String, Type)>::new();
        let mut total_bytes = 0;
        let mut row_count = 0;
        for part in &parts {
            let reader = part.open()?;
            total_bytes += fs::metadata(&part.path)?.len();
            row_count += reader.row_count();

            // A single file may repeat a name, which the command then reports.
            if columns.is_empty() {
                columns = reader.columns().to_vec();
            }
            for (name, column_type) in reader.columns() {
                match columns.iter_mut().find(|(known, _)| known == name) {
                    Some((_, known)) => *known = common_type(*known, *column_type),
                    None => columns.push((name.clone(), *column_type)),
                }
            }
        }

        for (name, _) in parts.iter().flat_map(|part| &part.keys) {
            if columns.iter().all(|(known, _)| known != name) {
                columns.push((name.clone(), VARCHAR_DEFAULT));
            }
        }
        if path.is_dir() {
            columns.sort_by_key(|(name, _)| name.starts_with(METADATA_PREFIX));
        }

        let parts = parts.into_iter();
        Ok(Dataset { columns, total_bytes, row_count, rows_read: 0, parts, current: None, lake: None })
    }

    /// Returns the share of the files' size that corresponds to the rows read so far.
    pub(super) fn read_bytes(&self) -> u64 {
        (self.rows_read as f64 / self.row_count.max(1) as f64 * self.total_bytes as f64) as u64
    }

    fn open_part(&self, part: Part) -> Result<OpenPart> {
        let reader = part.open()?;
        let mut targets = Vec::new();
        for (name, _) in reader.columns() {
            let mut positions = 0..self.columns.len();
            let target = positions.find(|index| self.columns[*index].0 == *name && !targets.contains(index));
            targets
                .push(target.with_context(|| format!("{}: unexpected column {name}", part.path.display()))?);
        }

        let key =
            |name: &String| part.keys.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.clone());
        let blank = self.columns.iter().map(|(name, _)| key(name).unwrap_or(Value::Null)).collect();
        Ok(OpenPart { path: part.path, reader, targets, blank })
    }

    fn next_row(&mut self) -> Result<Option<Vec<Value>>> {
        loop {
            if let Some(part) = &mut self.current
                && let Some(values) = part.reader.next()
            {
                let mut row = values.with_context(|| part.path.display().to_string())?;
                if row.len() < part.blank.len() || !part.targets.is_sorted() {
                    let values = std::mem::replace(&mut row, part.blank.clone());
                    for (value, target) in values.into_iter().zip(&part.targets) {
                        row[*target] = value;
                    }
                }

                self.rows_read += 1;
                if self.lake.as_ref().is_none_or(|lake| lake.apply(&mut row)) {
                    return Ok(Some(row));
                }
                continue;
            }

            let Some(part) = self.parts.next() else { return Ok(None) };
            self.current = Some(self.open_part(part)?);
        }
    }
}

impl Iterator for Dataset {
    type Item = Result<Vec<Value>>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.next_row();
        if row.is_err() {
            self.current = None;
            self.parts = Default::default();
        }
        row.transpose()
    }
}

/// Returns the type of a column that has changed between files. Values keep their own types.
fn common_type(left: Type, right: Type) -> Type {
    let is_number = |it: Type| it.is_integer() || matches!(it, Type::Decimal | Type::Float);
    match (left, right) {
        _ if left == right => left,
        _ if left.is_integer() && right.is_integer() => Type::BigInt,
        (Type::Float, other) | (other, Type::Float) if is_number(other) => Type::Float,
        _ if is_number(left) && is_number(right) => Type::Decimal,
        _ => VARCHAR_DEFAULT,
    }
}

/// Appends the files at or below a path. Any visible file must be Parquet, so that no data is overlooked.
fn list(part: Part, depth: usize, parts: &mut Vec<Part>) -> Result<()> {
    if !part.path.is_dir() {
        parts.push(part);
        return Ok(());
    }

    let directory = part.path.display();
    ensure!(depth < DEPTH_MAX, "{directory} is nested too deeply; check for a cycle of symbolic links");
    ensure!(
        !part.path.join("_delta_log").exists(),
        "{directory} is a Delta table, whose files include deleted rows; write it as plain Parquet first"
    );

    let read =
        || fs::read_dir(&part.path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>();
    let mut paths = read().with_context(|| format!("{directory} could not be listed"))?;
    paths.sort();

    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let key = name.split_once('=').filter(|_| path.is_dir());
        if name.starts_with('.') || name.starts_with('_') && key.is_none() {
            continue;
        }

        ensure!(
            depth == 0 || key.is_none_or(|(key, _)| key != DATE) || !part.keys.is_empty(),
            "{directory} is one of an export's datasets; specify its directory instead of the whole export"
        );

        let mut keys = part.keys.clone();
        keys.extend(key.map(|(key, value)| {
            (
                unescape(key),
                if value == NULL_PARTITION { Value::Null } else { Value::Varchar(unescape(value)) },
            )
        }));
        list(Part { path, keys }, depth + 1, parts)?;
    }

    Ok(())
}

fn unescape(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_formats::columnar::{ColumnarFormat, ColumnarWriter, Field};
    use tollgate_rules::runtime::journal::key_hash;

    /// Writes a file with one row.
    fn write(root: &Path, name: &str, row: &[(&str, Value)]) {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let field = |(name, value): &(&str, Value)| {
            Field::new(*name, if value.as_integer().is_some() { Type::BigInt } else { VARCHAR_DEFAULT })
        };

        let file = File::create(path).unwrap();
        let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, row.iter().map(field), file).unwrap();
        writer.push_values(&Vec::from_iter(row.iter().map(|(_, value)| value.clone()))).unwrap();
        writer.finish().unwrap();
    }

    /// Returns the header and the rows as lines, or the error.
    fn read(path: &Path) -> String {
        let lines = Dataset::open(path).and_then(|dataset| {
            let header = Vec::from_iter(dataset.columns.iter().map(|(name, _)| name.clone())).join(" ");
            let rows = dataset.map(|row| Ok(Vec::from_iter(row?.iter().map(Value::to_string)).join(" ")));
            std::iter::once(Ok(header)).chain(rows).collect::<Result<Vec<_>>>()
        });
        lines.map_or_else(|error| format!("{error:#}"), |lines| lines.join("\n"))
    }

    #[test]
    fn directory_merges_columns_and_partition_keys() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::write(root.join("_SUCCESS"), "").unwrap();
        assert!(read(root).ends_with("contains no Parquet files"));

        write(root, "city=Z%C3%BCrich/part-0.parquet", &[("id", 1_i64.into())]);
        write(
            root,
            &format!("city={NULL_PARTITION}/000000_0"),
            &[("note", "x".into()), ("id", 2_i64.into())],
        );
        write(root, "_temporary/part-1.parquet", &[("id", 3_i64.into())]);
        fs::write(root.join(".part-0.parquet.crc"), "x").unwrap();
        assert_eq!(read(root), "id note city\n1 NULL Zürich\n2 x NULL");

        fs::write(root.join("notes.txt"), "x").unwrap();
        assert!(read(root).contains("notes.txt: "));
        fs::create_dir(root.join("_delta_log")).unwrap();
        assert!(read(root).contains("is a Delta table"));
    }

    #[test]
    fn erased_key_removes_only_earlier_rows() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let at = |time: i64| {
            [("tollgate_source", "s".into()), ("tollgate_batch", time.into()), ("tollgate_time", time.into())]
        };
        for (time, key) in [(1, "ann"), (2, "bob"), (4, "ann")] {
            let row = [&[("account", key.into())][..], &at(time)].concat();
            write(root, &format!("notes/{DATE}=d/{time}.parquet"), &row);
        }

        let hash = Value::Varchar(key_hash("ann"));
        let erasure = [
            ("tollgate_event", Value::Null),
            ("name", "notes".into()),
            ("field", "account".into()),
            ("key_hash", hash),
        ];
        write(root, &format!("tollgate_erasures/{DATE}=d/3.parquet"), &[&erasure[..], &at(3)].concat());
        assert!(read(&root.join("notes")).ends_with("_date\nbob s 2 2 d\nann s 4 4 d"));
        assert!(read(root).contains("instead of the whole export"));
    }
}
