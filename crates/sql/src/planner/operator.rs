//! Planning of operators and keyword constructs such as CASE, CAST and BETWEEN. They are lowered to a small
//! set of `Expr` variants and function calls.

use super::{Planner, Relation, Typed, expression::start_of, size_of_node, tokens::TokenUse, type_error};
use crate::{
    Datum, Function, Interval, SqlError, SqlType,
    cast::cast_to_column,
    error::Result,
    expression::{Expr, SubqueryUse},
};
use sqlparser::ast::{self, BinaryOperator as Op, Expr as E};
use tollgate_schema::{catalog::CompareOp, timestamp::MICROS_PER_DAY, types::Type, value::ArithmeticOp};

impl<'a> Planner<'a> {
    /// Plans predicates such as IS NULL, IN and LIKE, and delegates other expressions to `value_expr`.
    pub(super) fn operator(&mut self, expr: &'a E) -> Result<Typed> {
        let predicate = match expr {
            E::UnaryOp { op: ast::UnaryOperator::Not, expr } => self.condition(expr)?.negated_if(true),
            E::IsNull(operand) | E::IsUnknown(operand) => Expr::IsNull(Box::new(self.expr(operand)?.expr)),
            E::IsNotNull(operand) | E::IsNotUnknown(operand) => {
                Expr::IsNull(Box::new(self.expr(operand)?.expr)).negated_if(true)
            }
            E::IsTrue(operand) | E::IsFalse(operand) | E::IsNotTrue(operand) | E::IsNotFalse(operand) => {
                let wanted = Expr::Literal(matches!(expr, E::IsTrue(_) | E::IsNotTrue(_)).into());
                Expr::Identical(Box::new([self.condition(operand)?, wanted]))
                    .negated_if(matches!(expr, E::IsNotTrue(_) | E::IsNotFalse(_)))
            }
            E::Between { expr, negated, low, high } => self.between(expr, low, high)?.negated_if(*negated),
            E::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list)?.negated_if(*negated)
            }
            E::In { expr, target: ast::InTarget::Subquery(subquery), negated, global: false } => {
                self.in_subquery(expr, subquery)?.negated_if(*negated)
            }
            E::AnyOp { left, compare_op, right, .. } => self.any(left, comparison(compare_op)?, right)?,
            E::AllOp { left, compare_op, right } => {
                self.any(left, opposite(comparison(compare_op)?), right)?.negated_if(true)
            }
            E::Exists { subquery, negated } => {
                let node = self.query(subquery)?.node;
                Expr::Subquery(SubqueryUse::Exists, self.subquery(node, None)?).negated_if(*negated)
            }
            E::Like { negated, any: false, expr: text, pattern, escape_char }
            | E::ILike { negated, any: false, expr: text, pattern, escape_char } => {
                let name = if matches!(expr, E::Like { .. }) { "~~" } else { "~~*" };
                let arguments = self.exprs([&**text, pattern])?;
                self.like(name, arguments, escape_char.as_deref())?.negated_if(*negated)
            }
            _ => return self.value_expr(expr),
        };

        Ok(Typed::boolean(predicate))
    }

    /// Plans non-predicate constructs such as unary minus, CAST, CASE and ARRAY.
    fn value_expr(&mut self, expr: &'a E) -> Result<Typed> {
        match expr {
            E::UnaryOp { op: op @ (ast::UnaryOperator::Minus | ast::UnaryOperator::Plus), expr } => {
                let sign = if *op == ast::UnaryOperator::Minus { -1 } else { 1 };
                let operand = self.expr(expr)?;

                // Negate a non-literal FLOAT as `0 - x`, which never produces negative zero. Materialized
                // views behave the same way.
                if sign < 0 && operand.sql_type == SqlType::Float && !matches!(**expr, E::Value(_)) {
                    return self.arithmetic(ArithmeticOp::Subtract, Typed::literal(0), operand);
                }

                self.arithmetic(ArithmeticOp::Multiply, operand, Typed::literal(sign))
            }
            E::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
                expr,
                data_type,
                format: None,
            } => {
                let operand = self.expr(expr)?;
                self.cast(operand, data_type)
            }
            E::TypedString(text) => {
                let operand = self.literal(&text.value.value)?;
                self.cast(operand, &text.data_type)
            }
            E::Interval(ast::Interval { value, leading_field, last_field: None, .. }) => {
                let mut text = self.expr(value)?;
                if let Some(unit) = leading_field {
                    text = self.apply("concat", vec![text, Typed::literal(format!(" {unit}"))])?;
                }
                Ok(Typed::new(self.convert(text, SqlType::Interval)?, SqlType::Interval))
            }
            E::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            E::Subquery(query) => self.subquery_value(SubqueryUse::Value, query),
            E::Array(array) => {
                let elements = self.exprs(&array.elem)?;
                match self.unify(elements, "combine")? {
                    (_, SqlType::Array(_)) => Err(SqlError::unsupported("an array of arrays")),
                    (elements, element) => Ok(Typed::new(Expr::Array(elements), element.array())),
                }
            }
            E::CompoundFieldAccess { root, access_chain } => self.element(root, access_chain),
            _ => self.keyword_call(expr),
        }
    }

    pub(super) fn binary(&mut self, expr: &'a E) -> Result<Typed> {
        let E::BinaryOp { left, op, right } = expr else { unreachable!("only called for binary operators") };
        if matches!(op, Op::And | Op::Or | Op::StringConcat) {
            let operands = chain(expr, op).into_iter();
            if *op == Op::StringConcat {
                let parts = self.exprs(operands)?;
                let are_arrays = parts.iter().all(|part| part.sql_type.element().is_some());
                return self.apply(if are_arrays { "array_cat" } else { "concat" }, parts);
            }

            let conditions = operands.map(|operand| self.condition(operand)).collect::<Result<_>>()?;
            let combined = if *op == Op::And { Expr::And(conditions) } else { Expr::Or(conditions) };
            return Ok(Typed::boolean(combined));
        }

        if let E::Tuple(left) = &**left
            && let E::Tuple(right) = &**right
            && let Ok(op) = comparison(op)
        {
            let left = self.exprs(left)?;
            let right = self.exprs(right)?;
            return self.compare_rows(op, left, right).map(Typed::boolean);
        }

        let left_value = self.expr(left)?;
        let right_value = self.expr(right)?;
        self.binary_by_symbol(&symbol_of(op), left_value, right_value)
            .map_err(|error| error.at(start_of(right)))
    }

    fn binary_by_symbol(&mut self, symbol: &str, left: Typed, right: Typed) -> Result<Typed> {
        if let Some(op) = comparison_of(symbol) {
            return Ok(Typed::boolean(self.comparison(op, left, right)?));
        }

        let plain = symbol.trim_start_matches('!');
        let is_negated = symbol.starts_with('!');
        let name = match plain {
            _ if let Some(op) = arithmetic_op(plain) => return self.arithmetic(op, left, right),
            "~" | "~*" => {
                let flags = Typed::literal(if plain == "~" { "" } else { "i" });
                return Ok(Typed::boolean(
                    self.apply("regexp_like", vec![left, right, flags])?.expr.negated_if(is_negated),
                ));
            }
            "~~" | "~~*" => {
                return Ok(Typed::boolean(self.like(plain, vec![left, right], None)?.negated_if(is_negated)));
            }
            "distinct" | "identical" => {
                return Ok(Typed::boolean(
                    Expr::Identical(self.comparison_operands(left, right)?).negated_if(plain == "distinct"),
                ));
            }
            "^@" => "starts_with",
            "^" => "power",
            "&" => "bitand",
            "|" => "bitor",
            "<<" => "bit_shift_left",
            ">>" => "bit_shift_right",
            _ => return Err(SqlError::unsupported(format_args!("the operator {symbol}"))),
        };

        self.apply(name, vec![left, right])
    }

    /// Coerces the two operands of a comparison to a common type.
    pub(super) fn comparison_operands(&mut self, left: Typed, right: Typed) -> Result<Box<[Expr; 2]>> {
        self.spend(self.scopes.last().map_or(0, |scope| scope.fields.len()))?;
        for (column, other) in [(&left, &right), (&right, &left)] {
            let mut fields = self.scopes.last().into_iter().flat_map(|scope| &scope.fields);
            if other.sql_type == SqlType::Unknown
                && let Some(field) = fields.find(|field| column.expr == Expr::Slot(field.slot))
            {
                self.name_parameter(other, &field.name.clone());
            }
        }

        let mut operands = [left, right];
        self.align_tokens(&mut operands, TokenUse::Equality)?;

        let [left, right] = operands;
        let left = self.adopt_type(left, right.sql_type)?;
        let right = self.adopt_type(right, left.sql_type)?;
        let common = self.comparison_type(left.sql_type, right.sql_type)?;
        let mut operands = [self.convert(left, common)?, self.convert(right, common)?];
        self.guard_operands(&mut operands, common)?;
        Ok(Box::new(operands))
    }

    /// Expands a row comparison. For example, `(a, b) < (c, d)` becomes `a < c OR a = c AND b < d`.
    pub(super) fn compare_rows(
        &mut self,
        op: CompareOp,
        left: Vec<Typed>,
        right: Vec<Typed>,
    ) -> Result<Expr> {
        if left.len() != right.len() {
            return Err(SqlError::syntax(format!(
                "cannot compare a row of {} values with a row of {}",
                left.len(),
                right.len()
            )));
        }

        let size: usize = left.iter().chain(&right).map(|typed| super::size_of_expr(&typed.expr)).sum();
        self.grow(left.len().saturating_mul(size))?;

        let pairs = left
            .into_iter()
            .zip(right)
            .map(|(left, right)| self.comparison_operands(left, right))
            .collect::<Result<Vec<_>>>()?;

        let equal =
            |count: usize| pairs[..count].iter().map(|pair| Expr::Compare(CompareOp::Equal, pair.clone()));
        let strict = match op {
            CompareOp::Less | CompareOp::LessOrEqual => CompareOp::Less,
            CompareOp::Greater | CompareOp::GreaterOrEqual => CompareOp::Greater,
            _ => return Ok(Expr::And(equal(pairs.len()).collect()).negated_if(op == CompareOp::NotEqual)),
        };

        let decided_at = |(index, pair): (usize, &[Expr; 2])| {
            let last =
                Expr::Compare(if index + 1 == pairs.len() { op } else { strict }, Box::new(pair.clone()));
            Expr::And(equal(index).chain([last]).collect())
        };
        Ok(Expr::Or(pairs.iter().map(|pair| &**pair).enumerate().map(decided_at).collect()))
    }

    fn arithmetic(&mut self, op: ArithmeticOp, left: Typed, right: Typed) -> Result<Typed> {
        use ArithmeticOp::{Add, Divide, Multiply, Subtract};
        use SqlType::{BigInt, Date, Interval as Length, Timestamp, Unknown};

        let infer_type = |operand: &Typed, other: SqlType| match (operand.sql_type, other) {
            (Unknown, Length) if matches!(op, Add | Subtract) => Timestamp,
            (Unknown, Length) => SqlType::Float,
            (Unknown, Date | Timestamp) => match &operand.expr {
                Expr::Literal(text) if crate::cast(text.clone(), Timestamp).is_ok() => Timestamp,
                _ => Length,
            },
            (Unknown, _) if other.is_number() => other.max(BigInt),
            (Unknown, _) => BigInt,
            (known, _) => known,
        };

        let left_type = infer_type(&left, right.sql_type);
        let right_type = infer_type(&right, left.sql_type);
        let mut sides = Box::new([self.convert(left, left_type)?, self.convert(right, right_type)?]);

        let result = match (left_type, op, right_type) {
            (left, _, right) if left.is_number() && right.is_number() => left.max(right).max(BigInt),
            (Date, Add | Subtract, days) if days.is_integer() => {
                let day = Expr::Literal(Datum::Interval(Interval::from_micros(MICROS_PER_DAY)));
                sides[1] =
                    Expr::Arithmetic(Multiply, Box::new([day, std::mem::replace(&mut sides[1], Expr::NULL)]));
                Date
            }
            (Date | Timestamp, Add | Subtract, Length) | (Length, Add, Date | Timestamp) => Timestamp,
            (Date | Timestamp, Subtract, Date | Timestamp) | (Length, Add | Subtract, Length) => Length,
            (Length, Multiply | Divide, number) | (number, Multiply, Length) if number.is_number() => Length,
            (left, _, right) if left.is_datetime() || right.is_datetime() => {
                return Err(type_error(format!(
                    "invalid operand types for arithmetic: {left} and {right}; use DATEADD, SINCE_EPOCH \
                     or an INTERVAL"
                )));
            }
            (left, _, right) => {
                return Err(type_error(format!("invalid operand types for arithmetic: {left} and {right}")));
            }
        };

        Ok(Typed::new(Expr::Arithmetic(op, sides), result))
    }

    pub(super) fn between(&mut self, value: &'a E, low: &'a E, high: &'a E) -> Result<Expr> {
        let value = self.expr(value)?;
        let low = self.expr(low)?;
        let high = self.expr(high)?;

        let value_copy = self.copy(&value)?;
        let from = self.comparison(CompareOp::GreaterOrEqual, value, low)?;
        let to = self.comparison(CompareOp::LessOrEqual, value_copy, high)?;
        Ok(Expr::And(vec![from, to]))
    }

    fn in_list(&mut self, value: &'a E, list: &'a [E]) -> Result<Expr> {
        if let E::Tuple(values) = value {
            let equal = |row: &'a E| {
                let E::Tuple(row) = row else { return Err(SqlError::syntax("expected a list of rows")) };
                let left = self.exprs(values)?;
                let right = self.exprs(row)?;
                self.compare_rows(CompareOp::Equal, left, right)
            };
            return list.iter().map(equal).collect::<Result<_>>().map(Expr::Or);
        }

        let all = self.exprs(std::iter::once(value).chain(list))?;
        let is_exact = |typed: &Typed| typed.sql_type.is_number() && typed.sql_type != SqlType::Float;
        let has_float = all.iter().any(|typed| typed.sql_type == SqlType::Float);
        if !(has_float && is_exact(&all[0]) && all[1..].iter().any(is_exact)) {
            return self.membership(all);
        }

        // As with `=`, exact numbers are compared exactly, even if the list also contains a FLOAT.
        let (exact, mut others): (Vec<Typed>, Vec<Typed>) = all.into_iter().partition(is_exact);
        others.insert(0, self.copy(&exact[0])?);
        Ok(Expr::Or(vec![self.membership(exact)?, self.membership(others)?]))
    }

    /// Plans `all[0] IN (all[1], …)`, converting all operands to their common type.
    pub(super) fn membership(&mut self, mut all: Vec<Typed>) -> Result<Expr> {
        self.align_tokens(&mut all, TokenUse::Equality)?;
        let (mut list, common) = self.unify(all, "compare")?;
        self.guard_operands(&mut list, common)?;

        let value = list.remove(0);
        let literal = |expr: &Expr| if let Expr::Literal(datum) = expr { Some(datum.clone()) } else { None };

        Ok(match list.iter().map(literal).collect::<Option<Vec<Datum>>>() {
            _ if list.len() == 1 => Expr::compare(CompareOp::Equal, value, list.remove(0)),
            Some(mut literals) => {
                self.spend(crate::budget::steps_of(&literals) * (literals.len() + 1).ilog2() as usize)?;
                literals.sort_unstable();
                Expr::In(Box::new(value), literals.into())
            }
            None => Expr::Any(CompareOp::Equal, Box::new([value, Expr::Array(list)])),
        })
    }

    fn in_subquery(&mut self, value: &'a E, query: &'a ast::Query) -> Result<Expr> {
        let E::Tuple(values) = value else {
            let value = self.expr(value)?;
            let (node, column) = self.column_query(query)?;
            let [value, column] = *self.comparison_operands(value, column)?;
            return Ok(Expr::InSubquery(Box::new(value), self.subquery(node, Some(column))?));
        };

        // The result is true if any row is equal, NULL if any comparison is unknown, and false otherwise.
        let values = self.exprs(values)?;
        let relation = self.query(query)?;
        if values.iter().any(|value| value.expr.is_volatile()) {
            return Err(SqlError::unsupported("a volatile function in a row before IN (SELECT …)"));
        }

        let Relation { node, fields } = self.repeatable(relation)?;
        let equal =
            self.compare_rows(CompareOp::Equal, values, fields.iter().map(super::Field::typed).collect())?;
        self.grow(size_of_node(&node) + super::size_of_expr(&equal))?;

        let possible_match = Expr::Coalesce(vec![equal.clone(), Expr::Literal(true.into())]);
        let definite_match = self.subquery(node.clone().filter(equal.conjuncts()), None)?;
        let possible_match = self.subquery(node.filter(vec![possible_match]), None)?;

        Ok(Expr::Case(vec![
            Expr::Subquery(SubqueryUse::Exists, definite_match),
            Expr::Literal(true.into()),
            Expr::Subquery(SubqueryUse::Exists, possible_match),
            Expr::NULL,
            Expr::Literal(false.into()),
        ]))
    }

    fn any(&mut self, value: &'a E, op: CompareOp, array: &'a E) -> Result<Expr> {
        let array = match array {
            E::Subquery(query) if op == CompareOp::Equal => return self.in_subquery(value, query),
            E::Subquery(query) => self.subquery_value(SubqueryUse::Array, query)?,
            _ => self.expr(array)?,
        };

        let value = self.expr(value)?;
        let (value, array) = if self.is_token(&value) || self.is_token(&array) {
            (self.as_token(value, TokenUse::Equality)?, self.as_token(array, TokenUse::Elements)?)
        } else {
            (value, array)
        };

        let array = self.adopt_type(array, value.sql_type.array())?;
        let element = match array.sql_type {
            SqlType::Unknown => SqlType::Unknown,
            other => {
                other.element().ok_or_else(|| type_error(format!("expected an array, found {other}")))?
            }
        };
        let value = self.adopt_type(value, element)?;
        let common = self.comparison_type(value.sql_type, element)?;

        let mut operands = [self.convert(value, common)?, self.convert(array, common.array())?];
        self.guard_operands(&mut operands, common)?;
        Ok(Expr::Any(op, Box::new(operands)))
    }

    fn like(&mut self, name: &str, mut arguments: Vec<Typed>, escape: Option<&'a E>) -> Result<Expr> {
        arguments.push(match escape {
            Some(escape) => self.expr(escape)?,
            None => Typed::literal(""),
        });
        Ok(self.apply(name, arguments)?.expr)
    }

    fn case(
        &mut self,
        operand: Option<&'a E>,
        branches: &'a [ast::CaseWhen],
        otherwise: Option<&'a E>,
    ) -> Result<Typed> {
        let operand = match operand.map(|operand| self.expr(operand)).transpose()? {
            Some(untyped) if untyped.sql_type == SqlType::Unknown && self.is_postgresql() => {
                Some(Typed::new(self.convert(untyped, SqlType::Text)?, SqlType::Text))
            }
            other => other,
        };

        let mut conditions = Vec::new();
        let mut values = Vec::new();
        for ast::CaseWhen { condition, result } in branches {
            conditions.push(match &operand {
                Some(operand) => {
                    let left = self.copy(operand)?;
                    let right = self.expr(condition)?;
                    Expr::Compare(CompareOp::Equal, self.comparison_operands(left, right)?)
                }
                None => self.condition(condition)?,
            });
            values.push(self.expr(result)?);
        }

        values.extend(self.exprs(otherwise)?);
        self.build_case(conditions, values)
    }

    /// Builds a CASE expression. An extra element in `values` is the ELSE result, which defaults to NULL.
    pub(super) fn build_case(&mut self, conditions: Vec<Expr>, mut values: Vec<Typed>) -> Result<Typed> {
        values.resize(conditions.len() + 1, Typed::literal(Datum::Null));
        let is_integral = values.iter().all(Typed::has_only_integers);

        // Among types that convert to each other, PostgreSQL prefers that of the ELSE result.
        let rotation = usize::from(self.is_postgresql());
        values.rotate_right(rotation);
        let (mut values, sql_type) = self.unify(values, "combine")?;
        values.rotate_left(rotation);

        let mut values = values.into_iter();
        let mut parts: Vec<Expr> =
            conditions.into_iter().zip(&mut values).flat_map(<[Expr; 2]>::from).collect();
        parts.extend(values);
        Ok(Typed { is_integral, ..Typed::new(Expr::Case(parts), sql_type) })
    }

    fn cast(&mut self, mut operand: Typed, to: &ast::DataType) -> Result<Typed> {
        let type_text = to.to_string().to_ascii_lowercase().replace("pg_catalog.", "").replace('"', "");
        self.spend(type_text.len())?;
        let (name, rest) = type_text.split_once('(').unwrap_or((&type_text, ")"));
        let (sizes, rest) = rest.split_once(')').unwrap_or_default();
        let name = format!("{name}{rest}");
        if name == "token" {
            return self.as_token(operand, TokenUse::Cast);
        }

        if let Some(function) =
            self.context.extension.and_then(|extension| extension.cast(operand.sql_type, &name))
        {
            return self.invoke(function, vec![operand]);
        }

        let to = SqlType::named(&name).ok_or_else(|| type_error(format!("type {name} does not exist")))?;
        let from = operand.sql_type;
        operand = Typed::new(self.convert(operand, to)?, to);

        let places = sizes.split_once(',').and_then(|(_, places)| places.trim().parse::<i64>().ok());
        operand = match (from, to, places) {
            (_, SqlType::Decimal, Some(places)) => {
                self.apply("round", vec![operand, Typed::literal(places)])?
            }
            (SqlType::Date, SqlType::Text, _) => self.apply("left", vec![operand, Typed::literal(10)])?,
            _ => operand,
        };

        let operand = self.untracked(operand);
        let Some(sized) = sized_type(to, sizes) else { return Ok(operand) };
        let check = Function::metered(&sized.to_string(), "any -> same", move |args, _| {
            cast_to_column(&args[0], sized)
        });
        self.invoke(check, vec![operand])
    }

    /// Plans `array[n]`, where the array may be a qualified column.
    fn element(&mut self, root: &'a E, chain: &'a [ast::AccessExpr]) -> Result<Typed> {
        use ast::{AccessExpr, Subscript};

        let (array, index) = match (root, chain) {
            (_, [AccessExpr::Subscript(Subscript::Index { index })]) => (self.expr(root)?, index),
            (
                E::Identifier(table),
                [AccessExpr::Dot(E::Identifier(name)), AccessExpr::Subscript(Subscript::Index { index })],
            ) => (self.name(Some(table), name)?, index),
            // There is no record type, but an extension can emulate a field with a function named `.field`.
            (E::Nested(value), [AccessExpr::Dot(E::Identifier(field))]) => {
                let value = self.expr(value)?;
                return self.apply(&format!(".{}", field.value.to_ascii_lowercase()), vec![value]);
            }
            _ => return Err(SqlError::unsupported("this kind of subscript or field access")),
        };

        let index = self.expr(index)?;
        self.apply("_element", vec![array, index])
    }
}

