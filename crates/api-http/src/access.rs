//! Authentication of HTTP requests, and the permission that each path requires (docs/operations/security.md).
//!
//! Unlisted paths require ADMIN, so new routes are restricted by default. The node that executes a request
//! performs these checks. A node that forwards it only reports the client's identity.

use crate::{HttpContext, error::ApiError, schemas, volt_json};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::{fmt, sync::Arc};
use tollgate_casework::masking;
use tollgate_config::ProxyConfig;
use tollgate_node::{
    ports::client::ClientIdentity,
    security::{
        Caller, LoginError, Origin, PasswordProof, Security,
        api_key::KEY_PREFIX,
        oidc::{OidcUser, SignOnError},
        subject,
    },
};
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_registry::privileges::Permission;
use tollgate_rules::model;
use tollgate_schema::mask;

pub const SESSION_COOKIE: &str = "tollgate_session";

/// The authentication and authorization that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// No authentication is attempted.
    Public,
    /// A client without credentials proceeds anonymously.
    OptionalLogin,
    /// Any authenticated user. The handler may check further permissions.
    Login,
    Read(Permission),
    /// Requires the permission, and is recorded in the audit log.
    Change(Permission),
}

/// Returns the access requirement of a method and path.
pub fn requirement(method: &Method, path: &str) -> Requirement {
    use {Permission::*, Requirement::*};
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    // The schema registry ignores trailing slashes.
    let path = if schemas::is_registry_path(path) { path.trim_end_matches('/') } else { path };
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let ["api", "v1", parts @ ..] = &parts[..] else {
        return match parts[..] {
            [""] | ["console", ..] => Public,
            ["metrics"] => Read(Monitor),
            ["mcp"] => Read(SqlRead),
            ["openapi.json"] => Login,
            // The credentials may be in the query string or the form body.
            _ if volt_json::is_api_path(path) => OptionalLogin,
            ["subjects", _, "versions"] if *method == Method::POST => Change(StreamWrite),
            ["subjects", _] | ["compatibility", ..] if *method == Method::POST => Login,
            _ if schemas::is_registry_path(path) && is_read => Login,
            _ => Change(Admin),
        };
    };
    match (is_read, parts) {
        (_, ["health"] | ["session", "oidc", ..]) => Public,
        (_, ["session"]) if *method == Method::POST => Public,
        (_, ["session"]) => OptionalLogin,
        (_, ["session", "password"] | ["procedures", _] | ["streams", ..]) => Login,
        (true, ["cluster" | "exports" | "status"] | ["admin", "backup"]) => Read(Monitor),
        (_, ["cluster", _] | ["admin", "accept-clock" | "drain" | "snapshot"]) => Change(Operate),
        (_, ["admin", "backup"]) => Change(Backup),
        (
            true,
            ["decisions", ..]
            | ["packs" | "casework"]
            | ["packs", _, "rulesets", _]
            | ["packs", _, "history"]
            | ["packs", _, "ledgers", _, _],
        ) => Read(Decisions),
        (_, ["packs", _, "pull"]) | (true, ["model-files", ..]) => Read(Decisions),
        (_, ["model-files", ..]) if *method == Method::POST => Change(Rules),
        (_, ["packs", _, "check" | "diff" | "backtest" | "export" | "report"]) => Read(Rules),
        (_, ["packs", _] | ["packs", _, "shadow" | "rollback"] | ["packs", _, "policies", _, "run"]) => {
            Change(Rules)
        }
        (true, ["packs", _, "rulesets", _, "tests"]) => Read(Rules),
        (_, ["packs", _, "test" | "generate"] | ["packs", _, "backtests", ..]) => Read(Rules),
        (_, ["packs", _, "edit"]) | (true, ["packs", _, "drafts", ..]) => Read(Rules),
        (false, ["packs", _, "drafts", ..]) => Change(Rules),
        (_, ["packs", _, "policies", _, "import"]) => Change(Rules),
        (true, ["entities", ..]) => Read(Decisions),
        (false, ["entities", ..]) => Change(Review),
        (true, ["lists", ..] | ["packs", _, "ledgers" | "policies", ..]) => Read(Review),
        (false, ["lists", ..] | ["packs", _, "ledgers" | "policies", ..]) => Change(Review),
        (true, ["cases", ..]) => Read(Review),
        (true, ["comments"]) => Read(Decisions),
        (false, ["cases" | "comments", ..]) => Change(Review),
        // A caller who can tokenize arbitrary numbers can reverse tokens by brute force.
        (_, ["tokens"]) => Read(Personal),
        // The SQL service authorizes and audits each statement.
        (_, ["sql"]) => Read(SqlRead),
        (_, ["audit"]) => Read(Audit),
        // Account changes write their audit records in their own transactions.
        (_, ["users" | "roles" | "api-keys", ..]) => Read(Admin),
        // The handlers audit each change with its destination.
        (_, ["webhooks", ..]) => Read(Admin),
        _ => Change(Admin),
    }
}

