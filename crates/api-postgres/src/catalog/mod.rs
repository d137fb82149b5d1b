//! System catalogs: `pg_catalog`, `information_schema` and the `tollgate` schema. Their tables are computed
//! from the Tollgate catalog when a query references them, and list only objects that the caller may see.
//!
//! - `relations` and `routines` assign PostgreSQL OIDs to database objects.
//! - `table` defines the notation for computed tables.
//! - `pg_tables`, `pg_views`, `empty_tables`, `information_schema` and `tollgate_tables` define the tables.
//! - `functions` implements the system information functions.
//! - `references` implements `regclass` and the other OID alias types.

mod empty_tables;
mod functions;
mod information_schema;
mod pg_tables;
mod pg_views;
mod references;
mod relations;
mod routines;
mod table;
mod tollgate_tables;

use crate::{PostgresContext, sessions::Sessions, settings::Settings};
use relations::Relation;
use std::sync::{Arc, OnceLock};
use table::Table;
use tollgate_node::security::Caller;
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_services::status::storage::StorageStatus;
use tollgate_sql::{Extension, Function, ResultSet, SqlType, TableFunction};

/// A PostgreSQL schema.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Namespace {
    oid: i64,
    name: &'static str,
}

const PG_CATALOG: Namespace = Namespace { oid: 11, name: "pg_catalog" };
const PUBLIC: Namespace = Namespace { oid: 2200, name: "public" };
const INFORMATION_SCHEMA: Namespace = Namespace { oid: 13_000, name: "information_schema" };
const TOLLGATE: Namespace = Namespace { oid: 14_000, name: "tollgate" };
const NAMESPACES: [Namespace; 4] = [PG_CATALOG, PUBLIC, INFORMATION_SCHEMA, TOLLGATE];

const DATABASE_OID: i64 = 5;

/// OID of the predefined role `pg_database_owner`. Tollgate has no object ownership, so this role is reported
/// as the owner of everything.
const OWNER_OID: i64 = 6171;
const OWNER: &str = "pg_database_owner";

/// Returns all computed tables with their schemas.
fn tables() -> impl Iterator<Item = (Namespace, &'static Table)> {
    let lists = [
        (PG_CATALOG, pg_tables::TABLES),
        (PG_CATALOG, pg_views::TABLES),
        (PG_CATALOG, empty_tables::TABLES),
        (INFORMATION_SCHEMA, information_schema::TABLES),
        (TOLLGATE, tollgate_tables::TABLES),
    ];

    lists.into_iter().flat_map(|(namespace, tables)| tables.iter().map(move |table| (namespace, table)))
}

/// The user and session for which the catalog is computed.
pub(crate) struct Viewer {
    pub(crate) caller: Caller,
    pub(crate) database: String,
    pub(crate) settings: Settings,
    pub(crate) process: i32,
}

/// The catalog state visible to one statement. Expensive parts are computed on first use.
struct CatalogContext {
    context: Arc<PostgresContext>,
    sessions: Arc<Sessions>,
    registry: Arc<Registry>,
    viewer: Viewer,
    relations: OnceLock<Vec<Relation>>,
    storage: OnceLock<StorageStatus>,
}

impl CatalogContext {
    fn user(&self) -> &str {
        self.viewer.settings.get("session_authorization")
    }

    fn database(&self) -> &str {
        &self.viewer.database
    }

    fn has_permission(&self, permission: Permission) -> bool {
        self.viewer.caller.privileges().has(permission)
    }

    fn storage(&self) -> &StorageStatus {
        self.storage.get_or_init(|| StorageStatus::gather(&self.context.board, &self.context.router))
    }
}

/// The SQL engine extension that provides the system catalogs for one statement.
pub(crate) struct PgCatalog(Arc<CatalogContext>);

impl PgCatalog {
    pub(crate) fn new(context: Arc<PostgresContext>, sessions: Arc<Sessions>, viewer: Viewer) -> PgCatalog {
        let registry = context.router.registry();
        let relations = OnceLock::new();
        let storage = OnceLock::new();
        PgCatalog(Arc::new(CatalogContext { context, sessions, registry, viewer, relations, storage }))
    }
}

impl Extension for PgCatalog {
    fn table(&self, schema: Option<&str>, name: &str) -> Option<Arc<ResultSet>> {
        let schema = schema.unwrap_or(PG_CATALOG.name);
        let (_, table) =
            tables().find(|(namespace, table)| namespace.name == schema && table.name == name)?;
        Some(Arc::new(table.compute(&self.0)))
    }

    fn functions(&self, name: &str) -> Vec<Function> {
        functions::named(&self.0, name)
    }

    fn table_function(&self, name: &str, arguments: &[SqlType]) -> Option<TableFunction> {
        functions::table_function(name, arguments)
    }

    fn cast(&self, from: SqlType, to: &str) -> Option<Function> {
        references::cast(&self.0, from, to)
    }

    fn output(&self, from: SqlType) -> Option<Function> {
        self.cast(from, "text")
    }
}
