//! Maps the rows of an aggregate to keys of a multiset, and an event to the ranges of keys that it selects.
//!
//! A key has three parts:
//! 1. The *group*: the row's values that must equal values of the event.
//! 2. The *pivot*: a tag, and the one value that other comparisons such as `!=` and `<` apply to.
//! 3. The *payload*: what the reducer needs to know about the row.

use super::{
    conditions::{Comparison, Conditions, Conjunct},
    multiset::{Mode, Tracked, push_number},
};
use crate::{
    code::{Aggregate, Code, NodeId, Reducer},
    evaluate::{NoValue, Outcome, Scope},
    moments::fixed_point,
    scalar::{Kind, Scalar},
    syntax::Operator,
    totals::Signatures,
};
use tollgate_schema::value::Decimal;
use tollgate_storage::key::push_text;

/// The pivot tag of a row that passes only if the comparison is bypassed.
const NULL: u8 = 0;
/// The pivot tag that is followed by a value and a zero byte.
pub(super) const VALUE: u8 = 1;
/// The pivot tag of a row that passes for every operand.
pub(super) const ALWAYS: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    /// Nothing. Like most payloads, it requires that the element has a value.
    Empty,
    /// The element in an order-preserving encoding.
    Ordered,
    /// The bytes of a string element.
    Bytes,
    /// The element as a fixed-point number.
    Summand,
    /// The row's timestamp.
    Time { requires_element: bool },
}

/// The key structure of one aggregate.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) payload: Payload,
    pub(super) mode: Mode,
    /// The pivot's operator, if a distinct element can occur with several pivots.
    pub(super) deduplication: Option<Operator>,
}

/// The encoded group, pivot and payload of a row.
pub(super) type Key = [Vec<u8>; 3];

/// Disjoint half-open ranges of keys, in ascending order.
pub(super) type Ranges = Vec<(Vec<u8>, Vec<u8>)>;

/// The rows that an event selects.
pub(super) enum Selection {
    Ranges(Ranges),
    /// The event lacks a value that every passing row needs, and nothing overflowed.
    Unsatisfiable,
    /// Only a scan can determine the result.
    Unknown,
}

/// Converts between the bits of a float and an integer with the same order, in either direction.
fn reorder_float(bits: i64) -> i64 {
    bits ^ (bits >> 63 & i64::MAX)
}

/// Appends a prefix-free encoding that orders values of one type as [`Scalar::compare`] does.
fn push_ordered(value: &Scalar<'_>, key: &mut Vec<u8>) {
    match value {
        Scalar::Text(text) => push_text(Some(text.as_bytes()), key),
        Scalar::Binary(bytes) => push_text(Some(bytes), key),
        Scalar::Bool(boolean) => push_number(i128::from(*boolean), key),
        Scalar::Integer(number) | Scalar::Time(number) | Scalar::Duration(number) => {
            push_number(i128::from(*number), key)
        }
        Scalar::Decimal(number) => push_number(number.0, key),
        // Adding zero turns -0 into 0.
        Scalar::Float(number) => push_number(reorder_float((number + 0.0).to_bits() as i64).into(), key),
    }
}

/// Returns the value of type `kind` that a [`Payload::Ordered`] number represents.
pub(super) fn ordered_value(number: i128, kind: Kind) -> Scalar<'static> {
    match kind {
        Kind::Decimal => Scalar::Decimal(Decimal(number)),
        Kind::Float => Scalar::Float(f64::from_bits(reorder_float(number as i64) as u64)),
        Kind::Time => Scalar::Time(number as i64),
        Kind::Duration => Scalar::Duration(number as i64),
        _ => Scalar::Integer(number as i64),
    }
}

/// Evaluates a node. Returns `None` if the row lacks the value.
fn optional<'a>(scope: &Scope<'a>, node: NodeId) -> Outcome<Option<Scalar<'a>>> {
    match scope.scalar(node) {
        Err(NoValue::Row) => Ok(None),
        other => other.map(Some),
    }
}

impl Layout {
    /// Returns `None` if a summary cannot compute the aggregate.
    pub(super) fn new(
        code: &Code,
        aggregate: &Aggregate,
        conditions: &Conditions,
        signatures: &mut Signatures<'_>,
    ) -> Option<Layout> {
        use Reducer::*;

        let Aggregate { element, reducer, .. } = *aggregate;
        let mut pivots = Vec::new();
        for conjunct in conditions.conjuncts() {
            match conjunct {
                Conjunct::Comparison(comparison) if !comparison.is_equality() => pivots.push(comparison),
                Conjunct::Other => return None,
                _ => {}
            }
        }

        if conditions.filters.len() < aggregate.steps.len()
            || element.is_some_and(|element| signatures.of_node(element).is_none())
            || pivots.len() > 1
                && !pivots.iter().all(|pivot| pivot.is_plain() && pivot.value == pivots[0].value)
        {
            return None;
        }

        let is_string =
            element.is_some_and(|element| matches!(code.kind(element), Kind::Text | Kind::Binary));
        let is_sorted = pivots.iter().all(|pivot| Some(pivot.value) == element);
        let is_distinct = aggregate.is_distinct && !matches!(reducer, Exists | Least | Greatest | Newest);

        let (payload, tracked) = match reducer {
            Size if is_distinct && (pivots.is_empty() || !is_sorted) => (Payload::Ordered, Tracked::Nothing),
            Size | Exists => (Payload::Empty, Tracked::Nothing),
            Sum | Average | Deviation => (Payload::Summand, Tracked::Moments),
            Least | Greatest if !is_string => (Payload::Ordered, Tracked::Extremes),
            Least | Greatest if pivots.is_empty() => (Payload::Bytes, Tracked::Nothing),
            Percentile(_) if is_sorted => (Payload::Ordered, Tracked::Nothing),
            // The newest row is found without reading any other.
            OfNewestRow if aggregate.steps.is_empty() => return None,
            Newest | Oldest | OfNewestRow | OfOldestRow if !is_distinct => {
                (Payload::Time { requires_element: matches!(reducer, Newest | Oldest) }, Tracked::Extremes)
            }
            _ => return None,
        };

        let deduplication = match pivots[..] {
            _ if !is_distinct || is_sorted => None,
            [pivot] if pivot.is_plain() => Some(pivot.operator),
            _ => return None,
        };
        Some(Layout { payload, mode: Mode { tracked, is_distinct }, deduplication })
    }

