//! Tests that databases differing only in masked values return the same rows and errors in the same order.

use super::Database;
use crate::{Conventions, PlanContext, Script, plan};

const LAYOUTS: [&str; 6] = [
    "PARTITION TABLE t ON COLUMN branch; CREATE INDEX i ON t (branch, card);",
    "ALTER TABLE t ADD UNIQUE (branch, card);",
    "PARTITION TABLE t ON COLUMN branch; CREATE INDEX i ON t (branch, born);",
    "PARTITION TABLE t ON COLUMN card;",
    "PARTITION TABLE t ON COLUMN card; CREATE INDEX i ON t (card, born);",
    "ALTER TABLE t ADD PRIMARY KEY (card); PARTITION TABLE t ON COLUMN card; CREATE INDEX i ON t (branch);",
];

const QUERIES: [&str; 8] = [
    "SELECT array_agg(id) FROM t",
    "SELECT array_agg(id) FROM t WHERE branch = 1",
    "SELECT id FROM t WHERE branch >= 1 ORDER BY card LIMIT 3 OFFSET 2",
    "SELECT id, row_number() OVER () FROM t WHERE branch = 1 AND id % 2 = 0",
    "SELECT id FROM t WHERE branch = 1 AND CAST('x' || id AS BOOLEAN)",
    "SELECT (SELECT id FROM t WHERE branch = n LIMIT 1) FROM generate_series(1, 2) n",
    "SELECT array_agg(id) FROM stored",
    "SELECT array_agg(id) FROM computed",
];

fn database(layout: &str, secret: usize) -> Database {
    let schema = format!(
        "CREATE TABLE t (branch INTEGER NOT NULL, id INTEGER, card VARCHAR(9) NOT NULL PERSONAL,
             born TIMESTAMP NOT NULL PERSONAL); {layout}
         CREATE VIEW stored AS SELECT card, COUNT(*) n, MIN(id) id FROM t GROUP BY card;
         CREATE VIRTUAL VIEW computed AS SELECT id FROM t WHERE branch = 1;"
    );

    let mut database = Database::new(&schema, 4);
    for id in 1..=60 {
        let hidden = id * secret % 61;
        database.run(&format!("INSERT INTO t VALUES (1, {id}, '{hidden}', {hidden})"), &[]).unwrap();
    }

    Database { masks_personal: true, ..database }
}

#[test]
fn row_order_does_not_depend_on_masked_values() {
    for layout in LAYOUTS {
        let mut first = database(layout, 7);
        let mut second = database(layout, 40);
        for query in QUERIES {
            let outcome = first.run(query, &[]);
            assert_eq!(outcome.is_err(), query.contains("CAST"), "{query}: {outcome:?}");
            assert_eq!(outcome, second.run(query, &[]), "{layout} {query}");
        }

        for (query, expected) in [("sum(id)", "1830"), ("count(card)", "60"), ("count(*)", "60")] {
            assert_eq!(
                first.run(&format!("SELECT {query} FROM t WHERE branch = 1"), &[]).unwrap()[1],
                expected
            );
        }
    }
}

