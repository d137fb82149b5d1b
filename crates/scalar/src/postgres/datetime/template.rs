//! The template patterns of `to_char`, `to_timestamp` and `to_date`, and formatting with them.

use super::{
    DAY, HOUR, MINUTE, MONTHS, SECOND, WEEKDAYS,
    calendar::{JULIAN_EPOCH, iso_week, ordinal},
    output::format_offset,
    zone::{instant, offset_at},
};
use crate::{Datum, SqlError, error::Result, functions::check_length};
use jiff::tz::TimeZone;
use tollgate_schema::timestamp::{date_of, days_since_monday, days_since_sunday};

/// The cost of one byte of a template.
pub(super) const STEPS_PER_BYTE: usize = 32;

/// The patterns with their number of digits, which is 0 for text. A pattern precedes its prefixes.
#[rustfmt::skip]
const PATTERNS: &[(&str, usize)] = &[
    ("YYYY", 4), ("Y,YYY", 4), ("YYY", 3), ("YY", 2), ("Y", 1), ("MM", 2), ("DDD", 3), ("DD", 2),
    ("HH24", 2), ("HH12", 2), ("HH", 2), ("MI", 2), ("SSSSS", 5), ("SSSS", 4), ("SS", 2), ("MS", 3),
    ("US", 6), ("FF1", 1), ("FF2", 2), ("FF3", 3), ("FF4", 4), ("FF5", 5), ("FF6", 6),
    ("MONTH", 0), ("MON", 0), ("DAY", 0), ("DY", 0), ("D", 1), ("WW", 2), ("W", 1), ("Q", 1), ("CC", 2),
    ("IYYY", 4), ("IYY", 3), ("IY", 2), ("IW", 2), ("IDDD", 3), ("ID", 1), ("I", 1), ("RM", 0), ("FX", 0),
    ("AM", 0), ("PM", 0), ("A.M.", 0), ("P.M.", 0), ("AD", 0), ("BC", 0), ("A.D.", 0), ("B.C.", 0),
    ("TZH", 0), ("TZM", 2), ("TZ", 0), ("OF", 0), ("J", 1),
];

const ROMAN_MONTHS: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// An element of a template.
#[derive(Clone, Copy)]
pub(super) enum Item<'t> {
    Literal { character: char, is_quoted: bool },
    Field(Field<'t>),
}

/// A pattern with its modifiers.
#[derive(Clone, Copy)]
pub(super) struct Field<'t> {
    /// The pattern in upper case.
    pub(super) name: &'static str,
    pub(super) digits: usize,
    spelling: &'t str,
    /// Whether padding is suppressed.
    pub(super) is_trimmed: bool,
    /// `TH`, `th` or nothing.
    pub(super) suffix: &'static str,
}

/// Removes one of `prefixes` and returns it, or returns an empty string.
fn strip(rest: &mut &str, prefixes: &[&'static str]) -> &'static str {
    let prefix = prefixes.iter().copied().find(|prefix| rest.starts_with(prefix)).unwrap_or_default();
    *rest = &rest[prefix.len()..];
    prefix
}

fn read_field<'t>(rest: &mut &'t str) -> Option<Field<'t>> {
    if !rest.bytes().next()?.is_ascii_alphabetic() {
        return None;
    }

    let prefix = strip(rest, &["FM", "fm", "TM", "tm"]);
    let (name, digits, spelling) = PATTERNS.iter().find_map(|&(name, digits)| {
        let text: &'t str = rest;
        let spelling = text.get(..name.len()).filter(|start| start.eq_ignore_ascii_case(name))?;
        let is_valid =
            spelling == name || is_lowercase(spelling) || matches!(spelling, "Month" | "Mon" | "Day" | "Dy");
        is_valid.then_some((name, digits, spelling))
    })?;

    *rest = &rest[name.len()..];
    let is_trimmed = matches!((prefix, name), ("FM" | "fm", _) | ("TM" | "tm", "MONTH" | "DAY"));
    let suffix = strip(rest, &["TH", "th", "SP"]).trim_start_matches("SP");
    Some(Field { name, digits, spelling, is_trimmed, suffix })
}

