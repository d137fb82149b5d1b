//! Compares DDL with a catalog, to detect ad hoc DDL that changes nothing and to explain conflicts.

use super::{
    Dialect, Input, Result,
    check::{self, AnyView, Builder},
    read,
    render::{procedure_text, query_view_text, role_text, table_text, task_text, topic_text},
    statement::{CreateIndex, CreateQueryView, CreateStream, Drop, Name, Statement},
};
use crate::catalog::{Catalog, TableDef, TableKind, TopicDef};

/// Describes the first difference between `catalog` and the state that `text` declares.
///
/// Returns `None` if every created object already exists with the same definition and every dropped object is
/// absent.
///
/// # Errors
///
/// Fails if the text is not valid DDL or refers to an unknown object.
pub fn difference<'a>(catalog: &Catalog, text: impl Into<Input<'a>>) -> Result<Option<String>> {
    use Statement::{CreateIndex, CreateQueryView, CreateTable, CreateView};

    let builder = Builder::new(catalog.clone());
    let text = text.into();
    for statement in &read::script(text, false)?.0 {
        // In PostgreSQL, it is an error to create an object again, even with the same definition.
        let remedy = match statement {
            CreateTable(_) | CreateIndex(_) => Some("to keep an existing object, add IF NOT EXISTS"),
            CreateView(_) | CreateQueryView(_) => Some("to change an existing view, add OR REPLACE"),
            _ => None,
        };
        if text.dialect == Dialect::PostgreSql
            && let Some(remedy) = remedy
        {
            return Ok(Some(remedy.to_owned()));
        }

        let difference = diff_statement(catalog, &builder, statement)?;
        if difference.is_some() {
            return Ok(difference);
        }
    }

    Ok(None)
}

fn diff_statement(catalog: &Catalog, builder: &Builder, statement: &Statement) -> Result<Option<String>> {
    Ok(match statement {
        Statement::CreateTable(create) => {
            // Use an empty catalog, because the key names would collide with those of the existing table.
            let (declared, _) = Builder::new(Catalog::default()).table(create)?;
            diff_table(catalog, &create.name, &declared, |existing| as_created(existing, &declared))
        }
        Statement::PartitionTable { table, column } => {
            let table = catalog.table(builder.find(table, "table")?);
            let column = check::find_column(table, column)?;
            let is_same = matches!(table.kind, TableKind::Table(_)) && table.partition_column == Some(column);
            (!is_same).then(|| partitioning(table))
        }
        Statement::CreateIndex(create) => diff_index(catalog, builder, create)?,
        Statement::CreateStream(create) => diff_stream(catalog, builder, create)?,
        Statement::CreateView(create)
            if catalog.find(&create.name.text).is_none()
                && catalog.query_view(&create.name.text).is_none() =>
        {
            Some(missing("view", &create.name.text))
        }
        Statement::CreateView(create) => match builder.any_view(create)? {
            AnyView::Materialized(declared) => diff_table(catalog, &create.name, &declared, |existing| {
                TableDef { indexes: Vec::new(), expression_indexes: Vec::new(), ..existing.clone() }
            }),
            AnyView::Query(create) => diff_query_view(catalog, builder, &create)?,
        },
        Statement::CreateQueryView(create) => diff_query_view(catalog, builder, create)?,
        Statement::PartitionProcedure { name, partition } => {
            let declared = Some(builder.partition_clause(partition)?);
            let mut existing =
                catalog.procedures.iter().filter(|existing| existing.name.eq_ignore_ascii_case(&name.text));
            (!existing.any(|existing| existing.partition == declared))
                .then(|| format!("procedure {} does not have this partitioning", name.text))
        }
        Statement::CreateTask(create) => {
            let existing = catalog.tasks.iter().find(|existing| existing.name == create.name.text);
            diff_ddl("task", &create.name, existing.map(task_text), &task_text(&builder.task(create)?))
        }
        Statement::AlterTask(alter) => Some(format!("the statement alters task {}", alter.name.text)),
        Statement::CreateRole(create) => {
            let declared = builder.role(create);
            let existing = catalog.roles.iter().find(|existing| existing.name == declared.name);
            diff_ddl("role", &create.name, existing.map(role_text), &role_text(&declared))
        }
        Statement::CreateTopic(create) => diff_topic(catalog, &builder.topic(create)?),
        Statement::CreateProcedure(create) => {
            let declared = builder.procedure(create)?;
            match catalog
                .procedures
                .iter()
                .find(|existing| existing.name.eq_ignore_ascii_case(&declared.name))
            {
                Some(existing) if *existing == declared => None,
                Some(existing) => {
                    let existing = procedure_text(catalog, existing);
                    let declared = procedure_text(catalog, &declared);
                    Some(first_difference(&format!("procedure {}", create.name.text), &existing, &declared))
                }
                None => Some(missing("procedure", &declared.name)),
            }
        }
        Statement::CreatePack(create) => {
            let declared = builder.pack(create)?;
            match catalog.packs.iter().find(|existing| existing.name.eq_ignore_ascii_case(&declared.name)) {
                Some(existing) if *existing == declared => None,
                Some(existing) => Some(format!("existing pack {} has different files", existing.name)),
                None => Some(missing("pack", &declared.name)),
            }
        }
        Statement::AlterTable(alter) => {
            let table = catalog.table(builder.find(&alter.name, "table")?);
            Some(format!("the statement alters table {}", table.name))
        }
        Statement::Drop(drop) => diff_drop(catalog, drop)?,
        Statement::Conditional(precondition, _) if !precondition.holds(catalog) => None,
        Statement::Conditional(..) | Statement::ReplaceView(..) => Some("choose another name".to_owned()),
    })
}

