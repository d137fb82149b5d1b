//! `tollgate sql`: runs SQL statements and sqlcmd commands from an argument, a file or a terminal.
//!
//! `session` executes scripts, `catalog` implements SHOW and DESCRIBE, and `files` exports results.
//! `terminal` and `completion` provide the interactive shell.

mod catalog;
mod completion;
mod files;
mod session;
mod terminal;

pub(super) use catalog::fetch_schema;

use super::{node::VoltPort, options};
use anyhow::{Context, Result, ensure};
use clap::Args;
use session::{Output, Session};
use std::{
    io::{self, IsTerminal, Read},
    path::PathBuf,
    process::ExitCode,
};
use tollgate_cli_core::event_file::is_same_file;
use tollgate_sql::Conventions;

/// Run SQL statements, a VoltDB sqlcmd script or an interactive shell
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Sql {
    /// Statements separated by `;`; if omitted, reads standard input or starts the shell
    text: Option<String>,
    /// Run the statements in this file
    #[arg(long, short, value_name = "FILE", conflicts_with = "text", value_parser = options::path())]
    file: Option<PathBuf>,
    /// Print results as CSV
    #[arg(long)]
    csv: bool,
    /// Write the result to this file, as Parquet if the name ends in `.parquet` and as CSV otherwise
    #[arg(long, short, value_name = "FILE", conflicts_with = "csv", value_parser = options::path())]
    output: Option<PathBuf>,
    /// Print the execution time of each statement
    #[arg(long)]
    timing: bool,
    /// Continue after a failed statement; the exit code is still 1
    #[arg(long)]
    keep_going: bool,
    /// Follow VoltDB's conventions instead of PostgreSQL's, as scripts for sqlcmd expect
    #[arg(long)]
    voltdb: bool,
    #[command(flatten)]
    server: VoltPort,
}

const EXAMPLES: &str = "\
Execution stops at the first failed statement. Consecutive DDL statements are applied atomically.
`tollgate sql help` lists the shell commands, which also work in scripts.
Examples:
  tollgate sql
  tollgate sql \"SELECT * FROM cards WHERE card_id = 17\"
  tollgate sql \"ALTER TABLE cards ADD COLUMN country VARCHAR(2)\"
  tollgate sql \"SELECT * FROM cards\" --output cards.parquet
  tollgate sql --file shop.sql";

impl Sql {
    pub(super) fn run(self) -> Result<ExitCode> {
        if let (Some(script), Some(output)) = (&self.file, &self.output) {
            ensure!(!is_same_file(script, output), "--output must not be the input file");
        }

        let conventions = if self.voltdb { Conventions::VoltDb } else { Conventions::PostgreSql };
        let mut session = Session::open(self.server, conventions)?;
        session.is_timing = self.timing;
        session.keeps_going = self.keep_going;
        session.output = match self.output {
            Some(path) => Output::File(Some(path)),
            None if self.csv => Output::Csv,
            None => Output::Table,
        };

        match (self.text, &self.file) {
            (Some(text), _) => session.run(&text, None)?,
            (None, Some(path)) => session.run_file(path)?,
            (None, None) if io::stdin().is_terminal() && io::stderr().is_terminal() => {
                terminal::run_shell(&mut session)?;
                return Ok(ExitCode::SUCCESS);
            }
            (None, None) => {
                let mut text = String::new();
                io::stdin().read_to_string(&mut text).context("standard input could not be read")?;
                session.run(&text, None)?;
            }
        }

        Ok(if session.has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}
