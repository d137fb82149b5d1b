//! Handlers for `/api/v1/session`: the current user, browser login and logout, and single sign-on.
//!
//! The session cookie is `HttpOnly` and `SameSite=Strict`.

use crate::{
    HttpContext,
    access::{self, SESSION_COOKIE},
    arguments::{QueryParams, SecretBody, ok},
    error::ApiError,
};
use axum::{
    Router,
    extract::{Extension, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use tollgate_node::security::{
    self, Caller,
    accounts::Change,
    oidc::{CALLBACK, Provider},
};
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_registry::privileges::Permission;

/// The cookie that holds the secret and the redirect target of a pending single sign-on.
const SIGN_ON_COOKIE: &str = "tollgate_sign_on";
const SIGN_ON_MAX_S: u32 = 600;

type AppState = State<Arc<HttpContext>>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    Router::new()
        .route("/api/v1/session", get(show).post(log_in).delete(log_out))
        .route("/api/v1/session/password", post(change_password))
        .route("/api/v1/session/oidc", get(begin_sign_on))
        .route(CALLBACK, get(finish_sign_on))
}

/// Adds a `Set-Cookie` header. `seconds` is the cookie's lifetime; with `None`, it lasts until the browser
/// closes.
fn with_cookie(
    context: &HttpContext,
    mut response: Response,
    name: &str,
    value: &str,
    seconds: Option<u32>,
) -> Response {
    let secure = if context.config.is_encrypted() { "; Secure" } else { "" };
    let age = seconds.map(|seconds| format!("; Max-Age={seconds}")).unwrap_or_default();
    // The identity provider redirects back from another site, and that request needs the sign-on cookie.
    let same_site = if name == SIGN_ON_COOKIE { "Lax" } else { "Strict" };
    let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite={same_site}{secure}{age}");
    response
        .headers_mut()
        .append(header::SET_COOKIE, HeaderValue::try_from(cookie).expect("cookie values are base64"));
    response
}

fn describe(context: &HttpContext, caller: &Caller) -> Result<Response, ApiError> {
    let permissions = Permission::ALL.into_iter().filter(|&permission| caller.privileges().has(permission));
    ok(&json!({
        "user": caller.name(),
        "roles": caller.privileges().roles(),
        "permissions": permissions.map(|permission| permission.to_string()).collect::<Vec<_>>(),
        "login_required": !context.security.is_auth_disabled(),
        "single_sign_on": context.security.provider.is_some(),
    }))
}

async fn show(State(context): AppState, Extension(caller): Extension<Caller>) -> Result<Response, ApiError> {
    describe(&context, &caller)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Credentials {
    user: String,
    password: String,
}

async fn log_in(
    State(context): AppState,
    Extension(anonymous): Extension<Caller>,
    SecretBody(Credentials { user, password }): SecretBody<Credentials>,
) -> Result<Response, ApiError> {
    let caller =
        access::log_in(&context.security, &user, PasswordHash::of(&password), anonymous.origin).await?;
    let cookie = context.security.begin_session(&caller).await?;
    Ok(with_cookie(&context, describe(&context, &caller)?, SESSION_COOKIE, &cookie, None))
}

async fn log_out(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if let Some(cookie) = access::cookie(&headers, SESSION_COOKIE).filter(|_| caller.name().is_some()) {
        context.security.end_session(&caller, cookie).await?;
    }
    let response = describe(&context, &context.security.anonymous(caller.origin))?;
    Ok(with_cookie(&context, response, SESSION_COOKIE, "", Some(0)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Passwords {
    old: String,
    new: String,
}

/// Changes the caller's password, which ends all their sessions. A calling browser gets a new session.
async fn change_password(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    SecretBody(Passwords { old, new }): SecretBody<Passwords>,
) -> Result<Response, ApiError> {
    let security = &context.security;
    let no_users = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this node has no users; create one with `tollgate user add`",
        )
    };
    let name = caller.name().ok_or_else(no_users)?.to_string();
    let verified = access::log_in(security, &name, PasswordHash::of(&old), caller.origin).await;
    // The console would interpret a 401 as an expired session.
    verified.map_err(|error| match error.status {
        StatusCode::UNAUTHORIZED => ApiError::parameter("old", "the current password is incorrect"),
        _ => error,
    })?;
    if old == new {
        return Err(ApiError::parameter("new", "the new password must differ from the current password"));
    }
    let verifier =
        security::new_verifier(new).await.map_err(|error| ApiError::parameter("new", error.to_string()))?;
    let subject = format!("user {name}: password set");
    let change = Change::PutUser { name, verifier: Some(verifier), roles: None, disabled: None };
    security.administer(&caller, change, subject).await?;
    let response = describe(&context, &caller)?;
    Ok(match access::cookie(&headers, SESSION_COOKIE) {
        Some(_) => {
            with_cookie(&context, response, SESSION_COOKIE, &security.begin_session(&caller).await?, None)
        }
        None => response,
    })
}

fn provider(context: &HttpContext) -> Result<&Arc<Provider>, ApiError> {
    let not_configured = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "single sign-on is not configured; add a [security.oidc] section",
        )
    };
    context.security.provider.as_ref().ok_or_else(not_configured)
}

/// Returns the redirect target after login. Only console pages are allowed, to prevent open redirects.
fn console_page(requested: Option<&str>) -> &str {
    let is_page = |page: &&str| {
        page.starts_with("/console/")
            && page.len() <= 1024
            && page.bytes().all(|byte| byte.is_ascii_graphic())
    };
    requested.filter(is_page).unwrap_or("/console/")
}

#[derive(Deserialize)]
struct Destination {
    next: Option<String>,
}

async fn begin_sign_on(
    State(context): AppState,
    QueryParams(Destination { next }): QueryParams<Destination>,
) -> Result<Response, ApiError> {
    let secret = security::random_secret();
    let url = provider(&context)?.login_url(&secret).await;
    let url = url.map_err(|error| ApiError::unavailable("unavailable", error.to_string()))?;
    let location = HeaderValue::try_from(url).map_err(|_| {
        ApiError::internal("the identity provider's authorization_endpoint is not a valid URL")
    })?;
    let cookie = format!("{secret}.{}", URL_SAFE_NO_PAD.encode(console_page(next.as_deref())));
    let response = (StatusCode::SEE_OTHER, [(header::LOCATION, location)]).into_response();
    Ok(with_cookie(&context, response, SIGN_ON_COOKIE, &cookie, Some(SIGN_ON_MAX_S)))
}

#[derive(Deserialize)]
struct Callback {
    code: Option<String>,
    state: Option<String>,
}

async fn finish_sign_on(
    State(context): AppState,
    Extension(anonymous): Extension<Caller>,
    headers: HeaderMap,
    QueryParams(Callback { code, state }): QueryParams<Callback>,
) -> Result<Response, ApiError> {
    let (security, provider) = (&context.security, provider(&context)?);
    let pending = access::cookie(&headers, SIGN_ON_COOKIE).and_then(|cookie| cookie.split_once('.'));
    let (Some((secret, next)), Some(code), Some(state)) = (pending, code, state) else {
        let reason = "the identity provider rejected the login, or the login was not started in this browser; log \
             in again";
        return Err(security.reject_login("", anonymous.origin, reason).into());
    };
    let oidc_user = provider.finish_login(secret, &state, &code).await;
    let caller = access::sign_on(security, oidc_user, anonymous.origin, "single sign-on")?;
    let next = URL_SAFE_NO_PAD.decode(next).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let response = Redirect::to(console_page(next.as_deref())).into_response();
    let response = with_cookie(&context, response, SIGN_ON_COOKIE, "", Some(0));
    Ok(with_cookie(&context, response, SESSION_COOKIE, &security.begin_session(&caller).await?, None))
}
