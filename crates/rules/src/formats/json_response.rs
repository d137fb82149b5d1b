//! Encodes the JSON response to an event, with the members and order that its policy specifies.

use crate::model::{EventTable, OutputField, Outputs, iso};
use tollgate_schema::{codec::ParamReader, value::Value};

/// Appends the answer to `out`. `values`: the row that the policy's procedure answered with; `reply_ms`:
/// how long the caller waited.
///
/// # Panics
/// If the row has other columns: see [`Outputs::answers_with`].
pub fn write_json(outputs: &Outputs, values: &[Value], reply_ms: f64, out: &mut Vec<u8>) {
    let members = outputs.answer.iter().map(|(name, told)| (name.as_str(), *told));
    write_members(members, values, reply_ms, out);
}

/// The answer of a version that is not at hand, by the names of its row's columns. Lists are known by their
/// looks.
pub fn former_json(names: &[String], values: &[Value]) -> Vec<u8> {
    let told = |(position, value): (usize, &Value)| match value {
        Value::Varchar(text) if serde_json::from_str::<Vec<String>>(text).is_ok() => OutputField::Reasons,
        _ => OutputField::Value(position),
    };
    let mut out = Vec::new();
    write_members(
        names.iter().map(String::as_str).zip(values.iter().enumerate().map(told)),
        values,
        0.0,
        &mut out,
    );
    out
}

fn write_members<'a>(
    members: impl Iterator<Item = (&'a str, OutputField)>,
    values: &[Value],
    reply_ms: f64,
    out: &mut Vec<u8>,
) {
    let mut values = values.iter();
    out.push(b'{');
    for (position, (name, told)) in members.enumerate() {
        if position > 0 {
            out.push(b',');
        }
        write(&name, out);
        out.push(b':');
        if told == OutputField::ReplyMillis {
            write(&reply_ms, out);
            continue;
        }
        match values.next().expect("the row has what the policy tells") {
            // It is JSON already, unless a version of the policy wrote it that tells a text there.
            Value::Varchar(list) if told.is_list() && list.starts_with('[') => {
                out.extend_from_slice(list.as_bytes())
            }
            Value::Timestamp(micros) => write(&iso(*micros), out),
            value => write_value(value, out),
        }
    }
    out.push(b'}');
}

/// A value as JSON; a TIMESTAMP as text.
pub fn write_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Varchar(text) => write(text, out),
        Value::Timestamp(micros) => write(&iso(*micros), out),
        Value::Float(number) => write(number, out),
        Value::Varbinary(_) => write(&value.to_string(), out),
        // No digit is lost, and no zero added.
        Value::Decimal(_) => {
            let text = value.to_string();
            let text =
                if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
            out.extend_from_slice(text.as_bytes());
        }
        integer => write(&integer.as_integer(), out),
    }
}

fn write(value: &impl serde::Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("texts and numbers are JSON, and memory takes all of it");
}

/// A parameter set as an object with the names of its columns: what a dead letter keeps of a record that
/// can't be kept as it came.
pub fn event_json(event_table: &EventTable, parameters: &[u8]) -> Vec<u8> {
    let values = ParamReader::new(parameters).into_iter().flatten().map_while(|raw| raw.ok()?.to_value());
    let mut out = vec![b'{'];
    for (name, value) in event_table.names.iter().zip(values) {
        out.extend((out.len() > 1).then_some(b','));
        write_value(&Value::from(name.as_str()), &mut out);
        out.push(b':');
        write_value(&value, &mut out);
    }
    out.push(b'}');
    out
}
