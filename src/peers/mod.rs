//! The other nodes of a cluster (docs/CLUSTER.md): where they are, the connections to them, and where a
//! client's call has to go. What is decided about leaders and members is `tollgate_cluster::consensus`.
//!
//! In reading order: `profile`, what a node says of itself; `link`, a connection and its greeting;
//! `joining`, how a data directory comes to belong to a cluster; `roster`, the nodes that are known;
//! `cluster`, the handle of front ends, with the `report` for operators; `transport`, the thread that
//! carries frames; `transfer`, snapshots on their way; `relay`, clients that are passed on to the leader;
//! `comparer`, digests of the rows.
//!
//! It never knows: a client's protocol, what is in a round.

pub(crate) mod cluster;
pub(crate) mod comparer;
pub(crate) mod joining;
pub(crate) mod link;
pub(crate) mod profile;
pub(crate) mod relay;
pub mod report;
mod roster;
mod transfer;
pub(crate) mod transport;
