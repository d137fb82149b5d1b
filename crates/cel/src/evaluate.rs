//! The tree-walking evaluator. It computes a node's value for one event and, inside a history scan, the
//! current rows. All store access goes through `Source`.

use crate::{
    aggregate::AggregateState,
    budget,
    code::{Code, ColumnLocation, LEVELS_MAX, Node, NodeId},
    inputs::Source,
    observed::{Observed, decimal_from_halves},
    scalar::{Kind, Scalar},
    signatures::Function,
    syntax::Operator,
};
use std::borrow::Cow;
use tollgate_schema::{
    row::RowRef,
    types::VALUE_BYTES_MAX,
    value::{Decimal, NULL_DECIMAL, Value},
};

/// The reason an expression has no value. If two reasons apply, the later variant takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoValue {
    /// A row lacks the value. The row fails any condition on it and contributes nothing to a sum.
    Row,
    /// An event field, or a value derived from the event, is missing. This propagates to all dependent
    /// expressions.
    Event,
    /// An aggregate needs more rows than the scan limit allows. This propagates like an overflow.
    ScanLimit,
    /// A number overflows its type. This propagates to all dependent expressions, whichever row caused it.
    Overflow,
}

impl NoValue {
    /// Returns whether a number or a scan is too large.
    #[inline]
    pub(crate) fn is_overflow(self) -> bool {
        self >= NoValue::ScanLimit
    }
}

pub(crate) type Outcome<T> = Result<T, NoValue>;

/// The evaluation context: the code, the event, its observations and the current history rows.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub code: &'a Code,
    pub event: &'a [Value],
    pub at_us: i64,
    /// The timestamp of the newest row that windows cover. It exceeds `at_us` only for a late event.
    pub(crate) latest_us: i64,
    pub(crate) observed: &'a [Observed],
    pub source: &'a dyn Source<'a>,
    /// The current row of each enclosing scan, outermost first. Only the first `level` entries are valid.
    pub rows: [RowRef<'a>; LEVELS_MAX],
    pub level: usize,
}

const NO_ROW: RowRef<'static> = RowRef { fixed: &[], tail: &[] };

