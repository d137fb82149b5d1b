//! The mapping from message fields to event columns, such as `seconds(timestamp)`, with numeric bounds and
//! the handling of invalid records.

use std::str::FromStr;
use tollgate_procedures::parameter::ValueError;
use tollgate_schema::value::{Value, compare};

/// The bounds on a numeric column. They apply to events from all protocols.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InputBounds {
    pub above: Option<i64>,
    pub at_least: Option<i64>,
    pub below: Option<i64>,
}

impl InputBounds {
    /// Defaults missing bounds to `-magnitude` and `magnitude`, unless that would contradict the other bound.
    pub fn apply_defaults(&mut self, magnitude: i64) {
        let InputBounds { above, at_least, below } = *self;
        let lower = above.max(at_least);

        if lower.is_none() && below.is_none_or(|below| -magnitude < below) {
            self.above = Some(-magnitude);
        }
        if below.is_none() && lower.is_none_or(|lower| lower < magnitude) {
            self.below = Some(magnitude);
        }
    }

    /// Checks a value against the bounds. NULL always passes.
    ///
    /// # Errors
    ///
    /// Returns an error that states the violated bound.
    #[inline(always)]
    pub fn check(&self, value: &Value) -> Result<(), ValueError> {
        if *self == InputBounds::default() { Ok(()) } else { self.compare(value) }
    }

    fn compare(&self, value: &Value) -> Result<(), ValueError> {
        let compare_to = |bound: &i64| match value {
            Value::Null => None,
            Value::BigInt(number) => Some(number.cmp(bound)),
            other => Some(compare(other, &Value::BigInt(*bound))),
        };

        if let Some(above) = self.above.filter(|above| compare_to(above).is_some_and(|order| order.is_le())) {
            return Err(ValueError::Invalid(format!("must be greater than {above}")));
        }
        if let Some(least) =
            self.at_least.filter(|least| compare_to(least).is_some_and(|order| order.is_lt()))
        {
            return Err(ValueError::Invalid(format!("must be at least {least}")));
        }

        match self.below.filter(|below| compare_to(below).is_some_and(|order| order.is_ge())) {
            Some(below) => Err(ValueError::Invalid(format!("must be less than {below}"))),
            None => Ok(()),
        }
    }
}

/// The handling of a record that cannot be processed, as set by `on_error` on a topic or in `[kafka]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// `dlq`: sends the record to the dead-letter topic.
    DeadLetter,
    /// `skip`: discards the record.
    Skip,
    /// `reject`: rejects the whole batch if a record cannot be decoded. A record whose procedure aborts is
    /// sent to the dead-letter topic.
    Reject,
}

/// An unknown value of `on_error`.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("invalid on_error value '{0}'; expected dlq, skip or reject")]
pub struct InvalidOnError(String);

impl FromStr for OnError {
    type Err = InvalidOnError;

    fn from_str(word: &str) -> Result<OnError, InvalidOnError> {
        match word {
            "dlq" => Ok(OnError::DeadLetter),
            "skip" => Ok(OnError::Skip),
            "reject" => Ok(OnError::Reject),
            other => Err(InvalidOnError(other.to_string())),
        }
    }
}

/// The handling of message fields that a policy does not read, as set by `unknown_fields` in `[event]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnknownFields {
    /// Rejects an event that also lacks a field, because that field may have been renamed.
    #[default]
    RejectIfMissing,
    /// Accepts the event, but reports a field whose name resembles that of a missing field.
    Warn,
    Reject,
    Ignore,
}

impl UnknownFields {
    /// Returns whether a field that appears to have been renamed or removed is an error.
    pub fn rejects_renames(self) -> bool {
        matches!(self, UnknownFields::RejectIfMissing | UnknownFields::Reject)
    }
}

/// The location of a column's value in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    /// The field names, outermost first.
    pub path: Vec<String>,
    pub conversion: Conversion,
    /// Whether the field may be missing even if that suggests a rename, as set by `optional_fields`.
    pub is_optional: bool,
}

/// The conversion from a message field to a column value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// The field's value, unchanged.
    Value,
    /// 1 if the field is present and neither null nor empty, otherwise 0.
    Given,
    /// A timestamp in seconds since the Unix epoch, with an optional fraction.
    Seconds,
    /// A timestamp in milliseconds since the Unix epoch.
    Milliseconds,
    /// The first six digits of a card number, which cannot be derived from its token.
    Bin,
    /// A DECIMAL that is rounded to 12 places if it has more.
    Round,
}

const CONVERSIONS: [(&str, Conversion); 5] = [
    ("given", Conversion::Given),
    ("seconds", Conversion::Seconds),
    ("milliseconds", Conversion::Milliseconds),
    ("bin", Conversion::Bin),
    ("round", Conversion::Round),
];

impl Input {
    /// Maps a column to the top-level field of the same name.
    pub fn named(column: &str) -> Input {
        Input { path: vec![column.to_ascii_lowercase()], conversion: Conversion::Value, is_optional: false }
    }

    /// Parses a dotted path such as `device.id`, or a conversion such as `seconds(timestamp)`.
    pub(crate) fn parse(text: &str) -> Result<Input, String> {
        let (conversion, path) = match text.strip_suffix(')').and_then(|text| text.split_once('(')) {
            None => (Conversion::Value, text),
            Some((name, path)) => match CONVERSIONS.into_iter().find(|(known, _)| *known == name.trim()) {
                Some((_, conversion)) => (conversion, path),
                None => {
                    return Err(format!(
                        "unknown function {name}(…); expected given, seconds, milliseconds, bin or round"
                    ));
                }
            },
        };

        let path: Vec<String> = path.split('.').map(|member| member.trim().to_string()).collect();
        let is_name = |member: &String| {
            !member.is_empty()
                && member
                    .chars()
                    .all(|character| character.is_alphanumeric() || matches!(character, '_' | '-' | '@'))
        };

        if !path.iter().all(is_name) {
            return Err(format!(
                "invalid field path '{text}'; expected a path such as device_info.device_id"
            ));
        }

        Ok(Input { path, conversion, is_optional: false })
    }

    /// Returns the dotted path, such as `device_info.device_id`.
    pub fn member(&self) -> String {
        self.path.join(".")
    }
}
