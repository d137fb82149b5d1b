//! Measures the CPU time between two reports of a SQL function to its budget.

use super::{Costs, literals};
use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};
use tollgate_schema::catalog::Catalog;
use tollgate_sql::{
    Conventions, Datum, Environment, Function, Partitions, PlanBudget, PlanContext, Random, Script, SqlError,
    SqlType, Statement, Usage,
    budget::{Budget, interrupt, interruptible, meter},
    functions::{self, Pattern},
    plan,
    postgres::{self, Resolved, UTC},
};
use tollgate_sys::clock::thread_time;

const LENGTH: usize = 20_000;

/// The CPU time after which a function is canceled at its next report.
const TIMEOUT: Duration = Duration::from_millis(5);

/// The number of argument lists per overload.
const CALLS: usize = 12;

/// Returns worst cases for searches, patterns, formats, parsers and arithmetic.
fn texts() -> Vec<String> {
    let list = |item: &dyn Fn(usize) -> String| Vec::from_iter((0..LENGTH / 8).map(item)).join(",");
    vec![
        "a".repeat(LENGTH),
        "a".repeat(LENGTH / 2) + "b",
        "a".to_string(),
        "%a".repeat(LENGTH / 2) + "b",
        "a|a*b".to_string(),
        "(a{30}){30}[bc]".to_string(),
        "é ".repeat(LENGTH / 2),
        "YYYY9".repeat(LENGTH / 5),
        "%1$999999s".repeat(LENGTH / 10),
        "9".repeat(999),
        format!("0.{}", "9".repeat(999)),
        "1e-999".to_string(),
        "1000000".to_string(),
        "2147483647".to_string(),
        "-32768".to_string(),
        "999".to_string(),
        "9999-12-31 23:59:59".to_string(),
        "0001-01-01".to_string(),
        "23:59:59".to_string(),
        "2147483647 days".to_string(),
        "true".to_string(),
        "a0eebc999c0b4ef8bb6d6bb9bd380a11".to_string(),
        format!("[{}]", vec!["9e999"; 300].join(",")),
        format!("[{}]", list(&|number| number.to_string())),
        format!("{{{}}}", list(&|number| format!("\"k{number}\":1"))),
        format!("{{{}}}", list(&|number| number.to_string())),
        "{}".to_string(),
    ]
}

/// The values of each type that can be parsed from [`texts`].
#[derive(Default)]
struct Samples(BTreeMap<SqlType, Vec<Datum>>);

impl Samples {
    /// Returns the arguments for call `number`. Each call combines the samples differently.
    fn arguments(&mut self, types: &[SqlType], number: usize) -> Option<Vec<Datum>> {
        let argument = |(position, &to): (usize, &SqlType)| {
            let parse = || texts().iter().filter_map(|text| postgres::input(text, to, &UTC).ok()).collect();
            let samples = self.0.entry(to).or_insert_with(parse);

            // Later arguments are often patterns, so the first one stays long for half of the calls.
            let index = match (position, number % 2) {
                (0, 0) if types.len() > 1 => 0,
                (0, _) => samples.len().saturating_sub(1 + number / 2),
                _ => number / 2 + number % 2 * (position + 5),
            };
            samples.get(index.checked_rem(samples.len())?).cloned()
        };
        types.iter().enumerate().map(argument).collect()
    }
}

/// Runs `work` with a callback that cancels it, and returns the longest CPU time between two callbacks.
fn longest_gap(work: impl FnOnce(&mut dyn FnMut(Usage) -> Result<(), SqlError>)) -> Duration {
    let start = thread_time();
    let previous = Cell::new(start);
    let longest = Rc::new(Cell::new(Duration::ZERO));

    let gap = longest.clone();
    let report = Rc::new(move || {
        let now = thread_time();
        gap.set(gap.get().max(now.saturating_sub(previous.replace(now))));
        if now < start + TIMEOUT { Ok(()) } else { Err(SqlError::value("timeout")) }
    });

    let metered = report.clone();
    let _meter = meter::install(Some(Rc::new(move |_| metered().unwrap_or_else(|error| interrupt(error)))));
    let _ = interruptible(|| work(&mut |_| report()));
    let _ = report();
    longest.get()
}

