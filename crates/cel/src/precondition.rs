//! A cheap test that skips evaluation when a history has too few rows for any condition to be true.
//!
//! A rule such as "ten entries in an hour" cannot match an entity with few events, which is the common case.
//! The test reads only the timestamps of the newest rows.

use crate::{
    aggregate::Range,
    cases::{Comparison, Constant, Key, cases},
    code::{Aggregate, Code, Node, NodeId, Reducer, reachable},
    inputs::RuleInputs,
    syntax::Operator,
};

/// The maximum number of rows to inspect. Larger row requirements are capped at this value.
const ROWS_MAX: i128 = 64;

#[derive(Debug)]
pub(crate) struct Precondition {
    entity: u16,
    history: u16,
    time_offset: usize,
    /// The range that covers all counted windows, relative to the event time.
    range: Range,
    /// Window starts relative to the event time. Entry `i` is the earliest start among the conditions that
    /// require `i + 1` rows, or `None` if there is no such condition. The precondition is met if, for some
    /// `i`, row `i` (counting from the newest) is later than entry `i`.
    after_us: Vec<Option<i64>>,
}

impl Precondition {
    /// Derives the precondition. Returns `None` unless every case of every condition requires rows from the
    /// same history.
    pub(crate) fn new(code: &Code, conditions: impl Iterator<Item = NodeId>) -> Option<Precondition> {
        let mut found: Option<Precondition> = None;
        for condition in conditions {
            for case in cases(code, condition, false)? {
                let (aggregate, range, rows) = case.iter().find_map(|part| rows_needed(code, part))?;
                let Aggregate { entity, history, time_offset, .. } = *aggregate;
                let time_offset = time_offset as usize;
                let after_us = Vec::new();
                let merged =
                    found.get_or_insert(Precondition { entity, history, time_offset, range, after_us });
                if merged.entity != entity || merged.history != history {
                    return None;
                }

                merged.range = merged.range.widened(range);
                merged.after_us.resize(merged.after_us.len().max(rows), None);
                let after_us = merged.after_us[rows - 1].get_or_insert(range.after_us);
                *after_us = range.after_us.min(*after_us);
            }
        }

        // Counting every later row is cheaper than finding out which windows cover it.
        if let Some(found) = found.as_mut().filter(|_| code.late_time_field.is_some()) {
            found.range.until_us = i64::MAX;
        }

        found
    }

    /// Returns whether the history has enough rows for an event at `at_us`.
    #[inline]
    pub(crate) fn is_met(&self, at_us: i64, inputs: &impl RuleInputs) -> bool {
        let range = self.range.at(at_us);
        let mut limits = self.after_us.iter();
        let mut is_met = false;
        let entity = usize::from(self.entity);
        let history = usize::from(self.history);

        inputs.visit_history_without_strings(entity, history, range.times(), |row| {
            let Some(limit) = limits.next() else { return false };
            let time_us = row.integer(self.time_offset, 8);
            is_met = limit.is_some_and(|after_us| time_us > at_us.saturating_add(after_us));
            !is_met && time_us > range.after_us
        });
        inputs.take_truncation() || is_met
    }
}

/// Returns the aggregate, relative time range and minimum row count that a comparison requires, or `None` if
/// it is not known to require any rows.
fn rows_needed<'a>(code: &'a Code, comparison: &Comparison) -> Option<(&'a Aggregate, Range, usize)> {
    let Constant { value, operator, key: Key::Number(key) } = comparison.constant.as_ref()? else {
        return None;
    };

    let Node::Observed(query) = code.node(*value) else { return None };
    let Node::Aggregate(index) = code.node(code.queries[usize::from(*query)]) else { return None };
    let aggregate = &code.aggregates[*index as usize];
    let rows = match (aggregate.reducer, operator) {
        (Reducer::Size | Reducer::Exists, Operator::Equal | Operator::GreaterOrEqual) => *key,
        (Reducer::Size, Operator::Greater) => key + 1,
        _ => return None,
    };

    let range = Range::relative(&aggregate.windows)?;
    // A rule whose arithmetic overflows is treated as a match, and a single row is enough to cause an
    // overflow.
    let mut roots = Vec::new();
    aggregate.visit_row_parts(|part| roots.push(part));

    let rows_max = if may_overflow(code, roots) { 1 } else { ROWS_MAX };
    (rows > 0).then_some((aggregate, range, rows.min(rows_max) as usize))
}

/// Returns whether evaluating any of `roots` can overflow.
pub(crate) fn may_overflow(code: &Code, roots: Vec<NodeId>) -> bool {
    let parts = reachable(roots, |id, pending| code.visit_parts(id, |part| pending.push(part)));
    parts.into_iter().any(|id| {
        matches!(
            code.node(id),
            Node::Arithmetic(..)
                | Node::Negative(_)
                | Node::Converted(_)
                | Node::Call(..)
                | Node::Aggregate(_)
                | Node::Observed(_)
        )
    })
}
