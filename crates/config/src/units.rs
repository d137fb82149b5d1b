//! Sizes, times, addresses and paths as people write them, in the configuration and on the command line.

use serde::{Deserialize, Deserializer, de};
use std::{
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// A kind of quantity: the units that may stand behind its number, and what an error says of it.
struct Quantity {
    /// Each with how many of the smallest.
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
    expected: "a time such as \"10s\", \"5m\", \"24h\" or a number",
};

impl Quantity {
    /// How many of `plain`, the unit of a number without one; `None` if that is no whole number.
    fn read(&self, text: &str, plain: f64) -> Option<u64> {
        let amount = self.amount(text, plain)? / plain;
        // What is left of a fraction such as 0.1 in binary is none.
        let whole = amount.round();
        // More digits than a double has would be another number.
        const WHOLE_MAX: f64 = (1_u64 << 53) as f64;
        ((amount - whole).abs() < 1e-6 && whole <= WHOLE_MAX).then_some(whole as u64)
    }

    /// How many of the smallest unit.
    fn amount(&self, text: &str, plain: f64) -> Option<f64> {
        let text = text.trim();
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(end);
        let factor = match unit.trim() {
            "" => plain,
            unit => self.units.iter().find(|(known, _)| known.eq_ignore_ascii_case(unit))?.1,
        };
        Some(number.parse::<f64>().ok()? * factor)
    }

    fn deserialize<'de, D, N>(&'static self, deserializer: D, plain: f64) -> Result<N, D::Error>
    where
        D: Deserializer<'de>,
        N: TryFrom<u64>,
    {
        let number = deserializer.deserialize_any(NumberOrText { quantity: self, plain })?;
        N::try_from(number).map_err(|_| de::Error::custom(format_args!("{number} is too much")))
    }
}

/// A number as it is, or a text with a unit.
struct NumberOrText {
    quantity: &'static Quantity,
    plain: f64,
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
        let read = self.quantity.read(text, self.plain);
        read.ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}

/// For a key whose unit is the byte.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    SIZE.deserialize(deserializer, 1.0)
}

/// For a key whose unit is the millisecond.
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

/// For a key whose unit is the hour.
pub(crate) fn hours<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    TIME.deserialize(deserializer, MS_PER_HOUR)
}

/// Where to listen: `localhost` is the loopback address; other names are not looked up.
pub(crate) fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    let numeric = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    numeric.as_ref().unwrap_or(&text).parse().map_err(|_| {
        de::Error::custom(format_args!(
            "{text:?} is no address with a port, such as \"127.0.0.1:21212\" or \"localhost:21212\""
        ))
    })
}

/// The same for a key that may be left out.
pub(crate) fn some_address<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    address(deserializer).map(Some)
}

/// A file or a directory; `~` in front is the home directory.
pub(crate) fn path<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PathBuf, D::Error> {
    at_home(PathBuf::deserialize(deserializer)?).map_err(de::Error::custom)
}

/// The same for a list of them.
pub(crate) fn paths<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<PathBuf>, D::Error> {
    let paths = Vec::<PathBuf>::deserialize(deserializer)?;
    paths.into_iter().map(at_home).collect::<Result<_, _>>().map_err(de::Error::custom)
}

/// The path with the home directory for a `~` in front of it.
pub fn at_home(path: PathBuf) -> Result<PathBuf, String> {
    under(path, std::env::home_dir().as_deref())
}

fn under(path: PathBuf, home: Option<&Path>) -> Result<PathBuf, String> {
    let home = home.filter(|home| !home.as_os_str().is_empty());
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err(format!("{path:?}: there is no home directory here; write the whole path")),
        (Err(_), _) if path.as_os_str().as_encoded_bytes().starts_with(b"~") => {
            Err(format!("{path:?}: only one's own home directory is known, as ~/; write the whole path"))
        }
        (Err(_), _) => Ok(path),
    }
}

/// Seconds of a text such as `90`, `1.5`, `10s` or `5m`.
pub fn seconds(text: &str) -> Option<f64> {
    TIME.amount(text, 1e3).map(|milliseconds| milliseconds / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes() {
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
        for wrong in
            ["", "GB", "-1GB", "8 elephants", "8GBs", "1e3", "0.5B", "1.2.3MB", "99999999TB", "8_000"]
        {
            assert_eq!(SIZE.read(wrong, 1.0), None, "{wrong}");
        }
    }

    #[test]
    fn times() {
        assert_eq!(TIME.read("10s", 1.0), Some(10_000));
        assert_eq!(TIME.read("5", 1.0), Some(5));
        assert_eq!(TIME.read("7d", MS_PER_HOUR), Some(168));
        assert_eq!(TIME.read("90m", MS_PER_HOUR), None, "no whole hours");
        assert_eq!((seconds("5m"), seconds("0.5"), seconds("250ms")), (Some(300.0), Some(0.5), Some(0.25)));
        assert_eq!(seconds("soon"), None);
    }

    #[test]
    fn home_is_where_the_tilde_is() {
        let home = Path::new("/users/ann");
        let under = |path: &str, home| under(path.into(), home);
        assert_eq!(under("~/data", Some(home)), Ok("/users/ann/data".into()));
        assert_eq!(under("~", Some(home)), Ok("/users/ann".into()));
        assert_eq!(under("data/~", Some(home)), Ok("data/~".into()));
        assert!(under("~bob/data", Some(home)).unwrap_err().contains("write the whole path"));
        assert!(under("~/data", None).unwrap_err().contains("no home directory"));
    }
}
