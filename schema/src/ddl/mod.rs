//! Parses VoltDB's DDL dialect into a [`Catalog`], and renders a catalog as DDL.
//!
//! Parsing has three stages: `script` removes commands and other SQL from a schema file, `read` parses the
//! remaining statements, and `check` validates them and builds the catalog.
//!
//! - [`parse`] and [`extend`] build a catalog, and [`change`] alters one that already has data.
//! - [`mod@declare`] merges a server's declared schemas into its stored catalog.
//! - [`mod@render`] produces canonical DDL.
//! - [`difference`] compares DDL with a catalog, and [`mod@migration`] plans the changes between two
//!   catalogs.

mod check;
mod compare;
pub mod declare;
mod deviation;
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

pub(crate) use check::shorten_name;
pub use compare::difference;
pub use declare::{
    Declarations, breaking_changes, change_warnings, declarations, declare, declare_except, topic_key,
};
pub use error::{DdlError, DdlErrorKind, DdlWarning, Position, Result};
pub use migration::{Migration, migration};
pub use render::{
    column_text, cutting_ttl_statement, pack_text, public_statements, render, table_clauses, table_text,
};
pub use script::{
    CallSyntaxError, FindFile, Piece, PieceKind, Source, join_preserving_positions, parse_call, pieces,
};
pub use tokens::DDL_BYTES_MAX;

use crate::catalog::{Catalog, INTERNAL_PREFIX, TopicSource};
use statement::{DropKind, Name, Statement, TableChange};

/// The limit on (number of ALTER TABLE statements) × (schema size in bytes) for one script. Each ALTER TABLE
/// rebuilds the whole catalog.
const ALTERED_BYTES_MAX: usize = 256 << 20;

/// The meaning of DDL where VoltDB and PostgreSQL differ. Schema files and stored catalogs use VoltDB's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    VoltDb,
    PostgreSql,
}

/// DDL for a running server. A plain string converts to DDL in VoltDB's dialect.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    pub text: &'a str,
    pub dialect: Dialect,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Input<'a> {
    fn from(text: &'a T) -> Input<'a> {
        Input { text: text.as_ref(), dialect: Dialect::VoltDb }
    }
}

/// Parses a complete schema. Use [`extend`] to also get the warnings.
pub fn parse(text: &str) -> Result<Catalog> {
    let mut catalog = Catalog::default();
    extend(&mut catalog, text)?;
    Ok(catalog)
}

fn check_alter_count<'a>(
    catalog: &Catalog,
    text: &str,
    statements: impl IntoIterator<Item = &'a Statement>,
) -> Result<()> {
    let count = statements
        .into_iter()
        .filter(|statement| matches!(statement.unconditional(), Statement::AlterTable(_)))
        .count();
    if count == 0 {
        return Ok(());
    }

    let limit = ALTERED_BYTES_MAX / (render(catalog).len() + text.len()).min(DDL_BYTES_MAX);
    if count > limit {
        let message = format!(
            "the script has {count} ALTER TABLE statements, but the limit for a schema of this size is \
             {limit}; split it into several changes"
        );
        return Err(DdlError::at(Position { line: 1, column: 1 }, message));
    }

    Ok(())
}

