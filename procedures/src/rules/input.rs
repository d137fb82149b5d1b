//! Where the columns of an event are in a message: `device_info.device_id`, `seconds(timestamp)`,
//! `given(location_info)`. The message itself is read by the server's front ends.

/// A column's place in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    /// Members, the outermost first.
    pub path: Vec<String>,
    pub reading: Reading,
    /// The number must be greater.
    pub above: Option<i64>,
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
    pub(super) fn named(column: &str) -> Input {
        Input { path: vec![column.to_ascii_lowercase()], reading: Reading::Value, above: None }
    }

    /// Reads `member.member`, or a function of that.
    pub(super) fn parse(text: &str, above: Option<i64>) -> Result<Input, String> {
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
        Ok(Input { path, reading, above })
    }

    /// As whoever wrote the message knows it: `device_info.device_id`.
    pub fn member(&self) -> String {
        self.path.join(".")
    }
}
