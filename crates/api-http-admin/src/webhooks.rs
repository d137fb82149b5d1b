//! Handlers for `/api/v1/webhooks`. Only the response that generates a signing secret contains it.

use crate::{
    HttpContext,
    arguments::{Json, JsonBody, QueryParams},
    budget,
    error::{ApiError, Result},
};
use axum::{
    extract::{Extension, Path, State},
    http::{HeaderName, StatusCode, header},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::webhooks::{
    WebhookSave, WebhookStatus,
    payload::EventType,
    queue::{DeliveryState, WebhookQueue},
};
use tollgate_export::webhooks::{WebhookService, new_secret, parse_url, send_test};
use tollgate_node::{background::promotion, calls::system, security::Caller};
use tollgate_rules::model::iso;
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

/// The components behind the webhook endpoints.
#[derive(Clone)]
pub(crate) struct WebhookContext {
    pub(crate) http: Arc<HttpContext>,
    pub(crate) webhooks: Arc<WebhookService>,
}

type AppState = State<WebhookContext>;
type SecretResponse = ([(HeaderName, &'static str); 1], Json<WebhookWithSecret>);

const PAGE_MAX: u32 = 100;
const OVERLAP_HOURS_MAX: u32 = 168;

pub(crate) fn routes() -> Routes<WebhookContext> {
    // Changes are declared as `Read` because the handlers audit them with their destinations.
    vec![
        route!(list_webhooks, Read(Admin), Leader, Retry),
        route!(create_webhook, Read(Admin), Leader, Retry),
        route!(get_webhook, Read(Admin), Leader, Retry),
        route!(update_webhook, Read(Admin), Leader, Retry),
        route!(delete_webhook, Read(Admin), Leader, Retry),
        route!(rotate_webhook_secret, Read(Admin), Leader, Retry),
        route!(test_webhook, Read(Admin), Leader, Retry),
        route!(list_webhook_messages, Read(Admin), Leader, Retry, reads_rows = true),
        route!(retry_webhook_messages, Read(Admin), Leader, Retry),
    ]
}

/// `failing` if any message is retrying or has failed.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WebhookState {
    Active,
    Failing,
    Disabled,
}

/// A webhook without its secret.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct WebhookInfo {
    pub name: String,
    pub url: String,
    pub events: Vec<EventType>,
    pub enabled: bool,
    pub status: WebhookState,
    pub disabled_reason: Option<String>,
    #[schema(format = DateTime)]
    pub created_at: String,
    /// The time until which messages are also signed with the previous secret.
    #[schema(format = DateTime)]
    pub previous_secret_expires_at: Option<String>,
    /// The number of messages that the endpoint has accepted.
    pub delivered: u64,
    /// The number of messages that have not been attempted yet.
    pub pending: u64,
    /// The number of messages that wait for another attempt.
    pub retrying: u64,
    /// The number of messages whose automatic retries have ended.
    pub failed: u64,
    /// The number of messages that expired before they were delivered.
    pub dropped: u64,
    #[schema(format = DateTime)]
    pub last_success_at: Option<String>,
    #[schema(format = DateTime)]
    pub last_failure_at: Option<String>,
    pub last_error: Option<String>,
}

impl From<WebhookStatus> for WebhookInfo {
    fn from(WebhookStatus { webhook, pending, retrying, failed }: WebhookStatus) -> WebhookInfo {
        let has_previous_secret = webhook.secrets(clock::wall_us()).count() > 1;
        WebhookInfo {
            name: webhook.name,
            url: webhook.url,
            events: webhook.events,
            enabled: webhook.disabled_reason.is_none(),
            status: match webhook.disabled_reason {
                Some(_) => WebhookState::Disabled,
                None if retrying + failed > 0 => WebhookState::Failing,
                None => WebhookState::Active,
            },
            disabled_reason: webhook.disabled_reason,
            created_at: iso(webhook.created_us),
            previous_secret_expires_at: has_previous_secret.then(|| iso(webhook.previous_until_us)),
            delivered: webhook.delivered,
            pending,
            retrying,
            failed,
            dropped: webhook.dropped,
            last_success_at: webhook.last_success_us.map(iso),
            last_failure_at: webhook.last_failure_us.map(iso),
            last_error: webhook.last_error,
        }
    }
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct WebhookWithSecret {
    #[serde(flatten)]
    pub info: WebhookInfo,
    /// The signing secret. It cannot be retrieved later.
    pub secret: String,
}

fn with_secret(status: WebhookStatus) -> SecretResponse {
    let body = WebhookWithSecret { secret: status.webhook.secret.clone(), info: status.into() };
    ([(header::CACHE_CONTROL, "no-store")], Json(body))
}

fn unknown(name: &str) -> ApiError {
    ApiError::not_found(format!("webhook {name:.64} does not exist"))
}

async fn find(context: &WebhookContext, name: &str) -> Result<WebhookStatus> {
    context
        .webhooks
        .list()
        .await?
        .into_iter()
        .find(|status| status.webhook.name == name)
        .ok_or_else(|| unknown(name))
}

/// Validates, audits and applies a change.
async fn save(
    context: &WebhookContext,
    caller: &Caller,
    verb: &str,
    mut call: WebhookSave,
) -> Result<WebhookStatus> {
    let mut subject = format!("webhook {:.64}: {verb}", call.name);
    if let Some(url) = &call.url {
        // The path and the query can contain a token.
        let url = parse_url(url).map_err(|reason| ApiError::parameter("url", reason))?;
        subject += &format!(", destination {}", url.authority());
    }

    if let Some(events) = &mut call.events {
        *events = EventType::ALL.into_iter().filter(|event| events.contains(event)).collect();
        if events.is_empty() {
            return Err(ApiError::parameter("events", "events must have review.closed or finding.created"));
        }
        subject += &format!(", events {}", json!(events));
    }

    subject += call.enabled.map_or("", |enabled| if enabled { ", enabled" } else { ", disabled" });
    let missing = unknown(&call.name);
    caller.begin_change(subject).around(async { context.webhooks.save(call).await?.ok_or(missing) }).await
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct WebhookPage {
    /// All webhooks, ordered by name.
    pub webhooks: Vec<WebhookInfo>,
}

/// List webhooks and their delivery status
#[utoipa::path(get, path = "/api/v1/webhooks", tag = "webhooks",
    responses((status = 200, description = "The webhooks, without their secrets", body = WebhookPage)))]
async fn list_webhooks(State(context): AppState) -> Result<Json<WebhookPage>> {
    Ok(Json(WebhookPage { webhooks: context.webhooks.list().await?.into_iter().map(Into::into).collect() }))
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewWebhook {
    /// Up to 64 ASCII letters, digits, `-` and `_`.
    pub name: String,
    /// The `https` or `http` URL of your endpoint.
    pub url: String,
    /// The event types to send. The default is all.
    pub events: Option<Vec<EventType>>,
}

/// Create a webhook
///
/// It receives the events that occur from now on.
#[utoipa::path(post, path = "/api/v1/webhooks", tag = "webhooks",
    request_body = NewWebhook,
    responses((status = 200, description = "The webhook, with its secret", body = WebhookWithSecret)))]
async fn create_webhook(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    JsonBody(NewWebhook { name, url, events }): JsonBody<NewWebhook>,
) -> Result<SecretResponse> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !(1..=64).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(ApiError::parameter("name", "name must have 1 to 64 ASCII letters, digits, '-' or '_'"));
    }

    let events = events.or(Some(EventType::ALL.into()));
    let secret = Some(new_secret());
    let call = WebhookSave { name, is_new: true, url: Some(url), events, secret, ..WebhookSave::default() };
    Ok(with_secret(save(&context, &caller, "created", call).await?))
}

