//! What a server's schemas declare, brought into the catalogue of the data. Data has a catalogue of its own,
//! for it may have been changed while a server ran; so only what the schemas say anew is done. Tables are
//! known by their names. Nothing that has rows goes: what no schema declares any more stays.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    DdlError,
    check::Builder,
    read,
    render::{create_topic_key, is_exported, rowless, table_text, whole_table_text},
    statement::{Column, CreateTable, Name, Statement},
};
use crate::catalog::{Catalog, TableDef, TableKind, TopicDef, TopicSource, Ttl};

/// What schemas say of each table and of all else that has a name: canonical DDL by kind and name.
pub type Declarations = BTreeMap<String, String>;

/// What a catalogue says of each thing in it.
pub fn declarations(catalog: &Catalog) -> Declarations {
    let tables = catalog.tables.iter().map(|table| (table_key(table), whole_table_text(catalog, table)));
    tables.chain(rowless(catalog).into_iter().flatten()).collect()
}

/// The key of the declaration that says what a topic is: that of its stream, if this is exported to it.
pub fn topic_key(catalog: &Catalog, topic: &TopicDef) -> String {
    let stream = match &topic.source {
        TopicSource::Stream(stream) => catalog.find(stream).map(|id| catalog.table(id)),
        _ => None,
    };
    stream.filter(|stream| is_exported(stream, topic)).map_or_else(|| create_topic_key(topic), table_key)
}

fn table_key(table: &TableDef) -> String {
    format!("table {}", table.name)
}

/// The catalogue after the schemas' say. `known`: what they said when that was last done.
pub fn declare(catalog: &Catalog, declared: &Catalog, known: &Declarations) -> Result<Catalog, DdlError> {
    declare_beside(catalog, declared, known, &BTreeSet::new())
}

/// The same, where `later` has the keys of declarations that something younger than the schemas has settled.
/// Those are not done, except that a table which is there gets the columns and indexes that it lacks.
pub fn declare_beside(
    catalog: &Catalog,
    declared: &Catalog,
    known: &Declarations,
    later: &BTreeSet<String>,
) -> Result<Catalog, DdlError> {
    let (new, present) = (declarations(declared), declarations(catalog));
    let is_table = |key: &str| {
        catalog
            .tables
            .iter()
            .any(|table| matches!(table.kind, TableKind::Table(_)) && table_key(table) == key)
    };
    let is_new = |key: &str| {
        new.get(key).is_some_and(|text| known.get(key) != Some(text) && present.get(key) != Some(text))
            && (!later.contains(key) || is_table(key))
    };
    let mut places: Vec<Vec<Statement>> = Vec::new();
    for table in &catalog.tables {
        let is_replaced = table.is_view() && is_new(&format!("view {}", table.name));
        places.push(if is_replaced { Vec::new() } else { read::statements(&present[&table_key(table)])? });
    }
    for table in declared.tables.iter().filter(|table| is_new(&table_key(table))) {
        let mut statements = read::statements(&new[&table_key(table)])?;
        match catalog.find(&table.name).map(usize::from) {
            None => places.push(statements),
            // Only its indexes differ. In another place it would be another view, without the groups of a
            // stream.
            Some(place)
                if table.is_view()
                    && !places[place].is_empty()
                    && table_text(catalog, &catalog.tables[place]) == table_text(declared, table) =>
            {
                merge(&mut places[place], statements);
            }
            Some(place) if table.is_view() => {
                // What it is made of may stand behind it now.
                places[place] = Vec::new();
                places.push(statements);
            }
            Some(place) if later.contains(&table_key(table)) => {
                let present = std::mem::replace(&mut places[place], statements);
                merge(&mut places[place], present);
            }
            Some(place) if matches!(table.kind, TableKind::Table(_)) => {
                let earlier = known.get(&table_key(table)).and_then(|text| super::parse(text).ok());
                if let Some(earlier) = earlier.as_ref().and_then(|earlier| earlier.tables.first())
                    && let [Statement::CreateTable(present), ..] = &places[place][..]
                    && let [Statement::CreateTable(new), ..] = &mut statements[..]
                {
                    keep_alterations(present, (earlier, table), new);
                }
                merge(&mut places[place], statements);
            }
            Some(place) => places[place] = statements,
        }
    }
    let mut builder = Builder::new(Catalog::default());
    for statements in &places {
        if statements.is_empty() {
            builder.leave_place();
        }
        statements.iter().try_for_each(|statement| builder.apply(statement))?;
    }
    // A view may have become one that is stored, or the other way round.
    let is_stored_now =
        |key: &str| key.strip_prefix("view ").is_some_and(|name| is_new(&format!("table {name}")));
    for (of_data, of_schemas) in rowless(catalog).iter().zip(&rowless(declared)) {
        let kept = of_data.iter().filter(|(key, _)| !is_new(key) && !is_stored_now(key));
        for (_, text) in kept.chain(of_schemas.iter().filter(|(key, _)| is_new(key))) {
            read::statements(text)?.iter().try_for_each(|statement| builder.apply(statement))?;
        }
    }
    Ok(builder.finish())
}

