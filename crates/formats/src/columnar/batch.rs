//! Column types, and builders that collect cells into Arrow arrays.

use crate::cells::Cell;
use arrow_array::{
    ArrayRef,
    builder::{
        ArrayBuilder, BinaryBuilder, BooleanBuilder, Date32Builder, Decimal128Builder, Float32Builder,
        Float64Builder, Int8Builder, Int16Builder, Int32Builder, Int64Builder, StringBuilder,
        TimestampMicrosecondBuilder,
    },
};
use arrow_schema::DataType;
use tollgate_schema::{
    refinement::{DeclaredType, Refinement},
    types::Type,
    value::{Decimal, decimal::DECIMAL_SCALE, timestamp::MICROS_PER_DAY},
};
use tollgate_sql::{Datum, SqlType, postgres};

const DECIMAL: DataType = DataType::Decimal128(38, DECIMAL_SCALE as i8);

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
    Real,
    Float,
    /// A decimal with precision 38 and scale 12.
    Decimal,
    /// A decimal with a declared precision and scale. Its cells have scale 12, as stored values do.
    Numeric {
        precision: u8,
        scale: u8,
    },
    /// A decimal with precision 38 and the given scale, at which its cells hold their unscaled values.
    ScaledDecimal(i8),
    /// Microseconds since 1970, in UTC.
    Timestamp,
    /// A timestamp without a time zone.
    LocalTimestamp,
    /// A date, whose cells are timestamps at midnight.
    Date,
    /// A time of day. It is written as text, because Spark rejects files that have Parquet's `TIME` type.
    Time,
    Text,
    Binary,
}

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
            Type::Boolean => FieldType::Boolean,
            Type::Varchar { .. } | Type::Uuid => FieldType::Text,
            Type::Varbinary { .. } => FieldType::Binary,
        }
    }
}

impl From<DeclaredType> for FieldType {
    fn from(declared: DeclaredType) -> FieldType {
        match declared.refinement {
            Some(Refinement::Numeric { precision, scale }) => {
                // Stored values have at most 26 digits before the point, whatever the column declares.
                let precision_max = 38 - DECIMAL_SCALE as u16 + u16::from(scale);
                FieldType::Numeric { precision: precision.clamp(scale.into(), precision_max) as u8, scale }
            }
            Some(Refinement::Real) => FieldType::Real,
            Some(Refinement::Date) => FieldType::Date,
            Some(Refinement::Time(_)) => FieldType::Time,
            Some(Refinement::LocalTimestamp(_)) => FieldType::LocalTimestamp,
            _ => declared.storage.into(),
        }
    }
}

/// The buffered values of one column.
pub(super) enum ColumnBuilder {
    Boolean(BooleanBuilder),
    TinyInt(Int8Builder),
    SmallInt(Int16Builder),
    Integer(Int32Builder),
    BigInt(Int64Builder),
    Real(Float32Builder),
    Float(Float64Builder),
    Decimal(Decimal128Builder),
    /// The values, and the divisor that converts a cell to their scale.
    Numeric(Decimal128Builder, i128),
    Timestamp(TimestampMicrosecondBuilder),
    Date(Date32Builder),
    Time(StringBuilder),
    Text(StringBuilder),
    Binary(BinaryBuilder),
}

/// Evaluates an expression with the typed builder of any variant.
macro_rules! with_builder {
    ($column:expr, $builder:ident => $body:expr) => {
        match $column {
            ColumnBuilder::Boolean($builder) => $body,
            ColumnBuilder::TinyInt($builder) => $body,
            ColumnBuilder::SmallInt($builder) => $body,
            ColumnBuilder::Integer($builder) => $body,
            ColumnBuilder::BigInt($builder) => $body,
            ColumnBuilder::Real($builder) => $body,
            ColumnBuilder::Float($builder) => $body,
            ColumnBuilder::Numeric($builder, _) => $body,
            ColumnBuilder::Time($builder) => $body,
            ColumnBuilder::Decimal($builder) => $body,
            ColumnBuilder::Timestamp($builder) => $body,
            ColumnBuilder::Date($builder) => $body,
            ColumnBuilder::Text($builder) => $body,
            ColumnBuilder::Binary($builder) => $body,
        }
    };
}

