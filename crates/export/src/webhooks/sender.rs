//! The task that delivers the messages of one webhook, a batch at a time.

use super::{Control, WebhookService, request};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use tollgate_casework::webhooks::{
    Webhook,
    payload::EventType,
    queue::{Attempt, AttemptError, Batch, GONE, Outgoing, WebhookFetch, WebhookRecord},
};
use tollgate_node::{background::Work, calls::CallError};
use tollgate_sys::{clock, http_client::PostClient};

/// The range of the number of concurrent requests.
const WINDOW_MIN: u16 = 4;
const WINDOW_MAX: u16 = 64;
/// The minimum pause between batches, whose transactions hold all partitions.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// The longest pause for an unavailable endpoint that sends no `Retry-After`, and the longest idle wait.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The time between the first and the last response of a batch that indicates queueing at the endpoint.
const SPREAD_MAX: Duration = Duration::from_millis(750);
/// The number of batches for which the window does not grow after queueing.
const HOLD_BATCHES: u32 = 100;

/// Adapts the request rate to the endpoint.
#[derive(Default)]
struct Pace {
    /// The number of times that the window has doubled.
    growth: u32,
    /// The number of consecutive batches for which the endpoint was unavailable.
    outages: u32,
    /// The number of batches before the window may grow again.
    hold: u32,
}

impl Pace {
    fn window(&self) -> u16 {
        WINDOW_MIN << self.growth
    }

    /// Halves the window if the responses of a batch were far apart. Otherwise, a small server would drop
    /// connections until the requests time out.
    fn observe(&mut self, spread: Duration) {
        self.hold = self.hold.saturating_sub(1);
        if spread > SPREAD_MAX {
            self.growth = self.growth.saturating_sub(1);
            self.hold = HOLD_BATCHES;
        }
    }

    /// Returns the pause after a batch. A response such as 400 or 500 can be specific to its message, so it
    /// does not delay the others.
    fn after(&mut self, errors: &[Option<&AttemptError>]) -> Duration {
        let is_overload = |error: &&&AttemptError| matches!(error.status, None | Some(429 | 502..=504));
        let delays: Vec<_> =
            errors.iter().flatten().filter(is_overload).map(|error| error.retry_after_us).collect();
        let Some(&requested_us) = delays.iter().max() else {
            let successes = errors.iter().filter(|error| error.is_none()).count();
            let may_grow = self.hold == 0 && self.window() < WINDOW_MAX;
            if may_grow && 2 * successes >= usize::from(self.window()) {
                self.growth += 1;
            }
            self.outages = 0;
            return Duration::ZERO;
        };

        self.growth = 0;
        self.outages = if delays.len() == errors.len() { self.outages + 1 } else { 0 };
        let backoff = Duration::from_millis(250 << self.outages.min(10)).min(PAUSE_MAX);
        backoff.max(Duration::from_micros(requested_us as u64))
    }
}

pub(super) struct Sender {
    service: Arc<WebhookService>,
    name: String,
    control: Arc<Control>,
    pace: Pace,
    /// The client and its URL.
    client: Option<(String, PostClient)>,
    work: Work,
}

impl Sender {
    pub(super) fn new(
        service: Arc<WebhookService>,
        name: String,
        control: Arc<Control>,
        work: Work,
    ) -> Sender {
        Sender { service, name, control, pace: Pace::default(), client: None, work }
    }

    /// Sends messages until the task is aborted.
    pub(super) async fn run(mut self) {
        loop {
            match self.step().await {
                Ok(()) => {}
                Err(error) if error.is_temporary() => sleep(Duration::from_secs(1)).await,
                Err(error) => sleep(self.work.failed(error)).await,
            }
            sleep(BATCH_INTERVAL).await;
        }
    }

