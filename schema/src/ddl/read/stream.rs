//! Parses `CREATE STREAM`.

use super::{
    super::{
        DdlError, Result,
        statement::{Constraints, CreateStream, ExportTopic, Statement},
        tokens::Tokens,
    },
    names::column_names,
    table,
};

/// Parses `name [PARTITION ON COLUMN c] [EXPORT TO {TOPIC t [WITH KEY (…)] [VALUE (…)] | TARGET t}]
/// (columns)`.
pub(super) fn create_stream(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let name = tokens.name("a stream name")?;
    let mut partition_column = None;
    let mut topic = None;
    let mut target = None;
    loop {
        if tokens.accept("PARTITION") {
            tokens.expect("ON")?;
            tokens.expect("COLUMN")?;
            partition_column = Some(tokens.name("a column name")?);
        } else if tokens.accept("EXPORT TO TARGET") {
            target = Some(tokens.name("a target name")?);
        } else if tokens.accept("EXPORT") {
            topic = Some(export_topic(tokens)?);
        } else {
            break;
        }
    }

    let (columns, Constraints { keys, checks }) = table::column_list(tokens)?;
    if let Some(key) = keys.first() {
        return Err(DdlError::at(key.at, "a stream cannot have a primary key or unique constraint"));
    }

    Ok(Statement::CreateStream(CreateStream { name, partition_column, topic, target, checks, columns }))
}

/// Parses the rest of an `EXPORT TO TOPIC` clause.
fn export_topic(tokens: &mut Tokens<'_>) -> Result<ExportTopic> {
    tokens.expect("TO")?;
    if !tokens.accept("TOPIC") {
        return Err(tokens.expected("TOPIC or TARGET"));
    }

    let name = tokens.name_as_written("a topic name")?;
    let mut key = Vec::new();
    let mut value = Vec::new();
    let with = tokens.accept("WITH");
    if with && tokens.accept("KEY") {
        key = column_names(tokens)?;
    }
    if with && tokens.accept("VALUE") {
        value = column_names(tokens)?;
    }
    if with && key.is_empty() && value.is_empty() {
        return Err(tokens.expected("KEY or VALUE"));
    }

    Ok(ExportTopic { name, key, value })
}
