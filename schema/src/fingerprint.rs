//! Catalog fingerprints, which detect whether stored blocks and snapshots were written with a given row
//! layout. See `docs/internals/storage-format.md`.

use crate::{
    catalog::{Catalog, TableDef, TableKind, TableOrganization},
    ddl,
    value::Value,
};
use std::fmt::Write as _;

/// Returns a checksum of the parts of a catalog that determine how stored rows are interpreted.
///
/// It covers table order, columns, primary keys and storage organization. It ignores indexes, defaults, TTLs,
/// topics and procedures.
pub fn fingerprint(catalog: &Catalog) -> u32 {
    let mut stripped = Catalog { tables: catalog.tables.clone(), ..Catalog::default() };
    for table in &mut stripped.tables {
        strip(table);
    }
    let mut text = ddl::render(&stripped);
    for table in &catalog.tables {
        // The organization can depend on an index, and the rendered DDL omits indexes.
        writeln!(text, "{}", organization(table)).expect("writing to a String cannot fail");
    }

    crc32c::crc32c(text.as_bytes())
}

/// Describes a table's storage organization. These strings are hashed, so they must not change.
fn organization(table: &TableDef) -> String {
    match table.kind {
        TableKind::Table(TableOrganization::Keyed) => "keyed".to_string(),
        TableKind::Table(TableOrganization::History { key, time }) => format!("history {key} {time}"),
        TableKind::Table(TableOrganization::Heap) => "heap".to_string(),
        TableKind::Stream { .. } => "stream".to_string(),
        TableKind::View(_) => "view".to_string(),
    }
}

/// Removes the properties that do not affect the row layout.
fn strip(table: &mut TableDef) {
    table.indexes.clear();
    table.expression_indexes.clear();
    table.uniques.clear();
    table.checks.clear();
    table.spelling = None;
    table.ttl = None;
    table.export_target = None;
    if let Some(key) = &mut table.primary_key {
        key.name = "K".to_string();
    }
    if let TableKind::Stream { key, topic } = &mut table.kind {
        key.clear();
        *topic = None;
    }

    for column in &mut table.columns {
        column.default = Value::Null;
        column.default_now = false;
        column.personal = false;
        column.refinement = None;
        column.spelling = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint_of(ddl: &str) -> u32 {
        fingerprint(&ddl::parse(ddl).expect("a schema"))
    }

    const TABLE: &str = "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL, PRIMARY KEY (a));";

    #[test]
    fn layout_changes_affect_fingerprint() {
        let others = [
            "CREATE TABLE u (a INTEGER NOT NULL, b TIMESTAMP NOT NULL, PRIMARY KEY (a));",
            "CREATE TABLE t (a INTEGER NOT NULL, c TIMESTAMP NOT NULL, PRIMARY KEY (a));",
            "CREATE TABLE t (a BIGINT NOT NULL, b TIMESTAMP NOT NULL, PRIMARY KEY (a));",
            "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP, PRIMARY KEY (a));",
            "CREATE TABLE t (b TIMESTAMP NOT NULL, a INTEGER NOT NULL, PRIMARY KEY (a));",
            "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL, PRIMARY KEY (b));",
            "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL);",
            "CREATE STREAM t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL);",
        ];

        let mut all: Vec<u32> = others.into_iter().chain([TABLE]).map(fingerprint_of).collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), others.len() + 1);
    }

    /// An index can turn a heap table into a history table without changing its columns.
    #[test]
    fn organization_affects_fingerprint() {
        let heap = "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL);
            PARTITION TABLE t ON COLUMN a;";
        assert_ne!(fingerprint_of(heap), fingerprint_of(&format!("{heap} CREATE INDEX i ON t (a, b);")));
        assert_eq!(fingerprint_of(heap), fingerprint_of(&format!("{heap} CREATE INDEX i ON t (b);")));
    }

    #[test]
    fn ignores_defaults_indexes_and_ttl() {
        let changed = "CREATE TABLE t (a INTEGER DEFAULT 5 NOT NULL, b TIMESTAMP DEFAULT NOW NOT NULL,
                CONSTRAINT named PRIMARY KEY (a), UNIQUE (b)) USING TTL 1 HOURS ON COLUMN b;
            CREATE INDEX i ON t (b);";
        assert_eq!(fingerprint_of(TABLE), fingerprint_of(changed));
    }
}
