//! Masks the values of `PERSONAL` columns. Callers decide which users receive masked data.

use crate::{
    catalog::{Aggregate, Catalog, ColumnDef, GroupExpr, TableDef, TableId, TableKind, TableOrganization},
    record::{decode_row, encode_row},
    row::{RowBuf, RowRef},
    types::Type,
    value::Value,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The replacement for a masked string of any length.
pub const STARS: &str = "****";

/// The columns of the built-in streams that can hold values from any table. All packs share these streams, so
/// the columns are personal if any table has a personal column.
const NOTIFICATION_COLUMNS: [&str; 3] = ["ENTITY_KEY", "SEVERITY", "REASONS"];

/// Masks a string. A card number (13 to 19 digits) keeps its last four digits, as PCI DSS 4.0 requirement
/// 3.4.1 permits.
pub fn text(personal: &str) -> String {
    let is_card = (13..=19).contains(&personal.len()) && personal.bytes().all(|byte| byte.is_ascii_digit());
    format!("{STARS}{}", if is_card { &personal[personal.len() - 4..] } else { "" })
}

/// The personal columns of one table, stream or view.
#[derive(Clone, Debug)]
pub struct Mask {
    table: TableDef,
}

impl Mask {
    /// Returns the mask for a table, or `None` if it has no personal columns. A view inherits personal
    /// columns from its source.
    pub fn for_table(catalog: &Catalog, table: TableId) -> Option<Mask> {
        let table = catalog.table(table);
        let has_copies = table.is_notification_stream() && catalog.tables.iter().any(TableDef::has_personal);
        if !table.has_personal() && !table.is_view() && !has_copies {
            return None;
        }

        let mut table = table.clone();
        if has_copies {
            for column in &mut table.columns {
                column.personal = NOTIFICATION_COLUMNS.contains(&column.name.as_str());
            }
        }

        if let TableKind::View(view) = &table.kind {
            let source = catalog.table(view.source);
            let is_personal = |index: usize| match index.checked_sub(source.columns.len()) {
                Some(computed) => view.computed[computed].expression.is_personal(source),
                None => source.columns[index].personal,
            };
            let groups = view.groups.iter().map(|group| match *group {
                GroupExpr::Column(column)
                | GroupExpr::Truncate { column, .. }
                | GroupExpr::TimeWindow { column, .. } => is_personal(column),
            });

            let aggregates = view.aggregates.iter().map(|aggregate| match *aggregate {
                Aggregate::Sum(column) | Aggregate::Min(column) | Aggregate::Max(column) => {
                    is_personal(column)
                }
                // The count of an expression can reveal the result of a comparison.
                Aggregate::Count(column) | Aggregate::CountDistinct(column) => {
                    column >= source.columns.len() && is_personal(column)
                }
                Aggregate::CountAll => false,
            });

            // Every value of a group reveals that its rows passed the filter.
            let has_personal_filter = view.filter.iter().any(|comparison| is_personal(comparison.column));
            for (column, personal) in table.columns.iter_mut().zip(groups.chain(aggregates)) {
                column.personal = personal || has_personal_filter;
            }
        }

        // A masked token is not a token.
        for column in table.columns.iter_mut().filter(|column| column.is_token()) {
            column.refinement = None;
        }

        table.has_personal().then_some(Mask { table })
    }

    /// Returns whether the column at this index is personal.
    pub fn hides(&self, column: usize) -> bool {
        self.table.columns[column].personal
    }

    /// Masks `value` if the column is personal, and returns it unchanged otherwise.
    pub fn value(&self, column: usize, value: Value) -> Value {
        let column = &self.table.columns[column];
        if column.personal { substitute(column, &value) } else { value }
    }

    /// Returns the masked value for the named column, or `None` if the column is not personal.
    pub fn named(&self, name: &str, value: &Value) -> Option<Value> {
        let mut personal = self.table.columns.iter().filter(|column| column.personal);
        personal.find(|column| column.name.eq_ignore_ascii_case(name)).map(|column| substitute(column, value))
    }

    /// Returns a copy of `row` with its personal columns masked.
    pub fn row(&self, row: RowRef<'_>) -> RowBuf {
        let values = decode_row(&self.table, row).into_iter().enumerate();
        let values: Vec<Value> = values.map(|(column, value)| self.value(column, value)).collect();

        let mut fixed = Vec::new();
        let mut tail = Vec::new();
        encode_row(&self.table, &values, 0, &mut fixed, &mut tail).expect("a substitute fits its column");
        RowRef { fixed: &fixed, tail: &tail }.to_buf()
    }
}

impl Catalog {
    /// Returns a copy in which these columns of tables and streams are `PERSONAL`.
    pub fn with_personal_columns(&self, columns: &[(TableId, usize)]) -> Catalog {
        let mut next = self.clone();
        for &(table, position) in columns {
            next.tables[usize::from(table)].columns[position].personal = true;
        }
        next
    }
}

/// The personal data that a statement or procedure reads without a mask. It is displayed as in the audit log:
/// `CUSTOMERS (EMAIL, PHONE), ORDERS (ADDRESS)`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PersonalReads {
    /// The column names by source.
    sources: BTreeMap<String, BTreeSet<String>>,
}

impl PersonalReads {
    /// Adds the personal columns of `table` whose index satisfies `is_read`.
    pub fn add_columns(&mut self, catalog: &Catalog, table: TableId, is_read: impl Fn(usize) -> bool) {
        let Some(Mask { table }) = Mask::for_table(catalog, table) else { return };
        for (index, column) in table.columns.into_iter().enumerate() {
            if column.personal && is_read(index) {
                self.sources.entry(table.name.clone()).or_default().insert(column.name);
            }
        }
    }

