//! Handlers for `/api/v1/api-keys`. Only the response that creates a key contains its secret.

use crate::{
    AppState,
    accounts::RemovedAccount,
    arguments::{DurationArg, Json, JsonBody, TimestampArg},
    error::{ApiError, Result},
};
use axum::{
    extract::{Extension, Path, State},
    http::{HeaderName, header},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::security::{
    Caller,
    accounts::Change,
    api_key::{ApiKey, USER_PREFIX},
};
use tollgate_rules::model::iso;
use tollgate_sys::clock;
use utoipa::ToSchema;

pub(crate) fn routes() -> Routes {
    // Changes are declared as `Read` because they write their audit records in their own transactions.
    vec![
        route!(list_api_keys, Read(Admin), Leader, Retry),
        route!(create_api_key, Read(Admin), Leader, Retry),
        route!(revoke_api_key, Read(Admin), Leader, Retry),
    ]
}

/// An API key without its secret.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ApiKeyInfo {
    pub name: String,
    /// The key's user name, for password logins and in the audit log.
    pub user: String,
    pub roles: Vec<String>,
    /// The user who created the key.
    pub created_by: String,
    #[schema(format = DateTime)]
    pub created_at: String,
    /// Null if the key never expires.
    #[schema(required, format = DateTime)]
    pub expires_at: Option<String>,
    pub expired: bool,
}

impl ApiKeyInfo {
    fn new(name: &str, key: &ApiKey) -> ApiKeyInfo {
        ApiKeyInfo {
            name: name.to_string(),
            user: format!("{USER_PREFIX}{name}"),
            roles: key.roles.clone(),
            created_by: key.created_by.clone(),
            created_at: iso(key.created_us),
            expires_at: key.expires_us.map(iso),
            expired: key.is_expired(clock::wall_us()),
        }
    }
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct ApiKeyList {
    /// The keys that have not been revoked, ordered by name.
    pub api_keys: Vec<ApiKeyInfo>,
}

/// List API keys
#[utoipa::path(get, path = "/api/v1/api-keys", tag = "accounts",
    responses((status = 200, description = "The keys, without their secrets", body = ApiKeyList)))]
async fn list_api_keys(State(context): AppState) -> Json<ApiKeyList> {
    let accounts = context.security.accounts();
    Json(ApiKeyList {
        api_keys: accounts.api_keys.iter().map(|(name, key)| ApiKeyInfo::new(name, key)).collect(),
    })
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiKeyRequest {
    /// Up to 64 ASCII letters, digits and `-_.`.
    pub name: String,
    /// At least one role.
    #[schema(value_type = Vec<String>)]
    pub roles: BTreeSet<String>,
    /// The key's lifetime, such as `90d`. By default, a key never expires.
    #[schema(value_type = Option<String>)]
    pub expires_in: Option<DurationArg>,
    /// The expiry time, as an alternative to `expires_in`.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<TimestampArg>,
}

impl ApiKeyRequest {
    fn expires_us(&self, now_us: i64) -> Result<Option<i64>> {
        let (field, expires_us) = match (&self.expires_in, &self.expires_at) {
            (None, None) => return Ok(None),
            (Some(lifetime), None) => ("expires_in", now_us + lifetime.0),
            (None, Some(time)) => ("expires_at", time.0),
            _ => {
                return Err(ApiError::parameter(
                    "expires_at",
                    "specify only one of expires_in and expires_at",
                ));
            }
        };
        if expires_us <= now_us {
            let reason = format!("the key would expire at {}; choose a time in the future", iso(expires_us));
            return Err(ApiError::parameter(field, reason));
        }

        Ok(Some(expires_us))
    }
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct CreatedApiKey {
    #[serde(flatten)]
    pub info: ApiKeyInfo,
    /// The secret to send as a bearer token. It cannot be retrieved later.
    pub key: String,
}

/// Create an API key
#[utoipa::path(post, path = "/api/v1/api-keys", tag = "accounts",
    request_body = ApiKeyRequest,
    responses((status = 200, description = "The new key, with its secret", body = CreatedApiKey)))]
async fn create_api_key(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<ApiKeyRequest>,
) -> Result<([(HeaderName, &'static str); 1], Json<CreatedApiKey>)> {
    let expires_us = request.expires_us(clock::wall_us())?;
    let (stored, key) =
        context.security.create_api_key(&caller, &request.name, request.roles, expires_us).await?;
    let info = ApiKeyInfo::new(&request.name, &stored);
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(CreatedApiKey { info, key })))
}

/// Revoke an API key
///
/// Open connections and requests in flight lose access too.
#[utoipa::path(delete, path = "/api/v1/api-keys/{name}", tag = "accounts",
    params(("name" = String, Path, description = "The name of the key")),
    responses((status = 200, description = "The key was revoked", body = RemovedAccount)))]
async fn revoke_api_key(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<RemovedAccount>> {
    let subject = format!("API key {name}: revoked");
    context.security.administer(&caller, Change::RevokeApiKey(name.clone()), subject).await?;
    Ok(Json(RemovedAccount { name, removed: true }))
}