impl<'a> Scope<'a> {
    #[inline]
    pub fn new(
        code: &'a Code,
        event: &'a [Value],
        at_us: i64,
        observed: &'a [Observed],
        source: &'a dyn Source<'a>,
    ) -> Scope<'a> {
        Scope { code, event, at_us, latest_us: at_us, observed, source, rows: [NO_ROW; LEVELS_MAX], level: 0 }
    }

    /// Returns whether rows with later timestamps were recorded before the event, and count in its windows.
    #[inline]
    pub(crate) fn is_late(&self) -> bool {
        self.latest_us > self.at_us
    }

    /// Returns the scope for a nested history scan. Call `set_row` before evaluating in it.
    pub fn inner(&self) -> Scope<'a> {
        Scope { level: self.level + 1, ..*self }
    }

    pub(crate) fn set_row(&mut self, row: RowRef<'a>) {
        self.rows[self.level - 1] = row;
    }

    fn row(&self, level: u8) -> RowRef<'a> {
        self.rows[self.level - 1 - usize::from(level)]
    }

    /// Returns the reason to report when a node is undefined even though its operands have values.
    fn no_value(&self, id: NodeId) -> NoValue {
        if self.code.info(id).levels > 0 { NoValue::Row } else { NoValue::Event }
    }

    #[inline(always)]
    fn operands<T>(
        &self,
        value: impl Fn(&Self, NodeId) -> Outcome<T>,
        left: NodeId,
        right: NodeId,
    ) -> Outcome<(T, T)> {
        let left = value(self, left).map_err(|no_value| self.merge_no_value(no_value, right))?;
        Ok((left, value(self, right)?))
    }

    /// Combines the left operand's failure with that of the right operand, `other`. If both a row value and
    /// an event value are missing, `NoValue::Event` takes precedence. Otherwise, the result of `p.device ==
    /// device` would depend on the order of its operands.
    #[cold]
    fn merge_no_value(&self, no_value: NoValue, other: NodeId) -> NoValue {
        if no_value == NoValue::Row { self.scalar(other).err().unwrap_or(no_value) } else { no_value }
    }

    /// Checks whether a node that failed with `NoValue::Row` also depends on a missing event value. Only
    /// row-independent operands are evaluated, because reevaluating the others would take exponential time
    /// for nested calls.
    #[cold]
    fn strongest_no_value(&self, id: NodeId) -> NoValue {
        let strongest = |parts: &[NodeId]| {
            parts.iter().map(|part| self.strongest_no_value(*part)).fold(NoValue::Row, NoValue::max)
        };
        match self.code.node(id) {
            Node::Resource(_) => NoValue::Row,
            _ if self.code.info(id).levels == 0 => self.merge_no_value(NoValue::Row, id),
            Node::Call(_, arguments) => strongest(arguments),
            Node::Arithmetic(_, left, right) => strongest(&[*left, *right]),
            Node::Converted(operand) | Node::Negative(operand) => self.strongest_no_value(*operand),
            _ => NoValue::Row,
        }
    }

    /// Classifies an arithmetic failure as a division by zero or an overflow.
    #[cold]
    fn arithmetic_failure(&self, id: NodeId, operator: Operator, is_right_zero: bool) -> NoValue {
        match operator {
            Operator::Divide | Operator::Remainder if is_right_zero => self.no_value(id),
            _ => NoValue::Overflow,
        }
    }

    #[inline]
    fn variable(&self, position: u16) -> &'a Value {
        self.event.get(usize::from(position)).unwrap_or(&Value::Null)
    }

    #[inline]
    fn observed(&self, query: u16) -> &'a Observed {
        self.observed.get(usize::from(query)).unwrap_or(&Observed::Missing)
    }

    /// Evaluates a boolean node. `&&` and `||` ignore an unknown operand if the other operand determines the
    /// result.
    pub(crate) fn boolean(&self, id: NodeId) -> Outcome<bool> {
        match self.code.node(id) {
            Node::CompareIntegers(operator, left, right) => {
                let (left, right) = self.operands(Scope::integer, *left, *right)?;
                Ok(operator.holds(left.cmp(&right)))
            }
            Node::Bool(boolean) => Ok(*boolean),
            Node::Observed(query) => match self.observed(*query) {
                Observed::Bool(boolean) => Ok(*boolean),
                other => Err(other.no_value()),
            },
            Node::And(left, right) => self.logical(*left, *right, false),
            Node::Or(left, right) => self.logical(*left, *right, true),
            Node::Not(operand) => self.boolean(*operand).map(|boolean| !boolean),
            Node::Conditional(condition, if_true, if_false) => {
                self.boolean(self.select_branch(*condition, *if_true, *if_false)?)
            }
            Node::Given(operand) => self.is_given(*operand),
            Node::Fails(operand) => match self.boolean(*operand) {
                Err(NoValue::Row) => Ok(true),
                other => other.map(|boolean| !boolean),
            },
            Node::Compare(operator, left, right) => self.compare(*operator, *left, *right),
            _ => match self.evaluate_generic(id)? {
                Scalar::Bool(boolean) => Ok(boolean),
                _ => Err(self.no_value(id)),
            },
        }
    }

    fn logical(&self, left: NodeId, right: NodeId, decisive: bool) -> Outcome<bool> {
        let left = self.boolean(left);
        if left == Ok(decisive) {
            return left;
        }

        match (left, self.boolean(right)) {
            (_, Ok(right)) if right == decisive => Ok(decisive),
            (Err(left), Err(right)) => Err(left.max(right)),
            (Err(no_value), _) | (_, Err(no_value)) => Err(no_value),
            (Ok(_), Ok(_)) => Ok(!decisive),
        }
    }

    fn select_branch(&self, condition: NodeId, if_true: NodeId, if_false: NodeId) -> Outcome<NodeId> {
        Ok(if self.boolean(condition)? { if_true } else { if_false })
    }

    fn is_given(&self, id: NodeId) -> Outcome<bool> {
        match self.scalar(id) {
            Ok(Scalar::Text(text)) => Ok(!text.is_empty()),
            Ok(Scalar::Binary(bytes)) => Ok(!bytes.is_empty()),
            // Propagate the overflow. If it counted as a missing value, a huge total would make `given(total)
            // && total > 1000` false.
            Err(overflow) if overflow.is_overflow() => Err(overflow),
            other => Ok(other.is_ok()),
        }
    }

    fn compare(&self, operator: Operator, left: NodeId, right: NodeId) -> Outcome<bool> {
        let ordering = match (self.code.kind(left), self.code.kind(right)) {
            (Kind::Decimal, Kind::Decimal) => {
                self.operands(Scope::decimal, left, right).map(|(left, right)| left.cmp(&right))
            }
            (Kind::Text | Kind::Binary, _) => {
                self.operands(Scope::bytes, left, right).map(|(left, right)| left.cmp(&right))
            }
            _ => self.operands(Scope::scalar, left, right).map(|(left, right)| left.compare(&right)),
        };

        Ok(operator.holds(ordering?))
    }

    /// Evaluates an integer, timestamp or duration node. Timestamps and durations are in microseconds.
    #[inline(always)]
    pub fn integer(&self, id: NodeId) -> Outcome<i64> {
        match self.code.node(id) {
            Node::Integer(number) => Ok(*number),
            Node::Observed(query) => self.observed_integer(*query),
            Node::Variable(position) => self.variable_integer(*position),
            _ => self.computed_integer(id),
        }
    }

    #[inline(always)]
    fn variable_integer(&self, position: u16) -> Outcome<i64> {
        match self.variable(position) {
            Value::BigInt(number) | Value::Timestamp(number) => Ok(*number),
            other => other.as_integer().ok_or(NoValue::Event),
        }
    }

    #[inline(always)]
    fn observed_integer(&self, query: u16) -> Outcome<i64> {
        if let Some(Observed::Integer(number)) = self.observed.get(usize::from(query)) {
            return Ok(*number);
        }
        std::hint::cold_path();
        Err(self.observed(query).no_value())
    }

    fn computed_integer(&self, id: NodeId) -> Outcome<i64> {
        match self.code.node(id) {
            Node::Now => Ok(self.at_us),
            Node::Column { level, location: ColumnLocation::Fixed { offset, width }, .. } => {
                fixed_integer(self.row(*level), *offset, *width).ok_or(NoValue::Row)
            }
            Node::Arithmetic(operator, left, right) => {
                let (left, right) = self.operands(Scope::integer, *left, *right)?;
                let result = match operator {
                    Operator::Add => left.checked_add(right),
                    Operator::Subtract => left.checked_sub(right),
                    Operator::Multiply => left.checked_mul(right),
                    Operator::Divide => left.checked_div(right),
                    _ => left.checked_rem(right),
                };
                result.ok_or_else(|| self.arithmetic_failure(id, *operator, right == 0))
            }
            Node::Negative(operand) => self.integer(*operand)?.checked_neg().ok_or(NoValue::Overflow),
            Node::Conditional(condition, if_true, if_false) => {
                self.integer(self.select_branch(*condition, *if_true, *if_false)?)
            }
            _ => match self.evaluate_generic(id)? {
                Scalar::Integer(number) | Scalar::Time(number) | Scalar::Duration(number) => Ok(number),
                _ => Err(self.no_value(id)),
            },
        }
    }

    pub(crate) fn decimal(&self, id: NodeId) -> Outcome<Decimal> {
        match self.code.node(id) {
            Node::Decimal(number) => Ok(*number),
            Node::Variable(position) => match self.variable(*position) {
                Value::Decimal(number) => Ok(*number),
                other => other.as_integer().map(Decimal::from_integer).ok_or(NoValue::Event),
            },
            Node::Observed(query) => match self.observed(*query) {
                Observed::Decimal(high, low) => Ok(decimal_from_halves(*high, *low)),
                other => Err(other.no_value()),
            },
            Node::Converted(operand) => self.integer(*operand).map(Decimal::from_integer),
            Node::Arithmetic(operator, left, right) => {
                let (left, right) = self.operands(Scope::decimal, *left, *right)?;
                let result = match operator {
                    Operator::Add => left.checked_add(right),
                    Operator::Subtract => left.checked_sub(right),
                    Operator::Multiply => left.checked_mul(right),
                    Operator::Divide => left.checked_div(right),
                    _ => left.0.checked_rem(right.0).map(Decimal),
                };
                result.ok_or_else(|| self.arithmetic_failure(id, *operator, right.0 == 0))
            }
            Node::Negative(operand) => self.decimal(*operand).map(|number| -number),
            Node::Conditional(condition, if_true, if_false) => {
                self.decimal(self.select_branch(*condition, *if_true, *if_false)?)
            }
            _ => match self.evaluate_generic(id)? {
                Scalar::Decimal(number) => Ok(number),
                Scalar::Integer(number) => Ok(Decimal::from_integer(number)),
                _ => Err(self.no_value(id)),
            },
        }
    }

    pub(crate) fn float(&self, id: NodeId) -> Outcome<f64> {
        let result = match self.code.node(id) {
            Node::Float(bits) => f64::from_bits(*bits),
            Node::Converted(operand) if self.code.kind(*operand) == Kind::Integer => {
                self.integer(*operand)? as f64
            }
            Node::Call(Function::FloatOfNumber, arguments) => return self.float(arguments[0]),
            Node::Converted(operand) => match self.scalar(*operand)? {
                Scalar::Decimal(number) => number.to_f64(),
                Scalar::Float(number) => number,
                _ => return Err(self.no_value(id)),
            },
            Node::Arithmetic(operator, left, right) => {
                let (left, right) = self.operands(Scope::float, *left, *right)?;
                let result = match operator {
                    Operator::Add => left + right,
                    Operator::Subtract => left - right,
                    Operator::Multiply => left * right,
                    Operator::Divide => left / right,
                    _ => left % right,
                };
                if !result.is_finite() {
                    return Err(self.arithmetic_failure(id, *operator, right == 0.0));
                }

                result
            }
            Node::Negative(operand) => -self.float(*operand)?,
            Node::Conditional(condition, if_true, if_false) => {
                return self.float(self.select_branch(*condition, *if_true, *if_false)?);
            }
            _ => match self.evaluate_generic(id)? {
                Scalar::Float(number) => number,
                Scalar::Integer(number) => number as f64,
                _ => return Err(self.no_value(id)),
            },
        };

        if result.is_finite() { Ok(result) } else { Err(self.no_value(id)) }
    }

    /// Evaluates a string node and charges the budget for its length.
    pub fn text(&self, id: NodeId) -> Outcome<Cow<'a, str>> {
        self.unmetered_text(id).inspect(|text| budget::charge_string(text.len()))
    }

    fn unmetered_text(&self, id: NodeId) -> Outcome<Cow<'a, str>> {
        match self.code.node(id) {
            Node::Text(text) => Ok(Cow::Borrowed(text)),
            Node::Arithmetic(_, left, right) => {
                let (left, right) = self.operands(Scope::text, *left, *right)?;
                if is_too_long(left.len(), right.len()) { Err(self.no_value(id)) } else { Ok(left + right) }
            }
            Node::Conditional(condition, if_true, if_false) => {
                self.text(self.select_branch(*condition, *if_true, *if_false)?)
            }
            Node::Column { level, location: ColumnLocation::Tail { ordinal }, .. } => {
                let bytes = self.row(*level).tail_value(*ordinal as usize).ok_or(NoValue::Row)?;
                // A VARCHAR always holds valid UTF-8, so nothing is lost.
                Ok(String::from_utf8_lossy(bytes))
            }
            _ => match self.evaluate_generic(id)? {
                Scalar::Text(text) => Ok(text),
                _ => Err(self.no_value(id)),
            },
        }
    }

    /// Evaluates a string or binary node as bytes.
    pub fn bytes(&self, id: NodeId) -> Outcome<Cow<'a, [u8]>> {
        self.unmetered_bytes(id).inspect(|bytes| budget::charge_string(bytes.len()))
    }

    fn unmetered_bytes(&self, id: NodeId) -> Outcome<Cow<'a, [u8]>> {
        match (self.code.node(id), self.code.kind(id)) {
            (Node::Column { level, location: ColumnLocation::Tail { ordinal }, .. }, _) => {
                let bytes = self.row(*level).tail_value(*ordinal as usize);
                bytes.map(Cow::Borrowed).ok_or(NoValue::Row)
            }
            (Node::Binary(bytes), _) => Ok(Cow::Borrowed(bytes)),
            (_, Kind::Text) => Ok(match self.unmetered_text(id)? {
                Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
                Cow::Owned(text) => Cow::Owned(text.into_bytes()),
            }),
            (Node::Arithmetic(_, left, right), _) => {
                let (left, right) = self.operands(Scope::bytes, *left, *right)?;
                if is_too_long(left.len(), right.len()) {
                    Err(self.no_value(id))
                } else {
                    Ok([left, right].concat().into())
                }
            }
            (Node::Conditional(condition, if_true, if_false), _) => {
                self.bytes(self.select_branch(*condition, *if_true, *if_false)?)
            }
            _ => match self.evaluate_generic(id)? {
                Scalar::Binary(bytes) => Ok(bytes),
                _ => Err(self.no_value(id)),
            },
        }
    }

    /// Evaluates a node of any type.
    pub fn scalar(&self, id: NodeId) -> Outcome<Scalar<'a>> {
        Ok(match self.code.kind(id) {
            Kind::Bool => Scalar::Bool(self.boolean(id)?),
            Kind::Integer => Scalar::Integer(self.integer(id)?),
            Kind::Decimal => Scalar::Decimal(self.decimal(id)?),
            Kind::Float => Scalar::Float(self.float(id)?),
            Kind::Text => Scalar::Text(self.text(id)?),
            Kind::Binary => Scalar::Binary(self.bytes(id)?),
            Kind::Time => Scalar::Time(self.integer(id)?),
            Kind::Duration => Scalar::Duration(self.integer(id)?),
        })
    }

    /// Evaluates a query that is not a history aggregate.
    #[inline]
    pub(crate) fn observation(&self, id: NodeId) -> Observed {
        match self.code.node(id) {
            Node::Listed { list, value } => {
                self.is_listed(*list, *value).map_or_else(Observed::from, Observed::Bool)
            }
            Node::Balance { entity, ledger } if self.code.kind(id) == Kind::Integer => {
                let points = self.source.balance(usize::from(*entity), usize::from(*ledger));
                points.map_or(Observed::Missing, Observed::Integer)
            }
            _ => self.scalar(id).into(),
        }
    }

    fn is_listed(&self, list: u16, value: NodeId) -> Outcome<bool> {
        let is_listed = |value: &Value| match value {
            Value::Null => Err(NoValue::Event),
            value => Ok(self.source.is_listed(usize::from(list), value)),
        };

        match self.code.node(value) {
            Node::Variable(position) => is_listed(self.variable(*position)),
            _ => is_listed(&self.scalar(value)?.into_value()),
        }
    }

    /// Evaluates the nodes that have no type-specific fast path.
    fn evaluate_generic(&self, id: NodeId) -> Outcome<Scalar<'a>> {
        match self.code.node(id) {
            Node::Variable(position) => Scalar::from_value(self.variable(*position)).ok_or(NoValue::Event),
            Node::Observed(query) => {
                let observed = self.observed(*query);
                observed.scalar(self.code.kind(id)).ok_or(observed.no_value())
            }
            Node::Column { level, location, .. } => {
                column(self.row(*level), *location, self.code.kind(id)).ok_or(NoValue::Row)
            }
            Node::Known(entity) => Ok(Scalar::Bool(self.source.is_known(usize::from(*entity)))),
            Node::EntityColumn { entity, location, default } => {
                let entity = usize::from(*entity);
                if !self.source.is_known(entity) {
                    return Err(NoValue::Event);
                }

                match (self.source.row(entity), default) {
                    (Some(row), _) => column(row, *location, self.code.kind(id)).ok_or(NoValue::Event),
                    (None, Some(default)) => self.scalar(*default),
                    (None, None) => Err(NoValue::Event),
                }
            }
            Node::Balance { entity, ledger } => {
                let points = self.source.balance(usize::from(*entity), usize::from(*ledger));
                let points = points.ok_or(NoValue::Event)?;
                Ok(if self.code.kind(id) == Kind::Bool {
                    Scalar::Bool(points > 0)
                } else {
                    Scalar::Integer(points)
                })
            }
            Node::Listed { list, value } => self.is_listed(*list, *value).map(Scalar::Bool),
            Node::Call(function, arguments) => {
                let value = function.call(self, arguments).map_err(|reason| match reason {
                    NoValue::Row => self.strongest_no_value(id),
                    other => other,
                })?;
                value.ok_or_else(|| self.no_value(id))
            }
            Node::Score(model) => self.code.models[*model as usize].score(self),
            Node::Aggregate(aggregate) => {
                AggregateState::evaluate(self, &self.code.aggregates[*aggregate as usize])
            }
            _ => Err(self.no_value(id)),
        }
    }
}