impl ColumnBuilder {
    pub(super) fn new(field_type: FieldType) -> ColumnBuilder {
        match field_type {
            FieldType::Boolean => Self::Boolean(BooleanBuilder::with_capacity(0)),
            FieldType::TinyInt => Self::TinyInt(Int8Builder::with_capacity(0)),
            FieldType::SmallInt => Self::SmallInt(Int16Builder::with_capacity(0)),
            FieldType::Integer => Self::Integer(Int32Builder::with_capacity(0)),
            FieldType::BigInt => Self::BigInt(Int64Builder::with_capacity(0)),
            FieldType::Real => Self::Real(Float32Builder::with_capacity(0)),
            FieldType::Numeric { precision, scale } => {
                let data_type = DataType::Decimal128(precision, scale as i8);
                let divisor = 10_i128.pow(DECIMAL_SCALE - u32::from(scale));
                Self::Numeric(Decimal128Builder::with_capacity(0).with_data_type(data_type), divisor)
            }
            FieldType::Time => Self::Time(StringBuilder::with_capacity(0, 0)),
            FieldType::Float => Self::Float(Float64Builder::with_capacity(0)),
            FieldType::ScaledDecimal(scale) => Self::Decimal(
                Decimal128Builder::with_capacity(0).with_data_type(DataType::Decimal128(38, scale)),
            ),
            FieldType::Decimal => Self::Decimal(Decimal128Builder::with_capacity(0).with_data_type(DECIMAL)),
            FieldType::Timestamp => {
                Self::Timestamp(TimestampMicrosecondBuilder::with_capacity(0).with_timezone("UTC"))
            }
            FieldType::LocalTimestamp => Self::Timestamp(TimestampMicrosecondBuilder::with_capacity(0)),
            FieldType::Date => Self::Date(Date32Builder::with_capacity(0)),
            FieldType::Text => Self::Text(StringBuilder::with_capacity(0, 0)),
            FieldType::Binary => Self::Binary(BinaryBuilder::with_capacity(0, 0)),
        }
    }

    /// Appends a value. Booleans may be passed as 0 or 1. Returns `None` if the column cannot represent the
    /// value.
    #[inline(always)]
    pub(super) fn push(&mut self, cell: Cell<'_>) -> Option<()> {
        // Arrow's offsets have 32 bits, and its builders panic if they overflow.
        let fits = |buffered: &[u8], bytes: &[u8]| i32::try_from(buffered.len() + bytes.len()).is_ok();
        match (self, cell) {
            (column, Cell::Null) => with_builder!(column, values => values.append_null()),
            (Self::Boolean(values), Cell::Boolean(truth)) => values.append_value(truth),
            (Self::Boolean(values), Cell::Integer(number)) => values.append_value(number != 0),
            (Self::TinyInt(values), Cell::Integer(number)) => values.append_value(number.try_into().ok()?),
            (Self::SmallInt(values), Cell::Integer(number)) => values.append_value(number.try_into().ok()?),
            (Self::Integer(values), Cell::Integer(number)) => values.append_value(number.try_into().ok()?),
            (Self::Date(values), Cell::Timestamp(micros)) => {
                values.append_value(micros.div_euclid(MICROS_PER_DAY).try_into().ok()?);
            }
            (Self::Time(values), Cell::Timestamp(micros)) => {
                values.append_value(postgres::output(
                    &Datum::Timestamp(micros),
                    SqlType::Time,
                    &postgres::UTC,
                ));
            }
            (Self::Real(values), Cell::Float(number)) => values.append_value(number as f32),
            (Self::Numeric(values, divisor), Cell::Decimal(number)) if number.0 % *divisor == 0 => {
                values.append_value(number.0 / *divisor);
            }
            (Self::BigInt(values), Cell::Integer(number)) => values.append_value(number),
            (Self::Float(values), Cell::Float(number)) => values.append_value(number),
            (Self::Float(values), Cell::Integer(number)) => values.append_value(number as f64),
            (Self::Decimal(values), Cell::Decimal(number)) => values.append_value(number.0),
            (Self::Decimal(values), Cell::Integer(number)) => {
                values.append_value(Decimal::from_integer(number).0)
            }
            (Self::Timestamp(values), Cell::Timestamp(micros)) => values.append_value(micros),
            (Self::Text(values), Cell::Text(bytes)) if fits(values.values_slice(), bytes) => {
                values.append_value(str::from_utf8(bytes).ok()?);
            }
            (Self::Binary(values), Cell::Binary(bytes)) if fits(values.values_slice(), bytes) => {
                values.append_value(bytes);
            }
            _ => return None,
        }

        Some(())
    }

    /// Returns the buffered values and empties the builder.
    pub(super) fn finish(&mut self) -> ArrayRef {
        with_builder!(self, values => ArrayBuilder::finish(values))
    }
}
