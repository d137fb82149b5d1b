//! Splits the leading filters of an aggregate into conjuncts, and classifies each by what it depends on.

use crate::{
    aggregate::Range,
    budget,
    code::{Aggregate, Code, Node, NodeId, Step, reachable},
    evaluate::{NoValue, Outcome, Scope},
    inputs::NoInputs,
    precondition::may_overflow,
    scalar::Kind,
    signatures::Function,
    syntax::Operator,
    totals::{SUMMAND_STEPS, Signatures},
};
use tollgate_schema::row::RowRef;

/// The condition `value <operator> operand`. The value depends only on the row, and the operand does not.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    pub(super) value: NodeId,
    pub(super) operator: Operator,
    pub(super) operand: NodeId,
    /// Whether a row without a value passes, as in the search for a counterexample to `all`.
    pub(super) accepts_null: bool,
    /// A row-independent alternative, as in `!given(device) || p.device != device`.
    pub(super) bypass: Option<NodeId>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Conjunct {
    /// A condition that depends only on the row.
    Row(NodeId),
    /// A condition that does not depend on the row.
    Event(NodeId),
    Comparison(Comparison),
    /// `p.at <operator> operand`, or `p.at <operator> now - operand` if the operand is a duration.
    Time(Operator, NodeId),
    Other,
}

/// The conjuncts of each filter that precedes the first `recent` or `session` step or nested scan.
#[derive(Debug)]
pub(super) struct Conditions {
    pub(super) filters: Vec<Vec<Conjunct>>,
}

