//! Delivery of events to the audit log. The leader appends events, and other nodes send theirs to the leader.
//! Delivery is at-least-once: a batch with an unknown outcome is sent again.

use super::{
    Security,
    accounts::Change,
    backlog::{Backlog, Duplicates},
    login::PASSWORD_LOGIN,
    subject,
};
use crate::{
    background::Work,
    calls::system::SystemCalls,
    peers::{
        cluster::{Cluster, Route},
        link::Link,
        relay::Service,
    },
};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tollgate_procedures::builtin::audit::{AuditAppend, AuditEvent};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_sys::{clock, tls::Stream};

/// Maximum events per batch. This many fit in one peer message even with worst-case JSON escaping.
const BATCH_EVENTS: usize = 16;
/// Maximum time that a change waits for its audit row before it is acknowledged anyway. Operators must be
/// able to act on a cluster that has no leader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(200);
const COUNTS_EVERY: Duration = Duration::from_secs(5);

/// The type of an event, stored in the `KIND` column.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Kind {
    Login,
    LoginRefused,
    Logout,
    /// An authenticated user was denied permission.
    Refusal,
    Change,
    /// A routine data write. It is counted separately, so that a flood of failed changes cannot hide it.
    Write,
    PersonalRead,
    /// An event concerning the node or the audit log itself.
    Node,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Kind::Login => "login",
            Kind::LoginRefused => "login_refused",
            Kind::Logout => "logout",
            Kind::Refusal => "refusal",
            Kind::Change | Kind::Write => "change",
            Kind::PersonalRead => "personal_read",
            Kind::Node => "node",
        }
    }
}

/// A client's protocol and IP address.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Origin {
    pub protocol: &'static str,
    pub address: IpAddr,
}

impl Origin {
    pub fn new(protocol: &'static str, address: IpAddr) -> Origin {
        Origin { protocol, address: address.to_canonical() }
    }
}

/// The node's writer for the audit log.
pub struct Audit {
    /// The node name, or empty on a standalone node.
    node: String,
    backlog: Mutex<Backlog>,
    wakeup: Notify,
    written: watch::Sender<u64>,
}

impl Audit {
    pub(super) fn new(node: &str) -> Audit {
        Audit {
            node: node.to_string(),
            backlog: Mutex::default(),
            wakeup: Notify::new(),
            written: watch::Sender::new(0),
        }
    }

    pub(super) fn event(
        &self,
        kind: Kind,
        user: &str,
        origin: Option<Origin>,
        subject: String,
    ) -> AuditEvent {
        let client = origin.map(|Origin { protocol, address }| format!("{protocol} {address}"));
        let node = (!self.node.is_empty()).then(|| format!("at {}", self.node));
        let origin = client.into_iter().chain(node).collect::<Vec<_>>().join(" ");

        AuditEvent {
            at_us: clock::wall_us(),
            kind: kind.as_str().to_string(),
            user_name: user.to_string(),
            origin,
            // Splitting the subject later could divide a card number.
            subject: tollgate_schema::redact::text(&subject).into_owned(),
        }
    }

    /// Queues an event, or only counts it if it repeats a recent one. Returns its counter.
    pub(super) fn record_or_count(
        &self,
        kind: Kind,
        user: &str,
        origin: Option<Origin>,
        subject: impl AsRef<str>,
    ) -> Arc<Duplicates> {
        let subject = subject.as_ref();
        let event = || self.event(kind, user, origin, subject.to_string());
        let (is_queued, duplicates) = self.backlog.lock().push_or_count(kind, user, (origin, subject), event);
        if is_queued {
            self.wakeup.notify_one();
        }

        duplicates
    }

    /// Records the writes and the reads of personal data of a call, whichever port or feature makes it.
    /// `through` is the kind and name of the topic or task that makes the call. Returns the counter of the
    /// read, if there is one.
    #[inline]
    pub(super) fn record_call(
        &self,
        user: &str,
        origin: Option<Origin>,
        called: &RegisteredProcedure,
        through: Option<(&str, &str)>,
    ) -> Option<Arc<Duplicates>> {
        let record = |kind, subject: &str| match through {
            Some((feature, name)) => {
                self.record_or_count(kind, user, origin, format!("{subject} through {feature} {name}"))
            }
            None => self.record_or_count(kind, user, origin, subject),
        };

        if called.is_audited() {
            record(Kind::Write, &called.procedure.name);
        }
        called.personal_reads.as_deref().map(|reads| record(Kind::PersonalRead, reads))
    }