    /// Returns all personal columns of `table`.
    pub fn of_table(catalog: &Catalog, table: TableId) -> PersonalReads {
        let mut reads = PersonalReads::default();
        reads.add_columns(catalog, table, |_| true);
        reads
    }

    /// Adds a source whose values derive from personal columns, such as a system view.
    pub fn add_source(&mut self, name: &str) {
        self.sources.entry(name.to_string()).or_default();
    }

    pub fn merge(&mut self, other: PersonalReads) {
        for (source, columns) in other.sources {
            self.sources.entry(source).or_default().extend(columns);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }
}

impl fmt::Display for PersonalReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (source, columns)) in self.sources.iter().enumerate() {
            write!(f, "{}{source}", if position == 0 { "" } else { ", " })?;
            if !columns.is_empty() {
                write!(f, " ({})", Vec::from_iter(columns.iter().map(String::as_str)).join(", "))?;
            }
        }

        Ok(())
    }
}

/// Returns whether the row order of a full scan could reveal personal data, because a personal column
/// determines the partitioning or the storage layout.
pub fn has_personal_order(catalog: &Catalog, id: TableId) -> bool {
    let table = catalog.table(id);
    let is_personal = |column: &usize| table.columns[*column].personal;
    match &table.kind {
        TableKind::View(view) => {
            Mask::for_table(catalog, id).is_some() || has_personal_order(catalog, view.source)
        }
        TableKind::Table(TableOrganization::History { key, time }) => is_personal(key) || is_personal(time),
        _ => table
            .primary_key
            .iter()
            .flat_map(|key| &key.columns)
            .chain(&table.partition_column)
            .any(is_personal),
    }
}

/// Returns a masked value that is valid for the column, because stream consumers rely on the schema.
fn substitute(column: &ColumnDef, value: &Value) -> Value {
    match (value, column.column_type) {
        (Value::Varchar(personal), Type::Varchar { max, .. }) => {
            Value::Varchar(text(personal).chars().take(max as usize).collect())
        }
        _ => blank(column),
    }
}

/// Returns the emptiest value that is valid for a column.
pub fn blank(column: &ColumnDef) -> Value {
    match column.column_type {
        _ if column.nullable => Value::Null,
        _ if column.declared_type().is_json() => "null".into(),
        Type::Varchar { .. } => "".into(),
        Type::Varbinary { .. } => Value::Varbinary(Vec::new()),
        Type::Uuid => "00000000-0000-0000-0000-000000000000".into(),
        other => crate::value::convert(&Value::BigInt(0), other).unwrap_or(Value::Null),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl;

    #[test]
    fn only_card_numbers_keep_last_four_digits() {
        let masks = ["4111111111111111", "6175550123", "a long name of somebody", ""].map(text);
        assert_eq!(masks, ["****1111", STARS, STARS, STARS]);
    }

    #[test]
    fn masked_row_is_valid_for_every_type() {
        let types = "TINYINT SMALLINT INTEGER BIGINT FLOAT DECIMAL TIMESTAMP VARCHAR(2) VARBINARY(2)";
        for (name, null) in types.split(' ').flat_map(|name| [(name, "NULL"), (name, "NOT NULL")]) {
            let catalog =
                ddl::parse(&format!("CREATE TABLE t (a {name} {null} PERSONAL, b INTEGER)")).unwrap();
            let table = catalog.table(0);
            let mut fixed = Vec::new();
            let mut tail = Vec::new();
            let value = if name.starts_with("VAR") { Value::Varchar("42".into()) } else { Value::BigInt(42) };

            encode_row(table, &[value, Value::Integer(7)], 0, &mut fixed, &mut tail).unwrap();
            let row = RowRef { fixed: &fixed, tail: &tail };
            let shown = decode_row(table, Mask::for_table(&catalog, 0).unwrap().row(row).as_ref());
            assert!(shown[0] != decode_row(table, row)[0] && shown[1] == Value::Integer(7), "{shown:?}");
        }
    }

    #[test]
    fn views_do_not_reveal_comparisons_with_personal_columns() {
        for (counted, filter, expected) in [
            ("a", "b = 'x'", Some([true, true])),
            ("a", "a = 1 OR b = 'x'", Some([true, true])),
            ("CASE WHEN b = 'x' THEN 1 END", "a > 0", Some([false, true])),
            ("b", "a = 1 OR a = 2", None),
        ] {
            let text = format!(
                "CREATE TABLE t (a INTEGER, b VARCHAR(9) PERSONAL);
                 CREATE VIEW v AS SELECT a, COUNT({counted}) FROM t WHERE {filter} GROUP BY a;"
            );
            let mask = Mask::for_table(&ddl::parse(&text).unwrap(), 1);
            assert_eq!(mask.map(|mask| [mask.hides(0), mask.hides(1)]), expected, "{text}");
        }
    }

    #[test]
    fn views_inherit_masking_until_explicitly_removed() {
        let personal = |more: &str| {
            let text = format!(
                "CREATE TABLE t (a INTEGER, b VARCHAR(9)); ALTER TABLE t ALTER COLUMN b SET PERSONAL; {more}
                 CREATE VIEW v AS SELECT a, b, COUNT(*), MAX(b) FROM t GROUP BY a, b;"
            );
            let catalog = ddl::parse(&ddl::render(&ddl::parse(&text).unwrap())).unwrap();

            Mask::for_table(&catalog, 1)
                .map(|mask| mask.table.columns.iter().map(|column| column.personal).collect::<Vec<_>>())
        };
        assert_eq!(
            personal("ALTER TABLE t ALTER COLUMN b VARCHAR(20);"),
            Some(vec![false, true, false, true])
        );
        assert_eq!(personal("ALTER TABLE t ALTER COLUMN b SET NOT PERSONAL;"), None);
    }
}
