//! Name resolution and type checking for expressions in materialized views and unique indexes.

use super::{
    super::{
        DdlError, DdlErrorKind, Position, Result,
        statement::{ColumnRef, Expr, ExprKind, Literal, LiteralKind},
    },
    columns, find_column,
};
use crate::{
    catalog::{CompareOp, TableDef},
    expression::{Condition, DatePart, Expression, Function},
    token::is_token,
    types::{Type, VALUE_BYTES_MAX},
    value::{Value, convert},
};

/// The expected type of an operand: a description, and a predicate that accepts the matching types.
pub(super) type ExpectedType = (&'static str, fn(Type) -> bool);

pub(super) const NUMBER: ExpectedType = ("a number", is_number);
pub(super) const TIME: ExpectedType = ("TIMESTAMP", |found| matches!(found, Type::Timestamp));
const TEXT: ExpectedType = ("VARCHAR", |found| matches!(found, Type::Varchar { .. }));
const INTEGER: ExpectedType = ("an integer", Type::is_integer);

/// The table or stream that an expression reads, with its name or alias.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) table: &'a TableDef,
    pub(super) name: &'a str,
}

/// A resolved expression with its result type.
#[derive(Clone, Debug)]
pub(super) struct Typed {
    pub(super) expression: Expression,
    /// The result type, or `None` for an untyped NULL.
    pub(super) value_type: Option<Type>,
    pub(super) nullable: bool,
    at: Position,
}

