//! The data that expressions read in addition to the event. It is backed by a store, or by plain lists in
//! tests.

use crate::WINDOW_LIMIT;
use std::ops::RangeInclusive;
use tollgate_schema::{row::RowRef, value::Value};
use tollgate_storage::{History, Timeline};

/// The entities of one event, their histories, and the lists. None of these change during evaluation.
pub trait RuleInputs {
    /// Returns whether the event identifies the entity, that is, whether its key is not NULL.
    fn is_known(&self, entity: usize) -> bool;

    /// Returns the entity's row, or `None` if it has none, in which case each column has its DEFAULT.
    fn row(&self, entity: usize) -> Option<RowRef<'_>>;

    /// Returns the entity's points in one of its ledgers, or `None` if the balance is unknown.
    fn balance(&self, _entity: usize, _ledger: usize) -> Option<i64> {
        None
    }

    /// Calls `visit` for each history row within `times`, newest first, until it returns false. The visitor
    /// stops at an earlier row, so inputs that are entirely in memory may ignore the start. The rows borrow
    /// from `self`, so the visitor may collect them and process them in batches.
    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    );

    /// Returns the same rows as [`RuleInputs::visit_history`] if they are stored contiguously.
    fn contiguous_rows(
        &self,
        _entity: usize,
        _history: usize,
        _times: RangeInclusive<i64>,
    ) -> Option<History<'_>> {
        None
    }

    /// Works like [`RuleInputs::visit_history`] for a visitor that reads no strings. The rows' tails may be
    /// empty.
    #[inline(always)]
    fn visit_history_without_strings<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        match self.contiguous_rows(entity, history, times.clone()) {
            Some(rows) => rows.visit_without_strings(visit),
            None => self.visit_history(entity, history, times, visit),
        }
    }

    /// Returns a timeline for running totals if the store holds exactly the rows that
    /// [`RuleInputs::visit_history`] visits, apart from the [corrections](RuleInputs::corrections). Without
    /// one, every window is scanned.
    fn timeline(&self, _entity: usize, _history: usize) -> Option<Timeline<'_>> {
        None
    }

    /// Returns the rows to remove from (-1) and add to (1) the timeline to get those that the event sees.
    fn corrections(&self, _entity: usize, _history: usize) -> Vec<(RowRef<'_>, i64)> {
        Vec::new()
    }

    /// Returns a timeline without corrections that orders equal timestamps as [`RuleInputs::visit_history`]
    /// does.
    fn ordered_timeline(&self, _entity: usize, _history: usize) -> Option<Timeline<'_>> {
        None
    }

    /// Returns false to evaluate a late event as if it had arrived on time, without the later rows.
    fn has_later_rows(&self) -> bool {
        true
    }

    /// Returns the [`WINDOW_LIMIT`]. Offline jobs return `usize::MAX`, so that incremental aggregates always
    /// have a value.
    fn window_limit(&self) -> usize {
        WINDOW_LIMIT
    }

    /// Returns whether a visit since the last call has ended at rows that the inputs could not provide within
    /// the window limit.
    fn take_truncation(&self) -> bool {
        false
    }

    /// Returns whether the list at index `list` contains `value`.
    fn is_listed(&self, list: usize, value: &Value) -> bool;
}

/// A dyn-compatible version of [`RuleInputs`].
pub trait Source<'a> {
    fn is_known(&self, entity: usize) -> bool;
    fn row(&self, entity: usize) -> Option<RowRef<'a>>;
    fn balance(&self, entity: usize, ledger: usize) -> Option<i64>;
    fn visit_history(
        &self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        visit: &mut dyn FnMut(RowRef<'a>) -> bool,
    );
    fn is_listed(&self, list: usize, value: &Value) -> bool;
}

impl<'a, F: RuleInputs> Source<'a> for &'a F {
    fn is_known(&self, entity: usize) -> bool {
        F::is_known(self, entity)
    }

    fn row(&self, entity: usize) -> Option<RowRef<'a>> {
        F::row(self, entity)
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        F::balance(self, entity, ledger)
    }

    fn visit_history(
        &self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        visit: &mut dyn FnMut(RowRef<'a>) -> bool,
    ) {
        F::visit_history(self, entity, history, times, visit);
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        F::is_listed(self, list, value)
    }
}

/// Empty inputs, for evaluating conditions after all observations have been computed.
#[derive(Debug)]
pub(crate) struct NoInputs;

impl<'a> Source<'a> for NoInputs {
    fn is_known(&self, _: usize) -> bool {
        false
    }

    fn balance(&self, _: usize, _: usize) -> Option<i64> {
        None
    }

    fn row(&self, _: usize) -> Option<RowRef<'a>> {
        None
    }

    fn visit_history(
        &self,
        _: usize,
        _: usize,
        _: RangeInclusive<i64>,
        _: &mut dyn FnMut(RowRef<'a>) -> bool,
    ) {
    }

    fn is_listed(&self, _: usize, _: &Value) -> bool {
        false
    }
}
