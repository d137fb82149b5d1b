//! Generates the OpenAPI 3.1 document (`GET /openapi.json`), which has a typed path for each stored
//! procedure, and the HTML endpoint list (`GET /`).

use crate::{error::ApiError, parameters::is_optional, sql::MEDIA_TYPES};
use serde_json::{Map, Value as Json, json};
use tollgate_config::limits::IDENTITY_BYTES_MAX;
use tollgate_procedures::{Kind, Procedure, parameter::Parameter};
use tollgate_registry::Registry;
use tollgate_schema::types::Type;

/// The built-in endpoints, as `(method, path, summary)`.
pub const ENDPOINTS: &[(&str, &str, &str)] = &[
    ("post", "/api/v1/procedures/{name}", "Call a procedure"),
    ("post", "/api/v1/sql", "Run SQL and return JSON, CSV, Arrow or Parquet"),
    ("post", "/mcp", "Inspect and query tables through the Model Context Protocol"),
    ("get", "/api/v1/streams", "List streams and their offsets"),
    ("get", "/api/v1/streams/{name}", "Read committed rows from a stream"),
    ("get", "/api/v1/decisions", "List recent decisions"),
    ("get", "/api/v1/decisions/summary", "Get decision totals by policy"),
    ("get", "/api/v1/decisions/{id}", "Explain a decision"),
    ("get", "/api/v1/decisions/about/{key}", "Get the event history of a card, account or device"),
    ("get", "/api/v1/packs", "List active rule packs"),
    ("post", "/api/v1/packs/{pack}", "Deploy a pack"),
    ("get", "/api/v1/packs/{pack}/rulesets/{ruleset}", "Get the files of a pack version"),
    ("post", "/api/v1/packs/{pack}/pull", "Get the deployed files and the base of a local copy"),
    ("post", "/api/v1/packs/{pack}/check", "Validate pack files without deploying them"),
    ("post", "/api/v1/packs/{pack}/diff", "Compare pack files with the deployed version"),
    ("post", "/api/v1/packs/{pack}/backtest", "Backtest rules against past events"),
    ("post", "/api/v1/packs/{pack}/shadow", "Run rules in shadow mode alongside the active rules"),
    ("post", "/api/v1/packs/{pack}/rollback", "Roll back to an earlier version"),
    ("get", "/api/v1/packs/{pack}/history", "Get the deployment history"),
    ("post", "/api/v1/packs/{pack}/report", "Report the performance of each rule"),
    ("post", "/api/v1/packs/{pack}/erase", "Erase an entity's data"),
    ("get", "/api/v1/packs/{pack}/ledgers/{ledger}", "List pending appeals"),
    ("get", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}", "Get a balance and its ledger entries"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/give", "Add points or a tag"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/appeal", "Appeal ledger entries"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/uphold", "Reject an appeal"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/revoke", "Revoke ledger entries"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/suppress", "Suppress rules for a customer"),
    ("get", "/api/v1/packs/{pack}/policies/{policy}/suppressions", "List rule suppressions"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/labels", "Label events with their actual outcomes"),
    ("get", "/api/v1/packs/{pack}/policies/{policy}/reviews", "List the review queue"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/reviews", "Claim, release or close a review"),
    ("get", "/api/v1/packs/{pack}/policies/{policy}/links", "Find linked entities"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/run", "Run a scheduled policy now"),
    ("get", "/api/v1/casework", "Get the review queues, ledgers and lists that packs declare"),
    ("get", "/api/v1/lists", "Get the names of all lists"),
    ("get", "/api/v1/lists/{name}", "Get the entries of a list"),
    ("post", "/api/v1/lists/{name}", "Add or remove list entries"),
    ("get", "/api/v1/exports", "Get the progress of each export"),
    ("post", "/api/v1/tokens", "Tokenize card or phone numbers"),
    ("get", "/api/v1/health", "Check the health of this node"),
    ("get", "/api/v1/status", "Get the detailed status of this node"),
    ("get", "/api/v1/cluster", "Get the cluster status as seen by this node"),
    ("post", "/api/v1/cluster/transfer", "Transfer leadership to another node"),
    ("post", "/api/v1/cluster/remove", "Remove a node from the cluster"),
    ("post", "/api/v1/admin/drain", "Drain this node: transfer leadership and disconnect clients"),
    ("post", "/api/v1/admin/snapshot", "Take a snapshot now"),
    ("post", "/api/v1/admin/accept-clock", "Accept a jump of this node's system clock"),
    ("get", "/api/v1/admin/backup", "Get the status of the continuous backup"),
    ("post", "/api/v1/admin/backup", "Stream backup files to `tollgate backup`"),
    ("get", "/api/v1/session", "Get the current user and their permissions"),
    ("post", "/api/v1/session", "Log in and start a browser session"),
    ("delete", "/api/v1/session", "Log out of a browser session"),
    ("post", "/api/v1/session/password", "Change your password"),
    ("get", "/api/v1/session/oidc", "Start single sign-on"),
    ("get", "/api/v1/users", "List users"),
    ("post", "/api/v1/users/{name}", "Create or update a user"),
    ("delete", "/api/v1/users/{name}", "Remove a user"),
    ("get", "/api/v1/roles", "List roles and available permissions"),
    ("post", "/api/v1/roles/{name}", "Create a role or replace its grants"),
    ("delete", "/api/v1/roles/{name}", "Remove a role"),
    ("get", "/api/v1/audit", "Read the audit log"),
    ("get", "/metrics", "Get Prometheus metrics"),
    ("get", "/openapi.json", "Get the OpenAPI document"),
    ("get", "/api/1.0/", "Call the VoltDB JSON API, with rows as arrays"),
    ("get", "/api/2.0/", "Call the VoltDB JSON API, with rows as objects"),
    ("get", "/console/", "Open the web console"),
    ("get", "/", "List endpoints, or redirect a browser to the console"),
];

/// Builds the OpenAPI document. System procedures, whose names start with `@`, are omitted.
pub(crate) fn document(registry: &Registry) -> Result<Vec<u8>, ApiError> {
    let mut paths = Map::new();
    for registered in registry.named() {
        let procedure = &registered.procedure;
        if !procedure.name.starts_with('@') {
            let path = format!("/api/v1/procedures/{}", procedure.name);
            paths.insert(path, json!({ "post": procedure_operation(procedure) }));
        }
    }
    for &(method, path, summary) in ENDPOINTS {
        if !path.contains("procedures") {
            paths.entry(path).or_insert(json!({}))[method] = builtin_operation(path, summary);
        }
    }
    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tollgate",
            "version": env!("CARGO_PKG_VERSION"),
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "paths": paths,
        "components": { "schemas": schemas(), "responses": responses() },
    });
    serde_json::to_vec_pretty(&document).map_err(|error| ApiError::internal(error.to_string()))
}

