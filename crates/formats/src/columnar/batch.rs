//! Column buffers for a batch of rows, in Arrow's memory layout. Both the Arrow and Parquet writers use them.

use super::ColumnarError;
use crate::cells::Cell;
use tollgate_schema::{types::Type, value::Decimal};

/// A column's name and type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub field_type: FieldType,
}

/// A column type that both Parquet and Arrow support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldType {
    Boolean,
    TinyInt,
    SmallInt,
    Integer,
    BigInt,
    Float,
    /// A decimal with precision 38 and scale 12.
    Decimal,
    /// Microseconds since 1970, in UTC.
    Timestamp,
    /// Days since 1970.
    Date,
    Text,
    Binary,
}

pub(super) const DECIMAL_DIGITS: i32 = 38;

impl Field {
    pub fn new(name: impl Into<String>, field_type: impl Into<FieldType>) -> Field {
        Field { name: name.into(), field_type: field_type.into() }
    }
}

impl From<Type> for FieldType {
    fn from(column_type: Type) -> FieldType {
        match column_type {
            Type::TinyInt => FieldType::TinyInt,
            Type::SmallInt => FieldType::SmallInt,
            Type::Integer => FieldType::Integer,
            Type::BigInt => FieldType::BigInt,
            Type::Float => FieldType::Float,
            Type::Decimal => FieldType::Decimal,
            Type::Timestamp => FieldType::Timestamp,
            Type::Varchar { .. } => FieldType::Text,
            Type::Varbinary { .. } => FieldType::Binary,
        }
    }
}

impl FieldType {
    /// Returns the size of one value in [`ColumnValues::bytes`], or `None` for variable-width types.
    pub(super) fn width(self) -> Option<usize> {
        match self {
            FieldType::Boolean | FieldType::TinyInt => Some(1),
            FieldType::SmallInt => Some(2),
            FieldType::Integer | FieldType::Date => Some(4),
            FieldType::BigInt | FieldType::Float | FieldType::Timestamp => Some(8),
            FieldType::Decimal => Some(16),
            FieldType::Text | FieldType::Binary => None,
        }
    }
}

/// The values of one column.
#[derive(Debug)]
pub(super) struct ColumnValues {
    pub(super) field: Field,
    /// Whether the value in each row is non-NULL.
    pub(super) is_present: Vec<bool>,
    /// The values, in little-endian order. Fixed-width NULLs are stored as zeros.
    pub(super) bytes: Vec<u8>,
    /// For variable-width types, 0 followed by the end offset of each value.
    pub(super) offsets: Vec<i32>,
}

impl ColumnValues {
    pub(super) fn new(field: Field) -> ColumnValues {
        ColumnValues { field, is_present: Vec::new(), bytes: Vec::new(), offsets: vec![0] }
    }

    pub(super) fn clear(&mut self) {
        self.is_present.clear();
        self.bytes.clear();
        self.offsets.truncate(1);
    }

    /// Appends a value. Booleans are passed as 0 or 1, and dates as days since 1970.
    #[inline]
    pub(super) fn push(&mut self, cell: Cell<'_>) -> Result<(), ColumnarError> {
        use FieldType as To;
        match (self.field.field_type, cell) {
            (To::BigInt, Cell::Integer(number)) | (To::Timestamp, Cell::Timestamp(number)) => {
                self.put(number.to_le_bytes());
            }
            (To::Integer | To::Date, Cell::Integer(number)) => {
                self.put(self.narrow::<i32>(number)?.to_le_bytes());
            }
            (To::SmallInt, Cell::Integer(number)) => self.put(self.narrow::<i16>(number)?.to_le_bytes()),
            (To::TinyInt | To::Boolean, Cell::Integer(number)) => {
                self.put(self.narrow::<i8>(number)?.to_le_bytes());
            }
            (To::Float, Cell::Float(number)) => self.put(number.to_le_bytes()),
            (To::Float, Cell::Integer(number)) => self.put((number as f64).to_le_bytes()),
            (To::Decimal, Cell::Decimal(number)) => self.put(number.0.to_le_bytes()),
            (To::Decimal, Cell::Integer(number)) => self.put(Decimal::from_integer(number).0.to_le_bytes()),
            (To::Text, Cell::Text(bytes)) | (To::Binary, Cell::Binary(bytes)) => self.put_variable(bytes)?,
            (field_type, Cell::Null) => match field_type.width() {
                Some(width) => self.bytes.resize(self.bytes.len() + width, 0),
                None => self.put_variable(&[])?,
            },
            (field_type, _) => {
                return Err(self.error(format!("value does not match the column type {field_type:?}")));
            }
        }
        self.is_present.push(!matches!(cell, Cell::Null));
        Ok(())
    }

    #[inline]
    fn put<const WIDTH: usize>(&mut self, bytes: [u8; WIDTH]) {
        self.bytes.extend_from_slice(&bytes);
    }

    #[inline]
    fn put_variable(&mut self, bytes: &[u8]) -> Result<(), ColumnarError> {
        let end = i32::try_from(self.bytes.len() + bytes.len());
        self.offsets.push(end.map_err(|_| self.error("a value is too long".to_string()))?);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    fn narrow<N: TryFrom<i64>>(&self, number: i64) -> Result<N, ColumnarError> {
        N::try_from(number)
            .map_err(|_| self.error(format!("{number} is out of range for {:?}", self.field.field_type)))
    }

    #[cold]
    fn error(&self, reason: String) -> ColumnarError {
        ColumnarError::Column { name: self.field.name.clone(), reason }
    }
}
