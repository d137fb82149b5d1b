//! Determines whose a dead letter is. It has no schema, is often malformed, and has the key as its producer
//! spelled it.

use super::text::{has_key, is_distinctive};
use serde_json::{Deserializer, Map, Value as Json};
use std::collections::BTreeSet;
use tollgate_rules::model::Normalizer;

/// The characters between the values of a JSON or CSV record.
const SEPARATORS: [char; 7] = [',', ';', '|', '"', '\t', '\r', '\n'];

/// The relation of a record to the subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Own,
    /// The record has the subject's key, but nothing shows whose it is.
    Unowned,
    /// The record has the subject's key or personal strings, but may be someone else's.
    Stray,
    Unrelated,
}

/// The test for whether a Kafka record is about the subject.
#[derive(Default)]
pub struct RecordFilter {
    /// The stored spellings of the key.
    pub(super) keys: BTreeSet<String>,
    /// The conversions from other spellings.
    pub(super) normalizers: Vec<Normalizer>,
    /// The names of the columns that hold the key.
    pub(super) fields: Vec<String>,
    /// The personal strings of the subject's events, in lowercase. Other customers can have them too.
    pub(super) texts: BTreeSet<String>,
}

impl RecordFilter {
    /// Returns whether a column with this name holds the key.
    pub fn is_key_field(&self, name: &str) -> bool {
        self.fields.iter().any(|field| field.eq_ignore_ascii_case(name))
    }

    /// Classifies a record by its value and its `other_parts`, which are its key and its headers.
    /// `key_fields` has the values of the key columns, as far as the format of its topic reveals them.
    pub fn relation<'r>(
        &self,
        value: &'r [u8],
        other_parts: impl Iterator<Item = &'r [u8]>,
        key_fields: Vec<Json>,
    ) -> Relation {
        let owners = self.owners(value, key_fields);
        if owners.iter().any(|owner| self.stored_key(owner).is_some()) {
            return Relation::Own;
        }

        let parts = Vec::from_iter(other_parts.chain([value]).map(Content::new));
        let mentions_key = parts.iter().any(|part| self.mentions_key(part));
        match (owners.is_empty(), mentions_key) {
            (true, true) => Relation::Unowned,
            (true, false) if parts.iter().any(|part| self.mentions_text(part)) => Relation::Stray,
            (false, true) => Relation::Stray,
            (_, false) => Relation::Unrelated,
        }
    }

    /// Returns the keys among `key_fields` and in the top-level JSON fields that are named like a key column.
    /// The dead letter of a tokenized event is such JSON in any topic.
    fn owners(&self, value: &[u8], key_fields: Vec<Json>) -> Vec<String> {
        let object: Map<String, Json> = serde_json::from_slice(value).unwrap_or_default();
        let values = object.into_iter().filter(|(name, _)| self.is_key_field(name)).map(|(_, value)| value);
        let keys = values.chain(key_fields).filter_map(|value| match value {
            Json::String(key) => Some(key),
            Json::Number(key) => Some(key.to_string()),
            _ => None,
        });

        keys.filter(|key| !key.trim().is_empty()).collect()
    }

    /// Returns the subject's key if `text` is a spelling of it.
    fn stored_key(&self, text: &str) -> Option<&String> {
        let text = text.trim();
        let normalized =
            || self.normalizers.iter().find_map(|normalizer| self.keys.get(&*normalizer.apply(text)));
        self.keys.get(text).or_else(normalized)
    }

    fn mentions_key(&self, part: &Content) -> bool {
        let mut spelled = part.text.split(SEPARATORS).filter_map(|value| self.stored_key(value));
        self.keys.iter().any(|key| part.has(key)) || spelled.any(|key| is_distinctive(key))
    }

    fn mentions_text(&self, part: &Content) -> bool {
        let lowercase = Content { text: part.text.to_lowercase(), is_binary: part.is_binary };
        self.texts.iter().any(|text| lowercase.has(text))
    }
}

/// A part of a record, in an unknown format.
struct Content {
    /// The part, followed by the JSON strings that it has, without their escapes.
    text: String,
    is_binary: bool,
}

impl Content {
    fn new(bytes: &[u8]) -> Content {
        let raw = String::from_utf8_lossy(bytes);
        let mut text = raw.to_string();

        // Each string is decoded on its own, because the rest may not be valid JSON.
        let mut rest = &*raw;
        while let Some(start) = rest.find('"') {
            let mut strings = Deserializer::from_str(&rest[start..]).into_iter::<String>();
            let Some(Ok(string)) = strings.next() else { break };
            text.extend(["\n", &string]);
            rest = &rest[start + strings.byte_offset()..];
        }

        Content { text, is_binary: str::from_utf8(bytes).is_err() || bytes.iter().any(|byte| *byte < b'\t') }
    }

    /// Returns whether `value` occurs, and is distinctive enough for that to mean something.
    fn has(&self, value: &str) -> bool {
        // In Avro and Protobuf, the bytes around a string can look like letters.
        self.text.contains(value) && is_distinctive(value) && (self.is_binary || has_key(&self.text, value))
    }
}

#[cfg(test)]
mod tests {
    use super::{Relation::*, *};

    #[test]
    fn only_records_that_name_the_subject_as_their_owner_are_its_own() {
        let filter = RecordFilter {
            keys: BTreeSet::from(["7", "ann@a.example", "josé/1"].map(String::from)),
            normalizers: Vec::new(),
            fields: vec!["account".to_string()],
            texts: BTreeSet::from(["bob@a.example".to_string()]),
        };

        for (record, expected) in [
            (r#"{"ACCOUNT": 7}"#, Own),
            (r#"{"account": "7"}"#, Own),
            (r#"{"account": "jos\u00e9\/1"}"#, Own),
            (r#"{"payer": {"id": "jos\u00e9\/1"}, "cents": "#, Unowned),
            ("1,ann@a.example,2", Unowned),
            ("\0\0\0\0\x01Bann@a.exampleZ", Unowned),
            (r#"{"account": 8, "payee": "ann@a.example"}"#, Stray),
            (r#"{"email": "Bob@a.example"}"#, Stray),
            (r#"{"email": "bob@a.example", "account": " "}"#, Stray),
            ("1,bob@a.example,2", Stray),
            (r#"{"account": 8, "cents": 7}"#, Unrelated),
            (r#"{"account": 8, "email": "bob@a.example"}"#, Unrelated),
            ("7,joann@a.example,jimbob@a.example", Unrelated),
        ] {
            assert_eq!(filter.relation(record.as_bytes(), [].into_iter(), Vec::new()), expected, "{record}");
        }

        let key = || [&b"ann@a.example"[..]].into_iter();
        let relation = |value: &'static str| filter.relation(value.as_bytes(), key(), Vec::new());
        assert_eq!(["", r#"{"account": 8}"#].map(relation), [Unowned, Stray]);
    }
}
