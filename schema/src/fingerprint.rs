//! Tells whether the positions in blocks and snapshots mean what this binary means by them: one number of a
//! catalogue (`docs/internals/storage-format.md`, "Fingerprint of a catalogue"). Pure.

use crate::{
    catalog::{Catalog, TableDef, TableKind, TableOrganization},
    ddl,
    value::Value,
};
use std::{fmt::Write as _, sync::Arc};

/// The same for two catalogues exactly if a row of the one is that row of the other: the same tables in the
/// same places, with the same columns, primary keys and organisation. Indexes, defaults, TTLs, topics and
/// procedures may differ.
pub fn fingerprint(catalog: &Catalog) -> u32 {
    let mut bare = Catalog { tables: catalog.tables.clone(), ..Catalog::default() };
    bare.tables.iter_mut().for_each(strip);
    let mut text = ddl::render(&bare);
    for table in &catalog.tables {
        // An index can decide it, and those are not in the text.
        writeln!(text, "{}", organisation(table)).expect("a String takes all that is written to it");
    }
    crc32c::crc32c(text.as_bytes())
}

/// How the rows of a table lie together.
fn organisation(table: &TableDef) -> String {
    match table.kind {
        TableKind::Table(TableOrganization::Keyed) => "keyed".to_string(),
        TableKind::Table(TableOrganization::History { key, time }) => format!("history {key} {time}"),
        TableKind::Table(TableOrganization::Heap) => "heap".to_string(),
        TableKind::Stream { .. } => "stream".to_string(),
        TableKind::View(_) => "view".to_string(),
    }
}

/// Catalogues that data may have been written under which does not carry its own: that of a server's first
/// versions. Their fingerprint in the data says which it was.
#[derive(Debug, Default)]
pub struct LegacyCatalogs(Vec<Arc<Catalog>>);

impl LegacyCatalogs {
    pub fn new(catalogs: impl IntoIterator<Item = Arc<Catalog>>) -> LegacyCatalogs {
        LegacyCatalogs(catalogs.into_iter().collect())
    }

    /// The catalogue with that fingerprint: one of them, or one that another continues with more tables, as
    /// schemas could grow then.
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

/// Takes out what does not say where a value of a row is.
fn strip(table: &mut TableDef) {
    table.indexes.clear();
    table.expression_indexes.clear();
    table.uniques.clear();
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
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(ddl: &str) -> u32 {
        fingerprint(&ddl::parse(ddl).expect("a schema"))
    }

    const TABLE: &str = "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL, PRIMARY KEY (a));";

    #[test]
    fn what_says_where_a_value_is_tells_catalogues_apart() {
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
        let mut all: Vec<u32> = others.into_iter().chain([TABLE]).map(of).collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), others.len() + 1);
    }

    /// The same columns, but an index makes it a history.
    #[test]
    fn how_rows_lie_together_tells_catalogues_apart() {
        let heap = "CREATE TABLE t (a INTEGER NOT NULL, b TIMESTAMP NOT NULL);
            PARTITION TABLE t ON COLUMN a;";
        assert_ne!(of(heap), of(&format!("{heap} CREATE INDEX i ON t (a, b);")));
        assert_eq!(of(heap), of(&format!("{heap} CREATE INDEX i ON t (b);")));
    }

    #[test]
    fn what_may_be_changed_is_no_part_of_it() {
        let changed = "CREATE TABLE t (a INTEGER DEFAULT 5 NOT NULL, b TIMESTAMP DEFAULT NOW NOT NULL,
                CONSTRAINT named PRIMARY KEY (a), UNIQUE (b)) USING TTL 1 HOURS ON COLUMN b;
            CREATE INDEX i ON t (b);";
        assert_eq!(of(TABLE), of(changed));
    }

    #[test]
    fn the_catalogue_of_old_data_is_found() {
        let all = format!(
            "{TABLE} CREATE STREAM s (a INTEGER); CREATE VIEW v AS SELECT a, COUNT(*) FROM t GROUP BY a;"
        );
        let known = Arc::new(ddl::parse(&all).expect("a schema"));
        let legacy = LegacyCatalogs::new([known.clone()]);
        assert_eq!(legacy.find(of(&all)).as_ref(), Some(&known));
        assert_eq!(legacy.find(of(TABLE)).map(|catalog| catalog.tables.len()), Some(1));
        assert_eq!(legacy.find(of("")).map(|catalog| catalog.tables.len()), Some(0));
        assert_eq!(legacy.find(of("CREATE TABLE t (a FLOAT)")), None);
    }
}
