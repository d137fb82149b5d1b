//! Replays recorded taps from London's Oyster sample of November 2009.
//!
//! - [`mod@file`] reads the files, and [`tap`] parses one line.
//! - [`survey`] collects names and cards in a first pass over the file.
//! - [`locations`] maps station names and bus routes to station IDs.
//! - [`prepare`] creates the stations and cards, and [`replayer`] sends the taps.

pub mod file;
pub mod locations;
pub mod prepare;
pub mod replayer;
pub mod survey;
pub mod tap;
