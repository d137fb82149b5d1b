//! How the node is, for everyone who asks. [`node`] is all that front ends hold of it; [`node_status`]
//! gathers how it is, with [`service`], [`calls`] and [`storage`] for its larger parts; [`connections`] and
//! [`call_stats`] have what each client did; [`former_packs`] keeps earlier rules at hand.
//!
//! It never knows: how that is shown.

pub(crate) mod call_stats;
pub(crate) mod calls;
pub(crate) mod connections;
pub(crate) mod consumer_lag;
pub(crate) mod former_packs;
pub(crate) mod node;
pub(crate) mod node_status;
pub(crate) mod service;
pub(crate) mod shared_views;
pub(crate) mod storage;
