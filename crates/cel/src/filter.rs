//! Conditions on rows that are tested for many rows at once: comparisons of a column with what is the same
//! for all of them, and what joins such comparisons. All others are evaluated row by row.

use crate::{
    code::{Code, ColumnLocation, Node, NodeId},
    evaluate::{Outcome, Scope},
    scalar::Kind,
    syntax::Operator,
};
use tollgate_schema::row::RowRef;

/// So many rows are tested at once: a bit for each.
pub(crate) const ROWS_MAX: usize = u64::BITS as usize;

/// A condition that is tested for up to [`ROWS_MAX`] rows at once. Rows for which it is unknown fail it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Filter {
    /// An integer, a time or a duration between two numbers, or not.
    Between {
        offset: usize,
        width: usize,
        limits: Limits,
    },
    /// The same, compared with a number that the event has.
    Integer {
        offset: usize,
        width: usize,
        operator: Operator,
        operand: NodeId,
    },
    Decimal {
        offset: usize,
        operator: Operator,
        operand: NodeId,
    },
    /// A text or binary value that equals, or does not equal, one that is the same for all rows.
    Bytes {
        ordinal: usize,
        is_equal: bool,
        operand: NodeId,
    },
    /// Whether there is a text or a binary value, and it is not empty.
    Filled {
        ordinal: usize,
        is_filled: bool,
    },
    /// Whether there is a value, whatever it is.
    Present(ColumnLocation, Kind),
    Absent(ColumnLocation, Kind),
    /// The same for all rows.
    Closed {
        node: NodeId,
        is_negated: bool,
    },
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Fails(Box<Filter>),
}

/// Every comparison of integers asks whether a number lies in a range, which takes one instruction. The
/// smallest number of a width is its NULL and lies in none.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limits {
    least: i64,
    /// Of the range, without its first number. `None`: nothing lies in it.
    size: Option<u64>,
    /// What lies outside is meant, but for NULL.
    is_outside: bool,
}

impl Limits {
    fn new(width: usize, operator: Operator, operand: i64) -> Limits {
        let first = (i64::MIN >> (64 - 8 * width)) + 1;
        let (least, greatest) = match operator {
            Operator::Equal | Operator::NotEqual => (operand, Some(operand)),
            Operator::Less => (first, operand.checked_sub(1)),
            Operator::LessOrEqual => (first, Some(operand)),
            Operator::Greater => (operand.saturating_add(1), (operand < i64::MAX).then_some(i64::MAX)),
            _ => (operand, Some(i64::MAX)),
        };
        let least = least.max(first);
        let greatest = greatest.filter(|greatest| least <= *greatest);
        Limits {
            least,
            size: greatest.map(|greatest| greatest.wrapping_sub(least) as u64),
            is_outside: operator == Operator::NotEqual,
        }
    }
}

impl Filter {
    /// `None` for conditions of another form.
    pub(crate) fn new(code: &Code, condition: NodeId) -> Option<Filter> {
        Filter::build(code, condition, false)
    }

