//! The representation of a scalar function, and what VoltDB adds to the library in [`crate::postgres`].
//!
//! The functions that only VoltDB has are available under both conventions. `exceptions` lists the library
//! functions that differ under VoltDB conventions, and [`from_library`] provides all others. Short-circuiting
//! forms such as COALESCE and DECODE are implemented in the planner.

mod exceptions;
mod json;
mod library;
mod number;
pub(crate) mod text;
pub mod time;

pub use library::from_library;
pub use text::check_length;

use crate::{Datum, SqlType, budget::Budget, error::Result};
use std::{fmt, sync::Arc};

type Code = dyn Fn(&[Datum], &mut Budget<'_>) -> Result<Datum> + Send + Sync;

/// A built-in function: space-separated names, a signature in the format of [`Function::new`], and the
/// implementation.
pub(crate) type Entry = (&'static str, &'static str, fn(&[Datum]) -> Result<Datum>);

/// A built-in function that charges the budget for its own work. A plain `Entry` is charged only for the size
/// of its arguments and result, so its work must be proportional to that size.
pub(crate) type MeteredEntry = (&'static str, &'static str, fn(&[Datum], &mut Budget<'_>) -> Result<Datum>);

const ENTRIES: [&[Entry]; 4] = [number::ENTRIES, text::ENTRIES, time::ENTRIES, exceptions::ENTRIES];
const METERED: [&[MeteredEntry]; 4] = [text::METERED, time::METERED, json::METERED, exceptions::METERED];

/// The cost of calling a function of an extension, which typically searches the catalog.
const EXTENSION_STEPS: usize = 2_048;

/// A scalar function.
#[derive(Clone)]
pub struct Function {
    pub name: String,
    pub parameters: Vec<Pattern>,
    /// Minimum and maximum number of arguments.
    pub arity: (usize, usize),
    pub result: Pattern,
    pub takes_nulls: bool,
    /// Whether this is a cast that only checks the range or length of its argument.
    pub is_check: bool,
    /// Whether the function takes constant time, and is therefore not charged for the size of its arguments.
    pub is_constant_time: bool,
    pub code: Arc<Code>,
}

/// A parameter type or return type in a signature.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pattern {
    Type(SqlType),
    /// A number of any type.
    Number,
    Any,
    /// A value of any type, converted to a string.
    Printable,
    /// The type of the first argument.
    Same,
    /// A keyword such as HOUR, passed to the function as an index into [`time::UNITS`].
    Unit,
}

impl Function {
    /// Creates a function from a signature such as `text, bigint? -> text`.
    ///
    /// A signature consists of type names (see [`SqlType::named`]) and the pseudo-types `number`, `any`,
    /// `printable`, `unit` and `same` (the type of the first argument). `?` marks an optional parameter and
    /// `...` a variadic one.
    ///
    /// With `->`, any NULL argument makes the result NULL without calling `code`. With `=>`, NULLs are passed
    /// to `code`.
    ///
    /// # Panics
    ///
    /// Panics if the signature is malformed.
    pub fn new(
        name: &str,
        signature: &str,
        code: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
    ) -> Function {
        Function::metered(name, signature, move |arguments, budget| {
            budget.spend(EXTENSION_STEPS + crate::datum::bytes_of(arguments))?;
            for argument in arguments {
                check_length(argument.as_str().len())?;
            }

            let value = code(arguments)?;
            check_length(value.as_str().len())?;
            Ok(value)
        })
    }

    /// Creates a function that charges any work beyond reading its arguments and writing its result.
    pub fn metered(
        name: &str,
        signature: &str,
        code: impl Fn(&[Datum], &mut Budget<'_>) -> Result<Datum> + Send + Sync + 'static,
    ) -> Function {
        let takes_nulls = signature.contains("=>");
        let (inputs, output) = signature
            .split_once(if takes_nulls { "=>" } else { "->" })
            .expect("a signature contains an arrow");
        let inputs: Vec<&str> = inputs.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
        let min = inputs.iter().filter(|word| !word.ends_with('?')).count();
        let max = if signature.contains("...") { usize::MAX } else { inputs.len() };

        Function {
            name: name.to_string(),
            parameters: inputs.into_iter().map(pattern).collect(),
            arity: (min, max),
            result: pattern(output.trim()),
            takes_nulls,
            is_check: false,
            is_constant_time: false,
            code: Arc::new(code),
        }
    }

    /// Creates a function with fixed types, whose result is NULL if any argument is NULL.
    pub fn typed(
        name: &str,
        parameters: &[SqlType],
        result: SqlType,
        code: impl Fn(&[Datum], &mut Budget<'_>) -> Result<Datum> + Send + Sync + 'static,
    ) -> Function {
        Function {
            name: name.to_string(),
            parameters: parameters.iter().copied().map(Pattern::Type).collect(),
            arity: (parameters.len(), parameters.len()),
            result: Pattern::Type(result),
            takes_nulls: false,
            is_check: false,
            is_constant_time: false,
            code: Arc::new(code),
        }
    }

    /// Overrides the return type, for types that have no name in signatures.
    pub fn with_return_type(self, sql_type: SqlType) -> Function {
        Function { result: Pattern::Type(sql_type), ..self }
    }

    /// Returns the expected type of the argument at `position`.
    pub fn parameter(&self, position: usize) -> Pattern {
        self.parameters.get(position).or(self.parameters.last()).copied().unwrap_or(Pattern::Any)
    }
}

fn pattern(word: &str) -> Pattern {
    match word.trim_end_matches(['?', '.']) {
        "number" => Pattern::Number,
        "any" => Pattern::Any,
        "printable" => Pattern::Printable,
        "same" => Pattern::Same,
        "unit" => Pattern::Unit,
        name => Pattern::Type(SqlType::named(name).unwrap_or_else(|| panic!("unknown type {name}"))),
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Function) -> bool {
        self.name == other.name && self.parameters == other.parameters && self.result == other.result
    }
}

impl fmt::Debug for Function {
    /// Formats the signature for error messages, such as `SUBSTRING(VARCHAR, BIGINT, [BIGINT])`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |(position, pattern): (usize, &Pattern)| {
            let word = match pattern {
                Pattern::Type(sql_type) => sql_type.to_string(),
                Pattern::Printable => "any".to_string(),
                other => format!("{other:?}").to_lowercase(),
            };
            if position < self.arity.0 { word } else { format!("[{word}]") }
        };

        let words: Vec<String> = self.parameters.iter().enumerate().map(word).collect();
        let more = if self.arity.1 == usize::MAX { ", …" } else { "" };
        write!(f, "{}({}{more})", self.name.to_uppercase(), words.join(", "))
    }
}

/// Returns VoltDB's overloads of `name`, which must be lowercase.
pub fn named(name: &str) -> impl Iterator<Item = Function> {
    matching(move |names| names.split(' ').find(|known| *known == name))
}

/// Returns VoltDB's functions for which `pick` chooses one of their names.
fn matching(pick: impl Fn(&'static str) -> Option<&'static str> + Copy) -> impl Iterator<Item = Function> {
    let plain = ENTRIES.into_iter().flatten().filter_map(move |&(names, signature, code)| {
        Some(Function::metered(pick(names)?, signature, move |arguments, _| code(arguments)))
    });
    let metered = METERED
        .into_iter()
        .flatten()
        .filter_map(move |&(names, signature, code)| Some(Function::metered(pick(names)?, signature, code)));

    plain.chain(metered)
}

/// Returns the lowercase names of VoltDB's functions.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    let plain = ENTRIES.into_iter().flatten().map(|entry| entry.0);
    let names = plain.chain(METERED.into_iter().flatten().map(|entry| entry.0));
    names.flat_map(|names| names.split(' ')).filter(|name| !name.starts_with('_'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Interval, cast};
    use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

    #[test]
    fn functions_do_not_panic_on_extreme_arguments() {
        let texts =
            ["", "é", "a.b[0]", "%_\\", "{\"a\":[1]}", "(", "Europe/Vienna", "-9223372036854775807", "1 day"];
        let integers = [0, 1, -1, 3, 64, 1 << 32, i64::MAX, i64::MIN + 1, i64::MIN];
        let mut data: Vec<Datum> =
            texts.map(Datum::text).into_iter().chain(integers.map(Datum::Integer)).collect();

        data.extend([0.5, -1e300, 1e300, f64::NAN, f64::INFINITY].map(Datum::Float));
        data.push(crate::Numeric::new(i128::MIN, 0).into());
        data.extend(
            [tollgate_schema::value::Decimal::MAX, tollgate_schema::value::Decimal::MIN].map(Datum::from),
        );
        data.push(Datum::Interval(Interval { months: i32::MIN, days: 0, micros: i64::MIN }));
        data.push(Datum::Array([Datum::Null, Datum::Integer(1)].into()));

        let mut random = SmallRng::seed_from_u64(1);
        for function in matching(Some) {
            for _ in 0..300 {
                let count = random.random_range(function.arity.0..=function.parameters.len());
                let argument = |position| {
                    let datum = data.choose(&mut random).unwrap().clone();
                    match function.parameter(position) {
                        Pattern::Type(sql_type) => cast(datum, sql_type).ok(),
                        Pattern::Printable => cast(datum, SqlType::Text).ok(),
                        Pattern::Unit => {
                            Some(Datum::Integer(random.random_range(0..time::UNITS.len() as i64)))
                        }
                        Pattern::Number => SqlType::from_datum(&datum).is_number().then_some(datum),
                        _ => Some(datum),
                    }
                };
                if let Some(arguments) = (0..count).map(argument).collect::<Option<Vec<_>>>() {
                    drop((function.code)(&arguments, &mut Budget::new(usize::MAX, &mut |_| Ok(()))));
                }
            }
        }
    }
}
