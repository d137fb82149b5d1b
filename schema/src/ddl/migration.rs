//! Generates the DDL that migrates one catalog to another, for `tollgate schema`.
//!
//! Objects are matched by name, so a rename is treated as a drop and a create.

use super::render::{
    column_text, constraint_texts, index_texts, non_table_objects, table_text, table_text_with_indexes,
    ttl_text,
};
use crate::catalog::{Catalog, ColumnDef, TableDef, TableKind};

/// A migration plan.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Migration {
    /// The statements in execution order, each ending with a semicolon.
    pub statements: Vec<String>,
    /// Descriptions of the objects that differ from the target schema but are left unchanged.
    pub retained: Vec<String>,
}

/// Plans the migration from `present` to `wanted`. If `may_drop` is set, objects missing from `wanted` are
/// dropped along with their data.
pub fn migration(present: &Catalog, wanted: &Catalog, may_drop: bool) -> Migration {
    let mut plan = Plan { present, wanted, may_drop, migration: Migration::default() };
    let before = non_table_objects(present).concat();
    let after = non_table_objects(wanted).concat();
    let is_same_ddl = |left: &str, right: &str| left.split_whitespace().eq(right.split_whitespace());

    for (key, text) in before.iter().rev().filter(|(key, _)| !key.starts_with("pack ")) {
        match after.iter().find(|(existing, _)| existing.eq_ignore_ascii_case(key)) {
            Some((_, new)) if is_same_ddl(text, new) => {}
            Some(_) => plan.push(format!("DROP {} IF EXISTS CASCADE", uppercase_kind(key))),
            // A topic declared by its stream has no statement of its own.
            None if text.is_empty() => {}
            None if wanted.find(key.trim_start_matches("view ")).is_some() => {
                plan.push(format!("DROP {} IF EXISTS CASCADE", uppercase_kind(key)))
            }
            None => plan.drop(key.clone(), format!("DROP {} IF EXISTS CASCADE", uppercase_kind(key))),
        }
    }

    plan.drop_tables();
    plan.change_tables();

    // CASCADE may drop objects that should remain. Simulate the plan to find and recreate them.
    let mut migrated = present.clone();
    let left = match super::change(&mut migrated, &plan.migration.statements.join("\n")) {
        Ok(_) => non_table_objects(&migrated).concat(),
        Err(_) => before.clone(),
    };
    let has = |all: &[(String, String)], key: &str| {
        all.iter().any(|(existing, _)| existing.eq_ignore_ascii_case(key))
    };

    let missing = after.iter().filter(|(key, _)| !has(&left, key));
    let lost = before.iter().filter(|(key, _)| plan.migration.retained.contains(key) && !has(&left, key));
    let to_create: Vec<_> = missing.chain(lost).collect();
    for (_, text) in to_create.into_iter().filter(|(_, text)| !text.is_empty()) {
        plan.push(text.clone());
    }

    plan.migration
}

/// Converts the kind in a `kind name` key to an uppercase DDL keyword.
fn uppercase_kind(key: &str) -> String {
    let (kind, name) = key.split_once(' ').unwrap_or((key, ""));
    format!("{} {name}", kind.to_ascii_uppercase())
}

struct Plan<'a> {
    present: &'a Catalog,
    wanted: &'a Catalog,
    may_drop: bool,
    migration: Migration,
}

fn find_table<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a TableDef> {
    catalog.find(name).map(|id| catalog.table(id))
}