/// Get a webhook and its delivery status
#[utoipa::path(get, path = "/api/v1/webhooks/{name}", tag = "webhooks",
    params(("name" = String, Path, description = "The name of the webhook")),
    responses((status = 200, description = "The webhook, without its secret", body = WebhookInfo)))]
async fn get_webhook(State(context): AppState, Path(name): Path<String>) -> Result<Json<WebhookInfo>> {
    Ok(Json(find(&context, &name).await?.into()))
}

/// The settings to change. Omitted ones keep their values.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookChanges {
    pub url: Option<String>,
    pub events: Option<Vec<EventType>>,
    /// While a webhook is disabled, its messages wait.
    pub enabled: Option<bool>,
}

/// Update a webhook
#[utoipa::path(post, path = "/api/v1/webhooks/{name}", tag = "webhooks",
    params(("name" = String, Path, description = "The name of the webhook")),
    request_body = WebhookChanges,
    responses((status = 200, description = "The updated webhook", body = WebhookInfo)))]
async fn update_webhook(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(WebhookChanges { url, events, enabled }): JsonBody<WebhookChanges>,
) -> Result<Json<WebhookInfo>> {
    let call = WebhookSave { name, url, events, enabled, ..WebhookSave::default() };
    Ok(Json(save(&context, &caller, "updated", call).await?.into()))
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct DeletedWebhook {
    pub name: String,
    pub deleted: bool,
}

/// Delete a webhook and its undelivered messages
#[utoipa::path(delete, path = "/api/v1/webhooks/{name}", tag = "webhooks",
    params(("name" = String, Path, description = "The name of the webhook")),
    responses((status = 200, description = "The webhook was deleted", body = DeletedWebhook)))]
async fn delete_webhook(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<DeletedWebhook>> {
    let delete = async { if context.webhooks.delete(&name).await? { Ok(()) } else { Err(unknown(&name)) } };
    caller.begin_change(format!("webhook {name:.64}: deleted")).around(delete).await?;
    Ok(Json(DeletedWebhook { name, deleted: true }))
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretRotation {
    /// Hours for which the previous secret also signs messages, from 0 to 168. The default is 24.
    pub overlap_hours: Option<u32>,
}

/// Replace the signing secret of a webhook
#[utoipa::path(post, path = "/api/v1/webhooks/{name}/rotate-secret",
    tag = "webhooks", request_body = SecretRotation,
    params(("name" = String, Path, description = "The name of the webhook")),
    responses((status = 200, description = "The webhook, with its new secret", body = WebhookWithSecret)))]
