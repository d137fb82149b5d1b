//! Planning of calls to PostgreSQL's functions, including those with keyword or subscript syntax.

use crate::{
    Datum, Function, SqlError, SqlType,
    error::Result,
    expression::Expr,
    functions::Pattern,
    planner::{Planner, Typed, operator::arithmetic_op},
    postgres::{self, Resolved, datetime::Unit},
};
use sqlparser::ast::{self, AccessExpr, Expr as E, Subscript};
use std::sync::Arc;
use tollgate_schema::catalog::CompareOp;

impl<'a> Planner<'a> {
    /// Plans a function that is not an ordinary overload, or returns `None` and leaves `arguments` unchanged.
    pub(in crate::planner) fn postgres_special_form(
        &mut self,
        name: &str,
        arguments: &mut Vec<Typed>,
    ) -> Result<Option<Typed>> {
        if let Some(typed) = self.datetime_call(name, arguments)? {
            return Ok(Some(typed));
        }

        Ok(Some(match (name, arguments.len()) {
            ("pg_typeof", 1) => self.type_of(arguments.remove(0))?,
            ("nullif", 2) => self.null_if(arguments.remove(0), arguments.remove(0))?,
            (_, 1) if SqlType::postgres_named(name).is_some() => {
                self.cast_to_name(arguments.remove(0), name)?
            }
            _ => return Ok(None),
        }))
    }

    fn type_of(&mut self, value: Typed) -> Result<Typed> {
        let name = Datum::text(value.sql_type.postgres_base().postgres_name());
        let function =
            Function::typed("pg_typeof", &[value.sql_type], SqlType::Text, move |_, _| Ok(name.clone()));
        let call = Expr::Call(Arc::new(Function { takes_nulls: true, ..function }), vec![value.expr]);
        let name = Typed::new(call, SqlType::Text);

        match self.context.extension.and_then(|extension| extension.cast(SqlType::Text, "regtype")) {
            Some(cast) if value.sql_type != SqlType::Unknown => self.invoke(cast, vec![name]),
            _ => Ok(name),
        }
    }

    /// Plans NULLIF, whose result has the type of the left operand of the `=` operator. Within a family of
    /// types, PostgreSQL has operators that convert neither operand.
    fn null_if(&mut self, value: Typed, other: Typed) -> Result<Typed> {
        let original = value.sql_type;
        let compared = self.comparison_type(value.sql_type, other.sql_type)?;
        let keeps_type = original.is_datetime()
            || original.is_integer() && compared.is_integer() && compared != SqlType::Oid
            || matches!(original, SqlType::Real | SqlType::Name);
        let sql_type = if keeps_type { original } else { compared };

        let value = Typed::new(self.convert(value, sql_type)?, sql_type);
        let copy = self.copy(&value)?;
        let is_equal = Expr::Compare(CompareOp::Equal, self.comparison_operands(copy, other)?);

        self.build_case(vec![is_equal], vec![Typed::literal(Datum::Null), value])
    }

    /// Plans a call to a function or operator. If PostgreSQL has no overload for the arguments, the functions
    /// of the extension and of VoltDB are tried.
    pub(in crate::planner) fn postgres_apply(
        &mut self,
        name: &str,
        mut arguments: Vec<Typed>,
    ) -> Result<Typed> {
        if matches!(name, "||" | "concat" | "concat_ws" | "format" | "quote_literal" | "quote_nullable")
            || name.contains("json")
        {
            arguments = arguments.into_iter().map(|typed| self.displayed(typed)).collect::<Result<_>>()?;
        }

        let types: Vec<SqlType> = arguments.iter().map(|argument| argument.sql_type).collect();
        let function = match postgres::resolve(name, &types, self.context.time_zone)? {
            Some(Resolved::Scalar(function)) => function,
            // VoltDB's function of this name would read an integer as a timestamp, and ignore the zone.
            _ if name == "date_trunc"
                && let Some(error) = postgres::mismatch(name, &types) =>
            {
                return Err(error);
            }
            _ => match self.overload(name, &arguments) {
                Ok(function) => with_voltdb_integers(with_local_timestamps(function, &types)),
                Err(error) => return Err(postgres::mismatch(name, &types).unwrap_or(error)),
            },
        };

        self.invoke_operator(name, function, arguments)
    }

    /// Plans a call to a resolved function or operator. Integer arithmetic is evaluated without a call.
    fn invoke_operator(&mut self, name: &str, function: Function, arguments: Vec<Typed>) -> Result<Typed> {
        let is_integer =
            |pattern: &Pattern| matches!(pattern, Pattern::Type(sql_type) if sql_type.is_integer());
        let takes_integers = function.parameters.iter().all(is_integer);
        let is_integral = returns_integers(name, &arguments);

        let mut typed = Typed { is_integral, ..self.invoke(function, arguments)? };
        if takes_integers
            && let Some(op) = arithmetic_op(name)
            && let [left, right] = typed.expr.operands_mut()
        {
            let sides = [left, right].map(|side| std::mem::replace(side, Expr::NULL));
            typed.expr = Expr::Integer(op, typed.sql_type, Box::new(sides));
        }
        Ok(typed)
    }

    pub(super) fn call_with(
        &mut self,
        name: &str,
        arguments: impl IntoIterator<Item = &'a E>,
    ) -> Result<Typed> {
        let arguments = self.exprs(arguments)?;
        self.apply(name, arguments)
    }

