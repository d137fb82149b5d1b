//! The other end of the ports, for our own tools: a [`client`], [`simulate`]d riders and cards, and the
//! [`replay`] of real taps from files.
//!
//! It never knows: the inside of a server.

#[cfg(feature = "demo")]
pub mod audit;
pub mod client;
#[cfg(feature = "demo")]
pub mod replay;
#[cfg(feature = "demo")]
pub mod simulate;
