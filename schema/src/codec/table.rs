//! The wire format of tables, used for procedure results and bulk loading.
//!
//! ```text
//! [int32 headerLength][int8 status][int16 columns][types][names]
//! [int32 rows] rows x ([int32 rowLength][cells])
//! ```
//!
//! Inside a message, each table is prefixed with its total length as an int32.

use super::{
    code,
    cursor::{CodecError, Cursor},
    value::{self, RawParam},
};
use crate::{
    types::Type,
    value::{Decimal, Value},
};

/// The default table status. Clients accept this value and 0.
const STATUS_NOT_SET: i8 = i8::MIN;

/// The encoded column names and types of a table. Build it once and reuse it for many results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableHeader {
    /// The encoding from the header length through the last column name.
    bytes: Vec<u8>,
    columns: usize,
}

/// The offset of the first type code in an encoded header, after the length, status and column count.
const TYPES_AT: usize = 4 + 1 + 2;

impl TableHeader {
    /// Encodes a header from `(name, type)` pairs.
    ///
    /// # Panics
    ///
    /// Panics if there are more than 32,767 columns.
    pub fn new<'n>(columns: impl IntoIterator<Item = (&'n str, Type)>) -> TableHeader {
        let columns: Vec<_> = columns.into_iter().collect();
        let count = i16::try_from(columns.len()).expect("a table has at most 32,767 columns");
        let mut bytes = vec![0; 4];
        bytes.push(STATUS_NOT_SET as u8);
        bytes.extend_from_slice(&count.to_be_bytes());
        bytes.extend(columns.iter().map(|(_, column_type)| code::from_type(*column_type) as u8));

        for (name, _) in &columns {
            value::put_bytes(&mut bytes, name.as_bytes());
        }

        let length = i32::try_from(bytes.len() - 4).expect("header length fits in an int32");
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        TableHeader { bytes, columns: columns.len() }
    }

    pub fn columns(&self) -> usize {
        self.columns
    }

    fn types(&self) -> &[u8] {
        &self.bytes[TYPES_AT..TYPES_AT + self.columns]
    }

    /// Appends a length-prefixed table with exactly one row.
    #[inline]
    pub fn one_row(&self, out: &mut Vec<u8>, fill: impl FnOnce(&mut RowWriter<'_>)) {
        let mut table = TableWriter::new(out, self);
        table.row(fill);
        table.finish();
    }
}

/// A writer that appends a length-prefixed table to a buffer. Call [`TableWriter::finish`] to complete it.
#[derive(Debug)]
pub struct TableWriter<'a> {
    out: &'a mut Vec<u8>,
    header: &'a TableHeader,
    start: usize,
    rows: u32,
}

impl<'a> TableWriter<'a> {
    #[inline]
    pub fn new(out: &'a mut Vec<u8>, header: &'a TableHeader) -> TableWriter<'a> {
        let start = out.len();
        out.reserve(4 + header.bytes.len() + 4 + 64);
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&header.bytes);
        out.extend_from_slice(&[0; 4]);
        TableWriter { out, header, start, rows: 0 }
    }

    /// Appends a row. `fill` must write the cells in column order.
    ///
    /// # Panics
    ///
    /// Panics if `fill` does not write exactly one cell per column.
    #[inline]
    pub fn row(&mut self, fill: impl FnOnce(&mut RowWriter<'_>)) -> &mut Self {
        let start = self.out.len();
        self.out.extend_from_slice(&[0; 4]);
        let mut row = RowWriter { out: self.out, types: self.header.types(), cells: 0 };
        fill(&mut row);
        let cells = row.cells;
        assert_eq!(cells, self.header.columns, "a row must have one cell for each column");

        patch_length(self.out, start);
        self.rows += 1;
        self
    }

    /// Returns the number of bytes written so far. Check it between rows to enforce a size limit.
    pub fn len(&self) -> usize {
        self.out.len() - self.start
    }

    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Writes the row count and length prefix. The encoding is invalid until this is called.
    #[inline]
    pub fn finish(self) {
        let rows_at = self.start + 4 + self.header.bytes.len();
        let rows = i32::try_from(self.rows).expect("row count fits in an int32");
        self.out[rows_at..rows_at + 4].copy_from_slice(&rows.to_be_bytes());
        patch_length(self.out, self.start);
    }
}

/// Fills in the length prefix at `start` with the number of bytes that follow it.
///
/// # Panics
///
/// Panics if the length does not fit in an int32.
#[inline]
fn patch_length(out: &mut [u8], start: usize) {
    let length = i32::try_from(out.len() - start - 4).expect("a message is shorter than 2 GiB");
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// A writer for the cells of one row. Debug builds check each cell against its column's type.
#[derive(Debug)]
pub struct RowWriter<'a> {
    out: &'a mut Vec<u8>,
    types: &'a [u8],
    cells: usize,
}

