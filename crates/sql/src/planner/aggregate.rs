//! Planning of aggregate and window function calls. Each call is recorded in the current scope and replaced
//! by a slot. The enclosing SELECT adds the node that fills the slot.

use super::{Planner, Typed, aggregate_types, call::arguments, resolve_unknown, type_error};
use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::Expr,
    plan::{Aggregate, AggregateKind, SortKey},
    postgres::number::statistics::Statistic,
};
use sqlparser::ast;

pub(super) fn aggregate_kind(name: &str) -> Option<AggregateKind> {
    let variance = |is_sample, is_root| AggregateKind::Variance { is_sample, is_root };
    Some(match name {
        "count" | "approx_count_distinct" => AggregateKind::Count,
        "sum" => AggregateKind::Sum,
        "avg" => AggregateKind::Average,
        "min" | "bool_and" | "every" => AggregateKind::Min,
        "max" | "bool_or" => AggregateKind::Max,
        "variance" | "var_samp" => variance(true, false),
        "var_pop" => variance(false, false),
        "stddev" | "stddev_samp" => variance(true, true),
        "stddev_pop" => variance(false, true),
        "percentile_cont" | "median" => AggregateKind::Percentile { interpolates: true },
        "percentile_disc" => AggregateKind::Percentile { interpolates: false },
        "mode" => AggregateKind::Mode,
        "bit_and" => AggregateKind::BitAnd,
        "bit_or" => AggregateKind::BitOr,
        "bit_xor" => AggregateKind::BitXor,
        "corr" => AggregateKind::Regression(Statistic::Correlation),
        "covar_pop" => AggregateKind::Regression(Statistic::Covariance { is_sample: false }),
        "covar_samp" => AggregateKind::Regression(Statistic::Covariance { is_sample: true }),
        "regr_count" => AggregateKind::Regression(Statistic::Count),
        "regr_avgy" => AggregateKind::Regression(Statistic::Mean(0)),
        "regr_avgx" => AggregateKind::Regression(Statistic::Mean(1)),
        "regr_syy" => AggregateKind::Regression(Statistic::Squares(0)),
        "regr_sxx" => AggregateKind::Regression(Statistic::Squares(1)),
        "regr_sxy" => AggregateKind::Regression(Statistic::Products),
        "regr_r2" => AggregateKind::Regression(Statistic::Determination),
        "regr_slope" => AggregateKind::Regression(Statistic::Slope),
        "regr_intercept" => AggregateKind::Regression(Statistic::Intercept),
        "array_agg" => AggregateKind::Array,
        "string_agg" => AggregateKind::Text,
        _ => AggregateKind::Json(crate::postgres::json::JsonAggregate::named(name)?),
    })
}

impl<'a> Planner<'a> {
    /// Plans an aggregate or window function call. Returns `None` for any other call.
    pub(super) fn aggregate_or_window(
        &mut self,
        name: &str,
        call: &'a ast::Function,
        list: Option<&'a ast::FunctionArgumentList>,
    ) -> Result<Option<Typed>> {
        let misplaced =
            || SqlError::syntax(format!("{} is not allowed in this context", name.to_uppercase()));
        if call.null_treatment.is_some() {
            return Err(SqlError::unsupported("IGNORE NULLS"));
        }
        if !matches!(call.parameters, ast::FunctionArguments::None) {
            return Err(SqlError::syntax("a function call can have only one argument list"));
        }

        let Some(list) = list else { return Ok(None) };
        if call.over.is_none() && aggregate_kind(name).is_none() {
            return Ok(None);
        }

        // Taking the lists out of the scope forbids nesting. An aggregate cannot contain an aggregate or a
        // window function, and window functions cannot contain each other.
        let windows = self.scope().windows.take();
        let functions = self.scope().table_functions.take();
        let (slot, result) = if let Some(over) = &call.over {
            let mut windows = windows.ok_or_else(misplaced)?;
            let (window, result) = self.window(name, call, list, over)?;
            let slot = window.slot;
            windows.push(window);
            self.scope().windows = Some(windows);
            (slot, result)
        } else {
            let mut known = self.scope().aggregates.take().ok_or_else(misplaced)?;
            let (aggregate, result) = self.aggregate(name, call, list)?;
            let read = crate::expression::Slots::from_iter(aggregate.expressions().flat_map(Expr::slots));
            let reads =
                |scope: &super::Scope<'_>| scope.fields.iter().any(|field| read.contains(&field.slot));

            // In PostgreSQL, such an aggregate belongs to the outer query.
            if self.is_postgresql() && self.scopes.iter().rev().position(reads).is_some_and(|level| level > 0)
            {
                return Err(SqlError::unsupported("an aggregate of only an outer query's columns"));
            }

            let slot = match known.iter().find(|(_, other)| other.is_identical(&aggregate)) {
                Some((slot, _)) => *slot,
                None => {
                    let slot = self.slot_for(result.sql_type, aggregate.sources());
                    known.push((slot, aggregate));
                    slot
                }
            };

            self.scope().aggregates = Some(known);
            self.scope().windows = windows;
            (slot, result)
        };

        self.scope().table_functions = functions;
        Ok(Some(Typed { expr: Expr::Slot(slot), ..result }))
    }

