//! Converts between encoded rows and lists of values. Used where the table is known only at run time: ad hoc
//! SQL, loaders and default procedures.

use std::borrow::Borrow;

use thiserror::Error;

use crate::{
    catalog::{ColumnDef, TableDef},
    row::{RowRef, Slot, TAIL_NULL},
    types::Type,
    value::{
        ConvertError, Decimal, NULL_BIGINT, NULL_DECIMAL, NULL_FLOAT, NULL_INTEGER, NULL_SMALLINT,
        NULL_TINYINT, Value, check_binary_length, check_text_length,
    },
};

/// An error in encoding values as a table row.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RowError {
    #[error("{table} has {columns} columns, but {given} values were given")]
    TooManyValues { table: String, columns: usize, given: usize },
    #[error("{table}.{column} must not be NULL")]
    NotNull { table: String, column: String },
    #[error("{table}.{column}: {error}")]
    Convert { table: String, column: String, error: ConvertError },
}

/// Returns the value for a column that an INSERT omits. `now_us` is the transaction time.
pub fn default_value(column: &ColumnDef, now_us: i64) -> Value {
    if !column.default_now {
        return column.default.clone();
    }
    let now = Value::Timestamp(now_us);
    column.refinement.and_then(|refinement| refinement.round(&now)).unwrap_or(now)
}

/// Encodes a row and appends it to `fixed` and `tail`.
///
/// `values` are in column order and are converted to the column types. Any remaining columns get their
/// defaults.
///
/// # Errors
///
/// Fails if there are too many values or a value is invalid for its column. Nothing is appended on error.
pub fn encode_row(
    table: &TableDef,
    values: &[impl Borrow<Value>],
    now_us: i64,
    fixed: &mut Vec<u8>,
    tail: &mut Vec<u8>,
) -> Result<(), RowError> {
    if values.len() > table.columns.len() {
        return Err(RowError::TooManyValues {
            table: table.name.clone(),
            columns: table.columns.len(),
            given: values.len(),
        });
    }

    encode_columns(table, fixed, tail, |position, column| match values.get(position) {
        Some(value) => column.put_value(value.borrow()),
        None => column.put_default(now_us),
    })
}

/// Encodes a row by calling `fill` with the index of each column, in storage order. If `fill` fails, nothing
/// is appended to `fixed` or `tail`.
#[inline]
pub fn encode_columns(
    table: &TableDef,
    fixed: &mut Vec<u8>,
    tail: &mut Vec<u8>,
    mut fill: impl FnMut(usize, ColumnWriter<'_>) -> Result<(), RowError>,
) -> Result<(), RowError> {
    let fixed_start = fixed.len();
    let tail_start = tail.len();
    for position in table.layout.order.iter().map(|position| usize::from(*position)) {
        let writer = ColumnWriter { table, column: &table.columns[position], fixed, tail };
        if let Err(error) = fill(position, writer) {
            fixed.truncate(fixed_start);
            tail.truncate(tail_start);
            return Err(error);
        }
    }

    debug_assert_eq!(fixed.len(), fixed_start + table.layout.fixed_width);
    Ok(())
}

/// A writer that converts, validates and encodes the value of one column.
#[derive(Debug)]
pub struct ColumnWriter<'a> {
    table: &'a TableDef,
    pub column: &'a ColumnDef,
    fixed: &'a mut Vec<u8>,
    tail: &'a mut Vec<u8>,
}

