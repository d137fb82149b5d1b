//! Monitoring. [`node_status`] collects the status of a node from [`service`] (health), [`calls`] and
//! [`storage`]. [`identity`] describes the node to clients, [`connections`] and [`call_stats`] track each
//! client, and [`former_packs`] caches earlier rulesets. The front ends format the results.

pub(crate) mod call_stats;
pub(crate) mod calls;
pub(crate) mod connections;
pub(crate) mod consumer_lag;
pub(crate) mod former_packs;
pub(crate) mod identity;
pub(crate) mod node_status;
pub(crate) mod service;
pub(crate) mod shared_views;
pub(crate) mod storage;
