//! Fuzz targets for the PostgreSQL port: frontend messages (a type byte and a body), the statements in them,
//! and parameter values.

use crate::{Decoder, outcome_of};
use tollgate_api_postgres::{
    command,
    message::{self, Format, Message, StartupPacket},
    value,
};
use tollgate_sql::SqlType;

/// OIDs of the types with distinct binary formats, including two array types.
const TYPES: [u32; 16] = [16, 17, 20, 21, 23, 25, 26, 700, 701, 1082, 1184, 1186, 1700, 1231, 1009, 0];

pub(super) const MESSAGE: Decoder = Decoder {
    name: "postgres_message",
    target: |bytes| match bytes {
        [] => "no message".to_string(),
        [0, body @ ..] => outcome_of(StartupPacket::read(body)),
        [b'p', body @ ..] => outcome_of(message::read_sasl_start(body)),
        [kind, body @ ..] => match Message::read(*kind, body) {
            Ok(Message::Query(text) | Message::Parse { text, .. }) => outcome_of(command::read_all(text)),
            other => outcome_of(other),
        },
    },
    seeds: || {
        let texts = [
            "begin read only, isolation level read committed; savepoint \"a\"\"\"; rollback to a; end",
            "set local a.b to E'\\t''', $x$;$x$; show time zone; reset all; discard all; deallocate \
             prepare a",
            "declare c binary no scroll cursor with hold for with a as (select 1) select 2; fetch forward \
             3 in c",
            "copy (select ')') to stdout with (format csv, delimiter ';', null '') /* /* */ */; copy a.b \
             (c) to stdout",
            "create procedure p as begin select case when a then 1 end; end; insert into t values ('ä')",
        ];

        let others: [&[u8]; 7] = [
            b"\0\0\x03\0\0user\0ann\0\0",
            b"\0\x04\xd2\x16\x2e12345678",
            b"pSCRAM-SHA-256\0\0\0\0\x03n,,",
            b"Pa\0select $1\0\0\x01\0\0\0\x14",
            b"Bp\0a\0\0\x01\0\x01\0\x02\0\0\0\x01x\xff\xff\xff\xff\0\0",
            b"DPp\0",
            b"Ep\0\0\0\0\x05",
        ];

        texts.map(|text| format!("Q{text}\0").into_bytes()).into_iter().chain(others.map(Vec::from)).collect()
    },
    dictionary: &[
        b"'",
        b"\"",
        b"$$",
        b"E'",
        b"\\",
        b"/*",
        b"--",
        b"(",
        b")",
        b";",
        b"\0",
        b"\xc3\xa4",
        b"\xff\xff",
    ],
    memory_base_bytes: 512 << 10,
    memory_per_input_byte: 64,
};

pub(super) const VALUE: Decoder = Decoder {
    name: "postgres_value",
    target: |bytes| {
        let [choice, bytes @ ..] = bytes else { return "no value".to_string() };
        let format = if *choice < 128 { Format::Binary } else { Format::Text };
        let outcome = value::read(
            bytes,
            TYPES[usize::from(*choice) % TYPES.len()],
            format,
            &tollgate_sql::postgres::UTC,
        );

        if let Ok(datum) = &outcome {
            for format in [Format::Text, Format::Binary] {
                value::write(
                    &mut Vec::new(),
                    datum,
                    SqlType::from_datum(datum),
                    format,
                    &tollgate_sql::postgres::UTC,
                );
            }
        }

        outcome_of(outcome)
    },
    seeds: || {
        // The first lookup builds the process-wide index of zone names, which is not a cost of the input.
        tollgate_sql::postgres::datetime::find_zone("Europe/Vienna").expect("the zone exists");
        let seeds: [&[u8]; 7] = [
            b"\x09\0\0\0\x01",
            b"\x0a\0\0\0\x01\0\0\0\0",
            b"\x0b\0\0\0\0\0\0\0\x01\0\0\0\x02\0\0\0\x03",
            b"\x0c\0\x02\0\0\x40\0\0\x01\0\x07\x13\x88",
            b"\x0e\0\0\0\x01\0\0\0\x01\0\0\0\x19\0\0\0\x02\0\0\0\x01\0\0\0\x01a\xff\xff\xff\xff",
            b"\x8d{1.5,NULL}",
            b"\x8a2026-03-01 12:30:00+01",
        ];

        seeds.map(Vec::from).into()
    },
    dictionary: &[b"\x7f\xff", b"\x80\0", b"\xff\xff\xff\xff", b"\x27\x0f", b"{", b","],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 256,
};
