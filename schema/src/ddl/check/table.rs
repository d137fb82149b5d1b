//! Validates `CREATE TABLE` and `PARTITION TABLE`, and chooses each table's storage organization.

use super::{
    super::{
        DdlError, DdlErrorKind, Dialect, Position, Result,
        statement::{Column, CreateTable, Key, KeyKind, Name, TtlClause},
    },
    Builder, columns, constraints, find_column, find_columns,
};
use crate::{
    catalog::{KeyDef, TableDef, TableKind, TableOrganization, Ttl},
    refinement::Refinement,
    row::{HISTORY_ROW_BYTES_MAX, Layout},
    types::Type,
};

impl Builder {
    /// Builds an unpartitioned table definition. Also returns the names of its ASSUMEUNIQUE keys.
    pub(in super::super) fn table(&self, create: &CreateTable) -> Result<(TableDef, Vec<String>)> {
        let columns = columns::columns(&create.name, &create.columns)?;
        let kind = TableKind::Table(TableOrganization::Heap);
        let mut table =
            TableDef::new(create.name.text.clone(), kind, Layout::from_columns(&columns), columns);
        table.tiered = create.tiered;
        table.spelling = create.spelling.clone();

        let mut assumed_unique = Vec::new();
        for key in &create.keys {
            let name = self.add_key(&mut table, key)?;
            if key.kind == KeyKind::AssumeUnique {
                assumed_unique.push(name);
            }
        }

        constraints::add_checks(&mut table, &create.checks)?;
        table.ttl = create.ttl.as_ref().map(|clause| ttl(&table, clause)).transpose()?;
        Ok((table, assumed_unique))
    }

    /// Tells PostgreSQL clients that a plain NUMERIC column cannot store every value.
    pub(super) fn warn_about_numeric(&mut self, column: &Column) {
        if self.dialect == Dialect::PostgreSql
            && column.column_type == Type::Decimal
            && column.refinement.is_none()
        {
            let message = format!(
                "NUMERIC column {} rejects values with more than 12 decimal places and drops trailing \
                 zeros; declare NUMERIC(p, s) to round to a fixed scale",
                column.name.text
            );
            self.warn(column.name.at, message);
        }
    }

    fn add_key(&self, table: &mut TableDef, key: &Key) -> Result<String> {
        let columns = find_columns(table, &key.columns)?;
        constraints::check_key_types(table, &columns, key.at)?;

        let is_primary = key.kind == KeyKind::Primary;
        let nulls_distinct = key.nulls_distinct;
        let name = match &key.name {
            Some(name) => name.text.clone(),
            None if key.dialect == Dialect::VoltDb => {
                columns::generated_key_name(table, is_primary, &columns)
            }
            None if is_primary => constraints::generated_name(table, &[], "PKEY"),
            None => constraints::generated_name(table, &columns, "KEY"),
        };

        if is_primary && table.primary_key.is_some() {
            return Err(
                DdlErrorKind::Redefinition.at(key.at, format!("{} already has a primary key", table.name))
            );
        }

        self.reject_duplicate_index(Some(table), &name, key.at)?;
        if !is_primary {
            table.uniques.push(KeyDef { name: name.clone(), columns, nulls_distinct });
            return Ok(name);
        }

        for column in &columns {
            table.columns[*column].nullable = false;
        }

        table.primary_key = Some(KeyDef { name: name.clone(), columns, nulls_distinct });
        Ok(name)
    }

    pub(super) fn partition_table(&mut self, name: &Name, column: &Name) -> Result<()> {
        let id = self.find_modifiable(name, "table")?;
        let mut table = self.catalog.table(id).clone();
        if !matches!(table.kind, TableKind::Table(_)) {
            let message =
                format!("cannot use PARTITION TABLE on {}: it is a {}", name.text, table.kind_word());
            return Err(DdlError::at(name.at, message));
        }

        if table.partition_column.is_some() {
            return Err(
                DdlErrorKind::Redefinition.at(name.at, format!("{} is already partitioned", name.text))
            );
        }

        table.partition_column = Some(partition_column(&table, column)?);
        if let Some(key) = &table.primary_key {
            columns::check_unique(&table, columns::PRIMARY_KEY_LABEL, &key.columns, column.at)?;
        }

        for key in table.uniques.iter().filter(|key| !self.assumed_unique.contains(&key.name)) {
            columns::check_unique(&table, &columns::describe_key(key), &key.columns, column.at)?;
        }

        for index in
            table.indexes.iter().filter(|index| index.unique && !self.assumed_unique.contains(&index.name))
        {
            let key_label = format!("the unique index {}", index.name);
            columns::check_unique(&table, &key_label, &index.columns, column.at)?;
        }

        for index in &table.expression_indexes {
            if index.unique.is_some() && !self.assumed_unique.contains(&index.name) {
                let key_label = format!("the unique index {}", index.name);
                columns::check_unique(&table, &key_label, &index.unique_columns(), column.at)?;
            }
        }

        self.catalog.tables[usize::from(id)] = table;
        Ok(())
    }

