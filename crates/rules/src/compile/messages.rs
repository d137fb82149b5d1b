//! Compiles the message formats of a policy's endpoints, and its tokenized columns.

use super::{PolicyCompiler, definition::EventDefinition};
use crate::{
    formats::{iso8583, iso20022},
    model::{
        Conversion, Dialect, Encoding, EventTable, Format, HttpEndpoint, Input, KafkaEndpoint, SchemaFormat,
        TOKEN_BYTES,
    },
};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::{catalog::TableDef, suggest::did_you_mean, types::Type, value::Value};
use toml::Spanned;

impl PolicyCompiler<'_> {
    /// Sets the event's tokenized columns: those in `tokens`, and those that already have the type `TOKEN`.
    pub(super) fn tokens(&mut self, definition: &EventDefinition, table: &TableDef, event: &mut EventTable) {
        let listed = definition.tokens.iter().map(|name| (name.get_ref().clone(), name.span().start));
        let typed = table.columns.iter().filter(|column| column.is_token());
        let typed = typed.map(|column| (column.name.to_ascii_lowercase(), definition.table.span().start));

        let mut names: Vec<(String, usize)> = listed.collect();
        for (name, offset) in typed {
            let is_supplied = event.parameters.iter().any(|parameter| parameter.name == name);
            if is_supplied && names.iter().all(|(known, _)| !known.eq_ignore_ascii_case(&name)) {
                names.push((name, offset));
            }
        }

        for (name, offset) in names {
            match token_position(event, &name) {
                Ok(position) => event.tokens.push(position),
                Err(message) => self.diagnostics.error(offset, message),
            }
        }

        event.tokens.sort_unstable();
        event.tokens.dedup();
    }

    /// Sets the format of each endpoint.
    pub(super) fn messages(
        &mut self,
        event: &EventTable,
        mut http: Option<&mut HttpEndpoint>,
        kafka: Option<&mut KafkaEndpoint>,
        actions: &[(String, Outcome)],
    ) {
        let definition = self.definition;
        if !self.is_synchronous() {
            return;
        }

        if let (Some(endpoint), Some(declared)) = (&mut http, &definition.http) {
            endpoint.format = self.format(declared.format.as_ref());
            self.check_endpoint(event, &endpoint.format, &endpoint.inputs, declared.path.span().start);
            if declared.answer.is_some() && !matches!(endpoint.format, Format::Json) {
                self.diagnostics.error(
                    declared.path.span().start,
                    "this format has a fixed response layout; remove [http.answer]",
                );
            }

            for (action, code) in &declared.codes.0 {
                let is_known =
                    actions.iter().any(|(known, _)| known == action) || *action == self.past_deadline();
                let checked = match endpoint.format {
                    _ if !is_known => Err(format!("action {action} is not used by any rule or level")),
                    Format::Json => {
                        Err("JSON responses have no response codes; set an ISO format in [http]".to_string())
                    }
                    Format::Iso8583(_) => iso8583::check_code(code.get_ref()),
                    Format::Iso20022 => iso20022::check_code(code.get_ref()),
                };

                match checked {
                    Ok(()) => endpoint.codes.push((action.clone(), code.get_ref().clone())),
                    Err(message) => self.diagnostics.error(code.span().start, message),
                }
            }
        }

        if let (Some(endpoint), Some(declared)) = (kafka, &definition.kafka) {
            match declared.format.as_ref().map(|name| name.get_ref().as_str()) {
                Some("avro") => endpoint.schema_format = Some(SchemaFormat::Avro),
                Some("protobuf") => endpoint.schema_format = Some(SchemaFormat::Protobuf),
                _ => endpoint.format = self.format(declared.format.as_ref()),
            }

            // ISO field names never equal column names, so default to the HTTP mapping.
            if let Some(http) = http
                && declared.record.is_none()
            {
                if !matches!(endpoint.format, Format::Json) {
                    endpoint.inputs.clone_from(&http.inputs);
                } else if matches!(http.format, Format::Json) {
                    self.check_default_record(&http.inputs, &endpoint.inputs, declared.topic.span().start);
                }
            }

            self.check_endpoint(event, &endpoint.format, &endpoint.inputs, declared.topic.span().start);
        }
    }

    /// Checks that the default Kafka mapping equals `[http.body]`. Otherwise, a record in the HTTP layout
    /// would be evaluated with missing values.
    fn check_default_record(&mut self, body_inputs: &[Input], record_inputs: &[Input], offset: usize) {
        if body_inputs.len() != record_inputs.len() {
            return;
        }

        if let Some((body, record)) =
            body_inputs.iter().zip(record_inputs).find(|(body, record)| body != record)
        {
            let body = body.member();
            let record = record.member();
            let message = format!(
                "Kafka field {record} would be read differently from {body} in [http.body]; map the \
                 fields in `record`, or set `record = {{}}` if they all have their column names"
            );
            self.diagnostics.mistake(offset, message);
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
                let known =
                    "json, iso8583, iso8583-binary, iso8583-bcd, iso20022, or in [kafka] avro or protobuf";
                self.diagnostics.error(
                    name.span().start,
                    format!("unknown event format '{other}'; expected one of {known}"),
                );
                return Format::Json;
            }
        });

        for (field, layout) in self.definition.iso8583.iter().flat_map(|dialect| &dialect.fields.0) {
            if let Err(message) = dialect.set(field, layout.get_ref()) {
                self.diagnostics.error(layout.span().start, message);
            }
        }

        Format::Iso8583(dialect)
    }

    fn check_endpoint(&mut self, event: &EventTable, format: &Format, inputs: &[Input], offset: usize) {
        // An invalid input was already reported, and the remaining ones no longer line up with the
        // parameters.
        if inputs.len() != event.fields().len() {
            return;
        }
        if !matches!(format, Format::Json) && event.id.is_none_or(|id| event.parameters[id].nullable) {
            let message = "ISO messages can be retransmitted; set id in [event] to a NOT NULL column";
            self.diagnostics.error(offset, message);
        }

        for (position, name) in event.fields().iter().map(|field| &field.name).enumerate() {
            if let Err(message) = check_input(event, format, inputs, position) {
                self.diagnostics.error(offset, format!("{name}: {message}"));
            }
        }
    }
}

