//! Regression tests for inputs that once made a decoder crash or use excessive resources.

use crate::driver;

/// Asserts that the decoder rejects a hex-encoded input with a message that contains `expected`.
fn assert_rejects_hex(decoder: &str, hex: &str, expected: &str) {
    let digits: Vec<u8> = hex.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| {
        let pair = std::str::from_utf8(pair).expect("hex digits");
        u8::from_str_radix(pair, 16).expect("hex digits")
    };
    let input: Vec<u8> = digits.chunks(2).map(byte).collect();
    assert_rejects(decoder, &input, expected);
}

fn assert_accepts(decoder: &str, input: &str) {
    let outcome = driver::attempt(tollgate_fuzz::find(decoder), input.as_bytes());
    assert_eq!(outcome.as_deref(), Ok(tollgate_fuzz::ACCEPTED));
}

fn assert_rejects(decoder: &str, input: &[u8], expected: &str) {
    let outcome =
        driver::attempt(tollgate_fuzz::find(decoder), input).expect("no panic or excessive allocation");
    assert!(outcome.contains(expected), "{outcome}");
}

/// Computing the previous sequence number underflowed.
#[test]
fn segment_with_first_sequence_zero() {
    let segment = "01 c0040000 544f4c4c474c4f47 01000000 6da3b81d 0100000000000000 0000000000000000
        54474c0000000000 0000000000000000 0000000000000000 0000000000000000 50ffffff";
    assert_rejects_hex("log_segments", segment, "first sequence number is out of range");
}

/// The target expected every restored group to exist.
#[test]
fn restored_group_that_never_had_a_member() {
    assert_accepts("kafka_group_state", "\x01\0\0\0\0\x01\0\0\x01\0\0\0\0\0\0\0\0");
}

/// A five-byte message caused a 1.4 MB allocation.
#[test]
fn raft_message_with_oversized_field_length() {
    assert_rejects_hex("raft_message", "a22ab3c069", "a field is longer than the message");
}

/// Nested protobuf groups overflowed the stack.
#[test]
fn raft_message_with_deeply_nested_groups() {
    assert_rejects("raft_message", &[0x0b; 1 << 20], "unsupported protobuf wire type");
}

/// Named parameters were parsed as placeholders but never assigned a position.
#[test]
fn sql_with_a_named_parameter() {
    assert_rejects(
        "sql_text",
        b"UPSERT INTO stations VALUES (1, '', :0, 1)",
        "invalid parameter :0; use ? or",
    );
    assert_rejects("sql_text", b"SELECT * FROM cards WHERE card_id = :x", "invalid parameter :x; use ? or");
}

/// Each method receiver was type-checked twice, so 40 chained calls took 2⁴⁰ steps.
#[test]
fn rule_with_long_method_chain() {
    assert_accepts("rule_text", &format!("merchant{}.size() > 1", ".trim()".repeat(40)));
}

/// Each of these short patterns allocated about a megabyte when compiled.
#[test]
fn rule_with_many_large_regexes() {
    let patterns = (1..60).map(|width| format!("merchant.matches(r\"(\\w{{{width}}}){{9}}\")"));
    let rule = patterns.collect::<Vec<_>>().join(" || ");
    driver::attempt(tollgate_fuzz::find("rule_text"), rule.as_bytes()).expect("no excessive allocation");
}

/// Each definition doubles the previous one, so the last expands to 2⁴⁰ strings.
#[test]
fn pack_with_exponentially_expanding_definitions() {
    let definitions = (1..=40).map(|level| format!("t{level} = 't{0} + t{0}'\n", level - 1));
    let pack = format!(
        "==> schema.sql\nCREATE TABLE things (owner BIGINT NOT NULL, at TIMESTAMP NOT NULL, what VARCHAR(8),\n\
        action VARCHAR(8) NOT NULL);\nPARTITION TABLE things ON COLUMN owner;\n\
        ==> things.toml\npolicy = \"things\"\nprocedure = \"JudgeThing\"\n\
        event = {{ table = \"things\", time = \"at\" }}\notherwise = {{ action = \"PASS\" }}\n\
        [let]\nt0 = 'what + \"a\"'\n{}\
        [[rule]]\nname = \"long\"\nwhen = 't40.size() > 5'\naction = \"STOP\"\n",
        definitions.collect::<String>()
    );
    assert_rejects("rule_pack", pack.as_bytes(), "expression is too large");
}
