//! Planning of PostgreSQL's operators and predicates.

use crate::{
    Datum, Function, SqlError, SqlType,
    error::Result,
    expression::{Expr, SubqueryUse},
    planner::{
        Planner, Typed,
        expression::{fold_constants, start_of},
        operator::{chain, comparison_of, symbol_of},
        too_large,
    },
    postgres::{self, Resolved},
};
use sqlparser::ast::{self, BinaryOperator as Op, Expr as E};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::catalog::CompareOp;

/// The maximum number of `||` operators in a chain, unless they concatenate strings.
const CONCATENATIONS_MAX: usize = 32;

impl<'a> Planner<'a> {
    pub(super) fn postgres_binary(&mut self, left: &'a E, op: &Op, right: &'a E) -> Result<Typed> {
        let symbol = symbol_of(op);
        let planned = if let Some(comparison) = comparison_of(&symbol) {
            if matches!(left, E::BinaryOp { op, .. } if comparison_of(&op.to_string()).is_some()) {
                return Err(SqlError::syntax("comparisons cannot be chained; use AND or parentheses"));
            }

            let left = self.exprs(row_of(left))?;
            let right = self.exprs(row_of(right))?;
            self.compare(comparison, left, right).map(Typed::boolean)
        } else if let "distinct" | "identical" = &*symbol {
            self.identical(row_of(left), row_of(right))
                .map(|all| Typed::boolean(all.negated_if(symbol == "distinct")))
        } else if *op == Op::Overlaps && row_of(left).len() == 2 && row_of(right).len() == 2 {
            self.call_with("overlaps", row_of(left).iter().chain(row_of(right)))
        } else {
            let (name, is_negated) = positive(&symbol);
            self.call_with(name, [left, right])
                .map(|typed| Typed { expr: typed.expr.negated_if(is_negated), ..typed })
        };

        planned.map_err(|error| error.at(start_of(right)))
    }

    /// Compares two values or rows.
    fn compare(&mut self, op: CompareOp, mut left: Vec<Typed>, mut right: Vec<Typed>) -> Result<Expr> {
        match (left.len(), right.len()) {
            (1, 1) => self.comparison(op, left.remove(0), right.remove(0)),
            _ => self.compare_rows(op, left, right),
        }
    }

    fn identical(&mut self, left: &'a [E], right: &'a [E]) -> Result<Expr> {
        if left.len() != right.len() {
            return Err(SqlError::syntax("cannot compare rows of different lengths"));
        }

        let pairs = self.exprs(left)?.into_iter().zip(self.exprs(right)?);
        let all = pairs.map(|(left, right)| self.comparison_operands(left, right).map(Expr::Identical));
        all.collect::<Result<_>>().map(|all| joined(all, Expr::And))
    }

    /// Plans a chain of `||`. Consecutive strings are joined by one call, which keeps long chains shallow.
    pub(super) fn concatenation(&mut self, expr: &'a E) -> Result<Typed> {
        let operands = chain(expr, &Op::StringConcat);
        let weight = operands.len().min(CONCATENATIONS_MAX) / 4;
        let mut operands = self.nested(weight, |planner| planner.exprs(operands))?.into_iter().peekable();
        let mut value = operands.next().expect("a chain has operands");

        for _ in 0..=CONCATENATIONS_MAX {
            let Some(next) = operands.next() else { return Ok(value) };
            let is_scalar = |typed: &Typed| !matches!(typed.sql_type, SqlType::Array(_));
            let is_text = value.sql_type.is_string() && is_scalar(&next);
            let mut parts = vec![value, next];
            let call = if is_text {
                parts.extend(std::iter::from_fn(|| operands.next_if(is_scalar)));
                // VoltDB's CONCAT is variadic and, like `||`, returns NULL if any argument is NULL.
                self.invoke(Function { name: "||".to_string(), ..self.overload("concat", &parts)? }, parts)
            } else {
                self.apply("||", parts)
            };
            value = fold_constants(call?, &self.state.budget)?;
        }

        Err(too_large(&format!("concatenates more than {CONCATENATIONS_MAX} values that are not strings")))
    }

