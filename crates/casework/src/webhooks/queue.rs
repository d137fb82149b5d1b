//! Selects the messages that a webhook sends next, and records the results.
//!
//! Nothing changes until [`WebhookRecord`] commits, so after a crash the same messages are sent again. Each
//! message is always in exactly one state: pending in its stream, retrying, failed, delivered or dropped.

use super::{Webhook, payload::EventType};
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use std::hash::BuildHasher;
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        exports,
        tables::{Tables, TollgateDeliveries, TollgateDeliveriesRef},
    },
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_rules::{model::clip, runtime::system_tables::IndexKey};
use tollgate_storage::Store;
use utoipa::ToSchema;

/// The reason for which a webhook is disabled without an administrator.
pub const GONE: &str = "the endpoint responded with 410 Gone";

const FIRST_DELAY_US: i64 = 2_000_000;
/// The longest delay between two attempts, including one that `Retry-After` requests.
pub const DELAY_MAX_US: i64 = 3_600_000_000;
/// The time after its first attempt at which the automatic retries of a message end, unless the endpoint has
/// accepted no other message since.
pub(super) const RETRY_PERIOD_US: i64 = 72 * DELAY_MAX_US;
/// The number of retrying messages at which new ones wait in their streams, which can move to disk.
pub(super) const QUEUE_MAX: usize = if cfg!(test) { 20 } else { 5_000 };
/// The maximum number of queued messages in one state that a transaction reschedules or deletes.
pub(super) const STEP_ROWS: usize = if cfg!(test) { 8 } else { 256 };

message! {
    /// The state of a message that was not delivered. A `failed` message is only retried on request.
    #[derive(Serialize, Deserialize, ToSchema)]
    #[serde(rename_all = "lowercase")]
    enum DeliveryState {
        Retrying,
        Failed,
    }
}

impl DeliveryState {
    pub const ALL: [DeliveryState; 2] = [DeliveryState::Retrying, DeliveryState::Failed];
}

message! {
    /// The stream row of a message.
    struct Source {
        event: EventType,
        partition: u16,
        offset: u64,
    }
}

message! {
    /// A message to send.
    struct Outgoing {
        id: String,
        body: String,
        /// `None` if the message comes from the retry queue.
        source: Option<Source>,
    }
}

message! {
    /// The reason why an attempt failed.
    struct AttemptError {
        /// The HTTP status, or `None` if there was no response.
        status: Option<u16>,
        message: String,
        /// The delay that the endpoint requested, or 0.
        retry_after_us: i64,
    }
}

message! {
    /// The result of sending a message.
    struct Attempt {
        message: Outgoing,
        error: Option<AttemptError>,
    }
}

message! {
    /// The next messages of a webhook.
    struct Batch {
        webhook: Webhook,
        messages: Vec<Outgoing>,
        /// The time of the earliest retry.
        next_retry_us: Option<i64>,
        /// Whether new stream rows can be sent now.
        has_capacity: bool,
    }
}

message! {
    /// A message in the retry queue.
    struct Undelivered {
        id: String,
        state: DeliveryState,
        due_us: i64,
        attempts: i32,
        error: String,
        body: String,
    }
}

system_call! {
    /// Returns up to `limit` messages that are due, or `None` if the webhook does not exist.
    WebhookFetch("@WebhookFetch") -> Option<Batch> {
        name: String,
        limit: u16,
    }
}

system_call! {
    /// Records the attempts for a batch, in its order. Returns the number of newly dropped messages.
    WebhookRecord("@WebhookRecord") -> u64 {
        /// The webhook as of the batch.
        webhook: Webhook,
        attempts: Vec<Attempt>,
    }
}

system_call! {
    /// Makes some queued messages due at `at_us`, and returns their number.
    WebhookRetry("@WebhookRetry") -> u64 {
        name: String,
        at_us: i64,
    }
}

system_call! {
    /// Returns queued messages in the order of their state and due time.
    WebhookQueue("@WebhookQueue") -> Vec<Undelivered> {
        name: String,
        states: Vec<DeliveryState>,
        offset: u32,
        limit: u32,
    }
}

