//! Adds an operation to the OpenAPI document for each stored procedure and each policy endpoint.

use super::{json_content, reference, values};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use tollgate_api_http::parameters::is_optional;
use tollgate_config::limits::IDENTITY_BYTES_MAX;
use tollgate_procedures::{Kind, Procedure};
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy,
    model::{Conversion, EventTable, Format, HttpEndpoint, Input},
    runtime::dry_run::DETAIL_COLUMNS,
};

/// Event objects that are nested more deeply are described without their fields, which bounds the recursion.
const DEPTH_MAX: usize = 32;

/// Adds the operations and their schemas. System procedures, whose names start with `@`, are omitted.
pub(super) fn add_operations(document: &mut Value, registry: &Registry) {
    let mut builder = Builder::new(document);
    // Sorting makes the generated names independent of the order of deployment.
    let mut procedures: Vec<_> = registry.named().collect();
    procedures.sort_by_key(|registered| &registered.procedure.name);
    for registered in procedures {
        let procedure = &registered.procedure;
        if let Some(policy) = &registered.policy
            && let Some(endpoint) = &policy.trigger.http
            && registry.find_path(&endpoint.path) == registry.find(&procedure.name)
        {
            builder.add_policy(policy, endpoint);
        }

        if !procedure.name.starts_with('@') && !procedure.internal {
            builder.add_procedure(procedure);
        }
    }
}

struct Builder<'a> {
    document: &'a mut Value,
    /// The operation IDs and schema names in use, without case and punctuation, which generators change.
    names: BTreeSet<String>,
}

