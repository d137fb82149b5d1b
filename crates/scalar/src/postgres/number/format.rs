//! `to_char` for numbers, in the C locale.

use super::float::reliable_digits;
use crate::{Datum, SqlError, SqlType, error::Result, numeric::Rounding, postgres::Entry};

pub(super) const ENTRIES: &[Entry] = &[
    ("to_char", "int4|int8|numeric, text -> text", |args| {
        let template = Template::parse(args[1].as_str())?;
        let rounded = args[0].numeric().round(template.places as i64, Rounding::Nearest)?;
        template.render(&rounded.to_string())
    }),
    ("to_char", "float4, text -> text", |args| float_to_char(args, SqlType::Real)),
    ("to_char", "float8, text -> text", |args| float_to_char(args, SqlType::Float)),
];

const TEMPLATE_BYTES_MAX: usize = 4_096;

/// The patterns, which may also be lowercase. A pattern precedes its prefixes.
const PATTERNS: [&str; 19] =
    ["9", "0", ".", ",", "D", "G", "L", "FM", "MI", "PL", "PR", "SG", "S", "B", "C", "EEEE", "RN", "TH", "V"];

#[derive(Clone, Copy, PartialEq)]
enum Item {
    Digit,
    Point,
    Separator,
    /// A sign in a fixed position, with its form for positive numbers.
    Sign(&'static str),
    Literal(char),
}

#[derive(Default)]
struct Template {
    items: Vec<Item>,
    /// The number of digits before and after the decimal point.
    width: usize,
    places: usize,
    /// The positions of the first and last `0` among the digits.
    zeros: Option<(usize, usize)>,
    /// The text before and after the digits, for positive and negative numbers.
    signs: Option<[(&'static str, &'static str); 2]>,
    /// Whether `FM` suppresses padding.
    is_compact: bool,
}

fn float_to_char(arguments: &[Datum], sql_type: SqlType) -> Result<Datum> {
    let number = arguments[0].float();
    let template = Template::parse(arguments[1].as_str())?;
    if !number.is_finite() {
        return Err(SqlError::unsupported("to_char of NaN or infinity"));
    }

    let places = reliable_digits(sql_type).saturating_sub(format!("{:.0}", number.abs()).len());
    template.render(&format!("{number:.*}", places.min(template.places)))
}

impl Template {
    fn parse(text: &str) -> Result<Template> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(SqlError::coded(
                "54000",
                format!("number format exceeds {TEMPLATE_BYTES_MAX} bytes"),
            ));
        }

        let mut template = Template::default();
        let mut rest = text;
        let mut is_quoted = false;
        while let Some(first) = rest.chars().next() {
            let is_next = |pattern: &&str| {
                let lowercase = pattern.bytes().map(|byte| byte.to_ascii_lowercase());
                !is_quoted && (rest.starts_with(pattern) || lowercase.eq(rest.bytes().take(pattern.len())))
            };

            if let Some(pattern) = PATTERNS.into_iter().find(is_next) {
                template.push(pattern).ok_or_else(|| {
                    SqlError::unsupported(format_args!("{pattern} in the number format '{text:.40}'"))
                })?;
                rest = &rest[pattern.len()..];
                continue;
            }

            rest = &rest[first.len_utf8()..];
            match (first, rest.chars().next()) {
                ('"', _) => is_quoted = !is_quoted,
                ('\\', Some(escaped)) if is_quoted || escaped == '"' => {
                    template.items.push(Item::Literal(escaped));
                    rest = &rest[escaped.len_utf8()..];
                }
                _ => template.items.push(Item::Literal(first)),
            }
        }

        if template.width == 0 && template.items.iter().any(|item| !matches!(item, Item::Literal(_))) {
            return Err(SqlError::unsupported("a number format without a digit before the decimal point"));
        }

