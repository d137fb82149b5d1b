//! Tools for investigators: decision lookup, explanations, entity histories, linked entities and review
//! queues, with masking of personal data.
//!
//! The crate performs no I/O and reads no clock.

pub mod activity;
pub mod cases;
pub mod comments;
pub mod decisions;
pub mod entities;
pub mod explanation;
mod exposure;
mod historical_pack;
pub mod histories;
pub mod links;
pub mod masking;
pub mod overview;
pub mod policy_metadata;
pub mod responses;
pub mod reviews;
pub mod search;
pub mod system_views;
pub mod webhooks;

pub use exposure::Exposure;
pub use historical_pack::HistoricalPack;

use tollgate_procedures::procedure::Procedure;
use tollgate_rules::{Policies, with_footprint, with_policies};

/// Returns the system procedures that must be rebuilt when the deployed policies change.
pub fn policy_procedures(policies: &Policies) -> Vec<Procedure> {
    let mut procedures = vec![
        with_policies(policies, reviews::list).read_only(),
        with_footprint(policies, reviews::update, reviews::footprint),
        Procedure::system_multi(entities::lists::change),
    ];
    procedures.extend(cases::procedures(policies));
    procedures
}

/// Returns warnings about personal data that a policy would leak, and about entities without an index.
pub fn warnings(policy: &tollgate_rules::Policy, catalog: &tollgate_schema::catalog::Catalog) -> Vec<String> {
    masking::warnings(policy, catalog).into_iter().chain(entities::warnings(policy, catalog)).collect()
}