/// A request as shown in the audit log.
///
/// Auditors must not see personal data, and the path does not identify the kind of entity that a key belongs
/// to. All keys are therefore masked if any policy has a personal key.
pub(crate) struct Action<'a> {
    pub(crate) context: &'a HttpContext,
    pub(crate) method: &'a Method,
    pub(crate) path: &'a str,
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<&str> = self.path.split('/').take(10).collect();
        let key_index = match parts[..] {
            ["", "api", "v1", "decisions", "activity" | "export" | "summary" | "totals"] => None,
            ["", "api", "v1", "decisions", "about", _, ..] => Some(5),
            ["", "api", "v1", "decisions", _, ..] => Some(4),
            ["", "api", "v1", "packs", _, "ledgers", _, _, ..] => Some(7),
            _ => None,
        };
        let has_tokens =
            || self.context.router.registry().policies().iter().any(|policy| policy.has_tokens());
        let token_index = key_index.filter(|at| *at != 4 && has_tokens());
        let key_index = key_index.filter(|_| {
            let registry = self.context.router.registry();
            registry
                .policies()
                .iter()
                .any(|policy| masking::has_personal_key_or_id(policy, registry.catalog()))
        });
        let format_segment = |(at, part): (usize, &&str)| match key_index == Some(at) {
            true => mask::text(part),
            // An API key that was given in place of its name.
            false if part.starts_with(KEY_PREFIX) => mask::text(part),
            // A tokenized value can be shorter than a card number, such as a phone number.
            false if token_index == Some(at) && may_be_untokenized(part) => mask::text(part),
            false => format!("{:.100}", subject::redact(format!("{part:.300}"))),
        };
        write!(
            f,
            "{} {}",
            self.method,
            parts.iter().enumerate().map(format_segment).collect::<Vec<_>>().join("/")
        )
    }
}

fn may_be_untokenized(key: &str) -> bool {
    !model::is_token(key) && key.bytes().filter(u8::is_ascii_digit).count() >= 7
}

fn header_str<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

fn is_proxy(proxy: &ProxyConfig, identity: &ClientIdentity) -> bool {
    proxy.addresses.contains(&identity.address.ip().to_canonical())
}

/// Returns the origin of a request. Behind a trusted proxy, this is the last `X-Forwarded-For` address,
/// because the client can forge the earlier ones.
pub(crate) fn origin(context: &HttpContext, headers: &HeaderMap, identity: &ClientIdentity) -> Origin {
    let forwarded = || {
        let line = headers.get_all("x-forwarded-for").into_iter().next_back()?;
        line.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
    };
    let client = is_proxy(&context.config.security.proxy, identity).then(forwarded).flatten();
    Origin::new("http", client.unwrap_or(identity.address.ip()))
}

