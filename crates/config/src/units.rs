//! Parsers for human-readable sizes, durations, addresses and paths, shared by the configuration and the CLI.

use serde::{Deserialize, Deserializer, de};
use std::{
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// A kind of quantity, with its unit suffixes and its description for error messages.
struct Quantity {
    /// Unit suffixes and their values in the base unit (bytes or milliseconds).
    units: &'static [(&'static str, f64)],
    expected: &'static str,
}

const KIB: f64 = 1024.0;

const SIZE: Quantity = Quantity {
    units: &[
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
    ],
    expected: "a size such as \"8GB\", \"512MiB\" or a number of bytes",
};

const MS_PER_HOUR: f64 = 3_600_000.0;

const TIME: Quantity = Quantity {
    units: &[
        ("us", 1e-3),
        ("ms", 1.0),
        ("s", 1e3),
        ("m", 60e3),
        ("min", 60e3),
        ("h", MS_PER_HOUR),
        ("d", 24.0 * MS_PER_HOUR),
    ],
    expected: "a duration such as \"10s\", \"5m\", \"24h\" or a number",
};

impl Quantity {
    /// Parses `text` as a multiple of `default_unit`. Returns `None` if it is invalid or not an integer.
    fn read(&self, text: &str, default_unit: f64) -> Option<u64> {
        let amount = self.amount(text, default_unit)? / default_unit;
        // Tolerate the rounding error of fractions such as 0.1.
        let rounded = amount.round();
        // An `f64` cannot represent every integer above 2^53.
        const EXACT_INTEGER_MAX: f64 = (1_u64 << 53) as f64;
        ((amount - rounded).abs() < 1e-6 && rounded <= EXACT_INTEGER_MAX).then_some(rounded as u64)
    }

    /// Parses `text` into base units.
    fn amount(&self, text: &str, default_unit: f64) -> Option<f64> {
        let text = text.trim();
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(end);
        let factor = match unit.trim() {
            "" => default_unit,
            unit => self.units.iter().find(|(known, _)| known.eq_ignore_ascii_case(unit))?.1,
        };
        Some(number.parse::<f64>().ok()? * factor)
    }

    fn deserialize<'de, D, N>(&'static self, deserializer: D, default_unit: f64) -> Result<N, D::Error>
    where
        D: Deserializer<'de>,
        N: TryFrom<u64>,
    {
        let number = deserializer.deserialize_any(NumberOrText { quantity: self, default_unit })?;
        N::try_from(number).map_err(|_| de::Error::custom(format_args!("{number} is too large")))
    }
}

/// A visitor that accepts a plain number or a string with a unit.
struct NumberOrText {
    quantity: &'static Quantity,
    default_unit: f64,
}

impl de::Visitor<'_> for NumberOrText {
    type Value = u64;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.quantity.expected)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::invalid_value(de::Unexpected::Signed(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        let read = self.quantity.read(text, self.default_unit);
        read.ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}

/// Deserializes a size in bytes.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    SIZE.deserialize(deserializer, 1.0)
}

/// Deserializes a duration in milliseconds.
pub(crate) fn milliseconds<'de, D, N>(deserializer: D) -> Result<N, D::Error>
where
    D: Deserializer<'de>,
    N: TryFrom<u64>,
{
    TIME.deserialize(deserializer, 1.0)
}

/// Deserializes a duration. A number without a unit is in microseconds.
pub(crate) fn microseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    TIME.deserialize(deserializer, 1e-3).map(Duration::from_micros)
}

/// Deserializes a duration in hours.
pub(crate) fn hours<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    TIME.deserialize(deserializer, MS_PER_HOUR)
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

/// Parses a duration such as `90`, `1.5`, `10s` or `5m` into seconds.
pub fn seconds(text: &str) -> Option<f64> {
    TIME.amount(text, 1e3).map(|milliseconds| milliseconds / 1e3)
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
            assert_eq!(SIZE.read(text, 1.0), Some(bytes), "{text}");
        }
        for invalid in
            ["", "GB", "-1GB", "8 elephants", "8GBs", "1e3", "0.5B", "1.2.3MB", "99999999TB", "8_000"]
        {
            assert_eq!(SIZE.read(invalid, 1.0), None, "{invalid}");
        }
    }

    #[test]
    fn parses_durations() {
        assert_eq!(TIME.read("10s", 1.0), Some(10_000));
        assert_eq!(TIME.read("5", 1.0), Some(5));
        assert_eq!(TIME.read("7d", MS_PER_HOUR), Some(168));
        assert_eq!(TIME.read("90m", MS_PER_HOUR), None, "not a whole number of hours");
        assert_eq!((seconds("5m"), seconds("0.5"), seconds("250ms")), (Some(300.0), Some(0.5), Some(0.25)));
        assert_eq!(seconds("soon"), None);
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
