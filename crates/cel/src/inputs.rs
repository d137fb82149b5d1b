//! What expressions look at beside the event. Implemented over a store's rows, and by tests over lists.

use tollgate_schema::{row::RowRef, value::Value};
use tollgate_storage::{History, Timeline};

/// The entities of one event, their histories, and the lists. All of it stays the same while it is looked at.
pub trait RuleInputs {
    /// Whether the event says which one it is about: its key is not NULL.
    fn is_known(&self, entity: usize) -> bool;

    /// The entity's own row. `None`: there is none, and each column has its DEFAULT.
    fn row(&self, entity: usize) -> Option<RowRef<'_>>;

    /// The points that the entity holds in one of its ledgers. `None`: nobody knows.
    fn balance(&self, _entity: usize, _ledger: usize) -> Option<i64> {
        None
    }

    /// Calls `visit` with the rows of a history, newest first, beginning with the newest whose time is at
    /// most `until_us`, as long as it returns true. The rows last as long as these facts: whoever visits them
    /// may keep some and look at them together.
    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        until_us: i64,
        visit: impl FnMut(RowRef<'a>) -> bool,
    );

    /// The same rows, if a store has them side by side.
    fn rows_together(&self, _entity: usize, _history: usize, _until_us: i64) -> Option<History<'_>> {
        None
    }

    /// As [`RuleInputs::visit_history`], for one who looks at no string: the rows' tails may be empty.
    #[inline(always)]
    fn visit_history_without_strings<'a>(
        &'a self,
        entity: usize,
        history: usize,
        until_us: i64,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        match self.rows_together(entity, history, until_us) {
            Some(rows) => rows.visit_without_strings(visit),
            None => self.visit_history(entity, history, until_us, visit),
        }
    }

    /// Where a store has exactly the rows that [`RuleInputs::visit_history`] shows, so that it can keep running
    /// totals of them. Without it every window is walked.
    fn timeline(&self, _entity: usize, _history: usize) -> Option<Timeline<'_>> {
        None
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool;
}

/// The same without type parameters.
pub trait Source<'a> {
    fn is_known(&self, entity: usize) -> bool;
    fn row(&self, entity: usize) -> Option<RowRef<'a>>;
    fn balance(&self, entity: usize, ledger: usize) -> Option<i64>;
    fn visit_history(
        &self,
        entity: usize,
        history: usize,
        until_us: i64,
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
        until_us: i64,
        visit: &mut dyn FnMut(RowRef<'a>) -> bool,
    ) {
        F::visit_history(self, entity, history, until_us, visit);
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        F::is_listed(self, list, value)
    }
}

/// Nothing is known of anything: for judging, when all has been observed.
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

    fn visit_history(&self, _: usize, _: usize, _: i64, _: &mut dyn FnMut(RowRef<'a>) -> bool) {}

    fn is_listed(&self, _: usize, _: &Value) -> bool {
        false
    }
}