    /// Rejects a duplicate index or key name. These names must be unique across the whole catalog.
    pub(super) fn reject_duplicate_index(
        &self,
        table: Option<&TableDef>,
        name: &str,
        at: Position,
    ) -> Result<()> {
        let existing = self.catalog.tables.iter().chain(table).any(|table| {
            let keys = table.primary_key.iter().chain(&table.uniques).map(|key| &key.name);
            keys.chain(index_names(table)).any(|existing| existing == name)
        });

        if existing {
            Err(DdlErrorKind::DuplicateRelation(None).at(at, format!("index or key {name} already exists")))
        } else {
            Ok(())
        }
    }
}

/// Returns the names of plain indexes and expression indexes. A name may appear twice.
pub(super) fn index_names(table: &TableDef) -> impl Iterator<Item = &String> {
    let plain = table.indexes.iter().map(|index| &index.name);
    plain.chain(table.expression_indexes.iter().map(|index| &index.name))
}

/// Resolves a column and checks that it can be a partition column.
pub(super) fn partition_column(table: &TableDef, name: &Name) -> Result<usize> {
    let position = find_column(table, name)?;
    constraints::check_key_types(table, &[position], name.at)?;
    let column = &table.columns[position];
    if column.nullable {
        let message = format!("the partitioning column {} must be NOT NULL", column.name);
        return Err(DdlError::at(name.at, message));
    }

    let is_text = matches!(column.column_type, Type::Varchar { .. } | Type::Varbinary { .. } | Type::Uuid);
    if !is_text && !column.column_type.is_integer() {
        let message = format!(
            "the partitioning column {} is {}; expected an integer type, UUID, VARCHAR or VARBINARY",
            column.name, column.column_type
        );
        return Err(DdlError::at(name.at, message));
    }

    Ok(position)
}

fn ttl(table: &TableDef, clause: &TtlClause) -> Result<Ttl> {
    let column = find_column(table, &clause.column)?;
    let declared = table.columns[column].declared_type();
    let column_type = declared.storage;
    let is_time = matches!(declared.refinement, Some(Refinement::Time(_)));
    if is_time || column_type != Type::Timestamp && !column_type.is_integer() {
        let message = format!(
            "the TTL column {} is {declared}; expected TIMESTAMP or an integer type",
            clause.column.text
        );
        return Err(DdlError::at(clause.column.at, message));
    }

    let period_us = i64::try_from(clause.period).ok().and_then(|period| period.checked_mul(clause.unit_us));
    let period_us = period_us
        .filter(|period_us| *period_us > 0)
        .ok_or_else(|| DdlError::at(clause.at, "TTL must be between 1 second and 292,000 years"))?;
    let unit_us = if column_type == Type::Timestamp { 1 } else { clause.unit_us };

    Ok(Ttl { period_us, column, unit_us, batch_size: clause.batch_size, max_frequency: clause.max_frequency })
}

/// Chooses a table's storage organization based on its keys and indexes.
pub(super) fn organization(table: &TableDef) -> TableOrganization {
    if table.primary_key.is_some() {
        return TableOrganization::Keyed;
    }

    let Some(key) = table.partition_column else { return TableOrganization::Heap };
    if table.layout.stored_width() > HISTORY_ROW_BYTES_MAX {
        return TableOrganization::Heap;
    }

    let mut times = table.indexes.iter().filter_map(|index| match index.columns[..] {
        [first, second, ..] if first == key && table.columns[second].column_type == Type::Timestamp => {
            Some(second)
        }
        _ => None,
    });
    times.next().map_or(TableOrganization::Heap, |time| TableOrganization::History { key, time })
}
