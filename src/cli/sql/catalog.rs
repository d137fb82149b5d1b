//! SHOW and DESCRIBE, answered from the server's schema as DDL and from its list of procedures.

use super::{super::output::print_line, session::Session};
use anyhow::{Context, Result, bail, ensure};
use tollgate_client::{Connection, ResultTable, catalog};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    codec::code,
    ddl,
    suggest::did_you_mean,
    value::Value,
};

/// What the server has, without its own tables and without packs.
pub(in super::super) fn schema_of(connection: &mut Connection) -> Result<Catalog> {
    let answer = connection.call("@SystemCatalog", &["SCHEMA".into()])?;
    ensure!(answer.is_success(), "{}", answer.status_text);
    let table = answer.into_first_table();
    let text: String = table.rows.iter().filter_map(|row| table.text(row, "DDL")).collect();
    ddl::parse(&text).context("the server's schema is of a newer version than this program")
}

/// The names of what clients can call, those that tables have by themselves among them.
pub(super) fn procedure_names(session: &mut Session) -> Result<Vec<String>> {
    let table = session.call("@SystemCatalog", &["PROCEDURES".into()])?.pop().unwrap_or_default();
    Ok(table.rows.iter().filter_map(|row| table.text(row, "PROCEDURE_NAME")).map(String::from).collect())
}

fn texts<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> ResultTable {
    ResultTable {
        columns: headings.map(|heading| (heading.to_string(), code::STRING)).to_vec(),
        rows: rows.into_iter().map(|row| row.map(Value::Varchar).to_vec()).collect(),
    }
}

pub(super) fn show(session: &mut Session, what: &str) -> Result<()> {
    let catalog = session.connected(schema_of)?;
    let mut table = match what.to_ascii_uppercase().as_str() {
        "TABLES" => tables(&catalog, ""),
        "STREAMS" => tables(&catalog, "stream"),
        "VIEWS" => tables(&catalog, "view"),
        "PROCEDURES" | "PROC" => procedures(session)?,
        "TASKS" => texts(
            ["NAME", "SCHEDULE", "PROCEDURE", "RUN ON", "ON ERROR", "STATE"],
            catalog.tasks.iter().map(|task| {
                let state = if task.is_enabled { "enabled" } else { "disabled" };
                let schedule = task.schedule.to_string();
                [&task.name[..], &schedule, &task.procedure, task.scope.word(), task.on_error.word(), state]
                    .map(String::from)
            }),
        ),
        "ROLES" => texts(
            ["NAME", "PERMISSIONS"],
            catalog.roles.iter().map(|role| [role.name.clone(), role.permissions.join(", ")]),
        ),
        "TOPICS" => session.call("@SystemCatalog", &["TOPICS".into()])?.pop().unwrap_or_default(),
        "SCHEMA" => return print_line(ddl::render(&catalog).trim_end()),
        "CLASSES" | "FUNCTIONS" => texts(["NAME"], []),
        _ => bail!("SHOW takes TABLES, STREAMS, VIEWS, PROCEDURES, TASKS, TOPICS, ROLES or SCHEMA"),
    };
    table.rows.sort_by_key(|row| row[0].to_string().to_uppercase());
    session.print(&table)
}

/// Those whose kind begins so.
fn tables(catalog: &Catalog, kind: &str) -> ResultTable {
    let stored = catalog.tables.iter().map(|table| {
        let column = table.partition_column.map_or("", |column| &table.columns[column].name);
        [&table.name, table.kind_word(), column]
    });
    let all = stored.chain(catalog.query_views.iter().map(|view| [&view.name, "view, not stored", ""]));
    texts(
        ["NAME", "KIND", "PARTITIONED ON"],
        all.filter(|row| row[1].starts_with(kind)).map(|row| row.map(String::from)),
    )
}

/// Without those that every table has.
fn procedures(session: &mut Session) -> Result<ResultTable> {
    let mut parameters =
        session.call("@SystemCatalog", &["PROCEDURECOLUMNS".into()])?.pop().unwrap_or_default();
    let mut rows = std::mem::take(&mut parameters.rows);
    rows.sort_by_key(|row| parameters.integer(row, "ORDINAL_POSITION"));
    let names = procedure_names(session)?.into_iter().filter(|name| !name.contains('.'));
    Ok(texts(
        ["NAME", "PARAMETERS"],
        names.map(|name| {
            let own = rows.iter().filter(|row| parameters.text(row, "PROCEDURE_NAME") == Some(&name));
            let types: Vec<&str> = own.filter_map(|row| parameters.text(row, "TYPE_NAME")).collect();
            let types = types.join(", ");
            [name, types]
        }),
    ))
}

pub(super) fn describe(session: &mut Session, name: &str) -> Result<()> {
    let catalog = session.connected(schema_of)?;
    let procedures = procedure_names(session)?;
    let (table, key) = if let Some(id) = catalog.find(name) {
        (columns(catalog.table(id)), format!("table {name}"))
    } else if catalog.query_view(name).is_some() {
        let query = format!("SELECT * FROM {name} LIMIT 0");
        let result = session.call("@AdHoc", &[query.as_str().into()])?.pop().unwrap_or_default();
        let columns = result.columns.into_iter().map(|(name, of)| [name, code::name(of).to_string()]);
        (texts(["COLUMN", "TYPE"], columns), format!("view {name}"))
    } else if procedures.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        let parameters = session.connected(|connection| catalog::procedure(connection, name))?.parameters;
        let rows =
            parameters.into_iter().map(|parameter| [parameter.name, parameter.declared_type.to_string()]);
        (texts(["PARAMETER", "TYPE"], rows), format!("procedure {name}"))
    } else {
        let tables = catalog.tables.iter().map(|table| &table.name);
        let known = tables.chain(catalog.query_views.iter().map(|view| &view.name)).chain(&procedures);
        bail!("there is no table, view or procedure {name}{}", did_you_mean(name, known.map(String::as_str)));
    };
    session.print(&table)?;
    // The columns of a table were just shown, so its own statement says nothing new but its keys and its TTL.
    let declared =
        ddl::declarations(&catalog).into_iter().find(|(known, _)| known.eq_ignore_ascii_case(&key));
    for line in declared.iter().flat_map(|(_, text)| text.lines()) {
        match line.starts_with("CREATE TABLE ") {
            true => ddl::table_clauses(catalog.table(catalog.find(name).expect("it is declared")))
                .iter()
                .try_for_each(|clause| print_line(clause))?,
            false => print_line(line)?,
        }
    }
    Ok(())
}

fn columns(table: &TableDef) -> ResultTable {
    let rows = table.visible().iter().map(|column| {
        let default = match &column.default {
            _ if column.default_now => "NOW".to_string(),
            Value::Null => String::new(),
            value => value.to_string(),
        };
        let remarks = [(!column.nullable, "NOT NULL"), (column.personal, "PERSONAL")];
        let remarks: Vec<&str> =
            remarks.into_iter().filter_map(|(is_so, word)| is_so.then_some(word)).collect();
        [column.name.clone(), column.column_type.to_string(), remarks.join(" "), default]
    });
    texts(["COLUMN", "TYPE", "REMARKS", "DEFAULT"], rows)
}
