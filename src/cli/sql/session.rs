//! Executes SQL statements and shell commands on one connection and prints their results.

use super::{
    super::{
        load::Load,
        node::VoltPort,
        output::{OutputError, counted, print_error, print_line, print_warning, sanitized, table_text},
        source::resolve_include,
    },
    catalog, files,
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};
use tollgate_client::{Connection, ResultTable};
use tollgate_schema::{
    ddl::{self, Piece, PieceKind},
    value::Value,
};
use tollgate_sql::Conventions;
use tollgate_sys::{
    clock,
    stop::{Interrupts, StopSignal},
};

const HELP: &str = "\
Statements end with `;` and can span several lines. Commands end at the end of the line.
  SHOW TABLES | STREAMS | VIEWS | PROCEDURES | TASKS | TOPICS | ROLES | SCHEMA
  DESCRIBE name              show a table's columns and keys, or a procedure's parameters
  EXEC procedure 1 'a' NULL; call a procedure
  EXPLAIN statement;         show the query plan; also EXPLAINPROC name; and EXPLAINVIEW name;
  FILE name                  run a script
  \\import TABLE FILE         load CSV or Parquet, with the options of `tollgate load`
  \\export FILE query         write the result as Parquet (.parquet) or CSV
  \\timing                    turn statement timing on or off
  ECHO text, HELP, EXIT
Tab completes names, the arrow keys browse the history, Ctrl-C clears the input and Ctrl-D exits.";

/// Maximum nesting depth of FILE commands, which also stops include cycles.
const NESTING_MAX: usize = 16;

/// The destination of query results.
pub(super) enum Output {
    Table,
    Csv,
    /// A file for a single result. The path is `None` once the result is written.
    File(Option<PathBuf>),
}

pub(super) struct Session {
    server: VoltPort,
    conventions: Conventions,
    /// `None` after a connection failure. The next statement reconnects.
    connection: Option<Connection>,
    pub(super) output: Output,
    pub(super) is_timing: bool,
    pub(super) keeps_going: bool,
    pub(super) has_failed: bool,
    /// Whether an EXIT command was executed.
    pub(super) has_ended: bool,
    /// Whether DDL has run since the shell last refreshed its completions.
    pub(super) has_new_schema: bool,
    /// The Ctrl-C handler. If `None`, Ctrl-C terminates the process.
    pub(super) interrupts: Option<Interrupts>,
    depth: usize,
}

impl Session {
    pub(super) fn open(server: VoltPort, conventions: Conventions) -> Result<Session> {
        Ok(Session {
            connection: Some(server.connect()?),
            server,
            conventions,
            output: Output::Table,
            is_timing: false,
            keeps_going: false,
            has_failed: false,
            has_ended: false,
            has_new_schema: true,
            interrupts: None,
            depth: 0,
        })
    }

    fn take_connection(&mut self) -> Result<Connection> {
        match self.connection.take() {
            Some(connection) => Ok(connection),
            None => self.server.connect(),
        }
    }

    /// Returns a signal that the next Ctrl-C triggers.
    fn next_stop(&self) -> Result<Arc<StopSignal>> {
        let Some(interrupts) = &self.interrupts else { return Ok(Arc::default()) };
        interrupts.next_stop().context("interrupted; skipping the remaining statements")
    }

    /// Runs `work` on the connection, and discards the connection if it fails.
    pub(super) fn with_connection<T>(
        &mut self,
        work: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let mut connection = self.take_connection()?;
        let outcome = work(&mut connection)?;
        self.connection = Some(connection);
        Ok(outcome)
    }

