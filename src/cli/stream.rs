//! `tollgate stream tail`: reads a stream's rows over HTTP and prints them.

use super::{
    node::NodeUrl,
    output::{print_json, print_line, time_text},
};
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value as Json, json};
use std::{collections::BTreeMap, process::ExitCode, time::Duration};
use tollgate_api_http::streams::{StreamColumn, StreamInfo, StreamList};
use tollgate_client::http;
use tollgate_schema::suggest::did_you_mean;
use tollgate_sys::{clock, stop::StopSignal};

/// Read rows from streams
#[derive(Args)]
pub(super) struct Stream {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Tail(Tail),
}

/// Print a stream's rows, one partition at a time
#[derive(Args)]
#[command(after_help = EXAMPLES)]
struct Tail {
    /// Stream name
    name: String,
    /// Starting offset in each partition; trimmed rows are skipped
    #[arg(long, value_name = "OFFSET", default_value_t = 0)]
    from: u64,
    /// Read only this partition
    #[arg(long, value_name = "N")]
    partition: Option<u16>,
    /// Keep printing new rows until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Print each row as a line of JSON, with timestamps in Unix microseconds
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    url: NodeUrl,
}

const EXAMPLES: &str = "\
Each line shows PARTITION:OFFSET, the transaction time in UTC and the column values.
Examples:
  tollgate stream tail fraud
  tollgate stream tail trips --from 1000 --follow --json";

/// Rows per request.
const PAGE_ROWS: usize = 1_000;
/// Polling interval for `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// One page of a stream's rows. The server's type cannot be deserialized, because it borrows encoded rows.
#[derive(Debug, Deserialize)]
struct Page {
    rows: Vec<Row>,
    next_offset: u64,
}

#[derive(Debug, Deserialize)]
struct Row {
    offset: u64,
    timestamp_us: i64,
    values: Map<String, Json>,
}

impl Stream {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Command::Tail(tail) = self.command;
        tail.run()
    }
}

impl Tail {
    fn run(self) -> Result<ExitCode> {
        let stop = StopSignal::on_signals()?;
        let listed: StreamList = self.get("/api/v1/streams")?;
        let stream = find(&listed, &self.name)?;
        let partitions = partitions(stream, self.partition)?;

        // A busy stream can grow faster than it is printed, so the end of each pass is fixed in advance.
        let mut offsets = vec![self.from; partitions.len()];
        let mut ends = ends_of(stream);
        loop {
            let mut rows = 0;
            for (partition, offset) in partitions.iter().zip(&mut offsets) {
                let end = ends.get(partition).copied().unwrap_or(0);
                rows += self.print_until(stream, *partition, offset, end, &stop)?;
            }

            let is_done = !self.follow || stop.is_stopped();
            if is_done || (rows == 0 && stop.wait_until(clock::now() + POLL_INTERVAL)) {
                return Ok(ExitCode::SUCCESS);
            }

            ends = ends_of(find(&self.get("/api/v1/streams")?, &self.name)?);
        }
    }

    /// Prints a partition's rows from `offset` until `end` and advances `offset`. Returns the row count.
    fn print_until(
        &self,
        stream: &StreamInfo,
        partition: u16,
        offset: &mut u64,
        end: u64,
        stop: &StopSignal,
    ) -> Result<usize> {
        let mut printed = 0;
        while *offset < end && !stop.is_stopped() {
            let path = format!(
                "{}?partition={partition}&offset={offset}&limit={PAGE_ROWS}",
                super::rules::api::path(&["streams", &stream.name])
            );
            let page: Page = self.get(&path)?;

            for row in page.rows.iter().take_while(|row| row.offset < end) {
                if self.json {
                    print_json(&row.json(partition))?;
                } else {
                    print_line(&row.text(partition, stream))?;
                }
                printed += 1;
            }

            if page.rows.is_empty() || page.next_offset <= *offset {
                break;
            }

            *offset = page.next_offset.min(end);
        }

        Ok(printed)
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let response = http::get(self.url.address()?, path)?;
        if response.status != 200 {
            bail!("the server returned HTTP status {}: {}", response.status, response.error_message());
        }
        serde_json::from_slice(&response.body).context("cannot parse the server's response")
    }
}

