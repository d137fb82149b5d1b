//! `ALTER TABLE`. The whole catalogue is written down, the table's statement is changed in it, and all of it
//! is read again: so every rule holds afterwards, and what depends on the table follows it.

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
        let id = self.find_own(&alter.name, "table")?;
        let table = self.catalog.table(id);
        if !matches!(table.kind, TableKind::Table(_)) {
            let message = format!("{} is a {}: only a table can be altered", table.name, table.kind_word());
            return Err(DdlError::at(alter.name.at, message));
        }
        let mut statements = read::statements(&render(&self.catalog))?;
        let create = statements.iter_mut().find_map(|statement| match statement {
            Statement::CreateTable(create) if create.name.text == table.name => Some(create),
            _ => None,
        });
        let create = create.expect("the catalogue has the table");
        let ttl_before = create.ttl.as_ref().map(|ttl| ttl.column.text.clone());
        apply(create, table, alter, self.keeps_numbers)?;
        if let Some(column) = create.ttl.as_ref().map(|ttl| &ttl.column.text)
            && ttl_before.as_ref() == Some(column)
            && create.columns.iter().all(|kept| kept.name.text != *column)
        {
            let message = format!("rows expire by {column}: first ALTER TABLE {} DROP TTL", table.name);
            return Err(DdlError::at(alter.name.at, message));
        }
        self.read_again(&statements, alter)
    }

    /// Makes the catalogue anew of what it consists of.
    fn read_again(&mut self, statements: &[Statement], alter: &AlterTable) -> Result<(), DdlError> {
        let mut builder = Builder::new(Catalog::default());
        for statement in statements {
            let Err(error) = builder.apply(statement) else { continue };
            let dependent = dependent(statement);
            if dependent.is_none() || !alter.cascade {
                let subject =
                    dependent.map_or_else(String::new, |dependent| format!("{dependent} depends on it: "));
                return Err(DdlError::at(alter.name.at, subject + &error.message));
            }
            if self.keeps_numbers && matches!(statement, Statement::CreateView(_)) {
                builder.leave_place();
            }
        }
        self.assumed_unique = std::mem::take(&mut builder.assumed_unique);
        self.catalog = builder.finish();
        Ok(())
    }
}

/// What can go with a column: indexes, views, topics, procedures.
fn dependent(statement: &Statement) -> Option<String> {
    match statement {
        Statement::CreateIndex(create) => Some(format!("the index {}", create.name.text)),
        Statement::CreateView(create) => Some(format!("the view {}", create.name.text)),
        Statement::CreateTopic(create) => Some(format!("the topic {}", create.name.text)),
        Statement::CreateProcedure(create) => Some(format!("the procedure {}", create.name.text)),
        _ => None,
    }
}

/// `has_rows`: the table may have some, and code may know how they lie.
fn apply(
    create: &mut CreateTable,
    table: &TableDef,
    alter: &AlterTable,
    has_rows: bool,
) -> Result<(), DdlError> {
    match &alter.change {
        TableChange::AddColumn { column, keys, before } => {
            let place = match before {
                Some(before) => find_column(table, before)?,
                None => table.visible().len(),
            };
            let last = table.columns.iter().map(|column| column.added).max().unwrap_or(0);
            let added = if has_rows { last.saturating_add(1) } else { last };
            if has_rows && !column.nullable && column.default.is_none() {
                let message = format!(
                    "{} is NOT NULL and has no DEFAULT: the rows that are there would have no value for it",
                    column.name.text
                );
                return Err(DdlError::at(column.name.at, message));
            }
            create.columns.insert(place, Column { added, ..column.clone() });
            create.keys.extend(keys.iter().cloned());
        }
        TableChange::DropColumn(name) => {
            let column = find_column(table, name)?;
            create.columns.remove(column);
        }
        TableChange::AlterColumn(column) => {
            let before = column_of(create, table, &column.name)?;
            // Whoever widens a column does not mean to unmask it.
            let personal = before.personal || column.personal;
            *before = Column { personal, hidden: before.hidden, added: before.added, ..column.clone() };
        }
        TableChange::SetDefault { column, default } => {
            column_of(create, table, column)?.default = default.clone();
        }
        TableChange::SetPersonal { column, personal } => {
            column_of(create, table, column)?.personal = *personal;
        }
        TableChange::SetNullable { column, nullable } => {
            column_of(create, table, column)?.nullable = *nullable;
        }
        TableChange::AddKey(key) => create.keys.push(key.clone()),
        TableChange::DropKey(name) => {
            let position = create.keys.iter().position(|key| is_key(key, name.as_ref()));
            let Some(position) = position else {
                let what =
                    name.as_ref().map_or("primary key".to_owned(), |name| format!("key {}", name.text));
                return Err(DdlError::at(alter.name.at, format!("{} has no {what}", table.name)));
            };
            create.keys.remove(position);
        }
        TableChange::SetTtl(clause) => create.ttl = clause.clone(),
        TableChange::Nothing => {}
    }
    Ok(())
}

fn column_of<'c>(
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
        Some(name) => key.name.as_ref().is_some_and(|known| known.text == name.text),
    }
}
