//! Conversion of file headers to unique names that are valid in both SQL and rules.

use std::collections::BTreeSet;
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

/// Names that Tollgate fills or defines, followed by the keywords of CEL.
const RESERVED: &str = "action advice coverage decided decision e label level lists math now points reasons \
    reply rules ruleset score severity \
    as break const continue else false for function if import in let loop namespace null package return true \
    var void while";

const SQL_KEYWORDS: &str = "\
    all and any array asc assumeunique between both by case cast check column constraint create cross \
    current_date current_time current_timestamp current_user default delete desc distinct end except exists \
    fetch foreign from full group having index inner insert intersect interval into is join key left like \
    limit not offset on or order outer partition primary references right select session_user set some table \
    then to top union unique update user using values when where window with";

/// The maximum length of a converted header, which leaves space for the affixes of indexes and features.
const NAME_BYTES_MAX: usize = 48;

/// Converts a header such as `Card ID` or `cardID` to `card_id`.
pub(crate) fn snake_case(header: &str) -> String {
    let characters = Vec::from_iter(header.nfkd().filter(|character| !is_combining_mark(*character)));
    let mut spaced = String::new();
    for (index, character) in characters.iter().enumerate() {
        let follows_word = characters[..index].last().is_some_and(char::is_ascii_lowercase);
        let starts_word = characters.get(index + 1).is_some_and(char::is_ascii_lowercase);
        if character.is_ascii_uppercase() && (follows_word || starts_word) {
            spaced.push(' ');
        }
        spaced.push(if character.is_ascii_alphanumeric() { character.to_ascii_lowercase() } else { ' ' });
    }

    spaced.truncate(NAME_BYTES_MAX);
    spaced.split_whitespace().collect::<Vec<_>>().join("_")
}

/// The names that a policy already uses.
#[derive(Clone, Default)]
pub(crate) struct Names(BTreeSet<String>);

impl<S: Into<String>> FromIterator<S> for Names {
    fn from_iter<I: IntoIterator<Item = S>>(names: I) -> Names {
        Names(names.into_iter().map(Into::into).collect())
    }
}

impl Names {
    /// Returns a name for the entity whose key is `column`: `card` for `card_id`, and `by_card` for `card`.
    pub(crate) fn add_entity(&mut self, column: &str) -> String {
        let stem =
            ["_id", "_uuid", "_number", "_fingerprint"].iter().find_map(|suffix| column.strip_suffix(suffix));
        // An entity's name never appears in SQL.
        match stem.filter(|stem| !RESERVED.split(' ').any(|word| word == *stem)) {
            Some(stem) if self.0.insert(stem.to_owned()) => stem.to_owned(),
            _ => self.add(&format!("by_{column}")),
        }
    }

    /// Returns `wanted`, with a prefix if it is reserved or invalid, and with a number if it is taken.
    pub(crate) fn add(&mut self, wanted: &str) -> String {
        let mut reserved = RESERVED.split(' ').chain(SQL_KEYWORDS.split(' '));
        let is_valid = wanted.starts_with(char::is_alphabetic) && !reserved.any(|word| word == wanted);
        let base = if is_valid { wanted.to_owned() } else { format!("source_{wanted}") };

        let numbered = (2..).map(|number| format!("{base}_{number}"));
        let mut candidates = [base.clone()].into_iter().chain(numbered);
        candidates.find(|name| self.0.insert(name.clone())).expect("the candidates are unlimited")
    }
}

/// Returns the position of the first of the space-separated `words` that occurs in a name in snake case.
pub(crate) fn rank(name: &str, words: &str) -> Option<usize> {
    let name = format!("_{}_", name.trim_end_matches(char::is_numeric));
    words.split(' ').position(|word| ["", "id"].iter().any(|id| name.contains(&format!("_{word}{id}_"))))
}

/// Returns a string literal that is valid in both TOML and CEL.
pub(crate) fn quoted(text: &str) -> String {
    // Escaping apostrophes allows the literal within an expression in single quotes.
    serde_json::Value::from(text).to_string().replace('\'', "\\u0027").replace('\x7f', "\\u007f")
}

pub(crate) fn quoted_list(texts: &[String]) -> String {
    format!("[{}]", Vec::from_iter(texts.iter().map(|text| quoted(text))).join(", "))
}