impl Source<'_> {
    pub(super) fn column(&self, reference: &ColumnRef) -> Result<usize> {
        if let Some(table) = reference.table.as_ref().filter(|table| table.text != self.name) {
            return Err(
                DdlErrorKind::Syntax.at(table.at, format!("expected {}, found {}", self.name, table.text))
            );
        }
        find_column(self.table, &reference.column)
    }

    pub(super) fn value(&self, expr: &Expr) -> Result<Typed> {
        let typed =
            |expression, value_type, nullable| Ok(Typed { expression, value_type, nullable, at: expr.at });
        match &expr.kind {
            ExprKind::Column(reference) => {
                // TRUE and FALSE are not reserved words, so a column of that name takes precedence.
                let column = match (self.column(reference), &reference.table, &*reference.column.text) {
                    (Err(_), None, word @ ("TRUE" | "FALSE")) => {
                        return typed(literal(word == "TRUE"), Some(Type::Boolean), false);
                    }
                    (column, ..) => column?,
                };

                let definition = &self.table.columns[column];
                typed(Expression::Column(column), Some(definition.column_type), definition.nullable)
            }
            ExprKind::Literal(kind) => {
                let value = columns::literal_value(&Literal { kind: kind.clone(), at: expr.at })?;
                let value_type = type_of(&value);
                let nullable = value == Value::Null;
                typed(Expression::Literal(value), value_type, nullable)
            }
            ExprKind::Negate(operand) => {
                let operand = self.number(operand)?;
                typed(
                    Expression::Negate(Box::new(operand.expression)),
                    computed_type(&[operand.value_type]),
                    operand.nullable,
                )
            }
            ExprKind::Arithmetic { op, operands } => {
                let left = self.number(&operands[0])?;
                let right = self.number(&operands[1])?;
                let value_type = computed_type(&[left.value_type, right.value_type]);
                let nullable = left.nullable || right.nullable;
                let left = Box::new(left.expression);
                let right = Box::new(right.expression);
                typed(Expression::Arithmetic { op: *op, left, right }, value_type, nullable)
            }
            ExprKind::Call { function, arguments } => self.call(*function, arguments, expr.at),
            ExprKind::Case { branches, otherwise } => self.case(branches, otherwise.as_deref(), expr.at),
            ExprKind::Cast { operand, to } => {
                let mut operand = self.value(operand)?;
                if operand.value_type == Some(Type::Boolean) && matches!(to, Type::Varchar { .. }) {
                    let arguments = vec![
                        operand.expression,
                        literal(true),
                        literal("true"),
                        literal(false),
                        literal("false"),
                    ];
                    operand.expression = Expression::Call { function: Function::Decode, arguments };
                    operand.nullable = true;
                }

                typed(
                    Expression::Cast { operand: Box::new(operand.expression), to: *to },
                    Some(*to),
                    operand.nullable,
                )
            }
            ExprKind::Aggregate { .. } => Err(DdlError::at(
                expr.at,
                "an aggregate is not allowed inside an expression in a materialized view or index",
            )),
            ExprKind::Compare { .. }
            | ExprKind::IsNull(_)
            | ExprKind::Not(_)
            | ExprKind::And(_)
            | ExprKind::Or(_) => Err(DdlErrorKind::Syntax.at(expr.at, "expected a value, found a condition")),
        }
    }

    pub(super) fn condition(&self, expr: &Expr) -> Result<Condition> {
        let all = |list: &[Expr]| list.iter().map(|expr| self.condition(expr)).collect::<Result<Vec<_>, _>>();
        Ok(match &expr.kind {
            ExprKind::Compare { op, operands } => {
                self.check_tokens(operands)?;
                let mut sides = [self.value(&operands[0])?, self.value(&operands[1])?];
                check_comparable(&mut sides)?;
                let [left, right] = sides.map(|side| side.expression);
                Condition::Compare { op: *op, left, right }
            }
            ExprKind::IsNull(operand) => Condition::IsNull(self.value(operand)?.expression),
            ExprKind::Not(operand) => Condition::Not(Box::new(self.condition(operand)?)),
            ExprKind::And(list) => Condition::And(all(list)?),
            ExprKind::Or(list) => Condition::Or(all(list)?),
            _ => match self.value(expr)? {
                Typed { expression: left, value_type: Some(Type::Boolean), .. } => {
                    Condition::Compare { op: CompareOp::Equal, left, right: literal(true) }
                }
                _ => return Err(DdlErrorKind::Syntax.at(expr.at, "expected a condition, found a value")),
            },
        })
    }

    /// Rejects a comparison of a token with anything else, which could never be equal.
    pub(super) fn check_tokens(&self, [left, right]: &[Expr; 2]) -> Result<()> {
        let is_token_column = |expr: &Expr| match &expr.kind {
            ExprKind::Column(reference) => {
                self.column(reference).is_ok_and(|column| self.table.columns[column].is_token())
            }
            _ => false,
        };

        for (column, other) in [(left, right), (right, left)] {
            let is_token = is_token_column(other)
                || matches!(&other.kind, ExprKind::Literal(LiteralKind::Text(text)) if is_token(text));
            if is_token_column(column) && !is_token {
                let message = "a TOKEN column can be compared only with a token; get one from /api/v1/tokens";
                return Err(DdlError::at(other.at, message));
            }
        }

        Ok(())
    }

    fn number(&self, expr: &Expr) -> Result<Typed> {
        self.operand(expr, NUMBER)
    }

    pub(super) fn operand(&self, expr: &Expr, (wanted, fits): ExpectedType) -> Result<Typed> {
        let typed = self.value(expr)?;
        match typed.value_type {
            Some(found) if !fits(found) => Err(DdlErrorKind::Syntax
                .at(expr.at, format!("expected {wanted}, found {}", describe(expr, found)))),
            _ => Ok(typed),
        }
    }

    fn call(&self, function: Function, arguments: &[Expr], at: Position) -> Result<Typed> {
        let first = |wanted| self.operand(&arguments[0], wanted);
        let (argument, value_type) = match function {
            Function::Coalesce => {
                let values = arguments.iter().map(|argument| self.value(argument));
                let mut values = values.collect::<Result<Vec<_>, _>>()?;
                let value_type = unify_types(&mut values.iter_mut().collect::<Vec<_>>())?;
                let nullable = values.iter().all(|value| value.nullable);
                let arguments = values.into_iter().map(|value| value.expression).collect();
                let expression = Expression::Call { function, arguments };
                return Ok(Typed { expression, value_type, nullable, at });
            }
            Function::Decode => return self.decode(arguments, at),
            Function::DateAdd(_) => return self.strict_call(function, arguments, [INTEGER, TIME], at),
            Function::Upper | Function::Lower | Function::Concat => {
                return self.strict_call(function, arguments, [TEXT, TEXT], at);
            }
            Function::Substring => return self.strict_call(function, arguments, [TEXT, INTEGER], at),
            Function::Abs => {
                let argument = first(NUMBER)?;
                let value_type = computed_type(&[argument.value_type]);
                (argument, value_type)
            }
            Function::Truncate(_) | Function::TimeWindow { .. } => (first(TIME)?, Some(Type::Timestamp)),
            Function::Extract(DatePart::Second) => (first(TIME)?, Some(Type::Decimal)),
            Function::Extract(_) => (first(TIME)?, Some(Type::Integer)),
            Function::SinceEpoch(_) => (first(TIME)?, Some(Type::BigInt)),
            Function::ToTimestamp(_) => (first(INTEGER)?, Some(Type::Timestamp)),
        };

        let nullable = argument.nullable;
        let expression = Expression::Call { function, arguments: vec![argument.expression] };
        Ok(Typed { expression, value_type, nullable, at })
    }

    /// Checks a call to a function that returns NULL if any argument is NULL. `wanted` holds the expected
    /// types of the first argument and of the remaining arguments.
    fn strict_call(
        &self,
        function: Function,
        arguments: &[Expr],
        wanted: [ExpectedType; 2],
        at: Position,
    ) -> Result<Typed> {
        let values = arguments
            .iter()
            .enumerate()
            .map(|(index, argument)| self.operand(argument, wanted[index.min(1)]));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let value_type = match function {
            Function::DateAdd(_) => Some(Type::Timestamp),
            Function::Substring if values[0].value_type.is_some() => values[0].value_type,
            _ => Some(Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true }),
        };

        let nullable = values.iter().any(|value| value.nullable);
        let arguments = values.into_iter().map(|value| value.expression).collect();
        Ok(Typed { expression: Expression::Call { function, arguments }, value_type, nullable, at })
    }

    fn decode(&self, arguments: &[Expr], at: Position) -> Result<Typed> {
        let values = arguments.iter().map(|argument| self.value(argument));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;

        // The arguments are the value, then (search, result) pairs, then an optional default.
        let has_default = values.len().is_multiple_of(2);
        let (value, rest) = values.split_first_mut().expect("the parser requires three arguments");
        let (pairs, default) = rest.as_chunks_mut::<2>();

        let mut searches = Vec::new();
        let mut results = Vec::new();
        for [search, result] in pairs {
            searches.push(search);
            results.push(result);
        }

        results.extend(default);
        for search in searches {
            let mut sides = [value.clone(), search.clone()];
            check_comparable(&mut sides)?;
            let [_, side] = sides;
            *search = side;
        }

        let value_type = unify_types(&mut results)?;
        let nullable = !has_default || results.iter().any(|result| result.nullable);
        let arguments = values.into_iter().map(|value| value.expression).collect();
        let expression = Expression::Call { function: Function::Decode, arguments };
        Ok(Typed { expression, value_type, nullable, at })
    }

    fn case(&self, branches: &[[Expr; 2]], otherwise: Option<&Expr>, at: Position) -> Result<Typed> {
        let conditions = branches.iter().map(|[condition, _]| self.condition(condition));
        let conditions = conditions.collect::<Result<Vec<_>, _>>()?;
        let values = branches.iter().map(|[_, value]| value).chain(otherwise).map(|value| self.value(value));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;

        let value_type = unify_types(&mut values.iter_mut().collect::<Vec<_>>())?;
        let nullable = otherwise.is_none() || values.iter().any(|value| value.nullable);
        let otherwise = if otherwise.is_some() { values.pop() } else { None };
        let otherwise = otherwise.map(|value| Box::new(value.expression));
        let branches = conditions.into_iter().zip(values.into_iter().map(|value| value.expression)).collect();

        Ok(Typed { expression: Expression::Case { branches, otherwise }, value_type, nullable, at })
    }
}

