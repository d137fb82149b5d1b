//! Catalog fingerprints, which detect whether stored blocks and snapshots were written with a given row
//! layout. See `docs/internals/storage-format.md`.

use crate::{
    catalog::{Catalog, TableDef, TableKind, TableOrganization},
    ddl,
    value::Value,
};
use std::{fmt::Write as _, sync::Arc};

/// Returns a checksum of the parts of a catalog that determine how stored rows are interpreted.
///
/// It covers table order, columns, primary keys and storage organization. It ignores indexes, defaults, TTLs,
/// topics and procedures.
pub fn fingerprint(catalog: &Catalog) -> u32 {
    let mut stripped = Catalog { tables: catalog.tables.clone(), ..Catalog::default() };
    stripped.tables.iter_mut().for_each(strip);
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

/// Candidate catalogs for data written by early versions, which stored a fingerprint but no catalog.
#[derive(Debug, Default)]
pub struct LegacyCatalogs(Vec<Arc<Catalog>>);

impl LegacyCatalogs {
    pub fn new(catalogs: impl IntoIterator<Item = Arc<Catalog>>) -> LegacyCatalogs {
        LegacyCatalogs(catalogs.into_iter().collect())
    }

    /// Returns the candidate with the given fingerprint. Also tries each prefix of a candidate's table list,
    /// because early versions allowed tables to be appended.
    pub fn find(&self, wanted: u32) -> Option<Arc<Catalog>> {
        self.0.iter().find_map(|catalog| {
            if fingerprint(catalog) == wanted {
                return Some(catalog.clone());
            }
            let first =
                |tables: usize| Catalog { tables: catalog.tables[..tables].to_vec(), ..Catalog::default() };
            let shorter = (0..catalog.tables.len()).rev().map(first);
            shorter.into_iter().find(|catalog| fingerprint(catalog) == wanted).map(Arc::new)
        })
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

    #[test]
    fn finds_legacy_catalog_by_fingerprint() {
        let all = format!(
            "{TABLE} CREATE STREAM s (a INTEGER); CREATE VIEW v AS SELECT a, COUNT(*) FROM t GROUP BY a;"
        );
        let known = Arc::new(ddl::parse(&all).expect("a schema"));
        let legacy = LegacyCatalogs::new([known.clone()]);
        assert_eq!(legacy.find(fingerprint_of(&all)).as_ref(), Some(&known));
        assert_eq!(legacy.find(fingerprint_of(TABLE)).map(|catalog| catalog.tables.len()), Some(1));
        assert_eq!(legacy.find(fingerprint_of("")).map(|catalog| catalog.tables.len()), Some(0));
        assert_eq!(legacy.find(fingerprint_of("CREATE TABLE t (a FLOAT)")), None);
    }
}
