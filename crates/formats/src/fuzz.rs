//! Fuzz targets for the decoders of untrusted input, covering every parameter type.

use crate::{DecodeError, Decoder, Format, Options, options::CsvOptions};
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
    let with = |include_key| Options { input_format: Format::Json, include_key, ..Options::default() };
    let (without_key, with_key) = (decode(&with(false), message), decode(&with(true), message));
    without_key.or(with_key)
}

/// A schema that covers the supported kinds of Avro field.
pub const AVRO_SCHEMA: &str = r#"{"type":"record","name":"r","fields":[
        {"name":"tiny","type":"int"}, {"name":"maybe_tiny","type":["null","long"]}, {"name":"small","type":"boolean"},
        {"name":"big","type":{"type":"long","logicalType":"timestamp-millis"}}, {"name":"ratio","type":"float"},
        {"name":"exact","type":{"type":"bytes","logicalType":"decimal","precision":40,"scale":20}},
        {"name":"words","type":["string","bytes"]}, {"name":"octets","type":{"type":"fixed","name":"f","size":3}},
        {"name":"moment","type":{"type":"long","logicalType":"timestamp-nanos"}},
        {"name":"maybe_words","type":{"type":"enum","name":"e","symbols":["A","B"]}},
        {"name":"whole","type":"int"}]}"#;

/// Decodes `message` as Avro, using [`AVRO_SCHEMA`].
pub fn avro(message: &[u8]) -> Result<(), DecodeError> {
    let options = Options { input_format: Format::Avro, ..Options::default() };
    let mut decoder = Decoder::new(&parameters(), &options).expect("the parameter count is within the limit");
    decoder.add_schema(0, AVRO_SCHEMA);
    let mut out = Vec::new();
    let result = decoder.decode(None, Some(message), &mut out);
    assert_eq!(result.is_err(), out.is_empty(), "the output must be empty if and only if decoding fails");
    result
}

/// Parses an Avro schema, compares it with itself and builds a decoding plan from it.
pub fn avro_schema(text: &[u8]) -> Result<(), String> {
    let schema = crate::avro::Schema::parse(&String::from_utf8_lossy(text));
    let schema = schema.map_err(|error| error.to_string())?;
    let _ = crate::avro::incompatibilities(&schema, &schema);
    crate::avro::AvroReader::default().add_schema(0, &String::from_utf8_lossy(text), &[]);
    Ok(())
}

/// Returns a message that [`avro`] accepts.
pub fn avro_example() -> Vec<u8> {
    let mut message = vec![0; 5];
    message.extend([2, 0, 1, 4]);
    message.extend(1.5f32.to_le_bytes());
    // The remaining fields are a one-byte decimal, "ab", three fixed bytes, a timestamp, "A" and 1.
    message.extend([2, 7, 0, 4, b'a', b'b', 1, 2, 3, 6, 0, 2]);
    message
}
