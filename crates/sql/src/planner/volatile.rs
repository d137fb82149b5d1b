//! Planning of volatile functions such as RANDOM. Where the planner copies an expression or a relation that
//! calls one, all copies must see the same values.

use super::{Planner, Relation, Typed, size_of_expr};
use crate::{
    Datum, Function, SqlError, SqlType,
    error::Result,
    expression::{Expr, Volatile},
    plan::Node,
};
use sqlparser::ast::{self, TableSampleKind, TableSampleMethod};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::catalog::CompareOp;

impl<'a> Planner<'a> {
    /// Plans a call of a volatile function. Returns `None` for any other call.
    pub(super) fn volatile_call(&mut self, name: &str, arguments: &[&'a ast::Expr]) -> Result<Option<Typed>> {
        let (function, operands, sql_type) = match (name, arguments) {
            ("random", []) => (Volatile::Random, Vec::new(), SqlType::Float),
            ("gen_random_uuid", []) => (Volatile::Uuid, Vec::new(), SqlType::Uuid),
            ("clock_timestamp", []) => (Volatile::ClockTimestamp, Vec::new(), SqlType::Timestamp),
            ("pg_sleep", [seconds]) => {
                let seconds = self.expr(seconds)?;
                (Volatile::Sleep, vec![self.convert(seconds, SqlType::Float)?], SqlType::Text)
            }
            _ => return Ok(None),
        };

        Ok(Some(Typed::new(self.volatile(function, operands), sql_type)))
    }

    fn volatile(&mut self, function: Volatile, operands: Vec<Expr>) -> Expr {
        self.state.volatile_calls += 1;
        Expr::Volatile(function, self.cache(), operands)
    }

    /// Makes the copies of a volatile call share one evaluation, as `CASE RANDOM() WHEN …` requires.
    pub(super) fn share_volatile_calls(&mut self, mut typed: Typed) -> Result<Typed> {
        if self.state.volatile_calls == 0 {
            return Ok(typed);
        }

        loop {
            self.spend(8 * size_of_expr(&typed.expr))?;
            let mut seen = BTreeSet::new();
            let mut repeated = None;
            typed.expr.visit(&mut |expr| {
                if repeated.is_none() && call_site(expr).is_some_and(|site| !seen.insert(site)) {
                    repeated = Some(expr.clone());
                }
            });

            let Some(call) = repeated else { return Ok(typed) };
            let cache = self.cache();
            bind(&mut typed.expr, call_site(&call), cache);
            typed.expr = Expr::Volatile(Volatile::Bind, cache, vec![call, typed.expr]);
        }
    }

    /// Prepares a relation for being read twice. If it is volatile, its rows are stored on the first read.
    pub(super) fn repeatable(&mut self, relation: Relation) -> Result<Relation> {
        if !relation.node.is_volatile() {
            return Ok(relation);
        }

        let cache = self.cache();
        self.materialized(relation, cache)
    }

    /// Stores the rows of a relation in `cache` for the rest of the statement.
    pub(super) fn materialized(&self, Relation { node, fields }: Relation, cache: usize) -> Result<Relation> {
        if !node.outer(self.state.parameters.len()).is_empty() {
            return Err(SqlError::unsupported("reading a correlated query with a volatile function twice"));
        }

        let slots = fields.iter().map(|field| field.slot).collect();
        Ok(Relation { node: Node::Materialize { input: Box::new(node), slots, cache }, fields })
    }

    /// Applies a TABLESAMPLE clause. Both methods select each row independently.
    pub(super) fn sampled(
        &mut self,
        table: Relation,
        sample: Option<&'a TableSampleKind>,
    ) -> Result<Relation> {
        let Some(TableSampleKind::BeforeTableAlias(sample) | TableSampleKind::AfterTableAlias(sample)) =
            sample
        else {
            return Ok(table);
        };
        let ast::TableSample {
            name: Some(TableSampleMethod::Bernoulli | TableSampleMethod::System),
            quantity: Some(ast::TableSampleQuantity { value, unit: None, .. }),
            seed: None,
            bucket: None,
            offset: None,
            ..
        } = &**sample
        else {
            return Err(SqlError::unsupported("TABLESAMPLE other than BERNOULLI (n) or SYSTEM (n) alone"));
        };

        let percent = self.with_scope(Vec::new(), |planner| planner.expr(value))?;
        let fraction = Function::metered("tablesample", "any => any", |percent, _| match percent[0] {
            Datum::Float(percent @ 0.0..=100.0) => Ok(Datum::Float(percent / 100.0)),
            _ => Err(SqlError::coded("2202H", "TABLESAMPLE requires a percentage from 0 to 100")),
        });
        let fraction = Expr::Call(Arc::new(fraction), vec![self.convert(percent, SqlType::Float)?]);
        let condition = Expr::compare(CompareOp::Less, self.volatile(Volatile::Random, Vec::new()), fraction);

        Ok(Relation { node: table.node.filter(vec![condition]), ..table })
    }
}

/// Returns the number that a volatile call or subquery shares with its copies.
fn call_site(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Volatile(Volatile::Bound, ..) => None,
        Expr::Volatile(_, cache, _) => Some(*cache),
        _ => expr.subquery().filter(|subquery| subquery.is_volatile).map(|subquery| subquery.cache),
    }
}

fn bind(expr: &mut Expr, site: Option<usize>, cache: usize) {
    if call_site(expr) == site {
        *expr = Expr::Volatile(Volatile::Bound, cache, Vec::new());
    }

    for operand in expr.operands_mut() {
        bind(operand, site, cache);
    }
}