impl RowWriter<'_> {
    #[inline]
    fn put<const N: usize>(&mut self, code: i8, bytes: [u8; N]) -> &mut Self {
        debug_assert_eq!(
            self.types.get(self.cells).map(|expected| code::name(*expected as i8)),
            Some(code::name(code)),
            "type of column {}",
            self.cells
        );

        self.cells += 1;
        self.out.extend_from_slice(&bytes);
        self
    }

    /// Appends a NULL of the column's type.
    ///
    /// # Panics
    ///
    /// Panics if the row is already complete.
    pub fn put_null(&mut self) -> &mut Self {
        let code = *self.types.get(self.cells).expect("no more cells than columns") as i8;
        let known = value::put_null(self.out, code);
        assert!(known, "every column type has a NULL encoding");
        self.cells += 1;
        self
    }

    #[inline]
    pub fn put_i8(&mut self, number: i8) -> &mut Self {
        self.put(code::TINYINT, number.to_be_bytes())
    }

    #[inline]
    pub fn put_i16(&mut self, number: i16) -> &mut Self {
        self.put(code::SMALLINT, number.to_be_bytes())
    }

    #[inline]
    pub fn put_i32(&mut self, number: i32) -> &mut Self {
        self.put(code::INTEGER, number.to_be_bytes())
    }

    #[inline]
    pub fn put_i64(&mut self, number: i64) -> &mut Self {
        self.put(code::BIGINT, number.to_be_bytes())
    }

    #[inline]
    pub fn put_f64(&mut self, number: f64) -> &mut Self {
        self.put(code::FLOAT, number.to_be_bytes())
    }

    #[inline]
    pub fn put_decimal(&mut self, number: Decimal) -> &mut Self {
        self.put(code::DECIMAL, number.0.to_be_bytes())
    }

    /// Appends a timestamp in microseconds since the Unix epoch.
    #[inline]
    pub fn put_timestamp(&mut self, micros: i64) -> &mut Self {
        self.put(code::TIMESTAMP, micros.to_be_bytes())
    }

    #[inline]
    pub fn put_str(&mut self, text: &str) -> &mut Self {
        self.put(code::STRING, []);
        value::put_bytes(self.out, text.as_bytes());
        self
    }

    /// Appends the concatenation of `pieces` as one VARCHAR cell.
    #[inline(always)]
    pub fn put_pieces(&mut self, pieces: &[&str]) -> &mut Self {
        let start = self.out.len();
        self.put(code::STRING, [0; 4]);
        for piece in pieces {
            match piece.as_bytes() {
                [] => {}
                [byte] => self.out.push(*byte),
                bytes => self.out.extend_from_slice(bytes),
            }
        }

        patch_length(self.out, start);
        self
    }

    #[inline]
    pub fn put_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.put(code::VARBINARY, []);
        value::put_bytes(self.out, bytes);
        self
    }

    pub fn put_opt_str(&mut self, text: Option<&str>) -> &mut Self {
        match text {
            Some(text) => self.put_str(text),
            None => self.put_null(),
        }
    }

    /// Appends a value of any type. Integers are converted to the column's width.
    ///
    /// # Panics
    ///
    /// Panics if the value has the wrong type or is out of range for the column.
    pub fn put_value(&mut self, value: &Value) -> &mut Self {
        let code = *self.types.get(self.cells).expect("no more cells than columns") as i8;
        let integer = RawParam::from(value).as_integer();
        match (code, value, integer) {
            (_, Value::Null, _) => self.put_null(),
            (code::TINYINT, _, Some(number)) => self.put_i8(i8::try_from(number).expect("fits TINYINT")),
            (code::SMALLINT, _, Some(number)) => self.put_i16(i16::try_from(number).expect("fits SMALLINT")),
            (code::INTEGER, _, Some(number)) => self.put_i32(i32::try_from(number).expect("fits INTEGER")),
            (code::BIGINT, _, Some(number)) => self.put_i64(number),
            (code::FLOAT, Value::Float(number), _) => self.put_f64(*number),
            (code::DECIMAL, Value::Decimal(number), _) => self.put_decimal(*number),
            (code::STRING, Value::Varchar(text), _) => self.put_str(text),
            (code::VARBINARY, Value::Varbinary(bytes), _) => self.put_bytes(bytes),
            (code::TIMESTAMP, Value::Timestamp(micros), _) => self.put_timestamp(*micros),
            _ => panic!("cannot write {value:?} to a column of type {}", code::name(code)),
        }
    }

    /// Appends a fixed-width cell from its little-endian storage encoding. Storage and wire formats use the
    /// same NULL sentinels.
    ///
    /// # Panics
    ///
    /// Panics if the slice length differs from the column's width.
    pub fn put_fixed(&mut self, little_endian: &[u8]) -> &mut Self {
        let code = *self.types.get(self.cells).expect("no more cells than columns") as i8;
        let width = code::to_type(code).and_then(Type::fixed_width);
        assert_eq!(width, Some(little_endian.len()), "wrong width for column {}", self.cells);

        self.cells += 1;
        self.out.extend(little_endian.iter().rev());
        self
    }
}