fn procedure_operation(procedure: &Procedure) -> Json {
    let names: Vec<&str> = procedure.parameters.iter().map(|p| p.name.as_str()).collect();
    let items: Vec<Json> = procedure.parameters.iter().map(parameter).collect();
    let properties: Map<String, Json> =
        procedure.parameters.iter().map(|p| (p.name.clone(), parameter(p))).collect();
    let required = procedure.parameters.iter().filter(|p| !is_optional(p));
    let required: Vec<&str> = required.map(|p| p.name.as_str()).collect();
    let in_order = json!({
        "type": "array",
        "description": format!("Positional parameters: {}", names.join(", ")),
        "prefixItems": items,
        "items": false,
        "minItems": names.len(),
    });
    let by_name = json!({
        "type": "object",
        "description": "Named parameters (case-insensitive)",
        "properties": properties,
        "required": required,
        "additionalProperties": false,
    });
    let mut headers = vec![];
    if !procedure.read_only {
        headers.push(json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "Executes the call at most once. A retry with the same key returns the stored response",
            "schema": { "type": "string", "minLength": 1, "maxLength": IDENTITY_BYTES_MAX },
        }));
    }
    if procedure.kind == Kind::Directed {
        headers.push(json!({
            "name": "partition",
            "in": "query",
            "required": true,
            "schema": { "type": "integer", "minimum": 0 },
        }));
    }
    json!({
        "operationId": procedure.name,
        "tags": ["procedures"],
        "summary": format!("Call {}", procedure.name),
        "parameters": headers,
        "requestBody": {
            "required": !names.is_empty(),
            "content": { "application/json": { "schema": {
                "type": "object",
                "properties": { "parameters": { "oneOf": [in_order, by_name] } },
                "additionalProperties": false,
            } } },
        },
        "responses": {
            "200": { "$ref": "#/components/responses/Results" },
            "400": { "$ref": "#/components/responses/Error" },
            "409": { "$ref": "#/components/responses/Error" },
            "422": { "$ref": "#/components/responses/Error" },
            "500": { "$ref": "#/components/responses/Error" },
            "503": { "$ref": "#/components/responses/Unavailable" },
        },
    })
}

fn parameter(parameter: &Parameter) -> Json {
    let mut schema = type_schema(parameter.column_type);
    if parameter.nullable {
        let types = match schema["type"].take() {
            Json::Array(mut types) => {
                types.push(json!("null"));
                types
            }
            one => vec![one, json!("null")],
        };
        schema["type"] = Json::Array(types);
    }
    schema["title"] = json!(parameter.column_type.to_string());
    schema
}

