//! CPU and memory accounting: [`PlanBudget`] for parsing and planning, [`Budget`] for execution.
//!
//! Work is counted in steps of a few nanoseconds, such as one comparison. This crate reads no clock. Instead,
//! both budgets regularly report their [`Usage`] to a callback, which enforces timeouts, cancellation and the
//! node's memory limit by returning an error.

use crate::{
    Datum, ErrorKind, SqlError,
    error::Result,
    limits::{ARRAY_BYTES_MAX, PLAN_BYTES_MAX, PLAN_STEPS_MAX},
};
use std::{
    cell::{Cell, RefCell},
    cmp::Ordering,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    rc::Rc,
    sync::Arc,
};

pub use tollgate_storage::meter::{self, STEPS_PER_ROW};

/// Bytes that are copied, compared or hashed in one step.
pub const BYTES_PER_STEP: usize = 32;

/// Usage is reported after this much work, and whenever memory has grown by [`REPORT_BYTES`].
const REPORT_STEPS: usize = 1_024 * STEPS_PER_ROW;
const REPORT_BYTES: usize = 256 << 10;

/// A statement's resource usage, as reported to the budget's callback.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Work done since the previous report, in units of one row read.
    pub rows: usize,
    /// The approximate memory in use now.
    pub bytes: usize,
}

/// The budget for parsing and planning. Clones share it, so one budget can cover several scripts.
#[derive(Clone)]
pub struct PlanBudget(Rc<PlanAccount>);

struct PlanAccount {
    watch: RefCell<Box<dyn FnMut(Usage) -> Result<()>>>,
    steps: Cell<usize>,
    reported_steps: Cell<usize>,
    bytes: Cell<usize>,
}

impl Default for PlanBudget {
    /// Returns a budget with only the fixed limits.
    fn default() -> PlanBudget {
        PlanBudget::new(|_| Ok(()))
    }
}

impl std::fmt::Debug for PlanBudget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} steps, {} bytes", self.0.steps.get(), self.0.bytes.get())
    }
}

impl PlanBudget {
    /// Creates a budget that reports to `watch`.
    pub fn new(watch: impl FnMut(Usage) -> Result<()> + 'static) -> PlanBudget {
        PlanBudget(Rc::new(PlanAccount {
            watch: RefCell::new(Box::new(watch)),
            steps: Cell::new(0),
            reported_steps: Cell::new(0),
            bytes: Cell::new(0),
        }))
    }

    /// Returns the approximate size of the live syntax trees and of all plans made so far.
    pub fn bytes(&self) -> usize {
        self.0.bytes.get()
    }

    /// Returns whether a fixed limit was exceeded.
    pub fn is_exhausted(&self) -> bool {
        self.0.steps.get() > PLAN_STEPS_MAX || self.bytes() > PLAN_BYTES_MAX
    }

    /// Charges work. Fails if a limit is exceeded or the callback fails.
    pub fn spend(&self, steps: usize) -> Result<()> {
        let total = self.0.steps.get().saturating_add(steps);
        self.0.steps.set(total);
        if self.is_exhausted() {
            self.0.steps.set(usize::MAX);
            let message = format!(
                "planning needs more than {PLAN_STEPS_MAX} steps or {} MiB: simplify or split the SQL",
                PLAN_BYTES_MAX >> 20
            );
            return Err(SqlError::new(ErrorKind::Limit, message));
        }

        if total - self.0.reported_steps.get() < REPORT_STEPS {
            return Ok(());
        }

        let rows = (total - self.0.reported_steps.replace(total)) / STEPS_PER_ROW;
        (self.0.watch.borrow_mut())(Usage { rows, bytes: self.bytes() })
    }

    /// Charges memory, and the work of filling it.
    pub fn hold(&self, bytes: usize) -> Result<()> {
        self.0.bytes.set(self.bytes() + bytes);
        self.spend(bytes / (REPORT_BYTES / REPORT_STEPS))
    }

    /// Refunds memory that was charged with [`PlanBudget::hold`].
    pub fn release(&self, bytes: usize) {
        self.0.bytes.set(self.bytes() - bytes);
    }
}

/// The budget of a running statement.
///
/// Operators [`hold`](Budget::hold) memory for the rows they keep. A large value is shared between slots,
/// arguments, caches and rows, so it is [`track`](Budget::track)ed instead: it is charged once, from its
/// creation until its last reference is gone.
pub struct Budget<'a> {
    watch: &'a mut dyn FnMut(Usage) -> Result<()>,
    /// Steps spent since the last report.
    steps: usize,
    bytes: usize,
    bytes_max: usize,
    report_at_bytes: usize,
    /// The tracked values, with their sizes.
    values: Vec<(Datum, usize)>,
    /// Bytes that may be tracked before unreferenced values are freed.
    bytes_until_sweep: usize,
    /// Whether the statement was aborted by this budget.
    pub is_exhausted: bool,
}

impl<'a> Budget<'a> {
    /// Creates a budget that allows `bytes_max` of memory and reports to `watch`.
    pub fn new(bytes_max: usize, watch: &'a mut dyn FnMut(Usage) -> Result<()>) -> Budget<'a> {
        Budget {
            watch,
            steps: 0,
            bytes: 0,
            bytes_max,
            report_at_bytes: REPORT_BYTES.min(bytes_max),
            values: Vec::new(),
            bytes_until_sweep: REPORT_BYTES,
            is_exhausted: false,
        }
    }

    /// Returns the memory limit.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Charges work. Fails if a report is due and the callback fails.
    #[inline(always)]
    pub fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < REPORT_STEPS { Ok(()) } else { self.report() }
    }

