//! The in-process Tollgate contender: compiled CEL rules over the store of a single partition.

use super::{
    Engine, Pass, Task,
    payments::{COLUMNS, FIELDS, Payment, WINDOWS, field_name},
    rules::Rule,
    workload::Workload,
};
use crate::clock;
use anyhow::Context as _;
use std::{fmt::Write as _, ops::RangeInclusive};
use tollgate_cel::{
    Compiler, Entity, EventHistory, ExpressionId, Names, Observations, Program, RuleInputs, Variable,
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl,
    row::RowRef,
    types::Type,
    value::Value,
};
use tollgate_storage::{History, Store};

const WORKLOADS: [Workload; 5] = [
    Workload::Windows,
    Workload::Rules(100),
    Workload::Rules(1_000),
    Workload::Decisions(100),
    Workload::Decisions(1_000),
];

const DDL: &str =
    "CREATE TABLE payments (user_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, amount BIGINT NOT NULL);
    PARTITION TABLE payments ON COLUMN user_id;
    CREATE INDEX payments_of_user ON payments (user_id, at);";

const PAYMENTS: TableId = 0;

pub(in crate::risk) struct Tollgate {
    catalog: Catalog,
}

impl Tollgate {
    pub(in crate::risk) fn start() -> anyhow::Result<Tollgate> {
        Ok(Tollgate { catalog: ddl::parse(DDL)? })
    }

    /// Compiles the rule conditions, or the window aggregates for `Workload::Windows`.
    fn compile(&self, workload: Workload, rules: &[Rule]) -> anyhow::Result<(Program, Vec<ExpressionId>)> {
        let has_windows = !matches!(workload, Workload::Rules(_));
        let input_fields = if has_windows { COLUMNS.len() } else { FIELDS };
        let variable = |name: String| Variable { name, column_type: Type::BigInt, nullable: false };
        let history = EventHistory { name: "payments".to_owned(), table: PAYMENTS, time: 1 };
        let user =
            Entity { name: "user".to_owned(), row: None, histories: vec![history], ledgers: Vec::new() };
        let names = Names {
            catalog: &self.catalog,
            variables: (0..input_fields).map(|field| variable(field_name(field))).collect(),
            entities: vec![user],
            lists: Vec::new(),
            files: &[],
        };

        let mut compiler = Compiler::new(names);
        let mut expressions = Vec::new();
        if workload == Workload::Windows {
            for field in COLUMNS.len()..FIELDS {
                expressions.push(compiler.value(&expression(field))?);
            }
        }

        for rule in rules {
            let mut text = String::new();
            for condition in &rule.conditions {
                let separator = if text.is_empty() { "" } else { " && " };
                let field =
                    if has_windows { expression(condition.field) } else { field_name(condition.field) };
                let _ = write!(text, "{separator}{field} >= {}", condition.limit);
            }
            expressions.push(compiler.condition(&text).with_context(|| text.clone())?);
        }

        Ok((compiler.finish(), expressions))
    }
}

/// Returns the CEL expression for a field. Window fields are computed from the user's payment history.
fn expression(field: usize) -> String {
    match field.checked_sub(COLUMNS.len()) {
        None => COLUMNS[field].to_owned(),
        Some(value) => {
            let width = WINDOWS[value / 2].0;
            let end = ["size()", "map(p, p.amount).sum()"][value % 2];
            format!("user.payments.within(\"{width}\").{end}")
        }
    }
}

struct Payments<'a> {
    store: &'a Store,
    user: i64,
}

impl RuleInputs for Payments<'_> {
    fn is_known(&self, _entity: usize) -> bool {
        true
    }

    fn row(&self, _entity: usize) -> Option<RowRef<'_>> {
        None
    }

    fn visit_history<'a>(
        &'a self,
        _entity: usize,
        _history: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        self.store.history(PAYMENTS, self.user).up_to(*times.end()).visit(visit);
    }

    fn contiguous_rows(
        &self,
        _entity: usize,
        _history: usize,
        times: RangeInclusive<i64>,
    ) -> Option<History<'_>> {
        Some(self.store.history(PAYMENTS, self.user).up_to(*times.end()))
    }

    fn is_listed(&self, _list: usize, _value: &Value) -> bool {
        false
    }
}

impl Engine for Tollgate {
    fn version(&self) -> &str {
        concat!("tollgate ", env!("CARGO_PKG_VERSION"), ", in process")
    }

    fn workloads(&self) -> &[Workload] {
        &WORKLOADS
    }

    fn evaluate(&self, workload: Workload, task: &Task, seconds: f64) -> anyhow::Result<Vec<Pass>> {
        let (program, expressions) = self.compile(workload, &task.rules)?;
        let input_fields = if matches!(workload, Workload::Rules(_)) { FIELDS } else { COLUMNS.len() };
        let mut event = vec![Value::Null; input_fields];
        let mut observations = Observations::default();
        let mut effects = Vec::new();
        let until_ns = clock::now_ns() + (seconds * 1e9) as u64;
        let mut passes = Vec::new();

        while passes.is_empty() || clock::now_ns() < until_ns {
            let mut store = Store::new(self.catalog.clone().into());
            let start_ns = clock::now_ns();
            let mut sum = 0_i64;
            for (payment, number) in task.payments.iter().zip(1_i64..) {
                for (value, field) in event.iter_mut().zip(&payment.fields) {
                    *value = Value::BigInt(*field);
                }

                let at_us = payment.at_ms * 1000;
                program.observe_into(
                    &mut observations,
                    &event,
                    at_us,
                    &Payments { store: &store, user: payment.user },
                );

                let found = payment_checksum(&program, &expressions, workload, &event, at_us, &observations)?;
                sum = sum.wrapping_add(number.wrapping_mul(found));
                if !matches!(workload, Workload::Rules(_)) {
                    store_payment(&mut store, payment)?;
                    effects.clear();
                    store.drain_effects_into(&mut effects);
                }
            }

            let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
            passes.push(Pass { payments_per_s: task.payments.len() as f64 / seconds, checksum: sum });
        }

        Ok(passes)
    }
}

/// Evaluates one payment and returns the sum of `position * value` over its results.
fn payment_checksum(
    program: &Program,
    expressions: &[ExpressionId],
    workload: Workload,
    event: &[Value],
    at_us: i64,
    observations: &Observations,
) -> anyhow::Result<i64> {
    if workload != Workload::Windows {
        return Ok(program
            .evaluate(event, at_us, observations)
            .hits()
            .map(|hit| hit.position() as i64 + 1)
            .sum());
    }

    let mut sum = 0_i64;
    for (id, position) in expressions.iter().zip(1..) {
        sum += position * program.value(*id, event, at_us, observations)?.as_integer().unwrap_or(0);
    }

    Ok(sum)
}

/// Adds the payment to the user's history.
fn store_payment(store: &mut Store, payment: &Payment) -> anyhow::Result<()> {
    let mut fixed = [0; 24];
    fixed[..8].copy_from_slice(&payment.user.to_le_bytes());
    fixed[8..16].copy_from_slice(&(payment.at_ms * 1000).to_le_bytes());
    fixed[16..].copy_from_slice(&payment.fields[0].to_le_bytes());
    store.insert(PAYMENTS, RowRef { fixed: &fixed, tail: &[] })?;
    store.release_to(store.mark());
    Ok(())
}
