//! Parses Avro schemas with the library, after reducing them to the attributes that determine the encoding.
//!
//! The library cannot be given a schema as it is. It validates defaults in exponential time, and copies a
//! type for each alias and each enclosing record. It also rejects schemas that registries accept, such as
//! those with `"doc": null`, an `error` type, or a type without a namespace inside one that has a namespace.

use crate::schema::{SchemaSource, parse_json};
use apache_avro::{
    Schema as Node,
    reader::datum::GenericDatumReader,
    schema::{DecimalSchema, InnerDecimalSchema, Name, ResolvedSchema, UuidSchema},
};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;

pub(super) const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// The maximum length of a field name or full type name. This bounds memory, because a namespace is copied
/// into every name that it qualifies.
const NAME_BYTES_MAX: usize = 512;
/// The maximum number of aliases of a named type.
const ALIASES_MAX: usize = 100;
/// The maximum number of types and symbols, each counted once for every record that encloses it.
const WEIGHT_MAX: usize = 200_000;
/// The prefix that the library sees on names without a namespace.
const NO_NAMESPACE: &str = "_no_namespace_.";

/// A parsed Avro schema.
pub(crate) struct Schema {
    resolved: Resolved,
    /// The annotations of each named type, by full name.
    annotations: BTreeMap<String, Annotations>,
    /// The work that parsing took.
    pub(crate) weight: usize,
}

#[ouroboros::self_referencing]
struct Resolved {
    /// The referenced schemas, followed by the schema itself.
    documents: Vec<Node>,
    #[borrows(documents)]
    #[covariant]
    names: ResolvedSchema<'this>,
    #[borrows(documents, names)]
    #[covariant]
    reader: GenericDatumReader<'this>,
}

/// The attributes of a named type that are withheld from the library.
#[derive(Default)]
pub(super) struct Annotations {
    pub(super) aliases: Vec<String>,
    pub(super) fields: Vec<FieldAnnotations>,
}

pub(super) struct FieldAnnotations {
    pub(super) aliases: Vec<String>,
    pub(super) default: Option<Json>,
}

impl Schema {
    pub(crate) fn parse(source: &SchemaSource) -> Result<Schema, String> {
        // As fields of one record, the documents can use the types of their predecessors.
        let mut reducer = Reducer::default();
        let mut fields = Vec::new();
        for text in source.references.iter().map(|(_, text)| text).chain([&source.text]) {
            fields.push(field(&format!("f{}", fields.len()), reducer.reduce(&parse_json(text)?, "")?));
        }

        let mut all = json!({ "type": "record", "name": "documents" });
        all["fields"] = fields.into();

        let describe = |error: apache_avro::Error| error.to_string().replace(NO_NAMESPACE, "");
        let Node::Record(all) = Node::parse(all).map_err(describe)? else { unreachable!("it is a record") };
        let resolved = Resolved::try_new(
            all.fields.into_iter().map(|field| field.schema).collect(),
            |documents| ResolvedSchema::new_with_schemata(documents.iter().collect()),
            |documents, names| {
                let root = &documents[source.references.len()];
                GenericDatumReader::builder(root).resolved_writer_schemata(names.clone()).build()
            },
        );

        Ok(Schema {
            resolved: resolved.map_err(describe)?,
            annotations: reducer.types,
            weight: reducer.weight,
        })
    }

    pub(crate) fn root(&self) -> &Node {
        self.resolve(self.resolved.borrow_documents().last().expect("the last document is the schema"))
    }

    pub(super) fn datum_reader(&self) -> &GenericDatumReader<'_> {
        self.resolved.borrow_reader()
    }

    /// Returns the definition of `node` if it is a reference, and otherwise `node` itself.
    pub(super) fn resolve<'s>(&'s self, node: &'s Node) -> &'s Node {
        match node {
            Node::Ref { name } => self.resolved.borrow_names().get_names()[name],
            _ => node,
        }
    }

    /// Returns the named types, sorted by name.
    pub(super) fn definitions(&self) -> Vec<&Node> {
        let mut all: Vec<_> = self.resolved.borrow_names().get_names().values().copied().collect();
        all.sort_by_key(|&node| node.name().map(full_name));
        all
    }

    pub(super) fn annotations(&self, name: &Name) -> &Annotations {
        &self.annotations[full_name(name)]
    }
}