#[test]
fn plans_report_the_personal_columns_that_they_use() {
    let schema =
        "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, card VARCHAR(9) PERSONAL, age INTEGER PERSONAL);
        CREATE INDEX i ON t (card); CREATE TABLE u (id INTEGER, card VARCHAR(9));
        CREATE VIEW stored AS SELECT card, COUNT(*) n FROM t GROUP BY card;
        CREATE VIRTUAL VIEW computed AS SELECT * FROM t;";
    let catalog = tollgate_schema::ddl::parse(schema).unwrap();
    let reads = |text: &str, has_indexes, masks_personal| {
        let conventions = Conventions::PostgreSql;
        let script = Script::parse_as(text, conventions, &Default::default()).unwrap().unwrap();
        let stored = PlanContext { is_stored_procedure: true, ..PlanContext::new(&catalog) };
        let context = PlanContext { conventions, has_indexes, masks_personal, ..stored };
        plan(&script, &context).unwrap().statements[0].personal_reads(&catalog).to_string()
    };

    for (text, expected) in [
        ("SELECT * FROM t", "T (AGE, CARD)"),
        ("SELECT id FROM computed", ""),
        ("SELECT card FROM computed", "T (CARD)"),
        ("SELECT card FROM stored", "STORED (CARD)"),
        ("SELECT id FROM t WHERE card = 'x'", "T (CARD)"),
        ("SELECT id FROM t WHERE age > 3", "T (AGE)"),
        ("SELECT id FROM t ORDER BY card LIMIT 1", "T (CARD)"),
        ("SELECT sum(age) FROM t", "T (AGE)"),
        ("SELECT count(*) FROM t GROUP BY age", "T (AGE)"),
        ("SELECT count(*) FROM t", ""),
        ("SELECT u.id FROM u JOIN t USING (card)", "T (CARD)"),
        ("SELECT rank() OVER (ORDER BY age) FROM t", "T (AGE)"),
        ("SELECT id FROM u WHERE card IN (SELECT card FROM t)", "T (CARD)"),
        ("SELECT (SELECT 1 FROM u WHERE u.card = t.card) FROM t", "T (CARD)"),
        ("WITH c AS (SELECT age FROM t) SELECT age FROM c UNION SELECT age FROM c", "T (AGE)"),
        ("INSERT INTO u SELECT id, card FROM t", "T (CARD)"),
        ("INSERT INTO t VALUES (1, 'x', 2)", ""),
        ("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET age = 1 WHERE t.card = 'x'", "T (CARD)"),
        ("UPDATE t SET card = 'x' WHERE id = 1", ""),
        ("UPDATE t SET id = age", "T (AGE)"),
        ("UPDATE u SET card = t.card FROM t WHERE t.id = u.id", "T (CARD)"),
        ("DELETE FROM t WHERE card = 'x' RETURNING age", "T (AGE, CARD)"),
    ] {
        for has_indexes in [true, false] {
            assert_eq!(reads(text, has_indexes, false), expected, "{text}");
            assert_eq!(reads(text, has_indexes, true), "", "{text}");
        }
    }
}

#[test]
fn only_personal_columns_store_values_that_derive_from_personal_ones() {
    let schema =
        "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, card VARCHAR(9) PERSONAL, note VARCHAR(99));
        CREATE VIEW stored AS SELECT card, COUNT(*) n FROM t GROUP BY card;
        CREATE VIRTUAL VIEW computed AS SELECT * FROM t;";
    let mut database = Database { conventions: Conventions::PostgreSql, ..Database::new(schema, 1) };

    for (text, is_copy) in [
        ("UPDATE t SET note = card", true),
        ("UPDATE t SET note = 'to ' || lower(card)::text", true),
        ("UPDATE t SET note = (SELECT max(card) FROM t)", true),
        ("UPDATE t SET note = CASE WHEN id > 0 THEN card END", true),
        ("INSERT INTO t (id, note) SELECT 1, card FROM stored", true),
        ("INSERT INTO t (id, note) SELECT id, card FROM computed", true),
        ("INSERT INTO t (id, note) SELECT 1, 'x' UNION SELECT id, card FROM t", true),
        ("INSERT INTO t (id, note) WITH c AS (SELECT card FROM t) SELECT 1, card FROM c GROUP BY card", true),
        ("INSERT INTO t (id, note) SELECT id, lag(card) OVER (ORDER BY id) FROM t", true),
        ("INSERT INTO t (id, note) SELECT id, to_json(t)::text FROM t", true),
        ("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET note = t.card", true),
        ("UPDATE t SET card = card || note", false),
        ("UPDATE t SET note = 'x' WHERE card = 'y'", false),
        ("UPDATE t SET note = CASE WHEN card IS NULL THEN 'none' END", false),
        ("INSERT INTO t (id) SELECT count(DISTINCT card) FROM t", false),
    ] {
        let error = database.run(text, &[]).err().map(|error| error.message);
        assert_eq!(error, is_copy.then(|| crate::unmasked_copy("T.NOTE")), "{text}");
    }
}
