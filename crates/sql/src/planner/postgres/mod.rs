//! Expression planning under PostgreSQL conventions. Operators and keyword syntax are lowered to calls, which
//! are resolved among the overloads in [`crate::postgres`]. Constructs that mean the same under both
//! conventions are left to the parent module.

mod call;
mod coerce;
mod column_name;
mod composite;
mod datetime;
mod operator;
mod parameter;

pub(super) use column_name::column_name;
pub(super) use composite::WholeRow;

use super::{Planner, Typed};
use crate::{Datum, SqlError, SqlType, error::Result, expression::Expr};
use sqlparser::ast::{self, BinaryOperator as Op, Expr as E, UnaryOperator, Value};

impl<'a> Planner<'a> {
    /// Plans an expression, or returns `None` if it needs no rule that is specific to PostgreSQL.
    pub(super) fn postgres_expr(&mut self, expr: &'a E) -> Result<Option<Typed>> {
        if let Some(number) = signed_number(expr) {
            self.spend(number.len())?;
            let datum = number.parse().map(Datum::Integer).or_else(|_| number.parse().map(Datum::Decimal))?;
            self.state.budget.hold(datum.bytes())?;
            return Ok(Some(self.constant(datum)));
        }

        Ok(Some(match expr {
            E::Value(value) if matches!(value.value, Value::HexStringLiteral(_)) => {
                let message = "bit strings are not supported; write a bytea value as '\\x1f'";
                return Err(SqlError::coded("0A000", message));
            }
            E::Value(value) if matches!(value.value, Value::NationalStringLiteral(_)) => {
                return Err(SqlError::coded("0A000", "national strings are not supported; omit the N"));
            }
            E::BinaryOp { op: Op::And | Op::Or, .. } => return Ok(None),
            E::BinaryOp { op: Op::StringConcat, .. } => self.concatenation(expr)?,
            E::BinaryOp { left, op, right } => self.postgres_binary(left, op, right)?,
            E::UnaryOp { op: UnaryOperator::Minus, expr } => self.call_with("-", [&**expr])?,
            E::UnaryOp { op: UnaryOperator::Plus, expr } => self.call_with("+", [&**expr])?,
            E::Prefixed { prefix, value } => self.call_with(&prefix.value, [&**value])?,
            E::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
                expr,
                data_type,
                format: None,
            } => self.postgres_cast(expr, &data_type.to_string())?,
            E::TypedString(text) => {
                let operand = self.literal(&text.value.value)?;
                self.cast_to_name(operand, &text.data_type.to_string())?
            }
            E::Interval(interval) => self.interval_literal(interval)?,
            E::Array(array) if array.elem.is_empty() => {
                let message =
                    "cannot determine the type of an empty array; add a cast, as in ARRAY[]::integer[]";
                return Err(SqlError::coded("42P18", message));
            }
            E::CompoundFieldAccess { root, access_chain } => return self.subscripts(root, access_chain),
            _ => match self.postgres_predicate(expr)? {
                Some(predicate) => Typed::boolean(predicate),
                None => return self.postgres_keyword_call(expr),
            },
        }))
    }

    /// Resolves a name as PostgreSQL does, which reads `A` as `a` and distinguishes it from `"A"`. Returns
    /// `None` unless there is exactly one match.
    pub(super) fn exact_name(
        &mut self,
        table: Option<&ast::Ident>,
        name: &ast::Ident,
    ) -> Result<Option<Typed>> {
        let table = table.map(|table| self.name_of(table)).transpose()?;
        let name = self.name_of(name)?;
        for scope in self.scopes.iter().rev() {
            let mut found = scope.fields.iter().filter(|field| {
                field.name == name && table.as_ref().map_or(!field.is_replaced, |table| field.table == *table)
            });
            if let Some(field) = found.next() {
                return Ok(found.next().is_none().then(|| field.typed()));
            }
        }

        if table.is_some() {
            return Ok(None);
        }

        let mut aliases = self.scopes.last().into_iter().flat_map(|scope| &scope.aliases);
        let found = aliases.find(|(alias, _)| *alias == name).cloned();
        found.map(|(_, typed)| self.copy(&typed)).transpose()
    }

    /// Returns a constant with the type that its literal has under the current conventions.
    pub(super) fn constant(&self, datum: impl Into<Datum>) -> Typed {
        match datum.into() {
            Datum::Integer(number) if self.is_postgresql() && i32::try_from(number).is_ok() => {
                Typed::new(Expr::Literal(number.into()), SqlType::Integer)
            }
            other => Typed::literal(other),
        }
    }
}

/// Returns the text of a numeric literal including its sign, which makes `-2147483648` an `integer`.
fn signed_number(mut expr: &E) -> Option<String> {
    let mut is_negative = false;
    loop {
        expr = match expr {
            E::Nested(inner) => &**inner,
            E::UnaryOp { op: UnaryOperator::Minus, expr: inner } => {
                is_negative = !is_negative;
                &**inner
            }
            E::Value(ast::ValueWithSpan { value: Value::Number(digits, _), .. }) => {
                return Some(if is_negative { format!("-{digits}") } else { digits.clone() });
            }
            _ => return None,
        };
    }
}
