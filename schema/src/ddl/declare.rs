//! Merges a server's declared schemas into the catalog stored with the data.
//!
//! The stored catalog may have been altered at run time, so only declarations that changed since the last
//! merge are applied. Objects are matched by name. An object that is no longer declared is not dropped.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Result,
    check::Builder,
    read,
    render::{create_topic_key, is_exported, non_table_objects, table_text, table_text_with_indexes},
    statement::{Column, CreateTable, Name, Statement},
};
use crate::catalog::{Catalog, TableDef, TableKind, TopicDef, TopicSource, Ttl};

/// The canonical DDL of each object, keyed by kind and name, such as `table CARDS`.
pub type Declarations = BTreeMap<String, String>;

/// Returns the declarations of all objects in `catalog`.
pub fn declarations(catalog: &Catalog) -> Declarations {
    let tables =
        catalog.tables.iter().map(|table| (table_key(table), table_text_with_indexes(catalog, table)));
    tables.chain(non_table_objects(catalog).into_iter().flatten()).collect()
}

/// Returns the key of the declaration that defines `topic`. For `EXPORT TO TOPIC`, this is the stream's key.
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

/// Merges `declared` into `catalog`. `known` holds the declarations applied by the previous merge.
///
/// # Errors
///
/// Fails if the merged catalog is invalid.
pub fn declare(catalog: &Catalog, declared: &Catalog, known: &Declarations) -> Result<Catalog> {
    declare_except(catalog, declared, known, &BTreeSet::new())
}

/// Merges like [`declare`], but skips the keys in `superseded`, which a more recent change has overridden. A
/// superseded table that still exists does get any missing columns and indexes.
pub fn declare_except(
    catalog: &Catalog,
    declared: &Catalog,
    known: &Declarations,
    superseded: &BTreeSet<String>,
) -> Result<Catalog> {
    let new = declarations(declared);
    let present = declarations(catalog);
    let is_table = |key: &str| {
        catalog
            .tables
            .iter()
            .any(|table| matches!(table.kind, TableKind::Table(_)) && table_key(table) == key)
    };

    let is_new = |key: &str| {
        new.get(key).is_some_and(|text| known.get(key) != Some(text) && present.get(key) != Some(text))
            && (!superseded.contains(key) || is_table(key))
    };

    let mut slots: Vec<Vec<Statement>> = Vec::new();
    for table in &catalog.tables {
        let is_replaced = table.is_view() && is_new(&format!("view {}", table.name));
        slots.push(if is_replaced { Vec::new() } else { read::statements(&present[&table_key(table)])? });
    }

    for table in declared.tables.iter().filter(|table| is_new(&table_key(table))) {
        let mut statements = read::statements(&new[&table_key(table)])?;
        match catalog.find(&table.name).map(usize::from) {
            None => slots.push(statements),
            // Only the indexes differ. Keep the view's ID, because a recreated view over a stream would lose
            // its groups.
            Some(index)
                if table.is_view()
                    && !slots[index].is_empty()
                    && table_text(catalog, &catalog.tables[index]) == table_text(declared, table) =>
            {
                merge(&mut slots[index], statements);
            }
            Some(index) if table.is_view() => {
                // Recreate the view at the end, because its ID must be higher than that of its new source.
                slots[index] = Vec::new();
                slots.push(statements);
            }
            Some(index) if superseded.contains(&table_key(table)) => {
                let present = std::mem::replace(&mut slots[index], statements);
                merge(&mut slots[index], present);
            }
            Some(index) if matches!(table.kind, TableKind::Table(_)) => {
                let earlier = known.get(&table_key(table)).and_then(|text| super::parse(text).ok());
                if let Some(earlier) = earlier.as_ref().and_then(|earlier| earlier.tables.first())
                    && let [Statement::CreateTable(present), ..] = &mut slots[index][..]
                    && let [Statement::CreateTable(new), ..] = &mut statements[..]
                {
                    keep_alterations(present, (earlier, table), new);
                }

                merge(&mut slots[index], statements);
                if let [Statement::CreateTable(merged), ..] = &mut slots[index][..] {
                    keep_column_order(merged, &catalog.tables[index], table);
                }
            }
            Some(index) => {
                if let [Statement::CreateStream(present), ..] = &slots[index][..]
                    && let [Statement::CreateStream(new), ..] = &mut statements[..]
                {
                    let earlier = known.get(&table_key(table)).and_then(|text| super::parse(text).ok());
                    let earlier = earlier.as_ref().and_then(|earlier| earlier.tables.first());
                    keep_masking(&present.columns, earlier, &mut new.columns);
                    keep_last_columns(&present.columns, &mut new.columns);
                }

                slots[index] = statements;
            }
        }
    }

    let mut builder = Builder::new(Catalog::default());
    for statements in &slots {
        if statements.is_empty() {
            builder.add_placeholder();
        }
        for statement in statements {
            builder.apply(statement)?;
        }
    }

    // A view may have changed from virtual to materialized, or the reverse.
    let is_now_materialized =
        |key: &str| key.strip_prefix("view ").is_some_and(|name| is_new(&format!("table {name}")));
    for (stored_objects, declared_objects) in
        non_table_objects(catalog).iter().zip(&non_table_objects(declared))
    {
        let retained = stored_objects.iter().filter(|(key, _)| !is_new(key) && !is_now_materialized(key));
        for (_, text) in retained.chain(declared_objects.iter().filter(|(key, _)| is_new(key))) {
            for statement in read::statements(text)? {
                builder.apply(&statement)?;
            }
        }
    }

    Ok(builder.finish())
}

