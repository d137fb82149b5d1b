//! A precedence-climbing parser for expressions in materialized views and unique indexes.

use super::{
    super::{
        DdlError, Position, Result,
        statement::{AggregateFunction, ColumnRef, Expr, ExprKind, Literal, LiteralKind},
        tokens::{Tokens, upper_name},
    },
    columns,
};
use crate::{
    catalog::{CompareOp, TimeUnit},
    expression::{DatePart, Function},
    lexer::Kind,
    types::{Type, VALUE_BYTES_MAX},
    value::{ArithmeticOp, decimal::DECIMAL_SCALE},
};

/// The maximum nesting depth of the parser.
const NESTING_MAX: usize = 40;

/// The maximum number of nodes in an expression. This also bounds the tree depth of long operator chains.
const SIZE_MAX: usize = 300;

/// The lowest operator precedence. The constants that follow bind increasingly tightly.
const OR: u8 = 1;
const AND: u8 = 2;
const NOT: u8 = 3;
const COMPARISON: u8 = 4;
const SUM: u8 = 5;
const PRODUCT: u8 = 6;
const SIGN: u8 = 7;

pub(super) fn expression(tokens: &mut Tokens<'_>) -> Result<Expr> {
    subexpression(tokens, 0, 0)
}

fn check_size(size: usize, position: Position) -> Result<()> {
    if size > SIZE_MAX {
        return Err(DdlError::at(position, format!("expression is too complex: more than {SIZE_MAX} nodes")));
    }
    Ok(())
}

impl Expr {
    fn new(kind: ExprKind, at: Position) -> Result<Expr> {
        let size = 1 + kind.parts().iter().map(|part| part.size).sum::<usize>();
        check_size(size, at)?;
        Ok(Expr { kind, at, size })
    }

    /// Clones the expression, charging the copy to the script's memory limit.
    fn copy(&self, tokens: &mut Tokens<'_>) -> Result<Expr> {
        tokens.count_copy(self.bytes())?;
        Ok(self.clone())
    }

    fn bytes(&self) -> usize {
        size_of::<Expr>()
            + match &self.kind {
                ExprKind::Literal(LiteralKind::Number(text) | LiteralKind::Text(text)) => text.len(),
                ExprKind::Literal(LiteralKind::Binary(bytes)) => bytes.len(),
                kind => kind.parts().into_iter().map(Expr::bytes).sum(),
            }
    }
}

/// Parses an expression, consuming only operators whose precedence is higher than `above`.
fn subexpression(tokens: &mut Tokens<'_>, above: u8, depth: usize) -> Result<Expr> {
    if depth > NESTING_MAX {
        return Err(DdlError::at(tokens.at(), "the expression is nested too deeply"));
    }

    let at = tokens.at();
    let mut left = if above <= NOT && tokens.accept("NOT") {
        let operand = subexpression(tokens, NOT, depth + 1)?;
        Expr::new(ExprKind::Not(Box::new(operand)), at)?
    } else {
        signed(tokens, depth)?
    };

    loop {
        let at = tokens.at();
        if let Some((op, precedence)) = arithmetic_op(tokens).filter(|(_, precedence)| *precedence > above) {
            tokens.take();
            let right = subexpression(tokens, precedence, depth + 1)?;
            left = Expr::new(ExprKind::Arithmetic { op, operands: Box::new([left, right]) }, at)?;
        } else if above < COMPARISON && begins_comparison(tokens) {
            left = comparison(tokens, left, depth)?;
        } else if above < AND && tokens.accept("AND") {
            let right = subexpression(tokens, AND, depth + 1)?;
            left = match left.kind {
                ExprKind::And(mut all) => {
                    all.push(right);
                    Expr::new(ExprKind::And(all), left.at)?
                }
                kind => Expr::new(ExprKind::And(vec![Expr { kind, ..left }, right]), at)?,
            };
        } else if above < OR && tokens.accept("OR") {
            let right = subexpression(tokens, OR, depth + 1)?;
            left = match left.kind {
                ExprKind::Or(mut any) => {
                    any.push(right);
                    Expr::new(ExprKind::Or(any), left.at)?
                }
                kind => Expr::new(ExprKind::Or(vec![Expr { kind, ..left }, right]), at)?,
            };
        } else if above < SUM && tokens.accept("||") {
            let arguments = vec![left, subexpression(tokens, SUM, depth + 1)?];
            left = Expr::new(ExprKind::Call { function: Function::Concat, arguments }, at)?;
        } else if tokens.is_next("LIKE") {
            return Err(
                tokens.unsupported(&format!("{} in a materialized view or unique index", tokens.found()))
            );
        } else {
            return Ok(left);
        }
    }
}

