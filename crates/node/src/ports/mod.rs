//! Who comes in: [`listeners`] are the sockets, [`port`] accepts connections, each as a [`client`];
//! [`slots`] decides who stays when there are too many, [`exposure`] says who can come at all, [`log_throttle`]
//! keeps the log short about them.
//!
//! It never knows: a protocol.

pub mod client;
pub mod disconnect;
pub mod exposure;
pub mod listeners;
pub(crate) mod log_throttle;
pub mod port;
pub(crate) mod slots;