/// A reader for an encoded table. The header is validated up front, and rows are validated as they are read.
#[derive(Clone, Copy, Debug)]
pub struct TableReader<'a> {
    types: &'a [u8],
    names: Cursor<'a>,
    row_count: usize,
    rows: Cursor<'a>,
}

impl<'a> TableReader<'a> {
    /// Decodes the header. `body` must be exactly one table, without its length prefix.
    pub fn new(body: &'a [u8]) -> Result<TableReader<'a>, CodecError> {
        let mut cursor = Cursor::new(body);
        let header_length = cursor.count32("table header length")?;
        let mut header = Cursor::new(cursor.take(header_length, "table header")?);
        header.i8("table status")?;

        let columns = header.count16("number of columns")?;
        let types = header.take(columns, "column types")?;
        if let Some(&code) = types.iter().find(|byte| code::to_type(**byte as i8).is_none()) {
            return Err(match code::name(code as i8) {
                "unknown" => CodecError::UnknownType { field: "column type", code: code as i8 },
                name => CodecError::Unsupported { field: "column type", name },
            });
        }

        let names = header;
        for _ in 0..columns {
            header.str("column name")?;
        }

        header.finish("table header")?;
        let row_count = cursor.count32("number of rows")?;
        Ok(TableReader { types, names, row_count, rows: cursor })
    }

    pub fn column_count(&self) -> usize {
        self.types.len()
    }

    /// Returns the declared row count. A malformed table may contain fewer rows.
    pub fn row_count(&self) -> usize {
        self.row_count
    }

    /// Returns the name and type code of each column.
    pub fn columns(&self) -> impl Iterator<Item = (&'a str, i8)> + use<'a> {
        let mut names = self.names;
        self.types.iter().map(move |code| {
            (names.str("column name").expect("names were validated by TableReader::new"), *code as i8)
        })
    }

    /// Iterates over the rows, stopping after the first error. Trailing bytes produce a final error.
    pub fn rows(&self) -> impl Iterator<Item = Result<RowReader<'a>, CodecError>> + use<'a> {
        let types = self.types;
        let mut cursor = self.rows;
        let mut left = self.row_count;
        let mut ended = false;

        std::iter::from_fn(move || {
            if ended {
                return None;
            }

            if left == 0 {
                ended = true;
                return cursor.finish("table").err().map(Err);
            }

            let row = cursor.count32("row length").and_then(|length| cursor.take(length, "row"));
            left -= 1;
            ended = row.is_err();
            Some(row.map(|bytes| RowReader { types, cursor: Cursor::new(bytes) }))
        })
    }

    /// Decodes all rows into owned values.
    pub fn to_values(&self) -> Result<Vec<Vec<Value>>, CodecError> {
        // The declared row count is untrusted, so do not use it to preallocate.
        let mut rows = Vec::new();
        for row in self.rows() {
            rows.push(row?.to_values()?);
        }
        Ok(rows)
    }
}

/// An iterator over the cells of one row. Trailing bytes produce a final error.
#[derive(Clone, Copy, Debug)]
pub struct RowReader<'a> {
    types: &'a [u8],
    cursor: Cursor<'a>,
}

impl RowReader<'_> {
    /// Decodes all cells into owned values.
    pub fn to_values(self) -> Result<Vec<Value>, CodecError> {
        let mut values = Vec::with_capacity(self.types.len());
        for cell in self {
            values.push(cell?.to_value().expect("a cell is a plain value"));
        }
        Ok(values)
    }
}

