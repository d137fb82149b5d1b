//! Handlers for `/api/v1/users`, `/api/v1/roles` and `/api/v1/audit`. Responses never include passwords or
//! password verifiers.

use crate::{
    AppState,
    arguments::{Json, JsonBody, QueryParams, SecretBody},
    error::{ApiError, Result},
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::{
    calls::system,
    security::{
        self, Caller,
        accounts::{Accounts, Change},
    },
};
use tollgate_procedures::builtin::audit::{self, AuditEvent, AuditRead, AuditRow};
use tollgate_registry::privileges::{Grant, Permission};
use utoipa::{IntoParams, ToSchema};

const DEFAULT_AUDIT_LIMIT: u64 = 100;

type CurrentCaller = Extension<Caller>;

pub(crate) fn routes() -> Routes {
    // Changes are declared as `Read` because they write their audit records in their own transactions.
    vec![
        route!(list_users, Read(Admin), Leader, Retry),
        route!(list_roles, Read(Admin), Leader, Retry),
        route!(set_user, Read(Admin), Leader, Retry),
        route!(remove_user, Read(Admin), Leader, Retry),
        route!(set_role, Read(Admin), Leader, Retry),
        route!(remove_role, Read(Admin), Leader, Retry),
        route!(read_audit_log, Read(Audit), Leader, Retry),
    ]
}

/// A user account.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct UserInfo {
    pub name: String,
    /// Distinguishes users that have had the same name. Null for a configured user.
    #[schema(required)]
    pub id: Option<i64>,
    pub roles: Vec<String>,
    pub disabled: bool,
    /// False if the user authenticates only with a certificate or single sign-on.
    pub has_password: bool,
    /// Whether the user is defined in the configuration file, and so cannot be changed at runtime.
    pub configured: bool,
}

/// A role and its grants.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RoleInfo {
    pub name: String,
    #[schema(value_type = Vec<String>)]
    pub grants: Vec<Grant>,
    /// Whether the role is built in or declared in the schema.
    pub built_in: bool,
}

/// The confirmation that a user, role or API key no longer exists.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RemovedAccount {
    pub name: String,
    /// Always true.
    pub removed: bool,
}

fn user(accounts: &Accounts, name: &str) -> Option<UserInfo> {
    accounts.users.get(name).map(|user| UserInfo {
        name: name.to_string(),
        id: (!user.is_configured).then_some(user.id),
        roles: user.roles.clone(),
        disabled: user.disabled,
        has_password: user.verifier.is_some(),
        configured: user.is_configured,
    })
}

fn role(accounts: &Accounts, name: &str) -> Option<RoleInfo> {
    let built_in = !accounts.roles.contains_key(name);
    Some(RoleInfo { name: name.to_string(), grants: accounts.grants_of(name)?, built_in })
}

fn removed_concurrently(name: &str) -> ApiError {
    ApiError::not_found(format!("{name} was saved, but another request has since removed it"))
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct UserList {
    /// The users, ordered by name.
    pub users: Vec<UserInfo>,
}

/// List users
#[utoipa::path(get, path = "/api/v1/users", tag = "accounts",
    responses((status = 200, description = "The users", body = UserList)))]
async fn list_users(State(context): AppState) -> Json<UserList> {
    let accounts = context.security.accounts();
    Json(UserList { users: accounts.users.keys().filter_map(|name| user(&accounts, name)).collect() })
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct RoleList {
    pub roles: Vec<RoleInfo>,
    /// The permissions that a role can be granted.
    pub permissions: Vec<String>,
}

/// List roles and available permissions
#[utoipa::path(get, path = "/api/v1/roles", tag = "accounts",
    responses((status = 200, description = "The roles", body = RoleList)))]
async fn list_roles(State(context): AppState) -> Json<RoleList> {
    let accounts = context.security.accounts();
    Json(RoleList {
        roles: accounts.role_names().filter_map(|name| role(&accounts, name)).collect(),
        permissions: Permission::ALL.iter().map(Permission::to_string).collect(),
    })
}

/// A new user, or changes to a user. Omitted fields keep their values.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// At least 12 characters.
    #[schema(format = Password)]
    pub password: Option<String>,
    /// The complete list of roles.
    pub roles: Option<Vec<String>>,
    pub disabled: Option<bool>,
    /// If true, the user must be new. If false, they must exist. The default is true if the request has both
    /// `password` and `roles`, and otherwise false.
    pub create: Option<bool>,
}

/// Create or update a user
///
/// Creating never overwrites a user, and an update never creates one.
#[utoipa::path(post, path = "/api/v1/users/{name}", tag = "accounts",
    params(("name" = String, Path, description = "The name of the user")),
    request_body = UserChange,
    responses((status = 200, description = "The user after the change", body = UserInfo)))]