        Ok(template)
    }

    /// Appends a pattern. Returns `None` if it is unsupported or misplaced.
    fn push(&mut self, pattern: &str) -> Option<()> {
        let position = self.width + self.places;
        let has_point = self.items.contains(&Item::Point);
        let is_closed = self.signs.is_some_and(|[_, (_, suffix)]| !suffix.is_empty());
        match pattern {
            "9" | "0" if !is_closed => {
                if pattern == "0" {
                    self.zeros.get_or_insert((position, position)).1 = position;
                }
                if has_point {
                    self.places += 1;
                } else {
                    self.width += 1;
                }
                self.items.push(Item::Digit);
            }
            "." | "D" if !has_point && !is_closed => self.items.push(Item::Point),
            "," | "G" => self.items.push(Item::Separator),
            "L" => self.items.push(Item::Literal(' ')),
            "FM" => self.is_compact = true,
            _ if self.signs.is_some() => return None,
            "S" if position == 0 => self.signs = Some([("+", ""), ("-", "")]),
            "S" => self.signs = Some([("", "+"), ("", "-")]),
            "PR" => self.signs = Some([(" ", " "), ("<", ">")]),
            "MI" | "SG" => {
                self.signs = Some([("", ""); 2]);
                self.items.push(Item::Sign(if pattern == "SG" { "+" } else { " " }));
            }
            _ => return None,
        }

        Some(())
    }

    /// Formats a number in plain notation, which has no more decimal places than the template.
    fn render(&self, number: &str) -> Result<Datum> {
        let is_negative = number.starts_with('-');
        let magnitude = number.trim_start_matches('-');
        let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
        let mut digits = format!("{whole:0>width$}{fraction}", width = self.width);
        let has_overflow = whole.len() > self.width;
        if has_overflow {
            digits = "#".repeat(self.width + fraction.len());
        }

        // The digits in `start..end` are printed. A lone zero before the fraction is not.
        let (first_zero, last_zero) = self.zeros.unwrap_or((usize::MAX, 0));
        let needed = digits.trim_end_matches('0').len().max(self.width).max(last_zero + 1);
        let end = if self.is_compact { needed.min(digits.len()) } else { digits.len() };
        let length = if whole == "0" && end > self.width { 0 } else { whole.len() };
        let start = self.width.saturating_sub(length).min(first_zero);

        let has_point = !fraction.is_empty() || has_overflow;
        let padding = |text: &'static str| if self.is_compact { text.trim() } else { text };
        let [positive, negative] = self.signs.unwrap_or([(" ", ""), ("-", "")]);
        let (prefix, suffix) = if is_negative { negative } else { positive };
        let mut tail = self.items.iter().skip_while(|item| **item != Item::Point);

        // PostgreSQL drops the end of such a result, even if it holds the sign.
        if fraction.is_empty()
            && tail.next().is_some()
            && (!suffix.is_empty() || tail.any(|item| *item != Item::Digit))
        {
            let message = "to_char cannot print a suffix after an empty fraction; remove the decimal point \
                           from the format, or cast the value to numeric";
            return Err(SqlError::coded("0A000", message));
        }

        let mut out = String::new();
        let mut position = 0;
        let mut number_end = None;
        for item in &self.items {
            let (text, is_number) = match *item {
                Item::Digit if (start..end).contains(&position) => (&digits[position..=position], true),
                Item::Point if has_point => (".", true),
                Item::Digit if position >= end => ("", false),
                Item::Point => ("", false),
                Item::Separator if number_end.is_some() => (",", false),
                Item::Digit | Item::Separator => (padding(" "), false),
                Item::Sign(_) if is_negative => ("-", false),
                Item::Sign(sign) => (padding(sign), false),
                Item::Literal(character) => {
                    out.push(character);
                    continue;
                }
            };

            if is_number && number_end.is_none() {
                out += padding(prefix);
            }
            out += text;

            if is_number {
                number_end = Some(out.len());
            }
            if *item == Item::Digit {
                position += 1;
            }
        }

        if let Some(offset) = number_end {
            out.insert_str(offset, padding(suffix));
        }

        Ok(out.into())
    }
}
