//! The age of the rows that aggregates need, which a table's TTL must cover.

use crate::{
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Step, Window, reachable},
    program::Program,
    reads::{HistoryWindow, reach_us},
    scalar::Kind,
    signatures::Function,
    syntax::Operator,
};

impl Program {
    /// Returns each aggregate that selects rows by a fixed age, including the nested ones. An aggregate
    /// without such a window reads whichever rows are retained.
    pub fn windows(&self) -> impl Iterator<Item = HistoryWindow> {
        let code = self.code();
        code.ids().filter_map(move |id| {
            let Node::Aggregate(index) = code.node(id) else { return None };
            let aggregate = &code.aggregates[*index as usize];
            Some(HistoryWindow {
                entity: usize::from(aggregate.entity),
                history: usize::from(aggregate.history),
                reach_us: lookback_us(code, aggregate)?,
                text: self.source_text(code.info(id).origin),
            })
        })
    }
}

/// A limit on the age of a row, in microseconds.
enum AgeLimit {
    AtMost(i64),
    AtLeast(i64),
}

/// Returns the age of the oldest row that an aggregate selects, or else of the newest one.
fn lookback_us(code: &Code, aggregate: &Aggregate) -> Option<i64> {
    let in_windows = aggregate.windows.iter().filter_map(|window| match *window {
        Window::OlderThan(age_us) => Some(AgeLimit::AtLeast(age_us)),
        Window::Since(start) => {
            let start = TimeSum::new(code, aggregate, start).filter(|sum| (sum.now, sum.row) == (1, 0))?;
            Some(AgeLimit::AtMost(start.offset_us.saturating_neg()))
        }
        _ => None,
    });

    let filters = aggregate.steps.iter().filter_map(|step| match step {
        Step::Filter(condition) => Some(*condition),
        _ => None,
    });
    let conjuncts = reachable(filters.collect(), |id, pending| {
        if let Node::And(left, right) = code.node(id) {
            pending.extend([left, right]);
        }
    });
    let in_filters = conjuncts.into_iter().filter_map(|condition| age_limit(code, aggregate, condition));

    let mut oldest_us = reach_us(aggregate);
    let mut newest_us = None;
    for limit in in_windows.chain(in_filters) {
        match limit {
            AgeLimit::AtMost(age_us) => oldest_us = Some(oldest_us.map_or(age_us, |known| age_us.min(known))),
            // A row expires as soon as it is older than the TTL, so an equal TTL leaves nothing to select.
            AgeLimit::AtLeast(age_us) => newest_us = newest_us.max(Some(age_us.saturating_add(1))),
        }
    }

    oldest_us.or(newest_us)
}

/// Recognizes a window that is written as a condition, such as `now - p.at < duration("30d")`.
fn age_limit(code: &Code, aggregate: &Aggregate, condition: NodeId) -> Option<AgeLimit> {
    let Node::CompareIntegers(operator, left, right) = *code.node(condition) else { return None };
    let difference = TimeSum::new(code, aggregate, left)?.plus(-1, TimeSum::new(code, aggregate, right)?)?;

    // The age is `now` minus the row's time.
    let (operator, age_us) = match (difference.now, difference.row) {
        (1, -1) => (operator, difference.offset_us.checked_neg()?),
        (-1, 1) => (operator.mirrored(), difference.offset_us),
        _ => return None,
    };

    match operator {
        Operator::Less | Operator::LessOrEqual => Some(AgeLimit::AtMost(age_us)),
        Operator::Greater | Operator::GreaterOrEqual => Some(AgeLimit::AtLeast(age_us)),
        _ => None,
    }
}

/// A sum of multiples of `now` and of the row's time, and a constant.
#[derive(Clone, Copy, Default)]
struct TimeSum {
    now: i64,
    row: i64,
    offset_us: i64,
}

impl TimeSum {
    fn new(code: &Code, aggregate: &Aggregate, id: NodeId) -> Option<TimeSum> {
        let operand = |id| TimeSum::new(code, aggregate, id);
        match *code.node(id) {
            Node::Now => Some(TimeSum { now: 1, ..TimeSum::default() }),
            Node::Column { level: 0, location: ColumnLocation::Fixed { offset, .. }, .. }
                if offset == aggregate.time_offset =>
            {
                Some(TimeSum { row: 1, ..TimeSum::default() })
            }
            Node::Integer(offset_us) if code.kind(id) == Kind::Duration => {
                Some(TimeSum { offset_us, ..TimeSum::default() })
            }
            // The age of a row is compiled as an absolute value if events can arrive late.
            Node::Call(Function::Absolute, ref arguments) => {
                operand(arguments[0]).filter(|age| (age.now, age.row, age.offset_us) == (1, -1, 0))
            }
            Node::Arithmetic(Operator::Add, left, right) => operand(left)?.plus(1, operand(right)?),
            Node::Arithmetic(Operator::Subtract, left, right) => operand(left)?.plus(-1, operand(right)?),
            _ => None,
        }
    }

    fn plus(self, sign: i64, other: TimeSum) -> Option<TimeSum> {
        let offset_us = self.offset_us.checked_add(other.offset_us.checked_mul(sign)?)?;
        Some(TimeSum { now: self.now + sign * other.now, row: self.row + sign * other.row, offset_us })
    }
}
