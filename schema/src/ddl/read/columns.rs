//! Parses column definitions, types and literals.

use super::super::{
    DdlError, DdlErrorKind, Result,
    deviation::Risk,
    statement::{Check, Column, Constraints, Default, Key, KeyKind, Literal, LiteralKind, Name},
    tokens::{Tokens, upper_name},
};
use super::postgres_types;
use crate::{
    lexer::Kind,
    types::{TEXT, Type, VALUE_BYTES_MAX, VARCHAR_CHARACTERS_MAX, VARCHAR_DEFAULT},
    value::decode_hex,
};

/// Parses a column definition and appends its inline constraints to `constraints`.
pub(super) fn column(tokens: &mut Tokens<'_>, constraints: &mut Constraints) -> Result<Column> {
    const CLAUSES: [&str; 6] = ["NOT", "DEFAULT", "PRIMARY", "UNIQUE", "ASSUMEUNIQUE", "PERSONAL"];

    let (name, spelling) = tokens.spelled_name("a column name")?;
    let declared = postgres_types::declared_type(tokens)?;
    let mut column = Column {
        name,
        spelling,
        column_type: declared.storage,
        refinement: declared.refinement,
        nullable: true,
        default: None,
        hidden: false,
        personal: false,
        added: 0,
    };

    loop {
        let at = tokens.at();
        let name = constraint_name(tokens)?;
        if tokens.accept("NOT") {
            tokens.expect("NULL")?;
            column.nullable = false;
        } else if tokens.accept("NULL") {
            column.nullable = true;
        } else if tokens.accept("DEFAULT") {
            column.default = Some(default(tokens)?);
        } else if tokens.accept("HIDDEN") {
            column.hidden = true;
        } else if tokens.accept("PERSONAL") {
            column.personal = true;
        } else if tokens.accept("ADDED") {
            column.added = u16::try_from(tokens.number("a number")?).unwrap_or(u16::MAX);
        } else if let Some(kind) = key_kind(tokens)? {
            let nulls_distinct = nulls_distinct(tokens, kind);
            let columns = vec![column.name.clone()];
            constraints.keys.push(Key { kind, nulls_distinct, dialect: tokens.dialect, name, columns, at });
        } else if tokens.is_next("CHECK") {
            constraints.checks.push(check(tokens, name, &[&CLAUSES[..], &AFTER_CHECK].concat())?);
        } else if tokens.is_next("REFERENCES") {
            skip_constraint(tokens, &[&CLAUSES[..], &["CHECK"]].concat());
        } else if tokens.peek().is_any(&["GENERATED", "IDENTITY", "COLLATE", "DEFERRABLE"]) {
            return Err(tokens.unsupported(&tokens.found()));
        } else if matches!(tokens.peek().text, "," | ")" | ";" | "")
            || tokens.is_next("BEFORE")
            || tokens.is_next("CASCADE")
        {
            return Ok(column);
        } else {
            return Err(tokens.expected("NOT NULL, DEFAULT, PRIMARY KEY, UNIQUE, ASSUMEUNIQUE, `,` or `)`"));
        }
    }
}

/// Further keywords that can follow a column's CHECK constraint.
const AFTER_CHECK: [&str; 6] = ["NULL", "CHECK", "CONSTRAINT", "REFERENCES", "BEFORE", "CASCADE"];

/// Parses an optional `CONSTRAINT name`.
pub(super) fn constraint_name(tokens: &mut Tokens<'_>) -> Result<Option<Name>> {
    if tokens.accept("CONSTRAINT") { tokens.name("a constraint name").map(Some) } else { Ok(None) }
}

/// Parses an optional `NULLS [NOT] DISTINCT`. The default depends on the dialect.
pub(super) fn nulls_distinct(tokens: &mut Tokens<'_>, kind: KeyKind) -> bool {
    kind != KeyKind::Primary
        && !tokens.accept("NULLS NOT DISTINCT")
        && (tokens.accept("NULLS DISTINCT") || tokens.is_postgresql())
}

/// Parses `CHECK (condition)`. Fails if it is followed by a keyword that is not in `followers`,
/// such as the unsupported `NOT VALID`.
pub(super) fn check(tokens: &mut Tokens<'_>, name: Option<Name>, followers: &[&str]) -> Result<Check> {
    let at = tokens.at();
    let unsupported = || {
        DdlErrorKind::Unsupported
            .at(at, "this form of CHECK is not supported; write CHECK (condition), without options")
    };
    if !tokens.peek_second().is("(") {
        return Err(unsupported());
    }

    let mark = tokens.mark();
    let mut depth = 1_usize;
    let length = tokens.statement().skip(2).position(|token| {
        if token.is("(") {
            depth += 1;
        } else if token.is(")") {
            depth -= 1;
        }
        depth == 0
    });
    let length = length
        .ok_or_else(|| DdlErrorKind::Syntax.at(at, "the condition of this CHECK lacks a closing `)`"))?;

    tokens.rewind(mark + 2);
    let start = tokens.start_byte();
    tokens.rewind(mark + 2 + length);
    let sql = tokens.text_from(start).to_owned();
    tokens.take();

    if tokens.peek().is_name() && !tokens.peek().is_any(followers) {
        return Err(unsupported());
    }
    Ok(Check { name, sql, at })
}

