//! Converts a condition to disjunctive normal form: a list of *cases*, each a conjunction of comparisons.
//!
//! The conversion is valid with unknown values because three-valued logic preserves distributivity and De
//! Morgan's laws.

use crate::{
    code::{Code, Node, NodeId},
    scalar::Scalar,
    syntax::Operator,
};
use std::sync::Arc;

/// The maximum number of cases per condition. Larger conditions are evaluated directly.
const CASES_MAX: usize = 16;

/// An atomic condition, which contains no top-level `&&` or `||`.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) condition: NodeId,
    pub(crate) is_negated: bool,
    /// The normalized form, if the condition compares a value with a constant.
    pub(crate) constant: Option<Constant>,
}

/// A comparison of the form `value operator key`, where `key` is constant.
#[derive(Clone, Debug)]
pub(crate) struct Constant {
    pub(crate) value: NodeId,
    /// The operator, with any negation already applied.
    pub(crate) operator: Operator,
    pub(crate) key: Key,
}

#[derive(Clone, Debug)]
pub(crate) enum Key {
    /// An order-preserving integer encoding in which adjacent values have adjacent keys.
    Number(i128),
    Text(Arc<str>),
}

/// Returns the cases of a condition, or `None` if there are more than `CASES_MAX`.
pub(crate) fn cases(code: &Code, condition: NodeId, is_negated: bool) -> Option<Vec<Vec<Comparison>>> {
    match code.node(condition) {
        Node::Bool(boolean) => Some(if *boolean != is_negated { vec![Vec::new()] } else { Vec::new() }),
        Node::Not(operand) => cases(code, *operand, !is_negated),
        Node::And(left, right) | Node::Or(left, right) => {
            let left = cases(code, *left, is_negated)?;
            let right = cases(code, *right, is_negated)?;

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
            let operator = if is_negated { operator.negated() } else { *operator };
            let constant = constant(code, operator, *left, *right)
                .or_else(|| constant(code, operator.mirrored(), *right, *left));
            Some(vec![vec![Comparison { condition, is_negated, constant }]])
        }
        _ => {
            let constant = is_cheap(code, condition).then(|| Constant {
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
        Scalar::Bool(boolean) => Key::Number(i128::from(boolean)),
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

/// Maps a float to an order-preserving integer key. `0.0` and `-0.0` have the same key.
pub(crate) fn float_key(number: f64) -> i64 {
    let bits = (number + 0.0).to_bits() as i64;
    if bits < 0 { i64::MIN - bits } else { bits }
}

/// Converts a key from `float_key` back to a float.
pub(crate) fn float_from_key(key: i64) -> f64 {
    f64::from_bits((if key < 0 { i64::MIN - key } else { key }) as u64)
}

/// Returns the intersection of two lists of half-open ranges `[start, end)`.
pub(crate) fn intersect_ranges<T: Copy + Ord>(left: &[(T, T)], right: &[(T, T)]) -> Vec<(T, T)> {
    let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
    let common = pairs.map(|(left, right)| (left.0.max(right.0), left.1.min(right.1)));
    common.filter(|(from, to)| from < to).collect()
}

/// Returns whether the node's value is available with almost no computation.
pub(crate) fn is_cheap(code: &Code, value: NodeId) -> bool {
    match code.node(value) {
        Node::Variable(_) | Node::Observed(_) | Node::Now => true,
        Node::Converted(operand) | Node::Given(operand) => is_cheap(code, *operand),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn float_keys_preserve_order() {
        let numbers = [-1e300, -1.0, -f64::from_bits(1), 0.0, f64::from_bits(1), 0.5, 1e300];
        assert!(numbers.map(float_key).is_sorted());
        assert_eq!(float_key(-0.0), float_key(0.0));
        assert_eq!(float_key(-f64::from_bits(1)) + 1, float_key(0.0));
        assert_eq!(float_key(1.0) + 1, float_key(1.0_f64.next_up()));
        assert!(numbers.iter().all(|number| float_from_key(float_key(*number)) == *number));
    }
}
