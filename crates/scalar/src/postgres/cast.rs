//! PostgreSQL's casts, the contexts in which they apply, and type modifiers.

use super::{
    ASSIGNMENT, Call, EXPLICIT, IMPLICIT, TimeZone, datetime, input, output,
    overload::{Formal, Overload, overloads},
};
use crate::{
    Datum, Function, SqlError,
    SqlType::{self, *},
    budget::{Budget, STEPS_PER_ROW, check_array},
    error::Result,
    functions::check_length,
};
use std::{collections::BTreeMap, sync::LazyLock};
use tollgate_schema::{
    refinement::{DeclaredType, Refinement},
    types::Type,
};

/// The context of a cast. Each context also allows the casts of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coercion {
    /// An operand or argument.
    Implicit,
    /// A value that is stored in a column or variable.
    Assignment,
    /// `CAST` or `::`.
    Explicit,
}

/// The way to convert a value, or each element of an array.
#[derive(Clone, Copy)]
enum Method {
    /// Both types have the same representation.
    Relabel,
    Function(&'static Overload),
    /// The output of one type is the input of the other.
    InOut,
}

static CASTS: LazyLock<BTreeMap<[SqlType; 2], (Coercion, Method)>> = LazyLock::new(|| {
    let mut casts = BTreeMap::new();
    let contexts = [Coercion::Implicit, Coercion::Assignment, Coercion::Explicit];
    for (name, context) in [IMPLICIT, ASSIGNMENT, EXPLICIT].into_iter().zip(contexts) {
        for cast in overloads(name) {
            if let ([Formal::Type(from)], [(_, Formal::Type(to))]) = (&cast.parameters[..], &cast.results[..])
            {
                casts.insert([*from, *to], (context, Method::Function(cast)));
            }
        }
    }

    casts
});

/// Returns the element types if both types are arrays, and otherwise the types themselves.
fn element_types(from: SqlType, to: SqlType) -> (SqlType, SqlType) {
    from.element().zip(to.element()).unwrap_or((from, to))
}

fn find(from: SqlType, to: SqlType, context: Coercion) -> Option<Method> {
    let (from, to) = element_types(from, to);
    let (needed, method) = match (from.postgres_base(), to) {
        (base, _) if from == to || base == to => (Coercion::Implicit, Method::Relabel),
        (SmallInt, Integer)
        | (SmallInt | Integer, BigInt)
        | (Oid, Reference(_))
        | (Real, Float)
        | (Date, LocalTimestamp)
        | (Unknown | Varchar | Name, Text)
        | (Unknown | Text, Varchar)
        | (_, Unknown) => (Coercion::Implicit, Method::Relabel),
        (Unknown, _) | (Varchar | Text, Name) => (Coercion::Implicit, Method::InOut),
        (base, _) if let Some(cast) = CASTS.get(&[base, to.postgres_base()]) => *cast,
        (_, Varchar | Name | Text) | (Json, Jsonb) | (Jsonb, Json) => (Coercion::Assignment, Method::InOut),
        (Varchar | Name | Text, _) => (Coercion::Explicit, Method::InOut),
        _ => return None,
    };

    (needed <= context).then_some(method)
}

/// Returns whether `context` allows a cast between the types.
pub fn can_cast(from: SqlType, to: SqlType, context: Coercion) -> bool {
    find(from, to, context).is_some()
}

fn method(from: SqlType, to: SqlType, context: Coercion, zone: &TimeZone) -> Result<Method> {
    let method = find(from, to, context).ok_or_else(|| {
        let found = from.postgres_name();
        let wanted = to.postgres_name();
        match context {
            Coercion::Explicit => SqlError::coded("42846", format!("cannot cast type {found} to {wanted}")),
            _ => SqlError::coded("42804", format!("expected type {wanted}, found {found}; add a cast")),
        }
    })?;

    // Without a function around it, a column can still be looked up in an index.
    let is_same_time =
        from.is_datetime() && matches!(to, LocalTimestamp | Timestamp) && datetime::is_utc(zone);
    Ok(if is_same_time { Method::Relabel } else { method })
}

/// Returns the function that performs a cast, or `None` if values need no conversion.
///
/// # Errors
///
/// Fails if `context` does not allow the cast.
pub fn cast_function(
    from: SqlType,
    to: SqlType,
    context: Coercion,
    zone: &TimeZone,
) -> Result<Option<Function>> {
    let method = method(from, to, context, zone)?;
    if matches!(method, Method::Relabel) {
        return Ok(None);
    }

    let zone = zone.clone();
    let function =
        Function::typed(&format!("::{}", to.catalog_name()), &[from], to, move |arguments, budget| {
            method.run(&arguments[0], (from, to), &zone, budget)
        });
    Ok(Some(Function { is_check: from.is_integer() && to.is_integer(), ..function }))
}

/// Casts one value. The caller charges its budget for the size of the value.
///
/// # Errors
///
/// Fails if `context` does not allow the cast, or if the value is malformed or out of range.
pub fn cast(datum: Datum, from: SqlType, to: SqlType, context: Coercion, zone: &TimeZone) -> Result<Datum> {
    match method(from, to, context, zone)? {
        Method::Relabel => Ok(datum),
        method => method.run(&datum, (from, to), zone, &mut Budget::new(usize::MAX, &mut |_| Ok(()))),
    }
}

impl Method {
    fn run(
        self,
        datum: &Datum,
        (from, to): (SqlType, SqlType),
        zone: &TimeZone,
        budget: &mut Budget<'_>,
    ) -> Result<Datum> {
        match (self, datum) {
            (Method::Relabel, _) | (_, Datum::Null) => Ok(datum.clone()),
            (_, Datum::Array(elements)) if to.element().is_some() => map_elements(elements, |element| {
                budget.spend(element.bytes())?;
                self.run(element, element_types(from, to), zone, budget)
            }),
            (Method::Function(cast), _) => {
                let mut call = Call { budget, types: &[from.postgres_base()], result: to, zone };
                cast.call(std::slice::from_ref(datum), &mut call)
            }
            (Method::InOut, _) => {
                // Measure an array first, because its text can be much larger than the array.
                let mut length = 0;
                for element in datum.elements() {
                    length += 1 + output(element, from.element().unwrap_or_default(), zone).len();
                    check_length(length)?;
                    budget.spend(STEPS_PER_ROW)?;
                }

                let text = output(datum, from, zone);
                check_length(text.len())?;
                budget.spend(text.len())?;
                input(&text, to, zone)
            }
        }
    }
}

fn map_elements(elements: &[Datum], mut convert: impl FnMut(&Datum) -> Result<Datum>) -> Result<Datum> {
    let mut bytes = 0;
    let converted = elements.iter().map(|element| {
        let element = convert(element)?;
        bytes += element.bytes();
        check_array(bytes)?;
        Ok(element)
    });
    converted.collect::<Result<_>>().map(Datum::Array)
}

/// A restriction that is written in parentheses after a type name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Modifier {
    /// The maximum number of characters.
    Length(u32),
    /// The precision and scale of a `numeric`.
    Numeric(i32, i32),
    /// The number of fractional digits in seconds.
    Precision(i32),
}

