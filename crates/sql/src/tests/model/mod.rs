//! Random statements on random tables, whose answers have to be SQLite's. Each query runs with indexes and on
//! frozen views, in one to five partitions; after each change the table is compared.
//!
//! `TOLLGATE_SEEDS=4000` makes it a million statements, and `TOLLGATE_SEED=n` runs one seed again; with
//! both, so many are run from that one on.
//!
//! Where the dialects differ, SQLite gets another text, or is not asked:
//!
//! | we | SQLite |
//! |---|---|
//! | TIMESTAMP and INTERVAL | microseconds |
//! | DECIMAL | doubles, so only multiples of a quarter are stored, and fractions are not divided |
//! | AVG of integers is an integer | `SUM(x) / COUNT(x)` |
//! | a division by zero and a value too large for its column are errors | they are none, so none is made |
//! | LIKE tells capitals apart | with `case_sensitive_like` |
//! | ANY, ALL, INTERSECT ALL, EXCEPT ALL | EXISTS, and numbered rows |
//! | UPSERT, CHAR_LENGTH | REPLACE, LENGTH |
//! | INTERSECT binds more than UNION, and JOIN more than a comma | all from the left, so they are not mixed |
//! | a constant NULL for a NOT NULL column is refused though no row is updated | it is not, so none is set |
//! | a statement sees none of its own changes | it changes a copy of the table |
//! | a subquery with several rows is no value | it takes the first, so there is never a second |
//! | `IN ((SELECT …))` is a subquery | it is a list of one value, so such a list gets a second one |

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
const STATEMENTS_A_SEED: usize = 250;
/// So many of a seed's first statements are changes, which fill its tables.
const FIRST_CHANGES: usize = 15;

#[derive(Clone, Debug, PartialEq, PartialOrd)]
enum Cell {
    Null,
    Number(f64),
    Text(String),
}

#[derive(Clone, Debug, PartialEq)]
enum Answer {
    /// A change answers with one number: how many rows it has changed.
    Rows(Vec<Vec<Cell>>),
    /// A key is there already, or NULL is where it may not be.
    Violation,
    /// The statement needs more than the tests' database allows one, or is nested too deeply for SQLite.
    Excess,
    Error(String),
}

impl Answer {
    fn sorted(mut self) -> Answer {
        if let Answer::Rows(rows) = &mut self {
            rows.sort_by(|one, other| one.partial_cmp(other).expect("nothing makes a NaN"));
        }
        self
    }

