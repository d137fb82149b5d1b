//! Tests for PostgreSQL's dialect and for CHECK constraints in declared schemas.

use crate::{
    catalog::Catalog,
    ddl::{Dialect, Input, change, declarations, declare, migration, parse, render},
};

fn postgres(text: &str) -> Catalog {
    let mut catalog = Catalog::default();
    change(&mut catalog, Input { text, dialect: Dialect::PostgreSql }).expect(text);
    catalog
}

#[test]
fn stored_form_keeps_the_meaning() {
    let catalog = postgres(
        r#"CREATE TABLE public."Sales" ("Id" int PRIMARY KEY, a numeric(6, 2) DEFAULT 1.005 CHECK (a -- )
            > 0), b real DEFAULT 0.1, c date DEFAULT CURRENT_DATE, d time(0) DEFAULT '10:00', e timestamp,
            f timestamptz(3), g varchar UNIQUE, h jsonb DEFAULT '{}'::jsonb, i bytea DEFAULT 'ab');
        CREATE UNIQUE INDEX ON sales (lower(g)) WHERE a > 1; CREATE UNIQUE INDEX ON sales (c);
        CREATE VIEW daily AS SELECT c, sum(a) FROM sales GROUP BY c; CREATE VIEW half AS SELECT 1 / 2.0"#,
    );
    assert_eq!(parse(&render(&catalog)), Ok(catalog.clone()));

    let mut migrated = Catalog::default();
    let statements = migration(&migrated, &catalog, false).statements.join("\n");
    change(&mut migrated, &statements).unwrap();
    assert_eq!(migrated, catalog);
}

#[test]
fn view_is_materialized_only_if_its_values_are_the_same() {
    for (query, is_materialized) in [
        ("k, count(*), sum(n), max(r) FROM t WHERE s IN ('a', 'b') GROUP BY k", true),
        ("sum(CASE WHEN k = 1 THEN n ELSE 0 END) FROM t", true),
        ("sum(r) FROM t", false),
        ("sum(n / 3.0) FROM t", false),
        ("max(k + 1) FROM t", false),
        ("max(concat(s, s)) FROM t", false),
        ("count(*) FROM t WHERE r = '0.1'", false),
    ] {
        let text =
            format!("CREATE TABLE t (k int, n bigint, r real, s text); CREATE VIEW v AS SELECT {query}");
        assert_eq!(postgres(&text).find("v").is_some(), is_materialized, "{query}");
    }
}

#[test]
fn declaration_replaces_its_own_checks_and_keeps_the_others() {
    let declared = |checks: &str| parse(&format!("CREATE TABLE t (a INT {checks})")).unwrap();
    let mut data = declared("CHECK (a > 0)");
    let known = declarations(&data);
    change(&mut data, "ALTER TABLE t ADD CHECK (a < 9)").unwrap();

    for (checks, expected) in
        [("", &["a < 9"][..]), ("CHECK (a > 1) CHECK (a <> 5)", &["a > 1", "a <> 5", "a < 9"])]
    {
        let merged = declare(&data, &declared(checks), &known).unwrap();
        assert_eq!(Vec::from_iter(merged.table(0).checks.iter().map(|check| &*check.sql)), expected);
    }
}

#[test]
fn renamed_check_does_not_take_the_name_of_another() {
    let mut data = parse("CREATE TABLE t (a INT)").unwrap();
    let known = declarations(&data);
    change(&mut data, "ALTER TABLE t ADD CHECK (a < 9); ALTER TABLE t ADD CHECK (a < 8)").unwrap();

    let declared = parse("CREATE TABLE t (a INT CHECK (a > 0))").unwrap();
    assert_eq!(declare(&data, &declared, &known).unwrap().table(0).checks.len(), 3);
}
