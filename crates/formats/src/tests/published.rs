//! Tests with messages from the published reference applications, and with invalid variants of them.

use super::*;
use crate::Encoder;
use tollgate_schema::timestamp::parse_timestamp;

fn train_parameters() -> [Parameter; 4] {
    [
        parameter("train_id", Type::Integer),
        parameter("station_id", Type::Integer),
        Parameter { nullable: true, ..parameter("activity_type", Type::TinyInt) },
        parameter("time", Type::Timestamp),
    ]
}

fn recharge_parameters() -> [Parameter; 3] {
    ["card_id", "amount", "station_id"].map(|name| parameter(name, Type::Integer))
}

fn payment_parameters() -> [Parameter; 4] {
    let text = Type::Varchar { max: 64, in_bytes: true };
    [
        parameter("transaction_id", text),
        parameter("account_id", text),
        parameter("amount", Type::Decimal),
        parameter("timestamp", Type::Float),
    ]
}

#[track_caller]
fn check(
    parameters: &[Parameter],
    properties: &[(&str, &str)],
    value: &str,
    expected: Result<&[Value], &str>,
) {
    let decoder = Decoder::new(parameters, &options(properties)).unwrap();
    let read = decoded(&decoder, None, Some(value.as_bytes())).map_err(|error| error.to_string());
    assert_eq!(read.as_deref().map_err(|error| &error[..]), expected, "{value}");
}

fn train(stamp: &str) -> [Value; 4] {
    let micros = parse_timestamp(stamp).unwrap();
    [Value::Integer(3), Value::Integer(17), Value::TinyInt(1), Value::Timestamp(micros)]
}

#[test]
fn trains() {
    fn check(value: &str, expected: Result<&[Value], &str>) {
        super::published::check(&train_parameters(), &[], value, expected);
    }

    let expected = train("2024-05-06 17:08:09.123456");
    check("3,17,1,2024-05-06 17:08:09.123456", Ok(&expected));
    check(" 3, 17 ,1,  2024-05-06 17:08:09.123456 \r\n", Ok(&expected));
    check("\"3\",\"17\", \"1\" ,\"2024-05-06 17:08:09.123456\"\n", Ok(&expected));
    check("3,17,1,1715015289123456", Ok(&expected));

    // The reference producer uses the 12-hour pattern `hh`, so 17:08 arrives as 05:08.
    check("3,17,1,2024-05-06 05:08:09.123456", Ok(&train("2024-05-06 05:08:09.123456")));
    check("3,17,1,2024-05-06 12:08:09.1", Ok(&train("2024-05-06 12:08:09.100000")));
    check("3,17,1,2024-05-06 12:08:09", Ok(&train("2024-05-06 12:08:09")));

    let mut without_activity = expected.clone();
    without_activity[2] = Value::Null;
    check("3,17,,2024-05-06 17:08:09.123456", Ok(&without_activity));
    check("3,17,\\N,2024-05-06 17:08:09.123456", Ok(&without_activity));
}

