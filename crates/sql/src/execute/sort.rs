//! ORDER BY, OFFSET and LIMIT. Sorting is stable. With a LIMIT, a top-N sort keeps memory proportional to the
//! number of rows requested.

use super::{Context, Flow, Reservation, Sink, emit};
use crate::{
    Datum, SqlError,
    budget::{Budget, held_bytes},
    error::Result,
    expression::{Expr, Slot},
    plan::{Node, SortKey},
};
use std::{cmp::Ordering, ops::Range};

/// Minimum number of rows beyond the limit that a top-N sort buffers before it discards the excess.
const SURPLUS_ROWS_MIN: usize = 256;

/// Compares two rows that start with their sort key values.
#[inline]
pub(crate) fn compare(keys: &[SortKey], left: &[Datum], right: &[Datum]) -> Ordering {
    for (key, (left, right)) in keys.iter().zip(left.iter().zip(right)) {
        let is_reversed =
            if left.is_null() || right.is_null() { !key.has_nulls_first } else { key.is_descending };
        match left.cmp(right) {
            Ordering::Equal => {}
            order => return if is_reversed { order.reverse() } else { order },
        }
    }

    Ordering::Equal
}

/// Evaluates a LIMIT or OFFSET expression. Returns `None` for NULL.
pub(crate) fn count(expr: &Expr, context: &mut Context<'_>) -> Result<Option<usize>> {
    let count = expr.value(context)?;
    if count.is_null() {
        return Ok(None);
    }
    usize::try_from(count.integer())
        .map(Some)
        .map_err(|_| SqlError::value("LIMIT and OFFSET must not be negative"))
}

/// Returns the range of row positions selected by OFFSET and LIMIT.
pub(super) fn range(offset: &Expr, limit: &Expr, context: &mut Context<'_>) -> Result<Range<usize>> {
    let offset = count(offset, context)?.unwrap_or(0);
    Ok(offset..offset.saturating_add(count(limit, context)?.unwrap_or(usize::MAX)))
}

/// Returns the indexes of the rows in sorted order. `cells` holds `width` values per row.
pub(super) fn order(
    cells: &[Datum],
    width: usize,
    keys: &[SortKey],
    budget: &mut Budget<'_>,
) -> Result<Vec<u32>> {
    let mut numbers: Vec<u32> = (0..(cells.len() / width) as u32).collect();
    budget.sort(
        &mut numbers,
        |number| &cells[*number as usize * width..][..keys.len()],
        |left, right| compare(keys, left, right),
    )?;
    Ok(numbers)
}

pub(super) fn run(
    input: &Node,
    keys: &[SortKey],
    range: Range<usize>,
    carried: &[Slot],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    if range.is_empty() {
        return Ok(Flow::Continue);
    }
    if keys.is_empty() {
        return limit(input, range, context, sink);
    }

    let width = keys.len() + carried.len();
    let cells_max = range.end.saturating_add(range.end.max(SURPLUS_ROWS_MIN)).saturating_mul(width);
    let mut cells = Vec::new();
    let mut reservation = Reservation::default();

    // Offset of the last retained row after the buffer was trimmed. Only rows that sort before it can be in
    // the result.
    let mut last = None;
    input.run(context, &mut |context| {
        let start = cells.len();
        context.compute(keys.iter().map(|key| &key.expr), &mut cells)?;
        if last.is_some_and(|last| compare(keys, &cells[start..], &cells[last..]).is_ge()) {
            cells.truncate(start);
            return Ok(Flow::Continue);
        }

        context.save(carried, &mut cells);
        context.reserve(&mut reservation, held_bytes(&cells[start..]))?;
        if cells.len() >= cells_max {
            let best = order(&cells, width, keys, &mut context.budget)?.into_iter().take(range.end);
            cells = best.flat_map(|number| &cells[number as usize * width..][..width]).cloned().collect();
            last = Some(cells.len() - width);
            context.release(&mut reservation);
            context.reserve(&mut reservation, held_bytes(&cells))?;
        }

        Ok(Flow::Continue)
    })?;

    let wanted =
        order(&cells, width, keys, &mut context.budget)?.into_iter().take(range.end).skip(range.start);
    let flow =
        emit(wanted.map(|number| &cells[number as usize * width + keys.len()..]), carried, context, sink);
    context.release(&mut reservation);
    flow
}

/// Applies OFFSET and LIMIT without sorting. Reaching the limit stops the input, but is not reported to the
/// parent node.
fn limit(input: &Node, range: Range<usize>, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
    let mut rows = 0;
    let mut flow = Flow::Continue;
    input.run(context, &mut |context| {
        rows += 1;
        if rows > range.start {
            flow = sink(context)?;
        }
        Ok(if rows == range.end { Flow::Stop } else { flow })
    })?;

    Ok(flow)
}