/// Authenticates a request with the first credential that it has: a proxy header, `Authorization`, a session
/// cookie or a client certificate. Returns `None` if it has no credentials.
pub(crate) async fn identify(
    context: &HttpContext,
    headers: &HeaderMap,
    identity: &ClientIdentity,
) -> Result<Option<Caller>, ApiError> {
    let (security, proxy) = (&context.security, &context.config.security.proxy);
    let origin = origin(context, headers, identity);
    let caller = if !proxy.user_header.is_empty() && headers.contains_key(&proxy.user_header) {
        // A repeated header may include a value that the client supplied and the proxy did not verify.
        let is_single = |name: &str| name.is_empty() || headers.get_all(name).iter().count() <= 1;
        if !(is_proxy(proxy, identity) && is_single(&proxy.user_header) && is_single(&proxy.groups_header)) {
            let reason = format!(
                "header {} is accepted only from security.proxy.addresses and must not be repeated",
                proxy.user_header
            );
            return Err(security.reject_login("", origin, &reason).into());
        }
        let groups = header_str(headers, &proxy.groups_header).unwrap_or_default().split(',').map(str::trim);
        security.log_in_external(
            header_str(headers, &proxy.user_header).unwrap_or_default(),
            groups,
            origin,
            "a proxy",
        )?
    } else if let Some(credentials) = header_str(headers, "authorization") {
        authenticate_header(security, credentials, origin).await?
    } else if let Some(cookie) = cookie(headers, SESSION_COOKIE) {
        security.resume_session(cookie, origin).await?
    } else if let Some(simulator) = security.simulator(identity, origin) {
        simulator
    } else if let Some(user) = &identity.user {
        security.log_in_trusted(user, identity.user_id, origin)?
    } else {
        return Ok(None);
    };
    Ok(Some(caller))
}

async fn authenticate_header(
    security: &Arc<Security>,
    credentials: &str,
    origin: Origin,
) -> Result<Caller, ApiError> {
    let (scheme, token) = credentials.split_once(' ').unwrap_or_default();
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    if is_bearer && token.trim().starts_with(KEY_PREFIX) {
        return Ok(security.log_in_with_api_key(token.trim(), origin).await?);
    }
    if let Some(provider) = security.provider.as_ref().filter(|_| is_bearer) {
        return sign_on(security, provider.bearer(token.trim()).await, origin, "a bearer token");
    }
    let decoded = STANDARD.decode(token.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"));
    let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let Some((user, password)) = decoded.split_once(':') else {
        let reason = "invalid Authorization header; use Basic with user:password, or Bearer with an API key \
             or a token from the provider in [security.oidc]";
        return Err(security.reject_login("", origin, reason).into());
    };
    log_in(security, user, PasswordHash::of(password), origin).await
}

pub async fn log_in(
    security: &Arc<Security>,
    user: &str,
    password: PasswordHash,
    origin: Origin,
) -> Result<Caller, ApiError> {
    let outcome = security.log_in(user, PasswordProof::Password(password), origin);
    if outcome.is_err() {
        LoginError::delay().await;
    }
    Ok(outcome?)
}

/// Logs in the user that the single sign-on provider authenticated.
pub fn sign_on(
    security: &Arc<Security>,
    oidc_user: Result<OidcUser, SignOnError>,
    origin: Origin,
    method: &str,
) -> Result<Caller, ApiError> {
    match oidc_user {
        Ok(OidcUser { name, groups }) => {
            Ok(security.log_in_external(&name, groups.iter().map(String::as_str), origin, method)?)
        }
        Err(SignOnError::Refused(reason)) => Err(security.reject_login("", origin, &reason).into()),
        Err(error) => Err(ApiError::unavailable("unavailable", error.to_string())),
    }
}

pub(crate) fn login_required(security: &Security, origin: Origin) -> ApiError {
    security.reject_login("", origin, "request has no credentials");
    let text = "authentication required; send a user name and password (`curl --user`) or an API key \
         (`Authorization: Bearer`); for the tollgate command, set TOLLGATE_USER and TOLLGATE_PASSWORD, or \
         TOLLGATE_API_KEY";
    ApiError::new(StatusCode::UNAUTHORIZED, "login_required", text)
}

/// Returns the `WWW-Authenticate` challenge for a request. Requests from web pages get none, because the
/// browser would show its own login dialog instead of the console's.
pub(crate) fn challenge(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_from_page =
        headers.contains_key(header::REFERER) || header_str(headers, "sec-fetch-dest") == Some("empty");
    (!is_from_page).then(|| HeaderValue::from_static("Basic realm=\"Tollgate\", charset=\"UTF-8\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_paths_require_admin() {
        for path in
            ["/api/v1/new", "/api/v1/health/x", "/api/v1/packs/p/erase", "/config", "/api/v1/admin/new"]
        {
            assert_eq!(requirement(&Method::POST, path), Requirement::Change(Permission::Admin), "{path}");
        }
    }
}
