//! System tables (`schema/builtin.sql`) and the system procedures that access them.
//!
//! - [`streams`]: reads from streams.
//! - [`logs`] and [`topics`]: the records and metadata of Kafka topics.
//! - [`producers`]: deduplication for idempotent producers.
//! - [`groups`]: consumer groups and their offsets.
//! - [`exports`] and [`imports`]: their positions.
//! - [`registry`]: the schema registry's change log.
//! - [`task_times`]: the schedule state of tasks.
//! - [`accounts`] and [`audit`]: users, roles and the audit log.
//! - [`replies`]: the replies to calls with an idempotency key.
//! - [`restores`]: whether a restored copy has been promoted.
//! - [`cell`]: the keys that the database holds.
//! - [`data_key`]: the encrypted key from which tokens are derived.
//!
//! System procedures run like any other procedure, so they respond only after the data that they read or
//! wrote is committed. They are declared with the `system_call!` macro.

pub mod accounts;
pub mod audit;
pub mod cell;
pub mod data_key;
pub mod exports;
pub mod groups;
pub mod imports;
pub mod lake;
pub mod logs;
pub mod producers;
pub mod registry;
pub mod replies;
pub mod restores;
pub mod streams;
mod system_tables;
pub mod task_times;
pub mod topics;

use crate::procedure::Procedure;

pub use system_tables::{FIRST_TABLES, SESSIONS, catalog, has_tables, table_ids_in, tables};

/// Returns the system procedures of all submodules.
pub fn procedures() -> Vec<Procedure> {
    let all = [
        streams::procedures(),
        logs::procedures(),
        topics::procedures(),
        groups::procedures(),
        exports::procedures(),
        lake::procedures(),
        imports::procedures(),
        registry::procedures(),
        accounts::procedures(),
        audit::procedures(),
        task_times::procedures(),
        data_key::procedures(),
        restores::procedures(),
    ];

    all.into_iter().flatten().collect()
}
