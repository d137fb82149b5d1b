//! Query planning. Queries are ordered by their dependencies, and aggregates over the same history share a
//! scan.

use crate::{
    code::{Code, Node, NodeId, Window, reachable},
    evaluate::{NoValue, Scope},
    hot::HotQueries,
    inputs::RuleInputs,
    observed::Observed,
    scan::HistoryScan,
    totals::{Signatures, WindowTotals},
};
use std::{collections::BTreeMap, ops::Range, sync::Arc};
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
    /// The aggregates that can use running totals.
    totals: Option<WindowTotals>,
    /// The other aggregates. A step without any aggregates is a single query of another kind.
    others: Option<HotQueries>,
    /// One scan for all aggregates of a short history, if the step has both kinds.
    shared: Option<HistoryScan>,
    /// Pairs of a query and an earlier query that it reads. Models and `since` accept missing values, so an
    /// exceeded scan limit is propagated explicitly.
    dependencies: Vec<(usize, usize)>,
    /// Pairs of a query and the argument of its `since`. A shared scan reports any failure of that argument
    /// as a missing value, so an overflow is also propagated explicitly.
    starts: Vec<(usize, NodeId)>,
    /// The index of one aggregate for each history whose later rows the step covers.
    late_histories: Vec<usize>,
}

impl Step {
    fn new(code: &Arc<Code>, first: usize, count: usize) -> Step {
        let mut queries = Vec::new();
        let mut pairs = Vec::new();
        let mut starts = Vec::new();
        let mut signatures = Signatures::new(code);
        for query in first..first + count {
            pairs.extend(dependencies(code, code.queries[query]).into_iter().map(|other| (query, other)));
            if let Node::Aggregate(index) = code.node(code.queries[query]) {
                queries.push((query, *index as usize));
                for window in &code.aggregates[*index as usize].windows {
                    if let Window::Since(start) = window {
                        starts.push((query, *start));
                    }
                }
            }
        }

        let (additive, others): (Vec<_>, Vec<_>) = queries
            .iter()
            .partition(|(_, index)| signatures.of_aggregate(&code.aggregates[*index]).is_some());
        let totals = WindowTotals::new(code, &additive);
        let others = HotQueries::new(code, &others);
        let has_both_kinds = totals.is_some() && others.is_some();
        let shared = if has_both_kinds { HistoryScan::new(code, &queries) } else { None };
        let late_histories = late_histories(code, &code.queries[first..first + count]);
        Step { first, count, totals, others, shared, dependencies: pairs, starts, late_histories }
    }

    /// Returns the newest timestamp among the event and the rows that the step can read.
    #[inline]
    fn latest_us(&self, code: &Code, at_us: i64, inputs: &impl RuleInputs) -> i64 {
        let mut latest_us = at_us;
        for aggregate in self.late_histories.iter().map(|index| &code.aggregates[*index]) {
            let entity = usize::from(aggregate.entity);
            if inputs.has_later_rows() && inputs.is_known(entity) {
                let times = at_us.saturating_add(1)..=i64::MAX;
                inputs.visit_history_without_strings(entity, aggregate.history.into(), times, |row| {
                    latest_us = latest_us.max(aggregate.time_of(row));
                    false
                });
            }
        }

        latest_us
    }

    #[inline]
    fn observe<'a>(&'a self, scope: &Scope<'a>, inputs: &'a impl RuleInputs, results: &mut [Observed]) {
        if let Some(scan) = &self.shared
            && let Some(totals) = &self.totals
            && let Some(others) = &self.others
            && let timeline = scan.timeline(inputs)
            && !totals.is_cached(timeline)
            && let Some(rows_max) = others.shared_rows_max(timeline)
            && let Some(rows) = scan.observe(scope, inputs, rows_max, self.first, results)
        {
            totals.build_if_long(timeline, scope, rows, inputs.window_limit());
            return;
        }

        if let Some(totals) = &self.totals {
            totals.observe(scope, inputs, self.first, results);
        }

        match &self.others {
            Some(others) => others.observe(scope, inputs, self.first, results),
            None if self.totals.is_none() => results[0] = scope.observation(scope.code.queries[self.first]),
            None => {}
        }
    }
}

impl Plan {
    /// Builds the plan and renumbers the queries of `code` in execution order.
    pub(crate) fn new(mut code: Code) -> (Arc<Code>, Plan) {
        let groups = groups(&code);
        let order: Vec<usize> = groups.iter().flatten().copied().collect();
        code.reorder_queries(&order);

        let code = Arc::new(code);
        let mut first = 0;
        let mut steps = Vec::with_capacity(groups.len());
        for group in &groups {
            steps.push(Step::new(&code, first, group.len()));
            first += group.len();
        }

        (code, Plan { steps })
    }

    /// Executes the steps that have a selected query and overwrites their `results`, which must have one
    /// entry per query. A step reads one history, so this can observe some entities and retain the results
    /// for the others.
    pub(crate) fn observe(
        &self,
        code: &Code,
        event: &[Value],
        at_us: i64,
        inputs: &impl RuleInputs,
        is_selected: impl Fn(Range<usize>) -> bool,
        results: &mut [Observed],
    ) {
        for step in self.steps.iter().filter(|step| is_selected(step.first..step.first + step.count)) {
            let (computed, pending) = results.split_at_mut(step.first);
            let latest_us = step.latest_us(code, at_us, inputs);
            let scope = Scope { latest_us, ..Scope::new(code, event, at_us, computed, &inputs) };
            let pending = &mut pending[..step.count];
            step.observe(&scope, inputs, pending);
            if inputs.take_truncation() {
                pending.fill(Observed::ScanLimit);
            }

            for &(query, start) in &step.starts {
                let result = &mut pending[query - step.first];
                if matches!(result, Observed::Missing) && scope.integer(start) == Err(NoValue::Overflow) {
                    *result = Observed::Overflow;
                }
            }

            for &(query, other) in &step.dependencies {
                if matches!(computed[other], Observed::ScanLimit) {
                    pending[query - step.first] = Observed::ScanLimit;
                }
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
            .find(|(other, source, _)| history.is_some() && *other == level && *source == history);
        match group {
            Some((_, _, queries)) => queries.push(query),
            None => groups.push((level, history, vec![query])),
        }
    }

    groups.sort_by_key(|(level, ..)| *level);
    groups.into_iter().map(|(_, _, queries)| queries).collect()
}

/// Returns [`Step::late_histories`] for the given queries, including the histories of their nested scans.
fn late_histories(code: &Code, queries: &[NodeId]) -> Vec<usize> {
    if code.late_time_field.is_none() {
        return Vec::new();
    }

    let parts =
        reachable(queries.to_vec(), |node, pending| code.visit_parts(node, |part| pending.push(part)));
    let histories = parts.into_iter().filter_map(|part| {
        let Node::Aggregate(index) = *code.node(part) else { return None };
        let aggregate = &code.aggregates[index as usize];
        Some(((aggregate.entity, aggregate.history), index as usize))
    });
    BTreeMap::from_iter(histories).into_values().collect()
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
