//! Runs the statements and commands of scripts on one connection, and prints what comes of them. It never
//! knows: whether a person has typed them.

use super::{
    super::{
        load::Load,
        options::Server,
        output::{OutputError, print_error, print_line, shown, table_text},
        source::beside,
    },
    catalog, files,
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};
use tollgate_client::{Connection, ResultTable};
use tollgate_schema::{
    ddl::{self, Piece, PieceKind},
    value::Value,
};
use tollgate_sys::{
    clock,
    stop::{Interrupts, StopSignal},
};

const HELP: &str = "\
A statement ends with `;` and may have several lines. A command ends with its line.
  SHOW TABLES | STREAMS | VIEWS | PROCEDURES | TASKS | TOPICS | ROLES | SCHEMA
  DESCRIBE name              the columns and keys of a table, or what a procedure takes
  EXEC procedure 1 'a' NULL; call a procedure
  EXPLAIN statement;         how it would be run; also EXPLAINPROC name; and EXPLAINVIEW name;
  FILE name                  run a script
  \\import TABLE FILE         load CSV or Parquet, with the options of `tollgate load`
  \\export FILE query         write the result: Parquet if the name ends in .parquet, else CSV
  \\timing                    say how long statements take, or no longer
  ECHO text, HELP, EXIT
In a terminal Tab completes names, the arrows go through the history, Ctrl-C clears and Ctrl-D ends.";

/// Files run each other at most this deep, which also ends a circle.
const NESTING_MAX: usize = 16;

/// Where results go.
pub(super) enum Output {
    Table,
    Csv,
    /// `None`: it has its result.
    File(Option<PathBuf>),
}

pub(super) struct Session {
    server: Server,
    /// `None`: it was lost, and the next statement opens another.
    connection: Option<Connection>,
    pub(super) output: Output,
    pub(super) is_timing: bool,
    pub(super) keeps_going: bool,
    pub(super) has_failed: bool,
    /// EXIT was read.
    pub(super) has_ended: bool,
    /// Whether DDL was sent since somebody last took this.
    pub(super) has_new_schema: bool,
    /// `None`: Ctrl-C ends the process.
    pub(super) interrupts: Option<Interrupts>,
    depth: usize,
}

