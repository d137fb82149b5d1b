//! Binary strings: their text formats, functions and hashes.

use super::{overlay_bounds, position, substring_length};
use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    functions::text::{check_length, text},
    postgres::{Entry, invalid_input},
};
use base64::{
    Engine, alphabet,
    engine::{GeneralPurpose, general_purpose::PAD},
};
use md5::{Digest, Md5};
use ring::digest::{SHA256, SHA384, SHA512, digest};

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// The number of bytes that fill one line of base64.
const BASE64_LINE_BYTES: usize = 57;

/// The whitespace that is allowed in encoded data.
const SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

pub(super) const PLAIN: &[Entry] = &[
    ("||", "bytea, bytea -> bytea", |args| binary(&[args[0].as_bytes(), args[1].as_bytes()].concat())),
    ("length", "bytea -> int4", |args| Ok((args[0].as_bytes().len() as i64).into())),
    ("substring substr", "bytea, int4, int4? -> bytea", |args| {
        let count = args.get(2).map_or(Ok(i64::MAX), |count| substring_length(count.integer()))?;
        binary(slice(&args[0], args[1].integer(), count))
    }),
    ("overlay", "bytea, bytea, int4, int4? -> bytea", |args| {
        let (before, after) = overlay_bounds(args, args[1].as_bytes().len() as i64)?;
        binary(&[slice(&args[0], 1, before), args[1].as_bytes(), slice(&args[0], after, i64::MAX)].concat())
    }),
    ("position", "bytea, bytea -> int4", |args| Ok(position(&latin1(&args[0]), &latin1(&args[1])))),
    ("get_byte", "bytea, int4 -> int4", |args| match slice(&args[0], args[1].integer() + 1, 1) {
        [byte] => Ok(i64::from(*byte).into()),
        _ => Err(SqlError::coded("2202E", format!("byte index {} is out of range", args[1]))),
    }),
    ("md5", "text|bytea -> text", |args| text(&encode_hex(&Md5::digest(args[0].as_bytes())))),
    ("sha256", "bytea -> bytea", |args| binary(digest(&SHA256, args[0].as_bytes()).as_ref())),
    ("sha384", "bytea -> bytea", |args| binary(digest(&SHA384, args[0].as_bytes()).as_ref())),
    ("sha512", "bytea -> bytea", |args| binary(digest(&SHA512, args[0].as_bytes()).as_ref())),
    ("encode", "bytea, text -> text", |args| match &*args[1].as_str().to_ascii_lowercase() {
        "hex" => text(&encode_hex(args[0].as_bytes())),
        "base64" => {
            let mut encoded = String::new();
            for line in args[0].as_bytes().chunks(BASE64_LINE_BYTES) {
                BASE64.encode_string(line, &mut encoded);
                if line.len() == BASE64_LINE_BYTES {
                    encoded.push('\n');
                }
            }
            text(&encoded)
        }
        "escape" => text(&encode_escape(args[0].as_bytes())),
        other => Err(unknown_encoding(other)),
    }),
    ("decode", "text, text -> bytea", |args| match &*args[1].as_str().to_ascii_lowercase() {
        "hex" => decode_hex(args[0].as_str()),
        "base64" => match BASE64.decode(args[0].as_str().replace(SPACE, "")) {
            Ok(bytes) => binary(&bytes),
            Err(error) => Err(SqlError::coded("22023", format!("invalid base64 data: {error}"))),
        },
        "escape" => decode_escape(args[0].as_str()),
        other => Err(unknown_encoding(other)),
    }),
    ("convert_to", "text, text -> bytea", |args| {
        require_utf8(&args[1])?;
        binary(args[0].as_bytes())
    }),
    ("convert_from", "bytea, text -> text", |args| {
        require_utf8(&args[1])?;
        let decoded = std::str::from_utf8(args[0].as_bytes()).ok().filter(|decoded| !decoded.contains('\0'));
        text(decoded.ok_or_else(|| SqlError::coded("22021", "invalid byte sequence for encoding UTF8"))?)
    }),
];

/// Parses a binary string in the hex or escape format.
///
/// # Errors
///
/// Fails if the text is malformed.
pub(crate) fn bytea_input(text: &str) -> Result<Datum> {
    text.strip_prefix("\\x").map_or_else(|| decode_escape(text), decode_hex)
}

/// Formats a binary string in the hex format.
pub fn bytea_output(bytes: &[u8]) -> String {
    format!("\\x{}", encode_hex(bytes))
}

fn binary(bytes: &[u8]) -> Result<Datum> {
    check_length(bytes.len())?;
    Ok(Datum::Binary(bytes.into()))
}

fn slice(datum: &Datum, from: i64, count: i64) -> &[u8] {
    let index = |position: i64| (position - 1).clamp(0, datum.as_bytes().len() as i64) as usize;
    &datum.as_bytes()[index(from)..index(from.saturating_add(count))]
}

/// Maps each byte to a character, so that string algorithms apply.
pub(super) fn latin1(datum: &Datum) -> String {
    datum.as_bytes().iter().copied().map(char::from).collect()
}

fn encode_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

fn decode_hex(text: &str) -> Result<Datum> {
    let invalid = || {
        SqlError::coded(
            "22023",
            format!("invalid hexadecimal data '{text:.40}'; expected two digits per byte"),
        )
    };

    let mut bytes = Vec::new();
    let mut digits = text.chars();
    while let Some(high) = digits.find(|character| !SPACE.contains(character)) {
        let pair = high.to_digit(16).zip(digits.next().and_then(|low| low.to_digit(16)));
        bytes.push(pair.map(|(high, low)| (16 * high + low) as u8).ok_or_else(invalid)?);
    }

    binary(&bytes)
}

fn encode_escape(bytes: &[u8]) -> String {
    let mut encoded = String::new();
    for &byte in bytes {
        match byte {
            b'\\' => encoded += "\\\\",
            1..128 => encoded.push(byte.into()),
            _ => encoded += &format!("\\{byte:03o}"),
        }
    }

    encoded
}

fn decode_escape(text: &str) -> Result<Datum> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    loop {
        let (byte, length) = match *rest {
            [] => return binary(&bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', ..] => {
                (64 * (high - b'0') + 8 * (middle - b'0') + (low - b'0'), 4)
            }
            [b'\\', ..] => return Err(invalid_input(SqlType::Binary, text)),
            [byte, ..] => (byte, 1),
        };

        bytes.push(byte);
        rest = &rest[length..];
    }
}

fn unknown_encoding(name: &str) -> SqlError {
    SqlError::coded("22023", format!("unrecognized encoding '{name:.40}'; expected base64, escape or hex"))
}

fn require_utf8(encoding: &Datum) -> Result<()> {
    match &*encoding.as_str().to_ascii_lowercase() {
        "utf8" | "utf-8" => Ok(()),
        _ => Err(SqlError::unsupported("an encoding other than UTF8")),
    }
}
