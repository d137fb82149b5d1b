//! The model: SQLite, as Python has it, in a process of its own. It never knows our engine.

use super::{Answer, Cell};
use serde_json::Value as Json;
use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
};

pub(super) struct Sqlite {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl Sqlite {
    pub(super) fn start() -> Sqlite {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("sqlite.py")]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = python.spawn().expect("python3 is installed");
        Sqlite { answers: BufReader::new(process.stdout.take().expect("it is piped")), process }
    }

    pub(super) fn forget_all(&mut self) {
        self.run("");
    }

    pub(super) fn run(&mut self, statement: &str) -> Answer {
        let mut line = format!("{}\n", Json::from(statement));
        self.process.stdin.as_mut().expect("it is piped").write_all(line.as_bytes()).expect("SQLite listens");
        line.clear();
        self.answers.read_line(&mut line).expect("SQLite answers");
        let answer: Json = serde_json::from_str(&line).expect("SQLite answers");
        let cell = |json: &Json| match json {
            Json::String(text) => Cell::Text(text.clone()),
            other => other.as_f64().map_or(Cell::Null, Cell::Number),
        };
        let row = |row: &Json| row.as_array().expect("a row").iter().map(cell).collect();
        match answer["rows"].as_array() {
            Some(rows) => Answer::Rows(rows.iter().map(row).collect()),
            None if answer["is_constraint"] == true => Answer::Violation,
            None if answer["error"] == "parser stack overflow" => Answer::Excess,
            None => panic!("SQLite says {} of {statement}", answer["error"]),
        }
    }
}

impl Drop for Sqlite {
    fn drop(&mut self) {
        // It ends with its input, which this closes.
        let _ = self.process.wait();
    }
}