fn is_lowercase(text: &str) -> bool {
    !text.bytes().any(|byte| byte.is_ascii_uppercase())
}

pub(super) fn items(mut rest: &str) -> impl Iterator<Item = Item<'_>> {
    let mut is_quoted = false;
    std::iter::from_fn(move || {
        loop {
            if !is_quoted && let Some(field) = read_field(&mut rest) {
                return Some(Item::Field(field));
            }

            let mut characters = rest.chars();
            let first = characters.next()?;
            let is_escape = first == '\\' && (is_quoted || characters.as_str().starts_with('"'));
            let character = if is_escape { characters.next().unwrap_or(first) } else { first };
            rest = characters.as_str();
            if first != '"' {
                return Some(Item::Literal { character, is_quoted });
            }

            is_quoted = !is_quoted;
        }
    })
}

/// The fields of a timestamp or interval.
struct Parts<'z> {
    year: i64,
    month: i64,
    day: i64,
    day_of_year: i64,
    time: i64,
    /// Days since 1970-01-01, or `None` for an interval.
    days: Option<i64>,
    offset: i64,
    abbreviation: &'z str,
}

impl Parts<'_> {
    fn number(&self, field: Field<'_>) -> Option<i64> {
        let of_era = |year| if self.days.is_some() { ordinal(year, 1).abs() } else { year };
        let modulus = 10_i64.pow(field.digits as u32);
        Some(match field.name {
            "YYYY" => of_era(self.year),
            "YYY" | "YY" | "Y" => of_era(self.year) % modulus,
            "MM" => self.month,
            "DD" => self.day,
            "DDD" => self.day_of_year,
            "HH24" => self.time / HOUR,
            "HH12" | "HH" => match self.time / HOUR % 12 {
                0 => 12,
                hour => hour,
            },
            "MI" => self.time / MINUTE % 60,
            "SS" => self.time / SECOND % 60,
            "SSSSS" | "SSSS" => self.time / SECOND,
            "MS" | "US" | "FF1" | "FF2" | "FF3" | "FF4" | "FF5" | "FF6" => {
                self.time % SECOND / (SECOND / modulus)
            }
            "WW" => (self.day_of_year - 1) / 7 + 1,
            "W" => (self.day - 1) / 7 + 1,
            "Q" if self.days.is_some() => (self.month + 2) / 3,
            "CC" if self.days.is_some() => ordinal(self.year, 100),
            "D" => days_since_sunday(self.days?) + 1,
            "J" => self.days? + JULIAN_EPOCH,
            "IYYY" => of_era(iso_week(self.days?).0),
            "IYY" | "IY" | "I" => of_era(iso_week(self.days?).0) % modulus,
            "IW" => iso_week(self.days?).1,
            "ID" => days_since_monday(self.days?) + 1,
            "IDDD" => iso_week(self.days?).1 * 7 + days_since_monday(self.days?) - 6,
            _ => return None,
        })
    }

    fn format_number(&self, field: Field<'_>) -> Option<String> {
        let number = self.number(field)?;
        let width = match field.name {
            "MS" | "US" | "FF1" | "FF2" | "FF3" | "FF4" | "FF5" | "FF6" => field.digits,
            _ if field.is_trimmed => 0,
            "SSSSS" | "SSSS" => 0,
            "DD" | "DDD" | "WW" => field.digits,
            "HH12" | "HH" => field.digits + usize::from(self.time <= -HOUR),
            _ => field.digits + usize::from(number < 0),
        };

        let suffix = match (number.abs() / 10 % 10, number.abs() % 10) {
            _ if field.suffix.is_empty() => "",
            (1, _) | (_, 0 | 4..) => "TH",
            (_, 1) => "ST",
            (_, 2) => "ND",
            _ => "RD",
        };

        Some(in_case_of(field.suffix, format!("{number:0width$}{suffix}")))
    }

    fn format_text(&self, field: Field<'_>) -> Option<String> {
        let is_pm = self.time % DAY >= 12 * HOUR;
        let is_bc = self.year <= 0;
        let month = (self.month - 1) as usize;
        let offset = format_offset(self.offset, 2);

        let (text, width) = match field.name {
            "FX" => ("", 0),
            "AM" | "PM" => (if is_pm { "PM" } else { "AM" }, 0),
            "A.M." | "P.M." => (if is_pm { "P.M." } else { "A.M." }, 0),
            _ if self.days.is_none() => return None,
            "AD" | "BC" => (if is_bc { "BC" } else { "AD" }, 0),
            "A.D." | "B.C." => (if is_bc { "B.C." } else { "A.D." }, 0),
            "MONTH" => (MONTHS[month], 9),
            "MON" => (&MONTHS[month][..3], 0),
            "RM" => (ROMAN_MONTHS[month], 4),
            "DAY" => (WEEKDAYS[days_since_sunday(self.days?) as usize], 9),
            "DY" => (&WEEKDAYS[days_since_sunday(self.days?) as usize][..3], 0),
            "TZ" => (self.abbreviation, 0),
            "TZH" => (&offset[..3], 0),
            "TZM" => (&offset[4..6], 0),
            "OF" if !field.is_trimmed => (&offset[..if self.offset % HOUR == 0 { 3 } else { 6 }], 0),
            _ => return None,
        };

        let width = if field.is_trimmed { 0 } else { width };
        let text = format!("{text:width$}");
        Some(if field.spelling == "TZ" { text } else { in_case_of(field.spelling, text) })
    }
}