/// Returns the JSON schema of a SQL type. The minimum of each integer type is excluded, because it represents
/// NULL.
fn type_schema(declared: Type) -> Json {
    let integer = |max: i64| json!({ "type": "integer", "minimum": -max, "maximum": max });
    match declared {
        Type::TinyInt => integer(i8::MAX.into()),
        Type::SmallInt => integer(i16::MAX.into()),
        Type::Integer => integer(i32::MAX.into()),
        Type::BigInt => json!({ "type": "integer", "format": "int64" }),
        Type::Float => json!({ "type": "number", "format": "double" }),
        Type::Decimal => json!({
            "type": ["string", "number"],
            "description": "38 digits, 12 of them after the decimal point; use a string to preserve precision",
        }),
        Type::Varchar { max, in_bytes: false } => json!({ "type": "string", "maxLength": max }),
        Type::Varchar { max, in_bytes: true } => {
            json!({ "type": "string", "description": format!("at most {max} bytes") })
        }
        Type::Varbinary { max } => json!({
            "type": "string",
            "pattern": "^([0-9a-fA-F]{2})*$",
            "maxLength": 2 * u64::from(max),
        }),
        Type::Timestamp => json!({
            "type": ["integer", "string"],
            "description": "microseconds since 1970-01-01 UTC, or YYYY-MM-DD hh:mm:ss.ffffff",
        }),
    }
}

fn max_age() -> Json {
    json!({
        "name": "Max-Age-Ms",
        "in": "header",
        "description": "Marks the request as read-only and lets a follower serve it from data up to this many \
             milliseconds old",
        "schema": { "type": "integer", "minimum": 0 },
    })
}

fn builtin_operation(path: &str, summary: &str) -> Json {
    let query = |name: &str, required: bool, schema: Json| json!({ "name": name, "in": "query", "required": required, "schema": schema });
    let integer = || json!({ "type": "integer", "minimum": 0 });
    let parameters = match path {
        "/api/v1/sql" => return sql(summary),
        "/api/v1/streams/{name}" => vec![
            query("partition", true, integer()),
            query("offset", false, integer()),
            query("limit", false, json!({ "type": "integer", "minimum": 1 })),
            max_age(),
        ],
        "/api/v1/decisions/about/{key}" => ["kind", "policy", "outcome", "before"]
            .map(|name| query(name, false, json!({ "type": "string" })))
            .into_iter()
            .chain([query("limit", false, json!({ "type": "integer", "minimum": 1 }))])
            .collect(),
        "/api/1.0/" | "/api/2.0/" => vec![
            query("Procedure", true, json!({ "type": "string" })),
            query("Parameters", false, json!({ "type": "string", "description": "a JSON array" })),
            query("jsonp", false, json!({ "type": "string" })),
        ],
        _ => vec![],
    };
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path = names
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }));
    let parameters: Json = in_path.chain(parameters).collect();
    json!({ "summary": summary, "parameters": parameters, "responses": { "200": { "description": "Successful response" } } })
}

fn sql(summary: &str) -> Json {
    let body = json!({
        "type": "object",
        "required": ["sql"],
        "additionalProperties": false,
        "properties": {
            "sql": { "type": "string" },
            "parameters": { "type": "array", "description": "Values for the placeholders ? or $1, $2, …" },
            "read_only": { "type": "boolean", "default": false },
            "allow_stale": { "type": "boolean", "default": false },
            "timeout_ms": { "type": "integer", "minimum": 0 },
            "conventions": { "enum": ["postgresql", "voltdb"], "default": "postgresql" },
        },
    });
    let content: Map<String, Json> = MEDIA_TYPES.iter().map(|name| (name.to_string(), json!({}))).collect();
    let formats = json!({ "enum": ["json", "csv", "arrow", "parquet"] });
    json!({
        "summary": summary,
        "parameters": [{ "name": "format", "in": "query", "description": "Overrides the Accept header", "schema": formats }, max_age()],
        "requestBody": { "required": true, "content": { "application/json": { "schema": body } } },
        "responses": {
            "200": { "description": "The result of each statement (JSON), or of the last statement (other formats)", "content": content },
            "503": { "$ref": "#/components/responses/Unavailable" },
            "default": { "$ref": "#/components/responses/Error" },
        },
    })
}

