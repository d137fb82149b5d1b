//! `/api/v1/session`: who asks, and how a browser logs in and out. Its cookie is kept from scripts, and is
//! not sent with what other sites' pages ask for.

use crate::{
    HttpContext,
    access::{self, SESSION_COOKIE},
    arguments::{Options, SecretBody, ok},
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

/// Has the secret of a single sign-on that is under way, and where it leads.
const SIGN_ON_COOKIE: &str = "tollgate_sign_on";
const SIGN_ON_MAX_S: u32 = 600;

type Node = State<Arc<HttpContext>>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    Router::new()
        .route("/api/v1/session", get(show).post(begin).delete(end))
        .route("/api/v1/session/password", post(change_password))
        .route("/api/v1/session/oidc", get(begin_sign_on))
        .route(CALLBACK, get(finish_sign_on))
}

/// `seconds`: how long the browser keeps it; without them, until it is closed.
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
        .append(header::SET_COOKIE, HeaderValue::try_from(cookie).expect("it is made of base64"));
    response
}

fn describe(context: &HttpContext, caller: &Caller) -> Result<Response, ApiError> {
    let permissions = Permission::ALL.into_iter().filter(|&permission| caller.rights().has(permission));
    ok(&json!({
        "user": caller.name(),
        "roles": caller.rights().roles(),
        "permissions": permissions.map(|permission| permission.to_string()).collect::<Vec<_>>(),
        "login_required": !context.security.is_open(),
        "single_sign_on": context.security.provider.is_some(),
    }))
}

async fn show(State(context): Node, Extension(caller): Extension<Caller>) -> Result<Response, ApiError> {
    describe(&context, &caller)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Credentials {
    user: String,
    password: String,
}

async fn begin(
    State(context): Node,
    Extension(nobody): Extension<Caller>,
    SecretBody(Credentials { user, password }): SecretBody<Credentials>,
) -> Result<Response, ApiError> {
    let caller = access::log_in(&context.security, &user, PasswordHash::of(&password), nobody.origin).await?;
    let cookie = context.security.begin_session(&caller).await?;
    Ok(with_cookie(&context, describe(&context, &caller)?, SESSION_COOKIE, &cookie, None))
}

async fn end(
    State(context): Node,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if let Some(cookie) = access::cookie(&headers, SESSION_COOKIE).filter(|_| caller.name().is_some()) {
        context.security.end_session(&caller, cookie).await?;
    }
    let nobody = describe(&context, &context.security.anonymous(caller.origin))?;
    Ok(with_cookie(&context, nobody, SESSION_COOKIE, "", Some(0)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Passwords {
    old: String,
    new: String,
}

/// All sessions of the user end; a browser that asks gets a new one.
async fn change_password(
    State(context): Node,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    SecretBody(Passwords { old, new }): SecretBody<Passwords>,
) -> Result<Response, ApiError> {
    let security = &context.security;
    let nobody = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this node has no users: `tollgate user add` makes one",
        )
    };
    let name = caller.name().ok_or_else(nobody)?.to_string();
    let proven = access::log_in(security, &name, PasswordHash::of(&old), caller.origin).await;
    // A 401 would tell the console that its session has ended.
    proven.map_err(|error| match error.status {
        StatusCode::UNAUTHORIZED => ApiError::parameter("old", "this is not the present password"),
        _ => error,
    })?;
    if old == new {
        return Err(ApiError::parameter("new", "this is the present password"));
    }
    let verifier = security::new_verifier(new)
        .await
        .map_err(|refusal| ApiError::parameter("new", refusal.to_string()))?;
    let subject = format!("user {name}: a new password");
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
    let none = || {
        ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "there is no single sign-on: the configuration has no [security.oidc]",
        )
    };
    context.security.provider.as_ref().ok_or_else(none)
}

/// A login leads to a page of the console, and to no other site.
fn console_page(wanted: Option<&str>) -> &str {
    let is_page = |page: &&str| {
        page.starts_with("/console/")
            && page.len() <= 1024
            && page.bytes().all(|byte| byte.is_ascii_graphic())
    };
    wanted.filter(is_page).unwrap_or("/console/")
}

#[derive(Deserialize)]
struct Destination {
    next: Option<String>,
}

async fn begin_sign_on(
    State(context): Node,
    Options(Destination { next }): Options<Destination>,
) -> Result<Response, ApiError> {
    let secret = security::random_text();
    let url = provider(&context)?.login_url(&secret).await;
    let url = url.map_err(|error| ApiError::unavailable("unavailable", error.to_string()))?;
    let location = HeaderValue::try_from(url)
        .map_err(|_| ApiError::internal("the provider's authorization_endpoint is no URL"))?;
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
    State(context): Node,
    Extension(nobody): Extension<Caller>,
    headers: HeaderMap,
    Options(Callback { code, state }): Options<Callback>,
) -> Result<Response, ApiError> {
    let (security, provider) = (&context.security, provider(&context)?);
    let begun = access::cookie(&headers, SIGN_ON_COOKIE).and_then(|cookie| cookie.split_once('.'));
    let (Some((secret, next)), Some(code), Some(state)) = (begun, code, state) else {
        let reason =
            "the provider has refused the login, or it was not begun in this browser: begin it again";
        return Err(security.refuse("", nobody.origin, reason).into());
    };
    let person = provider.finish_login(secret, &state, &code).await;
    let caller = access::sign_on(security, person, nobody.origin, "single sign-on")?;
    let next = URL_SAFE_NO_PAD.decode(next).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let response = Redirect::to(console_page(next.as_deref())).into_response();
    let response = with_cookie(&context, response, SIGN_ON_COOKIE, "", Some(0));
    Ok(with_cookie(&context, response, SESSION_COOKIE, &security.begin_session(&caller).await?, None))
}
