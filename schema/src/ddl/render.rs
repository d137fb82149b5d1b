//! Renders a catalog as canonical DDL. Parsing the output produces the same catalog.

use std::fmt::{self, Write};

use super::keys::{is_key_property, lacks_partition_column};
use expression::{operator, unit_word, write_expression};

mod expression;
use crate::{
    catalog::{
        Aggregate, Catalog, ColumnDef, CompareOp, ExpressionIndex, GroupExpr, KeyDef, PackDef, ProcedureDecl,
        QueryView, RoleDef, TableDef, TableKind, TopicDef, TopicSource, Ttl, ViewDef,
    },
    task::TaskDef,
    types::Type,
    value::{Value, timestamp},
};

/// Renders the whole catalog, ending each statement with a semicolon and a newline.
///
/// Tables, streams and materialized views come first, in ID order, each with its partitioning and indexes.
/// Virtual views, topics, procedures, packs, roles and tasks follow.
pub fn render(catalog: &Catalog) -> String {
    render_to_string(|out| write_catalog(out, catalog))
}

/// Renders a table, stream or view without its indexes. `table` does not have to be in `catalog`.
pub fn table_text(catalog: &Catalog, table: &TableDef) -> String {
    render_to_string(|out| write_any_table(out, catalog, table))
}

/// Renders a table, stream or view with its indexes.
pub(super) fn table_text_with_indexes(catalog: &Catalog, table: &TableDef) -> String {
    render_to_string(|out| {
        write_any_table(out, catalog, table)?;
        write_indexes(out, table)
    })
}

pub(super) fn topic_text(catalog: &Catalog, topic: &TopicDef) -> String {
    render_to_string(|out| write_topic(out, topic, catalog))
}

/// Renders a `CREATE PACK` statement.
pub fn pack_text(pack: &PackDef) -> String {
    render_to_string(|out| write_pack(out, pack))
}

/// Renders the CREATE PROCEDURE statement of a procedure.
pub fn procedure_text(catalog: &Catalog, procedure: &ProcedureDecl) -> String {
    render_to_string(|out| write_procedure(out, catalog, procedure))
}

fn render_to_string(write: impl FnOnce(&mut String) -> fmt::Result) -> String {
    let mut text = String::new();
    write(&mut text).expect("writing to a String cannot fail");
    text
}

fn write_catalog(out: &mut String, catalog: &Catalog) -> fmt::Result {
    for table in &catalog.tables {
        write_any_table(out, catalog, table)?;
        write_indexes(out, table)?;
    }

    for (_, text) in non_table_objects(catalog).iter().flatten() {
        out.write_str(text)?;
    }
    Ok(())
}

/// Renders a virtual view. The VIRTUAL keyword prevents a future version from materializing the view, which
/// would shift table IDs.
pub(super) fn query_view_text(view: &QueryView) -> String {
    let columns =
        if view.columns.is_empty() { String::new() } else { format!(" ({})", view.columns.join(", ")) };
    let dialect = if view.dialect == super::Dialect::PostgreSql { " USING POSTGRESQL" } else { "" };
    format!("CREATE VIRTUAL VIEW {}{columns}{dialect} AS {};\n", view.name, view.sql)
}

pub(super) fn role_text(role: &RoleDef) -> String {
    let with = if role.permissions.is_empty() { "" } else { " WITH " };
    format!("CREATE ROLE {}{with}{};\n", role.name, role.permissions.join(", "))
}

pub(super) fn task_text(task: &TaskDef) -> String {
    render_to_string(|out| {
        write!(out, "CREATE TASK {} ON SCHEDULE {} PROCEDURE {}", task.name, task.schedule, task.procedure)?;
        for (position, value) in task.parameters.iter().enumerate() {
            out.write_str(if position == 0 { " WITH (" } else { ", " })?;
            write_literal(out, value)?;
        }
        if !task.parameters.is_empty() {
            out.write_char(')')?;
        }

        write!(out, " ON ERROR {} RUN ON {}", task.on_error.word(), task.scope.word())?;
        write_optional(out, " AS USER ", task.user.as_deref())?;
        out.write_str(if task.is_enabled { " ENABLE;\n" } else { " DISABLE;\n" })
    })
}

