//! What a history must at least hold for any condition of a program to hit. Rules that count events ("ten
//! entries in an hour") cannot hit for an entity with few of them, and most entities have few. The times of
//! its newest rows say so; nothing has to be filtered, counted or compared.

use crate::{
    aggregate::Range,
    cases::{Comparison, Constant, Key, cases},
    code::{Aggregate, Code, Node, NodeId, Reducer, reached},
    inputs::RuleInputs,
    syntax::Operator,
};

/// A condition that needs more rows is treated as if it needed so many.
const ROWS_MAX: i128 = 64;

#[derive(Debug)]
pub(crate) struct Precondition {
    entity: u16,
    history: u16,
    time_offset: usize,
    /// The times that any condition counts, around an event at time 0.
    range: Range,
    /// For the newest row, the one before it and so on: a condition may hit if the row is after this time,
    /// for an event at time 0. `None`: no condition needs just so many rows.
    after_us: Vec<Option<i64>>,
}

impl Precondition {
    /// `None` unless each case of each condition needs some rows of one and the same history.
    pub(crate) fn new(code: &Code, conditions: impl Iterator<Item = NodeId>) -> Option<Precondition> {
        let mut found: Option<Precondition> = None;
        for condition in conditions {
            for case in cases(code, condition, false)? {
                let (aggregate, range, rows) = case.iter().find_map(|part| rows_needed(code, part))?;
                let Aggregate { entity, history, time_offset, .. } = *aggregate;
                let (time_offset, after_us) = (time_offset as usize, Vec::new());
                let all = found.get_or_insert(Precondition { entity, history, time_offset, range, after_us });
                if (all.entity, all.history) != (entity, history) {
                    return None;
                }
                all.range = all.range.widened(range);
                all.after_us.resize(all.after_us.len().max(rows), None);
                let after_us = all.after_us[rows - 1].get_or_insert(range.after_us);
                *after_us = range.after_us.min(*after_us);
            }
        }
        found
    }

    /// Whether the history has enough rows for an event at that time.
    #[inline]
    pub(crate) fn is_met(&self, at_us: i64, facts: &impl RuleInputs) -> bool {
        let range = self.range.at(at_us);
        let (mut limits, mut is_met) = (self.after_us.iter(), false);
        let (entity, history) = (usize::from(self.entity), usize::from(self.history));
        facts.visit_history_without_strings(entity, history, range.until_us, |row| {
            let Some(limit) = limits.next() else { return false };
            let time_us = row.integer(self.time_offset, 8);
            is_met = limit.is_some_and(|after_us| time_us > at_us.saturating_add(after_us));
            !is_met && time_us > range.after_us
        });
        is_met
    }
}

/// What a comparison counts, in which times, and how many rows there must be for it to hold: at least one.
fn rows_needed<'a>(code: &'a Code, comparison: &Comparison) -> Option<(&'a Aggregate, Range, usize)> {
    let Constant { value, operator, key: Key::Number(key) } = comparison.constant.as_ref()? else {
        return None;
    };
    let Node::Observed(question) = code.node(*value) else { return None };
    let Node::Aggregate(place) = code.node(code.questions[usize::from(*question)]) else { return None };
    let aggregate = &code.aggregates[*place as usize];
    let rows = match (aggregate.end, operator) {
        (Reducer::Size | Reducer::Exists, Operator::Equal | Operator::GreaterOrEqual) => *key,
        (Reducer::Size, Operator::Greater) => key + 1,
        _ => return None,
    };
    let range = Range::around_event(&aggregate.windows)?;
    // A rule hits if it overflows, and one row is enough for that.
    let rows_max = if may_overflow(code, aggregate) { 1 } else { ROWS_MAX };
    (rows > 0).then_some((aggregate, range, rows.min(rows_max) as usize))
}

fn may_overflow(code: &Code, aggregate: &Aggregate) -> bool {
    let mut roots = Vec::new();
    aggregate.visit_row_parts(|part| roots.push(part));
    let parts = reached(roots, |id, open| code.visit_parts(id, |part| open.push(part)));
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