fn check_input(event: &EventTable, format: &Format, inputs: &[Input], position: usize) -> Result<(), String> {
    debug_assert_eq!(inputs.len(), event.fields().len(), "each field has one input");

    let input = &inputs[position];

    // `given` and `bin` reveal only part of a field, so they may read one that is tokenized.
    let is_whole = !matches!(input.conversion, Conversion::Given | Conversion::Bin);
    let is_tokenized_field =
        (0..inputs.len()).any(|other| event.is_secret_field(other) && inputs[other].path == input.path);
    let field = &event.fields()[position];
    let is_secret = event.is_secret_field(position);

    if is_tokenized_field && is_whole && !is_secret {
        return Err(format!(
            "this column would store '{}' in plaintext; add it to tokens in [event]",
            input.member()
        ));
    }

    match format {
        Format::Json => Ok(()),
        _ if matches!(input.conversion, Conversion::Seconds | Conversion::Milliseconds) => {
            Err("seconds(…) and milliseconds(…) are supported only for JSON".to_string())
        }
        Format::Iso8583(_) if field.column_type == Type::Timestamp => {
            Err("ISO 8583 timestamps have no year; omit this column to use the decision time".to_string())
        }
        Format::Iso8583(_) => iso8583::check_input(input, is_secret && !event.is_token(&field.name)),
        Format::Iso20022 => iso20022::check_input(input),
    }
}

fn token_position(event: &EventTable, name: &str) -> Result<usize, String> {
    let names = || event.parameters.iter().map(|parameter| parameter.name.as_str());
    let position = names().position(|known| known.eq_ignore_ascii_case(name));
    let position = position.ok_or_else(|| {
        format!("cannot tokenize {name}: it is not supplied by callers{}", did_you_mean(name, names()))
    })?;
    let column_type = event.parameters[position].column_type;
    let is_wide = matches!(column_type, Type::Varchar { max, .. } if max as usize >= TOKEN_BYTES);

    if event.id == Some(position) {
        Err(format!(
            "cannot tokenize {name}: it is the event ID, which is used for lookups; choose another id"
        ))
    } else if !is_wide || event.defaults[position] != Value::Null {
        Err(format!(
            "tokenized column {name} must be VARCHAR({TOKEN_BYTES} BYTES) or wider, without a DEFAULT"
        ))
    } else {
        Ok(position)
    }
}
