//! Decodes events and encodes responses: JSON, [`iso8583`], [`iso20022`] and call parameters. Card and phone
//! numbers are tokenized here, before a call is routed. See docs/guides/bank-messages.md.

pub(crate) mod event_parameters;
pub mod iso20022;
pub mod iso8583;
pub mod json_event;
pub mod json_response;
pub mod tokens;

use crate::{
    formats::{json_event::MessageError, tokens::TokenKey},
    model::{Format, HttpEndpoint, Input, OutputField, Policy, Reading},
};
use tollgate_procedures::{
    json,
    parameter::{Parameter, ParameterError},
    transaction::Outcome,
};
use tollgate_schema::{codec::ParamWriter, types::Type, value::Value};

/// A message that was read.
pub struct Message<'a> {
    /// The parameter set of each of its events, at least one. Numbers in them are not tokens yet.
    pub events: Vec<Vec<u8>>,
    origin: Origin<'a>,
}

/// What an answer repeats of its message. It is in memory only, for it may hold a card's number.
enum Origin<'a> {
    Json,
    Iso8583(iso8583::Request<'a>),
    Iso20022(iso20022::References),
}

/// What an answer says of one event.
struct Verdict<'a> {
    id: Option<&'a str>,
    outcome: Outcome,
    /// The policy's own code for the action.
    code: Option<&'a str>,
    customer: Option<&'a str>,
}

impl Format {
    /// The `Content-Type` of its messages.
    pub fn media_type(&self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Iso8583(_) => "application/octet-stream",
            Format::Iso20022 => "application/xml",
        }
    }

    /// Reads all events of a message, or none.
    pub fn read<'a>(
        &'a self,
        bytes: &'a [u8],
        inputs: &[Input],
        parameters: &[Parameter],
    ) -> Result<Message<'a>, MessageError> {
        let mut event = Vec::new();
        let origin = match self {
            Format::Json => json_event::read(bytes, inputs, parameters, &mut event).map(|()| Origin::Json)?,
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
    /// Its events with tokens for their numbers. Where there are several, the policy takes all or none.
    pub fn events_for(
        &self,
        policy: &Policy,
        key: Option<&TokenKey>,
        now_us: i64,
    ) -> Result<Vec<Vec<u8>>, ParameterError> {
        let tokenized = |(event, number): (&Vec<u8>, usize)| {
            let event = tokens::tokenize(&policy.event, &policy.trigger, key, event);
            if self.events.len() == 1 {
                return event;
            }
            event
                .and_then(|event| {
                    event_parameters::check_event(&policy.event, &policy.trigger, &event, now_us)
                        .map(|()| event)
                })
                .map_err(|mut error| {
                    if let ParameterError::Value { reason, .. } = &mut error {
                        *reason = format!("{reason}, in transaction {number}");
                    }
                    error
                })
        };
        self.events.iter().zip(1..).map(tokenized).collect()
    }

    /// The answer in the message's own form; nothing if it is one that is not answered. `rows`: for each
    /// event, the version of the policy that decided it, and what its procedure answered.
    pub fn answer(&self, door: &HttpEndpoint, rows: &[(&Policy, &[Value])], now_us: i64) -> Vec<u8> {
        let mut verdicts = rows.iter().map(|(policy, row)| verdict(door, policy, row));
        let mut out = Vec::new();
        match &self.origin {
            Origin::Json => rows
                .iter()
                .for_each(|(policy, row)| json_response::write_json(&policy.outputs, row, 0.0, &mut out)),
            Origin::Iso8583(request) => {
                out.extend(verdicts.next().iter().flat_map(|one| request.answer(one)))
            }
            Origin::Iso20022(references) => out = references.answer(&verdicts.collect::<Vec<_>>(), now_us),
        }
        out
    }
}

fn verdict<'a>(door: &'a HttpEndpoint, policy: &Policy, row: &'a [Value]) -> Verdict<'a> {
    let text = |wanted| match policy.outputs.answer_columns().zip(row).find(|((_, told), _)| *told == wanted)
    {
        Some((_, Value::Varchar(text))) => Some(text.as_str()),
        _ => None,
    };
    let action = text(OutputField::Action).unwrap_or_default();
    Verdict {
        id: text(OutputField::Id),
        outcome: policy.logic.outcome(action),
        code: door.codes.iter().find(|(known, _)| known == action).map(|(_, code)| code.as_str()),
        customer: text(OutputField::Customer),
    }
}

/// The parameter set of an event whose members are texts. `find` gets each input with its position.
fn event_of(
    inputs: &[Input],
    parameters: &[Parameter],
    mut find: impl FnMut(usize, &Input) -> Result<Option<String>, String>,
) -> Result<Vec<u8>, MessageError> {
    let mut out = Vec::with_capacity(256);
    let mut writer = ParamWriter::new(&mut out);
    for (position, (input, parameter)) in inputs.iter().zip(parameters).enumerate() {
        let text = find(position, input).map_err(|reason| refusal(input.member(), reason))?;
        let value = match (input.reading, text.as_deref()) {
            (Reading::Given, text) => Ok(Value::from(text.is_some())),
            (_, None | Some("")) if parameter.nullable => Ok(Value::Null),
            (_, None | Some("")) => Err("is missing".to_string()),
            (Reading::Bin, Some(text)) => Ok(json_event::bin(text)),
            (_, Some(text @ ("true" | "false"))) if parameter.column_type == Type::TinyInt => {
                Ok(Value::from(text == "true"))
            }
            (_, Some(text)) => {
                json::value_of(&serde_json::Value::from(text).to_string(), parameter.column_type)
            }
        };
        writer.put_value(&value.map_err(|reason| refusal(input.member(), reason))?);
    }
    writer.finish();
    Ok(out)
}

fn refusal(member: impl ToString, reason: impl Into<String>) -> MessageError {
    MessageError::Member { member: member.to_string(), reason: reason.into() }
}
