//! Parses and validates Avro schemas. Named types are stored in a map and referenced by name, which allows
//! recursive types.

use super::default::{STEPS_MAX, Validator};
use serde_json::{Map, Value as Json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A validated Avro schema.
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    pub root: Node,
    /// Records, enums and fixed types by full name.
    pub types: BTreeMap<String, Definition>,
}

/// An inline type or a reference to a named type.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    Primitive {
        primitive: Primitive,
        logical: Logical,
    },
    Array(Box<Node>),
    Map(Box<Node>),
    Union(Vec<Node>),
    /// A key of [`Schema::types`].
    Named(String),
}

/// An Avro primitive type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

/// The logical types that affect decoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Logical {
    #[default]
    None,
    /// Days since 1970.
    Date,
    TimestampMillis,
    TimestampMicros,
    TimestampNanos,
    Decimal {
        scale: u32,
    },
}

/// A named type.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// Alternative full names, used during schema resolution.
    pub aliases: Vec<String>,
    pub kind: Kind,
}

/// The body of a named type.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    Record(Vec<RecordField>),
    Enum { symbols: Arc<[String]>, default: Option<String> },
    Fixed { size: usize, logical: Logical },
}

/// A field of a record type.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordField {
    pub name: String,
    pub aliases: Vec<String>,
    pub node: Node,
    pub default: Option<Json>,
}

/// An error from parsing or validating a schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("invalid JSON: {0}")]
    Json(String),
    #[error("{location}: {reason}")]
    Invalid { location: String, reason: String },
}

/// The maximum number of union branches. The duplicate check takes quadratic time.
const BRANCHES_MAX: usize = 1_000;

/// The maximum length of a field name or full type name. This bounds memory, because a namespace is copied
/// into every name that it qualifies.
const NAME_BYTES_MAX: usize = 512;

/// The maximum number of aliases of a named type.
const ALIASES_MAX: usize = 100;

const PRIMITIVES: [(&str, Primitive); 8] = [
    ("null", Primitive::Null),
    ("boolean", Primitive::Boolean),
    ("int", Primitive::Int),
    ("long", Primitive::Long),
    ("float", Primitive::Float),
    ("double", Primitive::Double),
    ("bytes", Primitive::Bytes),
    ("string", Primitive::String),
];

impl Primitive {
    pub fn name(self) -> &'static str {
        PRIMITIVES[self as usize].0
    }

    pub(super) fn from_name(name: &str) -> Option<Primitive> {
        PRIMITIVES.iter().find(|(known, _)| *known == name).map(|(_, primitive)| *primitive)
    }
}

impl Node {
    /// Returns a primitive type with no logical type.
    pub fn of(primitive: Primitive) -> Node {
        Node::Primitive { primitive, logical: Logical::None }
    }
}

/// Strips the namespace from a full name.
pub(crate) fn short_name(full: &str) -> &str {
    full.rsplit_once('.').map_or(full, |(_, short)| short)
}

impl Schema {
    /// Parses and validates a schema from a JSON string.
    pub fn parse(text: &str) -> Result<Schema, SchemaError> {
        let json: Json = serde_json::from_str(text).map_err(|error| SchemaError::Json(error.to_string()))?;
        Schema::from_json(&json)
    }

    /// Builds a schema from JSON, enforcing size limits and validating defaults.
    pub fn from_json(json: &Json) -> Result<Schema, SchemaError> {
        let mut parser = Parser { types: BTreeMap::new(), has_limits: true };
        let root = parser.node(json, "", "schema")?;
        let schema = Schema { root, types: parser.types };
        schema.check_defaults()?;
        Ok(schema)
    }

    /// Parses a schema that was accepted earlier, possibly by a version with fewer limits.
    pub fn from_stored_json(json: &Json) -> Result<Schema, SchemaError> {
        let mut parser = Parser { types: BTreeMap::new(), has_limits: false };
        let root = parser.node(json, "", "schema")?;
        Ok(Schema { root, types: parser.types })
    }

