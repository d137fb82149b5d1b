//! PostgreSQL's signatures of the aggregate functions.

use super::{Typed, resolve_unknown};
use crate::{
    SqlError, SqlType,
    error::Result,
    plan::AggregateKind,
    postgres::{Coercion, can_cast},
};

/// Returns the parameter types and the result type, or `None` for an aggregate that is not covered here.
///
/// Integers are never cast to `numeric`, so that a scan can aggregate them early.
pub(super) fn signature(
    name: &str,
    kind: AggregateKind,
    arguments: &[Typed],
) -> Result<Option<(Vec<SqlType>, SqlType)>> {
    use AggregateKind::*;
    use SqlType::{BigInt, Boolean, Decimal, Float, Integer, Interval, Json, Real, SmallInt, Time, Unknown};

    let type_at = |position: usize| match arguments.get(position).map_or(Unknown, |value| value.sql_type) {
        SqlType::TinyInt => SmallInt,
        other => other,
    };
    let first = type_at(0);
    let second = type_at(1);

    let is_number = |sql_type: SqlType| sql_type.is_number() || sql_type == Unknown;
    let same = |sql_type| Some((vec![sql_type], sql_type));
    let percentile = |value: SqlType| match second.element() {
        None => is_number(second).then(|| (vec![value, Float], value)),
        Some(fraction) => (is_number(fraction) && value.element().is_none())
            .then(|| (vec![value, Float.array()], value.array())),
    };

    let signature = match (kind, first) {
        (Min | Max, _) if !matches!(name, "min" | "max") => {
            if matches!(first, Boolean | Unknown) {
                same(Boolean)
            } else {
                None
            }
        }
        (Min | Max | Mode | Percentile { .. }, Json) => None,
        (Min | Max, _) if first.is_string() => same(SqlType::Text),
        (Min | Max | Mode, _) => same(resolve_unknown(first)),
        (Sum, SmallInt | Integer) => Some((vec![first], BigInt)),
        (Sum, Real) => same(Real),
        (Sum | Average, Interval | Time) => same(Interval),
        (Sum | Average | Variance { .. }, SmallInt | Integer | BigInt | Decimal) => {
            Some((vec![first], Decimal))
        }
        (Sum | Average | Variance { .. }, Real | Float) | (Variance { .. }, Unknown) => same(Float),
        (BitAnd | BitOr | BitXor, SmallInt | Integer | BigInt) => same(first),
        (Regression(_), _) if is_number(first) && is_number(second) => {
            Some((vec![Float, Float], if name == "regr_count" { BigInt } else { Float }))
        }
        (Percentile { interpolates: false }, _) => percentile(resolve_unknown(first)),
        (Percentile { .. }, Interval | Time) => percentile(Interval),
        (Percentile { .. }, _) if is_number(first) => percentile(Float),
        (Percentile { .. }, _) => None,
        (Sum | Average | Variance { .. } | BitAnd | BitOr | BitXor | Regression(_), _) => None,
        (AggregateKind::Json(json), _) => Some((vec![first, second], json.result())),
        (Array, SqlType::Array(_)) => return Err(SqlError::unsupported("an array of arrays")),
        (Text, _) => {
            let accepts =
                |to: &SqlType| [first, second].iter().all(|from| can_cast(*from, *to, Coercion::Implicit));
            [SqlType::Text, SqlType::Binary].into_iter().find(accepts).map(|to| (vec![to, to], to))
        }
        _ => return Ok(None),
    };

    signature.map(Some).ok_or_else(|| {
        let types: Vec<_> = arguments.iter().map(|argument| argument.sql_type.postgres_name()).collect();
        SqlError::coded("42883", format!("function {name}({}) does not exist; add a cast", types.join(", ")))
    })
}
