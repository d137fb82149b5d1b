//! The reader of DDL in VoltDB's dialect: text to [`Catalog`] and back.
//!
//! - [`tokens`]: a cursor over the lexer's tokens; [`statement`]: what a statement says, names not yet looked
//!   up.
//! - [`script`]: the files that people have, with all in them that is no DDL.
//! - [`read`]: tokens to statements; [`check`]: statements to catalogue entries, by the rules of the dialect.
//! - [`change`]: what becomes of a catalogue whose tables have rows; [`declare`]: what becomes of it when the
//!   schemas of a server say something new.
//! - [`render`]: a catalogue as canonical DDL; [`compare`]: in what a catalogue is not as a statement says;
//!   [`mod@migration`]: the statements that make it another.
//!
//! Never knows rows, nor what a procedure does.

mod check;
mod compare;
pub mod declare;
mod error;
mod keys;
pub mod migration;
mod read;
pub mod render;
mod script;
mod statement;
#[cfg(test)]
mod tests;
mod tokens;

pub use compare::difference;
pub use declare::{Declarations, change_warnings, declarations, declare, declare_beside, topic_key};
pub use error::{DdlError, DdlWarning, Position};
pub use migration::{Migration, migration};
pub use render::{pack_text, public_statements, render, table_clauses, table_text};
pub use script::{FindFile, Piece, PieceKind, Source, call_of, in_their_places, pieces};
pub use tokens::DDL_BYTES_MAX;

use crate::catalog::{Catalog, INTERNAL_PREFIX, TopicSource};
use statement::{DropKind, Name, Statement};

/// Limit on the number of ALTER TABLE statements in a text times the length of the schema in bytes. Each one
/// rebuilds the catalog.
const ALTERED_BYTES_MAX: usize = 256 << 20;

/// Reads a whole schema, which an earlier version may have stored. Use [`extend`] for new input: it returns
/// warnings, and accepts only the current comment syntax.
pub fn parse(text: &str) -> Result<Catalog, DdlError> {
    let mut catalog = Catalog::default();
    if let Err(error) = extend(&mut catalog, text) {
        let upgraded = crate::lexer::upgrade_comments(text);
        if upgraded == text || extend(&mut catalog, &upgraded).is_err() {
            return Err(error);
        }
    }
    Ok(catalog)
}

fn check_alter_count(catalog: &Catalog, text: &str, statements: &[Statement]) -> Result<(), DdlError> {
    let count = statements.iter().filter(|statement| matches!(statement, Statement::AlterTable(_))).count();
    if count == 0 {
        return Ok(());
    }
    let limit = ALTERED_BYTES_MAX / (render(catalog).len() + text.len()).min(DDL_BYTES_MAX);
    if count > limit {
        let message = format!(
            "the text has {count} ALTER TABLE statements, and the limit for a schema of this size is {limit}: \
             split it into several changes"
        );
        return Err(DdlError::at(Position { line: 1, column: 1 }, message));
    }
    Ok(())
}

/// Adds what the text declares behind what is there. The entries there keep their places: they can't be
/// dropped or changed. On an error the catalogue is as it was. What the text says and is not done as it says
/// is told by warnings, in the order of the text.
pub fn extend(catalog: &mut Catalog, text: &str) -> Result<Vec<DdlWarning>, DdlError> {
    let (statements, mut warnings) = read::script(text, true)?;
    check_alter_count(catalog, text, &statements)?;
    let mut builder = check::Builder::new(catalog.clone());
    for statement in &statements {
        builder.apply(statement)?;
    }
    warnings.append(&mut builder.warnings);
    warnings.sort_by_key(|warning| warning.at);
    *catalog = builder.finish();
    Ok(warnings)
}

/// Changes a catalogue whose tables have rows as the text says: creates, drops, alters. What stays keeps its
/// number. On an error the catalogue is as it was.
pub fn change(catalog: &mut Catalog, text: &str) -> Result<Vec<DdlWarning>, DdlError> {
    let (statements, mut warnings) = read::script(text, false)?;
    check_alter_count(catalog, text, &statements)?;
    let mut builder = check::Builder::changing(catalog.clone());
    for statement in &statements {
        if let Some(name) = written(statement).filter(|name| name.text.starts_with(INTERNAL_PREFIX)) {
            let message =
                format!("{}: names that begin with {INTERNAL_PREFIX} are the server's own", name.text);
            return Err(DdlError::at(name.at, message));
        }
        builder.apply(statement)?;
    }
    warnings.append(&mut builder.warnings);
    let changed = builder.finish();
    // It has to be read again when the server starts.
    if render(&changed).len() > DDL_BYTES_MAX {
        let at = Position { line: 1, column: 1 };
        return Err(DdlError::at(
            at,
            format!("with this the whole schema would be longer than {DDL_BYTES_MAX} bytes"),
        ));
    }
    *catalog = changed;
    Ok(warnings)
}

/// What a text of DDL says in vain whatever catalogue it is for, so that whoever sends it can say so, too.
pub fn warnings(text: &str) -> Vec<DdlWarning> {
    let Ok((statements, mut warnings)) = read::script(text, false) else { return Vec::new() };
    warnings.extend(statements.iter().filter_map(|statement| match statement {
        Statement::CreateQueryView(create) => create.warning(),
        _ => None,
    }));
    warnings
}

/// The topics of a catalogue that a text of DDL drops, by their names or with their streams, in upper case;
/// also if it makes them anew.
pub fn dropped_topics(catalog: &Catalog, text: &str) -> Vec<String> {
    let [topics, streams] = [DropKind::Topic, DropKind::Stream].map(|kind| {
        names_in(text, |statement| match statement {
            Statement::Drop(drop) if drop.kind == kind => Some(drop.name),
            _ => None,
        })
    });
    let dropped = catalog.topics.iter().filter_map(|topic| {
        let name = topic.name.to_ascii_uppercase();
        let loses_stream = matches!(&topic.source, TopicSource::Stream(stream) if streams.contains(stream));
        (loses_stream || topics.contains(&name)).then_some(name)
    });
    dropped.collect()
}

/// The topics that a text of DDL makes, in upper case.
pub fn created_topics(text: &str) -> Vec<String> {
    names_in(text, |statement| match statement {
        Statement::CreateTopic(create) => Some(create.name),
        _ => None,
    })
}

fn names_in(text: &str, name_of: impl Fn(Statement) -> Option<Name>) -> Vec<String> {
    let statements = read::script(text, false).map(|(statements, _)| statements).unwrap_or_default();
    statements.into_iter().filter_map(name_of).map(|name| name.text.to_ascii_uppercase()).collect()
}

/// The table, stream or view that a statement makes or changes.
fn written(statement: &Statement) -> Option<&Name> {
    match statement {
        Statement::CreateTable(create) => Some(&create.name),
        Statement::CreateStream(create) => Some(&create.name),
        Statement::CreateView(create) => Some(&create.name),
        Statement::CreateIndex(create) => Some(&create.table),
        Statement::PartitionTable { table, .. } => Some(table),
        Statement::AlterTable(alter) => Some(&alter.name),
        Statement::Drop(drop) => Some(&drop.name),
        Statement::CreateQueryView(create) => Some(&create.name),
        Statement::CreateTopic(_)
        | Statement::CreateProcedure(_)
        | Statement::PartitionProcedure { .. }
        | Statement::CreateTask(_)
        | Statement::AlterTask(_)
        | Statement::CreateRole(_)
        | Statement::CreatePack(_) => None,
    }
}
