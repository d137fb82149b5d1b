//! Handlers for `/api/v1/session`: the current user, browser login and logout, and single sign-on.
//!
//! The session cookie is `HttpOnly` and `SameSite=Strict`.

use crate::{
    AppState, HttpContext,
    access::{self, SESSION_COOKIE},
    arguments::{Json, QueryParams, SecretBody},
    error::{ApiError, Result},
};
use axum::{
    extract::{Extension, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header},
    response::{AppendHeaders, IntoResponse, Redirect, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tollgate_api_http::{
    route,
    routing::{Locality, Properties, Requirement, RetrySafety, Route, Routes},
};
use tollgate_node::security::{
    self, Caller,
    accounts::Change,
    oidc::{self, CALLBACK, Provider},
};
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_registry::privileges::Permission;
use utoipa::{IntoParams, ToSchema};

/// The cookie that holds the secret and the redirect target of a pending single sign-on.
const SIGN_ON_COOKIE: &str = "tollgate_sign_on";
const SIGN_ON_MAX_S: u32 = 600;

type SetCookie = AppendHeaders<[(HeaderName, String); 1]>;

/// The properties of the routes that a browser visits during single sign-on.
const SIGN_ON: Properties = Properties {
    is_link_target: true,
    ..Properties::new(Requirement::Public, Locality::Leader, RetrySafety::Retry)
};

pub(crate) fn routes() -> Routes {
    vec![
        route!(get_session, OptionalLogin, AnyNode, Retry),
        route!(log_in, Public, Leader, Retry),
        route!(log_out, OptionalLogin, Leader, Retry),
        route!(change_password, Login, Leader, Retry),
        route!(begin_sign_on, SIGN_ON),
        // Providers add query parameters of their own, which must be ignored (RFC 6749, section 4.1.2).
        Route::undocumented(Some(Method::GET), CALLBACK, finish_sign_on, SIGN_ON),
    ]
}

/// Returns a `Set-Cookie` header. `seconds` is the cookie's lifetime; with `None`, it lasts until the browser
/// closes.
fn set_cookie(context: &HttpContext, name: &str, value: &str, seconds: Option<u32>) -> SetCookie {
    let secure = if context.config.is_encrypted() { "; Secure" } else { "" };
    let age = seconds.map(|seconds| format!("; Max-Age={seconds}")).unwrap_or_default();

    // The identity provider redirects back from another site, and that request needs the sign-on cookie.
    let same_site = if name == SIGN_ON_COOKIE { "Lax" } else { "Strict" };
    let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite={same_site}{secure}{age}");
    AppendHeaders([(header::SET_COOKIE, cookie)])
}

/// The current user and the server's login options.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct SessionInfo {
    /// Null for an anonymous client.
    #[schema(required)]
    pub user: Option<String>,
    pub roles: Vec<String>,
    /// The permissions that the roles grant or imply.
    pub permissions: Vec<String>,
    /// Whether authentication is enabled.
    pub login_required: bool,
    /// Whether OpenID Connect is configured.
    pub single_sign_on: bool,
    /// The name of the cell, if the cluster holds only some of the keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
}

fn describe(context: &HttpContext, caller: &Caller) -> Json<SessionInfo> {
    let permissions = Permission::ALL.into_iter().filter(|&permission| caller.privileges().has(permission));
    Json(SessionInfo {
        user: caller.name().map(str::to_string),
        roles: caller.privileges().roles().to_vec(),
        permissions: permissions.map(|permission| permission.to_string()).collect(),
        login_required: !context.security.is_auth_disabled(),
        single_sign_on: context.security.provider.is_some(),
        cell: context.router.ring().cell().map(|cell| cell.name.clone()),
    })
}

/// Get the current user and their permissions
#[utoipa::path(get, path = "/api/v1/session", tag = "session",
    responses((status = 200, description = "The current user", body = SessionInfo)))]
async fn get_session(State(context): AppState, Extension(caller): Extension<Caller>) -> Json<SessionInfo> {
    describe(&context, &caller)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LoginRequest {
    user: String,
    #[schema(format = Password)]
    password: String,
}

/// Log in and start a browser session
#[utoipa::path(post, path = "/api/v1/session", tag = "session",
    request_body = LoginRequest,
    responses((status = 200, description = "The user, and a session cookie", body = SessionInfo)))]
async fn log_in(
    State(context): AppState,
    Extension(anonymous): Extension<Caller>,
    SecretBody(LoginRequest { user, password }): SecretBody<LoginRequest>,
) -> Result<(SetCookie, Json<SessionInfo>)> {
    let caller =
        access::log_in(&context.security, &user, PasswordHash::new(&password), anonymous.origin).await?;
    let cookie = context.security.begin_session(&caller).await?;
    Ok((set_cookie(&context, SESSION_COOKIE, &cookie, None), describe(&context, &caller)))
}