    /// Returns the definition of a named type.
    ///
    /// # Panics
    ///
    /// Panics if `name` is undefined. Names taken from this schema's nodes are always defined.
    pub(crate) fn definition(&self, name: &str) -> &Definition {
        self.types.get(name).expect("names in a schema's nodes are defined in it")
    }

    fn check_defaults(&self) -> Result<(), SchemaError> {
        let mut validator = Validator::new(self);
        for (name, definition) in &self.types {
            let Kind::Record(fields) = &definition.kind else { continue };
            for field in fields {
                if let Some(default) = &field.default
                    && !validator.fits(&field.node, default)
                {
                    let location = format!("{name}.{}", field.name);
                    if validator.is_exhausted() {
                        let reason =
                            format!("the defaults take over {STEPS_MAX} steps to validate; simplify them");
                        return Err(invalid(&location, reason));
                    }
                    return Err(invalid(
                        &location,
                        format!("default value {default} does not match the field's type"),
                    ));
                }
            }
        }
        Ok(())
    }
}

fn invalid(location: &str, reason: impl Into<String>) -> SchemaError {
    SchemaError::Invalid { location: location.to_owned(), reason: reason.into() }
}

struct Parser {
    types: BTreeMap<String, Definition>,
    has_limits: bool,
}

impl Parser {
    fn check_limit(
        &self,
        quantity: &str,
        count: usize,
        max: usize,
        location: &str,
    ) -> Result<(), SchemaError> {
        if self.has_limits && count > max {
            return Err(invalid(location, format!("{quantity} is {count}; the maximum is {max}")));
        }
        Ok(())
    }

    /// Parses a type within the enclosing `namespace`. `location` is used in error messages.
    fn node(&mut self, json: &Json, namespace: &str, location: &str) -> Result<Node, SchemaError> {
        match json {
            Json::String(name) => self.reference(name, namespace, location),
            Json::Array(branches) => self.union(branches, namespace, location),
            Json::Object(object) => self.object(object, namespace, location),
            _ => Err(invalid(location, format!("expected a string, array or object, found {json}"))),
        }
    }

    fn reference(&self, name: &str, namespace: &str, location: &str) -> Result<Node, SchemaError> {
        if let Some(primitive) = Primitive::from_name(name) {
            return Ok(Node::of(primitive));
        }
        // Resolve an unqualified name in the enclosing namespace first. Older schemas rely on the fallback to
        // the null namespace.
        let qualified = qualify(name, namespace);
        let known = [qualified.as_str(), name].into_iter().find(|name| self.types.contains_key(*name));
        match known {
            Some(name) => Ok(Node::Named(name.to_owned())),
            None => Err(invalid(location, format!("unknown type {name:?}"))),
        }
    }

    fn union(&mut self, branches: &[Json], namespace: &str, location: &str) -> Result<Node, SchemaError> {
        if branches.len() > BRANCHES_MAX {
            return Err(invalid(location, format!("a union has more than {BRANCHES_MAX} branches")));
        }
        let mut nodes: Vec<Node> = Vec::new();
        for (number, branch) in branches.iter().enumerate() {
            let location = format!("{location}, branch {number}");
            let node = self.node(branch, namespace, &location)?;
            if matches!(node, Node::Union(_)) {
                return Err(invalid(&location, "a union cannot directly contain another union"));
            }
            if nodes.iter().any(|other| is_same_branch(other, &node)) {
                return Err(invalid(&location, "duplicate type in union"));
            }
            nodes.push(node);
        }
        Ok(Node::Union(nodes))
    }

    fn object(
        &mut self,
        object: &Map<String, Json>,
        namespace: &str,
        location: &str,
    ) -> Result<Node, SchemaError> {
        let kind = match object.get("type") {
            Some(Json::String(kind)) => kind.as_str(),
            Some(inner @ (Json::Object(_) | Json::Array(_))) => return self.node(inner, namespace, location),
            _ => return Err(invalid(location, "missing attribute \"type\"")),
        };
        match kind {
            "record" | "error" => self.record(object, namespace, location),
            "enum" => self.enumeration(object, namespace, location),
            "fixed" => self.fixed(object, namespace, location),
            "array" => Ok(Node::Array(Box::new(self.part(object, "items", namespace, location)?))),
            "map" => Ok(Node::Map(Box::new(self.part(object, "values", namespace, location)?))),
            name => Ok(match self.reference(name, namespace, location)? {
                Node::Primitive { primitive, .. } => {
                    let logical = match primitive {
                        Primitive::Int | Primitive::Long | Primitive::Bytes => logical_of(object, primitive),
                        _ => Logical::None,
                    };
                    Node::Primitive { primitive, logical }
                }
                other => other,
            }),
        }
    }

