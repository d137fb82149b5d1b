//! A partitioned procedure that uses another key sees that key's rows, or fails.

use tollgate::{prelude::*, testing::Database};
use tollgate_procedures::Kind;
use tollgate_schema::value::Value;

schema! {
    pub mod bank {
        "CREATE TABLE accounts (id BIGINT NOT NULL PRIMARY KEY, cents BIGINT NOT NULL);
         PARTITION TABLE accounts ON COLUMN id;

         CREATE TABLE notes (author VARCHAR(9) NOT NULL, at TIMESTAMP NOT NULL, kind INTEGER NOT NULL);
         PARTITION TABLE notes ON COLUMN author;
         CREATE INDEX notes_by_time ON notes (author, at);
         CREATE INDEX notes_by_kind ON notes (kind, author);
         CREATE VIEW note_counts AS SELECT author, COUNT(*) AS notes FROM notes GROUP BY author;

         CREATE TABLE rates (rate BIGINT NOT NULL);
         CREATE STREAM receipts (id BIGINT NOT NULL);"
    }
}

use bank::Tables;

const PARTITIONED: &str = "PARTITION ON TABLE accounts COLUMN id";
const ACCOUNTS: i64 = 12;

fn populated(registry: Registry) -> Database {
    let mut database = Database::new(registry);
    for id in 0..ACCOUNTS {
        database.call("accounts.insert", (id, 100 + id)).unwrap();
        database.call("notes.insert", (id.to_string(), "2026-03-02", 1)).unwrap();
    }

    database
}

/// Returns a database with the SQL procedure `p`.
fn database(clause: &str, body: &str) -> Database {
    let ddl = format!("{} CREATE PROCEDURE p {clause} AS BEGIN {body}; END;", bank::DDL);
    let registry = Registry::new().schema("bank", &ddl, []).unwrap();
    assert_eq!(registry.unavailable_reason("p"), None, "{body}");
    populated(registry)
}

fn kind(database: &Database) -> Kind {
    let registry = database.registry();
    registry.get(registry.find("p").unwrap()).procedure.kind
}

/// Returns the rows of the tables that the procedures change, in a fixed order.
fn contents(database: &mut Database) -> Vec<Vec<(i64, i64)>> {
    let accounts = database.table("accounts");
    let mut accounts = Vec::from_iter(accounts.column("id").into_iter().zip(accounts.column("cents")));
    accounts.sort_unstable();

    let rates = database.table("rates").column("rate").into_iter().map(|rate| (rate, 0));
    vec![accounts, rates.collect()]
}

#[test]
fn partitioning_a_sql_procedure_affects_locks_but_not_results() {
    // Each body runs after this statement, with the payer as `$1` and the payee as `$2`.
    let debit = "UPDATE accounts SET cents = cents - 1 WHERE id = $1 AND CAST($2 AS BIGINT) >= 0";

    for (body, partitions_max) in [
        ("UPDATE accounts SET cents = cents + $2 WHERE id = $1", 1),
        ("INSERT INTO receipts SELECT id FROM accounts WHERE id = $1", 1),
        ("SELECT b.cents FROM accounts a JOIN accounts b ON b.id = a.id WHERE a.id = $1", 1),
        ("UPDATE accounts SET cents = cents + 1 WHERE id = $2", 2),
        ("UPDATE accounts SET cents = cents + 1 WHERE id = 7", 2),
        ("DELETE FROM accounts WHERE id = $2", 2),
        ("INSERT INTO accounts VALUES ($2 + 100, 5)", 2),
        ("UPSERT INTO accounts VALUES ($2, 5)", 2),
        ("SELECT cents FROM accounts WHERE id = $2", 2),
        ("SELECT notes FROM note_counts WHERE author = CAST($2 AS VARCHAR)", 2),
        ("SELECT SUM(cents) FROM accounts", 4),
        ("SELECT COUNT(*) FROM accounts WHERE id IN ($1, $2)", 4),
        ("SELECT b.cents FROM accounts a JOIN accounts b ON b.id = a.id + $2 WHERE a.id = $1", 4),
        ("UPDATE accounts SET cents = (SELECT cents FROM accounts WHERE id = $2) WHERE id = $1", 4),
        ("UPDATE accounts SET cents = cents + 1 WHERE cents > 105", 4),
        ("INSERT INTO accounts SELECT id + 100, cents FROM accounts WHERE id = $2", 4),
        ("UPDATE rates SET rate = 1; DELETE FROM rates; INSERT INTO rates VALUES ($2)", 4),
    ] {
        let body = format!("{debit}; {body}");
        let mut partitioned = database(PARTITIONED, &body);
        let mut reference = database("", &body);
        assert_eq!(kind(&partitioned) == Kind::Multi, partitions_max > 1, "{body}");

        let mut held_max = 0;
        for payee in 1..ACCOUNTS {
            let expected = reference.call("p", (0, payee)).unwrap();
            assert_eq!(partitioned.call("p", (0, payee)).unwrap(), expected, "{body}");
            held_max = held_max.max(partitioned.last_held().len());
        }

        assert_eq!(contents(&mut partitioned), contents(&mut reference), "{body}");
        assert_eq!(held_max, partitions_max, "{body}");
    }
}

