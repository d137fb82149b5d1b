//! Parameter values that arrive without a type, as they do in JSON. They are read in the representation that
//! JSON results have, so that a client can pass a result back.

use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::Expr,
    planner::{Planner, Typed},
    postgres::{self, Coercion},
};
use tollgate_schema::value::{decode_hex, timestamp::MICROS_PER_DAY};

impl Planner<'_> {
    /// Gives an untyped parameter the type `wanted` if that type has its own representation in JSON. Leaves
    /// other expressions to PostgreSQL's rules.
    pub(in crate::planner) fn adopt_type(&self, typed: Typed, wanted: SqlType) -> Result<Typed> {
        let value = match &typed.expr {
            Expr::Literal(value) if typed.is_untyped_parameter => value,
            _ => return Ok(typed),
        };

        let (from, to) = typed.sql_type.element().zip(wanted.element()).unwrap_or((typed.sql_type, wanted));
        let has_representation = match to {
            SqlType::Binary => from == SqlType::Unknown,
            SqlType::Real => from.is_number(),
            SqlType::Date | SqlType::LocalTimestamp | SqlType::Timestamp => from.is_integer(),
            _ => false,
        };
        if !has_representation {
            return Ok(typed);
        }

        self.spend(value.bytes())?;
        self.state.budget.hold(value.bytes())?;
        Ok(Typed::new(Expr::Literal(decode(value, to)?), wanted))
    }
}

/// Converts a value, or each element of an array, to type `to`.
fn decode(value: &Datum, to: SqlType) -> Result<Datum> {
    match value {
        Datum::Array(elements) => {
            elements.iter().map(|element| decode(element, to)).collect::<Result<_>>().map(Datum::Array)
        }
        Datum::Text(text) => {
            let bytes = decode_hex(text.strip_prefix("\\x").unwrap_or(text)).ok_or_else(|| {
                SqlError::value("a bytea parameter must have two hexadecimal digits per byte")
            })?;
            Ok(Datum::Binary(bytes.into()))
        }
        Datum::Integer(micros) if to == SqlType::Date && micros % MICROS_PER_DAY != 0 => {
            Err(SqlError::value(format!("{micros} is not a date; expected the microseconds of a midnight")))
        }
        Datum::Integer(_) if to != SqlType::Real => crate::cast(value.clone(), SqlType::Timestamp),
        _ => {
            postgres::cast(value.clone(), SqlType::from_datum(value), to, Coercion::Explicit, &postgres::UTC)
        }
    }
}
