//! Compiles a Protobuf schema, given as `.proto` text or as a base64-encoded `FileDescriptorProto`.

use crate::schema::SchemaSource;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost_reflect::{
    DynamicMessage, FileDescriptor, ReflectMessage, Value, prost::Message, prost_types::FileDescriptorProto,
};
use protox::{
    Compiler,
    file::{File, FileResolver, GoogleFileResolver},
};
use regex::Regex;
use std::{collections::BTreeMap, sync::LazyLock};

/// The file name of every compiled schema, as in Confluent Schema Registry.
const ROOT_NAME: &str = "default";
/// The files that Confluent's serializers import without registering them, other than `google/protobuf/*`.
const BUILT_IN: &str = include_str!("built_in.txt");

/// The maximum length of a full name, which is copied into every name that it qualifies.
const NAME_BYTES_MAX: usize = 512;
/// The maximum length of a default value, which is copied for every message that lacks the field.
const DEFAULT_BYTES_MAX: usize = 1 << 10;
/// The maximum number of fields of a message. Decoding a field of a oneof visits all its alternatives.
const FIELDS_MAX: usize = 2_000;
/// The maximum number of definitions, options and comparisons of a number with a reserved range.
const ELEMENTS_MAX: usize = 50_000;
/// The maximum number of messages in one option. The library parses them recursively, without a limit.
const OPTION_MESSAGES_MAX: usize = 64;
/// The maximum number of non-ASCII bytes in a line or option. In unoptimized builds, the library's lexers use
/// a stack frame for each of them.
const NON_ASCII_BYTES_MAX: usize = 2_000;
/// The maximum number of imports visited along all paths through public imports.
const IMPORT_VISITS_MAX: usize = 100_000;

/// A compiled `.proto` file.
pub(crate) struct Schema(pub(super) FileDescriptor);

impl Schema {
    pub(crate) fn parse(source: &SchemaSource) -> Result<Schema, String> {
        let mut files = BTreeMap::new();
        let mut elements = 0;
        let references = source.references.iter().map(|(name, text)| (name.as_str(), text));
        for (name, text) in references.chain([(ROOT_NAME, &source.text)]) {
            files.insert(name.to_owned(), load(name, text, &mut elements)?);
        }
        check_public_imports(&files)?;

        let mut compiler = Compiler::with_file_resolver(Files(files));
        compiler.open_file(ROOT_NAME).map_err(|error| error.to_string())?;
        Ok(Schema(compiler.descriptor_pool().get_file_by_name(ROOT_NAME).expect("the file was compiled")))
    }

    /// Returns the encoded `FileDescriptorProto`, which is the same for both forms of a schema.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.0.encode_to_vec()
    }

    /// Returns the reasons why this schema cannot read data written with `writer`.
    pub(crate) fn incompatibilities(&self, writer: &Schema) -> Vec<String> {
        super::compatibility::incompatibilities(&self.0, &writer.0)
    }
}

/// Parses one file and checks it against the limits.
fn load(name: &str, text: &str, elements: &mut usize) -> Result<File, String> {
    // Source locations are dropped, because the library searches all of them for each error.
    let encoded = match BASE64_STANDARD.decode(text.trim()) {
        Ok(encoded) => encoded,
        Err(_) => {
            text.lines().try_for_each(check_non_ascii)?;
            check_copied_text(text)?;
            // The debug format includes the line and column.
            let file = File::from_source(name, text).map_err(|error| format!("{error:?}"))?;
            FileDescriptorProto { source_code_info: None, ..file.into() }.encode_to_vec()
        }
    };

    let invalid = |error| format!("expected .proto text or a base64-encoded file descriptor: {error}");
    let mut file =
        DynamicMessage::decode(FileDescriptorProto::default().descriptor(), &encoded[..]).map_err(invalid)?;
    file.clear_field_by_name("source_code_info");
    file.set_field_by_name("name", Value::String(name.to_owned()));
    check_limits(&file, 0, elements)?;
    File::decode_file_descriptor_proto(&file.encode_to_vec()[..]).map_err(invalid)
}

fn check_non_ascii(line: &str) -> Result<(), String> {
    if line.bytes().filter(|byte| !byte.is_ascii()).count() > NON_ASCII_BYTES_MAX {
        return Err(format!("a line has over {NON_ASCII_BYTES_MAX} non-ASCII bytes; split it"));
    }
    Ok(())
}

