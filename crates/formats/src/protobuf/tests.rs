//! Tests of Protobuf schemas, message indexes, field selection and limits.

use crate::{
    Decoder,
    schema::{SchemaSource, SchemaType},
    tests::*,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost_reflect::{DynamicMessage, prost::Message};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::{
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

const PAYMENT: &str = r#"syntax = "proto3"; package shop;
    import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
    import "google/protobuf/struct.proto"; import "google/type/money.proto"; import "google/type/date.proto";
    message Payment {
        message Device { string os = 1; int32 id = 2; }
        enum Kind { CARD = 0; CASH = 3; }
        uint64 id = 1; optional int32 tip = 2; Device device = 3; Kind kind = 4; map<string, Device> known = 5;
        oneof payer { int32 user = 6; int32 guest = 7; }
        google.protobuf.Timestamp at = 8; google.protobuf.Int32Value fee = 9; google.protobuf.Struct extra = 10;
        google.type.Money sum = 11; repeated Payment parts = 12; google.type.Date due = 13;
    }"#;

fn source(text: &str) -> SchemaSource {
    SchemaSource::new(SchemaType::Protobuf, text)
}

/// Decodes message indexes and a message into one nullable parameter.
fn read(data: &[u8], name: &str, target: Type) -> Result<Value, String> {
    let parameters = [Parameter { nullable: true, ..parameter(name, target) }];
    let mut decoder = Decoder::new(&parameters, &options(&[("topic.format", "protobuf")])).unwrap();
    decoder.add_schema(crate::SchemaId::Number(0), decoder.prepare_schema(&source(PAYMENT)));
    let values = decoded(&decoder, None, Some(&[&[0; 5], data].concat()));
    values.map(|mut values| values.remove(0)).map_err(|error| error.to_string())
}

#[test]
fn undeclared_field_fails_unless_it_could_be_a_map_key() {
    for name in ["amount", "device_model", "tip_cents"] {
        let error = read(&[0], name, Type::Integer).unwrap_err();
        assert!(error.contains("is missing, but the record has the unknown field id"), "{error}");
    }
    for name in ["known_a_id", "extra_a"] {
        assert_eq!(read(&[0], name, Type::Integer), Ok(Value::Null));
    }
}

#[test]
fn selects_and_converts_fields() {
    let payment = super::Schema::parse(&source(PAYMENT)).unwrap().0.messages().next().unwrap();
    // A `|` separates messages that are concatenated, and therefore merged.
    let check = |texts: &str, name: &str, target: Type, expected: Value| {
        let encode = |text| DynamicMessage::parse_text_format(payment.clone(), text).unwrap().encode_to_vec();
        let data: Vec<_> = [0].into_iter().chain(texts.split('|').flat_map(encode)).collect();
        assert_eq!(read(&data, name, target), Ok(expected), "{name} in {texts}");
    };

    check("parts { id: 1 }", "id", Type::Integer, Value::Integer(0));
    check("id: 1 | tip: 3 | id: 2", "ID", Type::Integer, Value::Integer(2));
    check("id: 18446744073709551615", "id", VARCHAR_DEFAULT, "18446744073709551615".into());
    for absent in ["tip", "device_id", "user", "fee"] {
        check("user: 1 | guest: 2", absent, Type::Integer, Value::Null);
    }

    check("device { os: 'x' } | device { id: 1 }", "device_os", VARCHAR_DEFAULT, "x".into());
    check("kind: CASH", "kind", VARCHAR_DEFAULT, "CASH".into());
    check("kind: CASH", "kind", Type::Integer, Value::Integer(3));
    check("known { key: 'home' value { id: 4 } }", "known_home_id", Type::Integer, Value::Integer(4));
    check("at { seconds: -1 nanos: 2500 }", "at", Type::Timestamp, Value::Timestamp(-999_998));
    check("due { year: 1970 month: 1 day: 2 }", "due", Type::Timestamp, Value::Timestamp(86_400_000_000));
    check("fee {}", "fee", Type::Integer, Value::Integer(0));
    check(
        "extra { fields { key: 'a' value { number_value: 2 } } }",
        "extra_a",
        Type::Integer,
        Value::Integer(2),
    );
    check("sum { units: 1 nanos: 500000000 }", "sum", Type::Float, Value::Float(1.5));
    check("sum { currency_code: 'EUR' }", "sum_currency_code", VARCHAR_DEFAULT, "EUR".into());
}

#[test]
fn message_indexes_select_the_type() {
    assert_eq!(read(&[2, 0, 8, 7], "id", Type::Integer), Ok(Value::Integer(7)));
    assert_eq!(read(&[4, 0, 0, 16, 7], "id", Type::Integer), Ok(Value::Integer(7)));
    for indexes in [&[][..], &[1], &[2, 2], &[0xfe, 0xff, 0xff, 0x7f, 0, 0, 0]] {
        assert!(read(indexes, "id", Type::Integer).unwrap_err().contains("message indexes"));
    }
}

#[test]
fn malformed_records_report_errors() {
    let error = |data: &[u8]| read(&[&[0], data].concat(), "device_os", VARCHAR_DEFAULT).unwrap_err();
    assert!(error(&[26, 3, 10, 1, 0xff]).starts_with("value: field device.os: "));
    assert_eq!(error(&[24, 1]), "value: field device: expected a message, found wire type Varint");
    assert!(error(&[26, 0xff, 0xff, 0xff, 0x7f]).contains("buffer underflow"));
    assert!(error(&[123; 10_000]).contains("recursion limit"));
}

#[test]
fn text_and_descriptor_are_the_same_schema() {
    let descriptor = BASE64_STANDARD.encode(source(PAYMENT).file_descriptor().unwrap());
    assert_eq!(source(&descriptor).normalized(), source(&format!("// A comment\n{PAYMENT}")).normalized());
}

#[test]
fn built_in_files_compile() {
    let imports = super::schema::built_in_files().map(|(name, _)| format!("import \"{name}\";"));
    let message =
        "message M { optional google.type.LatLng at = 1 [(confluent.field_meta) = { tags: 'PII' }]; }";
    source(&(String::from_iter(imports) + message)).file_descriptor().unwrap();
}

#[test]
fn hostile_schemas_are_rejected() {
    let check = |text: &str, expected: &str| {
        let error = source(text).file_descriptor().unwrap_err().to_string();
        assert!(error.contains(expected), "{error:.300}");
    };

    check("import \"Cargo.toml\";", "not found");
    check("message {", "default:1:9");
    check(&format!("//{}", "é".repeat(100_000)), "non-ASCII bytes");
    check(&format!("//{}\n$", "aé".repeat(1_000)), "default:2:1");
    check("AAAA", "expected .proto text or a base64-encoded file descriptor");
    check(&"message M {".repeat(1_000), "recursion limit");
    check(&format!("package {}a;", "a.".repeat(1_000)), "the length of a full name");

    // These are incomplete, so only a check that precedes the parser can report the expected error.
    check(&format!("extend {}a {{", "a /* ; */ . // '\n".repeat(300)), "the length of a full name");
    check("option a = '\\'/*'; message M { extensions 1, /**/ 2 to 3 [", "extension ranges share options");
    check(&format!("option (a) = {{ {} }};", "a <".repeat(1_000)), "messages in an option");
    check(&format!("option (a){} = 1;", ".a".repeat(100)), "messages in an option");
    check(&format!("message M {{ {} }}", "reserved 1; optional bool a = 1;".repeat(300)), "reserved range");
}

#[test]
fn name_limit_ignores_comments_and_strings() {
    let long = "a".repeat(600);
    let text =
        format!("/* {long} */ option go_package = '{long}'; message M {{ extensions 1, 2; }} // {long}");
    source(&text).file_descriptor().unwrap();
}

#[test]
fn paths_through_public_imports_are_limited() {
    let imports = |count| String::from_iter((0..count).map(|index| format!("import public '{index}';")));
    let compile = |count: usize| {
        let references = (0..count).map(|index| (index.to_string(), imports(index))).collect();
        SchemaSource { references, ..source(&imports(count)) }.file_descriptor()
    };

    compile(8).unwrap();
    assert!(compile(20).unwrap_err().to_string().contains("public imports"));
}
