//! Query planning. Queries are ordered by their dependencies, and aggregates over the same history share a
//! scan.

use crate::{
    code::{Code, Node, NodeId, reachable},
    evaluate::Scope,
    inputs::RuleInputs,
    observed::Observed,
    scan::HistoryScan,
    totals::WindowTotals,
};
use std::sync::Arc;
use tollgate_schema::value::Value;

/// The steps that execute a program's queries. Each step depends only on the results of earlier steps.
#[derive(Debug)]
pub(crate) struct Plan {
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    /// The ID of the first of `count` consecutive queries that this step executes.
    first: usize,
    count: usize,
    /// The history scan, or `None` if the step is a single non-aggregate query.
    scan: Option<HistoryScan>,
    /// Running totals that replace all or part of the scan for long histories.
    totals: Option<WindowTotals>,
}

impl Plan {
    /// Builds the plan and renumbers the queries of `code` in execution order.
    pub(crate) fn new(mut code: Code) -> (Arc<Code>, Plan) {
        let groups = groups(&code);
        let order: Vec<usize> = groups.iter().flatten().copied().collect();
        code.reorder_queries(&order);
        let code = Arc::new(code);
        let mut first = 0;
        let steps = groups.iter().map(|group| {
            let mut scan: Option<HistoryScan> = None;
            let mut queries = Vec::new();
            for query in first..first + group.len() {
                if let Node::Aggregate(aggregate) = code.node(code.queries[query]) {
                    let index = *aggregate as usize;
                    let scan = scan.get_or_insert_with(|| HistoryScan::new(&code.aggregates[index]));
                    scan.add(&code, query, index);
                    queries.push((query, index));
                }
            }
            let step = Step { first, count: group.len(), scan, totals: WindowTotals::new(&code, &queries) };
            first += group.len();
            step
        });
        let steps = steps.collect();
        (code, Plan { steps })
    }

    /// Executes all queries and overwrites `results`, which must have one entry per query.
    pub(crate) fn observe(
        &self,
        code: &Code,
        event: &[Value],
        at_us: i64,
        inputs: &impl RuleInputs,
        results: &mut [Observed],
    ) {
        for step in &self.steps {
            let (computed, pending) = results.split_at_mut(step.first);
            let scope = Scope::new(code, event, at_us, computed, &inputs);
            let pending = &mut pending[..step.count];
            match (&step.scan, &step.totals) {
                (Some(scan), Some(totals)) => totals.observe(scan, &scope, inputs, step.first, pending),
                (Some(scan), None) => _ = scan.observe(&scope, inputs, step.first, pending),
                (None, _) => pending[0] = scope.observation(code.queries[step.first]),
            }
        }
    }
}

/// A dependency level, the entity and history to scan (if any), and the query IDs.
type Group = (usize, Option<(u16, u16)>, Vec<usize>);

/// Groups the queries that can share a scan, and returns the groups in dependency order.
fn groups(code: &Code) -> Vec<Vec<usize>> {
    let mut levels = vec![0_usize; code.queries.len()];
    let mut groups: Vec<Group> = Vec::new();
    for (query, node) in code.queries.iter().enumerate() {
        let level = dependencies(code, *node).into_iter().map(|needed| levels[needed] + 1).max().unwrap_or(0);
        levels[query] = level;
        let history = match code.node(*node) {
            Node::Aggregate(aggregate) => {
                let aggregate = &code.aggregates[*aggregate as usize];
                Some((aggregate.entity, aggregate.history))
            }
            _ => None,
        };
        let group = groups
            .iter_mut()
            .find(|(other, source, _)| history.is_some() && (*other, *source) == (level, history));
        match group {
            Some((_, _, queries)) => queries.push(query),
            None => groups.push((level, history, vec![query])),
        }
    }
    groups.sort_by_key(|(level, ..)| *level);
    groups.into_iter().map(|(_, _, queries)| queries).collect()
}

/// Returns the queries that `node` depends on.
fn dependencies(code: &Code, node: NodeId) -> Vec<usize> {
    let parts = reachable(vec![node], |node, pending| code.visit_parts(node, |part| pending.push(part)));
    let query = |part| match code.node(part) {
        Node::Observed(query) => Some(usize::from(*query)),
        _ => None,
    };
    parts.into_iter().filter_map(query).collect()
}