/// Returns whether a concatenation would exceed the maximum value size. Without this limit, chained
/// definitions of the form `x + x` would grow a string exponentially.
fn is_too_long(left: usize, right: usize) -> bool {
    left + right > VALUE_BYTES_MAX as usize
}

/// Reads an integer or timestamp column. Returns `None` for NULL.
pub(crate) fn fixed_integer(row: RowRef<'_>, offset: u32, width: u8) -> Option<i64> {
    let number = row.integer(offset as usize, usize::from(width));
    (number != i64::MIN >> (64 - 8 * u32::from(width))).then_some(number)
}

/// Reads a column as `kind`. Returns `None` for NULL.
pub(crate) fn column(row: RowRef<'_>, location: ColumnLocation, kind: Kind) -> Option<Scalar<'_>> {
    match (location, kind) {
        (ColumnLocation::Tail { ordinal }, _) => {
            let bytes = row.tail_value(ordinal as usize)?;
            Some(match kind {
                Kind::Binary => Scalar::Binary(Cow::Borrowed(bytes)),
                _ => Scalar::Text(String::from_utf8_lossy(bytes)),
            })
        }
        (ColumnLocation::Fixed { offset, .. }, Kind::Float) => {
            Scalar::float(f64::from_bits(row.integer(offset as usize, 8) as u64))
        }
        (ColumnLocation::Fixed { offset, .. }, Kind::Decimal) => {
            let low = row.integer(offset as usize, 8);
            let high = row.integer(offset as usize + 8, 8);
            let unscaled = i128::from(high) << 64 | i128::from(low as u64);
            (unscaled != NULL_DECIMAL).then_some(Scalar::Decimal(Decimal(unscaled)))
        }
        (ColumnLocation::Fixed { offset, width }, Kind::Bool) => {
            Some(Scalar::Bool(fixed_integer(row, offset, width)? != 0))
        }
        (ColumnLocation::Fixed { offset, width }, _) => {
            let number = fixed_integer(row, offset, width)?;
            Some(if kind == Kind::Time { Scalar::Time(number) } else { Scalar::Integer(number) })
        }
    }
}
