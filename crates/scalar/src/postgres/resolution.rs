//! Overload resolution and common types, as specified in the chapter "Type Conversion" of the PostgreSQL
//! manual.

use super::{
    Coercion, Resolved, TimeZone, can_cast,
    overload::{Formal, overloads},
};
use crate::{
    SqlError,
    SqlType::{self, *},
    error::Result,
};

/// The maximum number of arguments of a function.
pub(crate) const ARGUMENTS_MAX: usize = 100;

/// Returns the preferred type of a type's category, which also identifies the category. `Unknown` stands for
/// the categories without one.
fn category(formal: Formal) -> SqlType {
    match formal {
        Formal::Type(number) if number.is_number() => Float,
        Formal::Type(Date | Time | LocalTimestamp | Timestamp) => Timestamp,
        Formal::Type(Varchar | Name | Text) => Text,
        Formal::Type(preferred @ (Boolean | Interval)) => preferred,
        _ => Unknown,
    }
}

fn is_implicit(from: SqlType, to: SqlType) -> bool {
    can_cast(from, to, Coercion::Implicit)
}

fn is_operator(name: &str) -> bool {
    !name.ends_with(char::is_alphanumeric)
}

/// Returns the result type of CASE, UNION and similar constructs, which is `Unknown` if all inputs are.
///
/// # Errors
///
/// Fails if the types cannot be converted to one of them implicitly.
pub fn common_type(types: impl IntoIterator<Item = SqlType>) -> Result<SqlType> {
    types.into_iter().try_fold(Unknown, |common, next| {
        let next = if next == TinyInt { SmallInt } else { next };
        let is_related = category(Formal::Type(common)) == category(Formal::Type(next));
        match (common, next) {
            (known, Unknown) | (Unknown, known) => Ok(known),
            _ if is_related && is_implicit(next, common) => Ok(common),
            _ if is_related && is_implicit(common, next) => Ok(next),
            _ => {
                let left = common.postgres_name();
                let right = next.postgres_name();
                Err(SqlError::coded(
                    "42804",
                    format!("types {left} and {right} cannot be matched; add a cast"),
                ))
            }
        }
    })
}

/// Returns the type in which two values are compared.
///
/// # Errors
///
/// Fails if PostgreSQL has no comparison operators for the types.
pub fn comparison_type(left: SqlType, right: SqlType) -> Result<SqlType> {
    let common = match (left.min(right), left.max(right)) {
        (Unknown | Name, Name) => Some(Name),
        (Unknown | Varchar | Name, Unknown | Varchar | Name | Text) => Some(Text),
        (TinyInt | SmallInt | Integer | BigInt | Decimal, Real) => Some(Float),
        (Time, Interval) => Some(Interval),
        (_, Json | Array(Json)) => None,
        _ => common_type([left, right]).ok(),
    };

    common.ok_or_else(|| {
        let left = left.postgres_name();
        let right = right.postgres_name();
        SqlError::coded("42883", format!("cannot compare {left} with {right}; add a cast"))
    })
}

/// Finds the function or operator for arguments of these types. Returns `None` if none accepts them.
///
/// # Errors
///
/// Fails if the call is ambiguous or the overload is unsupported.
pub fn resolve(name: &str, actuals: &[SqlType], zone: &TimeZone) -> Result<Option<Resolved>> {
    let all: Vec<_> =
        overloads(name).iter().filter(|overload| overload.arity.contains(&actuals.len())).collect();
    if actuals.len() > ARGUMENTS_MAX && !all.is_empty() {
        let message = format!("cannot pass more than {ARGUMENTS_MAX} arguments to a function");
        return Err(SqlError::coded("54023", message));
    }

    let candidates: Vec<_> = all.iter().map(|overload| overload.formals(actuals.len())).collect();
    let Some(best) = best_match(name, &candidates, actuals)? else { return Ok(None) };
    let element = element_type(&candidates[best], actuals).filter(|element| *element != Unknown);
    let resolved = all[best].bind(actuals, element.unwrap_or(Text), zone);
    resolved.map(Some).ok_or_else(|| SqlError::unsupported(describe(name, actuals)))
}

/// Returns the error for a call that no overload accepts, or `None` if the name itself is unknown.
pub fn mismatch(name: &str, actuals: &[SqlType]) -> Option<SqlError> {
    if !is_operator(name) && overloads(name).is_empty() {
        return None;
    }

    let call = describe(name, actuals);
    Some(SqlError::coded("42883", format!("{call} does not exist; check the arguments or add a cast")))
}