/// Evaluates expressions that depend only on `row`. Exceeding the steps for one row counts as an overflow.
pub(super) fn with_row<T>(
    code: &Code,
    aggregate: &Aggregate,
    row: RowRef<'_>,
    evaluate: impl FnOnce(&Scope<'_>) -> Outcome<T>,
) -> Outcome<T> {
    let mut scope = Scope::new(code, &[], 0, &[], &NoInputs).inner();
    scope.set_row(row);
    let (result, steps) = budget::measure(SUMMAND_STEPS, || evaluate(&scope));
    budget::charge(steps + code.row_weight(aggregate));
    result.unwrap_or(Err(NoValue::Overflow))
}

impl Conditions {
    pub(super) fn new(code: &Code, aggregate: &Aggregate, signatures: &mut Signatures<'_>) -> Conditions {
        // Narrowing the window must not hide a failure of an earlier filter, or change the rounding.
        let mut filters = Vec::new();
        let mut may_narrow = !aggregate.is_rounded(code);
        for step in &aggregate.steps {
            let Step::Filter(condition) = *step else { break };
            // Skipping rows would change the number of rows that nested scans count toward their limit.
            let parts = reachable(vec![condition], |id, next| code.visit_parts(id, |part| next.push(part)));
            if parts.into_iter().any(|part| matches!(code.node(part), Node::Aggregate(_))) {
                break;
            }

            let mut conjuncts = Vec::new();
            let mut pending = vec![condition];
            while let Some(node) = pending.pop() {
                if signatures.of_node(node).is_some() {
                    conjuncts.push(Conjunct::Row(node));
                } else if code.info(node).levels == 0 {
                    conjuncts.push(Conjunct::Event(node));
                } else if let Node::And(left, right) = *code.node(node) {
                    pending.extend([right, left]);
                } else {
                    conjuncts.push(match Comparison::new(code, node) {
                        Some(comparison)
                            if may_narrow && let Some(time) = comparison.as_time(code, aggregate) =>
                        {
                            time
                        }
                        Some(comparison) if signatures.of_node(comparison.value).is_some() => {
                            Conjunct::Comparison(comparison)
                        }
                        _ => Conjunct::Other,
                    });
                }
            }

            may_narrow &= matches!(conjuncts[..], [Conjunct::Row(node)] if !may_overflow(code, vec![node]));
            filters.push(conjuncts);
        }

        Conditions { filters }
    }

    pub(super) fn conjuncts(&self) -> impl Iterator<Item = Conjunct> + Clone {
        self.filters.iter().flatten().copied()
    }

    /// Returns the part of `range` that satisfies the conditions on time. Returns `None` if an operand has no
    /// value, or if rows on both sides of a gap satisfy them.
    pub(super) fn narrow(&self, mut range: Range, scope: &Scope<'_>) -> Option<Range> {
        for conjunct in self.conjuncts() {
            let Conjunct::Time(operator, operand) = conjunct else { continue };
            let operand_us = scope.integer(operand).ok()?;
            let is_age = scope.code.kind(operand) == Kind::Duration;
            let time_us = if is_age { scope.at_us.checked_sub(operand_us)? } else { operand_us };

            // A row after the event has the same age as one that is equally far before it.
            if is_age && scope.code.late_time_field.is_some() {
                let mirrored_us = scope.at_us.saturating_add(operand_us);
                match operator {
                    Operator::Greater => range.until_us = range.until_us.min(mirrored_us.saturating_sub(1)),
                    Operator::GreaterOrEqual => range.until_us = range.until_us.min(mirrored_us),
                    _ if range.until_us > scope.at_us.max(mirrored_us.saturating_sub(1)) => return None,
                    _ => {}
                }
            }

            match operator {
                Operator::Less => range.until_us = range.until_us.min(time_us.saturating_sub(1)),
                Operator::LessOrEqual => range.until_us = range.until_us.min(time_us),
                Operator::Greater => range.after_us = range.after_us.max(time_us),
                _ => range.after_us = range.after_us.max(time_us.saturating_sub(1)),
            }
        }

        Some(range)
    }

    /// Returns the row-only conditions that can exclude a row whatever the event is. Each is paired with
    /// whether it is a whole filter, which also excludes the row by being unknown.
    pub(super) fn prefilter(&self) -> Vec<(NodeId, bool)> {
        let mut found = Vec::new();
        for filter in &self.filters {
            let is_whole = matches!(filter[..], [Conjunct::Row(_)]);
            found.extend(filter.iter().filter_map(|conjunct| match conjunct {
                Conjunct::Row(node) => Some((*node, is_whole)),
                _ => None,
            }));

            // This filter can fail before a later one excludes the row.
            if !is_whole {
                break;
            }
        }

        found
    }
}

impl Comparison {
    fn new(code: &Code, node: NodeId) -> Option<Comparison> {
        let is_event = |node: NodeId| code.info(node).levels == 0;
        let plain = |node| Comparison::new(code, node).filter(Comparison::is_plain);
        let negated =
            |node| plain(node).map(|inner| Comparison { operator: inner.operator.negated(), ..inner });

        match *code.node(node) {
            Node::Not(inner) => negated(inner),
            Node::Fails(inner) => Some(Comparison { accepts_null: true, ..negated(inner)? }),
            Node::Or(bypass, inner) | Node::Or(inner, bypass) if is_event(bypass) => {
                Some(Comparison { bypass: Some(bypass), ..plain(inner)? })
            }
            Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right) => {
                let (value, operator, operand) = if is_event(right) {
                    (left, operator, right)
                } else {
                    (right, operator.mirrored(), left)
                };

                let comparison = Comparison { value, operator, operand, accepts_null: false, bypass: None };
                (is_event(operand) && code.kind(value) == code.kind(operand)).then_some(comparison)
            }
            _ => None,
        }
    }

    pub(super) fn is_plain(&self) -> bool {
        !self.accepts_null && self.bypass.is_none()
    }

    /// Returns whether the comparison selects exactly the rows with one value.
    pub(super) fn is_equality(&self) -> bool {
        self.is_plain() && self.operator == Operator::Equal
    }

    /// Returns the equivalent bound on the row's timestamp, if there is one.
    fn as_time(&self, code: &Code, aggregate: &Aggregate) -> Option<Conjunct> {
        let is_time = |node| aggregate.is_time(code, node);

        let value = match code.node(self.value) {
            Node::Call(Function::Absolute, age) if code.kind(self.value) == Kind::Duration => age[0],
            _ => self.value,
        };

        match *code.node(value) {
            _ if self.bypass.is_some() || matches!(self.operator, Operator::Equal | Operator::NotEqual) => {
                None
            }
            Node::Arithmetic(Operator::Subtract, now, at) if *code.node(now) == Node::Now && is_time(at) => {
                Some(Conjunct::Time(self.operator.mirrored(), self.operand))
            }
            _ => is_time(self.value).then_some(Conjunct::Time(self.operator, self.operand)),
        }
    }
}
