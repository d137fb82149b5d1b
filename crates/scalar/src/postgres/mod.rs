//! PostgreSQL's functions, operators, casts and text formats.
//!
//! Each module lists its overloads in `Table`s, with the signatures that they have in PostgreSQL, and
//! [`resolve`] picks among them. An operator is named by its symbol, and a cast by its context, such as
//! `IMPLICIT`. See the `overload` module for the format of signatures.

pub mod array;
mod cast;
pub mod datetime;
mod integer;
mod io;
pub mod json;
pub mod number;
mod overload;
mod resolution;
#[cfg(test)]
mod tests;
pub mod text;
mod type_name;

pub use cast::{Coercion, Modifier, can_cast, cast, cast_function};
pub use integer::{checked_integer, integer_arithmetic};
pub use io::{input, output};
pub use jiff::tz::TimeZone;
pub use overload::{Resolved, all_overloads, function_names, returns_set};
pub(crate) use resolution::ARGUMENTS_MAX;
pub use resolution::{common_type, comparison_type, mismatch, resolve};
pub use type_name::parse_type;

pub(crate) use crate::functions::{Entry, MeteredEntry};
use crate::{Datum, RowIterator, SqlError, SqlType, budget::Budget, error::Result};

const MODULES: &[&[Table]] =
    &[integer::TABLES, number::TABLES, datetime::TABLES, text::TABLES, json::TABLES, array::TABLES];

/// The default session time zone.
pub static UTC: TimeZone = TimeZone::UTC;

/// The name of a cast that is applied wherever it is needed.
const IMPLICIT: &str = "_implicit";
/// The name of a cast that is applied to a value that is stored in a column or variable.
const ASSIGNMENT: &str = "_assignment";
/// The name of a cast that is applied only on request.
const EXPLICIT: &str = "_explicit";

/// A function that depends on its argument types or on the session time zone.
pub(crate) type BoundEntry = (&'static str, &'static str, fn(&[Datum], &mut Call<'_, '_>) -> Result<Datum>);

/// A set-returning function.
pub(crate) type SetEntry =
    (&'static str, &'static str, fn(&[Datum], &mut Call<'_, '_>) -> Result<RowIterator>);

/// A list of overloads.
#[derive(Clone, Copy)]
pub(crate) enum Table {
    Plain(&'static [Entry]),
    Metered(&'static [MeteredEntry]),
    Bound(&'static [BoundEntry]),
    Sets(&'static [SetEntry]),
}

/// The context of a function call.
pub struct Call<'a, 'b> {
    pub budget: &'a mut Budget<'b>,
    /// The argument types, after implicit casts.
    pub types: &'a [SqlType],
    pub result: SqlType,
    /// The session time zone.
    pub zone: &'a TimeZone,
}

/// Creates the error for a string that is not a value of `sql_type`.
#[cold]
pub(crate) fn invalid_input(sql_type: SqlType, text: &str) -> SqlError {
    let name = sql_type.postgres_name();
    SqlError::coded("22P02", format!("invalid input syntax for type {name}: \"{text:.60}\""))
}

/// Creates the error for a number that does not fit in `sql_type`.
#[cold]
pub fn out_of_range(sql_type: SqlType) -> SqlError {
    SqlError::coded("22003", format!("{} out of range", sql_type.postgres_name()))
}
