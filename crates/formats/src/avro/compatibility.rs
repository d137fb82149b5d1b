//! Checks whether a reader schema can read data from a writer schema, following Avro's schema resolution
//! rules.
//!
//! The library compares only the primitive types. For whole schemas, its checker gives wrong answers: it does
//! not follow references to named types and ignores their aliases. It also has no work limit.

use super::schema::{Schema, fixed_size, full_name, underlying};
use crate::schema::Incompatibility;
use apache_avro::{
    Schema as Node,
    schema::{Name, SchemaKind},
    schema_compatibility::SchemaCompatibility,
};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of types, fields and symbols visited per comparison. Without a limit, nested unions can
/// take exponential time.
const STEPS_MAX: usize = 200_000;
/// The maximum number of incompatibilities reported per comparison.
const REPORTED_MAX: usize = 20;
/// The maximum nesting depth of compared types.
const DEPTH_MAX: u32 = 200;

/// Returns up to 20 reasons why `reader` cannot read data written with `writer`, or `None` if the comparison
/// exceeds the work limit. Adds its work to `steps`.
pub(crate) fn incompatibilities(
    reader: &Schema,
    writer: &Schema,
    steps: &mut usize,
) -> Option<Vec<Incompatibility>> {
    let mut check = Check {
        reader,
        writer,
        seen: BTreeSet::new(),
        seen_order: Vec::new(),
        found: Vec::new(),
        steps: 0,
        depth: 0,
    };
    check.node(reader.root(), writer.root(), "");
    *steps += check.steps;

    if check.steps > STEPS_MAX {
        return None;
    }
    Some(check.found.into_iter().flatten().map(|found| *found).collect())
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
        if self.steps > STEPS_MAX {
            return;
        }

        if self.depth > DEPTH_MAX {
            self.add(
                "TOO_COMPLEX",
                path,
                format!("The types at path '{path}' are nested too deeply to compare"),
            );
            return;
        }

        self.depth += 1;
        self.resolve(underlying(self.reader.resolve(reader)), underlying(self.writer.resolve(writer)), path);
        self.depth -= 1;
    }

    fn resolve(&mut self, reader: &'s Node, writer: &'s Node, path: &str) {
        match (reader, writer) {
            // The reader must accept every branch of the writer's union.
            (_, Node::Union(union)) => {
                for branch in union.variants() {
                    self.node(reader, branch, path);
                }
            }
            (Node::Union(_), _) => self.branch(reader, writer, path),
            (Node::Array(reader), Node::Array(writer)) => {
                self.node(&reader.items, &writer.items, &format!("{path}/items"))
            }
            (Node::Map(reader), Node::Map(writer)) => {
                self.node(&reader.types, &writer.types, &format!("{path}/values"))
            }
            _ if is_promotable(writer, reader) => {}
            _ => match reader.name().zip(writer.name()) {
                Some(names) if kind_name(reader) == kind_name(writer) => {
                    self.named(reader, writer, names, path)
                }
                _ => self.mismatch(reader, writer, path),
            },
        }
    }

    fn mismatch(&mut self, reader: &Node, writer: &Node, path: &str) {
        let in_reader = kind_name(reader);
        let in_writer = kind_name(writer);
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
        let is_match = branches.variants().iter().any(|branch| {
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
            let in_writer = kind_name(writer);
            let description =
                format!("The reader union at path '{path}' has no branch for the writer type {in_writer}");
            self.add("MISSING_UNION_BRANCH", path, description);
        }
    }

    fn named(&mut self, reader: &'s Node, writer: &'s Node, names: (&'s Name, &'s Name), path: &str) {
        let reader_name = full_name(names.0);
        let writer_name = full_name(names.1);
        if !self.seen.insert((reader_name, writer_name)) {
            return;
        }
        self.seen_order.push((reader_name, writer_name));

        let annotations = self.reader.annotations(names.0);
        self.steps += annotations.aliases.len();
        if names.0.name() != names.1.name() && !annotations.aliases.iter().any(|alias| alias == writer_name) {
            let description = format!(
                "The reader name {reader_name} at path '{path}' does not match the writer name \
                 {writer_name}"
            );
            self.add("NAME_MISMATCH", path, description);
            return;
        }

        match (reader, writer) {
            (Node::Record(in_reader), Node::Record(in_writer)) => {
                self.steps += in_writer.fields.len()
                    + annotations.fields.iter().map(|field| 1 + field.aliases.len()).sum::<usize>();
                let in_writer: BTreeMap<&str, _> =
                    in_writer.fields.iter().map(|field| (field.name.as_str(), field)).collect();

                for (number, (field, annotations)) in
                    in_reader.fields.iter().zip(&annotations.fields).enumerate()
                {
                    let mut names = std::iter::once(&field.name).chain(&annotations.aliases);
                    let path = format!("{path}/fields/{number}");
                    match names.find_map(|name| in_writer.get(name.as_str())) {
                        Some(written) => self.node(&field.schema, &written.schema, &format!("{path}/type")),
                        None if annotations.default.is_some() => {}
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
            (Node::Enum(reader), Node::Enum(writer)) => {
                let in_reader = &reader.symbols;
                let in_writer = &writer.symbols;
                self.steps += in_reader.len() + in_writer.len();

                let in_reader: BTreeSet<&String> = in_reader.iter().collect();
                let missing = in_writer.iter().filter(|symbol| !in_reader.contains(symbol));
                // Limit the size of the error message.
                let missing: Vec<_> = missing.take(20).map(|symbol| format!("{symbol:.100}")).collect();
                if reader.default.is_none() && !missing.is_empty() {
                    let text = format!("The enum at path '{path}' lacks the symbols {}", missing.join(", "));
                    self.add("MISSING_ENUM_SYMBOLS", &format!("{path}/symbols"), text);
                }
            }
            _ => {
                if let Some((in_reader, in_writer)) = fixed_size(reader).zip(fixed_size(writer))
                    && in_reader != in_writer
                {
                    let text = format!(
                        "The fixed type at path '{path}' has size {in_reader} in the reader schema but \
                         {in_writer} in the writer schema"
                    );
                    self.add("FIXED_SIZE_MISMATCH", &format!("{path}/size"), text);
                }
            }
        }
    }
}

/// Returns whether both types are primitive, and the writer's equals the reader's or can be promoted to it.
fn is_promotable(writer: &Node, reader: &Node) -> bool {
    [writer, reader].into_iter().all(|node| SchemaKind::from(node).is_primitive())
        && SchemaCompatibility::can_read(writer, reader).is_ok()
}

/// Returns the Avro type name of `node`.
fn kind_name(node: &Node) -> String {
    if fixed_size(node).is_some() { "fixed".to_owned() } else { node.to_string().to_ascii_lowercase() }
}
