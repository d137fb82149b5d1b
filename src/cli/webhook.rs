//! `tollgate webhook`: webhook management over the HTTP API.

use super::rules::api::{Api, cell, path, table};
use anyhow::Result;
use clap::{
    Args, Subcommand,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};
use std::process::ExitCode;
use tollgate_api_http_admin::webhooks::{
    DeletedWebhook, NewWebhook, SecretRotation, WebhookChanges, WebhookInfo, WebhookPage, WebhookState,
    WebhookTestResult, WebhookWithSecret,
};
use tollgate_casework::webhooks::payload::EventType;

fn event_types() -> impl TypedValueParser<Value = EventType> {
    let names = [
        PossibleValue::new("review.closed").help("Verdicts"),
        PossibleValue::new("finding.created").help("Findings of asynchronous rules"),
    ];
    PossibleValuesParser::new(names).try_map(|name| serde_json::from_value::<EventType>(name.into()))
}

/// Manage the webhooks that receive verdicts and findings
#[derive(Args)]
pub(super) struct Webhook {
    #[command(subcommand)]
    action: Action,
}

#[derive(Args)]
struct Target {
    /// Name of the webhook (ASCII letters, digits, `-` and `_`)
    name: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Subcommand)]
enum Action {
    /// List webhooks and their delivery status
    List(Api),
    /// Create a webhook
    ///
    /// Prints the signing secret to standard output. It cannot be retrieved later.
    Create {
        #[command(flatten)]
        target: Target,
        /// URL that receives the messages
        endpoint: String,
        /// Comma-separated event types to send [default: all]
        #[arg(long, value_delimiter = ',', value_parser = event_types())]
        events: Option<Vec<EventType>>,
    },
    /// Change a webhook's URL or event types
    Update {
        #[command(flatten)]
        target: Target,
        /// URL that receives the messages
        #[arg(long, required_unless_present = "events")]
        endpoint: Option<String>,
        /// Comma-separated event types to send
        #[arg(long, value_delimiter = ',', value_parser = event_types())]
        events: Option<Vec<EventType>>,
    },
    /// Send a test message; exits with code 1 if it is not delivered
    Test(Target),
    /// Retry all retrying and failed messages now
    Retry(Target),
    /// Replace the signing secret and print the new one
    RotateSecret {
        #[command(flatten)]
        target: Target,
        /// Hours during which messages are also signed with the previous secret
        #[arg(long, default_value_t = 24, value_name = "HOURS")]
        overlap_hours: u32,
    },
    /// Stop sending; messages wait until the webhook is enabled
    Disable(Target),
    /// Resume sending
    Enable(Target),
    /// Delete a webhook and its undelivered messages
    Remove(Target),
}

impl Target {
    fn path(&self, operation: &str) -> String {
        path(&["webhooks", &self.name, operation])
    }

    fn update(&self, changes: &WebhookChanges, outcome: &str) -> Result<ExitCode> {
        let webhook: WebhookInfo = self.api.post(&path(&["webhooks", &self.name]), changes)?;
        self.api.print(&webhook, |_| format!("{} {outcome}", self.name))
    }

    fn print_secret(&self, webhook: &WebhookWithSecret) -> Result<ExitCode> {
        self.api.print(webhook, |webhook| {
            eprintln!("Store the signing secret of {} now, because it is not shown again.", self.name);
            cell(&webhook.secret)
        })
    }
}

fn list(page: &WebhookPage) -> String {
    let mut text = table(
        &page.webhooks,
        &[
            ("name", |webhook| cell(&webhook.name)),
            ("url", |webhook| cell(&webhook.url)),
            ("events", |webhook| cell(&webhook.events)),
            ("status", |webhook| cell(&webhook.status)),
            ("delivered", |webhook| cell(&webhook.delivered)),
            ("pending", |webhook| cell(&webhook.pending)),
            ("retrying", |webhook| cell(&webhook.retrying)),
            ("failed", |webhook| cell(&webhook.failed)),
            ("dropped", |webhook| cell(&webhook.dropped)),
        ],
    );

    for webhook in &page.webhooks {
        let reason = match webhook.status {
            WebhookState::Active => continue,
            WebhookState::Failing => &webhook.last_error,
            WebhookState::Disabled => &webhook.disabled_reason,
        };
        text += &format!("\n{}: {}", webhook.name, cell(reason));
    }
    text
}

impl Webhook {
    pub(super) fn run(self) -> Result<ExitCode> {
        let set_enabled = |enabled| WebhookChanges { enabled: Some(enabled), ..Default::default() };
        match self.action {
            Action::List(api) => api.print(&api.get(&path(&["webhooks"]))?, list),
            Action::Create { target, endpoint, events } => {
                let request = NewWebhook { name: target.name.clone(), url: endpoint, events };
                target.print_secret(&target.api.post(&path(&["webhooks"]), &request)?)
            }
            Action::Update { target, endpoint, events } => {
                target.update(&WebhookChanges { url: endpoint, events, enabled: None }, "updated")
            }
            Action::Test(target) => {
                let result: WebhookTestResult = target.api.post_empty(&target.path("test"))?;
                target.api.print_response(&result, |result| match &result.failure {
                    Some(failure) => format!("not delivered: {failure}"),
                    None => format!("delivered: HTTP status {}", cell(&result.response_status)),
                })?;
                Ok(if result.delivered { ExitCode::SUCCESS } else { ExitCode::FAILURE })
            }
            Action::Retry(target) => {
                let webhook = target.api.post_empty(&target.path("retry"))?;
                target.api.print(&webhook, |WebhookInfo { retrying, failed, .. }| {
                    format!("{retrying} retrying and {failed} failed messages are due now")
                })
            }
            Action::RotateSecret { target, overlap_hours } => {
                let request = SecretRotation { overlap_hours: Some(overlap_hours) };
                target.print_secret(&target.api.post(&target.path("rotate-secret"), &request)?)
            }
            Action::Disable(target) => target.update(&set_enabled(false), "is disabled"),
            Action::Enable(target) => target.update(&set_enabled(true), "is enabled"),
            Action::Remove(Target { name, api }) => {
                let deleted: DeletedWebhook = api.delete(&path(&["webhooks", &name]))?;
                api.print(&deleted, |_| format!("{name} removed"))
            }
        }
    }
}
