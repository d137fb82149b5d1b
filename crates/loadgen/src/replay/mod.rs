//! Parses recorded taps from London's Oyster sample of November 2009. The CLI performs the I/O.
//!
//! - [`tap`] parses one line.
//! - [`survey`] collects names and cards in a first pass over the file.
//! - [`locations`] maps station names and bus routes to station IDs.

pub mod locations;
pub mod survey;
pub mod tap;