fn describe(name: &str, actuals: &[SqlType]) -> String {
    let types: Vec<String> =
        actuals.iter().take(ARGUMENTS_MAX).map(|actual| actual.postgres_name()).collect();
    match &types[..] {
        [left, right] if is_operator(name) => format!("operator {left} {name} {right}"),
        [right] if is_operator(name) => format!("operator {name} {right}"),
        _ => format!("function {}({})", name.trim_start_matches('_'), types.join(", ")),
    }
}

/// Returns the type of `anyelement` in a call, or `None` if the parameters do not accept the arguments.
fn element_type(formals: &[Formal], actuals: &[SqlType]) -> Option<SqlType> {
    let mut element = Unknown;
    for (formal, &actual) in formals.iter().zip(actuals).filter(|(_, actual)| **actual != Unknown) {
        let next = match *formal {
            Formal::Type(wanted) if is_implicit(actual, wanted) => continue,
            Formal::Any => continue,
            Formal::Array => actual.element()?,
            Formal::Element if !formals.contains(&Formal::Array) => actual,
            Formal::Element | Formal::NonArray if actual.element().is_none() => actual,
            _ => return None,
        };
        element = common_type([element, next]).ok()?;
    }

    (formals.len() == actuals.len()).then_some(element)
}

fn best_match(name: &str, candidates: &[Vec<Formal>], actuals: &[SqlType]) -> Result<Option<usize>> {
    let actuals: Vec<SqlType> = actuals.iter().map(|actual| actual.postgres_base()).collect();
    let known = || actuals.iter().copied().filter(|actual| *actual != Unknown);

    // If all typed arguments agree, the untyped ones probably have the same type.
    let uniform = known().next().filter(|first| known().all(|other| other == *first));
    let assumed = uniform.map_or(actuals.clone(), |uniform| vec![uniform; actuals.len()]);
    let exact = if is_operator(name) { &assumed } else { &actuals };
    let is_exact =
        |formals: &Vec<Formal>| formals.iter().copied().eq(exact.iter().copied().map(Formal::Type));
    if let Some(found) = candidates.iter().position(is_exact) {
        return Ok(Some(found));
    }

    let mut remaining: Vec<Candidate<'_>> = candidates.iter().map(Vec::as_slice).enumerate().collect();
    remaining.retain(|(_, formals)| element_type(formals, &actuals).is_some());
    for counts_preferred in [false, true] {
        let matches = |&(formal, actual): &(&Formal, &SqlType)| {
            let actual = Formal::Type(*actual);
            *formal == actual || counts_preferred && *formal == Formal::Type(category(actual))
        };
        keep_best(&mut remaining, |formals| formals.iter().zip(&actuals).filter(matches).count());
    }

    narrow_by_category(&mut remaining, &actuals);
    keep_best(&mut remaining, |formals| element_type(formals, &assumed).is_some());
    if remaining.len() > 1 {
        let message = format!("{} is not unique; add a cast", describe(name, &actuals));
        return Err(SqlError::coded("42725", message));
    }

    Ok(remaining.first().map(|(index, _)| *index))
}

type Candidate<'a> = (usize, &'a [Formal]);

fn keep_best<S: Ord>(candidates: &mut Vec<Candidate<'_>>, score: impl Fn(&[Formal]) -> S) {
    let best = candidates.iter().map(|(_, formals)| score(formals)).max();
    candidates.retain(|(_, formals)| Some(score(formals)) == best);
}

/// Guesses a category for each untyped argument, and keeps the candidates that agree with all guesses.
fn narrow_by_category(candidates: &mut Vec<Candidate<'_>>, actuals: &[SqlType]) {
    let mut guesses = Vec::new();
    for index in (0..actuals.len()).filter(|index| actuals[*index] == Unknown) {
        let formals = || candidates.iter().map(|(_, formals)| formals[index]);
        let guess = match formals().map(category).next() {
            _ if formals().any(|formal| category(formal) == Text) => Text,
            Some(first) if formals().all(|formal| category(formal) == first) => first,
            _ => return,
        };
        guesses.push((index, guess, formals().any(|formal| formal == Formal::Type(guess))));
    }

    keep_best(candidates, |formals| {
        guesses.iter().all(|&(index, guess, has_preferred)| {
            if has_preferred {
                formals[index] == Formal::Type(guess)
            } else {
                category(formals[index]) == guess
            }
        })
    });
}
