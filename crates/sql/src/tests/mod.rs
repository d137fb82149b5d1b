//! Runs the golden scripts in `crates/sql/scripts`, in which each statement is followed by its expected
//! output.
//!
//! Every statement runs on one and on four partitions, and every query runs both with indexes and on read
//! snapshots. All results must agree. Set `UPDATE_EXPECT=1` to regenerate the output, then review the diff.
//!
//! A statement ends at a line that ends with a semicolon. Output lines start with `>`. These directives are
//! supported:
//!
//! - `-- with VALUES` binds parameters for the next statement.
//! - `-- as PostgreSQL` uses PostgreSQL conventions for the rest of the script.
//! - `-- masked` masks personal columns for the rest of the script.

mod analytics;
mod bounds;
mod generic;
mod keywords;
mod masking;
mod model;
mod time_ranges;
mod time_zones;
mod views;

use crate::*;
use std::{fmt::Write as _, path::Path, sync::Arc};
use tollgate_schema::{catalog::Catalog, ddl, ring::Ring};
use tollgate_storage::{HistorySlice, ReadSnapshot, Scope, SliceCursor, Store, tier};

/// 2024-05-06 07:08:09.
const NOW_US: i64 = 1_714_979_289_000_000;

pub(crate) fn environment<'a>(
    ring: &'a Ring,
    watch: &'a mut dyn FnMut(Usage) -> Result<(), SqlError>,
) -> Environment<'a> {
    Environment {
        parameters: &[],
        now_us: NOW_US,
        random: Random::new(1),
        clock: None,
        ring: Some(ring),
        memory_bytes: 4 << 20,
        watch,
    }
}

/// Moves the rows of all eligible tables to a new disk.
pub(crate) fn flush(store: &mut Store) -> tier::MemoryDisk {
    let mut disk = tier::MemoryDisk::default();
    let is_alone = store.placement().is_none_or(|(ring, _)| ring.partitions() == 1);
    let ids = (0..).take(store.catalog().tables.len());
    let tables = &ids.filter(|id| is_alone || !store.catalog().is_replicated(*id)).collect();
    let options = tier::FlushOptions { tables, bytes_min: 0, cache: &tier::SegmentCache::new(1_000) };
    store.release_to(store.mark());
    assert!(store.install(store.freeze().flush(options, &mut disk).unwrap()));
    disk
}

struct Database {
    catalog: Arc<Catalog>,
    ring: Arc<Ring>,
    stores: Vec<Store>,
    conventions: Conventions,
    masks_personal: bool,
}

impl Database {
    fn new(schema: &str, partitions: u16) -> Database {
        let catalog = Arc::new(ddl::parse(schema).unwrap());
        let ring = Arc::new(Ring::new(partitions));
        let mut stores: Vec<Store> = (0..partitions).map(|_| Store::new(catalog.clone())).collect();
        for (store, partition) in stores.iter_mut().zip(0..) {
            store.set_partition(ring.clone(), partition);
        }

        tollgate_storage::replicated::share(&mut Vec::from_iter(&mut stores));
        Database { catalog, ring, stores, conventions: Conventions::VoltDb, masks_personal: false }
    }

    /// Runs `text` and returns its output lines. Rows are sorted unless it has an ORDER BY.
    fn run(&mut self, text: &str, values: &[Datum]) -> Result<Vec<String>, SqlError> {
        let script = Script::parse_as(text, self.conventions, &Default::default())?
            .ok_or_else(|| SqlError::value("DDL"))?;
        let catalog = self.catalog.clone();
        let context = PlanContext {
            conventions: self.conventions,
            masks_personal: self.masks_personal,
            values: Some(values),
            ..PlanContext::new(&catalog)
        };

        let without_indexes = plan(&script, &PlanContext { has_indexes: false, ..context })?.statements;
        let mut lines = Vec::new();

        for pair in plan(&script, &context)?.statements.into_iter().zip(without_indexes) {
            match pair {
                (Statement::Query(query), Statement::Query(unindexed)) => {
                    let show = |result| render(result, is_ordered(text) || query.explanation().is_some());
                    let result = self.run_query(&query, false).map(show);
                    assert!(
                        query.explanation().is_some() || result == self.run_query(&unindexed, true).map(show),
                        "{text}"
                    );
                    lines.extend(result?);
                }
                (Statement::Write(write), _) => {
                    let verb = write.verb();
                    let outcome = self.write(write)?;
                    lines.extend(outcome.rows.into_iter().flat_map(|rows| render(rows, false)));
                    lines.push(format!("{verb} {}", outcome.count));
                }
                _ => unreachable!("both plans are for the same statement"),
            }
        }

        Ok(lines)
    }

