//! Parsers for human-readable sizes, durations, addresses and paths, shared by the configuration and the CLI.

use serde::{Deserialize, Deserializer, de};
use std::{
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tollgate_schema::duration;

const KIB: f64 = 1024.0;

/// Size suffixes and their values in bytes.
const SIZE_UNITS: &[(&str, f64)] = &[
    ("", 1.0),
    ("B", 1.0),
    ("KB", 1e3),
    ("MB", 1e6),
    ("GB", 1e9),
    ("TB", 1e12),
    ("KiB", KIB),
    ("MiB", KIB * KIB),
    ("GiB", KIB * KIB * KIB),
    ("TiB", KIB * KIB * KIB * KIB),
    ("K", KIB),
    ("M", KIB * KIB),
    ("G", KIB * KIB * KIB),
    ("T", KIB * KIB * KIB * KIB),
];

/// The unit of a setting, whose value is a plain number or a string with any unit of the same kind.
#[derive(Clone, Copy)]
enum Unit {
    Byte,
    Time { micros: u64 },
}

const MICROSECOND: Unit = Unit::Time { micros: 1 };
const MILLISECOND: Unit = Unit::Time { micros: 1_000 };
const HOUR: Unit = Unit::Time { micros: 3_600_000_000 };

impl Unit {
    /// Parses `text` as a multiple of this unit. Returns `None` if it is invalid or not an integer.
    fn read(self, text: &str) -> Option<u64> {
        let text = text.trim();
        match self {
            Unit::Byte => parse_size(text),
            Unit::Time { .. } if let Ok(number) = text.parse() => Some(number),
            Unit::Time { micros } => {
                let length_us = duration::parse_us(text).ok()?.unsigned_abs();
                length_us.is_multiple_of(micros).then_some(length_us / micros)
            }
        }
    }

    fn deserialize<'de, D: Deserializer<'de>, N: TryFrom<u64>>(self, deserializer: D) -> Result<N, D::Error> {
        let number = deserializer.deserialize_any(self)?;
        N::try_from(number).map_err(|_| de::Error::custom(format_args!("{number} is too large")))
    }
}

fn parse_size(text: &str) -> Option<u64> {
    // An `f64` cannot represent every integer above 2^53.
    const EXACT_INTEGER_MAX: f64 = (1_u64 << 53) as f64;

    let end =
        text.find(|character: char| !character.is_ascii_digit() && character != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let (_, factor) = SIZE_UNITS.iter().find(|(known, _)| known.eq_ignore_ascii_case(suffix.trim()))?;
    let bytes = number.parse::<f64>().ok()? * factor;

    // Tolerate the rounding error of fractions such as 0.1.
    let rounded = bytes.round();
    ((bytes - rounded).abs() < 1e-6 && rounded <= EXACT_INTEGER_MAX).then_some(rounded as u64)
}

impl de::Visitor<'_> for Unit {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unit::Byte => r#"a size such as "8GB", "512MiB" or a number of bytes"#,
            Unit::Time { .. } => r#"a duration such as "10s", "5m", "24h" or a number"#,
        })
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::invalid_value(de::Unexpected::Signed(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        self.read(text).ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}

/// Deserializes a size in bytes.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Unit::Byte.deserialize(deserializer)
}

/// Deserializes a duration in milliseconds.
pub(crate) fn milliseconds<'de, D, N>(deserializer: D) -> Result<N, D::Error>
where
    D: Deserializer<'de>,
    N: TryFrom<u64>,
{
    MILLISECOND.deserialize(deserializer)
}

/// Deserializes a duration. A number without a unit is in microseconds.
pub(crate) fn microseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    MICROSECOND.deserialize(deserializer).map(Duration::from_micros)
}

/// Deserializes a duration in hours.
pub(crate) fn hours<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    HOUR.deserialize(deserializer)
}

/// Deserializes a listen address. `localhost` is the only host name accepted.
pub(crate) fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    let numeric = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    numeric.as_ref().unwrap_or(&text).parse().map_err(|_| {
        de::Error::custom(format_args!(
            "invalid address {text:?}; expected an IP address and port, such as \"127.0.0.1:21212\" or \
             \"localhost:21212\""
        ))
    })
}

/// Deserializes an optional listen address.
pub(crate) fn some_address<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    address(deserializer).map(Some)
}

/// Deserializes a path and expands a leading `~`.
pub(crate) fn path<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PathBuf, D::Error> {
    expand_home(PathBuf::deserialize(deserializer)?).map_err(de::Error::custom)
}

/// Deserializes a list of paths and expands a leading `~` in each.
pub(crate) fn paths<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<PathBuf>, D::Error> {
    let paths = Vec::<PathBuf>::deserialize(deserializer)?;
    paths.into_iter().map(expand_home).collect::<Result<_, _>>().map_err(de::Error::custom)
}

/// A path whose leading `~` cannot be expanded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum HomeError {
    #[error("{0:?}: no home directory is set; use an absolute path")]
    NotSet(PathBuf),
    #[error("{0:?}: ~user is not supported; use an absolute path or ~/")]
    OtherUser(PathBuf),
}

/// Replaces a leading `~` with the home directory.
///
/// # Errors
///
/// Fails if there is no home directory or the path has the form `~user`.
pub fn expand_home(path: PathBuf) -> Result<PathBuf, HomeError> {
    expand_tilde(path, std::env::home_dir().as_deref())
}

fn expand_tilde(path: PathBuf, home: Option<&Path>) -> Result<PathBuf, HomeError> {
    let home = home.filter(|home| !home.as_os_str().is_empty());
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err(HomeError::NotSet(path)),
        (Err(_), _) if path.as_os_str().as_encoded_bytes().starts_with(b"~") => {
            Err(HomeError::OtherUser(path))
        }
        (Err(_), _) => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes() {
        for (text, bytes) in [
            ("0", 0),
            ("1073741824", 1 << 30),
            ("8GB", 8_000_000_000),
            ("8 gib", 8 << 30),
            ("8G", 8 << 30),
            ("512MiB", 512 << 20),
            ("1.5KiB", 1536),
            ("0.1GB", 100_000_000),
            ("7b", 7),
        ] {
            assert_eq!(Unit::Byte.read(text), Some(bytes), "{text}");
        }

        for invalid in
            ["", "GB", "-1GB", "8 elephants", "8GBs", "1e3", "0.5B", "1.2.3MB", "99999999TB", "8_000"]
        {
            assert_eq!(Unit::Byte.read(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn parses_durations() {
        assert_eq!(MILLISECOND.read("10s"), Some(10_000));
        assert_eq!(MILLISECOND.read("5"), Some(5));
        assert_eq!(HOUR.read("7d"), Some(168));
        assert_eq!(HOUR.read("90m"), None, "not a whole number of hours");
        assert_eq!(MILLISECOND.read("1h30m"), Some(5_400_000));
    }

    #[test]
    fn expands_leading_tilde() {
        let home = Path::new("/users/ann");
        let expand_tilde = |path: &str, home| expand_tilde(path.into(), home);
        assert_eq!(expand_tilde("~/data", Some(home)), Ok("/users/ann/data".into()));
        assert_eq!(expand_tilde("~", Some(home)), Ok("/users/ann".into()));
        assert_eq!(expand_tilde("data/~", Some(home)), Ok("data/~".into()));
        assert!(
            expand_tilde("~bob/data", Some(home)).unwrap_err().to_string().contains("use an absolute path")
        );
        assert!(expand_tilde("~/data", None).unwrap_err().to_string().contains("no home directory"));
    }
}