fn literal(value: impl Into<Value>) -> Expression {
    Expression::Literal(value.into())
}

fn is_number(found: Type) -> bool {
    found.is_integer() || matches!(found, Type::Float | Type::Decimal)
}

/// Describes an expression and its type for use in messages.
fn describe(expr: &Expr, found: Type) -> String {
    match &expr.kind {
        ExprKind::Column(reference) => format!("column {}, which is {found}", reference.column.text),
        _ => format!("{}", TypeName(found)),
    }
}

/// A wrapper that displays a type without its length.
struct TypeName(Type);

impl std::fmt::Display for TypeName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Type::Varchar { .. } => f.write_str("VARCHAR"),
            Type::Varbinary { .. } => f.write_str("VARBINARY"),
            other => other.fmt(f),
        }
    }
}

fn type_of(value: &Value) -> Option<Type> {
    Some(match value {
        Value::Null => return None,
        Value::TinyInt(_) => Type::TinyInt,
        Value::SmallInt(_) => Type::SmallInt,
        Value::Integer(_) => Type::Integer,
        Value::BigInt(_) => Type::BigInt,
        Value::Float(_) => Type::Float,
        Value::Decimal(_) => Type::Decimal,
        Value::Varchar(text) => Type::Varchar { max: (text.chars().count() as u32).max(1), in_bytes: false },
        Value::Varbinary(bytes) => Type::Varbinary { max: (bytes.len() as u32).max(1) },
        Value::Timestamp(_) => Type::Timestamp,
    })
}

