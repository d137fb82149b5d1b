//! Queries, over frozen views. A view is taken after the call came, so it has everything that was answered
//! before: a client sees what it wrote.

use super::{super::front::Front, SCHEMA_CHANGED, deadline::Deadline, is_same, refused};
use crate::{
    limits,
    security::Caller,
    sql::{Progress, QueryResult, Row, SelectPlan, SqlError, StoredRow, ViewMerge},
    wire::volt::system::{ResultTables, SystemError},
};
use std::{sync::Arc, time::Duration};
use tollgate_engine::{call::PartitionId, partition::FrozenAt};
use tollgate_schema::{
    catalog::{Catalog, TableKind},
    codec::status::Status,
    mask::Mask,
    ring::Ring,
    value::Value,
};

/// Which partitions have the rows that a query can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    One(PartitionId),
    All,
}

/// Answers each query with a table; all see one moment.
pub(super) async fn run(
    front: &Arc<Front>,
    caller: &Caller,
    plans: Vec<SelectPlan>,
    catalog: Arc<Catalog>,
    longest: Duration,
) -> Result<ResultTables, SystemError> {
    let shared = front.shared.clone();
    let deadline = Deadline::after(longest);
    let masks: Vec<_> = plans.iter().map(|plan| caller.mask(&catalog, plan.table())).collect();
    let work = move || {
        let ring = shared.router.ring();
        let reaches: Vec<_> = plans.iter().map(|plan| reach(plan, &catalog, ring)).collect();
        let left = deadline.left();
        let frozen = match reaches[..] {
            [Reach::One(first), ref rest @ ..] if rest.iter().all(|reach| *reach == reaches[0]) => {
                shared.executors.freeze_one(first, left).map(|view| vec![view])
            }
            _ => shared.executors.freeze_all(left),
        };
        // Who waited for a partition for as long as he wanted to is told just that.
        let frozen = frozen.or_else(|error| {
            deadline.check(0).map_err(|late| refused(&late))?;
            Err(unavailable(&error))
        })?;
        if !frozen.iter().all(|view| is_same(&catalog, view.rows.catalog())) {
            return Err(refused(&error(SCHEMA_CHANGED.to_string())));
        }
        let mut answer = ResultTables::new();
        for ((plan, reach), mask) in plans.iter().zip(reaches).zip(&masks) {
            let views =
                frozen.iter().filter(|view| reach == Reach::All || reach == Reach::One(view.partition));
            let result = execute(plan, mask.as_ref(), views, deadline).map_err(|error| refused(&error))?;
            answer = answer.with_values(&result.columns, &result.rows);
        }
        Ok(answer)
    };
    front.slots.clone().run(work).await?
}

pub(super) fn unavailable(error: &anyhow::Error) -> SystemError {
    SystemError { status: Status::ServerUnavailable, text: format!("{error:#}") }
}

fn reach(plan: &SelectPlan, catalog: &Catalog, ring: &Ring) -> Reach {
    let def = catalog.table(plan.table());
    if let Some(column) = def.partition_column {
        let key = plan.key_equality(column).and_then(|key| ring.partition_of_value(&key));
        return key.map_or(Reach::All, Reach::One);
    }
    let source = match &def.kind {
        TableKind::View(view) => catalog.table(view.source),
        _ => def,
    };
    // A replicated table is the same everywhere.
    if source.is_stream() || source.partition_column.is_some() { Reach::All } else { Reach::One(0) }
}

fn error(message: String) -> SqlError {
    SqlError { position: None, message }
}

/// A row as somebody sees it who may not see its personal columns. Conditions, groups and orders see no more
/// than he does, so they tell him nothing.
struct MaskedRow<'a>(&'a dyn Row, &'a Mask);

impl Row for MaskedRow<'_> {
    fn column(&self, column: usize) -> Value {
        self.1.value(column, self.0.column(column))
    }
}

fn execute<'v>(
    plan: &SelectPlan,
    mask: Option<&Mask>,
    views: impl Iterator<Item = &'v FrozenAt>,
    deadline: Deadline,
) -> Result<QueryResult, SqlError> {
    let mut execution = plan.execute();
    let mut feed = |row: &dyn Row| match mask {
        Some(mask) => execution.feed(&MaskedRow(row, mask)),
        None => execution.feed(row),
    };
    let mut merged = None;
    let mut rows = 0u32;
    'views: for view in views {
        let catalog = view.rows.catalog();
        if merged.is_none() {
            merged = Some(ViewMerge::new(catalog, plan.table())?);
        }
        let table = catalog.table(plan.table());
        for row in view.rows.scan(plan.table()) {
            deadline.check(rows)?;
            rows = rows.wrapping_add(1);
            let row = StoredRow { table, row: row.row() };
            match &mut merged {
                Some(Some(merge)) => merge.add(&row)?,
                _ if feed(&row)? == Progress::Enough => break 'views,
                _ => {}
            }
        }
    }
    for row in merged.flatten().into_iter().flat_map(ViewMerge::into_rows) {
        if feed(&row)? == Progress::Enough {
            break;
        }
    }
    let result = execution.finish()?;
    if result.rows.len() > limits::RESULT_ROWS_MAX {
        let most = limits::RESULT_ROWS_MAX;
        return Err(error(format!("the result has more than {most} rows: narrow it by WHERE or LIMIT")));
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{self, Plan};
    use tollgate_schema::{ddl, value::Value};

    const DDL: &str = "CREATE TABLE cards (card INTEGER NOT NULL, name VARCHAR(9), PRIMARY KEY (card));
        PARTITION TABLE cards ON COLUMN card;
        CREATE TABLE lines (line INTEGER NOT NULL, PRIMARY KEY (line));
        CREATE STREAM news (text VARCHAR(9) NOT NULL);
        CREATE VIEW names (name, n) AS SELECT name, COUNT(*) FROM cards GROUP BY name;
        CREATE VIEW per_card (card, n) AS SELECT card, COUNT(*) FROM cards GROUP BY card;
        CREATE VIEW per_line (line, n) AS SELECT line, COUNT(*) FROM lines GROUP BY line;";

    #[test]
    fn only_partitions_that_can_have_rows_are_read() {
        let catalog = ddl::parse(DDL).unwrap();
        let ring = Ring::new(8);
        let check = |text: &str, params: &[Value], expected| {
            let Plan::Select(plan) = sql::plan(text, params, &catalog, 0).unwrap().remove(0) else {
                panic!()
            };
            assert_eq!(reach(&plan, &catalog, &ring), expected, "{text}");
        };
        let home = Reach::One(ring.partition_of_int(17));
        check("SELECT * FROM cards WHERE card = 17", &[], home);
        check("SELECT * FROM cards WHERE name = 'Ann' AND 17 = card", &[], home);
        check("SELECT n FROM per_card WHERE card = ?", &[Value::BigInt(17)], home);
        check("SELECT * FROM cards WHERE card = 17 OR card = 18", &[], Reach::All);
        check("SELECT * FROM cards", &[], Reach::All);
        check("SELECT * FROM names WHERE name = 'Ann'", &[], Reach::All);
        check("SELECT * FROM news", &[], Reach::All);
        check("SELECT * FROM lines", &[], Reach::One(0));
        check("SELECT * FROM per_line WHERE line = 3", &[], Reach::One(0));
    }
}
