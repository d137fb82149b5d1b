//! Checks whether a reader schema can read data from a writer schema, following Avro's schema resolution
//! rules.

use super::schema::{Kind, Node, Primitive, Schema, short_name};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of types, fields and symbols visited per comparison. Without a limit, nested unions can
/// take exponential time.
const STEPS_MAX: usize = 200_000;
/// The step limit across all comparisons of a request, which may cover every version of a subject.
const TOTAL_STEPS_MAX: usize = 4_000_000;
/// The maximum number of incompatibilities reported per comparison.
const REPORTED_MAX: usize = 20;
/// The maximum nesting depth of compared types.
const DEPTH_MAX: u32 = 200;

const TOO_COMPLEX: &str = "TOO_COMPLEX";

/// A reason why the reader schema cannot read data from the writer schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The error type, as named by Confluent Schema Registry.
    pub kind: &'static str,
    /// The location in the reader schema.
    pub path: String,
    pub description: String,
}

/// Runs a single comparison. See [`Comparisons::incompatibilities`].
pub(crate) fn incompatibilities(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    Comparisons::default().incompatibilities(reader, writer)
}

/// A series of comparisons that share one work limit.
#[derive(Default)]
pub struct Comparisons {
    steps: usize,
}

impl Comparisons {
    /// Returns up to 20 reasons why `reader` cannot read data written with `writer`, or an empty list if it
    /// can. Schemas that exceed the work limit count as incompatible.
    pub fn incompatibilities(&mut self, reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
        let (seen, seen_order, found) = (BTreeSet::new(), Vec::new(), Vec::new());
        let steps_max = STEPS_MAX.min(TOTAL_STEPS_MAX.saturating_sub(self.steps));
        let mut check = Check { reader, writer, seen, seen_order, found, steps: 0, steps_max, depth: 0 };
        check.node(&reader.root, &writer.root, "");
        self.steps += check.steps;
        if check.steps > steps_max {
            let description = "The schemas are too complex to compare; simplify them or delete old versions";
            return vec![Incompatibility {
                kind: TOO_COMPLEX,
                path: "/".into(),
                description: description.into(),
            }];
        }
        check.found.into_iter().flatten().map(|found| *found).collect()
    }
}

struct Check<'s> {
    reader: &'s Schema,
    writer: &'s Schema,
    /// The pairs of named types already visited. This ends the recursion for recursive types.
    seen: BTreeSet<(&'s str, &'s str)>,
    seen_order: Vec<(&'s str, &'s str)>,
    /// Entries after the first [`REPORTED_MAX`] are only counted.
    found: Vec<Option<Box<Incompatibility>>>,
    steps: usize,
    steps_max: usize,
    depth: u32,
}

impl<'s> Check<'s> {
    fn add(&mut self, kind: &'static str, path: &str, description: String) {
        let path = if path.is_empty() { "/".to_owned() } else { path.to_owned() };
        let is_reported = self.found.len() < REPORTED_MAX;
        self.found.push(is_reported.then(|| Box::new(Incompatibility { kind, path, description })));
    }

    fn node(&mut self, reader: &'s Node, writer: &'s Node, path: &str) {
        self.steps += 1;
        if self.steps > self.steps_max {
            return;
        }
        if self.depth > DEPTH_MAX {
            return self.add(
                TOO_COMPLEX,
                path,
                format!("The types at path '{path}' are nested too deeply to compare"),
            );
        }
        self.depth += 1;
        self.resolve(reader, writer, path);
        self.depth -= 1;
    }

    fn resolve(&mut self, reader: &'s Node, writer: &'s Node, path: &str) {
        match (reader, writer) {
            // The reader must accept every branch of the writer's union.
            (_, Node::Union(branches)) => branches.iter().for_each(|branch| {
                if matches!(reader, Node::Union(_)) {
                    self.branch(reader, branch, path);
                } else {
                    self.node(reader, branch, path);
                }
            }),
            (Node::Union(_), _) => self.branch(reader, writer, path),
            (Node::Array(reader), Node::Array(writer)) => self.node(reader, writer, &format!("{path}/items")),
            (Node::Map(reader), Node::Map(writer)) => self.node(reader, writer, &format!("{path}/values")),
            (Node::Named(reader), Node::Named(writer)) => self.named(reader, writer, path),
            (Node::Primitive { primitive: in_reader, .. }, Node::Primitive { primitive: in_writer, .. })
                if is_promotable(*in_writer, *in_reader) => {}
            _ => self.mismatch(reader, writer, path),
        }
    }

    fn mismatch(&mut self, reader: &Node, writer: &Node, path: &str) {
        let (in_reader, in_writer) = (self.reader.kind_name(reader), self.writer.kind_name(writer));
        let description = format!(
            "The reader type {in_reader} at path '{path}' is incompatible with the writer type {in_writer}"
        );
        self.add("TYPE_MISMATCH", path, description);
    }

