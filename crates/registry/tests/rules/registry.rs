//! Tests of the registry: procedure IDs across schema changes, warnings and authorization.

use expect_test::{Expect, expect};
use std::sync::Arc;
use tollgate_procedures::builtin::SESSIONS;
use tollgate_registry::{
    Registry,
    privileges::{CALL_CACHE_SLOTS, Grant, Privileges},
};
use tollgate_schema::ddl;

fn registry(ddl: &str) -> Registry {
    Registry::new().schema("test", ddl, []).unwrap()
}

#[test]
fn procedures_follow_their_tables() {
    let registry =
        registry("CREATE TABLE a (k INTEGER NOT NULL, PRIMARY KEY (k)); CREATE TABLE b (x FLOAT);");
    let mut catalog = (**registry.catalog()).clone();
    let change =
        "DROP TABLE b; CREATE TABLE c (x FLOAT); ALTER TABLE a ADD COLUMN n INTEGER DEFAULT 1 NOT NULL";

    ddl::change(&mut catalog, change).unwrap();
    let next = registry.bind(Arc::new(catalog));
    let id = |registry: &Registry, name: &str| registry.find(name).unwrap_or_else(|| panic!("no {name}"));
    assert_eq!(id(&next, "A.delete"), id(&registry, "a.DELETE"), "the procedure is unchanged");
    assert_eq!(id(&next, "A.insert"), id(&registry, "A.insert"), "the new parameter is optional");
    assert_ne!(id(&next, "A.update"), id(&registry, "A.update"), "the parameters changed");
    assert!(next.find("B.insert").is_none() && next.find("C.insert").is_some());

    // A stale procedure ID must still refer to the same procedure.
    for old in registry.procedures() {
        assert_eq!(next.get(old.id).procedure.name, old.procedure.name);
    }

    let back = next.bind(registry.catalog().clone());
    assert_eq!(back.get(id(&back, "B.insert")).procedure.parameters.len(), 1);
}

#[test]
fn ddl_that_breaks_compiled_procedures_is_rejected() {
    let registry = tollgate_metro::registry();
    let check = |change: &str, expected: Expect| {
        let mut catalog = (**registry.catalog()).clone();
        ddl::change(&mut catalog, change).unwrap_or_else(|error| panic!("{error}: {change}"));
        let error = registry.check(&Arc::new(catalog).into()).err().map(|error| error.to_string());
        expected.assert_eq(&error.unwrap_or_default());
    };

    check(
        "ALTER TABLE cards ADD COLUMN country VARCHAR(2); ALTER TABLE cards ALTER COLUMN name VARCHAR(80)",
        expect![""],
    );
    check(
        "DROP VIEW card_export_stats; CREATE TABLE more (a INTEGER)",
        expect![
            "table CARD_EXPORT_STATS must match the definition compiled into ValidateEntry, ProcessExit, \
             RechargeCard: the table would be dropped"
        ],
    );
    check(
        "ALTER TABLE cards DROP COLUMN balance",
        expect![
            "table CARDS must match the definition compiled into ValidateEntry, ProcessExit, RechargeCard: \
             column BALANCE would be dropped"
        ],
    );
    check(
        "ALTER TABLE cards ALTER COLUMN balance BIGINT DEFAULT 0 NOT NULL",
        expect![
            "table CARDS must match the definition compiled into ValidateEntry, ProcessExit, RechargeCard: \
             column BALANCE would no longer be INTEGER NOT NULL"
        ],
    );
    check(
        "DROP TABLE stations",
        expect![
            "table STATIONS must match the definition compiled into ValidateEntry, ProcessExit, \
             RechargeCard: the table would be dropped"
        ],
    );
    check(
        "DROP INDEX card_events_by_card",
        expect![
            "table CARD_EVENTS must match the definition compiled into ValidateEntry, ProcessExit, \
             RechargeCard: its storage organization would change"
        ],
    );
    check(
        "DROP INDEX card_events_by_station",
        expect![
            "table CARD_EVENTS must match the definition compiled into ValidateEntry, ProcessExit, \
             RechargeCard: its index on (STATION_ID, DATE_TIME, CARD_ID) would be dropped"
        ],
    );
}

#[test]
fn unsupported_declarations_warn() {
    let registry = tollgate_metro::registry();
    assert_eq!(registry.warnings(), Vec::<String>::new());

    let ddl = "CREATE TABLE t (a VARCHAR(300000)); CREATE PROCEDURE Count AS SELECT COUNT(b) FROM t;
        CREATE PROCEDURE FROM CLASS com.example.Score; CREATE PROCEDURE Named;";
    let registry = registry.schema("test", ddl, []).unwrap();
    expect![[r#"
        schema test, line 1, column 27: VARCHAR(300000) holds 300000 bytes, not characters: write VARCHAR(300000 BYTES), or at most 262144 characters
        procedure Count has invalid SQL: line 1, column 14: T has no column b
        procedure Score is declared from class com.example.Score but is not compiled into this server; implement it in Rust and register it with its schema
        procedure Named is declared but is not compiled into this server; implement it in Rust and register it with its schema"#]].assert_eq(&registry.warnings().join("\n"));
    assert_eq!(registry.unavailable_reason("COUNT").as_ref(), registry.warnings().get(1));
    assert_eq!(registry.planning_errors(), [registry.unavailable_reason("Count").unwrap()]);
    assert_eq!(registry.unavailable_reason("Unknown"), None);
}

#[test]
fn authorization_cache_is_per_procedure_and_follows_schema_changes() {
    let first = tollgate_metro::registry();
    let mut catalog = (**first.catalog()).clone();
    let declared = catalog.procedures.iter_mut().find(|declared| declared.name == "ProcessExit");
    declared.unwrap().allow = vec!["gates".to_string()];

    let with_allow = first.bind(Arc::new(catalog));
    let without = with_allow.bind(first.catalog().clone());
    let rights = Privileges::new(vec!["gates".to_string()], [Grant::Call("validateentry".to_string())]);
    let both = ["ValidateEntry", "ProcessExit"];

    for (registry, expected) in [(&with_allow, &both[..]), (&with_allow, &both), (&without, &both[..1])] {
        assert!(registry.procedures().len() > CALL_CACHE_SLOTS, "some procedures must share a cache slot");
        let allowed = registry.named().filter(|known| rights.may_call(registry.catalog(), known));
        assert_eq!(Vec::from_iter(allowed.map(|known| known.procedure.name.as_str())), expected);
    }
}

#[test]
fn system_tables_have_no_default_procedures() {
    let registry = Registry::new().schema("test", "CREATE TABLE t (a INTEGER);", []).unwrap();
    assert_eq!(registry.catalog().table(SESSIONS).name, "TOLLGATE_SESSIONS");
    assert!(registry.find("TOLLGATE_SESSIONS.insert").is_none());
    assert!(registry.find("T.insert").is_some());
}
