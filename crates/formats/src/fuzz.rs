//! Fuzz targets for the decoders of untrusted input, covering every parameter type.

use crate::{
    DecodeError, Decoder, Format, InvalidSchema, Options,
    options::CsvOptions,
    schema::{Comparisons, Schema, SchemaSource, SchemaType},
};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT};

/// Returns a non-nullable and a nullable parameter of each type.
pub fn parameters() -> Vec<Parameter> {
    let types = [
        ("tiny", Type::TinyInt),
        ("small", Type::SmallInt),
        ("whole", Type::Integer),
        ("big", Type::BigInt),
        ("ratio", Type::Float),
        ("exact", Type::Decimal),
        ("words", VARCHAR_DEFAULT),
        ("octets", Type::Varbinary { max: VALUE_BYTES_MAX }),
        ("moment", Type::Timestamp),
    ];

    let parameter = |prefix: &str, nullable, (name, column_type): (&str, Type)| Parameter {
        name: format!("{prefix}{name}"),
        column_type,
        nullable,
        omittable: false,
    };

    let both = |typed| [parameter("", false, typed), parameter("maybe_", true, typed)];
    types.into_iter().flat_map(both).collect()
}

/// Decodes `message` against several parameter lists. Returns `Ok` if any succeeds, or else the first error.
fn decode(options: &Options, message: &[u8]) -> Result<(), DecodeError> {
    let mut out = b"before".to_vec();
    let mut outcome = None;
    for count in [18, 3, 0] {
        let decoder =
            Decoder::new(&parameters()[..count], options).expect("the parameter count is within the limit");
        let result = decoder.decode(Some(message), Some(message), &mut out);
        assert_eq!(
            result.is_err(),
            out == b"before",
            "the output must be unchanged if and only if decoding fails"
        );

        out.truncate(b"before".len());
        let earlier = outcome.get_or_insert_with(|| result.clone());
        if result.is_ok() {
            *earlier = Ok(());
        }
    }

    outcome.expect("the loop ran at least once")
}

/// Decodes `message` as CSV, with both default and custom options.
pub fn csv(message: &[u8]) -> Result<(), DecodeError> {
    let usual = decode(&Options::default(), message);
    let csv = CsvOptions {
        separator: b'\t',
        quote: b'\'',
        escape: Some(b'\\'),
        null: Some("nil".to_owned()),
        strict_quotes: true,
        trim_whitespace: false,
        quote_all: false,
    };

    let unusual = decode(&Options { csv, include_key: true, ..Options::default() }, message);
    usual.or(unusual)
}

/// Decodes `message` as JSON, with and without a key parameter.
pub fn json(message: &[u8]) -> Result<(), DecodeError> {
    let options = |include_key| Options { input_format: Format::Json, include_key, ..Options::default() };
    let without_key = decode(&options(false), message);
    let with_key = decode(&options(true), message);
    without_key.or(with_key)
}

/// A schema that covers the supported kinds of Avro field.
pub const AVRO_SCHEMA: &str = r#"{"type":"record","name":"r","fields":[
        {"name":"tiny","type":"int"}, {"name":"maybe_tiny","type":["null","long"]}, {"name":"small","type":"boolean"},
        {"name":"big","type":{"type":"long","logicalType":"timestamp-millis"}}, {"name":"ratio","type":"float"},
        {"name":"exact","type":{"type":"bytes","logicalType":"decimal","precision":40,"scale":12}},
        {"name":"words","type":["string","bytes"]}, {"name":"octets","type":{"type":"fixed","name":"f","size":3}},
        {"name":"moment","type":{"type":"long","logicalType":"timestamp-nanos"}},
        {"name":"maybe_words","type":{"type":"enum","name":"e","symbols":["A","B"]}},
        {"name":"whole","type":"int"},
        {"name":"maybe","type":{"type":"map","values":["long","r",{"type":"array","items":"null"}]}}]}"#;

/// A schema that covers the supported kinds of Protobuf field.
pub const PROTOBUF_SCHEMA: &str = r#"syntax = "proto3";
    import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";
    import "confluent/type/decimal.proto";
    message R {
        enum E { A = 0; B = 1; }
        bool tiny = 1; E small = 2; sint32 whole = 3; uint64 big = 4; float ratio = 5;
        confluent.type.Decimal exact = 6; string words = 7; bytes octets = 8; google.protobuf.Timestamp moment = 9;
        oneof either { google.protobuf.Struct maybe = 10; R next = 11; }
        repeated R others = 12 [deprecated = true];
    }"#;

/// A message that [`protobuf`] accepts.
pub const PROTOBUF_EXAMPLE: &[u8] = b"\0\0\0\0\0\0\x08\x01\x32\x03\x0a\x01\x07\x3a\x02ab\x4a\x02\x08\x01\
    \x52\x0b\x0a\x09\x0a\x03big\x12\x02\x20\x01\x62\0";

/// Decodes `message` as Avro, using [`AVRO_SCHEMA`].
pub fn avro(message: &[u8]) -> Result<(), DecodeError> {
    decode_framed(Format::Avro, &SchemaSource::new(SchemaType::Avro, AVRO_SCHEMA), message)
}

/// Decodes `message` as Protobuf, using [`PROTOBUF_SCHEMA`].
pub fn protobuf(message: &[u8]) -> Result<(), DecodeError> {
    decode_framed(Format::Protobuf, &SchemaSource::new(SchemaType::Protobuf, PROTOBUF_SCHEMA), message)
}

fn decode_framed(input_format: Format, source: &SchemaSource, message: &[u8]) -> Result<(), DecodeError> {
    let options = Options { input_format, ..Options::default() };
    let mut decoder = Decoder::new(&parameters(), &options).expect("the build supports the format");
    decoder.add_schema(crate::SchemaId::Number(0), decoder.prepare_schema(source));

    let mut out = Vec::new();
    let result = decoder.decode(None, Some(message), &mut out);
    assert_eq!(result.is_err(), out.is_empty(), "the output must be empty if and only if decoding fails");
    result
}

/// Parses, validates and normalizes a schema, and compares it with itself.
pub fn schema(schema_type: SchemaType, text: &[u8]) -> Result<(), InvalidSchema> {
    let source = SchemaSource::new(schema_type, &String::from_utf8_lossy(text));
    let schema = Schema::parse(&source)?;
    schema.validate()?;
    Comparisons::default().incompatibilities(&schema, &schema);
    source.normalized().map(drop)
}

/// Returns a message that [`avro`] accepts.
pub fn avro_example() -> Vec<u8> {
    let mut message = vec![0; 5];
    message.extend([2, 0, 1, 4]);
    message.extend(1.5f32.to_le_bytes());

    // The next fields are a one-byte decimal, "ab", three fixed bytes, a timestamp, "A" and 1.
    message.extend([2, 7, 0, 4, b'a', b'b', 1, 2, 3, 6, 0, 2]);
    // The map has one entry.
    message.extend(b"\x02\x06big\0\x02\0");
    message
}
