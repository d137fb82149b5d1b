//! The functions of the dialect: what each takes and gives, and its code. A function sees its arguments and
//! nothing else, so it gives the same on every node. Forms that do not compute all of their arguments
//! (COALESCE, DECODE) are the planner's.

mod array;
mod json;
mod number;
mod pattern;
mod regex;
mod text;
pub(crate) mod time;

pub(crate) use array::table_function;
pub(crate) use text::check_length;

use crate::{Datum, SqlType, budget::Budget, error::Result};
use std::{fmt, sync::Arc};

type Code = dyn Fn(&[Datum], &mut Budget<'_>) -> Result<Datum> + Send + Sync;

/// A built-in function: its names between blanks, its signature as [`Function::new`] reads it, and its code.
type Entry = (&'static str, &'static str, fn(&[Datum]) -> Result<Datum>);

/// A built-in function that charges the budget itself. The others are charged by the size of their arguments
/// and result, so their work must be proportional to that.
type MeteredEntry = (&'static str, &'static str, fn(&[Datum], &mut Budget<'_>) -> Result<Datum>);

const ENTRIES: [&[Entry]; 4] = [number::ENTRIES, text::ENTRIES, time::ENTRIES, array::ENTRIES];
const METERED: [&[MeteredEntry]; 4] = [pattern::METERED, time::METERED, json::METERED, array::METERED];

/// The cost of calling a function of an extension, which typically searches the catalog.
const EXTENSION_STEPS: usize = 2_048;

/// A function that gives one value.
#[derive(Clone)]
pub struct Function {
    pub(crate) name: String,
    pub(crate) parameters: Vec<Pattern>,
    /// How many arguments it takes at least and at most.
    pub(crate) counts: (usize, usize),
    pub(crate) result: Pattern,
    pub(crate) takes_nulls: bool,
    pub(crate) code: Arc<Code>,
}

/// What a parameter takes, or a function gives.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Pattern {
    Type(SqlType),
    /// A number of any type.
    Number,
    Any,
    /// A value of any type, converted to a text.
    Printable,
    /// An array of any type.
    Array,
    /// The type of the first argument's elements.
    Element,
    /// The type of the first argument.
    Same,
    /// A word such as HOUR, which the code gets as its position in [`time::UNITS`].
    Unit,
}

impl Function {
    /// `signature` is like `text, bigint? -> text`. It has names of types ([`SqlType::named`]) and `number`,
    /// `any`, `printable`, `array`, `element` (of the first argument), `same` (as the first argument) and
    /// `unit`. `?` marks what may be left out, `...` what may be repeated. A NULL among the arguments gives
    /// NULL without a call of `code`, unless the arrow is `=>`.
    ///
    /// # Panics
    /// If the signature is not of that form.
    pub fn new(
        name: &str,
        signature: &str,
        code: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
    ) -> Function {
        Function::metered(name, signature, move |arguments, budget| {
            budget.spend(EXTENSION_STEPS + crate::datum::bytes_of(arguments))?;
            arguments.iter().try_for_each(|argument| check_length(argument.as_str().len()))?;
            let value = code(arguments)?;
            check_length(value.as_str().len()).map(|()| value)
        })
    }

    /// Creates a function that charges any work beyond reading its arguments and writing its result.
    pub(crate) fn metered(
        name: &str,
        signature: &str,
        code: impl Fn(&[Datum], &mut Budget<'_>) -> Result<Datum> + Send + Sync + 'static,
    ) -> Function {
        let takes_nulls = signature.contains("=>");
        let (taken, given) = signature.split_once(if takes_nulls { "=>" } else { "->" }).expect("an arrow");
        let taken: Vec<&str> = taken.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
        let least = taken.iter().filter(|word| !word.ends_with('?')).count();
        let most = if signature.contains("...") { usize::MAX } else { taken.len() };
        Function {
            name: name.to_string(),
            parameters: taken.into_iter().map(pattern).collect(),
            counts: (least, most),
            result: pattern(given.trim()),
            takes_nulls,
            code: Arc::new(code),
        }
    }

    /// The same with a result of a type that no signature can name.
    pub fn giving(self, sql_type: SqlType) -> Function {
        Function { result: Pattern::Type(sql_type), ..self }
    }

    /// What the argument at that position has to be.
    pub(crate) fn parameter(&self, position: usize) -> Pattern {
        self.parameters.get(position).or(self.parameters.last()).copied().unwrap_or(Pattern::Any)
    }
}

fn pattern(word: &str) -> Pattern {
    match word.trim_end_matches(['?', '.']) {
        "number" => Pattern::Number,
        "any" => Pattern::Any,
        "printable" => Pattern::Printable,
        "array" => Pattern::Array,
        "element" => Pattern::Element,
        "same" => Pattern::Same,
        "unit" => Pattern::Unit,
        name => Pattern::Type(SqlType::named(name).unwrap_or_else(|| panic!("{name} is no type"))),
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Function) -> bool {
        (&self.name, &self.parameters, self.result) == (&other.name, &other.parameters, other.result)
    }
}

impl fmt::Debug for Function {
    /// `NAME(what, it, takes)`, as messages show it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |(position, pattern): (usize, &Pattern)| {
            let word = match pattern {
                Pattern::Type(sql_type) => sql_type.to_string(),
                Pattern::Printable => "any".to_string(),
                other => format!("{other:?}").to_lowercase(),
            };
            if position < self.counts.0 { word } else { format!("[{word}]") }
        };
        let words: Vec<String> = self.parameters.iter().enumerate().map(word).collect();
        let more = if self.counts.1 == usize::MAX { ", …" } else { "" };
        write!(f, "{}({}{more})", self.name.to_uppercase(), words.join(", "))
    }
}

/// The built-in functions of a name in lower case.
pub(crate) fn named(name: &str) -> impl Iterator<Item = Function> {
    matching(move |names| names.split(' ').find(|known| *known == name))
}

/// Returns the built-in functions for which `pick` chooses one of their names.
fn matching(pick: impl Fn(&'static str) -> Option<&'static str> + Copy) -> impl Iterator<Item = Function> {
    let plain = ENTRIES.into_iter().flatten().filter_map(move |&(names, signature, code)| {
        Some(Function::metered(pick(names)?, signature, move |arguments, _| code(arguments)))
    });
    let metered = METERED.into_iter().flatten();
    plain.chain(
        metered.filter_map(move |&(names, signature, code)| {
            Some(Function::metered(pick(names)?, signature, code))
        }),
    )
}

/// The names of the built-in functions that give one value, in lower case.
pub(crate) fn function_names() -> impl Iterator<Item = &'static str> {
    let plain = ENTRIES.into_iter().flatten().map(|entry| entry.0);
    let names = plain.chain(METERED.into_iter().flatten().map(|entry| entry.0));
    names.flat_map(|names| names.split(' ')).filter(|name| !name.starts_with('_'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Interval, cast};
    use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

    #[test]
    fn no_argument_makes_a_function_panic() {
        let texts =
            ["", "é", "a.b[0]", "%_\\", "{\"a\":[1]}", "(", "Europe/Vienna", "-9223372036854775807", "1 day"];
        let integers = [0, 1, -1, 3, 64, 1 << 32, i64::MAX, i64::MIN + 1];
        let mut data: Vec<Datum> =
            texts.map(Datum::text).into_iter().chain(integers.map(Datum::Integer)).collect();
        data.extend([0.5, -1e300, 1e300].map(Datum::Float));
        data.extend(
            [tollgate_schema::value::Decimal::MAX, tollgate_schema::value::Decimal::MIN].map(Datum::Decimal),
        );
        data.push(Datum::Interval(Interval { months: i32::MIN, micros: i64::MIN }));
        data.push(Datum::Array([Datum::Null, Datum::Integer(1)].into()));
        let mut random = SmallRng::seed_from_u64(1);
        for function in matching(Some) {
            for _ in 0..300 {
                let count = random.random_range(function.counts.0..=function.parameters.len());
                let argument = |position| {
                    let datum = data.choose(&mut random).unwrap().clone();
                    match function.parameter(position) {
                        Pattern::Type(sql_type) => cast(datum, sql_type).ok(),
                        Pattern::Printable => cast(datum, SqlType::Text).ok(),
                        Pattern::Unit => {
                            Some(Datum::Integer(random.random_range(0..time::UNITS.len() as i64)))
                        }
                        Pattern::Number => SqlType::of(&datum).is_number().then_some(datum),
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
