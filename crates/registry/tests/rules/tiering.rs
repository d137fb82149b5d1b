//! Tests of the rule that a table that grows with events moves to disk.

use tollgate_registry::{Registry, registry::check_pack, schema_change::SchemaChange};
use tollgate_rules::tiering;
use tollgate_schema::catalog::PackDef;

/// Returns the DDL of a history table.
fn history(name: &str) -> String {
    format!(
        "CREATE TABLE {name} (card BIGINT NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(9) NOT NULL);
        PARTITION TABLE {name} ON COLUMN card; CREATE INDEX {name}_of_card ON {name} (card, at);"
    )
}

/// Checks a pack whose policy writes `pays` and reads `logins`. `ddl` is appended to its schema.
fn check(ddl: &str) -> Result<Registry, String> {
    let policy = "policy = 'p'\nevent = { table = 'pays', time = 'at' }\nentities.holder = 'card'
        otherwise.action = 'PASS'
        rule = [{ name = 'r', when = 'holder.logins.size() > 5', action = 'STOP' }]";
    let schema = ["pays", "logins", "notes"].map(history).concat() + ddl;
    let files = vec![("p.toml".to_string(), policy.to_string()), ("schema.sql".to_string(), schema)];

    let checked = check_pack(&Registry::new(), &PackDef { name: "p".to_string(), files });
    checked.map(|(registry, _)| registry).map_err(|found| tollgate_rules::error_lines(&found))
}

#[test]
fn event_tables_histories_and_declared_tables_are_tiered() {
    for (ddl, expected, warnings) in [
        ("", "PAYS LOGINS", 0),
        ("ALTER TABLE pays ADD PRIMARY KEY (card, id);", "PAYS LOGINS", 0),
        ("CREATE UNIQUE INDEX once ON logins (card, id);", "PAYS LOGINS", 0),
        ("CREATE VIEW v AS SELECT card, COUNT(*) FROM pays GROUP BY card;", "PAYS LOGINS", 0),
        ("CREATE VIEW v AS SELECT card, MAX(at) FROM pays GROUP BY card;", "PAYS LOGINS", 1),
        ("ALTER TABLE notes SET TIERED;", "PAYS LOGINS NOTES", 0),
    ] {
        let registry = check(ddl).unwrap();
        let catalog = registry.catalog();
        let tiered = tiering::tiered_tables(catalog, registry.policies());
        let tables = tiered.iter().map(|id| catalog.table(*id));
        assert!(tables.clone().all(|table| tollgate_storage::tier::obstacle(table).is_none()));

        let names = tables.filter(|table| !table.is_internal()).map(|table| table.name.as_str());
        assert_eq!(Vec::from_iter(names).join(" "), expected, "{ddl}");
        assert_eq!(tiering::memory_warnings(catalog, registry.policies()).len(), warnings, "{ddl}");
    }
}

#[test]
fn deployment_and_ddl_reject_a_table_that_cannot_move() {
    let running = check("").unwrap();
    for (ddl, expected) in [
        ("DROP INDEX pays_of_card;", "add CREATE INDEX pays_in_order ON pays (card, at)"),
        ("CREATE UNIQUE INDEX once ON logins (card, LOWER(id));", "unique index ONCE has an expression"),
        ("CREATE TABLE loose (id BIGINT) TIERED;", "LOOSE cannot be TIERED because it has neither"),
    ] {
        let by_pack = check(ddl).map(drop).unwrap_err();
        let by_ddl = SchemaChange::by_ddl(&running, ddl, 0).map(drop).unwrap_err().to_string();
        assert!(by_pack.contains(expected) && by_ddl.contains(expected), "{by_pack}\n{by_ddl}");
    }
}