/// Returns warnings about possibly unintended effects of a schema change.
pub fn change_warnings(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    moved_columns(before, after).chain(shorter_ttls(before, after)).chain(emptied_views(before, after))
}

/// Describes the effects of a schema change that delete data or send it to other columns without an error.
pub fn breaking_changes(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    displaced_columns(before, after).chain(shorter_ttls(before, after)).chain(emptied_views(before, after))
}

/// Reports columns that were reordered or appear to be renamed. Merely inserting a column is safe, because
/// positional inserts then fail for lack of a value.
fn displaced_columns(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    after.tables.iter().filter(|table| !table.is_internal() && !table.is_view()).filter_map(|table| {
        let earlier = before.table(before.find(&table.name)?);
        let kept = earlier.visible().iter().filter_map(|old| Some((old, table.column(&old.name)?)));

        // A column that the declaration no longer lists is retained as an added column.
        let omitted = kept.clone().find(|(old, index)| old.added == 0 && table.columns[*index].added > 0);
        let new = table.visible().iter().find(|new| earlier.column(&new.name).is_none());
        if let Some(((old, _), new)) = omitted.zip(new) {
            return Some(format!(
                "{} declares {} instead of {}: if you renamed the column, its values do not carry over",
                table.name, new.name, old.name
            ));
        }

        (!kept.is_sorted_by_key(|(_, index)| index)).then(|| {
            format!(
                "the column order of {} changed: values passed by position go to other columns",
                table.name
            )
        })
    })
}

/// Reports views over streams that are recreated. Their groups cannot be computed again.
fn emptied_views(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    before.tables.iter().filter(|table| !table.is_internal()).filter_map(|table| {
        let TableKind::View(view) = &table.kind else { return None };
        let name = &table.name;
        let is_emptied = before.table(view.source).is_stream() && before.find(name) != after.find(name);
        is_emptied
            .then(|| format!("view {name} over a stream changed: its groups will be permanently deleted"))
    })
}

/// Warns about new, moved or shortened TTLs, because a mistyped TTL deletes rows irreversibly.
fn shorter_ttls(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    after.tables.iter().filter(|table| !table.is_internal()).filter_map(|table| {
        let earlier = before.table(before.find(&table.name)?);
        let ttl = table.ttl.as_ref()?;
        let column = &table.columns[ttl.column].name;
        if earlier.ttl.as_ref().is_some_and(|old| earlier.columns[old.column].name != *column) {
            return Some(format!(
                "the TTL of {} moved to {column}: rows with older values will be permanently deleted",
                table.name
            ));
        }

        let is_shorter = earlier.ttl.as_ref().is_none_or(|earlier| ttl.period_us < earlier.period_us);

        is_shorter.then(|| {
            format!(
                "the TTL of {} was added or shortened: older rows will be permanently deleted",
                table.name
            )
        })
    })
}

/// Warns about each table whose column order changed. If the types are compatible, positional inserts would
/// silently write to the wrong columns.
fn moved_columns(before: &Catalog, after: &Catalog) -> impl Iterator<Item = String> {
    after.tables.iter().filter(|table| !table.is_internal() && !table.is_view()).filter_map(|table| {
        let earlier = before.table(before.find(&table.name)?);
        let mut pairs = earlier.visible().iter().zip(table.visible()).zip(1..);
        let ((old, new), number) = pairs.find(|((old, new), _)| old.name != new.name)?;
        let name = &table.name;
        let new = &new.name;
        let old = &old.name;

        // Renaming a column in a declaration does not move its values, and omitting a column does not delete
        // them. Users may expect otherwise, so explain what happened.
        let detail = match (earlier.column(new), table.column(old)) {
            (None, _) => format!("; {new} is a new column, and {old} keeps its values"),
            (Some(_), Some(index)) => format!("; {old} keeps its values and is now column {}", index + 1),
            (Some(_), None) => String::new(),
        };

        Some(format!(
            "column {number} of {name} changed from {old} to {new}: update clients that pass values by \
             position{detail}"
        ))
    })
}

