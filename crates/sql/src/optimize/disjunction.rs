//! Optimization of OR conditions: finding the filters and join keys inside them.
//!
//! The original condition is always still evaluated, so a derived condition only has to be implied by it.

use super::{Optimizer, Runs};
use crate::{
    PlanBudget,
    error::Result,
    expression::{Expr, Slots},
    plan::{JoinKind, Node},
    planner::size_of_expr,
};
use tollgate_schema::catalog::CompareOp;

/// Maximum number of alternative keys of a hash join. The hash table stores each row once per key.
const ALTERNATIVES_MAX: usize = 8;

/// Appends the conjuncts that all operands of an OR have in common: `a AND b OR a AND c` implies `a`.
pub(crate) fn with_common_conjuncts(mut conditions: Vec<Expr>, budget: &PlanBudget) -> Result<Vec<Expr>> {
    let mut common = Vec::new();
    for condition in conditions.iter().filter(|condition| matches!(condition, Expr::Or(_))) {
        // The optimizer may move a conjunct ahead of another that guards it against an error. Only a join key
        // or a lookup key is worth that.
        let is_movable =
            |expr: &&Expr| cannot_fail(expr) || matches!(expr, Expr::Compare(CompareOp::Equal, _));
        common.extend(implied(condition, budget)?.into_iter().filter(is_movable).cloned());
    }

    conditions.append(&mut common);
    Ok(conditions)
}

/// Returns the operands that must be true for a tree of ANDs and ORs to be true.
fn implied<'e>(condition: &'e Expr, budget: &PlanBudget) -> Result<Vec<&'e Expr>> {
    let (Expr::And(operands) | Expr::Or(operands)) = condition else { return Ok(vec![condition]) };
    let mut found = Vec::new();
    for (position, operand) in operands.iter().enumerate() {
        let required = implied(operand, budget)?;
        if position == 0 || matches!(condition, Expr::And(_)) {
            found.extend(required);
        } else {
            budget.spend(found.len() * size_of_expr(operand))?;
            found.retain(|known| required.iter().any(|other| is_equivalent(known, other)));
        }
    }

    Ok(found)
}

fn is_equivalent(expr: &Expr, other: &Expr) -> bool {
    expr == other
        || matches!((expr, other), (Expr::Compare(op, left), Expr::Compare(other_op, right))
            if *op == super::mirrored(*other_op) && left[0] == right[1] && left[1] == right[0])
}

/// Returns whether an expression only compares columns and constants.
fn cannot_fail(expr: &Expr) -> bool {
    use Expr::{And, Compare, Identical, In, IsNull, Literal, Not, Now, Or, Slot};

    matches!(
        expr,
        Literal(_)
            | Slot(_)
            | Now
            | Not(_)
            | And(_)
            | Or(_)
            | IsNull(_)
            | Compare(..)
            | Identical(_)
            | In(..)
    ) && expr.operands().iter().all(cannot_fail)
}

impl Optimizer<'_> {
    /// Derives filters on the input that writes `local` from ORs that also read other inputs. For example,
    /// `a.x = 1 AND b.y = 2 OR a.x = 3` implies `a.x = 1 OR a.x = 3`.
    pub(super) fn implied_filters(&self, conditions: &[Expr], local: &Slots) -> Vec<Expr> {
        let is_shared = |expr: &&Expr| matches!(expr, Expr::Or(_)) && !self.reads_only(expr, local);
        conditions.iter().filter(is_shared).filter_map(|expr| self.implied_filter(expr, local)).collect()
    }

    fn implied_filter(&self, condition: &Expr, local: &Slots) -> Option<Expr> {
        let filters = condition.operands().iter().map(|operand| self.implied_filter(operand, local));
        match condition {
            Expr::And(_) => {
                let filters = Vec::from_iter(filters.flatten());
                if filters.is_empty() { None } else { Some(Expr::And(filters)) }
            }
            Expr::Or(_) => filters.collect::<Option<_>>().map(Expr::Or),
            _ if condition.slots().is_disjoint(local) => None,
            _ => (cannot_fail(condition) && self.reads_only(condition, local)).then(|| condition.clone()),
        }
    }

    /// Returns pairs of a key and a probe, at least one of which is equal whenever `condition` is true.
    pub(super) fn alternative_keys(&self, condition: &Expr, local: &Slots) -> Option<Vec<[Expr; 2]>> {
        let keys = |expr: &Expr| self.alternative_keys(expr, local);
        let found: Vec<_> = match condition {
            Expr::Or(all) => all.iter().map(keys).collect::<Option<_>>()?,
            Expr::And(all) => {
                let (first, rest) = all.split_first()?;
                return keys(first).or_else(|| rest.iter().filter(|expr| cannot_fail(expr)).find_map(keys));
            }
            Expr::Any(CompareOp::Equal, sides) if let [value, Expr::Array(list)] = &**sides => {
                let equal = |item: &Expr| keys(&Expr::compare(CompareOp::Equal, value.clone(), item.clone()));
                list.iter().take(ALTERNATIVES_MAX + 1).map(equal).collect::<Option<_>>()?
            }
            _ => {
                return self
                    .join_key(condition, local)
                    .map(|(key, probe)| vec![[key.clone(), probe.clone()]]);
            }
        };

        let pairs = found.concat();
        (pairs.len() <= ALTERNATIVES_MAX).then_some(pairs)
    }

    /// Plans a hash lookup for `a.x = b.x OR a.y = b.y`. Each row is stored under each of its numbered keys,
    /// and is emitted only for the first key that matches.
    pub(super) fn look_up_any(&mut self, node: Node, filters: Vec<Expr>, pairs: &[[Expr; 2]]) -> Node {
        let numbered = || pairs.iter().zip((0_i64..).map(|number| Expr::Literal(number.into())));
        let mut values = |side: usize| {
            let slots = vec![*self.slots, *self.slots + 1];
            *self.slots += slots.len();
            let columns: Vec<_> = slots.iter().copied().map(Expr::Slot).collect();
            let rows = numbered().map(|(pair, number)| vec![number, pair[side].clone()]).collect();
            (Node::Values { rows, slots }, columns)
        };
        let (stored, keys) = values(0);
        let (wanted, probes) = values(1);

        let branches = numbered()
            .flat_map(|(pair, number)| [Expr::Compare(CompareOp::Equal, Box::new(pair.clone())), number]);
        let first_match = Expr::Case(branches.chain([Expr::NULL]).collect());
        let is_first = Expr::compare(CompareOp::Equal, first_match, probes[0].clone());
        let input = self.optimize(node, filters, Runs::Once).join(JoinKind::Inner, stored, Vec::new());
        wanted.join(JoinKind::Inner, self.hash_lookup(input, keys, probes), Vec::new()).filter(vec![is_first])
    }
}
