//! VoltDB's binary encoding of values, parameter sets, result tables and responses.
//!
//! The format is big-endian and length-prefixed. All functions work on byte buffers and perform no I/O.
//! [`code`] and [`value`] handle single values, [`params`] handles call parameters, and [`table`] and
//! [`response`] handle results.

pub mod code;
mod cursor;
pub mod frame;
pub mod params;
pub mod response;
pub mod status;
pub mod table;
mod to_row;
pub mod value;

pub use cursor::{CodecError, Cursor};
pub use params::{ArrayReader, ParamError, ParamReader, ParamWriter};
pub use table::{RowReader, RowWriter, TableHeader, TableReader, TableWriter};
pub use to_row::{ToCell, ToRow};
pub use value::RawParam;