    pub(super) fn call(&mut self, procedure: &str, values: &[Value]) -> Result<Vec<ResultTable>> {
        let procedure = procedure.to_string();
        let values = values.to_vec();
        let stop = self.next_stop()?;
        let mut connection = self.take_connection()?;
        let (sender, outcome) = mpsc::channel();
        let end = stop.clone();
        let hang_up = connection.cancel_handle()?;

        // Call on a separate thread, which can be abandoned together with the connection on Ctrl-C.
        std::thread::spawn(move || {
            let _ = sender.send(connection.call(&procedure, &values).map(|response| (connection, response)));
            end.stop();
        });
        stop.wait();

        let Ok(result) = outcome.try_recv() else {
            hang_up();
            bail!("interrupted while waiting for the response; the statement may still take effect");
        };
        let (connection, response) = result?;
        self.connection = Some(connection);
        ensure!(response.is_success(), "{}", response.status_text);

        crate::cli::output::print_notices(&response.notices);
        Ok(response.tables)
    }

    /// Sends SQL to the server, with the session's conventions.
    pub(super) fn execute(&mut self, sql: &str) -> Result<Vec<ResultTable>> {
        let procedure = match self.conventions {
            Conventions::PostgreSql => "@AdHocPostgreSQL",
            Conventions::VoltDb => "@AdHoc",
        };
        self.call(procedure, &[sql.into()])
    }

    pub(super) fn run_file(&mut self, path: &Path) -> Result<()> {
        ensure!(self.depth < NESTING_MAX, "FILE commands are nested more than {NESTING_MAX} deep");

        let text =
            std::fs::read_to_string(path).with_context(|| format!("{} could not be read", path.display()))?;

        self.depth += 1;
        let outcome = self.run(&text, Some(path));
        self.depth -= 1;
        outcome
    }

    /// Runs a script and prints any statement errors. Returns an error only if standard output fails.
    pub(super) fn run(&mut self, text: &str, file: Option<&Path>) -> Result<()> {
        let pieces = ddl::pieces(text);
        for group in
            pieces.chunk_by(|left, right| left.kind == PieceKind::Ddl && right.kind == PieceKind::Ddl)
        {
            if self.has_ended || self.has_failed && !self.keeps_going {
                break;
            }

            let piece = &group[0];
            let began = clock::now();
            let outcome = match piece.kind {
                PieceKind::Command => self.command(piece, file),
                PieceKind::Ddl => self.change_schema(group, file),
                PieceKind::Statement => self.statement(piece),
            };

            match (outcome, file) {
                (Ok(()), _) if self.is_timing && piece.kind != PieceKind::Command => {
                    eprintln!("({:.1} ms)", began.elapsed().as_secs_f64() * 1000.0);
                    continue;
                }
                (Ok(()), _) => continue,
                (Err(error), _) if error.is::<OutputError>() => return Err(error),
                (Err(error), None) => print_error(&format!("{error:#}")),
                // DDL errors already include the line number.
                (Err(error), Some(file)) if piece.kind == PieceKind::Ddl => {
                    print_error(&format!("{}: {error:#}", file.display()))
                }
                (Err(error), Some(file)) => {
                    print_error(&format!("{}:{}: {error:#}", file.display(), piece.at.line))
                }
            }

            self.has_failed = true;
        }

        Ok(())
    }