/// Skips an unsupported constraint. Stops at the end of the list item or at a word in `ends`.
pub(super) fn skip_constraint(tokens: &mut Tokens<'_>, ends: &[&str]) {
    let message = format!("constraint {} is ignored: it will not be enforced", tokens.found());
    tokens.deviate(Risk::Silent, tokens.at(), message);
    let mut depth = 0_usize;
    loop {
        tokens.take();
        match tokens.peek().text {
            ";" | "" => return,
            "," | ")" if depth == 0 => return,
            "(" => depth += 1,
            ")" => depth -= 1,
            _ if depth == 0 && tokens.peek().is_any(ends) => return,
            _ => {}
        }
    }
}

/// Parses a geography type. Points and polygons are stored as VARCHAR in their text form.
fn geography(tokens: &mut Tokens<'_>) -> Result<Type> {
    let message = format!("{} is stored as VARCHAR: geospatial functions are not supported", tokens.found());
    let mut max = if tokens.is_next("GEOGRAPHY") { 32_768 } else { 128 };
    tokens.deviate(Risk::Harmless, tokens.at(), message);
    tokens.take();

    if tokens.is_next("(") {
        let lengths = tokens.parenthesized_list(|tokens| length(tokens, VALUE_BYTES_MAX))?;
        max = lengths[0].max(max);
    }
    Ok(Type::Varchar { max, in_bytes: true })
}

/// Parses an optional `PRIMARY KEY`, `UNIQUE` or `ASSUMEUNIQUE`.
pub(super) fn key_kind(tokens: &mut Tokens<'_>) -> Result<Option<KeyKind>> {
    if tokens.accept("PRIMARY") {
        tokens.expect("KEY")?;
        Ok(Some(KeyKind::Primary))
    } else if tokens.accept("UNIQUE") {
        Ok(Some(KeyKind::Unique))
    } else if tokens.accept("ASSUMEUNIQUE") {
        Ok(Some(KeyKind::AssumeUnique))
    } else {
        Ok(None)
    }
}

pub(super) fn column_type(tokens: &mut Tokens<'_>) -> Result<Type> {
    const TYPES: &str = "a type (TINYINT, SMALLINT, INTEGER, BIGINT, FLOAT, DECIMAL, VARCHAR, TEXT, \
         VARBINARY, TIMESTAMP, BOOLEAN, UUID or TOKEN)";

    if tokens.is_next("GEOGRAPHY") || tokens.is_next("GEOGRAPHY_POINT") {
        return geography(tokens);
    }
    if tokens.is_next("DATE") {
        return Err(tokens.unsupported(&format!("the type {}", tokens.found())));
    }

    let Some(name) = upper_name(&tokens.peek()) else {
        return Err(tokens.expected(TYPES));
    };

    let plain = match name.as_str() {
        "TINYINT" => Type::TinyInt,
        "SMALLINT" | "INT2" => Type::SmallInt,
        "INTEGER" | "INT" | "INT4" => Type::Integer,
        "BIGINT" | "INT8" => Type::BigInt,
        "FLOAT" | "DOUBLE" | "REAL" | "FLOAT4" | "FLOAT8" => Type::Float,
        "DECIMAL" | "NUMERIC" => Type::Decimal,
        "TIMESTAMP" | "TIMESTAMPTZ" => Type::Timestamp,
        "BOOLEAN" | "BOOL" => Type::Boolean,
        "UUID" => Type::Uuid,
        "VARCHAR" | "STRING" | "CHARACTER" | "CHAR" | "BPCHAR" => VARCHAR_DEFAULT,
        "TEXT" => TEXT,
        "BYTEA" => Type::Varbinary { max: VALUE_BYTES_MAX },
        "VARBINARY" => Type::Varbinary { max: 2048 },
        "JSON" | "JSONB" | "INET" | "CIDR" | "CITEXT" => return Err(unsupported_type(tokens, "TEXT")),
        "SERIAL" | "BIGSERIAL" => return Err(unsupported_type(tokens, "BIGINT and supply the values")),
        "MONEY" => return Err(unsupported_type(tokens, "DECIMAL")),
        _ => return Err(tokens.expected(TYPES)),
    };

    tokens.take();
    if plain == Type::Timestamp {
        skip_precision(tokens)?;
        if tokens.accept("WITH") || tokens.accept("WITHOUT") {
            tokens.expect("TIME")?;
            tokens.expect("ZONE")?;
        }
    } else if plain == Type::Float {
        tokens.accept("PRECISION");
        skip_precision(tokens)?;
    } else if plain == VARCHAR_DEFAULT {
        tokens.accept("VARYING");
    }

    if !tokens.is_next("(") {
        return Ok(plain);
    }

    match plain {
        Type::Varchar { .. } => varchar_length(tokens),
        Type::Varbinary { .. } => {
            tokens.take();
            let max = length(tokens, VALUE_BYTES_MAX)?;
            tokens.expect(")")?;
            Ok(Type::Varbinary { max })
        }
        Type::Decimal => decimal_precision(tokens),
        _ => Err(tokens.expected("NOT NULL, DEFAULT, PRIMARY KEY, UNIQUE, ASSUMEUNIQUE, `,` or `)`")),
    }
}