    /// Queues an event in full, using several rows if necessary. [`Audit::flush`] waits for them.
    pub(super) fn record(&self, mut event: AuditEvent) {
        let parts = subject::split(&std::mem::take(&mut event.subject));
        // One lock for all parts keeps the continuation rows adjacent.
        let mut backlog = self.backlog.lock();
        for subject in parts {
            backlog.push(AuditEvent { subject, ..event.clone() });
        }

        self.wakeup.notify_one();
    }

    /// Flushes all events, including pending duplicate counts. Called at shutdown.
    pub(super) async fn close(&self) {
        self.backlog.lock().flush_counts(clock::wall_us(), true);
        self.flush().await;
    }

    /// Waits up to one second for all queued events to be written.
    pub async fn flush(&self) {
        let end = self.backlog.lock().end();
        self.wakeup.notify_one();
        let _ = timeout(FLUSH_TIMEOUT, self.written.subscribe().wait_for(|written| *written >= end)).await;
    }

    /// Returns the number of events that are not yet written.
    pub(super) fn pending(&self) -> u64 {
        // Read this first. Both values only grow, so the difference cannot be negative.
        let written = *self.written.borrow();
        self.backlog.lock().end() - written
    }

    /// Writes events until the task is aborted.
    pub(super) async fn write_all(&self, security: &Security, cluster: Option<&Cluster>, work: &Work) {
        loop {
            self.backlog.lock().flush_counts(clock::wall_us(), false);
            // Events stay queued until they are confirmed, so a failed write loses none.
            let events = self.backlog.lock().oldest(BATCH_EVENTS);
            let count = events.len();
            if count == 0 {
                let _ = timeout(COUNTS_EVERY, self.wakeup.notified()).await;
            } else if let Err(error) = write(security, cluster, events).await {
                // The queue is bounded, so a long backoff would lose events.
                sleep(work.failed(error).min(RETRY)).await;
            } else {
                work.succeeded();
                let (written, lost) = self.backlog.lock().confirm(count);
                self.written.send_replace(written);
                if lost > 0 {
                    tracing::error!(
                        lost,
                        "audit events were dropped because the queue filled up while the audit log was \
                         unavailable"
                    );
                    self.record_or_count(Kind::Node, "", None, format!("{lost} events were lost"));
                }
            }
        }
    }
}

async fn write(security: &Security, cluster: Option<&Cluster>, events: Vec<AuditEvent>) -> Result<()> {
    let Some(cluster) = cluster else { return append(security, events).await };
    let Route::Leader(leader) = cluster.route().await? else { return append(security, events).await };

    let stream = cluster.connect(leader, Service::Audit, None, clock::now()).await?;
    let mut link = Link::new(stream.context("the leader is unreachable")?);
    link.send_json(&events).await?;
    timeout(SEND_TIMEOUT, link.receive_json::<bool>()).await??;
    Ok(())
}

/// Appends events on the leader. This works even while writes are paused or rejected, when auditing matters
/// most.
async fn append(security: &Security, events: Vec<AuditEvent>) -> Result<()> {
    let accounts = security.accounts();
    let now_us = clock::wall_us();
    let mut logins: Vec<_> = events.iter().filter_map(password_login).collect();
    logins.retain(|(name, address)| accounts.accepts_login_address(name, *address, now_us));

    // Logins from all nodes pass through here. Replicating their addresses lets every node, even after a
    // restart, exempt them from a lockout triggered by other addresses.
    if !logins.is_empty()
        && let Err(error) = security.change(Change::AddLoginAddresses(logins), None).await
    {
        tracing::debug!(%error, "cannot store login addresses; a later login will retry");
    }

    Ok(SystemCalls::essential(&security.router).run_with(Some(0), AuditAppend { events }).await?)
}

/// Returns the user and the client address if the event is a successful password login.
fn password_login(event: &AuditEvent) -> Option<(String, IpAddr)> {
    let address = event.origin.split(' ').nth(1)?.parse().ok()?;
    (event.kind == Kind::Login.as_str() && event.subject == PASSWORD_LOGIN)
        .then(|| (event.user_name.clone(), address))
}

/// Appends a batch of events from another node, and acknowledges it after the commit.
pub async fn receive(security: &Security, stream: Stream) -> Result<()> {
    let mut link = Link::new(stream);
    append(security, timeout(SEND_TIMEOUT, link.receive_json()).await??).await?;
    Ok(link.send_json(&true).await?)
}
