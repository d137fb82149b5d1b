//! Keeps numbers out that would make a rule overflow. Such a rule hits, so one enormous payment would
//! have all others of its merchant refused for as long as it is in the window.

use crate::model::{ColumnSource, Policy};
use rustc_hash::FxHashSet;
use tollgate_schema::catalog::Catalog;

/// A million amounts of this size fit into a sum of BIGINTs.
const AMOUNT_MAX: i64 = 9_000_000_000_000;

/// Bounds the parameters that any of a pack's policies adds up or multiplies, unless their own policy does.
pub(super) fn bound(catalog: &Catalog, policies: &mut [Policy]) {
    let mut columns = FxHashSet::default();
    for policy in &*policies {
        for policy in policy.with_follow_ups() {
            let amounts = policy.logic.program.amounts().into_iter();
            columns.extend(amounts.filter_map(|amount| policy.column_of(catalog, amount)));
        }
    }
    for event in policies.iter_mut().map(|policy| &mut policy.event) {
        for (column, fill) in event.fills.iter().enumerate() {
            if let ColumnSource::Value(value) = fill
                && let Some(bounds) = event.bounds.get_mut(*value)
                && columns.contains(&(event.table, column))
            {
                bounds.complete(AMOUNT_MAX);
            }
        }
    }
}
