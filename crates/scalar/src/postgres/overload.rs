//! The index of overloads, which is built once from the signatures in the tables.
//!
//! A signature has the form `text, int4? -> text`, with the type names of `pg_type`:
//!
//! - With `->`, a NULL argument makes the result NULL. With `=>`, NULLs are passed to the function.
//! - `?` marks an optional parameter and `...` a variadic one.
//! - `int4|int8` declares one overload for each alternative, and `same` repeats the first parameter.
//! - `any` accepts every type. The arguments for `anyelement`, `anynonarray` and the elements of `anyarray`
//!   are converted to their common type.
//! - A set-returning function may name its columns, as in `-> key text, value json`.
//! - The result `unsupported` rejects an overload that PostgreSQL has.
//!
//! An integer result is checked against the range of its declared type.

use super::{Call, MODULES, Table, TimeZone, checked_integer};
use crate::{
    Column, Datum, Function, RowIterator, SqlError, SqlType, TableFunction, budget::Budget, error::Result,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

/// A parameter type or result type in a signature.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Formal {
    Type(SqlType),
    Any,
    Element,
    NonArray,
    Array,
}

#[derive(Clone, Copy)]
enum Code {
    Plain(fn(&[Datum]) -> Result<Datum>),
    Metered(fn(&[Datum], &mut Budget<'_>) -> Result<Datum>),
    Bound(fn(&[Datum], &mut Call<'_, '_>) -> Result<Datum>),
    Set(fn(&[Datum], &mut Call<'_, '_>) -> Result<RowIterator>),
}

pub(super) struct Overload {
    name: &'static str,
    pub(super) parameters: Vec<Formal>,
    pub(super) arity: std::ops::RangeInclusive<usize>,
    /// The names and types of the result columns. Empty if the overload is unsupported.
    pub(super) results: Vec<(&'static str, Formal)>,
    takes_nulls: bool,
    code: Code,
}

/// An overload that is bound to the types of a call and to the session time zone.
pub enum Resolved {
    Scalar(Function),
    Set(TableFunction),
}

type Index = BTreeMap<&'static str, Vec<Overload>>;

static OVERLOADS: LazyLock<Index> = LazyLock::new(|| {
    let mut index = Index::new();
    for table in MODULES.iter().copied().flatten() {
        match *table {
            Table::Plain(entries) => register(&mut index, entries, Code::Plain),
            Table::Metered(entries) => register(&mut index, entries, Code::Metered),
            Table::Bound(entries) => register(&mut index, entries, Code::Bound),
            Table::Sets(entries) => register(&mut index, entries, Code::Set),
        }
    }

    index
});

fn register<F: Copy>(index: &mut Index, entries: &[(&'static str, &'static str, F)], wrap: fn(F) -> Code) {
    for &(names, signature, code) in entries {
        for name in names.split_whitespace() {
            index.entry(name).or_default().extend(parse(name, signature, wrap(code)));
        }
    }
}

pub(super) fn overloads(name: &str) -> &'static [Overload] {
    OVERLOADS.get(name).map_or(&[], Vec::as_slice)
}

/// Returns whether `name` is a set-returning function.
pub fn returns_set(name: &str) -> bool {
    overloads(name).iter().any(|overload| matches!(overload.code, Code::Set(_)))
}

/// Returns the names of all functions, operators and casts.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    OVERLOADS.keys().copied()
}

/// Returns every supported function, operator and cast, with `element` as the type of polymorphic parameters.
pub fn all_overloads(element: SqlType) -> impl Iterator<Item = Resolved> {
    let all = OVERLOADS.values().flatten();
    all.filter_map(move |overload| {
        overload.bind(&vec![element; overload.parameters.len()], element, &super::UTC)
    })
}

/// Returns the names of the functions that statements can call.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    names().filter(|name| name.starts_with(char::is_alphabetic))
}

