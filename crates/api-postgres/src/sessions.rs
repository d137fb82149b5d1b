//! The sessions of the port, so that one can be cancelled from another connection and all can be listed. It
//! never knows: what a statement does.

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

/// What is known of a session outside of it. The texts of its statements are not: they may have personal
/// values in them.
#[derive(Clone)]
pub(crate) struct Activity {
    pub(crate) user: String,
    pub(crate) application: String,
    pub(crate) address: SocketAddr,
    pub(crate) started_us: i64,
    /// When its last statement began.
    pub(crate) statement_us: Option<i64>,
    pub(crate) state: &'static str,
}

struct Entry {
    secret: i32,
    cancellation: Arc<Notify>,
    activity: Activity,
    /// A session shares its entry with its mirrors on the same node.
    registrations: usize,
}

#[derive(Default)]
pub(crate) struct Sessions {
    /// By process ID.
    entries: Mutex<BTreeMap<i32, Entry>>,
}

/// Lists a session as long as it lives.
pub(crate) struct Registration {
    sessions: Arc<Sessions>,
    pub(crate) key: CancelKey,
    /// Wakes only who waits at that moment, so a late request cancels no later statement.
    pub(crate) cancellation: Arc<Notify>,
}

impl Sessions {
    pub(crate) fn register(self: &Arc<Sessions>, activity: Activity) -> Registration {
        let secret = i32::from_be_bytes(*clock::secret().first_chunk().expect("a secret is longer"));
        let (cancellation, mut entries) = (Arc::new(Notify::new()), self.entries.lock());
        // Random IDs keep the sessions of different nodes apart on the leader.
        let mut ids = std::iter::repeat_with(|| (clock::entropy() % i32::MAX as u64) as i32 + 1);
        let process = ids.find(|id| !entries.contains_key(id)).expect("the sequence is endless");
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
    /// Lists a mirror under the key of the session that it mirrors, unless another session has that ID.
    pub(crate) fn adopt(&mut self, key: CancelKey) {
        let mut entries = self.sessions.entries.lock();
        if key == self.key || entries.get(&key.process).is_some_and(|entry| entry.secret != key.secret) {
            return;
        }
        let Some(own) = entries.remove(&self.key.process) else { return };
        let entry =
            entries.entry(key.process).or_insert(Entry { secret: key.secret, registrations: 0, ..own });
        entry.registrations += 1;
        (self.key, self.cancellation) = (key, entry.cancellation.clone());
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
