//! The mapping from message fields to event columns, such as `seconds(timestamp)`, with numeric bounds and
//! the handling of invalid records.

use std::str::FromStr;
use tollgate_schema::value::{Value, compare};

/// Between which numbers a column's value has to lie, whichever way it comes. It may equal neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InputBounds {
    pub above: Option<i64>,
    pub below: Option<i64>,
}

impl InputBounds {
    /// Gives a side without a bound that one, unless the other side says that numbers lie beyond it.
    pub fn complete(&mut self, magnitude: i64) {
        let InputBounds { above, below } = *self;
        self.above = above.or(Some(-magnitude).filter(|least| below.is_none_or(|below| *least < below)));
        self.below = below.or(Some(magnitude).filter(|most| above.is_none_or(|above| above < *most)));
    }

    /// An error says what the value must be. NULL is no number, and passes.
    #[inline(always)]
    pub fn check(&self, value: &Value) -> Result<(), String> {
        if self.above.is_none() && self.below.is_none() { Ok(()) } else { self.compare(value) }
    }

    fn compare(&self, value: &Value) -> Result<(), String> {
        let beside = |bound: &i64| match value {
            Value::Null => None,
            Value::BigInt(number) => Some(number.cmp(bound)),
            other => Some(compare(other, &Value::BigInt(*bound))),
        };
        if let Some(above) = self.above.filter(|above| beside(above).is_some_and(|it| it.is_le())) {
            return Err(format!("must be greater than {above}"));
        }
        match self.below.filter(|below| beside(below).is_some_and(|it| it.is_ge())) {
            Some(below) => Err(format!("must be less than {below}")),
            None => Ok(()),
        }
    }
}

/// What becomes of a record that can't be carried out: `on_error` of a topic, or of `[kafka]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// It goes to the topic of dead letters: `dlq`.
    DeadLetter,
    /// Nothing: `skip`.
    Skip,
    /// One that can't be read makes the whole batch refused; one whose procedure aborts goes to the topic of
    /// dead letters: `reject`.
    Reject,
}

impl FromStr for OnError {
    type Err = String;

    fn from_str(word: &str) -> Result<OnError, String> {
        match word {
            "dlq" => Ok(OnError::DeadLetter),
            "skip" => Ok(OnError::Skip),
            "reject" => Ok(OnError::Reject),
            other => Err(format!("on_error is dlq, skip or reject, not {other}")),
        }
    }
}

/// A column's place in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    /// Members, the outermost first.
    pub path: Vec<String>,
    pub reading: Reading,
}

/// What a member says of the column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Its value.
    Value,
    /// Whether it is there, and neither null nor empty: 1 or 0.
    Given,
    /// A time: so many seconds since 1970, with fractions.
    Seconds,
    /// A time: so many milliseconds since 1970.
    Milliseconds,
    /// The first six digits of a card's number, which its token does not show.
    Bin,
}

const READINGS: [(&str, Reading); 4] = [
    ("given", Reading::Given),
    ("seconds", Reading::Seconds),
    ("milliseconds", Reading::Milliseconds),
    ("bin", Reading::Bin),
];

impl Input {
    /// The column is the member of its own name.
    pub fn named(column: &str) -> Input {
        Input { path: vec![column.to_ascii_lowercase()], reading: Reading::Value }
    }

    /// Reads `member.member`, or a function of that.
    pub fn parse(text: &str) -> Result<Input, String> {
        let (reading, path) = match text.strip_suffix(')').and_then(|text| text.split_once('(')) {
            None => (Reading::Value, text),
            Some((name, path)) => match READINGS.into_iter().find(|(known, _)| *known == name.trim()) {
                Some((_, reading)) => (reading, path),
                None => {
                    return Err(format!(
                        "{name}(…) is not known; there are given, seconds, milliseconds, bin"
                    ));
                }
            },
        };
        let path: Vec<String> = path.split('.').map(|member| member.trim().to_string()).collect();
        let is_name = |member: &String| {
            !member.is_empty() && member.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '@'))
        };
        if !path.iter().all(is_name) {
            return Err(format!("'{text}' is no member of a message, such as device_info.device_id"));
        }
        Ok(Input { path, reading })
    }

    /// As whoever wrote the message knows it: `device_info.device_id`.
    pub fn member(&self) -> String {
        self.path.join(".")
    }
}
