//! Incrementally maintained materialized views, with one stored row per group.
//!
//! Retracting a source row exactly reverses adding it, except for MIN and MAX over a stream (see
//! [`Extremes::CurrentOnly`]).

use crate::{
    WriteError,
    cpu_cache::{prefetch_bytes, prefetch_entry},
    exact_sum::Overflow,
    id_table::IdTable,
    keying::Keying,
    rows::{RowPages, Rows},
    values::StoredValues,
    view_plan::{AggregateKind, ViewPlan},
    view_row::{Extremes, accumulate, accumulate_values, counts_are_valid, sums_are_valid},
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::TableId,
    expression::ExpressionError,
    row::{RowBuf, RowRef},
};

#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) plan: Arc<ViewPlan>,
    pub(crate) rows: Rows,
    ids: IdTable,
    keying: Keying,
    pub(crate) values: StoredValues,
    extremes: Extremes,
    /// A scratch buffer for the view row being updated.
    image: RowBuf,
    /// A scratch buffer for a source row extended with computed values.
    computed: RowBuf,
    /// A scratch buffer for an encoded group key.
    scratch: Vec<u8>,
}

/// The reason a row cannot be applied to a materialized view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewUpdateError {
    SumOverflow,
    Expression(ExpressionError),
}

impl From<Overflow> for ViewUpdateError {
    fn from(_: Overflow) -> ViewUpdateError {
        ViewUpdateError::SumOverflow
    }
}

impl ViewUpdateError {
    pub(crate) fn for_view(self, view: TableId) -> WriteError {
        match self {
            ViewUpdateError::SumOverflow => WriteError::SumOverflow { view },
            ViewUpdateError::Expression(error) => WriteError::Expression { view, error },
        }
    }
}

impl View {
    pub(crate) fn new(plan: ViewPlan, over_stream: bool) -> View {
        let plan = Arc::new(plan);
        let mut view = View {
            rows: Rows::new(plan.stored_width, plan.has_tails),
            ids: IdTable::default(),
            keying: Keying::new(plan.key.clone()),
            values: StoredValues::default(),
            extremes: if over_stream { Extremes::CurrentOnly } else { Extremes::Exact },
            image: RowBuf::default(),
            computed: RowBuf::default(),
            scratch: Vec::new(),
            plan,
        };

        if view.plan.key.is_empty() {
            // A view without GROUP BY always has one row, even if its source is empty.
            view.plan.init_group(RowRef { fixed: &[], tail: &[] }, &mut view.image);
            let (tag, _) = view.locate_image();
            let image = std::mem::take(&mut view.image);
            view.insert(tag, image.as_ref());
        }

        view
    }

    /// Returns whether rolling back an append requires a copy of the group's old row.
    pub(crate) fn needs_undo_row(&self) -> bool {
        let is_extreme = |kind| matches!(kind, AggregateKind::Min | AggregateKind::Max);
        self.extremes == Extremes::CurrentOnly
            && self.plan.aggregates.iter().any(|aggregate| is_extreme(aggregate.kind))
    }

    /// Returns the ID and stored row of the group that a source row belongs to.
    pub(crate) fn find_group_of(&mut self, row: RowRef<'_>) -> Option<(u32, RowRef<'_>)> {
        let row = self.plan.admit(row, &mut self.computed).ok().flatten()?;
        self.plan.init_group(row, &mut self.image);
        let id = self.locate_image().1?;
        Some((id, self.rows.pages.row(id)))
    }

    /// Overwrites a stored row with an earlier version.
    pub(crate) fn restore(&mut self, id: u32, row: RowRef<'_>) {
        self.rows.pages.fixed_mut(id).copy_from_slice(row.fixed);
        self.rows.pages.set_tail(id, row.tail);
    }

