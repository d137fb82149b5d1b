//! The HTTP client, common options and table formatting for commands that use the JSON API.

use crate::cli::{
    node::NodeUrl,
    output::{Grid, print_json, print_line, progress_bar, sanitized},
};
use anyhow::{Context, Result, bail};
use clap::Args;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value as Json};
use std::{
    io::{BufRead, BufReader, Read},
    process::ExitCode,
    str::FromStr,
    time::Duration,
};
use tollgate_api_http::arguments::Author;
use tollgate_api_http_admin::undeclared::EntryDeletion;
use tollgate_client::http;
use tollgate_protocol::http::ErrorResponse;
use tollgate_services::rules::jobs::JobProgress;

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
    pub(super) fn author(&self) -> Option<Author> {
        let current_user = || std::env::var("USER").ok().filter(|user| !user.is_empty());
        self.author.clone().or_else(current_user).map(Author)
    }
}

/// A pack-qualified policy or ledger name, such as `payments.assess`.
#[derive(Clone)]
pub(super) struct QualifiedName {
    pack: String,
    name: String,
}

impl FromStr for QualifiedName {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<QualifiedName> {
        let (pack, name) = text.split_once('.').context("expected PACK.NAME, such as payments.assess")?;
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

    pub(in crate::cli) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        parse_response(&http::get(self.url.address()?, path)?.body)
    }

    pub(in crate::cli) fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        parse_response(&http::delete(self.url.address()?, path)?.body)
    }

    /// Deletes the list or ledger at `path`, which can take several requests, and prints the result.
    pub(super) fn delete_entries(&self, path: &str) -> Result<ExitCode> {
        let mut total = EntryDeletion::default();
        while !total.complete {
            let step: EntryDeletion = self.delete(path)?;
            total = EntryDeletion { deleted: total.deleted + step.deleted, ..step };
        }

        self.print(&total, |total| format!("entries deleted: {}", total.deleted))
    }

    /// Sends a POST request and displays any progress lines that precede the response.
    pub(in crate::cli) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T> {
        let bar = progress_bar();
        let response = http::post(self.url.address()?, path, &serde_json::to_vec(body)?)?;

        for line in BufReader::new(response).lines() {
            let line = line?;
            // Empty lines keep the connection alive.
            if line.is_empty() {
                continue;
            }

            let Ok(JobProgress { progress: phase, done, total }) = serde_json::from_str(&line) else {
                return parse_response(line.as_bytes());
            };

            bar.set_message(if phase == "judging" { "evaluating".to_string() } else { phase });
            bar.set_length(total.unwrap_or(done));
            bar.set_position(done);
        }
        bail!("the server's response is truncated")
    }

    /// Sends a POST request to an endpoint that has no parameters.
    pub(in crate::cli) fn post_empty<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.post(path, &Map::new())
    }

    /// Sends a POST request and returns the response body, which the server may take long to produce.
    pub(super) fn download(&self, path: &str, body: &impl Serialize) -> Result<impl Read> {
        let timeout = Duration::from_secs(3600);
        Ok(http::post_with_timeout(self.url.address()?, path, &serde_json::to_vec(body)?, timeout)?)
    }

    /// Prints a response as JSON or text, and returns the exit code for success.
    pub(in crate::cli) fn print<T: Serialize>(
        &self,
        response: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<ExitCode> {
        self.print_response(response, text)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Prints like [`Self::print`], for commands that choose their own exit code.
    pub(in crate::cli) fn print_response<T: Serialize>(
        &self,
        response: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<()> {
        if self.json { print_json(response) } else { print_line(text(response).trim_end()) }
    }
}

/// Deserializes a response body, or returns the error that it reports.
pub(in crate::cli) fn parse_response<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    if let Ok(ErrorResponse { error }) = serde_json::from_slice(body) {
        bail!(error.message);
    }
    serde_json::from_slice(body).context("cannot parse the server's response")
}

/// Formats a value as the API spells it, without quotes or brackets. An absent value is empty.
pub(in crate::cli) fn cell(value: &impl Serialize) -> String {
    json_text(&serde_json::to_value(value).unwrap_or_default())
}

fn json_text(json: &Json) -> String {
    match json {
        Json::String(text) => sanitized(text).into_owned(),
        Json::Array(all) => all.iter().map(json_text).collect::<Vec<_>>().join(", "),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// A table column: its heading, with a `>` prefix for right alignment, and the formatter of its cells.
pub(in crate::cli) type Column<T> = (&'static str, fn(&T) -> String);

/// Formats rows as a table and omits empty columns.
pub(in crate::cli) fn table<T>(rows: &[T], columns: &[Column<T>]) -> String {
    if rows.is_empty() {
        return "none\n".to_string();
    }

    let mut columns = columns.to_vec();
    columns.retain(|(_, format)| rows.iter().any(|row| !format(row).is_empty()));

    let mut grid = Grid::new(&columns.iter().map(|(heading, _)| *heading).collect::<Vec<_>>());
    for row in rows {
        grid.row(columns.iter().map(|(_, format)| format(row)).collect());
    }
    grid.render()
}