/// Keeps the stored definitions of columns and of the TTL if their declarations did not change. They may have
/// been altered at run time, and reverting to a shorter TTL would delete rows.
fn keep_alterations(
    present: &mut CreateTable,
    (earlier, now): (&TableDef, &TableDef),
    new: &mut CreateTable,
) {
    // Keep only the CHECK constraints that were added at run time. The declaration supplies the others.
    present
        .checks
        .retain(|check| !earlier.checks.iter().any(|old| check.is_named(&old.name) && check.sql == old.sql));

    let ttl = |table: &TableDef| {
        table.ttl.clone().map(|ttl| (table.columns[ttl.column].name.clone(), Ttl { column: 0, ..ttl }))
    };
    if earlier.tiered == now.tiered {
        new.tiered = present.tiered;
    }
    if ttl(earlier) == ttl(now) {
        new.ttl.clone_from(&present.ttl);
    }

    for column in &mut new.columns {
        let name = &column.name.text;
        let [earlier, now] =
            [earlier, now].map(|table| table.column(name).map(|index| &table.columns[index]));
        let altered = present.columns.iter().find(|present| present.name.text == *name);
        if earlier == now
            && let Some(altered) = altered
        {
            *column = Column { added: column.added, ..altered.clone() };
        }
    }
}

/// Keeps a stream's columns personal if they became so at run time, and not by the `earlier` declaration.
fn keep_masking(present: &[Column], earlier: Option<&TableDef>, declared: &mut [Column]) {
    for (new, old) in declared.iter_mut().zip(present).filter(|(new, old)| new.name.text == old.name.text) {
        let was_declared = earlier.is_some_and(|earlier| {
            earlier.column(&old.name.text).is_some_and(|position| earlier.columns[position].personal)
        });
        new.personal |= old.personal && !was_declared;
    }
}

/// Retains the last columns of a stream if its declaration ends before them. They were added at run time or
/// by a later version of the declaration.
fn keep_last_columns(present: &[Column], declared: &mut Vec<Column>) {
    if declared.iter().zip(present).any(|(new, old)| new.name.text != old.name.text) {
        return;
    }

    let last = declared.iter().map(|column| column.added).max().unwrap_or(0);
    for (column, number) in present.iter().skip(declared.len()).zip(1..) {
        declared.push(Column { added: last.saturating_add(number), ..column.clone() });
    }
}

/// Restores the stored column order if the declaration only omits columns. An earlier build of a server can
/// then take over a table without redirecting values that clients pass by position.
fn keep_column_order(merged: &mut CreateTable, stored: &TableDef, declared: &TableDef) {
    let positions = declared.columns.iter().map(|column| stored.column(&column.name));
    if positions.clone().all(|position| position.is_some()) && positions.is_sorted() {
        merged.columns.sort_by_key(|column| stored.column(&column.name.text));
    }
}

