//! How the commands about rules and users ask a server, and what all of them take.

use crate::cli::{
    options::Http,
    output::{Grid, print_json, print_line, shown},
};
use anyhow::{Context, Result, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value as Json;
use std::{
    io::{BufRead, BufReader},
    process::ExitCode,
    str::FromStr,
};
use tollgate_client::http;

#[derive(Args)]
pub(in crate::cli) struct Api {
    /// Print the server's answer as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    http: Http,
}

/// Who does something, and why.
#[derive(Args)]
pub(super) struct Signature {
    /// Your name, for the record of a node without users [default: $USER]
    #[arg(long)]
    author: Option<String>,
    /// Why, for the record
    #[arg(long)]
    pub(super) reason: Option<String>,
}

impl Signature {
    pub(super) fn author(&self) -> Option<String> {
        self.author.clone().or_else(|| std::env::var("USER").ok().filter(|user| !user.is_empty()))
    }
}

/// A policy or a ledger: `payments.assess`.
#[derive(Clone)]
pub(super) struct Member {
    pack: String,
    name: String,
}

impl FromStr for Member {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Member, &'static str> {
        let (pack, name) = text.split_once('.').ok_or("name its pack too, as in payments.assess")?;
        Ok(Member { pack: pack.to_string(), name: name.to_string() })
    }
}

impl Member {
    pub(super) fn policy_path(&self, last: &str) -> String {
        path(&["packs", &self.pack, "policies", &self.name, last])
    }

    pub(super) fn ledger_path(&self, rest: &[&str]) -> String {
        path(&[&["packs", &self.pack, "ledgers", &self.name], rest].concat())
    }
}

/// Below `/api/v1`, escaped.
pub(in crate::cli) fn path(parts: &[&str]) -> String {
    format!("/api/v1/{}", parts.iter().copied().map(escape).collect::<Vec<_>>().join("/"))
}

/// A text as a part of a path, or as a value of a query.
pub(super) fn escape(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}

impl Api {
    pub(in crate::cli) fn get(&self, path: &str) -> Result<Json> {
        json_of(&http::get(&self.http.http, path)?)
    }

    pub(in crate::cli) fn delete(&self, path: &str) -> Result<Json> {
        json_of(&http::delete(&self.http.http, path)?)
    }

    /// Shows the progress that the server tells before its answer.
    pub(in crate::cli) fn post(&self, path: &str, body: &Json) -> Result<Json> {
        let bar = progress_bar();
        for line in BufReader::new(http::post(&self.http.http, path, &serde_json::to_vec(body)?)?).lines() {
            let Ok(line) = serde_json::from_str::<Json>(&line?) else { continue };
            let Some(what) = line["progress"].as_str() else { return unless_refused(line) };
            let done = line["done"].as_u64().unwrap_or(0);
            bar.set_message(what.to_string());
            bar.set_length(line["of"].as_u64().unwrap_or(done));
            bar.set_position(done);
        }
        bail!("the server's answer is cut short")
    }

    pub(in crate::cli) fn print(
        &self,
        answer: &Json,
        text: impl FnOnce(&Json) -> String,
    ) -> Result<ExitCode> {
        if self.json { print_json(answer) } else { print_line(text(answer).trim_end()) }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// It is shown on a terminal only, and goes when it is dropped.
pub(in crate::cli) fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {percent:>3} %  {msg}");
    ProgressBar::no_length().with_style(style.expect("the template is a constant that indicatif takes"))
}

fn json_of(answer: &http::HttpResponse) -> Result<Json> {
    unless_refused(serde_json::from_slice(&answer.body).context("the answer is no JSON")?)
}

fn unless_refused(answer: Json) -> Result<Json> {
    match answer["error"]["message"].as_str() {
        Some(message) => bail!("{message}"),
        None => Ok(answer),
    }
}

/// A part of an answer for a terminal.
pub(in crate::cli) fn cell(json: &Json) -> String {
    match json {
        Json::String(text) => shown(text).into_owned(),
        Json::Array(all) => all.iter().map(cell).collect::<Vec<_>>().join(", "),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

pub(in crate::cli) fn items(json: &Json) -> &[Json] {
    json.as_array().map_or(&[], Vec::as_slice)
}

/// Objects as rows. `columns`: members, or paths to them with `/`; `>` before one aligns it to the right.
/// Columns in which nothing stands are left out.
pub(in crate::cli) fn table(rows: &[Json], columns: &[&str]) -> String {
    let value = |row: &Json, column: &str| {
        cell(column.trim_start_matches('>').split('/').fold(row, |json, member| &json[member]))
    };
    let columns: Vec<_> =
        columns.iter().filter(|column| rows.iter().any(|row| !value(row, column).is_empty())).collect();
    let headings: Vec<_> =
        columns.iter().filter_map(|column| Some(column.rsplit('/').next()?.replace('_', " "))).collect();
    let mut grid = Grid::new(&headings.iter().map(String::as_str).collect::<Vec<_>>());
    rows.iter().for_each(|row| grid.row(columns.iter().map(|column| value(row, column)).collect()));
    if rows.is_empty() { "none\n".to_string() } else { grid.render() }
}
