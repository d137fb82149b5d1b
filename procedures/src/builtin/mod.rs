//! What every server has, whatever its schemas: the tables of its own (`schema/builtin.sql`), and procedures
//! that only its front ends call, or operators through them.
//! - [`streams`]: reading the streams that procedures write;
//! - [`logs`]: topics whose records are kept as they came, in batches; [`topics`]: those topics' names;
//! - [`producers`]: what makes the retry of an idempotent producer harmless;
//! - [`groups`]: consumer groups and what they have read; [`exports`]: what has left for another system;
//! - [`registry`]: schemas of message formats; [`task_times`]: when tasks are due;
//! - [`accounts`]: who may log in; [`audit`]: what they did.
//!
//! Each is declared once for both sides ([`own_call`](crate::own_call)). They run like any other procedure,
//! so that their reply waits until what they saw or wrote is committed.
//! Never knows: protocols.

pub mod accounts;
pub mod audit;
pub mod exports;
pub mod groups;
pub mod logs;
pub mod producers;
pub mod registry;
pub mod streams;
pub mod task_times;
pub mod topics;

use crate::procedure::Procedure;
use std::sync::LazyLock;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    ddl,
    store::Store,
};

tollgate_schema_macros::schema! {
    /// `schema/builtin.sql`, typed.
    pub(crate) mod tables = "../schema/builtin.sql";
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
pub(crate) fn numbers_in(data: &Catalog) -> Vec<TableId> {
    static OWN: LazyLock<Catalog> = LazyLock::new(catalog);
    OWN.tables.iter().map(|table| data.find(&table.name).unwrap_or(TableId::MAX)).collect()
}

/// Every procedure that is declared in the modules above.
pub fn procedures() -> Vec<Procedure> {
    let all = [
        streams::procedures(),
        logs::procedures(),
        topics::procedures(),
        groups::procedures(),
        exports::procedures(),
        registry::procedures(),
        accounts::procedures(),
        audit::procedures(),
        task_times::procedures(),
    ];
    all.into_iter().flatten().collect()
}
