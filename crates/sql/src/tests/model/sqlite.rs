//! The reference engine: Python's SQLite, running in a child process.

use super::{Cell, Outcome};
use serde_json::Value as Json;
use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
};

pub(super) struct Sqlite {
    process: Child,
    responses: BufReader<ChildStdout>,
}

impl Sqlite {
    pub(super) fn start() -> Sqlite {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("sqlite.py")]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = python.spawn().expect("python3 is installed");
        Sqlite { responses: BufReader::new(process.stdout.take().expect("stdout is piped")), process }
    }

    pub(super) fn reset(&mut self) {
        self.run("");
    }

    pub(super) fn run(&mut self, statement: &str) -> Outcome {
        let mut line = format!("{}\n", Json::from(statement));
        let stdin = self.process.stdin.as_mut().expect("stdin is piped");
        stdin.write_all(line.as_bytes()).expect("the SQLite process accepts input");

        line.clear();
        self.responses.read_line(&mut line).expect("the SQLite process responds");

        let response: Json = serde_json::from_str(&line).expect("the response is valid JSON");
        let cell = |json: &Json| match json {
            Json::String(text) => Cell::Text(text.clone()),
            other => other.as_f64().map_or(Cell::Null, Cell::Number),
        };
        let row = |row: &Json| row.as_array().expect("a row").iter().map(cell).collect();

        match response["rows"].as_array() {
            Some(rows) => Outcome::Rows(rows.iter().map(row).collect()),
            None if response["is_constraint"] == true => Outcome::Violation,
            None if response["error"] == "parser stack overflow" => Outcome::LimitExceeded,
            None => panic!("SQLite failed with {} for {statement}", response["error"]),
        }
    }
}

impl Drop for Sqlite {
    fn drop(&mut self) {
        // `wait` closes stdin, which makes the process exit.
        let _ = self.process.wait();
    }
}