async fn rotate_webhook_secret(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<SecretRotation>,
) -> Result<SecretResponse> {
    let hours = request.overlap_hours.unwrap_or(24);
    if hours > OVERLAP_HOURS_MAX {
        let reason = format!("overlap_hours must be between 0 and {OVERLAP_HOURS_MAX}");
        return Err(ApiError::parameter("overlap_hours", reason));
    }

    let overlap_us = i64::from(hours) * 3_600_000_000;
    let call = WebhookSave { name, secret: Some(new_secret()), overlap_us, ..WebhookSave::default() };
    Ok(with_secret(save(&context, &caller, "secret rotated", call).await?))
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct WebhookTestResult {
    pub delivered: bool,
    /// The endpoint's HTTP status, or null if it did not respond.
    pub response_status: Option<u16>,
    /// The reason why the message was not delivered.
    pub failure: Option<String>,
}

/// Send a test message to a webhook
///
/// The message has the type `webhook.test`. It is not retried, and does not affect the webhook's status.
#[utoipa::path(post, path = "/api/v1/webhooks/{name}/test", tag = "webhooks",
    params(("name" = String, Path, description = "The name of the webhook")),
    responses((status = 200, description = "The result of the attempt", body = WebhookTestResult)))]
async fn test_webhook(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<WebhookTestResult>> {
    let webhook = find(&context, &name).await?.webhook;
    if context.http.board.supervisor.awaits_promotion() {
        return Err(ApiError::new(StatusCode::CONFLICT, "conflict", promotion::AWAITED));
    }

    // Loading the CA certificates must not delay decisions.
    budget::offload_handler().await;
    let record = caller.begin_change(format!("webhook {name}: test message"));
    let (response_status, failure) = match record.around(send_test(&webhook)).await {
        Ok(status) => (Some(status), None),
        Err(error) => (error.status, Some(error.message)),
    };

    Ok(Json(WebhookTestResult { delivered: failure.is_none(), response_status, failure }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct MessageFilter {
    /// Returns only the messages in this state.
    #[param(inline)]
    state: Option<DeliveryState>,
    /// The number of messages to skip.
    offset: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct UndeliveredMessage {
    /// The value of the `webhook-id` header.
    id: String,
    state: DeliveryState,
    attempts: i32,
    /// Null if automatic retries have ended.
    #[schema(format = DateTime)]
    next_attempt_at: Option<String>,
    last_error: String,
    #[schema(value_type = Object)]
    payload: Value,
}

#[derive(Serialize, ToSchema)]
struct UndeliveredPage {
    /// Up to 100 messages: those that are retrying in the order of their next attempt, then the failed ones.
    messages: Vec<UndeliveredMessage>,
    has_more: bool,
}

/// List the retrying and failed messages of a webhook
#[utoipa::path(get, path = "/api/v1/webhooks/{name}/messages",
    tag = "webhooks",
    params(("name" = String, Path, description = "The name of the webhook"), MessageFilter),
    responses((status = 200, description = "A page of messages", body = UndeliveredPage)))]
async fn list_webhook_messages(
    State(context): AppState,
    Path(name): Path<String>,
    QueryParams(filter): QueryParams<MessageFilter>,
) -> Result<Json<UndeliveredPage>> {
    find(&context, &name).await?;

    let states = filter.state.map_or(DeliveryState::ALL.into(), |state| vec![state]);
    let call = WebhookQueue { name, states, offset: filter.offset.unwrap_or(0), limit: PAGE_MAX + 1 };
    let found = system::call_on_executor(&context.http.router, None, call).await?;

    let has_more = found.len() > PAGE_MAX as usize;
    let messages = found.into_iter().take(PAGE_MAX as usize).map(|message| UndeliveredMessage {
        id: message.id,
        state: message.state,
        attempts: message.attempts,
        next_attempt_at: (message.state == DeliveryState::Retrying).then(|| iso(message.due_us)),
        last_error: message.error,
        payload: serde_json::from_str(&message.body).unwrap_or_default(),
    });

    Ok(Json(UndeliveredPage { messages: messages.collect(), has_more }))
}

/// Retry all retrying and failed messages of a webhook now
#[utoipa::path(post, path = "/api/v1/webhooks/{name}/retry",
    tag = "webhooks",
    params(("name" = String, Path, description = "The name of the webhook")),
    responses((status = 200, description = "The webhook, as it was before the retries", body = WebhookInfo)))]
async fn retry_webhook_messages(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<WebhookInfo>> {
    let status = find(&context, &name).await?;
    if status.webhook.disabled_reason.is_some() {
        let message = format!("webhook {name} is disabled; enable it first");
        return Err(ApiError::new(StatusCode::CONFLICT, "aborted", message));
    }

    caller.begin_change(format!("webhook {name}: retry")).around(context.webhooks.retry(&name)).await?;
    Ok(Json(status.into()))
}