/// Removes the partitioning and indexes of a table, which CREATE TABLE does not specify.
fn as_created(existing: &TableDef, declared: &TableDef) -> TableDef {
    TableDef {
        kind: declared.kind.clone(),
        partition_column: None,
        indexes: Vec::new(),
        expression_indexes: Vec::new(),
        ..existing.clone()
    }
}

/// Compares a declared table with the existing table of the same name. `normalize` is applied to the existing
/// table, and removes the properties that the statement does not specify.
fn diff_table(
    catalog: &Catalog,
    name: &Name,
    declared: &TableDef,
    normalize: impl Fn(&TableDef) -> TableDef,
) -> Option<String> {
    let Some(existing) = catalog.find(&name.text).map(|id| catalog.table(id)) else {
        return Some(missing(declared.kind_word(), &declared.name));
    };

    if existing.kind_word() != declared.kind_word() {
        return Some(format!("{} is a {} in the schema", existing.name, existing.kind_word()));
    }

    let existing = normalize(existing);
    (existing != *declared).then(|| {
        let object = format!("{} {}", declared.kind_word(), declared.name);
        first_difference(&object, &table_text(catalog, &existing), &table_text(catalog, declared))
    })
}

fn diff_index(catalog: &Catalog, builder: &Builder, create: &CreateIndex) -> Result<Option<String>> {
    if catalog.query_view(&create.table.text).is_some() && create.unique.is_none() {
        // An index on a virtual view is ignored, so it changes nothing.
        return Ok(None);
    }

    let table = catalog.table(builder.find(&create.table, "table or view")?);
    let (plain, expression_index) = builder.index(create, table)?;
    let existing = table.expression_indexes.iter().find(|existing| existing.name == create.name.text);
    let exists =
        plain.is_none_or(|index| table.indexes.contains(&index)) && existing == expression_index.as_ref();
    Ok((!exists).then(|| format!("{} has no index {} with this definition", table.name, create.name.text)))
}

fn diff_query_view(catalog: &Catalog, builder: &Builder, create: &CreateQueryView) -> Result<Option<String>> {
    let existing = catalog.query_view(&create.name.text).map(query_view_text);
    Ok(diff_ddl("view", &create.name, existing, &query_view_text(&builder.query_view(create)?)))
}