    /// Looks up a visible row by its encoded group key.
    pub(crate) fn find(&self, group: &[u8]) -> Option<RowRef<'_>> {
        let probe = self.keying.probe_encoded(group);
        let id = self.ids.find(probe.tag, |id| probe.matches(|| self.rows.pages.row(id)))?;
        Some(visible(&self.plan, self.rows.pages.row(id)))
    }

    /// Removes a group by its encoded key and returns its stored row.
    pub(crate) fn remove(&mut self, group: &[u8]) -> Option<RowBuf> {
        let probe = self.keying.probe_encoded(group);
        let id = self.ids.find(probe.tag, |id| probe.matches(|| self.rows.pages.row(id)))?;
        let stored = self.rows.pages.row(id).to_buf();
        self.ids.remove(probe.tag, id);
        self.rows.remove(id);
        Some(stored)
    }

    /// Prefetches the hash entry of the row's group, and returns its tag.
    pub(crate) fn prefetch_for(&mut self, row: RowRef<'_>) -> Option<u32> {
        let row = self.plan.admit(row, &mut self.computed).ok().flatten()?;
        self.plan.init_group(row, &mut self.image);
        let tag = self.keying.probe_row(self.image.as_ref(), &mut self.scratch).tag;
        prefetch_entry(&self.ids, tag);
        Some(tag)
    }

    /// Prefetches the first row with `tag`, which is most likely the group's row.
    #[inline]
    pub(crate) fn prefetch_row(&self, tag: u32) {
        if let Some(id) = self.ids.find(tag, |_| true) {
            self.rows.pages.prefetch(id);
        }
    }

    /// Prefetches the strings of the first row with `tag`.
    #[inline]
    pub(crate) fn prefetch_strings(&self, tag: u32) {
        if let Some(id) = self.ids.find(tag, |_| true) {
            prefetch_bytes(self.rows.pages.row(id).tail);
        }
    }

    /// Returns the tag of the group in `self.image`, and its row ID if the group exists.
    fn locate_image(&mut self) -> (u32, Option<u32>) {
        let probe = self.keying.probe_row(self.image.as_ref(), &mut self.scratch);
        (probe.tag, self.ids.find(probe.tag, |id| probe.matches(|| self.rows.pages.row(id))))
    }

    /// Adds a source row to the view, or retracts it. On error, the view is unchanged.
    pub(crate) fn change(&mut self, row: RowRef<'_>, retract: bool) -> Result<(), ViewUpdateError> {
        self.apply_row(row, retract, false)
    }

    /// Retracts `old` and adds `new`, ignoring any overflow in between. On error, the view is unchanged.
    pub(crate) fn replace(&mut self, old: RowRef<'_>, new: RowRef<'_>) -> Result<(), ViewUpdateError> {
        const RESTORABLE: &str = "the previous state did not overflow";
        const RETRACTABLE: &str = "the row was added earlier and overflow is ignored";

        self.apply_row(old, true, true).expect(RETRACTABLE);
        if let Err(error) = self.apply_row(new, false, false) {
            self.apply_row(old, false, false).expect(RESTORABLE);
            return Err(error);
        }

        // The old row may belong to a different group, whose sums have not been checked yet.
        if self.check_sum(old) {
            return Ok(());
        }

        self.apply_row(new, true, true).expect(RETRACTABLE);
        self.apply_row(old, false, false).expect(RESTORABLE);
        Err(ViewUpdateError::SumOverflow)
    }

    /// Adds a source row during a rebuild, ignoring overflow of partial sums. The caller must call
    /// [`View::check_sums`] afterward.
    pub(crate) fn add_unchecked(&mut self, row: RowRef<'_>) -> Result<(), ViewUpdateError> {
        // The visible sum is stale while it is out of range, and is corrected once it is back in range.
        self.apply_row(row, false, true)
    }

    fn apply_row(
        &mut self,
        row: RowRef<'_>,
        retract: bool,
        ignore_overflow: bool,
    ) -> Result<(), ViewUpdateError> {
        // The admitted row may borrow the buffer, so it is taken out while `self` is changed.
        let mut computed = std::mem::take(&mut self.computed);
        let result = match self.plan.admit(row, &mut computed) {
            Ok(Some(row)) => self.accumulate(row, retract, ignore_overflow).map_err(ViewUpdateError::from),
            Ok(None) => Ok(()),
            Err(error) => Err(ViewUpdateError::Expression(error)),
        };

        self.computed = computed;
        result
    }

    /// Updates the group of a row that has passed the filter and includes its computed values.
    fn accumulate(&mut self, row: RowRef<'_>, retract: bool, ignore_overflow: bool) -> Result<(), Overflow> {
        self.plan.init_group(row, &mut self.image);
        let (tag, id) = self.locate_image();

        // Work on a copy of the group's row, so that an overflow leaves the stored row unchanged.
        let mut image = std::mem::take(&mut self.image);
        if let Some(id) = id {
            let stored = self.rows.pages.row(id);
            image.fixed.copy_from_slice(stored.fixed);
            image.tail.clear();
            image.tail.extend_from_slice(stored.tail);
        }

        let result = accumulate(&self.plan, &mut image, row, retract, ignore_overflow);
        if let Ok(rows) = result {
            // The multiset is changed in place, so this must follow the step that can fail.
            accumulate_values(&self.plan, &mut image, row, retract, self.extremes, &mut self.values);
            self.store(tag, id, image.as_ref(), rows);
        }

        self.image = image;
        result.map(drop)
    }

    fn store(&mut self, tag: u32, id: Option<u32>, image: RowRef<'_>, rows: u64) {
        match id {
            None => self.insert(tag, image),
            // A group disappears with its last row, except for the single row of a view without GROUP BY.
            Some(id) if rows == 0 && !self.plan.key.is_empty() => {
                self.ids.remove(tag, id);
                self.rows.remove(id);
            }
            Some(id) => {
                self.rows.pages.fixed_mut(id).copy_from_slice(image.fixed);
                if self.rows.pages.row(id).tail != image.tail {
                    self.rows.pages.set_tail(id, image.tail);
                }
            }
        }
    }

    fn insert(&mut self, tag: u32, image: RowRef<'_>) {
        let id = self.rows.insert(image).expect("a view has no more groups than its source has rows");
        self.ids.insert(tag, id);
    }

    /// Inserts a stored row from a snapshot or undo record. Returns `false` if the group already exists or a
    /// count is out of range.
    pub(crate) fn load(&mut self, row: RowRef<'_>) -> bool {
        if !counts_are_valid(&self.plan, row) {
            return false;
        }

        let mut scratch = Vec::new();
        let probe = self.keying.probe_row(row, &mut scratch);
        match self.ids.find(probe.tag, |id| probe.matches(|| self.rows.pages.row(id))) {
            // The single row of a view without GROUP BY already exists.
            Some(id) if self.plan.key.is_empty() => self.restore(id, row),
            Some(_) => return false,
            None => {
                let tag = probe.tag;
                self.insert(tag, row);
            }
        }

        true
    }

    /// Retracts a source row as part of a batch, ignoring temporary overflow. The caller must call
    /// [`View::check_sum`] for each affected group afterward.
    pub(crate) fn retract_unchecked(&mut self, row: RowRef<'_>) {
        self.apply_row(row, true, true).expect("the row was added earlier and overflow is ignored");
    }

    pub(crate) fn has_sums(&self) -> bool {
        self.plan.aggregates.iter().any(|aggregate| matches!(aggregate.kind, AggregateKind::Sum { .. }))
    }

    /// Returns whether the visible sums of a source row's group are correct. Returns `true` if the group does
    /// not exist.
    pub(crate) fn check_sum(&mut self, row: RowRef<'_>) -> bool {
        let plan = self.plan.clone();
        self.find_group_of(row).is_none_or(|(_, stored)| sums_are_valid(&plan, stored))
    }

    /// Returns whether the visible sums of all groups are correct.
    pub(crate) fn check_sums(&self) -> bool {
        self.rows.pages.iter().all(|(_, row)| sums_are_valid(&self.plan, row))
    }

    /// Returns the bytes allocated for rows, tails and auxiliary structures.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64, u64) {
        let (rows, tails) = self.rows.allocated_bytes();
        let (counts, keys) = self.values.rows.allocated_bytes();
        (rows, tails, self.ids.allocated_bytes() + counts + keys + self.values.allocated_bytes())
    }
}

/// Strips the internal aggregate state from a stored row.
pub(crate) fn visible<'a>(plan: &ViewPlan, stored: RowRef<'a>) -> RowRef<'a> {
    RowRef { fixed: &stored.fixed[..plan.visible_width], tail: stored.tail }
}

/// Iterates over a view's rows without their internal state.
pub(crate) fn visible_rows<'a>(plan: &'a ViewPlan, pages: &'a RowPages) -> impl Iterator<Item = RowRef<'a>> {
    pages.iter().map(|(_, stored)| visible(plan, stored))
}