impl Builder<'_> {
    fn new(document: &mut Value) -> Builder<'_> {
        let items = document["paths"].as_object().into_iter().flat_map(Map::values);
        let operations = items.filter_map(Value::as_object).flat_map(Map::values);
        let ids = operations.filter_map(|operation| operation["operationId"].as_str());
        let schemas = document["components"]["schemas"].as_object().into_iter().flat_map(Map::keys);
        let names = ids.chain(schemas.map(String::as_str)).map(|name| words(name).concat()).collect();
        Builder { document, names }
    }

    /// Splits a name into words, and appends a number if it is already in use.
    fn unique_words(&mut self, name: &str) -> Vec<String> {
        let mut candidate = words(name);
        let mut number = 1;
        while !self.names.insert(candidate.concat()) {
            number += 1;
            candidate = words(&format!("{name} {number}"));
        }

        candidate
    }

    /// Adds a named schema, and returns a reference to it.
    fn add_schema(&mut self, name: &str, schema: Value) -> Value {
        let capitalize = |word: &String| word[..1].to_ascii_uppercase() + &word[1..];
        let name: String = self.unique_words(name).iter().map(capitalize).collect();
        self.document["components"]["schemas"][&name] = schema;
        reference(&name)
    }

    fn add_operation(&mut self, path: &str, name: &str, mut operation: Value) {
        operation["operationId"] = self.unique_words(name).join("_").into();
        self.document["paths"][path]["post"] = operation;
    }

    fn add_procedure(&mut self, procedure: &Procedure) {
        let Procedure { name, parameters, .. } = procedure;
        let mut properties = Map::new();
        let mut required = Vec::new();
        let schemas = values::parameters(procedure);

        for (parameter, schema) in parameters.iter().zip(&schemas) {
            // `TABLE.update` takes its key twice by position, but only once by name.
            if !properties.contains_key(&parameter.name) {
                properties.insert(parameter.name.clone(), schema.clone());
                if !is_optional(procedure, parameter) {
                    required.push(&parameter.name);
                }
            }
        }

        let by_name = json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false });
        let by_name = self.add_schema(&format!("{name} parameters"), by_name);
        let count_min =
            parameters.iter().rposition(|parameter| !parameter.omittable).map_or(0, |last| last + 1);
        let mut by_position = json!({ "type": "array", "minItems": count_min, "maxItems": parameters.len() });
        if parameters.is_empty() {
            by_position["items"] = json!({});
        } else {
            by_position["prefixItems"] = schemas.into();
        }

        let body = json!({
            "type": "object",
            "properties": { "parameters": { "oneOf": [by_name, by_position] } },
            "required": Vec::from_iter((count_min > 0).then_some("parameters")),
            "additionalProperties": false,
        });
        let body = self.add_schema(&format!("{name} call"), body);

        let mut options = Vec::new();
        if !procedure.read_only {
            options.push(idempotency_key());
        }
        if procedure.kind == Kind::Directed {
            let schema = json!({ "type": "integer", "minimum": 0 });
            options.push(json!({ "name": "partition", "in": "query", "required": true, "schema": schema }));
        }

        let operation = json!({
            "tags": ["procedures"],
            "summary": format!("Call {name}"),
            "parameters": options,
            "requestBody": { "required": count_min > 0, "content": json_content(body) },
            "responses": { "200": {
                "description": "The result tables",
                "headers": replay_header(),
                "content": json_content(reference("ProcedureResult")),
            } },
        });
        self.add_operation(&format!("/api/v1/procedures/{name}"), &format!("call {name}"), operation);
    }

    fn add_policy(&mut self, policy: &Policy, endpoint: &HttpEndpoint) {
        let name = &policy.id.full_name;
        let message = |description: &str| {
            let schema = json!({ "type": "string", "format": "binary", "description": description });
            (schema.clone(), schema)
        };
        let (request, response) = match endpoint.format {
            Format::Json => {
                let inputs = endpoint.inputs.iter().enumerate().collect();
                (
                    self.add_event(&format!("{name} event"), &policy.event, inputs, 0),
                    self.add_decision(policy),
                )
            }
            Format::Iso8583(_) => message("An ISO 8583 message"),
            Format::Iso20022 => message("An ISO 20022 XML document"),
        };

        let content = |schema: &Value| json!({ endpoint.format.media_type(): { "schema": schema } });
        let mut options = vec![json!({
            "name": "Deadline-Ms",
            "in": "header",
            "description": "The number of milliseconds after which you receive a fallback decision",
            "schema": { "type": "integer", "minimum": 1 },
        })];
        options.push(json!({
            "name": tollgate_api_http::policies::DRY_RUN,
            "in": "query",
            "description": "Returns the decision that the event would receive, without storing or counting it",
            "schema": { "type": "boolean" },
        }));

        let mut responses = json!({
            "200": { "description": "The committed decision", "content": content(&response) },
            "202": { "description": "A fallback decision, because the deadline passed", "content": content(&response) },
        });

        if matches!(endpoint.format, Format::Json) {
            options.push(idempotency_key());
            responses["200"]["headers"] = replay_header();
            responses["200"]["headers"]["Tollgate-Warning"] =
                json!({ "description": "Names a misspelled field", "schema": { "type": "string" } });
        } else {
            responses["204"] = json!({ "description": "The message was processed and needs no response" });
        }

        let mut operation = json!({
            "tags": ["policies"],
            "summary": format!("Evaluate an event with the policy {name}"),
            "parameters": options,
            "requestBody": { "required": true, "content": content(&request) },
            "responses": responses,
        });

        // A second media type would change the signature of this operation in generated clients.
        if matches!(endpoint.format, Format::Json) {
            let media_type = tollgate_api_http::policy_batches::MEDIA_TYPE;
            let batches =
                format!("To send a batch, use the content type {media_type} and one event per line.");
            operation["description"] = batches.into();
        }

        self.add_operation(&endpoint.path, &format!("decide {name}"), operation);
    }

    /// Adds the schema of an object in a request. `inputs` are the inputs inside that object, each with the
    /// index of its parameter, and `depth` is the length of the object's path.
    fn add_event(
        &mut self,
        name: &str,
        event: &EventTable,
        mut inputs: Vec<(usize, &Input)>,
        depth: usize,
    ) -> Value {
        let mut properties = Map::new();
        let mut required = Vec::new();
        while depth < DEPTH_MAX
            && let Some(&(_, first)) = inputs.first()
        {
            let field = &first.path[depth];
            // Several columns can read one field, as in `given(location)` and `location.country`.
            let readers: Vec<_> = inputs.extract_if(.., |(_, input)| input.path[depth] == *field).collect();
            let is_required = readers.iter().any(|(index, input)| {
                input.conversion != Conversion::Given && !event.fields()[*index].nullable
            });

            let (nested, direct): (Vec<_>, Vec<_>) =
                readers.into_iter().partition(|(_, input)| input.path.len() > depth + 1);
            let strictest = direct.into_iter().min_by_key(|(_, input)| {
                (input.conversion == Conversion::Given, input.conversion != Conversion::Value)
            });
            let schema = match strictest {
                Some((index, input)) if nested.is_empty() => values::event_field(
                    input.conversion,
                    event.fields()[index].column_type,
                    event.field_bounds(index),
                ),
                _ => self.add_event(&format!("{name} {field:.64}"), event, nested, depth + 1),
            };

            properties.insert(field.clone(), values::nullable_if(!is_required, schema));
            if is_required {
                required.push(field);
            }
        }

        let mut schema = json!({ "type": "object", "properties": properties, "required": required });
        if event.unknown_fields == tollgate_rules::model::UnknownFields::Reject && depth < DEPTH_MAX {
            schema["additionalProperties"] = false.into();
        }

        self.add_schema(name, schema)
    }

    fn add_decision(&mut self, policy: &Policy) -> Value {
        let fields = policy.outputs.response.iter();
        let properties: Map<_, _> = fields
            .map(|(name, field)| (name.clone(), values::decision_field(*field, &policy.event)))
            .collect();
        let mut schema = json!({ "type": "object", "properties": properties, "required": Vec::from_iter(properties.keys()) });

        let features = policy.logic.features.iter().map(|feature| {
            (
                feature.name.clone(),
                values::nullable_if(true, values::response_value(feature.kind.column_type())),
            )
        });

        let details = [
            json!({ "properties": Map::from_iter(features) }),
            json!({ "additionalProperties": { "type": ["number", "null"] } }),
        ];
        for (name, mut detail) in
            DETAIL_COLUMNS.into_iter().zip(details).filter(|(name, _)| !properties.contains_key(*name))
        {
            detail["type"] = json!(["object", "null"]);
            detail["description"] = "Present only in a dry run".into();
            schema["properties"][name] = detail;
        }

        self.add_schema(&format!("{} decision", policy.id.full_name), schema)
    }
}

