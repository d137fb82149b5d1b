//! Cross-origin request protection. Any web page can make a browser send requests to any address it can
//! reach, including the local machine and networks behind its firewall. Requests from a page are therefore
//! accepted only if this node served the page. Non-browser clients are accepted.
//!
//! - `Host` must name this node. Otherwise the page's own domain may have been pointed here (DNS rebinding),
//!   and the browser would treat this node as the page's origin.
//! - `Sec-Fetch-Site` or `Origin` identifies the requesting page. Browsers send one of them with every
//!   request that can change state; other clients send neither.
//! - A body must have a JSON content type. Forms in old browsers send neither header, but cannot set that
//!   type. Only the VoltDB API accepts forms, because its clients send them. GET requests never change state.
//!   Policy endpoints also accept XML and binary bodies, for ISO 20022 and ISO 8583 messages.

use crate::{
    error::{ApiError, Result},
    routing::{Properties, Protocol},
};
use axum::{
    extract::Request,
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header, request::Parts, uri::Authority,
    },
    response::Response,
};
use std::net::IpAddr;
use tollgate_config::Config;

const SEC_FETCH_SITE: &str = "sec-fetch-site";
const SEC_FETCH_DEST: &str = "sec-fetch-dest";
static CORP: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// The configuration of the origin checks.
pub(crate) struct OriginPolicy {
    /// The host names of this node, in lowercase.
    names: Vec<String>,
    jsonp: bool,
}

/// Runs `next` if the request passes the origin checks, and adds security headers to the response.
pub(crate) async fn guard<F: Future<Output = Response>>(
    policy: &OriginPolicy,
    route: Properties,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let (parts, body) = request.into_parts();
    let is_shared = policy.is_shared(route, &parts);
    let mut response = match policy.check(route, &parts) {
        Err(error) => route.protocol.error_response(error),
        Ok(()) => next(Request::from_parts(parts, body)).await,
    };

    for (name, value) in headers(is_shared) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }

    response
}