impl ColumnWriter<'_> {
    #[inline(always)]
    pub fn put_value(self, value: &Value) -> Result<(), RowError> {
        // Fast path for the most common types, when no conversion is needed.
        match (value, &self.column.column_type) {
            (Value::BigInt(number), Type::BigInt) | (Value::Timestamp(number), Type::Timestamp)
                if *number != NULL_BIGINT && self.column.refinement.is_none() =>
            {
                self.fixed.extend_from_slice(&number.to_le_bytes());
                Ok(())
            }
            (Value::TinyInt(_) | Value::SmallInt(_) | Value::Integer(_), column_type)
                if is_of_type(value, *column_type) && self.column.refinement.is_none() =>
            {
                write(value, *column_type, self.fixed, self.tail);
                Ok(())
            }
            _ => encode(self.table, self.column, value, self.fixed, self.tail),
        }
    }

    /// Writes a string. For a VARCHAR column, this avoids an intermediate copy.
    #[inline]
    pub fn put_text(self, text: &str) -> Result<(), RowError> {
        let Type::Varchar { max, in_bytes } = self.column.column_type else {
            return self.put_value(&Value::from(text));
        };

        check_text_length(text, max, in_bytes)
            .map_err(|error| conversion_error(self.table, self.column, error))?;
        write_tail(text.as_bytes(), self.tail);
        Ok(())
    }

    /// Writes the bytes that `write` appends, without an intermediate copy.
    ///
    /// # Panics
    ///
    /// Panics if the column is not VARBINARY.
    #[inline]
    pub fn put_binary(self, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), RowError> {
        let Type::Varbinary { max } = self.column.column_type else {
            panic!("column {} is not VARBINARY", self.column.name)
        };

        let start = self.tail.len();
        write_tail(&[], self.tail);
        write(self.tail);

        let (length, bytes) = self.tail[start..].split_first_chunk_mut().expect("`write` only appends");
        *length = (bytes.len() as u32).to_le_bytes();
        check_binary_length(bytes, max).map_err(|error| conversion_error(self.table, self.column, error))
    }

    /// Writes the column's default. `now_us` is the transaction time.
    pub fn put_default(self, now_us: i64) -> Result<(), RowError> {
        let default = default_value(self.column, now_us);
        self.put_value(&default)
    }
}

/// Converts and validates a value, then appends it to `fixed` or `tail` according to its type.
pub fn encode(
    table: &TableDef,
    column: &ColumnDef,
    value: &Value,
    fixed: &mut Vec<u8>,
    tail: &mut Vec<u8>,
) -> Result<(), RowError> {
    let converted;
    let is_exact = match value {
        Value::Varchar(text) if column.is_token() => crate::token::is_token(text),
        _ => is_of_type(value, column.column_type) && column.refinement.is_none(),
    };
    let value = if is_exact {
        value
    } else {
        converted =
            column.declared_type().assign(value).map_err(|error| conversion_error(table, column, error))?;
        &converted
    };
    if value.is_null() && !column.nullable {
        return Err(RowError::NotNull { table: table.name.clone(), column: column.name.clone() });
    }

    match (value, column.column_type) {
        (Value::Varchar(text), Type::Varchar { max, in_bytes }) => {
            check_text_length(text, max, in_bytes).map_err(|error| conversion_error(table, column, error))?;
        }
        (Value::Varbinary(bytes), Type::Varbinary { max }) => {
            check_binary_length(bytes, max).map_err(|error| conversion_error(table, column, error))?;
        }
        _ => {}
    }

    write(value, column.column_type, fixed, tail);
    Ok(())
}

#[cold]
fn conversion_error(table: &TableDef, column: &ColumnDef, error: ConvertError) -> RowError {
    RowError::Convert { table: table.name.clone(), column: column.name.clone(), error }
}

/// Returns whether `value` can be stored without calling `convert`. Returns `false` for numbers that could
/// be a NULL sentinel. The caller must still check string and binary lengths.
#[inline(always)]
pub fn is_of_type(value: &Value, column_type: Type) -> bool {
    match (value, column_type) {
        (Value::Null, _)
        | (Value::Varchar(_), Type::Varchar { .. })
        | (Value::Varbinary(_), Type::Varbinary { .. })
        | (Value::TinyInt(0 | 1), Type::Boolean) => true,
        (Value::TinyInt(number), Type::TinyInt) => *number != NULL_TINYINT,
        (Value::SmallInt(number), Type::SmallInt) => *number != NULL_SMALLINT,
        (Value::Integer(number), Type::Integer) => *number != NULL_INTEGER,
        (Value::BigInt(number), Type::BigInt) | (Value::Timestamp(number), Type::Timestamp) => {
            *number != NULL_BIGINT
        }
        _ => false,
    }
}

