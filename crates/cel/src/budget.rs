//! The CPU and memory budget of rule evaluation.
//!
//! Work is counted in *steps* instead of time, so the budget also applies where no watchdog runs: in
//! backtests, explanations and compilation. One step is about one expression node, or `BYTES_PER_STEP` bytes
//! of a string. Because strings are charged by length, the budget also bounds the memory they occupy.
//!
//! The counter is thread-local. When the budget is exhausted, evaluation unwinds to the enclosing [`limit`].
//! Returning an error would not work, because `||` and `given` can ignore their operands' errors, and running
//! totals would cache the incorrect result.

use regex_syntax::hir::{Hir, HirKind};
use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

/// The budget for evaluating one event. It is enough for a filtered `distinct()` over a million rows.
pub const EVENT_STEPS: u64 = 50_000_000;

/// Steps for work that is done once: compiling a pack, or building an entity's running totals.
pub const SETUP_STEPS: u64 = 10 * EVENT_STEPS;

const BYTES_PER_STEP: usize = 4;

/// Strings up to this length are covered by the step of the node that produces them.
const SHORT_STRING_BYTES: usize = 64;

thread_local! {
    /// The remaining budget, which is effectively unlimited outside [`limit`].
    static STEPS_LEFT: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// The error returned when rules need more steps than their budget allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "rule evaluation exceeded its budget of {steps} steps; shorten the windows of nested history scans, \
     bound them with recent(), or use shorter strings (`tollgate rules check` shows the cost of each rule)"
)]
pub struct BudgetExceeded {
    pub steps: u64,
}

/// The unwinding payload of [`charge`].
struct Exhausted;

/// Runs read-only `work` with its own budget. An enclosing budget is not charged.
#[inline(always)]
pub fn limit<T>(steps: u64, work: impl FnOnce() -> T) -> Result<T, BudgetExceeded> {
    measure(steps, work).0
}

/// Like [`limit`], and also returns the number of steps used.
#[inline(always)]
pub(crate) fn measure<T>(steps: u64, work: impl FnOnce() -> T) -> (Result<T, BudgetExceeded>, u64) {
    let outer = STEPS_LEFT.replace(steps);
    let result = catch_unwind(AssertUnwindSafe(work));
    let used = steps - STEPS_LEFT.replace(outer);
    match result {
        Ok(value) => (Ok(value), used),
        Err(payload) if payload.is::<Exhausted>() => (Err(BudgetExceeded { steps }), steps),
        Err(payload) => resume_unwind(payload),
    }
}

/// Returns the number of steps left in the current budget.
#[inline]
pub(crate) fn remaining() -> u64 {
    STEPS_LEFT.get()
}

/// Deducts `steps` from the current budget, or unwinds if too few remain.
#[inline]
pub(crate) fn charge(steps: u64) {
    match STEPS_LEFT.get().checked_sub(steps) {
        Some(left) => STEPS_LEFT.set(left),
        None => exhausted(),
    }
}

/// Charges for reading or producing a string.
#[inline]
pub(crate) fn charge_string(bytes: usize) {
    if bytes > SHORT_STRING_BYTES {
        charge((bytes / BYTES_PER_STEP) as u64);
    }
}

/// Unwinds to the enclosing [`limit`].
#[cold]
pub(crate) fn exhausted() -> ! {
    resume_unwind(Box::new(Exhausted))
}

/// A regular expression that charges the worst-case cost of each search to the budget in advance, because a
/// running search cannot be interrupted.
#[derive(Clone, Debug)]
pub(crate) struct MeteredRegex {
    regex: regex::Regex,
    positions: usize,
}

impl MeteredRegex {
    pub(crate) fn new(regex: regex::Regex) -> MeteredRegex {
        let syntax = regex_syntax::parse(regex.as_str()).expect("the pattern has compiled");
        MeteredRegex { regex, positions: positions(&syntax) }
    }

    pub(crate) fn is_match(&self, text: &str) -> bool {
        charge((text.len().saturating_mul(self.positions) / BYTES_PER_STEP) as u64);
        self.regex.is_match(text)
    }

    /// Returns the capture group of the first match, or the whole match if the pattern has no group.
    pub(crate) fn extract<'t>(&self, text: &'t str) -> Option<&'t str> {
        // Tracking a group requires a slower engine than `is_match` does.
        charge((text.len() + 1).saturating_mul(self.positions) as u64);
        Some(self.regex.captures(text)?.get(self.groups())?.as_str())
    }

    pub(crate) fn groups(&self) -> usize {
        self.regex.captures_len() - 1
    }
}

/// Returns the pattern's length with repetitions expanded, which bounds the NFA states active at one byte.
fn positions(pattern: &Hir) -> usize {
    let inner = pattern.kind().subs().iter().map(positions).fold(0, usize::saturating_add);
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(times) => inner.saturating_mul(times.max.unwrap_or(times.min).max(1) as usize),
        _ => inner.saturating_add(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_inner_budget_leaves_outer_intact() {
        let (inner, used) = measure(10, || {
            charge(4);
            let inner = limit(100, || charge(101));
            charge(6);
            inner
        });
        assert_eq!((inner, used), (Ok(Err(BudgetExceeded { steps: 100 })), 10));
    }

    #[test]
    fn other_panics_propagate_and_restore_the_budget() {
        let before = remaining();
        let payload = catch_unwind(|| limit(1, || resume_unwind(Box::new(7_u8)))).unwrap_err();
        assert!(payload.is::<u8>());
        assert_eq!(remaining(), before);
    }
}
