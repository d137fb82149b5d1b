//! The HTTP client, common options and table formatting for commands that use the JSON API.

use crate::cli::{
    node::NodeUrl,
    output::{Grid, print_json, print_line, sanitized},
};
use anyhow::{Context, Result, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value as Json;
use std::{
    io::{BufRead, BufReader, Read},
    process::ExitCode,
    str::FromStr,
    time::Duration,
};
use tollgate_client::http;

/// A client for the JSON API, configured by `--url` and `--json`.
#[derive(Args)]
pub(in crate::cli) struct Api {
    /// Print the server's response as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    url: NodeUrl,
}

/// The author and reason to record with a change.
#[derive(Args)]
pub(super) struct Attribution {
    /// Author to record if authentication is disabled [default: `$USER`]
    #[arg(long)]
    author: Option<String>,
    /// Reason to record with the change
    #[arg(long)]
    pub(super) reason: Option<String>,
}

impl Attribution {
    pub(super) fn author(&self) -> Option<String> {
        self.author.clone().or_else(|| std::env::var("USER").ok().filter(|user| !user.is_empty()))
    }
}

/// A pack-qualified policy or ledger name, such as `payments.assess`.
#[derive(Clone)]
pub(super) struct QualifiedName {
    pack: String,
    name: String,
}

impl FromStr for QualifiedName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<QualifiedName, &'static str> {
        let (pack, name) = text.split_once('.').ok_or("expected PACK.NAME, such as payments.assess")?;
        Ok(QualifiedName { pack: pack.to_string(), name: name.to_string() })
    }
}

impl QualifiedName {
    pub(super) fn policy_path(&self, last: &str) -> String {
        path(&["packs", &self.pack, "policies", &self.name, last])
    }

    pub(super) fn ledger_path(&self, rest: &[&str]) -> String {
        path(&[&["packs", &self.pack, "ledgers", &self.name], rest].concat())
    }
}

/// Builds a path under `/api/v1`, escaping each segment.
pub(in crate::cli) fn path(parts: &[&str]) -> String {
    format!("/api/v1/{}", parts.iter().copied().map(escape).collect::<Vec<_>>().join("/"))
}

/// Percent-encodes a path segment or query value.
pub(super) fn escape(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}

impl Api {
    /// Returns a client that reuses its connection.
    pub(super) fn client(&self) -> Result<http::HttpClient> {
        Ok(http::HttpClient::new(self.url.address()?, &tollgate_client::Credentials::from_env()?)?)
    }

    pub(in crate::cli) fn get(&self, path: &str) -> Result<Json> {
        parse_response(&http::get(self.url.address()?, path)?)
    }

    pub(in crate::cli) fn delete(&self, path: &str) -> Result<Json> {
        parse_response(&http::delete(self.url.address()?, path)?)
    }

    /// Sends a POST request and displays any progress lines that precede the response.
    pub(in crate::cli) fn post(&self, path: &str, body: &Json) -> Result<Json> {
        let bar = progress_bar();
        for line in BufReader::new(http::post(self.url.address()?, path, &serde_json::to_vec(body)?)?).lines()
        {
            let Ok(line) = serde_json::from_str::<Json>(&line?) else { continue };
            let Some(phase) = line["progress"].as_str() else { return check_error(line) };
            let done = line["done"].as_u64().unwrap_or(0);
            bar.set_message(if phase == "judging" { "evaluating" } else { phase }.to_string());
            bar.set_length(line["of"].as_u64().unwrap_or(done));
            bar.set_position(done);
        }
        bail!("the server's response is truncated")
    }

    /// Sends a POST request and returns the response body, which the server may take long to produce.
    pub(super) fn download(&self, path: &str, body: &Json) -> Result<impl Read + use<>> {
        let timeout = Duration::from_secs(3600);
        Ok(http::post_with_timeout(self.url.address()?, path, &serde_json::to_vec(body)?, timeout)?)
    }

    pub(in crate::cli) fn print(
        &self,
        response: &Json,
        text: impl FnOnce(&Json) -> String,
    ) -> Result<ExitCode> {
        if self.json { print_json(response) } else { print_line(text(response).trim_end()) }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns a progress bar that is shown only on a terminal and is cleared when dropped.
pub(in crate::cli) fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {percent:>3} %  {msg}");
    ProgressBar::no_length().with_style(style.expect("the progress template should be valid"))
}

fn parse_response(response: &http::HttpResponse) -> Result<Json> {
    check_error(serde_json::from_slice(&response.body).context("the response is not valid JSON")?)
}

fn check_error(response: Json) -> Result<Json> {
    match response["error"]["message"].as_str() {
        Some(message) => bail!("{message}"),
        None => Ok(response),
    }
}

/// Formats a JSON value for display.
pub(in crate::cli) fn cell(json: &Json) -> String {
    match json {
        Json::String(text) => sanitized(text).into_owned(),
        Json::Array(all) => all.iter().map(cell).collect::<Vec<_>>().join(", "),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

pub(in crate::cli) fn items(json: &Json) -> &[Json] {
    json.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the heading for a `table` column, which defaults to its field name.
pub(super) fn heading(column: &str) -> String {
    let name = match column {
        "at" => "time",
        "until" => "expires",
        "holder" => "entity",
        "ruling" => "resolution",
        "ruled_by" => "resolved by",
        ">worth" => ">current value",
        ">money" => ">amount",
        ">fraud_money" => ">fraud amount",
        ">missed_money" => ">missed amount",
        ">genuine_money" => ">genuine amount",
        ">flagged_per_day" => ">reviews/day",
        ">frauds_alone" => ">unique catches",
        _ => column.rsplit('/').next().unwrap_or(column),
    };
    name.replace('_', " ")
}

/// Formats JSON objects as a table and omits empty columns. Each column is a field name or a `/`-separated
/// path. A `>` prefix right-aligns it.
pub(in crate::cli) fn table(rows: &[Json], columns: &[&str]) -> String {
    let value = |row: &Json, column: &str| {
        cell(column.trim_start_matches('>').split('/').fold(row, |json, member| &json[member]))
    };
    let columns: Vec<_> =
        columns.iter().filter(|column| rows.iter().any(|row| !value(row, column).is_empty())).collect();
    let headings: Vec<_> = columns.iter().map(|column| heading(column)).collect();
    let mut grid = Grid::new(&headings.iter().map(String::as_str).collect::<Vec<_>>());
    rows.iter().for_each(|row| grid.row(columns.iter().map(|column| value(row, column)).collect()));
    if rows.is_empty() { "none\n".to_string() } else { grid.render() }
}
