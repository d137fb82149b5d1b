//! The Kafka protocol: request and response [`messages`], [`records`] batches, and the coordinator of
//! consumer [`groups`].

pub mod groups;
pub mod messages;
pub mod records;