    fn part(
        &mut self,
        object: &Map<String, Json>,
        name: &str,
        namespace: &str,
        location: &str,
    ) -> Result<Node, SchemaError> {
        let part =
            object.get(name).ok_or_else(|| invalid(location, format!("missing attribute {name:?}")))?;
        self.node(part, namespace, &format!("{location}, {name}"))
    }

    fn record(
        &mut self,
        object: &Map<String, Json>,
        enclosing: &str,
        location: &str,
    ) -> Result<Node, SchemaError> {
        let name = self.define(object, enclosing, location, Kind::Record(Vec::new()))?;
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace).to_owned();
        let Some(Json::Array(list)) = object.get("fields") else {
            return Err(invalid(&name, "missing attribute \"fields\""));
        };
        let mut fields: Vec<RecordField> = Vec::new();
        let mut names = BTreeSet::new();
        for (number, field) in list.iter().enumerate() {
            let location = format!("{name}, field {number}");
            let Json::Object(field) = field else {
                return Err(invalid(&location, "a field must be a JSON object"));
            };
            let field_name = name_of(field, &location)?;
            self.check_limit("the length of the name", field_name.len(), NAME_BYTES_MAX, &location)?;
            if !names.insert(field_name) {
                return Err(invalid(&name, format!("duplicate field {field_name:?}")));
            }
            let location = format!("{name}.{field_name}");
            let json = field.get("type").ok_or_else(|| invalid(&location, "missing attribute \"type\""))?;
            let node = self.node(json, &namespace, &location)?;
            let aliases = strings_of(field, "aliases", &location)?;
            let default = field.get("default").cloned();
            fields.push(RecordField { name: field_name.to_owned(), aliases, node, default });
        }
        let definition = self.types.get_mut(&name).expect("defined above");
        definition.kind = Kind::Record(fields);
        Ok(Node::Named(name))
    }

    fn enumeration(
        &mut self,
        object: &Map<String, Json>,
        enclosing: &str,
        location: &str,
    ) -> Result<Node, SchemaError> {
        let symbols = strings_of(object, "symbols", location)?;
        if symbols.is_empty() {
            return Err(invalid(location, "attribute \"symbols\" is missing or empty"));
        }
        let mut seen = BTreeSet::new();
        for symbol in &symbols {
            check_name(symbol, location)?;
            if !seen.insert(symbol) {
                return Err(invalid(location, format!("duplicate enum symbol {symbol}")));
            }
        }
        let default = object.get("default").and_then(Json::as_str).map(str::to_owned);
        if let Some(default) = default.as_ref().filter(|default| !symbols.contains(default)) {
            return Err(invalid(location, format!("default value {default:?} is not a symbol of the enum")));
        }
        self.define(object, enclosing, location, Kind::Enum { symbols: symbols.into(), default })
            .map(Node::Named)
    }

    fn fixed(
        &mut self,
        object: &Map<String, Json>,
        enclosing: &str,
        location: &str,
    ) -> Result<Node, SchemaError> {
        let size = object.get("size").and_then(Json::as_u64).and_then(|size| i32::try_from(size).ok());
        let size = size
            .ok_or_else(|| invalid(location, "attribute \"size\" must be a non-negative 32-bit integer"))?
            as usize;
        let logical = logical_of(object, Primitive::Bytes);
        self.define(object, enclosing, location, Kind::Fixed { size, logical }).map(Node::Named)
    }

    /// Registers a named type and returns its full name.
    fn define(
        &mut self,
        object: &Map<String, Json>,
        enclosing: &str,
        location: &str,
        kind: Kind,
    ) -> Result<String, SchemaError> {
        let declared = object
            .get("name")
            .and_then(Json::as_str)
            .ok_or_else(|| invalid(location, "missing attribute \"name\""))?;
        let namespace = object.get("namespace").and_then(Json::as_str).unwrap_or(enclosing);
        let name = qualify(declared, namespace);
        self.check_limit("the length of the full name", name.len(), NAME_BYTES_MAX, location)?;
        name.split('.').try_for_each(|part| check_name(part, location))?;
        if Primitive::from_name(&name).is_some() {
            return Err(invalid(location, format!("cannot redefine primitive type {name}")));
        }
        let type_namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let aliases = strings_of(object, "aliases", location)?;
        self.check_limit("the number of aliases", aliases.len(), ALIASES_MAX, location)?;
        let aliases = aliases.iter().map(|alias| qualify(alias, type_namespace)).collect();
        if self.types.insert(name.clone(), Definition { aliases, kind }).is_some() {
            return Err(invalid(location, format!("{name} is defined twice")));
        }
        Ok(name)
    }
}

