//! Whether code that was compiled with a table can work on that table as it is stored.

use tollgate_schema::{
    catalog::{TableDef, TableKind},
    types::Type,
};

/// Why it can't: the first thing that the code relies on and that is otherwise.
pub(crate) fn difference(compiled: &TableDef, stored: Option<&TableDef>) -> Option<String> {
    let Some(stored) = stored else { return Some("it would be gone".to_string()) };
    let way = |table: &TableDef| match table.kind {
        TableKind::Table(organisation) => (0, Some(organisation)),
        TableKind::Stream { .. } => (1, None),
        TableKind::View(_) => (2, None),
    };
    if way(compiled) != way(stored) {
        return Some("its rows would be kept in another way".to_string());
    }
    let names = |table: &TableDef, columns: &[usize]| -> Vec<String> {
        columns.iter().map(|&column| table.columns[column].name.clone()).collect()
    };
    let key = |table: &TableDef| table.primary_key.as_ref().map(|key| names(table, &key.columns));
    if key(compiled) != key(stored) {
        return Some("it would have another primary key".to_string());
    }
    let partitioned_by = |table: &TableDef| table.partition_column.map(|column| names(table, &[column]));
    if partitioned_by(compiled) != partitioned_by(stored) {
        return Some("it would be partitioned by another column".to_string());
    }
    compiled.columns.iter().zip(&compiled.layout.slots).find_map(|(column, slot)| {
        let name = &column.name;
        let Some(place) = stored.column(name) else { return Some(format!("column {name} would be gone")) };
        let known = &stored.columns[place];
        if !reads_as(known.column_type, column.column_type) || known.nullable != column.nullable {
            let null = if column.nullable { "" } else { " NOT NULL" };
            return Some(format!("column {name} would not be {}{null} any more", column.column_type));
        }
        (stored.layout.slots[place] != *slot).then(|| format!("column {name} would lie elsewhere in a row"))
    })
}

/// Whether code that knows a column as `compiled` reads what the column holds. Longer strings do no harm.
fn reads_as(stored: Type, compiled: Type) -> bool {
    match (stored, compiled) {
        (Type::Varchar { .. }, Type::Varchar { .. }) | (Type::Varbinary { .. }, Type::Varbinary { .. }) => {
            true
        }
        (stored, compiled) => stored == compiled,
    }
}
