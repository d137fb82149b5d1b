//! Single-node Tollgate benchmarks, and helpers for querying a node. They observe the node through its VoltDB
//! and HTTP ports, its log and `/proc`.

pub(crate) mod backup;
pub(crate) mod balances;
pub(crate) mod consoles;
pub(crate) mod exports;
pub(crate) mod history;
pub(crate) mod http;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod recovery;
pub(crate) mod schema;
pub(crate) mod snapshot;
pub(crate) mod sql;
