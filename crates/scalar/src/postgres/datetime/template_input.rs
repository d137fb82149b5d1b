//! Parsing with a template, for `to_timestamp` and `to_date`.
//!
//! Any separator matches any other, spaces around fields are skipped, and parsing ends where either the input
//! or the template does.

use super::{
    DAY, HOUR, MINUTE, MONTHS, SECOND, WEEKDAYS,
    calendar::{checked, make_date},
    input::take,
    overflow,
    template::{Field, Item, items},
};
use crate::{SqlError, error::Result};
use std::collections::BTreeMap;
use tollgate_schema::timestamp::{date_of, days_since_monday};

/// Returns the local time that `text` describes, and its UTC offset if it has one.
pub(super) fn parse(text: &str, template: &str) -> Result<(i64, Option<i64>)> {
    let mut reader = Reader { text, rest: text, surplus: 0, values: BTreeMap::new() };
    let mut items = items(template).peekable();
    if matches!(items.peek(), Some(Item::Literal { .. })) {
        reader.skip_spaces();
    }

    while let Some(item) = items.next()
        && !reader.rest.is_empty()
    {
        match item {
            Item::Literal { character, is_quoted } => reader.literal(!is_quoted && is_separator(character)),
            Item::Field(field) => {
                let precedes_digits = items.peek().is_some_and(|next| match next {
                    Item::Literal { character, .. } => character.is_ascii_digit(),
                    Item::Field(next) => next.digits > 0,
                });
                reader.skip_spaces();
                reader.field(field, precedes_digits && !field.is_trimmed && field.suffix.is_empty())?;
                reader.surplus = 0;
                reader.skip_spaces();
            }
        }
    }

    let offset = reader.bounded("TZH", 16)? * HOUR + reader.bounded("TZM", 60)? * MINUTE;
    let sign = reader.values.get("sign").or(reader.values.get("TZM").and(Some(&1)));
    Ok((checked(reader.date()?.saturating_add(reader.time()?))?, sign.map(|sign| sign * offset)))
}

fn is_separator(character: char) -> bool {
    character.is_ascii_whitespace() || character.is_ascii_punctuation()
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::coded("22007", message)
}

struct Reader<'t> {
    text: &'t str,
    rest: &'t str,
    /// The skipped input characters since the last field, less the template's separators.
    surplus: isize,
    /// The values read so far, by canonical pattern. Zero is the same as no value.
    values: BTreeMap<&'static str, i64>,
}

