//! Options that several commands take.

use clap::{
    Args,
    builder::{PathBufValueParser, TypedValueParser},
};
use std::path::PathBuf;
use tollgate_client::ServerAddress;
use tollgate_config::units;

/// Where the server is, over the Volt port.
#[derive(Args, Clone)]
pub(super) struct Server {
    /// The server's Volt port, as host or host:port
    #[arg(long, short, value_name = "HOST[:PORT]", default_value = "127.0.0.1:21212")]
    pub(super) server: ServerAddress,
}

/// Where the server is, over HTTP.
#[derive(Args, Clone)]
pub(super) struct Http {
    /// The server's HTTP port, as host or host:port
    #[arg(long, value_name = "HOST[:PORT]", default_value = "127.0.0.1:8080")]
    pub(super) http: ServerAddress,
}

/// Most that a number on the command line may say: beyond it, moments would overflow.
const NUMBER_MAX: f64 = 1e9;

/// A number above nothing.
pub(super) fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number <= NUMBER_MAX => Ok(number),
        Ok(_) => Err(format!("must be more than 0 and at most {NUMBER_MAX:.0}")),
        Err(_) => Err("is not a number".to_string()),
    }
}

/// A time above nothing, in seconds unless it has another unit.
pub(super) fn seconds(text: &str) -> Result<f64, String> {
    match units::seconds(text) {
        Some(number) => positive(&number.to_string()),
        None => Err("is no time such as 90, 10s or 5m".to_string()),
    }
}

/// A path, with the home directory for a `~` in front: shells leave it in `--option=~/path`.
pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(units::at_home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations() {
        assert_eq!(positive("0.5"), Ok(0.5));
        for wrong in ["0", "-1", "nan", "inf", "1e10", "x", ""] {
            assert!(positive(wrong).is_err(), "{wrong}");
        }
        assert_eq!((seconds("90"), seconds("0.5"), seconds("5m")), (Ok(90.0), Ok(0.5), Ok(300.0)));
        for wrong in ["0s", "-1", "soon", "", "1e10", "99999d"] {
            assert!(seconds(wrong).is_err(), "{wrong}");
        }
    }
}