/// Returns the result type of arithmetic on `operands`. It is BIGINT if they are all untyped NULLs.
fn computed_type(operands: &[Option<Type>]) -> Option<Type> {
    let has = |wanted| operands.contains(&Some(wanted));
    if has(Type::Float) {
        Some(Type::Float)
    } else if has(Type::Decimal) {
        Some(Type::Decimal)
    } else {
        Some(Type::BigInt)
    }
}

/// Converts string literals to TIMESTAMP, BOOLEAN or UUID if any of the values has that type.
fn coerce_string_literals(values: &mut [&mut Typed]) -> Result<()> {
    let mut types = values.iter().filter_map(|value| value.value_type);
    let Some(wanted) = types.find(|found| matches!(found, Type::Timestamp | Type::Boolean | Type::Uuid))
    else {
        return Ok(());
    };

    for value in values {
        if let Expression::Literal(literal @ Value::Varchar(_)) = &value.expression {
            let parsed = convert(literal, wanted);
            let parsed = parsed.map_err(|error| DdlError::conversion(value.at, &error))?;
            value.expression = Expression::Literal(parsed);
            value.value_type = Some(wanted);
        }
    }

    Ok(())
}

fn check_comparable(sides: &mut [Typed; 2]) -> Result<()> {
    let [left, right] = sides;
    coerce_string_literals(&mut [&mut *left, &mut *right])?;
    let Some(left_type) = left.value_type else { return Ok(()) };
    let Some(right_type) = right.value_type else { return Ok(()) };

    let is_comparable = is_number(left_type) && is_number(right_type)
        || TypeName(left_type).to_string() == TypeName(right_type).to_string();
    if is_comparable {
        return Ok(());
    }

    Err(DdlError::at(
        right.at,
        format!("cannot compare {} with {}", TypeName(left_type), TypeName(right_type)),
    ))
}

/// Returns the common type of alternative results, such as CASE branches, and inserts casts where needed.
fn unify_types(values: &mut [&mut Typed]) -> Result<Option<Type>> {
    coerce_string_literals(values)?;
    let types: Vec<Type> = values.iter().filter_map(|value| value.value_type).collect();
    let Some(first) = types.first().copied() else { return Ok(None) };
    if types.iter().all(|other| *other == first) {
        return Ok(Some(first));
    }

    if types.iter().all(|found| is_number(*found)) {
        let wanted = computed_type(&types.iter().copied().map(Some).collect::<Vec<_>>());
        for value in values {
            let needs_cast = value.value_type.is_some_and(|found| found.is_integer())
                && wanted != Some(Type::BigInt)
                || value.value_type == Some(Type::Decimal) && wanted == Some(Type::Float);
            if needs_cast && let Some(to) = wanted {
                let operand = std::mem::replace(&mut value.expression, Expression::Literal(Value::Null));
                value.expression = Expression::Cast { operand: Box::new(operand), to };
            }
        }

        return Ok(wanted);
    }

    let mut longest = first;
    for (found, value) in types.iter().zip(values.iter().filter(|value| value.value_type.is_some())) {
        longest = match (longest, *found) {
            (Type::Varchar { max: left, in_bytes: false }, Type::Varchar { max: right, in_bytes: false }) => {
                Type::Varchar { max: left.max(right), in_bytes: false }
            }
            (Type::Varchar { .. }, Type::Varchar { .. }) => {
                Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true }
            }
            (Type::Varbinary { max: left }, Type::Varbinary { max: right }) => {
                Type::Varbinary { max: left.max(right) }
            }
            _ => {
                let message =
                    format!("result types {} and {} are incompatible", TypeName(longest), TypeName(*found));
                return Err(DdlError::at(value.at, message));
            }
        };
    }

    Ok(Some(longest))
}
