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
    Registry::new().schema("test", ddl, []).expect("a schema")
}

#[test]
fn procedures_follow_their_tables() {
    let registry =
        registry("CREATE TABLE a (k INTEGER NOT NULL, PRIMARY KEY (k)); CREATE TABLE b (x FLOAT);");
    let mut catalog = (**registry.catalog()).clone();
    let change =
        "DROP TABLE b; CREATE TABLE c (x FLOAT); ALTER TABLE a ADD COLUMN n INTEGER DEFAULT 1 NOT NULL";
    ddl::change(&mut catalog, change).expect("a change");
    let next = registry.over(Arc::new(catalog));
    let id = |registry: &Registry, name: &str| registry.find(name).unwrap_or_else(|| panic!("no {name}"));
    assert_eq!(id(&next, "A.delete"), id(&registry, "a.DELETE"), "nothing about it changed");
    assert_eq!(id(&next, "A.insert"), id(&registry, "A.insert"), "what it takes more may be left out");
    assert_ne!(id(&next, "A.update"), id(&registry, "A.update"), "it takes other parameters");
    assert!(next.find("B.insert").is_none() && next.find("C.insert").is_some());
    // Who still has the old number of a procedure names the same one.
    for old in registry.procedures() {
        assert_eq!(next.get(old.id).procedure.name, old.procedure.name);
    }
    let back = next.over(registry.catalog().clone());
    assert_eq!(back.get(id(&back, "B.insert")).procedure.parameters.len(), 1);
}

#[test]
fn what_compiled_procedures_need_stays() {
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
            "ValidateEntry, ProcessExit, RechargeCard needs CARD_EXPORT_STATS as it was compiled with it: it would be gone"
        ],
    );
    check(
        "ALTER TABLE cards DROP COLUMN balance",
        expect![
            "ValidateEntry, ProcessExit, RechargeCard needs CARDS as it was compiled with it: column BALANCE would be gone"
        ],
    );
    check(
        "ALTER TABLE cards ALTER COLUMN balance BIGINT DEFAULT 0 NOT NULL",
        expect![
            "ValidateEntry, ProcessExit, RechargeCard needs CARDS as it was compiled with it: column BALANCE would not be INTEGER NOT NULL any more"
        ],
    );
    check(
        "DROP TABLE stations",
        expect![
            "ValidateEntry, ProcessExit, RechargeCard needs STATIONS as it was compiled with it: it would be gone"
        ],
    );
    check(
        "DROP INDEX card_events_by_card",
        expect![
            "ValidateEntry, ProcessExit, RechargeCard needs CARD_EVENTS as it was compiled with it: its rows would be kept in another way"
        ],
    );
}

#[test]
fn what_the_schema_says_and_the_server_does_not_do_is_told() {
    let registry = tollgate_metro::registry();
    assert_eq!(registry.warnings(), Vec::<String>::new());
    let ddl = "CREATE TABLE t (a VARCHAR(300000)); CREATE PROCEDURE Count AS SELECT COUNT(b) FROM t;
        CREATE PROCEDURE FROM CLASS com.example.Judge; CREATE PROCEDURE Named;";
    let registry = registry.schema("test", ddl, []).unwrap();
    expect![[r#"
        schema test, line 1, column 27: VARCHAR(300000) holds 300000 bytes, not characters: write VARCHAR(300000 BYTES), or at most 262144 characters
        the SQL of procedure Count can't run: line 1, column 14: T has no column b
        procedure Judge is declared from class com.example.Judge, and the server was built without a procedure Judge: write it in Rust, and register it with its schema
        procedure Named is declared, and the server was built without it: write it in Rust, and register it with its schema"#]].assert_eq(&registry.warnings().join("\n"));
    assert_eq!(registry.missing("COUNT").as_ref(), registry.warnings().get(1));
    assert_eq!(registry.missing("Unknown"), None);
}

#[test]
fn what_was_allowed_allows_no_other_procedure_and_ends_with_its_allow() {
    let first = tollgate_metro::registry();
    let mut catalog = (**first.catalog()).clone();
    let declared = catalog.procedures.iter_mut().find(|declared| declared.name == "ProcessExit");
    declared.unwrap().allow = vec!["gates".to_string()];
    let with_allow = first.over(Arc::new(catalog));
    let without = with_allow.over(first.catalog().clone());
    let rights = Privileges::new(vec!["gates".to_string()], [Grant::Call("validateentry".to_string())]);
    let both = ["ValidateEntry", "ProcessExit"];
    for (registry, expected) in [(&with_allow, &both[..]), (&with_allow, &both), (&without, &both[..1])] {
        assert!(registry.procedures().len() > CALL_CACHE_SLOTS, "some share a place");
        let allowed = registry.named().filter(|known| rights.may_call(registry.catalog(), known));
        assert_eq!(Vec::from_iter(allowed.map(|known| known.procedure.name.as_str())), expected);
    }
}

#[test]
fn its_tables_are_the_server_s_own() {
    let registry = Registry::new().schema("test", "CREATE TABLE t (a INTEGER);", []).expect("a schema");
    assert_eq!(registry.catalog().table(SESSIONS).name, "TOLLGATE_SESSIONS");
    assert!(registry.find("TOLLGATE_SESSIONS.insert").is_none());
    assert!(registry.find("T.insert").is_some());
}