/// What a change of tables does that its author may not have meant, in sentences.
pub fn change_warnings(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    moved_columns(before, after).chain(shorter_ttls(before, after))
}

/// Nothing brings back the rows that a typing error in a TTL deletes.
fn shorter_ttls(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    after.tables.iter().filter(|table| !table.is_internal()).filter_map(|table| {
        let (earlier, ttl) = (before.table(before.find(&table.name)?), table.ttl.as_ref()?);
        let is_shorter = earlier.ttl.as_ref().is_none_or(|earlier| ttl.period_us < earlier.period_us);
        is_shorter.then(|| {
            format!(
                "{} keeps its rows for a shorter time now (USING TTL): older ones are deleted for good",
                table.name
            )
        })
    })
}

/// A warning for each table in which a declaration has put another column at some column's position. Nothing
/// else would tell of it, for a caller's values still fit if the types are alike.
fn moved_columns(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    after.tables.iter().filter(|table| !table.is_internal() && !table.is_view()).filter_map(|table| {
        let earlier = before.table(before.find(&table.name)?);
        let mut pairs = earlier.visible().iter().zip(table.visible()).zip(1..);
        let ((old, new), number) = pairs.find(|((old, new), _)| old.name != new.name)?;
        let (name, new, old) = (&table.name, &new.name, &old.name);
        // Whoever has changed a name in the declaration believes that the values went with it, and whoever
        // has left one out that they are gone.
        let of_values = match (earlier.column(new), table.column(old)) {
            (None, _) => format!(". {new} is a new column, and {old} keeps its values"),
            (Some(_), Some(place)) => format!(". {old} keeps its values, as column {}", place + 1),
            (Some(_), None) => String::new(),
        };
        Some(format!(
            "column {number} of {name} is now {new}, and was {old}: whoever gives values without column names has \
             to change{of_values}"
        ))
    })
}

/// Columns and a TTL that are declared now as they were earlier stay as the data has them. Somebody may have
/// altered them since, and to go back to a shorter TTL would delete rows.
fn keep_alterations(present: &CreateTable, (earlier, now): (&TableDef, &TableDef), new: &mut CreateTable) {
    let ttl = |table: &TableDef| {
        table.ttl.clone().map(|ttl| (table.columns[ttl.column].name.clone(), Ttl { column: 0, ..ttl }))
    };
    if ttl(earlier) == ttl(now) {
        new.ttl.clone_from(&present.ttl);
    }
    for column in &mut new.columns {
        let name = &column.name.text;
        let [earlier, now] = [earlier, now].map(|table| table.column(name).map(|at| &table.columns[at]));
        let altered = present.columns.iter().find(|present| present.name.text == *name);
        if let Some(altered) = altered.filter(|_| earlier == now) {
            *column = Column { added: column.added, ..altered.clone() };
        }
    }
}

/// What the data's table is with the columns, keys and indexes that are declared now. It keeps those that are
/// not, behind them.
fn merge(present: &mut Vec<Statement>, declared: Vec<Statement>) {
    let index_name = |statement: &Statement| match statement {
        Statement::CreateIndex(create) => Some(create.name.text.clone()),
        _ => None,
    };
    let names: Vec<String> = declared.iter().filter_map(index_name).collect();
    let before = std::mem::replace(present, declared);
    for statement in before {
        match (statement, present.first_mut()) {
            (Statement::CreateTable(old), Some(Statement::CreateTable(new))) => merge_table(old, new),
            (statement @ Statement::CreateIndex(_), _)
                if index_name(&statement).is_some_and(|name| !names.contains(&name)) =>
            {
                present.push(statement);
            }
            _ => {}
        }
    }
}

