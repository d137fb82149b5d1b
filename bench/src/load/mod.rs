//! Load generation: closed loop, open loop, and one call at a time. The generator runs on a single thread to
//! leave as much CPU as possible to the server.

pub(crate) mod callers;
pub(crate) mod closed_loop;
pub(crate) mod connection;
pub(crate) mod open_loop;
pub(crate) mod poll;
pub(crate) mod single;
pub(crate) mod tally;
