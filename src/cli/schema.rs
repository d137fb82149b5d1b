//! `tollgate schema`: a running server's schema beside a file's, and the change from the one to the other.

use super::{
    options::{self, Server},
    output::{print_line, shown},
    source::schema_file,
    sql::schema_of,
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use std::{path::PathBuf, process::ExitCode};
use tollgate_client::Connection;
use tollgate_schema::{catalog::Catalog, ddl};

/// Compare a server's schema with a file, or make it that
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Schema {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Things are known by their names: what is renamed in the file is one that goes and one that comes. Rows in the file
are not written.
Examples:
  tollgate schema show > shop.sql
  tollgate schema diff shop.sql
  tollgate schema apply shop.sql --drop";

#[derive(Subcommand)]
enum Command {
    /// Print the server's schema as DDL
    Show(Server),
    /// Print the statements that `apply` would send; the exit code is 1 if there are any
    Diff(Comparison),
    /// Send these statements as one change: all or none, on every node at one position of the log
    Apply(Comparison),
}

#[derive(Args)]
struct Comparison {
    /// The whole schema as it is to be
    #[arg(value_parser = options::path())]
    file: PathBuf,
    /// Drop what the file does not have, with its rows
    #[arg(long)]
    drop: bool,
    #[command(flatten)]
    server: Server,
}

impl Schema {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.command {
            Command::Show(server) => {
                print_line(ddl::render(&schema_of(&mut Connection::open(&server.server)?)?).trim_end())?;
            }
            Command::Diff(comparison) => {
                if comparison.statements(&mut Connection::open(&comparison.server.server)?)?.is_some() {
                    return Ok(ExitCode::FAILURE);
                }
            }
            Command::Apply(comparison) => {
                let mut connection = Connection::open(&comparison.server.server)?;
                if let Some(text) = comparison.statements(&mut connection)? {
                    let answer = connection.call("@AdHoc", &[text.as_str().into()])?;
                    ensure!(answer.is_success(), "nothing is changed: {}", answer.status_text);
                    eprintln!("the schema is changed");
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Comparison {
    /// Prints what is to be done, and answers it. `None`: nothing is.
    fn statements(&self, connection: &mut Connection) -> Result<Option<String>> {
        let (source, mut wanted) = (schema_file(&self.file)?, Catalog::default());
        let warnings = source.extend(&mut wanted).map_err(|(file, error)| anyhow!("{file}: {error}"))?;
        warnings
            .iter()
            .for_each(|(file, warning)| eprintln!("warning: {}", shown(&format!("{file}: {warning}"))));
        let mut present = schema_of(connection)?;
        let migration = ddl::migration(&present, &wanted, self.drop);
        if !migration.kept.is_empty() {
            let hint = if self.drop { "" } else { " without --drop" };
            eprintln!("unlike the file, the server keeps{hint}: {}", migration.kept.join(", "));
        }
        if migration.statements.is_empty() {
            eprintln!("there is nothing to change");
            return Ok(None);
        }
        let text = migration.statements.join("\n");
        print_line(&text)?;
        ddl::change(&mut present, &text).context("the server would refuse these statements")?;
        Ok(Some(text))
    }
}
