//! The sessions of the port, so that one can be cancelled from another connection and all can be listed. It
//! never knows: what a statement does.

use super::message::CancelKey;
use crate::os::clock;
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use subtle::ConstantTimeEq;
use tokio::sync::Notify;

/// What is known of a session outside of it. The texts of its statements are not: they may have personal
/// values in them.
#[derive(Clone)]
pub(super) struct Activity {
    pub(super) user: String,
    pub(super) application: String,
    pub(super) address: SocketAddr,
    pub(super) started_us: i64,
    /// When its last statement began.
    pub(super) statement_us: Option<i64>,
    pub(super) state: &'static str,
}

struct Entry {
    secret: i32,
    cancellation: Arc<Notify>,
    activity: Activity,
}

#[derive(Default)]
pub(super) struct Sessions {
    /// The last number that was given, and the sessions by theirs.
    entries: Mutex<(i32, BTreeMap<i32, Entry>)>,
}

/// Lists a session as long as it lives.
pub(super) struct Registration {
    sessions: Arc<Sessions>,
    pub(super) key: CancelKey,
    /// Wakes only who waits at that moment, so a late request cancels no later statement.
    pub(super) cancellation: Arc<Notify>,
}

impl Sessions {
    pub(super) fn register(self: &Arc<Sessions>, activity: Activity) -> Registration {
        let secret = i32::from_be_bytes(*clock::secret().first_chunk().expect("a secret is longer"));
        let (cancellation, mut guard) = (Arc::new(Notify::new()), self.entries.lock());
        let (last, entries) = &mut *guard;
        loop {
            *last = *last % i32::MAX + 1;
            if !entries.contains_key(last) {
                break;
            }
        }
        entries.insert(*last, Entry { secret, cancellation: cancellation.clone(), activity });
        Registration { sessions: self.clone(), key: CancelKey { process: *last, secret }, cancellation }
    }

    pub(super) fn cancel(&self, key: CancelKey) {
        if let Some(entry) = self.entries.lock().1.get(&key.process)
            && entry.secret.ct_eq(&key.secret).into()
        {
            entry.cancellation.notify_waiters();
        }
    }

    pub(super) fn activities(&self) -> Vec<(i32, Activity)> {
        self.entries.lock().1.iter().map(|(process, entry)| (*process, entry.activity.clone())).collect()
    }
}

impl Registration {
    pub(super) fn update(&self, change: impl FnOnce(&mut Activity)) {
        if let Some(entry) = self.sessions.entries.lock().1.get_mut(&self.key.process) {
            change(&mut entry.activity);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.sessions.entries.lock().1.remove(&self.key.process);
    }
}
