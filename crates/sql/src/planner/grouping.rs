//! Planning of GROUP BY, including grouping sets and the GROUPING function.

use super::{
    Planner, Scope, Typed,
    call::arguments,
    select::{Clauses, replace},
    size_of_expr, too_large,
};
use crate::{
    SqlError, SqlType,
    error::Result,
    expression::{Expr, Slot, Slots},
    plan::{Node, Window},
    query_syntax::{DISTINCT_SETS, GROUPING_SETS},
};
use sqlparser::ast;
use std::collections::BTreeSet;

/// Maximum number of grouping sets, the same as in PostgreSQL.
const SETS_MAX: usize = 4_096;

/// Indexes into [`GroupBy::keys`].
type Set = BTreeSet<usize>;

/// A planned GROUP BY clause.
#[derive(Default)]
pub(super) struct GroupBy {
    /// The distinct expressions of all sets.
    pub(super) keys: Vec<Expr>,
    /// Empty without GROUP BY. An ordinary GROUP BY has one set.
    sets: Vec<Set>,
}

fn grouping_error(message: impl Into<String>) -> SqlError {
    SqlError::syntax(message).with_state("42803")
}

impl<'a> Planner<'a> {
    pub(super) fn group_by(&mut self, clause: &'a ast::GroupByExpr) -> Result<GroupBy> {
        let items = match clause {
            ast::GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => items,
            _ => return Err(SqlError::unsupported("this form of GROUP BY")),
        };
        let Some(first) = items.first() else { return Ok(GroupBy::default()) };

        let is_distinct = construct(first).is_some_and(|(name, _)| name == DISTINCT_SETS);
        let mut keys = Vec::new();
        let mut sets = vec![Set::new()];
        let items = if is_distinct { &items[1..] } else { &items[..] };

        for item in items {
            let factor = self.grouping_sets(item, &mut keys)?;
            sets = self.product(sets, &factor)?;
        }

        if is_distinct {
            sets = Vec::from_iter(BTreeSet::from_iter(sets));
        }

        Ok(GroupBy { keys, sets })
    }

    /// Expands one item of GROUP BY or GROUPING SETS.
    fn grouping_sets(&mut self, item: &'a ast::Expr, keys: &mut Vec<Expr>) -> Result<Vec<Set>> {
        let Some((name, elements)) = construct(item) else { return Ok(vec![self.grouping_set(item, keys)?]) };
        let mut sets = if name == GROUPING_SETS { Vec::new() } else { vec![Set::new()] };
        for element in arguments(elements)? {
            if name == GROUPING_SETS {
                sets.extend(self.grouping_sets(element, keys)?);
            } else if name == "cube" {
                let factor = [self.grouping_set(element, keys)?, Set::new()];
                sets = self.product(sets, &factor)?;
            } else {
                let longer = &sets[0] | &self.grouping_set(element, keys)?;
                self.grow(longer.len())?;
                sets.insert(0, longer);
            }

            check_sets(sets.len())?;
        }

        if sets.is_empty() {
            Err(SqlError::syntax("GROUPING SETS requires at least one set"))
        } else {
            Ok(sets)
        }
    }

    /// Plans an expression or a parenthesized list of expressions.
    fn grouping_set(&mut self, item: &'a ast::Expr, keys: &mut Vec<Expr>) -> Result<Set> {
        if let ast::Expr::Tuple(items) = item {
            let sets = items.iter().map(|item| self.grouping_set(item, keys)).collect::<Result<Vec<_>>>()?;
            return Ok(sets.into_iter().flatten().collect());
        }

        let key = self.group_key(item)?;
        self.spend(keys.len() * size_of_expr(&key))?;
        let index = keys.iter().position(|known| known.is_identical(&key)).unwrap_or_else(|| {
            keys.push(key);
            keys.len() - 1
        });
        Ok(Set::from([index]))
    }

