//! Options and checks shared by the commands that generate load.

use crate::cli::options::{positive, seconds};
use anyhow::{Result, anyhow, ensure};
use clap::Args;
use std::time::{Duration, Instant};
use tollgate_client::{Connection, ServerAddress, catalog};
use tollgate_loadgen::simulate::drive::Rate;
use tollgate_sys::clock;

/// The duration of a run.
#[derive(Args, Clone, Copy)]
pub(super) struct Seconds {
    /// Stop after this many seconds, or a duration such as 5m; by default, run until Ctrl-C
    #[arg(long, value_name = "N", value_parser = seconds)]
    pub(super) seconds: Option<f64>,
}

impl Seconds {
    /// Returns the deadline of a run that starts now.
    pub(super) fn end(self) -> Option<Instant> {
        self.seconds.map(|seconds| clock::now() + Duration::from_secs_f64(seconds))
    }
}

/// Parses a rate per second, or `max`.
pub(super) fn rate(text: &str) -> Result<Rate> {
    if text.eq_ignore_ascii_case("max") {
        return Ok(Rate::Max);
    }
    positive(text).map(Rate::PerSecond).map_err(|reason| anyhow!("{reason}; use `max` for no limit"))
}

/// Checks that the server runs the metro example, so that user tables with the same names are not modified.
pub(super) fn require_metro(server: &ServerAddress) -> Result<()> {
    let procedures = catalog::catalog(&mut Connection::open(server)?, "PROCEDURES")?;
    ensure!(
        procedures.rows.iter().any(|row| procedures.text(row, "PROCEDURE_NAME") == Some("ValidateEntry")),
        "this command requires the metro example, but the server has no procedure ValidateEntry; create a \
         node with `tollgate init --example metro`, or set `compiled_schemas = true` and restart the server"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_numbers_or_max() {
        assert_eq!(rate("MAX").unwrap(), Rate::Max);
        assert_eq!(rate("5000").unwrap(), Rate::PerSecond(5_000.0));
        assert!(rate("fast").unwrap_err().to_string().contains("max"));
    }
}