fn find<'a>(listed: &'a StreamList, name: &str) -> Result<&'a StreamInfo> {
    let found = listed.streams.iter().find(|stream| stream.name.eq_ignore_ascii_case(name));
    found.with_context(|| {
        let names: Vec<&str> = listed.streams.iter().map(|stream| stream.name.as_str()).collect();
        match did_you_mean(name, names.iter().copied()) {
            _ if names.is_empty() => format!("unknown stream {name}; the database has no streams"),
            hint if hint.is_empty() => {
                format!("unknown stream {name}; available streams: {}", names.join(", "))
            }
            hint => format!("unknown stream {name}{hint}"),
        }
    })
}

/// Returns the offset after the last row of each partition.
fn ends_of(stream: &StreamInfo) -> BTreeMap<u16, u64> {
    stream.partitions.iter().map(|known| (known.partition, known.next_offset.cast_unsigned())).collect()
}

/// Returns the requested partition, or all partitions if none was requested.
fn partitions(stream: &StreamInfo, requested: Option<u16>) -> Result<Vec<u16>> {
    let all = stream.partitions.iter().map(|known| known.partition);
    let Some(requested) = requested else { return Ok(all.collect()) };
    let last = all.clone().max().unwrap_or(0);
    ensure!(all.into_iter().any(|known| known == requested), "{} has partitions 0 to {last}", stream.name);
    Ok(vec![requested])
}

impl Row {
    fn json(&self, partition: u16) -> Json {
        json!({
            "partition": partition,
            "offset": self.offset,
            "timestamp_us": self.timestamp_us,
            "values": self.values,
        })
    }

    fn text(&self, partition: u16, stream: &StreamInfo) -> String {
        let values = stream.columns.iter().filter_map(|StreamColumn { name, column_type }| {
            let value = self.values.get(name)?;
            Some(match (value, value.as_i64()) {
                (Json::String(text), _) => format!("{name}={text:?}"),
                (_, Some(micros)) if column_type == "TIMESTAMP" => format!("{name}={}", time_text(micros)),
                _ => format!("{name}={value}"),
            })
        });

        let values = values.collect::<Vec<_>>().join(" ");
        format!("{partition}:{} {} {values}", self.offset, time_text(self.timestamp_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_api_http::streams::StreamOffsets;

    fn listed() -> StreamList {
        serde_json::from_str(
            r#"{"streams":[{"name":"TRIPS","key":[],
                "partitions":[{"partition":0,"first_offset":0,"next_offset":8}],
                "columns":[{"name":"CARD_ID","type":"INTEGER"},{"name":"NAME","type":"VARCHAR(9)"},
                {"name":"AT","type":"TIMESTAMP"}]}]}"#,
        )
        .unwrap()
    }

    fn row() -> Row {
        serde_json::from_str(
            r#"{"offset":7,"timestamp_us":1500000,"values":{"CARD_ID":3,"NAME":"A \u001b b","AT":1}}"#,
        )
        .unwrap()
    }

    #[test]
    fn formats_rows_as_text_and_json() {
        let text = row().text(2, &listed().streams[0]);
        let expected =
            r#"2:7 1970-01-01T00:00:01.500000Z CARD_ID=3 NAME="A \u{1b} b" AT=1970-01-01T00:00:00.000001Z"#;
        assert_eq!(text, expected);

        let line = row().json(2);
        assert_eq!((&line["partition"], &line["offset"]), (&json!(2), &json!(7)));
        assert_eq!((&line["timestamp_us"], &line["values"]["AT"]), (&json!(1_500_000), &json!(1)));
    }

    #[test]
    fn streams_are_found_by_name() {
        let listed = listed();
        assert_eq!(find(&listed, "trips").unwrap().name, "TRIPS");
        let error = |name: &str| find(&listed, name).err().unwrap().to_string();
        assert_eq!(error("trip"), "unknown stream trip; did you mean TRIPS?");
        assert_eq!(error("moon"), "unknown stream moon; available streams: TRIPS");
    }

    #[test]
    fn unknown_partition_error_shows_valid_range() {
        let mut stream = listed().streams.remove(0);
        stream.partitions =
            (0..4).map(|partition| StreamOffsets { partition, first_offset: 0, next_offset: 0 }).collect();
        assert_eq!(partitions(&stream, None).unwrap(), [0, 1, 2, 3]);
        assert_eq!(partitions(&stream, Some(3)).unwrap(), [3]);
        assert_eq!(partitions(&stream, Some(9)).unwrap_err().to_string(), "TRIPS has partitions 0 to 3");
    }
}
