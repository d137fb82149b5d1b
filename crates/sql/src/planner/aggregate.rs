//! Planning of aggregate and window function calls. Each call is recorded in the current scope and replaced
//! by a slot. The enclosing SELECT adds the node that fills the slot.

use super::{Planner, Typed, call::arguments, resolve_unknown, type_error};
use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::Expr,
    plan::{Aggregate, AggregateKind, FrameBound, SortKey, Window, WindowFunction},
};
use sqlparser::ast;

fn aggregate_kind(name: &str) -> Option<AggregateKind> {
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
        "array_agg" => AggregateKind::Array,
        "string_agg" => AggregateKind::Text,
        _ => return None,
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
        let (Some(list), true) = (list, call.over.is_some() || aggregate_kind(name).is_some()) else {
            return Ok(None);
        };
        // Taking the lists out of the scope forbids nesting. An aggregate cannot contain an aggregate or a
        // window function, and window functions cannot contain each other.
        let (windows, functions) = (self.scope().windows.take(), self.scope().table_functions.take());
        let (slot, sql_type, declared) = if let Some(over) = &call.over {
            let mut windows = windows.ok_or_else(misplaced)?;
            let (window, sql_type) = self.window(name, call, list, over)?;
            let slot = window.slot;
            windows.push(window);
            self.scope().windows = Some(windows);
            (slot, sql_type, None)
        } else {
            let mut known = self.scope().aggregates.take().ok_or_else(misplaced)?;
            let (aggregate, result) = self.aggregate(name, call, list)?;
            let slot =
                known.iter().find(|(_, other)| *other == aggregate).map(|(slot, _)| *slot).unwrap_or_else(
                    || {
                        known.push((self.slot(), aggregate));
                        known[known.len() - 1].0
                    },
                );
            (self.scope().aggregates, self.scope().windows) = (Some(known), windows);
            (slot, result.sql_type, result.declared)
        };
        self.scope().table_functions = functions;
        Ok(Some(Typed { expr: Expr::Slot(slot), sql_type, declared }))
    }

    /// Plans an aggregate and returns it with its result type.
    fn aggregate(
        &mut self,
        name: &str,
        call: &'a ast::Function,
        list: &'a ast::FunctionArgumentList,
    ) -> Result<(Aggregate, Typed)> {
        let display_name = name.to_uppercase();
        let kind = aggregate_kind(name)
            .ok_or_else(|| SqlError::syntax(format!("{display_name} is not a window function")))?;
        let is_star =
            name == "count" && list.args == [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard)];
        let mut given = if is_star { Vec::new() } else { self.exprs(arguments(&list.args)?)? };
        let mut order = match &list.clauses[..] {
            [] => self.sort_keys(&call.within_group)?,
            [ast::FunctionArgumentClause::OrderBy(keys)] => self.sort_keys(keys)?,
            _ => return Err(SqlError::unsupported(format_args!("this form of {display_name}"))),
        };
        match (kind, &call.within_group[..], given.first()) {
            (_, [], Some(value)) if name == "median" => {
                order = vec![SortKey {
                    expr: self.copy(value)?.expr,
                    is_descending: false,
                    has_nulls_first: true,
                }];
                given.push(Typed::literal(Datum::Float(0.5)));
            }
            (AggregateKind::Percentile { .. }, [key], _) => given.insert(0, self.expr(&key.expr)?),
            (AggregateKind::Percentile { .. }, ..) => {
                return Err(SqlError::syntax(format!(
                    "expected {display_name}(fraction) WITHIN GROUP (ORDER BY value)"
                )));
            }
            _ => {}
        }
        let (types, sql_type) = self.signature(
            kind,
            given.first().map_or(SqlType::Unknown, |value| value.sql_type),
            &display_name,
        )?;
        let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct)
            || name == "approx_count_distinct";
        if given.len() != types.len() && (!is_star || is_distinct) {
            return Err(SqlError::syntax(format!(
                "{display_name} requires {}",
                ["one argument", "two arguments"][types.len() - 1]
            )));
        }
        let is_min_or_max = matches!(kind, AggregateKind::Min | AggregateKind::Max);
        let declared = given.first().and_then(|value| value.declared).filter(|_| is_min_or_max);
        let arguments = given
            .into_iter()
            .zip(types)
            .map(|(argument, to)| self.convert(argument, to))
            .collect::<Result<_>>()?;
        let filter = call.filter.as_ref().map(|filter| self.condition(filter)).transpose()?;
        Ok((
            Aggregate { kind, arguments, is_distinct, filter, order, subtotal: None },
            Typed { expr: Expr::NULL, sql_type, declared },
        ))
    }

    /// Returns an aggregate's parameter types and result type, given the type of its first argument.
    fn signature(&self, kind: AggregateKind, given: SqlType, name: &str) -> Result<(Vec<SqlType>, SqlType)> {
        use SqlType::{BigInt, Decimal, Float, Interval, Text, Unknown};
        let is_number = given.is_number() || given == Unknown;
        let same = |sql_type| (vec![sql_type], sql_type);
        Ok(match kind {
            AggregateKind::Count => (vec![Unknown], BigInt),
            AggregateKind::Min | AggregateKind::Max => same(resolve_unknown(given)),
            AggregateKind::Sum | AggregateKind::Average if given == Interval => same(Interval),
            AggregateKind::Sum if is_number => same(given.max(BigInt)),
            AggregateKind::Average if is_number && self.is_postgresql() => same(given.max(Decimal)),
            AggregateKind::Average if is_number => same(if given == Unknown { BigInt } else { given }),
            AggregateKind::Variance { .. } if is_number => same(Float),
            AggregateKind::Percentile { interpolates: true } if is_number => (vec![Float, Float], Float),
            AggregateKind::Percentile { interpolates: false } => {
                (vec![resolve_unknown(given), Float], resolve_unknown(given))
            }
            AggregateKind::Array if given.element().is_none() => {
                (vec![resolve_unknown(given)], resolve_unknown(given).array())
            }
            AggregateKind::Text => (vec![Text, Text], Text),
            _ => return Err(type_error(format!("{name} cannot be applied to type {given}"))),
        })
    }

    fn window(
        &mut self,
        name: &str,
        call: &'a ast::Function,
        list: &'a ast::FunctionArgumentList,
        over: &'a ast::WindowType,
    ) -> Result<(Window, SqlType)> {
        self.count_joins(1)?;
        if call.null_treatment.is_some() {
            return Err(SqlError::unsupported("IGNORE NULLS"));
        }
        let (function, arguments, sql_type) = if aggregate_kind(name).is_some() {
            let (aggregate, result) = self.aggregate(name, call, list)?;
            if aggregate.is_distinct {
                return Err(SqlError::unsupported("DISTINCT in a window function"));
            }
            (WindowFunction::Aggregate(aggregate), Vec::new(), result.sql_type)
        } else if list.clauses.is_empty() && call.filter.is_none() {
            let given = self.exprs(arguments(&list.args)?)?;
            self.window_function(name, given)?
        } else {
            return Err(SqlError::unsupported(format_args!("this form of {}", name.to_uppercase())));
        };
        // A window inherits missing clauses from the named window that it references.
        let specs = self.window_specs(over)?;
        let partition = self
            .exprs(specs.iter().flat_map(|spec| &spec.partition_by))?
            .into_iter()
            .map(|key| key.expr)
            .collect();
        let order_by =
            specs.iter().map(|spec| &spec.order_by[..]).find(|order| !order.is_empty()).unwrap_or_default();
        let order = self.sort_keys(order_by)?;
        let (counts_rows, bounds) = match specs.iter().find_map(|spec| spec.window_frame.as_ref()) {
            Some(frame) => self.frame(frame, order_by)?,
            None => (false, [FrameBound::Unbounded, FrameBound::Current]),
        };
        Ok((
            Window { slot: self.slot(), function, arguments, partition, order, counts_rows, bounds },
            sql_type,
        ))
    }

    fn window_function(
        &mut self,
        name: &str,
        mut given: Vec<Typed>,
    ) -> Result<(WindowFunction, Vec<Expr>, SqlType)> {
        use SqlType::{BigInt, Float};
        let function = match (name, given.len()) {
            ("row_number", 0) => return Ok((WindowFunction::RowNumber, Vec::new(), BigInt)),
            ("rank", 0) => return Ok((WindowFunction::Rank, Vec::new(), BigInt)),
            ("dense_rank", 0) => return Ok((WindowFunction::DenseRank, Vec::new(), BigInt)),
            ("percent_rank", 0) => return Ok((WindowFunction::PercentRank, Vec::new(), Float)),
            ("cume_dist", 0) => return Ok((WindowFunction::CumeDist, Vec::new(), Float)),
            ("ntile", 1) => {
                return Ok((WindowFunction::Ntile, vec![self.convert(given.remove(0), BigInt)?], BigInt));
            }
            ("lag", 1..=3) => WindowFunction::Lag,
            ("lead", 1..=3) => WindowFunction::Lead,
            ("first_value", 1) => WindowFunction::FirstValue,
            ("last_value", 1) => WindowFunction::LastValue,
            (_, count) => {
                return Err(SqlError::syntax(format!(
                    "window function {} with {count} argument(s) does not exist",
                    name.to_uppercase()
                )));
            }
        };
        let distance = (given.len() > 1).then(|| self.convert(given.remove(1), BigInt)).transpose()?;
        let (mut arguments, sql_type) = self.unify(given, "combine")?;
        arguments.splice(1..1, distance);
        Ok((function, arguments, sql_type))
    }

    /// Returns the window's specification, followed by the chain of named windows that it references.
    fn window_specs(&mut self, over: &'a ast::WindowType) -> Result<Vec<&'a ast::WindowSpec>> {
        let (mut specs, mut name) = match over {
            ast::WindowType::WindowSpec(spec) => (vec![spec], spec.window_name.as_ref()),
            ast::WindowType::NamedWindow(name) => (Vec::new(), Some(name)),
        };
        // A window can only reference windows defined before it.
        let mut known = self.scope().named_windows.iter().rev();
        while let Some(wanted) = name {
            name = match known
                .find(|window| window.0.value.eq_ignore_ascii_case(&wanted.value))
                .map(|window| &window.1)
            {
                Some(ast::NamedWindowExpr::NamedWindow(other)) => Some(other),
                Some(ast::NamedWindowExpr::WindowSpec(spec)) => {
                    specs.push(spec);
                    spec.window_name.as_ref()
                }
                None => {
                    return Err(SqlError::syntax(format!("window {wanted} does not exist")).at(wanted.span));
                }
            };
        }
        Ok(specs)
    }

    fn frame(
        &mut self,
        frame: &'a ast::WindowFrame,
        order: &'a [ast::OrderByExpr],
    ) -> Result<(bool, [FrameBound; 2])> {
        use ast::WindowFrameBound::{CurrentRow, Following, Preceding};
        let counts_rows = match frame.units {
            ast::WindowFrameUnits::Groups => return Err(SqlError::unsupported("GROUPS frame mode")),
            units => units == ast::WindowFrameUnits::Rows,
        };
        let mut bound = |bound: &'a ast::WindowFrameBound, is_end: bool| match bound {
            CurrentRow => Ok(FrameBound::Current),
            Preceding(None) if !is_end => Ok(FrameBound::Unbounded),
            Following(None) if is_end => Ok(FrameBound::Unbounded),
            Preceding(Some(distance)) => {
                self.distance(distance, counts_rows, order).map(FrameBound::Preceding)
            }
            Following(Some(distance)) => {
                self.distance(distance, counts_rows, order).map(FrameBound::Following)
            }
            _ => Err(SqlError::syntax(
                "a window frame cannot start at UNBOUNDED FOLLOWING or end at UNBOUNDED PRECEDING",
            )),
        };
        Ok((
            counts_rows,
            [
                bound(&frame.start_bound, false)?,
                bound(frame.end_bound.as_ref().unwrap_or(&CurrentRow), true)?,
            ],
        ))
    }

    /// Evaluates a frame offset, which is a row count for ROWS and a difference in the sort key for RANGE.
    fn distance(
        &mut self,
        distance: &'a ast::Expr,
        counts_rows: bool,
        order: &'a [ast::OrderByExpr],
    ) -> Result<Datum> {
        let key = match order {
            _ if counts_rows => SqlType::BigInt,
            [key] => self.expr(&key.expr)?.sql_type,
            _ => SqlType::Unknown,
        };
        let to = match key {
            _ if key.is_number() => key.max(SqlType::BigInt),
            _ if key.is_datetime() => SqlType::Interval,
            _ => {
                return Err(SqlError::syntax(
                    "RANGE with an offset requires exactly one ORDER BY column of a numeric or timestamp \
                     type",
                ));
            }
        };
        let distance = self.expr(distance)?;
        match self.convert(distance, to)? {
            Expr::Literal(Datum::Interval(interval)) if interval.length_us() >= 0 => {
                Ok(Datum::Interval(interval))
            }
            Expr::Literal(number) if SqlType::of(&number).is_number() && number.float() >= 0.0 => Ok(number),
            _ => Err(SqlError::syntax("window frame offset must be a non-negative constant")),
        }
    }

    pub(super) fn sort_keys(&mut self, keys: &'a [ast::OrderByExpr]) -> Result<Vec<SortKey>> {
        keys.iter()
            .map(|key| self.expr(&key.expr).map(|typed| self.sort_key(typed.expr, key.options)))
            .collect()
    }

    pub(super) fn sort_key(&self, expr: Expr, options: ast::OrderByOptions) -> SortKey {
        let is_descending = options.asc == Some(false);
        SortKey {
            expr,
            is_descending,
            has_nulls_first: options.nulls_first.unwrap_or(is_descending == self.is_postgresql()),
        }
    }
}
