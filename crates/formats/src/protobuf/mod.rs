//! Protobuf schemas and records. `protox` compiles schemas, and `prost-reflect` decodes values.

mod compatibility;
mod read;
mod schema;

#[cfg(test)]
mod tests;

pub(crate) use read::Reader;
pub(crate) use schema::Schema;

pub(crate) fn check_available() -> Result<(), String> {
    Ok(())
}