fn write_any_table(out: &mut String, catalog: &Catalog, table: &TableDef) -> fmt::Result {
    match &table.kind {
        TableKind::Table(_) => write_table(out, table),
        TableKind::Stream { key, topic } => {
            let topic =
                topic.as_ref().and_then(|name| catalog.topics.iter().find(|topic| topic.name == *name));
            write_stream(out, table, key, topic)
        }
        TableKind::View(view) => write_view(out, table, view, catalog.table(view.source)),
    }
}

fn write_procedure(out: &mut String, catalog: &Catalog, procedure: &ProcedureDecl) -> fmt::Result {
    out.write_str(if procedure.directed { "CREATE DIRECTED PROCEDURE " } else { "CREATE PROCEDURE " })?;
    out.write_str(&procedure.name)?;
    if let Some(plpgsql) = &procedure.plpgsql {
        write!(out, "{} LANGUAGE plpgsql", plpgsql.parameter_list)?;
    }

    if let Some(clause) = &procedure.partition {
        let table = catalog.table(clause.table);
        let column = &table.columns[clause.column].name;
        write!(out, " PARTITION ON TABLE {} COLUMN {column} PARAMETER {}", table.name, clause.parameter)?;
        for parameter in &clause.other_parameters {
            write!(out, ", {parameter}")?;
        }
    }

    write_roles(out, &procedure.allow)?;
    write_optional(out, " FROM CLASS ", procedure.class.as_deref())?;
    write_optional(out, " AS ", procedure.sql.as_deref())?;
    out.write_str(";\n")
}

fn write_pack(out: &mut String, pack: &PackDef) -> fmt::Result {
    write!(out, "CREATE PACK {}", pack.name)?;
    for (name, text) in &pack.files {
        write!(out, " FILE '{}' AS '{}'", name.replace('\'', "''"), text.replace('\'', "''"))?;
    }
    out.write_str(";\n")
}

/// Returns the key and DDL of every object that stores no rows, grouped by kind and in catalog order.
pub(super) fn non_table_objects(catalog: &Catalog) -> [Vec<(String, String)>; 6] {
    let Catalog { tables: _, query_views, topics, procedures, packs, roles, tasks } = catalog;
    [
        query_views.iter().map(|view| (format!("view {}", view.name), query_view_text(view))).collect(),
        topics.iter().map(|topic| (create_topic_key(topic), topic_text(catalog, topic))).collect(),
        procedures
            .iter()
            .map(|known| (format!("procedure {}", known.name), procedure_text(catalog, known)))
            .collect(),
        packs.iter().map(|pack| (format!("pack {}", pack.name), pack_text(pack))).collect(),
        roles.iter().map(|role| (format!("role {}", role.name), role_text(role))).collect(),
        tasks.iter().map(|task| (format!("task {}", task.name), task_text(task))).collect(),
    ]
}

/// Returns the declaration key of a CREATE TOPIC statement.
pub(super) fn create_topic_key(topic: &TopicDef) -> String {
    format!("topic {}", topic.name)
}

/// Returns the DDL of all objects visible to clients, which excludes system tables and packs.
pub fn public_statements(catalog: &Catalog) -> Vec<String> {
    let tables = catalog.tables.iter().filter(|table| !table.is_internal());
    let others = non_table_objects(catalog)
        .concat()
        .into_iter()
        .filter(|(key, text)| !key.starts_with("pack ") && !text.is_empty());
    tables.map(|table| table_text_with_indexes(catalog, table)).chain(others.map(|(_, text)| text)).collect()
}

/// Returns the constraints and the TIERED and TTL clauses of a table.
pub fn table_clauses(table: &TableDef) -> Vec<String> {
    let tiered = table.tiered.then(|| "TIERED".to_owned());
    constraint_texts(table).into_iter().map(|(_, text)| text).chain(tiered).chain(ttl_text(table)).collect()
}

/// Returns the name and clause of each constraint.
pub(super) fn constraint_texts(table: &TableDef) -> Vec<(String, String)> {
    let keys = table.primary_key.iter().map(|key| ("PRIMARY KEY", key));
    let uniques = table.uniques.iter().map(|key| {
        (if lacks_partition_column(table, &key.columns) { "ASSUMEUNIQUE" } else { "UNIQUE" }, key)
    });
    let text = |kind, key: &KeyDef| {
        format!(
            "CONSTRAINT {} {kind}{} ({})",
            key.name,
            nulls(key.nulls_distinct),
            names(table, &key.columns)
        )
    };

    let checks = table
        .checks
        .iter()
        .map(|check| (check.name.clone(), format!("CONSTRAINT {} CHECK ({})", check.name, check.sql)));
    keys.chain(uniques).map(|(kind, key)| (key.name.clone(), text(kind, key))).chain(checks).collect()
}