impl Plan<'_> {
    fn push(&mut self, statement: String) {
        self.migration.statements.push(format!("{};", statement.trim_end().trim_end_matches(';')));
    }

    fn drop(&mut self, object: String, statement: String) {
        if self.may_drop { self.push(statement) } else { self.migration.retained.push(object) }
    }

    /// Returns whether `old` must be dropped and recreated because it cannot be altered into `new`.
    fn is_replaced(&self, old: &TableDef, new: &TableDef) -> bool {
        let are_tables = matches!((&old.kind, &new.kind), (TableKind::Table(_), TableKind::Table(_)));
        let mut extended = old.clone();
        if old.is_stream() {
            // The declaration does not say which columns were added later.
            for (column, wanted) in extended.columns.iter_mut().zip(&new.columns) {
                column.added = wanted.added;
            }

            let added = new.columns.iter().skip(old.columns.len());
            extended.columns.extend(added.filter(|column| column.nullable).cloned());
        }

        !are_tables && table_text(self.present, &extended) != table_text(self.wanted, new)
    }

    /// Returns whether `old` may be dropped and recreated. A view over a table can be recomputed. Any other
    /// object would lose data, so it requires `may_drop`.
    fn may_replace(&self, old: &TableDef) -> bool {
        self.may_drop
            || matches!(&old.kind, TableKind::View(view) if !self.present.table(view.source).is_stream())
    }

    fn drop_tables(&mut self) {
        for old in self.present.tables.iter().rev().filter(|table| !table.is_internal()) {
            let object = format!("{} {}", old.kind_word(), old.name);
            let statement = format!("DROP {} CASCADE", uppercase_kind(&object));
            match find_table(self.wanted, &old.name) {
                Some(new) if !self.is_replaced(old, new) => {}
                None if self.wanted.query_view(&old.name).is_none() => self.drop(object, statement),
                _ if self.may_replace(old) => self.push(statement),
                _ => self.migration.retained.push(format!("the current definition of {object}")),
            }
        }
    }

    fn change_tables(&mut self) {
        let mut recreated = Vec::new();
        for (id, new) in (0..).zip(&self.wanted.tables).filter(|(_, table)| !table.is_internal()) {
            let has_new_source =
                matches!(&new.kind, TableKind::View(view) if recreated.contains(&view.source));
            match find_table(self.present, &new.name) {
                Some(old) if self.is_replaced(old, new) && !self.may_replace(old) => {}
                Some(old) if !self.is_replaced(old, new) && !has_new_source => self.alter(old, new),
                _ => {
                    recreated.push(id);
                    self.push(table_text_with_indexes(self.wanted, new));
                }
            }
        }
    }

    fn alter(&mut self, old: &TableDef, new: &TableDef) {
        let indexes = [old, new].map(index_texts);
        let keys = [old, new].map(constraint_texts);
        let alter = format!("ALTER TABLE {}", new.name);
        for ([before, after], kind) in [(&indexes, "index"), (&keys, "constraint")] {
            for (name, _) in before.iter().filter(|existing| !after.contains(existing)) {
                let statement = if kind == "index" {
                    format!("DROP INDEX {name}")
                } else {
                    format!("{alter} DROP CONSTRAINT {name}")
                };

                if after.iter().any(|(existing, _)| existing == name) {
                    self.push(statement)
                } else {
                    self.drop(format!("{kind} {name}"), statement)
                }
            }
        }

        if new.is_stream() {
            self.alter_columns(&format!("ALTER STREAM {}", new.name), old, new);
        }

        if matches!(new.kind, TableKind::Table(_)) {
            self.alter_columns(&alter, old, new);
            for (_, key) in keys[1].iter().filter(|key| !keys[0].contains(key)) {
                self.push(format!("{alter} ADD {key}"));
            }

            let partitioning =
                |table: &TableDef| table.partition_column.map(|column| table.columns[column].name.clone());
            match (partitioning(old), partitioning(new)) {
                (before, Some(column)) if before.as_ref() != Some(&column) => {
                    self.push(format!("PARTITION TABLE {} ON COLUMN {column}", new.name))
                }
                (Some(_), None) => self.migration.retained.push(format!("the partitioning of {}", new.name)),
                _ => {}
            }
        }

        for (_, index) in indexes[1].iter().filter(|index| !indexes[0].contains(index)) {
            self.push(index.clone());
        }
    }

    fn alter_columns(&mut self, alter: &str, old: &TableDef, new: &TableDef) {
        let text = |column: &ColumnDef| column_text(&ColumnDef { added: 0, ..column.clone() });
        for (position, column) in new.columns.iter().enumerate() {
            let Some(existing) = old.column(&column.name).map(|index| &old.columns[index]) else {
                let next = new.visible().iter().skip(position).find(|next| old.column(&next.name).is_some());
                let before_clause = next.map_or(String::new(), |next| format!(" BEFORE {}", next.name));
                self.push(format!("{alter} ADD COLUMN {}{before_clause}", text(column)));
                continue;
            };

            if text(&ColumnDef { personal: column.personal, ..existing.clone() }) != text(column) {
                self.push(format!("{alter} ALTER COLUMN {}", text(column)));
            } else if column.personal && !existing.personal {
                self.push(format!("{alter} ALTER COLUMN {} SET PERSONAL", column.name));
            }

            if existing.personal && !column.personal {
                let object = format!("the PERSONAL attribute of {}.{}", new.name, column.name);
                self.drop(object, format!("{alter} ALTER COLUMN {} SET NOT PERSONAL", column.name));
            }
        }

        if old.tiered != new.tiered {
            self.push(format!("{alter} SET {}TIERED", if new.tiered { "" } else { "NOT " }));
        }

        match (ttl_text(old), ttl_text(new)) {
            (before, Some(ttl)) if before.as_ref() != Some(&ttl) => self.push(format!("{alter} ALTER {ttl}")),
            (Some(_), None) => self.push(format!("{alter} DROP TTL")),
            _ => {}
        }

        for column in old.columns.iter().filter(|column| new.column(&column.name).is_none()) {
            self.drop(
                format!("column {}.{}", new.name, column.name),
                format!("{alter} DROP COLUMN {}", column.name),
            );
        }
    }
}
