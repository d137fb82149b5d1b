//! Authentication of HTTP requests, and their description in the audit log (docs/operations/security.md).
//!
//! The node that executes a request authenticates it. A node that forwards it only reports the client's
//! identity.

use crate::{
    HttpContext, budget,
    error::{ApiError, Result},
    routing::{MatchedRoute, Permission, Requirement, Subject},
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::{fmt, sync::Arc};
use tollgate_config::ProxyConfig;
use tollgate_node::{
    ports::client::ClientIdentity,
    security::{
        Caller, LoginError, Origin, PasswordProof, Security,
        api_key::KEY_PREFIX,
        oidc::{OidcUser, SignOnError},
    },
};
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_rules::masking;
use tollgate_schema::mask;
use tollgate_sys::clock;

pub const SESSION_COOKIE: &str = "tollgate_session";

/// A request as shown in the audit log.
///
/// Entity keys are always masked, because no erasure can remove them from the log. Auditors must not see
/// personal data, so the IDs of decisions are masked too if any policy has a personal key or ID.
pub(crate) struct Action<'a> {
    pub(crate) context: &'a HttpContext,
    pub(crate) route: &'a MatchedRoute<'a>,
    pub(crate) method: &'a Method,
    pub(crate) path: &'a str,
}

impl Action<'_> {
    /// Records the request as a read of personal data, unless it is masked or there is no such data.
    pub(crate) fn audit_read(&self, caller: &Caller) {
        // Backtests and training sets copy events in bulk, so they are audited even without personal columns.
        let is_bulk = self.route.properties.requirement == Requirement::Read(Permission::Rules);
        let has_personal =
            || self.context.router.registry().catalog().tables.iter().any(|table| table.has_personal());
        let is_unmasked = caller.privileges().has(Permission::Personal)
            || self.route.properties.requirement == Requirement::Change(Permission::Backup);

        if is_unmasked && (is_bulk || has_personal()) {
            caller.audit_personal_read(self);
        }
    }

    /// Returns whether the route's subject must be masked.
    fn is_subject_masked(&self) -> bool {
        let registry = self.context.router.registry();
        match self.route.properties.subject {
            Subject::Entity => true,
            Subject::Decision => registry
                .policies()
                .iter()
                .any(|policy| masking::has_personal_key_or_id(policy, registry.catalog())),
            Subject::Procedure | Subject::Other => false,
        }
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject_segments = self.route.subject_segments();
        let format_segment = |(index, segment): (usize, &str)| {
            // An API key can be given in place of its name.
            let is_secret = segment.starts_with(KEY_PREFIX);
            if is_secret || (subject_segments.contains(&index) && self.is_subject_masked()) {
                mask::text(segment)
            } else {
                format!("{:.100}", tollgate_schema::redact::text(&format!("{segment:.300}")))
            }
        };

        let segments: Vec<_> = self.path.split('/').take(10).enumerate().map(format_segment).collect();
        write!(f, "{} {}", self.method, segments.join("/"))
    }
}

fn header_str<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

fn is_proxy(proxy: &ProxyConfig, identity: &ClientIdentity) -> bool {
    proxy.addresses.iter().any(|address| address.to_canonical() == identity.address.ip().to_canonical())
}

/// Returns the origin of a request. Behind a trusted proxy, this is the last `X-Forwarded-For` address,
/// because the client can forge the earlier ones.
pub(crate) fn origin(context: &HttpContext, headers: &HeaderMap, identity: &ClientIdentity) -> Origin {
    let forwarded = || {
        let line = headers.get_all("x-forwarded-for").into_iter().next_back()?;
        line.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
    };
    let client = if is_proxy(&context.config.security.proxy, identity) { forwarded() } else { None };
    Origin::new("http", client.unwrap_or(identity.address.ip()))
}

/// Authenticates a request with the first credential that it has: a proxy header, `Authorization`, a session
/// cookie or a client certificate. Returns `None` if it has no credentials.
pub(crate) async fn identify(
    context: &HttpContext,
    headers: &HeaderMap,
    identity: &ClientIdentity,
) -> Result<Option<Caller>> {
    let security = &context.security;
    let proxy = &context.config.security.proxy;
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

async fn authenticate_header(security: &Arc<Security>, credentials: &str, origin: Origin) -> Result<Caller> {
    let (scheme, token) = credentials.split_once(' ').unwrap_or_default();
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    if is_bearer && token.trim().starts_with(KEY_PREFIX) {
        let connection = budget::connection();
        return Ok(security.log_in_with_api_key(token.trim(), origin, &connection.api_key).await?);
    }
    if is_bearer && let Some(provider) = &security.provider {
        return sign_on(security, provider.bearer(token.trim()).await, origin, "a bearer token").await;
    }

    let is_basic = scheme.eq_ignore_ascii_case("basic");
    let decoded = if is_basic { STANDARD.decode(token.trim()).ok() } else { None };
    let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let Some((user, password)) = decoded.split_once(':') else {
        let reason = "invalid Authorization header; use Basic with user:password, or Bearer with an API key \
             or a token from the provider in [security.oidc]";
        return Err(security.reject_login("", origin, reason).into());
    };

    log_in(security, user, PasswordHash::new(password), origin).await
}

pub async fn log_in(
    security: &Arc<Security>,
    user: &str,
    password: PasswordHash,
    origin: Origin,
) -> Result<Caller> {
    let began = clock::now();
    let outcome = security.log_in(user, PasswordProof::Password(password), origin);
    if outcome.is_err() {
        LoginError::delay(began).await;
    }
    Ok(outcome?)
}

/// Logs in the user that the single sign-on provider authenticated.
pub async fn sign_on(
    security: &Arc<Security>,
    oidc_user: Result<OidcUser, SignOnError>,
    origin: Origin,
    method: &str,
) -> Result<Caller> {
    match oidc_user {
        Ok(user) => Ok(security.log_in_from_provider(user, origin, method).await??),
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
