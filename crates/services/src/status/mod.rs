//! Monitoring. [`node_status`] collects the status of a node from [`service`] (health), [`calls`] and
//! [`storage`]. [`identity`] describes the node to clients, [`connections`] and [`call_stats`] track each
//! client, and [`historical_packs`] caches earlier rulesets. The front ends format the results.

pub mod call_stats;
pub mod calls;
pub mod capacity;
pub mod cell;
pub mod connections;
pub mod consumer_lag;
pub mod exports;
pub mod historical_packs;
pub mod identity;
pub mod imports;
pub mod node_status;
pub mod reference_data;
pub mod service;
pub(crate) mod snapshot_cache;
pub mod storage;
