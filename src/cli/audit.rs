//! `tollgate audit`: shows, exports and verifies the audit log. Verification runs on the client, so it does
//! not have to trust the server.

use super::{
    options,
    output::{Grid, counted, grouped, print_json, print_line, progress_bar, time_text},
    rules::api::Api,
};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::PathBuf,
    process::ExitCode,
};
use tollgate_api_http_admin::accounts::AuditLogPage;
use tollgate_procedures::builtin::audit::{AuditRow, PAGE_ROWS_MAX};

/// Show, export and verify the audit log
///
/// The audit log records logins, denied requests, changes and reads of personal data.
#[derive(Args)]
pub(super) struct Audit {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show the most recent audit log rows
    Show {
        /// Start at this serial number instead of showing the most recent rows
        #[arg(long, value_name = "SERIAL")]
        from: Option<u64>,
        /// Maximum number of rows to show
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=PAGE_ROWS_MAX))]
        limit: u64,
        #[command(flatten)]
        api: Api,
    },
    /// Print the audit log as JSON Lines
    Export {
        /// Start at this serial number
        #[arg(long, value_name = "SERIAL", default_value_t = 0)]
        from: u64,
        #[command(flatten)]
        api: Api,
    },
    /// Verify the audit log's hash chain
    ///
    /// Exits with code 1 if a row was modified, removed or inserted.
    Verify {
        /// Verify a JSON Lines file written by `audit export` or an `[[export]]` instead of the server's log
        #[arg(long, value_name = "FILE", value_parser = options::path())]
        file: Option<PathBuf>,
        /// Anchor printed by an earlier verification; detects a truncated or rewritten log
        #[arg(long, value_name = "SERIAL:HASH", value_parser = anchor)]
        anchor: Option<(u64, String)>,
        #[command(flatten)]
        api: Api,
    },
}

fn anchor(text: &str) -> Result<(u64, String), &'static str> {
    let parts =
        text.split_once(':').and_then(|(serial, hash)| Some((serial.parse().ok()?, hash.to_string())));
    parts.ok_or("expected SERIAL:HASH, as printed by `tollgate audit verify`")
}

/// Visits the audit log rows from serial number `from` to the current end.
fn for_each_row(api: &Api, mut from: u64, mut visit: impl FnMut(AuditRow) -> Result<()>) -> Result<()> {
    let end = api.get::<AuditLogPage>("/api/v1/audit?limit=1")?.rows.pop().map_or(0, |last| last.serial + 1);
    let bar = progress_bar();
    bar.set_length(end);
    while from < end {
        let AuditLogPage { rows } = api.get(&format!("/api/v1/audit?from={from}&limit={PAGE_ROWS_MAX}"))?;
        let next = rows.last().map(|last| last.serial + 1).filter(|next| *next > from);
        from =
            next.with_context(|| format!("the server returned no rows starting at serial number {from}"))?;
        for row in rows {
            visit(AuditRow::from(row))?;
        }
        bar.set_position(from);
    }

    Ok(())
}

fn verify(api: &Api, file: Option<PathBuf>, anchor: Option<(u64, String)>) -> Result<ExitCode> {
    let mut first = None;
    let mut last = None::<AuditRow>;
    let mut is_anchored = anchor.is_none();

    let mut visit = |row: AuditRow| {
        row.verify(last.as_ref())?;
        if let Some((serial, hash)) = anchor.as_ref().filter(|(serial, _)| *serial == row.serial) {
            ensure!(
                *hash == row.hash,
                "row {serial} does not match the anchor's hash: the audit log was rewritten"
            );
            is_anchored = true;
        }

        first.get_or_insert(row.serial);
        last = Some(row);
        Ok(())
    };

    match file {
        None => for_each_row(api, 0, visit)?,
        Some(file) => {
            let lines =
                BufReader::new(File::open(&file).with_context(|| file.display().to_string())?).lines();
            for (line, number) in lines.zip(1..) {
                visit(
                    serde_json::from_str(&line?)
                        .with_context(|| format!("line {number} is not a valid audit log row"))?,
                )?;
            }
        }
    }

    ensure!(
        is_anchored,
        "anchor row not found: the audit log was truncated, or its oldest rows were trimmed"
    );

    let Some((first, last)) = first.zip(last) else {
        print_line("the audit log is empty")?;
        return Ok(ExitCode::SUCCESS);
    };

    let anchor = format!("{}:{}", last.serial, last.hash);
    api.print(&json!({ "first": first, "last": last.serial, "anchor": anchor }), |_| {
        let rows = counted(grouped(last.serial - first + 1), "row");
        format!(
            "verified {rows} ({first} to {}). Store this anchor outside the server for the next \
             verification:\n--anchor {anchor}",
            last.serial
        )
    })
}

impl Audit {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            Action::Show { from, limit, api } => {
                let from = from.map(|from| format!("&from={from}")).unwrap_or_default();
                let page: AuditLogPage = api.get(&format!("/api/v1/audit?limit={limit}{from}"))?;
                let mut grid = Grid::new(&[">serial", "time", "kind", "user", "origin", "subject"]);
                for row in &page.rows {
                    let texts = [&row.kind, &row.user_name, &row.origin, &row.subject].map(String::clone);
                    grid.row(
                        [row.serial.to_string(), time_text(row.at_us)].into_iter().chain(texts).collect(),
                    );
                }

                api.print(&page, |_| grid.render())
            }
            Action::Export { from, api } => {
                for_each_row(&api, from, |row| print_json(&row))?;
                Ok(ExitCode::SUCCESS)
            }
            Action::Verify { file, anchor, api } => verify(&api, file, anchor),
        }
    }
}
