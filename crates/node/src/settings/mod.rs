//! Converts the configuration, which is plain data, to the types that the node runs on, and loads the files
//! that it names.

pub mod packs;
pub mod replicated;

use tollgate_config::Config;
use tollgate_engine::expiry::{ExportRetention, Retention};
use tollgate_schema::catalog::JOURNAL_STREAM;

const HOUR_US: i64 = 3_600_000_000;

/// Returns the retention limits for streams, stored responses and export backlogs.
pub fn retention(config: &Config) -> Retention {
    let limit = |rows: u64| if rows == 0 { u64::MAX } else { rows };
    let mut exports = Vec::new();
    for export in &config.export {
        let journal = (!export.packs.is_empty() || !export.tables.is_empty()).then_some(JOURNAL_STREAM);
        let streams = export.streams.iter().map(String::as_str).chain(journal);
        exports.extend(streams.map(|stream| ExportRetention {
            export: export.name.clone(),
            stream: stream.to_uppercase(),
            backlog_rows_max: limit(export.backlog_rows_max),
        }));
    }

    let stream_rows = limit(config.limits.stream_rows);
    let webhook_backlog_rows = limit(config.limits.webhook_backlog_rows);
    let sessions_us = i64::from(config.sessions.keep_hours) * HOUR_US;
    Retention { stream_rows, sessions_us, exports, webhook_backlog_rows }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_stream_rows_means_unlimited() {
        let config = Config::parse("[limits]\nstream_rows = 0").unwrap();
        assert_eq!(retention(&config).stream_rows, u64::MAX);
    }
}
