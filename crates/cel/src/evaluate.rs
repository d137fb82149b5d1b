//! The value of a node, for one event and, inside of histories, one row. Pure but for [`Source`]: what has
//! been observed is judged without one.

use crate::{
    aggregate::AggregateState,
    budget,
    code::{Code, ColumnLocation, LEVELS_MAX, Node, NodeId},
    inputs::Source,
    observed::{Observed, whole},
    scalar::{Kind, Scalar},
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
    /// A number overflows its type. This propagates to all dependent expressions, whichever row caused it.
    Overflow,
}

pub(crate) type Outcome<T> = Result<T, NoValue>;

#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub code: &'a Code,
    pub event: &'a [Value],
    pub at_us: i64,
    pub(crate) observed: &'a [Observed],
    pub source: &'a dyn Source<'a>,
    /// The rows that the histories around are at, the outermost first; so many of them count.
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
        Scope { code, event, at_us, observed, source, rows: [NO_ROW; LEVELS_MAX], level: 0 }
    }

    /// The scope inside of a history, before it is at a row.
    pub fn inner(&self) -> Scope<'a> {
        Scope { level: self.level + 1, ..*self }
    }

    pub(crate) fn set_row(&mut self, row: RowRef<'a>) {
        self.rows[self.level - 1] = row;
    }

    fn row(&self, level: u8) -> RowRef<'a> {
        self.rows[self.level - 1 - usize::from(level)]
    }

    /// That a node has no value, although what it is made of has one.
    fn absence(&self, id: NodeId) -> NoValue {
        if self.code.facet(id).levels > 0 { NoValue::Row } else { NoValue::Event }
    }

    #[inline(always)]
    fn sides<T>(
        &self,
        value: impl Fn(&Self, NodeId) -> Outcome<T>,
        left: NodeId,
        right: NodeId,
    ) -> Outcome<(T, T)> {
        Ok((value(self, left).map_err(|absence| self.absence_beside(absence, right))?, value(self, right)?))
    }

    /// What a row lacks must not hide what the event lacks: `p.device == device` is as unknown as
    /// `device == p.device`.
    #[cold]
    fn absence_beside(&self, absence: NoValue, other: NodeId) -> NoValue {
        if absence == NoValue::Row { self.scalar(other).err().unwrap_or(absence) } else { absence }
    }

    /// The same within a node for which a row has no value. Only its parts that are the event's alone are
    /// computed: to do those of rows again would double the work for each call that stands in another.
    #[cold]
    fn absence_within(&self, id: NodeId) -> NoValue {
        let of_parts = |parts: &[NodeId]| {
            parts.iter().map(|part| self.absence_within(*part)).fold(NoValue::Row, NoValue::max)
        };
        match self.code.node(id) {
            Node::Resource(_) => NoValue::Row,
            _ if self.code.facet(id).levels == 0 => self.absence_beside(NoValue::Row, id),
            Node::Call(_, arguments) => of_parts(arguments),
            Node::Arithmetic(_, left, right) => of_parts(&[*left, *right]),
            Node::Converted(of) | Node::Negative(of) => self.absence_within(*of),
            _ => NoValue::Row,
        }
    }

    /// Why arithmetic on two values has none.
    #[cold]
    fn failure(&self, id: NodeId, operator: Operator, is_right_zero: bool) -> NoValue {
        match operator {
            Operator::Divide | Operator::Remainder if is_right_zero => self.absence(id),
            _ => NoValue::Overflow,
        }
    }

    #[inline]
    fn variable(&self, position: u16) -> &'a Value {
        self.event.get(usize::from(position)).unwrap_or(&Value::Null)
    }

    #[inline]
    fn observed(&self, question: u16) -> &'a Observed {
        self.observed.get(usize::from(question)).unwrap_or(&Observed::Missing)
    }

    /// A truth value. `&&` and `||` have one wherever one side decides.
    pub(crate) fn truth(&self, id: NodeId) -> Outcome<bool> {
        match self.code.node(id) {
            Node::CompareIntegers(operator, left, right) => {
                let (left, right) = self.sides(Scope::integer, *left, *right)?;
                Ok(operator.holds(left.cmp(&right)))
            }
            Node::Truth(truth) => Ok(*truth),
            Node::Observed(question) => match self.observed(*question) {
                Observed::Truth(truth) => Ok(*truth),
                other => Err(other.absence()),
            },
            Node::And(left, right) => self.joined(*left, *right, false),
            Node::Or(left, right) => self.joined(*left, *right, true),
            Node::Not(of) => self.truth(*of).map(|truth| !truth),
            Node::Choice(condition, this, that) => self.truth(self.chosen(*condition, *this, *that)?),
            Node::Given(of) => self.is_given(*of),
            Node::Fails(of) => match self.truth(*of) {
                Err(NoValue::Row) => Ok(true),
                other => other.map(|truth| !truth),
            },
            Node::Compare(operator, left, right) => self.compare(*operator, *left, *right),
            _ => match self.other(id)? {
                Scalar::Truth(truth) => Ok(truth),
                _ => Err(self.absence(id)),
            },
        }
    }

    fn joined(&self, left: NodeId, right: NodeId, decisive: bool) -> Outcome<bool> {
        let left = self.truth(left);
        if left == Ok(decisive) {
            return left;
        }
        match (left, self.truth(right)) {
            (_, Ok(right)) if right == decisive => Ok(decisive),
            (Err(left), Err(right)) => Err(left.max(right)),
            (Err(absence), _) | (_, Err(absence)) => Err(absence),
            (Ok(_), Ok(_)) => Ok(!decisive),
        }
    }

    fn chosen(&self, condition: NodeId, this: NodeId, that: NodeId) -> Outcome<NodeId> {
        Ok(if self.truth(condition)? { this } else { that })
    }

    fn is_given(&self, id: NodeId) -> Outcome<bool> {
        match self.scalar(id) {
            Ok(Scalar::Text(text)) => Ok(!text.is_empty()),
            Ok(Scalar::Binary(bytes)) => Ok(!bytes.is_empty()),
            // Else `given(total) && total > 1000` would be false of an enormous total.
            Err(NoValue::Overflow) => Err(NoValue::Overflow),
            other => Ok(other.is_ok()),
        }
    }

    fn compare(&self, operator: Operator, left: NodeId, right: NodeId) -> Outcome<bool> {
        let ordering = match (self.code.kind(left), self.code.kind(right)) {
            (Kind::Decimal, Kind::Decimal) => self.sides(Scope::decimal, left, right).map(|(a, b)| a.cmp(&b)),
            (Kind::Text | Kind::Binary, _) => self.sides(Scope::bytes, left, right).map(|(a, b)| a.cmp(&b)),
            _ => self.sides(Scope::scalar, left, right).map(|(a, b)| a.compare(&b)),
        };
        Ok(operator.holds(ordering?))
    }

    /// An integer, or the microseconds of a time or a duration.
    #[inline(always)]
    pub fn integer(&self, id: NodeId) -> Outcome<i64> {
        match self.code.node(id) {
            Node::Integer(number) => Ok(*number),
            Node::Observed(question) => self.observed_integer(*question),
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
    fn observed_integer(&self, question: u16) -> Outcome<i64> {
        if let Some(Observed::Integer(number)) = self.observed.get(usize::from(question)) {
            return Ok(*number);
        }
        std::hint::cold_path();
        Err(self.observed(question).absence())
    }

    fn computed_integer(&self, id: NodeId) -> Outcome<i64> {
        match self.code.node(id) {
            Node::Now => Ok(self.at_us),
            Node::Column { level, place: ColumnLocation::Fixed { offset, width }, .. } => {
                fixed_integer(self.row(*level), *offset, *width).ok_or(NoValue::Row)
            }
            Node::Arithmetic(operator, left, right) => {
                let (left, right) = self.sides(Scope::integer, *left, *right)?;
                let result = match operator {
                    Operator::Add => left.checked_add(right),
                    Operator::Subtract => left.checked_sub(right),
                    Operator::Multiply => left.checked_mul(right),
                    Operator::Divide => left.checked_div(right),
                    _ => left.checked_rem(right),
                };
                result.ok_or_else(|| self.failure(id, *operator, right == 0))
            }
            Node::Negative(of) => self.integer(*of)?.checked_neg().ok_or(NoValue::Overflow),
            Node::Choice(condition, this, that) => self.integer(self.chosen(*condition, *this, *that)?),
            _ => match self.other(id)? {
                Scalar::Integer(number) | Scalar::Time(number) | Scalar::Duration(number) => Ok(number),
                _ => Err(self.absence(id)),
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
            Node::Observed(question) => match self.observed(*question) {
                Observed::Decimal(high, low) => Ok(whole(*high, *low)),
                other => Err(other.absence()),
            },
            Node::Converted(of) => self.integer(*of).map(Decimal::from_integer),
            Node::Arithmetic(operator, left, right) => {
                let (left, right) = self.sides(Scope::decimal, *left, *right)?;
                let result = match operator {
                    Operator::Add => left.checked_add(right),
                    Operator::Subtract => left.checked_sub(right),
                    Operator::Multiply => left.checked_mul(right),
                    Operator::Divide => left.checked_div(right),
                    _ => left.0.checked_rem(right.0).map(Decimal),
                };
                result.ok_or_else(|| self.failure(id, *operator, right.0 == 0))
            }
            Node::Negative(of) => self.decimal(*of).map(|number| -number),
            Node::Choice(condition, this, that) => self.decimal(self.chosen(*condition, *this, *that)?),
            _ => match self.other(id)? {
                Scalar::Decimal(number) => Ok(number),
                Scalar::Integer(number) => Ok(Decimal::from_integer(number)),
                _ => Err(self.absence(id)),
            },
        }
    }

    pub(crate) fn float(&self, id: NodeId) -> Outcome<f64> {
        let result = match self.code.node(id) {
            Node::Float(bits) => f64::from_bits(*bits),
            Node::Converted(of) => match self.scalar(*of)? {
                Scalar::Integer(number) => number as f64,
                Scalar::Decimal(number) => number.to_f64(),
                Scalar::Float(number) => number,
                _ => return Err(self.absence(id)),
            },
            Node::Arithmetic(operator, left, right) => {
                let (left, right) = self.sides(Scope::float, *left, *right)?;
                let result = match operator {
                    Operator::Add => left + right,
                    Operator::Subtract => left - right,
                    Operator::Multiply => left * right,
                    Operator::Divide => left / right,
                    _ => left % right,
                };
                if !result.is_finite() {
                    return Err(self.failure(id, *operator, right == 0.0));
                }
                result
            }
            Node::Negative(of) => -self.float(*of)?,
            Node::Choice(condition, this, that) => return self.float(self.chosen(*condition, *this, *that)?),
            _ => match self.other(id)? {
                Scalar::Float(number) => number,
                Scalar::Integer(number) => number as f64,
                _ => return Err(self.absence(id)),
            },
        };
        if result.is_finite() { Ok(result) } else { Err(self.absence(id)) }
    }

    pub fn text(&self, id: NodeId) -> Outcome<Cow<'a, str>> {
        self.unmetered_text(id).inspect(|text| budget::charge_string(text.len()))
    }

    fn unmetered_text(&self, id: NodeId) -> Outcome<Cow<'a, str>> {
        match self.code.node(id) {
            Node::Text(text) => Ok(Cow::Borrowed(text)),
            Node::Arithmetic(_, left, right) => {
                let (left, right) = self.sides(Scope::text, *left, *right)?;
                if is_too_long(left.len(), right.len()) { Err(self.absence(id)) } else { Ok(left + right) }
            }
            Node::Choice(condition, this, that) => self.text(self.chosen(*condition, *this, *that)?),
            Node::Column { level, place: ColumnLocation::Tail { ordinal }, .. } => {
                let bytes = self.row(*level).tail_value(*ordinal as usize).ok_or(NoValue::Row)?;
                // Only text is ever written to a VARCHAR.
                Ok(String::from_utf8_lossy(bytes))
            }
            _ => match self.other(id)? {
                Scalar::Text(text) => Ok(text),
                _ => Err(self.absence(id)),
            },
        }
    }

    /// The bytes of a text or of a binary value.
    pub fn bytes(&self, id: NodeId) -> Outcome<Cow<'a, [u8]>> {
        self.unmetered_bytes(id).inspect(|bytes| budget::charge_string(bytes.len()))
    }

    fn unmetered_bytes(&self, id: NodeId) -> Outcome<Cow<'a, [u8]>> {
        match (self.code.node(id), self.code.kind(id)) {
            (Node::Column { level, place: ColumnLocation::Tail { ordinal }, .. }, _) => {
                let bytes = self.row(*level).tail_value(*ordinal as usize);
                bytes.map(Cow::Borrowed).ok_or(NoValue::Row)
            }
            (Node::Binary(bytes), _) => Ok(Cow::Borrowed(bytes)),
            (_, Kind::Text) => Ok(match self.unmetered_text(id)? {
                Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
                Cow::Owned(text) => Cow::Owned(text.into_bytes()),
            }),
            (Node::Arithmetic(_, left, right), _) => {
                let (left, right) = self.sides(Scope::bytes, *left, *right)?;
                if is_too_long(left.len(), right.len()) {
                    Err(self.absence(id))
                } else {
                    Ok([left, right].concat().into())
                }
            }
            (Node::Choice(condition, this, that), _) => self.bytes(self.chosen(*condition, *this, *that)?),
            _ => match self.other(id)? {
                Scalar::Binary(bytes) => Ok(bytes),
                _ => Err(self.absence(id)),
            },
        }
    }

    pub fn scalar(&self, id: NodeId) -> Outcome<Scalar<'a>> {
        Ok(match self.code.kind(id) {
            Kind::Truth => Scalar::Truth(self.truth(id)?),
            Kind::Integer => Scalar::Integer(self.integer(id)?),
            Kind::Decimal => Scalar::Decimal(self.decimal(id)?),
            Kind::Float => Scalar::Float(self.float(id)?),
            Kind::Text => Scalar::Text(self.text(id)?),
            Kind::Binary => Scalar::Binary(self.bytes(id)?),
            Kind::Time => Scalar::Time(self.integer(id)?),
            Kind::Duration => Scalar::Duration(self.integer(id)?),
        })
    }

    /// The answer to a question that is no walk.
    #[inline]
    pub(crate) fn observation(&self, id: NodeId) -> Observed {
        match self.code.node(id) {
            Node::Listed { list, value } => {
                self.is_listed(*list, *value).map_or_else(Observed::from, Observed::Truth)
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

    /// Nodes of which the same is done whatever their kind is.
    fn other(&self, id: NodeId) -> Outcome<Scalar<'a>> {
        match self.code.node(id) {
            Node::Variable(position) => Scalar::of(self.variable(*position)).ok_or(NoValue::Event),
            Node::Observed(question) => {
                let observed = self.observed(*question);
                observed.scalar(self.code.kind(id)).ok_or(observed.absence())
            }
            Node::Column { level, place, .. } => {
                column(self.row(*level), *place, self.code.kind(id)).ok_or(NoValue::Row)
            }
            Node::Known(entity) => Ok(Scalar::Truth(self.source.is_known(usize::from(*entity)))),
            Node::EntityColumn { entity, place, default } => {
                let entity = usize::from(*entity);
                if !self.source.is_known(entity) {
                    return Err(NoValue::Event);
                }
                match (self.source.row(entity), default) {
                    (Some(row), _) => column(row, *place, self.code.kind(id)).ok_or(NoValue::Event),
                    (None, Some(default)) => self.scalar(*default),
                    (None, None) => Err(NoValue::Event),
                }
            }
            Node::Balance { entity, ledger } => {
                let points = self.source.balance(usize::from(*entity), usize::from(*ledger));
                let points = points.ok_or(NoValue::Event)?;
                Ok(if self.code.kind(id) == Kind::Truth {
                    Scalar::Truth(points > 0)
                } else {
                    Scalar::Integer(points)
                })
            }
            Node::Listed { list, value } => self.is_listed(*list, *value).map(Scalar::Truth),
            Node::Call(function, arguments) => {
                let value = function.call(self, arguments).map_err(|why| match why {
                    NoValue::Row => self.absence_within(id),
                    other => other,
                })?;
                value.ok_or_else(|| self.absence(id))
            }
            Node::Score(model) => self.code.models[*model as usize].score(self).ok_or(NoValue::Event),
            Node::Aggregate(aggregate) => {
                AggregateState::evaluate(self, &self.code.aggregates[*aggregate as usize])
            }
            _ => Err(self.absence(id)),
        }
    }
}

/// Whether no column could hold both together, of so many bytes: `x + x` in one definition after another
/// doubles a text each time.
fn is_too_long(left: usize, right: usize) -> bool {
    left + right > VALUE_BYTES_MAX as usize
}

/// The integer or timestamp in that place, `None` for NULL.
pub(crate) fn fixed_integer(row: RowRef<'_>, offset: u32, width: u8) -> Option<i64> {
    let number = row.integer(offset as usize, usize::from(width));
    (number != i64::MIN >> (64 - 8 * u32::from(width))).then_some(number)
}

/// A row's column as that kind, `None` for NULL.
pub(crate) fn column(row: RowRef<'_>, place: ColumnLocation, kind: Kind) -> Option<Scalar<'_>> {
    match (place, kind) {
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
            let (low, high) = (row.integer(offset as usize, 8), row.integer(offset as usize + 8, 8));
            let unscaled = i128::from(high) << 64 | i128::from(low as u64);
            (unscaled != NULL_DECIMAL).then_some(Scalar::Decimal(Decimal(unscaled)))
        }
        (ColumnLocation::Fixed { offset, width }, _) => {
            let number = fixed_integer(row, offset, width)?;
            Some(if kind == Kind::Time { Scalar::Time(number) } else { Scalar::Integer(number) })
        }
    }
}
