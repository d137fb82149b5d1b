//! Webhook metrics. Only the leader reports them. The counters are stored, so they survive a restart.

use super::exposition::{Exposition, Family};
use tollgate_casework::webhooks::WebhookStatus;

pub(super) fn write(out: &mut Exposition, all: &[WebhookStatus]) {
    if all.is_empty() {
        return;
    }

    let each = |mut family: Family<'_>, value: fn(&WebhookStatus) -> u64| {
        for status in all {
            family.sample(&[("webhook", status.webhook.name.as_str())], value(status));
        }
    };

    let enabled = out.gauge("tollgate_webhook_enabled", "1 if the webhook is enabled.");
    each(enabled, |it| it.webhook.disabled_reason.is_none().into());
    let delivered = out.counter("tollgate_webhook_delivered_total", "Messages that the endpoint accepted.");
    each(delivered, |it| it.webhook.delivered);

    let errors = out.counter("tollgate_webhook_errors_total", "Delivery attempts that failed.");
    each(errors, |it| it.webhook.failed_attempts);
    let dropped = out.counter("tollgate_webhook_dropped_total", "Messages that expired before delivery.");
    each(dropped, |it| it.webhook.dropped);

    let mut messages = out.gauge("tollgate_webhook_messages", "Undelivered messages, by state.");
    for it in all {
        for (state, count) in [("pending", it.pending), ("retrying", it.retrying), ("failed", it.failed)] {
            messages.sample(&[("webhook", it.webhook.name.as_str()), ("state", state)], count);
        }
    }
}