fn rows_after<'a>(
    store: &'a Store,
    name: &str,
    state: DeliveryState,
    after_us: i64,
) -> impl Iterator<Item = TollgateDeliveriesRef<'a>> + use<'a> {
    let table = store.catalog().find("TOLLGATE_DELIVERIES").expect("a leader has all system tables");
    IndexKey::new(name).state(state as i8).rows(store, table, 0, after_us).map(TollgateDeliveriesRef::from)
}

/// Returns a webhook's queued messages in one state, ordered by due time.
pub(super) fn rows<'a>(
    store: &'a Store,
    name: &str,
    state: DeliveryState,
) -> impl Iterator<Item = TollgateDeliveriesRef<'a>> + use<'a> {
    rows_after(store, name, state, i64::MIN)
}

pub(super) fn fetch(tx: &mut MultiTx<'_>, call: WebhookFetch) -> Result<Option<Batch>, Abort> {
    let Some(webhook) = Webhook::load(tx, &call.name)? else { return Ok(None) };
    let limit = if webhook.disabled_reason.is_some() { 0 } else { usize::from(call.limit) };
    let now_us = tx.now_us();
    let stores = &*tx.stores();
    let retrying = || rows(stores[0], &call.name, DeliveryState::Retrying);

    // Retries get half of the batch, so that they cannot starve new messages.
    let due = retrying().take(limit / 2).take_while(|row| row.due() <= now_us);
    let mut messages = Vec::from_iter(due.map(|row| Outgoing {
        id: row.message_id().into(),
        body: row.payload().into(),
        source: None,
    }));

    let capacity = QUEUE_MAX.saturating_sub(retrying().count()).min(limit - messages.len());
    let length_max = messages.len() + capacity;
    let mut unread = Vec::new();
    for &event in &webhook.events {
        for (store, partition) in stores.iter().zip(0u16..) {
            let rows = store.stream_read(event.table(stores[0]), webhook.position(store, event), capacity);
            unread.push((event, partition, rows.peekable()));
        }
    }

    // Merge the streams by time, so that a backlog of one event type cannot starve another.
    while messages.len() < length_max
        && let Some((_, oldest)) = unread
            .iter_mut()
            .enumerate()
            .filter_map(|(index, (.., rows))| Some((rows.peek()?.1, index)))
            .min()
        && let (event, partition, ref mut rows) = unread[oldest]
        && let Some((offset, at_us, row)) = rows.next()
    {
        let (id, body) = event.render(at_us, row.row());
        messages.push(Outgoing { id, body, source: Some(Source { event, partition, offset }) });
    }

    Ok(Some(Batch {
        next_retry_us: if limit > 0 { retrying().next().map(|row| row.due()) } else { None },
        has_capacity: capacity > 0,
        webhook,
        messages,
    }))
}

/// Returns the delay after the given number of failed attempts. Jitter shortens it by up to half.
pub(super) fn backoff_us(attempts: i32, random: u64) -> i64 {
    let full_us = (FIRST_DELAY_US << (attempts - 1).clamp(0, 20)).min(DELAY_MAX_US);
    full_us - (random % (full_us / 2) as u64) as i64
}

pub(super) fn record(tx: &mut MultiTx<'_>, call: WebhookRecord) -> Result<u64, Abort> {
    let found = Webhook::load(tx, &call.webhook.name)?;
    let Some(mut webhook) = found.filter(|stored| stored.created_us == call.webhook.created_us) else {
        return Ok(0);
    };
    let now_us = tx.now_us();
    let dropped_before = webhook.dropped;

    for Attempt { message, error } in call.attempts {
        if let Some(Source { event, partition, offset }) = message.source {
            let position = webhook.position(tx.stores()[usize::from(partition)], event);
            // The subscription may have changed during the attempt.
            if !webhook.events.contains(&event) || offset < position {
                continue;
            }

            webhook.dropped += offset - position;
            let mut tx = tx.partition(partition.into());
            exports::commit_position(&mut tx, &webhook.reader(), event.stream(), offset as i64 + 1)?;
        }

        let Some(error) = error else {
            tx.partition(0).tollgate_deliveries().delete(&webhook.name, &message.id)?;
            webhook.delivered += 1;
            webhook.last_success_us = Some(now_us);
            continue;
        };

        enqueue(tx, &webhook, &message, &error)?;
        if error.status == Some(410) && webhook.url == call.webhook.url {
            webhook.disabled_reason = Some(GONE.to_string());
        }

        webhook.failed_attempts += 1;
        webhook.last_failure_us = Some(now_us);
        webhook.last_error = Some(clip(&error.message).into());
    }

    webhook.store(tx)?;
    Ok(webhook.dropped - dropped_before)
}

