//! Finds the subject's key in free text and in records that have no schema.

use serde_json::{Map, Value as Json};
use std::{borrow::Cow, collections::BTreeSet};
use tollgate_schema::mask::STARS;

/// The minimum key length for free-text search. Shorter keys would match by coincidence.
pub(super) const WORD_BYTES_MIN: usize = 5;

/// Returns whether a key is unlikely to occur in any text by coincidence.
pub(super) fn is_distinctive(key: &str) -> bool {
    key.len() >= WORD_BYTES_MIN && key.parse::<i64>().is_err()
}

pub(super) fn mentions(reason: Option<&str>, word: Option<&str>) -> bool {
    reason.zip(word).is_some_and(|(reason, word)| has_word(reason, word))
}

/// Returns whether `text` contains `word` as a whole word.
pub(super) fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(char::is_alphanumeric)
            && !text[start + word.len()..].starts_with(char::is_alphanumeric)
    })
}

/// Returns the positions at which `text` has `key`, other than as part of a longer key such as `jo.KEY`.
fn key_positions(text: &str, key: &str) -> impl Iterator<Item = usize> {
    fn continues(mut neighbors: impl Iterator<Item = char>) -> bool {
        match neighbors.next() {
            Some('.' | '-' | '_' | '+' | '@') => neighbors.next().is_some_and(char::is_alphanumeric),
            other => other.is_some_and(char::is_alphanumeric),
        }
    }

    text.match_indices(key).map(|(start, _)| start).filter(move |start| {
        !continues(text[..*start].chars().rev()) && !continues(text[start + key.len()..].chars())
    })
}

/// Like [`has_word`], but strict enough to justify a change to another customer's data.
pub(super) fn has_key(text: &str, key: &str) -> bool {
    key_positions(text, key).next().is_some()
}

/// Replaces the occurrences that [`has_key`] finds with asterisks.
pub(super) fn without_key(text: &str, key: &str) -> String {
    let mut redacted = String::new();
    let mut copied = 0;
    for start in key_positions(text, key) {
        redacted.extend([&text[copied..start], STARS]);
        copied = start + key.len();
    }

    redacted + &text[copied..]
}

/// The test for whether a Kafka record is about the subject.
#[derive(Default)]
pub struct RecordFilter {
    /// The spellings of the key.
    pub(super) keys: BTreeSet<String>,
    /// The names of the columns that hold the key.
    pub(super) fields: Vec<String>,
    /// The personal strings of the subject's events. Other customers can have them too.
    pub(super) texts: BTreeSet<String>,
}

impl RecordFilter {
    /// Returns whether the key, the value or a header of a record has the subject's key.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        let content = Content::new(bytes);
        let is_in_field = |key: &str| {
            let is_key =
                |value: &Json| value == key || value.as_number().is_some_and(|id| id.to_string() == key);
            self.key_fields(bytes).iter().any(is_key)
        };

        self.keys.iter().any(|key| content.has(key) || content.text.contains(key) && is_in_field(key))
    }

    /// Returns whether the value of a record has one of the subject's strings, and names no other entity. The
    /// record must not [match](RecordFilter::matches).
    pub fn is_stray(&self, bytes: &[u8]) -> bool {
        let content = Content::new(bytes);
        let is_missing =
            |value: &Json| value.is_null() || value.as_str().is_some_and(|key| key.trim().is_empty());
        self.texts.iter().any(|text| content.has(text)) && self.key_fields(bytes).iter().all(is_missing)
    }

    /// Returns the values of the top-level JSON fields that are named like a key column.
    fn key_fields(&self, bytes: &[u8]) -> Vec<Json> {
        let object: Map<String, Json> = serde_json::from_slice(bytes).unwrap_or_default();
        let is_key_field = |name: &str| self.fields.iter().any(|field| field.eq_ignore_ascii_case(name));
        object.into_iter().filter(|(name, _)| is_key_field(name)).map(|(_, value)| value).collect()
    }
}

/// A part of a record, in an unknown format.
struct Content<'a> {
    text: Cow<'a, str>,
    is_binary: bool,
}

impl<'a> Content<'a> {
    fn new(bytes: &'a [u8]) -> Content<'a> {
        let is_binary = str::from_utf8(bytes).is_err() || bytes.iter().any(|byte| *byte < b'\t');
        Content { text: String::from_utf8_lossy(bytes), is_binary }
    }

    /// Returns whether `value` occurs, and is distinctive enough for that to mean something.
    fn has(&self, value: &str) -> bool {
        // In Avro and Protobuf, the bytes around a string can look like letters.
        self.text.contains(value) && is_distinctive(value) && (self.is_binary || has_key(&self.text, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_keys_of_other_customers_are_not_redacted() {
        let text = "ann@a.example, jo.ann@a.example, ann@a.example.org and (ann@a.example).";
        assert_eq!(
            without_key(text, "ann@a.example"),
            "****, jo.ann@a.example, ann@a.example.org and (****)."
        );
    }

    #[test]
    fn short_key_matches_only_in_its_own_field() {
        let keys = BTreeSet::from(["7".to_string(), "ann@a.example".to_string()]);
        let filter = RecordFilter { keys, fields: vec!["account".to_string()], texts: BTreeSet::new() };
        for (record, is_match) in [
            (r#"{"ACCOUNT": 7}"#, true),
            (r#"{"account": "7"}"#, true),
            (r#"{"account": 8, "cents": 7}"#, false),
            ("1,ann@a.example,2", true),
            ("1,joann@a.example,2", false),
            ("\0\0\0\0\x01Bann@a.exampleZ", true),
        ] {
            assert_eq!(filter.matches(record.as_bytes()), is_match, "{record}");
        }
    }

    #[test]
    fn personal_string_is_a_stray_unless_the_record_names_another_entity() {
        let texts = BTreeSet::from(["bob@a.example".to_string()]);
        let filter = RecordFilter { keys: BTreeSet::new(), fields: vec!["shop".to_string()], texts };
        for (record, is_stray) in [
            (r#"{"email": "bob@a.example"}"#, true),
            (r#"{"email": "bob@a.example", "shop": " "}"#, true),
            (r#"{"email": "bob@a.example", "shop": 8}"#, false),
            ("1,bob@a.example,2", true),
            ("1,jimbob@a.example,2", false),
        ] {
            assert_eq!(filter.is_stray(record.as_bytes()), is_stray, "{record}");
            assert!(!filter.matches(record.as_bytes()), "{record}");
        }
    }
}
