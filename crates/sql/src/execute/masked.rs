//! Scans that must not reveal the storage order, because it may depend on a masked column.
//!
//! The rows are sorted by their visible values before any other operator sees them. So LIMIT, ties, window
//! functions, aggregates and the first error depend only on data that the caller may read. To bound memory,
//! each pass over the table keeps only the smallest rows that have not been returned yet.

use super::{Context, Flow, Reservation, Sink, try_flow};
use crate::{
    Datum, ErrorKind,
    budget::{held_bytes, steps_of},
    datum::bytes_of,
    error::Result,
    expression::{Expr, Slot},
    plan::Scan,
};
use std::collections::BTreeMap;

/// The first batch is small, so that a query with LIMIT needs little memory.
const FIRST_BATCH_BYTES: usize = if cfg!(test) { 256 } else { 1 << 20 };

/// The overhead of a row in a batch.
const ENTRY_BYTES: usize = 64;

/// Consecutive distinct rows, each with its number of occurrences.
#[derive(Default)]
struct Batch {
    rows: BTreeMap<Vec<Datum>, usize>,
    bytes: usize,
    reservation: Reservation,
    /// The first row of the next batch.
    end: Option<Vec<Datum>>,
}

impl Batch {
    fn add(&mut self, row: &[Datum], bytes_max: usize, context: &mut Context<'_>) -> Result<()> {
        context.budget.spend(steps_of(row) * (self.rows.len() + 1).ilog2() as usize)?;
        if let Some(count) = self.rows.get_mut(row) {
            *count += 1;
            return Ok(());
        }

        self.rows.insert(row.to_vec(), 1);
        self.bytes += bytes_of(row) + ENTRY_BYTES;
        context.reserve(&mut self.reservation, held_bytes(row) + ENTRY_BYTES)?;

        while self.bytes > bytes_max
            && self.rows.len() > 1
            && let Some((last, _)) = self.rows.pop_last()
        {
            let held = held_bytes(&last) + ENTRY_BYTES;
            self.reservation.0 -= held;
            context.budget.release(held);
            self.bytes -= bytes_of(&last) + ENTRY_BYTES;
            self.end = Some(last);
        }

        Ok(())
    }
}

/// Runs a scan and emits its rows sorted by the columns that it reads.
pub(super) fn run(scan: &Scan, context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
    let mut slots: Vec<Slot> = scan.early.iter().chain(&scan.late).map(|load| load.slot).collect();
    slots.sort_unstable();
    let mut start = Vec::new();
    let mut row = Vec::new();
    let mut bytes_max = FIRST_BATCH_BYTES;

    loop {
        let mut batch = Batch::default();
        scan.visit_where(context, may_hold, |context, _| {
            row.clear();
            context.save(&slots, &mut row);
            if row >= start && batch.end.as_ref().is_none_or(|end| row < *end) {
                batch.add(&row, bytes_max, context)?;
            }

            Ok(Flow::Continue)
        })?;

        let mut emit = || -> Result<Flow> {
            for row in batch.rows.iter().flat_map(|(row, count)| std::iter::repeat_n(row, *count)) {
                context.restore(&slots, row)?;
                if context.all_hold(&scan.conditions)? {
                    try_flow!(sink(context));
                }
            }
            Ok(Flow::Continue)
        };

        let flow = emit();
        context.release(&mut batch.reservation);
        try_flow!(flow);

        let Some(end) = batch.end else { return Ok(Flow::Continue) };
        start = end;
        bytes_max = (16 * bytes_max).min(context.budget.bytes_max() / 4);
    }
}

/// Evaluates the conditions, treating an evaluation error as a match. The error is raised again when the row
/// is rechecked in sorted order.
fn may_hold(context: &mut Context<'_>, conditions: &[Expr]) -> Result<bool> {
    match context.all_hold(conditions) {
        Err(error) if !context.budget.is_exhausted && error.kind != ErrorKind::Conflict => Ok(true),
        outcome => outcome,
    }
}
