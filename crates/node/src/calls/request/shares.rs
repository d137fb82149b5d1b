//! Each user's share of the partitions' time, which applies while the node serves procedure calls.
//!
//! It covers every system call of a request, such as SQL, searches and imports. The share is checked when a
//! call is about to run, because a client can submit many calls before the first one is charged.

use super::RequestContext;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tokio::sync::OwnedMutexGuard;
use tollgate_sys::clock;

/// The part of each batch that does not count toward its user's share. Handling its request takes about as
/// long, so such short batches cannot pile up in front of the partitions.
const FREE_TIME: Duration = Duration::from_micros(100);

/// The time for which a user who was idle may hold partitions without a pause.
const BURST: Duration = Duration::from_millis(10);

/// The longest pause between a user's transactions.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The time after a procedure call for which the node counts as serving calls.
const SERVING_US: u64 = 1_000_000;

/// The users who have recently held partitions. Each may do so for half of the time.
#[derive(Default)]
pub(super) struct Shares(Mutex<FxHashMap<String, Share>>);

#[derive(Clone)]
struct Share {
    /// The time from which the user's next transaction may start.
    resume_at: Instant,
    /// The queue of the user's deferred transactions.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Shares {
    /// Returns the share of a user who has to pause.
    fn exceeded(&self, user: &str, now: Instant) -> Option<Share> {
        self.0.lock().get(user).filter(|share| share.resume_at > now).cloned()
    }

    /// Records that a user has held partitions for the time `held` until `now`.
    fn charge(&self, user: &str, held: Duration, now: Instant) {
        let earliest = now.checked_sub(held + BURST).unwrap_or(now);
        let mut shares = self.0.lock();
        shares.retain(|_, share| share.resume_at > earliest || Arc::strong_count(&share.turn) > 1);

        let share =
            shares.entry(user.to_string()).or_insert(Share { resume_at: earliest, turn: Arc::default() });
        share.resume_at = (share.resume_at.max(earliest) + 2 * held).min(now + PAUSE_MAX);
    }
}

/// The admission of one batch of system calls under its user's share.
pub(in crate::calls) struct Admission {
    request: RequestContext,
    /// Whether each call was admitted. A batch that writes has one entry, so that it is never split.
    verdicts: Vec<OnceLock<bool>>,
    /// The unused part of [`FREE_TIME`].
    free_time: Mutex<Duration>,
}

impl Admission {
    pub(in crate::calls) fn new(request: &RequestContext, calls: usize, is_read_only: bool) -> Admission {
        let verdicts = vec![OnceLock::new(); if is_read_only { calls } else { 1 }];
        Admission { request: request.clone(), verdicts, free_time: Mutex::new(FREE_TIME) }
    }

    fn verdict(&self, call: usize) -> &OnceLock<bool> {
        self.verdicts.get(call).unwrap_or(&self.verdicts[0])
    }

    /// Returns whether a call may run. Once admitted, it may also restart.
    pub(in crate::calls) fn admit(&self, call: usize) -> bool {
        *self.verdict(call).get_or_init(|| self.request.exceeded_share().is_none())
    }

    pub(in crate::calls) fn was_deferred(&self, call: usize) -> bool {
        self.verdict(call).get() == Some(&false)
    }

    /// Records that a call has just held its partitions for the time `held`.
    pub(in crate::calls) fn charge(&self, held: Duration) {
        let mut free_time = self.free_time.lock();
        let charged = held.saturating_sub(*free_time);
        *free_time = free_time.saturating_sub(held);

        let resources = &self.request.0.resources;
        let since_us = clock::stopwatch_us().saturating_sub(held.as_micros() as u64 + SERVING_US);
        if !charged.is_zero() && resources.router.has_calls_since(since_us) {
            resources.shares.charge(self.request.user(), charged, clock::now());
        }
    }
}

impl RequestContext {
    fn exceeded_share(&self) -> Option<Share> {
        self.0.resources.shares.exceeded(self.user(), clock::now())
    }

    /// Waits until the user may hold partitions again. Their other deferred batches wait until the result is
    /// dropped, so that only one retries at a time.
    pub(in crate::calls) async fn wait_for_share(&self) -> Option<OwnedMutexGuard<()>> {
        let deferred = clock::now();
        let queue = self.0.resources.shares.0.lock().get(self.user())?.turn.clone();
        let turn = queue.lock_owned().await;

        while let Some(share) = self.exceeded_share() {
            tokio::time::sleep_until(share.resume_at.into()).await;
        }

        tracing::debug!(user = self.user(), waited = ?deferred.elapsed(), "resuming deferred calls");
        self.exclude_wait(deferred.elapsed());
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_holds_partitions_for_half_of_the_time() {
        let shares = Shares::default();
        let transaction = Duration::from_millis(2);
        let start = clock::now();

        let mut now = start;
        for _ in 0..1_000 {
            now = shares.exceeded("analyst", now).map_or(now, |share| share.resume_at) + transaction;
            shares.charge("analyst", transaction, now);
            assert!(shares.exceeded("application", now).is_none());
        }

        assert!((3_980..=4_000).contains(&(now - start).as_millis()), "{:?}", now - start);
    }

    #[test]
    fn the_pause_after_a_long_transaction_is_limited() {
        let shares = Shares::default();
        let now = clock::now() + Duration::from_secs(60);
        shares.charge("analyst", Duration::from_secs(9), now);
        assert_eq!(shares.exceeded("analyst", now).unwrap().resume_at, now + PAUSE_MAX);
    }
}
