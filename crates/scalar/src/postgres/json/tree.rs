//! A JSON syntax tree that borrows from its text. Unlike `serde_json`'s, it preserves whitespace, duplicate
//! keys and exact numbers, all of which PostgreSQL exposes.

use crate::{
    Datum, Numeric, SqlError, SqlType, budget::Budget, error::Result, functions::check_length,
    postgres::invalid_input,
};
use std::borrow::Cow;

const DEPTH_MAX: usize = 128;
const SUBSCRIPT_BYTES_MAX: usize = 256;
const SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

/// The type of a JSON value, in the sort order of `jsonb`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Null,
    String,
    Number,
    Boolean,
    Array,
    Object,
}

impl Kind {
    pub(super) fn from_text(text: &str) -> Kind {
        match text.trim_start_matches(SPACE).as_bytes() {
            [b'n', ..] => Kind::Null,
            [b'"', ..] => Kind::String,
            [b't' | b'f', ..] => Kind::Boolean,
            [b'[', ..] => Kind::Array,
            [b'{', ..] => Kind::Object,
            _ => Kind::Number,
        }
    }

    pub(super) fn name(self) -> &'static str {
        ["null", "string", "number", "boolean", "array", "object"][self as usize]
    }

    pub(super) fn is_scalar(self) -> bool {
        !matches!(self, Kind::Array | Kind::Object)
    }
}

/// A JSON value.
pub(super) struct Json<'t> {
    pub(super) kind: Kind,
    /// The source text, which does not reflect changes to the children.
    pub(super) text: &'t str,
    /// The key, if this is a member of an object.
    pub(super) key: Cow<'t, str>,
    pub(super) children: Vec<Json<'t>>,
}

/// A layout for JSON text.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// Without whitespace, and otherwise as written.
    Compact,
    /// The canonical form of `jsonb`.
    Normal,
    /// The canonical form on multiple lines.
    Indented,
}

impl<'t> Json<'t> {
    pub(super) fn parse(text: &'t str) -> Result<Json<'t>> {
        check_length(text.len())?;
        let mut parser = Parser { rest: text, depth: 0 };
        match parser.value() {
            Some(json) if parser.rest.trim_start_matches(SPACE).is_empty() => Ok(json),
            _ if parser.depth > DEPTH_MAX => Err(too_deep()),
            _ => Err(invalid_input(SqlType::Json, text)),
        }
    }

    /// Parses an argument. The tree is temporary, but must fit in the budget.
    pub(super) fn from_datum(datum: &'t Datum, budget: &mut Budget<'_>) -> Result<Json<'t>> {
        let values = datum.as_str().bytes().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count();
        let bytes = 2 * values * size_of::<Json<'_>>();

        budget.spend(datum.as_str().len())?;
        budget.hold(bytes)?;
        budget.release(bytes);
        Json::parse(datum.as_str())
    }

    /// Returns the content of a string, and the text of any other value.
    pub(super) fn unquoted(&self) -> Result<Cow<'t, str>> {
        let invalid =
            || SqlError::coded("22P05", format!("invalid Unicode escape in JSON string {:.40}", self.text));
        if self.kind == Kind::String { unquote(self.text).ok_or_else(invalid) } else { Ok(self.text.into()) }
    }

    /// Converts an unchanged value to `json`, `jsonb` or `text`.
    pub(super) fn to_datum(&self, to: SqlType) -> Result<Datum> {
        Ok(match to {
            SqlType::Jsonb => Datum::Jsonb(self.text.into()),
            SqlType::Json => self.text.into(),
            _ if self.kind == Kind::Null => Datum::Null,
            _ => Datum::text(self.unquoted()?),
        })
    }

    /// Returns the index of the last member with this key.
    pub(super) fn member(&self, key: &str) -> Option<usize> {
        if self.kind != Kind::Object {
            return None;
        }
        self.children.iter().rposition(|child| child.key == key)
    }

    /// Returns the index of an array element. A negative subscript counts from the end.
    pub(super) fn element(&self, subscript: i64) -> Option<usize> {
        let count = self.children.len() as i64;
        (self.kind == Kind::Array && (-count..count).contains(&subscript))
            .then(|| subscript.rem_euclid(count) as usize)
    }

    /// Returns the index of the child that an element of a path selects.
    pub(super) fn step(&self, step: &str) -> Option<usize> {
        self.member(step).or_else(|| self.element(subscript(step)?))
    }

    pub(super) fn into_jsonb(self) -> Result<Datum> {
        Ok(Datum::Jsonb(self.format(Style::Normal)?.as_str().into()))
    }

    pub(super) fn format(self, style: Style) -> Result<String> {
        let mut text = String::new();
        self.write(style, 0, &mut text)?;
        Ok(text)
    }

    fn write(mut self, style: Style, depth: usize, out: &mut String) -> Result<()> {
        match self.kind {
            Kind::String if self.text.contains('\\') => *out += &quote(&self.unquoted()?),
            Kind::Number if style != Style::Compact => {
                let digits = self.text.parse::<Numeric>()?.to_string();
                crate::budget::meter::charge(digits.len().saturating_sub(self.text.len()));
                *out += &digits;
            }
            Kind::Array | Kind::Object if depth == DEPTH_MAX => return Err(too_deep()),
            Kind::Array | Kind::Object => {
                let is_object = self.kind == Kind::Object;
                if is_object && style != Style::Compact {
                    // The last of several members with the same key wins.
                    self.children.reverse();
                    self.children.sort_by(|left, right| {
                        (left.key.len(), &left.key).cmp(&(right.key.len(), &right.key))
                    });
                    self.children.dedup_by(|left, right| left.key == right.key);
                }

                let new_line = |out: &mut String, depth| {
                    if style == Style::Indented {
                        out.push('\n');
                        out.push_str(&"    ".repeat(depth));
                    }
                };

                out.push(if is_object { '{' } else { '[' });
                for (index, child) in self.children.into_iter().enumerate() {
                    if index > 0 {
                        out.push_str(if style == Style::Normal { ", " } else { "," });
                    }
                    new_line(out, depth + 1);
                    if is_object {
                        out.extend([&*quote(&child.key), if style == Style::Compact { ":" } else { ": " }]);
                    }

                    child.write(style, depth + 1, out)?;
                }

                new_line(out, depth);
                out.push(if is_object { '}' } else { ']' });
            }
            _ => *out += self.text,
        }

        check_length(out.len())
    }
}

