//! CSV encoding with one record per message. The default options follow RFC 4180. All values round-trip, and
//! NULL remains distinct from the empty string.

mod read;
mod write;

pub(crate) use read::CsvReader;
pub(crate) use write::{CsvWriter, put_bare};
