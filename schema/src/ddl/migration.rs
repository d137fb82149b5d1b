//! The statements that make one catalogue another: what `tollgate schema` shows and sends. Things are known
//! by their names, so one that is renamed is one that goes and one that comes. It never knows rows.

use super::render::{column_text, index_texts, key_texts, rowless, table_text, ttl_text, whole_table_text};
use crate::catalog::{Catalog, ColumnDef, TableDef, TableKind};

/// How to get from one catalogue to another.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Migration {
    /// In order, each with its semicolon.
    pub statements: Vec<String>,
    /// What is there and is not wanted, but stays.
    pub kept: Vec<String>,
}

/// `may_drop`: what is not wanted goes, with its rows.
pub fn migration(present: &Catalog, wanted: &Catalog, may_drop: bool) -> Migration {
    let mut plan = Plan { present, wanted, may_drop, migration: Migration::default() };
    let (before, after) = (rowless(present).concat(), rowless(wanted).concat());
    let is_alike = |left: &str, right: &str| left.split_whitespace().eq(right.split_whitespace());
    let mut again = Vec::new();
    for (key, text) in before.iter().rev().filter(|(key, _)| !key.starts_with("pack ")) {
        match after.iter().find(|(known, _)| known.eq_ignore_ascii_case(key)) {
            Some((_, new)) if is_alike(text, new) => {}
            Some(_) => plan.push(format!("DROP {} IF EXISTS CASCADE", in_upper_case(key))),
            // Its stream may declare it.
            None if text.is_empty() => {}
            None if wanted.find(key.trim_start_matches("view ")).is_some() => {
                plan.push(format!("DROP {} IF EXISTS CASCADE", in_upper_case(key)))
            }
            None => plan.drop(key.clone(), format!("DROP {} IF EXISTS CASCADE", in_upper_case(key))),
        }
    }
    plan.drop_tables();
    plan.change_tables();
    // CASCADE may have taken along what is wanted, or what was to stay.
    let mut reached = present.clone();
    let left = match super::change(&mut reached, &plan.migration.statements.join("\n")) {
        Ok(_) => rowless(&reached).concat(),
        Err(_) => before.clone(),
    };
    let has =
        |all: &[(String, String)], key: &str| all.iter().any(|(known, _)| known.eq_ignore_ascii_case(key));
    again.extend(after.iter().filter(|(key, _)| !has(&left, key)));
    again.extend(before.iter().filter(|(key, _)| plan.migration.kept.contains(key) && !has(&left, key)));
    for (_, text) in again.into_iter().filter(|(_, text)| !text.is_empty()) {
        plan.push(text.clone());
    }
    plan.migration
}

/// `kind name` with the kind as DDL has it.
fn in_upper_case(key: &str) -> String {
    let (kind, name) = key.split_once(' ').unwrap_or((key, ""));
    format!("{} {name}", kind.to_ascii_uppercase())
}

struct Plan<'a> {
    present: &'a Catalog,
    wanted: &'a Catalog,
    may_drop: bool,
    migration: Migration,
}

fn named<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a TableDef> {
    catalog.find(name).map(|id| catalog.table(id))
}

impl Plan<'_> {
    fn push(&mut self, statement: String) {
        self.migration.statements.push(format!("{};", statement.trim_end().trim_end_matches(';')));
    }

    fn drop(&mut self, what: String, statement: String) {
        if self.may_drop { self.push(statement) } else { self.migration.kept.push(what) }
    }

    /// Whether it can't be altered to what is wanted, and has to be made anew.
    fn is_replaced(&self, old: &TableDef, new: &TableDef) -> bool {
        let are_tables = matches!((&old.kind, &new.kind), (TableKind::Table(_), TableKind::Table(_)));
        !are_tables && table_text(self.present, old) != table_text(self.wanted, new)
    }

    /// Whether it may be dropped to be made anew: a view over a table is counted again, all else would lose
    /// rows.
    fn may_replace(&self, old: &TableDef) -> bool {
        self.may_drop
            || matches!(&old.kind, TableKind::View(view) if !self.present.table(view.source).is_stream())
    }

    fn drop_tables(&mut self) {
        for old in self.present.tables.iter().rev().filter(|table| !table.is_internal()) {
            let what = format!("{} {}", old.kind_word(), old.name);
            let statement = format!("DROP {} CASCADE", in_upper_case(&what));
            match named(self.wanted, &old.name) {
                Some(new) if !self.is_replaced(old, new) => {}
                None if self.wanted.query_view(&old.name).is_none() => self.drop(what, statement),
                _ if self.may_replace(old) => self.push(statement),
                _ => self.migration.kept.push(format!("{what} as it is")),
            }
        }
    }

    fn change_tables(&mut self) {
        let mut made_anew = Vec::new();
        for (id, new) in (0..).zip(&self.wanted.tables).filter(|(_, table)| !table.is_internal()) {
            let has_new_source =
                matches!(&new.kind, TableKind::View(view) if made_anew.contains(&view.source));
            match named(self.present, &new.name) {
                Some(old) if self.is_replaced(old, new) && !self.may_replace(old) => {}
                Some(old) if !self.is_replaced(old, new) && !has_new_source => self.alter(old, new),
                _ => {
                    made_anew.push(id);
                    self.push(whole_table_text(self.wanted, new));
                }
            }
        }
    }

    fn alter(&mut self, old: &TableDef, new: &TableDef) {
        let (indexes, keys) = ([old, new].map(index_texts), [old, new].map(key_texts));
        let alter = format!("ALTER TABLE {}", new.name);
        for ([before, after], kind) in [(&indexes, "index"), (&keys, "constraint")] {
            for (name, _) in before.iter().filter(|known| !after.contains(known)) {
                let statement = if kind == "index" {
                    format!("DROP INDEX {name}")
                } else {
                    format!("{alter} DROP CONSTRAINT {name}")
                };
                match after.iter().any(|(known, _)| known == name) {
                    true => self.push(statement),
                    false => self.drop(format!("{kind} {name}"), statement),
                }
            }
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
                (Some(_), None) => self.migration.kept.push(format!("the partitioning of {}", new.name)),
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
            let Some(known) = old.column(&column.name).map(|at| &old.columns[at]) else {
                let next = new.visible().iter().skip(position).find(|next| old.column(&next.name).is_some());
                let place = next.map_or(String::new(), |next| format!(" BEFORE {}", next.name));
                self.push(format!("{alter} ADD COLUMN {}{place}", text(column)));
                continue;
            };
            if text(&ColumnDef { personal: known.personal && column.personal, ..known.clone() })
                != text(column)
            {
                self.push(format!("{alter} ALTER COLUMN {}", text(column)));
            }
            if known.personal && !column.personal {
                let what = format!("PERSONAL of {}.{}", new.name, column.name);
                self.drop(what, format!("{alter} ALTER COLUMN {} SET NOT PERSONAL", column.name));
            }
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
