//! The registry of open sessions, used by cancel requests and `pg_stat_activity`.

use crate::message::CancelKey;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, btree_map},
    net::SocketAddr,
    sync::Arc,
};
use subtle::ConstantTimeEq;
use tokio::sync::Notify;
use tollgate_sys::clock;

/// Session state shown in `pg_stat_activity`. Query text is omitted because it may contain personal data.
#[derive(Clone)]
pub(crate) struct Activity {
    pub(crate) user: String,
    pub(crate) application: String,
    pub(crate) address: SocketAddr,
    pub(crate) started_us: i64,
    /// Start time of the latest statement, in microseconds since the Unix epoch.
    pub(crate) statement_us: Option<i64>,
    pub(crate) state: &'static str,
}

struct Entry {
    secret: i32,
    cancellation: Arc<Notify>,
    activity: Activity,
    /// The number of `Registration` guards for this entry. A mirror, which is the leader's copy of a
    /// forwarded session, shares the entry of the original session if both are on the same node.
    registrations: usize,
}

#[derive(Default)]
pub(crate) struct Sessions {
    /// Sessions by process ID.
    entries: Mutex<BTreeMap<i32, Entry>>,
}

/// A guard that keeps a session registered until it is dropped.
pub(crate) struct Registration {
    sessions: Arc<Sessions>,
    pub(crate) key: CancelKey,
    /// Cancel signal. It wakes only current waiters, so a late request cannot cancel the next statement.
    pub(crate) cancellation: Arc<Notify>,
}

impl Sessions {
    pub(crate) fn register(self: &Arc<Sessions>, activity: Activity) -> Registration {
        let secret =
            i32::from_be_bytes(*clock::secret().first_chunk().expect("a secret has at least four bytes"));
        let cancellation = Arc::new(Notify::new());
        let mut entries = self.entries.lock();

        // IDs are random so that sessions from different nodes are unlikely to collide on the leader.
        let mut ids = std::iter::repeat_with(|| (clock::entropy() % i32::MAX as u64) as i32 + 1);
        let process = ids.find(|id| !entries.contains_key(id)).expect("the iterator is infinite");
        entries.insert(
            process,
            Entry { secret, cancellation: cancellation.clone(), activity, registrations: 1 },
        );
        Registration { sessions: self.clone(), key: CancelKey { process, secret }, cancellation }
    }

    pub(crate) fn cancel(&self, key: CancelKey) {
        if let Some(entry) = self.entries.lock().get(&key.process)
            && entry.secret.ct_eq(&key.secret).into()
        {
            entry.cancellation.notify_waiters();
        }
    }

    pub(crate) fn activities(&self) -> Vec<(i32, Activity)> {
        self.entries.lock().iter().map(|(process, entry)| (*process, entry.activity.clone())).collect()
    }
}

impl Registration {
    /// Registers a mirror (the leader's copy of a forwarded session) under the cancel key of the original
    /// session. Does nothing if an unrelated session has the same process ID.
    pub(crate) fn adopt(&mut self, key: CancelKey) {
        let mut entries = self.sessions.entries.lock();
        if key == self.key || entries.get(&key.process).is_some_and(|entry| entry.secret != key.secret) {
            return;
        }

        let Some(mirror) = entries.remove(&self.key.process) else { return };
        let entry =
            entries.entry(key.process).or_insert(Entry { secret: key.secret, registrations: 0, ..mirror });
        entry.registrations += 1;
        self.key = key;
        self.cancellation = entry.cancellation.clone();
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Activity)) {
        if let Some(entry) = self.sessions.entries.lock().get_mut(&self.key.process) {
            change(&mut entry.activity);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let btree_map::Entry::Occupied(mut entry) = self.sessions.entries.lock().entry(self.key.process) {
            entry.get_mut().registrations -= 1;
            if entry.get().registrations == 0 {
                entry.remove();
            }
        }
    }
}
