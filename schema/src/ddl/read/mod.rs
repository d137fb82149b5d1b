//! A recursive-descent DDL parser, with one module per kind of statement. Names are resolved later, in
//! `check`.

mod alter;
mod columns;
mod expression;
mod index;
mod names;
mod pack;
mod plpgsql;
mod postgres;
mod postgres_types;
mod procedure;
pub(super) mod recovery;
mod stream;
mod table;
mod task;
mod topic;
mod unsupported;
mod view;

use super::{
    DdlError, DdlErrorKind, DdlWarning, Dialect, Input,
    deviation::Deviation,
    statement::{Drop, DropKind, KeyKind, Statement},
    tokens::{Tokens, check_length, tokenize, upper_name},
};
use unsupported::UnsupportedObjects;

/// Parses canonical DDL that the server generated.
pub(super) fn statements(text: &str) -> Result<Vec<Statement>, DdlError> {
    read(&mut Tokens::new(text, &tokenize(text)?), None)
}

/// Parses user-written DDL, skipping unsupported features with a warning if that is harmless or the script
/// consents. If `is_script` is set, also skips sqlcmd commands and statements that are not DDL.
pub(super) fn script<'a>(
    input: impl Into<Input<'a>>,
    is_script: bool,
) -> Result<(Vec<Statement>, Vec<DdlWarning>), DdlError> {
    let Input { text, dialect } = input.into();
    let mut unsupported_objects = UnsupportedObjects::default();
    if !is_script {
        check_length(text)?;
    }

    let text = unsupported_objects.skipped.extract_ddl(text, is_script);
    let all = tokenize(&text)?;
    let mut tokens = Tokens::new(&text, &all);

    tokens.is_live = !is_script;
    tokens.dialect = dialect;

    let statements = read(&mut tokens, Some(&mut unsupported_objects))?;
    let has_consent = unsupported_objects.skipped.has_consent;
    let deviations = deviations(tokens, unsupported_objects);
    if dialect == Dialect::PostgreSql
        && let Some(Deviation { at, message, .. }) = deviations.first()
    {
        let message = format!("this clause is not supported; remove it (with VoltDB conventions, {message})");
        return Err(DdlErrorKind::Unsupported.at(*at, message));
    }

    let warnings = deviations.into_iter().map(|deviation| deviation.accept(has_consent));
    Ok((statements, warnings.collect::<Result<_, _>>()?))
}

/// Returns the deviations of a script that has been read, in source order.
fn deviations(tokens: Tokens<'_>, unsupported_objects: UnsupportedObjects) -> Vec<Deviation> {
    let mut deviations = tokens.into_deviations();
    deviations.extend(unsupported_objects.skipped.into_deviations());
    deviations.sort_by_key(|deviation| deviation.at);
    deviations
}

fn read(
    tokens: &mut Tokens<'_>,
    mut unsupported_objects: Option<&mut UnsupportedObjects>,
) -> Result<Vec<Statement>, DdlError> {
    let mut statements = Vec::new();
    loop {
        while tokens.accept(";") {}
        if tokens.at_end() {
            return Ok(statements);
        }

        if tokens.is_postgresql()
            && let Some(parsed) = postgres::statements(tokens)?
        {
            statements.extend(parsed);
            end_statement(tokens)?;
            continue;
        }

        statements.extend(next_statement(tokens, unsupported_objects.as_deref_mut())?);
    }
}

/// Parses a statement and its semicolon. Returns `None` if the statement is skipped.
fn next_statement(
    tokens: &mut Tokens<'_>,
    unsupported_objects: Option<&mut UnsupportedObjects>,
) -> Result<Option<Statement>, DdlError> {
    let statement = match unsupported_objects {
        Some(unsupported) => {
            if unsupported.skip_statement(tokens)? {
                None
            } else {
                unsupported.filter(statement(tokens)?)
            }
        }
        None => Some(statement(tokens)?),
    };

    end_statement(tokens)?;
    Ok(statement)
}

fn end_statement(tokens: &mut Tokens<'_>) -> Result<(), DdlError> {
    if tokens.at_end() || tokens.accept(";") { Ok(()) } else { Err(tokens.expected("`;`")) }
}

fn statement(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    if tokens.accept("CREATE") {
        create(tokens)
    } else if tokens.accept("PARTITION") {
        partition(tokens)
    } else if tokens.accept("DROP") {
        drop(tokens)
    } else if !tokens.accept("ALTER") {
        Err(tokens.expected("CREATE, PARTITION, ALTER or DROP"))
    } else if tokens.accept("TASK") {
        task::alter_task(tokens)
    } else {
        alter::alter_table(tokens)
    }
}