/// Schedules the next attempt for a message, or marks it as failed.
fn enqueue(
    tx: &mut MultiTx<'_>,
    webhook: &Webhook,
    message: &Outgoing,
    error: &AttemptError,
) -> Result<(), Abort> {
    let name = webhook.name.as_str();
    let now_us = tx.now_us();
    let mut tx = tx.partition(0);
    let (first_attempt, attempts) = match tx.read().tollgate_deliveries().get(name, &message.id) {
        Some(row) => (row.first_attempt(), row.attempts().saturating_add(1)),
        // The message was erased during the attempt.
        None if message.source.is_none() => return Ok(()),
        None => (now_us, 1),
    };

    // A failed message frees a slot, so failing during an outage would move the backlog into this table.
    let is_outage = webhook.last_success_us.is_none_or(|success_us| success_us < first_attempt);
    let random = FxBuildHasher.hash_one((&message.id, attempts));
    let (state, delay_us) = if is_outage || now_us - first_attempt < RETRY_PERIOD_US {
        (DeliveryState::Retrying, backoff_us(attempts, random).max(error.retry_after_us))
    } else {
        (DeliveryState::Failed, 0)
    };

    tx.tollgate_deliveries().upsert(TollgateDeliveries {
        webhook: name,
        message_id: &message.id,
        state: state as i8,
        due: now_us + delay_us,
        first_attempt,
        attempts,
        last_error: clip(&error.message),
        payload: &message.body,
    })?;

    Ok(())
}

/// Deletes up to [`STEP_ROWS`] queued messages, and returns their number.
pub(super) fn purge(tx: &mut MultiTx<'_>, name: &str) -> Result<u64, Abort> {
    let store = &*tx.stores()[0];
    let queued = DeliveryState::ALL.into_iter().flat_map(|state| rows(store, name, state));
    let ids = Vec::from_iter(queued.take(STEP_ROWS).map(|row| row.message_id().to_string()));

    for id in &ids {
        tx.partition(0).tollgate_deliveries().delete(name, id)?;
    }

    Ok(ids.len() as u64)
}

pub(super) fn retry(tx: &mut MultiTx<'_>, WebhookRetry { name, at_us }: WebhookRetry) -> Result<u64, Abort> {
    let store = &*tx.stores()[0];
    let failed = rows(store, &name, DeliveryState::Failed);
    let waiting = failed.chain(rows_after(store, &name, DeliveryState::Retrying, at_us));
    let ids = Vec::from_iter(waiting.take(STEP_ROWS).map(|row| row.message_id().to_string()));

    for id in &ids {
        tx.partition(0).tollgate_deliveries().update(&name, id, |row| {
            row.set_state(DeliveryState::Retrying as i8);
            row.set_due(at_us);
        })?;
    }

    Ok(ids.len() as u64)
}

pub(super) fn list(tx: &mut MultiTx<'_>, call: WebhookQueue) -> Result<Vec<Undelivered>, Abort> {
    let store = &*tx.stores()[0];
    let queued =
        call.states.iter().flat_map(|&state| rows(store, &call.name, state).map(move |row| (state, row)));
    let page = queued.skip(call.offset as usize).take(call.limit as usize).map(|(state, row)| Undelivered {
        id: row.message_id().into(),
        state,
        due_us: row.due(),
        attempts: row.attempts(),
        error: row.last_error().into(),
        body: row.payload().into(),
    });

    Ok(page.collect())
}
