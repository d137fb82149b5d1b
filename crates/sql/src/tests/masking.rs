//! Tests that databases differing only in masked values return the same rows and errors in the same order.

use super::Database;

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
