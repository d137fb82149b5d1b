//! Simulators for the metro and payment demos.
//!
//! - [`mod@line`] defines the stations and trains, and `choice` picks stations at random.
//! - `trains`, [`cards`], [`riders`] and `shop` generate events from a given clock and random source.
//! - [`tally`] counts the results.
//! - [`drive`] sends the events to a server. It is the only module that performs I/O.

pub mod cards;
pub(crate) mod choice;
pub mod drive;
pub mod line;
pub mod riders;
pub(crate) mod shop;
pub mod tally;
pub(crate) mod trains;