    /// Reports the remaining work at the end of a statement unless it is negligible, so that many short
    /// statements cannot evade the work limit of their transaction.
    #[inline]
    pub fn finish(&mut self) -> Result<()> {
        if self.steps < REPORT_STEPS / 16 { Ok(()) } else { self.report() }
    }

    /// Reports the usage to the callback now.
    #[cold]
    pub fn report(&mut self) -> Result<()> {
        self.report_at_bytes = (self.bytes + REPORT_BYTES).min(self.bytes_max);
        let usage = Usage { rows: std::mem::take(&mut self.steps) / STEPS_PER_ROW, bytes: self.bytes };
        (self.watch)(usage).inspect_err(|_| self.is_exhausted = true)
    }

    /// Charges memory, and the work of filling it. Fails if the memory limit is exceeded.
    #[inline]
    pub fn hold(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.steps += bytes / BYTES_PER_STEP;
        if self.bytes <= self.report_at_bytes { Ok(()) } else { self.check_memory() }
    }

    /// Refunds memory that was charged with [`Budget::hold`].
    pub fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }

    #[cold]
    fn check_memory(&mut self) -> Result<()> {
        if self.bytes > self.bytes_max {
            self.sweep();
        }

        if self.bytes > self.bytes_max {
            self.is_exhausted = true;
            let message = format!(
                "the statement needs more than {} MiB of memory; add WHERE or LIMIT, or compute smaller \
                 values",
                self.bytes_max >> 20
            );
            return Err(SqlError::new(ErrorKind::Limit, message));
        }

        self.report()
    }

    /// Charges a value that was just computed or read, unless it is small or already shared.
    #[inline(always)]
    pub fn track(&mut self, datum: &Datum) -> Result<()> {
        if datum.is_large() && is_only_reference(datum) { self.track_new(datum) } else { Ok(()) }
    }

    fn track_new(&mut self, datum: &Datum) -> Result<()> {
        let mut bytes = datum.bytes();
        if let Datum::Array(elements) = datum {
            // Check the array's full size even if its elements share memory, because converting the array
            // makes a separate copy of each element.
            check_array(bytes)?;
            bytes = held_bytes(elements);
        }

        bytes += size_of::<(Datum, usize)>();
        self.values.push((datum.clone(), bytes));
        match self.bytes_until_sweep.checked_sub(bytes) {
            Some(left) => self.bytes_until_sweep = left,
            None => self.sweep(),
        }

        self.hold(bytes)?;
        datum.elements().iter().try_for_each(|element| self.track(element))
    }

    /// Frees the tracked values that nothing else refers to. The interval between sweeps grows with the
    /// number of live values, so the amortized cost is constant.
    fn sweep(&mut self) {
        self.steps += self.values.len();
        let unused = self.values.extract_if(.., |(datum, _)| is_only_reference(datum));
        self.bytes -= unused.map(|(_, bytes)| bytes).sum::<usize>();
        self.bytes_until_sweep = REPORT_BYTES + self.values.len() * size_of::<(Datum, usize)>();
    }

    /// Sorts items stably by their keys, charging each comparison.
    pub fn sort<'k, T>(
        &mut self,
        items: &mut [T],
        key: impl Fn(&T) -> &'k [Datum],
        compare: impl Fn(&[Datum], &[Datum]) -> Ordering,
    ) -> Result<()> {
        interruptible(|| {
            items.sort_by(|left, right| {
                let left = key(left);
                let right = key(right);
                if let Err(error) = self.spend(steps_of(left)) {
                    interrupt(error);
                }
                compare(left, right)
            })
        })
    }
}

fn is_only_reference(datum: &Datum) -> bool {
    match datum {
        // Converting to `Arc` adds a reference to the same allocation, so an unshared string has a count of
        // 2.
        Datum::Text(text) => Arc::strong_count(&Arc::<str>::from(text.clone())) == 2,
        Datum::Binary(bytes) => Arc::strong_count(bytes) == 1,
        Datum::Array(elements) => !elements.is_shared(),
        Datum::Jsonb(json) => !json.is_shared(),
        _ => false,
    }
}

/// Returns the memory needed to keep a row, excluding the large values, which are tracked separately.
#[inline]
pub fn held_bytes(row: &[Datum]) -> usize {
    row.iter().map(|datum| if datum.is_large() { size_of::<Datum>() } else { datum.bytes() }).sum()
}

/// Returns the cost of comparing or hashing a row.
#[inline]
pub fn steps_of(row: &[Datum]) -> usize {
    row.iter().map(Datum::steps).sum()
}

/// Fails if an array of this size would exceed the limit.
pub fn check_array(bytes: usize) -> Result<()> {
    if bytes > ARRAY_BYTES_MAX {
        let message = format!("an array would exceed {} MiB: use rows instead", ARRAY_BYTES_MAX >> 20);
        return Err(SqlError::new(ErrorKind::Limit, message));
    }
    Ok(())
}

/// Runs library code whose callbacks cannot return an error, and lets them call [`interrupt`] instead.
pub fn interruptible<T>(work: impl FnOnce() -> T) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|payload| *payload.downcast::<SqlError>().unwrap_or_else(|other| resume_unwind(other)))
}

/// Unwinds to the enclosing [`interruptible`], without running the panic hook.
#[cold]
pub fn interrupt(error: SqlError) -> ! {
    resume_unwind(Box::new(error))
}
