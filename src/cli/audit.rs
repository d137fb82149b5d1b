//! `tollgate audit`: the audit trail, to be read, taken away and checked. The check is made here, and takes
//! the server's word for nothing.

use super::{
    options,
    output::{Grid, grouped, print_json, print_line, shown, time_text},
    rules::api::{Api, progress_bar},
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::PathBuf,
    process::ExitCode,
};
use tollgate_procedures::builtin::audit::{AuditRow, PAGE_ROWS_MAX};

/// Read, export and verify the audit trail: logins, refusals, changes, reads of personal data
#[derive(Args)]
pub(super) struct Audit {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show the last rows
    Show {
        /// Begin at this serial number instead
        #[arg(long, value_name = "SERIAL")]
        from: Option<u64>,
        /// How many
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=PAGE_ROWS_MAX))]
        limit: u64,
        #[command(flatten)]
        api: Api,
    },
    /// Print all rows, a line of JSON for each
    Export {
        /// Begin at this serial number
        #[arg(long, value_name = "SERIAL", default_value_t = 0)]
        from: u64,
        #[command(flatten)]
        api: Api,
    },
    /// Check that no row was changed, taken out or put in; exit code 1 if one was
    Verify {
        /// Lines of JSON, as `export` and an [[export]] write them, instead of the node's rows
        #[arg(long, value_name = "FILE", value_parser = options::path())]
        file: Option<PathBuf>,
        /// What an earlier check ended with; it also shows a trail that was cut short or written anew
        #[arg(long, value_name = "SERIAL:HASH", value_parser = anchor)]
        anchor: Option<(u64, String)>,
        #[command(flatten)]
        api: Api,
    },
}

fn anchor(text: &str) -> Result<(u64, String), &'static str> {
    let parts =
        text.split_once(':').and_then(|(serial, hash)| Some((serial.parse().ok()?, hash.to_string())));
    parts.ok_or("give it as `tollgate audit verify` prints it")
}

fn rows_of(mut answer: Json) -> Result<Vec<AuditRow>> {
    serde_json::from_value(answer["rows"].take()).context("the answer has no rows of the audit trail")
}

/// The node's rows from one on, up to the last that it has now.
fn each_row(api: &Api, mut from: u64, mut take: impl FnMut(AuditRow) -> Result<()>) -> Result<()> {
    let end = rows_of(api.get("/api/v1/audit?limit=1")?)?.pop().map_or(0, |last| last.serial + 1);
    let bar = progress_bar();
    bar.set_length(end);
    while from < end {
        let rows = rows_of(api.get(&format!("/api/v1/audit?from={from}&limit={PAGE_ROWS_MAX}"))?)?;
        let next = rows.last().map(|last| last.serial + 1).filter(|next| *next > from);
        from = next.with_context(|| format!("the node gives no row from {from} on"))?;
        rows.into_iter().try_for_each(&mut take)?;
        bar.set_position(from);
    }
    Ok(())
}

fn verify(api: &Api, file: Option<PathBuf>, anchor: Option<(u64, String)>) -> Result<ExitCode> {
    let (mut first, mut last, mut is_anchored) = (None, None::<AuditRow>, anchor.is_none());
    let mut take = |row: AuditRow| {
        row.verify(last.as_ref()).map_err(|fault| anyhow!(fault))?;
        if let Some((serial, hash)) = anchor.as_ref().filter(|(serial, _)| *serial == row.serial) {
            ensure!(
                *hash == row.hash,
                "row {serial} does not have the anchor's hash: the trail was written anew"
            );
            is_anchored = true;
        }
        first.get_or_insert(row.serial);
        last = Some(row);
        Ok(())
    };
    match file {
        None => each_row(api, 0, take)?,
        Some(file) => {
            let lines =
                BufReader::new(File::open(&file).with_context(|| file.display().to_string())?).lines();
            for (line, number) in lines.zip(1..) {
                take(
                    serde_json::from_str(&line?)
                        .with_context(|| format!("line {number} is no row of the audit trail"))?,
                )?;
            }
        }
    }
    ensure!(
        is_anchored,
        "the anchor's row is not there: the trail was cut short, or its oldest rows are trimmed"
    );
    let Some((first, last)) = first.zip(last) else {
        return print_line("the audit trail is empty").map(|()| ExitCode::SUCCESS);
    };
    let anchor = format!("{}:{}", last.serial, last.hash);
    api.print(&json!({ "first": first, "last": last.serial, "anchor": anchor }), |_| {
        let rows = grouped(last.serial - first + 1);
        format!("{rows} rows, {first} to {}, are whole. Keep this elsewhere for the next check:\n--anchor {anchor}", last.serial)
    })
}

impl Audit {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            Action::Show { from, limit, api } => {
                let from = from.map(|from| format!("&from={from}")).unwrap_or_default();
                let answer = api.get(&format!("/api/v1/audit?limit={limit}{from}"))?;
                let mut grid = Grid::new(&[">serial", "time", "kind", "user", "origin", "subject"]);
                for AuditRow { serial, event, .. } in rows_of(answer.clone())? {
                    let texts = [event.kind, event.user_name, event.origin, event.subject]
                        .map(|text| shown(&text).into_owned());
                    grid.row([serial.to_string(), time_text(event.at_us)].into_iter().chain(texts).collect());
                }
                api.print(&answer, |_| grid.render())
            }
            Action::Export { from, api } => {
                each_row(&api, from, |row| print_json(&json!(row))).map(|()| ExitCode::SUCCESS)
            }
            Action::Verify { file, anchor, api } => verify(&api, file, anchor),
        }
    }
}
