//! VoltDB's binary form of values, parameter sets and tables: big-endian, lengths in front. Pure functions
//! over byte slices. Knows nothing of frames, calls or sockets (that is `api-volt`), and nothing of how rows
//! are stored.
//!
//! In reading order: [`code`], the type codes; [`cursor`], bounded reading; [`value`], one value; [`params`],
//! what a call carries; [`table`], what a call answers; [`to_row`], values of Rust as rows of such a table.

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
