//! `tollgate export status`: fetches and prints the progress of each export.

use super::{
    node::NodeUrl,
    output::{Grid, grouped, print_json, print_line},
};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde::Deserialize;
use std::process::ExitCode;
use tollgate_client::http;

/// Monitor Kafka and Parquet exports
#[derive(Args)]
pub(super) struct Export {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Status(Status),
}

/// Show the progress and errors of each export, by partition
#[derive(Args)]
struct Status {
    #[command(flatten)]
    url: NodeUrl,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

/// The server's export status response.
#[derive(Debug, Deserialize)]
struct Response {
    exports: Vec<PartitionExport>,
}

#[derive(Debug, Deserialize)]
struct PartitionExport {
    export: String,
    stream: String,
    partition: u16,
    topic: String,
    state: String,
    first_offset: u64,
    next_offset: u64,
    acknowledged: u64,
    lag_rows: u64,
    dead_letters: u64,
    lost_rows: u64,
    last_error: Option<String>,
    last_file: Option<String>,
}

impl Export {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Command::Status(status) = self.command;
        status.run()
    }
}

impl Status {
    fn run(self) -> Result<ExitCode> {
        let response = http::get(self.url.address()?, "/api/v1/exports")?;
        ensure!(response.status == 200, "the server returned HTTP status {}", response.status);
        if self.json {
            let json: serde_json::Value =
                serde_json::from_slice(&response.body).context("cannot parse the server's response")?;
            print_json(&json)?;
        } else {
            let response: Response =
                serde_json::from_slice(&response.body).context("cannot parse the server's response")?;
            print_line(text(&response.exports).trim_end())?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn text(partition_exports: &[PartitionExport]) -> String {
    if partition_exports.is_empty() {
        return "no exports are configured; add an [[export]] section to the configuration".to_string();
    }
    let headings = [
        "export",
        "stream",
        ">partition",
        "topic",
        "state",
        ">first",
        ">next",
        ">acknowledged",
        ">lag",
        ">dead letters",
        ">lost",
    ];
    let mut grid = Grid::new(&headings);
    for partition_export in partition_exports {
        grid.row(vec![
            partition_export.export.clone(),
            partition_export.stream.clone(),
            partition_export.partition.to_string(),
            partition_export.topic.clone(),
            partition_export.state.clone(),
            grouped(partition_export.first_offset),
            grouped(partition_export.next_offset),
            grouped(partition_export.acknowledged),
            grouped(partition_export.lag_rows),
            grouped(partition_export.dead_letters),
            grouped(partition_export.lost_rows),
        ]);
    }
    let mut text = grid.render();
    for partition_export in partition_exports {
        let PartitionExport { export, stream, partition, last_file, .. } = partition_export;
        if let Some(file) = last_file {
            text.push_str(&format!("\n{export} {stream}:{partition}: the last file is {file}"));
        }
        if let Some(error) =
            partition_export.last_error.as_deref().filter(|_| partition_export.state != "running")
        {
            text.push_str(&format!("\n{export} {stream}:{partition}: {error}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn status_lists_partitions_and_current_errors() {
        let response = r#"{"exports":[
            {"export":"e","mode":"at_least_once","stream":"S","partition":0,"topic":"s","state":"running",
             "first_offset":0,"next_offset":1200,"acknowledged":1200,"lag_rows":0,"rows":1200,"errors":1,
             "dead_letters":0,"lost_rows":0,"last_error":"gone by now"},
            {"export":"e","mode":"at_least_once","stream":"S","partition":1,"topic":"s","state":"waiting",
             "first_offset":5,"next_offset":3000,"acknowledged":7,"lag_rows":2993,"rows":2,"errors":4,
             "dead_letters":1,"lost_rows":5,"last_error":"1/1 brokers are down"}]}"#;
        let response: Response = serde_json::from_str(response).unwrap();
        expect![[r#"
            export  stream  partition  topic  state    first   next  acknowledged    lag  dead letters  lost
            e       S               0  s      running      0  1,200         1,200      0             0     0
            e       S               1  s      waiting      5  3,000             7  2,993             1     5

            e S:1: 1/1 brokers are down"#]]
        .assert_eq(&text(&response.exports));
        assert!(text(&[]).contains("[[export]]"));
    }
}