impl Reader<'_> {
    fn skip_spaces(&mut self) {
        self.surplus += take(&mut self.rest, |character| character.is_ascii_whitespace()).len() as isize;
    }

    fn skip_character(&mut self) {
        self.rest = self.rest.strip_prefix(|_: char| true).unwrap_or_default();
    }

    fn literal(&mut self, expects_separator: bool) {
        let skips = if expects_separator { self.rest.starts_with(is_separator) } else { self.surplus <= 0 };
        if skips {
            self.skip_character();
        } else {
            self.surplus -= 1;
        }
    }

    fn mismatch(&self, field: Field<'_>) -> SqlError {
        invalid(format!("invalid value \"{:.20}\" for pattern {}", self.rest, field.name))
    }

    /// Reads one of `names` and returns its index.
    fn name(&mut self, field: Field<'_>, names: &[&str]) -> Result<i64> {
        for (index, name) in names.iter().enumerate() {
            let name = if matches!(field.name, "MON" | "DY") { &name[..3] } else { name };
            if self.rest.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name)) {
                self.rest = &self.rest[name.len()..];
                return Ok(index as i64);
            }
        }

        Err(self.mismatch(field))
    }

    /// Reads a number, and returns it with its length.
    fn number(&mut self, field: Field<'_>, has_fixed_width: bool) -> Result<(i64, usize)> {
        let sign = usize::from(self.rest.starts_with(['+', '-']));
        let length = match field.name {
            _ if !has_fixed_width => sign + self.rest[sign..].bytes().take_while(u8::is_ascii_digit).count(),
            "TZH" => 2,
            _ => field.digits,
        };

        let number = self.rest.get(..length).and_then(|digits| digits.parse::<i32>().ok());
        let number = number.ok_or_else(|| self.mismatch(field))?;
        self.rest = &self.rest[length..];
        for _ in field.suffix.chars() {
            self.skip_character();
        }

        Ok((number.into(), length))
    }

    fn field(&mut self, field: Field<'_>, has_fixed_width: bool) -> Result<()> {
        let (key, value) = match field.name {
            "MONTH" | "MON" => ("MM", self.name(field, &MONTHS)? + 1),
            "DAY" | "DY" => ("DAY", (self.name(field, &WEEKDAYS)? + 6) % 7 + 1),
            "AM" | "PM" => ("PM", self.name(field, &["AM", "PM"])?),
            "A.M." | "P.M." => ("PM", self.name(field, &["A.M.", "P.M."])?),
            "AD" | "BC" => ("BC", self.name(field, &["AD", "BC"])?),
            "YYYY" | "IYYY" | "MM" | "DD" | "DDD" | "IW" | "ID" | "HH24" | "MI" | "SS" | "TZM" | "Q" => {
                (field.name, self.number(field, has_fixed_width)?.0)
            }
            "HH" | "HH12" => {
                self.values.entry("PM").or_default();
                ("HH24", self.number(field, has_fixed_width)?.0)
            }
            // A short year is the one nearest to 2020.
            "YYY" | "YY" | "Y" => match self.number(field, has_fixed_width)? {
                (year, 4..) => ("YYYY", year),
                (year @ 70..100, _) => ("YYYY", year + 1900),
                (year, _) => ("YYYY", year + if year < 520 { 2000 } else { 1000 }),
            },
            "MS" | "US" | "FF3" | "FF6" => {
                let (number, length) = self.number(field, has_fixed_width)?;
                if field.name == "FF3" && length > 3 {
                    return Err(SqlError::unsupported("reading more than three digits with FF3"));
                }

                let micros = number * 10_i64.pow(6 - length.min(field.digits) as u32);
                (if field.name == "MS" { "MS" } else { "US" }, micros)
            }
            "TZH" => {
                // A separator in the template may have consumed the sign.
                let before = &self.text[..self.text.len() - self.rest.len()];
                let was_skipped = self.surplus > 0 && before.ends_with('-') && !self.rest.starts_with('+');
                self.values.insert("sign", if self.rest.starts_with('-') || was_skipped { -1 } else { 1 });
                self.rest = self.rest.strip_prefix(['+', '-']).unwrap_or(self.rest);
                ("TZH", self.number(field, has_fixed_width)?.0)
            }
            name => return Err(SqlError::unsupported(format_args!("parsing with the pattern {name}"))),
        };

        match self.values.insert(key, value) {
            Some(old) if old != 0 && old != value => {
                Err(invalid(format!("conflicting values for pattern {}", field.name)))
            }
            _ => Ok(()),
        }
    }

    fn get(&self, key: &str) -> Option<i64> {
        self.values.get(key).copied().filter(|value| *value != 0)
    }

    fn bounded(&self, key: &str, end: i64) -> Result<i64> {
        let value = self.get(key).unwrap_or(0);
        if (0..end).contains(&value) { Ok(value) } else { Err(overflow(&format!("{key} value {value}"))) }
    }

    fn date(&self) -> Result<i64> {
        let has_any = |keys: &[&str]| keys.iter().any(|key| self.values.contains_key(key));
        if has_any(&["IYYY", "IW", "ID"]) && has_any(&["YYYY", "MM", "DD", "DDD"]) {
            return Err(invalid(
                "a template cannot mix Gregorian and ISO week dates; use IYYY with IW and ID",
            ));
        }

        let written = self.get("YYYY").or(self.get("IYYY")).unwrap_or(0);
        let year = if self.get("BC").is_some() { -written } else { written };
        let year = year + i64::from(year < 0);
        if let Some(week) = self.get("IW") {
            let first = make_date(year, 1, 4)? / DAY;
            let day = if has_any(&["ID"]) {
                (self.bounded("ID", 8)? + 6) % 7
            } else {
                self.get("DAY").unwrap_or(1) - 1
            };
            return Ok((first - days_since_monday(first) + (week - 1) * 7 + day).saturating_mul(DAY));
        }

        let mut month = self.get("MM").unwrap_or(1);
        let mut day = self.get("DD").unwrap_or(1);
        if self.get("DDD").is_some() {
            let date = date_of(make_date(year, 1, 1)? + (self.bounded("DDD", 367)? - 1) * DAY);
            if year == 0 || i64::from(date.year) != year {
                return Err(invalid("the pattern DDD requires a year that has this day"));
            }

            if month <= 1 {
                month = date.month.into();
            }
            if day <= 1 {
                day = date.day.into();
            }
        }

        make_date(year, month, day)
    }

    fn time(&self) -> Result<i64> {
        let hour = match (self.bounded("HH24", 24)?, self.values.get("PM")) {
            (hour, None) => hour,
            (hour @ 1..=12, Some(half)) => hour % 12 + 12 * half,
            (hour, _) => {
                return Err(invalid(format!("hour {hour} is invalid for the 12-hour clock; use HH24")));
            }
        };

        let millis = self.bounded("MS", SECOND)?;
        let micros = self.bounded("SS", 60)? * SECOND + millis + self.bounded("US", SECOND - millis)?;
        Ok(hour * HOUR + self.bounded("MI", 60)? * MINUTE + micros)
    }
}
