//! `tollgate webhook`: webhook management over the HTTP API.

use super::rules::api::{Api, cell, items, path, table};
use anyhow::Result;
use clap::{Args, Subcommand, builder::PossibleValue};
use serde_json::{Value as Json, json};
use std::process::ExitCode;

fn event_types() -> [PossibleValue; 2] {
    [
        PossibleValue::new("review.closed").help("Verdicts"),
        PossibleValue::new("finding.created").help("Findings of asynchronous rules"),
    ]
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
    #[command(alias = "add")]
    Create {
        #[command(flatten)]
        target: Target,
        /// URL that receives the messages
        endpoint: String,
        /// Comma-separated event types to send [default: all]
        #[arg(long, value_delimiter = ',', value_parser = event_types())]
        events: Option<Vec<String>>,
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
        events: Option<Vec<String>>,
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
    #[command(alias = "delete")]
    Remove(Target),
}

impl Target {
    fn post(&self, operation: &str, request: &Json) -> Result<Json> {
        self.api.post(&path(&["webhooks", &self.name, operation]), request)
    }

    fn update(&self, changes: &Json, outcome: &str) -> Result<ExitCode> {
        let response = self.api.post(&path(&["webhooks", &self.name]), changes)?;
        self.api.print(&response, |_| format!("{} {outcome}", self.name))
    }

    fn print_secret(&self, response: &Json) -> Result<ExitCode> {
        self.api.print(response, |webhook| {
            eprintln!("Store the signing secret of {} now, because it is not shown again.", self.name);
            cell(&webhook["secret"])
        })
    }
}

fn list(response: &Json) -> String {
    let all = items(&response["webhooks"]);
    let columns =
        ["name", "url", "events", "status", "delivered", "pending", "retrying", "failed", "dropped"];
    let problems = all.iter().filter(|it| it["status"] != "active").map(|it| {
        let reason = if it["enabled"] == true { "last_error" } else { "disabled_reason" };
        format!("\n{}: {}", cell(&it["name"]), cell(&it[reason]))
    });
    table(all, &columns) + &String::from_iter(problems)
}

impl Webhook {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            Action::List(api) => api.print(&api.get(&path(&["webhooks"]))?, list),
            Action::Create { target, endpoint, events } => {
                let request = json!({ "name": target.name, "url": endpoint, "events": events });
                target.print_secret(&target.api.post(&path(&["webhooks"]), &request)?)
            }
            Action::Update { target, endpoint, events } => {
                target.update(&json!({ "url": endpoint, "events": events }), "updated")
            }
            Action::Test(target) => {
                let result = target.post("test", &json!({}))?;
                let (text, code) = match result["failure"].as_str() {
                    Some(failure) => (format!("not delivered: {failure}"), ExitCode::FAILURE),
                    None => {
                        (format!("delivered: HTTP status {}", result["response_status"]), ExitCode::SUCCESS)
                    }
                };
                target.api.print(&result, |_| text).map(|_| code)
            }
            Action::Retry(target) => target.api.print(&target.post("retry", &json!({}))?, |it| {
                format!("{} retrying and {} failed messages are due now", it["retrying"], it["failed"])
            }),
            Action::RotateSecret { target, overlap_hours } => target
                .print_secret(&target.post("rotate-secret", &json!({ "overlap_hours": overlap_hours }))?),
            Action::Disable(target) => target.update(&json!({ "enabled": false }), "is disabled"),
            Action::Enable(target) => target.update(&json!({ "enabled": true }), "is enabled"),
            Action::Remove(Target { name, api }) => {
                api.print(&api.delete(&path(&["webhooks", &name]))?, |_| format!("{name} removed"))
            }
        }
    }
}
