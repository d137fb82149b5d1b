//! `tollgate call`: one call, its arguments converted to what the procedure declares.

use super::{
    options::Server,
    output::{print_error, print_json, print_line, table_json, table_text},
};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::process::ExitCode;
use tollgate_client::{
    CallResponse, Connection,
    catalog::{self, DeclaredProcedure},
};
use tollgate_procedures::parameter::CSV_NULL;
use tollgate_schema::{types::Type, value::Value};

/// Call a procedure and print its result tables
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Call {
    /// The procedure's name, such as ValidateEntry, CARDS.select or @Statistics
    procedure: String,
    /// Its parameters in order; NULL or \N for none
    #[arg(allow_negative_numbers = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    server: Server,
    /// Print one line of JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Put -- before an argument that begins with a dash and is no number. Examples:
  tollgate call CARDS.select 17
  tollgate call ValidateEntry 17 1700000000000 5 1 0
  tollgate call --json @Statistics MEMORY 0
  tollgate call @AdHoc \"SELECT COUNT(*) FROM cards\"";

impl Call {
    pub(super) fn run(self) -> Result<ExitCode> {
        let mut connection = Connection::open(&self.server.server)?;
        // System procedures declare nothing.
        let values = if self.procedure.starts_with('@') {
            self.arguments.iter().map(|text| guess(text)).collect()
        } else {
            convert(&catalog::procedure(&mut connection, &self.procedure)?, &self.arguments)?
        };
        let answer = connection.call(&self.procedure, &values)?;
        self.print(&answer)?;
        if answer.is_success() {
            return Ok(ExitCode::SUCCESS);
        }
        let CallResponse { status, status_text, .. } = &answer;
        print_error(&format!("{} answered {}: {status_text}", self.procedure, status.name()));
        Ok(ExitCode::FAILURE)
    }

    fn print(&self, answer: &CallResponse) -> Result<()> {
        if self.json {
            let tables: Vec<_> = answer.tables.iter().map(table_json).collect();
            let line = json!({
                "status": answer.status.code(),
                "status_name": answer.status.name(),
                "status_text": answer.status_text,
                "tables": tables,
            });
            return print_json(&line);
        }
        let tables: Vec<_> = answer.tables.iter().map(table_text).collect();
        if tables.is_empty() { Ok(()) } else { print_line(tables.join("\n").trim_end()) }
    }
}

/// As people write it, and as CSV files have it, for which VoltDB's clients are understood, too.
fn is_null(text: &str) -> bool {
    text == "NULL" || text == CSV_NULL
}

/// Each text as the type its parameter declares.
fn convert(procedure: &DeclaredProcedure, texts: &[String]) -> Result<Vec<Value>> {
    let parameters = &procedure.parameters;
    // The server knows which of a table's last columns may be left out.
    let is_row = [".insert", ".upsert"].iter().any(|end| procedure.name.ends_with(end));
    if texts.len() > parameters.len() || texts.len() < parameters.len() && !is_row {
        let usage: Vec<String> =
            parameters.iter().map(|p| format!("{} {}", p.name, p.declared_type)).collect();
        bail!(
            "{} takes {} parameters and {} were given; they are ({})",
            procedure.name,
            parameters.len(),
            texts.len(),
            usage.join(", ")
        );
    }
    let convert = |(parameter, text): (&catalog::DeclaredField, &String)| match text.as_str() {
        text if is_null(text) => Ok(Value::Null),
        // Microseconds, as on the other ways in.
        text if parameter.declared_type == Type::Timestamp
            && let Ok(micros) = text.parse() =>
        {
            Ok(Value::BigInt(micros))
        }
        text => parameter.parse(text).map_err(|reason| anyhow::anyhow!("parameter {reason}")),
    };
    parameters.iter().zip(texts).map(convert).collect()
}

/// An integer where the text is one.
fn guess(text: &str) -> Value {
    match text.parse::<i64>() {
        _ if is_null(text) => Value::Null,
        Ok(number) => i32::try_from(number).map_or(Value::BigInt(number), Value::Integer),
        Err(_) => Value::Varchar(text.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::DeclaredField;

    #[test]
    fn arguments_take_the_declared_types() {
        let parameter = |name: &str, declared_type| {
            let name = name.to_string();
            DeclaredField { name, declared_type, default: None, default_now: false }
        };
        let procedure = DeclaredProcedure {
            name: "P".to_string(),
            parameters: vec![parameter("count", Type::TinyInt), parameter("since", Type::Timestamp)],
        };
        let texts = |texts: &[&str]| texts.iter().map(|t| t.to_string()).collect::<Vec<_>>();
        assert_eq!(
            convert(&procedure, &texts(&["-1", "1970-01-01 00:00:01"])).unwrap(),
            [Value::TinyInt(-1), Value::Timestamp(1_000_000)]
        );
        assert_eq!(convert(&procedure, &texts(&["NULL", r"\N"])).unwrap(), [Value::Null, Value::Null]);
        assert_eq!(convert(&procedure, &texts(&["1", "7"])).unwrap()[1], Value::BigInt(7));
        let error = convert(&procedure, &texts(&["1"])).unwrap_err().to_string();
        assert_eq!(error, "P takes 2 parameters and 1 were given; they are (count TINYINT, since TIMESTAMP)");
        let error = convert(&procedure, &texts(&["300", "0"])).unwrap_err().to_string();
        assert!(error.starts_with("parameter count: "), "{error}");
    }

    #[test]
    fn system_procedures_get_numbers_and_texts() {
        assert_eq!(guess("0"), Value::Integer(0));
        assert_eq!(guess("-5000000000"), Value::BigInt(-5_000_000_000));
        assert_eq!(guess("TOPO"), Value::Varchar("TOPO".to_string()));
        assert_eq!((guess("NULL"), guess(r"\N")), (Value::Null, Value::Null));
    }
}
