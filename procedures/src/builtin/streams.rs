//! Procedures that read streams in the partition that the caller specifies.
//!
//! - `@StreamRead(stream, offset, limit)` returns the stream's bounds and its rows starting at `offset`.
//! - `@StreamBounds()` returns the first and next offset of each stream.
//!
//! Clients may call both, so they use ordinary parameters and result tables. [`StreamRead`], [`StreamPage`]
//! and [`StreamBounds`] encode and decode those for server code. [`StreamTime`] is internal.

use crate::{
    abort::Abort,
    parameter::{FromParameter, Parameter, ParameterError},
    procedure::{Code, Kind, Procedure},
    results::Results,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    codec::{
        CodecError, ParamReader, ParamWriter, RowReader, RowWriter, TableHeader, TableReader,
        response::Tables,
    },
    record::column_value,
    row::RowRef,
    types::{Type, VARCHAR_DEFAULT},
};
use tollgate_storage::{RowCow, Store, typed::Access};

/// The maximum number of rows that one `@StreamRead` call returns.
pub const STREAM_READ_ROWS_MAX: usize = 10_000;
/// The target size of a `@StreamRead` result. The last row may exceed it.
pub const STREAM_READ_BYTES_MAX: usize = 4 << 20;

system_call! {
    /// Finds the first row of a stream at or after `time_us`.
    StreamTime("@StreamTime") -> Option<FoundRow> {
        stream: TableId,
        time_us: i64,
    }
}

message! {
    /// The offset and timestamp of a stream row.
    struct FoundRow {
        offset: u64,
        time_us: i64,
    }
}

/// The parameters of `@StreamRead`.
pub struct StreamRead<'a> {
    pub stream: &'a str,
    pub offset: i64,
    pub limit: i32,
}

impl StreamRead<'_> {
    pub const NAME: &'static str = "@StreamRead";

    /// Returns the encoded parameter set.
    pub fn parameters(&self) -> Vec<u8> {
        let mut set = Vec::new();
        let mut writer = ParamWriter::new(&mut set);
        writer.put_str(self.stream).put_i64(self.offset).put_i32(self.limit);
        writer.finish();
        set
    }
}

/// The result of `@StreamRead`.
pub struct StreamPage<'a> {
    pub first_offset: i64,
    pub next_offset: i64,
    /// `OFFSET`, `TIMESTAMP`, then the stream's columns.
    pub rows: TableReader<'a>,
}

impl<'a> StreamPage<'a> {
    /// Decodes the result tables of a `@StreamRead` call.
    pub fn read(tables: Tables<'a>) -> Result<StreamPage<'a>, CodecError> {
        let mut tables = tables.iter();
        let mut next = || tables.next().expect("@StreamRead returns two tables");
        let bounds = next()?;
        let rows = next()?;
        let mut bounds = bounds.rows().next().expect("the bounds table has one row")?;
        let (first_offset, next_offset) = take_bounds(&mut bounds)?;
        Ok(StreamPage { first_offset, next_offset, rows })
    }
}

/// A result row of `@StreamBounds`.
pub struct StreamBounds<'a> {
    pub stream: &'a str,
    pub first_offset: i64,
    pub next_offset: i64,
}

impl<'a> StreamBounds<'a> {
    pub const NAME: &'static str = "@StreamBounds";

    /// Returns the encoded parameter set, which is empty.
    pub fn parameters() -> Vec<u8> {
        let mut set = Vec::new();
        ParamWriter::new(&mut set).finish();
        set
    }

    /// Decodes the result table of a `@StreamBounds` call.
    pub fn read(tables: Tables<'a>) -> Result<Vec<StreamBounds<'a>>, CodecError> {
        let table = tables.iter().next().expect("@StreamBounds returns one table")?;
        let read = |row: Result<RowReader<'a>, CodecError>| {
            let mut row = row?;
            let stream = row.next().expect("the row has three columns")?.as_str().expect("a name");
            let (first_offset, next_offset) = take_bounds(&mut row)?;
            Ok(StreamBounds { stream, first_offset, next_offset })
        };

        table.rows().map(read).collect()
    }
}

fn take_bounds(row: &mut RowReader<'_>) -> Result<(i64, i64), CodecError> {
    let mut next = || Ok(row.next().expect("two columns are left")?.as_integer().expect("an offset"));
    Ok((next()?, next()?))
}

