//! CSV encoding with one record per message. The default options follow RFC 4180. All values round-trip, and
//! NULL remains distinct from the empty string. Data files and `COPY` share the [`FieldDecoder`].
//! [`Records`] reads a file of records, and [`CsvFile`] also detects its format.

mod chunks;
mod encoding;
mod fields;
mod file;
mod layout;
mod read;
mod records;
mod write;

pub use chunks::{Chunk, FileSample, Position};
pub use encoding::TextEncoding;
pub use fields::{CsvField, FieldDecoder, FieldEnd, Syntax, Trim, is_line_break};
pub use file::{CsvFile, NULL};
pub use layout::{FileFormat, Separator};
pub(crate) use read::CsvReader;
pub use records::{ReadError, Record, Records, first_record, skip_byte_order_mark};
pub(crate) use write::{CsvWriter, put_bare};
