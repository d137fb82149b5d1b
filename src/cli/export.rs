//! `tollgate export status`: fetches and prints the progress of each export.

use super::{
    node::NodeUrl,
    output::{Grid, grouped, print_json, print_line},
    rules::api::{cell, parse_response},
};
use anyhow::Result;
use clap::{Args, Subcommand};
use std::process::ExitCode;
use tollgate_api_http_admin::exports::ExportList;
use tollgate_client::http;
use tollgate_services::status::exports::{ExportState, PartitionExportStatus};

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

impl Export {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Command::Status(status) = self.command;
        status.run()
    }
}

impl Status {
    fn run(self) -> Result<ExitCode> {
        let response = http::get(self.url.address()?, "/api/v1/exports")?;
        let list: ExportList = parse_response(&response.body)?;
        if self.json {
            print_json(&list)?;
        } else {
            print_line(text(&list.exports).trim_end())?;
        }

        Ok(ExitCode::SUCCESS)
    }
}

fn text(partition_exports: &[PartitionExportStatus]) -> String {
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
            cell(&partition_export.state),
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
        let PartitionExportStatus { export, stream, partition, lake, .. } = partition_export;
        if let Some(file) = lake.as_ref().and_then(|lake| lake.last_file.as_ref()) {
            text.push_str(&format!("\n{export} {stream}:{partition}: the last file is {file}"));
        }

        if let Some(error) = &partition_export.last_error
            && partition_export.state != ExportState::Running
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

        let response: ExportList = serde_json::from_str(response).unwrap();
        expect![[r#"
            export  stream  partition  topic  state    first   next  acknowledged    lag  dead letters  lost
            e       S               0  s      running      0  1,200         1,200      0             0     0
            e       S               1  s      waiting      5  3,000             7  2,993             1     5

            e S:1: 1/1 brokers are down"#]]
        .assert_eq(&text(&response.exports));
        assert!(text(&[]).contains("[[export]]"));
    }
}
