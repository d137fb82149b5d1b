//! `tollgate sql`: statements and sqlcmd's commands from the command line, a file or a terminal.
//!
//! In reading order: `session` runs a script; `catalog` answers SHOW and DESCRIBE; `files` writes results;
//! `terminal` reads from a person, with `completion` for names.

mod catalog;
mod completion;
mod files;
mod session;
mod terminal;

pub(super) use catalog::schema_of;

use super::options::{self, Server};
use anyhow::{Context, Result};
use clap::Args;
use session::{Output, Session};
use std::{
    io::{self, IsTerminal, Read},
    path::PathBuf,
    process::ExitCode,
};

/// Run SQL: a shell, single statements, or scripts for VoltDB's sqlcmd
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Sql {
    /// Statements with `;` between them; without any they are read from standard input
    text: Option<String>,
    /// A file of statements
    #[arg(long, short, value_name = "FILE", conflicts_with = "text", value_parser = options::path())]
    file: Option<PathBuf>,
    /// Print results as CSV
    #[arg(long)]
    csv: bool,
    /// Write the result into this file: Parquet if its name ends in .parquet, else CSV
    #[arg(long, short, value_name = "FILE", conflicts_with = "csv", value_parser = options::path())]
    output: Option<PathBuf>,
    /// Say how long each statement took, as the shell does
    #[arg(long)]
    timing: bool,
    /// Go on after a statement that fails; the exit code is 1 all the same
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    server: Server,
}

const EXAMPLES: &str = "\
It stops at the first statement that fails. DDL statements that follow each other are one change: all or none.
`tollgate sql help` lists the commands that may stand between statements.
Examples:
  tollgate sql
  tollgate sql \"SELECT * FROM cards WHERE card_id = 17\"
  tollgate sql \"ALTER TABLE cards ADD COLUMN country VARCHAR(2)\"
  tollgate sql \"SELECT * FROM cards\" --output cards.parquet
  tollgate sql --file shop.sql";

impl Sql {
    pub(super) fn run(self) -> Result<ExitCode> {
        let mut session = Session::open(self.server)?;
        (session.is_timing, session.keeps_going) = (self.timing, self.keep_going);
        session.output = match self.output {
            Some(path) => Output::File(Some(path)),
            None if self.csv => Output::Csv,
            None => Output::Table,
        };
        match (self.text, &self.file) {
            (Some(text), _) => session.run(&text, None)?,
            (None, Some(path)) => session.run_file(path)?,
            (None, None) if io::stdin().is_terminal() && io::stderr().is_terminal() => {
                return terminal::converse(&mut session).map(|()| ExitCode::SUCCESS);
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