pub(super) fn procedures() -> Vec<Procedure> {
    let parameter = |name: &str, column_type| Parameter {
        name: name.to_string(),
        column_type,
        nullable: false,
        omittable: false,
    };

    let read_parameters = vec![
        parameter("stream", VARCHAR_DEFAULT),
        parameter("offset", Type::BigInt),
        parameter("limit", Type::Integer),
    ];

    let read = Code::Single(Box::new(stream_read));
    let bounds = Code::Single(Box::new(stream_bounds));
    vec![
        Procedure::new(StreamRead::NAME, read_parameters, Kind::Directed, read).read_only(),
        Procedure::new(StreamBounds::NAME, Vec::new(), Kind::Directed, bounds).read_only(),
        Procedure::system(find).read_only(),
    ]
}

/// Implements `StreamTime` by binary search, since timestamps increase along a stream. A concurrently dropped
/// stream is treated as empty.
fn find(tx: &mut Tx<'_>, StreamTime { stream, time_us }: StreamTime) -> Result<Option<FoundRow>, Abort> {
    let store = tx.store();
    if !store.catalog().tables.get(usize::from(stream)).is_some_and(TableDef::is_stream) {
        return Ok(None);
    }

    let time_at = |offset: u64| store.stream_read(stream, offset, 1).next().map(|(_, time_us, _)| time_us);
    let (mut low, mut high) = store.stream_bounds(stream);
    while low < high {
        let middle = low + (high - low) / 2;
        if time_at(middle).is_some_and(|at_us| at_us < time_us) { low = middle + 1 } else { high = middle }
    }

    Ok(time_at(low).map(|time_us| FoundRow { offset: low, time_us }))
}

fn stream_read(tx: &mut Tx<'_>, parameters: &[u8], results: &mut Results<'_>) -> Result<(), Abort> {
    let mut reader = ParamReader::new(parameters).map_err(ParameterError::from)?;
    if reader.total() != 3 {
        return Err(ParameterError::count(StreamRead::NAME, 3, reader.total()).into());
    }

    let name: String = take(&mut reader, "stream", 0)?;
    let offset: i64 = take(&mut reader, "offset", 1)?;
    let limit: i32 = take(&mut reader, "limit", 2)?;

    let invalid = |name, position, reason: &str| Abort::from(ParameterError::value(name, position, reason));
    let store = tx.store();
    let catalog = store.catalog();
    let stream = catalog.find(&name).filter(|&id| catalog.table(id).is_readable_stream());
    let stream = stream.ok_or_else(|| invalid("stream", 0, &format!("unknown stream {name}")))?;

    let offset = u64::try_from(offset).map_err(|_| invalid("offset", 1, "must not be negative"))?;
    let limit = usize::try_from(limit).map_err(|_| invalid("limit", 2, "must not be negative"))?;

    write_page(
        catalog.table(stream),
        store.stream_bounds(stream),
        store.stream_read(stream, offset, limit),
        results,
    );
    Ok(())
}

/// Writes the two tables of a [`StreamPage`], consuming `(offset, timestamp, row)` items until the page is
/// full.
pub fn write_page<'a>(
    stream: &TableDef,
    (first, next): (u64, u64),
    rows: impl Iterator<Item = (u64, i64, RowCow<'a>)>,
    results: &mut Results<'_>,
) {
    results.one_row(&bounds_header(&[]), |row| put_bounds(row, first, next));
    let columns = stream.visible().iter().map(|column| (column.name.as_str(), column.column_type));
    let head = [("OFFSET", Type::BigInt), ("TIMESTAMP", Type::Timestamp)];

    results.table(&TableHeader::new(head.into_iter().chain(columns)), |table| {
        for (offset, timestamp_us, row) in rows.take(STREAM_READ_ROWS_MAX) {
            table.row(|cells| {
                cells.put_i64(offset as i64).put_timestamp(timestamp_us);
                put_row(cells, stream, row.row());
            });
            if table.len() >= STREAM_READ_BYTES_MAX {
                break;
            }
        }
    });
}

fn take<T: FromParameter>(
    reader: &mut ParamReader<'_>,
    name: &str,
    position: usize,
) -> Result<T, ParameterError> {
    let raw = reader.next_param()?.expect("the parameter count was checked");
    T::from_parameter(&raw).map_err(|reason| ParameterError::value(name, position, reason))
}

fn put_row(cells: &mut RowWriter<'_>, def: &TableDef, row: RowRef<'_>) {
    for column in 0..def.visible().len() {
        cells.put_value(&column_value(def, row, column));
    }
}