    /// Sends one batch, or waits until there may be one.
    async fn step(&mut self) -> Result<(), CallError> {
        let service = self.service.clone();
        let control = self.control.clone();
        let [verdicts, findings] = EventType::ALL.map(|event| {
            let stream = service.router.registry().catalog().find(event.stream());
            service.high_watermarks.get_or_create(stream.expect("a leader has all system tables"))
        });

        let mut verdict = pin!(verdicts.advanced());
        let mut finding = pin!(findings.advanced());
        verdict.as_mut().enable();
        finding.as_mut().enable();
        drop(control.rescheduling.lock().await);

        let fetch = WebhookFetch { name: self.name.clone(), limit: self.pace.window() };
        let Some(batch) = service.call(fetch).await? else {
            control.changed.notified().await;
            return Ok(());
        };

        if !batch.messages.is_empty() {
            let catalog = service.router.registry().catalog().clone();
            for stream in batch.webhook.events.iter().filter_map(|event| catalog.find(event.stream())) {
                service.security.audit_delivery(stream, format_args!("webhook {}", self.name));
            }

            let pause = self.deliver(batch).await?;
            let _ = timeout(pause, control.changed.notified()).await;
            return Ok(());
        }

        if batch.webhook.disabled_reason.as_deref() == Some(GONE) {
            self.work.stopped(format_args!("{GONE}; enable, disable or remove the webhook"));
        } else if batch.next_retry_us.is_none() || batch.webhook.disabled_reason.is_some() {
            // No attempt remains that could end a failure.
            self.work.succeeded();
        }

        let until_due = |due_us: i64| Duration::from_micros((due_us - clock::wall_us()).max(0) as u64);
        let wants = |event| batch.has_capacity && batch.webhook.events.contains(&event);
        tokio::select! {
            () = verdict, if wants(EventType::ReviewClosed) => {}
            () = finding, if wants(EventType::FindingCreated) => {}
            () = control.changed.notified() => {}
            () = sleep(batch.next_retry_us.map_or(PAUSE_MAX, until_due).min(PAUSE_MAX)) => {}
        }

        Ok(())
    }

    /// Sends a batch and records the results. Returns the pause before the next one.
    async fn deliver(&mut self, Batch { webhook, messages, .. }: Batch) -> Result<Duration, CallError> {
        let attempts = self.send_all(Arc::new(webhook.clone()), messages).await;
        let errors: Vec<_> = attempts.iter().map(|attempt| attempt.error.as_ref()).collect();
        let pause = self.pace.after(&errors);
        match errors.iter().flatten().next() {
            Some(error) => _ = self.work.failed(&error.message),
            None => self.work.succeeded(),
        }

        let record = WebhookRecord { webhook, attempts };
        // While the node rejects writes, starting over would send the same batch again and again.
        let dropped = loop {
            match self.service.call(record.clone()).await {
                Err(error) if error.is_temporary() => sleep(Duration::from_secs(1)).await,
                result => break result?,
            }
        };
        if dropped > 0 {
            tracing::error!(
                webhook = self.name,
                dropped,
                "webhook messages were dropped before their delivery"
            );
        }

        Ok(pause)
    }

    async fn send_all(&mut self, webhook: Arc<Webhook>, messages: Vec<Outgoing>) -> Vec<Attempt> {
        let client = match self.client.take() {
            Some((url, client)) if url == webhook.url => Ok(client),
            _ => request::connect(&webhook.url),
        };
        self.client = client.clone().ok().map(|client| (webhook.url.clone(), client));

        let requests = messages.into_iter().enumerate().map(|(position, message)| {
            let client = client.clone();
            let webhook = webhook.clone();
            async move {
                let error = request::send(client, &webhook, &message.id, &message.body).await.err();
                (position, clock::now(), Attempt { message, error })
            }
        });

        let requests = tokio::task::JoinSet::from_iter(requests);
        let mut attempts = requests.join_all().await;
        if let [(_, first, _), .., (_, last, _)] = attempts[..] {
            self.pace.observe(last - first);
        }

        attempts.sort_by_key(|(position, ..)| *position);
        attempts.into_iter().map(|(.., attempt)| attempt).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unavailable_endpoint_is_paused() {
        let error = |status, retry_after_us| AttemptError { status, message: String::new(), retry_after_us };
        let mut pace = Pace::default();
        for _ in 0..9 {
            assert!(pace.after(&[None; 64]).is_zero());
        }

        assert!(pace.after(&[Some(&error(Some(500), 0)), Some(&error(Some(400), 0))]).is_zero());
        assert_eq!(pace.window(), WINDOW_MAX);

        pace.observe(2 * SPREAD_MAX);
        assert_eq!((pace.after(&[None; 64]), pace.window()), (Duration::ZERO, WINDOW_MAX / 2));

        let pauses = [(); 8].map(|()| pace.after(&[Some(&error(None, 0))]).as_secs());
        assert_eq!((pauses, pace.window()), ([0, 1, 2, 4, 8, 16, 30, 30], WINDOW_MIN));
        assert_eq!(pace.after(&[None, Some(&error(Some(429), 90_000_000))]).as_secs(), 90);
        assert_eq!(pace.after(&[None, Some(&error(Some(503), 0))]).as_secs(), 0);
    }
}
