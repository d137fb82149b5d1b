//! Decodes events and encodes responses: JSON, [`iso8583`], [`iso20022`] and call parameters. Card and phone
//! numbers are tokenized here, before a call is routed. See docs/guides/bank-messages.md.

pub mod event_parameters;
pub mod iso20022;
pub mod iso8583;
pub mod json_event;
pub mod json_response;
pub mod prepare;
pub mod tokens;
pub mod unknown_fields;

use crate::{
    formats::{json_event::MessageError, tokens::TokenKey},
    model::{Conversion, Format, HttpEndpoint, Input, OutputField, Policy, UnknownFields},
};
use tollgate_procedures::{
    parameter::{Parameter, ParameterError, ValueError},
    transaction::Outcome,
};
use tollgate_schema::{codec::ParamWriter, types::Type, value::Value};

/// A decoded message.
pub struct Message<'a> {
    /// The parameter set of each event, not yet prepared. There is always at least one.
    pub events: Vec<Vec<u8>>,
    origin: Origin<'a>,
}

/// The request data to echo in the response. It may contain a card number, so it is never persisted.
enum Origin<'a> {
    Json,
    Iso8583(iso8583::Request<'a>),
    Iso20022(iso20022::References),
}

/// The response data for one event.
struct EventResult<'a> {
    id: Option<&'a str>,
    outcome: Outcome,
    /// The response code that the policy configures for the action, if any.
    code: Option<&'a str>,
    customer: Option<&'a str>,
}

impl Format {
    /// Returns the `Content-Type` of this format.
    pub fn media_type(&self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Iso8583(_) => "application/octet-stream",
            Format::Iso20022 => "application/xml",
        }
    }

    /// Decodes all events of a message. Fails if any of them is invalid.
    pub fn read<'a>(
        &'a self,
        bytes: &'a [u8],
        inputs: &[Input],
        parameters: &[Parameter],
    ) -> Result<Message<'a>, MessageError> {
        let mut event = Vec::new();
        let origin = match self {
            Format::Json => {
                json_event::read(bytes, inputs, parameters, UnknownFields::Ignore, &mut event)?;
                Origin::Json
            }
            Format::Iso8583(dialect) => {
                let request = dialect.read(bytes)?;
                event = event_of(inputs, parameters, |_, input| Ok(request.member(&input.path[0])))?;
                Origin::Iso8583(request)
            }
            Format::Iso20022 => {
                let (events, references) = iso20022::read(bytes, inputs, parameters)?;
                return Ok(Message { events, origin: Origin::Iso20022(references) });
            }
        };

        Ok(Message { events: vec![event], origin })
    }
}

impl Message<'_> {
    /// Returns the prepared events. If there are several, all are decoded up front, so that one malformed
    /// event rejects the whole message. See also [`valid_only_as_retries`].
    pub fn prepared_events(
        &self,
        policy: &Policy,
        key: Option<&TokenKey>,
        now_us: i64,
    ) -> Result<Vec<Vec<u8>>, ParameterError> {
        debug_assert!(!self.events.is_empty(), "a message has at least one event");

        let prepare = |event: &[u8]| prepare::parameters(&policy.event, &policy.trigger, key, event);
        if let [event] = &self.events[..] {
            return Ok(vec![prepare(event)?]);
        }

        let validate = |event: &[u8]| {
            let prepared = prepare(event)?;
            event_parameters::read_event(&policy.event, &policy.trigger, &prepared, now_us, Vec::new())?;
            Ok(prepared)
        };
        let events = self.events.iter().enumerate();
        events.map(|(index, event)| validate(event).map_err(|error| in_transaction(error, index))).collect()
    }

    /// Encodes the response in the request's format. The result is empty for message types that have no
    /// response. For each event, `rows` holds the policy version that evaluated it and the result row.
    pub fn encode_response(
        &self,
        endpoint: &HttpEndpoint,
        rows: &[(&Policy, &[Value])],
        now_us: i64,
    ) -> Vec<u8> {
        let mut results = rows.iter().map(|(policy, row)| event_result(endpoint, policy, row));
        match &self.origin {
            Origin::Json => {
                let mut out = Vec::new();
                for (policy, row) in rows {
                    json_response::write_json(policy, row, 0.0, &mut out);
                }
                out
            }
            Origin::Iso8583(request) => {
                results.next().map(|result| request.encode_response(&result)).unwrap_or_default()
            }
            Origin::Iso20022(references) => references.encode_response(&results.collect::<Vec<_>>(), now_us),
        }
    }
}

