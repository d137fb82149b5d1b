//! Text representations of keys.

use std::borrow::Cow;
use tollgate_schema::value::Value;

/// Formats a key as system tables store it. Returns `None` for NULL.
pub fn text_of(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::Varchar(text) => Some(text.into()),
        other => with_text_of(other, |text| text.to_owned().into()),
    }
}

/// Passes [`text_of`] to `work`, without allocating for integers.
#[inline]
pub(crate) fn with_text_of<T>(value: &Value, work: impl FnOnce(&str) -> T) -> Option<T> {
    let mut digits;
    let written;
    let text = match (value, value.as_integer()) {
        (Value::Null, _) => return None,
        (Value::Varchar(text), _) => text,
        (_, Some(number)) => {
            digits = itoa::Buffer::new();
            digits.format(number)
        }
        (other, None) => {
            written = other.to_string();
            &written
        }
    };

    Some(work(text))
}

/// Truncates a string to the width of system table columns, so that a long reason cannot fail a decision.
#[inline]
pub fn clip(text: &str) -> &str {
    &text[..text.floor_char_boundary(1024)]
}

/// Returns the words of an expression that could be identifiers.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_')
}