    fn of(rows: Result<Vec<Vec<Datum>>, SqlError>) -> Answer {
        let cell = |datum: &Datum| match datum {
            Datum::Null => Cell::Null,
            Datum::Text(text) => Cell::Text(text.to_string()),
            number => Cell::Number(number.float()),
        };
        match rows {
            Ok(rows) => Answer::Rows(rows.iter().map(|row| row.iter().map(cell).collect()).collect()),
            Err(error) if matches!(error.kind, ErrorKind::Constraint(_)) => Answer::Violation,
            Err(error) if matches!(error.kind, ErrorKind::Limit | ErrorKind::Cancellation) => Answer::Excess,
            Err(error) => Answer::Error(error.to_string()),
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
        let (script, catalog) =
            (Script::parse(text, &Default::default())?.expect("it is no DDL"), self.ours.catalog.clone());
        let setting = PlanContext { has_indexes, values: Some(&[]), ..PlanContext::new(&catalog) };
        match plan(&script, &setting)?.statements.remove(0) {
            Statement::Query(query) => Ok(self.ours.ask(&query, !has_indexes)?.rows),
            Statement::Write(write) => Ok(vec![vec![Datum::Integer(self.ours.write(write)? as i64)]]),
        }
    }

    /// The answer that both give, or how they differ. `ways`: whether ours has its indexes, for each run.
    fn compare(&mut self, text: &str, is_ordered: bool, ways: &[bool]) -> Result<Answer, String> {
        let [ours, theirs] = dialects(text);
        let comparable = |answer: Answer| if is_ordered { answer } else { answer.sorted() };
        let expected = comparable(self.theirs.run(&theirs));
        for &has_indexes in ways.iter().filter(|_| expected != Answer::Excess) {
            match comparable(Answer::of(self.run_ours(&ours, has_indexes))) {
                answer if answer == expected => {}
                Answer::Excess => return Ok(Answer::Excess),
                answer => {
                    return Err(format!(
                        "{ours};\n  with indexes: {has_indexes}\n  ours:   {answer:?}\n  SQLite: {expected:?}"
                    ));
                }
            }
        }
        Ok(expected)
    }

    /// How many rows the table has afterwards.
    fn change(&mut self, text: &str, table: &str) -> Result<usize, String> {
        self.compare(text, false, &[true])?;
        self.theirs.run(&format!("DELETE FROM main.{table}"));
        self.theirs.run(&format!("INSERT INTO main.{table} SELECT * FROM next.{table}"));
        match self.compare(&format!("SELECT * FROM {table}"), false, &[true]) {
            Ok(Answer::Rows(rows)) => Ok(rows.len()),
            Ok(other) => unreachable!("{other:?}"),
            Err(difference) => Err(format!("after {}: {difference}", dialects(text)[0])),
        }
    }
}

#[derive(Default)]
struct Tally {
    queries: usize,
    queries_with_rows: usize,
    excesses: usize,
    changes: usize,
    /// Each with the rows that it takes to see it again.
    differences: Vec<(String, String)>,
}

fn run(seed: u64, sqlite: &mut Sqlite, tally: &mut Tally) {
    let mut generator = Generator::new(seed);
    let (schema, partitions) = (generator.schema(), generator.pick(&[1, 2, 3, 5]));
    let ddl = schema.ours.join(";\n");
    sqlite.forget_all();
    schema.theirs.iter().for_each(|statement| drop(sqlite.run(statement)));
    let (mut pair, mut rows) = (Pair { ours: Database::new(&ddl, partitions), theirs: sqlite }, [0; 3]);
    for number in 0..STATEMENTS_A_SEED {
        let is_change = number < FIRST_CHANGES || generator.one_in(5);
        let outcome = if is_change {
            let at = generator.below(rows.len());
            let table = generator.tables[at].clone();
            tally.changes += 1;
            pair.change(&generator.change(&table, rows[at]), &table.name).map(|count| rows[at] = count)
        } else {
            let (text, is_ordered) = generator.question();
            tally.queries += 1;
            let answer = pair.compare(&text, is_ordered, &[true, false]);
            answer.map(|answer| match answer {
                Answer::Rows(rows) => tally.queries_with_rows += usize::from(!rows.is_empty()),
                _ => tally.excesses += 1,
            })
        };
        let Err(difference) = outcome else { continue };
        let tables = ["ta", "tb", "tc"].map(|name| pair.ours.run(&format!("SELECT * FROM {name}"), &[]));
        let tables = tables.map(|lines| lines.unwrap_or_default().join("\n")).join("\n");
        let setting = format!("seed {seed}, statement {number}, {partitions} partitions:\n{ddl};\n{tables}");
        println!("seed {seed}, statement {number} differs");
        tally.differences.push((difference, setting));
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
fn random_statements_are_answered_as_sqlite_answers() {
    let (mut sqlite, mut tally) = (Sqlite::start(), Tally::default());
    for seed in seeds() {
        let ran =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, &mut sqlite, &mut tally)));
        ran.unwrap_or_else(|_| panic!("seed {seed} panics"));
    }
    let Tally { queries, queries_with_rows, excesses, changes, mut differences } = tally;
    println!(
        "{queries} queries, {queries_with_rows} of them with rows and {excesses} too large, and {changes} changes"
    );
    differences.sort_by_key(|(difference, _)| difference.find('\n'));
    let shortest =
        differences.iter().take(10).map(|(difference, setting)| format!("{difference}\n{setting}\n\n"));
    assert!(
        differences.is_empty(),
        "{} differ; the shortest:\n\n{}",
        differences.len(),
        shortest.collect::<String>()
    );
    assert!(100 * excesses < queries, "{excesses} queries were too large to be compared");
    assert!(5 * queries_with_rows > queries, "most queries find nothing, and so show nothing");
}
