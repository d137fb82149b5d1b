//! Protocol-independent services built on a running node.
//!
//! Front ends use [`sql`], [`rules`] deployment and jobs, the [`schema_registry`] and [`status`]. The leader
//! runs [`export`] and continuous [`backup`] in the background.

pub mod backup;
pub mod export;
pub mod rules;
pub mod schema_registry;
pub mod sql;
pub mod status;
mod storage;
pub mod webhooks;
