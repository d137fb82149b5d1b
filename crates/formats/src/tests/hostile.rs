//! Tests that malformed input never causes a panic, and that errors identify the offending field.

use super::*;
use crate::{Encoder, Format, fuzz, options::CsvOptions};
use rand::SeedableRng;

const ROUNDS: usize = 4_000;

/// Applies a few random edits that replace, delete, insert, truncate or duplicate bytes.
fn mutate(random: &mut SmallRng, message: &mut Vec<u8>) {
    for _ in 0..random.random_range(1..4) {
        let offset = random.random_range(0..=message.len());
        match random.random_range(0..5) {
            0 if offset < message.len() => message[offset] = random.random(),
            1 if offset < message.len() => {
                message.remove(offset);
            }
            2 => message.insert(offset, b",\"\\{}[]:\n-0e.\0\xff"[random.random_range(0..15)]),
            3 => message.truncate(offset),
            _ => {
                let piece = message[offset..(offset + 8).min(message.len())].to_vec();
                message.splice(offset..offset, piece);
            }
        }
    }
}

#[test]
fn mutated_messages() {
    let table = table(EVERY_TYPE);
    let mut random = SmallRng::seed_from_u64(21);
    for (format, target) in [(Format::Csv, fuzz::csv as fn(&[u8]) -> _), (Format::Json, fuzz::json)] {
        let options = Options { value_format: format, input_format: format, ..Options::default() };
        let encoder = Encoder::new(&table, &[], &options).unwrap();
        let decoder = Decoder::new(&parameters_of(&table), &options).unwrap();
        let mut rejected = 0;

        for _ in 0..ROUNDS {
            let mut message = Vec::new();
            encoder.value(row(&table, &any_row(&mut random, &table)).as_ref(), &mut message);
            mutate(&mut random, &mut message);

            let _ = target(&message);
            if let Err(error) = decoded(&decoder, None, Some(&message)) {
                rejected += 1;
                let text = error.to_string();
                let is_named = text.starts_with("value: ")
                    || parameters_of(&table).iter().any(|parameter| text.contains(&parameter.name));
                assert!(is_named, "{text}");
                assert!(text.len() < 400, "{text}");
            }
        }

        assert!(rejected > ROUNDS / 10, "{format:?}: {rejected}");
    }
}

#[test]
fn random_bytes() {
    let mut random = SmallRng::seed_from_u64(22);
    for _ in 0..ROUNDS {
        let message: Vec<u8> = (0..random.random_range(0..60)).map(|_| random.random()).collect();
        let _ = fuzz::csv(&message);
        let _ = fuzz::json(&message);
    }

    let _ = fuzz::json(&b"[".repeat(100_000));
    let _ = fuzz::json(&b"{\"a\":".repeat(100_000));
    let _ = fuzz::csv(&b"\"".repeat(100_001));
    let _ = fuzz::csv(&b",".repeat(100_000));
}

/// Splits a CSV record one character at a time, as a reference implementation.
fn naive_split(text: &str, csv: &CsvOptions) -> Option<Vec<String>> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut quoted = false;
    let mut was_quoted = false;
    let mut characters = text.chars().peekable();

    while let Some(character) = characters.next() {
        if quoted {
            if character != char::from(csv.quote) || characters.next_if_eq(&character).is_some() {
                field.push(character);
            } else {
                quoted = false;
            }
        } else if character == char::from(csv.separator) {
            fields.push(std::mem::take(&mut field));
            was_quoted = false;
        } else if was_quoted || "\r\n".contains(character) {
            return None;
        } else if character == char::from(csv.quote) && field.is_empty() {
            quoted = true;
            was_quoted = true;
        } else {
            field.push(character);
        }
    }

    fields.push(field);
    (!quoted).then_some(fields)
}

#[test]
fn csv_splitting_matches_reference_implementation() {
    let csv = CsvOptions { trim_whitespace: false, null: Some("nil".to_owned()), ..CsvOptions::default() };
    let options = Options { csv: csv.clone(), ..Options::default() };
    let words = Type::Varchar { max: 50, in_bytes: false };
    let mut random = SmallRng::seed_from_u64(23);
    let mut accepted = 0;

    for _ in 0..20 * ROUNDS {
        let text: String = (0..random.random_range(0..9))
            .map(|_| ['a', ',', '"', ' ', '\n'][random.random_range(0..5)])
            .collect();
        let whole = text.strip_suffix('\n').unwrap_or(&text);
        let expected = naive_split(whole, &csv);

        let count = expected.as_ref().map_or(2, Vec::len);
        let parameters: Vec<_> = (0..count).map(|index| parameter(&format!("p{index}"), words)).collect();
        let read = decoded(&Decoder::new(&parameters, &options).unwrap(), None, Some(text.as_bytes()));
        let expected: Option<Vec<_>> =
            expected.map(|fields| fields.into_iter().map(Value::Varchar).collect());

        accepted += usize::from(expected.is_some());
        assert_eq!(read.as_ref().ok(), expected.as_ref(), "{text:?}: {read:?}");
    }

    assert!(accepted > ROUNDS);
}