    pub(super) fn postgres_predicate(&mut self, expr: &'a E) -> Result<Option<Expr>> {
        let is_null = |expr| Expr::IsNull(Box::new(expr));
        Ok(Some(match expr {
            E::IsUnknown(operand) => is_null(self.condition(operand)?),
            E::IsNotUnknown(operand) => is_null(self.condition(operand)?).negated_if(true),
            E::IsNull(row) | E::IsNotNull(row) => {
                let test = |typed: Typed| is_null(typed.expr).negated_if(matches!(expr, E::IsNotNull(_)));
                joined(self.exprs(row_of(row))?.into_iter().map(test).collect(), Expr::And)
            }
            E::Between { expr, negated, low, high } => match &**low {
                E::Prefixed { prefix, value: low } if prefix.value == "symmetric" => {
                    Expr::Or(vec![self.between(expr, low, high)?, self.between(expr, high, low)?])
                        .negated_if(*negated)
                }
                _ => return Ok(None),
            },
            E::In { expr, target: ast::InTarget::List(list), negated, global: false }
                if !matches!(**expr, E::Tuple(_)) =>
            {
                self.postgres_in_list(expr, list)?.negated_if(*negated)
            }
            E::AnyOp { left, compare_op: op, right, .. } | E::AllOp { left, compare_op: op, right }
                if comparison_of(&symbol_of(op)).is_none() =>
            {
                self.quantified_match(left, &symbol_of(op), matches!(expr, E::AnyOp { .. }), right)?
            }
            E::Like { negated, any: false, expr, pattern, escape_char } => {
                self.pattern_match("~~", [expr, pattern], escape_char.as_deref())?.negated_if(*negated)
            }
            E::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.pattern_match("~~*", [expr, pattern], escape_char.as_deref())?.negated_if(*negated)
            }
            E::SimilarTo { negated, expr, pattern, escape_char } => {
                self.pattern_match("_similar", [expr, pattern], escape_char.as_deref())?.negated_if(*negated)
            }
            _ => return Ok(None),
        }))
    }

    fn pattern_match(&mut self, name: &str, operands: [&'a E; 2], escape: Option<&'a E>) -> Result<Expr> {
        let mut arguments = self.exprs(operands)?;
        if let Some(escape) = escape {
            arguments.push(self.expr(escape)?);
        }
        Ok(self.apply(name, arguments)?.expr)
    }

    /// Plans `value IN (list)`. If several items read no column, they are first converted to the type that
    /// they have in common with `value`. Each item is then compared as if by `=`.
    fn postgres_in_list(&mut self, value: &'a E, list: &'a [E]) -> Result<Expr> {
        let value = self.expr(value)?;
        let items = self.exprs(list)?.into_iter().map(|item| self.adopt_type(item, value.sql_type));
        let items = items.collect::<Result<Vec<_>>>()?;
        let value =
            self.adopt_type(value, items.iter().map(|item| item.sql_type).max().unwrap_or_default())?;

        let parameters = self.state.parameters.len();
        let is_constant = |item: &Typed| item.expr.slots().last().is_none_or(|slot| *slot < parameters);
        let constants = || items.iter().filter(|item| is_constant(item));
        let common = postgres::common_type([&value].into_iter().chain(constants()).map(|item| item.sql_type));
        let common = if constants().count() > 1 { common.ok() } else { None };

        let mut groups = BTreeMap::<SqlType, Vec<Typed>>::new();
        for item in items {
            let item = match common {
                Some(common) if is_constant(&item) => Typed::new(self.convert(item, common)?, common),
                _ => item,
            };
            let compared = self.comparison_type(value.sql_type, item.sql_type)?;
            groups.entry(compared).or_default().push(Typed::new(self.convert(item, compared)?, compared));
        }

        let tests = groups.into_values().map(|mut all| {
            all.insert(0, self.copy(&value)?);
            self.membership(all)
        });
        tests.collect::<Result<_>>().map(|tests| joined(tests, Expr::Or))
    }

    /// Plans a pattern matching operator with ANY or ALL.
    fn quantified_match(
        &mut self,
        value: &'a E,
        symbol: &str,
        is_any: bool,
        patterns: &'a E,
    ) -> Result<Expr> {
        let patterns = match patterns {
            E::Subquery(query) => self.subquery_value(SubqueryUse::Array, query)?,
            _ => self.expr(patterns)?,
        };
        let value = self.expr(value)?;
        let (name, is_negated) = positive(symbol);
        let Some(Resolved::Scalar(matches)) =
            postgres::resolve(name, &[SqlType::Text; 2], self.context.time_zone)?
        else {
            return Err(SqlError::unsupported(format_args!("{symbol} with ANY or ALL")));
        };

        let name = format!("{symbol} {}", if is_any { "ANY" } else { "ALL" });
        let types = [SqlType::Text, SqlType::Text.array()];
        let function = Function::typed(&name, &types, SqlType::Boolean, move |args, budget| {
            let mut outcome = (!args[1].is_null()).then_some(!is_any);
            for pattern in args[1].elements() {
                budget.spend(args[0].steps())?;
                if args[0].is_null() || pattern.is_null() {
                    outcome = None;
                } else if (matches.code)(&[args[0].clone(), pattern.clone()], budget)?
                    == Datum::Boolean(is_any != is_negated)
                {
                    return Ok(is_any.into());
                }
            }

            Ok(outcome.into())
        });

        let operands = [value, patterns].into_iter().zip(types);
        let operands = operands.map(|(typed, to)| self.coerce(typed, to, postgres::Coercion::Implicit));
        Ok(Expr::Call(Arc::new(Function { takes_nulls: true, ..function }), operands.collect::<Result<_>>()?))
    }
}

/// Returns the values of a row constructor, or any other expression as a row of one value.
fn row_of(expr: &E) -> &[E] {
    match expr {
        E::Tuple(values) => values,
        E::Nested(inner) => row_of(inner),
        _ => std::slice::from_ref(expr),
    }
}

/// Splits an operator such as `!~` into its positive form and whether it is negated.
fn positive(symbol: &str) -> (&str, bool) {
    if symbol.starts_with("!~") { (&symbol[1..], true) } else { (symbol, false) }
}

fn joined(mut conditions: Vec<Expr>, join: fn(Vec<Expr>) -> Expr) -> Expr {
    if conditions.len() == 1 { conditions.remove(0) } else { join(conditions) }
}
