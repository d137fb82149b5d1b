//! The replicated state of webhooks. The leader's sender is `tollgate_export::webhooks`.
//!
//! A webhook reads the built-in streams from stored positions. A message whose first attempt fails moves to
//! the webhook's retry [`queue`], so that it does not block later messages.

pub mod payload;
pub mod queue;
#[cfg(test)]
mod tests;

use payload::EventType;
use queue::DeliveryState;
use serde::{Deserialize, Serialize};
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        exports::{self, WEBHOOK_PREFIX},
        tables::{Tables, TollgateWebhooks},
    },
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_storage::Store;

/// The maximum number of webhooks.
const WEBHOOKS_MAX: usize = 16;

message! {
    /// A webhook endpoint. It is stored as JSON, and contains secrets that must not be logged.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Webhook {
        name: String,
        url: String,
        events: Vec<EventType>,
        secret: String,
        /// The replaced secret, which also signs messages until `previous_until_us`.
        previous_secret: Option<String>,
        previous_until_us: i64,
        disabled_reason: Option<String>,
        /// The creation time, which distinguishes this webhook from an earlier one with the same name.
        created_us: i64,
        delivered: u64,
        failed_attempts: u64,
        dropped: u64,
        last_success_us: Option<i64>,
        last_failure_us: Option<i64>,
        last_error: Option<String>,
    }
}

message! {
    /// A webhook and the number of its undelivered messages.
    struct WebhookStatus {
        webhook: Webhook,
        /// Messages that have not been attempted.
        pending: u64,
        retrying: u64,
        failed: u64,
    }
}

system_call! {
    /// Returns all webhooks, ordered by name.
    WebhookList("@Webhooks") -> Vec<WebhookStatus> {}
}

system_call! {
    /// Creates a webhook or changes the given settings. Returns `None` if there is no webhook to change.
    #[derive(Default)]
    WebhookSave("@WebhookSave") -> Option<WebhookStatus> {
        name: String,
        is_new: bool,
        url: Option<String>,
        events: Option<Vec<EventType>>,
        enabled: Option<bool>,
        secret: Option<String>,
        /// The time for which the replaced secret remains in use.
        overlap_us: i64,
    }
}

system_call! {
    /// Deletes some of a webhook's queue, and the webhook once that is empty. Returns whether the webhook is
    /// gone, or `None` if it did not exist.
    WebhookDelete("@WebhookDelete") -> Option<bool> {
        name: String,
    }
}

/// Returns the system procedures of this module.
pub(crate) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system_multi(list).read_only(),
        Procedure::system_multi(save),
        Procedure::system_multi(delete).freeing_space(),
        Procedure::system_multi(queue::fetch).read_only(),
        Procedure::system_multi(queue::record).freeing_space(),
        Procedure::system_multi(queue::retry),
        Procedure::system_multi(queue::list).read_only(),
    ]
}

fn parse(json: &str) -> Result<Webhook, Abort> {
    serde_json::from_str(json).map_err(|_| Abort::Internal("cannot decode a stored webhook".into()))
}

impl Webhook {
    /// Returns the secrets that sign a message at `now_us`.
    pub fn secrets(&self, now_us: i64) -> impl Iterator<Item = &str> {
        let previous = if now_us < self.previous_until_us { self.previous_secret.as_deref() } else { None };
        std::iter::once(self.secret.as_str()).chain(previous)
    }

    fn load(tx: &mut MultiTx<'_>, name: &str) -> Result<Option<Webhook>, Abort> {
        tx.partition(0).read().tollgate_webhooks().get(name).map(|row| parse(row.webhook())).transpose()
    }

    fn store(&self, tx: &mut MultiTx<'_>) -> Result<(), Abort> {
        let webhook = &serde_json::json!(self).to_string();
        tx.partition(0).tollgate_webhooks().upsert(TollgateWebhooks { name: &self.name, webhook })?;
        Ok(())
    }

    /// Returns the name under which the stream positions are stored.
    fn reader(&self) -> String {
        format!("{WEBHOOK_PREFIX}{}", self.name)
    }

    fn position(&self, store: &Store, event: EventType) -> u64 {
        exports::position(store, &self.reader(), event.stream()).unwrap_or(0)
    }

