//! Value parsers shared by several commands.

use anyhow::{Context, Result, ensure};
use clap::builder::{PathBufValueParser, TypedValueParser};
use std::path::PathBuf;
use tollgate_config::units;
use tollgate_schema::duration;

/// Upper bound on numeric options, which prevents overflow in time arithmetic.
const NUMBER_MAX: f64 = 1e9;

/// Parses a positive number.
pub fn positive(text: &str) -> Result<f64> {
    check_positive(text.parse().context("expected a number")?)
}

/// Parses a positive duration into seconds. A number without a unit is in seconds.
pub fn seconds(text: &str) -> Result<f64> {
    match text.parse() {
        Ok(number) => check_positive(number),
        Err(_) => check_positive(duration::parse(text)?.as_secs_f64()),
    }
}

fn check_positive(number: f64) -> Result<f64> {
    ensure!(number > 0.0 && number <= NUMBER_MAX, "must be more than 0 and at most {NUMBER_MAX:.0}");
    Ok(number)
}

/// Returns a path parser that expands a leading `~`, which shells do not do in `--option=~/path`.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(units::expand_home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations() {
        assert_eq!(positive("0.5").unwrap(), 0.5);
        for invalid in ["0", "-1", "nan", "inf", "1e10", "x", ""] {
            assert!(positive(invalid).is_err(), "{invalid}");
        }

        for (text, expected) in
            [("90", 90.0), ("0.5", 0.5), ("5m", 300.0), ("250ms", 0.25), ("1h30m", 5400.0)]
        {
            assert_eq!(seconds(text).unwrap(), expected);
        }

        for invalid in ["0s", "-1", "soon", "", "1e10", "99999d"] {
            assert!(seconds(invalid).is_err(), "{invalid}");
        }
    }
}
