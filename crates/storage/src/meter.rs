//! The work meter of the current thread.
//!
//! Row writes, CHECK constraints and the parsing of values run far below the code that knows on whose behalf
//! they run. They [`charge`] their work here, so no caller can omit a budget. The code that runs work
//! for a transaction or a request [`install`]s a meter, which ends that work by unwinding.
//!
//! Work is counted in steps of a few nanoseconds.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};
use tollgate_schema::row::RowRef;

/// The cost of reading or writing one row.
pub const STEPS_PER_ROW: usize = 32;

/// The meter is called after this much work.
const REPORT_STEPS: usize = 128 * STEPS_PER_ROW;

/// A callback that receives the steps since its last call.
pub type Meter = Rc<dyn Fn(usize)>;

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
    static UNREPORTED_STEPS: Cell<usize> = const { Cell::new(0) };
}

/// A guard that restores the thread's previous meter.
#[must_use]
pub struct Installed(Option<Meter>);

/// Replaces the thread's meter until the result is dropped. With `None`, work cannot be interrupted.
pub fn install(meter: Option<Meter>) -> Installed {
    UNREPORTED_STEPS.set(0);
    Installed(METER.replace(meter))
}

impl Drop for Installed {
    fn drop(&mut self) {
        METER.set(self.0.take());
    }
}

/// Returns the thread's meter.
pub fn current() -> Option<Meter> {
    METER.with_borrow(Clone::clone)
}

/// Charges work. This may unwind, so a store must be in a state that can be rolled back.
#[inline]
pub fn charge(steps: usize) {
    let total = UNREPORTED_STEPS.get() + steps;
    if total < REPORT_STEPS { UNREPORTED_STEPS.set(total) } else { report(total) }
}

/// Charges the migration of a row. The cost of the expressions in indexes and views grows with its strings.
pub(crate) fn charge_row(row: RowRef<'_>) {
    charge(STEPS_PER_ROW + row.tail.len());
}

#[cold]
fn report(steps: usize) {
    UNREPORTED_STEPS.set(0);
    if let Some(meter) = current() {
        meter(steps);
    }
}