fn merge_table(old: CreateTable, new: &mut CreateTable) {
    let mut last = new.columns.iter().map(|column| column.added).max().unwrap_or(0);
    let has = |columns: &[Column], name: &Name| columns.iter().any(|column| column.name.text == name.text);
    let mut others: Vec<Column> =
        old.columns.into_iter().filter(|column| !has(&new.columns, &column.name)).collect();
    // One after the other as they lie in the rows.
    others.sort_by_key(|column| column.added);
    for mut column in others {
        last = last.saturating_add(1);
        column.added = last;
        // Whoever goes by the declaration gives no value for it.
        column.nullable |= column.default.is_none();
        let is_hidden = |known: &Column| known.hidden;
        let place = if column.hidden { None } else { new.columns.iter().position(is_hidden) };
        new.columns.insert(place.unwrap_or(new.columns.len()), column);
    }
    let names = |key: &super::statement::Key| key.name.as_ref().map(|name| name.text.clone());
    for key in old.keys {
        let is_primary = key.kind == super::statement::KeyKind::Primary;
        if !is_primary && new.keys.iter().all(|known| names(known) != names(&key)) {
            new.keys.push(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::parse, *};

    const BEFORE: &str = "CREATE TABLE t (a INTEGER NOT NULL, b VARCHAR(9), PRIMARY KEY (a));
        CREATE STREAM s (a INTEGER); CREATE VIEW v AS SELECT b, COUNT(*) FROM t GROUP BY b;
        CREATE TOPIC USING STREAM s;";

    fn catalog(ddl: &str) -> Catalog {
        parse(ddl).unwrap_or_else(|error| panic!("{error}: {ddl}"))
    }

    #[test]
    fn what_is_new_comes_behind_what_is_there() {
        let before = catalog(BEFORE);
        let now = catalog(&format!("CREATE TABLE first (a INTEGER); {BEFORE}"));
        let after = declare(&before, &now, &declarations(&before)).expect("a sound catalogue");
        let names: Vec<&str> = after.tables.iter().map(|table| table.name.as_str()).collect();
        assert_eq!(names, ["T", "S", "V", "FIRST"]);
        assert_eq!(after.tables[..3], before.tables);
        assert_eq!(after.topics, before.topics);
        assert_eq!(declare(&after, &now, &declarations(&now)).expect("sound"), after);
    }

    #[test]
    fn what_was_changed_meanwhile_stays_until_the_schemas_say_something_new() {
        let declared = catalog(BEFORE);
        let mut data = declared.clone();
        let change = "ALTER TABLE t ADD COLUMN c BIGINT; CREATE INDEX i ON t (c); DROP VIEW v; CREATE TABLE u (a FLOAT)";
        super::super::change(&mut data, change).expect("a sound change");
        let known = declarations(&declared);
        assert_eq!(declare(&data, &declared, &known).expect("sound"), data);
        // Now they declare another column, and the view again.
        let now = BEFORE.replace("b VARCHAR(9),", "b VARCHAR(9), d TINYINT DEFAULT 1 NOT NULL,");
        let now = catalog(&now.replace("COUNT(*)", "COUNT(*), MAX(a)"));
        let after = declare(&data, &now, &known).expect("sound");
        let table = after.table(0);
        let columns: Vec<(&str, u16)> =
            table.columns.iter().map(|column| (column.name.as_str(), column.added)).collect();
        assert_eq!(columns, [("A", 0), ("B", 0), ("D", 0), ("C", 1)]);
        assert_eq!(table.indexes.len(), 1);
        let [moved] = &Vec::from_iter(moved_columns(&data, &after))[..] else { panic!("one table") };
        assert!(moved.starts_with("column 3 of T is now D, and was C:"), "{moved}");
        assert!(moved.ends_with("D is a new column, and C keeps its values"), "{moved}");
        let back = moved_columns(&after, &catalog("CREATE TABLE t (a INT, b INT, c INT, d INT);")).next();
        assert!(back.is_some_and(|moved| moved.ends_with("D keeps its values, as column 4")));
        assert_eq!(moved_columns(&declared, &data).count(), 0, "a column at the end moves none");
        assert!(after.table(2).is_dropped() && after.find("V") == Some(4) && after.find("U") == Some(3));
    }

    #[test]
    fn a_ttl_that_deletes_more_rows_is_warned_of() {
        let [none, long, short] = ["", "USING TTL 30 DAYS ON COLUMN at", "USING TTL 3 DAYS ON COLUMN at"]
            .map(|ttl| {
                catalog(&format!("CREATE TABLE t (at TIMESTAMP NOT NULL) {ttl}; CREATE INDEX i ON t (at);"))
            });
        let changes = [(&none, &long), (&long, &short), (&long, &long), (&short, &long), (&long, &none)];
        assert_eq!(changes.map(|(before, after)| change_warnings(before, after).count()), [1, 1, 0, 0, 0]);
    }

    #[test]
    fn what_no_schema_declares_any_more_stays() {
        let data = catalog(BEFORE);
        let known = declarations(&data);
        assert_eq!(declare(&data, &Catalog::default(), &known).expect("sound"), data);
    }
}