/// Returns those of a message's prepared events that are valid only as retries, each with the error that it
/// gets if it is new.
pub fn valid_only_as_retries<'e>(
    policy: &'e Policy,
    events: &'e [Vec<u8>],
    now_us: i64,
) -> impl Iterator<Item = (&'e [u8], ParameterError)> {
    events.iter().enumerate().filter_map(move |(index, event)| {
        let error = event_parameters::check_event(&policy.event, &policy.trigger, event, now_us).err()?;
        Some((&event[..], in_transaction(error, index)))
    })
}

fn in_transaction(mut error: ParameterError, index: usize) -> ParameterError {
    if let ParameterError::Value { reason, .. } = &mut error {
        *reason = format!("{reason}, in transaction {}", index + 1);
    }
    error
}

fn event_result<'a>(endpoint: &'a HttpEndpoint, policy: &Policy, row: &'a [Value]) -> EventResult<'a> {
    let text =
        |wanted| match policy.outputs.response_columns().zip(row).find(|((_, field), _)| *field == wanted) {
            Some((_, Value::Varchar(text))) => Some(text.as_str()),
            _ => None,
        };

    let action = text(OutputField::Action).unwrap_or_default();
    EventResult {
        id: text(OutputField::Id),
        outcome: policy.logic.outcome(action),
        code: endpoint.codes.iter().find(|(known, _)| known == action).map(|(_, code)| code.as_str()),
        customer: text(OutputField::Customer),
    }
}

/// Builds the parameter set of an event from string fields. `find` is called with each input and its index.
fn event_of(
    inputs: &[Input],
    parameters: &[Parameter],
    mut find: impl FnMut(usize, &Input) -> Result<Option<String>, String>,
) -> Result<Vec<u8>, MessageError> {
    let mut out = Vec::with_capacity(256);
    let mut writer = ParamWriter::new(&mut out);
    for (position, (input, parameter)) in inputs.iter().zip(parameters).enumerate() {
        let text = find(position, input).map_err(|reason| member_error(input.member(), reason))?;
        let value = field_value(input.conversion, parameter, text.as_deref());
        writer.put_value(&value.map_err(|reason| member_error(input.member(), reason))?);
    }

    writer.finish();
    Ok(out)
}

/// Converts the text of a field to its value. An empty text counts as missing.
pub fn field_value(
    conversion: Conversion,
    parameter: &Parameter,
    text: Option<&str>,
) -> Result<Value, ValueError> {
    match (conversion, text) {
        (Conversion::Given, text) => Ok(Value::from(text.is_some())),
        (_, None | Some("")) if parameter.nullable => Ok(Value::Null),
        (_, None | Some("")) => Err(ValueError::Missing),
        (Conversion::Bin, Some(text)) => Ok(json_event::bin(text)),
        (_, Some(text @ ("true" | "false"))) if parameter.column_type == Type::TinyInt => {
            Ok(Value::from(text == "true"))
        }
        (_, Some(text)) => {
            // Quoting the text gives all formats the conversions and errors of JSON.
            json_event::value_of(&serde_json::Value::from(text).to_string(), conversion, parameter)
        }
    }
}

fn member_error(member: impl ToString, reason: impl ToString) -> MessageError {
    MessageError::Member { member: member.to_string(), reason: reason.to_string() }
}
