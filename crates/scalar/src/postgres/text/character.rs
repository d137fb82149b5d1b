//! Case mapping and character classes, as in the locale C.UTF-8.

pub(super) use tollgate_schema::expression::scalar::{lower, lowercase, upper, uppercase};

/// Returns whether `c` is a letter or a decimal digit of any script.
pub(super) fn is_alphanumeric(c: char) -> bool {
    c.is_alphabetic() || c.is_numeric() && regex_syntax::is_word_character(c)
}

pub(super) fn is_word(c: char) -> bool {
    c == '_' || is_alphanumeric(c)
}

pub(super) fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

fn is_graphic(c: char) -> bool {
    !c.is_control() && !is_space(c)
}

/// The name of a character class and its membership test.
type Class = (&'static str, fn(char) -> bool);

pub(super) const CLASSES: [Class; 14] = [
    ("alnum", is_alphanumeric),
    ("alpha", |c| is_alphanumeric(c) && !c.is_ascii_digit()),
    ("ascii", |c| c.is_ascii()),
    ("blank", |c| matches!(c, ' ' | '\t')),
    ("cntrl", char::is_control),
    ("digit", |c| c.is_ascii_digit()),
    ("graph", is_graphic),
    ("lower", |c| c.is_lowercase() || upper(c) != c),
    ("print", |c| !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}')),
    ("punct", |c| is_graphic(c) && !is_alphanumeric(c)),
    ("space", is_space),
    ("upper", |c| c.is_uppercase() || lower(c) != c),
    ("word", is_word),
    ("xdigit", |c| c.is_ascii_hexdigit()),
];
