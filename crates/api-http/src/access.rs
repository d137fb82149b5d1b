//! Who sends a request, and what each path takes of him (docs/operations/security.md). A path that is not named here
//! takes ADMIN, so a new route is closed until somebody has thought about it. The node that answers a request
//! asks here; one that passes it on only says where it came from. It never knows: what a request does.

use crate::{HttpContext, error::ApiError, schemas, volt_json};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::{fmt, sync::Arc};
use tollgate_config::ProxyConfig;
use tollgate_node::{
    ports::client::ClientIdentity,
    security::{
        Caller, LoginError, Origin, PasswordProof, Security,
        oidc::{OidcUser, SignOnError},
        subject,
    },
};
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_registry::privileges::Permission;
use tollgate_rules::{casework::masking, model};
use tollgate_schema::mask;

pub(crate) const SESSION_COOKIE: &str = "tollgate_session";

/// The authentication and authorization that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// No authentication is attempted.
    Nothing,
    /// A client without credentials proceeds anonymously.
    Nobody,
    /// Any authenticated user. The handler may check further permissions.
    Login,
    Read(Permission),
    /// Requires the permission, and is recorded in the audit trail.
    Change(Permission),
}

pub(crate) fn need(method: &Method, path: &str) -> Requirement {
    use {Permission::*, Requirement::*};
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    // The schema registry ignores trailing slashes.
    let path = if schemas::is_at(path) { path.trim_end_matches('/') } else { path };
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let ["api", "v1", parts @ ..] = &parts[..] else {
        return match parts[..] {
            [""] | ["console", ..] => Nothing,
            ["metrics"] => Read(Monitor),
            ["mcp"] => Read(SqlRead),
            ["openapi.json"] => Login,
            // Its fields may have the user and the password.
            _ if volt_json::is_at(path) => Nobody,
            ["subjects", _, "versions"] if *method == Method::POST => Change(StreamWrite),
            ["subjects", _] | ["compatibility", ..] if *method == Method::POST => Login,
            _ if schemas::is_at(path) && is_read => Login,
            _ => Change(Admin),
        };
    };
    match (is_read, parts) {
        (_, ["health"] | ["session", "oidc", ..]) => Nothing,
        (_, ["session"]) if *method == Method::POST => Nothing,
        (_, ["session"]) => Nobody,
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
        (_, ["packs", _, "pull"]) => Read(Decisions),
        (_, ["packs", _, "check" | "diff" | "backtest" | "report"]) => Read(Rules),
        (_, ["packs", _] | ["packs", _, "shadow" | "rollback"] | ["packs", _, "policies", _, "run"]) => {
            Change(Rules)
        }
        (true, ["lists", ..] | ["packs", _, "ledgers" | "policies", ..]) => Read(Review),
        (false, ["lists", ..] | ["packs", _, "ledgers" | "policies", ..]) => Change(Review),
        // Whoever can have every number's token made can tell each token's number.
        (_, ["tokens"]) => Read(Personal),
        // Each statement is checked and recorded where it is run.
        (_, ["sql"]) => Read(SqlRead),
        (_, ["audit"]) => Read(Audit),
        // Their changes are recorded by their own transactions.
        (_, ["users" | "roles", ..]) => Read(Admin),
        _ => Change(Admin),
    }
}

/// A request as the audit trail names it. Auditors may see no personal value, and nothing says whose key a
/// refused request has, so every key is masked where some are personal.
pub(crate) struct Action<'a> {
    pub(crate) context: &'a HttpContext,
    pub(crate) method: &'a Method,
    pub(crate) path: &'a str,
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<&str> = self.path.split('/').take(10).collect();
        let key_at = match parts[..] {
            ["", "api", "v1", "decisions", "summary"] => None,
            ["", "api", "v1", "decisions", "about", _, ..] => Some(5),
            ["", "api", "v1", "decisions", _, ..] => Some(4),
            ["", "api", "v1", "packs", _, "ledgers", _, _, ..] => Some(7),
            _ => None,
        };
        let has_tokens =
            || self.context.router.registry().policies().iter().any(|policy| policy.has_tokens());
        let token_at = key_at.filter(|at| *at != 4 && has_tokens());
        let key_at = key_at.filter(|_| {
            let registry = self.context.router.registry();
            registry
                .policies()
                .iter()
                .any(|policy| masking::has_personal_key_or_id(policy, registry.catalog()))
        });
        let shown = |(at, part): (usize, &&str)| match key_at == Some(at) {
            true => mask::text(part),
            // A tokenized value can be shorter than a card number, such as a phone number.
            false if token_at == Some(at) && may_be_untokenized(part) => mask::text(part),
            false => format!("{:.100}", subject::redact(format!("{part:.300}"))),
        };
        write!(f, "{} {}", self.method, parts.iter().enumerate().map(shown).collect::<Vec<_>>().join("/"))
    }
}