fn nulls(are_distinct: bool) -> &'static str {
    if are_distinct { " NULLS DISTINCT" } else { "" }
}

fn spelled(name: &str, spelling: Option<&str>) -> String {
    spelling.map_or_else(|| name.to_owned(), |spelling| format!("{name} SPELLED \"{spelling}\""))
}

/// Returns the statement that gives a table its TTL, although that is too short for the rules of `policies`.
pub fn cutting_ttl_statement<'a>(
    table: &TableDef,
    policies: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let policies = Vec::from_iter(policies.map(|policy| format!("'{}'", policy.replace('\'', "''"))));
    Some(format!(
        "ALTER TABLE {} ALTER {} CUT WINDOWS OF {}",
        table.name,
        ttl_text(table)?,
        policies.join(", ")
    ))
}

pub(super) fn ttl_text(table: &TableDef) -> Option<String> {
    const UNITS: [(i64, &str); 4] = [(1, "SECONDS"), (60, "MINUTES"), (3600, "HOURS"), (86_400, "DAYS")];

    let Ttl { period_us, column, unit_us, batch_size, max_frequency } = table.ttl.clone()?;
    // The unit matters only for integer columns. For a TIMESTAMP column, use seconds.
    let (seconds, unit) =
        UNITS.into_iter().find(|(seconds, _)| seconds * 1_000_000 == unit_us).unwrap_or(UNITS[0]);
    let period = period_us / 1_000_000 / seconds;
    let column = &table.columns[column].name;

    Some(format!(
        "USING TTL {period} {unit} ON COLUMN {column} BATCH_SIZE {batch_size} MAX_FREQUENCY {max_frequency}"
    ))
}

/// Renders the definition of a column.
pub fn column_text(column: &ColumnDef) -> String {
    render_to_string(|out| write_columns(out, std::slice::from_ref(column)))
}

fn write_table(out: &mut String, table: &TableDef) -> fmt::Result {
    write!(out, "CREATE TABLE {} (", spelled(&table.name, table.spelling.as_deref()))?;
    write_columns(out, &table.columns)?;
    for (_, constraint) in constraint_texts(table) {
        write!(out, ", {constraint}")?;
    }
    out.write_char(')')?;

    write_optional(out, " ", table.tiered.then_some("TIERED"))?;
    write_optional(out, " ", ttl_text(table).as_deref())?;
    out.write_str(";\n")?;

    if let Some(column) = table.partition_column {
        writeln!(out, "PARTITION TABLE {} ON COLUMN {};", table.name, table.columns[column].name)?;
    }

    Ok(())
}

fn write_columns(out: &mut String, columns: &[ColumnDef]) -> fmt::Result {
    for (position, column) in columns.iter().enumerate() {
        let name = spelled(&column.name, column.spelling.as_deref());
        write!(out, "{}{name} {}", separator(position), column.declared_type())?;
        if column.default_now {
            out.write_str(" DEFAULT NOW")?;
        } else if column.default != Value::Null {
            out.write_str(" DEFAULT ")?;
            write_typed_literal(out, &column.default, column.column_type)?;
        }

        if !column.nullable {
            out.write_str(" NOT NULL")?;
        }
        if column.personal {
            out.write_str(" PERSONAL")?;
        }
        if column.hidden {
            out.write_str(" HIDDEN")?;
        }
        if column.added > 0 {
            write!(out, " ADDED {}", column.added)?;
        }
    }

    Ok(())
}

fn write_typed_literal(out: &mut String, value: &Value, value_type: Type) -> fmt::Result {
    match value.as_boolean(value_type) {
        Some(truth) => out.write_str(if truth { "TRUE" } else { "FALSE" }),
        None => write_literal(out, value),
    }
}

fn write_literal(out: &mut String, value: &Value) -> fmt::Result {
    match value {
        Value::Varchar(text) => write!(out, "'{}'", text.replace('\'', "''")),
        Value::Varbinary(_) => write!(out, "x'{value}'"),
        Value::Timestamp(micros) => write!(out, "'{}'", timestamp::Display(*micros)),
        Value::Float(number) => write!(out, "{number:e}"),
        other => write!(out, "{other}"),
    }
}