fn too_deep() -> SqlError {
    SqlError::coded("54001", format!("JSON is nested too deeply: use at most {DEPTH_MAX} levels"))
}

/// Parses an element of a path as an array subscript.
pub(super) fn subscript(step: &str) -> Option<i64> {
    if step.len() > SUBSCRIPT_BYTES_MAX {
        return None;
    }
    step.trim_ascii_start().parse::<i32>().ok().map(i64::from)
}

pub(super) fn quote(text: &str) -> String {
    serde_json::to_string(text).expect("a string is serializable")
}

/// Decodes a string. Returns `None` if it contains a zero character or an unpaired surrogate.
fn unquote(quoted: &str) -> Option<Cow<'_, str>> {
    if !quoted.contains('\\') {
        return Some(quoted[1..quoted.len() - 1].into());
    }
    serde_json::from_str::<String>(quoted).ok().filter(|text| !text.contains('\0')).map(Cow::from)
}

struct Parser<'t> {
    rest: &'t str,
    depth: usize,
}

impl<'t> Parser<'t> {
    fn skip(&mut self, token: char) -> bool {
        let Some(rest) = self.rest.trim_start_matches(SPACE).strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn value(&mut self) -> Option<Json<'t>> {
        let start = self.rest.trim_start_matches(SPACE);
        let kind = Kind::from_text(start);
        self.rest = match kind {
            Kind::Null | Kind::Boolean => {
                ["null", "true", "false"].iter().find_map(|word| start.strip_prefix(word))?
            }
            Kind::String => after_string(start)?,
            Kind::Number => after_number(start)?,
            Kind::Array | Kind::Object => &start[1..],
        };

        let children = if kind.is_scalar() { Vec::new() } else { self.children(kind == Kind::Object)? };
        Some(Json { kind, text: &start[..start.len() - self.rest.len()], key: "".into(), children })
    }

    fn children(&mut self, is_object: bool) -> Option<Vec<Json<'t>>> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return None;
        }

        let mut children = Vec::with_capacity(2);
        while !self.skip(if is_object { '}' } else { ']' }) {
            if !children.is_empty() && !self.skip(',') {
                return None;
            }

            let mut child = self.value()?;
            if is_object {
                if child.kind != Kind::String || !self.skip(':') {
                    return None;
                }
                child = Json { key: unquote(child.text)?, ..self.value()? };
            }

            children.push(child);
        }

        self.depth -= 1;
        Some(children)
    }
}

fn after_string(text: &str) -> Option<&str> {
    let mut offset = 1;
    loop {
        offset += match &text.as_bytes()[offset..] {
            [b'"', ..] => return Some(&text[offset + 1..]),
            [b'\\', b'u', rest @ ..] if rest.get(..4)?.iter().all(u8::is_ascii_hexdigit) => 6,
            [b'\\', escaped, ..] if b"\"\\/bfnrt".contains(escaped) => 2,
            [] | [0..32 | b'\\', ..] => return None,
            _ => 1,
        };
    }
}

/// Returns the text after a leading JSON number.
pub(super) fn after_number(text: &str) -> Option<&str> {
    fn after_digits(text: &str) -> Option<&str> {
        let rest = text.trim_start_matches(|character: char| character.is_ascii_digit());
        (rest.len() < text.len()).then_some(rest)
    }

    let rest = text.strip_prefix('-').unwrap_or(text);
    let rest = rest.strip_prefix('0').or_else(|| after_digits(rest))?;
    let rest = rest.strip_prefix('.').map_or(Some(rest), after_digits)?;
    rest.strip_prefix(['e', 'E'])
        .map_or(Some(rest), |rest| after_digits(rest.strip_prefix(['+', '-']).unwrap_or(rest)))
}
