//! `tollgate schema`: prints a server's schema, compares it with a DDL file and applies the difference.

use super::{
    node::VoltPort,
    options,
    output::{print_line, sanitized},
    source::schema_file,
    sql::fetch_schema,
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use std::{path::PathBuf, process::ExitCode};
use tollgate_client::Connection;
use tollgate_schema::{catalog::Catalog, ddl};

/// Show a server's schema, compare it with a DDL file, or migrate it
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Schema {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Objects are matched by name, so a rename is treated as a drop and a create.
Examples:
  tollgate schema show > shop.sql
  tollgate schema diff shop.sql
  tollgate schema apply shop.sql --drop";

#[derive(Subcommand)]
enum Command {
    /// Print the server's schema as DDL
    Show(VoltPort),
    /// Print the statements that `apply` would run; exits with code 1 if there are any
    Diff(Comparison),
    /// Migrate the server to the file's schema in one atomic change
    Apply {
        #[command(flatten)]
        comparison: Comparison,
        /// Ignore the statements in the file that write rows, instead of failing
        #[arg(long)]
        skip_seed_data: bool,
    },
}

#[derive(Args)]
struct Comparison {
    /// DDL file with the complete target schema
    #[arg(value_parser = options::path())]
    file: PathBuf,
    /// Drop objects that are not in the file, including their data, and allow shorter TTLs
    #[arg(long)]
    drop: bool,
    #[command(flatten)]
    server: VoltPort,
}

impl Schema {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.command {
            Command::Show(server) => {
                print_line(ddl::render(&fetch_schema(&mut server.connect()?)?).trim_end())?;
            }
            Command::Diff(comparison) => {
                if comparison.statements(&mut comparison.server.connect()?)?.is_some() {
                    return Ok(ExitCode::FAILURE);
                }
            }
            Command::Apply { comparison, skip_seed_data } => {
                ensure!(
                    skip_seed_data || schema_file(&comparison.file)?.row_statements().is_empty(),
                    "schema not changed: the file has statements that write rows; use --skip-seed-data, \
                     and run them with `tollgate sql`"
                );

                let mut connection = comparison.server.connect()?;
                if let Some(Plan { text, breaking_changes }) = comparison.statements(&mut connection)? {
                    ensure!(
                        comparison.drop || breaking_changes.is_empty(),
                        "schema not changed: {}; if you intend this, use --drop",
                        breaking_changes.join("; ")
                    );

                    let response = connection.call("@AdHoc", &[text.as_str().into()])?;
                    ensure!(response.is_success(), "schema not changed: {}", response.status_text);
                    eprintln!("schema updated");
                }
            }
        }

        Ok(ExitCode::SUCCESS)
    }
}

/// The statements of a migration, and their effects that need confirmation.
struct Plan {
    text: String,
    breaking_changes: Vec<String>,
}

impl Comparison {
    /// Prints and returns the migration statements. Returns `None` if there is nothing to change.
    fn statements(&self, connection: &mut Connection) -> Result<Option<Plan>> {
        let source = schema_file(&self.file)?;
        let mut target = Catalog::default();
        let warnings = source.extend(&mut target).map_err(|(file, error)| anyhow!("{file}: {error}"))?;
        for (file, warning) in &warnings {
            eprintln!("warning: {}", sanitized(&format!("{file}: {warning}")));
        }

        let current = fetch_schema(connection)?;
        let migration = ddl::migration(&current, &target, self.drop);
        if !migration.retained.is_empty() {
            let hint = if self.drop { "" } else { " without --drop" };
            eprintln!("not in the file, but retained on the server{hint}: {}", migration.retained.join(", "));
        }
        if migration.statements.is_empty() {
            eprintln!("there is nothing to change");
            return Ok(None);
        }

        let text = migration.statements.join("\n");
        print_line(&text)?;

        let mut after = current.clone();
        ddl::change(&mut after, &text).context("the server would reject these statements")?;
        Ok(Some(Plan { text, breaking_changes: ddl::breaking_changes(&current, &after).collect() }))
    }
}
