//! Encodes the JSON response to an event, with the members and order that its policy specifies.

use crate::model::{OutputField, Policy, RuleLogic};
use serde_json::{Map, Value as Json, json};
use tollgate_cel::{Kind, Observations};
use tollgate_procedures::json::{JsonValue, Style};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::{codec::ParamReader, types::Type, value::Value};

/// Appends the response to `out`. `values` is the result row of the policy's procedure, and `reply_ms` is the
/// request latency.
///
/// # Panics
///
/// Panics if the row has too few columns. Check it with `Outputs::has_response_columns` first.
pub fn write_json(policy: &Policy, values: &[Value], reply_ms: f64, out: &mut Vec<u8>) {
    let members = policy.outputs.response.iter().map(|(name, field)| (name.as_str(), *field));
    write_members(members, |field| policy.event.type_of(field) == Type::Boolean, values, reply_ms, out);
}

/// Encodes a response from the row's column names, for a policy version that is no longer available. A string
/// that parses as a JSON array of strings is treated as a list.
pub fn json_from_columns(names: &[String], values: &[Value]) -> Vec<u8> {
    let field = |(position, value): (usize, &Value)| match value {
        Value::Varchar(text) if serde_json::from_str::<Vec<String>>(text).is_ok() => OutputField::Reasons,
        _ => OutputField::Value(position),
    };
    let mut out = Vec::new();

    write_members(
        names.iter().map(String::as_str).zip(values.iter().enumerate().map(field)),
        |_| false,
        values,
        0.0,
        &mut out,
    );

    out
}

fn write_members<'a>(
    members: impl Iterator<Item = (&'a str, OutputField)>,
    is_boolean: impl Fn(OutputField) -> bool,
    values: &[Value],
    reply_ms: f64,
    out: &mut Vec<u8>,
) {
    let mut values = values.iter();
    out.push(b'{');
    for (position, (name, field)) in members.enumerate() {
        if position > 0 {
            out.push(b',');
        }

        write(&name, out);
        out.push(b':');
        if field == OutputField::ReplyMillis {
            write(&reply_ms, out);
            continue;
        }

        match values.next().expect("the row has a value for each response field") {
            // Lists are already JSON, but another version of the policy may return a plain string here.
            Value::Varchar(list) if field.is_list() && list.starts_with('[') => {
                out.extend_from_slice(list.as_bytes())
            }
            value => {
                let is_boolean = matches!(value, Value::TinyInt(_)) && is_boolean(field);
                write(&JsonValue::new(value, is_boolean, Style::Policy), out);
            }
        }
    }

    out.push(b'}');
}

fn write(value: &impl serde::Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("serializing a string or number to a Vec cannot fail");
}

/// Encodes a parameter set as a JSON object keyed by parameter name. Dead letters use it when the original
/// record must not be stored.
pub fn event_json(declared: &[Parameter], parameters: &[u8]) -> Vec<u8> {
    let values = ParamReader::new(parameters).into_iter().flatten().map_while(|raw| raw.ok()?.to_value());
    let mut out = vec![b'{'];
    for (Parameter { name, .. }, value) in declared.iter().zip(values) {
        if out.len() > 1 {
            out.push(b',');
        }
        write(name, &mut out);
        out.push(b':');
        write(&JsonValue::new(&value, false, Style::Policy), &mut out);
    }

    out.push(b'}');
    out
}

/// Returns an event's features as a JSON object.
pub fn features(
    logic: &RuleLogic,
    event: &[Value],
    at_us: i64,
    observations: &Observations,
) -> Map<String, Json> {
    let json = |kind, value| match value {
        Value::Decimal(number) => json!(number.to_f64()),
        _ => json!(JsonValue::new(&value, kind == Kind::Bool, Style::Policy)),
    };
    let values = logic.features.iter().zip(logic.feature_values(event, at_us, observations));
    values.map(|(feature, value)| (feature.name.clone(), json(feature.kind, value))).collect()
}
