//! Handlers for `/api/v1/users`, `/api/v1/roles` and `/api/v1/audit`. Responses never include passwords or
//! password verifiers.

use crate::{
    HttpContext,
    arguments::{JsonBody, QueryParams, SecretBody, ok},
    error::ApiError,
};
use axum::{
    Router,
    extract::{Extension, Path, State},
    response::Response,
    routing::{get, post},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tollgate_node::{
    calls::system,
    security::{
        self, Caller,
        accounts::{Accounts, Change},
    },
};
use tollgate_procedures::builtin::audit::{self, AuditRead};
use tollgate_registry::privileges::{Grant, Permission};

const DEFAULT_AUDIT_LIMIT: u64 = 100;

type AppState = State<Arc<HttpContext>>;
type CurrentCaller = Extension<Caller>;

pub(crate) fn routes() -> Router<Arc<HttpContext>> {
    Router::new()
        .route("/api/v1/users", get(users))
        .route("/api/v1/users/{name}", post(put_user).delete(remove_user))
        .route("/api/v1/roles", get(roles))
        .route("/api/v1/roles/{name}", post(put_role).delete(remove_role))
        .route("/api/v1/audit", get(audit_log))
}

fn user(accounts: &Accounts, name: &str) -> Json {
    accounts.users.get(name).map_or(json!({ "name": name, "removed": true }), |user| {
        json!({
            "name": name,
            "id": (!user.is_configured).then_some(user.id),
            "roles": user.roles,
            "disabled": user.disabled,
            "has_password": user.verifier.is_some(),
            "configured": user.is_configured,
        })
    })
}

fn role(accounts: &Accounts, name: &str) -> Json {
    accounts.grants_of(name).map_or(
        json!({ "name": name, "removed": true }),
        |grants| json!({ "name": name, "grants": grants, "built_in": !accounts.roles.contains_key(name) }),
    )
}

async fn users(State(context): AppState) -> Result<Response, ApiError> {
    let accounts = context.security.accounts();
    ok(&json!({ "users": accounts.users.keys().map(|name| user(&accounts, name)).collect::<Json>() }))
}

async fn roles(State(context): AppState) -> Result<Response, ApiError> {
    let accounts = context.security.accounts();
    ok(&json!({
        "roles": accounts.role_names().map(|name| role(&accounts, name)).collect::<Json>(),
        "permissions": Permission::ALL.map(|permission| permission.to_string()),
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserChange {
    password: Option<String>,
    roles: Option<Vec<String>>,
    disabled: Option<bool>,
}

async fn put_user(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
    SecretBody(UserChange { password, roles, disabled }): SecretBody<UserChange>,
) -> Result<Response, ApiError> {
    let verifier = match password {
        Some(password) => Some(security::new_verifier(password).await?),
        None => None,
    };
    let changes = [
        Some(
            if context.security.accounts().users.contains_key(&name) { "changed" } else { "created" }
                .to_string(),
        ),
        verifier.is_some().then(|| "password set".to_string()),
        roles.as_ref().map(|roles| format!("roles [{}]", roles.join(", "))),
        disabled.map(|is_disabled| if is_disabled { "disabled" } else { "enabled" }.to_string()),
    ];
    let subject = format!("user {name}: {}", changes.into_iter().flatten().collect::<Vec<_>>().join(", "));
    let change = Change::PutUser { name: name.clone(), verifier, roles, disabled };
    context.security.administer(&caller, change, subject).await?;
    ok(&user(&context.security.accounts(), &name))
}

async fn remove_user(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    context
        .security
        .administer(&caller, Change::RemoveUser(name.clone()), format!("user {name}: removed"))
        .await?;
    ok(&user(&context.security.accounts(), &name))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleChange {
    grants: Vec<Grant>,
}

async fn put_role(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
    JsonBody(RoleChange { grants }): JsonBody<RoleChange>,
) -> Result<Response, ApiError> {
    let grant_names: Vec<String> = grants.iter().cloned().map(String::from).collect();
    let subject = format!("role {name}: grants [{}]", grant_names.join(", "));
    context.security.administer(&caller, Change::PutRole(name.clone(), grants), subject).await?;
    ok(&role(&context.security.accounts(), &name))
}

async fn remove_role(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    context
        .security
        .administer(&caller, Change::RemoveRole(name.clone()), format!("role {name}: removed"))
        .await?;
    ok(&role(&context.security.accounts(), &name))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    from: Option<u64>,
    limit: Option<u64>,
}

async fn audit_log(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    QueryParams(page): QueryParams<Page>,
) -> Result<Response, ApiError> {
    caller.audit_personal_read(audit::STREAM);
    context.security.audit.flush().await;
    let read = AuditRead { from: page.from, limit: page.limit.unwrap_or(DEFAULT_AUDIT_LIMIT).max(1) };
    ok(&json!({ "rows": system::call(&context.router, Some(0), read).await? }))
}
