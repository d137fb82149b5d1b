//! Case mapping and character classes, as in the locale C.UTF-8.

pub(super) use tollgate_schema::expression::scalar::{lower, lowercase, upper, uppercase};

/// Returns whether `character` is a letter or a decimal digit of any script.
pub(super) fn is_alphanumeric(character: char) -> bool {
    character.is_alphabetic() || character.is_numeric() && regex_syntax::is_word_character(character)
}

pub(super) fn is_word(character: char) -> bool {
    character == '_' || is_alphanumeric(character)
}

pub(super) fn is_space(character: char) -> bool {
    character.is_whitespace() && !matches!(character, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

fn is_graphic(character: char) -> bool {
    !character.is_control() && !is_space(character)
}

/// The name of a character class and its membership test.
type Class = (&'static str, fn(char) -> bool);

pub(super) const CLASSES: [Class; 14] = [
    ("alnum", is_alphanumeric),
    ("alpha", |character| is_alphanumeric(character) && !character.is_ascii_digit()),
    ("ascii", |character| character.is_ascii()),
    ("blank", |character| matches!(character, ' ' | '\t')),
    ("cntrl", char::is_control),
    ("digit", |character| character.is_ascii_digit()),
    ("graph", is_graphic),
    ("lower", |character| character.is_lowercase() || upper(character) != character),
    ("print", |character| !character.is_control() && !matches!(character, '\u{2028}' | '\u{2029}')),
    ("punct", |character| is_graphic(character) && !is_alphanumeric(character)),
    ("space", is_space),
    ("upper", |character| character.is_uppercase() || lower(character) != character),
    ("word", is_word),
    ("xdigit", |character| character.is_ascii_hexdigit()),
];
