//! Tools for investigators: decision lookup, explanations, entity histories, linked entities and review
//! queues.
//!
//! The crate performs no I/O and reads no clock.

pub mod cases;
pub mod comments;
pub mod decisions;
pub mod entities;
pub mod explanation;
mod historical_pack;
pub mod histories;
pub mod links;
pub mod overview;
pub mod policy_metadata;
pub mod responses;
pub mod reviews;
pub mod search;
pub mod system_views;
pub mod webhooks;

pub use historical_pack::{HistoricalPack, HistoricalPackError};

use tollgate_procedures::procedure::Procedure;
use tollgate_rules::{Policies, ProcedureFactory, event_reader::EventReaders, with_footprint, with_policies};

/// The system procedures of this crate.
pub const PROCEDURES: ProcedureFactory =
    ProcedureFactory { has_indexer: true, fixed: fixed_procedures, for_policies: policy_procedures };

fn fixed_procedures() -> Vec<Procedure> {
    decisions::procedures().into_iter().chain(webhooks::procedures()).collect()
}

fn policy_procedures(policies: &Policies, event_readers: &EventReaders) -> Vec<Procedure> {
    let mut procedures = vec![
        with_policies(policies, reviews::list).read_only(),
        with_footprint(policies, reviews::update, reviews::footprint),
        Procedure::system_multi(entities::lists::change).loading(),
    ];

    procedures.extend(cases::procedures(policies));
    procedures.extend(search::procedures(policies, event_readers));
    procedures.extend(histories::procedures(policies, event_readers.clone()));
    procedures
}
