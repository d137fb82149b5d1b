//! Value parsers shared by several commands.

use clap::builder::{PathBufValueParser, TypedValueParser};
use std::path::PathBuf;
use tollgate_config::units;

/// Upper bound on numeric options, which prevents overflow in time arithmetic.
const NUMBER_MAX: f64 = 1e9;

/// Parses a positive number.
pub(super) fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number <= NUMBER_MAX => Ok(number),
        Ok(_) => Err(format!("must be more than 0 and at most {NUMBER_MAX:.0}")),
        Err(_) => Err("expected a number".to_string()),
    }
}

/// Parses a positive duration into seconds. A number without a unit is in seconds.
pub(super) fn seconds(text: &str) -> Result<f64, String> {
    match units::seconds(text) {
        Some(number) => positive(&number.to_string()),
        None => Err("expected a duration such as 90, 10s or 5m".to_string()),
    }
}

/// Returns a path parser that expands a leading `~`, which shells do not do in `--option=~/path`.
pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(units::expand_home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations() {
        assert_eq!(positive("0.5"), Ok(0.5));
        for invalid in ["0", "-1", "nan", "inf", "1e10", "x", ""] {
            assert!(positive(invalid).is_err(), "{invalid}");
        }
        assert_eq!((seconds("90"), seconds("0.5"), seconds("5m")), (Ok(90.0), Ok(0.5), Ok(300.0)));
        for invalid in ["0s", "-1", "soon", "", "1e10", "99999d"] {
            assert!(seconds(invalid).is_err(), "{invalid}");
        }
    }
}
