//! Whether DDL says what a catalogue has already, and if not, what differs: what ad hoc DDL is answered by.

use super::{
    DdlError,
    check::{self, AnyView, Builder},
    read,
    render::{procedure_text, query_view_text, role_text, table_text, task_text, topic_text},
    statement::{CreateIndex, CreateQueryView, CreateStream, Drop, Name, Statement},
};
use crate::catalog::{Catalog, TableDef, TableKind, TopicDef};

/// In what the catalogue is not as the text says: something that it creates is not there, word for word but
/// for spelling, or something that it drops is. `None` if there is nothing. An error when the text is no DDL,
/// or names what there is not.
pub fn difference(catalog: &Catalog, text: &str) -> Result<Option<String>, DdlError> {
    let builder = Builder::new(catalog.clone());
    for statement in &read::script(text, false)?.0 {
        let difference = of_statement(catalog, &builder, statement)?;
        if difference.is_some() {
            return Ok(difference);
        }
    }
    Ok(None)
}

fn of_statement(
    catalog: &Catalog,
    builder: &Builder,
    statement: &Statement,
) -> Result<Option<String>, DdlError> {
    Ok(match statement {
        Statement::CreateTable(create) => {
            // The catalogue's own entry would forbid its keys' names.
            let (said, _) = Builder::new(Catalog::default()).table(create)?;
            // CREATE TABLE says nothing of partitioning and indexes.
            let bare = |known: &TableDef| TableDef {
                kind: said.kind.clone(),
                partition_column: None,
                indexes: Vec::new(),
                expression_indexes: Vec::new(),
                ..known.clone()
            };
            of_table(catalog, &create.name, &said, bare)
        }
        Statement::PartitionTable { table, column } => {
            let table = catalog.table(builder.find(table, "table")?);
            let column = check::find_column(table, column)?;
            let is_so = matches!(table.kind, TableKind::Table(_)) && table.partition_column == Some(column);
            (!is_so).then(|| partitioning(table))
        }
        Statement::CreateIndex(create) => of_index(catalog, builder, create)?,
        Statement::CreateStream(create) => of_stream(catalog, builder, create)?,
        Statement::CreateView(create)
            if catalog.find(&create.name.text).is_none()
                && catalog.query_view(&create.name.text).is_none() =>
        {
            Some(missing("view", &create.name.text))
        }
        Statement::CreateView(create) => match builder.any_view(create)? {
            AnyView::Stored(said) => of_table(catalog, &create.name, &said, |known| TableDef {
                indexes: Vec::new(),
                expression_indexes: Vec::new(),
                ..known.clone()
            }),
            AnyView::Query(create) => of_query_view(catalog, builder, &create)?,
        },
        Statement::CreateQueryView(create) => of_query_view(catalog, builder, create)?,
        Statement::PartitionProcedure { name, partition } => {
            let said = Some(builder.partition_clause(partition)?);
            let mut known =
                catalog.procedures.iter().filter(|known| known.name.eq_ignore_ascii_case(&name.text));
            (!known.any(|known| known.partition == said))
                .then(|| format!("{} is not partitioned so", name.text))
        }
        Statement::CreateTask(create) => {
            let known = catalog.tasks.iter().find(|known| known.name == create.name.text);
            of_texts("task", &create.name, known.map(task_text), &task_text(&builder.task(create)?))
        }
        Statement::AlterTask(alter) => Some(format!("it changes the task {}", alter.name.text)),
        Statement::CreateRole(create) => {
            let said = builder.role(create);
            let known = catalog.roles.iter().find(|known| known.name == said.name);
            of_texts("role", &create.name, known.map(role_text), &role_text(&said))
        }
        Statement::CreateTopic(create) => of_topic(catalog, &builder.topic(create)?),
        Statement::CreateProcedure(create) => {
            let said = builder.procedure(create)?;
            match catalog.procedures.iter().find(|known| known.name.eq_ignore_ascii_case(&said.name)) {
                Some(known) if *known == said => None,
                Some(known) => {
                    let (known, said) = (procedure_text(catalog, known), procedure_text(catalog, &said));
                    Some(first_difference(&format!("procedure {}", create.name.text), &known, &said))
                }
                None => Some(missing("procedure", &said.name)),
            }
        }
        Statement::CreatePack(create) => {
            let said = builder.pack(create)?;
            match catalog.packs.iter().find(|known| known.name.eq_ignore_ascii_case(&said.name)) {
                Some(known) if *known == said => None,
                Some(known) => Some(format!("the pack {} of the schema has other files", known.name)),
                None => Some(missing("pack", &said.name)),
            }
        }
        Statement::AlterTable(alter) => {
            let table = catalog.table(builder.find(&alter.name, "table")?);
            Some(format!("it changes the table {}", table.name))
        }
        Statement::Drop(drop) => of_drop(catalog, drop)?,
    })
}