    fn build(code: &Code, condition: NodeId, is_negated: bool) -> Option<Filter> {
        if code.facet(condition).levels == 0 {
            return Some(Filter::Closed { node: condition, is_negated });
        }
        match code.node(condition) {
            Node::Not(of) => Filter::build(code, *of, !is_negated),
            Node::And(left, right) | Node::Or(left, right) => {
                let parts =
                    vec![Filter::build(code, *left, is_negated)?, Filter::build(code, *right, is_negated)?];
                let is_and = matches!(code.node(condition), Node::And(..)) != is_negated;
                Some(if is_and { Filter::All(parts) } else { Filter::Any(parts) })
            }
            Node::Fails(of) if !is_negated => Some(Filter::Fails(Box::new(Filter::build(code, *of, false)?))),
            Node::Given(of) => {
                let Node::Column { level: 0, place, .. } = code.node(*of) else { return None };
                let kind = code.kind(*of);
                Some(match place {
                    ColumnLocation::Tail { ordinal } => {
                        Filter::Filled { ordinal: *ordinal as usize, is_filled: !is_negated }
                    }
                    _ if is_negated => Filter::Absent(*place, kind),
                    _ => Filter::Present(*place, kind),
                })
            }
            Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right) => {
                let operator = if is_negated { operator.opposite() } else { *operator };
                Filter::comparison(code, operator, *left, *right)
                    .or_else(|| Filter::comparison(code, operator.mirrored(), *right, *left))
            }
            _ => None,
        }
    }

    fn comparison(code: &Code, operator: Operator, column: NodeId, operand: NodeId) -> Option<Filter> {
        let Node::Column { level: 0, place, .. } = code.node(column) else { return None };
        if code.facet(operand).levels > 0 || code.kind(column) != code.kind(operand) {
            return None;
        }
        match (place, code.kind(column)) {
            (ColumnLocation::Tail { ordinal }, _) => {
                let is_equal = match operator {
                    Operator::Equal => true,
                    Operator::NotEqual => false,
                    _ => return None,
                };
                Some(Filter::Bytes { ordinal: *ordinal as usize, is_equal, operand })
            }
            (ColumnLocation::Fixed { offset, .. }, Kind::Decimal) => {
                Some(Filter::Decimal { offset: *offset as usize, operator, operand })
            }
            (ColumnLocation::Fixed { offset, width }, Kind::Integer | Kind::Time | Kind::Duration) => {
                let (offset, width) = (*offset as usize, usize::from(*width));
                Some(match code.node(operand) {
                    Node::Integer(number) => {
                        Filter::Between { offset, width, limits: Limits::new(width, operator, *number) }
                    }
                    _ => Filter::Integer { offset, width, operator, operand },
                })
            }
            _ => None,
        }
    }

    /// Where a row has the column that a node is.
    pub(crate) fn column(code: &Code, node: NodeId) -> Option<(ColumnLocation, Kind)> {
        match code.node(node) {
            Node::Column { level: 0, place, .. } => Some((*place, code.kind(node))),
            _ => None,
        }
    }

    /// Whether rows are compared with something of the event, which it may not have.
    pub(crate) fn is_of_event(&self) -> bool {
        match self {
            Filter::Between { .. } | Filter::Filled { .. } | Filter::Present(..) | Filter::Absent(..) => {
                false
            }
            Filter::All(parts) | Filter::Any(parts) => parts.iter().any(Filter::is_of_event),
            Filter::Fails(of) => of.is_of_event(),
            _ => true,
        }
    }

    /// Whether the event has everything that rows are compared with.
    pub(crate) fn is_ready(&self, scope: &Scope<'_>) -> bool {
        match self {
            Filter::Integer { operand, .. }
            | Filter::Decimal { operand, .. }
            | Filter::Bytes { operand, .. }
            | Filter::Closed { node: operand, .. } => scope.scalar(*operand).is_ok(),
            Filter::All(parts) | Filter::Any(parts) => parts.iter().all(|part| part.is_ready(scope)),
            Filter::Fails(of) => of.is_ready(scope),
            Filter::Between { .. } | Filter::Filled { .. } | Filter::Present(..) | Filter::Absent(..) => true,
        }
    }

    /// A bit for each row, the first row's the lowest. Fails when what all rows are compared with is missing.
    pub(crate) fn test(&self, scope: &Scope<'_>, rows: &[RowRef<'_>]) -> Outcome<u64> {
        Ok(match self {
            Filter::Between { offset, width, limits } => between(rows, *offset, *width, *limits),
            Filter::Integer { offset, width, operator, operand } => {
                between(rows, *offset, *width, Limits::new(*width, *operator, scope.integer(*operand)?))
            }
            Filter::Decimal { offset, operator, operand } => {
                let operand = scope.decimal(*operand)?.0;
                bits(rows, |row| {
                    let number = decimal_at(row, *offset);
                    number != i128::MIN && operator.holds(number.cmp(&operand))
                })
            }
            Filter::Bytes { ordinal, is_equal, operand } => {
                let operand = scope.bytes(*operand)?;
                bits(rows, |row| {
                    row.tail_value(*ordinal).is_some_and(|value| (value == &*operand) == *is_equal)
                })
            }
            Filter::Filled { ordinal, is_filled } => bits(rows, |row| {
                row.tail_value(*ordinal).is_some_and(|value| !value.is_empty()) == *is_filled
            }),
            Filter::Present(place, kind) => bits(rows, |row| is_present(row, *place, *kind)),
            Filter::Absent(place, kind) => bits(rows, |row| !is_present(row, *place, *kind)),
            Filter::Closed { node, is_negated } => {
                if scope.truth(*node)? != *is_negated {
                    u64::MAX
                } else {
                    0
                }
            }
            Filter::All(parts) => {
                parts.iter().try_fold(u64::MAX, |found, part| Ok(found & part.test(scope, rows)?))?
            }
            Filter::Any(parts) => {
                parts.iter().try_fold(0, |found, part| Ok(found | part.test(scope, rows)?))?
            }
            Filter::Fails(of) => !of.test(scope, rows)?,
        })
    }
}

fn bits(rows: &[RowRef<'_>], test: impl Fn(&RowRef<'_>) -> bool) -> u64 {
    rows.iter().enumerate().fold(0, |found, (place, row)| found | u64::from(test(row)) << place)
}

#[inline]
pub(crate) fn decimal_at(row: &RowRef<'_>, offset: usize) -> i128 {
    i128::from(row.integer(offset + 8, 8)) << 64 | i128::from(row.integer(offset, 8) as u64)
}

fn is_present(row: &RowRef<'_>, place: ColumnLocation, kind: Kind) -> bool {
    match place {
        ColumnLocation::Tail { ordinal } => row.tail_value(ordinal as usize).is_some(),
        _ => crate::evaluate::column(*row, place, kind).is_some(),
    }
}

fn between(rows: &[RowRef<'_>], offset: usize, width: usize, limits: Limits) -> u64 {
    match width {
        1 => between_of::<1>(rows, offset, limits),
        2 => between_of::<2>(rows, offset, limits),
        4 => between_of::<4>(rows, offset, limits),
        _ => between_of::<8>(rows, offset, limits),
    }
}

fn between_of<const WIDTH: usize>(rows: &[RowRef<'_>], offset: usize, limits: Limits) -> u64 {
    let Limits { least, size, is_outside } = limits;
    let found = size
        .map_or(0, |size| bits(rows, |row| row.integer(offset, WIDTH).wrapping_sub(least) as u64 <= size));
    if !is_outside {
        return found;
    }
    let null = i64::MIN >> (64 - 8 * WIDTH);
    bits(rows, |row| row.integer(offset, WIDTH) != null) & !found
}
