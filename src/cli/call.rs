//! `tollgate call`: calls a stored procedure after converting the arguments to its parameter types.

use super::{
    node::VoltPort,
    output::{print_error, print_json, print_line, print_notices, table_json, table_text},
};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::process::ExitCode;
use tollgate_client::{
    CallResponse,
    catalog::{self, DeclaredProcedure},
};
use tollgate_procedures::parameter::CSV_NULL;
use tollgate_schema::{types::Type, value::Value};

/// Call a stored procedure and print its result tables
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Call {
    /// Procedure name, such as `ValidateEntry`, `CARDS.select` or `@Statistics`
    procedure: String,
    /// Arguments in parameter order; use `NULL` or `\N` for a null value
    #[arg(allow_negative_numbers = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    server: VoltPort,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Put -- before an argument that starts with a dash and is not a number.

Examples:
  tollgate call CARDS.select 17
  tollgate call ValidateEntry 17 1700000000000 5 1 0
  tollgate call --json @Statistics MEMORY 0
  tollgate call @AdHoc \"SELECT COUNT(*) FROM cards\"";

impl Call {
    pub(super) fn run(self) -> Result<ExitCode> {
        let mut connection = self.server.connect()?;
        // System procedures do not declare parameter types.
        let values = if self.procedure.starts_with('@') {
            self.arguments.iter().map(|text| infer_value(text)).collect()
        } else {
            convert(&catalog::procedure(&mut connection, &self.procedure)?, &self.arguments)?
        };

        let response = connection.call(&self.procedure, &values)?;
        print_notices(&response.notices);
        self.print(&response)?;
        if response.is_success() {
            return Ok(ExitCode::SUCCESS);
        }

        let CallResponse { status, status_text, .. } = &response;
        print_error(&format!("{} returned {}: {status_text}", self.procedure, status.name()));
        Ok(ExitCode::FAILURE)
    }

    fn print(&self, response: &CallResponse) -> Result<()> {
        if self.json {
            let tables: Vec<_> = response.tables.iter().map(table_json).collect();
            let line = json!({
                "status": response.status.code(),
                "status_name": response.status.name(),
                "status_text": response.status_text,
                "tables": tables,
            });
            return print_json(&line);
        }

        let tables: Vec<_> = response.tables.iter().map(table_text).collect();
        if tables.is_empty() { Ok(()) } else { print_line(tables.join("\n").trim_end()) }
    }
}

/// Returns whether `text` is `NULL` or the CSV null marker that VoltDB clients use.
fn is_null(text: &str) -> bool {
    text == "NULL" || text == CSV_NULL
}

/// Converts each argument to the declared type of its parameter.
fn convert(procedure: &DeclaredProcedure, texts: &[String]) -> Result<Vec<Value>> {
    let parameters = &procedure.parameters;
    // The server decides which trailing columns can be omitted.
    let is_row = [".insert", ".upsert"].iter().any(|end| procedure.name.ends_with(end));
    if texts.len() > parameters.len() || texts.len() + procedure.optional < parameters.len() && !is_row {
        let usage: Vec<String> = parameters
            .iter()
            .map(|parameter| format!("{} {}", parameter.name, parameter.declared_type))
            .collect();
        bail!(
            "{} expects {} parameters, got {}; the parameters are ({})",
            procedure.name,
            parameters.len(),
            texts.len(),
            usage.join(", ")
        );
    }

    let convert = |(parameter, text): (&catalog::DeclaredField, &String)| match text.as_str() {
        text if is_null(text) => Ok(Value::Null),
        // An integer timestamp is in microseconds, as in the other APIs.
        text if parameter.declared_type == Type::Timestamp
            && !parameter.has_postgres_input
            && let Ok(micros) = text.parse() =>
        {
            Ok(Value::BigInt(micros))
        }
        text => parameter.parse(text).map_err(|reason| anyhow::anyhow!("parameter {reason}")),
    };

    parameters.iter().zip(texts).map(convert).collect()
}

/// Parses an untyped argument as NULL, an integer or a string.
fn infer_value(text: &str) -> Value {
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
            DeclaredField {
                name,
                declared_type,
                default: None,
                default_now: false,
                has_postgres_input: false,
                is_time_of_day: false,
            }
        };

        let procedure = DeclaredProcedure {
            name: "P".to_string(),
            optional: 0,
            parameters: vec![parameter("count", Type::TinyInt), parameter("since", Type::Timestamp)],
        };

        let texts = |texts: &[&str]| texts.iter().map(|text| text.to_string()).collect::<Vec<_>>();
        assert_eq!(
            convert(&procedure, &texts(&["-1", "1970-01-01 00:00:01"])).unwrap(),
            [Value::TinyInt(-1), Value::Timestamp(1_000_000)]
        );
        assert_eq!(convert(&procedure, &texts(&["NULL", r"\N"])).unwrap(), [Value::Null, Value::Null]);
        assert_eq!(convert(&procedure, &texts(&["1", "7"])).unwrap()[1], Value::BigInt(7));

        let error = convert(&procedure, &texts(&["1"])).unwrap_err().to_string();
        assert_eq!(
            error,
            "P expects 2 parameters, got 1; the parameters are (count TINYINT, since TIMESTAMP)"
        );

        let error = convert(&procedure, &texts(&["300", "0"])).unwrap_err().to_string();
        assert!(error.starts_with("parameter count: "), "{error}");
    }

    #[test]
    fn system_procedure_argument_types_are_inferred() {
        assert_eq!(infer_value("0"), Value::Integer(0));
        assert_eq!(infer_value("-5000000000"), Value::BigInt(-5_000_000_000));
        assert_eq!(infer_value("TOPO"), Value::Varchar("TOPO".to_string()));
        assert_eq!((infer_value("NULL"), infer_value(r"\N")), (Value::Null, Value::Null));
    }
}