/// Rejects text that the parser would expand quadratically, before [`check_limits`] could run. It copies the
/// name of an extended message into every field, and the options of `extensions` into every range.
fn check_copied_text(text: &str) -> Result<(), String> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        let comment = r"(//|#)[^\n]*|/\*.*?(\*/|$)";
        let string = r#""(\\.|[^"\\])*"?|'(\\.|[^'\\])*'?"#;
        Regex::new(&format!("(?s){comment}|{string}|[[:word:]]+|[[:punct:]]")).expect("the pattern is valid")
    });

    let tokens = TOKEN.find_iter(text).map(|token| token.as_str());
    let mut previous = "";
    let mut name_bytes = 0;
    let mut ranges = 0;

    for token in tokens.filter(|token| !token.starts_with(['/', '#'])) {
        let is_word = token.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_');
        name_bytes = match token {
            "." => name_bytes + 1,
            _ if is_word && previous == "." => name_bytes + token.len(),
            _ if is_word => token.len(),
            _ => 0,
        };
        if name_bytes > NAME_BYTES_MAX {
            return Err(format!("the length of a full name exceeds the maximum of {NAME_BYTES_MAX}"));
        }

        ranges = match token {
            "extensions" => 1,
            "," if ranges > 0 => ranges + 1,
            "[" if ranges > 1 => {
                return Err("several extension ranges share options; declare each range separately".into());
            }
            _ if is_word || token == "-" => ranges,
            _ => 0,
        };
        previous = token;
    }

    Ok(())
}

/// Bounds the number of paths through public imports. It can be exponential, and the library follows all.
fn check_public_imports(files: &BTreeMap<String, File>) -> Result<(), String> {
    let mut pending: Vec<_> =
        files.values().flat_map(|file| &file.file_descriptor_proto().dependency).collect();
    let mut visits = 0;
    while let Some(name) = pending.pop() {
        let Some(file) = files.get(name).map(File::file_descriptor_proto) else { continue };
        visits += file.dependency.len() + file.public_dependency.len();
        if visits > IMPORT_VISITS_MAX {
            return Err("the public imports are cyclic or too complex; import the files directly".into());
        }

        pending
            .extend(file.public_dependency.iter().filter_map(|&index| file.dependency.get(index as usize)));
    }

    Ok(())
}

/// Checks one element of a file descriptor and its children. `name_bytes` is the length of its scope's name.
fn check_limits(element: &DynamicMessage, mut name_bytes: usize, elements: &mut usize) -> Result<(), String> {
    let mut fields = 0;
    let mut numbers = 0;
    let mut ranges = 0;
    let mut option_messages = 0;
    let mut reference_bytes = 0;

    for (field, value) in element.fields() {
        match (field.name(), value) {
            ("name" | "package", Value::String(name)) => name_bytes += name.len() + 1,
            ("type_name" | "extendee" | "input_type" | "output_type" | "name_part", Value::String(name)) => {
                reference_bytes = name.len().max(reference_bytes);
            }
            ("default_value", Value::String(text)) if text.len() > DEFAULT_BYTES_MAX => {
                return Err(format!("a default value is longer than {DEFAULT_BYTES_MAX} bytes"));
            }
            ("name", Value::List(parts)) => option_messages += parts.len(),
            ("aggregate_value", Value::String(text)) => {
                check_non_ascii(text)?;
                // Consecutive comments are also skipped recursively.
                option_messages += text.matches(['{', '<', '#']).count();
            }
            ("field", Value::List(list)) => fields = list.len(),
            ("value", Value::List(list)) => numbers = list.len(),
            ("reserved_range" | "extension_range", Value::List(list)) => ranges += list.len(),
            _ => {}
        }
    }

    *elements += 1 + ranges * (fields + numbers);
    for (quantity, count, max) in [
        ("the length of a full name", name_bytes.max(reference_bytes), NAME_BYTES_MAX),
        ("the number of fields in a message", fields, FIELDS_MAX),
        ("the number of messages in an option", option_messages, OPTION_MESSAGES_MAX),
        ("the number of definitions and reserved range checks", *elements, ELEMENTS_MAX),
    ] {
        if count > max {
            return Err(format!("{quantity} is {count}; the maximum is {max}"));
        }
    }

    let values =
        element.fields().flat_map(|(_, value)| value.as_list().unwrap_or(std::slice::from_ref(value)));
    values.filter_map(Value::as_message).try_for_each(|child| check_limits(child, name_bytes, elements))
}

/// The files of a schema, by import name. Imports never reach the file system.
struct Files(BTreeMap<String, File>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        // The library relies on its own `descriptor.proto`, so a reference must not replace Google's files.
        GoogleFileResolver::new().open_file(name).or_else(|not_found| match self.0.get(name) {
            Some(file) => Ok(file.clone()),
            None => {
                let (_, text) = built_in_files().find(|(known, _)| *known == name).ok_or(not_found)?;
                File::from_source(name, &format!("syntax = \"proto3\";\n{text}"))
            }
        })
    }
}

/// Returns the names and texts of the built-in files.
pub(super) fn built_in_files() -> impl Iterator<Item = (&'static str, &'static str)> {
    BUILT_IN.split("// file: ").skip(1).filter_map(|file| file.split_once('\n'))
}
