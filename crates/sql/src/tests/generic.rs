//! Compares generic plans with plans that contain their values.

use super::{Database, environment};
use crate::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::sync::Arc;
use tollgate_storage::{Scope, Store, replicated};

const SCHEMA: &str = "
    CREATE TABLE accounts (id INTEGER NOT NULL, name VARCHAR(4), cents SMALLINT NOT NULL, PRIMARY KEY (id));
    PARTITION TABLE accounts ON COLUMN id;
    CREATE INDEX by_name ON accounts (name);
    CREATE TABLE tags (tag VARCHAR(4) NOT NULL, n BIGINT, PRIMARY KEY (tag));
    PARTITION TABLE tags ON COLUMN tag;
    CREATE TABLE fees (id INTEGER NOT NULL, cents INTEGER, PRIMARY KEY (id));";

/// Statements that have a generic plan, with an `i` for each integer parameter and a `t` for each string.
const STATEMENTS: [(&str, &str); 12] = [
    ("INSERT INTO accounts VALUES (?, ?, ?)", "iti"),
    ("UPSERT INTO tags VALUES (?, ?)", "ti"),
    ("INSERT INTO tags VALUES (?, ?) ON CONFLICT (tag) DO UPDATE SET n = tags.n + 1 RETURNING n", "ti"),
    ("UPSERT INTO fees VALUES (?, ?)", "ii"),
    ("UPDATE accounts SET cents = cents + ? WHERE id = ?", "ii"),
    ("UPDATE accounts SET name = ? WHERE id = ? RETURNING cents", "ti"),
    ("DELETE FROM accounts WHERE id = ?", "i"),
    ("DELETE FROM tags WHERE tag = ?", "t"),
    ("SELECT * FROM accounts WHERE id = ?", "i"),
    ("SELECT id FROM accounts WHERE name = ? ORDER BY id LIMIT ?", "ti"),
    ("SELECT n FROM tags WHERE tag = ?", "t"),
    ("SELECT a.name, f.cents FROM accounts a JOIN fees f ON f.id = a.id WHERE a.id = ?", "i"),
];

impl Database {
    /// Returns the plan for `values`, and the generic plan if there is one.
    fn plan_both(
        &self,
        text: &str,
        values: &[Datum],
    ) -> Result<(Statement, Option<Arc<GenericPlan>>), SqlError> {
        let conventions = self.conventions;
        let script = Script::parse_as(text, conventions, &Default::default())?.unwrap();
        let context = PlanContext { conventions, values: Some(values), ..PlanContext::new(&self.catalog) };
        let specific = plan(&script, &context)?.statements.remove(0);

        let generic = GenericPlan::types_for(values, &[], conventions).and_then(|types| {
            GenericPlan::new(&script, &PlanContext { types: &types, ..context }, &specific, &self.ring)
        });
        Ok((specific, generic))
    }

    /// Runs a statement in only the partitions that it claims to need.
    fn run_bound(&mut self, statement: BoundStatement) -> Result<(u64, Option<ResultSet>), SqlError> {
        let mut transaction = Transaction::new(vec![statement], &self.catalog, &self.ring);
        let (needed, scope) = match transaction.single_partition() {
            Some(partition) => (usize::from(partition)..usize::from(partition) + 1, Scope::One),
            None => (0..self.stores.len(), Scope::All),
        };

        let mut stores = Vec::from_iter(&mut self.stores[needed]);
        let marks = Vec::from_iter(stores.iter().map(|store| store.mark()));
        stores.iter_mut().for_each(|store| store.guard(scope));
        let outcome = transaction.run(&mut stores, &mut environment(&self.ring, &mut |_| Ok(())));
        assert!(stores.iter_mut().all(|store| store.unguard().is_none()), "a row is in the wrong partition");

        if outcome.is_err() {
            replicated::roll_back(&mut stores, marks);
        }
        let Outcome { count, rows } = outcome?.remove(0);
        Ok((count, rows))
    }
}

#[test]
fn generic_plans_match_plans_with_values() {
    for conventions in [Conventions::PostgreSql, Conventions::VoltDb] {
        let mut random = SmallRng::seed_from_u64(1);
        let [mut expected, mut actual] =
            [(); 2].map(|()| Database { conventions, ..Database::new(SCHEMA, 4) });
        let plans = STATEMENTS.map(|(text, kinds)| {
            let values =
                Vec::from_iter(kinds.chars().map(|kind| if kind == 'i' { 1.into() } else { "a".into() }));
            actual.plan_both(text, &values).unwrap().1.expect(text)
        });

        for _ in 0..1_500 {
            let index = random.random_range(0..STATEMENTS.len());
            let (text, kinds) = STATEMENTS[index];
            let values = Vec::from_iter(kinds.chars().map(|kind| match (kind, random.random_range(0..20)) {
                (_, 0) => Datum::Null,
                ('i', 1) => Datum::Integer(40_000),
                ('i', number) => Datum::Integer(number),
                (_, 1) => Datum::text("too long"),
                (_, 2) => Datum::text("7     "),
                (_, number) => Datum::text(number.to_string().as_str()),
            }));

            let wanted =
                expected.plan_both(text, &values).and_then(|(plan, _)| expected.run_bound(plan.into()));
            let found = actual.run_bound(plans[index].bind(&values, &actual.ring).unwrap());
            match (wanted, found) {
                (Ok(wanted), Ok(found)) => assert_eq!(found, wanted, "{text} with {values:?}"),
                // Only the planner rejects an invalid value if no row receives it.
                (Err(_), Ok((0, _))) if text.starts_with("UPDATE") => {}
                // If several values are invalid, either can be reported.
                (Err(_), Err(_)) => {}
                outcomes => panic!("{text} with {values:?}: {outcomes:?}"),
            }
        }

        let digests = |database: &Database| Vec::from_iter(database.stores.iter().map(Store::state_digest));
        assert_eq!(digests(&actual), digests(&expected));
    }
}

#[test]
fn statements_that_benefit_from_their_values_have_no_generic_plan() {
    let database = Database::new(SCHEMA, 1);
    for (text, value) in [
        ("SELECT * FROM accounts WHERE cents = ?", Datum::Integer(1)),
        ("UPDATE fees SET cents = ?", Datum::Integer(1)),
        ("EXPLAIN SELECT * FROM accounts WHERE id = ?", Datum::Integer(1)),
        ("SELECT ?", Datum::Integer(1)),
        ("SELECT * FROM accounts WHERE id = ?", Datum::Float(1.0)),
        ("INSERT INTO tags VALUES (?, 1)", Datum::Integer(1)),
    ] {
        assert!(database.plan_both(text, &[value]).is_ok_and(|(_, generic)| generic.is_none()), "{text}");
    }
}
