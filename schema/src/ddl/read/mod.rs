//! Tokens to statements: one file a kind of statement. Looks nothing up.

mod alter;
mod columns;
mod expression;
mod index;
mod names;
mod pack;
mod procedure;
mod stream;
mod table;
mod task;
mod topic;
mod unsupported;
mod view;

use super::{
    DdlError, DdlWarning,
    statement::{Drop, DropKind, KeyKind, Statement},
    tokens::{Tokens, check_length},
};
use sqlparser::tokenizer::Token;
use unsupported::UnsupportedObjects;

/// All statements of a text that this server has written itself.
pub(super) fn statements(text: &str) -> Result<Vec<Statement>, DdlError> {
    read(&mut Tokens::new(text)?, None)
}

/// All statements of a text as people have it: what can't be had is passed over, with a warning.
/// `is_script`: so are commands and other SQL than DDL.
pub(super) fn script(text: &str, is_script: bool) -> Result<(Vec<Statement>, Vec<DdlWarning>), DdlError> {
    let mut foreign = UnsupportedObjects::default();
    if !is_script {
        check_length(text)?;
    }
    let text = foreign.passed.ddl_of(text, is_script);
    let mut tokens = Tokens::new(&text)?;
    tokens.is_live = !is_script;
    let statements = read(&mut tokens, Some(&mut foreign))?;
    let mut warnings = tokens.into_warnings();
    warnings.extend(foreign.passed.into_warnings());
    warnings.sort_by_key(|warning| warning.at);
    Ok((statements, warnings))
}

fn read(
    tokens: &mut Tokens<'_>,
    mut foreign: Option<&mut UnsupportedObjects>,
) -> Result<Vec<Statement>, DdlError> {
    let mut statements = Vec::new();
    loop {
        while tokens.accept(&Token::SemiColon) {}
        if tokens.at_end() {
            return Ok(statements);
        }
        if let Some(foreign) = &mut foreign {
            if !foreign.skip_statement(tokens)? {
                statements.extend(foreign.filter(statement(tokens)?));
            }
        } else {
            statements.push(statement(tokens)?);
        }
        if !tokens.at_end() && !tokens.accept(&Token::SemiColon) {
            return Err(tokens.expected("`;`"));
        }
    }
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
    refuse_habits(tokens)?;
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

/// Says what to write instead of a CREATE that other databases take.
fn refuse_habits(tokens: &Tokens<'_>) -> Result<(), DdlError> {
    let word = |token: &Token| {
        if let Token::Word(word) = token { word.value.to_ascii_uppercase() } else { String::new() }
    };
    let words: Vec<String> = tokens.statement().take(4).map(word).collect();
    let advice = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [_, "IF", "NOT", ..] | ["UNIQUE", "INDEX", "IF", "NOT"] => {
            "leave IF NOT EXISTS out: to create what is there just so succeeds, and changes nothing"
        }
        ["OR", "REPLACE", ..] => "instead of OR REPLACE, put a DROP before it: both are one change",
        ["INDEX", "ON", ..] | ["UNIQUE", "INDEX", "ON", ..] => "an index needs a name, before ON",
        ["TABLE", _, "AS", ..] => "a table needs its columns in brackets; INSERT … SELECT fills it then",
        _ => return Ok(()),
    };
    Err(DdlError::at(tokens.at(), advice))
}

/// `PARTITION TABLE t ON COLUMN c`, or `PARTITION PROCEDURE p ON TABLE …`.
fn partition(tokens: &mut Tokens<'_>) -> Result<Statement, DdlError> {
    if tokens.accept_word("PROCEDURE") {
        let name = procedure::last_part(&tokens.dotted_name("a procedure's name")?)?;
        return Ok(Statement::PartitionProcedure { name, partition: procedure::partition_on(tokens)? });
    }
    tokens.expect_word("TABLE")?;
    let table = tokens.name("a table's name")?;
    tokens.expect_word("ON")?;
    tokens.expect_word("COLUMN")?;
    Ok(Statement::PartitionTable { table, column: tokens.name("a column's name")? })
}

/// `DROP kind name [IF EXISTS] [CASCADE]`; IF EXISTS may stand before the name, too.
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
        DropKind::Procedure => procedure::last_part(&tokens.dotted_name("a procedure's name")?)?,
        _ => tokens.name(&format!("a {}'s name", kind.word()))?,
    };
    let mut cascade = false;
    loop {
        if tokens.accept_word("IF") {
            tokens.expect_word("EXISTS")?;
            if_exists = true;
        } else if tokens.accept_word("CASCADE") {
            cascade = true;
        } else {
            return Ok(Statement::Drop(Drop { kind, name, if_exists, cascade }));
        }
    }
}
