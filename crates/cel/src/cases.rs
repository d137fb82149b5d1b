//! Conditions as cases: comparisons that hold together. Knows no sets of conditions.
//!
//! Logic with a third value for what is unknown keeps the rules that this needs: `&&` and `||` distribute
//! over each other, and `!` goes over to their parts.

use crate::{
    code::{Code, Node, NodeId},
    scalar::Scalar,
    syntax::Operator,
};
use std::sync::Arc;

/// A condition of more cases is evaluated as it is.
const CASES_MAX: usize = 16;

/// A part of a condition without `&&` and `||`.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) condition: NodeId,
    pub(crate) is_negated: bool,
    /// What it says, if it compares a value with what is the same for every event.
    pub(crate) constant: Option<Constant>,
}

#[derive(Clone, Debug)]
pub(crate) struct Constant {
    pub(crate) value: NodeId,
    /// The comparison's, negated if the condition is.
    pub(crate) operator: Operator,
    pub(crate) key: Key,
}

#[derive(Clone, Debug)]
pub(crate) enum Key {
    /// Whole numbers in the order of the values, without gaps: the next value has the next number.
    Number(i128),
    Text(Arc<str>),
}

/// The cases of a condition; `None` if there are too many.
pub(crate) fn cases(code: &Code, condition: NodeId, is_negated: bool) -> Option<Vec<Vec<Comparison>>> {
    match code.node(condition) {
        Node::Truth(truth) => Some(if *truth != is_negated { vec![Vec::new()] } else { Vec::new() }),
        Node::Not(of) => cases(code, *of, !is_negated),
        Node::And(left, right) | Node::Or(left, right) => {
            let (left, right) = (cases(code, *left, is_negated)?, cases(code, *right, is_negated)?);
            if matches!(code.node(condition), Node::Or(..)) != is_negated {
                let either = [left, right].concat();
                return (either.len() <= CASES_MAX).then_some(either);
            }
            if left.len() * right.len() > CASES_MAX {
                return None;
            }
            let both = left
                .iter()
                .flat_map(|left| right.iter().map(move |right| [left.as_slice(), right.as_slice()].concat()));
            Some(both.collect())
        }
        Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right) => {
            let operator = if is_negated { operator.opposite() } else { *operator };
            let constant = constant(code, operator, *left, *right)
                .or_else(|| constant(code, operator.mirrored(), *right, *left));
            Some(vec![vec![Comparison { condition, is_negated, constant }]])
        }
        _ => {
            let constant = is_at_hand(code, condition).then(|| Constant {
                value: condition,
                operator: Operator::Equal,
                key: Key::Number(i128::from(!is_negated)),
            });
            Some(vec![vec![Comparison { condition, is_negated, constant }]])
        }
    }
}

fn constant(code: &Code, operator: Operator, value: NodeId, constant: NodeId) -> Option<Constant> {
    if code.kind(value) != code.kind(constant) {
        return None;
    }
    let key = match code.constant(constant)? {
        Scalar::Truth(truth) => Key::Number(i128::from(truth)),
        Scalar::Integer(number) | Scalar::Time(number) | Scalar::Duration(number) => {
            Key::Number(i128::from(number))
        }
        Scalar::Decimal(number) => Key::Number(number.0),
        Scalar::Float(number) => Key::Number(i128::from(float_key(number))),
        Scalar::Text(text) if matches!(operator, Operator::Equal | Operator::NotEqual) => {
            Key::Text(text.as_ref().into())
        }
        Scalar::Text(_) | Scalar::Binary(_) => return None,
    };
    Some(Constant { value, operator, key })
}

/// Negative floats have their bits in the opposite order; there is one zero.
pub(crate) fn float_key(number: f64) -> i64 {
    let bits = (number + 0.0).to_bits() as i64;
    if bits < 0 { i64::MIN - bits } else { bits }
}

/// The float that has the key.
pub(crate) fn float_of(key: i64) -> f64 {
    f64::from_bits((if key < 0 { i64::MIN - key } else { key }) as u64)
}

/// What belongs to both. Each has ranges from the first up to, but not with, the second.
pub(crate) fn common<T: Copy + Ord>(left: &[(T, T)], right: &[(T, T)]) -> Vec<(T, T)> {
    let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
    let common = pairs.map(|(left, right)| (left.0.max(right.0), left.1.min(right.1)));
    common.filter(|(from, to)| from < to).collect()
}

/// Whether the value of a node is at hand, so that it costs nothing to ask.
pub(crate) fn is_at_hand(code: &Code, value: NodeId) -> bool {
    match code.node(value) {
        Node::Variable(_) | Node::Observed(_) | Node::Now => true,
        Node::Converted(of) | Node::Given(of) => is_at_hand(code, *of),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_have_their_order() {
        let numbers = [-1e300, -1.0, -f64::from_bits(1), 0.0, f64::from_bits(1), 0.5, 1e300];
        assert!(numbers.map(float_key).is_sorted());
        assert_eq!(float_key(-0.0), float_key(0.0));
        assert_eq!(float_key(-f64::from_bits(1)) + 1, float_key(0.0));
        assert_eq!(float_key(1.0) + 1, float_key(1.0_f64.next_up()));
        assert!(numbers.iter().all(|number| float_of(float_key(*number)) == *number));
    }
}
