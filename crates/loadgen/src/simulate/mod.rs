//! Simulators: the metro's trains on the line, recharges and riders; payments.
//!
//! In reading order:
//! - [`line`]: the stations and trains; [`choice`]: a station at random by how busy it is.
//! - [`trains`], [`cards`], [`riders`]: what happens when. Pure: time and randomness are arguments.
//! - [`payments`]: who pays what. Pure, too.
//! - [`tally`], [`assessments`]: what the decisions came to, counted.
//! - [`drive`]: the same against a server. It never knows: the terminal.

pub mod assessments;
pub mod cards;
pub(crate) mod choice;
pub mod drive;
pub mod line;
pub mod payments;
pub mod riders;
pub mod tally;
pub(crate) mod trains;
