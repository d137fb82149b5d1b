//! The formats of a policy's doors, and the columns that it keeps as tokens.

use super::PolicyCompiler;
use crate::{
    formats::{iso8583, iso20022},
    model::{
        Dialect, Encoding, EventTable, Format, HttpEndpoint, Input, KafkaEndpoint, Reading, TOKEN_BYTES,
    },
};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{suggest::did_you_mean, types::Type, value::Value};
use toml::Spanned;

impl PolicyCompiler<'_> {
    /// Gives the event its tokens, and the doors their formats.
    pub(super) fn messages(
        &mut self,
        event: &mut EventTable,
        mut http: Option<&mut HttpEndpoint>,
        kafka: Option<&mut KafkaEndpoint>,
        actions: &[(String, Outcome)],
    ) {
        let definition = self.definition;
        for name in definition.event.iter().flat_map(|event| &event.tokens) {
            match token_position(event, name.get_ref(), definition.asked_by.is_some()) {
                Ok(position) => event.tokens.push(position),
                Err(message) => self.findings.error(name.span().start, message),
            }
        }
        if !self.decides() {
            return;
        }
        if let (Some(door), Some(declared)) = (&mut http, &definition.http) {
            door.format = self.format(declared.format.as_ref());
            self.check_door(event, &door.format, &door.inputs, declared.path.span().start);
            if declared.answer.is_some() && !matches!(door.format, Format::Json) {
                self.findings.error(
                    declared.path.span().start,
                    "the format says what an answer has: take [http.answer] out",
                );
            }
            for (action, code) in &declared.codes.0 {
                let is_known =
                    actions.iter().any(|(known, _)| known == action) || *action == self.past_deadline();
                let checked = match door.format {
                    _ if !is_known => Err(format!("no rule and no level has the action {action}")),
                    Format::Json => Err("an answer in JSON has no codes: give [http] a format".to_string()),
                    Format::Iso8583(_) => iso8583::check_code(code.get_ref()),
                    Format::Iso20022 => iso20022::check_code(code.get_ref()),
                };
                match checked {
                    Ok(()) => door.codes.push((action.clone(), code.get_ref().clone())),
                    Err(message) => self.findings.error(code.span().start, message),
                }
            }
        }
        if let (Some(door), Some(declared)) = (kafka, &definition.kafka) {
            door.format = self.format(declared.format.as_ref());
            // Members of these formats are never called like columns, so one list of them serves both doors.
            match http.filter(|_| declared.record.is_none()) {
                Some(http) if !matches!(door.format, Format::Json) => door.inputs.clone_from(&http.inputs),
                Some(http) if matches!(http.format, Format::Json) => {
                    self.check_default_record(&http.inputs, &door.inputs, declared.topic.span().start)
                }
                _ => {}
            }
            self.check_door(event, &door.format, &door.inputs, declared.topic.span().start);
        }
    }

    /// A producer that sends what `[http.body]` describes would have its records judged without some values.
    fn check_default_record(&mut self, of_body: &[Input], of_record: &[Input], at: usize) {
        let pairs = || of_body.iter().zip(of_record).filter(|_| of_body.len() == of_record.len());
        if let Some((body, record)) = pairs().find(|(body, record)| body != record) {
            let (body, record) = (body.member(), record.member());
            let message = format!(
                "a record's {record} would not be read as [http.body] reads {body}: say in `record` where its \
                 members are, or write `record = {{}}` if all are called like their columns"
            );
            self.findings.mistake(at, message);
        }
    }

    fn format(&mut self, name: Option<&Spanned<String>>) -> Format {
        let Some(name) = name else { return Format::Json };
        let mut dialect = Dialect::new(match name.get_ref().as_str() {
            "json" => return Format::Json,
            "iso20022" => return Format::Iso20022,
            "iso8583" => Encoding::Ascii,
            "iso8583-binary" => Encoding::Binary,
            "iso8583-bcd" => Encoding::Bcd,
            other => {
                let known = "json, iso8583, iso8583-binary, iso8583-bcd, iso20022";
                self.findings.error(name.span().start, format!("'{other}' is no format for events: {known}"));
                return Format::Json;
            }
        });
        for (field, layout) in self.definition.iso8583.iter().flat_map(|dialect| &dialect.fields.0) {
            if let Err(message) = dialect.set(field, layout.get_ref()) {
                self.findings.error(layout.span().start, message);
            }
        }
        Format::Iso8583(dialect)
    }

    fn check_door(&mut self, event: &EventTable, format: &Format, inputs: &[Input], at: usize) {
        // An input that could not be read was told, and the others are not in their places.
        if inputs.len() != event.parameters.len() {
            return;
        }
        if !matches!(format, Format::Json) && event.id.is_none_or(|id| event.parameters[id].nullable) {
            let message =
                "banks send a message again until it is answered: give [event] an id that is NOT NULL";
            self.findings.error(at, message);
        }
        for (position, name) in event.names.iter().enumerate().take(inputs.len()) {
            if let Err(message) = check_input(event, format, inputs, position) {
                self.findings.error(at, format!("{name}: {message}"));
            }
        }
    }
}

fn check_input(event: &EventTable, format: &Format, inputs: &[Input], position: usize) -> Result<(), String> {
    let input = &inputs[position];
    let is_whole = !matches!(input.reading, Reading::Given | Reading::Bin);
    let is_number = event.tokens.iter().any(|token| inputs[*token].path == input.path);
    if is_number && is_whole && !event.tokens.contains(&position) {
        return Err(format!("it would keep '{}' in clear: add it to [event] tokens", input.member()));
    }
    match format {
        Format::Json => Ok(()),
        _ if is_whole && input.reading != Reading::Value => {
            Err("only JSON has times in seconds or milliseconds".to_string())
        }
        Format::Iso8583(_) if event.parameters[position].column_type == Type::Timestamp => {
            Err("times of ISO 8583 have no year: leave it out, and it is that of the decision".to_string())
        }
        Format::Iso8583(_) => iso8583::check_input(input),
        Format::Iso20022 => iso20022::check_input(input),
    }
}

fn token_position(event: &EventTable, name: &str, is_asked: bool) -> Result<usize, String> {
    let names = || event.parameters.iter().map(|parameter| parameter.name.as_str());
    let position = names().position(|known| known.eq_ignore_ascii_case(name));
    let position =
        position.ok_or_else(|| format!("callers give no {name}{}", did_you_mean(name, names())))?;
    let column_type = event.parameters[position].column_type;
    let is_wide = matches!(column_type, Type::Varchar { max, .. } if max as usize >= TOKEN_BYTES);
    if is_asked {
        Err("a compiled procedure stores what it likes: tokens need `procedure`, not `asked_by`".to_string())
    } else if event.id == Some(position) {
        Err(format!("{name} is the event's id, by which people ask for it: choose another id"))
    } else if !is_wide || event.defaults[position] != Value::Null {
        Err(format!("{name} is to hold tokens: make it VARCHAR({TOKEN_BYTES} BYTES) without a DEFAULT"))
    } else {
        Ok(position)
    }
}
