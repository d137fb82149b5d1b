//! The keys and types of the configuration, derived from its `Deserialize` implementation so that a new key
//! needs no registration.

use crate::Config;
use serde::{
    Deserialize, Deserializer,
    de::{
        Error as _, IntoDeserializer, Visitor,
        value::{Error, MapDeserializer, SeqDeserializer},
    },
};
use std::{cell::Cell, iter::once};

/// The type of a configuration value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Text,
    Boolean,
    /// A number, or a type with several representations, such as a size.
    Scalar,
    List,
    /// A table with arbitrary keys.
    Map,
    /// A table with these keys.
    Section(&'static [&'static str]),
}

/// One component of the path to a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Field(&'static str),
    Index(usize),
    /// A key of a [`Shape::Map`].
    Entry(String),
}

/// Returns `path` extended by `step`.
pub(crate) fn child(path: &[Step], step: Step) -> Vec<Step> {
    [path, &[step]].concat()
}

impl Shape {
    /// Returns the type of the value at `path`.
    pub(crate) fn at(path: &[Step]) -> Shape {
        let found = Cell::new(Shape::Scalar);
        // The probe supplies no value, so deserialization always fails.
        let _ = Config::deserialize(Probe { path, found: &found });
        found.get()
    }
}

/// A deserializer that descends along a path and records the type that is requested at its end.
struct Probe<'a> {
    path: &'a [Step],
    found: &'a Cell<Shape>,
}

impl Probe<'_> {
    fn visit<'de, V: Visitor<'de>>(self, shape: Shape, visitor: V) -> Result<V::Value, Error> {
        let Some((step, path)) = self.path.split_first() else {
            self.found.set(shape);
            return Err(Error::custom("end of the path"));
        };

        let inner = Probe { path, ..self };
        let key = match step {
            Step::Index(_) => return visitor.visit_seq(SeqDeserializer::new(once(inner))),
            Step::Field(name) => *name,
            Step::Entry(name) => name.as_str(),
        };
        visitor.visit_map(MapDeserializer::new(once((key, inner))))
    }
}

impl IntoDeserializer<'_, Error> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! shapes {
    ($($method:ident($($name:ident: $type:ty),*) => $shape:expr,)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Error> {
            self.visit($shape, visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    shapes! {
        deserialize_any() => Shape::Scalar,
        deserialize_bool() => Shape::Boolean,
        deserialize_str() => Shape::Text,
        deserialize_string() => Shape::Text,
        deserialize_enum(_name: &'static str, _variants: &'static [&'static str]) => Shape::Text,
        deserialize_seq() => Shape::List,
        deserialize_map() => Shape::Map,
        deserialize_struct(_name: &'static str, fields: &'static [&'static str]) => Shape::Section(fields),
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct
        identifier ignored_any
    }
}

/// Returns the paths of all keys at or below `path`. Element `index` represents each array of tables.
pub(crate) fn keys(path: &[Step], index: usize) -> Vec<Vec<Step>> {
    let element = child(path, Step::Index(index));
    match Shape::at(path) {
        Shape::Section(fields) => {
            fields.iter().flat_map(|field| keys(&child(path, Step::Field(field)), index)).collect()
        }
        Shape::List if matches!(Shape::at(&element), Shape::Section(_)) => keys(&element, index),
        _ => vec![path.to_vec()],
    }
}
