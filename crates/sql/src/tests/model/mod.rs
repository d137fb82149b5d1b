//! Differential test against SQLite, using random statements on random tables.
//!
//! Each query runs both with indexes and on read snapshots, on one to five partitions. Table contents are
//! compared after each write.
//!
//! `TOLLGATE_SEEDS=4000` runs a million statements, and `TOLLGATE_SEED=n` reruns one seed. Together they set
//! the number of seeds and the first seed.
//!
//! Dialect differences are handled as follows:
//!
//! | Difference in Tollgate | Handling |
//! |---|---|
//! | TIMESTAMP and INTERVAL | SQLite uses microseconds |
//! | DECIMAL | SQLite uses doubles, so values are multiples of 0.25 and are never divided |
//! | AVG of integers is an integer | SQLite runs `SUM(x) / COUNT(x)` |
//! | division by zero and column overflow are errors | not generated |
//! | LIKE is case-sensitive | SQLite enables `case_sensitive_like` |
//! | ANY, ALL, INTERSECT ALL, EXCEPT ALL | emulated with EXISTS and row numbers |
//! | `UPSERT`, `CHAR_LENGTH` | SQLite runs `REPLACE`, `LENGTH` |
//! | INTERSECT binds tighter than UNION, and JOIN tighter than a comma | never mixed |
//! | assigning a literal NULL to a NOT NULL column fails even if no row matches | not generated |
//! | a statement does not see its own writes | SQLite writes to a copy of the table |
//! | a scalar subquery with several rows is an error | not generated |
//! | `IN ((SELECT …))` is a subquery, not a one-element list | a second element is added |

mod expressions;
mod generator;
mod sqlite;
mod statements;
mod tables;

use super::Database;
use crate::*;
use generator::{Generator, dialects};
use sqlite::Sqlite;
use std::ops::Range;

const SEEDS: u64 = 12;
const STATEMENTS_PER_SEED: usize = 250;
/// Number of writes that populate the tables at the start of each seed.
const INITIAL_WRITES: usize = 15;

#[derive(Clone, Debug, PartialEq, PartialOrd)]
enum Cell {
    Null,
    Number(f64),
    Text(String),
}

#[derive(Clone, Debug, PartialEq)]
enum Outcome {
    /// Result rows. For a write, this is a single value: the number of affected rows.
    Rows(Vec<Vec<Cell>>),
    /// A unique or NOT NULL constraint violation.
    Violation,
    /// The statement exceeds a limit of the test database, or is nested too deeply for SQLite.
    LimitExceeded,
    Error(String),
}

impl Outcome {
    fn sorted(mut self) -> Outcome {
        if let Outcome::Rows(rows) = &mut self {
            rows.sort_by(|left, right| {
                left.partial_cmp(right).expect("generated expressions never produce NaN")
            });
        }
        self
    }

    fn from_result(rows: Result<Vec<Vec<Datum>>, SqlError>) -> Outcome {
        let cell = |datum: &Datum| match datum {
            Datum::Null => Cell::Null,
            Datum::Text(text) => Cell::Text(text.to_string()),
            number => Cell::Number(number.float()),
        };

        match rows {
            Ok(rows) => Outcome::Rows(rows.iter().map(|row| row.iter().map(cell).collect()).collect()),
            Err(error) if matches!(error.kind, ErrorKind::Constraint(_)) => Outcome::Violation,
            Err(error) if matches!(error.kind, ErrorKind::Limit | ErrorKind::Cancellation) => {
                Outcome::LimitExceeded
            }
            Err(error) => Outcome::Error(error.to_string()),
        }
    }
}

/// Both engines, with the tables of one seed.
struct Pair<'a> {
    ours: Database,
    theirs: &'a mut Sqlite,
}

