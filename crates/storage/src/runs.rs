//! Materialized views that are computed on read instead of being stored.
//!
//! This is possible if each group is a *run* of consecutive rows in a history table. This crate calls such
//! views *virtual*. They are unrelated to `CREATE VIRTUAL VIEW`, which the query engine implements.

use crate::{
    RowCow, key,
    values::TransientValues,
    view_plan::ViewPlan,
    view_row::{Extremes, accumulate, accumulate_values},
};
use tollgate_schema::row::RowBuf;

/// An iterator that aggregates history rows into view rows. Both are grouped by key, newest first.
pub(crate) struct Runs<'p, I> {
    plan: &'p ViewPlan,
    rows: I,
    /// The group being aggregated: its row, encoded key and value multiset.
    current: Option<(RowBuf, Vec<u8>, TransientValues)>,
}

impl<'p, 'a, I: Iterator<Item = RowCow<'a>>> Runs<'p, I> {
    pub(crate) fn new(plan: &'p ViewPlan, rows: I) -> Runs<'p, I> {
        Runs { plan, rows, current: None }
    }
}

impl<'a, I: Iterator<Item = RowCow<'a>>> Iterator for Runs<'_, I> {
    type Item = RowBuf;

    fn next(&mut self) -> Option<RowBuf> {
        let plan = self.plan;
        let finish = |(mut image, ..): (RowBuf, Vec<u8>, TransientValues)| {
            image.fixed.truncate(plan.visible_width);
            image
        };

        loop {
            let Some(row) = self.rows.by_ref().find(|row| plan.admits(row.row())) else {
                return self.current.take().map(finish);
            };

            let row = row.row();
            let mut image = RowBuf::default();
            plan.init_group(row, &mut image);

            // A row of another group ends the current run and starts the next.
            let group = key::of_row(image.as_ref(), &plan.key);
            let done = match &self.current {
                Some((_, current, _)) if *current == group => None,
                _ => self.current.replace((image, group, TransientValues::default())),
            };
            let (image, _, values) = self.current.as_mut().expect("a group is being aggregated");

            accumulate(plan, image, row, false, false).expect("the sums of a virtual view cannot overflow");
            accumulate_values(plan, image, row, false, Extremes::Exact, values);
            if let Some(done) = done {
                return Some(finish(done));
            }
        }
    }
}
