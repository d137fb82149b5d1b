//! Slows down password guessing by delaying logins after a failure.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{
    net::IpAddr,
    time::{Duration, Instant},
};
use tollgate_config::limits;

/// The delay that a failed login imposes on its connection and on further logins from the same address.
pub(crate) const FAILURE_DELAY: Duration = Duration::from_millis(limits::LOGIN_FAILURE_DELAY_MS);

/// Addresses with a recent failed login, at most one per connection.
#[derive(Default)]
pub(crate) struct RecentFailures {
    ends: Mutex<FxHashMap<IpAddr, Instant>>,
}

impl RecentFailures {
    /// Records a failed login.
    pub(crate) fn record(&self, client: IpAddr, now: Instant) {
        let mut ends = self.ends.lock();
        ends.retain(|_, end| *end > now);
        ends.insert(client, now + FAILURE_DELAY);
    }

    /// Returns when the delay for `client` ends.
    pub(crate) fn delayed_until(&self, client: IpAddr) -> Option<Instant> {
        self.ends.lock().get(&client).copied()
    }
}