impl Modifier {
    /// Returns the modifier of a table column's type.
    pub fn of_column(declared: DeclaredType) -> Option<Modifier> {
        match (declared.refinement, declared.storage) {
            (Some(Refinement::Numeric { precision, scale }), _) => {
                Some(Modifier::Numeric(precision.into(), scale.into()))
            }
            (Some(other), _) => other.time_precision().map(|digits| Modifier::Precision(digits.into())),
            (None, Type::Varchar { max, in_bytes: false }) => Some(Modifier::Length(max)),
            (None, _) => None,
        }
    }

    /// Rounds or truncates a value of `sql_type`.
    ///
    /// # Errors
    ///
    /// Fails if a number is too large, or if a string is too long and the cast is not explicit.
    pub fn apply(self, datum: &Datum, sql_type: SqlType, context: Coercion) -> Result<Datum> {
        match (self, datum) {
            (_, Datum::Null) => Ok(Datum::Null),
            (_, Datum::Array(elements)) => map_elements(elements, |element| {
                self.apply(element, sql_type.element().unwrap_or_default(), context)
            }),
            (Modifier::Numeric(digits, scale), _) => {
                datum.numeric().fit(digits.into(), scale.into()).map(Datum::Decimal)
            }
            (Modifier::Precision(digits), _) => datetime::apply_modifier(datum, sql_type, digits),
            (Modifier::Length(length), Datum::Text(text)) if text.len() <= length as usize => {
                Ok(datum.clone())
            }
            (Modifier::Length(length), _) => {
                let text = datum.as_str();
                let Some((end, _)) = text.char_indices().nth(length as usize) else {
                    return Ok(datum.clone());
                };

                if context != Coercion::Explicit && text[end..].bytes().any(|byte| byte != b' ') {
                    let message = format!("value too long for type character varying({length})");
                    return Err(SqlError::coded("22001", message));
                }

                Ok(Datum::text(&text[..end]))
            }
        }
    }
}