/// Returns a type's full name as the schema's author wrote it.
pub(super) fn full_name(name: &Name) -> &str {
    name.as_ref().strip_prefix(NO_NAMESPACE).unwrap_or(name.as_ref())
}

/// Returns the size of a fixed type, with or without a logical type.
pub(super) fn fixed_size(node: &Node) -> Option<usize> {
    match node {
        Node::Fixed(fixed)
        | Node::Duration(fixed)
        | Node::Uuid(UuidSchema::Fixed(fixed))
        | Node::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => Some(fixed.size),
        _ => None,
    }
}

/// Returns the primitive type that a logical type annotates. Returns other types unchanged.
pub(super) fn underlying(node: &Node) -> &Node {
    match node {
        Node::Date | Node::TimeMillis => &Node::Int,
        Node::TimeMicros
        | Node::TimestampMillis
        | Node::TimestampMicros
        | Node::TimestampNanos
        | Node::LocalTimestampMillis
        | Node::LocalTimestampMicros
        | Node::LocalTimestampNanos => &Node::Long,
        Node::Uuid(UuidSchema::String) => &Node::String,
        Node::BigDecimal
        | Node::Uuid(UuidSchema::Bytes)
        | Node::Decimal(DecimalSchema { inner: InnerDecimalSchema::Bytes, .. }) => &Node::Bytes,
        _ => node,
    }
}

/// Prefixes `name` with `namespace`, unless it is already qualified.
pub(super) fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

/// Builds the JSON that the library parses, and enforces the limits.
#[derive(Default)]
struct Reducer {
    types: BTreeMap<String, Annotations>,
    weight: usize,
    /// The number of enclosing records.
    depth: usize,
}

impl Reducer {
    fn charge(&mut self, weight: usize) -> Result<(), String> {
        self.weight += weight;
        check_limit("the number of types, weighted by nesting depth,", self.weight, WEIGHT_MAX)
    }

    fn reduce(&mut self, json: &Json, namespace: &str) -> Result<Json, String> {
        self.charge(self.depth.max(1))?;
        let object = match json {
            Json::String(name) if PRIMITIVES.contains(&name.as_str()) => return Ok(json.clone()),
            Json::String(name) => return self.reference(name, namespace),
            Json::Array(branches) => {
                return branches.iter().map(|branch| self.reduce(branch, namespace)).collect();
            }
            Json::Object(object) => object,
            _ => return Err(format!("expected a string, array or object, found {json}")),
        };

        let kind = attribute(json, "type")?;
        let mut reduced = match kind.as_str().unwrap_or_default() {
            "record" | "error" => return self.record(json, namespace),
            "enum" => {
                let symbols = strings(json, "symbols")?;
                attribute(json, "symbols")?;
                self.charge(symbols.len() * self.depth.max(1))?;

                let name = self.define(json, namespace)?;
                let mut reduced = json!({ "name": library_name(&name), "symbols": symbols });
                if let Some(default) = json["default"].as_str() {
                    reduced["default"] = default.into();
                }

                reduced
            }
            "fixed" => {
                let mut reduced = logical_type(object);
                reduced["name"] = library_name(&self.define(json, namespace)?);
                reduced["size"] = attribute(json, "size")?.clone();
                reduced
            }
            "array" => Json::from_iter([("items", self.reduce(attribute(json, "items")?, namespace)?)]),
            "map" => Json::from_iter([("values", self.reduce(attribute(json, "values")?, namespace)?)]),
            name if PRIMITIVES.contains(&name) => logical_type(object),
            _ => return self.reduce(kind, namespace),
        };

        reduced["type"] = kind.clone();
        Ok(reduced)
    }

