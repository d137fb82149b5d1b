//! Hash aggregation for GROUP BY.

use super::{Cache, Context, Flow, Reservation, Sink, accumulator::Accumulator, row_set::RowSet, try_flow};
use crate::{
    Datum,
    error::Result,
    expression::{Expr, Slot},
    plan::{Aggregate, Node},
};
use rustc_hash::FxHashSet;

/// Up to this many groups are emitted in key order, so that the output does not depend on storage order.
/// Larger results are too expensive to sort without an ORDER BY.
const SORTED_GROUPS_MAX: usize = 10_000;

/// The (group, value) pairs that a DISTINCT aggregate has seen.
struct DistinctValues {
    /// Integers such as card IDs are the common case. This set stores them in a quarter of the memory.
    integers: FxHashSet<(u32, i64)>,
    others: RowSet,
}

impl DistinctValues {
    /// Inserts a value and returns the bytes added, or 0 for a duplicate.
    fn insert(&mut self, group: usize, value: &Datum) -> usize {
        match value {
            Datum::Integer(number) => {
                if self.integers.insert((group as u32, *number)) {
                    24
                } else {
                    0
                }
            }
            _ => self.others.insert(&[Datum::Integer(group as i64), value.clone()]).1,
        }
    }
}

/// The hash table of groups.
struct Groups<'p> {
    keys: RowSet,
    aggregates: &'p [(Slot, Aggregate)],
    /// Accumulators, indexed by `group * aggregates.len() + aggregate`.
    accumulators: Vec<Accumulator>,
    /// One set per aggregate, allocated when a DISTINCT aggregate first needs one.
    distinct: Vec<DistinctValues>,
    row: Vec<Datum>,
}

impl Groups<'_> {
    /// Adds the current row to its group. Returns the additional bytes retained.
    #[inline]
    fn add(&mut self, keys: &[(Slot, Expr)], context: &mut Context<'_>) -> Result<usize> {
        let (group, mut bytes) = match keys {
            [] => (0, 0),
            [(_, Expr::Slot(slot))] => {
                context.budget.spend(context.slots[*slot].steps())?;
                self.keys.insert(std::slice::from_ref(&context.slots[*slot]))
            }
            _ => {
                self.row.clear();
                context.compute(keys.iter().map(|(_, key)| key), &mut self.row)?;
                self.keys.insert(&self.row)
            }
        };

        let count = self.aggregates.len();
        context.budget.spend(count)?;
        if bytes > 0 {
            self.accumulators.resize_with((group + 1) * count, Accumulator::default);
            bytes += count * size_of::<Accumulator>();
        }

        for (number, (_, aggregate)) in self.aggregates.iter().enumerate() {
            let accumulator = &mut self.accumulators[group * count + number];
            if let Some(subtotal) = &aggregate.subtotal {
                if context.all_hold(aggregate.filter.as_slice())? {
                    let Cache::Partial(amount) = context.caches[subtotal.cache] else {
                        unreachable!("the scan stores the partial aggregate before emitting a row")
                    };
                    accumulator.merge_partial(aggregate, subtotal, amount)?;
                }
                continue;
            }

            let is_plain = aggregate.filter.is_none() && !aggregate.is_distinct && !aggregate.buffers_rows();
            match aggregate.arguments[..] {
                [] if is_plain => accumulator.count += 1,
                [Expr::Slot(slot)] if is_plain && context.slots[slot].is_null() => {}
                [Expr::Slot(slot)] if is_plain => {
                    context.budget.spend(context.slots[slot].steps())?;
                    bytes += accumulator.add_values(aggregate, std::slice::from_ref(&context.slots[slot]))?
                }
                _ => bytes += self.add_to(group, number, context)?,
            }
        }

        Ok(bytes)
    }

    fn add_to(&mut self, group: usize, number: usize, context: &mut Context<'_>) -> Result<usize> {
        let count = self.aggregates.len();
        let aggregate = &self.aggregates[number].1;
        self.row.clear();
        if !aggregate.read(context, &mut self.row)? {
            return Ok(0);
        }

        let mut bytes = 0;
        if aggregate.is_distinct {
            self.distinct.resize_with(count, || DistinctValues {
                integers: FxHashSet::default(),
                others: RowSet::new(2),
            });
            bytes = self.distinct[number].insert(group, &self.row[aggregate.order.len()]);
            if bytes == 0 {
                return Ok(0);
            }
        }

        Ok(bytes + self.accumulators[group * count + number].add(aggregate, &self.row)?)
    }
}

/// Groups the input and emits one row per group. Without keys there is exactly one group, even for empty
/// input.
pub(super) fn group(
    input: &Node,
    keys: &[(Slot, Expr)],
    sets: &[Vec<(Slot, Expr)>],
    aggregates: &[(Slot, Aggregate)],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let accumulators = vec![Accumulator::default(); if keys.is_empty() { aggregates.len() } else { 0 }];
    let mut groups = Groups {
        keys: RowSet::new(keys.len()),
        aggregates,
        accumulators,
        distinct: Vec::new(),
        row: Vec::new(),
    };

    let mut reservation = Reservation::default();
    // An empty grouping set also has a group if there are no rows.
    for set in sets.iter().filter(|set| set.iter().all(|(_, key)| matches!(key, Expr::Literal(_)))) {
        groups.row.clear();
        context.compute(set.iter().map(|(_, key)| key), &mut groups.row)?;
        let bytes = groups.keys.insert(&groups.row).1 + aggregates.len() * size_of::<Accumulator>();
        context.reserve(&mut reservation, bytes)?;
        groups.accumulators.resize_with(groups.keys.len() * aggregates.len(), Accumulator::default);
    }

    let mut add = |keys: &[(Slot, Expr)], context: &mut Context<'_>| -> Result<Flow> {
        let bytes = groups.add(keys, context)?;
        if bytes > 0 {
            context.reserve(&mut reservation, bytes)?;
        }
        Ok(Flow::Continue)
    };

    if sets.is_empty() {
        input.run(context, &mut |context| add(keys, context))?;
    } else {
        input.run(context, &mut |context| {
            for set in sets {
                add(set, context)?;
            }
            Ok(Flow::Continue)
        })?;
    }

    let count = if keys.is_empty() { 1 } else { groups.keys.len() };
    let mut order: Vec<usize> = (0..count).collect();
    if order.len() <= SORTED_GROUPS_MAX {
        context.budget.sort(&mut order, |group| groups.keys.row(*group), <[Datum]>::cmp)?;
    }

    let mut emit = |context: &mut Context<'_>| {
        for &group in &order {
            for ((slot, _), key) in keys.iter().zip(groups.keys.row(group)) {
                context.slots[*slot] = key.clone();
            }

            for ((slot, aggregate), accumulator) in
                aggregates.iter().zip(&groups.accumulators[group * aggregates.len()..])
            {
                context.slots[*slot] = accumulator.result(aggregate, &mut context.budget)?;
            }

            context.spend(1 + (keys.len() + aggregates.len()) / 8)?;
            try_flow!(sink(context));
        }

        Ok(Flow::Continue)
    };

    let flow = emit(context);
    context.release(&mut reservation);
    flow
}
