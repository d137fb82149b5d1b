//! Type checking of operators, including the promotion of mixed numeric operands to a common type.

use super::{Checked, Checker, Resolved};
use crate::{
    code::{ColumnLocation, Node, NodeId},
    scalar::{Kind, Scalar},
    signatures::Function,
    syntax::{Operator, Span, Syntax},
};
use tollgate_schema::value::Decimal;

impl Checker<'_> {
    /// Parses a non-integer literal as a DECIMAL if it fits exactly, and as a FLOAT otherwise.
    pub(super) fn number(&self, text: &str, span: Span) -> Checked<Scalar<'static>> {
        if let Ok(exact) = text.parse::<Decimal>() {
            return Ok(Scalar::Decimal(exact));
        }

        let number = text.parse().ok().and_then(Scalar::float);
        number.ok_or_else(|| self.error(span, format!("number {text} is out of range")))
    }

    fn kind(&self, node: NodeId) -> Kind {
        self.builder.code.kind(node)
    }

    pub(super) fn logical(
        &mut self,
        parts: &[Syntax<'_>],
        join: fn(NodeId, NodeId) -> Node,
        span: Span,
    ) -> Checked<NodeId> {
        let parts = parts.iter().map(|part| self.boolean(part)).collect::<Checked<Vec<_>>>()?;
        self.join(&parts, join, span)
    }

    /// Joins conditions into a balanced tree to keep the nesting depth low.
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
        let left = self.join(left, join, span)?;
        let right = self.join(right, join, span)?;
        self.node(join(left, right), Kind::Bool, span)
    }

    pub(super) fn negative(&mut self, operand: &Syntax<'_>, span: Span) -> Checked<NodeId> {
        let node = self.scalar(operand)?;
        let kind = self.kind(node);
        if kind.is_number() || kind == Kind::Duration {
            return self.node(Node::Negative(node), kind, span);
        }

        let hint = if kind == Kind::Bool { "; use ! for logical negation" } else { "" };
        Err(self.error(
            span,
            format!("`{}` is {}, not a number{hint}", self.text(operand.span), kind.description()),
        ))
    }

    pub(super) fn conditional(&mut self, parts: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let condition = self.boolean(&parts[0])?;
        let if_true = self.scalar(&parts[1])?;
        let if_false = self.scalar(&parts[2])?;

        let (if_true, if_false, kind) = match (self.kind(if_true), self.kind(if_false)) {
            (left, right) if left == right => (if_true, if_false, left),
            (left, right) if left.is_number() && right.is_number() => {
                self.promote(if_true, if_false, span)?
            }
            (left, right) => {
                let message = format!(
                    "both branches of ?: must have the same type, but `{}` is {} and `{}` is {}",
                    self.text(parts[1].span),
                    left.description(),
                    self.text(parts[2].span),
                    right.description()
                );
                return Err(self.error(span, message));
            }
        };

        self.node(Node::Conditional(condition, if_true, if_false), kind, span)
    }

    pub(super) fn operation(
        &mut self,
        operator: Operator,
        left: &Syntax<'_>,
        right: &Syntax<'_>,
        span: Span,
    ) -> Checked<NodeId> {
        if operator == Operator::In {
            return self.membership(left, right, span);
        }

        let is_comparison = operator.precedence() == 1;
        let first = self.resolve(left)?;
        let second = self.resolve(right)?;
        if is_comparison && let (Resolved::Null, other) | (other, Resolved::Null) = (&first, &second) {
            let side = if matches!(first, Resolved::Null) { right } else { left };
            let not = if operator == Operator::Equal { "!" } else { "" };
            let message = match other {
                Resolved::Scalar(_) => {
                    format!("cannot compare with null; use {not}given({})", self.text(side.span))
                }
                _ => "cannot compare with null".to_owned(),
            };
            return Err(self.error(span, message));
        }

        let (first, second) = match (first, second) {
            (Resolved::Scalar(first), Resolved::Scalar(second)) => (first, second),
            (Resolved::Scalar(_), other) => return Err(self.not_scalar_error(right.span, &other)),
            (other, _) => return Err(self.not_scalar_error(left.span, &other)),
        };

        if is_comparison {
            self.comparison(operator, (first, left.span), (second, right.span), span)
        } else {
            self.arithmetic(operator, (first, left.span), (second, right.span), span)
        }
    }

    /// Checks `x in lists.NAME` or `x in [1, 2]`.
    fn membership(&mut self, left: &Syntax<'_>, right: &Syntax<'_>, span: Span) -> Checked<NodeId> {
        let value = self.scalar(left)?;
        match self.resolve(right)? {
            Resolved::List(list) => {
                self.query_node(Node::Listed { list: list as u16, value }, Kind::Bool, span)
            }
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
                    self.constant(&Scalar::Bool(false), span)
                } else {
                    self.join(&parts, Node::Or, span)
                }
            }
            Resolved::Rows(rows) if rows.element.is_some() => {
                let text = self.text(right.span);
                let message = format!(
                    "`in` does not apply to a history; use {text}.exists(x, x == {})",
                    self.text(left.span)
                );
                Err(self.error(right.span, message))
            }
            Resolved::Scalar(node) if self.kind(node) == Kind::Text => {
                let part = self.text(left.span);
                let whole = self.text(right.span);
                Err(self
                    .error(span, format!("`in` does not apply to a string; use {whole}.contains({part})")))
            }
            _ => Err(self.error(
                right.span,
                "`in` must be followed by lists.NAME or a list literal such as [\"a\", \"b\"]",
            )),
        }
    }

    fn comparison(
        &mut self,
        operator: Operator,
        left: (NodeId, Span),
        right: (NodeId, Span),
        span: Span,
    ) -> Checked<NodeId> {
        let mut first = left.0;
        let mut second = right.0;
        let kind = self.kind(first);
        let other = self.kind(second);

        if kind.is_number() && other.is_number() {
            (first, second) = self.comparable(first, second, span)?;
        } else if kind != other {
            return Err(self.not_comparable((kind, left.1), (other, right.1), span));
        } else if kind == Kind::Bool && !matches!(operator, Operator::Equal | Operator::NotEqual) {
            return Err(self.error(span, "booleans can only be compared with == or !="));
        }

        let are_integers = [first, second]
            .iter()
            .all(|side| matches!(self.kind(*side), Kind::Integer | Kind::Time | Kind::Duration));
        let compare = if are_integers { Node::CompareIntegers } else { Node::Compare };
        self.node(compare(operator, first, second), Kind::Bool, span)
    }

    fn not_comparable(&self, left: (Kind, Span), right: (Kind, Span), span: Span) -> super::ExpressionError {
        let first = self.text(left.1);
        let second = self.text(right.1);
        let hint = match (left.0, right.0) {
            (Kind::Time, Kind::Text) => format!("; use timestamp({second})"),
            (Kind::Duration, Kind::Text) => format!("; use duration({second})"),
            (Kind::Text, Kind::Time) => format!("; use timestamp({first})"),
            (Kind::Text, Kind::Duration) => format!("; use duration({first})"),
            (Kind::Duration, number) | (number, Kind::Duration) if number.is_number() => {
                "; add a unit to the number, as in duration(\"90s\")".to_owned()
            }
            (Kind::Text, number) if number.is_number() => format!("; use the string \"{second}\""),
            (number, Kind::Bool) if number.is_number() => {
                format!("; compare it with {}", u8::from(second == "true"))
            }
            _ => String::new(),
        };

        let left = left.0.description();
        let right = right.0.description();
        self.error(span, format!("`{first}` is {left}, but `{second}` is {right}{hint}"))
    }

    fn arithmetic(
        &mut self,
        operator: Operator,
        left: (NodeId, Span),
        right: (NodeId, Span),
        span: Span,
    ) -> Checked<NodeId> {
        let first = left.0;
        let second = right.0;
        let (first, second, kind) = match (self.kind(first), operator, self.kind(second)) {
            (kind, _, other) if kind.is_number() && other.is_number() => self.promote(first, second, span)?,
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
                let hint = match [(kind, left.1), (other, right.1)]
                    .iter()
                    .find(|operand| operand.0 == Kind::Duration)
                {
                    Some((_, duration)) if scales => {
                        format!("; convert the duration with ({}).getSeconds()", self.text(*duration))
                    }
                    _ => String::new(),
                };

                let message = format!(
                    "`{}` is {} and `{}` is {}: operator {} is not defined for these types{hint}",
                    self.text(left.1),
                    kind.description(),
                    self.text(right.1),
                    other.description(),
                    operator.symbol()
                );
                return Err(self.error(span, message));
            }
        };

        let result = self.node(Node::Arithmetic(operator, first, second), kind, span)?;

        // A later event must not pass every test such as `now - p.at < duration("1m")` with a negative age.
        if operator == Operator::Subtract && self.is_late_event_time(first) && self.is_row_time(second) {
            return self.node(Node::Call(Function::Absolute, [result].into()), kind, span);
        }

        Ok(result)
    }

    /// Returns whether a node is the time of an event whose windows can cover later rows.
    fn is_late_event_time(&self, node: NodeId) -> bool {
        let code = &self.builder.code;
        code.late_time_field.is_some_and(|field| [Node::Now, Node::Variable(field)].contains(code.node(node)))
    }

    /// Returns whether a node can be the timestamp of a history row, like `p.at` or `payments.last().at`.
    fn is_row_time(&self, node: NodeId) -> bool {
        let code = &self.builder.code;
        match *code.node(node) {
            _ if code.kind(node) != Kind::Time => false,
            Node::Column { level, location: ColumnLocation::Fixed { offset, .. }, .. } => {
                self.time_offsets.iter().nth_back(level.into()) == Some(&offset)
            }
            Node::Observed(query) => self.is_row_time(code.queries[usize::from(query)]),
            Node::Aggregate(index) => {
                let aggregate = &code.aggregates[index as usize];
                aggregate.element.is_some_and(|element| aggregate.is_time(code, element))
            }
            Node::Conditional(_, if_true, if_false) => {
                self.is_row_time(if_true) || self.is_row_time(if_false)
            }
            _ => false,
        }
    }

    /// Promotes two numbers to a common type: FLOAT if either is a FLOAT, then DECIMAL, then integer.
    pub(super) fn promote(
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

    /// Prepares two numbers for a lossless comparison. An operand is converted to FLOAT only if it is a
    /// constant.
    fn comparable(&mut self, left: NodeId, right: NodeId, span: Span) -> Checked<(NodeId, NodeId)> {
        match (self.kind(left), self.kind(right)) {
            (Kind::Float, Kind::Float) => Ok((left, right)),
            (Kind::Float, _) => Ok((left, self.constant_to_float(right, span)?)),
            (_, Kind::Float) => Ok((self.constant_to_float(left, span)?, right)),
            _ => self.promote(left, right, span).map(|(left, right, _)| (left, right)),
        }
    }

    /// Converts a decimal constant or an exactly representable integer constant to FLOAT. Returns other nodes
    /// unchanged.
    fn constant_to_float(&mut self, node: NodeId, span: Span) -> Checked<NodeId> {
        let float = match self.builder.code.constant(node) {
            Some(Scalar::Integer(number)) if number.unsigned_abs() <= 1 << 53 => Some(number as f64),
            // A decimal literal denotes the nearest FLOAT, so that `rate == 0.1` behaves as expected.
            Some(Scalar::Decimal(number)) => number.to_string().parse().ok(),
            _ => None,
        };
        match float {
            Some(float) => self.constant(&Scalar::Float(float), span),
            None => Ok(node),
        }
    }

    pub(super) fn converted(&mut self, node: NodeId, kind: Kind, span: Span) -> Checked<NodeId> {
        if self.kind(node) == kind { Ok(node) } else { self.node(Node::Converted(node), kind, span) }
    }
}
