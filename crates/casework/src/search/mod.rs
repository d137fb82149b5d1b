//! Decision search and totals (docs/internals/decision-index.md).
//!
//! The [`indexer`] follows each partition's decisions in the background. It adds them to the stored
//! [`totals`], and to blocks of search terms that let a [`scan`] skip ranges without matches. Both kinds of
//! read also cover the decisions that the indexer has not reached. [`merge`] combines the partitions.

mod blocks;
pub mod cells;
mod entity_plan;
pub(crate) mod events;
pub mod filter;
pub mod indexer;
pub mod keys;
pub mod merge;
mod partition;
pub mod scan;
mod terms;
pub mod totals;
mod varint;

pub use events::EventSearch;

use tollgate_procedures::{abort::Abort, procedure::Procedure, system_call::SystemCall, transaction::Tx};
use tollgate_rules::Policies;

/// Returns the system procedures that index, search and count stored decisions.
pub(crate) fn procedures(policies: &Policies) -> [Procedure; 4] {
    [
        procedure(policies, indexer::step),
        procedure(policies, indexer::count).freeing_space(),
        procedure(policies, scan::search).read_only(),
        procedure(policies, totals::read).read_only(),
    ]
}

fn procedure<C: SystemCall>(
    policies: &Policies,
    code: fn(&Policies, &mut Tx<'_>, C) -> Result<C::Answer, Abort>,
) -> Procedure {
    let policies = policies.clone();
    Procedure::system(move |tx, call| code(&policies, tx, call))
}