fn parse(name: &'static str, signature: &'static str, code: Code) -> impl Iterator<Item = Overload> {
    let takes_nulls = signature.contains("=>");
    let arrow = if takes_nulls { "=>" } else { "->" };
    let (inputs, outputs) = signature.split_once(arrow).expect("a signature contains an arrow");
    let split = |list: &'static str| {
        list.split(',').map(str::trim).filter(|word| !matches!(*word, "" | "unsupported"))
    };
    let inputs: Vec<&str> = split(inputs).collect();
    let (columns, outputs): (Vec<_>, Vec<_>) =
        split(outputs).map(|output| output.split_once(' ').unwrap_or((name, output))).unzip();

    let mut variants = vec![Vec::new()];
    for alternatives in inputs.iter().chain(&outputs) {
        let extend = |start: Vec<Formal>| {
            let words = alternatives.trim_end_matches(['?', '.']).split('|');
            words.map(move |word| [&start[..], &[Formal::named(word, &start)]].concat())
        };
        variants = variants.into_iter().flat_map(extend).collect();
    }

    let min = inputs.iter().filter(|word| !word.contains('?')).count();
    let max = if signature.contains("...") { usize::MAX } else { inputs.len() };
    variants.into_iter().map(move |mut parameters| {
        let results = columns.iter().copied().zip(parameters.split_off(inputs.len())).collect();
        Overload { name, parameters, arity: min..=max, results, takes_nulls, code }
    })
}

impl Formal {
    fn named(word: &str, earlier: &[Formal]) -> Formal {
        match word {
            "same" => earlier[0],
            "any" => Formal::Any,
            "anyelement" | "anycompatible" => Formal::Element,
            "anynonarray" => Formal::NonArray,
            "anyarray" | "anycompatiblearray" => Formal::Array,
            _ => Formal::Type(SqlType::postgres_named(word).unwrap_or_else(|| panic!("unknown type {word}"))),
        }
    }

    /// Returns the type to which an argument is converted. `element` is the type of `anyelement`.
    pub(super) fn actual(self, argument: SqlType, element: SqlType) -> SqlType {
        match self {
            Formal::Type(sql_type) => sql_type,
            Formal::Any if argument == SqlType::Unknown => SqlType::Text,
            Formal::Any => argument,
            Formal::Element | Formal::NonArray => element,
            Formal::Array if argument == SqlType::Vector => argument,
            Formal::Array => element.array(),
        }
    }
}

impl Overload {
    /// Returns the parameters for a call with `count` arguments.
    pub(super) fn formals(&self, count: usize) -> Vec<Formal> {
        let repeated = self.parameters.last().into_iter().cycle();
        self.parameters.iter().chain(repeated).copied().take(count).collect()
    }

    /// Calls a scalar function.
    #[inline]
    pub(super) fn call(&self, arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
        let value = match self.code {
            Code::Plain(code) => code(arguments),
            Code::Metered(code) => code(arguments, call.budget),
            Code::Bound(code) => code(arguments, call),
            Code::Set(_) => Err(SqlError::unsupported("a set-returning function in this position")),
        };

        match value {
            Ok(Datum::Integer(number)) => checked_integer(Some(number), call.result),
            other => other,
        }
    }

    /// Binds the overload to a call. Returns `None` if it is unsupported.
    pub(super) fn bind(
        &'static self,
        actuals: &[SqlType],
        element: SqlType,
        zone: &TimeZone,
    ) -> Option<Resolved> {
        let formals = self.formals(actuals.len()).into_iter().zip(actuals);
        let types: Vec<SqlType> = formals.map(|(formal, actual)| formal.actual(*actual, element)).collect();
        let result = self.results.first()?.1.actual(element, element);

        let parameters = types.clone();
        let zone = zone.clone();
        let Code::Set(code) = self.code else {
            let function = Function::typed(self.name, &parameters, result, move |arguments, budget| {
                self.call(arguments, &mut Call { budget, types: &types, result, zone: &zone })
            });
            return Some(Resolved::Scalar(Function {
                takes_nulls: self.takes_nulls,
                is_constant_time: super::array::CONSTANT_TIME.contains(&self.name),
                ..function
            }));
        };

        let column = |&(name, formal): &(&str, Formal)| Column::new(name, formal.actual(element, element));
        Some(Resolved::Set(TableFunction {
            takes_nulls: self.takes_nulls,
            name: self.name.to_string(),
            parameters,
            columns: self.results.iter().map(column).collect(),
            code: Arc::new(move |arguments, budget| {
                code(arguments, &mut Call { budget, types: &types, result, zone: &zone })
            }),
        }))
    }
}
