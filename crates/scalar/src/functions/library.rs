//! Calls PostgreSQL's function library under VoltDB conventions, which have fewer types and narrower ranges.

use super::{Function, Pattern, exceptions, number};
use crate::{
    Datum, SqlError,
    SqlType::{self, BigInt, Decimal, Float, Integer, LocalTimestamp, Unknown},
    cast::{cast, operand, scale},
    error::Result,
    postgres::{self, Resolved, UTC},
};
use std::sync::Arc;

/// Finds the library function for arguments of these types, and gives it a signature of VoltDB's types.
/// Returns `None` if no overload accepts them.
///
/// # Errors
///
/// Fails if the call is ambiguous, or needs a type that only PostgreSQL conventions have.
pub fn from_library(name: &str, types: &[SqlType]) -> Result<Option<Resolved>> {
    let exception = exceptions::result_type(name);
    let widen = |argument: &SqlType| match exception {
        Some(Pattern::Type(Float)) if argument.is_number() => Float,
        // The library would convert the integer to a FLOAT, which loses digits.
        Some(Pattern::Same) if argument.is_integer() => Decimal,
        _ if argument.is_integer() => BigInt,
        _ => *argument,
    };
    let Some(mut resolved) = resolve(name, types.iter().map(widen).collect())? else { return Ok(None) };

    match &mut resolved {
        Resolved::Scalar(function) => {
            function.result = match exception {
                Some(Pattern::Same) if types[0].is_integer() => Pattern::Type(BigInt),
                Some(result @ Pattern::Type(_)) => result,
                _ => function.result,
            };
            adapt(function)?;
        }
        Resolved::Set(function) => {
            let columns = function.columns.iter_mut().map(|column| &mut column.sql_type);
            for sql_type in function.parameters.iter_mut().chain(columns) {
                *sql_type = voltdb_type(name, *sql_type)?;
            }
        }
    }

    Ok(Some(resolved))
}

/// Resolves a call whose integers are all BIGINT. Many library functions take only an `integer`, so the
/// arguments are narrowed, from the last to the first, until an overload accepts them.
fn resolve(name: &str, mut types: Vec<SqlType>) -> Result<Option<Resolved>> {
    loop {
        let resolved = postgres::resolve(name, &types, &UTC);
        let (from, to) = match resolved {
            _ if types.len() > postgres::ARGUMENTS_MAX => return resolved,
            Ok(None) => (BigInt, Integer),
            // As in arithmetic, a parameter is a BIGINT if nothing determines its type.
            Err(_) => (Unknown, BigInt),
            Ok(Some(_)) => return resolved,
        };

        let Some(argument) = types.iter_mut().rfind(|argument| **argument == from) else { return resolved };
        *argument = to;
    }
}

/// Makes a scalar function take and return VoltDB's types.
fn adapt(function: &mut Function) -> Result<()> {
    for pattern in function.parameters.iter_mut().chain([&mut function.result]) {
        if let Pattern::Type(sql_type) = pattern {
            *sql_type = voltdb_type(&function.name, *sql_type)?;
        }
    }

    if let Pattern::Type(result) = function.result {
        let code = function.code.clone();
        function.code = Arc::new(move |arguments, budget| voltdb_value(code(arguments, budget)?, result));
    }

    Ok(())
}

fn voltdb_type(function: &str, sql_type: SqlType) -> Result<SqlType> {
    if sql_type.voltdb() != sql_type && sql_type != LocalTimestamp && !sql_type.is_string() {
        return Err(SqlError::unsupported(format_args!("{function} under VoltDB conventions")));
    }
    Ok(sql_type.voltdb())
}

/// Converts a result to VoltDB's representation, and checks its range.
fn voltdb_value(value: Datum, to: SqlType) -> Result<Datum> {
    match value {
        Datum::Float(_) | Datum::Decimal(_) if to.is_integer() => cast(value, to),
        Datum::Integer(integer) if !to.column_type().can_hold(integer) => Err(postgres::out_of_range(to)),
        Datum::Float(float) => number::float(float),
        Datum::Decimal(_) => Ok(Datum::from(&operand(&value)?)),
        // Scaling converts calendar days to microseconds.
        Datum::Interval(interval) => {
            scale(interval, 1.0).map(Datum::Interval).ok_or_else(|| postgres::out_of_range(to))
        }
        _ => Ok(value),
    }
}
