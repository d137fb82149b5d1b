//! The system tables, which are declared in `schema/builtin.sql`.

use std::sync::LazyLock;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    ddl,
};
use tollgate_storage::Store;

tollgate_schema_macros::schema! {
    /// `schema/builtin.sql`, typed.
    pub mod tables = "../schema/builtin.sql";
}

/// The first tables of [`tables`] have these numbers in every store, for they were there before any other. So
/// they are found without a registry; later ones are not.
pub const FIRST_TABLES: [TableId; 10] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9];

/// `TOLLGATE_SESSIONS`: the replies of calls that had an identity.
pub const SESSIONS: TableId = 0;

/// Whether a store has the server's own tables. A new one gets them with its first transaction.
pub fn has_tables(store: &Store) -> bool {
    !store.catalog().tables.is_empty()
}

/// A catalogue of the server's own tables.
pub fn catalog() -> Catalog {
    let catalog = ddl::parse(tables::DDL).expect("the server's own schema is sound");
    assert!(catalog.tables.iter().all(TableDef::is_internal), "their names say whose they are");
    catalog
}

/// The number that a catalogue has for each of [`tables`]; `TableId::MAX` for one that it lacks.
pub fn numbers_in(data: &Catalog) -> Vec<TableId> {
    static OWN: LazyLock<Catalog> = LazyLock::new(catalog);
    OWN.tables.iter().map(|table| data.find(&table.name).unwrap_or(TableId::MAX)).collect()
}
