//! Row filters that are evaluated in batches. They cover comparisons of a column with a row-independent
//! value, and boolean combinations of these. Other conditions are evaluated row by row.

use crate::{
    code::{Code, ColumnLocation, Node, NodeId},
    evaluate::{Outcome, Scope},
    scalar::Kind,
    syntax::Operator,
};
use tollgate_schema::row::RowRef;

/// The batch size, which is one row per bit of a `u64` mask.
pub(crate) const ROWS_MAX: usize = u64::BITS as usize;

/// A condition that is evaluated for up to `ROWS_MAX` rows at a time. A row does not match if its result is
/// unknown.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Filter {
    /// A comparison of an integer or timestamp column with a constant, as a precomputed range check.
    Between {
        offset: usize,
        width: usize,
        limits: Limits,
    },
    /// A comparison of an integer or timestamp column with a value derived from the event.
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
    /// An equality or inequality test of a string or binary column against a row-independent value.
    Bytes {
        ordinal: usize,
        is_equal: bool,
        operand: NodeId,
    },
    /// A test for a string or binary value that is neither NULL nor empty.
    NonEmpty {
        ordinal: usize,
        is_non_empty: bool,
    },
    /// A test for a non-NULL value.
    Present(ColumnLocation, Kind),
    Absent(ColumnLocation, Kind),
    /// A condition that does not depend on the row.
    RowIndependent {
        node: NodeId,
        is_negated: bool,
    },
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Fails(Box<Filter>),
}

/// An integer comparison expressed as a range check, which needs only one unsigned comparison. The minimum
/// value of each width represents NULL and is never in the range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limits {
    least: i64,
    /// The upper bound minus `least`, or `None` if the range is empty.
    size: Option<u64>,
    /// Whether to match the non-NULL values outside the range instead.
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
    /// Compiles a condition to a filter. Returns `None` if it cannot be evaluated in batches.
    pub(crate) fn new(code: &Code, condition: NodeId) -> Option<Filter> {
        Filter::build(code, condition, false)
    }

    fn build(code: &Code, condition: NodeId, is_negated: bool) -> Option<Filter> {
        if code.info(condition).levels == 0 {
            return Some(Filter::RowIndependent { node: condition, is_negated });
        }

        match code.node(condition) {
            Node::Not(inner) => Filter::build(code, *inner, !is_negated),
            Node::And(left, right) | Node::Or(left, right) => {
                let parts =
                    vec![Filter::build(code, *left, is_negated)?, Filter::build(code, *right, is_negated)?];
                let is_and = matches!(code.node(condition), Node::And(..)) != is_negated;
                Some(if is_and { Filter::All(parts) } else { Filter::Any(parts) })
            }
            Node::Fails(inner) if !is_negated => {
                Some(Filter::Fails(Box::new(Filter::build(code, *inner, false)?)))
            }
            Node::Given(inner) => {
                let Node::Column { level: 0, location, .. } = code.node(*inner) else { return None };
                let kind = code.kind(*inner);
                Some(match location {
                    ColumnLocation::Tail { ordinal } => {
                        Filter::NonEmpty { ordinal: *ordinal as usize, is_non_empty: !is_negated }
                    }
                    _ if is_negated => Filter::Absent(*location, kind),
                    _ => Filter::Present(*location, kind),
                })
            }
            Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right) => {
                let operator = if is_negated { operator.negated() } else { *operator };
                Filter::comparison(code, operator, *left, *right)
                    .or_else(|| Filter::comparison(code, operator.mirrored(), *right, *left))
            }
            _ => None,
        }
    }

    fn comparison(code: &Code, operator: Operator, column: NodeId, operand: NodeId) -> Option<Filter> {
        let Node::Column { level: 0, location, .. } = code.node(column) else { return None };
        if code.info(operand).levels > 0 || code.kind(column) != code.kind(operand) {
            return None;
        }

        match (location, code.kind(column)) {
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
                let offset = *offset as usize;
                let width = usize::from(*width);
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

    /// Returns the location and type of the column if `node` is a column of the innermost row.
    pub(crate) fn column(code: &Code, node: NodeId) -> Option<(ColumnLocation, Kind)> {
        match code.node(node) {
            Node::Column { level: 0, location, .. } => Some((*location, code.kind(node))),
            _ => None,
        }
    }

    /// Returns whether the filter has an operand that is evaluated per event and may be missing.
    pub(crate) fn depends_on_event(&self) -> bool {
        match self {
            Filter::Between { .. } | Filter::NonEmpty { .. } | Filter::Present(..) | Filter::Absent(..) => {
                false
            }
            Filter::All(parts) | Filter::Any(parts) => parts.iter().any(Filter::depends_on_event),
            Filter::Fails(inner) => inner.depends_on_event(),
            _ => true,
        }
    }

    /// Returns whether all operands have a value for this event.
    pub(crate) fn has_operands(&self, scope: &Scope<'_>) -> bool {
        match self {
            Filter::Integer { operand, .. }
            | Filter::Decimal { operand, .. }
            | Filter::Bytes { operand, .. }
            | Filter::RowIndependent { node: operand, .. } => scope.scalar(*operand).is_ok(),
            Filter::All(parts) | Filter::Any(parts) => parts.iter().all(|part| part.has_operands(scope)),
            Filter::Fails(inner) => inner.has_operands(scope),
            Filter::Between { .. } | Filter::NonEmpty { .. } | Filter::Present(..) | Filter::Absent(..) => {
                true
            }
        }
    }

    /// Returns a mask in which bit `i` is set if row `i` matches. Fails if an operand has no value.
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
            Filter::NonEmpty { ordinal, is_non_empty } => bits(rows, |row| {
                row.tail_value(*ordinal).is_some_and(|value| !value.is_empty()) == *is_non_empty
            }),
            Filter::Present(location, kind) => bits(rows, |row| is_present(row, *location, *kind)),
            Filter::Absent(location, kind) => bits(rows, |row| !is_present(row, *location, *kind)),
            Filter::RowIndependent { node, is_negated } => {
                if scope.boolean(*node)? != *is_negated {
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
            Filter::Fails(inner) => !inner.test(scope, rows)?,
        })
    }
}

