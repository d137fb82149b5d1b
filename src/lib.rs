//! Tollgate: an in-memory, transactional risk store whose procedures are compiled in.
//!
//! What decides is in crates of its own, without IO: `tollgate_schema` (what data is), `tollgate_sql` (SQL),
//! `tollgate_procedures` (what may change data), `tollgate_cluster` (the replicated log) and
//! `tollgate_engine` (partitions). Here is the server around them, in reading order:
//! - [`server`] starts and stops everything; [`config`] says how, [`limits`] how much;
//! - [`memory_pool`]: memory accounting for requests and responses; `offload`: their worker threads;
//! - [`os`]: clock, memory, threads; `ports`: who comes in; `tls`: certificates; `outgoing`: requests to
//!   other services; `traces`: spans of sampled calls;
//! - [`node`]: the threads around the engine; [`peers`]: the other nodes; `calls`: how calls get there;
//! - [`security`]: users, logins, permissions, the audit trail;
//! - [`format`]: rows as messages, messages as parameters; `schema_registry`: their schemas;
//!   `export`: streams that leave for a Kafka cluster; [`backup`]: a running node's files
//!   copied elsewhere, and back;
//! - `status`: monitoring; `sql`: statements, for any front end;
//!   `rules`: deployments, timers and back-tests; [`wire`]: the front ends;
//! - [`tools`]: the other end of the ports: a client, simulators, the replay of real taps; [`cli`]: the
//!   command line;
//! - [`prelude`]: what a crate with procedures of its own needs; [`testing`]: those, without a server.

pub mod backup;
pub mod calls;
pub mod cli;
pub mod config;
pub mod export;
pub mod format;
pub mod limits;
pub mod memory_pool;
pub mod node;
mod offload;
pub mod os;
mod outgoing;
mod packs;
pub mod peers;
mod ports;
mod rules;
pub mod schema_registry;
pub mod security;
pub mod server;
mod sql;
mod status;
mod tls;
pub mod tools;
pub mod traces;
pub mod wire;

use std::process::ExitCode;
use tollgate_procedures::Registry;
pub use tollgate_procedures::{self as procedures, results, schema, testing};

/// What a crate with procedures of its own needs, its `main` too: `use tollgate::prelude::*;`.
pub mod prelude {
    pub use crate::os::allocator::Allocator;
    pub use tollgate_procedures::prelude::*;
}

#[cfg(panic = "abort")]
compile_error!(
    "a procedure that panics is rolled back, which needs unwinding: take `panic = \"abort\"` out of the profile"
);

/// Runs the command line with these schemas and procedures: what a crate with its own calls from its `main`.
pub fn main(registry: Registry) -> ExitCode {
    cli::main(cli::Program::Custom(Box::new(registry)))
}

/// Returns the schemas compiled into the `tollgate` binary: the metro example, with the `demo` feature.
pub fn product_registry() -> Registry {
    #[cfg(feature = "demo")]
    return tollgate_procedures::transit::registry();
    #[cfg(not(feature = "demo"))]
    Registry::new()
}

#[cfg(feature = "demo")]
#[cfg(test)]
mod tests {
    #[test]
    fn the_product_s_schemas_are_sound() {
        let registry = super::product_registry();
        assert!(registry.find("CARDS.insert").is_some() && registry.find("ValidateEntry").is_some());
    }
}