/// `bare`: an entry of the catalogue without what the statement does not speak of.
fn of_table(
    catalog: &Catalog,
    name: &Name,
    said: &TableDef,
    bare: impl Fn(&TableDef) -> TableDef,
) -> Option<String> {
    let Some(known) = catalog.find(&name.text).map(|id| catalog.table(id)) else {
        return Some(missing(said.kind_word(), &said.name));
    };
    if known.kind_word() != said.kind_word() {
        return Some(format!("{} is a {} in the schema", known.name, known.kind_word()));
    }
    let known = bare(known);
    (known != *said).then(|| {
        let what = format!("{} {}", said.kind_word(), said.name);
        first_difference(&what, &table_text(catalog, &known), &table_text(catalog, said))
    })
}

fn of_index(catalog: &Catalog, builder: &Builder, create: &CreateIndex) -> Result<Option<String>, DdlError> {
    if catalog.query_view(&create.table.text).is_some() && create.unique.is_none() {
        // It would be passed over.
        return Ok(None);
    }
    let table = catalog.table(builder.find(&create.table, "table or view")?);
    let (plain, on_expressions) = builder.index(create, table)?;
    let known = table.expression_indexes.iter().find(|known| known.name == create.name.text);
    let is_there =
        plain.is_none_or(|index| table.indexes.contains(&index)) && known == on_expressions.as_ref();
    Ok((!is_there).then(|| format!("{} has no such index {}", table.name, create.name.text)))
}

fn of_query_view(
    catalog: &Catalog,
    builder: &Builder,
    create: &CreateQueryView,
) -> Result<Option<String>, DdlError> {
    let known = catalog.query_view(&create.name.text).map(query_view_text);
    Ok(of_texts("view", &create.name, known, &query_view_text(&builder.query_view(create)?)))
}

/// Compares by the canonical statements.
fn of_texts(kind: &str, name: &Name, known: Option<String>, said: &str) -> Option<String> {
    let Some(known) = known else { return Some(missing(kind, &name.text)) };
    (known != said).then(|| first_difference(&format!("{kind} {}", name.text), &known, said))
}

fn of_stream(
    catalog: &Catalog,
    builder: &Builder,
    create: &CreateStream,
) -> Result<Option<String>, DdlError> {
    let (said, topic) = builder.stream(create)?;
    // CREATE STREAM may leave its topic to CREATE TOPIC.
    let kind = |known: &TableDef| if create.topic.is_some() { known.kind.clone() } else { said.kind.clone() };
    let stream =
        of_table(catalog, &create.name, &said, |known| TableDef { kind: kind(known), ..known.clone() });
    Ok(stream.or_else(|| topic.and_then(|topic| of_topic(catalog, &topic))))
}

fn of_topic(catalog: &Catalog, said: &TopicDef) -> Option<String> {
    match catalog.topic(&said.name) {
        Some(known) if known == said => None,
        Some(known) => {
            let (known, said_text) = (topic_text(catalog, known), topic_text(catalog, said));
            Some(first_difference(&format!("topic {}", said.name), &known, &said_text))
        }
        None => Some(missing("topic", &said.name)),
    }
}

fn of_drop(catalog: &Catalog, drop: &Drop) -> Result<Option<String>, DdlError> {
    let what = format!("{} {}", drop.kind.word(), drop.name.text);
    match check::exists(catalog, drop)? {
        true => Ok(Some(format!("{what} is in the schema"))),
        false if drop.if_exists => Ok(None),
        false => Err(DdlError::at(drop.name.at, format!("there is no {what}"))),
    }
}

fn missing(kind: &str, name: &str) -> String {
    format!("there is no {kind} {name} in the schema")
}

fn partitioning(table: &TableDef) -> String {
    match table.partition_column {
        Some(column) => format!("{} is partitioned on {}", table.name, table.columns[column].name),
        None => format!("{} is not partitioned", table.name),
    }
}

/// Names the first part in which two canonical statements differ.
fn first_difference(what: &str, known: &str, said: &str) -> String {
    let (known, said) = (parts(known), parts(said));
    let at = known.iter().zip(&said).take_while(|(known, said)| known == said).count();
    match (known.get(at), said.get(at)) {
        (Some(known), Some(said)) => {
            format!("{what} of the schema has `{}` where this has `{}`", cut(known), cut(said))
        }
        (Some(known), None) => format!("{what} of the schema has `{}` besides", cut(known)),
        (None, Some(said)) => format!("{what} of the schema has no `{}`", cut(said)),
        (None, None) => format!("{what} of the schema is another one"),
    }
}

/// The items of a statement's list, and what stands before and after it.
fn parts(statement: &str) -> Vec<&str> {
    // Brackets of a function's arguments are not preceded by a blank.
    let (mut depth, mut in_list, mut before) = (0, false, ' ');
    let parts = statement.split(|c: char| {
        let begins_list = !in_list && depth == 0 && before == ' ';
        before = c;
        match c {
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

/// A part as a message shows it.
fn cut(part: &str) -> String {
    const SHOWN_CHARACTERS_MAX: usize = 120;
    match part.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &part[..end]),
        None => part.to_owned(),
    }
}
