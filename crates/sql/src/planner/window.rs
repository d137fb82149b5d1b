//! Planning of window function calls, window specifications and frames.

use super::{Planner, Typed, aggregate::aggregate_kind, call::arguments};
use crate::{
    SqlError, SqlType,
    error::Result,
    expression::Expr,
    plan::{Exclusion, FrameBound, FrameUnit, Window, WindowFrame, WindowFunction},
    postgres::Coercion,
    query_syntax::window_options,
};
use sqlparser::ast;
use tollgate_schema::token::TOKEN;

fn windowing_error(message: &str) -> SqlError {
    SqlError::syntax(message).with_state("42P20")
}

impl<'a> Planner<'a> {
    /// Plans a window function call and returns it with its result type.
    pub(super) fn window(
        &mut self,
        name: &str,
        call: &'a ast::Function,
        list: &'a ast::FunctionArgumentList,
        over: &'a ast::WindowType,
    ) -> Result<(Window, Typed)> {
        self.count_joins(1)?;
        let is_plain = list.clauses.is_empty() && list.duplicate_treatment.is_none();
        let (function, arguments, result) = if aggregate_kind(name).is_some() {
            let (aggregate, result) = self.aggregate(name, call, list)?;
            if aggregate.is_distinct {
                return Err(SqlError::unsupported("DISTINCT in a window function"));
            }
            let declared = result.declared.filter(|declared| *declared == TOKEN);
            (WindowFunction::Aggregate(aggregate), Vec::new(), Typed { declared, ..result })
        } else if is_plain && call.filter.is_none() && call.within_group.is_empty() {
            let operands = self.exprs(arguments(&list.args)?)?;
            let declared =
                operands.first().and_then(|value| value.declared).filter(|declared| *declared == TOKEN);
            let (function, arguments, sql_type) = self.window_function(name, operands)?;
            (function, arguments, Typed { declared, ..Typed::new(Expr::NULL, sql_type) })
        } else {
            return Err(SqlError::unsupported(format_args!("this form of {}", name.to_uppercase())));
        };

        // A window inherits missing clauses from the named window that it references.
        let specs = self.window_specs(over)?;
        let partition = self.exprs(specs.iter().flat_map(|spec| &spec.partition_by))?;
        let partition = partition.into_iter().map(|key| key.expr).collect();
        let order_by =
            specs.iter().map(|spec| &spec.order_by[..]).find(|order| !order.is_empty()).unwrap_or_default();
        let order = self.sort_keys(order_by)?;
        let frame = match specs.iter().find_map(|spec| Some((spec, spec.window_frame.as_ref()?))) {
            Some((spec, frame)) => self.frame(frame, window_options(spec).1, order_by)?,
            None => WindowFrame::default(),
        };

        let sources = match &function {
            WindowFunction::Aggregate(aggregate) => aggregate.sources(),
            _ => &arguments,
        };
        let slot = self.slot_for(result.sql_type, sources);

        Ok((Window { slot, function, arguments, partition, order, frame }, result))
    }

    fn window_function(
        &mut self,
        name: &str,
        mut operands: Vec<Typed>,
    ) -> Result<(WindowFunction, Vec<Expr>, SqlType)> {
        use SqlType::{BigInt, Float, Integer};

        let function = match (name, operands.len()) {
            ("row_number", 0) => return Ok((WindowFunction::RowNumber, Vec::new(), BigInt)),
            ("rank", 0) => return Ok((WindowFunction::Rank, Vec::new(), BigInt)),
            ("dense_rank", 0) => return Ok((WindowFunction::DenseRank, Vec::new(), BigInt)),
            ("percent_rank", 0) => return Ok((WindowFunction::PercentRank, Vec::new(), Float)),
            ("cume_dist", 0) => return Ok((WindowFunction::CumeDist, Vec::new(), Float)),
            ("ntile", 1) => {
                let sql_type = if self.is_postgresql() { Integer } else { BigInt };
                return Ok((WindowFunction::Ntile, vec![self.window_count(operands.remove(0))?], sql_type));
            }
            ("lag", 1..=3) => WindowFunction::Lag,
            ("lead", 1..=3) => WindowFunction::Lead,
            ("first_value", 1) | ("nth_value", 2) => WindowFunction::NthValue,
            ("last_value", 1) => WindowFunction::LastValue,
            (_, count) => {
                return Err(SqlError::syntax(format!(
                    "window function {} with {count} argument(s) does not exist",
                    name.to_uppercase()
                )));
            }
        };

        let distance = if operands.len() > 1 { Some(self.window_count(operands.remove(1))?) } else { None };
        let (mut arguments, sql_type) = self.unify(operands, "combine")?;
        arguments.splice(1..1, distance);
        Ok((function, arguments, sql_type))
    }

    /// Converts the integer argument of a window function. VoltDB conventions treat NULL as 0.
    fn window_count(&mut self, count: Typed) -> Result<Expr> {
        if self.is_postgresql() {
            return self.coerce(count, SqlType::Integer, Coercion::Implicit);
        }
        Ok(Expr::Coalesce(vec![self.convert(count, SqlType::BigInt)?, Expr::Literal(0.into())]))
    }