impl Session {
    pub(super) fn open(server: Server) -> Result<Session> {
        Ok(Session {
            connection: Some(Connection::open(&server.server)?),
            server,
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
        Ok(self.connection.take().map_or_else(|| Connection::open(&self.server.server), Ok)?)
    }

    /// What Ctrl-C tells from now on.
    fn next_stop(&self) -> Result<Arc<StopSignal>> {
        let stop = self.interrupts.as_ref().map_or_else(|| Some(Arc::default()), Interrupts::next_stop);
        stop.context("interrupted: the rest is not run")
    }

    /// Does something on the connection. One that fails is not used again.
    pub(super) fn connected<T>(&mut self, work: impl FnOnce(&mut Connection) -> Result<T>) -> Result<T> {
        let mut connection = self.take_connection()?;
        let outcome = work(&mut connection)?;
        self.connection = Some(connection);
        Ok(outcome)
    }

    pub(super) fn call(&mut self, procedure: &str, values: &[Value]) -> Result<Vec<ResultTable>> {
        let (procedure, values, stop) = (procedure.to_string(), values.to_vec(), self.next_stop()?);
        let mut connection = self.take_connection()?;
        let ((sender, outcome), end, hang_up) = (mpsc::channel(), stop.clone(), connection.hang_up_handle()?);
        // After Ctrl-C the thread is left to itself, with its connection.
        std::thread::spawn(move || {
            let _ = sender.send(connection.call(&procedure, &values).map(|answer| (connection, answer)));
            end.stop();
        });
        stop.wait();
        let given_up = "interrupted: the answer is not waited for; a change may be made all the same";
        let (connection, answer) = outcome.try_recv().inspect_err(|_| hang_up()).ok().context(given_up)??;
        self.connection = Some(connection);
        ensure!(answer.is_success(), "{}", answer.status_text);
        Ok(answer.tables)
    }

    pub(super) fn run_file(&mut self, path: &Path) -> Result<()> {
        ensure!(self.depth < NESTING_MAX, "files run each other more than {NESTING_MAX} deep");
        let text =
            std::fs::read_to_string(path).with_context(|| format!("{} could not be read", path.display()))?;
        self.depth += 1;
        let outcome = self.run(&text, Some(path));
        self.depth -= 1;
        outcome
    }

    /// Runs a script up to its first failure, which is printed. An error is one of standard output.
    pub(super) fn run(&mut self, text: &str, file: Option<&Path>) -> Result<()> {
        let pieces = ddl::pieces(text);
        for group in pieces.chunk_by(|left, right| [left.kind, right.kind] == [PieceKind::Ddl; 2]) {
            if self.has_ended || self.has_failed && !self.keeps_going {
                break;
            }
            let (piece, began) = (&group[0], clock::now());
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
                // The error of DDL has the line of the file.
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
        let text = ddl::in_their_places(statements);
        self.call("@AdHoc", &[Value::from(text.as_str())])?;
        self.has_new_schema = true;
        let file = file.map_or(String::new(), |file| format!("{}: ", file.display()));
        ddl::warnings(&text).iter().for_each(|warning| warn(&format!("{file}{warning}")));
        match (&self.output, statements.len()) {
            (Output::Table, 1) => print_line("done"),
            (Output::Table, count) => print_line(&format!("done: {count} statements")),
            _ => Ok(()),
        }
    }

    fn statement(&mut self, piece: &Piece<'_>) -> Result<()> {
        let (word, rest) = (piece.word(), piece.rest());
        let tables = match word.as_str() {
            "EXEC" | "EXECUTE" => {
                let (procedure, values) = ddl::call_of(rest).map_err(|reason| anyhow!(reason))?;
                self.call(procedure, &values)?
            }
            "EXPLAINPROC" => self.call("@ExplainProc", &[rest.into()])?,
            "EXPLAINVIEW" => self.call("@ExplainView", &[rest.into()])?,
            "SET" => {
                warn("SET is passed over: the server's settings are in its configuration");
                return Ok(());
            }
            _ => self.call("@AdHoc", &[piece.text.into()])?,
        };
        let is_change = ["INSERT", "UPSERT", "UPDATE", "DELETE", "TRUNCATE"].contains(&word.as_str());
        for table in &tables {
            match (&self.output, table.rows.first().and_then(|row| row.first()?.as_integer())) {
                (Output::Table, Some(rows)) if is_change => {
                    print_line(&format!("{rows} row{} changed", if rows == 1 { "" } else { "s" }))?;
                }
                _ if is_change => {}
                _ => self.print(table)?,
            }
        }
        Ok(())
    }

    pub(super) fn print(&mut self, table: &ResultTable) -> Result<()> {
        match &mut self.output {
            Output::Table => print_line(table_text(table).trim_end()),
            Output::Csv => files::print_csv(table),
            Output::File(path) => {
                let path =
                    path.take().context("--output takes one result: write others by \\export FILE query")?;
                files::write(table, &path)
            }
        }
    }

    fn command(&mut self, piece: &Piece<'_>, file: Option<&Path>) -> Result<()> {
        let (word, rest) = (piece.word(), piece.rest());
        let name = rest.trim_end_matches(';');
        match word.as_str() {
            "SHOW" | "LIST" => catalog::show(self, name)?,
            "\\D" | "\\DT" if name.is_empty() => catalog::show(self, "TABLES")?,
            "DESCRIBE" | "DESC" | "\\D" => catalog::describe(self, name)?,
            "FILE" if piece.batch_end().is_some() => {}
            "FILE" => {
                ensure!(!piece.files().is_empty(), "FILE needs a file's name");
                piece.files().into_iter().try_for_each(|name| self.run_file(&beside(file, name)))?;
            }
            "\\IMPORT" => Load::of_words(&words(name), &self.server)?.run_in_shell(&*self.next_stop()?)?,
            "\\EXPORT" => {
                let path = *words(rest).first().context("\\export needs a file's name and a query")?;
                let query = rest.trim_start_matches('\'')[path.len()..].trim_start_matches('\'');
                let tables = self.call("@AdHoc", &[query.into()])?;
                let [table] = &tables[..] else { bail!("\\export takes one query") };
                files::write(table, Path::new(path))?;
            }
            "\\TIMING" => {
                self.is_timing =
                    if name.is_empty() { !self.is_timing } else { !name.eq_ignore_ascii_case("off") };
                eprintln!("timing is {}", if self.is_timing { "on" } else { "off" });
            }
            "ECHO" => print_line(rest)?,
            "ECHOERROR" => eprintln!("{}", shown(rest)),
            "HELP" | "\\" | "\\H" => print_line(HELP)?,
            "EXIT" | "QUIT" | "\\Q" => self.has_ended = true,
            "LOAD" | "REMOVE" => {
                warn(&format!("{word} {rest} is passed over: procedures are written in SQL or Rust"))
            }
            "QUERYTIMEOUT" => warn("QUERYTIMEOUT is passed over: the server has its own limit"),
            _ => bail!("there is no command {}; HELP lists them", word.to_lowercase()),
        }
        Ok(())
    }
}

fn warn(text: &str) {
    eprintln!("warning: {}", shown(text));
}

/// Words between blanks; single quotes keep blanks in one.
fn words(text: &str) -> Vec<&str> {
    let parts = text.split('\'').enumerate();
    parts
        .flat_map(
            |(number, part)| if number % 2 == 0 { part.split_whitespace().collect() } else { vec![part] },
        )
        .collect()
}