impl<'a> Iterator for RowReader<'a> {
    type Item = Result<RawParam<'a>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        let Some((code, types)) = self.types.split_first() else {
            let trailing = self.cursor.finish("row").err();
            self.cursor = Cursor::new(&[]);
            return trailing.map(Err);
        };

        let cell = value::read(*code as i8, &mut self.cursor, "cell");
        if cell.is_ok() {
            self.types = types;
        } else {
            self.types = &[];
            self.cursor = Cursor::new(&[]);
        }

        Some(cell)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    /// Decodes hex digits, ignoring whitespace.
    pub(crate) fn hex(text: &str) -> Vec<u8> {
        let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        digits
            .chunks(2)
            .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect()
    }

    const TEXT: Type = crate::types::VARCHAR_DEFAULT;
    const PUBLISHED: &str = "0000003e 00000013 80 0002 06 09 00000002 4944 00000004 4e414d45 00000002 \
         0000000f 0000000000000001 00000003 616263  0000000c 8000000000000000 ffffffff";

    #[test]
    fn encoding_matches_published_example() {
        let header = TableHeader::new([("ID", Type::BigInt), ("NAME", TEXT)]);
        let mut out = vec![9];
        let mut table = TableWriter::new(&mut out, &header);
        table.row(|row| {
            row.put_i64(1).put_str("abc");
        });
        table.row(|row| {
            row.put_null().put_null();
        });
        table.finish();
        assert_eq!(out[1..], hex(PUBLISHED));

        let reader = TableReader::new(&out[5..]).unwrap();
        assert_eq!(reader.columns().collect::<Vec<_>>(), [("ID", code::BIGINT), ("NAME", code::STRING)]);
        assert_eq!(
            reader.to_values().unwrap(),
            [vec![Value::BigInt(1), Value::Varchar("abc".into())], vec![Value::Null, Value::Null]]
        );
    }

    #[test]
    fn every_type_round_trips() {
        let columns = [
            Type::TinyInt,
            Type::SmallInt,
            Type::Integer,
            Type::BigInt,
            Type::Float,
            Type::Decimal,
            TEXT,
            Type::Varbinary { max: 9 },
            Type::Timestamp,
        ];

        let header = TableHeader::new(columns.map(|column_type| ("C", column_type)));
        let values = vec![
            Value::TinyInt(1),
            Value::SmallInt(-2),
            Value::Integer(3),
            Value::BigInt(-4),
            Value::Float(0.5),
            Value::Decimal(Decimal(7)),
            Value::Varchar(String::new()),
            Value::Varbinary(vec![0]),
            Value::Timestamp(-1),
        ];

        let nulls = vec![Value::Null; columns.len()];
        let mut out = Vec::new();
        let mut table = TableWriter::new(&mut out, &header);
        for row in [&values, &nulls] {
            table.row(|cells| {
                for value in row {
                    cells.put_value(value);
                }
            });
        }

        table.finish();
        assert_eq!(TableReader::new(&out[4..]).unwrap().to_values().unwrap(), [values, nulls]);
    }

    #[test]
    fn integers_convert_to_column_width() {
        let header = TableHeader::new([("A", Type::BigInt), ("B", Type::TinyInt), ("C", Type::Integer)]);
        let mut out = Vec::new();
        header.one_row(&mut out, |row| {
            row.put_value(&Value::TinyInt(-1)).put_value(&Value::BigInt(7)).put_fixed(&5i32.to_le_bytes());
        });
        assert_eq!(
            TableReader::new(&out[4..]).unwrap().to_values().unwrap(),
            [[Value::BigInt(-1), Value::TinyInt(7), Value::Integer(5)]]
        );
    }

    #[test]
    #[should_panic(expected = "one cell for each column")]
    fn short_row_panics() {
        TableHeader::new([("A", Type::BigInt)]).one_row(&mut Vec::new(), |_| ());
    }

    #[test]
    fn decode_errors_name_the_field() {
        let check = |bytes: &str, message: &str| {
            let bytes = hex(bytes);
            let error = TableReader::new(&bytes).and_then(|table| table.to_values()).unwrap_err();
            assert_eq!(error.to_string(), message);
        };

        check("00000009", "table header: expected 9 bytes, found 0");
        check("ffffffff", "table header length: invalid length -1");
        check("00000004 80 0001 0c 00000000", "column type: values of type DATE are not supported");
        check("00000004 80 0001 63 00000000", "column type: unknown type code 99");
        check("00000004 80 0001 06", "column name: expected 4 bytes, found 0");
        check("00000003 80 0000 00000001", "row length: expected 4 bytes, found 0");
        check("00000003 80 0000 00000000 aa", "table: 1 trailing bytes");
        check(
            "00000009 80 0001 06 00000001 78 00000001 00000009 000000000000000500",
            "row: 1 trailing bytes",
        );
        check(
            "00000009 80 0001 06 00000001 78 00000001 00000007 00000000000000",
            "cell: expected 8 bytes, found 7",
        );
    }

    #[test]
    fn corrupt_input_does_not_panic() {
        let mut rng = SmallRng::seed_from_u64(2);
        let sample = hex(PUBLISHED);
        let mut failures = 0;
        for _ in 0..20_000 {
            let mut bytes = sample[4..].to_vec();
            for _ in 0..rng.random_range(1..4) {
                let index = rng.random_range(0..bytes.len());
                bytes[index] = rng.random();
            }

            bytes.truncate(rng.random_range(0..=bytes.len()));
            failures += TableReader::new(&bytes).and_then(|table| table.to_values()).is_err() as u32;
        }

        assert!(failures > 10_000, "most mutations break the table");
    }
}