/// Prefixes `name` with `namespace`, unless it is already qualified.
pub(super) fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

/// Returns whether two union branches are duplicates. Avro distinguishes branches only by type name.
fn is_same_branch(one: &Node, other: &Node) -> bool {
    match (one, other) {
        (Node::Primitive { primitive: one, .. }, Node::Primitive { primitive: other, .. }) => one == other,
        (Node::Array(_), Node::Array(_)) | (Node::Map(_), Node::Map(_)) => true,
        (Node::Named(one), Node::Named(other)) => one == other,
        _ => false,
    }
}

fn name_of<'j>(object: &'j Map<String, Json>, location: &str) -> Result<&'j str, SchemaError> {
    let name = object
        .get("name")
        .and_then(Json::as_str)
        .ok_or_else(|| invalid(location, "missing attribute \"name\""))?;
    check_name(name, location)?;
    Ok(name)
}

/// Returns whether `name` matches `[A-Za-z_][A-Za-z0-9_]*`.
pub(super) fn is_valid_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn check_name(name: &str, location: &str) -> Result<(), SchemaError> {
    if is_valid_name(name) { Ok(()) } else { Err(invalid(location, format!("invalid name {name:?}"))) }
}

fn strings_of(object: &Map<String, Json>, name: &str, location: &str) -> Result<Vec<String>, SchemaError> {
    let Some(json) = object.get(name) else { return Ok(Vec::new()) };
    let list =
        json.as_array().ok_or_else(|| invalid(location, format!("attribute {name:?} must be an array")))?;
    let text = |json: &Json| json.as_str().map(str::to_owned);
    list.iter()
        .map(text)
        .collect::<Option<_>>()
        .ok_or_else(|| invalid(location, format!("attribute {name:?} must contain only strings")))
}

/// Parses the `logicalType` attribute. Unknown or invalid logical types are ignored, as the specification
/// requires.
fn logical_of(object: &Map<String, Json>, primitive: Primitive) -> Logical {
    let number = |name: &str| object.get(name).map_or(Some(0), Json::as_u64);
    match (object.get("logicalType").and_then(Json::as_str), primitive) {
        (Some("date"), Primitive::Int) => Logical::Date,
        (Some("timestamp-millis" | "local-timestamp-millis"), Primitive::Long) => Logical::TimestampMillis,
        (Some("timestamp-micros" | "local-timestamp-micros"), Primitive::Long) => Logical::TimestampMicros,
        (Some("timestamp-nanos" | "local-timestamp-nanos"), Primitive::Long) => Logical::TimestampNanos,
        (Some("decimal"), Primitive::Bytes) => match (number("precision"), number("scale")) {
            (Some(precision), Some(scale))
                if precision > 0 && scale <= precision && scale <= u64::from(u16::MAX) =>
            {
                Logical::Decimal { scale: scale as u32 }
            }
            _ => Logical::None,
        },
        _ => Logical::None,
    }
}