    fn change_schema(&mut self, statements: &[Piece<'_>], file: Option<&Path>) -> Result<()> {
        let text = ddl::join_preserving_positions(statements);
        self.execute(&text)?;
        self.has_new_schema = true;

        // `@AdHoc` does not return warnings.
        if self.conventions == Conventions::VoltDb {
            let file = file.map_or(String::new(), |file| format!("{}: ", file.display()));
            for warning in ddl::warnings(&text).iter() {
                print_warning(&format!("{file}{warning}"));
            }
        }

        match (&self.output, statements.len()) {
            (Output::Table, 1) => print_line("done"),
            (Output::Table, count) => print_line(&format!("done: {count} statements")),
            _ => Ok(()),
        }
    }

    fn statement(&mut self, piece: &Piece<'_>) -> Result<()> {
        let word = piece.word();
        let rest = piece.rest();
        let tables = match word.as_str() {
            "EXEC" | "EXECUTE" => {
                let (procedure, values) = ddl::parse_call(rest)?;
                self.call(procedure, &values)?
            }
            "EXPLAINPROC" => self.call("@ExplainProc", &[rest.into()])?,
            "EXPLAINVIEW" => self.call("@ExplainView", &[rest.into()])?,
            "SET" => {
                print_warning("SET is ignored; change server settings in the configuration file");
                return Ok(());
            }
            _ => self.execute(piece.text)?,
        };

        let is_call = matches!(word.as_str(), "EXEC" | "EXECUTE" | "CALL");
        for table in &tables {
            let changed = if is_call { None } else { changed_rows(table) };
            match (changed, &self.output) {
                (Some(rows), Output::Table) => print_line(&format!("{} changed", counted(rows, "row")))?,
                (Some(_), _) => {}
                (None, _) => self.print(table)?,
            }
        }
        Ok(())
    }

    pub(super) fn print(&mut self, table: &ResultTable) -> Result<()> {
        match &mut self.output {
            Output::Table => print_line(table_text(table).trim_end()),
            Output::Csv => files::print_csv(table),
            Output::File(path) => {
                let path = path.take().context(
                    "--output supports only one result; use \\export FILE query for additional results",
                )?;
                files::write(table, &path)
            }
        }
    }

    fn command(&mut self, piece: &Piece<'_>, file: Option<&Path>) -> Result<()> {
        let word = piece.word();
        let rest = piece.rest();
        let name = rest.trim_end_matches(';');
        match word.as_str() {
            "SHOW" | "LIST" => catalog::show(self, name)?,
            "\\D" | "\\DT" if name.is_empty() => catalog::show(self, "TABLES")?,
            "DESCRIBE" | "DESC" | "\\D" => catalog::describe(self, name)?,
            "FILE" if piece.batch_end().is_some() => {}
            "FILE" => {
                ensure!(!piece.files().is_empty(), "FILE requires a file name");
                for name in piece.files() {
                    self.run_file(&resolve_include(file, name))?;
                }
            }
            "\\IMPORT" => {
                Load::from_shell_args(&words(name), &self.server)?.run_in_shell(&*self.next_stop()?)?
            }
            "\\EXPORT" => {
                let path = *words(rest).first().context("\\export requires a file name and a query")?;
                let query = rest.trim_start_matches('\'')[path.len()..].trim_start_matches('\'');
                let tables = self.execute(query)?;
                let [table] = &tables[..] else { bail!("\\export takes one query") };
                files::write(table, Path::new(path))?;
            }
            "\\TIMING" => {
                self.is_timing =
                    if name.is_empty() { !self.is_timing } else { !name.eq_ignore_ascii_case("off") };
                eprintln!("timing is {}", if self.is_timing { "on" } else { "off" });
            }
            "ECHO" => print_line(rest)?,
            "ECHOERROR" => eprintln!("{}", sanitized(rest)),
            "HELP" | "\\" | "\\H" => print_line(HELP)?,
            "EXIT" | "QUIT" | "\\Q" => self.has_ended = true,
            "LOAD" | "REMOVE" => {
                print_warning(&format!("{word} {rest} is ignored; procedures must be written in SQL or Rust"))
            }
            "QUERYTIMEOUT" => {
                print_warning("QUERYTIMEOUT is ignored; the server enforces its own time limit")
            }
            _ => bail!("unknown command {}; use HELP to list the commands", word.to_lowercase()),
        }

        Ok(())
    }
}

/// Returns the row count if `table` is the result of a write without RETURNING.
fn changed_rows(table: &ResultTable) -> Option<i64> {
    match &table.columns[..] {
        [(name, _)] if name == "modified_tuples" => table.rows.first()?.first()?.as_integer(),
        _ => None,
    }
}

/// Splits `text` at whitespace, except inside single quotes.
fn words(text: &str) -> Vec<&str> {
    let parts = text.split('\'').enumerate();
    parts
        .flat_map(
            |(number, part)| if number % 2 == 0 { part.split_whitespace().collect() } else { vec![part] },
        )
        .collect()
}