fn create(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    if procedure::is_replacement(tokens) {
        return procedure::create_procedure(tokens);
    }

    reject_other_dialects(tokens)?;
    if tokens.accept("TABLE") {
        table::create_table(tokens)
    } else if tokens.accept("STREAM") {
        stream::create_stream(tokens)
    } else if tokens.accept("VIEW") {
        view::create_view(tokens, false)
    } else if tokens.accept("VIRTUAL") {
        tokens.expect("VIEW")?;
        view::create_view(tokens, true)
    } else if tokens.accept("INDEX") {
        index::create_index(tokens, None)
    } else if tokens.is_next("UNIQUE INDEX") || tokens.is_next("ASSUMEUNIQUE INDEX") {
        let kind = if tokens.is_next("UNIQUE") { KeyKind::Unique } else { KeyKind::AssumeUnique };
        tokens.take();
        tokens.take();
        index::create_index(tokens, Some(kind))
    } else if tokens.is_next("TOPIC") || tokens.is_next("OPAQUE") {
        topic::create_topic(tokens)
    } else if tokens.is_next("PROCEDURE") || tokens.peek_second().is("PROCEDURE") {
        procedure::create_procedure(tokens)
    } else if tokens.accept("PACK") {
        pack::create_pack(tokens)
    } else if tokens.accept("TASK") {
        task::create_task(tokens)
    } else if tokens.accept("ROLE") {
        task::create_role(tokens)
    } else {
        Err(tokens.expected("TABLE, STREAM, VIEW, INDEX, TOPIC, PROCEDURE, TASK, ROLE or PACK"))
    }
}

/// Rejects CREATE syntax from other SQL dialects and suggests an alternative.
fn reject_other_dialects(tokens: &Tokens<'_>) -> Result<(), DdlError> {
    let words: Vec<String> =
        tokens.statement().take(4).map(|token| upper_name(token).unwrap_or_default()).collect();
    let advice = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [_, "IF", "NOT", ..] | ["UNIQUE", "INDEX", "IF", "NOT"] => {
            "IF NOT EXISTS is not supported; omit it, because creating an object identical to an existing \
             one succeeds and has no effect"
        }
        ["FUNCTION", ..] | ["OR", "REPLACE", "FUNCTION", ..] => {
            "CREATE FUNCTION is not supported; use CREATE PROCEDURE with OUT parameters or RETURN QUERY"
        }
        ["OR", "REPLACE", ..] => {
            "OR REPLACE is not supported; send DROP and CREATE together to apply them atomically"
        }
        ["INDEX", "ON", ..] | ["UNIQUE", "INDEX", "ON", ..] => "an index name is required before ON",
        ["TABLE", _, "AS", ..] => {
            "CREATE TABLE AS is not supported; list the columns in parentheses, then fill the table with \
             INSERT … SELECT"
        }
        _ => return Ok(()),
    };

    Err(DdlErrorKind::Unsupported.at(tokens.at(), advice))
}

/// Parses `PARTITION TABLE t ON COLUMN c`, or `PARTITION PROCEDURE p ON TABLE …`.
fn partition(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    if tokens.accept("PROCEDURE") {
        let name = procedure::unqualified_name(&tokens.dotted_name("a procedure name")?)?;
        return Ok(Statement::PartitionProcedure { name, partition: procedure::partition_on(tokens, None)? });
    }

    tokens.expect("TABLE")?;
    let table = tokens.name("a table name")?;
    tokens.expect("ON")?;
    tokens.expect("COLUMN")?;
    Ok(Statement::PartitionTable { table, column: tokens.name("a column name")? })
}

/// Parses `DROP kind name [IF EXISTS] [CASCADE]`. IF EXISTS may also precede the name.
fn drop(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    let kinds = [
        ("TABLE", DropKind::Table),
        ("VIEW", DropKind::View),
        ("STREAM", DropKind::Stream),
        ("TOPIC", DropKind::Topic),
        ("PROCEDURE", DropKind::Procedure),
        ("INDEX", DropKind::Index),
        ("PACK", DropKind::Pack),
        ("TASK", DropKind::Task),
        ("ROLE", DropKind::Role),
    ];
    let Some((_, kind)) = kinds.into_iter().find(|(word, _)| tokens.accept(word)) else {
        return Err(tokens.expected("TABLE, VIEW, STREAM, TOPIC, PROCEDURE, INDEX, TASK, ROLE or PACK"));
    };

    let mut if_exists = tokens.accept("IF EXISTS");
    let name = match kind {
        DropKind::Procedure => procedure::unqualified_name(&tokens.dotted_name("a procedure name")?)?,
        _ => tokens.name(&format!("the {} name", kind.word()))?,
    };
    let signature = if kind == DropKind::Procedure { plpgsql::signature(tokens)? } else { None };
    let mut cascade = false;

    loop {
        if tokens.accept("IF") {
            tokens.expect("EXISTS")?;
            if_exists = true;
        } else if tokens.accept("CASCADE") {
            cascade = true;
        } else {
            return Ok(Statement::Drop(Drop { kind, signature, name, if_exists, cascade }));
        }
    }
}
