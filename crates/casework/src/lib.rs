//! Tools for investigators: decision lookup, explanations, entity histories, linked entities and review
//! queues, with masking of personal data.
//!
//! The crate performs no I/O and reads no clock.

pub mod decisions;
pub mod explanation;
mod exposure;
mod historical_pack;
pub mod histories;
pub mod links;
pub mod masking;
pub mod overview;
pub mod responses;
pub mod reviews;

pub use exposure::Exposure;
pub use historical_pack::HistoricalPack;

use tollgate_procedures::procedure::Procedure;
use tollgate_rules::{Policies, with_footprint, with_policies};

/// Returns the system procedures that must be rebuilt when the deployed policies change.
pub fn policy_procedures(policies: &Policies) -> Vec<Procedure> {
    vec![
        with_policies(policies, reviews::list).read_only(),
        with_footprint(policies, reviews::update, reviews::footprint),
        with_policies(policies, links::find).read_only(),
    ]
}
