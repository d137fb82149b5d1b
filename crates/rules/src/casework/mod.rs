//! Tools for investigators: decision lookup, explanations, entity histories, linked entities and review
//! queues, with masking of personal data.

pub mod decisions;
pub mod explanation;
pub(crate) mod exposure;
pub(crate) mod historical_pack;
pub mod histories;
pub mod links;
pub mod masking;
pub mod overview;
pub mod responses;
pub mod reviews;
