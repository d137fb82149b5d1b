//! Reads export progress from `GET /api/v1/exports`.

use super::http;
use anyhow::Context as _;
use serde::Deserialize;
use std::{net::SocketAddr, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct Response {
    exports: Vec<PartitionProgress>,
}

/// The export progress of one stream partition.
#[derive(Deserialize)]
struct PartitionProgress {
    acknowledged: u64,
    lag_rows: u64,
    dead_letters: u64,
    lost_rows: u64,
    last_error: Option<String>,
}

/// Export progress summed over all partitions.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Progress {
    pub(crate) acknowledged: u64,
    pub(crate) lag_rows: u64,
    dead_letters: u64,
    lost_rows: u64,
    last_error: Option<String>,
}

impl Progress {
    /// Returns whether no rows were lost or dead-lettered.
    pub(crate) fn is_clean(&self) -> bool {
        self.dead_letters == 0 && self.lost_rows == 0
    }
}

pub(crate) fn progress(http_address: SocketAddr) -> anyhow::Result<Progress> {
    let text = http::request(http_address, "GET", "/api/v1/exports", TIMEOUT)?;
    sum(&text).with_context(|| format!("invalid response from /api/v1/exports: {text}"))
}

fn sum(text: &str) -> anyhow::Result<Progress> {
    let response: Response = serde_json::from_str(text)?;
    Ok(response.exports.into_iter().fold(Progress::default(), |sum, partition| Progress {
        acknowledged: sum.acknowledged + partition.acknowledged,
        lag_rows: sum.lag_rows + partition.lag_rows,
        dead_letters: sum.dead_letters + partition.dead_letters,
        lost_rows: sum.lost_rows + partition.lost_rows,
        last_error: sum.last_error.or(partition.last_error),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_summed_over_partitions() {
        let partition =
            r#"{"acknowledged":3,"lag_rows":2,"dead_letters":0,"lost_rows":1,"last_error":null,"rows":9}"#;
        let progress = sum(&format!(r#"{{"exports":[{partition},{partition}]}}"#)).unwrap();
        assert_eq!((progress.acknowledged, progress.lag_rows, progress.lost_rows), (6, 4, 2));
        assert!(!progress.is_clean());
    }
}