    /// Plans an aggregate and returns it with its result type.
    pub(super) fn aggregate(
        &mut self,
        name: &str,
        call: &'a ast::Function,
        list: &'a ast::FunctionArgumentList,
    ) -> Result<(Aggregate, Typed)> {
        let display_name = name.to_uppercase();
        let mut kind = aggregate_kind(name)
            .ok_or_else(|| SqlError::syntax(format!("{display_name} is not a window function")))?;
        let is_star =
            name == "count" && list.args == [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard)];
        let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct)
            || name == "approx_count_distinct";

        let mut operands = match &mut kind {
            _ if is_star => Vec::new(),
            // There is no row type, but an array with mixed elements has the same equality.
            AggregateKind::Count
                if self.is_postgresql()
                    && let [ast::Expr::Tuple(row)] = arguments(&list.args)?[..] =>
            {
                let values = self.exprs(row)?.into_iter().map(|value| value.expr).collect();
                vec![Typed::new(Expr::Array(values), SqlType::Text.array())]
            }
            AggregateKind::Json(json) => {
                self.json_aggregate_arguments(json, &arguments(&list.args)?, is_distinct)?
            }
            _ => self.exprs(arguments(&list.args)?)?,
        };

        let mut order = match &list.clauses[..] {
            [] => self.sort_keys(&call.within_group)?,
            [ast::FunctionArgumentClause::OrderBy(keys)] => self.sort_keys(keys)?,
            _ => return Err(SqlError::unsupported(format_args!("this form of {display_name}"))),
        };

        match (kind, &call.within_group[..], operands.first()) {
            (_, [], Some(value)) if name == "median" => {
                order = vec![SortKey {
                    expr: self.copy(value)?.expr,
                    is_descending: false,
                    has_nulls_first: true,
                }];
                operands.push(Typed::literal(Datum::Float(0.5)));
            }
            (AggregateKind::Percentile { .. }, [key], _) => operands.insert(0, self.expr(&key.expr)?),
            (AggregateKind::Mode, [key], None) => operands.push(self.expr(&key.expr)?),
            (AggregateKind::Mode, ..) => {
                return Err(SqlError::syntax("expected MODE() WITHIN GROUP (ORDER BY value)"));
            }
            (AggregateKind::Percentile { .. }, ..) => {
                return Err(SqlError::syntax(format!(
                    "expected {display_name}(fraction) WITHIN GROUP (ORDER BY value)"
                )));
            }
            _ => {}
        }

        let first = operands.first().map_or(SqlType::Unknown, |value| value.sql_type);
        let is_min_or_max = matches!(kind, AggregateKind::Min | AggregateKind::Max);
        let exact =
            if self.is_postgresql() { aggregate_types::signature(name, kind, &operands)? } else { None };
        let (types, sql_type) = match exact {
            Some(signature) => signature,
            None => self.signature(kind, first, &display_name)?,
        };

        if operands.len() != types.len() && (!is_star || is_distinct) {
            let expected = if types.len() == 1 { "one argument" } else { "two arguments" };
            return Err(SqlError::syntax(format!("{display_name} requires {expected}")));
        }

        let declared = match operands.first() {
            Some(value) if is_min_or_max && (!self.is_postgresql() || self.is_token(value)) => value.declared,
            _ => None,
        };
        let is_integral =
            (is_min_or_max || kind == AggregateKind::Sum) && operands.iter().all(Typed::has_only_integers);
        let arguments = operands
            .into_iter()
            .zip(types)
            .map(|(argument, to)| self.convert(argument, to))
            .collect::<Result<_>>()?;

        let filter = call.filter.as_ref().map(|filter| self.condition(filter)).transpose()?;
        let postgres_type = self.is_postgresql().then_some(sql_type);
        let mut aggregate =
            Aggregate { kind, arguments, is_distinct, filter, order, postgres_type, subtotal: None };
        if self.is_postgresql() {
            self.apply_postgres_clauses(&mut aggregate, call, list)?;
        }

        Ok((aggregate, Typed { declared, is_integral, ..Typed::new(Expr::NULL, sql_type) }))
    }

    /// Rejects clauses that do not apply to the aggregate, and sorts DISTINCT values as PostgreSQL does.
    fn apply_postgres_clauses(
        &mut self,
        aggregate: &mut Aggregate,
        call: &ast::Function,
        list: &ast::FunctionArgumentList,
    ) -> Result<()> {
        let is_ordered_set = matches!(aggregate.kind, AggregateKind::Percentile { .. } | AggregateKind::Mode);
        if !call.within_group.is_empty()
            && (!is_ordered_set || aggregate.is_distinct || !list.clauses.is_empty())
        {
            return Err(SqlError::syntax(format!(
                "WITHIN GROUP is not allowed in this call of {}",
                call.name
            )));
        }

        if aggregate.is_distinct && matches!(aggregate.kind, AggregateKind::Regression(_)) {
            return Err(SqlError::unsupported(format_args!("DISTINCT in {}", call.name)));
        }

        let collects =
            matches!(aggregate.kind, AggregateKind::Array | AggregateKind::Text | AggregateKind::Json(_));
        if aggregate.is_distinct && (collects || aggregate.rounds() && aggregate.order.is_empty()) {
            self.sort_distinct(aggregate)?;
        }

        Ok(())
    }

    /// Returns an aggregate's parameter types and result type, given the type of its first argument.
    fn signature(&self, kind: AggregateKind, first: SqlType, name: &str) -> Result<(Vec<SqlType>, SqlType)> {
        use SqlType::{BigInt, Float, Interval, Text, Unknown};

        let is_number = first.is_number() || first == Unknown;
        let same = |sql_type| (vec![sql_type], sql_type);
        Ok(match kind {
            AggregateKind::Count => (vec![Unknown], BigInt),
            AggregateKind::Min | AggregateKind::Max => same(resolve_unknown(first)),
            AggregateKind::Sum | AggregateKind::Average if first == Interval => same(Interval),
            AggregateKind::Sum if is_number => same(first.max(BigInt)),
            AggregateKind::Average if is_number => same(if first == Unknown { BigInt } else { first }),
            AggregateKind::Variance { .. } if is_number => same(Float),
            AggregateKind::Percentile { interpolates: true } if is_number => (vec![Float, Float], Float),
            AggregateKind::Percentile { interpolates: false } => {
                (vec![resolve_unknown(first), Float], resolve_unknown(first))
            }
            AggregateKind::Array if first.element().is_none() => {
                (vec![resolve_unknown(first)], resolve_unknown(first).array())
            }
            AggregateKind::Text => (vec![Text, Text], Text),
            AggregateKind::Mode
            | AggregateKind::BitAnd
            | AggregateKind::BitOr
            | AggregateKind::BitXor
            | AggregateKind::Regression(_) => {
                return Err(SqlError::coded("42883", format!("{name} requires PostgreSQL conventions")));
            }
            _ => return Err(type_error(format!("{name} cannot be applied to type {first}"))),
        })
    }

    pub(super) fn sort_keys(&mut self, keys: &'a [ast::OrderByExpr]) -> Result<Vec<SortKey>> {
        keys.iter().map(|key| self.expr(&key.expr).and_then(|typed| self.sort_key(typed.expr, key))).collect()
    }

    pub(super) fn sort_key(&self, expr: Expr, key: &ast::OrderByExpr) -> Result<SortKey> {
        if key.with_fill.is_some() {
            return Err(SqlError::unsupported("WITH FILL"));
        }

        let is_descending = match key.options.sort {
            None | Some(ast::OrderBySort::Asc) => false,
            Some(ast::OrderBySort::Desc) => true,
            Some(ast::OrderBySort::Using(_)) => return Err(SqlError::unsupported("ORDER BY … USING")),
        };
        let has_nulls_first = key.options.nulls_first.unwrap_or(is_descending == self.is_postgresql());
        Ok(SortKey { expr, is_descending, has_nulls_first })
    }
}
