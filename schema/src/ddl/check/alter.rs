//! Applies `ALTER TABLE`.
//!
//! The catalog is rendered as DDL, the table's `CREATE TABLE` statement is edited, and the catalog is rebuilt
//! from the result. This reruns all validation and updates dependent objects.

use super::{
    super::{
        DdlError, read, render,
        statement::{AlterTable, Column, CreateTable, Key, KeyKind, Name, Statement, TableChange},
    },
    Builder, find_column,
};
use crate::catalog::{Catalog, TableDef, TableKind};

impl Builder {
    pub(super) fn alter_table(&mut self, alter: &AlterTable) -> Result<(), DdlError> {
        let id = self.find_modifiable(&alter.name, "table")?;
        let table = self.catalog.table(id);
        if !matches!(table.kind, TableKind::Table(_)) {
            let message = format!("cannot alter {}: it is a {}, not a table", table.name, table.kind_word());
            return Err(DdlError::at(alter.name.at, message));
        }
        let mut statements = read::statements(&render(&self.catalog))?;
        let create = statements.iter_mut().find_map(|statement| match statement {
            Statement::CreateTable(create) if create.name.text == table.name => Some(create),
            _ => None,
        });
        let create = create.expect("the rendered catalog contains the table");
        let ttl_before = create.ttl.as_ref().map(|ttl| ttl.column.text.clone());
        apply(create, table, alter, self.stable_ids)?;
        if let Some(column) = create.ttl.as_ref().map(|ttl| &ttl.column.text)
            && ttl_before.as_ref() == Some(column)
            && create.columns.iter().all(|remaining| remaining.name.text != *column)
        {
            let message =
                format!("cannot drop TTL column {column}; run ALTER TABLE {} DROP TTL first", table.name);
            return Err(DdlError::at(alter.name.at, message));
        }
        self.rebuild_catalog(&statements, alter)
    }

    /// Rebuilds the catalog from `statements`. With CASCADE, drops dependent objects that became invalid.
    fn rebuild_catalog(&mut self, statements: &[Statement], alter: &AlterTable) -> Result<(), DdlError> {
        let mut builder = Builder::new(Catalog::default());
        for statement in statements {
            let Err(error) = builder.apply(statement) else { continue };
            let dependent = dependent(statement);
            if dependent.is_none() || !alter.cascade {
                let subject = dependent.map_or_else(String::new, |dependent| {
                    format!("the change would invalidate {dependent}: ")
                });
                return Err(DdlError::at(alter.name.at, subject + &error.message));
            }
            if self.stable_ids && matches!(statement, Statement::CreateView(_)) {
                builder.add_placeholder();
            }
        }
        self.assumed_unique = std::mem::take(&mut builder.assumed_unique);
        self.catalog = builder.finish();
        Ok(())
    }
}

/// Describes the object that `statement` creates, if it is of a kind that can depend on a column.
fn dependent(statement: &Statement) -> Option<String> {
    match statement {
        Statement::CreateIndex(create) => Some(format!("index {}", create.name.text)),
        Statement::CreateView(create) => Some(format!("view {}", create.name.text)),
        Statement::CreateTopic(create) => Some(format!("topic {}", create.name.text)),
        Statement::CreateProcedure(create) => Some(format!("procedure {}", create.name.text)),
        _ => None,
    }
}

/// Applies the change to `create`. If `has_rows` is set, stored rows and compiled code may depend on the
/// current layout, so a new column is stored last.
fn apply(
    create: &mut CreateTable,
    table: &TableDef,
    alter: &AlterTable,
    has_rows: bool,
) -> Result<(), DdlError> {
    match &alter.change {
        TableChange::AddColumn { column, keys, before } => {
            let insert_at = match before {
                Some(before) => find_column(table, before)?,
                None => table.visible().len(),
            };
            let last = table.columns.iter().map(|column| column.added).max().unwrap_or(0);
            let added = if has_rows { last.saturating_add(1) } else { last };
            if has_rows && !column.nullable && column.default.is_none() {
                let message = format!(
                    "cannot add NOT NULL column {} without a DEFAULT: existing rows would have no value",
                    column.name.text
                );
                return Err(DdlError::at(column.name.at, message));
            }
            create.columns.insert(insert_at, Column { added, ..column.clone() });
            create.keys.extend(keys.iter().cloned());
        }
        TableChange::DropColumn(name) => {
            let column = find_column(table, name)?;
            create.columns.remove(column);
        }
        TableChange::AlterColumn(column) => {
            let before = column_mut(create, table, &column.name)?;
            // Redefining a column must not remove its masking by accident.
            let personal = before.personal || column.personal;
            *before = Column { personal, hidden: before.hidden, added: before.added, ..column.clone() };
        }
        TableChange::SetDefault { column, default } => {
            column_mut(create, table, column)?.default = default.clone();
        }
        TableChange::SetPersonal { column, personal } => {
            column_mut(create, table, column)?.personal = *personal;
        }
        TableChange::SetNullable { column, nullable } => {
            column_mut(create, table, column)?.nullable = *nullable;
        }
        TableChange::AddKey(key) => create.keys.push(key.clone()),
        TableChange::DropKey(name) => {
            let position = create.keys.iter().position(|key| is_key(key, name.as_ref()));
            let Some(position) = position else {
                let key_label =
                    name.as_ref().map_or("primary key".to_owned(), |name| format!("key {}", name.text));
                return Err(DdlError::at(alter.name.at, format!("{} has no {key_label}", table.name)));
            };
            create.keys.remove(position);
        }
        TableChange::SetTtl(clause) => create.ttl = clause.clone(),
        TableChange::SetTiered(tiered) => create.tiered = *tiered,
        TableChange::Nothing => {}
    }
    Ok(())
}

fn column_mut<'c>(
    create: &'c mut CreateTable,
    table: &TableDef,
    name: &Name,
) -> Result<&'c mut Column, DdlError> {
    let column = find_column(table, name)?;
    Ok(&mut create.columns[column])
}

fn is_key(key: &Key, name: Option<&Name>) -> bool {
    match name {
        None => key.kind == KeyKind::Primary,
        Some(name) => key.name.as_ref().is_some_and(|existing| existing.text == name.text),
    }
}