fn arithmetic_op(tokens: &Tokens<'_>) -> Option<(ArithmeticOp, u8)> {
    Some(match tokens.peek().text {
        "+" => (ArithmeticOp::Add, SUM),
        "-" => (ArithmeticOp::Subtract, SUM),
        "*" => (ArithmeticOp::Multiply, PRODUCT),
        "/" => (ArithmeticOp::Divide, PRODUCT),
        "%" => (ArithmeticOp::Remainder, PRODUCT),
        _ => return None,
    })
}

fn compare_op(tokens: &Tokens<'_>) -> Option<CompareOp> {
    Some(match tokens.peek().text {
        "=" => CompareOp::Equal,
        "<>" | "!=" => CompareOp::NotEqual,
        "<" => CompareOp::Less,
        "<=" => CompareOp::LessOrEqual,
        ">" => CompareOp::Greater,
        ">=" => CompareOp::GreaterOrEqual,
        _ => return None,
    })
}

fn begins_comparison(tokens: &Tokens<'_>) -> bool {
    const WORDS: [&str; 3] = ["IS", "IN", "BETWEEN"];
    compare_op(tokens).is_some()
        || tokens.peek().is_any(&WORDS)
        || tokens.is_next("NOT") && tokens.peek_second().is_any(&["IN", "BETWEEN", "LIKE"])
}

/// Parses the operator and right side of a comparison with `left`.
fn comparison(tokens: &mut Tokens<'_>, left: Expr, depth: usize) -> Result<Expr> {
    let at = tokens.at();
    if let Some(op) = compare_op(tokens) {
        tokens.take();
        let right = subexpression(tokens, COMPARISON, depth + 1)?;
        return compare(op, left, right, at);
    }

    if tokens.accept("IS") {
        let is_not = tokens.accept("NOT");
        tokens.expect("NULL")?;
        return negated(is_not, Expr::new(ExprKind::IsNull(Box::new(left)), at)?);
    }

    let is_not = tokens.accept("NOT");
    let condition = if tokens.accept("BETWEEN") {
        let low = subexpression(tokens, COMPARISON, depth + 1)?;
        tokens.expect("AND")?;
        let high = subexpression(tokens, COMPARISON, depth + 1)?;
        let above = compare(CompareOp::GreaterOrEqual, left.copy(tokens)?, low, at)?;
        Expr::new(ExprKind::And(vec![above, compare(CompareOp::LessOrEqual, left, high, at)?]), at)?
    } else if tokens.accept("IN") {
        if tokens.peek_second().is("SELECT") {
            return Err(tokens.unsupported("a subquery in a materialized view or unique index"));
        }

        let mut size = 0;
        let any = tokens.parenthesized_list(|tokens| {
            let item = subexpression(tokens, COMPARISON, depth + 1)?;
            // The left operand is copied for each item.
            size += left.size;
            check_size(size, at)?;
            compare(CompareOp::Equal, left.copy(tokens)?, item, at)
        })?;

        Expr::new(ExprKind::Or(any), at)?
    } else {
        return Err(tokens.unsupported(&format!("{} in a materialized view or unique index", tokens.found())));
    };

    negated(is_not, condition)
}

fn compare(op: CompareOp, left: Expr, right: Expr, at: Position) -> Result<Expr> {
    Expr::new(ExprKind::Compare { op, operands: Box::new([left, right]) }, at)
}

fn negated(is_not: bool, condition: Expr) -> Result<Expr> {
    let at = condition.at;
    if is_not { Expr::new(ExprKind::Not(Box::new(condition)), at) } else { Ok(condition) }
}

/// Parses an operand with optional unary signs.
fn signed(tokens: &mut Tokens<'_>, depth: usize) -> Result<Expr> {
    let at = tokens.at();
    if !tokens.accept("-") {
        tokens.accept("+");
        return primary(tokens, depth + 1);
    }

    let operand = subexpression(tokens, SIGN, depth + 1)?;
    match operand.kind {
        ExprKind::Literal(LiteralKind::Number(digits)) if !digits.starts_with('-') => {
            if digits.parse::<u64>() == Ok(i64::MIN.unsigned_abs()) {
                let message =
                    format!("a view or index would treat -{digits} as a BIGINT: append .0 for a DECIMAL");
                tokens.query_mismatch = Some(DdlError::at(at, message));
            }
            Expr::new(ExprKind::Literal(LiteralKind::Number(format!("-{digits}"))), at)
        }
        _ => Expr::new(ExprKind::Negate(Box::new(operand)), at),
    }
}

