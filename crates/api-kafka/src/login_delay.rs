//! Slows down password guessing by delaying logins after a failure.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{
    net::IpAddr,
    time::{Duration, Instant},
};
use tollgate_config::limits;

/// How long a failed login delays its connection and further logins from the same address.
pub(crate) const REFUSED_FOR: Duration = Duration::from_millis(limits::LOGIN_REFUSAL_MS);

/// Addresses with a recent failed login, at most one per connection.
#[derive(Default)]
pub(crate) struct RecentFailures {
    ends: Mutex<FxHashMap<IpAddr, Instant>>,
}

impl RecentFailures {
    /// Records a failed login.
    pub(crate) fn note(&self, client: IpAddr, now: Instant) {
        let mut ends = self.ends.lock();
        ends.retain(|_, end| *end > now);
        ends.insert(client, now + REFUSED_FOR);
    }

    /// Returns when the delay for `client` ends.
    pub(crate) fn end(&self, client: IpAddr) -> Option<Instant> {
        self.ends.lock().get(&client).copied()
    }
}
