//! Converts the output fields of a decision to cells of response and table rows. Strings are borrowed, or
//! formatted in a scratch buffer that the caller provides.

use super::stored_decision::IdentifiedDecision;
use crate::model::{OutputField, Texts, push_hex};
use std::{borrow::Cow, fmt::Write as _};
use tollgate_schema::{
    record::{ColumnWriter, RowError},
    types::Type,
    value::Value,
};

pub(crate) enum Cell<'a> {
    Text(&'a str),
    Value(Cow<'a, Value>),
}

/// The encoding of a string list in one cell.
#[derive(Clone, Copy)]
pub(crate) enum ListFormat {
    /// A JSON array, used in responses.
    Json,
    /// A delimited string, used in tables and streams.
    Text,
}

impl IdentifiedDecision<'_> {
    #[inline(always)]
    pub(crate) fn output_cell<'a>(
        &'a self,
        field: OutputField,
        form: ListFormat,
        scratch: &'a mut String,
    ) -> Cell<'a> {
        let evaluation = &self.decision.evaluation;
        let value = |value| Cell::Value(Cow::Owned(value));
        let text = |text: &'a Option<Cow<'_, str>>| text.as_deref().map_or(value(Value::Null), Cell::Text);
        match field {
            OutputField::Value(position) => Cell::Value(Cow::Borrowed(&self.decision.event[position])),
            OutputField::Computed(key, column_type) => value(self.decision.computed_value(key, column_type)),
            OutputField::Id => match &self.decision.extras.reference {
                Some(reference) => Cell::Text(reference),
                None => composed(scratch, |out| push_hex(&self.id, out)),
            },
            OutputField::At => value(Value::Timestamp(self.decision.decided_us)),
            OutputField::Score => value(evaluation.score.into()),
            OutputField::Level => text(&evaluation.level),
            OutputField::Action => Cell::Text(&evaluation.action),
            OutputField::Severity => text(&evaluation.severity),
            OutputField::Reasons => form.cell(&evaluation.reasons, scratch),
            OutputField::Advice => form.cell(&evaluation.advice, scratch),
            OutputField::Rules => composed(scratch, |out| form.push_names(&evaluation.rules, out)),
            OutputField::Customer => text(&evaluation.customer),
            OutputField::Coverage => value(i16::from(evaluation.coverage).into()),
            OutputField::Ruleset => composed(scratch, |out| {
                write!(out, "{}", self.decision.ruleset).expect("writing to a String cannot fail")
            }),
            OutputField::ReplyMillis => value(Value::Null),
        }
    }
}

fn composed(scratch: &mut String, compose: impl FnOnce(&mut String)) -> Cell<'_> {
    scratch.clear();
    compose(scratch);
    Cell::Text(scratch)
}

impl Cell<'_> {
    pub(crate) fn into_value(self) -> Value {
        match self {
            Cell::Text(text) => text.into(),
            Cell::Value(value) => value.into_owned(),
        }
    }

    /// Writes the cell to a column. Human-readable strings are truncated to the column width, so that an
    /// event cannot fail by matching many rules. The stored decision has the full text.
    #[inline]
    pub(crate) fn put_into(self, field: OutputField, writer: ColumnWriter<'_>) -> Result<(), RowError> {
        match (self, writer.column.column_type) {
            (Cell::Value(value), _) if value.is_null() && !writer.column.nullable => writer.put_text(""),
            (Cell::Value(value), _) => writer.put_value(&value),
            (Cell::Text(text), Type::Varchar { max, in_bytes })
                if field.is_list() || matches!(field, OutputField::Customer | OutputField::Severity) =>
            {
                // A string has no more characters than bytes, so a short one needs no counting.
                let end = if in_bytes || text.len() <= max as usize {
                    text.floor_char_boundary(max as usize)
                } else {
                    text.char_indices().nth(max as usize).map_or(text.len(), |(offset, _)| offset)
                };
                writer.put_text(&text[..end])
            }
            (Cell::Text(text), _) => writer.put_text(text),
        }
    }
}

impl ListFormat {
    fn cell<'a>(self, texts: &'a Texts, scratch: &'a mut String) -> Cell<'a> {
        match self {
            ListFormat::Text => Cell::Text(texts.joined()),
            ListFormat::Json => {
                composed(scratch, |out| push_json(texts.iter(), is_plain(texts.joined()), out))
            }
        }
    }

    fn push_names(self, names: &[Cow<'_, str>], out: &mut String) {
        let names = || names.iter().map(|name| &**name);
        match self {
            ListFormat::Text => out.extend(names().flat_map(|name| [" ", name]).skip(1)),
            ListFormat::Json => push_json(names(), names().all(is_plain), out),
        }
    }
}

/// Returns whether a string needs no JSON escaping. Checks 16 bytes at a time.
#[inline]
fn is_plain(text: &str) -> bool {
    // `|` does not short-circuit, which lets the compiler vectorize the loop.
    let needs_escape = |bytes: &[u8]| {
        bytes.iter().fold(false, |found, byte| found | (*byte < b' ') | (*byte == b'"') | (*byte == b'\\'))
    };

    let bytes = text.as_bytes();
    match bytes.last_chunk::<16>() {
        Some(last) => {
            // The last 16 bytes cover the remainder that `as_chunks` leaves out.
            !needs_escape(last) && !bytes.as_chunks::<16>().0.iter().any(|chunk| needs_escape(chunk))
        }
        None => !needs_escape(bytes),
    }
}

/// Appends the strings as a JSON array.
fn push_json<'a>(mut texts: impl Iterator<Item = &'a str>, are_plain: bool, out: &mut String) {
    if !are_plain {
        out.push_str(&serde_json::to_string(&Vec::from_iter(texts)).expect("strings serialize to JSON"));
        return;
    }

    let Some(first) = texts.next() else {
        out.push_str("[]");
        return;
    };

    out.push_str("[\"");
    out.push_str(first);
    for text in texts {
        out.push_str("\",\"");
        out.push_str(text);
    }
    out.push_str("\"]");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::DecisionId;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn list_and_id_formatting_matches_reference(
            texts in prop::collection::vec("[a-c\"\\\\\\x00-\\x20\\x7Fé]{0,3}|[a-z ]{0,40}", 0..4),
            id: DecisionId,
        ) {
            let texts: Vec<Cow<'_, str>> = texts.into_iter().map(Cow::from).collect();
            let mut json = String::new();
            let mut joined = String::new();
            let mut digits = String::new();
            ListFormat::Json.push_names(&texts, &mut json);
            ListFormat::Text.push_names(&texts, &mut joined);
            push_hex(&id, &mut digits);

            let reasons = texts.iter().map(|text| &**text).collect();
            let cell = |form: ListFormat| form.cell(&reasons, &mut String::new()).into_value();
            prop_assert_eq!(cell(ListFormat::Json), Value::Varchar(json.clone()));
            prop_assert_eq!(cell(ListFormat::Text), Value::Varchar(texts.join("; ")));
            prop_assert_eq!(json, serde_json::to_string(&texts).unwrap());
            prop_assert_eq!(joined, texts.join(" "));
            prop_assert_eq!(digits, format!("{:032x}", u128::from_be_bytes(id)));
        }
    }
}
