//! Protocol-independent handling of client connections.
//!
//! - [`listeners`]: the listening sockets.
//! - [`port`] accepts connections, each represented by a [`client`].
//! - [`balancer`] assigns connections to network threads.
//! - `slots` enforces connection limits and chooses connections to evict.
//! - [`exposure`] checks from where the node is reachable.
//! - `log_throttle` rate-limits log messages about clients.

pub mod balancer;
pub mod client;
pub mod disconnect;
pub mod exposure;
pub mod listeners;
pub(crate) mod log_throttle;
pub mod port;
pub(crate) mod slots;