    /// Replaces the event types. An added type starts at the end of its stream.
    fn subscribe(&mut self, tx: &mut MultiTx<'_>, events: &[EventType]) -> Result<(), Abort> {
        for partition in 0..tx.partitions() {
            for event in EventType::ALL {
                let store = &*tx.stores()[partition];
                let end = store.stream_bounds(event.table(store)).1 as i64;
                let mut tx = tx.partition(partition);
                if !events.contains(&event) {
                    tx.tollgate_exports().delete(&self.reader(), event.stream())?;
                } else if !self.events.contains(&event) {
                    exports::commit_position(&mut tx, &self.reader(), event.stream(), end)?;
                }
            }
        }

        self.events = EventType::ALL.into_iter().filter(|event| events.contains(event)).collect();
        Ok(())
    }

    fn status(mut self, tx: &mut MultiTx<'_>) -> WebhookStatus {
        let mut pending = 0;
        for store in tx.stores().iter() {
            for &event in &self.events {
                let (first, end) = store.stream_bounds(event.table(store));
                let position = self.position(store, event);
                // The stored count includes trimmed rows only once the position has passed them.
                self.dropped += first.saturating_sub(position);
                pending += end.saturating_sub(position.max(first));
            }
        }

        let [retrying, failed] =
            DeliveryState::ALL.map(|state| queue::rows(tx.stores()[0], &self.name, state).count() as u64);
        WebhookStatus { webhook: self, pending, retrying, failed }
    }
}

fn list(tx: &mut MultiTx<'_>, _: WebhookList) -> Result<Vec<WebhookStatus>, Abort> {
    let mut webhooks = tx
        .partition(0)
        .read()
        .tollgate_webhooks()
        .scan()
        .map(|row| parse(row.webhook()))
        .collect::<Result<Vec<Webhook>, Abort>>()?;
    webhooks.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(webhooks.into_iter().map(|webhook| webhook.status(tx)).collect())
}

fn save(tx: &mut MultiTx<'_>, call: WebhookSave) -> Result<Option<WebhookStatus>, Abort> {
    let name = call.name;
    let count = tx.partition(0).read().tollgate_webhooks().scan().count();
    let mut webhook = match (Webhook::load(tx, &name)?, call.is_new) {
        (Some(webhook), false) => webhook,
        (None, false) => return Ok(None),
        (Some(_), true) => {
            return Err(Abort::user(format!("webhook {name} already exists; choose another name")));
        }
        (None, true) if count >= WEBHOOKS_MAX => {
            return Err(Abort::user(format!("the limit is {WEBHOOKS_MAX} webhooks; delete one first")));
        }
        (None, true) => Webhook { name, created_us: tx.now_us(), ..Webhook::default() },
    };

    webhook.url = call.url.unwrap_or(webhook.url);
    if let Some(events) = &call.events {
        webhook.subscribe(tx, events)?;
    }
    if let Some(enabled) = call.enabled {
        webhook.disabled_reason = (!enabled).then(|| "an administrator disabled it".to_string());
    }

    if let Some(secret) = call.secret {
        let previous = std::mem::replace(&mut webhook.secret, secret);
        webhook.previous_secret = (call.overlap_us > 0).then_some(previous);
        webhook.previous_until_us = tx.now_us().saturating_add(call.overlap_us);
    }

    webhook.store(tx)?;
    Ok(Some(webhook.status(tx)))
}

fn delete(tx: &mut MultiTx<'_>, WebhookDelete { name }: WebhookDelete) -> Result<Option<bool>, Abort> {
    let Some(mut webhook) = Webhook::load(tx, &name)? else { return Ok(None) };
    let dropped = queue::purge(tx, &name)?;
    if dropped >= queue::STEP_ROWS as u64 {
        webhook.dropped += dropped;
        webhook.disabled_reason = Some("it is being deleted".to_string());
        webhook.store(tx)?;
        return Ok(Some(false));
    }

    webhook.subscribe(tx, &[])?;
    tx.partition(0).tollgate_webhooks().delete(&name)?;
    Ok(Some(true))
}