/// Converts `text` to lower or upper case if `model` is entirely in that case.
fn in_case_of(model: &str, mut text: String) -> String {
    if is_lowercase(model) {
        text.make_ascii_lowercase();
    } else if !is_lowercase(&model[1..]) {
        text.make_ascii_uppercase();
    }
    text
}

/// Formats a timestamp or interval. `zone` is `None` unless the value is a `timestamptz`.
pub(super) fn to_char(value: &Datum, template: &str, zone: Option<&TimeZone>) -> Result<Datum> {
    let info = zone.map(|zone| zone.to_offset_info(instant(value.integer())));
    let abbreviation = info.as_ref().map_or("", |info| info.abbreviation());
    let offset = zone.map_or(0, |zone| offset_at(value.integer(), zone));

    let parts = if let Datum::Interval(interval) = value {
        let months = i64::from(interval.months);
        let days = i64::from(interval.days);
        Parts {
            year: months / 12,
            month: months % 12,
            day: days,
            day_of_year: months * 30 + days,
            time: interval.micros,
            days: None,
            offset,
            abbreviation,
        }
    } else {
        let local = value.integer().saturating_add(offset);
        let date = date_of(local);
        Parts {
            year: date.year.into(),
            month: date.month.into(),
            day: date.day.into(),
            day_of_year: date.days_since_new_year() + 1,
            time: local.rem_euclid(DAY),
            days: Some(local.div_euclid(DAY)),
            offset,
            abbreviation,
        }
    };

    let mut out = String::new();
    for item in items(template) {
        match item {
            Item::Literal { character, .. } => out.push(character),
            Item::Field(field) => {
                out += &parts.format_number(field).or_else(|| parts.format_text(field)).ok_or_else(|| {
                    let (code, noun) = if parts.days.is_some() {
                        ("0A000", "a timestamp")
                    } else {
                        ("22007", "an interval")
                    };
                    let message = format!(
                        "pattern {} is not supported for {noun}; put literal text in double quotes",
                        field.spelling
                    );
                    SqlError::coded(code, message)
                })?;
            }
        }

        check_length(out.len())?;
    }

    Ok((!template.is_empty()).then_some(out).into())
}
