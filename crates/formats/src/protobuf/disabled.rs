//! The Protobuf interface of a build without the `protobuf` feature, in which no schema can be parsed.

use crate::{
    item::Item,
    schema::SchemaSource,
    selection::{SchemaFields, Selected, Selection},
};
use std::{convert::Infallible, sync::Arc};

const MISSING: &str = "this build does not support Protobuf; rebuild with `--features protobuf` or \
                       `--features full`, or install a release package";

pub(crate) fn check_available() -> Result<(), String> {
    Err(MISSING.to_owned())
}

pub(crate) struct Schema(Infallible);

impl Schema {
    pub(crate) fn parse(_: &SchemaSource) -> Result<Schema, String> {
        Err(MISSING.to_owned())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self.0 {}
    }

    pub(crate) fn incompatibilities(&self, _: &Schema) -> Vec<String> {
        match self.0 {}
    }
}

pub(crate) struct Reader(Infallible);

impl Reader {
    pub(crate) fn new(schema: Schema, _: Arc<Selection>) -> Reader {
        match schema.0 {}
    }

    pub(crate) fn skip_indexes<'d>(&self, _: &'d [u8]) -> &'d [u8] {
        match self.0 {}
    }

    pub(crate) fn declared_fields(&self, _: &[u8]) -> SchemaFields {
        match self.0 {}
    }

    pub(crate) fn read(&self, _: &[u8]) -> Result<Selected<Item>, String> {
        match self.0 {}
    }
}