fn unsupported_type(tokens: &Tokens<'_>, alternative: &str) -> DdlError {
    DdlErrorKind::Unsupported
        .at(tokens.at(), format!("the type {} is not supported; use {alternative}", tokens.found()))
}

/// Skips the optional precision of a FLOAT or TIMESTAMP. Values always have the maximum precision.
fn skip_precision(tokens: &mut Tokens<'_>) -> Result<()> {
    if tokens.accept("(") {
        tokens.number("a precision")?;
        tokens.expect(")")?;
    }
    Ok(())
}

fn varchar_length(tokens: &mut Tokens<'_>) -> Result<Type> {
    tokens.expect("(")?;
    let at = tokens.at();
    let max = length(tokens, VALUE_BYTES_MAX)?;
    let in_bytes = tokens.accept("BYTES");
    if !tokens.accept(")") {
        return Err(tokens.expected(if in_bytes { "`)`" } else { "BYTES or `)`" }));
    }

    if max > VARCHAR_CHARACTERS_MAX && !in_bytes {
        tokens.deviate(
            Risk::Harmless,
            at,
            format!(
                "VARCHAR({max}) holds {max} bytes, not characters: write VARCHAR({max} BYTES), or at most \
                 {VARCHAR_CHARACTERS_MAX} characters"
            ),
        );
    }

    Ok(Type::varchar(max, in_bytes))
}

fn length(tokens: &mut Tokens<'_>, max: u32) -> Result<u32> {
    let error = tokens.expected(&format!("a length from 1 to {max}"));
    match u32::try_from(tokens.number("a length")?) {
        Ok(length) if (1..=max).contains(&length) => Ok(length),
        _ => Err(error),
    }
}

fn decimal_precision(tokens: &mut Tokens<'_>) -> Result<Type> {
    tokens.expect("(")?;
    let at = tokens.at();
    let precision = tokens.number("38")?;
    let scale = if tokens.accept(",") { tokens.number("12")? } else { 0 };
    tokens.expect(")")?;

    if precision != 38 || scale != 12 {
        let message = format!(
            "DECIMAL({precision}, {scale}) is treated as DECIMAL(38, 12): precision and scale are fixed"
        );
        tokens.deviate(Risk::Harmless, at, message);
    }

    Ok(Type::Decimal)
}

pub(super) fn default(tokens: &mut Tokens<'_>) -> Result<Default> {
    if tokens.is_postgresql() {
        return postgres_types::default(tokens);
    }

    let at = tokens.at();
    if tokens.accept("NOW") || tokens.accept("CURRENT_TIMESTAMP") {
        if tokens.accept("(") {
            tokens.expect(")")?;
        }
        return Ok(Default::Now(at));
    }

    let truth = tokens.accept("TRUE");
    if truth || tokens.accept("FALSE") {
        return Ok(Default::Literal(Literal { kind: LiteralKind::Boolean(truth), at }));
    }

    let value = literal(tokens)?;
    // pg_dump casts string defaults to the column's type.
    if matches!(value.kind, LiteralKind::Text(_) | LiteralKind::Null) && tokens.accept("::") {
        column_type(tokens)?;
    }

    Ok(Default::Literal(value))
}

/// Parses a signed number, a string, NULL or `x'…'`.
pub(super) fn literal(tokens: &mut Tokens<'_>) -> Result<Literal> {
    const LITERAL: &str = "a number, a single-quoted string, or NULL";

    let at = tokens.at();
    let negative = tokens.accept("-");
    if !negative {
        tokens.accept("+");
    }

    let token = tokens.peek();
    let kind = match token.hex_digits() {
        None if token.kind == Kind::Number => {
            let digits = token.text.trim_end_matches('L');
            LiteralKind::Number(if negative { format!("-{digits}") } else { digits.to_owned() })
        }
        _ if negative => return Err(tokens.expected("a number")),
        None if let Some(text) = token.plain_string() => LiteralKind::Text(text),
        Some(digits) => match decode_hex(digits) {
            Some(bytes) => LiteralKind::Binary(bytes),
            None => return Err(tokens.expected("an even number of hexadecimal digits")),
        },
        _ if tokens.is_next("NULL") => LiteralKind::Null,
        _ => return Err(tokens.expected(LITERAL)),
    };

    tokens.take();
    Ok(Literal { kind, at })
}