/// Appends the objects declared in `text` to `catalog` and returns any warnings in source order.
///
/// # Errors
///
/// Fails if the DDL is invalid, or if it alters or drops an object that was already in `catalog`. The catalog
/// is then unchanged.
pub fn extend(catalog: &mut Catalog, text: &str) -> Result<Vec<DdlWarning>> {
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

/// Returns up to 50 errors of a script that [`extend`] rejects, in source order. A statement that refers to
/// an invalid table, stream or view is checked only for syntax.
pub fn errors(catalog: &Catalog, text: &str) -> Vec<DdlError> {
    const ERRORS_MAX: usize = 50;

    let attempts = read::recovery::attempts(text, ERRORS_MAX).and_then(|attempts| {
        check_alter_count(catalog, text, attempts.iter().flat_map(|attempt| &attempt.result))?;
        Ok(attempts)
    });
    let attempts = match attempts {
        Ok(attempts) => attempts,
        Err(error) => return vec![error],
    };

    let mut builder = check::Builder::new(catalog.clone());
    let mut errors = Vec::new();
    let mut invalid = std::collections::BTreeSet::new();
    for read::recovery::Attempt { words, result } in attempts {
        match result {
            Err(syntax_errors) => errors.extend(syntax_errors),
            Ok(_) if words.iter().any(|word| invalid.contains(word)) => {}
            Ok(statement) => {
                let Err(error) = builder.apply(&statement) else { continue };
                errors.push(error);
                let columns = match &statement {
                    Statement::CreateTable(create) => &create.columns[..],
                    Statement::CreateStream(create) => &create.columns,
                    // The statement may be partly applied.
                    Statement::AlterTable(_) | Statement::Drop(_) => break,
                    _ => &[],
                };
                errors.extend(columns.iter().filter_map(|column| check::checked_column(column).err()));
            }
        }

        if let [verb, kind, rest @ ..] = &words[..]
            && verb != "PARTITION"
            && ["TABLE", "STREAM", "VIEW"].contains(&kind.as_str())
        {
            let name = rest.iter().find(|word| !["IF", "NOT", "EXISTS"].contains(&word.as_str()));
            invalid.extend(name.cloned());
        }
    }

    errors.sort_by_key(|error| (error.line, error.column));
    errors.dedup();
    errors.truncate(ERRORS_MAX);
    errors
}

/// Applies DDL to a catalog that already has data and returns any warnings. Table IDs stay stable.
///
/// # Errors
///
/// Fails if the DDL is invalid, modifies a system table, or makes the schema larger than [`DDL_BYTES_MAX`].
/// The catalog is then unchanged.
pub fn change<'a>(catalog: &mut Catalog, input: impl Into<Input<'a>>) -> Result<Vec<DdlWarning>> {
    let input = input.into();
    let (statements, mut warnings) = read::script(input, false)?;
    check_alter_count(catalog, input.text, &statements)?;

    let mut builder = check::Builder::for_schema_change(catalog.clone(), input.dialect);
    for statement in &statements {
        if let Some(name) = target_name(statement).filter(|name| name.text.starts_with(INTERNAL_PREFIX)) {
            let message =
                format!("{}: the name prefix {INTERNAL_PREFIX} is reserved for system tables", name.text);
            return Err(DdlError::at(name.at, message));
        }
        builder.apply(statement)?;
    }

    warnings.append(&mut builder.warnings);
    let changed = builder.finish();

    // The rendered catalog must fit within the parser's limit, because it is parsed again at startup.
    if render(&changed).len() > DDL_BYTES_MAX {
        let at = Position { line: 1, column: 1 };
        return Err(DdlError::at(
            at,
            format!("this change would make the schema larger than the limit of {DDL_BYTES_MAX} bytes"),
        ));
    }

    *catalog = changed;
    Ok(warnings)
}

/// Returns the warnings that do not depend on a catalog, so that a client can display them.
pub fn warnings(text: &str) -> Vec<DdlWarning> {
    let Ok((statements, mut warnings)) = read::script(text, false) else { return Vec::new() };
    warnings.extend(statements.iter().filter_map(|statement| match statement {
        Statement::CreateQueryView(create) => create.warning(),
        Statement::CreateStream(create) => create.warning(),
        _ => None,
    }));
    warnings
}

/// Returns the uppercase names of the topics that `text` drops, directly or by dropping their streams.
/// Includes topics that it then recreates.
pub fn dropped_topics<'a>(catalog: &Catalog, text: impl Into<Input<'a>>) -> Vec<String> {
    let text = text.into();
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

/// Returns the uppercase table name and the policy for each entry of a `CUT WINDOWS OF` clause in `text`.
pub fn accepted_cuts(text: Input<'_>) -> Vec<(String, String)> {
    let statements = read::script(text, false).map(|(statements, _)| statements).unwrap_or_default();
    let mut cuts = Vec::new();
    for statement in &statements {
        if let Statement::AlterTable(alter) = statement.unconditional()
            && let TableChange::SetTtl(Some(ttl)) = &alter.change
        {
            cuts.extend(ttl.cut_policies.iter().map(|policy| (alter.name.text.clone(), policy.clone())));
        }
    }

    cuts
}

/// Returns the uppercase names of the topics that `text` creates.
pub fn created_topics(text: &str) -> Vec<String> {
    names_in(text.into(), |statement| match statement {
        Statement::CreateTopic(create) => Some(create.name),
        _ => None,
    })
}

fn names_in(text: Input<'_>, name_of: impl Fn(Statement) -> Option<Name>) -> Vec<String> {
    let statements = read::script(text, false).map(|(statements, _)| statements).unwrap_or_default();
    statements.into_iter().filter_map(name_of).map(|name| name.text.to_ascii_uppercase()).collect()
}

/// Returns the name of the table, stream or view that a statement creates or modifies.
fn target_name(statement: &Statement) -> Option<&Name> {
    match statement {
        Statement::Conditional(_, inner) | Statement::ReplaceView(_, inner) => target_name(inner),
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
