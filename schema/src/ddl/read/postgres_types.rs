//! Parses column types and defaults with PostgreSQL's meaning.

use super::{
    super::{
        DdlErrorKind, Result,
        statement::{Default, Literal, LiteralKind},
        tokens::Tokens,
    },
    columns,
};
use crate::{
    lexer::Token,
    refinement::{DeclaredType, Refinement},
    types::Type,
    value::decimal::DECIMAL_SCALE,
};

/// Parses the type of a column. The prefix `pg_catalog.` selects PostgreSQL's meaning in either dialect.
pub(super) fn declared_type(tokens: &mut Tokens<'_>) -> Result<DeclaredType> {
    if tokens.accept("TOKEN") {
        return Ok(crate::token::TOKEN);
    }
    if !tokens.accept_schema("pg_catalog") && !tokens.is_postgresql() {
        return columns::column_type(tokens).map(DeclaredType::from);
    }

    let start = tokens.mark();
    let declared = match distinct_type(tokens)? {
        Some(declared) => declared,
        None => {
            tokens.rewind(start);
            columns::column_type(tokens)?.into()
        }
    };
    if tokens.is_next("[") || tokens.is_next("ARRAY") {
        return Err(DdlErrorKind::Unsupported
            .at(tokens.at(), "an array column is not supported; use JSONB or another table"));
    }

    Ok(declared)
}

/// Parses a type that VoltDB lacks or interprets differently. Returns `None` for any other type.
fn distinct_type(tokens: &mut Tokens<'_>) -> Result<Option<DeclaredType>> {
    let at = tokens.at();
    let mut name = tokens.name("a type")?.text;
    if matches!(name.as_str(), "CHAR" | "CHARACTER") && tokens.accept("VARYING") {
        name = "VARCHAR".to_owned();
    }

    let unsupported = |name: &str, alternative: &str| {
        Err(DdlErrorKind::Unsupported
            .at(at, format!("the column type {name} is not supported; use {alternative}")))
    };
    let has_modifier = tokens.is_next("(");
    let refinement = match name.as_str() {
        "REAL" | "FLOAT4" => Refinement::Real,
        "FLOAT" if precision(tokens, 1, 53)?.is_some_and(|bits| bits <= 24) => Refinement::Real,
        "NUMERIC" | "DECIMAL" | "DEC" if has_modifier => numeric(tokens)?,
        "VARCHAR" if !has_modifier => Refinement::Varchar,
        "DATE" => Refinement::Date,
        "JSON" => Refinement::Json,
        "JSONB" => Refinement::Jsonb,
        "TIME" | "TIMETZ" | "TIMESTAMP" | "TIMESTAMPTZ" => {
            let digits = precision(tokens, 0, 6)?;
            let has_zone = name.ends_with("TZ")
                || !tokens.accept("WITHOUT TIME ZONE") && tokens.accept("WITH TIME ZONE");
            match (name.starts_with("TIMESTAMP"), has_zone, digits) {
                (true, true, None) => return Ok(Some(Type::Timestamp.into())),
                (true, true, Some(digits)) => Refinement::Timestamp(digits),
                (true, false, _) => Refinement::LocalTimestamp(digits),
                (false, false, _) => Refinement::Time(digits),
                (false, true, _) => return unsupported("TIME WITH TIME ZONE", "TIME or TIMESTAMPTZ"),
            }
        }
        "CHAR" | "CHARACTER" | "BPCHAR" | "NCHAR" => {
            return unsupported(&name, "VARCHAR(n), which does not pad values with spaces");
        }
        "SMALLSERIAL" | "SERIAL2" | "SERIAL4" | "SERIAL8" => {
            return unsupported(&name, "BIGINT and supply the values");
        }
        "INTERVAL" => return unsupported(&name, "a number of seconds"),
        "XML" | "MACADDR" | "BIT" | "VARBIT" | "TSVECTOR" | "NAME" => return unsupported(&name, "TEXT"),
        _ => return Ok(None),
    };

    Ok(Some(refinement.into()))
}

fn bounded(tokens: &mut Tokens<'_>, noun: &str, min: u64, max: u64) -> Result<u64> {
    let at = tokens.at();
    tokens.number(noun).ok().filter(|number| (min..=max).contains(number)).ok_or_else(|| {
        DdlErrorKind::Unsupported
            .at(at, format!("this {noun} is not supported; use a {noun} from {min} to {max}"))
    })
}

/// Parses an optional `(p)`.
fn precision(tokens: &mut Tokens<'_>, min: u8, max: u8) -> Result<Option<u8>> {
    if !tokens.accept("(") {
        return Ok(None);
    }

    let precision = bounded(tokens, "precision", min.into(), max.into())?;
    tokens.expect(")")?;
    Ok(Some(precision as u8))
}

fn numeric(tokens: &mut Tokens<'_>) -> Result<Refinement> {
    tokens.expect("(")?;
    let precision = bounded(tokens, "precision", 1, 1000)? as u16;
    let has_scale = tokens.accept(",");
    let scale = if has_scale { bounded(tokens, "scale", 0, DECIMAL_SCALE.into())? as u8 } else { 0 };
    tokens.expect(")")?;
    Ok(Refinement::Numeric { precision, scale })
}

/// Parses the current time or a constant, which may be parenthesized and have one cast.
pub(super) fn default(tokens: &mut Tokens<'_>) -> Result<Default> {
    let at = tokens.at();
    let is_end = |token: Token<'_>| token.is_name() || matches!(token.text, "," | ")" | ";" | "");
    match default_term(tokens) {
        Ok(default) if is_end(tokens.peek()) => Ok(default),
        _ => Err(DdlErrorKind::Unsupported
            .at(at, "this DEFAULT is not supported; use a constant, now() or CURRENT_DATE")),
    }
}

fn default_term(tokens: &mut Tokens<'_>) -> Result<Default> {
    const NOW: [&str; 4] = ["NOW", "CURRENT_TIMESTAMP", "LOCALTIMESTAMP", "TRANSACTION_TIMESTAMP"];

    let at = tokens.at();
    let mut depth = 0_usize;
    while tokens.accept("(") {
        depth += 1;
    }

    let mut default = if NOW.iter().any(|word| tokens.accept(word)) {
        if tokens.accept("(") {
            depth += 1;
        }
        Default::Now(at)
    } else if tokens.accept("CURRENT_DATE") {
        Default::Today(at)
    } else if let Some(word) = ["FALSE", "TRUE"].into_iter().find(|word| tokens.accept(word)) {
        Default::PostgreSql(Literal { kind: LiteralKind::Boolean(word == "TRUE"), at }, None)
    } else {
        let is_typed = tokens.peek().is_name() && !tokens.is_next("NULL");
        let cast = if is_typed { Some(declared_type(tokens)?) } else { None };
        Default::PostgreSql(columns::literal(tokens)?, cast)
    };

    loop {
        if let Default::PostgreSql(_, cast @ None) = &mut default
            && tokens.accept("::")
        {
            *cast = Some(declared_type(tokens)?);
        }

        if depth == 0 {
            return Ok(default);
        }

        tokens.expect(")")?;
        depth -= 1;
    }
}