fn write_stream(out: &mut String, stream: &TableDef, key: &[usize], topic: Option<&TopicDef>) -> fmt::Result {
    write!(out, "CREATE STREAM {}", stream.name)?;
    if let Some(column) = stream.partition_column {
        write!(out, " PARTITION ON COLUMN {}", stream.columns[column].name)?;
    }

    if let Some(target) = &stream.export_target {
        write!(out, " EXPORT TO TARGET {target}")?;
    }

    if let Some(topic) = topic.filter(|topic| is_exported(stream, topic)) {
        write!(out, " EXPORT TO TOPIC {}", topic.name)?;
        let value =
            topic.properties.iter().find(|(name, _)| name == "consumer.value").map(|(_, value)| value);
        if !key.is_empty() || value.is_some() {
            out.write_str(" WITH")?;
        }
        if !key.is_empty() {
            write!(out, " KEY ({})", names(stream, key))?;
        }
        if let Some(value) = value {
            write!(out, " VALUE ({value})")?;
        }
    }

    out.write_str(" (")?;
    write_columns(out, &stream.columns)?;
    for (_, check) in constraint_texts(stream) {
        write!(out, ", {check}")?;
    }
    out.write_str(");\n")
}

/// Returns whether the topic is rendered as `EXPORT TO TOPIC`. A `USING STREAM` topic always has the same
/// name as its stream.
pub(super) fn is_exported(stream: &TableDef, topic: &TopicDef) -> bool {
    !topic.name.eq_ignore_ascii_case(&stream.name)
}

fn write_view(out: &mut String, table: &TableDef, view: &ViewDef, source: &TableDef) -> fmt::Result {
    let column_sql = &|column| view_column(view, source, column);
    let column_names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    write!(out, "CREATE VIEW {} ({}) AS SELECT ", table.name, column_names.join(", "))?;
    write_groups(out, &view.groups, column_sql)?;

    for (position, aggregate) in view.aggregates.iter().enumerate() {
        out.write_str(separator(view.groups.len() + position))?;
        write_aggregate(out, *aggregate, column_sql)?;
    }

    write!(out, " FROM {}", source.name)?;
    for (position, comparison) in view.filter.iter().enumerate() {
        let word = if position == 0 { "WHERE" } else { "AND" };
        write!(out, " {word} {} {}", column_sql(comparison.column), operator(comparison.op))?;
        if !matches!(comparison.op, CompareOp::IsNull | CompareOp::IsNotNull) {
            out.write_char(' ')?;
            write_literal(out, &comparison.value)?;
        }
    }

    if !view.groups.is_empty() {
        out.write_str(" GROUP BY ")?;
        write_groups(out, &view.groups, column_sql)?;
    }

    out.write_str(";\n")
}

/// Returns the name of a source column, or the SQL expression of a computed column.
fn view_column(view: &ViewDef, source: &TableDef, column: usize) -> String {
    match column.checked_sub(source.columns.len()) {
        None => source.columns[column].name.clone(),
        Some(computed) => {
            render_to_string(|out| write_expression(out, &view.computed[computed].expression, source))
        }
    }
}

fn write_groups(out: &mut String, groups: &[GroupExpr], column_sql: &dyn Fn(usize) -> String) -> fmt::Result {
    for (position, group) in groups.iter().enumerate() {
        out.write_str(separator(position))?;
        match *group {
            GroupExpr::Column(column) => out.write_str(&column_sql(column))?,
            GroupExpr::Truncate { unit, column } => {
                write!(out, "TRUNCATE({}, {})", unit_word(unit), column_sql(column))?;
            }
            GroupExpr::TimeWindow { unit, count, column, end } => {
                let end = if end { "END" } else { "START" };
                write!(out, "TIME_WINDOW({}, {count}, {}, {end})", unit_word(unit), column_sql(column))?;
            }
        }
    }

    Ok(())
}

