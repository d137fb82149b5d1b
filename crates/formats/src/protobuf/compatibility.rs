//! Protobuf schema compatibility, following the rules of Confluent Schema Registry.
//!
//! Messages are matched by name, and fields by number. Imported messages are compared if a field uses them.
//! Each message is visited once, without recursion.

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The maximum number of reported incompatibilities.
const PROBLEMS_MAX: usize = 20;

/// Returns the reasons that `reader` cannot read records written with `writer`.
pub(crate) fn incompatibilities(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<String> {
    let read = reader.package_name();
    let written = writer.package_name();
    if read != written {
        return vec![format!("the reader's package '{read}' differs from the writer's package '{written}'")];
    }

    let mut problems = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending: VecDeque<_> = writer.messages().collect();
    while let Some(written) = pending.pop_front()
        && problems.len() < PROBLEMS_MAX
    {
        let name = written.full_name();
        if written.is_map_entry() || !visited.insert(name.to_string()) {
            continue;
        }

        match reader.parent_pool().get_message_by_name(name) {
            Some(read) => compare_fields(&read, &written, &mut pending, &mut problems),
            None => problems.push(format!("message {name} is missing from the reader's schema")),
        }

        pending.extend(written.child_messages());
    }

    problems
}

/// Compares two versions of a message, and adds the message types of their common fields to `pending`.
fn compare_fields(
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
    pending: &mut VecDeque<MessageDescriptor>,
    problems: &mut Vec<String>,
) {
    let mut report = |field: &FieldDescriptor, problem: &str| {
        if problems.len() < PROBLEMS_MAX {
            problems.push(format!("field {} (number {}) {problem}", field.full_name(), field.number()));
        }
    };

    for read in reader.fields().filter(FieldDescriptor::is_required) {
        if !writer.get_field(read.number()).is_some_and(|written| written.is_required()) {
            report(&read, "is required by the reader but not by the writer");
        }
    }

    let oneofs: BTreeSet<_> = reader.descriptor_proto().oneof_decl.iter().map(|oneof| oneof.name()).collect();
    // This maps each of the reader's oneofs to the writer's oneof that its first field belongs to.
    let mut origins = BTreeMap::new();
    for written in writer.fields() {
        let read = reader.get_field(written.number());
        if let Some(origin) = oneof(&written)
            && oneofs.contains(origin.name())
            && read.as_ref().and_then(oneof).is_none_or(|target| target.name() != origin.name())
        {
            report(&written, "is missing from the reader's oneof");
        }

        let Some(read) = read else {
            if written.is_required() {
                report(&written, "is required by the writer but missing from the reader's schema");
            }
            continue;
        };

        let origin = written.field_descriptor_proto().oneof_index;
        if let Some(target) = read.field_descriptor_proto().oneof_index
            && origins.insert(target, origin).is_some_and(|other| origin.is_none() || other != origin)
        {
            report(&read, "shares the reader's oneof with a field that the writer can also set");
        }

        if encoding(&read) != encoding(&written) {
            let new = read.kind();
            let old = written.kind();
            report(&read, &format!("has type {new:?} in the reader's schema and {old:?} in the writer's"));
            continue;
        }

        match written.kind() {
            Kind::Message(entry) if entry.is_map_entry() => {
                pending.extend(entry.fields().filter_map(|field| field.kind().as_message().cloned()));
            }
            Kind::Message(message) => pending.push_back(message),
            Kind::String | Kind::Bytes => {}
            // Repeated numbers can be packed, which changes their wire type.
            _ if read.is_list() != written.is_list() => report(&read, "is repeated in only one schema"),
            _ => {}
        }
    }
}

/// Returns a field's oneof, ignoring the one that proto3 generates for an `optional` field.
fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    if field.field_descriptor_proto().proto3_optional() { None } else { field.containing_oneof() }
}