    /// Returns the union of each of `sets` with each set of `factor`.
    fn product(&mut self, sets: Vec<Set>, factor: &[Set]) -> Result<Vec<Set>> {
        check_sets(sets.len() * factor.len())?;
        let size = |sets: &[Set]| sets.iter().map(|set| 1 + set.len()).sum::<usize>();
        self.grow(size(&sets) * (factor.len() - 1) + size(factor) * sets.len())?;

        let pairs = sets.into_iter().flat_map(|set| std::iter::repeat_n(set, factor.len()).zip(factor));
        let union = |(mut set, other): (Set, &Set)| {
            set.extend(other);
            set
        };
        Ok(pairs.map(union).collect())
    }

    /// Plans `GROUPING(…)`. The grouping node fills its slot.
    pub(super) fn grouping_call(&mut self, arguments: &[&'a ast::Expr]) -> Result<Typed> {
        if self.scope().aggregates.is_none() || !(1..32).contains(&arguments.len()) {
            return Err(grouping_error(
                "GROUPING takes 1 to 31 arguments and is allowed only where aggregates are",
            ));
        }

        let keys: Vec<_> = self.exprs(arguments.iter().copied())?.into_iter().map(|key| key.expr).collect();
        let known = self.scope().groupings.iter().find(|(_, other)| *other == keys).map(|(slot, _)| *slot);
        let slot = known.unwrap_or_else(|| self.slot());
        if known.is_none() {
            self.scope().groupings.push((slot, keys));
        }
        Ok(Typed::new(Expr::Slot(slot), SqlType::Integer))
    }

    /// Adds a grouping node if the query aggregates, and rewrites the clauses to read that node's output.
    pub(super) fn group(&mut self, mut node: Node, clauses: &mut Clauses) -> Result<Node> {
        let aggregates = self.scope().aggregates.take().unwrap_or_default();
        let mut group_by = std::mem::take(&mut clauses.group_by);
        let calls = std::mem::take(&mut self.scope().groupings);
        if aggregates.is_empty() && calls.is_empty() && group_by.sets.is_empty() && clauses.having.is_empty()
        {
            return Ok(node);
        }

        let mut results: Slots =
            aggregates.iter().map(|(slot, _)| *slot).chain(calls.iter().map(|(slot, _)| *slot)).collect();
        results.extend(self.scope().windows.iter().flatten().map(|window| window.slot));

        let inputs = group_by.keys.iter().chain(aggregates.iter().flat_map(|(_, call)| call.expressions()));
        if inputs.flat_map(Expr::slots).chain(node.outer(0)).any(|slot| results.contains(&slot)) {
            return Err(grouping_error(
                "aggregate and window functions are not allowed in GROUP BY or inside an aggregate",
            ));
        }

        let mut ungrouped = node.written();
        let mut keys = Vec::new();
        for key in &group_by.keys {
            // A plain column keeps its slot, because subqueries and conditions already refer to it.
            keys.push(match key {
                Expr::Slot(slot) if ungrouped.remove(slot) => (*slot, key.clone()),
                _ => (self.slot_for(SqlType::Text, [key]), key.clone()),
            });
        }

        let dependent =
            if self.is_postgresql() { self.dependent_columns(&node, &group_by) } else { Slots::new() };
        let budget = self.state.budget.clone();
        let Scope { fields, windows, .. } = self.scope();

        for expr in
            clauses.expressions_mut().chain(windows.iter_mut().flatten().flat_map(Window::expressions_mut))
        {
            replace(expr, &keys, &budget)?;
            for slot in expr.slots().into_iter().filter(|slot| ungrouped.remove(slot)) {
                if !dependent.contains(&slot) {
                    let name = fields
                        .iter()
                        .find(|field| field.slot == slot)
                        .map_or("a column", |field| &field.name);
                    return Err(grouping_error(format!(
                        "{name} must appear in the GROUP BY clause or be used in an aggregate function"
                    )));
                }

                budget.hold(group_by.sets.len() * size_of::<Set>())?;
                for set in &mut group_by.sets {
                    set.insert(keys.len());
                }
                keys.push((slot, Expr::Slot(slot)));
            }
        }

        let mut sets = Vec::new();
        if group_by.sets.len() > 1 || !calls.is_empty() {
            // `replace` leaves constants alone, but a constant key is NULL in the sets that omit it.
            for (_, column) in &mut clauses.columns {
                if let Some((slot, _)) = keys.iter().find(|(_, key)| *key == column.expr) {
                    column.expr = Expr::Slot(*slot);
                }
            }

            sets = self.keys_per_set(&group_by, &keys, &calls)?;
            let projected = keys.iter().map(|(slot, _)| (*slot, Expr::Slot(*slot)));
            let all = sets[0].iter().take(1 + calls.len()).cloned().chain(projected).collect();
            keys.retain(|(slot, key)| *key != Expr::Slot(*slot));
            node = node.project(keys);
            keys = all;
        }

        let node = Node::Group { input: Box::new(node), keys, sets, aggregates };
        Ok(node.filter(std::mem::take(&mut clauses.having)))
    }

    /// Returns the keys of each set: its number, the results of the GROUPING calls, and each key or NULL.
    fn keys_per_set(
        &mut self,
        group_by: &GroupBy,
        keys: &[(Slot, Expr)],
        calls: &[(Slot, Vec<Expr>)],
    ) -> Result<Vec<Vec<(Slot, Expr)>>> {
        self.grow(group_by.sets.len() * (1 + calls.len() + keys.len()))?;
        let number_slot = self.slot();
        let numbers = (0_i64..).take(group_by.sets.len());
        let mut all = Vec::from_iter(numbers.map(|number| vec![(number_slot, Expr::Literal(number.into()))]));

        for (slot, arguments) in calls {
            self.spend(keys.len() * arguments.iter().map(size_of_expr).sum::<usize>())?;
            let indexes =
                arguments.iter().map(|argument| group_by.keys.iter().position(|key| key == argument));
            let indexes = indexes.collect::<Option<Vec<_>>>();
            let indexes =
                indexes.ok_or_else(|| grouping_error("the arguments of GROUPING must appear in GROUP BY"))?;

            for (set_keys, set) in all.iter_mut().zip(&group_by.sets) {
                let mask = indexes.iter().fold(0, |mask, index| 2 * mask + i64::from(!set.contains(index)));
                set_keys.push((*slot, Expr::Literal(mask.into())));
            }
        }

        for (set_keys, set) in all.iter_mut().zip(&group_by.sets) {
            let value = |index, slot| if set.contains(&index) { Expr::Slot(slot) } else { Expr::NULL };
            set_keys.extend(keys.iter().enumerate().map(|(index, (slot, _))| (*slot, value(index, *slot))));
        }

        Ok(all)
    }

    /// Returns the columns of the tables whose primary keys are part of every grouping set.
    fn dependent_columns(&self, node: &Node, group_by: &GroupBy) -> Slots {
        match node {
            Node::Scan(scan) if scan.view.is_none() => {
                let is_grouped = |column: &usize| {
                    let index = group_by.keys.iter().position(|key| *key == Expr::Slot(scan.first + column));
                    index.is_some_and(|index| group_by.sets.iter().all(|set| set.contains(&index)))
                };
                let key = self.context.catalog.table(scan.table).primary_key.as_ref();

                if key.is_some_and(|key| key.columns.iter().all(is_grouped)) {
                    node.written()
                } else {
                    Slots::new()
                }
            }
            Node::Group { .. } => Slots::new(),
            _ => {
                node.inputs().into_iter().flat_map(|input| self.dependent_columns(input, group_by)).collect()
            }
        }
    }
}

/// Matches ROLLUP, CUBE and the functions of [`crate::query_syntax`]. Returns the name and the elements.
fn construct(item: &ast::Expr) -> Option<(&'static str, &[ast::FunctionArg])> {
    let ast::Expr::Function(call @ ast::Function { over: None, filter: None, .. }) = item else {
        return None;
    };

    let ast::FunctionArguments::List(list) = &call.args else { return None };
    let is_plain =
        list.clauses.is_empty() && list.duplicate_treatment.is_none() && call.within_group.is_empty();
    let name = call.name.to_string();
    let known = ["rollup", "cube", GROUPING_SETS, DISTINCT_SETS];
    Some((known.into_iter().find(|known| is_plain && name.eq_ignore_ascii_case(known))?, &list.args))
}

fn check_sets(sets: usize) -> Result<()> {
    if sets > SETS_MAX {
        return Err(too_large(&format!("has more than {SETS_MAX} grouping sets: use fewer columns in CUBE")));
    }
    Ok(())
}
