//! The VoltDB-compatible JSON API, `/api/1.0/` and `/api/2.0/`.
//!
//! Calls are form-encoded in the query string or the body. As in VoltDB, procedure failures have HTTP
//! status 200. GET is limited to read-only procedures, because any web page can make a browser send a GET
//! request.

use crate::{
    HttpContext, access, body, budget,
    call::{self, Reply, to_json},
    error::{ApiError, Result},
    parameters::RawParameters,
    procedures::json_response,
    results::{ByTable, RowArrays, RowObjects},
    route,
    routing::{Locality, Properties, Protocol, Requirement, RetrySafety, Routes},
    sql::cancel_on_disconnect,
};
use axum::{
    extract::{Extension, Request, State},
    http::{HeaderValue, Method, StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer, de::value::MapDeserializer, ser::SerializeMap};
use std::{net::SocketAddr, sync::Arc};
use tollgate_node::calls::request::Cancellation;
use tollgate_node::{
    calls::{
        CallError,
        single::SingleCall,
        volt::{SystemError, admit, write_failure},
    },
    security::Caller,
};
use tollgate_protocol::volt::{invocation::Invocation, login::PasswordHash};
use tollgate_schema::codec::{
    TableReader, code,
    response::{Response as VoltResponse, Tables},
    status::Status,
};
use tollgate_services::sql::system_procedures::SystemProcedures;
use utoipa::{IntoParams, ToSchema};

/// The JSON layout of result tables.
#[derive(Clone, Copy)]
enum Form {
    /// API 1.0: a schema, followed by rows as arrays.
    Arrays,
    /// API 2.0: rows as objects.
    Objects,
}

/// The state of the JSON interface.
pub(crate) struct VoltJson {
    pub(crate) context: Arc<HttpContext>,
    /// The address of the HTTP listener.
    pub(crate) address: SocketAddr,
    pub(crate) system: Arc<dyn SystemProcedures>,
}

type HttpResult = Result<Response>;

/// The handlers complete authentication, because the credentials may be in the query string or the form.
pub(crate) const PROPERTIES: Properties = Properties {
    protocol: Protocol::VoltDb,
    runs_sql: true,
    ..Properties::new(Requirement::OptionalLogin, Locality::Leader, RetrySafety::Retry)
};

pub(crate) fn routes() -> Routes<Arc<VoltJson>> {
    vec![
        route!(volt_query_v1, PROPERTIES),
        route!(volt_call_v1, PROPERTIES),
        route!(volt_query_v2, PROPERTIES),
        route!(volt_call_v2, PROPERTIES),
    ]
}

/// Call a read-only procedure through the VoltDB JSON API, and return rows as arrays
#[utoipa::path(
    get, path = "/api/1.0/", tag = "voltdb",
    params(VoltCall),
    responses(
        (status = 200, description = "The result, or the failure of the procedure", body = VoltResult<'_>),
        (status = "4XX", description = "The call was rejected", body = VoltResult<'_>),
        (status = 401, description = "The credentials are missing or invalid", body = VoltResult<'_>),
    )
)]
async fn volt_query_v1(api: State<Arc<VoltJson>>, caller: Extension<Caller>, request: Request) -> HttpResult {
    handle(&api, caller.0, Form::Arrays, request).await
}

/// Call a procedure through the VoltDB JSON API, and return rows as arrays
#[utoipa::path(
    post, path = "/api/1.0/", tag = "voltdb",
    params(VoltCall),
    request_body(content = VoltCall, content_type = "application/x-www-form-urlencoded"),
    responses(
        (status = 200, description = "The result, or the failure of the procedure", body = VoltResult<'_>),
        (status = "4XX", description = "The call was rejected", body = VoltResult<'_>),
        (status = 401, description = "The credentials are missing or invalid", body = VoltResult<'_>),
    )
)]
async fn volt_call_v1(api: State<Arc<VoltJson>>, caller: Extension<Caller>, request: Request) -> HttpResult {
    handle(&api, caller.0, Form::Arrays, request).await
}

/// Call a read-only procedure through the VoltDB JSON API, and return rows as objects
#[utoipa::path(
    get, path = "/api/2.0/", tag = "voltdb",
    params(VoltCall),
    responses(
        (status = 200, description = "The result, or the failure of the procedure", body = VoltResult<'_>),
        (status = "4XX", description = "The call was rejected", body = VoltResult<'_>),
        (status = 401, description = "The credentials are missing or invalid", body = VoltResult<'_>),
    )
)]
async fn volt_query_v2(api: State<Arc<VoltJson>>, caller: Extension<Caller>, request: Request) -> HttpResult {
    handle(&api, caller.0, Form::Objects, request).await
}

/// Call a procedure through the VoltDB JSON API, and return rows as objects
#[utoipa::path(
    post, path = "/api/2.0/", tag = "voltdb",
    params(VoltCall),
    request_body(content = VoltCall, content_type = "application/x-www-form-urlencoded"),
    responses(
        (status = 200, description = "The result, or the failure of the procedure", body = VoltResult<'_>),
        (status = "4XX", description = "The call was rejected", body = VoltResult<'_>),
        (status = 401, description = "The credentials are missing or invalid", body = VoltResult<'_>),
    )
)]
async fn volt_call_v2(api: State<Arc<VoltJson>>, caller: Extension<Caller>, request: Request) -> HttpResult {
    handle(&api, caller.0, Form::Objects, request).await
}

/// The fields of a call, each of which can be in the query string or in the form.
#[derive(Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "PascalCase")]
struct VoltCall {
    /// The name of a stored procedure or system procedure. Required.
    procedure: Option<String>,
    /// The arguments, as a JSON array.
    parameters: Option<String>,
    user: Option<String>,
    password: Option<String>,
    /// The SHA-1 or SHA-256 hash of the password, in hexadecimal.
    hashedpassword: Option<String>,
    /// The name of a JSONP callback.
    #[serde(rename = "jsonp")]
    jsonp: Option<String>,
    /// Validated, but otherwise ignored.
    querytimeout: Option<String>,
    /// Validated, but otherwise ignored.
    priority: Option<String>,
    /// Ignored.
    #[serde(rename = "admin")]
    _admin: Option<String>,
}

/// The validated fields of a call.
struct Fields {
    procedure: String,
    parameters: String,
    callback: Option<String>,
    user: Option<String>,
    password: Option<PasswordHash>,
}

async fn handle(api: &Arc<VoltJson>, caller: Caller, form: Form, request: Request) -> HttpResult {
    let (head, body) = request.into_parts();
    let may_write = head.method == Method::POST;
    let query = head.uri.query().unwrap_or_default();
    let body = body::read(body).await?;

    let admitted = async {
        let fields = fields(query.as_bytes(), &body)?;
        let caller = log_in(api, caller, &fields).await.map_err(|error| (error.status, error.message))?;
        budget::set_authenticated();
        Ok((caller, check(api, may_write, fields)?))
    };

    let (caller, fields) = match admitted.await {
        Ok(admitted) => admitted,
        Err((status, text)) => {
            let failure = VoltResponse::failure(0, Status::UnexpectedFailure, &text);
            return respond(status, None, json(form, &failure)?);
        }
    };

    let callback = fields.callback.as_deref();
    match run(api, &caller, &fields).await {
        Ok(reply) => {
            let json = reply.encode_with(move |reply| json(form, &reply.response()?)).await?;
            // The user may have logged in through the form fields, which the router does not see.
            Ok(crate::revocation::guard_response(respond(StatusCode::OK, callback, json)?, &caller))
        }
        Err(SystemError { status, text }) => {
            let http = if api.context.router.is_stopping() { StatusCode::NOT_FOUND } else { StatusCode::OK };
            respond(http, callback, json(form, &VoltResponse::failure(0, status, &text))?)
        }
    }
}

/// Authenticates with the credentials in the form, or else keeps the caller from the HTTP headers.
async fn log_in(api: &VoltJson, caller: Caller, fields: &Fields) -> Result<Caller> {
    let security = &api.context.security;
    match fields.user.as_deref().zip(fields.password) {
        Some((user, password)) if !security.is_auth_disabled() => {
            access::log_in(security, user, password, caller.origin).await
        }
        _ if caller.is_admitted() => Ok(caller),
        _ => Err(access::login_required(security, caller.origin)),
    }
}

/// Rejects JSONP unless it is enabled, and rejects writes sent with GET.
fn check(api: &VoltJson, may_write: bool, fields: Fields) -> Result<Fields, (StatusCode, String)> {
    if fields.callback.is_some() && !api.context.config.http.jsonp {
        let text = "jsonp is disabled because it lets any web page read the data; remove the parameter, or set \
             jsonp = true in the [http] configuration section";
        return Err((StatusCode::FORBIDDEN, text.to_string()));
    }

    if !may_write && !is_read_only(api, &fields) {
        let text = format!("cannot call {} with GET because it can modify data; use POST", fields.procedure);
        return Err((StatusCode::METHOD_NOT_ALLOWED, text));
    }
    Ok(fields)
}

fn is_read_only(api: &VoltJson, fields: &Fields) -> bool {
    let registry = api.context.router.registry();
    if let Some(id) = registry.find(&fields.procedure) {
        return registry.get(id).procedure.read_only;
    }

    // Let invalid parameters through, so that the client gets the more specific parse error.
    let values = RawParameters::from_json(&fields.parameters).and_then(|raw| raw.untyped());
    values.map_or(true, |values| api.system.is_read_only(&fields.procedure, values.first()))
}

async fn run(api: &Arc<VoltJson>, caller: &Caller, fields: &Fields) -> Result<Reply, SystemError> {
    let context = &api.context;
    let router = &api.context.router;
    let to_system_error = |error: ApiError| SystemError {
        status: if error.retry_after_s.is_some() {
            Status::ServerUnavailable
        } else {
            Status::GracefulFailure
        },
        text: match &error.parameter {
            Some(name) => format!("parameter {name}: {}", error.message),
            None => error.message,
        },
    };

    let is_system = fields.procedure.starts_with('@') && router.registry().find(&fields.procedure).is_none();
    if is_system {
        return system(api, caller, fields).await.map_err(to_system_error);
    }

    let (procedure, declared, _) = admit(router, caller, &fields.procedure)?;
    let mut parameters = Vec::new();
    RawParameters::from_json(&fields.parameters)
        .and_then(|raw| raw.replace_null_markers().write(&declared, &mut parameters))
        .map_err(to_system_error)?;

    let call = SingleCall { procedure, parameters, destination: None, identity: None };
    match call::run(context, call).await {
        Ok(reply) => Ok(reply),
        Err(CallError::Refused(error)) => Err(to_system_error(error.into())),
        // Procedure failures are reported as regular responses.
        Err(CallError::Failed(failure)) => {
            let mut frame = Vec::new();
            write_failure(&mut frame, 0, &failure.into());
            Ok(Reply::from_frame(frame))
        }
    }
}

/// Calls a system procedure, with parameter types inferred from the JSON.
async fn system(api: &Arc<VoltJson>, caller: &Caller, fields: &Fields) -> Result<Reply> {
    let mut frame = Vec::new();
    let values = RawParameters::from_json(&fields.parameters)?.untyped()?;
    Invocation::new(&fields.procedure, 0, &[]).write_with(&mut frame, |parameters| {
        for value in &values {
            parameters.put_value(value);
        }
    });

    let local = api.address;
    // Strip the frame's length prefix.
    let body = Bytes::from(frame).slice(4..);
    let cancellation = Cancellation::default();
    let response = api.system.clone().call(caller, local, body, &cancellation);
    Ok(Reply::from_frame(cancel_on_disconnect(cancellation.clone(), response).await))
}

/// Parses the form fields from the query string and the body. An error includes its HTTP status.
fn fields(query: &[u8], body: &[u8]) -> Result<Fields, (StatusCode, String)> {
    let bad = |text: &str| Err((StatusCode::BAD_REQUEST, text.to_string()));
    let pairs = form_urlencoded::parse(query).chain(form_urlencoded::parse(body));
    let pairs = pairs.map(|(name, value)| (name, serde_json::Value::from(value)));
    let call = match VoltCall::deserialize(MapDeserializer::<_, serde_json::Error>::new(pairs)) {
        Ok(call) => call,
        Err(error) => return bad(&error.to_string()),
    };

    let callback = call.jsonp.filter(|name| !name.is_empty());
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_$".contains(&byte);
    if callback.as_ref().is_some_and(|name| !name.bytes().all(is_name_byte)) {
        return bad("Invalid jsonp callback function name");
    }

    let invalid_hash =
        || (StatusCode::UNAUTHORIZED, "Hashedpassword must be 40 or 64 hexadecimal digits".to_string());
    let password = match call.hashedpassword {
        Some(digits) => Some(hashed_password(&digits).ok_or_else(invalid_hash)?),
        None => call.password.as_deref().map(PasswordHash::new),
    };
    if call.querytimeout.is_some_and(|text| !matches!(text.parse::<i32>(), Ok(1..))) {
        return bad("Querytimeout must be a number of milliseconds, at least 1");
    }
    if call.priority.is_some_and(|text| !matches!(text.parse::<i32>(), Ok(1..=8))) {
        return bad("Priority must be a number from 1 to 8");
    }

    let Some(procedure) = call.procedure.filter(|name| !name.is_empty()) else {
        return bad("Procedure parameter is missing");
    };

    let parameters = call.parameters.filter(|text| !text.is_empty()).unwrap_or_else(|| "[]".to_string());
    Ok(Fields { procedure, parameters, callback, user: call.user, password })
}

fn hashed_password(digits: &str) -> Option<PasswordHash> {
    let byte = |pair: &[u8]| {
        let high = char::from(*pair.first()?).to_digit(16)?;
        let low = char::from(*pair.get(1)?).to_digit(16)?;
        Some((high << 4 | low) as u8)
    };
    let bytes: Vec<u8> = digits.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
    bytes[..].try_into().map(PasswordHash::Sha1).or(bytes[..].try_into().map(PasswordHash::Sha256)).ok()
}

fn json(form: Form, response: &VoltResponse<'_>) -> Result<Vec<u8>> {
    let status_text = response.status_text.map(tollgate_schema::redact::text);
    to_json(&VoltResult {
        status: response.status.code(),
        appstatus: response.app_status,
        statusstring: status_text.as_deref(),
        appstatusstring: response.app_status_text,
        results: match form {
            Form::Arrays => VoltTables::Arrays(ByTable(response.tables, VoltTable::new)),
            Form::Objects => VoltTables::Objects(Numbered(response.tables)),
        },
    })
}

fn respond(status: StatusCode, callback: Option<&str>, json: Vec<u8>) -> Result<Response> {
    let Some(callback) = callback else { return json_response(status, json) };
    let script = [callback.as_bytes(), b"( ", &json, b" )"].concat();
    let mut response = json_response(status, script)?;
    let script_type = HeaderValue::from_static("application/javascript");
    response.headers_mut().insert(header::CONTENT_TYPE, script_type);
    Ok(response)
}

/// A response in VoltDB's JSON format.
#[derive(Serialize, ToSchema)]
struct VoltResult<'a> {
    /// 1 on success, and negative on failure.
    status: i8,
    appstatus: i8,
    statusstring: Option<&'a str>,
    appstatusstring: Option<&'a str>,
    results: VoltTables<'a>,
}

/// The result tables: an array in API 1.0, and an object keyed by table index in API 2.0.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum VoltTables<'a> {
    #[schema(value_type = Vec<VoltTable<'a>>)]
    Arrays(ByTable<'a, VoltTable<'a>>),
    #[schema(value_type = BTreeMap<String, Vec<serde_json::Value>>)]
    Objects(Numbered<'a>),
}

/// An API 1.0 table.
#[derive(Serialize, ToSchema)]
struct VoltTable<'a> {
    status: i8,
    schema: Vec<VoltColumn<'a>>,
    #[schema(value_type = Vec<Vec<serde_json::Value>>)]
    data: RowArrays<'a>,
}

#[derive(Serialize, ToSchema)]
struct VoltColumn<'a> {
    name: &'a str,
    /// The VoltDB type code.
    #[serde(rename = "type")]
    code: i8,
}

impl<'a> VoltTable<'a> {
    fn new(table: TableReader<'a>) -> VoltTable<'a> {
        let schema: Vec<_> = table.columns().map(|(name, code)| VoltColumn { name, code }).collect();
        debug_assert!(schema.iter().all(|column| code::to_type(column.code).is_some()));
        VoltTable { status: i8::MIN, schema, data: RowArrays(table, &[]) }
    }
}

/// API 2.0 tables, serialized by index as `{"0":[{…}],"1":…}`.
struct Numbered<'a>(Tables<'a>);

impl Serialize for Numbered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(usize::from(self.0.count)))?;
        for (number, table) in self.0.iter().enumerate() {
            let table = table.map_err(serde::ser::Error::custom)?;
            map.serialize_entry(&number.to_string(), &RowObjects(table))?;
        }
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::{
        codec::{TableHeader, TableWriter},
        types::Type,
    };

    fn table() -> Vec<u8> {
        let header = TableHeader::new([("C", Type::BigInt)]);
        let mut bytes = Vec::new();
        let mut table = TableWriter::new(&mut bytes, &header);
        table.row(|row| {
            row.put_i64(1);
        });
        table.finish();

        bytes
    }

    fn text(form: Form, response: &VoltResponse<'_>) -> String {
        String::from_utf8(json(form, response).unwrap()).unwrap()
    }

    #[test]
    fn responses_match_documented_voltdb_format() {
        let bytes = table();
        let response = VoltResponse::success(1, Tables { count: 1, bytes: &bytes });
        let head = r#"{"status":1,"appstatus":-128,"statusstring":null,"appstatusstring":null,"results":"#;
        let tables = r#"[{"status":-128,"schema":[{"name":"C","type":6}],"data":[[1]]}]}"#;
        assert_eq!(text(Form::Arrays, &response), format!("{head}{tables}"));
        assert_eq!(text(Form::Objects, &response), format!(r#"{head}{{"0":[{{"C":1}}]}}}}"#));

        let failure = VoltResponse::failure(1, Status::UnexpectedFailure, "no");
        let head = r#"{"status":-3,"appstatus":-128,"statusstring":"no","appstatusstring":null,"results":"#;
        assert_eq!(text(Form::Arrays, &failure), format!("{head}[]}}"));
        assert_eq!(text(Form::Objects, &failure), format!("{head}{{}}}}"));
    }

    #[test]
    fn fields_from_query_and_body() {
        let read =
            fields(b"Procedure=A.insert&jsonp=f_$1", b"Parameters=%5B1%2C%22a+b%22%5D&User=me").unwrap();
        assert_eq!((&*read.procedure, &*read.parameters), ("A.insert", r#"[1,"a b"]"#));
        assert_eq!(read.callback.as_deref(), Some("f_$1"));
        assert_eq!(fields(b"Procedure=P", b"").unwrap().parameters, "[]");

        let status = |query: &[u8]| fields(query, b"").err().map(|(status, _)| status.as_u16());
        let long = format!("Procedure=P&Hashedpassword={}", "0".repeat(40));
        assert_eq!(status(long.as_bytes()), None);
        assert_eq!(status(b"Procedure=P&Hashedpassword=12"), Some(401));

        for wrong in [
            "Parameters=[]",
            "Procedure=P&jsonp=a(b)",
            "Procedure=P&Priority=9",
            "Procedure=P&Querytimeout=0",
        ] {
            assert_eq!(status(wrong.as_bytes()), Some(400), "{wrong}");
        }
    }
}
