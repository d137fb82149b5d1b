//! Planned expressions, in which names are resolved to slots and types are checked.

use crate::{Datum, Function, SqlType, plan::Node};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{catalog::CompareOp, value::ArithmeticOp};

/// An index into the single value array of a running statement.
///
/// Parameters come first. Every scanned column and every computed value then has its own slot, so a
/// correlated subquery can read the outer row directly.
pub(crate) type Slot = usize;

pub(crate) type Slots = BTreeSet<Slot>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Expr {
    Literal(Datum),
    Slot(Slot),
    /// The transaction timestamp.
    Now,
    Not(Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    IsNull(Box<Expr>),
    Compare(CompareOp, Box<[Expr; 2]>),
    /// `IS NOT DISTINCT FROM`: equality where NULL equals NULL.
    Identical(Box<[Expr; 2]>),
    /// `value op ANY (array)`. ALL is the negation of ANY with the opposite operator.
    Any(CompareOp, Box<[Expr; 2]>),
    /// `value IN (constants)`. The constants are sorted.
    In(Box<Expr>, Arc<[Datum]>),
    /// `value IN (subquery)`.
    InSubquery(Box<Expr>, Arc<Subquery>),
    /// VoltDB's arithmetic.
    Arithmetic(ArithmeticOp, Box<[Expr; 2]>),
    /// PostgreSQL's integer arithmetic, with its result type. Its other operators and its casts are calls.
    Integer(ArithmeticOp, SqlType, Box<[Expr; 2]>),
    Cast(Box<Expr>, SqlType),
    /// Alternating conditions and results, followed by the ELSE result.
    Case(Vec<Expr>),
    Coalesce(Vec<Expr>),
    Array(Vec<Expr>),
    Call(Arc<Function>, Vec<Expr>),
    Subquery(SubqueryUse, Arc<Subquery>),
    /// An operation whose result differs between evaluations. Each call in the SQL text has its own cache
    /// index, so only its copies are equal to it.
    Volatile(Volatile, usize, Vec<Expr>),
}

/// The operation of an [`Expr::Volatile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Volatile {
    Random,
    Uuid,
    ClockTimestamp,
    Sleep,
    /// Stores the first operand in the cache, and returns the second.
    Bind,
    /// Returns the value that the enclosing `Bind` has stored.
    Bound,
}

/// The way an expression uses a subquery's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubqueryUse {
    Exists,
    /// A scalar subquery, which is NULL if there are no rows.
    Value,
    /// An array of the values of all rows.
    Array,
}

/// A query inside an expression.
#[derive(Debug)]
pub(crate) struct Subquery {
    pub(crate) node: Node,
    /// The slot of the output column, or `None` for EXISTS.
    pub(crate) column: Option<Slot>,
    /// The slots of enclosing queries that the subquery reads. Its result is reused until one of them
    /// changes.
    pub(crate) outer: Vec<Slot>,
    /// Whether the subquery is correlated and calls a volatile function, so that its result is never reused.
    pub(crate) is_volatile: bool,
    /// Index of the cache that holds the result.
    pub(crate) cache: usize,
}

impl PartialEq for Subquery {
    fn eq(&self, other: &Subquery) -> bool {
        self.cache == other.cache
    }
}

impl Expr {
    pub(crate) const NULL: Expr = Expr::Literal(Datum::Null);

    pub(crate) fn compare(op: CompareOp, left: Expr, right: Expr) -> Expr {
        Expr::Compare(op, Box::new([left, right]))
    }

    pub(crate) fn negated_if(self, is_negated: bool) -> Expr {
        if is_negated { Expr::Not(Box::new(self)) } else { self }
    }

    pub(crate) fn operands(&self) -> &[Expr] {
        match self {
            Expr::Literal(_) | Expr::Slot(_) | Expr::Now | Expr::Subquery(..) => &[],
            Expr::Not(operand)
            | Expr::IsNull(operand)
            | Expr::In(operand, _)
            | Expr::InSubquery(operand, _)
            | Expr::Cast(operand, _) => std::slice::from_ref(operand),
            Expr::Compare(_, sides)
            | Expr::Identical(sides)
            | Expr::Any(_, sides)
            | Expr::Arithmetic(_, sides)
            | Expr::Integer(_, _, sides) => &sides[..],
            Expr::And(all)
            | Expr::Or(all)
            | Expr::Case(all)
            | Expr::Coalesce(all)
            | Expr::Array(all)
            | Expr::Volatile(_, _, all)
            | Expr::Call(_, all) => all,
        }
    }

    pub(crate) fn operands_mut(&mut self) -> &mut [Expr] {
        match self {
            Expr::Literal(_) | Expr::Slot(_) | Expr::Now | Expr::Subquery(..) => &mut [],
            Expr::Not(operand)
            | Expr::IsNull(operand)
            | Expr::In(operand, _)
            | Expr::InSubquery(operand, _)
            | Expr::Cast(operand, _) => std::slice::from_mut(operand),
            Expr::Compare(_, sides)
            | Expr::Identical(sides)
            | Expr::Any(_, sides)
            | Expr::Arithmetic(_, sides)
            | Expr::Integer(_, _, sides) => &mut sides[..],
            Expr::And(all)
            | Expr::Or(all)
            | Expr::Case(all)
            | Expr::Coalesce(all)
            | Expr::Array(all)
            | Expr::Volatile(_, _, all)
            | Expr::Call(_, all) => all,
        }
    }

    /// Visits this expression and its subexpressions in pre-order, without entering subqueries.
    pub(crate) fn visit<'e>(&'e self, visit: &mut dyn FnMut(&'e Expr)) {
        visit(self);
        for operand in self.operands() {
            operand.visit(visit);
        }
    }

    /// Returns the subquery at the root of this expression, if any.
    pub(crate) fn subquery(&self) -> Option<&Subquery> {
        match self {
            Expr::InSubquery(_, subquery) | Expr::Subquery(_, subquery) => Some(subquery),
            _ => None,
        }
    }

    /// Returns whether both expressions are equal, including the scales of their constants.
    pub(crate) fn is_identical(&self, other: &Expr) -> bool {
        fn has_same_literals(pair: (&Expr, &Expr)) -> bool {
            match pair {
                (Expr::Literal(left), Expr::Literal(right)) => left.is_identical(right),
                (left, right) => left.operands().iter().zip(right.operands()).all(has_same_literals),
            }
        }

        self == other && has_same_literals((self, other))
    }

    /// Returns whether two evaluations for the same row may give different results.
    pub(crate) fn is_volatile(&self) -> bool {
        matches!(self, Expr::Volatile(..))
            || self.subquery().is_some_and(|subquery| subquery.is_volatile)
            || self.operands().iter().any(Expr::is_volatile)
    }

    /// Adds the slots that this expression reads to `slots`.
    pub(crate) fn add_slots(&self, slots: &mut Slots) {
        self.visit(&mut |expr| match expr {
            Expr::Slot(slot) => {
                slots.insert(*slot);
            }
            other => {
                if let Some(subquery) = other.subquery() {
                    slots.extend(&subquery.outer);
                }
            }
        });
    }

    pub(crate) fn slots(&self) -> Slots {
        let mut slots = Slots::new();
        self.add_slots(&mut slots);
        slots
    }

    /// Flattens nested ANDs into a list of conditions.
    pub(crate) fn conjuncts(self) -> Vec<Expr> {
        match self {
            Expr::And(all) => all.into_iter().flat_map(Expr::conjuncts).collect(),
            other => vec![other],
        }
    }
}