    /// Resolves a name in the enclosing namespace, or else in the null namespace.
    fn reference(&mut self, name: &str, namespace: &str) -> Result<Json, String> {
        let qualified = qualify(name, namespace);
        self.charge(qualified.len() / 16)?;
        let known = [qualified.as_str(), name].into_iter().find(|name| self.types.contains_key(*name));
        known.map(library_name).ok_or_else(|| format!("unknown type {name:?}"))
    }

    fn record(&mut self, json: &Json, enclosing: &str) -> Result<Json, String> {
        let name = self.define(json, enclosing)?;
        let declared =
            json["fields"].as_array().ok_or_else(|| format!("{name}: missing attribute \"fields\""))?;
        let mut fields = Vec::new();
        let mut annotations = Vec::new();

        self.depth += 1;
        for json in declared {
            let field_name = json["name"].as_str().ok_or_else(|| format!("{name}: a field has no name"))?;
            check_limit("the length of a field name", field_name.len(), NAME_BYTES_MAX)?;
            let reduced = attribute(json, "type").and_then(|kind| self.reduce(kind, namespace_of(&name)));
            fields.push(field(field_name, reduced.map_err(|reason| format!("{field_name}: {reason}"))?));

            let default = json.get("default").cloned();
            annotations.push(FieldAnnotations { aliases: strings(json, "aliases")?, default });
        }
        self.depth -= 1;

        let mut reduced = json!({ "type": "record", "name": library_name(&name) });
        reduced["fields"] = fields.into();
        self.types.entry(name).or_default().fields = annotations;
        Ok(reduced)
    }

    /// Registers a named type and returns its full name.
    fn define(&mut self, json: &Json, enclosing: &str) -> Result<String, String> {
        let declared = json["name"].as_str().ok_or("missing attribute \"name\"")?;
        let name = qualify(declared, json["namespace"].as_str().unwrap_or(enclosing));
        check_limit("the length of the full name", name.len(), NAME_BYTES_MAX)?;
        if name.starts_with('.') || name.starts_with(NO_NAMESPACE) || PRIMITIVES.contains(&name.as_str()) {
            return Err(format!("invalid type name {name:?}"));
        }

        let aliases = strings(json, "aliases")?;
        check_limit("the number of aliases", aliases.len(), ALIASES_MAX)?;
        self.charge((1 + aliases.len()) * name.len() / 16)?;

        let aliases = aliases.iter().map(|alias| qualify(alias, namespace_of(&name))).collect();
        match self.types.insert(name.clone(), Annotations { aliases, fields: Vec::new() }) {
            Some(_) => Err(format!("{name} is defined twice")),
            None => Ok(name),
        }
    }
}

fn field(name: &str, kind: Json) -> Json {
    Json::from_iter([("name", name.into()), ("type", kind)])
}

fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

fn library_name(name: &str) -> Json {
    if name.contains('.') { name.into() } else { format!("{NO_NAMESPACE}{name}").into() }
}

/// Returns the attributes of a logical type. An invalid one is ignored, as the specification requires.
fn logical_type(object: &Map<String, Json>) -> Json {
    let number = |name: &str| object.get(name).map_or(Some(0), Json::as_u64);
    match object.get("logicalType").and_then(Json::as_str) {
        Some("decimal") => {
            json!({ "logicalType": "decimal", "precision": number("precision"), "scale": number("scale") })
        }
        Some(name) => json!({ "logicalType": name }),
        None => json!({}),
    }
}

fn attribute<'j>(json: &'j Json, name: &str) -> Result<&'j Json, String> {
    json.get(name).ok_or_else(|| format!("missing attribute {name:?}"))
}

fn strings(json: &Json, name: &str) -> Result<Vec<String>, String> {
    let list = json.get(name).map_or(Ok(Vec::new()), serde::Deserialize::deserialize);
    list.map_err(|_| format!("attribute {name:?} must be an array of strings"))
}

fn check_limit(quantity: &str, count: usize, max: usize) -> Result<(), String> {
    if count > max { Err(format!("{quantity} is {count}; the maximum is {max}")) } else { Ok(()) }
}
