//! Hash-based operators: hash joins, DISTINCT, INTERSECT, EXCEPT and recursive queries.

use super::{Cache, Context, Flow, Reservation, Sink, row_set::RowSet, try_flow};
use crate::{
    Datum, ErrorKind, SqlError,
    budget::held_bytes,
    error::Result,
    expression::{Expr, Slot},
    limits::ROUNDS_MAX,
    plan::{Node, WorkTable},
};
use smallvec::SmallVec;
use std::rc::Rc;

/// The build side of a hash join. Rows with the same key form a linked list.
pub(super) struct HashTable {
    keys: RowSet,
    /// For each key, its first row and its last one.
    ends: Vec<(u32, u32)>,
    /// For each row, the next one with the same key; 0 if there is none.
    next: Vec<u32>,
    /// The carried values of all rows, stored contiguously.
    cells: Vec<Datum>,
    /// Memory charged to the statement's budget.
    pub(super) bytes: usize,
}

impl HashTable {
    /// Returns the table stored in `cache`, building it on first use.
    #[inline]
    pub(super) fn get_or_build(
        input: &Node,
        keys: &[Expr],
        carried: &[Slot],
        cache: usize,
        context: &mut Context<'_>,
    ) -> Result<Rc<HashTable>> {
        if let Cache::Table(table) = &context.caches[cache] {
            return Ok(table.clone());
        }

        let table = Rc::new(HashTable::build(input, keys, carried, context)?);
        context.caches[cache] = Cache::Table(table.clone());
        Ok(table)
    }

    fn build(input: &Node, keys: &[Expr], carried: &[Slot], context: &mut Context<'_>) -> Result<HashTable> {
        let mut table = HashTable {
            keys: RowSet::new(keys.len()),
            ends: Vec::new(),
            next: Vec::new(),
            cells: Vec::new(),
            bytes: 0,
        };

        let mut key = Vec::new();
        input.run(context, &mut |context| {
            key.clear();
            context.compute(keys, &mut key)?;

            // A NULL key never matches.
            if key.iter().any(Datum::is_null) {
                return Ok(Flow::Continue);
            }

            let row = table.next.len() as u32;
            let start = table.cells.len();
            let (number, bytes) = table.keys.insert(&key);
            match table.ends.get_mut(number) {
                Some((_, last)) => {
                    table.next[*last as usize] = row;
                    *last = row;
                }
                None => table.ends.push((row, row)),
            }

            table.next.push(0);
            context.save(carried, &mut table.cells);
            let bytes = bytes + held_bytes(&table.cells[start..]) + 12;
            table.bytes += bytes;
            context.budget.hold(bytes)?;
            Ok(Flow::Continue)
        })?;

        Ok(table)
    }

    #[inline]
    pub(super) fn look_up(
        &self,
        probes: &[Expr],
        carried: &[Slot],
        context: &mut Context<'_>,
        sink: Sink<'_>,
    ) -> Result<Flow> {
        context
            .budget
            .spend(probes.first().and_then(|probe| probe.as_datum(context)).map_or(0, Datum::steps))?;

        let found = match probes.first().and_then(|probe| probe.as_datum(context)) {
            Some(key) if probes.len() == 1 => self.keys.find(std::slice::from_ref(key)),
            _ => self
                .keys
                .find(&probes.iter().map(|probe| probe.value(context)).collect::<Result<SmallVec<_, 3>>>()?),
        };

        // If all keys are unique, the row index equals the key index.
        let is_unique = self.ends.len() == self.next.len();
        let mut next = found.map(|number| if is_unique { number } else { self.ends[number].0 as usize });
        while let Some(row) = next {
            context.restore(carried, &self.cells[row * carried.len()..])?;
            try_flow!(sink(context));
            next = if is_unique || self.next[row] == 0 { None } else { Some(self.next[row] as usize) };
        }

        Ok(Flow::Continue)
    }
}

pub(super) fn distinct(
    input: &Node,
    keys: &[Expr],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let mut seen = RowSet::new(keys.len());
    let mut key = Vec::new();
    let mut reservation = Reservation::default();
    let flow = input.run(context, &mut |context| {
        key.clear();
        context.compute(keys, &mut key)?;
        let (_, bytes) = seen.insert(&key);
        if bytes == 0 {
            return Ok(Flow::Continue);
        }

        context.reserve(&mut reservation, bytes)?;
        sink(context)
    });

    context.release(&mut reservation);
    flow
}

pub(super) fn intersection(
    [left, right]: &[Node; 2],
    is_except: bool,
    is_all: bool,
    slots: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let mut seen = RowSet::new(slots.len());
    let mut row = Vec::new();
    let mut reservation = Reservation::default();
    let mut row_index = |context: &mut Context<'_>, counts: &mut Vec<u64>| -> Result<usize> {
        row.clear();
        context.save(slots, &mut row);
        let (number, bytes) = seen.insert(&row);
        counts.resize(seen.len(), 0);
        context.reserve(&mut reservation, bytes)?;
        Ok(number)
    };

    // For each distinct row, the number of occurrences on the right side that are not yet matched.
    let mut counts = Vec::new();
    right.run(context, &mut |context| {
        let number = row_index(context, &mut counts)?;
        counts[number] += 1;
        Ok(Flow::Continue)
    })?;

    let flow = left.run(context, &mut |context| {
        let number = row_index(context, &mut counts)?;
        let has_match = counts[number] > 0;
        counts[number] = if is_all { counts[number].saturating_sub(1) } else { u64::from(is_except) };
        if has_match == is_except { Ok(Flow::Continue) } else { sink(context) }
    });

    context.release(&mut reservation);
    flow
}

pub(super) fn recursion(
    [first, step]: &[Node; 2],
    is_all: bool,
    slots: &[Slot],
    round: WorkTable,
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let mut seen = RowSet::new(slots.len());
    let mut reservation = Reservation::default();
    for node in std::iter::once(first).chain(std::iter::repeat_n(step, ROUNDS_MAX)) {
        let mut cells = Vec::new();
        let flow = node.run(context, &mut |context| {
            let start = cells.len();
            context.save(slots, &mut cells);
            if !is_all && seen.insert(&cells[start..]).1 == 0 {
                cells.truncate(start);
                return Ok(Flow::Continue);
            }

            context.reserve(&mut reservation, held_bytes(&cells[start..]) * if is_all { 1 } else { 2 })?;
            sink(context)
        })?;

        if flow == Flow::Stop || cells.is_empty() {
            context.caches[round.cache] = Cache::Empty;
            context.release(&mut reservation);
            return Ok(flow);
        }

        context.rounds += 1;
        context.slots[round.slot] = Datum::Integer(context.rounds);
        context.caches[round.cache] = Cache::Round(Rc::new(cells));
    }

    Err(SqlError::new(
        ErrorKind::Limit,
        format!("recursive query did not finish within {ROUNDS_MAX} iterations"),
    ))
}