    /// Plans the keyword forms that call different functions than in VoltDB.
    pub(super) fn postgres_keyword_call(&mut self, expr: &'a E) -> Result<Option<Typed>> {
        let Some(name) = keyword_function(expr) else { return Ok(None) };
        let arguments = match expr {
            E::Extract { field, expr, .. } => {
                vec![
                    Typed::literal(field.to_string().to_lowercase().trim_matches(['\'', '"'])),
                    self.expr(expr)?,
                ]
            }
            E::Substring { expr, substring_from: None, substring_for: Some(length), .. } => {
                vec![self.expr(expr)?, self.constant(1), self.postgres_cast(length, "int4")?]
            }
            E::Substring { expr, substring_from: from, substring_for: length, .. } => {
                self.exprs([&**expr].into_iter().chain(from.as_deref()).chain(length.as_deref()))?
            }
            E::Trim { expr, trim_what, .. } => {
                self.exprs([&**expr].into_iter().chain(trim_what.as_deref()))?
            }
            E::Position { expr, r#in } => self.exprs([&**r#in, expr])?,
            _ => return Ok(None),
        };

        self.apply(name, arguments).map(Some)
    }

    /// Plans array elements and slices, and subscripts of `jsonb`.
    pub(super) fn subscripts(&mut self, root: &'a E, chain: &'a [AccessExpr]) -> Result<Option<Typed>> {
        let (value, chain) = match (root, chain) {
            (_, [AccessExpr::Subscript(_), ..]) => (self.expr(root)?, chain),
            (E::Identifier(table), [AccessExpr::Dot(E::Identifier(name)), rest @ ..]) => {
                (self.name(Some(table), name)?, rest)
            }
            _ => return Ok(None),
        };

        match chain {
            _ if value.sql_type == SqlType::Jsonb => {
                let key = |access: &'a AccessExpr| match access {
                    AccessExpr::Subscript(Subscript::Index { index }) => {
                        Ok(self.postgres_cast(index, "text")?.expr)
                    }
                    _ => Err(SqlError::coded("42804", "jsonb subscripts do not support slices or fields")),
                };

                let path = Expr::Array(chain.iter().map(key).collect::<Result<_>>()?);
                self.apply("#>", vec![value, Typed::new(path, SqlType::Text.array())])
            }
            [AccessExpr::Subscript(Subscript::Index { index })] => {
                let index = self.subscript(Some(index), 0)?;
                self.apply("_element", vec![value, index])
            }
            [AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, stride: None })]
                if value.sql_type != SqlType::Vector =>
            {
                let lower = self.subscript(lower_bound.as_ref(), 1)?;
                let upper = self.subscript(upper_bound.as_ref(), i32::MAX)?;
                self.apply("_slice", vec![value, lower, upper])
            }
            _ => Err(SqlError::unsupported("this kind of subscript or field access")),
        }
        .map(Some)
    }

    fn subscript(&mut self, index: Option<&'a E>, default: i32) -> Result<Typed> {
        let Some(index) = index else { return Ok(self.constant(i64::from(default))) };
        let index = self.expr(index)?;
        Ok(Typed::new(self.assign_cast(index, SqlType::Integer, None)?, SqlType::Integer))
    }
}

/// Returns whether a call's result is [integral](crate::Column::is_integral).
fn returns_integers(name: &str, arguments: &[Typed]) -> bool {
    match (name, arguments) {
        ("+" | "-" | "*" | "%" | "abs", _) => arguments.iter().all(Typed::has_only_integers),
        ("extract", [Typed { expr: Expr::Literal(field), .. }, _]) => Unit::named(field.as_str())
            .is_ok_and(|unit| !matches!(unit, Unit::Millisecond | Unit::Second | Unit::Julian | Unit::Epoch)),
        _ => false,
    }
}

/// Returns the function that PostgreSQL calls for an expression with keyword syntax.
pub(super) fn keyword_function(expr: &E) -> Option<&'static str> {
    Some(match expr {
        E::Extract { .. } => "extract",
        E::Substring { shorthand: true, .. } => "substr",
        E::Substring { .. } => "substring",
        E::Trim { trim_where: Some(ast::TrimWhereField::Leading), .. } => "ltrim",
        E::Trim { trim_where: Some(ast::TrimWhereField::Trailing), .. } => "rtrim",
        E::Trim { .. } => "btrim",
        E::Position { .. } => "position",
        E::Overlay { .. } => "overlay",
        E::Ceil { .. } => "ceil",
        E::Floor { .. } => "floor",
        E::AtTimeZone { .. } => "timezone",
        E::BinaryOp { op: ast::BinaryOperator::Overlaps, .. } => "overlaps",
        _ => return None,
    })
}

/// Makes a VoltDB function take and return local time if that is what it is given. Such a function calculates
/// in UTC, so converting its arguments from the session time zone would shift their fields.
fn with_local_timestamps(mut function: Function, types: &[SqlType]) -> Function {
    if types.iter().any(|sql_type| sql_type.is_datetime()) && !types.contains(&SqlType::Timestamp) {
        let patterns = function.parameters.iter_mut().chain([&mut function.result]);
        for pattern in patterns.filter(|pattern| **pattern == Pattern::Type(SqlType::Timestamp)) {
            *pattern = Pattern::Type(SqlType::LocalTimestamp);
        }
    }
    function
}

/// Guards a VoltDB function against the smallest `bigint`, which VoltDB reserves for NULL.
fn with_voltdb_integers(mut function: Function) -> Function {
    let code = function.code;
    function.code = Arc::new(move |arguments, budget| {
        if arguments.iter().any(|argument| argument.integer() == i64::MIN) {
            return Err(postgres::out_of_range(SqlType::BigInt));
        }
        code(arguments, budget)
    });

    function
}