fn write_aggregate(
    out: &mut String,
    aggregate: Aggregate,
    column_sql: &dyn Fn(usize) -> String,
) -> fmt::Result {
    match aggregate {
        Aggregate::CountAll => out.write_str("COUNT(*)"),
        Aggregate::Count(column) => write!(out, "COUNT({})", column_sql(column)),
        Aggregate::CountDistinct(column) => write!(out, "COUNT(DISTINCT {})", column_sql(column)),
        Aggregate::Sum(column) => write!(out, "SUM({})", column_sql(column)),
        Aggregate::Min(column) => write!(out, "MIN({})", column_sql(column)),
        Aggregate::Max(column) => write!(out, "MAX({})", column_sql(column)),
    }
}

fn write_indexes(out: &mut String, table: &TableDef) -> fmt::Result {
    index_texts(table).iter().try_for_each(|(_, text)| out.write_str(text))
}

/// Returns the name and DDL of each index, preserving the order of `table.indexes`.
pub(super) fn index_texts(table: &TableDef) -> Vec<(String, String)> {
    let statement = |name: &String, unique: Option<&[usize]>, text: &str| {
        let kind = match unique.map(|columns| lacks_partition_column(table, columns)) {
            None => "",
            Some(false) => "UNIQUE ",
            Some(true) => "ASSUMEUNIQUE ",
        };
        (name.clone(), format!("CREATE {kind}INDEX {name} ON {} {text};\n", table.name))
    };

    let expression_index_text = |index: &ExpressionIndex| {
        statement(&index.name, index.unique.as_ref().map(|_| index.unique_columns()).as_deref(), &index.text)
    };

    let plain = table.indexes.iter().map(|index| {
        match table.expression_indexes.iter().find(|known| known.name == index.name) {
            Some(index) => expression_index_text(index),
            None => statement(
                &index.name,
                index.unique.then_some(&index.columns),
                &format!("({}){}", names(table, &index.columns), nulls(index.nulls_distinct)),
            ),
        }
    });

    let lacks_plain_index =
        |index: &&ExpressionIndex| table.indexes.iter().all(|known| known.name != index.name);
    plain
        .chain(table.expression_indexes.iter().filter(lacks_plain_index).map(expression_index_text))
        .collect()
}

fn write_topic(out: &mut String, topic: &TopicDef, catalog: &Catalog) -> fmt::Result {
    let mut keys = String::new();
    match &topic.source {
        TopicSource::Stream(stream) => {
            let Some(stream) = catalog.find(stream).map(|id| catalog.table(id)) else {
                return Ok(());
            };

            if is_exported(stream, topic) {
                return Ok(());
            }

            write!(out, "CREATE TOPIC USING STREAM {}", topic.name)?;
            if let TableKind::Stream { key, .. } = &stream.kind
                && !key.is_empty()
                && !topic.properties.iter().any(|(name, _)| is_key_property(name))
            {
                keys = format!(" KEYS ({})", names(stream, key));
            }
        }
        TopicSource::Procedure(procedure) => {
            write!(out, "CREATE TOPIC {} EXECUTE PROCEDURE {procedure}", topic.name)?
        }
        TopicSource::Opaque { partitioned } => {
            let partitioned = if *partitioned { " PARTITIONED" } else { "" };
            write!(out, "CREATE OPAQUE{partitioned} TOPIC {}", topic.name)?;
        }
    }

    write_roles(out, &topic.allow)?;
    write_optional(out, " PROFILE ", topic.profile.as_deref())?;
    out.write_str(&keys)?;
    for (position, (name, value)) in topic.properties.iter().enumerate() {
        let opening = if position == 0 { " PROPERTIES (" } else { ", " };
        write!(out, "{opening}{name}='{}'", value.replace('\'', "''"))?;
    }

    out.write_str(if topic.properties.is_empty() { ";\n" } else { ");\n" })
}

fn write_roles(out: &mut String, roles: &[String]) -> fmt::Result {
    if roles.is_empty() { Ok(()) } else { write!(out, " ALLOW {}", roles.join(", ")) }
}

fn write_optional(out: &mut String, words: &str, text: Option<&str>) -> fmt::Result {
    text.map_or(Ok(()), |text| write!(out, "{words}{text}"))
}

fn separator(position: usize) -> &'static str {
    if position == 0 { "" } else { ", " }
}

fn names(table: &TableDef, columns: &[usize]) -> String {
    let names: Vec<&str> = columns.iter().map(|column| table.columns[*column].name.as_str()).collect();
    names.join(", ")
}
