//! A compact notation for computed catalog tables. Columns are declared in one string, and each row lists
//! only the columns that differ from their defaults.

use super::{CatalogContext, references};
use tollgate_sql::{Column, Datum, ResultSet, SqlType, cast};

pub(super) type Row = Vec<(&'static str, Datum)>;

pub(super) struct Table {
    pub(super) name: &'static str,
    /// PostgreSQL's OID for the table if clients hard-code it, otherwise 0.
    pub(super) oid: i64,
    /// Column declarations in the form `name type=default, …`. The type defaults to `text`. Without an
    /// explicit default, numbers are 0, booleans are false and other types are NULL. A `?` after the type
    /// makes the default NULL.
    columns: &'static str,
    rows: fn(&CatalogContext) -> Vec<Row>,
}

pub(super) const fn table(
    name: &'static str,
    oid: i64,
    columns: &'static str,
    rows: fn(&CatalogContext) -> Vec<Row>,
) -> Table {
    Table { name, oid, columns, rows }
}

macro_rules! row {
    ($($column:ident: $value:expr),* $(,)?) => {
        vec![$((stringify!($column), tollgate_sql::Datum::from($value))),*]
    };
}
pub(super) use row;

pub(super) fn array<T: Into<Datum>>(elements: impl IntoIterator<Item = T>) -> Datum {
    Datum::Array(elements.into_iter().map(Into::into).collect())
}

fn column(text: &str) -> (Column, Datum) {
    let (text, default) = match text.trim().split_once('=') {
        Some((text, default)) => (text, Some(default)),
        None => (text.trim(), None),
    };
    let (name, type_name) = text.split_once(' ').unwrap_or((text, "text"));
    let plain_name = type_name.trim_end_matches('?');

    // All timestamps in the catalogs have a time zone.
    let named = if plain_name == "timestamp" { SqlType::named } else { SqlType::postgres_named };
    let sql_type = references::type_named(plain_name).or_else(|| named(plain_name));
    let sql_type = sql_type.unwrap_or_else(|| panic!("unknown type {type_name}"));

    let has_zero = plain_name == type_name && (sql_type.is_number() || sql_type == SqlType::Boolean);
    let default = default.or(has_zero.then_some("0"));

    (
        Column::new(name, sql_type),
        cast(default.into(), sql_type).expect("the default is valid for the column type"),
    )
}

impl Table {
    pub(super) fn columns(&self) -> impl Iterator<Item = Column> {
        self.columns.split(',').map(|text| column(text).0)
    }

    pub(super) fn compute(&self, cx: &CatalogContext) -> ResultSet {
        let (columns, defaults): (Vec<Column>, Vec<Datum>) = self.columns.split(',').map(column).unzip();
        let fill = |row: Row| {
            let mut cells = defaults.clone();
            for (name, datum) in row {
                let position = columns.iter().position(|column| column.name == name);
                cells[position.unwrap_or_else(|| panic!("{} has no column {name}", self.name))] = datum;
            }
            cells
        };

        let rows = (self.rows)(cx).into_iter().map(fill).collect();
        ResultSet { columns, rows }
    }
}