    /// Returns the window's specification, followed by the chain of named windows that it references.
    fn window_specs(&mut self, over: &'a ast::WindowType) -> Result<Vec<&'a ast::WindowSpec>> {
        let parent =
            |spec: &'a ast::WindowSpec| Some((window_options(spec).0?, spec.window_name.as_ref()?.span));
        let (mut specs, mut name) = match over {
            ast::WindowType::WindowSpec(spec) => (vec![spec], parent(spec)),
            ast::WindowType::NamedWindow(name) => (Vec::new(), Some((name.value.as_str(), name.span))),
        };

        // A window can only reference windows defined before it.
        let mut known = self.scope().named_windows.iter().rev();
        while let Some((wanted, span)) = name {
            let definition = known.find(|window| window.0.value.eq_ignore_ascii_case(wanted));
            name = match definition.map(|window| &window.1) {
                Some(ast::NamedWindowExpr::NamedWindow(other)) => Some((&other.value, other.span)),
                Some(ast::NamedWindowExpr::WindowSpec(spec)) => {
                    specs.push(spec);
                    parent(spec)
                }
                None => return Err(SqlError::syntax(format!("window {wanted} does not exist")).at(span)),
            };
        }

        let overrides = specs.iter().filter(|spec| !spec.order_by.is_empty()).count() > 1
            || specs
                .windows(2)
                .any(|pair| !pair[0].partition_by.is_empty() || pair[1].window_frame.is_some());
        if overrides && self.is_postgresql() {
            return Err(windowing_error(
                "a window can only add a missing ORDER BY or frame to a named window",
            ));
        }

        Ok(specs)
    }

    fn frame(
        &mut self,
        frame: &'a ast::WindowFrame,
        exclusion: Exclusion,
        order: &'a [ast::OrderByExpr],
    ) -> Result<WindowFrame> {
        use ast::WindowFrameBound::{CurrentRow, Following, Preceding};

        let (unit, key) = match (frame.units, order) {
            (ast::WindowFrameUnits::Rows, _) => (FrameUnit::Rows, None),
            (ast::WindowFrameUnits::Groups, []) => {
                return Err(windowing_error("a GROUPS frame requires ORDER BY"));
            }
            (ast::WindowFrameUnits::Groups, _) => (FrameUnit::Groups, None),
            (ast::WindowFrameUnits::Range, [key]) => {
                let key = self.expr(&key.expr)?.sql_type;
                let is_zoned = key == SqlType::Timestamp && self.is_postgresql();
                let zone = if is_zoned { self.context.time_zone } else { &crate::postgres::UTC };
                (FrameUnit::Range((key != SqlType::Time).then(|| zone.clone())), Some(key))
            }
            (ast::WindowFrameUnits::Range, _) => (FrameUnit::Range(None), Some(SqlType::Unknown)),
        };

        let start = &frame.start_bound;
        let end = frame.end_bound.as_ref().unwrap_or(&CurrentRow);
        let is_reversed =
            matches!((start, end), (CurrentRow | Following(_), Preceding(_)) | (Following(_), CurrentRow));
        if is_reversed && self.is_postgresql() {
            return Err(windowing_error("the end of a window frame cannot precede its start"));
        }

        let mut bound = |bound: &'a ast::WindowFrameBound, is_end: bool| match bound {
            CurrentRow => Ok(FrameBound::Current),
            Preceding(None) if !is_end => Ok(FrameBound::Unbounded),
            Following(None) if is_end => Ok(FrameBound::Unbounded),
            Preceding(Some(offset)) => self.frame_offset(offset, key).map(FrameBound::Preceding),
            Following(Some(offset)) => self.frame_offset(offset, key).map(FrameBound::Following),
            _ => Err(windowing_error(
                "a window frame cannot start at UNBOUNDED FOLLOWING or end at UNBOUNDED PRECEDING",
            )),
        };

        Ok(WindowFrame { unit, bounds: [bound(start, false)?, bound(end, true)?], exclusion })
    }

    /// Plans a frame offset. `key` is the type of the sort key of a RANGE frame.
    fn frame_offset(&mut self, offset: &'a ast::Expr, key: Option<SqlType>) -> Result<Expr> {
        use SqlType::{
            BigInt, Date, Decimal, Float, Interval, LocalTimestamp, Real, Time, Timestamp, Unknown,
        };

        let to = match key.unwrap_or(BigInt) {
            key if key.is_integer() => BigInt,
            Decimal => Decimal,
            Real | Float => Float,
            Date | Time | LocalTimestamp | Timestamp | Interval => Interval,
            key => {
                let message = "RANGE with an offset requires exactly one ORDER BY column of a numeric or \
                               timestamp type";
                let state = if key == Unknown { "42P20" } else { "0A000" };
                return Err(SqlError::syntax(message).with_state(state));
            }
        };

        let aggregates = self.scope().aggregates.take();
        let offset = self.expr(offset)?;
        self.scope().aggregates = aggregates;

        let from = offset.sql_type;
        let slots = offset.expr.slots();
        if slots.range(self.state.parameters.len()..).next().is_some() {
            return Err(SqlError::syntax("window frame offset must be a non-negative constant"));
        }

        if key.is_some()
            && self.is_postgresql()
            && from != Unknown
            && !crate::postgres::can_cast(from, to, Coercion::Implicit)
        {
            let name = from.postgres_name();
            return Err(SqlError::unsupported(format_args!(
                "a RANGE offset of type {name} for this sort key"
            )));
        }

        let offset = self.coerce(offset, to, Coercion::Assignment)?;
        if let Expr::Literal(offset) = &offset {
            FrameBound::check_offset(offset)?;
        }

        Ok(offset)
    }
}