async fn set_user(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
    SecretBody(UserChange { password, roles, disabled, create }): SecretBody<UserChange>,
) -> Result<Json<UserInfo>> {
    let is_new = create.unwrap_or(password.is_some() && roles.is_some());
    let verifier = match password {
        Some(password) => Some(security::new_verifier(password).await?),
        None => None,
    };

    let changes = [
        Some(if is_new { "created" } else { "changed" }.to_string()),
        verifier.is_some().then(|| "password set".to_string()),
        roles.as_ref().map(|roles| format!("roles [{}]", roles.join(", "))),
        disabled.map(|is_disabled| if is_disabled { "disabled" } else { "enabled" }.to_string()),
    ];
    let subject = format!("user {name}: {}", changes.into_iter().flatten().collect::<Vec<_>>().join(", "));

    let change = Change::PutUser { name: name.clone(), is_new, verifier, roles, disabled };
    context.security.administer(&caller, change, subject).await?;
    user(&context.security.accounts(), &name).map(Json).ok_or_else(|| removed_concurrently(&name))
}

/// Remove a user
#[utoipa::path(delete, path = "/api/v1/users/{name}", tag = "accounts",
    params(("name" = String, Path, description = "The name of the user")),
    responses((status = 200, description = "The user was removed", body = RemovedAccount)))]
async fn remove_user(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
) -> Result<Json<RemovedAccount>> {
    context
        .security
        .administer(&caller, Change::RemoveUser(name.clone()), format!("user {name}: removed"))
        .await?;
    Ok(Json(RemovedAccount { name, removed: true }))
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleChange {
    /// Permissions such as `SQLREAD`, `call:PROCEDURE`, `read:TOPIC` or `write:TOPIC`.
    #[schema(value_type = Vec<String>)]
    pub grants: Vec<Grant>,
    /// If true, the role must be new. If false, it must exist. By default, both are allowed.
    pub create: Option<bool>,
}

/// Create a role or replace its grants
#[utoipa::path(post, path = "/api/v1/roles/{name}", tag = "accounts",
    params(("name" = String, Path, description = "The name of the role")),
    request_body = RoleChange,
    responses((status = 200, description = "The role after the change", body = RoleInfo)))]
async fn set_role(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
    JsonBody(RoleChange { grants, create }): JsonBody<RoleChange>,
) -> Result<Json<RoleInfo>> {
    let grant_names: Vec<String> = grants.iter().cloned().map(String::from).collect();
    let subject = format!("role {name}: grants [{}]", grant_names.join(", "));
    let change = Change::PutRole { name: name.clone(), is_new: create, grants };
    context.security.administer(&caller, change, subject).await?;
    role(&context.security.accounts(), &name).map(Json).ok_or_else(|| removed_concurrently(&name))
}

/// Remove a role
#[utoipa::path(delete, path = "/api/v1/roles/{name}", tag = "accounts",
    params(("name" = String, Path, description = "The name of the role")),
    responses((status = 200, description = "The role was removed", body = RemovedAccount)))]
async fn remove_role(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    Path(name): Path<String>,
) -> Result<Json<RemovedAccount>> {
    context
        .security
        .administer(&caller, Change::RemoveRole(name.clone()), format!("role {name}: removed"))
        .await?;
    Ok(Json(RemovedAccount { name, removed: true }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Page {
    /// The serial number of the first row. By default, the latest rows are returned.
    from: Option<u64>,
    /// The maximum number of rows: 100 by default, and at most 1,000.
    limit: Option<u64>,
}

/// A row of the audit log.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct AuditLogRow {
    pub serial: u64,
    /// Microseconds since the Unix epoch.
    pub at_us: i64,
    /// The type of the event, such as `login`, `refusal` or `change`.
    pub kind: String,
    pub user_name: String,
    /// The port that the client used, its address, and the node that it connected to.
    pub origin: String,
    /// The description of the event.
    pub subject: String,
    /// The hash of the previous row.
    pub previous: String,
    /// The SHA-256 of the other fields.
    pub hash: String,
}

impl From<AuditLogRow> for AuditRow {
    fn from(row: AuditLogRow) -> AuditRow {
        let AuditLogRow { serial, at_us, kind, user_name, origin, subject, previous, hash } = row;
        AuditRow { serial, event: AuditEvent { at_us, kind, user_name, origin, subject }, previous, hash }
    }
}

impl From<AuditRow> for AuditLogRow {
    fn from(AuditRow { serial, event, previous, hash }: AuditRow) -> AuditLogRow {
        let AuditEvent { at_us, kind, user_name, origin, subject } = event;
        AuditLogRow { serial, at_us, kind, user_name, origin, subject, previous, hash }
    }
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct AuditLogPage {
    /// The rows, oldest first.
    pub rows: Vec<AuditLogRow>,
}

/// Read the audit log
#[utoipa::path(get, path = "/api/v1/audit", tag = "accounts",
    params(Page),
    responses((status = 200, description = "A page of the audit log", body = AuditLogPage)))]
async fn read_audit_log(
    State(context): AppState,
    Extension(caller): CurrentCaller,
    QueryParams(page): QueryParams<Page>,
) -> Result<Json<AuditLogPage>> {
    caller.audit_personal_read(audit::STREAM);
    context.security.audit.flush().await;

    let read = AuditRead { from: page.from, limit: page.limit.unwrap_or(DEFAULT_AUDIT_LIMIT).max(1) };
    let rows = system::call(&context.router, Some(0), read).await?;
    Ok(Json(AuditLogPage { rows: rows.into_iter().map(AuditLogRow::from).collect() }))
}
