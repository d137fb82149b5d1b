//! Small inputs built to cost as much as possible. Random mutation rarely finds these shapes, because they
//! need distinct names or references that stay valid.

use crate::{driver, memory};
use serde_json::{Value as Json, json};
use tollgate_api_http::decoded_bytes;

fn record(name: &str, fields: impl IntoIterator<Item = Json>) -> Json {
    json!({ "type": "record", "name": name, "fields": Json::from_iter(fields) })
}

fn check_schema(schema: &Json) -> String {
    driver::attempt(tollgate_fuzz::find("kafka_avro_schema"), schema.to_string().as_bytes()).unwrap()
}

#[test]
fn avro_defaults_with_exponential_backtracking_are_rejected() {
    let inner = record("b", [json!({ "name": "f", "type": ["a", "b"] })]);
    let default = (0..60).fold(json!(0), |value, _| json!({ "f": value }));
    let schema = record("a", [json!({ "name": "f", "type": ["a", inner], "default": default })]);
    assert!(check_schema(&schema).contains("steps to validate"));
}

#[test]
fn avro_namespace_is_not_copied_into_every_reference() {
    let fields = (0..1000).map(|number| json!({ "name": format!("f{number}"), "type": "a" }));
    let schema = record(&format!("{}.a", "n".repeat(50_000)), fields);
    assert!(check_schema(&schema).contains("the length of the full name"));
}

#[test]
fn avro_enum_symbols_are_not_copied_into_every_field() {
    let symbols = Json::from_iter((0..2000).map(|number| format!("s{number}")));
    let first = json!({ "name": "f", "type": { "type": "enum", "name": "e", "symbols": symbols } });
    let others = (0..2000).map(|number| json!({ "name": format!("f{number}"), "type": "e" }));
    assert_eq!(check_schema(&record("a", [first].into_iter().chain(others))), tollgate_fuzz::ACCEPTED);
}

#[test]
fn json_body_reservation_covers_parsed_size() {
    let values =
        ["0", "\"\"", "\"\\\"\"", "[]", "[0]", "[[[[0]]]]", "{}", "{\"\":0}", "{\"\":{\"\":{\"\":0}}}"];
    for (value, count) in values.into_iter().flat_map(|value| [1, 5, 897, 1025].map(|count| (value, count))) {
        let members: Vec<_> = (0..count).map(|key| format!("\"{key}\":{value}")).collect();
        for body in [format!("[{}]", vec![value; count].join(",")), format!("{{{}}}", members.join(","))] {
            let bytes = body.as_bytes();
            let cost = memory::measure(bytes, || drop(serde_json::from_slice::<Json>(bytes).unwrap()));
            assert!(cost.peak_bytes <= decoded_bytes(bytes), "{} bytes for {body:.60}", cost.peak_bytes);
        }
    }
}
