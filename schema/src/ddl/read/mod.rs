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
    statement::{Drop, DropKind, KeyKind, Statement},
    tokens::{Tokens, check_length},
};
use sqlparser::tokenizer::Token;
use unsupported::UnsupportedObjects;

/// Parses canonical DDL that the server generated.
pub(super) fn statements(text: &str) -> Result<Vec<Statement>, DdlError> {
    read(&mut Tokens::new(text)?, None)
}

/// Parses user-written DDL, skipping unsupported features with a warning. If `is_script` is set, also skips
/// sqlcmd commands and statements that are not DDL.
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
    let mut tokens = Tokens::new(&text)?;
    (tokens.is_live, tokens.dialect) = (!is_script, dialect);
    let statements = read(&mut tokens, Some(&mut unsupported_objects))?;
    let mut warnings = tokens.into_warnings();
    warnings.extend(unsupported_objects.skipped.into_warnings());
    warnings.sort_by_key(|warning| warning.at);
    if let Some(DdlWarning { at, message }) = warnings.first().filter(|_| dialect == Dialect::PostgreSql) {
        let message = format!("this clause is not supported; remove it (with VoltDB conventions, {message})");
        return Err(DdlErrorKind::Unsupported.at(*at, message));
    }
    Ok((statements, warnings))
}

fn read(
    tokens: &mut Tokens<'_>,
    mut unsupported_objects: Option<&mut UnsupportedObjects>,
) -> Result<Vec<Statement>, DdlError> {
    let mut statements = Vec::new();
    loop {
        while tokens.accept(&Token::SemiColon) {}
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
        Some(unsupported) => match unsupported.skip_statement(tokens)? {
            true => None,
            false => unsupported.filter(statement(tokens)?),
        },
        None => Some(statement(tokens)?),
    };
    end_statement(tokens).map(|()| statement)
}

fn end_statement(tokens: &mut Tokens<'_>) -> Result<(), DdlError> {
    if tokens.at_end() || tokens.accept(&Token::SemiColon) { Ok(()) } else { Err(tokens.expected("`;`")) }
}

fn statement(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    if tokens.accept_word("CREATE") {
        create(tokens)
    } else if tokens.accept_word("PARTITION") {
        partition(tokens)
    } else if tokens.accept_word("DROP") {
        drop(tokens)
    } else if !tokens.accept_word("ALTER") {
        Err(tokens.expected("CREATE, PARTITION, ALTER or DROP"))
    } else if tokens.accept_word("TASK") {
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
    if tokens.accept_word("TABLE") {
        table::create_table(tokens)
    } else if tokens.accept_word("STREAM") {
        stream::create_stream(tokens)
    } else if tokens.accept_word("VIEW") {
        view::create_view(tokens, false)
    } else if tokens.accept_word("VIRTUAL") {
        tokens.expect_word("VIEW")?;
        view::create_view(tokens, true)
    } else if tokens.accept_word("INDEX") {
        index::create_index(tokens, None)
    } else if tokens.peek_words("UNIQUE", "INDEX") || tokens.peek_words("ASSUMEUNIQUE", "INDEX") {
        let kind = if tokens.peek_word("UNIQUE") { KeyKind::Unique } else { KeyKind::AssumeUnique };
        tokens.skip();
        tokens.skip();
        index::create_index(tokens, Some(kind))
    } else if tokens.peek_word("TOPIC") || tokens.peek_word("OPAQUE") {
        topic::create_topic(tokens)
    } else if tokens.peek_word("PROCEDURE") || tokens.peek_second_word("PROCEDURE") {
        procedure::create_procedure(tokens)
    } else if tokens.accept_word("PACK") {
        pack::create_pack(tokens)
    } else if tokens.accept_word("TASK") {
        task::create_task(tokens)
    } else if tokens.accept_word("ROLE") {
        task::create_role(tokens)
    } else {
        Err(tokens.expected("TABLE, STREAM, VIEW, INDEX, TOPIC, PROCEDURE, TASK, ROLE or PACK"))
    }
}

/// Rejects CREATE syntax from other SQL dialects and suggests an alternative.
fn reject_other_dialects(tokens: &Tokens<'_>) -> Result<(), DdlError> {
    let word = |token: &Token| {
        if let Token::Word(word) = token { word.value.to_ascii_uppercase() } else { String::new() }
    };
    let words: Vec<String> = tokens.statement().take(4).map(word).collect();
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
    if tokens.accept_word("PROCEDURE") {
        let name = procedure::unqualified_name(&tokens.dotted_name("a procedure name")?)?;
        return Ok(Statement::PartitionProcedure { name, partition: procedure::partition_on(tokens, None)? });
    }
    tokens.expect_word("TABLE")?;
    let table = tokens.name("a table name")?;
    tokens.expect_word("ON")?;
    tokens.expect_word("COLUMN")?;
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
    let Some((_, kind)) = kinds.into_iter().find(|(word, _)| tokens.accept_word(word)) else {
        return Err(tokens.expected("TABLE, VIEW, STREAM, TOPIC, PROCEDURE, INDEX, TASK, ROLE or PACK"));
    };
    let mut if_exists =
        tokens.peek_words("IF", "EXISTS") && tokens.accept_word("IF") && tokens.accept_word("EXISTS");
    let name = match kind {
        DropKind::Procedure => procedure::unqualified_name(&tokens.dotted_name("a procedure name")?)?,
        _ => tokens.name(&format!("the {} name", kind.word()))?,
    };
    let signature = if kind == DropKind::Procedure { plpgsql::signature(tokens)? } else { None };
    let mut cascade = false;
    loop {
        if tokens.accept_word("IF") {
            tokens.expect_word("EXISTS")?;
            if_exists = true;
        } else if tokens.accept_word("CASCADE") {
            cascade = true;
        } else {
            return Ok(Statement::Drop(Drop { kind, signature, name, if_exists, cascade }));
        }
    }
}