fn parameter_types(function: &Function) -> Vec<SqlType> {
    let sql_type = |pattern: &Pattern| match pattern {
        Pattern::Type(sql_type) => *sql_type,
        Pattern::Number => SqlType::Decimal,
        Pattern::Unit => SqlType::BigInt,
        Pattern::Any | Pattern::Printable | Pattern::Same => SqlType::Text,
    };
    function.parameters.iter().map(sql_type).collect()
}

pub(super) fn measure(costs: &mut Costs) {
    let mut samples = Samples::default();
    let voltdb = functions::function_names().flat_map(functions::named).map(Resolved::Scalar);
    for overload in postgres::all_overloads(SqlType::Text).chain(voltdb) {
        let (name, types) = match &overload {
            Resolved::Scalar(function) => (&function.name, parameter_types(function)),
            Resolved::Set(function) => (&function.name, function.parameters.clone()),
        };

        for number in 0..CALLS {
            let mut arguments =
                samples.arguments(&types, number).unwrap_or_else(|| panic!("{name}{types:?}"));
            let time = longest_gap(|watch| {
                let budget = &mut Budget::new(usize::MAX, watch);
                match &overload {
                    Resolved::Scalar(function) => {
                        // Only the planner produces units.
                        for (argument, pattern) in arguments.iter_mut().zip(&function.parameters) {
                            if *pattern == Pattern::Unit {
                                *argument = Datum::Integer(0);
                            }
                        }
                        drop((function.code)(&arguments, budget));
                    }
                    Resolved::Set(function) => {
                        drop((function.code)(&arguments, budget).map(|mut rows| rows.next()))
                    }
                }
            });
            costs.record("function", name, time);
        }
    }

    let aggregates = include_str!("../../../crates/sql/src/planner/aggregate.rs");
    let windows = include_str!("../../../crates/sql/src/planner/window.rs");
    let names = literals(aggregates, "fn aggregate_kind", "\n}")
        .chain(["json_agg", "jsonb_agg", "json_object_agg", "jsonb_object_agg"])
        .chain(literals(windows, "match (name, operands.len())", "(_, count)"));
    for name in names {
        let times = AGGREGATE_CALLS.iter().filter_map(|call| run_query(&format!("{name}{call}")));
        costs.record("aggregate", name, times.max().unwrap_or_else(|| panic!("no input suits {name}")));
    }
}

/// The arguments and clauses with which aggregate and window functions are tried.
const AGGREGATE_CALLS: &[&str] = &[
    "(huge)",
    "(n)",
    "(n > 0)",
    "(long)",
    "(n, n)",
    "(long, long)",
    "(0.5) WITHIN GROUP (ORDER BY n)",
    "() WITHIN GROUP (ORDER BY long)",
    "() OVER (ORDER BY long)",
    "(n) OVER (ORDER BY n ROWS BETWEEN 999 PRECEDING AND 999 FOLLOWING)",
    "(long, n) OVER (ORDER BY n)",
];

/// Evaluates `call` over rows with large values. Returns `None` if it is invalid.
fn run_query(call: &str) -> Option<Duration> {
    let text = format!(
        "SELECT {call} FROM (SELECT n, 9e499 + n AS huge, repeat('a', 999) || n AS long \
         FROM generate_series(1, 1000) n) rows"
    );
    let script = Script::parse_as(&text, Conventions::PostgreSql, &PlanBudget::default()).ok()??;
    let catalog = Catalog::default();
    let context = PlanContext { conventions: Conventions::PostgreSql, ..PlanContext::new(&catalog) };
    let Statement::Query(query) = plan(&script, &context).ok()?.statements.remove(0) else { return None };

    Some(longest_gap(|watch| {
        let mut environment = Environment {
            parameters: &[],
            now_us: 0,
            random: Random::new(1),
            clock: None,
            ring: None,
            memory_bytes: 256 << 20,
            // The timeout would end the query while it is still reading its input.
            watch: &mut |usage| watch(usage).or(Ok(())),
        };
        drop(query.execute(Partitions::Snapshots(&[]), &mut environment, usize::MAX));
    }))
}