    /// Encodes the row of `scope`, and returns whether any event can select it. Fails if the row is
    /// *irregular*: an expression fails on it, or its element cannot be represented.
    pub(super) fn encode(
        &self,
        aggregate: &Aggregate,
        conditions: &Conditions,
        scope: &Scope<'_>,
        key: &mut Key,
    ) -> Outcome<bool> {
        for part in key.iter_mut() {
            part.clear();
        }
        let [group, pivot, payload] = key;

        for filter in &conditions.filters {
            let mut is_known = true;
            for conjunct in filter {
                match conjunct {
                    Conjunct::Row(node) => match scope.boolean(*node) {
                        Err(NoValue::Row) => is_known = false,
                        Ok(true) => {}
                        other => return other,
                    },
                    Conjunct::Comparison(comparison) => match optional(scope, comparison.value)? {
                        None if comparison.is_plain() => is_known = false,
                        None => pivot.push(if comparison.accepts_null { ALWAYS } else { NULL }),
                        Some(value) if comparison.is_equality() => push_ordered(&value, group),
                        Some(value) => {
                            pivot.splice(.., [VALUE]);
                            push_ordered(&value, pivot);
                            pivot.push(0);
                        }
                    },
                    _ => {}
                }
            }

            if !is_known {
                return Ok(false);
            }
        }

        if pivot.is_empty() {
            pivot.push(ALWAYS);
        }

        let Some(element) = aggregate.element else { return Ok(true) };
        match (self.payload, optional(scope, element)?) {
            (Payload::Time { requires_element }, value) if value.is_some() || !requires_element => {
                push_number(scope.rows[0].integer(aggregate.time_offset as usize, 8).into(), payload);
            }
            (_, None) => return Ok(false),
            (Payload::Ordered, Some(value)) => push_ordered(&value, payload),
            (Payload::Bytes, _) => payload.extend_from_slice(&scope.bytes(element)?),
            (Payload::Summand, Some(value)) => {
                push_number(fixed_point(&value).ok_or(NoValue::Overflow)?, payload);
            }
            (Payload::Empty | Payload::Time { .. }, _) => {}
        }

        Ok(true)
    }
}

/// Returns the ranges of pivots that satisfy a comparison with `operand`.
fn pivot_ranges(operator: Operator, operand: &Scalar<'_>) -> Ranges {
    let mut start = vec![VALUE];
    push_ordered(operand, &mut start);
    let end = [&start[..], &[1]].concat();
    let always = (vec![ALWAYS], vec![ALWAYS + 1]);

    match operator {
        Operator::Equal => vec![(start, end), always],
        Operator::NotEqual => vec![(vec![VALUE], start), (end, always.1)],
        Operator::Less => vec![(vec![VALUE], start), always],
        Operator::LessOrEqual => vec![(vec![VALUE], end), always],
        Operator::Greater => vec![(end, always.1)],
        _ => vec![(start, always.1)],
    }
}

fn intersection(left: &Ranges, right: &Ranges) -> Ranges {
    let pairs = left.iter().flat_map(|(from, to)| {
        right.iter().map(move |(other_from, other_to)| (from.max(other_from), to.min(other_to)))
    });
    pairs.filter(|(from, to)| from < to).map(|(from, to)| (from.clone(), to.clone())).collect()
}

impl Selection {
    /// Evaluates the row-independent parts of the conditions, except those on time.
    pub(super) fn new(conditions: &Conditions, scope: &Scope<'_>) -> Selection {
        let mut group = Vec::new();
        let mut ranges = vec![(vec![NULL], vec![ALWAYS + 1])];
        let mut failure = None;

        for conjunct in conditions.conjuncts() {
            match conjunct {
                Conjunct::Event(node) => match scope.boolean(node) {
                    Ok(true) => {}
                    Ok(false) => ranges.clear(),
                    Err(reason) => failure = failure.max(Some(reason)),
                },
                Conjunct::Comparison(comparison @ Comparison { operator, operand, bypass, .. }) => {
                    match bypass.map(|bypass| scope.boolean(bypass)) {
                        Some(Ok(true)) => continue,
                        Some(Err(_)) => return Selection::Unknown,
                        Some(Ok(false)) | None => {}
                    }

                    match scope.scalar(operand) {
                        Ok(operand) if comparison.is_equality() => push_ordered(&operand, &mut group),
                        Ok(operand) => ranges = intersection(&ranges, &pivot_ranges(operator, &operand)),
                        Err(reason) => failure = failure.max(Some(reason)),
                    }
                }
                _ => {}
            }
        }

        for bound in ranges.iter_mut().flat_map(|(from, to)| [from, to]) {
            bound.splice(..0, group.iter().copied());
        }

        match failure {
            None => Selection::Ranges(ranges),
            Some(NoValue::Event) => Selection::Unsatisfiable,
            Some(_) => Selection::Unknown,
        }
    }
}