/// Appends a value without validation. It must be NULL or have the column's type.
#[inline(always)]
pub fn write(value: &Value, column_type: Type, fixed: &mut Vec<u8>, tail: &mut Vec<u8>) {
    match value {
        Value::Null => write_null(column_type, fixed, tail),
        Value::TinyInt(number) => fixed.extend_from_slice(&number.to_le_bytes()),
        Value::SmallInt(number) => fixed.extend_from_slice(&number.to_le_bytes()),
        Value::Integer(number) => fixed.extend_from_slice(&number.to_le_bytes()),
        Value::BigInt(number) | Value::Timestamp(number) => fixed.extend_from_slice(&number.to_le_bytes()),
        Value::Float(number) => fixed.extend_from_slice(&number.to_le_bytes()),
        Value::Decimal(Decimal(unscaled)) => fixed.extend_from_slice(&unscaled.to_le_bytes()),
        Value::Varchar(text) => write_tail(text.as_bytes(), tail),
        Value::Varbinary(bytes) => write_tail(bytes, tail),
    }
}

#[inline]
fn write_tail(bytes: &[u8], tail: &mut Vec<u8>) {
    tail.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    tail.extend_from_slice(bytes);
}

fn write_null(column_type: Type, fixed: &mut Vec<u8>, tail: &mut Vec<u8>) {
    match column_type {
        Type::TinyInt | Type::Boolean => fixed.extend_from_slice(&NULL_TINYINT.to_le_bytes()),
        Type::SmallInt => fixed.extend_from_slice(&NULL_SMALLINT.to_le_bytes()),
        Type::Integer => fixed.extend_from_slice(&NULL_INTEGER.to_le_bytes()),
        Type::BigInt | Type::Timestamp => fixed.extend_from_slice(&NULL_BIGINT.to_le_bytes()),
        Type::Float => fixed.extend_from_slice(&NULL_FLOAT.to_le_bytes()),
        Type::Decimal => fixed.extend_from_slice(&NULL_DECIMAL.to_le_bytes()),
        Type::Varchar { .. } | Type::Varbinary { .. } | Type::Uuid => {
            tail.extend_from_slice(&TAIL_NULL.to_le_bytes())
        }
    }
}

/// Decodes all values of a row, in column order. The row must belong to `table`.
pub fn decode_row(table: &TableDef, row: RowRef<'_>) -> Vec<Value> {
    (0..table.columns.len()).map(|column| column_value(table, row, column)).collect()
}

/// Decodes the value at index `column`. The row must belong to `table`.
pub fn column_value(table: &TableDef, row: RowRef<'_>, column: usize) -> Value {
    value_at(row, table.layout.slots[column], table.columns[column].column_type)
}

/// Decodes the value in `slot`, which must hold a value of `column_type`.
#[inline]
pub fn value_at(row: RowRef<'_>, slot: Slot, column_type: Type) -> Value {
    match slot {
        Slot::Fixed { offset } => fixed_value(row, offset as usize, column_type.physical()),
        Slot::Tail { ordinal } => match (row.tail_value(ordinal as usize), column_type) {
            (None, _) => Value::Null,
            (Some(bytes), Type::Varbinary { .. }) => Value::Varbinary(bytes.to_vec()),
            // VARCHAR columns always hold valid UTF-8, so this conversion is lossless.
            (Some(bytes), _) => Value::Varchar(String::from_utf8_lossy(bytes).into_owned()),
        },
    }
}