fn primary(tokens: &mut Tokens<'_>, depth: usize) -> Result<Expr> {
    let at = tokens.at();
    if tokens.accept("(") {
        if tokens.is_next("SELECT") {
            return Err(tokens.unsupported("a subquery in a materialized view or unique index"));
        }

        let inner = subexpression(tokens, 0, depth + 1)?;
        tokens.expect(")")?;
        return Ok(inner);
    }

    let kind = match tokens.peek().kind {
        Kind::Number | Kind::String => literal(tokens)?,
        _ if tokens.is_next("NULL") => literal(tokens)?,
        _ if tokens.is_next("CASE") && !tokens.peek_second().is(".") => case(tokens, depth)?,
        _ if tokens.peek().is_name() && tokens.peek_second().is("(") => call(tokens, depth)?,
        _ => ExprKind::Column(column_ref(tokens)?),
    };

    Expr::new(kind, at)
}

fn literal(tokens: &mut Tokens<'_>) -> Result<ExprKind> {
    let Literal { kind, at } = columns::literal(tokens)?;
    if let LiteralKind::Number(digits) = &kind
        && let Some((_, fraction)) = digits.split_once('.')
        && !fraction.contains(['e', 'E'])
        && fraction.trim_end_matches('0').len() > DECIMAL_SCALE as usize
    {
        let message = format!("a view or index would round {digits:.40} to 12 places: append e0 for a FLOAT");
        tokens.query_mismatch = Some(DdlError::at(at, message));
    }

    Ok(ExprKind::Literal(kind))
}

fn column_ref(tokens: &mut Tokens<'_>) -> Result<ColumnRef> {
    let first = tokens.name("a column, a number, a string, a function or CASE")?;
    if tokens.accept(".") {
        return Ok(ColumnRef { table: Some(first), column: tokens.name("a column name")? });
    }
    Ok(ColumnRef { table: None, column: first })
}

/// Parses `CASE [value] WHEN … THEN … [ELSE …] END`.
fn case(tokens: &mut Tokens<'_>, depth: usize) -> Result<ExprKind> {
    tokens.expect("CASE")?;
    let value = if tokens.is_next("WHEN") { None } else { Some(subexpression(tokens, 0, depth + 1)?) };
    let mut branches = Vec::new();
    let mut size = 0;

    while tokens.accept("WHEN") {
        let at = tokens.at();
        let mut when = subexpression(tokens, 0, depth + 1)?;
        if let Some(value) = &value {
            size += value.size;
            check_size(size, at)?;
            when = compare(CompareOp::Equal, value.copy(tokens)?, when, at)?;
        }

        tokens.expect("THEN")?;
        branches.push([when, subexpression(tokens, 0, depth + 1)?]);
    }

    if branches.is_empty() {
        return Err(tokens.expected("WHEN"));
    }

    let otherwise =
        if tokens.accept("ELSE") { Some(Box::new(subexpression(tokens, 0, depth + 1)?)) } else { None };
    tokens.expect("END")?;
    Ok(ExprKind::Case { branches, otherwise })
}

const AGGREGATES: [(&str, AggregateFunction); 4] = [
    ("COUNT", AggregateFunction::Count),
    ("SUM", AggregateFunction::Sum),
    ("MIN", AggregateFunction::Min),
    ("MAX", AggregateFunction::Max),
];

/// Date part names. Each is both a one-argument function and a field for EXTRACT.
const PARTS: [(&str, DatePart); 16] = [
    ("YEAR", DatePart::Year),
    ("QUARTER", DatePart::Quarter),
    ("MONTH", DatePart::Month),
    ("DAY", DatePart::Day),
    ("DAY_OF_MONTH", DatePart::Day),
    ("DAYOFMONTH", DatePart::Day),
    ("DAY_OF_WEEK", DatePart::DayOfWeek),
    ("DAYOFWEEK", DatePart::DayOfWeek),
    ("DAY_OF_YEAR", DatePart::DayOfYear),
    ("DAYOFYEAR", DatePart::DayOfYear),
    ("WEEK", DatePart::Week),
    ("WEEK_OF_YEAR", DatePart::Week),
    ("WEEKDAY", DatePart::Weekday),
    ("HOUR", DatePart::Hour),
    ("MINUTE", DatePart::Minute),
    ("SECOND", DatePart::Second),
];

