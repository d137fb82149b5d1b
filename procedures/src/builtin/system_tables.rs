//! The system tables, which are declared in `schema/builtin.sql`.

use std::sync::LazyLock;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    ddl,
};
use tollgate_storage::Store;

tollgate_schema_macros::schema! {
    /// Typed handles for the tables in `schema/builtin.sql`.
    pub mod tables = "../schema/builtin.sql";
}

/// The IDs of the oldest system tables. They are the same in every store, so these tables can be accessed
/// without a registry. The IDs of system tables added later vary.
pub const FIRST_TABLES: [TableId; 10] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9];

/// The ID of `TOLLGATE_SESSIONS`, in which release 0.1.0 stores the replies for idempotency keys.
pub const SESSIONS: TableId = 0;

/// Returns whether the system tables exist. A new store creates them in its first transaction.
pub fn has_tables(store: &Store) -> bool {
    !store.catalog().tables.is_empty()
}

/// Returns a catalog that contains only the system tables.
pub fn catalog() -> Catalog {
    let catalog = ddl::parse(tables::DDL).expect("the system schema is valid");
    assert!(catalog.tables.iter().all(TableDef::is_internal), "system tables must use reserved names");
    catalog
}

/// Returns the ID of each system table in `data`, or `TableId::MAX` if the table is missing.
pub fn table_ids_in(data: &Catalog) -> Vec<TableId> {
    static SYSTEM: LazyLock<Catalog> = LazyLock::new(catalog);
    SYSTEM.tables.iter().map(|table| data.find(&table.name).unwrap_or(TableId::MAX)).collect()
}
