//! Checks that a stored table is compatible with the definition that procedures were compiled against.

use tollgate_schema::{
    catalog::{TableDef, TableKind},
    types::Type,
};

/// Describes the first incompatibility between the two definitions, if any.
pub(crate) fn difference(compiled: &TableDef, stored: Option<&TableDef>) -> Option<String> {
    let Some(stored) = stored else { return Some("the table would be dropped".to_string()) };
    let storage_kind = |table: &TableDef| match table.kind {
        TableKind::Table(organization) => (0, Some(organization)),
        TableKind::Stream { .. } => (1, None),
        TableKind::View(_) => (2, None),
    };
    if storage_kind(compiled) != storage_kind(stored) {
        return Some("its storage organization would change".to_string());
    }

    let names = |table: &TableDef, columns: &[usize]| -> Vec<String> {
        columns.iter().map(|&column| table.columns[column].name.clone()).collect()
    };
    let key = |table: &TableDef| table.primary_key.as_ref().map(|key| names(table, &key.columns));
    if key(compiled) != key(stored) {
        return Some("its primary key would change".to_string());
    }

    let partitioned_by = |table: &TableDef| table.partition_column.map(|column| names(table, &[column]));
    if partitioned_by(compiled) != partitioned_by(stored) {
        return Some("its partitioning column would change".to_string());
    }

    compiled.columns.iter().zip(&compiled.layout.slots).find_map(|(column, slot)| {
        let name = &column.name;
        let Some(index) = stored.column(name) else { return Some(format!("column {name} would be dropped")) };
        let stored_column = &stored.columns[index];
        if !reads_as(stored_column.column_type, column.column_type)
            || stored_column.nullable != column.nullable
        {
            let null = if column.nullable { "" } else { " NOT NULL" };
            return Some(format!("column {name} would no longer be {}{null}", column.column_type));
        }

        (stored.layout.slots[index] != *slot).then(|| format!("column {name} would move within the row"))
    })
}

/// Returns whether code that expects type `compiled` can read type `stored`. Length limits are ignored.
fn reads_as(stored: Type, compiled: Type) -> bool {
    match (stored, compiled) {
        (Type::Varchar { .. }, Type::Varchar { .. }) | (Type::Varbinary { .. }, Type::Varbinary { .. }) => {
            true
        }
        (stored, compiled) => stored == compiled,
    }
}

/// Describes the first index that the compiled code can search but that the stored table lacks, if any.
pub(crate) fn missing_index(compiled: &TableDef, stored: &TableDef) -> Option<String> {
    let names_of = |columns: &[usize]| -> Vec<&str> {
        columns.iter().map(|&column| compiled.columns[column].name.as_str()).collect()
    };

    let missing = compiled.ordered_indexes().map(names_of).find(|names| stored.index_on(names).is_none())?;
    Some(format!("its index on ({}) would be dropped", missing.join(", ")))
}