fn may_be_untokenized(key: &str) -> bool {
    !model::is_token(key) && key.bytes().filter(u8::is_ascii_digit).count() >= 7
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

fn is_proxy(proxy: &ProxyConfig, voucher: &ClientIdentity) -> bool {
    proxy.addresses.contains(&voucher.address.ip().to_canonical())
}

/// A trusted proxy has put its client last; what stands before that, the client may have made up.
pub(crate) fn origin(context: &HttpContext, headers: &HeaderMap, voucher: &ClientIdentity) -> Origin {
    let forwarded = || {
        let line = headers.get_all("x-forwarded-for").into_iter().next_back()?;
        line.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
    };
    let client = is_proxy(&context.config.security.proxy, voucher).then(forwarded).flatten();
    Origin::new("http", client.unwrap_or(voucher.address.ip()))
}

/// By the first of these that a request has: a proxy's word, `Authorization`, a session, a certificate.
/// `None`: it has none.
pub(crate) async fn identify(
    context: &HttpContext,
    headers: &HeaderMap,
    voucher: &ClientIdentity,
) -> Result<Option<Caller>, ApiError> {
    let (security, proxy) = (&context.security, &context.config.security.proxy);
    let origin = origin(context, headers, voucher);
    let caller = if !proxy.user_header.is_empty() && headers.contains_key(&proxy.user_header) {
        // A proxy that adds its header to the client's has not vouched for the client's.
        let is_single = |name: &str| name.is_empty() || headers.get_all(name).iter().count() <= 1;
        if !(is_proxy(proxy, voucher) && is_single(&proxy.user_header) && is_single(&proxy.groups_header)) {
            let reason =
                format!("{} is taken only from security.proxy.addresses, and only once", proxy.user_header);
            return Err(security.refuse("", origin, &reason).into());
        }
        let groups = text(headers, &proxy.groups_header).unwrap_or_default().split(',').map(str::trim);
        security.log_in_external(
            text(headers, &proxy.user_header).unwrap_or_default(),
            groups,
            origin,
            "a proxy",
        )?
    } else if let Some(credentials) = text(headers, "authorization") {
        authorize(security, credentials, origin).await?
    } else if let Some(cookie) = cookie(headers, SESSION_COOKIE) {
        security.resume_session(cookie, origin).await?
    } else if let Some(simulator) = security.simulator(voucher, origin) {
        simulator
    } else if let Some(user) = &voucher.user {
        security.log_in_vouched(user, voucher.user_id, origin)?
    } else {
        return Ok(None);
    };
    Ok(Some(caller))
}

async fn authorize(security: &Arc<Security>, credentials: &str, origin: Origin) -> Result<Caller, ApiError> {
    let (scheme, token) = credentials.split_once(' ').unwrap_or_default();
    if let Some(provider) = security.provider.as_ref().filter(|_| scheme.eq_ignore_ascii_case("bearer")) {
        return sign_on(security, provider.bearer(token.trim()).await, origin, "a bearer token");
    }
    let decoded = STANDARD.decode(token.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"));
    let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let Some((user, password)) = decoded.split_once(':') else {
        let reason = "Authorization must be Basic with user:password, or Bearer where [security.oidc] is set";
        return Err(security.refuse("", origin, reason).into());
    };
    log_in(security, user, PasswordHash::of(password), origin).await
}

pub(crate) async fn log_in(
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

/// Lets in whom the provider of single sign-on has named.
pub(crate) fn sign_on(
    security: &Arc<Security>,
    person: Result<OidcUser, SignOnError>,
    origin: Origin,
    method: &str,
) -> Result<Caller, ApiError> {
    match person {
        Ok(OidcUser { name, groups }) => {
            Ok(security.log_in_external(&name, groups.iter().map(String::as_str), origin, method)?)
        }
        Err(SignOnError::Refused(reason)) => Err(security.refuse("", origin, &reason).into()),
        Err(error) => Err(ApiError::unavailable("unavailable", error.to_string())),
    }
}

pub(crate) fn login_required(security: &Security, origin: Origin) -> ApiError {
    security.refuse("", origin, "a request without a login");
    let text = "this node asks for a login: send a user and a password, as by `curl --user`; the tollgate command takes \
                them from TOLLGATE_USER and TOLLGATE_PASSWORD";
    ApiError::new(StatusCode::UNAUTHORIZED, "login_required", text)
}

/// What makes programs send their password. A browser would put a dialog of its own before the console's.
pub(crate) fn challenge(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_of_page =
        headers.contains_key(header::REFERER) || text(headers, "sec-fetch-dest") == Some("empty");
    (!is_of_page).then(|| HeaderValue::from_static("Basic realm=\"Tollgate\", charset=\"UTF-8\""))
}

#[cfg(test)]
mod tests {
    use super::{super::openapi::ENDPOINTS, *};

    #[test]
    fn only_health_the_console_and_the_login_are_open_to_strangers() {
        let open = ENDPOINTS.iter().filter(|(method, path, _)| {
            matches!(
                need(&method.to_uppercase().parse().unwrap(), path),
                Requirement::Nothing | Requirement::Nobody
            )
        });
        for (_, path, _) in open {
            let is_meant =
                ["/", "/console/", "/api/v1/health"].contains(path) || path.starts_with("/api/v1/session");
            assert!(is_meant || volt_json::is_at(path), "{path}");
        }
        for path in
            ["/api/v1/new", "/api/v1/health/x", "/api/v1/packs/p/erase", "/config", "/api/v1/admin/new"]
        {
            assert_eq!(need(&Method::POST, path), Requirement::Change(Permission::Admin), "{path}");
        }
    }
}