impl Pair<'_> {
    fn run_ours(&mut self, text: &str, has_indexes: bool) -> Result<Vec<Vec<Datum>>, SqlError> {
        let script = Script::parse(text, &Default::default())?.expect("the statement is not DDL");
        let catalog = self.ours.catalog.clone();
        let context = PlanContext { has_indexes, values: Some(&[]), ..PlanContext::new(&catalog) };
        match plan(&script, &context)?.statements.remove(0) {
            Statement::Query(query) => Ok(self.ours.run_query(&query, !has_indexes)?.rows),
            Statement::Write(write) => Ok(vec![vec![Datum::Integer(self.ours.write(write)?.count as i64)]]),
        }
    }

    /// Runs `text` on both engines and returns the common outcome, or describes the difference. Tollgate runs
    /// it once for each `has_indexes` value in `index_modes`.
    fn compare(&mut self, text: &str, is_ordered: bool, index_modes: &[bool]) -> Result<Outcome, String> {
        let [ours, theirs] = dialects(text);
        let comparable = |result: Outcome| if is_ordered { result } else { result.sorted() };
        let expected = comparable(self.theirs.run(&theirs));
        if expected == Outcome::LimitExceeded {
            return Ok(expected);
        }

        for &has_indexes in index_modes {
            match comparable(Outcome::from_result(self.run_ours(&ours, has_indexes))) {
                result if result == expected => {}
                Outcome::LimitExceeded => return Ok(Outcome::LimitExceeded),
                result => {
                    return Err(format!(
                        "{ours};\n  with indexes: {has_indexes}\n  ours:   {result:?}\n  SQLite: {expected:?}"
                    ));
                }
            }
        }

        Ok(expected)
    }

    /// Applies a write to both engines, compares the table contents and returns the new row count.
    fn change(&mut self, text: &str, table: &str) -> Result<usize, String> {
        self.compare(text, false, &[true])?;
        self.theirs.run(&format!("DELETE FROM main.{table}"));
        self.theirs.run(&format!("INSERT INTO main.{table} SELECT * FROM next.{table}"));
        match self.compare(&format!("SELECT * FROM {table}"), false, &[true]) {
            Ok(Outcome::Rows(rows)) => Ok(rows.len()),
            Ok(other) => unreachable!("{other:?}"),
            Err(difference) => Err(format!("after {}: {difference}", dialects(text)[0])),
        }
    }
}

#[derive(Default)]
struct Stats {
    queries: usize,
    queries_with_rows: usize,
    over_limit: usize,
    changes: usize,
    /// Each mismatch, with the schema and data needed to reproduce it.
    differences: Vec<(String, String)>,
}

fn run(seed: u64, sqlite: &mut Sqlite, stats: &mut Stats) {
    let mut generator = Generator::new(seed);
    let schema = generator.schema();
    let partitions = generator.pick(&[1, 2, 3, 5]);
    let ddl = schema.ours.join(";\n");
    sqlite.reset();
    for statement in &schema.theirs {
        sqlite.run(statement);
    }

    let mut pair = Pair { ours: Database::new(&ddl, partitions), theirs: sqlite };
    let mut rows = [0; 3];
    for number in 0..STATEMENTS_PER_SEED {
        if seed % 2 == 1 && number % 16 == 15 {
            for store in &mut pair.ours.stores {
                super::flush(store);
            }
        }

        let is_change = number < INITIAL_WRITES || generator.one_in(5);
        let difference = if is_change {
            let index = generator.below(rows.len());
            let table = generator.tables[index].clone();
            stats.changes += 1;

            let result = pair.change(&generator.change(&table, rows[index]), &table.name);
            if let Ok(count) = result {
                rows[index] = count;
            }
            result.err()
        } else {
            let (text, is_ordered) = generator.top_level_query();
            stats.queries += 1;

            let result = pair.compare(&text, is_ordered, &[true, false]);
            match &result {
                Ok(Outcome::Rows(rows)) => stats.queries_with_rows += usize::from(!rows.is_empty()),
                Ok(_) => stats.over_limit += 1,
                Err(_) => {}
            }
            result.err()
        };

        let Some(difference) = difference else { continue };
        let tables = ["ta", "tb", "tc"].map(|name| pair.ours.run(&format!("SELECT * FROM {name}"), &[]));
        let tables = tables.map(|lines| lines.unwrap_or_default().join("\n")).join("\n");
        let context = format!("seed {seed}, statement {number}, {partitions} partitions:\n{ddl};\n{tables}");

        println!("seed {seed}, statement {number} differs");
        stats.differences.push((difference, context));
        if is_change {
            return;
        }
    }
}

fn seeds() -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let (first, count) = number("TOLLGATE_SEED").map_or((0, SEEDS), |seed| (seed, 1));
    first..first + number("TOLLGATE_SEEDS").unwrap_or(count)
}

#[test]
#[ignore = "requires Python with SQLite; run by `cargo xtask compat`"]
fn random_statements_match_sqlite() {
    let mut sqlite = Sqlite::start();
    let mut stats = Stats::default();
    for seed in seeds() {
        let ran =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, &mut sqlite, &mut stats)));
        ran.unwrap_or_else(|_| panic!("seed {seed} panicked"));
    }

    let Stats { queries, queries_with_rows, over_limit, changes, mut differences } = stats;
    println!(
        "{queries} queries, {queries_with_rows} of them with rows and {over_limit} too large, and \
         {changes} changes"
    );
    differences.sort_by_key(|(difference, _)| difference.find('\n'));

    let shortest =
        differences.iter().take(10).map(|(difference, context)| format!("{difference}\n{context}\n\n"));
    assert!(
        differences.is_empty(),
        "{} statements differ; the shortest are:\n\n{}",
        differences.len(),
        shortest.collect::<String>()
    );
    assert!(100 * over_limit < queries, "{over_limit} queries were too large to be compared");
    assert!(5 * queries_with_rows > queries, "too few queries returned rows for a meaningful comparison");
}