/// Returns a key that is equal for fields with interchangeable types.
fn encoding(field: &FieldDescriptor) -> (bool, Vec<String>) {
    let family = |kind| match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            "varint".into()
        }
        Kind::Sint32 | Kind::Sint64 => "zigzag".into(),
        Kind::Fixed32 | Kind::Sfixed32 => "fixed32".into(),
        Kind::Fixed64 | Kind::Sfixed64 => "fixed64".into(),
        Kind::String | Kind::Bytes => "bytes".into(),
        Kind::Float => "float".into(),
        Kind::Double => "double".into(),
        Kind::Message(message) => format!(".{}", message.full_name()),
    };

    let families = match field.kind() {
        // The name of a map's entry type derives from the field name, which may change.
        Kind::Message(entry) if entry.is_map_entry() => {
            entry.fields().take(2).map(|field| family(field.kind())).collect()
        }
        kind => vec![family(kind)],
    };

    (field.is_group(), families)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost_reflect::DescriptorPool;

    /// Compiles files named `0`, `1` and so on, and returns the last one.
    fn compile(sources: &[&str]) -> FileDescriptor {
        let mut pool = DescriptorPool::new();
        for (name, source) in sources.iter().enumerate() {
            let file = protox::file::File::from_source(&name.to_string(), source).unwrap();
            pool.add_file_descriptor_proto(file.file_descriptor_proto().clone()).unwrap();
        }
        pool.files().last().unwrap()
    }

    #[test]
    fn changes_follow_registry_rules() {
        // Each line has the syntax version, the writer's fields, the reader's fields and the problem.
        let cases = "\
            3 | int32 a=1; M m=2; bool x=3; | uint64 b=1; M m=2; string c=4; |
            3 | string a=1; E e=2; enum E {X=0;} | repeated bytes a=1; int32 e=2; |
            3 | optional int32 a=1; optional bool b=2; | int32 a=1; |
            3 | int32 a=1; | sint32 a=1; | M.a (number 1) has type sint32
            3 | float a=1; | double a=1; | has type
            3 | int32 a=1; | repeated int32 a=1; | repeated
            3 | message N {} | | message M.N is missing
            3 | message N {} N a=1; | message N {} M a=1; | has type
            3 | message N {bool a=1;} | message N {bytes a=1;} | M.N.a
            3 | map<int32, M> a=1; | map<int64, M> b=1; |
            3 | map<int32, M> a=1; | map<string, M> a=1; | has type
            3 | bool a=1; | oneof o {bool a=1; bool b=2;} |
            3 | oneof o {bool a=1; bool b=2;} | oneof p {bool a=1; bool b=2; bool c=3;} |
            3 | oneof o {bool a=1; bool b=2;} | bool a=1; |
            3 | oneof o {bool a=1; bool b=2;} | oneof o {bool a=1;} | missing from the reader's oneof
            3 | bool a=1; bool b=2; | oneof o {bool a=1; bool b=2;} | shares
            3 | oneof o {bool a=1;} bool b=2; | oneof o {bool a=1; bool b=2;} | shares
            2 | optional bool a=1; | required bool a=1; | required by the reader
            2 | | required bool a=1; | required by the reader
            2 | required bool a=1; | | required by the writer";

        for case in cases.lines() {
            let parts: Vec<_> = case.split('|').map(str::trim).collect();
            let file = |body| compile(&[&format!("syntax = 'proto{}'; message M {{ {body} }}", parts[0])]);
            let found = incompatibilities(&file(parts[2]), &file(parts[1])).concat();
            assert!(found.contains(parts[3]) && found.is_empty() == parts[3].is_empty(), "{case}: {found}");
        }
    }

    #[test]
    fn packages_and_imports_are_compared() {
        assert!(incompatibilities(&compile(&["package a;"]), &compile(&[""]))[0].contains("package 'a'"));
        let main = "import '0'; message M { map<string, N> n=1; }";
        let file = |kind| compile(&[&format!("message N {{ optional {kind} a=1; }}"), main]);
        assert!(incompatibilities(&file("bytes"), &file("bool"))[0].contains("N.a"));
    }
}
