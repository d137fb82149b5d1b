//! Tests of Avro round trips, type conversions, schema validation and compatibility checks.

use crate::{
    DecodeError, Decoder, Encoder,
    schema::{Comparisons, Incompatibility, Schema, SchemaSource, SchemaType},
    tests::*,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::{
    types::{Type, VARCHAR_DEFAULT},
    value::{Decimal, Value},
};

const ID: u32 = 70_000;

pub(super) fn parse(text: &str) -> Result<Schema, String> {
    let schema =
        Schema::parse(&SchemaSource::new(SchemaType::Avro, text)).map_err(|error| error.to_string())?;
    schema.validate().map(|()| schema).map_err(|error| error.to_string())
}

fn add_schema(decoder: &mut Decoder, id: u32, text: &str) {
    decoder.add_schema(
        crate::SchemaId::Number(id),
        decoder.prepare_schema(&SchemaSource::new(SchemaType::Avro, text)),
    );
}

fn incompatibilities(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    Comparisons::default().incompatibilities(reader, writer)
}

#[test]
fn rows_round_trip() {
    let table = table(EVERY_TYPE);
    let options = options(&[("topic.format", "avro"), ("config.avro.namespace", "com.example")]);
    let mut encoder = Encoder::new(&table, &[], &options).unwrap();
    encoder.set_value_schema_id(ID);

    let mut decoder = Decoder::new(&parameters_of(&table), &options).unwrap();
    let mut random = SmallRng::seed_from_u64(31);
    for round in 0..3_000 {
        let values = any_row(&mut random, &table);
        let mut message = Vec::new();
        encoder.value(row(&table, &values).as_ref(), &mut message);
        assert_eq!(message[..5], [0, 0, 1, 0x11, 0x70]);

        if round == 0 {
            assert_eq!(
                decoded(&decoder, None, Some(&message)),
                Err(DecodeError::UnknownSchema { id: crate::SchemaId::Number(ID) })
            );
            add_schema(&mut decoder, ID, encoder.value_schema().unwrap());
        }

        assert_eq!(decoded(&decoder, None, Some(&message)).unwrap(), values);
    }
}

#[test]
fn generates_schema_for_stream() {
    let table = table(
        "CREATE STREAM trips PARTITION ON COLUMN b (a VARCHAR(9), b INTEGER NOT NULL, c TIMESTAMP NOT NULL);",
    );
    let options = options(&[("topic.format", "avro"), ("config.avro.timestamp", "milliseconds")]);
    let encoder = Encoder::new(&table, &[1, 0], &options).unwrap();
    let expected = r#"{"type":"record","name":"TRIPS","fields":[{"name":"A","type":["null","string"],"default":null},{"name":"B","type":"int"},{"name":"C","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;
    assert_eq!(encoder.value_schema(), Some(expected));
    assert!(parse(expected).is_ok());

    let expected = r#"{"type":"record","name":"TRIPS_KEY","fields":[{"name":"B","type":"int"},{"name":"A","type":["null","string"],"default":null}]}"#;
    assert_eq!(encoder.key_schema(), Some(expected));

    let row = row(&table, &[Value::Null, Value::Integer(-1), Value::Timestamp(-1)]);
    let mut value = Vec::new();
    encoder.value(row.as_ref(), &mut value);
    assert_eq!(value, [0, 0, 0, 0, 0, 0, 1, 1], "negative timestamps must round down");

    let mut key = Vec::new();
    assert!(encoder.key(row.as_ref(), &mut key));
    assert_eq!(key, [0, 0, 0, 0, 0, 1, 0]);
}

/// Decodes `bytes` as a single field of `field_type` into a parameter `p` of type `target`.
#[track_caller]
fn check(field_type: &str, bytes: &[u8], target: Type, expected: Result<Value, &str>) {
    let mut decoder = Decoder::new(&[parameter("p", target)], &options(&[("topic.format", "avro")])).unwrap();
    let schema = format!(r#"{{"type":"record","name":"r","fields":[{{"name":"P","type":{field_type}}}]}}"#);
    add_schema(&mut decoder, 1, &schema);

    let message = [&[0, 0, 0, 0, 1], bytes].concat();
    let read = decoded(&decoder, None, Some(&message)).map(|mut values| values.remove(0));
    assert_eq!(read.map_err(|error| error.to_string()), expected.map_err(str::to_owned), "{field_type}");
}

#[test]
fn converts_avro_types_to_parameter_types() {
    let millis = r#"{"type":"long","logicalType":"timestamp-millis"}"#;
    check("\"int\"", &[4], Type::BigInt, Ok(Value::BigInt(2)));
    check("\"long\"", &[3], Type::TinyInt, Ok(Value::TinyInt(-2)));
    check("\"long\"", &[4], Type::Float, Ok(Value::Float(2.0)));
    check("\"long\"", &[4], Type::Timestamp, Ok(Value::Timestamp(2)));
    check(millis, &[4], Type::Timestamp, Ok(Value::Timestamp(2_000)));
    check(millis, &[4], Type::BigInt, Ok(Value::BigInt(2)));
    check(
        r#"{"type":"int","logicalType":"date"}"#,
        &[2],
        Type::Timestamp,
        Ok(Value::Timestamp(86_400_000_000)),
    );
    check("\"double\"", &1.5f64.to_le_bytes(), Type::Float, Ok(Value::Float(1.5)));
    check("\"float\"", &3f32.to_le_bytes(), Type::Integer, Ok(Value::Integer(3)));
    check("\"boolean\"", &[1], Type::TinyInt, Ok(Value::TinyInt(1)));
    check("\"string\"", &[4, b'1', b'7'], Type::SmallInt, Ok(Value::SmallInt(17)));
    check("\"bytes\"", &[2, 0xff], Type::Varbinary { max: 9 }, Ok(Value::Varbinary(vec![0xff])));
    check(
        r#"["string",{"type":"enum","name":"e","symbols":["A","B"]}]"#,
        &[2, 2],
        VARCHAR_DEFAULT,
        Ok(Value::Varchar("B".to_owned())),
    );

    let price = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    check(price, &[4, 0xff, 0x38], Type::Decimal, Ok(Value::Decimal(Decimal(-2_000_000_000_000))));
    let fine = r#"{"type":"fixed","name":"f","size":2,"logicalType":"decimal","precision":14,"scale":13}"#;
    check(fine, &[0, 20], Type::Decimal, Ok(Value::Decimal(Decimal(2))));
    let inexact = "parameter p (position 0): 0.0000000000015 has more than the 12 decimal places of a \
                   DECIMAL; round it, or declare the column as numeric(p, s)";
    check(fine, &[0, 15], Type::Decimal, Err(inexact));
    check(r#""double""#, &1.5e-12_f64.to_le_bytes(), Type::Decimal, Err(inexact));
    check(r#""float""#, &19.99_f32.to_le_bytes(), Type::Decimal, Ok(Decimal::new(1999, 2).into()));
}

#[test]
fn invalid_records_report_errors() {
    let name = "parameter p (position 0): ";
    let err = |reason: &str| format!("{name}{reason}");
    check("\"double\"", &1.5f64.to_le_bytes(), Type::Integer, Err(&err("cannot convert '1.5' to INTEGER")));
    check(
        "\"long\"",
        &[0x80, 0x80, 0x80, 0x80, 0x20],
        Type::Integer,
        Err(&err("4294967296 is out of range for INTEGER")),
    );
    check("\"int\"", &[0x80], Type::Integer, Err("value: field P: unexpected end of input"));
    check("\"int\"", &[0xff; 10], Type::Integer, Err("value: field P: Overflow when decoding integer value"));
    check(
        "\"string\"",
        &[200, 1, 1],
        VARCHAR_DEFAULT,
        Err("value: field P: unexpected end of input: need 100 bytes, found 1"),
    );
    check("\"string\"", &[1], VARCHAR_DEFAULT, Err("value: field P: invalid length -1"));
    check("\"string\"", &[2, 0xff], VARCHAR_DEFAULT, Err("value: field P: Invalid utf-8 string"));
    check("[\"null\",\"int\"]", &[0], Type::Integer, Err(&err("must not be NULL")));
    check("[\"null\",\"int\"]", &[4], Type::Integer, Err("value: field P: Union index 2 out of bounds: 2"));
    check("\"boolean\"", &[2], Type::TinyInt, Err("value: field P: 2 is not a valid boolean"));
    check("\"int\"", &[2, 0], Type::Integer, Err("value: 1 unexpected bytes after the record"));
    check(
        r#"{"type":"array","items":"int"}"#,
        &[0],
        Type::Integer,
        Err(&err(crate::parameter::NESTED_ARRAY)),
    );
}

#[test]
fn new_field_counts_as_a_rename_only_if_it_could_hold_the_missing_value() {
    let record = r#"{"type":"record","name":"d","fields":[{"name":"os","type":"int"}]}"#;
    let map = r#"{"type":"map","values":"int"}"#;
    for (missing, added, is_rename) in [
        ("amount", r#""int""#, true),
        ("amount", r#"{"type":"array","items":"int"}"#, false),
        ("amount", map, false),
        ("device_os", map, true),
        ("amount", record, false),
        ("device_os", record, true),
    ] {
        let parameters = [Parameter { nullable: true, omittable: true, ..parameter(missing, Type::Integer) }];
        let mut decoder = Decoder::new(&parameters, &options(&[("topic.format", "avro")])).unwrap();
        let field = format!(r#"{{"name":"new","type":["null",{added}]}}"#);
        add_schema(&mut decoder, 1, &format!(r#"{{"type":"record","name":"r","fields":[{field}]}}"#));

        let outcome = decoded(&decoder, None, Some(&[0, 0, 0, 0, 1, 0]));
        assert_eq!(outcome.is_err(), is_rename, "{missing}, {added}: {outcome:?}");
    }
}

#[test]
fn fields_are_found_by_name() {
    let parameters =
        [parameter("a", Type::Integer), Parameter { nullable: true, ..parameter("b", Type::Integer) }];
    let mut decoder = Decoder::new(&parameters, &options(&[("topic.format", "avro")])).unwrap();
    let schema = |fields: &str| format!(r#"{{"type":"record","name":"r","fields":[{fields}]}}"#);
    add_schema(
        &mut decoder,
        1,
        &schema(r#"{"name":"B","type":"int"},{"name":"x","type":"string"},{"name":"A","type":"int"}"#),
    );
    add_schema(&mut decoder, 2, &schema(r#"{"name":"A","type":"int"}"#));
    add_schema(&mut decoder, 3, &schema(r#"{"name":"b","type":"int"}"#));
    add_schema(&mut decoder, 4, &schema(r#"{"name":"a","type":"int"},{"name":"A","type":"int"}"#));

    let check = |message: &[u8], expected: Result<Vec<Value>, &str>| {
        let read = decoded(&decoder, None, Some(message)).map_err(|error| error.to_string());
        assert_eq!(read, expected.map_err(str::to_owned));
    };
    check(&[0, 0, 0, 0, 1, 2, 2, b'?', 4], Ok(vec![Value::Integer(2), Value::Integer(1)]));
    let removed = "parameter b (position 1): the record's schema has no such field; add it, or set the topic \
                   property unknown_fields=ignore";
    check(&[0, 0, 0, 0, 2, 2], Err(removed));
    check(&[0, 0, 0, 0, 3, 2], Err("parameter a (position 0): the record has no such field"));
    check(&[0, 0, 0, 0, 4, 2, 2], Err("value: parameter a (position 0) is specified more than once"));
    check(&[0, 0, 0, 0, 1, 2, 9, b'?', 4], Err("value: field x: invalid length -5"));
    check(&[0, 0, 0, 0, 5], Err("value: unknown schema ID 5"));
    check(&[1, 0, 0, 0, 5], Err("value: missing Confluent header: expected a zero byte and a schema ID"));
    check(b"{}", Err("value: missing Confluent header: expected a zero byte and a schema ID"));
}

#[test]
fn invalid_schemas_report_errors() {
    let check = |text: &str, expected: &str| {
        let error = parse(text).err().unwrap();
        assert!(error.contains(expected), "{error}");
    };
    check("7", "expected a string, array or object, found 7");
    check("\"missing\"", "unknown type \"missing\"");
    check(r#"{"type":"record","name":"r"}"#, "r: missing attribute \"fields\"");
    check(r#"{"type":"record","name":"1","fields":[]}"#, "Invalid schema name 1");
    check(
        r#"{"type":"record","name":"r","fields":[{"name":"a","type":"int"},{"name":"a","type":"int"}]}"#,
        "Duplicate field name a",
    );
    check(
        r#"{"type":"record","name":"r","fields":[{"name":"a","type":"int","default":"x"}]}"#,
        "r.a: default value \"x\" does not match the field's type",
    );
    check(r#"["int",["null"]]"#, "directly contain a union");
    check(r#"["int","int"]"#, "duplicate types");
    check("{", "invalid JSON");
}

#[test]
fn compatibility_follows_schema_resolution() {
    let record =
        |fields: &str| parse(&format!(r#"{{"type":"record","name":"r","fields":[{fields}]}}"#)).unwrap();
    let check = |reader: &str, writer: &str, expected: &[&str]| {
        let found = incompatibilities(&record(reader), &record(writer));
        assert_eq!(
            found.iter().map(|found| found.kind).collect::<Vec<_>>(),
            expected,
            "{reader} from {writer}"
        );
    };

    let base = r#"{"name":"a","type":"int"}"#;
    let with_default = r#"{"name":"a","type":"int"},{"name":"b","type":["null","string"],"default":null}"#;
    let without = r#"{"name":"a","type":"int"},{"name":"b","type":"string"}"#;
    check(base, base, &[]);
    check(with_default, base, &[]);
    check(base, with_default, &[]);
    check(without, base, &["READER_FIELD_MISSING_DEFAULT_VALUE"]);
    check(without, with_default, &["TYPE_MISMATCH"]);
    check(with_default, without, &[]);
    check(r#"{"name":"a","type":"long"}"#, base, &[]);
    check(base, r#"{"name":"a","type":"long"}"#, &["TYPE_MISMATCH"]);
    check(r#"{"name":"z","aliases":["a"],"type":"double"}"#, base, &[]);
    check(r#"{"name":"a","type":["null","string"]}"#, base, &["MISSING_UNION_BRANCH"]);

    let symbols =
        |list: &str| format!(r#"{{"name":"e","type":{{"type":"enum","name":"E","symbols":[{list}]}}}}"#);
    check(&symbols(r#""A""#), &symbols(r#""A","B""#), &["MISSING_ENUM_SYMBOLS"]);
    check(&symbols(r#""A","B""#), &symbols(r#""A""#), &[]);

    let node = r#"{"name":"next","type":["null","r"],"default":null}"#;
    check(node, node, &[]);
    let stop = r#"{"type":"record","name":"stop","fields":[]}"#;
    let both = format!(r#"{{"name":"from","type":{stop}}},{{"name":"to","type":"stop"}}"#);
    check(&format!(r#"{{"name":"to","type":{stop}}}"#), &both, &[]);
    check(
        r#"{"name":"to","type":{"type":"record","name":"halt","aliases":["stop"],"fields":[]}}"#,
        &both,
        &[],
    );
    check(r#"{"name":"to","type":{"type":"record","name":"halt","fields":[]}}"#, &both, &["NAME_MISMATCH"]);
}

#[test]
fn mutated_records_and_schemas() {
    let table = table(EVERY_TYPE);
    let options = options(&[("topic.format", "avro")]);
    let encoder = Encoder::new(&table, &[], &options).unwrap();
    let schema = encoder.value_schema().unwrap().to_owned();
    let mut decoder = Decoder::new(&parameters_of(&table), &options).unwrap();
    add_schema(&mut decoder, 0, &schema);

    let mut random = SmallRng::seed_from_u64(32);
    for _ in 0..1_000 {
        let mut message = Vec::new();
        encoder.value(row(&table, &any_row(&mut random, &table)).as_ref(), &mut message);
        for _ in 0..random.random_range(1..4) {
            let offset = random.random_range(5..=message.len());
            if random.random() {
                message.truncate(offset);
            } else if let Some(byte) = message.get_mut(offset) {
                *byte = random.random();
            }
        }

        let _ = decoded(&decoder, None, Some(&message));

        let mut text = schema.clone().into_bytes();
        let offset = random.random_range(0..text.len());
        text[offset] = b"\"{}[]:,xn0"[random.random_range(0..10)];

        let _ = crate::fuzz::schema(SchemaType::Avro, &text);
    }
}

/// Compares a long chain of nested records, and nested unions that differ only at the deepest level.
#[test]
fn comparison_of_complex_schemas_terminates() {
    let record =
        |name: &str, fields: &str| format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#);
    let chain = |bottom: &str| {
        let mut fields = format!(
            r#"{{"name":"f0","type":{}}}"#,
            record("R0", &format!(r#"{{"name":"x","type":"{bottom}"}}"#))
        );

        for number in 1..3_000 {
            let inner = format!(r#"{{"name":"x","type":"R{}"}}"#, number - 1);
            fields += &format!(r#",{{"name":"f{number}","type":{}}}"#, record(&format!("R{number}"), &inner));
        }
        parse(&record("top", &fields)).unwrap()
    };
    assert!(
        incompatibilities(&chain("int"), &chain("int")).is_empty(),
        "visited types must not add to the depth"
    );

    let pyramid = |bottom: &str| {
        let mut fields = String::new();
        for number in 0..60 {
            let of_level = |side: &str| {
                let field_type = match number {
                    0 => format!("\"{bottom}\""),
                    _ => format!(r#"["a.R{0}","b.R{0}"]"#, number - 1),
                };
                record(&format!("{side}.R{number}"), &format!(r#"{{"name":"x","type":{field_type}}}"#))
            };

            // Types must be defined before use, so the deepest level comes first.
            fields += &format!(
                r#"{{"name":"f{number}","default":null,"type":["null",{},{}]}},"#,
                of_level("a"),
                of_level("b")
            );
        }

        parse(&record("top", fields.trim_end_matches(','))).unwrap()
    };
    assert!(!incompatibilities(&pyramid("string"), &pyramid("int")).is_empty());
    assert!(incompatibilities(&pyramid("int"), &pyramid("int")).is_empty());
}

#[test]
fn comparisons_of_one_request_share_a_work_limit() {
    let symbols: Vec<_> = (0..20_000).map(|number| format!("s{number}")).collect();
    let schema =
        parse(&serde_json::json!({ "type": "enum", "name": "e", "symbols": symbols }).to_string()).unwrap();
    let mut work = Comparisons::default();
    assert!(work.incompatibilities(&schema, &schema).is_empty());

    let first = (0..1000).find_map(|_| work.incompatibilities(&schema, &schema).pop());
    assert_eq!(first.map(|found| found.kind), Some("TOO_COMPLEX"));
}

#[test]
fn decimals_are_written_in_their_shortest_form() {
    let table = table("CREATE TABLE t (a DECIMAL NOT NULL);");
    let encoder = Encoder::new(&table, &[], &options(&[("topic.format", "avro")])).unwrap();
    let cases: [(i128, &[u8]); 5] =
        [(0, &[2, 0]), (127, &[2, 127]), (128, &[4, 0, 128]), (-128, &[2, 128]), (-129, &[4, 255, 127])];

    for (unscaled, expected) in cases {
        let mut value = Vec::new();
        encoder.value(row(&table, &[Value::Decimal(Decimal(unscaled))]).as_ref(), &mut value);
        assert_eq!(&value[5..], expected);
    }
}

#[test]
fn converts_wide_decimals_and_uuids() {
    let wide = |scale: u32| {
        format!(r#"{{"type":"bytes","logicalType":"decimal","precision":9999,"scale":{scale}}}"#)
    };
    let two_to_the_128 = [&[34, 1][..], &[0; 16]].concat();
    check(&wide(0), &two_to_the_128, Type::Float, Ok(Value::Float(2f64.powi(128))));
    check(&wide(1), &two_to_the_128, VARCHAR_DEFAULT, Ok("34028236692093846346337460743176821145.6".into()));
    check(
        &wide(0),
        &two_to_the_128,
        Type::Decimal,
        Err("parameter p (position 0): 340282366920938463463374607431768211456 is out of range for DECIMAL"),
    );

    let too_fine = "value: field P: a decimal has 1 bytes and scale 9999; the limits are 512 and 1000";
    check(&wide(9999), &[2, 1], Type::Decimal, Err(too_fine));
    check(
        r#"{"type":"bytes","logicalType":"big-decimal"}"#,
        &[6, 2, 7, 3],
        Type::Integer,
        Ok(Value::Integer(700)),
    );

    let uuid = r#"{"type":"fixed","name":"u","size":16,"logicalType":"uuid"}"#;
    check(uuid, &[0xab; 16], VARCHAR_DEFAULT, Ok("abababab-abab-abab-abab-abababababab".into()));
}

#[test]
fn nested_and_referenced_fields_are_selected_by_path() {
    let parameters = ["device_os", "device_id", "extras_k"].map(|name| parameter(name, Type::Integer));
    let mut decoder = Decoder::new(&parameters, &options(&[("topic.format", "avro")])).unwrap();

    // The library alone rejects this type's kind, its `doc` and its use from another namespace.
    let device = r#"{"type":"error","name":"Device","doc":null,"fields":[
        {"name":"OS","type":"int"},{"name":"id","type":"int"}]}"#;
    let event = r#"["null",{"type":"record","name":"a.Event","fields":[
        {"name":"device","type":["null","Device"]},{"name":"unused","type":{"type":"array","items":"Device"}},
        {"name":"device_id","type":"int"},{"name":"extras","type":{"type":"map","values":"int"}}]}]"#;
    let mut source = SchemaSource::new(SchemaType::Avro, event);
    source.references.push(("Device".to_owned(), device.to_owned()));
    decoder.add_schema(crate::SchemaId::Number(0), decoder.prepare_schema(&source));

    let read = |data: &[u8]| {
        decoded(&decoder, None, Some(&[&[0; 5], data].concat())).map_err(|error| error.to_string())
    };
    let data = [2, 2, 2, 4, 2, 6, 8, 0, 10, 4, 2, b'j', 12, 2, b'k', 14, 0];
    assert_eq!(read(&data).unwrap(), [1, 5, 7].map(Value::Integer));
    assert_eq!(read(&data[..3]).unwrap_err(), "value: field device.id: unexpected end of input");
    assert_eq!(read(&[0]).unwrap_err(), "value: the top-level type must be a record");
}

#[test]
fn renamed_fields_match_by_alias_unless_another_field_has_the_name() {
    let parameters = ["amount", "device_os", "id"].map(|name| parameter(name, Type::Integer));
    let mut decoder = Decoder::new(&parameters, &options(&[("topic.format", "avro")])).unwrap();
    let event = r#"{"type":"record","name":"Event","fields":[
        {"name":"total","aliases":["sum","amount"],"type":"int"},
        {"name":"client","aliases":["device"],"type":{"type":"record","name":"Client","fields":[
            {"name":"system","aliases":["os"],"type":"int"}]}},
        {"name":"old_id","aliases":["id"],"type":"int"},{"name":"id","type":"int"}]}"#;
    add_schema(&mut decoder, 0, event);

    let values = decoded(&decoder, None, Some(&[0, 0, 0, 0, 0, 2, 4, 6, 8]));
    assert_eq!(values.unwrap(), [1, 2, 4].map(Value::Integer));
}

#[test]
fn hostile_records_are_rejected_with_bounded_work() {
    let rejected = |field_type: &str, bytes: &[u8], reason: &str| {
        check(field_type, bytes, Type::Integer, Err(&format!("value: field {reason}")));
    };
    let billion = [0x80, 0xa8, 0xd6, 0xb9, 0x07];
    let empty = "P: the record has too many empty values; the limit is 8 per byte";
    rejected(r#"{"type":"array","items":"null"}"#, &billion, empty);

    let truncated = "P: unexpected end of input: need 1000000000 bytes, found 0";
    rejected(r#""bytes""#, &billion, truncated);
    rejected(r#"{"type":"map","values":"int"}"#, &[&[2][..], &billion].concat(), truncated);
    rejected(r#"{"type":"fixed","name":"f","size":1000000000}"#, &[], truncated);

    let deep = "P.P.P.P.P.P.P.P: values are nested more than 128 levels deep";
    rejected(r#""r""#, &[], deep);
    rejected(r#"["null","r"]"#, &[2; 10_000], deep);
}

#[test]
fn eviction_counts_references_and_spares_clones() {
    let mut decoder =
        Decoder::new(&[parameter("a", Type::Integer)], &options(&[("topic.format", "avro")])).unwrap();
    let text = r#"{"type":"record","name":"r","fields":[{"name":"a","type":"int"}]}"#;
    let references = vec![("r".to_owned(), format!("{text:20000}"))];
    let source = SchemaSource { references, ..SchemaSource::new(SchemaType::Avro, r#""r""#) };
    decoder.add_schema(crate::SchemaId::Number(0), decoder.prepare_schema(&source));

    decoder.evict_schemas(21_000);
    let in_use = decoder.clone();
    decoder.evict_schemas(19_000);
    assert_eq!(
        decoded(&decoder, None, Some(&[0; 6])),
        Err(DecodeError::UnknownSchema { id: crate::SchemaId::Number(0) })
    );
    assert_eq!(decoded(&in_use, None, Some(&[0; 6])), Ok(vec![Value::Integer(0)]));
}

#[test]
fn booleans_and_uuids_round_trip_in_every_format() {
    let table = table("CREATE STREAM s (a BOOLEAN NOT NULL, b BOOLEAN, c BOOLEAN, d UUID)");
    let values = [true.into(), false.into(), Value::Null, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11".into()];
    for (format, start) in
        [("avro", "\0\0\0\0\0\x01\x02\0\0"), ("csv", "true,false,,a0"), ("json", r#"{"A":true,"B":false,"#)]
    {
        let options = options(&[("topic.format", format)]);
        let encoder = Encoder::new(&table, &[], &options).unwrap();
        let mut decoder = Decoder::new(&parameters_of(&table), &options).unwrap();
        if let Some(schema) = encoder.value_schema() {
            add_schema(&mut decoder, 0, schema);
        }

        let mut message = Vec::new();
        encoder.value(row(&table, &values).as_ref(), &mut message);
        assert!(message.starts_with(start.as_bytes()), "{format}: {message:?}");
        assert_eq!(decoded(&decoder, None, Some(&message)).unwrap(), values);
    }
}