/// Replaces a table's statements with `declared`, then appends the existing columns, keys and indexes that
/// `declared` does not include.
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

    // Preserve the storage order of the existing columns that the declaration omits.
    others.sort_by_key(|column| column.added);
    for mut column in others {
        last = last.saturating_add(1);
        column.added = last;

        // Clients that follow the declaration do not supply a value for this column.
        column.nullable |= column.default.is_none();
        let is_hidden = |known: &Column| known.hidden;
        let index = if column.hidden { None } else { new.columns.iter().position(is_hidden) };
        new.columns.insert(index.unwrap_or(new.columns.len()), column);
    }

    for mut check in old.checks {
        if new.checks.iter().all(|known| known.sql != check.sql) {
            // The declaration may use the same name for another condition.
            check.name.take_if(|name| new.checks.iter().any(|known| known.is_named(&name.text)));
            new.checks.push(check);
        }
    }

    // Generate names last, so that they cannot collide with those that are kept.
    new.checks.sort_by_key(|check| check.name.is_none());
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
    fn new_tables_are_appended() {
        let before = catalog(BEFORE);
        let now = catalog(&format!("CREATE TABLE first (a INTEGER); {BEFORE}"));
        let after = declare(&before, &now, &declarations(&before)).expect("the merge is valid");
        let names: Vec<&str> = after.tables.iter().map(|table| table.name.as_str()).collect();
        assert_eq!(names, ["T", "S", "V", "FIRST"]);
        assert_eq!(after.tables[..3], before.tables);
        assert_eq!(after.topics, before.topics);
        assert_eq!(declare(&after, &now, &declarations(&now)).expect("the merge is valid"), after);
    }

    #[test]
    fn runtime_changes_survive_until_declaration_changes() {
        let declared = catalog(BEFORE);
        let mut data = declared.clone();
        let change = "ALTER TABLE t ADD COLUMN c BIGINT; CREATE INDEX i ON t (c); DROP VIEW v; CREATE TABLE u (a \
             FLOAT)";
        super::super::change(&mut data, change).expect("the change is valid");

        let known = declarations(&declared);
        assert_eq!(declare(&data, &declared, &known).expect("the merge is valid"), data);

        // Add a column to the declared table and change the declared view.
        let now = BEFORE.replace("b VARCHAR(9),", "b VARCHAR(9), d TINYINT DEFAULT 1 NOT NULL,");
        let now = catalog(&now.replace("COUNT(*)", "COUNT(*), MAX(a)"));
        let after = declare(&data, &now, &known).expect("the merge is valid");
        let table = after.table(0);
        let columns: Vec<(&str, u16)> =
            table.columns.iter().map(|column| (column.name.as_str(), column.added)).collect();
        assert_eq!(columns, [("A", 0), ("B", 0), ("D", 0), ("C", 1)]);
        assert_eq!(table.indexes.len(), 1);

        let [moved] = &Vec::from_iter(moved_columns(&data, &after))[..] else { panic!("one table") };
        assert!(moved.starts_with("column 3 of T changed from C to D:"), "{moved}");
        assert!(moved.ends_with("D is a new column, and C keeps its values"), "{moved}");

        let back = moved_columns(&after, &catalog("CREATE TABLE t (a INT, b INT, c INT, d INT);")).next();
        assert!(back.is_some_and(|moved| moved.ends_with("D keeps its values and is now column 4")));
        assert_eq!(moved_columns(&declared, &data).count(), 0, "appending a column moves no others");
        assert!(after.table(2).is_dropped() && after.find("V") == Some(4) && after.find("U") == Some(3));
    }

    #[test]
    fn earlier_declaration_keeps_the_column_order_and_restores_its_row_layout() {
        let earlier = catalog("CREATE TABLE t (a INT NOT NULL, c BIGINT NOT NULL);");
        let later = catalog("CREATE TABLE t (a INT NOT NULL, b INT NOT NULL, c BIGINT NOT NULL);");

        let reverted = declare(&later, &earlier, &declarations(&later)).unwrap();
        let table = reverted.table(0);
        assert_eq!(Vec::from_iter(table.columns.iter().map(|column| &column.name)), ["A", "B", "C"]);
        assert_eq!([table.layout.slots[0], table.layout.slots[2]], earlier.table(0).layout.slots[..]);
        assert_eq!(breaking_changes(&later, &reverted).count(), 0);

        assert_eq!(declare(&reverted, &later, &declarations(&earlier)).unwrap().tables, later.tables);
    }

    #[test]
    fn warns_about_new_or_shorter_ttl() {
        let [none, long, short] = ["", "USING TTL 30 DAYS ON COLUMN at", "USING TTL 3 DAYS ON COLUMN at"]
            .map(|ttl| {
                catalog(&format!("CREATE TABLE t (at TIMESTAMP NOT NULL) {ttl}; CREATE INDEX i ON t (at);"))
            });
        let changes = [(&none, &long), (&long, &short), (&long, &long), (&short, &long), (&long, &none)];
        assert_eq!(changes.map(|(before, after)| change_warnings(before, after).count()), [1, 1, 0, 0, 0]);
    }

    #[test]
    fn changes_that_lose_or_misplace_data_are_breaking() {
        let ddl = "CREATE TABLE t (at TIMESTAMP NOT NULL, born TIMESTAMP NOT NULL, a INT, b INT)
            USING TTL 9 DAYS ON COLUMN at;
            CREATE STREAM s PARTITION ON COLUMN k (k INT NOT NULL);
            CREATE VIEW v AS SELECT k, COUNT(*) FROM s GROUP BY k;";
        let before = catalog(ddl);

        for (from, to, expected) in [
            ("9 DAYS", "9 HOURS", "shortened"),
            ("COLUMN at", "COLUMN born", "moved to BORN"),
            ("a INT, b INT", "b INT, a INT", "column order"),
            ("b INT", "c INT", "C instead of B"),
            ("FROM s", "FROM s WHERE k > 0", "view V"),
            ("9 DAYS", "10 DAYS", ""),
            ("a INT", "a INT, c INT", ""),
        ] {
            let after = declare(&before, &catalog(&ddl.replace(from, to)), &declarations(&before)).unwrap();
            let found = String::from_iter(breaking_changes(&before, &after));
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{to}: {found}");
        }
    }

    #[test]
    fn undeclared_objects_are_not_dropped() {
        let data = catalog(BEFORE);
        let known = declarations(&data);
        assert_eq!(declare(&data, &Catalog::default(), &known).expect("the merge is valid"), data);
    }
}
