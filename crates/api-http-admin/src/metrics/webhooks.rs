//! Webhook metrics. Only the leader reports them. The counters are stored, so they survive a restart.

use super::exposition::{Exposition, Family};
use tollgate_casework::webhooks::WebhookStatus;

pub(super) fn write(out: &mut Exposition, all: &[WebhookStatus]) {
    if all.is_empty() {
        return;
    }

    let write_samples = |mut family: Family<'_>, value: fn(&WebhookStatus) -> u64| {
        for status in all {
            family.sample(&[("webhook", status.webhook.name.as_str())], value(status));
        }
    };

    let enabled = out.gauge("tollgate_webhook_enabled", "1 if the webhook is enabled.");
    write_samples(enabled, |status| status.webhook.disabled_reason.is_none().into());
    let delivered = out.counter("tollgate_webhook_delivered_total", "Messages that the endpoint accepted.");
    write_samples(delivered, |status| status.webhook.delivered);

    let errors = out.counter("tollgate_webhook_errors_total", "Delivery attempts that failed.");
    write_samples(errors, |status| status.webhook.failed_attempts);
    let dropped = out.counter("tollgate_webhook_dropped_total", "Messages that expired before delivery.");
    write_samples(dropped, |status| status.webhook.dropped);

    let mut messages = out.gauge("tollgate_webhook_messages", "Undelivered messages, by state.");
    for status in all {
        for (state, count) in
            [("pending", status.pending), ("retrying", status.retrying), ("failed", status.failed)]
        {
            messages.sample(&[("webhook", status.webhook.name.as_str()), ("state", state)], count);
        }
    }
}