/// Returns the string or binary type with the length written in a cast, such as `3` or `3 octets`.
fn sized_type(to: SqlType, length: &str) -> Option<Type> {
    let (max, unit) = length.split_once(' ').unwrap_or((length, ""));
    let max = max.parse().ok()?;
    match to {
        SqlType::Text => Some(Type::varchar(max, unit == "octets")),
        SqlType::Binary => Some(Type::Varbinary { max }),
        _ => None,
    }
}

/// Flattens `a op b op c …` into its operands. It uses a loop because long chains produce very deep trees.
pub(super) fn chain<'e>(mut expr: &'e E, op: &Op) -> Vec<&'e E> {
    let mut operands = Vec::new();
    while let E::BinaryOp { left, op: next, right } = expr
        && next == op
    {
        operands.push(&**right);
        expr = left;
    }

    operands.push(expr);
    operands.reverse();
    operands
}

pub(super) fn symbol_of(op: &Op) -> String {
    match op {
        Op::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
        other => other.to_string(),
    }
}

pub(super) fn arithmetic_op(symbol: &str) -> Option<ArithmeticOp> {
    Some(match symbol {
        "+" => ArithmeticOp::Add,
        "-" => ArithmeticOp::Subtract,
        "*" => ArithmeticOp::Multiply,
        "/" => ArithmeticOp::Divide,
        "%" => ArithmeticOp::Remainder,
        _ => return None,
    })
}

pub(super) fn comparison_of(symbol: &str) -> Option<CompareOp> {
    Some(match symbol {
        "=" => CompareOp::Equal,
        "<>" => CompareOp::NotEqual,
        "<" => CompareOp::Less,
        "<=" => CompareOp::LessOrEqual,
        ">" => CompareOp::Greater,
        ">=" => CompareOp::GreaterOrEqual,
        _ => return None,
    })
}

fn comparison(op: &Op) -> Result<CompareOp> {
    comparison_of(&op.to_string()).ok_or_else(|| SqlError::unsupported(format_args!("{op} with ANY or ALL")))
}

fn opposite(op: CompareOp) -> CompareOp {
    match op {
        CompareOp::Equal => CompareOp::NotEqual,
        CompareOp::Less => CompareOp::GreaterOrEqual,
        CompareOp::LessOrEqual => CompareOp::Greater,
        CompareOp::Greater => CompareOp::LessOrEqual,
        CompareOp::GreaterOrEqual => CompareOp::Less,
        _ => CompareOp::Equal,
    }
}
