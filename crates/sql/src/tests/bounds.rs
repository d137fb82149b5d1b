//! Tests that long, deeply nested or malformed SQL cannot crash the engine or exhaust its resources. Test
//! threads have the same stack size as the server's threads.

use super::Database;
use crate::{Datum, ErrorKind, PlanBudget, PlanContext, Script, SqlError, plan};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::{cell::Cell, rc::Rc};
use tollgate_schema::catalog::Catalog;

fn database() -> Database {
    let schema =
        "CREATE TABLE t (id INTEGER NOT NULL, name VARCHAR(9), rate FLOAT, worth DECIMAL, at TIMESTAMP,
        PRIMARY KEY (id)); PARTITION TABLE t ON COLUMN id; CREATE INDEX by_name ON t (name, at);";
    let mut database = Database::new(schema, 2);
    database.run("INSERT INTO t VALUES (1, 'a', 0.5, 2, NOW), (4, NULL, NULL, NULL, NULL)", &[]).unwrap();
    database
}

#[test]
fn long_and_deep_statements_run_or_hit_a_limit() {
    let mut database = database();
    let chain = |part: &str, between: &str, count: usize| vec![part; count].join(between);
    let nested = |open: &str, inner: &str, close: &str, count: usize| {
        format!("{}{inner}{}", open.repeat(count), close.repeat(count))
    };
    let joins = |count: usize| {
        (0..count).map(|index| format!(" LEFT JOIN t t{index} ON t{index}.id = t.id")).collect::<String>()
    };
    let doubling = |count: usize| {
        (1..count)
            .map(|index| format!(", q{index} AS (SELECT a.x FROM q{0} a, q{0} b)", index - 1))
            .collect::<String>()
    };

    let shapes: [(&dyn Fn(usize) -> String, usize); 13] = [
        (&|count| format!("SELECT id FROM t WHERE {}", chain("id = 4", " OR ", count)), 900),
        (&|count| format!("SELECT {} FROM t", chain("id", "+", count)), 80),
        (&|count| format!("SELECT {} FROM t", chain("name", "||", count)), 900),
        (&|count| format!("SELECT id{} FROM t", "::int".repeat(count)), 80),
        (&|count| format!("SELECT {}", nested("(", "1", ")", count)), 20),
        (&|count| format!("SELECT {} FROM t", nested("(SELECT ", "id", ")", count)), 12),
        (&|count| format!("SELECT {} FROM t", nested("NULLIF(", "id", ", 7)", count)), 10),
        (&|count| format!("SELECT {} FROM t", nested("ABS(", "id", ")", count)), 20),
        (&|count| format!("SELECT * FROM {}", nested("(SELECT * FROM ", "t", ") s", count)), 12),
        (&|count| chain("SELECT id FROM t", " UNION ", count), 200),
        (&|count| chain("SELECT id FROM t", " EXCEPT ", count), 30),
        (&|count| format!("SELECT t.id FROM t{}", joins(count)), 99),
        (&|count| format!("WITH q0 AS (SELECT 1 x){} SELECT * FROM q{}", doubling(count), count - 1), 5),
    ];

    for (shape, fits) in shapes {
        database.run(&shape(fits), &[]).unwrap_or_else(|error| panic!("{error}: {}", shape(2)));
        for count in [fits + fits / 3, 2 * fits, 55, 590, 1_490] {
            drop(database.run(&shape(count), &[]));
        }

        assert_eq!(
            database.run(&shape(20_000), &[]).map_err(|error| error.kind),
            Err(ErrorKind::Limit),
            "{}",
            shape(2)
        );
    }

    let list: Vec<String> = (0..20_000).map(|id| id.to_string()).collect();
    assert_eq!(
        database.run(&format!("SELECT id FROM t WHERE id IN ({})", list.join(",")), &[]).unwrap().len(),
        3
    );
}

