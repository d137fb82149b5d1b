//! What a decision tells, as the cells of its answer and of its rows. Texts are borrowed, or put together in
//! memory that the caller lends. Never knows: how the decision came about.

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

/// How several texts become one.
#[derive(Clone, Copy)]
pub(crate) enum ListForm {
    /// An array, for answers.
    Json,
    /// One after the other, for rows.
    Text,
}

impl IdentifiedDecision<'_> {
    #[inline(always)]
    pub(crate) fn tell<'a>(&'a self, told: OutputField, form: ListForm, scratch: &'a mut String) -> Cell<'a> {
        let judgement = &self.decision.judgement;
        let value = |value| Cell::Value(Cow::Owned(value));
        let text = |text: &'a Option<Cow<'_, str>>| text.as_deref().map_or(value(Value::Null), Cell::Text);
        match told {
            OutputField::Value(position) => Cell::Value(Cow::Borrowed(&self.decision.event[position])),
            OutputField::Id => composed(scratch, |out| push_hex(&self.id, out)),
            OutputField::At => value(Value::Timestamp(self.decision.decided_us)),
            OutputField::Score => value(judgement.score.into()),
            OutputField::Level => text(&judgement.level),
            OutputField::Action => Cell::Text(&judgement.action),
            OutputField::Severity => text(&judgement.severity),
            OutputField::Reasons => form.cell(&judgement.reasons, scratch),
            OutputField::Advice => form.cell(&judgement.advice, scratch),
            OutputField::Rules => composed(scratch, |out| form.push_names(&judgement.rules, out)),
            OutputField::Customer => text(&judgement.customer),
            OutputField::Coverage => value(i16::from(judgement.coverage).into()),
            OutputField::Ruleset => composed(scratch, |out| {
                write!(out, "{}", self.decision.ruleset).expect("a String takes all text")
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

    /// Texts for people are cut to the column's width: an event must not fail because it hits many rules. The
    /// stored decision has all of them.
    #[inline]
    pub(crate) fn put_into(self, told: OutputField, writer: ColumnWriter<'_>) -> Result<(), RowError> {
        match (self, writer.column.column_type) {
            (Cell::Value(value), _) if value.is_null() && !writer.column.nullable => writer.put_text(""),
            (Cell::Value(value), _) => writer.put_value(&value),
            (Cell::Text(text), Type::Varchar { max, in_bytes })
                if told.is_list() || matches!(told, OutputField::Customer | OutputField::Severity) =>
            {
                let end = match in_bytes || text.len() <= max as usize {
                    true => text.floor_char_boundary(max as usize),
                    false => text.char_indices().nth(max as usize).map_or(text.len(), |(at, _)| at),
                };
                writer.put_text(&text[..end])
            }
            (Cell::Text(text), _) => writer.put_text(text),
        }
    }
}

impl ListForm {
    fn cell<'a>(self, texts: &'a Texts, scratch: &'a mut String) -> Cell<'a> {
        match self {
            ListForm::Text => Cell::Text(texts.joined()),
            ListForm::Json => composed(scratch, |out| push_json(texts.iter(), is_plain(texts.joined()), out)),
        }
    }

    fn push_names(self, names: &[Cow<'_, str>], out: &mut String) {
        let names = || names.iter().map(|name| &**name);
        match self {
            ListForm::Text => out.extend(names().flat_map(|name| [" ", name]).skip(1)),
            ListForm::Json => push_json(names(), names().all(is_plain), out),
        }
    }
}

/// Whether JSON needs no escape for a text. Sixteen bytes are looked at at once.
#[inline]
fn is_plain(text: &str) -> bool {
    let needs_escape = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(false, |has_one, byte| has_one | (*byte < b' ') | (*byte == b'"') | (*byte == b'\\'))
    };
    let bytes = text.as_bytes();
    match bytes.last_chunk::<16>() {
        Some(last) => {
            !needs_escape(last) && !bytes.as_chunks::<16>().0.iter().any(|chunk| needs_escape(chunk))
        }
        None => !needs_escape(bytes),
    }
}

/// Appends an array.
fn push_json<'a>(mut texts: impl Iterator<Item = &'a str>, are_plain: bool, out: &mut String) {
    if !are_plain {
        return out.push_str(&serde_json::to_string(&Vec::from_iter(texts)).expect("texts are JSON"));
    }
    let Some(first) = texts.next() else { return out.push_str("[]") };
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
        fn lists_and_ids_are_what_libraries_write(
            texts in prop::collection::vec("[a-c\"\\\\\\x00-\\x20\\x7Fé]{0,3}|[a-z ]{0,40}", 0..4),
            id: DecisionId,
        ) {
            let texts: Vec<Cow<'_, str>> = texts.into_iter().map(Cow::from).collect();
            let [mut json, mut joined, mut digits] = [const { String::new() }; 3];
            ListForm::Json.push_names(&texts, &mut json);
            ListForm::Text.push_names(&texts, &mut joined);
            push_hex(&id, &mut digits);
            let reasons = texts.iter().map(|text| &**text).collect();
            let cell = |form: ListForm| form.cell(&reasons, &mut String::new()).into_value();
            prop_assert_eq!(cell(ListForm::Json), Value::Varchar(json.clone()));
            prop_assert_eq!(cell(ListForm::Text), Value::Varchar(texts.join("; ")));
            prop_assert_eq!(json, serde_json::to_string(&texts).unwrap());
            prop_assert_eq!(joined, texts.join(" "));
            prop_assert_eq!(digits, format!("{:032x}", u128::from_be_bytes(id)));
        }
    }
}