/// Log out of a browser session
#[utoipa::path(delete, path = "/api/v1/session", tag = "session",
    responses((status = 200, description = "The session has ended", body = SessionInfo)))]
async fn log_out(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<(SetCookie, Json<SessionInfo>)> {
    if let Some(cookie) = access::cookie(&headers, SESSION_COOKIE)
        && caller.name().is_some()
    {
        context.security.end_session(&caller, cookie).await?;
    }
    let response = describe(&context, &context.security.anonymous(caller.origin));
    Ok((set_cookie(&context, SESSION_COOKIE, "", Some(0)), response))
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    /// The current password.
    #[schema(format = Password)]
    pub old: String,
    /// The new password, with at least 12 characters.
    #[schema(format = Password)]
    pub new: String,
}

/// Change your password
///
/// This ends all your sessions. A calling browser gets a new session.
#[utoipa::path(post, path = "/api/v1/session/password", tag = "session",
    request_body = PasswordChange,
    responses((status = 200, description = "The password was changed", body = SessionInfo)))]
async fn change_password(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    SecretBody(PasswordChange { old, new }): SecretBody<PasswordChange>,
) -> Result<(Option<SetCookie>, Json<SessionInfo>)> {
    let security = &context.security;
    let no_users = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this node has no users; create one with `tollgate user add`",
        )
    };
    let name = caller.name().ok_or_else(no_users)?.to_string();
    let verified = access::log_in(security, &name, PasswordHash::new(&old), caller.origin).await;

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
    let change =
        Change::PutUser { name, is_new: false, verifier: Some(verifier), roles: None, disabled: None };
    security.administer(&caller, change, subject).await?;

    let cookie = match access::cookie(&headers, SESSION_COOKIE) {
        Some(_) => Some(set_cookie(&context, SESSION_COOKIE, &security.begin_session(&caller).await?, None)),
        None => None,
    };
    Ok((cookie, describe(&context, &caller)))
}

fn provider(context: &HttpContext) -> Result<&Arc<Provider>> {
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

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Destination {
    /// The console page to open after the login.
    next: Option<String>,
}

/// Start single sign-on
#[utoipa::path(get, path = "/api/v1/session/oidc", tag = "session",
    params(Destination),
    responses((status = 303, description = "A redirect to the identity provider")))]
async fn begin_sign_on(
    State(context): AppState,
    QueryParams(Destination { next }): QueryParams<Destination>,
) -> Result<Response> {
    let secret = security::random_secret();
    let url = provider(&context)?.login_url(&secret).await;
    let url = url.map_err(|error| ApiError::unavailable("unavailable", error.to_string()))?;
    let location = HeaderValue::try_from(url).map_err(|_| {
        ApiError::internal("the identity provider's authorization_endpoint is not a valid URL")
    })?;
    let cookie = format!("{secret}.{}", URL_SAFE_NO_PAD.encode(console_page(next.as_deref())));
    let cookie = set_cookie(&context, SIGN_ON_COOKIE, &cookie, Some(SIGN_ON_MAX_S));

    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, location)], cookie).into_response())
}

#[derive(Deserialize)]
struct Callback {
    code: Option<String>,
    state: Option<String>,
    error: Option<String>,
}

async fn finish_sign_on(
    State(context): AppState,
    Extension(anonymous): Extension<Caller>,
    headers: HeaderMap,
    QueryParams(Callback { code, state, error }): QueryParams<Callback>,
) -> Result<Response> {
    let security = &context.security;
    let provider = provider(&context)?;
    let pending = access::cookie(&headers, SIGN_ON_COOKIE).and_then(|cookie| cookie.split_once('.'));
    let rejected = || {
        let reason = "the identity provider rejected the login, or the login was not started in this browser; log \
             in again";
        security.reject_login("", anonymous.origin, reason)
    };
    let (secret, next) = pending.ok_or_else(rejected)?;
    if error.is_some() {
        let reason =
            format!("the identity provider rejected the login with {}", oidc::error_code(error.as_deref()));
        return Err(security.reject_login("", anonymous.origin, &reason).into());
    }

    let code = code.ok_or_else(rejected)?;
    let state = state.ok_or_else(rejected)?;

    let oidc_user = provider.finish_login(secret, &state, &code).await;
    let caller = access::sign_on(security, oidc_user, anonymous.origin, "single sign-on").await?;
    let next = URL_SAFE_NO_PAD.decode(next).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let session = set_cookie(&context, SESSION_COOKIE, &security.begin_session(&caller).await?, None);
    let redirect = Redirect::to(console_page(next.as_deref()));
    Ok((set_cookie(&context, SIGN_ON_COOKIE, "", Some(0)), session, redirect).into_response())
}
