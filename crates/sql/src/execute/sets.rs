//! The nodes that look rows up among others: hash joins, DISTINCT, INTERSECT and EXCEPT, and recursion. They
//! never know where the rows come from.

use super::{Cache, Context, Flow, Reservation, Sink, pass, row_set::RowSet};
use crate::{
    Datum, ErrorKind, SqlError,
    budget::held_bytes,
    error::Result,
    expression::{Expr, Slot},
    limits::ROUNDS_MAX,
    plan::{Node, Round},
};
use smallvec::SmallVec;
use std::rc::Rc;

/// The rows of a node by their keys.
pub(super) struct HashTable {
    keys: RowSet,
    /// For each key, its first row and its last one.
    ends: Vec<(u32, u32)>,
    /// For each row, the next one with the same key; 0 if there is none.
    next: Vec<u32>,
    /// The carried slots of all rows, one behind the other.
    cells: Vec<Datum>,
    /// What the statement holds for it.
    pub(super) bytes: usize,
}

impl HashTable {
    /// The table in that cache, which is filled when it is first asked for.
    #[inline]
    pub(super) fn of(
        input: &Node,
        keys: &[Expr],
        carried: &[Slot],
        cache: usize,
        context: &mut Context<'_>,
    ) -> Result<Rc<HashTable>> {
        if let Cache::Table(table) = &context.caches[cache] {
            return Ok(table.clone());
        }
        let table = Rc::new(HashTable::fill(input, keys, carried, context)?);
        context.caches[cache] = Cache::Table(table.clone());
        Ok(table)
    }

    fn fill(input: &Node, keys: &[Expr], carried: &[Slot], context: &mut Context<'_>) -> Result<HashTable> {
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
            // A NULL equals nothing.
            if key.iter().any(Datum::is_null) {
                return Ok(Flow::More);
            }
            let (row, start) = (table.next.len() as u32, table.cells.len());
            let (number, bytes) = table.keys.insert(&key);
            match table.ends.get_mut(number) {
                Some((_, last)) => table.next[std::mem::replace(last, row) as usize] = row,
                None => table.ends.push((row, row)),
            }
            table.next.push(0);
            context.save(carried, &mut table.cells);
            let bytes = bytes + held_bytes(&table.cells[start..]) + 12;
            table.bytes += bytes;
            context.budget.hold(bytes).map(|()| Flow::More)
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
            .spend(probes.first().and_then(|probe| probe.at_hand(context)).map_or(0, Datum::steps))?;
        let found = match probes.first().and_then(|probe| probe.at_hand(context)) {
            Some(key) if probes.len() == 1 => self.keys.find(std::slice::from_ref(key)),
            _ => self.keys.find(
                &probes.iter().map(|probe| probe.value(context)).collect::<Result<SmallVec<[_; 3]>>>()?,
            ),
        };
        // Where no two rows have the same key, each has the number of its key.
        let is_unique = self.ends.len() == self.next.len();
        let mut next = found.map(|number| if is_unique { number } else { self.ends[number].0 as usize });
        while let Some(row) = next {
            context.restore(carried, &self.cells[row * carried.len()..])?;
            pass!(sink(context));
            next = (!is_unique).then(|| self.next[row] as usize).filter(|next| *next > 0);
        }
        Ok(Flow::More)
    }
}

pub(super) fn distinct(
    input: &Node,
    keys: &[Expr],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let (mut known, mut key, mut reservation) = (RowSet::new(keys.len()), Vec::new(), Reservation::default());
    let flow = input.run(context, &mut |context| {
        key.clear();
        context.compute(keys, &mut key)?;
        match known.insert(&key) {
            (_, 0) => Ok(Flow::More),
            (_, bytes) => context.reserve(&mut reservation, bytes).and_then(|()| sink(context)),
        }
    });
    context.release(&mut reservation);
    flow
}

pub(super) fn intersection(
    [left, right]: &[Node; 2],
    (is_except, is_all): (bool, bool),
    slots: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let (mut known, mut row, mut reservation) =
        (RowSet::new(slots.len()), Vec::new(), Reservation::default());
    let mut number_of = |context: &mut Context<'_>, counts: &mut Vec<u64>| {
        row.clear();
        context.save(slots, &mut row);
        let (number, bytes) = known.insert(&row);
        counts.resize(known.len(), 0);
        context.reserve(&mut reservation, bytes).map(|()| number)
    };
    // How often the right side has each row that the left side has not used up.
    let mut counts = Vec::new();
    right.run(context, &mut |context| {
        let number = number_of(context, &mut counts)?;
        counts[number] += 1;
        Ok(Flow::More)
    })?;
    let flow = left.run(context, &mut |context| {
        let number = number_of(context, &mut counts)?;
        let has_partner = counts[number] > 0;
        counts[number] = if is_all { counts[number].saturating_sub(1) } else { u64::from(is_except) };
        if has_partner == is_except { Ok(Flow::More) } else { sink(context) }
    });
    context.release(&mut reservation);
    flow
}

pub(super) fn recursion(
    [first, step]: &[Node; 2],
    is_all: bool,
    slots: &[Slot],
    round: Round,
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let (mut known, mut reservation) = (RowSet::new(slots.len()), Reservation::default());
    for node in std::iter::once(first).chain(std::iter::repeat_n(step, ROUNDS_MAX)) {
        let mut cells = Vec::new();
        let flow = node.run(context, &mut |context| {
            let start = cells.len();
            context.save(slots, &mut cells);
            if !is_all && known.insert(&cells[start..]).1 == 0 {
                cells.truncate(start);
                return Ok(Flow::More);
            }
            context.reserve(&mut reservation, held_bytes(&cells[start..]) * if is_all { 1 } else { 2 })?;
            sink(context)
        })?;
        if flow == Flow::Enough || cells.is_empty() {
            context.caches[round.cache] = Cache::Empty;
            context.release(&mut reservation);
            return Ok(flow);
        }
        context.rounds += 1;
        context.slots[round.slot] = Datum::Integer(context.rounds);
        context.caches[round.cache] = Cache::Round(Rc::new(cells));
    }
    Err(SqlError::new(ErrorKind::Limit, format!("a recursive query has not ended after {ROUNDS_MAX} rounds")))
}
