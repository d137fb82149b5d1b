//! Inputs that a decoder once failed on, each a test by what was wrong.

use crate::driver;

/// Gives the decoder an input, whose bytes are in hex; it must refuse it, and say this.
fn refuses(decoder: &str, hex: &str, said: &str) {
    let digits: Vec<u8> = hex.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| {
        let pair = std::str::from_utf8(pair).expect("hex digits");
        u8::from_str_radix(pair, 16).expect("hex digits")
    };
    let input: Vec<u8> = digits.chunks(2).map(byte).collect();
    refuses_bytes(decoder, &input, said);
}

fn accepts(decoder: &str, input: &str) {
    let answer = driver::attempt(tollgate_fuzz::find(decoder), input.as_bytes());
    assert_eq!(answer.as_deref(), Ok(tollgate_fuzz::ACCEPTED));
}

fn refuses_bytes(decoder: &str, input: &[u8], said: &str) {
    let answer = driver::attempt(tollgate_fuzz::find(decoder), input).expect("it neither panics nor hoards");
    assert!(answer.contains(said), "{answer}");
}

/// The subtraction before it overflowed.
#[test]
fn a_segment_whose_first_sequence_is_zero() {
    let segment = "01 c0040000 544f4c4c474c4f47 01000000 6da3b81d 0100000000000000 0000000000000000
        54474c0000000000 0000000000000000 0000000000000000 0000000000000000 50ffffff";
    refuses("log_segments", segment, "the segment's first sequence is none that a record has");
}

/// 1.4 MB were reserved for a field of a message of five bytes.
#[test]
fn a_raft_message_whose_length_lies() {
    refuses("raft_message", "a22ab3c069", "a field is longer than the message");
}

/// Each opened a group inside the one before, and each took a place on the stack.
#[test]
fn a_raft_message_of_nothing_but_groups() {
    refuses_bytes("raft_message", &[0x0b; 1 << 20], "a wire type that raft's messages do not use");
}

/// The parser made placeholders of them that nobody had numbered.
#[test]
fn sql_with_a_named_parameter() {
    refuses_bytes(
        "sql_text",
        b"UPSERT INTO stations VALUES (1, '', :0, 1)",
        ":0: parameters are written as ?",
    );
    refuses_bytes("sql_text", b"SELECT * FROM cards WHERE card_id = :x", ":x: parameters are written as ?");
}

/// What stood before each call was checked twice, and so the innermost of them 2⁴⁰ times.
#[test]
fn a_rule_of_calls_upon_calls() {
    accepts("rule_text", &format!("merchant{}.size() > 1", ".trim()".repeat(40)));
}

/// A dozen letters asked for a megabyte each.
#[test]
fn a_rule_of_many_large_patterns() {
    let patterns = (1..60).map(|width| format!("merchant.matches(r\"(\\w{{{width}}}){{9}}\")"));
    let rule = patterns.collect::<Vec<_>>().join(" || ");
    driver::attempt(tollgate_fuzz::find("rule_text"), rule.as_bytes()).expect("it does not hoard");
}

/// The last of them stands for 2⁴⁰ texts.
#[test]
fn a_pack_whose_definitions_double_each_other() {
    let definitions = (1..=40).map(|n| format!("t{n} = 't{0} + t{0}'\n", n - 1));
    let pack = format!(
        "==> schema.sql\nCREATE TABLE things (owner BIGINT NOT NULL, at TIMESTAMP NOT NULL, what VARCHAR(8),\n\
        action VARCHAR(8) NOT NULL);\nPARTITION TABLE things ON COLUMN owner;\n\
        ==> things.toml\npolicy = \"things\"\nprocedure = \"JudgeThing\"\n\
        event = {{ table = \"things\", time = \"at\" }}\notherwise = {{ action = \"PASS\" }}\n\
        [let]\nt0 = 'what + \"a\"'\n{}\
        [[rule]]\nname = \"long\"\nwhen = 't40.size() > 5'\naction = \"STOP\"\n",
        definitions.collect::<String>()
    );
    refuses_bytes("rule_pack", pack.as_bytes(), "the expression is too large");
}
