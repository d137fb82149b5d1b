//! Operators and the types they join. Numbers of different types meet in the one that loses nothing.

use super::{Checked, Checker, Resolved};
use crate::{
    code::{Node, NodeId},
    scalar::{Kind, Scalar},
    syntax::{Operator, Span, Syntax},
};
use tollgate_schema::value::Decimal;

impl Checker<'_> {
    /// A number with a point is exact; only what has no place in a DECIMAL is a FLOAT.
    pub(super) fn number(&self, text: &str, span: Span) -> Checked<Scalar<'static>> {
        let is_exact = |fraction: &str| fraction.trim_end_matches('0').len() <= 12;
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        if let Ok(exact) = text.parse::<Decimal>()
            && is_exact(fraction)
        {
            return Ok(Scalar::Decimal(exact));
        }
        let number = text.parse().ok().and_then(Scalar::float);
        number.ok_or_else(|| self.error(span, format!("{text} is too large for a number")))
    }

    fn kind(&self, node: NodeId) -> Kind {
        self.builder.code.kind(node)
    }

    pub(super) fn joined(
        &mut self,
        parts: &[Syntax<'_>],
        join: fn(NodeId, NodeId) -> Node,
        span: Span,
    ) -> Checked<NodeId> {
        let parts = parts.iter().map(|part| self.truth(part)).collect::<Checked<Vec<_>>>()?;
        self.join(&parts, join, span)
    }

    /// Joins conditions so that many of them do not nest deeply.
    pub(crate) fn join(
        &mut self,
        parts: &[NodeId],
        join: fn(NodeId, NodeId) -> Node,
        span: Span,
    ) -> Checked<NodeId> {
        if let [only] = parts {
            return Ok(*only);
        }
        let (left, right) = parts.split_at(parts.len() / 2);
        let (left, right) = (self.join(left, join, span)?, self.join(right, join, span)?);
        self.node(join(left, right), Kind::Truth, span)
    }

    pub(super) fn negative(&mut self, of: &Syntax<'_>, span: Span) -> Checked<NodeId> {
        let node = self.scalar(of)?;
        let kind = self.kind(node);
        if kind.is_number() || kind == Kind::Duration {
            return self.node(Node::Negative(node), kind, span);
        }
        let hint = if kind == Kind::Truth { "; write ! for not" } else { "" };
        Err(self.error(span, format!("`{}` is {}, not a number{hint}", self.text(of.span), kind.described())))
    }

    pub(super) fn choice(&mut self, parts: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let condition = self.truth(&parts[0])?;
        let (this, that) = (self.scalar(&parts[1])?, self.scalar(&parts[2])?);
        let (this, that, kind) = match (self.kind(this), self.kind(that)) {
            (left, right) if left == right => (this, that, left),
            (left, right) if left.is_number() && right.is_number() => self.alike(this, that, span)?,
            (left, right) => {
                let message = format!(
                    "both results of a choice are of one type, but `{}` is {} and `{}` is {}",
                    self.text(parts[1].span),
                    left.described(),
                    self.text(parts[2].span),
                    right.described()
                );
                return Err(self.error(span, message));
            }
        };
        self.node(Node::Choice(condition, this, that), kind, span)
    }

    pub(super) fn operation(
        &mut self,
        operator: Operator,
        left: &Syntax<'_>,
        right: &Syntax<'_>,
        span: Span,
    ) -> Checked<NodeId> {
        if operator == Operator::In {
            return self.is_in(left, right, span);
        }
        let is_comparison = operator.precedence() == 1;
        let (first, second) = (self.meaning(left)?, self.meaning(right)?);
        if is_comparison && let (Resolved::Null, other) | (other, Resolved::Null) = (&first, &second) {
            let side = if matches!(first, Resolved::Null) { right } else { left };
            let not = if operator == Operator::Equal { "!" } else { "" };
            let message = match other {
                Resolved::Scalar(_) => {
                    format!("what is missing equals nothing; write {not}given({})", self.text(side.span))
                }
                _ => "null can't be compared".to_owned(),
            };
            return Err(self.error(span, message));
        }
        let (first, second) = match (first, second) {
            (Resolved::Scalar(first), Resolved::Scalar(second)) => (first, second),
            (Resolved::Scalar(_), other) => return Err(self.no_scalar(right.span, &other)),
            (other, _) => return Err(self.no_scalar(left.span, &other)),
        };
        if is_comparison {
            self.comparison(operator, (first, left.span), (second, right.span), span)
        } else {
            self.arithmetic(operator, (first, left.span), (second, right.span), span)
        }
    }

    /// `x in lists.NAME` or `x in [1, 2]`
    fn is_in(&mut self, left: &Syntax<'_>, right: &Syntax<'_>, span: Span) -> Checked<NodeId> {
        let value = self.scalar(left)?;
        match self.meaning(right)? {
            Resolved::List(list) => self.asked(Node::Listed { list: list as u16, value }, Kind::Truth, span),
            Resolved::Constants(items) => {
                let mut parts = Vec::new();
                for item in items {
                    parts.push(self.comparison(
                        Operator::Equal,
                        (value, left.span),
                        (item, right.span),
                        span,
                    )?);
                }
                if parts.is_empty() {
                    self.constant(&Scalar::Truth(false), span)
                } else {
                    self.join(&parts, Node::Or, span)
                }
            }
            Resolved::Rows(rows) if rows.element.is_some() => {
                let text = self.text(right.span);
                let message = format!("write {text}.exists(x, x == {})", self.text(left.span));
                Err(self.error(right.span, message))
            }
            Resolved::Scalar(node) if self.kind(node) == Kind::Text => {
                let (part, whole) = (self.text(left.span), self.text(right.span));
                Err(self.error(span, format!("to find a text in another, write {whole}.contains({part})")))
            }
            _ => Err(self.error(right.span, "`in` asks lists.NAME or a list of values, [\"a\", \"b\"]")),
        }
    }

    fn comparison(
        &mut self,
        operator: Operator,
        left: (NodeId, Span),
        right: (NodeId, Span),
        span: Span,
    ) -> Checked<NodeId> {
        let (mut first, mut second) = (left.0, right.0);
        let (kind, other) = (self.kind(first), self.kind(second));
        if kind.is_number() && other.is_number() {
            (first, second) = self.comparable(first, second, span)?;
        } else if kind != other {
            return Err(self.not_comparable((kind, left.1), (other, right.1), span));
        } else if kind == Kind::Truth && !matches!(operator, Operator::Equal | Operator::NotEqual) {
            return Err(self.error(span, "true and false have no order; use == or !="));
        }
        let are_integers = [first, second]
            .iter()
            .all(|side| matches!(self.kind(*side), Kind::Integer | Kind::Time | Kind::Duration));
        let compare = if are_integers { Node::CompareIntegers } else { Node::Compare };
        self.node(compare(operator, first, second), Kind::Truth, span)
    }

    fn not_comparable(&self, left: (Kind, Span), right: (Kind, Span), span: Span) -> super::ExpressionError {
        let (first, second) = (self.text(left.1), self.text(right.1));
        let hint = match (left.0, right.0) {
            (Kind::Time, Kind::Text) => format!("; write timestamp({second})"),
            (Kind::Duration, Kind::Text) => format!("; write duration({second})"),
            (Kind::Text, Kind::Time) => format!("; write timestamp({first})"),
            (Kind::Text, Kind::Duration) => format!("; write duration({first})"),
            (Kind::Duration, number) | (number, Kind::Duration) if number.is_number() => {
                "; write the number with its unit, as in duration(\"90s\")".to_owned()
            }
            (Kind::Text, number) if number.is_number() => format!("; write \"{second}\" for the text"),
            (number, Kind::Truth) if number.is_number() => {
                format!("; compare it with {}", u8::from(second == "true"))
            }
            _ => String::new(),
        };
        let (left, right) = (left.0.described(), right.0.described());
        self.error(span, format!("`{first}` is {left}, but `{second}` is {right}{hint}"))
    }

    fn arithmetic(
        &mut self,
        operator: Operator,
        left: (NodeId, Span),
        right: (NodeId, Span),
        span: Span,
    ) -> Checked<NodeId> {
        let (first, second) = (left.0, right.0);
        let (first, second, kind) = match (self.kind(first), operator, self.kind(second)) {
            (kind, _, other) if kind.is_number() && other.is_number() => self.alike(first, second, span)?,
            (Kind::Text, Operator::Add, Kind::Text) => (first, second, Kind::Text),
            (Kind::Binary, Operator::Add, Kind::Binary) => (first, second, Kind::Binary),
            (Kind::Time, Operator::Subtract, Kind::Time) => (first, second, Kind::Duration),
            (Kind::Time, Operator::Add | Operator::Subtract, Kind::Duration) => (first, second, Kind::Time),
            (Kind::Duration, Operator::Add, Kind::Time) => (first, second, Kind::Time),
            (Kind::Duration, Operator::Add | Operator::Subtract, Kind::Duration) => {
                (first, second, Kind::Duration)
            }
            (kind, _, other) => {
                let scales = matches!(operator, Operator::Multiply | Operator::Divide);
                let hint = match [(kind, left.1), (other, right.1)].iter().find(|it| it.0 == Kind::Duration) {
                    Some((_, at)) if scales => format!("; compute with ({}).getSeconds()", self.text(*at)),
                    _ => String::new(),
                };
                let message = format!(
                    "`{}` is {} and `{}` is {}: there is no {} of them{hint}",
                    self.text(left.1),
                    kind.described(),
                    self.text(right.1),
                    other.described(),
                    operator.symbol()
                );
                return Err(self.error(span, message));
            }
        };
        self.node(Node::Arithmetic(operator, first, second), kind, span)
    }

    /// Two numbers as the type that both can be computed in: a FLOAT makes the other one too.
    pub(super) fn alike(
        &mut self,
        left: NodeId,
        right: NodeId,
        span: Span,
    ) -> Checked<(NodeId, NodeId, Kind)> {
        let kinds = [self.kind(left), self.kind(right)];
        let kind = [Kind::Float, Kind::Decimal].into_iter().find(|kind| kinds.contains(kind));
        let kind = kind.unwrap_or(Kind::Integer);
        Ok((self.converted(left, kind, span)?, self.converted(right, kind, span)?, kind))
    }

    /// Two numbers as types that compare without loss. A constant goes over to the other side's.
    fn comparable(&mut self, left: NodeId, right: NodeId, span: Span) -> Checked<(NodeId, NodeId)> {
        match (self.kind(left), self.kind(right)) {
            (Kind::Float, Kind::Float) => Ok((left, right)),
            (Kind::Float, _) => Ok((left, self.exactly_float(right, span)?)),
            (_, Kind::Float) => Ok((self.exactly_float(left, span)?, right)),
            _ => self.alike(left, right, span).map(|(left, right, _)| (left, right)),
        }
    }

    /// A constant as the FLOAT that it is, if there is one.
    fn exactly_float(&mut self, node: NodeId, span: Span) -> Checked<NodeId> {
        let float = match self.builder.code.constant(node) {
            Some(Scalar::Integer(number)) if number.unsigned_abs() <= 1 << 53 => Some(number as f64),
            // Written with a point, it means the nearest FLOAT, as in every other place.
            Some(Scalar::Decimal(number)) => number.to_string().parse().ok(),
            _ => None,
        };
        float.map_or(Ok(node), |float| self.constant(&Scalar::Float(float), span))
    }

    pub(super) fn converted(&mut self, node: NodeId, kind: Kind, span: Span) -> Checked<NodeId> {
        if self.kind(node) == kind { Ok(node) } else { self.node(Node::Converted(node), kind, span) }
    }
}