#[test]
fn recharges() {
    let expected = [Value::Integer(500_001), Value::Integer(2_000), Value::Integer(9)];
    check(&recharge_parameters(), &[], "500001,2000,9", Ok(&expected));

    let json = [("topic.format", "json")];
    check(&recharge_parameters(), &json, r#"{"card_id":500001,"amount":2000,"station_id":9}"#, Ok(&expected));
    check(
        &recharge_parameters(),
        &json,
        r#" { "STATION_ID" : "9", "Card_Id" : 500001.0, "amount":2e3 } "#,
        Ok(&expected),
    );
    check(&recharge_parameters(), &json, "[500001,2000,9]\n", Ok(&expected));
}

#[test]
fn payments() {
    let value =
        r#"{"transaction_id":"tx1001","account_id":"account123","amount":12000,"timestamp":1718000000.25}"#;
    let expected = [
        Value::Varchar("tx1001".to_owned()),
        Value::Varchar("account123".to_owned()),
        Value::Decimal(Decimal::from_integer(12_000)),
        Value::Float(1_718_000_000.25),
    ];
    check(&payment_parameters(), &[("producer.format.value", "json")], value, Ok(&expected));
}

#[test]
fn encodes_rows_as_csv_and_json() {
    let table = table(
        "CREATE STREAM trips PARTITION ON COLUMN card_id (trip_id VARCHAR, card_id INTEGER NOT NULL,
         entry_station INTEGER, entry_time TIMESTAMP, note VARCHAR(20), fare DECIMAL, raw VARBINARY(4));",
    );
    let values = [
        Value::Varchar("7_1".to_owned()),
        Value::Integer(7),
        Value::Null,
        Value::Timestamp(1_715_015_289_123_456),
        Value::Varchar("said \"hi\", left".to_owned()),
        Value::Decimal(Decimal(2_500_000_000_000)),
        Value::Varbinary(vec![0xAB, 1]),
    ];

    let check = |properties: &[(&str, &str)], expected: &str| {
        let encoder = Encoder::new(&table, &[0], &options(properties)).unwrap();
        let row = row(&table, &values);
        let mut value = Vec::new();
        encoder.value(row.as_ref(), &mut value);
        assert_eq!(String::from_utf8(value).unwrap(), expected);

        let mut key = Vec::new();
        assert!(encoder.key(row.as_ref(), &mut key));
        assert_eq!(key, b"7_1");
    };

    check(&[], r#"7_1,7,,2024-05-06 17:08:09.123456,"said ""hi"", left",2.500000000000,AB01"#);
    check(
        &[("config.csv.quoteAll", "true"), ("config.csv.null", "NULL"), ("config.csv.escape", "\\")],
        r#""7_1","7",NULL,"2024-05-06 17:08:09.123456","said \"hi\", left","2.500000000000","AB01""#,
    );
    check(
        &[("topic.format", "json")],
        r#"{"TRIP_ID":"7_1","CARD_ID":7,"ENTRY_STATION":null,"ENTRY_TIME":"2024-05-06 17:08:09.123456","NOTE":"said \"hi\", left","FARE":2.500000000000,"RAW":"AB01"}"#,
    );
}

#[test]
fn invalid_csv_reports_errors() {
    let check = |value: &str, expected| check(&recharge_parameters(), &[], value, Err(expected));
    check("1,2", "parameter station_id (position 2): missing from the value, which has 2 fields");
    check("1,2,3,4", "value: too many fields; expected 3, ending with station_id");
    check("1,2,3,", "value: too many fields; expected 3, ending with station_id");
    check("1,,3", "parameter amount (position 1): must not be NULL");
    check("", "parameter card_id (position 0): must not be NULL");
    check("1,\"\",3", "parameter amount (position 1): must not be empty");
    check("1,2.5,3", "parameter amount (position 1): cannot convert '2.5' to INTEGER");
    check("1,2147483648,3", "parameter amount (position 1): 2147483648 is out of range for INTEGER");
    check("1,-2147483648,3", "parameter amount (position 1): -2147483648 is out of range for INTEGER");
    check(
        "1,99999999999999999999999,3",
        "parameter amount (position 1): 99999999999999999999999 is out of range for INTEGER",
    );
    check("1,\"2,3", "parameter amount (position 1): unterminated quoted field");
    check("1,\"2\"x,3", "parameter amount (position 1): unexpected \"x,3\" after the closing quote");
    check(
        "1,2,3\n4,5,6",
        "parameter station_id (position 2): unquoted line break; a message must contain exactly one record",
    );

    let check =
        |value: &str, expected| super::published::check(&train_parameters(), &[], value, Err(expected));
    check(
        "1,2,3,today",
        "parameter time (position 3): cannot convert 'today' to TIMESTAMP: expected YYYY-MM-DD[ \
         hh:mm:ss[.ffffff]]",
    );
    check(
        "1,2,3,2024-02-30 01:00:00",
        "parameter time (position 3): cannot convert '2024-02-30 01:00:00' to TIMESTAMP: expected \
         YYYY-MM-DD[ hh:mm:ss[.ffffff]]",
    );
}

#[test]
fn invalid_json_reports_errors() {
    let json = [("topic.format", "json")];
    let check = |value: &str, expected| check(&recharge_parameters(), &json, value, Err(expected));
    check(
        r#"{"card_id":1,"amount":2}"#,
        "parameter station_id (position 2): missing from the value, which has 2 fields",
    );
    check("[1,2]", "parameter station_id (position 2): missing from the value, which has 2 fields");
    check("[1,2,3,4]", "value: too many fields; expected 3, ending with station_id");
    check(r#"{"card":1}"#, "value: unknown parameter \"card\"");
    check(
        r#"{"card_id":1,"CARD_ID":1}"#,
        "value: parameter card_id (position 0) is specified more than once",
    );
    check(
        r#"{"card_id":1.5,"amount":2,"station_id":3}"#,
        "parameter card_id (position 0): cannot convert '1.5' to INTEGER",
    );
    check(
        r#"{"card_id":1,"amount":1e10,"station_id":3}"#,
        "parameter amount (position 1): 10000000000 is out of range for INTEGER",
    );
    check(r#"{"card_id":1,"amount":null,"station_id":3}"#, "parameter amount (position 1): must not be NULL");
    check(
        r#"{"card_id":1,"amount":{"cents":1},"station_id":3}"#,
        "parameter amount (position 1): the field has nested fields; select one with a parameter named \
         <field>_<nested field>",
    );
    check(
        "7",
        "value: expected a JSON object or array: invalid type: integer `7`, expected an object or an \
         array at line 1 column 1",
    );
    check("{", "value: expected a JSON object or array: EOF while parsing an object at line 1 column 1");
    check("[1,2,3] x", "value: expected a JSON object or array: trailing characters at line 1 column 9");
}

#[test]
fn keys_and_tombstones() {
    let check = |parameters: &[Parameter],
                 properties: &[(&str, &str)],
                 key: Option<&str>,
                 value: Option<&str>,
                 expected| {
        let decoder = Decoder::new(parameters, &options(properties)).unwrap();
        let read = decoded(&decoder, key.map(str::as_bytes), value.map(str::as_bytes));
        assert_eq!(read.map_err(|error| error.to_string()), expected);
    };

    let parameters = recharge_parameters();
    let with_key = [("producer.parameters.includeKey", "true")];
    let json = [with_key[0], ("topic.format", "json")];
    let err = |text: &str| Err(text.to_owned());
    let expected = || Ok([1, 2, 3].map(Value::Integer).to_vec());

    check(&parameters, &[], Some("other"), Some("1,2,3"), expected());
    check(&parameters, &with_key, Some("1"), Some("2,3"), expected());
    check(&parameters, &json, Some("1"), Some(r#"{"amount":2,"station_id":3}"#), expected());
    check(
        &parameters,
        &json,
        Some("1"),
        Some(r#"{"card_id":1,"amount":2,"station_id":3}"#),
        err("value: parameter card_id (position 0) is specified more than once"),
    );
    check(
        &parameters,
        &with_key,
        None,
        Some("2,3"),
        err("key: expected parameter card_id (position 0), but the message has no key"),
    );
    check(
        &parameters,
        &with_key,
        Some("x"),
        Some("2,3"),
        err("parameter card_id (position 0): in the key: cannot convert 'x' to INTEGER"),
    );
    check(
        &parameters,
        &[],
        Some("1"),
        None,
        err("value: expected 3 parameters, but the message has no value"),
    );
    check(&parameters[..1], &with_key, Some("1"), None, Ok(vec![Value::Integer(1)]));
    check(&[], &[], None, None, Ok(vec![]));
    check(&[], &[], None, Some(""), Ok(vec![]));
    check(&[], &json, None, Some("{}"), Ok(vec![]));
    check(&[], &[], None, Some("x"), err("value: expected no fields, found \"x\""));
}

#[test]
fn nested_json_members_are_selected_by_path() {
    let parameters = ["a_b_c", "a_d"].map(|name| parameter(name, Type::Integer));
    let decoder = Decoder::new(&parameters, &options(&[("topic.format", "json")])).unwrap();
    let read = |text: &str| decoded(&decoder, None, Some(text.as_bytes())).map_err(|error| error.to_string());
    let expected = Ok(vec![Value::Integer(1), Value::Integer(2)]);
    assert_eq!(read(r#"{"A":{"b":{"c":1},"d":9},"a_d":2}"#), expected);
    assert!(read(r#"{"a":{"b_c":1},"a_b":{"c":1},"a_d":2}"#).unwrap_err().contains("more than once"));

    let evolved = r#"{"a":{"b_c":1,"d":2,"e":[{}]}}"#;
    assert_eq!(read(evolved).unwrap_err(), "value: unknown parameter \"e\"");
    assert_eq!(read(&format!("\0\0\0\0\x07{evolved}")), expected);
}
