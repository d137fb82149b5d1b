//! Applies `ALTER TABLE`.
//!
//! The catalog is rendered as DDL, the table's `CREATE TABLE` statement is edited, and the catalog is rebuilt
//! from the result. This reruns all validation and updates dependent objects.

use super::{
    super::{
        DdlError, DdlErrorKind, Dialect, Result, read, render,
        statement::{
            AlterTable, Column, Constraints, CreateTable, Key, KeyKind, Name, Statement, TableChange,
        },
    },
    Builder, constraints, find_column,
};
use crate::{
    catalog::{Catalog, TableDef, TableKind},
    refinement::DeclaredType,
    types::Type,
};

impl Builder {
    pub(super) fn alter_table(&mut self, alter: &AlterTable) -> Result<()> {
        let id = self.find_modifiable(&alter.name, "table")?;
        let table = self.catalog.table(id);
        if table.is_stream() {
            return self.alter_stream(&table.clone(), alter);
        }
        if !matches!(table.kind, TableKind::Table(_)) {
            let message = format!("cannot alter {}: it is a {}, not a table", table.name, table.kind_word());
            return Err(DdlError::at(alter.name.at, message));
        }

        if let TableChange::SetNullable { column, nullable: true } = &alter.change
            && self.dialect == Dialect::PostgreSql
            && let Some(key) = &table.primary_key
            && key.columns.contains(&find_column(table, column)?)
        {
            return Err(DdlError::at(column.at, format!("column {} is in the primary key", column.text)));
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

        if let TableChange::AddColumn { column, .. } = &alter.change {
            self.warn_about_numeric(column);
        }

        self.rebuild_catalog(&statements, alter)
    }

    /// Appends a nullable column to a stream, or changes its masking. Its rows are already published, so
    /// nothing else can change.
    fn alter_stream(&mut self, stream: &TableDef, alter: &AlterTable) -> Result<()> {
        let mut statements = read::statements(&render(&self.catalog))?;
        let create = statements.iter_mut().find_map(|statement| match statement {
            Statement::CreateStream(create) if create.name.text == stream.name => Some(create),
            _ => None,
        });
        let create = create.expect("the rendered catalog contains the stream");

        match &alter.change {
            TableChange::AddColumn { column, constraints, before: None }
                if column.nullable && constraints.keys.is_empty() && constraints.checks.is_empty() =>
            {
                let last = stream.columns.iter().map(|column| column.added).max().unwrap_or(0);
                let added = if self.stable_ids { last.saturating_add(1) } else { last };
                create.columns.push(Column { added, ..column.clone() });
                self.warn_about_numeric(column);
            }
            TableChange::SetPersonal { column, personal } => {
                create.columns[find_column(stream, column)?].personal = *personal;
            }
            _ => {
                let message = format!(
                    "cannot alter stream {} in this way because published rows are immutable: you can only \
                     add a nullable column at the end, or use SET [NOT] PERSONAL",
                    stream.name
                );
                return Err(DdlError::at(alter.name.at, message));
            }
        }

        self.rebuild_catalog(&statements, alter)
    }

    /// Rebuilds the catalog from `statements`. With CASCADE, drops dependent objects that became invalid.
    fn rebuild_catalog(&mut self, statements: &[Statement], alter: &AlterTable) -> Result<()> {
        let mut builder = Builder::new(Catalog::default());
        for statement in statements {
            let Err(error) = builder.apply(statement) else { continue };
            let dependent = dependent(statement);
            if dependent.is_none() || !alter.cascade {
                let subject = dependent.map_or_else(String::new, |dependent| {
                    format!("the change would invalidate {dependent}: ")
                });
                return Err(error.kind.at(alter.name.at, subject + &error.message));
            }

            if self.stable_ids && matches!(statement, Statement::CreateView(_)) {
                builder.add_placeholder();
            }
        }

        self.assumed_unique = std::mem::take(&mut builder.assumed_unique);
        // Keep the source positions of procedures, which are compiled after the whole script is applied.
        let mut before = std::mem::replace(&mut self.catalog, builder.finish()).procedures.into_iter();
        for procedure in &mut self.catalog.procedures {
            procedure.plpgsql = before.find(|old| old.name == procedure.name).and_then(|old| old.plpgsql);
        }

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
fn apply(create: &mut CreateTable, table: &TableDef, alter: &AlterTable, has_rows: bool) -> Result<()> {
    match &alter.change {
        TableChange::AddColumn { column, constraints, before } => {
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
                return Err(DdlErrorKind::NotNullViolation.at(column.name.at, message));
            }

            create.columns.insert(insert_at, Column { added, ..column.clone() });
            add_constraints(create, table, constraints)?;
        }
        TableChange::DropColumn(name) => {
            let column = find_column(table, name)?;
            create.columns.remove(column);

            // As in PostgreSQL, the CHECK constraints on a column are dropped with it.
            for dropped in table.checks.iter().filter(|check| check.columns(table).contains(&column)) {
                create.checks.retain(|check| !check.is_named(&dropped.name));
            }
        }
        TableChange::AlterColumn(column) => {
            let before = column_mut(create, table, &column.name)?;
            // Redefining a column must not remove its masking by accident.
            let personal = before.personal || column.personal;
            let spelling = column.spelling.clone().or(before.spelling.take());
            *before =
                Column { personal, spelling, hidden: before.hidden, added: before.added, ..column.clone() };
        }
        TableChange::SetType(name, to) => set_type(column_mut(create, table, name)?, name, *to)?,
        TableChange::SetDefault { column, default } => {
            column_mut(create, table, column)?.default = default.clone();
        }
        TableChange::SetPersonal { column, personal } => {
            column_mut(create, table, column)?.personal = *personal;
        }
        TableChange::SetNullable { column, nullable } => {
            column_mut(create, table, column)?.nullable = *nullable;
        }
        TableChange::AddConstraints(constraints) => add_constraints(create, table, constraints)?,
        TableChange::DropConstraint(Some(name))
            if table.checks.iter().any(|check| check.name == name.text) =>
        {
            create.checks.retain(|check| !check.is_named(&name.text));
        }
        TableChange::DropConstraint(name) => {
            let position = create.keys.iter().position(|key| is_key(key, name.as_ref()));
            let Some(position) = position else {
                let key_label =
                    name.as_ref().map_or("primary key".to_owned(), |name| format!("key {}", name.text));
                return Err(DdlErrorKind::UnknownObject
                    .at(alter.name.at, format!("{} has no {key_label}", table.name)));
            };
            create.keys.remove(position);
        }
        TableChange::SetTtl(clause) => create.ttl = clause.clone(),
        TableChange::SetTiered(tiered) => create.tiered = *tiered,
    }

    Ok(())
}

fn add_constraints(create: &mut CreateTable, table: &TableDef, added: &Constraints) -> Result<()> {
    let mut key_names = added.keys.iter().flat_map(|key| &key.name);
    if let Some(name) = key_names.find(|name| create.checks.iter().any(|check| check.is_named(&name.text))) {
        return Err(constraints::duplicate(table, &name.text, name.at));
    }

    create.keys.extend_from_slice(&added.keys);
    create.checks.extend_from_slice(&added.checks);
    Ok(())
}

/// Changes a column's type within its family, where stored values convert as they do in PostgreSQL.
fn set_type(column: &mut Column, name: &Name, to: DeclaredType) -> Result<()> {
    let from = DeclaredType { storage: column.column_type, refinement: column.refinement };
    let float_to_decimal = from.storage == Type::Float && to.storage == Type::Decimal;
    if !from.is_same_family(to) || float_to_decimal {
        let message =
            format!("changing {from} to {to} is not supported; add a column and fill it with UPDATE");
        return Err(DdlErrorKind::Unsupported.at(name.at, message));
    }

    column.column_type = to.storage;
    column.refinement = to.refinement;
    Ok(())
}

fn column_mut<'c>(create: &'c mut CreateTable, table: &TableDef, name: &Name) -> Result<&'c mut Column> {
    let column = find_column(table, name)?;
    Ok(&mut create.columns[column])
}

fn is_key(key: &Key, name: Option<&Name>) -> bool {
    match name {
        None => key.kind == KeyKind::Primary,
        Some(name) => key.name.as_ref().is_some_and(|existing| existing.text == name.text),
    }
}
