//! The abstract syntax tree of an expression, before name resolution.

use crate::error::ExpressionError;
use std::cmp::Ordering;

/// A byte range in the source text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    pub start: u32,
    pub end: u32,
}

impl Span {
    pub fn new(start: usize, end: usize) -> Span {
        Span { start: start as u32, end: end as u32 }
    }

    pub(crate) fn to(self, end: Span) -> Span {
        Span { start: self.start, end: end.end }
    }

    /// Returns the part of `text` that the span covers.
    pub fn slice(self, text: &str) -> &str {
        &text[self.start as usize..self.end as usize]
    }
}

/// The maximum depth of a syntax tree, which bounds recursion in the parser and the checker.
pub(crate) const DEPTH_MAX: u16 = 100;

/// A syntax tree node.
#[derive(Debug)]
pub(crate) struct Syntax<'t> {
    pub(crate) span: Span,
    /// The height of this subtree.
    depth: u16,
    pub(crate) kind: SyntaxKind<'t>,
}

#[derive(Debug)]
pub(crate) enum SyntaxKind<'t> {
    Integer(i64),
    /// The unsigned source text of a number with a decimal point or an exponent.
    Number(&'t str),
    Text(String),
    Binary(Vec<u8>),
    Bool(bool),
    Null,
    Name(&'t str),
    Member(Box<Syntax<'t>>, Name<'t>),
    Call {
        target: Option<Box<Syntax<'t>>>,
        function: Name<'t>,
        arguments: Vec<Syntax<'t>>,
    },
    List(Vec<Syntax<'t>>),
    Not(Box<Syntax<'t>>),
    Negative(Box<Syntax<'t>>),
    Operation(Operator, Box<[Syntax<'t>; 2]>),
    /// Two or more operands joined by `&&`.
    And(Vec<Syntax<'t>>),
    /// Two or more operands joined by `||`.
    Or(Vec<Syntax<'t>>),
    /// `condition ? if_true : if_false`
    Conditional(Box<[Syntax<'t>; 3]>),
}

/// An identifier and its source location.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name<'t> {
    pub(crate) text: &'t str,
    pub(crate) span: Span,
}

/// A binary operator other than `&&` and `||`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Operator {
    pub(crate) fn symbol(self) -> &'static str {
        match self {
            Operator::Equal => "==",
            Operator::NotEqual => "!=",
            Operator::Less => "<",
            Operator::LessOrEqual => "<=",
            Operator::Greater => ">",
            Operator::GreaterOrEqual => ">=",
            Operator::In => "in",
            Operator::Add => "+",
            Operator::Subtract => "-",
            Operator::Multiply => "*",
            Operator::Divide => "/",
            Operator::Remainder => "%",
        }
    }

    /// Returns the logical negation of a comparison.
    pub(crate) fn negated(self) -> Operator {
        match self {
            Operator::Equal => Operator::NotEqual,
            Operator::NotEqual => Operator::Equal,
            Operator::Less => Operator::GreaterOrEqual,
            Operator::LessOrEqual => Operator::Greater,
            Operator::Greater => Operator::LessOrEqual,
            Operator::GreaterOrEqual => Operator::Less,
            other => other,
        }
    }

    /// Returns the equivalent comparison for swapped operands.
    pub(crate) fn mirrored(self) -> Operator {
        match self {
            Operator::Less => Operator::Greater,
            Operator::LessOrEqual => Operator::GreaterOrEqual,
            Operator::Greater => Operator::Less,
            Operator::GreaterOrEqual => Operator::LessOrEqual,
            other => other,
        }
    }

    /// Returns whether operands with the given ordering satisfy the comparison.
    #[inline]
    pub(crate) fn holds(self, ordering: Ordering) -> bool {
        match self {
            Operator::Equal => ordering.is_eq(),
            Operator::NotEqual => ordering.is_ne(),
            Operator::Less => ordering.is_lt(),
            Operator::LessOrEqual => ordering.is_le(),
            Operator::Greater => ordering.is_gt(),
            _ => ordering.is_ge(),
        }
    }

    /// Returns 1 for comparisons, 2 for additive operators and 3 for multiplicative operators.
    pub(crate) fn precedence(self) -> u8 {
        match self {
            Operator::Add | Operator::Subtract => 2,
            Operator::Multiply | Operator::Divide | Operator::Remainder => 3,
            _ => 1,
        }
    }
}

impl<'t> Syntax<'t> {
    /// Creates a node. Fails if the tree would be deeper than `DEPTH_MAX`.
    pub(crate) fn new(span: Span, kind: SyntaxKind<'t>) -> Result<Syntax<'t>, ExpressionError> {
        let deepest = |nodes: &[Syntax<'_>]| nodes.iter().map(|node| node.depth).max().unwrap_or(0);
        let below = match &kind {
            SyntaxKind::Member(operand, _) | SyntaxKind::Not(operand) | SyntaxKind::Negative(operand) => {
                operand.depth
            }
            SyntaxKind::Call { target, arguments, .. } => {
                deepest(arguments).max(target.as_ref().map_or(0, |operand| operand.depth))
            }
            SyntaxKind::List(nodes) | SyntaxKind::And(nodes) | SyntaxKind::Or(nodes) => deepest(nodes),
            SyntaxKind::Operation(_, sides) => deepest(&sides[..]),
            SyntaxKind::Conditional(parts) => deepest(&parts[..]),
            _ => 0,
        };

        if below >= DEPTH_MAX {
            let message = format!(
                "expression is nested more than {DEPTH_MAX} levels deep; split it into [let] definitions"
            );
            return Err(ExpressionError::new(span.start as usize, message));
        }

        Ok(Syntax { span, depth: below + 1, kind })
    }
}
