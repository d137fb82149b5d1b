//! How events become rows of the audit trail: the leader appends them, and other nodes send theirs to it. A
//! batch whose fate is unknown is sent again, so an event may be there twice. It never knows: what is worth a
//! row.

use super::{Security, accounts::Change, backlog::Backlog, login::PASSWORD_LOGIN, subject};
use crate::{
    calls::system::SystemCalls,
    peers::{
        cluster::{Cluster, Route},
        link::Link,
        relay::Service,
    },
};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::{net::IpAddr, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tollgate_procedures::builtin::audit::{AuditAppend, AuditEvent};
use tollgate_sys::{clock, tls::Stream};

/// So many fit into one message between nodes, however their texts are escaped.
const BATCH_EVENTS: usize = 16;
/// A change is answered after so long although its row is not written: operators must be able to act on a
/// cluster that has no leader.
const WAIT_MAX: Duration = Duration::from_secs(1);
const SEND_MAX: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(200);
const COUNTS_EVERY: Duration = Duration::from_secs(5);

/// The column `KIND`.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Kind {
    Login,
    LoginRefused,
    Logout,
    /// Somebody who has logged in may not do that.
    Refusal,
    Change,
    /// A routine data write. It is counted separately, so that a flood of failed changes cannot hide it.
    Write,
    PersonalRead,
    /// What befell the trail itself, or its node.
    Node,
}

impl Kind {
    fn word(self) -> &'static str {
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

/// Where a client comes from.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub protocol: &'static str,
    pub address: IpAddr,
}

impl Origin {
    pub fn new(protocol: &'static str, address: IpAddr) -> Origin {
        Origin { protocol, address: address.to_canonical() }
    }
}

pub struct Audit {
    /// Empty for a node alone.
    node: String,
    backlog: Mutex<Backlog>,
    news: Notify,
    written: watch::Sender<u64>,
}

impl Audit {
    pub(super) fn new(node: &str) -> Audit {
        let (backlog, news, written) = Default::default();
        Audit { node: node.to_string(), backlog, news, written }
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
            kind: kind.word().to_string(),
            user_name: user.to_string(),
            origin,
            subject: subject::redact(subject),
        }
    }

    /// Has an event written soon, or counted if it was a moment ago.
    pub(super) fn note(&self, kind: Kind, user: &str, origin: Option<Origin>, subject: String) {
        if self.backlog.lock().push_or_count(kind, self.event(kind, user, origin, subject)) {
            self.news.notify_one();
        }
    }

    /// Queues an event in full, using several rows if necessary. [`Audit::flush`] waits for them.
    pub(super) fn record(&self, mut event: AuditEvent) {
        let (parts, mut backlog) = (subject::split(&std::mem::take(&mut event.subject)), self.backlog.lock());
        for subject in parts {
            backlog.push(AuditEvent { subject, ..event.clone() });
        }
        self.news.notify_one();
    }

    /// Has what is being counted written, too: the node stops.
    pub(super) async fn close(&self) {
        self.backlog.lock().close_counts(clock::wall_us(), true);
        self.flush().await;
    }

    /// Waits until the events so far are rows.
    pub async fn flush(&self) {
        let end = self.backlog.lock().end();
        self.news.notify_one();
        let _ = timeout(WAIT_MAX, self.written.subscribe().wait_for(|written| *written >= end)).await;
    }

    /// How many events are no rows yet.
    pub(super) fn waiting(&self) -> u64 {
        let written = *self.written.borrow();
        self.backlog.lock().end() - written
    }

    /// Writes events until the task is ended.
    pub(super) async fn write_all(&self, security: &Security, cluster: Option<&Cluster>) {
        loop {
            self.backlog.lock().close_counts(clock::wall_us(), false);
            let events = self.backlog.lock().oldest(BATCH_EVENTS);
            let count = events.len();
            if count == 0 {
                let _ = timeout(COUNTS_EVERY, self.news.notified()).await;
            } else if let Err(error) = write(security, cluster, events).await {
                tracing::debug!("the audit trail waits: {error:#}");
                sleep(RETRY).await;
            } else {
                let (written, lost) = self.backlog.lock().confirm(count);
                self.written.send_replace(written);
                if lost > 0 {
                    tracing::error!(lost, "events found no place while the audit trail could not be written");
                    self.note(Kind::Node, "", None, format!("{lost} events were lost"));
                }
            }
        }
    }
}

async fn write(security: &Security, cluster: Option<&Cluster>, events: Vec<AuditEvent>) -> Result<()> {
    let Some(cluster) = cluster else { return append(security, events).await };
    let Route::Leader(leader) = cluster.route().await? else { return append(security, events).await };
    let stream = cluster.connect(leader, Service::Audit, None, clock::now()).await?;
    let mut link = Link::new(stream.context("the leader is gone")?);
    link.send_json(&events).await?;
    timeout(SEND_MAX, link.receive_json::<bool>()).await??;
    Ok(())
}

/// The trail goes on while writes are paused or refused: who does what matters most then.
async fn append(security: &Security, events: Vec<AuditEvent>) -> Result<()> {
    let (accounts, now_us) = (security.accounts(), clock::wall_us());
    let mut logins: Vec<_> = events.iter().filter_map(password_login).collect();
    logins.retain(|(name, address)| accounts.accepts_login_address(name, *address, now_us));
    // The logins of all nodes pass through here. Replicating their addresses lets every node exempt them
    // from a lockout caused elsewhere, also after a restart.
    if !logins.is_empty()
        && let Err(error) = security.change(Change::AddLoginAddresses(logins), None).await
    {
        tracing::debug!(%error, "cannot store login addresses; a later login will retry");
    }
    Ok(SystemCalls::in_need(&security.router).run_with(Some(0), AuditAppend { events }).await?)
}

/// Returns the user and the client address if the event is a successful password login.
fn password_login(event: &AuditEvent) -> Option<(String, IpAddr)> {
    let address = event.origin.split(' ').nth(1)?.parse().ok()?;
    (event.kind == Kind::Login.word() && event.subject == PASSWORD_LOGIN)
        .then(|| (event.user_name.clone(), address))
}

/// Appends the events that another node sends, and tells it when they are committed.
pub async fn receive(security: &Security, stream: Stream) -> Result<()> {
    let mut link = Link::new(stream);
    append(security, timeout(SEND_MAX, link.receive_json()).await??).await?;
    Ok(link.send_json(&true).await?)
}