    /// Runs a query on only the partitions in its scope.
    fn run_query(&mut self, query: &Query, uses_snapshots: bool) -> Result<ResultSet, SqlError> {
        let needed = match query.partition_scope(&self.ring) {
            PartitionScope::None => 0..0,
            PartitionScope::Any => self.stores.len() - 1..self.stores.len(),
            PartitionScope::One(partition) => partition.into()..usize::from(partition) + 1,
            PartitionScope::All => 0..self.stores.len(),
        };

        let stores: Vec<&mut Store> = self.stores[needed].iter_mut().collect();
        let snapshots: Vec<ReadSnapshot> = stores.iter().map(|store| store.freeze()).collect();
        let snapshots: Vec<&ReadSnapshot> = snapshots.iter().collect();
        let partitions =
            if uses_snapshots { Partitions::Snapshots(&snapshots) } else { Partitions::Stores(&stores) };
        let run_query =
            |partitions| query.execute(partitions, &mut environment(&self.ring, &mut work_limit()), 1_000);
        let result = run_query(partitions);

        if query.is_partitionwise() {
            assert_eq!(
                run_query(Partitions::Sequential(&stores)),
                result,
                "sequential snapshots gave a different result"
            );
        }

        result
    }

    fn write(&mut self, write: Write) -> Result<crate::Outcome, SqlError> {
        let mut transaction = Transaction::new(vec![Statement::Write(write)], &self.catalog, &self.ring);
        let (needed, scope) = match transaction.single_partition() {
            Some(partition) => (partition.into()..usize::from(partition) + 1, Scope::One),
            None => (0..self.stores.len(), Scope::All),
        };
        let mut stores: Vec<&mut Store> = self.stores[needed].iter_mut().collect();
        let marks: Vec<_> = stores.iter().map(|store| store.mark()).collect();
        for store in &mut stores {
            store.guard(scope);
        }

        let counts = transaction.run(&mut stores, &mut environment(&self.ring, &mut work_limit()));
        for store in &mut stores {
            assert_eq!(store.unguard(), None, "a row was written to the wrong partition");
        }
        if counts.is_err() {
            tollgate_storage::replicated::roll_back(&mut stores, marks);
        }

        Ok(counts?.remove(0))
    }
}

impl SnapshotSource for Vec<&mut Store> {
    fn catalog(&self) -> &Catalog {
        self[0].catalog()
    }

    fn partitions(&self) -> usize {
        self.len()
    }

    fn freeze(&self, partition: usize) -> Result<ReadSnapshot, SqlError> {
        Ok(self[partition].freeze())
    }

    fn slice_rows(&self) -> u64 {
        1
    }

    fn freeze_slice(&self, partition: usize, cursor: SliceCursor) -> Result<HistorySlice, SqlError> {
        Ok(self[partition].freeze_slice(&cursor).expect("the store is not modified during the query"))
    }
}

/// Returns a progress callback that cancels the statement after about 200,000 rows.
fn work_limit() -> impl FnMut(Usage) -> Result<(), SqlError> {
    let mut rows = 0;
    move |usage| {
        rows += usage.rows;
        if rows < 200 * 1_024 {
            Ok(())
        } else {
            Err(SqlError::new(ErrorKind::Cancellation, "work limit exceeded"))
        }
    }
}

/// Returns whether `text` has a top-level ORDER BY.
fn is_ordered(text: &str) -> bool {
    text.match_indices("ORDER BY")
        .any(|(offset, _)| text[..offset].matches('(').count() == text[..offset].matches(')').count())
}