    /// Checks that at least one branch of the reader's union can read `writer`.
    fn branch(&mut self, reader: &'s Node, writer: &'s Node, path: &str) {
        let Node::Union(branches) = reader else { return };
        // Errors from individual branches are discarded. A single error is reported if no branch matches.
        let found_before = self.found.len();
        let is_match = branches.iter().any(|branch| {
            let seen_before = self.seen_order.len();
            self.found.truncate(found_before);
            self.node(branch, writer, path);
            let is_match = self.found.len() == found_before;
            if !is_match {
                // Visited pairs are assumed to be compatible, so forget those from a failed attempt.
                for pair in self.seen_order.drain(seen_before..) {
                    self.seen.remove(&pair);
                }
            }
            is_match
        });
        self.found.truncate(found_before);
        if !is_match {
            let in_writer = self.writer.kind_name(writer);
            let description =
                format!("The reader union at path '{path}' has no branch for the writer type {in_writer}");
            self.add("MISSING_UNION_BRANCH", path, description);
        }
    }

    fn named(&mut self, reader_name: &'s str, writer_name: &'s str, path: &str) {
        if !self.seen.insert((reader_name, writer_name)) {
            return;
        }
        self.seen_order.push((reader_name, writer_name));
        let (reader, writer) = (self.reader.definition(reader_name), self.writer.definition(writer_name));
        self.steps += reader.aliases.len();
        let names_match = short_name(reader_name) == short_name(writer_name)
            || reader.aliases.iter().any(|alias| alias == writer_name);
        if !names_match && std::mem::discriminant(&reader.kind) == std::mem::discriminant(&writer.kind) {
            let description = format!(
                "The reader name {reader_name} at path '{path}' does not match the writer name \
                 {writer_name}"
            );
            self.add("NAME_MISMATCH", path, description);
            return;
        }
        match (&reader.kind, &writer.kind) {
            (Kind::Record(in_reader), Kind::Record(in_writer)) => {
                self.steps +=
                    in_writer.len() + in_reader.iter().map(|field| 1 + field.aliases.len()).sum::<usize>();
                let in_writer: BTreeMap<&str, _> =
                    in_writer.iter().map(|field| (field.name.as_str(), field)).collect();
                for (number, field) in in_reader.iter().enumerate() {
                    let mut names = std::iter::once(&field.name).chain(&field.aliases);
                    let path = format!("{path}/fields/{number}");
                    match names.find_map(|name| in_writer.get(name.as_str())) {
                        Some(written) => self.node(&field.node, &written.node, &format!("{path}/type")),
                        None if field.default.is_some() => {}
                        None => {
                            let name = &field.name;
                            let text = format!(
                                "The field '{name}' at path '{path}' has no default and is missing from \
                                 the writer schema"
                            );
                            self.add("READER_FIELD_MISSING_DEFAULT_VALUE", &path, text);
                        }
                    }
                }
            }
            (Kind::Enum { symbols: in_reader, default }, Kind::Enum { symbols: in_writer, .. }) => {
                self.steps += in_reader.len() + in_writer.len();
                let in_reader: BTreeSet<&String> = in_reader.iter().collect();
                let missing = in_writer.iter().filter(|symbol| !in_reader.contains(symbol));
                // Limit the size of the error message.
                let missing: Vec<_> = missing.take(20).map(|symbol| format!("{symbol:.100}")).collect();
                if default.is_none() && !missing.is_empty() {
                    let text = format!("The enum at path '{path}' lacks the symbols {}", missing.join(", "));
                    self.add("MISSING_ENUM_SYMBOLS", &format!("{path}/symbols"), text);
                }
            }
            (Kind::Fixed { size: in_reader, .. }, Kind::Fixed { size: in_writer, .. }) => {
                if in_reader != in_writer {
                    let text = format!(
                        "The fixed type at path '{path}' has size {in_reader} in the reader schema but \
                         {in_writer} in the writer schema"
                    );
                    self.add("FIXED_SIZE_MISMATCH", &format!("{path}/size"), text);
                }
            }
            _ => {
                let (in_reader, in_writer) = (kind_of(&reader.kind), kind_of(&writer.kind));
                let text = format!(
                    "The reader type {in_reader} at path '{path}' is incompatible with the writer type \
                         {in_writer}"
                );
                self.add("TYPE_MISMATCH", path, text);
            }
        }
    }
}

/// Returns whether the writer's type equals the reader's type or can be promoted to it.
fn is_promotable(in_writer: Primitive, in_reader: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    in_writer == in_reader
        || matches!(
            (in_writer, in_reader),
            (Int, Long | Float | Double)
                | (Long, Float | Double)
                | (Float, Double)
                | (String, Bytes)
                | (Bytes, String)
        )
}

fn kind_of(kind: &Kind) -> &'static str {
    match kind {
        Kind::Record(_) => "record",
        Kind::Enum { .. } => "enum",
        Kind::Fixed { .. } => "fixed",
    }
}

impl Schema {
    /// Returns the Avro type name of `node`, for error messages.
    pub(crate) fn kind_name(&self, node: &Node) -> &'static str {
        match node {
            Node::Primitive { primitive, .. } => primitive.name(),
            Node::Array(_) => "array",
            Node::Map(_) => "map",
            Node::Union(_) => "union",
            Node::Named(name) => kind_of(&self.definition(name).kind),
        }
    }
}
