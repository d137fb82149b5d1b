//! JSON encoding with one value per message. The writer produces objects. The reader accepts objects, matched
//! by name, and arrays, matched by position.

pub(crate) mod compatibility;
mod read;
mod write;

pub(crate) use read::JsonReader;
pub(crate) use write::JsonWriter;