fn idempotency_key() -> Value {
    json!({
        "name": "Idempotency-Key",
        "in": "header",
        "description": "Executes the call at most once. A retry with the same key returns the stored response",
        "schema": { "type": "string", "minLength": 1, "maxLength": IDENTITY_BYTES_MAX },
    })
}

fn replay_header() -> Value {
    json!({ "Idempotent-Replayed": { "description": "Set on a stored response", "schema": { "type": "boolean" } } })
}

/// Splits a name such as `ValidateEntry` or `CARDS.insert` into non-empty lowercase ASCII words.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for letter in name.chars() {
        if previous.is_ascii_lowercase() && letter.is_ascii_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { ' ' });
        previous = letter;
    }

    spaced.split_whitespace().map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn procedures_have_typed_parameters() {
        let mut document = json!({});
        add_operations(&mut document, &tollgate_metro::registry());
        let paths = document["paths"].as_object().unwrap();
        let schemas = &document["components"]["schemas"];
        assert!(paths.keys().all(|path| !path.contains('@')), "system procedures must be omitted");
        assert_eq!(paths["/api/v1/procedures/ValidateEntry"]["post"]["operationId"], "call_validate_entry");

        let by_position = &schemas["ValidateEntryCall"]["properties"]["parameters"]["oneOf"][1];
        assert_eq!(by_position["prefixItems"].as_array().map(Vec::len), Some(5));
        assert_eq!(schemas["ValidateEntryParameters"]["properties"]["activity_code"]["maximum"], 127);

        let insert = &schemas["CardsInsertParameters"];
        assert_eq!(insert["properties"]["name"]["type"], json!(["string", "null"]));
        assert_eq!(insert["required"], json!(["card_id"]));
        assert_eq!(schemas["TrainsUpdateParameters"]["required"], json!(["train_id"]));
    }

    #[test]
    fn colliding_names_are_numbered() {
        let mut document = json!({
            "paths": { "/a": { "post": { "operationId": "call_procedure" } } },
            "components": { "schemas": { "LongCall": true } },
        });
        let mut builder = Builder::new(&mut document);
        assert_eq!(builder.add_schema("LONG call", json!({})), reference("LongCall2"));
        assert_eq!(builder.add_schema("lo_ng.é call", json!({})), reference("LoNgCall3"));

        builder.add_operation("/b", "call Procedure", json!({}));
        assert_eq!(document["paths"]["/b"]["post"]["operationId"], "call_procedure_2");
        assert_eq!(document["components"]["schemas"]["LongCall"], true);
    }
}