/// Returns the security headers of every response. `is_shared` allows cross-origin reads.
fn headers(is_shared: bool) -> [(HeaderName, &'static str); 3] {
    [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (CORP.clone(), if is_shared { "cross-origin" } else { "same-origin" }),
    ]
}

impl OriginPolicy {
    pub(crate) fn new(config: &Config) -> OriginPolicy {
        let names = config.listen.names.iter().chain([&config.cluster.host]).filter(|name| !name.is_empty());
        let names = names.map(|name| normalize_host(name)).collect();
        OriginPolicy { names, jsonp: config.http.jsonp }
    }

    fn check(&self, route: Properties, request: &Parts) -> Result<()> {
        self.check_host(&request.headers)?;
        if !self.is_shared(route, request) {
            check_origin(route, request)?;
        }
        check_content_type(route.protocol, request)
    }

    fn check_host(&self, headers: &HeaderMap) -> Result<()> {
        for host in headers.get_all(header::HOST) {
            let text = host.to_str().unwrap_or_default();
            if !text.parse::<Authority>().is_ok_and(|host| self.is_known_host(host.host())) {
                let text = format!(
                    "unknown host {text:?} in the Host header; use the node's IP address, or add the name \
                     to listen.names"
                );
                let error = ApiError::new(StatusCode::MISDIRECTED_REQUEST, "unknown_host", text);
                return Err(ApiError { parameter: Some("Host".to_string()), ..error });
            }
        }

        Ok(())
    }

    fn is_known_host(&self, host: &str) -> bool {
        let address = host.trim_start_matches('[').trim_end_matches(']');
        let is_named = |name: String| name == "localhost" || self.names.contains(&name);
        address.parse::<IpAddr>().is_ok() || is_named(normalize_host(host))
    }

    /// Returns whether this is an allowed JSONP request, whose response any origin may read.
    fn is_shared(&self, route: Properties, request: &Parts) -> bool {
        let query = request.uri.query().unwrap_or_default().as_bytes();
        self.jsonp
            && request.method == Method::GET
            && route.protocol == Protocol::VoltDb
            && form_urlencoded::parse(query).any(|(name, _)| name == "jsonp")
    }
}

fn normalize_host(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn check_origin(route: Properties, request: &Parts) -> Result<()> {
    let text = |name: &str| Some(request.headers.get(name)?.to_str().unwrap_or_default());
    let origin = text("origin");
    let is_allowed = match (text(SEC_FETCH_SITE), origin) {
        // `none` means that the user initiated the request, for example by typing the URL.
        (Some("same-origin" | "none"), _) | (None, None) => true,
        // Allow navigation from another site, which cannot read the response.
        (Some(_), _) => {
            is_read(&request.method) && text(SEC_FETCH_DEST) == Some("document") && route.is_link_target
        }
        (None, Some(origin)) => text("host").is_some_and(|host| is_same_origin(origin, host)),
    };
    if is_allowed {
        return Ok(());
    }

    let source = origin.map_or("another site".to_string(), |origin| format!("{origin:?}"));
    let text = format!(
        "cross-origin request from {source} is not allowed; use a page served by this node, or a \
         non-browser client"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, "foreign_page", text))
}

/// Returns whether an origin, `scheme://host[:port]`, matches the `Host` header.
fn is_same_origin(origin: &str, host: &str) -> bool {
    let Ok(origin) = origin.parse::<Uri>() else { return false };
    let port = if origin.scheme_str() == Some("https") { ":443" } else { ":80" };
    let requested = host.strip_suffix(port).unwrap_or(host);
    origin.authority().is_some_and(|authority| authority.as_str().eq_ignore_ascii_case(requested))
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

fn check_content_type(protocol: Protocol, request: &Parts) -> Result<()> {
    let headers = &request.headers;
    if is_read(&request.method) || protocol == Protocol::VoltDb {
        return Ok(());
    }

    let is_accepted = |value: &HeaderValue| {
        let kind = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
        let kind = kind.to_ascii_lowercase();

        // HTML forms cannot send these content types either.
        let is_message = ["application/octet-stream", "application/xml", "text/xml"].contains(&kind.as_str());
        (protocol == Protocol::Policy && (is_message || crate::policy_batches::is_batch(headers)))
            || kind == "application/json"
            || (kind.starts_with("application/") && kind.ends_with("+json"))
    };

    let length = headers.get(header::CONTENT_LENGTH);
    let is_empty =
        length.is_none_or(|length| length == "0") && !headers.contains_key(header::TRANSFER_ENCODING);
    let is_allowed = match headers.get(header::CONTENT_TYPE) {
        Some(kind) => is_accepted(kind),
        None => is_empty,
    };
    if is_allowed {
        return Ok(());
    }

    let text = match protocol {
        Protocol::Policy => {
            "missing or unsupported content type; add the header Content-Type: application/json, \
             application/x-ndjson, application/xml or application/octet-stream"
        }
        _ => "request body must be JSON; add the header Content-Type: application/json",
    };

    let error = ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported_media_type", text);
    Err(ApiError { parameter: Some("Content-Type".to_string()), ..error })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{console, volt_json};

    /// Returns the status with which a request is rejected, or 200 if it is allowed.
    #[track_caller]
    fn status_for(policy: &OriginPolicy, request: &str, headers: &[(&str, &str)]) -> u16 {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let mut request = axum::http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }

        let (parts, ()) = request.body(()).expect("a request").into_parts();
        let route = match parts.uri.path() {
            "/api/1.0/" | "/api/2.0/" => volt_json::PROPERTIES,
            path => Properties { is_link_target: path == "/api/v1/health", ..console::PROPERTIES },
        };
        policy.check(route, &parts).map_or_else(|error| error.status.as_u16(), |()| 200)
    }

    fn policy(jsonp: bool) -> OriginPolicy {
        OriginPolicy { names: vec!["risk-1.example".to_string()], jsonp }
    }

    const HEALTH: &str = "GET /api/v1/health";
    const CALL: &str = "POST /api/v1/procedures/Pay";
    const HOST: (&str, &str) = ("host", "127.0.0.1:8080");

    #[test]
    fn host_must_be_ip_address_or_configured_name() {
        let known_hosts = [
            "127.0.0.1:8080",
            "10.1.2.3",
            "[::1]:8080",
            "localhost:8080",
            "LocalHost",
            "risk-1.example:80",
            "Risk-1.Example.",
        ];
        for host in known_hosts {
            assert_eq!(status_for(&policy(false), HEALTH, &[("host", host)]), 200, "{host}");
        }

        for host in
            ["evil.example:8080", "localhost.evil.example", "127.0.0.1.evil.example", "", "a b", "[x]"]
        {
            assert_eq!(status_for(&policy(false), HEALTH, &[("host", host)]), 421, "{host}");
        }

        assert_eq!(status_for(&policy(false), HEALTH, &[HOST, ("host", "evil.example")]), 421);
        assert_eq!(status_for(&policy(false), HEALTH, &[]), 200, "browsers always send Host");
    }

    #[test]
    fn cross_origin_requests_are_rejected() {
        let origin = |scheme: &str, rest: &str| format!("{scheme}://{rest}");
        let same_origin = origin("http", "127.0.0.1:8080");
        let others = [
            origin("http", "evil.example"),
            origin("http", "127.0.0.1:9000"),
            origin("http", "127.0.0.1"),
            "null".to_string(),
            String::new(),
        ];

        let json = ("content-type", "application/json");
        for request in
            [HEALTH, CALL, "GET /metrics", "GET /api/2.0/", "GET /subjects", "GET /nothing", "OPTIONS /"]
        {
            assert_eq!(status_for(&policy(false), request, &[HOST, json]), 200, "a non-browser client");
            assert_eq!(status_for(&policy(false), request, &[HOST, json, ("origin", &same_origin)]), 200);

            for other in &others {
                assert_eq!(
                    status_for(&policy(false), request, &[HOST, json, ("origin", other)]),
                    403,
                    "{other}"
                );
            }

            for (site, status) in
                [("same-origin", 200), ("none", 200), ("same-site", 403), ("cross-site", 403)]
            {
                assert_eq!(
                    status_for(&policy(false), request, &[HOST, json, (SEC_FETCH_SITE, site)]),
                    status
                );
            }
        }

        let https = origin("https", "risk-1.example");
        let host = ("host", "risk-1.example");
        assert_eq!(
            status_for(&policy(false), HEALTH, &[host, ("origin", &https)]),
            200,
            "behind a proxy with TLS"
        );
    }

    #[test]
    fn cross_site_links_are_allowed_but_not_frames_or_forms() {
        let from = |dest| [HOST, (SEC_FETCH_SITE, "cross-site"), (SEC_FETCH_DEST, dest)];
        assert_eq!(status_for(&policy(false), HEALTH, &from("document")), 200);
        assert_eq!(status_for(&policy(false), HEALTH, &from("iframe")), 403);
        assert_eq!(status_for(&policy(false), CALL, &from("document")), 403);
    }

    #[test]
    fn body_requires_json_content_type() {
        let with = |request, kind, length| {
            status_for(&policy(false), request, &[HOST, ("content-type", kind), ("content-length", length)])
        };
        assert_eq!(with(CALL, "Application/JSON; charset=utf-8", "2"), 200);
        assert_eq!(with("PUT /config", "application/vnd.schemaregistry.v1+json", "2"), 200);

        for kind in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data; a=+json", ""] {
            assert_eq!(with(CALL, kind, "2"), 415, "{kind}");
            assert_eq!(
                with("POST /api/v1/admin/snapshot", kind, "0"),
                415,
                "an empty form from an old browser"
            );
            assert_eq!(with("POST /api/1.0/", kind, "2"), 200, "VoltDB's clients send forms");
        }

        assert_eq!(status_for(&policy(false), CALL, &[HOST, ("content-length", "2")]), 415);
        assert_eq!(status_for(&policy(false), CALL, &[HOST, ("transfer-encoding", "chunked")]), 415);
        assert_eq!(status_for(&policy(false), "DELETE /subjects/x", &[HOST]), 200, "there is no body");
    }

    #[test]
    fn jsonp_allows_cross_origin_reads_when_enabled() {
        let script = [HOST, (SEC_FETCH_SITE, "cross-site"), (SEC_FETCH_DEST, "script")];
        let read = "GET /api/1.0/?Procedure=P&jsonp=f";
        assert_eq!(status_for(&policy(false), read, &script), 403);
        assert_eq!(status_for(&policy(true), read, &script), 200);

        for other in ["GET /api/1.0/?Procedure=P", "POST /api/1.0/?jsonp=f", "GET /metrics?jsonp=f"] {
            assert_eq!(status_for(&policy(true), other, &script), 403, "{other}");
        }

        assert_eq!(status_for(&policy(true), read, &[("host", "evil.example")]), 421);
    }
}
