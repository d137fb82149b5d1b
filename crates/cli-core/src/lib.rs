//! The parts of the command line that run for every row or byte, and the options that they share with the
//! other commands.
//!
//! The commands in the `tollgate` crate are not worth optimizing. Their loops over rows belong here, behind
//! functions that are not generic, because a generic function is compiled in the crate that calls it.

pub mod csv_file;
pub mod event_file;
pub mod import;
pub mod load;
pub mod node;
pub mod offline;
pub mod options;
pub mod output;
pub mod scratch;
pub mod source;
pub mod task;