fn list(item: &str, count: usize) -> String {
    vec![item; count].join(",")
}

/// Plans `text` and returns the outcome and the work done, in rows.
fn planned(text: &str, catalog: &Catalog) -> (Result<(), SqlError>, usize) {
    let rows = Rc::new(Cell::new(0));
    let counter = rows.clone();
    let budget = PlanBudget::new(move |usage| {
        counter.set(counter.get() + usage.rows);
        Ok(())
    });
    let plans =
        Script::parse(text, &budget).and_then(|script| plan(&script.unwrap(), &PlanContext::new(catalog)));
    (plans.map(drop), rows.get())
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn parser_work_is_bounded_for_every_keyword() {
    let catalog = database().catalog;
    for keyword in sqlparser::keywords::ALL_KEYWORDS {
        for (level, count) in [("# ", 700), ("#(", 40), ("#<", 700), ("(# t JOIN ", 40)] {
            for start in ["SELECT ", "SELECT * FROM "] {
                let text = format!("{start}{}1 +", level.replace('#', keyword).repeat(count));
                let (outcome, rows) = planned(&text, &catalog);
                assert!(outcome.is_err() && rows < 200_000, "{rows} rows for {text:.60}");
            }
        }
    }
}

#[test]
fn deep_trees_do_not_overflow_a_small_stack() {
    let mut database = database();
    let check = move || {
        for text in [
            format!("SELECT {}'1'", "INTERVAL ".repeat(2_900)),
            format!("SELECT * FROM t MATCH_RECOGNIZE(PATTERN {}a", "(".repeat(200_000)),
            format!("SELECT * FROM {}t +", "((SELECT * FROM ".repeat(19)),
            format!("SELECT 1::{}int{}", "ARRAY<".repeat(990), " >".repeat(990)),
            format!("SELECT 1::nothing{}", "[]".repeat(1_490)),
            format!("SELECT 1{}", "+1".repeat(2_990)),
            format!("SELECT * REPLACE ((SELECT 1{}) AS id) FROM t", " UNION SELECT 1".repeat(1_400)),
        ] {
            assert!(database.run(&text, &[]).is_err(), "{text:.60}");
        }

        let deep = format!(
            "{}(SELECT 1 x) s{}",
            "(SELECT DISTINCT x + 1 x FROM ".repeat(3),
            " GROUP BY x LIMIT 1) s".repeat(3)
        );
        database
            .run(&format!("WITH q AS (SELECT x FROM {deep}) SELECT 1 FROM {}", list("q", 90)), &[])
            .unwrap();
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(check).unwrap().join().unwrap();
}

#[test]
fn planning_is_bounded() {
    let catalog = database().catalog;
    let long = "x".repeat(400_000);
    for text in [
        format!("SELECT ('{long}', 1) IN ({})", list("('', 1)", 5_000)),
        format!("SELECT {} FROM (SELECT 1 AS '{long}') s", list("*", 2_000)),
        format!("SELECT {}", list("1", 5_000)),
        format!("SELECT {}", list("repeat('x', 1000000)", 2_000)),
        format!("SELECT {} ORDER BY ARRAY[NOW, {}]", list("NOW", 4_000), list("1", 110_000)),
    ] {
        assert_eq!(
            planned(&text, &catalog).0.map_err(|error| error.kind),
            Err(ErrorKind::Limit),
            "{text:.60}"
        );
    }
}

#[test]
fn work_within_one_row_can_be_canceled() {
    let mut database = database();
    let long = "(SELECT repeat('A', 1000000) s) l";
    for text in [
        format!("SELECT regexp_replace(s, '.*[^A-Z]|[A-Z]', '', 'g') FROM {long}"),
        format!("SELECT regexp_replace(s, '(x)?', repeat('\\1', 400000), 'g') FROM {long}"),
        format!("SELECT s ~ '(A{{30}}){{30}}[BC]' FROM {long}"),
        format!("SELECT s LIKE '%{}B' FROM {long}", "A".repeat(60)),
        format!("SELECT ARRAY[{}] FROM {long}", list("s = s", 900)),
        format!("SELECT count(*) FROM {long}, generate_series(1, 900) GROUP BY s"),
        format!("SELECT n FROM {long}, generate_series(1, 100) n ORDER BY s, n * 37 % 101"),
    ] {
        assert_eq!(
            database.run(&text, &[]).map_err(|error| error.kind),
            Err(ErrorKind::Cancellation),
            "{text:.60}"
        );
    }
}

#[test]
fn referenced_values_count_toward_memory_limit() {
    let mut database = database();
    let values = list("repeat(name, 1000000)", 6);
    for text in [
        format!("SELECT length(greatest({values})) FROM t"),
        format!("SELECT cardinality(ARRAY[{values}]) FROM t"),
        format!("SELECT length(least(a, b, c, d, e, f)) FROM (SELECT {values} FROM t) s (a, b, c, d, e, f)"),
        format!("SELECT ARRAY[{}] IS NULL FROM (SELECT repeat('a', 1000000) s) l", list("s", 70)),
        "SELECT cardinality(string_to_array(repeat(name, 200000), name)) FROM t".to_string(),
        "SELECT length(max(repeat('a', n / 6 * 1000000))) FROM generate_series(0, 11) n GROUP BY n % 6"
            .to_string(),
        "SELECT field(repeat('[1],', 100000), 'a')".to_string(),
        "SELECT 'a' ~ repeat('\\w', 400000)".to_string(),
    ] {
        assert_eq!(database.run(&text, &[]).map_err(|error| error.kind), Err(ErrorKind::Limit), "{text:.60}");
    }

    let one_at_a_time = "SELECT sum(length(repeat('a', 1000000 - n))) FROM generate_series(1, 6) n";
    assert_eq!(database.run(one_at_a_time, &[]).unwrap()[1], "5999979");
}

#[test]
fn random_input_does_not_panic() {
    let words = "SELECT FROM t t t u WHERE id id name rate worth at ( ( ) ) , , * = < AND OR NOT IN BETWEEN LIKE \
         IS NULL COUNT SUM MIN AVG GROUP_BY ORDER_BY HAVING LIMIT OFFSET DISTINCT 1 -1.5 'a' '%' x'00' ? + \
         - / % ; INSERT_INTO VALUES UPDATE_t_SET DELETE_FROM AS é CAST CASE WHEN THEN END NOW DEFAULT JOIN \
         FULL_JOIN ON USING(id) UNION OVER() RANK() (SELECT_id_FROM_t) EXISTS || ::text ::date ::int[] \
         ARRAY[1] [1] ANY INTERVAL generate_series(1,3)";

    let words: Vec<String> =
        words.split(' ').map(|word| word.replace('_', " ").replace("generate ", "generate_")).collect();
    let mut database = database();
    let mut random = SmallRng::seed_from_u64(6);
    let mut succeeded = 0;

    for round in 0..20_000 {
        if round == 15_000 {
            database.conventions = crate::Conventions::PostgreSql;
        }

        let mut text = ["SELECT ", "SELECT name FROM t WHERE ", "SELECT id FROM t ", ""]
            .choose(&mut random)
            .unwrap()
            .to_string();
        for _ in 0..random.random_range(0..8) {
            text += &format!("{} ", words.choose(&mut random).unwrap());
        }

        text += if random.random() { "FROM t" } else { "" };
        // LIMIT and OFFSET may select different rows with and without indexes, so skip those statements.
        if !text.contains("LIMIT") && !text.contains("OFFSET") {
            succeeded +=
                u32::from(database.run(&text, &vec![Datum::Integer(3); text.matches('?').count()]).is_ok());
        }
    }

    assert!(succeeded > 400, "only {succeeded} random statements were valid");
}
