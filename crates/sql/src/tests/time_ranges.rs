//! Tests that statements read only the disk rows in their time range.

use super::*;

const SCHEMA: &str = "
    CREATE TABLE pays (card INTEGER NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER)
        TIERED USING TTL 9 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX of_card ON pays (card, at);";

/// Returns a database with one row for each of the last 1,000 seconds.
fn database() -> Database {
    let mut database = Database::new(SCHEMA, 1);
    let insert = format!(
        "INSERT INTO pays SELECT n, TO_TIMESTAMP(MICROS, {NOW_US} - CAST(n AS BIGINT) * 1000000), n
        FROM GENERATE_SERIES(1, 1000) AS g(n)"
    );
    database.run(&insert, &[]).unwrap();
    database
}

fn check(text: &str, values: &[Datum]) {
    let expected = database().run(text, values).unwrap();
    let mut database = database();
    let disk = flush(&mut database.stores[0]);

    let before = disk.reads();
    assert_eq!(database.run(text, values).unwrap(), expected, "{text}");
    assert!(disk.reads() - before < 300, "{text}: {} reads", disk.reads() - before);
}

#[test]
fn statements_skip_disk_rows_outside_their_time_range() {
    let times = [505, 500].map(|seconds| Datum::Timestamp(NOW_US - seconds * 1_000_000));

    check("SELECT COUNT(*) FROM pays WHERE at > NOW - INTERVAL '5 seconds'", &[]);
    check("SELECT card FROM pays WHERE at BETWEEN ? AND ?", &times);
    check("SELECT card FROM pays WHERE at < ? AND at > ?", &times);
    check("SELECT card FROM pays WHERE at IN (?, ?)", &times);
    check("SELECT card FROM pays WHERE at = ? AND cents > 0 OR at = ?", &times);
    check("SELECT b.card FROM pays a JOIN pays b ON a.cents > b.cents WHERE a.at = ? AND b.at = ?", &times);
    check("UPDATE pays SET cents = 0 WHERE at >= ? AND at < ?", &times);
    check("DELETE FROM pays WHERE ? < at AND at <= ?", &times);
}

#[test]
fn rows_that_expire_after_the_prescan_are_not_updated() {
    let Database { catalog, ring, mut stores, .. } = database();
    let store = &mut stores[0];
    flush(store);

    let script = Script::parse_as("UPDATE pays SET cents = 0", Conventions::VoltDb, &Default::default());
    let context = PlanContext { values: Some(&[]), ..PlanContext::new(&catalog) };
    let statements = plan(&script.unwrap().unwrap(), &context).unwrap().statements;
    let mut transaction = Transaction::new(statements, &catalog, &ring);
    transaction.prescan(vec![store.freeze()], &mut environment(&ring, &mut work_limit())).unwrap();

    assert!(store.expire(catalog.find("PAYS").unwrap(), NOW_US - 10_000_000, 10_000).is_complete);
    let outcomes = transaction.run(&mut [store], &mut environment(&ring, &mut work_limit())).unwrap();
    assert_eq!(outcomes[0].count, 10);
}
