//! Finds the subject's key in free text.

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
}
