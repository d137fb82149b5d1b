//! The form of an expression, before anybody asks what its names mean.

use crate::error::ExpressionError;
use std::cmp::Ordering;

/// Where a piece of a text begins and ends, in bytes.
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

    pub fn of(self, text: &str) -> &str {
        &text[self.start as usize..self.end as usize]
    }
}

/// Whoever follows an expression down to its leaves calls itself so many times at most.
pub(crate) const DEPTH_MAX: u16 = 100;

/// A node of the tree.
#[derive(Debug)]
pub(crate) struct Syntax<'t> {
    pub(crate) span: Span,
    /// Nodes from here down to the deepest leaf.
    depth: u16,
    pub(crate) form: SyntaxKind<'t>,
}

#[derive(Debug)]
pub(crate) enum SyntaxKind<'t> {
    Integer(i64),
    /// The unsigned source text of a number with a decimal point or an exponent.
    Number(&'t str),
    Text(String),
    Binary(Vec<u8>),
    Truth(bool),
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
    Both(Vec<Syntax<'t>>),
    /// Two or more operands joined by `||`.
    Either(Vec<Syntax<'t>>),
    /// `condition ? this : that`
    Choice(Box<[Syntax<'t>; 3]>),
}

/// A name and where it stands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name<'t> {
    pub(crate) text: &'t str,
    pub(crate) span: Span,
}

/// Operators with two sides, but `&&` and `||`.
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

    /// The comparison that holds where this one fails.
    pub(crate) fn opposite(self) -> Operator {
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

    /// The comparison that says the same with its sides exchanged.
    pub(crate) fn mirrored(self) -> Operator {
        match self {
            Operator::Less => Operator::Greater,
            Operator::LessOrEqual => Operator::GreaterOrEqual,
            Operator::Greater => Operator::Less,
            Operator::GreaterOrEqual => Operator::LessOrEqual,
            other => other,
        }
    }

    /// Whether values in that order compare so.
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

    /// How tightly it binds: 1 for comparisons, 2 for sums, 3 for products.
    pub(crate) fn precedence(self) -> u8 {
        match self {
            Operator::Add | Operator::Subtract => 2,
            Operator::Multiply | Operator::Divide | Operator::Remainder => 3,
            _ => 1,
        }
    }
}

impl<'t> Syntax<'t> {
    /// Refuses a tree that is too deep.
    pub(crate) fn new(span: Span, form: SyntaxKind<'t>) -> Result<Syntax<'t>, ExpressionError> {
        let deepest = |nodes: &[Syntax<'_>]| nodes.iter().map(|node| node.depth).max().unwrap_or(0);
        let below = match &form {
            SyntaxKind::Member(of, _) | SyntaxKind::Not(of) | SyntaxKind::Negative(of) => of.depth,
            SyntaxKind::Call { target, arguments, .. } => {
                deepest(arguments).max(target.as_ref().map_or(0, |of| of.depth))
            }
            SyntaxKind::List(nodes) | SyntaxKind::Both(nodes) | SyntaxKind::Either(nodes) => deepest(nodes),
            SyntaxKind::Operation(_, sides) => deepest(&sides[..]),
            SyntaxKind::Choice(parts) => deepest(&parts[..]),
            _ => 0,
        };
        if below >= DEPTH_MAX {
            let message = format!("the expression is nested more than {DEPTH_MAX} deep; split it by [let]");
            return Err(ExpressionError::new(span.start as usize, message));
        }
        Ok(Syntax { span, depth: below + 1, form })
    }
}