#[inline]
fn fixed_value(row: RowRef<'_>, offset: usize, column_type: Type) -> Value {
    let width = column_type.fixed_width().expect("fixed slots hold fixed-width types");
    let is_integer = column_type.is_integer() || column_type == Type::Timestamp;
    if is_integer {
        let number = row.integer(offset, width);
        let is_null = number == i64::MIN >> (64 - 8 * width);
        return match column_type {
            _ if is_null => Value::Null,
            Type::TinyInt => Value::TinyInt(number as i8),
            Type::SmallInt => Value::SmallInt(number as i16),
            Type::Integer => Value::Integer(number as i32),
            Type::Timestamp => Value::Timestamp(number),
            _ => Value::BigInt(number),
        };
    }

    let bytes = &row.fixed[offset..offset + width];
    if column_type == Type::Float {
        let number = f64::from_le_bytes(bytes.try_into().expect("a FLOAT is eight bytes"));
        return if number <= NULL_FLOAT { Value::Null } else { Value::Float(number) };
    }

    let unscaled = i128::from_le_bytes(bytes.try_into().expect("a DECIMAL is sixteen bytes"));
    if unscaled == NULL_DECIMAL { Value::Null } else { Value::Decimal(Decimal(unscaled)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl;
    use proptest::prelude::*;

    const DDL: &str = "CREATE TABLE t (a TINYINT, b SMALLINT DEFAULT 7 NOT NULL, c INTEGER, d BIGINT, e FLOAT,
        f DECIMAL, g VARCHAR(5), h VARBINARY(3), i TIMESTAMP DEFAULT NOW, j VARCHAR(2 BYTES) DEFAULT 'é' NOT NULL)";

    fn encoded(values: &[Value]) -> Result<Vec<Value>, String> {
        let catalog = ddl::parse(DDL).unwrap();
        let table = catalog.table(0);
        let mut fixed = vec![9];
        let mut tail = vec![9];
        let result = encode_row(table, values, 1_000, &mut fixed, &mut tail);
        if let Err(error) = result {
            assert_eq!((fixed, tail), (vec![9], vec![9]), "nothing is appended on error");
            return Err(error.to_string());
        }

        let image = [&fixed[1..], &tail[1..]].concat();
        let (row, rest) = table.layout.split(&image).unwrap();
        assert_eq!(rest, b"");
        Ok(decode_row(table, row))
    }

    #[test]
    fn defaults() {
        let nulls = || std::iter::repeat_n(Value::Null, 6);
        let mut expected = vec![Value::TinyInt(1), Value::SmallInt(7)];
        expected.extend(nulls());
        expected.extend([Value::Timestamp(1_000), Value::Varchar("é".to_owned())]);
        assert_eq!(encoded(&[Value::Integer(1)]), Ok(expected));
    }

    #[test]
    fn errors_name_the_column() {
        let check = |values: &[Value], error: &str| assert_eq!(encoded(values), Err(error.to_owned()));
        let null = Value::Null;
        check(&[null.clone(), null.clone()], "T.B must not be NULL");
        check(&[Value::Integer(128)], "T.A: 128 is out of range for TINYINT");
        check(&[Value::TinyInt(-128)], "T.A: -128 is out of range for TINYINT");

        let mut long = vec![Value::TinyInt(1); 6];
        long.push(Value::Varchar("sieben".to_owned()));
        check(&long, "T.G: a value of 6 characters is too long for VARCHAR(5)");
        check(&vec![Value::Varchar("1".to_owned()); 11], "T has 10 columns, but 11 values were given");
    }

    proptest! {
        #[test]
        fn rows_round_trip(
            a in any::<i8>(), b in -32_767_i16.., c in any::<i32>(), d in any::<i64>(), e in any::<f64>(),
            f in -(10_i128.pow(38)) + 1..10_i128.pow(38), g in "[é-ö]{0,5}", h in proptest::collection::vec(any::<u8>(), 0..4),
            i in any::<i64>(), nulls in any::<u16>(),
        ) {
            let or_null = |bit: u16, is_null: bool, value: Value| {
                if is_null || nulls >> bit & 1 == 1 { Value::Null } else { value }
            };
            let row = vec![
                or_null(0, a == i8::MIN, Value::TinyInt(a)),
                Value::SmallInt(b),
                or_null(2, c == i32::MIN, Value::Integer(c)),
                or_null(3, d == i64::MIN, Value::BigInt(d)),
                or_null(4, e <= NULL_FLOAT, Value::Float(e)),
                or_null(5, false, Value::Decimal(Decimal(f))),
                or_null(6, false, Value::Varchar(g)),
                or_null(7, false, Value::Varbinary(h)),
                or_null(8, i == i64::MIN, Value::Timestamp(i)),
                Value::Varchar("ab".to_owned()),
            ];
            prop_assert_eq!(encoded(&row), Ok(row));
        }
    }
}
