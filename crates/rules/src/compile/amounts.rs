//! Default bounds for amounts, which prevent arithmetic overflow. A rule that overflows counts as a match.
//! Without bounds, one huge payment could overflow a merchant's window sum, and all of that merchant's
//! payments would be declined until the huge payment left the window.

use crate::model::{ColumnSource, Policy};
use rustc_hash::FxHashSet;
use tollgate_schema::catalog::Catalog;

/// The default bound. The sum of a million such amounts fits in a BIGINT.
const AMOUNT_MAX: i64 = 9_000_000_000_000;

/// Applies default bounds to the parameters that any policy of the pack sums or multiplies.
pub(super) fn apply_default_bounds(catalog: &Catalog, policies: &mut [Policy]) {
    // One policy can sum a column that another writes, so collect all columns before bounding any.
    let mut columns = FxHashSet::default();
    for policy in &*policies {
        for policy in policy.with_follow_ups() {
            let amounts = policy.logic.program.amounts().into_iter();
            columns.extend(amounts.filter_map(|amount| policy.column_of(catalog, amount)));
        }
    }

    for event in policies.iter_mut().map(|policy| &mut policy.event) {
        for (column, source) in event.column_sources.iter().enumerate() {
            if let ColumnSource::Value(value) = source
                && let Some(bounds) = event.bounds.get_mut(*value)
                && columns.contains(&(event.table, column))
            {
                bounds.apply_defaults(AMOUNT_MAX);
            }
        }
    }
}