/// Parses a call to a scalar or aggregate function.
fn call(tokens: &mut Tokens<'_>, depth: usize) -> Result<ExprKind> {
    let unknown =
        tokens.unsupported(&format!("function {} in a materialized view or unique index", tokens.found()));
    let Some(name) = upper_name(&tokens.peek()) else { return Err(unknown) };
    tokens.take();
    tokens.expect("(")?;

    let kind = if let Some((_, function)) = AGGREGATES.into_iter().find(|(word, _)| *word == name) {
        aggregate(tokens, function, depth)?
    } else if let Some((_, part)) = PARTS.into_iter().find(|(word, _)| *word == name) {
        unary_call(tokens, Function::Extract(part), depth)?
    } else {
        function(tokens, &name, unknown, depth)?
    };

    tokens.expect(")")?;
    Ok(kind)
}

fn aggregate(tokens: &mut Tokens<'_>, function: AggregateFunction, depth: usize) -> Result<ExprKind> {
    if function == AggregateFunction::Count && tokens.accept("*") {
        return Ok(ExprKind::Aggregate { function, operand: None });
    }

    let is_distinct = function == AggregateFunction::Count && tokens.accept("DISTINCT");
    let function = if is_distinct { AggregateFunction::CountDistinct } else { function };
    Ok(ExprKind::Aggregate { function, operand: Some(Box::new(subexpression(tokens, 0, depth + 1)?)) })
}

fn unary_call(tokens: &mut Tokens<'_>, function: Function, depth: usize) -> Result<ExprKind> {
    Ok(ExprKind::Call { function, arguments: vec![subexpression(tokens, 0, depth + 1)?] })
}

fn argument_list(tokens: &mut Tokens<'_>, depth: usize) -> Result<Vec<Expr>> {
    let mut arguments = vec![subexpression(tokens, 0, depth + 1)?];
    while tokens.accept(",") {
        arguments.push(subexpression(tokens, 0, depth + 1)?);
    }
    Ok(arguments)
}

fn function(tokens: &mut Tokens<'_>, name: &str, unknown: DdlError, depth: usize) -> Result<ExprKind> {
    match name {
        "ABS" => unary_call(tokens, Function::Abs, depth),
        "COALESCE" | "NVL" | "IFNULL" => {
            Ok(ExprKind::Call { function: Function::Coalesce, arguments: argument_list(tokens, depth)? })
        }
        "DECODE" => {
            let arguments = argument_list(tokens, depth)?;
            if arguments.len() < 3 {
                return Err(tokens.expected("at least three arguments: DECODE(value, search, result)"));
            }
            Ok(ExprKind::Call { function: Function::Decode, arguments })
        }
        "UPPER" | "UCASE" => unary_call(tokens, Function::Upper, depth),
        "LOWER" | "LCASE" => unary_call(tokens, Function::Lower, depth),
        "CONCAT" => {
            Ok(ExprKind::Call { function: Function::Concat, arguments: argument_list(tokens, depth)? })
        }
        "SUBSTRING" | "SUBSTR" => substring(tokens, depth),
        "DATEADD" => {
            let function = Function::DateAdd(time_unit(tokens)?);
            tokens.expect(",")?;
            let count = subexpression(tokens, 0, depth + 1)?;
            tokens.expect(",")?;
            Ok(ExprKind::Call { function, arguments: vec![count, subexpression(tokens, 0, depth + 1)?] })
        }
        "MOD" => {
            let left = subexpression(tokens, 0, depth + 1)?;
            tokens.expect(",")?;
            let operands = Box::new([left, subexpression(tokens, 0, depth + 1)?]);
            Ok(ExprKind::Arithmetic { op: ArithmeticOp::Remainder, operands })
        }
        "CAST" => {
            let operand = Box::new(subexpression(tokens, 0, depth + 1)?);
            tokens.expect("AS")?;
            Ok(ExprKind::Cast { operand, to: cast_type(tokens)? })
        }
        "TRUNCATE" | "DATE_TRUNC" => {
            let unit = time_unit(tokens)?;
            tokens.expect(",")?;
            unary_call(tokens, Function::Truncate(unit), depth)
        }
        "TIME_WINDOW" => time_window(tokens, depth),
        "EXTRACT" => {
            let part = PARTS.into_iter().find(|(word, _)| tokens.accept(word));
            let (_, part) = part.ok_or_else(|| tokens.expected("a date or time field (YEAR to SECOND)"))?;
            if !tokens.accept("FROM") {
                tokens.expect(",")?;
            }

            unary_call(tokens, Function::Extract(part), depth)
        }
        "SINCE_EPOCH" | "TO_TIMESTAMP" => {
            let unit = epoch_unit(tokens)?;
            tokens.expect(",")?;
            let function = match name {
                "SINCE_EPOCH" => Function::SinceEpoch(unit),
                _ => Function::ToTimestamp(unit),
            };
            unary_call(tokens, function, depth)
        }
        "FROM_UNIXTIME" => unary_call(tokens, Function::ToTimestamp(TimeUnit::Second), depth),
        _ => Err(unknown),
    }
}

