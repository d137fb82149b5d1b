//! Protocol-independent services built on a running node.
//!
//! Front ends use [`sql`], [`rules`] deployment and jobs, the [`schema_registry`] and [`status`]. The Kafka
//! front end and imports share [`records`].

pub mod records;
pub mod rules;
pub mod schema_registry;
pub mod sql;
pub mod status;