fn render(ResultSet { columns, mut rows }: ResultSet, is_ordered: bool) -> Vec<String> {
    if !is_ordered {
        rows.sort();
    }

    let headers: Vec<String> =
        columns.iter().map(|column| format!("{} {}", column.name, column.sql_type)).collect();
    let line = |row: Vec<Datum>| {
        for (datum, column) in row.iter().zip(&columns) {
            let as_declared = cast(datum.clone(), column.sql_type);
            assert_eq!(
                as_declared.as_ref(),
                Ok(datum),
                "a value does not match the type of column {}",
                column.name
            );
        }

        row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ")
    };

    std::iter::once(headers.join(" | ")).chain(rows.into_iter().map(line)).collect()
}

/// Runs a script and returns it with the actual output filled in. Everything before `-- end of schema` is
/// DDL.
fn run_script(script: &str) -> String {
    let (schema, statements) = script.split_once("-- end of schema\n").unwrap_or(("", script));
    let mut databases = [1, 4].map(|partitions| Database::new(schema, partitions));
    let mut output = script[..script.len() - statements.len()].to_string();
    let mut text = String::new();
    let mut values = Vec::new();

    for line in statements.lines().filter(|line| !line.starts_with('>')) {
        writeln!(output, "{line}").unwrap();
        match line.strip_prefix("-- ") {
            Some("as PostgreSQL") => {
                for database in &mut databases {
                    database.conventions = Conventions::PostgreSql;
                }
            }
            Some("on disk") => {
                for store in databases.iter_mut().flat_map(|database| &mut database.stores) {
                    flush(store);
                }
            }
            Some("masked") => {
                for database in &mut databases {
                    database.masks_personal = true;
                }
            }
            Some(comment) if comment.starts_with("with ") => values = literals(&comment["with ".len()..]),
            None if !line.is_empty() => writeln!(text, "{line}").unwrap(),
            _ => {}
        }

        if text.ends_with(";\n") {
            let [one, four] = databases.each_mut().map(|database| database.run(&text, &values));
            assert_eq!(one, four, "{text}");

            for line in one.unwrap_or_else(|error| vec![format!("error: {error}")]) {
                writeln!(output, "{}", format!("> {line}").trim_end()).unwrap();
            }

            text.clear();
            values.clear();
        }
    }

    output
}

fn literals(text: &str) -> Vec<Datum> {
    let script = Script::parse(&format!("SELECT {text}"), &Default::default()).unwrap().unwrap();
    let catalog = Catalog::default();
    let Statement::Query(query) = plan(&script, &PlanContext::new(&catalog)).unwrap().statements.remove(0)
    else {
        panic!("{text}")
    };

    query
        .execute(Partitions::Snapshots(&[]), &mut environment(&Ring::new(1), &mut |_| Ok(())), 1)
        .unwrap()
        .rows
        .remove(0)
}

#[test]
fn scripts_match_expected_output() {
    let paths = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts")).unwrap();
    let paths: Vec<_> = paths.map(|entry| entry.unwrap().path()).collect();
    assert!(paths.len() >= 5, "script files are missing");

    for path in paths {
        expect_test::expect_file![&path].assert_eq(&run_script(&std::fs::read_to_string(&path).unwrap()));
    }
}

#[test]
fn parameter_types_and_names_are_inferred() {
    let catalog =
        ddl::parse("CREATE TABLE t (id INTEGER, at TIMESTAMP, name VARCHAR(5), worth DECIMAL)").unwrap();
    let check = |text: &str, expected: &str| {
        let parameters =
            plan(&Script::parse(text, &Default::default()).unwrap().unwrap(), &PlanContext::new(&catalog))
                .unwrap()
                .parameters;
        let render = |parameter: &Parameter| {
            format!("{} {}", parameter.column.as_deref().unwrap_or("-"), parameter.sql_type)
        };
        assert_eq!(parameters.iter().map(render).collect::<Vec<_>>().join(", "), expected, "{text}");
    };

    check(
        "SELECT ? FROM t WHERE ? = id AND at > DATEADD(HOUR, ?, ?) LIMIT ?",
        "- VARCHAR, ID INTEGER, - BIGINT, - TIMESTAMP, rows BIGINT",
    );
    check("UPDATE t SET worth = worth - ?, name = ? WHERE id IN ?", "- DECIMAL, NAME VARCHAR, - INTEGER[]");
    check("SELECT DATE_TRUNC($1, at) FROM t", "- VARCHAR");
    check("INSERT INTO t (at, id) VALUES ($2, $1); DELETE FROM t WHERE id = $1", "ID INTEGER, AT TIMESTAMP");
    check(
        "INSERT INTO t (id, worth) SELECT ?, CAST(? AS FLOAT) FROM t WHERE name LIKE ?",
        "- INTEGER, - FLOAT, - VARCHAR",
    );
}

