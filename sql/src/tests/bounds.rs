//! No text, however long, deep or wild, does harm. Tests have the stack that the server's threads have.

use super::Database;
use crate::{Datum, ErrorKind};
use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

fn database() -> Database {
    let schema =
        "CREATE TABLE t (id INTEGER NOT NULL, name VARCHAR(9), rate FLOAT, worth DECIMAL, at TIMESTAMP,
        PRIMARY KEY (id)); PARTITION TABLE t ON COLUMN id; CREATE INDEX by_name ON t (name, at);";
    let mut database = Database::new(schema, 2);
    database.run("INSERT INTO t VALUES (1, 'a', 0.5, 2, NOW), (4, NULL, NULL, NULL, NULL)", &[]).unwrap();
    database
}

#[test]
fn long_and_deep_texts_run_or_are_refused() {
    let mut database = database();
    let chain = |part: &str, between: &str, count: usize| vec![part; count].join(between);
    let nested = |open: &str, inner: &str, close: &str, count: usize| {
        format!("{}{inner}{}", open.repeat(count), close.repeat(count))
    };
    let joins =
        |count: usize| (0..count).map(|n| format!(" LEFT JOIN t t{n} ON t{n}.id = t.id")).collect::<String>();
    let doubling = |count: usize| {
        (1..count).map(|n| format!(", q{n} AS (SELECT a.x FROM q{0} a, q{0} b)", n - 1)).collect::<String>()
    };
    let shapes: [(&dyn Fn(usize) -> String, usize); 13] = [
        (&|n| format!("SELECT id FROM t WHERE {}", chain("id = 4", " OR ", n)), 900),
        (&|n| format!("SELECT {} FROM t", chain("id", "+", n)), 80),
        (&|n| format!("SELECT {} FROM t", chain("name", "||", n)), 900),
        (&|n| format!("SELECT id{} FROM t", "::int".repeat(n)), 80),
        (&|n| format!("SELECT {}", nested("(", "1", ")", n)), 20),
        (&|n| format!("SELECT {} FROM t", nested("(SELECT ", "id", ")", n)), 12),
        (&|n| format!("SELECT {} FROM t", nested("NULLIF(", "id", ", 7)", n)), 10),
        (&|n| format!("SELECT {} FROM t", nested("ABS(", "id", ")", n)), 20),
        (&|n| format!("SELECT * FROM {}", nested("(SELECT * FROM ", "t", ") s", n)), 12),
        (&|n| chain("SELECT id FROM t", " UNION ", n), 200),
        (&|n| chain("SELECT id FROM t", " EXCEPT ", n), 30),
        (&|n| format!("SELECT t.id FROM t{}", joins(n)), 99),
        (&|n| format!("WITH q0 AS (SELECT 1 x){} SELECT * FROM q{}", doubling(n), n - 1), 5),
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

#[test]
fn no_text_can_make_it_panic() {
    let words = "SELECT FROM t t t u WHERE id id name rate worth at ( ( ) ) , , * = < AND OR NOT IN BETWEEN LIKE IS NULL \
        COUNT SUM MIN AVG GROUP_BY ORDER_BY HAVING LIMIT OFFSET DISTINCT 1 -1.5 'a' '%' x'00' ? + - / % ; INSERT_INTO \
        VALUES UPDATE_t_SET DELETE_FROM AS é CAST CASE WHEN THEN END NOW DEFAULT JOIN FULL_JOIN ON USING(id) UNION \
        OVER() RANK() (SELECT_id_FROM_t) EXISTS || ::text ::date ::int[] ARRAY[1] [1] ANY INTERVAL generate_series(1,3)";
    let words: Vec<String> =
        words.split(' ').map(|word| word.replace('_', " ").replace("generate ", "generate_")).collect();
    let (mut database, mut random, mut answered) = (database(), SmallRng::seed_from_u64(6), 0);
    for _ in 0..15_000 {
        let mut text = ["SELECT ", "SELECT name FROM t WHERE ", "SELECT id FROM t ", ""]
            .choose(&mut random)
            .unwrap()
            .to_string();
        (0..random.random_range(0..8))
            .for_each(|_| text += &format!("{} ", words.choose(&mut random).unwrap()));
        text += if random.random() { "FROM t" } else { "" };
        // Which rows a LIMIT leaves is open, so the two ways need not agree.
        if !text.contains("LIMIT") && !text.contains("OFFSET") {
            answered +=
                u32::from(database.run(&text, &vec![Datum::Integer(3); text.matches('?').count()]).is_ok());
        }
    }
    assert!(answered > 300, "{answered} of the texts made sense");
}
