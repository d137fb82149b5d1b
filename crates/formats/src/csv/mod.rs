//! CSV encoding with one record per message. The default options follow RFC 4180. All values round-trip, and
//! NULL remains distinct from the empty string. Data files and `COPY` share the [`FieldDecoder`].

mod fields;
mod read;
mod write;

pub use fields::{CsvField, FieldDecoder, FieldEnd, Syntax, Trim, is_line_break};
pub(crate) use read::CsvReader;
pub(crate) use write::{CsvWriter, put_bare};