#[test]
fn eligible_scans_are_partitionwise_and_pre_aggregated() {
    let script = include_str!("../../scripts/summaries.sql");
    let catalog = ddl::parse(script.split_once("-- end of schema").unwrap().0).unwrap();
    let optimizations = |text: &str| {
        let script = Script::parse(&format!("EXPLAIN {text}"), &Default::default()).unwrap().unwrap();
        let mut plans =
            plan(&script, &PlanContext { has_indexes: false, ..PlanContext::new(&catalog) }).unwrap();
        let Statement::Query(query) = plans.statements.remove(0) else { panic!("{text}") };
        let mut lines = query.explanation().unwrap().rows.iter();
        (query.is_partitionwise(), lines.any(|line| line[0].as_str().ends_with("with pre-aggregation")))
    };

    assert_eq!(
        optimizations("SELECT gate, kind, AVG(cents) FROM taps WHERE at > '2020-01-01' GROUP BY 1, 2"),
        (true, true)
    );
    assert_eq!(
        optimizations(
            "SELECT tariff, line, COUNT(*) FROM taps NATURAL JOIN cards NATURAL JOIN stations GROUP BY 1, 2"
        ),
        (true, true)
    );
    assert_eq!(optimizations("SELECT SUM(friend) FROM taps JOIN cards USING (card)"), (true, false));

    assert_eq!(optimizations("SELECT TRUNCATE(HOUR, at), COUNT(*) FROM taps GROUP BY 1"), (true, true));
    assert_eq!(
        optimizations("SELECT FLOOR(EXTRACT(EPOCH FROM at) / 90) * 90, COUNT(*) FROM taps GROUP BY 1"),
        (true, true)
    );
    assert_eq!(
        optimizations("SELECT TRUNCATE(HOUR, at), COUNT(DISTINCT at) FROM taps GROUP BY 1"),
        (true, false)
    );

    assert_eq!(optimizations("SELECT COUNT(*) FROM taps JOIN cards ON friend = taps.card"), (false, true));
    assert_eq!(
        optimizations("SELECT COUNT(*) FROM taps WHERE card IN (SELECT friend FROM cards)"),
        (false, true)
    );
    assert_eq!(optimizations("SELECT card FROM taps UNION SELECT card FROM cards"), (false, false));
}

#[test]
fn view_group_deletion_rolls_back_and_replicates() {
    let schema = "CREATE STREAM moves PARTITION ON COLUMN who (who VARCHAR(9) NOT NULL, cents INTEGER);
        CREATE VIEW sums AS SELECT who, COUNT(*) AS n, SUM(cents) AS cents, MIN(cents) AS least FROM moves GROUP BY who";
    let mut leader = Database::new(schema, 1);
    let mut replica = Database::new(schema, 1);
    let sums = |database: &mut Database| database.run("SELECT * FROM sums", &[]).unwrap()[1..].join(", ");
    leader.run("INSERT INTO moves VALUES ('ann', 5), ('bob', 7), ('ann', 3)", &[]).unwrap();

    let before = sums(&mut leader);
    let mark = leader.stores[0].mark();
    let changes = "INSERT INTO moves VALUES ('ann', 1); DELETE FROM sums WHERE who = 'ann';
        INSERT INTO moves VALUES ('cy', 2), ('ann', 9); DELETE FROM sums WHERE cents = 7";
    leader.run(changes, &[]).unwrap();
    leader.stores[0].rollback_to(mark);
    assert_eq!(sums(&mut leader), before);

    leader.run(changes, &[]).unwrap();
    replica.stores[0].apply(&leader.stores[0].take_effects()).unwrap();
    assert_eq!([&mut leader, &mut replica].map(sums), ["ann | 1 | 9 | 9, cy | 1 | 2 | 2"; 2]);
}
