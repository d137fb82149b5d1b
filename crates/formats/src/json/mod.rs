//! One JSON value a message: an object by name, or an array in order. `write` always writes objects. Never
//! knows what a type's text looks like.

mod read;
mod write;

pub(crate) use read::JsonReader;
pub(crate) use write::JsonWriter;