fn schemas() -> Json {
    json!({
        "Results": {
            "type": "object",
            "required": ["status", "results"],
            "properties": {
                "status": { "const": "ok" },
                "app_status": { "type": "integer" },
                "app_status_text": { "type": "string" },
                "results": { "type": "array", "items": { "$ref": "#/components/schemas/Table" } },
            },
        },
        "Table": {
            "type": "object",
            "required": ["columns", "rows"],
            "properties": {
                "columns": { "type": "array", "items": {
                    "type": "object",
                    "required": ["name", "type"],
                    "properties": { "name": { "type": "string" }, "type": { "type": "string" } },
                } },
                "rows": { "type": "array", "items": { "type": "array" } },
            },
        },
        "Error": {
            "type": "object",
            "required": ["error"],
            "properties": { "error": {
                "type": "object",
                "required": ["code", "message"],
                "properties": {
                    "code": { "type": "string" },
                    "message": { "type": "string" },
                    "parameter": { "type": "string" },
                    "line": { "type": "integer" },
                    "column": { "type": "integer" },
                },
            } },
        },
    })
}

fn responses() -> Json {
    let response = |description: &str, schema: &str| {
        let schema = json!({ "$ref": format!("#/components/schemas/{schema}") });
        json!({ "description": description, "content": { "application/json": { "schema": schema } } })
    };
    let mut unavailable = response("The server is busy or temporarily unavailable", "Error");
    unavailable["headers"] = json!({ "Retry-After": { "schema": { "type": "integer" } } });
    json!({
        "Results": response("The result tables", "Results"),
        "Error": response("The error details", "Error"),
        "Unavailable": unavailable,
    })
}

/// Renders the endpoint list as an HTML page.
pub(crate) fn page() -> String {
    let rows = ENDPOINTS.iter().map(|(method, path, summary)| {
        let path_html = match *method {
            "get" if !path.contains('{') => format!("<a href=\"{path}\">{path}</a>"),
            _ => path.to_string(),
        };
        format!("<tr><td>{}</td><td>{path_html}</td><td>{summary}</td></tr>\n", method.to_uppercase())
    });
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>Tollgate</title>\n\
         <h1>Tollgate {}</h1>\n<table>\n{}</table>\n</html>\n",
        env!("CARGO_PKG_VERSION"),
        rows.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_rules::model::is_server_path;

    /// Asserts that every `$ref` in `part` resolves within `root`.
    fn check_references(part: &Json, root: &Json) {
        match part {
            Json::Object(members) => {
                if let Some(Json::String(reference)) = members.get("$ref") {
                    let target = root.pointer(reference.strip_prefix('#').expect("a local reference"));
                    assert!(target.is_some(), "unresolved reference {reference}");
                }
                members.values().for_each(|value| check_references(value, root));
            }
            Json::Array(items) => items.iter().for_each(|item| check_references(item, root)),
            _ => {}
        }
    }

    #[test]
    fn each_procedure_has_a_path_with_its_parameters() {
        let registry = tollgate_metro::registry();
        let document: Json = serde_json::from_slice(&document(&registry).unwrap()).unwrap();
        check_references(&document, &document);
        let paths = document["paths"].as_object().unwrap();
        assert!(paths.keys().all(|path| !path.contains('@')), "system procedures must be omitted");
        assert!(
            paths.keys().all(|path| is_server_path(path)),
            "built-in paths must be unavailable to policies"
        );
        let call = &document["paths"]["/api/v1/procedures/ValidateEntry"]["post"];
        let schema = &call["requestBody"]["content"]["application/json"]["schema"];
        let [in_order, by_name] = &schema["properties"]["parameters"]["oneOf"].as_array().unwrap()[..] else {
            panic!("expected positional and named forms: {schema}")
        };
        assert_eq!(in_order["prefixItems"].as_array().map(Vec::len), Some(5));
        let activity_code = json!({ "type": "integer", "minimum": -127, "maximum": 127, "title": "TINYINT" });
        assert_eq!(by_name["properties"]["activity_code"], activity_code);
        let insert = &document["paths"]["/api/v1/procedures/CARDS.insert"]["post"]["requestBody"];
        let insert = &insert["content"]["application/json"]["schema"]["properties"]["parameters"]["oneOf"][1];
        assert_eq!(insert["properties"]["name"]["type"], json!(["string", "null"]));
        assert_eq!(insert["required"][0], "card_id");
        assert!(
            !insert["required"].as_array().unwrap().contains(&json!("name")),
            "nullable columns are optional"
        );
        let update = &document["paths"]["/api/v1/procedures/TRAINS.update"]["post"]["requestBody"];
        let update = &update["content"]["application/json"]["schema"]["properties"]["parameters"]["oneOf"][1];
        assert_eq!(update["required"], json!(["train_id"]), "the key must be listed once");
    }

    #[test]
    fn index_page_lists_every_endpoint() {
        let page = page();
        assert!(ENDPOINTS.iter().all(|(_, path, summary)| page.contains(path) && page.contains(summary)));
    }
}