#[test]
fn procedure_whose_key_selects_only_a_partition_is_directed() {
    let mut database = database(PARTITIONED, "SELECT COUNT(*) FROM accounts WHERE cents > $2");
    assert_eq!(kind(&database), Kind::Directed);

    let count = |partition| database.call_in(partition, "p", (Value::Null, 0)).unwrap().scalar::<i64>();
    assert_eq!((0..4).map(count).sum::<i64>(), ACCOUNTS);
}

#[test]
fn procedure_that_filters_by_its_key_in_another_way_covers_all_partitions() {
    for (condition, count) in [("id IN ($1, 7, 8)", 3), ("id > $1", 9), ("cents = $1 + 103", 1)] {
        let mut database = database(PARTITIONED, &format!("SELECT COUNT(*) FROM accounts WHERE {condition}"));
        assert_eq!(database.call("p", (2,)).unwrap().scalar::<i64>(), count, "{condition}");
    }
}

#[test]
fn directed_sql_procedure_rejects_a_key_of_another_partition() {
    let mut database = database("DIRECTED", "UPDATE accounts SET cents = 0 WHERE id = ?");
    let errors = Vec::from_iter((0..4).filter_map(|partition| database.call_in(partition, "p", (3,)).err()));

    assert_eq!(errors.len(), 3);
    assert!(errors[0].to_string().contains("the key belongs to another partition"), "{errors:?}");
}

/// Returns whether the given kind of lookup finds the rows of `other`.
fn look_up(tx: &mut Tx<'_>, _key: i64, other: i64, method: String) -> Result<bool, Abort> {
    let author = other.to_string();
    Ok(match method.as_str() {
        "get" => tx.accounts().get(other).is_some(),
        "update" => tx.accounts().update(other, |account| account.set_cents(0))?,
        "delete" => tx.accounts().delete(other)?,
        "history" => tx.notes().history(&author).next().is_some(),
        "index" => tx.notes().by_kind_and_author().equal(1).equal(&author).rows().next().is_some(),
        _ => tx.note_counts().get(&author, |_| ()).is_some(),
    })
}

#[test]
fn rust_procedure_finds_another_key_or_fails() {
    for method in ["get", "update", "delete", "history", "index", "view"] {
        let procedure = Procedure::single("LookUp", ["key", "other", "method"], look_up);
        let mut database = populated(Registry::new().schema("bank", bank::DDL, [procedure]).unwrap());

        let mut failures = 0;
        for other in 0..ACCOUNTS {
            match database.call("LookUp", (0, other, method)) {
                Ok(found) => assert_eq!(found.scalar::<i8>(), 1, "{method} missed {other}"),
                Err(error) => {
                    assert!(error.to_string().contains("belongs to another partition"), "{error}");
                    failures += 1;
                }
            }
        }
        assert!((1..ACCOUNTS).contains(&failures), "{method}: {failures}");
    }
}