fn stream_bounds(tx: &mut Tx<'_>, parameters: &[u8], results: &mut Results<'_>) -> Result<(), Abort> {
    let reader = ParamReader::new(parameters).map_err(ParameterError::from)?;
    if reader.total() != 0 {
        return Err(ParameterError::count(StreamBounds::NAME, 0, reader.total()).into());
    }

    let store: &Store = tx.store();
    results.table(&bounds_header(&[("STREAM", VARCHAR_DEFAULT)]), |table| {
        for (def, id) in listed(store) {
            let (first, next) = store.stream_bounds(id);
            table.row(|row| {
                row.put_str(&def.name);
                put_bounds(row, first, next);
            });
        }
    });

    Ok(())
}

/// Returns the user-defined streams, and the built-in ones to which this partition has ever written.
pub fn listed(store: &Store) -> impl Iterator<Item = (&TableDef, TableId)> {
    store.catalog().tables.iter().zip(0..).filter(|(def, id)| {
        def.is_user_stream() || def.is_notification_stream() && store.stream_bounds(*id).1 > 0
    })
}

fn bounds_header(before: &[(&'static str, Type)]) -> TableHeader {
    let bounds = [("FIRST_OFFSET", Type::BigInt), ("NEXT_OFFSET", Type::BigInt)];
    TableHeader::new(before.iter().copied().chain(bounds))
}

fn put_bounds(row: &mut RowWriter<'_>, first: u64, next: u64) {
    row.put_i64(first as i64).put_i64(next as i64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tollgate_schema::{ddl, value::Value};
    use tollgate_storage::dynamic;

    const STREAMS: &str =
        "CREATE STREAM s (id INTEGER NOT NULL, note VARCHAR(9)); CREATE TABLE t (a INTEGER);";

    fn store(rows: i32) -> Store {
        let mut store = Store::new(Arc::new(ddl::parse(STREAMS).unwrap()));
        let stream = store.catalog().find("S").unwrap();
        for id in 0..rows {
            dynamic::insert(&mut store, stream, &[Value::Integer(id), Value::Null], i64::from(id) * 10)
                .unwrap();
        }

        store
    }

    /// Calls a procedure and returns the rows of each result table.
    fn call(store: &mut Store, name: &str, parameters: &[Value]) -> Result<Vec<Vec<Vec<Value>>>, Abort> {
        let procedure = procedures().into_iter().find(|procedure| procedure.name == name).unwrap();
        let Code::Single(code) = &procedure.code else { panic!("expected a single-partition procedure") };

        let mut bytes = Vec::new();
        let mut writer = ParamWriter::new(&mut bytes);
        for value in parameters {
            writer.put_value(value);
        }
        writer.finish();

        let mut out = Vec::new();
        code(&mut Tx::new(store, &[], 1, 1), &bytes, &mut Results::new(&mut out))?;

        let mut tables = Vec::new();
        let mut rest = &out[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let (table, after) = after.split_at(i32::from_be_bytes(*length) as usize);
            tables.push(TableReader::new(table).unwrap().to_values().unwrap());
            rest = after;
        }

        Ok(tables)
    }

    fn read(offset: i64, limit: i32) -> [Value; 3] {
        [Value::Varchar("s".to_string()), Value::BigInt(offset), Value::Integer(limit)]
    }

    #[test]
    fn reads_stream_from_offset() {
        let mut store = store(5);
        let stream = store.catalog().find("S").unwrap();
        store.trim_stream(stream, 1);

        let tables = call(&mut store, "@StreamRead", &read(0, 2)).unwrap();
        assert_eq!(tables[0], [[Value::BigInt(1), Value::BigInt(5)]]);

        let row = |id: i32| {
            vec![
                Value::BigInt(id.into()),
                Value::Timestamp(i64::from(id) * 10),
                Value::Integer(id),
                Value::Null,
            ]
        };
        assert_eq!(tables[1], [row(1), row(2)]);
        assert_eq!(call(&mut store, "@StreamRead", &read(4, 9)).unwrap()[1], [row(4)]);
        assert!(call(&mut store, "@StreamRead", &read(9, 9)).unwrap()[1].is_empty());

        let bounds = call(&mut store, "@StreamBounds", &[]).unwrap();
        assert_eq!(bounds, [[[Value::Varchar("S".to_string()), Value::BigInt(1), Value::BigInt(5)]]]);
    }

    #[test]
    fn errors_name_the_invalid_parameter() {
        let mut store = store(1);
        let mut check = |parameters: [Value; 3], text: &str| {
            let error = call(&mut store, "@StreamRead", &parameters).unwrap_err();
            assert_eq!(error.to_string(), text);
        };
        let [_, offset, limit] = read(0, 1);

        check(
            [Value::Varchar("t".to_string()), offset, limit],
            "parameter stream (position 0): unknown stream t",
        );
        check(read(-1, 1), "parameter offset (position 1): must not be negative");
        check(read(0, -1), "parameter limit (position 2): must not be negative");
    }
}