/// Parses the arguments of SUBSTRING: `text FROM first [FOR count]` or `text, first [, count]`.
fn substring(tokens: &mut Tokens<'_>, depth: usize) -> Result<ExprKind> {
    let mut arguments = vec![subexpression(tokens, 0, depth + 1)?];
    if !tokens.accept("FROM") {
        tokens.expect(",")?;
    }

    arguments.push(subexpression(tokens, 0, depth + 1)?);
    if tokens.accept("FOR") || tokens.accept(",") {
        arguments.push(subexpression(tokens, 0, depth + 1)?);
    }

    Ok(ExprKind::Call { function: Function::Substring, arguments })
}

/// Parses the target type of a CAST. VARCHAR and VARBINARY default to the maximum length.
fn cast_type(tokens: &mut Tokens<'_>) -> Result<Type> {
    let is_plain = !tokens.peek_second().is("(");
    let at = tokens.at();
    let rounds = !is_plain
        && matches!(
            tokens.statement().skip(3).take(2).map(|token| token.text).collect::<Vec<_>>()[..],
            [",", scale] if scale.parse().is_ok_and(|scale: u32| scale < DECIMAL_SCALE)
        );
    if rounds {
        tokens.query_mismatch =
            Some(DdlError::at(at, "a view or index would ignore the scale in a CAST to DECIMAL"));
    }
    if tokens.peek_second().is("VARYING") && tokens.statement().nth(2).is_some_and(|token| token.is("(")) {
        let message = "a view or index would ignore the length after VARYING: write VARCHAR(n)";
        tokens.query_mismatch = Some(DdlError::at(at, message));
    }

    Ok(match columns::column_type(tokens)? {
        Type::Varchar { .. } if is_plain => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
        Type::Varbinary { .. } if is_plain => Type::Varbinary { max: VALUE_BYTES_MAX },
        to => to,
    })
}

/// Parses `unit, count, time [, START | END]`.
fn time_window(tokens: &mut Tokens<'_>, depth: usize) -> Result<ExprKind> {
    let unit = time_unit(tokens)?;
    tokens.expect(",")?;

    let error = tokens.expected("a positive integer");
    let count =
        u32::try_from(tokens.number("a positive integer")?).ok().filter(|count| *count > 0).ok_or(error)?;
    tokens.expect(",")?;
    let arguments = vec![subexpression(tokens, 0, depth + 1)?];
    let mut end = false;
    if tokens.accept(",") {
        end = tokens.accept("END");
        if !end && !tokens.accept("START") {
            return Err(tokens.expected("START or END"));
        }
    }

    Ok(ExprKind::Call { function: Function::TimeWindow { unit, count, end }, arguments })
}

/// Parses SECOND, MILLISECOND or MICROSECOND.
fn epoch_unit(tokens: &mut Tokens<'_>) -> Result<TimeUnit> {
    let error = tokens.expected("SECOND, MILLISECOND or MICROSECOND");
    let unit = time_unit(tokens)?;
    let is_short = matches!(unit, TimeUnit::Second | TimeUnit::Millisecond | TimeUnit::Microsecond);
    if is_short { Ok(unit) } else { Err(error) }
}

/// Parses a time unit, written as a keyword or a string.
fn time_unit(tokens: &mut Tokens<'_>) -> Result<TimeUnit> {
    let units = [
        ("MICROSECOND", TimeUnit::Microsecond),
        ("MICROS", TimeUnit::Microsecond),
        ("MILLISECOND", TimeUnit::Millisecond),
        ("MILLIS", TimeUnit::Millisecond),
        ("SECOND", TimeUnit::Second),
        ("MINUTE", TimeUnit::Minute),
        ("HOUR", TimeUnit::Hour),
        ("DAY", TimeUnit::Day),
        ("WEEK", TimeUnit::Week),
        ("MONTH", TimeUnit::Month),
        ("QUARTER", TimeUnit::Quarter),
        ("YEAR", TimeUnit::Year),
    ];

    let is_next = |word: &str| match tokens.peek().plain_string() {
        Some(text) => text.eq_ignore_ascii_case(word),
        _ => tokens.is_next(word),
    };
    let Some((_, unit)) = units.into_iter().find(|(word, _)| is_next(word)) else {
        return Err(tokens.expected("a unit of time (MICROSECOND to YEAR)"));
    };

    tokens.take();
    Ok(unit)
}
