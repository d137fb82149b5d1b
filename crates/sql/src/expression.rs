//! A planned expression: names are slots, and types agree. It never knows the text that it came from, nor
//! how it is computed.

use crate::{Datum, Function, SqlType, plan::Node};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{catalog::CompareOp, value::ArithmeticOp};

/// A place in the one array of data that a running statement has. The parameters come first; then each column
/// of each table that is read, and each value that is computed, has its own. So a subquery sees the row of
/// the query around it without being handed it.
pub(crate) type Slot = usize;

pub(crate) type Slots = BTreeSet<Slot>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Expr {
    Literal(Datum),
    Slot(Slot),
    /// The transaction's time.
    Now,
    Not(Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    IsNull(Box<Expr>),
    Compare(CompareOp, Box<[Expr; 2]>),
    /// Whether two are equal, where a NULL equals a NULL.
    Identical(Box<[Expr; 2]>),
    /// `value op ANY (array)`. ALL is the negation of ANY with the opposite operator.
    Any(CompareOp, Box<[Expr; 2]>),
    /// Whether a value is among these, which are sorted.
    In(Box<Expr>, Arc<[Datum]>),
    /// Whether a value is among those of a subquery.
    InSubquery(Box<Expr>, Arc<Subquery>),
    Arithmetic(ArithmeticOp, Box<[Expr; 2]>),
    Cast(Box<Expr>, SqlType),
    /// Conditions and their values in turn, and at last the value if none holds.
    Case(Vec<Expr>),
    Coalesce(Vec<Expr>),
    Array(Vec<Expr>),
    Call(Arc<Function>, Vec<Expr>),
    Subquery(SubqueryUse, Arc<Subquery>),
}

/// What is asked of a subquery's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubqueryUse {
    Exists,
    /// The value of its one row, or NULL.
    Value,
    /// The values of all rows.
    Array,
}

/// A query inside an expression.
#[derive(Debug)]
pub(crate) struct Subquery {
    pub(crate) node: Node,
    /// Where its rows have their value; of EXISTS there is none.
    pub(crate) column: Option<Slot>,
    /// The slots of the queries around it that it reads. As long as they hold the same, so does its answer.
    pub(crate) outer: Vec<Slot>,
    /// Where that answer is kept.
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
            Expr::Not(one)
            | Expr::IsNull(one)
            | Expr::In(one, _)
            | Expr::InSubquery(one, _)
            | Expr::Cast(one, _) => std::slice::from_ref(one),
            Expr::Compare(_, two) | Expr::Identical(two) | Expr::Any(_, two) | Expr::Arithmetic(_, two) => {
                &two[..]
            }
            Expr::And(all)
            | Expr::Or(all)
            | Expr::Case(all)
            | Expr::Coalesce(all)
            | Expr::Array(all)
            | Expr::Call(_, all) => all,
        }
    }

    pub(crate) fn operands_mut(&mut self) -> &mut [Expr] {
        match self {
            Expr::Literal(_) | Expr::Slot(_) | Expr::Now | Expr::Subquery(..) => &mut [],
            Expr::Not(one)
            | Expr::IsNull(one)
            | Expr::In(one, _)
            | Expr::InSubquery(one, _)
            | Expr::Cast(one, _) => std::slice::from_mut(one),
            Expr::Compare(_, two) | Expr::Identical(two) | Expr::Any(_, two) | Expr::Arithmetic(_, two) => {
                &mut two[..]
            }
            Expr::And(all)
            | Expr::Or(all)
            | Expr::Case(all)
            | Expr::Coalesce(all)
            | Expr::Array(all)
            | Expr::Call(_, all) => all,
        }
    }

    /// Shows itself and every expression in it, but not those in subqueries.
    pub(crate) fn visit<'e>(&'e self, visit: &mut dyn FnMut(&'e Expr)) {
        visit(self);
        self.operands().iter().for_each(|operand| operand.visit(visit));
    }

    /// The subquery that this very expression asks.
    pub(crate) fn subquery(&self) -> Option<&Subquery> {
        match self {
            Expr::InSubquery(_, subquery) | Expr::Subquery(_, subquery) => Some(subquery),
            _ => None,
        }
    }

    /// Adds the slots that it reads.
    pub(crate) fn add_slots(&self, slots: &mut Slots) {
        self.visit(&mut |expr| match expr {
            Expr::Slot(slot) => _ = slots.insert(*slot),
            other => slots.extend(other.subquery().iter().flat_map(|subquery| &subquery.outer)),
        });
    }

    pub(crate) fn slots(&self) -> Slots {
        let mut slots = Slots::new();
        self.add_slots(&mut slots);
        slots
    }

    /// The conditions that all have to hold for it to hold.
    pub(crate) fn conjuncts(self) -> Vec<Expr> {
        match self {
            Expr::And(all) => all.into_iter().flat_map(Expr::conjuncts).collect(),
            other => vec![other],
        }
    }
}
