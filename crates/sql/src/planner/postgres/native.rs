//! The exceptions that [`crate::PlanContext::has_native_types`] makes to PostgreSQL conventions.
//!
//! PostgreSQL's sum of `bigint` values is a `numeric`, so dividing it keeps the fraction. The native sum is a
//! BIGINT. To get the same quotient, the planner tracks such sums and converts them where they are divided.

use crate::{
    Datum, SqlType,
    error::Result,
    expression::{Expr, Slot, SubqueryUse},
    functions::{Pattern, time::has_fraction},
    plan::{Aggregate, AggregateKind},
    planner::{Planner, Typed, call::unit_of},
    postgres::{self, Coercion, Resolved},
};
use sqlparser::ast::{self, Expr as E, Value};

impl Planner<'_> {
    /// Returns whether an expression is planned as under VoltDB conventions.
    pub(super) fn is_native_syntax(&self, expr: &E) -> bool {
        self.context.has_native_types
            && match expr {
                E::Value(value) => !matches!(value.value, Value::Number(..)),
                E::Interval(interval) => interval.leading_field.is_some() && interval.last_field.is_none(),
                E::Array(_) => true,
                E::Cast { data_type, .. } | E::TypedString(ast::TypedString { data_type, .. }) => matches!(
                    postgres::parse_type(&data_type.to_string()),
                    Err(_) | Ok((SqlType::LocalTimestamp | SqlType::Real, None))
                ),
                _ => false,
            }
    }

    /// Returns whether a conversion uses VoltDB's cast, which reads hexadecimal strings and microseconds.
    pub(super) fn is_native_cast(&self, expr: &Expr, from: SqlType, to: SqlType) -> bool {
        use SqlType::{Binary, Boolean, Timestamp, Unknown};
        let (from, element) = (from.element().unwrap_or(from), to.element().unwrap_or(to));
        self.context.has_native_types
            && match (from, element, expr) {
                _ if from == element || element == Unknown => false,
                (_, Binary, Expr::Literal(Datum::Text(text))) if text.starts_with("\\x") => false,
                (_, Binary, _) => true,
                (Binary | Timestamp, ..) if element.is_string() => true,
                (Unknown, _, Expr::Literal(datum)) => {
                    (element == Timestamp || element.is_number())
                        && postgres::cast(
                            datum.clone(),
                            SqlType::of(datum),
                            to,
                            Coercion::Explicit,
                            &postgres::UTC,
                        )
                        .is_err()
                }
                _ => [(from, element), (element, from)]
                    .iter()
                    .any(|(one, other)| one.is_number() && (other.is_datetime() || *other == Boolean)),
            }
    }

    /// Returns VoltDB's common type where it can differ from PostgreSQL's.
    pub(in crate::planner) fn native_common_type(&self, types: &[SqlType]) -> Option<SqlType> {
        let common = types.iter().try_fold(SqlType::Unknown, |common, next| common.common(next.voltdb()))?;
        let is_timestamp = common == SqlType::Timestamp && types.iter().any(|it| it.is_integer());
        (self.context.has_native_types && (is_timestamp || common.is_integer() || common == SqlType::Uuid))
            .then_some(common)
    }

    /// Plans a call so that it has the result type of VoltDB's function, if there is one.
    pub(in crate::planner) fn native_apply(
        &mut self,
        name: &str,
        mut arguments: Vec<Typed>,
    ) -> Result<Typed> {
        use SqlType::{BigInt, Decimal, Float, Integer};
        if matches!(name, "extract" | "date_part")
            && let [unit, source] = &arguments[..]
            && let Ok(unit) = unit_of(unit)
        {
            if !matches!(source.sql_type, SqlType::Interval | SqlType::Time) {
                return self.extract(arguments);
            }
            let (part, to) = (
                self.postgres_apply("extract", arguments)?,
                if has_fraction(unit) { Decimal } else { BigInt },
            );
            return Ok(Typed::new(self.convert(part, to)?, to));
        }
        for argument in arguments.iter_mut().filter(|argument| argument.sql_type.is_integer()) {
            argument.sql_type = BigInt;
            if name == "/" && self.is_sum(&argument.expr) {
                *argument = Typed::new(self.convert(argument.clone(), Decimal)?, Decimal);
            }
        }
        let native_name = if name == "^" { "power" } else { name };
        let has_native = !self.candidates(native_name).is_empty();
        let native = has_native.then(|| self.overload(native_name, &arguments).ok()).flatten();
        let native_type = native.as_ref().and_then(|function| match function.result {
            Pattern::Type(sql_type) => Some(sql_type),
            Pattern::Same => arguments.first().map(|first| first.sql_type),
            _ => None,
        });
        // Many of PostgreSQL's functions take only an `integer`. The first argument is narrowed last.
        let resolved = [arguments.len(), 1, 0].into_iter().find_map(|unchanged| {
            let mut types = Vec::from_iter(arguments.iter().map(|it| it.sql_type));
            types.iter_mut().skip(unchanged).filter(|it| **it == BigInt).for_each(|it| *it = Integer);
            match postgres::resolve(name, &types, self.context.time_zone) {
                Ok(Some(Resolved::Scalar(function))) => Some(function),
                _ => None,
            }
        });
        // ROUND and similar functions must not convert an integer.
        let resolved = resolved.filter(|function| {
            !(native_type.is_some_and(SqlType::is_integer)
                && matches!(function.result, Pattern::Type(Decimal | Float)))
        });
        let Some(function) = resolved.or(native.map(super::call::with_voltdb_integers)) else {
            return self.postgres_apply(name, arguments);
        };
        let typed = self.invoke_operator(name, function, arguments)?;
        let to = match (typed.sql_type, native_type) {
            (own, Some(native)) if own.is_number() && native.is_number() => native,
            (SqlType::LocalTimestamp, _) => SqlType::Timestamp,
            _ => return Ok(typed),
        };
        Ok(Typed::new(self.convert(typed, to)?, to))
    }

    /// Returns whether an expression is computed from a sum of BIGINT values.
    pub(in crate::planner) fn is_sum(&self, expr: &Expr) -> bool {
        !self.state.sums.is_empty() && is_computed_from(expr, &|slot| self.state.sums.contains(&slot))
    }

    /// Allocates a slot for the value of an expression.
    pub(in crate::planner) fn slot_for(&mut self, expr: &Expr) -> Slot {
        let slot = self.slot();
        if self.is_sum(expr) {
            self.state.sums.insert(slot);
        }
        slot
    }

    /// Allocates a slot for the result of an aggregate.
    pub(in crate::planner) fn aggregate_slot(&mut self, aggregate: &Aggregate) -> Slot {
        match (aggregate.kind, &aggregate.arguments[..]) {
            (AggregateKind::Min | AggregateKind::Max, [value]) => self.slot_for(value),
            (AggregateKind::Sum, [value]) if self.context.has_native_types => {
                let (slot, fields) = (self.slot(), &self.scope().fields);
                let is_wide =
                    |read| !fields.iter().any(|it| it.slot == read && it.sql_type < SqlType::BigInt);
                if is_computed_from(value, &is_wide) {
                    self.state.sums.insert(slot);
                }
                slot
            }
            _ => self.slot(),
        }
    }
}

/// Returns whether a matching slot is among the operands that determine an integer expression's type.
fn is_computed_from(expr: &Expr, is_match: &dyn Fn(Slot) -> bool) -> bool {
    let check = |operand: &Expr| is_computed_from(operand, is_match);
    match expr {
        Expr::Slot(slot) => is_match(*slot),
        Expr::Subquery(SubqueryUse::Value, subquery) => subquery.column.is_some_and(is_match),
        Expr::Case(parts) => parts.chunks(2).filter_map(<[Expr]>::last).any(check),
        Expr::Integer(..) | Expr::Coalesce(_) => expr.operands().iter().any(check),
        Expr::Call(function, operands) => {
            (function.result == Pattern::Same
                || ["-", "+", "abs", "greatest", "least"].contains(&&*function.name))
                && operands.iter().any(check)
        }
        _ => false,
    }
}
