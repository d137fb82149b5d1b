//! `GET /openapi.json`: the HTTP port described in OpenAPI 3.1, with a path for each procedure and its typed
//! parameters; and `GET /`, a page that lists what there is.

use crate::{error::ApiError, parameters::may_be_left_out, sql::MEDIA_TYPES};
use serde_json::{Map, Value as Json, json};
use tollgate_config::limits::IDENTITY_BYTES_MAX;
use tollgate_procedures::{Kind, Procedure, parameter::Parameter};
use tollgate_registry::Registry;
use tollgate_schema::types::Type;

/// The fixed endpoints: method, path, what for.
pub const ENDPOINTS: &[(&str, &str, &str)] = &[
    ("post", "/api/v1/procedures/{name}", "Call a procedure"),
    ("post", "/api/v1/sql", "Run SQL; the answer is JSON, CSV, Arrow or Parquet"),
    ("post", "/mcp", "Tables and queries for assistants, by the Model Context Protocol"),
    ("get", "/api/v1/streams", "The streams, with their offsets"),
    ("get", "/api/v1/streams/{name}", "Committed rows of a stream"),
    ("get", "/api/v1/decisions", "The newest decisions of policies"),
    ("get", "/api/v1/decisions/summary", "What policies decided in all"),
    ("get", "/api/v1/decisions/{id}", "Why a decision was made"),
    ("get", "/api/v1/decisions/about/{key}", "The events of one card, account or device"),
    ("get", "/api/v1/packs", "The packs of rules that are in force"),
    ("post", "/api/v1/packs/{pack}", "Put a pack in force, or its new rules"),
    ("get", "/api/v1/packs/{pack}/rulesets/{ruleset}", "The files of one version"),
    ("post", "/api/v1/packs/{pack}/pull", "Get the deployed files and the base of a local copy"),
    ("post", "/api/v1/packs/{pack}/check", "What is wrong with other files, and where"),
    ("post", "/api/v1/packs/{pack}/diff", "What other files say otherwise"),
    ("post", "/api/v1/packs/{pack}/backtest", "What other rules would have decided"),
    ("post", "/api/v1/packs/{pack}/shadow", "Let other rules judge beside those in force"),
    ("post", "/api/v1/packs/{pack}/rollback", "Go back to earlier rules"),
    ("get", "/api/v1/packs/{pack}/history", "Who did what with the rules"),
    ("post", "/api/v1/packs/{pack}/report", "What each rule has caught and missed"),
    ("post", "/api/v1/packs/{pack}/erase", "Delete all about somebody"),
    ("get", "/api/v1/packs/{pack}/ledgers/{ledger}", "The appeals that wait"),
    ("get", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}", "A balance and its entries"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/give", "Give points, or a tag"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/appeal", "Appeal against entries"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/uphold", "Turn an appeal down"),
    ("post", "/api/v1/packs/{pack}/ledgers/{ledger}/{holder}/revoke", "Revoke entries"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/suppress", "Let one customer past rules"),
    ("get", "/api/v1/packs/{pack}/policies/{policy}/suppressions", "Who is let past rules"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/labels", "Say what became of events"),
    ("get", "/api/v1/packs/{pack}/policies/{policy}/reviews", "The review queue"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/reviews", "Claim, release or close a review"),
    ("get", "/api/v1/packs/{pack}/policies/{policy}/links", "Who shares what with whom"),
    ("post", "/api/v1/packs/{pack}/policies/{policy}/run", "Run a scheduled policy now"),
    ("get", "/api/v1/casework", "The review queues, ledgers and lists that packs declare"),
    ("get", "/api/v1/lists", "The lists that rules ask"),
    ("get", "/api/v1/lists/{name}", "The entries of a list"),
    ("post", "/api/v1/lists/{name}", "Put entries on a list, or take them off"),
    ("get", "/api/v1/exports", "How far each export has come"),
    ("post", "/api/v1/tokens", "The tokens of card numbers and phones"),
    ("get", "/api/v1/health", "Whether this node can do its work"),
    ("get", "/api/v1/status", "All that this node knows of itself"),
    ("get", "/api/v1/cluster", "The nodes of the cluster, as this one sees them"),
    ("post", "/api/v1/cluster/transfer", "Have another node lead"),
    ("post", "/api/v1/cluster/remove", "Take a node out of the cluster"),
    ("post", "/api/v1/admin/drain", "Have this node hand over and send its clients away"),
    ("post", "/api/v1/admin/snapshot", "Take a snapshot now"),
    ("post", "/api/v1/admin/accept-clock", "Accept a jump of this node's system clock"),
    ("get", "/api/v1/admin/backup", "How the continuous backup is"),
    ("post", "/api/v1/admin/backup", "The files of a backup, for `tollgate backup`"),
    ("get", "/api/v1/session", "Who asks, and what he may do"),
    ("post", "/api/v1/session", "Log a browser in"),
    ("delete", "/api/v1/session", "Log a browser out"),
    ("post", "/api/v1/session/password", "Change one's own password"),
    ("get", "/api/v1/session/oidc", "Begin single sign-on"),
    ("get", "/api/v1/users", "The users"),
    ("post", "/api/v1/users/{name}", "Make or change a user"),
    ("delete", "/api/v1/users/{name}", "Remove a user"),
    ("get", "/api/v1/roles", "The roles, and the permissions that there are"),
    ("post", "/api/v1/roles/{name}", "Make a role, or replace its grants"),
    ("delete", "/api/v1/roles/{name}", "Remove a role"),
    ("get", "/api/v1/audit", "Rows of the audit trail"),
    ("get", "/metrics", "Metrics for Prometheus"),
    ("get", "/openapi.json", "This interface as an OpenAPI document"),
    ("get", "/api/1.0/", "VoltDB's JSON interface, tables as arrays"),
    ("get", "/api/2.0/", "VoltDB's JSON interface, rows as objects"),
    ("get", "/console/", "The console, pages for people"),
    ("get", "/", "What there is here; browsers are led to the console"),
];

/// The document. The server's own procedures, whose names begin with `@`, are left out.
pub(crate) fn document(registry: &Registry) -> Result<Vec<u8>, ApiError> {
    let mut paths = Map::new();
    for registered in registry.named() {
        let procedure = &registered.procedure;
        if !procedure.name.starts_with('@') {
            let path = format!("/api/v1/procedures/{}", procedure.name);
            paths.insert(path, json!({ "post": call(procedure) }));
        }
    }
    for &(method, path, summary) in ENDPOINTS {
        if !path.contains("procedures") {
            paths.entry(path).or_insert(json!({}))[method] = fixed(path, summary);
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

fn call(procedure: &Procedure) -> Json {
    let names: Vec<&str> = procedure.parameters.iter().map(|p| p.name.as_str()).collect();
    let items: Vec<Json> = procedure.parameters.iter().map(parameter).collect();
    let properties: Map<String, Json> =
        procedure.parameters.iter().map(|p| (p.name.clone(), parameter(p))).collect();
    let required = procedure.parameters.iter().filter(|p| !may_be_left_out(p));
    let required: Vec<&str> = required.map(|p| p.name.as_str()).collect();
    let in_order = json!({
        "type": "array",
        "description": format!("In order: {}", names.join(", ")),
        "prefixItems": items,
        "items": false,
        "minItems": names.len(),
    });
    let by_name = json!({
        "type": "object",
        "description": "By name, in any case",
        "properties": properties,
        "required": required,
        "additionalProperties": false,
    });
    let mut headers = vec![];
    if !procedure.read_only {
        headers.push(json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "The call is done once; a repetition gets the stored answer",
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
    let mut schema = of_type(parameter.column_type);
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

/// The smallest number of each width is its null, and no value.
fn of_type(declared: Type) -> Json {
    let integer = |max: i64| json!({ "type": "integer", "minimum": -max, "maximum": max });
    match declared {
        Type::TinyInt => integer(i8::MAX.into()),
        Type::SmallInt => integer(i16::MAX.into()),
        Type::Integer => integer(i32::MAX.into()),
        Type::BigInt => json!({ "type": "integer", "format": "int64" }),
        Type::Float => json!({ "type": "number", "format": "double" }),
        Type::Decimal => json!({
            "type": ["string", "number"],
            "description": "38 digits, 12 of them behind the point; a string loses none",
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
        "description": "The request only reads, and a follower may answer it from rows that are at most so old",
        "schema": { "type": "integer", "minimum": 0 },
    })
}

fn fixed(path: &str, summary: &str) -> Json {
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
    json!({ "summary": summary, "parameters": parameters, "responses": { "200": { "description": "As asked" } } })
}

fn sql(summary: &str) -> Json {
    let body = json!({
        "type": "object",
        "required": ["sql"],
        "additionalProperties": false,
        "properties": {
            "sql": { "type": "string" },
            "parameters": { "type": "array", "description": "The values of ? or of $1, $2, …" },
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
        "parameters": [{ "name": "format", "in": "query", "description": "Goes before Accept", "schema": formats }, max_age()],
        "requestBody": { "required": true, "content": { "application/json": { "schema": body } } },
        "responses": {
            "200": { "description": "JSON answers each statement, the others the last", "content": content },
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
    let of = |description: &str, schema: &str| {
        let schema = json!({ "$ref": format!("#/components/schemas/{schema}") });
        json!({ "description": description, "content": { "application/json": { "schema": schema } } })
    };
    let mut unavailable = of("Busy, or not able to take it now", "Error");
    unavailable["headers"] = json!({ "Retry-After": { "schema": { "type": "integer" } } });
    json!({
        "Results": of("The result tables", "Results"),
        "Error": of("What was wrong", "Error"),
        "Unavailable": unavailable,
    })
}

/// A plain page for whoever opens the port in a browser.
pub(crate) fn page() -> String {
    let rows = ENDPOINTS.iter().map(|(method, path, summary)| {
        let shown = match *method {
            "get" if !path.contains('{') => format!("<a href=\"{path}\">{path}</a>"),
            _ => path.to_string(),
        };
        format!("<tr><td>{}</td><td>{shown}</td><td>{summary}</td></tr>\n", method.to_uppercase())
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

    /// Every `$ref` of a document leads somewhere.
    fn check_references(part: &Json, whole: &Json) {
        match part {
            Json::Object(members) => {
                if let Some(Json::String(reference)) = members.get("$ref") {
                    let target = whole.pointer(reference.strip_prefix('#').expect("a local reference"));
                    assert!(target.is_some(), "{reference} leads nowhere");
                }
                members.values().for_each(|value| check_references(value, whole));
            }
            Json::Array(items) => items.iter().for_each(|item| check_references(item, whole)),
            _ => {}
        }
    }

    #[test]
    fn each_procedure_has_a_path_with_its_parameters() {
        let registry = tollgate_metro::registry();
        let document: Json = serde_json::from_slice(&document(&registry).unwrap()).unwrap();
        check_references(&document, &document);
        let paths = document["paths"].as_object().unwrap();
        assert!(paths.keys().all(|path| !path.contains('@')), "the server's own are left out");
        assert!(paths.keys().all(|path| is_server_path(path)), "no policy may have one of them");
        let call = &document["paths"]["/api/v1/procedures/ValidateEntry"]["post"];
        let schema = &call["requestBody"]["content"]["application/json"]["schema"];
        let [in_order, by_name] = &schema["properties"]["parameters"]["oneOf"].as_array().unwrap()[..] else {
            panic!("in order or by name: {schema}")
        };
        assert_eq!(in_order["prefixItems"].as_array().map(Vec::len), Some(5));
        let activity_code = json!({ "type": "integer", "minimum": -127, "maximum": 127, "title": "TINYINT" });
        assert_eq!(by_name["properties"]["activity_code"], activity_code);
        let insert = &document["paths"]["/api/v1/procedures/CARDS.insert"]["post"]["requestBody"];
        let insert = &insert["content"]["application/json"]["schema"]["properties"]["parameters"]["oneOf"][1];
        assert_eq!(insert["properties"]["name"]["type"], json!(["string", "null"]));
        assert_eq!(insert["required"][0], "card_id");
        assert!(!insert["required"].as_array().unwrap().contains(&json!("name")), "NULL if left out");
        let update = &document["paths"]["/api/v1/procedures/TRAINS.update"]["post"]["requestBody"];
        let update = &update["content"]["application/json"]["schema"]["properties"]["parameters"]["oneOf"][1];
        assert_eq!(update["required"], json!(["train_id"]), "the key once");
    }

    #[test]
    fn the_page_lists_every_endpoint() {
        let page = page();
        assert!(ENDPOINTS.iter().all(|(_, path, summary)| page.contains(path) && page.contains(summary)));
    }
}