/// Compares two objects by their canonical DDL.
fn diff_ddl(kind: &str, name: &Name, existing: Option<String>, declared: &str) -> Option<String> {
    let Some(existing) = existing else { return Some(missing(kind, &name.text)) };
    (existing != declared).then(|| first_difference(&format!("{kind} {}", name.text), &existing, declared))
}

fn diff_stream(catalog: &Catalog, builder: &Builder, create: &CreateStream) -> Result<Option<String>> {
    let (declared, topic) = builder.stream(create)?;
    // If the statement has no topic, ignore the existing stream's topic, which may have been declared by a
    // separate CREATE TOPIC.
    let kind = |existing: &TableDef| {
        if create.topic.is_some() { existing.kind.clone() } else { declared.kind.clone() }
    };
    let stream = diff_table(catalog, &create.name, &declared, |existing| TableDef {
        kind: kind(existing),
        ..existing.clone()
    });

    Ok(stream.or_else(|| topic.and_then(|topic| diff_topic(catalog, &topic))))
}

fn diff_topic(catalog: &Catalog, declared: &TopicDef) -> Option<String> {
    match catalog.topic(&declared.name) {
        Some(existing) if existing == declared => None,
        Some(existing) => {
            let existing = topic_text(catalog, existing);
            let declared_text = topic_text(catalog, declared);
            Some(first_difference(&format!("topic {}", declared.name), &existing, &declared_text))
        }
        None => Some(missing("topic", &declared.name)),
    }
}

fn diff_drop(catalog: &Catalog, drop: &Drop) -> Result<Option<String>> {
    let object = format!("{} {}", drop.kind.word(), drop.name.text);
    if check::exists(catalog, drop)? {
        Ok(Some(format!("{object} exists in the schema")))
    } else if drop.if_exists {
        Ok(None)
    } else {
        Err(drop.kind.unknown().at(drop.name.at, format!("{object} does not exist")))
    }
}

fn missing(kind: &str, name: &str) -> String {
    format!("{kind} {name} does not exist in the schema")
}

fn partitioning(table: &TableDef) -> String {
    match table.partition_column {
        Some(column) => format!("{} is partitioned on {}", table.name, table.columns[column].name),
        None => format!("{} is not partitioned", table.name),
    }
}

/// Describes the first difference between two canonical statements.
fn first_difference(object: &str, existing: &str, declared: &str) -> String {
    let existing = parts(existing);
    let declared = parts(declared);
    let index =
        existing.iter().zip(&declared).take_while(|(existing, declared)| existing == declared).count();
    match (existing.get(index), declared.get(index)) {
        (Some(existing), Some(declared)) => {
            format!(
                "existing {object} has `{}`, but the statement has `{}`",
                abbreviate(existing),
                abbreviate(declared)
            )
        }
        (Some(existing), None) => format!("existing {object} also has `{}`", abbreviate(existing)),
        (None, Some(declared)) => format!("existing {object} does not have `{}`", abbreviate(declared)),
        (None, None) => format!("existing {object} has a different definition"),
    }
}

/// Splits a statement into its list items and the text before and after the list.
fn parts(statement: &str) -> Vec<&str> {
    // In canonical DDL, a space precedes the parenthesis of a list, but not that of a function call.
    let mut depth = 0;
    let mut in_list = false;
    let mut before = ' ';
    let parts = statement.split(|character: char| {
        let begins_list = !in_list && depth == 0 && before == ' ';
        before = character;
        match character {
            '(' if begins_list => in_list = true,
            ')' if depth == 0 => in_list = false,
            ',' if depth == 0 => {}
            '(' => {
                depth += 1;
                return false;
            }
            ')' => {
                depth -= 1;
                return false;
            }
            _ => return false,
        }

        true
    });

    parts.map(|part| part.trim_matches([' ', ';', '\n'])).filter(|part| !part.is_empty()).collect()
}

/// Truncates a statement fragment for use in a message.
fn abbreviate(part: &str) -> String {
    const SHOWN_CHARACTERS_MAX: usize = 120;
    match part.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &part[..end]),
        None => part.to_owned(),
    }
}
