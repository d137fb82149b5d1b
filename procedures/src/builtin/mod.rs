//! What every server has, whatever its schemas: the tables of its own (`schema/builtin.sql`), and procedures
//! that only its front ends call, or operators through them.
//! - [`streams`]: reading the streams that procedures write;
//! - [`logs`]: topics whose records are kept as they came, in batches; [`topics`]: those topics' names;
//! - [`producers`]: what makes the retry of an idempotent producer harmless;
//! - [`groups`]: consumer groups and what they have read; [`exports`]: what has left for another system;
//! - [`registry`]: schemas of message formats; [`task_times`]: when tasks are due;
//! - [`accounts`]: who may log in; [`audit`]: what they did.
//!
//! Each is declared once for both sides ([`system_call`](crate::system_call)). They run like any other
//! procedure, so that their reply waits until what they saw or wrote is committed. Never knows: protocols.

pub mod accounts;
pub mod audit;
pub mod exports;
pub mod groups;
pub mod logs;
pub mod producers;
pub mod registry;
pub mod streams;
mod system_tables;
pub mod task_times;
pub mod topics;

use crate::procedure::Procedure;

pub use system_tables::{FIRST_TABLES, SESSIONS, catalog, has_tables, numbers_in, tables};

/// Every procedure that is declared in the modules above.
pub fn procedures() -> Vec<Procedure> {
    let all = [
        streams::procedures(),
        logs::procedures(),
        topics::procedures(),
        groups::procedures(),
        exports::procedures(),
        registry::procedures(),
        accounts::procedures(),
        audit::procedures(),
        task_times::procedures(),
    ];
    all.into_iter().flatten().collect()
}
