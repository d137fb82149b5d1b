//! The shell's SHOW and DESCRIBE commands, implemented on top of `@SystemCatalog`.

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

/// Fetches the server's schema, excluding system tables and packs.
pub(in super::super) fn fetch_schema(connection: &mut Connection) -> Result<Catalog> {
    let response = connection.call("@SystemCatalog", &["SCHEMA".into()])?;
    ensure!(response.is_success(), "{}", response.status_text);
    let table = response.into_first_table();
    let text: String = table.rows.iter().filter_map(|row| table.text(row, "DDL")).collect();
    ddl::parse(&text).context("cannot parse the server's schema; the server may be newer than this client")
}

/// Returns the names of all callable procedures, including the tables' default procedures.
pub(super) fn procedure_names(session: &mut Session) -> Result<Vec<String>> {
    let table = session.call("@SystemCatalog", &["PROCEDURES".into()])?.pop().unwrap_or_default();
    Ok(table.rows.iter().filter_map(|row| table.text(row, "PROCEDURE_NAME")).map(String::from).collect())
}

fn string_table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> ResultTable {
    ResultTable {
        columns: headings.map(|heading| (heading.to_string(), code::STRING)).to_vec(),
        rows: rows.into_iter().map(|row| row.map(Value::Varchar).to_vec()).collect(),
        ..ResultTable::default()
    }
}

pub(super) fn show(session: &mut Session, kind: &str) -> Result<()> {
    let catalog = session.with_connection(fetch_schema)?;
    let mut table = match kind.to_ascii_uppercase().as_str() {
        "TABLES" => tables(&catalog, ""),
        "STREAMS" => tables(&catalog, "stream"),
        "VIEWS" => tables(&catalog, "view"),
        "PROCEDURES" | "PROC" => procedures(session)?,
        "TASKS" => string_table(
            ["NAME", "SCHEDULE", "PROCEDURE", "RUN ON", "ON ERROR", "STATE"],
            catalog.tasks.iter().map(|task| {
                let state = if task.is_enabled { "enabled" } else { "disabled" };
                let schedule = task.schedule.to_string();
                [&task.name[..], &schedule, &task.procedure, task.scope.word(), task.on_error.word(), state]
                    .map(String::from)
            }),
        ),
        "ROLES" => string_table(
            ["NAME", "PERMISSIONS"],
            catalog.roles.iter().map(|role| [role.name.clone(), role.permissions.join(", ")]),
        ),
        "TOPICS" => session.call("@SystemCatalog", &["TOPICS".into()])?.pop().unwrap_or_default(),
        "SCHEMA" => return print_line(ddl::render(&catalog).trim_end()),
        "CLASSES" | "FUNCTIONS" => string_table(["NAME"], []),
        _ => bail!("SHOW takes TABLES, STREAMS, VIEWS, PROCEDURES, TASKS, TOPICS, ROLES or SCHEMA"),
    };

    table.rows.sort_by_key(|row| row[0].to_string().to_uppercase());
    session.print(&table)
}

/// Lists the tables, streams and views whose kind starts with `kind`.
fn tables(catalog: &Catalog, kind: &str) -> ResultTable {
    let stored = catalog.tables.iter().map(|table| {
        let column = table.partition_column.map_or("", |column| &table.columns[column].name);
        [&table.name, table.kind_word(), column]
    });
    let all = stored.chain(catalog.query_views.iter().map(|view| [&view.name, "view, not stored", ""]));

    string_table(
        ["NAME", "KIND", "PARTITIONED ON"],
        all.filter(|row| row[1].starts_with(kind)).map(|row| row.map(String::from)),
    )
}

/// Lists procedures and their parameter types, excluding the tables' default procedures.
fn procedures(session: &mut Session) -> Result<ResultTable> {
    let mut parameters =
        session.call("@SystemCatalog", &["PROCEDURECOLUMNS".into()])?.pop().unwrap_or_default();
    let mut rows = std::mem::take(&mut parameters.rows);
    rows.sort_by_key(|row| parameters.integer(row, "ORDINAL_POSITION"));

    let names = procedure_names(session)?.into_iter().filter(|name| !name.contains('.'));
    Ok(string_table(
        ["NAME", "PARAMETERS"],
        names.map(|name| {
            let matching = rows.iter().filter(|row| parameters.text(row, "PROCEDURE_NAME") == Some(&name));
            let types: Vec<&str> = matching.filter_map(|row| parameters.text(row, "TYPE_NAME")).collect();
            let types = types.join(", ");
            [name, types]
        }),
    ))
}

pub(super) fn describe(session: &mut Session, name: &str) -> Result<()> {
    let catalog = session.with_connection(fetch_schema)?;
    let procedures = procedure_names(session)?;
    let (table, key) = if let Some(id) = catalog.find(name) {
        (columns(catalog.table(id)), format!("table {name}"))
    } else if catalog.query_view(name).is_some() {
        let query = format!("SELECT * FROM {name} LIMIT 0");
        let result = session.execute(&query)?.pop().unwrap_or_default();
        let columns = result.columns.iter().enumerate().map(|(position, (name, type_code))| {
            let type_name = result.text_types.get(&position).map_or(code::name(*type_code), String::as_str);
            [name.to_uppercase(), type_name.to_uppercase()]
        });
        (string_table(["COLUMN", "TYPE"], columns), format!("view {name}"))
    } else if procedures.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        let parameters =
            session.with_connection(|connection| catalog::procedure(connection, name))?.parameters;
        let rows =
            parameters.into_iter().map(|parameter| [parameter.name, parameter.declared_type.to_string()]);
        (string_table(["PARAMETER", "TYPE"], rows), format!("procedure {name}"))
    } else {
        let tables = catalog.tables.iter().map(|table| &table.name);
        let known = tables.chain(catalog.query_views.iter().map(|view| &view.name)).chain(&procedures);
        bail!("unknown table, view or procedure {name}{}", did_you_mean(name, known.map(String::as_str)));
    };

    session.print(&table)?;

    // The columns are already shown, so print only the keys and TTL of a CREATE TABLE statement.
    let declared =
        ddl::declarations(&catalog).into_iter().find(|(known, _)| known.eq_ignore_ascii_case(&key));
    for line in declared.iter().flat_map(|(_, text)| text.lines()) {
        if line.starts_with("CREATE TABLE ") {
            let id = catalog.find(name).expect("a declared table is in the catalog");
            for clause in &ddl::table_clauses(catalog.table(id)) {
                print_line(clause)?;
            }
        } else {
            print_line(line)?;
        }
    }

    Ok(())
}

fn columns(table: &TableDef) -> ResultTable {
    let rows = table.visible().iter().map(|column| {
        let default = match &column.default {
            _ if column.default_now => "NOW".to_string(),
            Value::Null => String::new(),
            value => value.to_text(column.column_type),
        };

        let remarks = [(!column.nullable, "NOT NULL"), (column.personal, "PERSONAL")];
        let remarks: Vec<&str> =
            remarks.into_iter().filter_map(|(applies, word)| applies.then_some(word)).collect();
        [column.name.clone(), column.column_type.to_string(), remarks.join(" "), default]
    });

    string_table(["COLUMN", "TYPE", "REMARKS", "DEFAULT"], rows)
}