fn bits(rows: &[RowRef<'_>], test: impl Fn(&RowRef<'_>) -> bool) -> u64 {
    rows.iter().enumerate().fold(0, |found, (index, row)| found | u64::from(test(row)) << index)
}

#[inline]
pub(crate) fn decimal_at(row: &RowRef<'_>, offset: usize) -> i128 {
    i128::from(row.integer(offset + 8, 8)) << 64 | i128::from(row.integer(offset, 8) as u64)
}

fn is_present(row: &RowRef<'_>, location: ColumnLocation, kind: Kind) -> bool {
    match location {
        ColumnLocation::Tail { ordinal } => row.tail_value(ordinal as usize).is_some(),
        _ => crate::evaluate::column(*row, location, kind).is_some(),
    }
}

fn between(rows: &[RowRef<'_>], offset: usize, width: usize, limits: Limits) -> u64 {
    match width {
        1 => between_width::<1>(rows, offset, limits),
        2 => between_width::<2>(rows, offset, limits),
        4 => between_width::<4>(rows, offset, limits),
        _ => between_width::<8>(rows, offset, limits),
    }
}

fn between_width<const WIDTH: usize>(rows: &[RowRef<'_>], offset: usize, limits: Limits) -> u64 {
    let Limits { least, size, is_outside } = limits;
    let found = size
        .map_or(0, |size| bits(rows, |row| row.integer(offset, WIDTH).wrapping_sub(least) as u64 <= size));
    if !is_outside {
        return found;
    }

    let null = i64::MIN >> (64 - 8 * WIDTH);
    bits(rows, |row| row.integer(offset, WIDTH) != null) & !found
}
