//! Admission control by predicted wait. It is the only way into the executors' queue for calls.
//!
//! The queue is bounded by the time that its work takes. A caller beyond that bound is rejected or has to
//! wait, depending on its protocol. Waiting callers get a smaller part of the queue, so a bulk load neither
//! gets other calls rejected nor is starved by them.

use super::router::AdmissionError;
use crate::runtime::{
    executors::Executors,
    mailbox::{Input, RunOn},
};
use rustc_hash::FxHashMap;
use serde::Serialize;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::{Mutex, Semaphore};
use tollgate_config::limits;
use tollgate_engine::{
    load::{Class, Slice},
    submission::Submission,
};
use tollgate_registry::{SharedRegistry, registry::ProcedureId};
use tollgate_sys::clock;

const NS_PER_MS: u64 = 1_000_000;
const WAIT_MAX_NS: u64 = limits::QUEUE_WAIT_MAX_MS * NS_PER_MS;
const PACED_WAIT_MAX_NS: u64 = limits::PACED_WAIT_MAX_MS * NS_PER_MS;
/// The work that a paced caller queues at a time.
const SLICE_NS: u64 = PACED_WAIT_MAX_NS / 4;
/// The predicted wait up to which a call is admitted however short its deadline is.
const NEGLIGIBLE_WAIT_NS: u64 = 5 * NS_PER_MS;

/// The intervals at which the first waiting caller, and each of the others, looks for room.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(2);
const OTHER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Time for which calls that will miss their deadline are still admitted, so that they get the fallback.
const BURST_MAX: Duration = Duration::from_millis(250);
/// Time for which a rejection shows in the node's health.
const REJECTION_REPORTED_FOR: Duration = Duration::from_secs(3);
/// Time after which continuous backpressure shows in the node's health.
const BACKPRESSURE_REPORTED_AFTER: Duration = Duration::from_secs(5);

/// The treatment of calls for which the queue has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenBusy {
    /// Fail at once. `deadline` is the time at which the caller stops waiting for the reply.
    Reject { deadline: Option<Instant> },
    /// Wait for room. The front end must not read from the connection meanwhile.
    Wait,
    /// Like `Wait`, but fail if no call has been queued by this time.
    WaitUntil(Instant),
    /// Queue the calls regardless of the wait. Administrative requests and background work use this, because
    /// they must succeed under overload.
    Proceed,
}

impl WhenBusy {
    /// Returns the treatment of a bulk request whose protocol has no backpressure.
    pub fn bulk(deadline: Option<Instant>) -> WhenBusy {
        WhenBusy::WaitUntil(earlier(deadline, Duration::from_millis(limits::BULK_WAIT_MAX_MS)))
    }

    /// Returns the time at which to stop waiting. `flush_wait` is the longest wait for a flush.
    pub(super) fn give_up_at(self, flush_wait: Duration) -> Option<Instant> {
        match self {
            WhenBusy::Reject { deadline } => {
                Some(earlier(deadline, flush_wait + Duration::from_millis(limits::QUEUE_MEMORY_WAIT_MAX_MS)))
            }
            WhenBusy::WaitUntil(limit) => Some(limit),
            WhenBusy::Wait | WhenBusy::Proceed => None,
        }
    }
}

/// Returns the end of `timeout`, or `deadline` if that is earlier.
fn earlier(deadline: Option<Instant>, timeout: Duration) -> Instant {
    let end = clock::now() + timeout;
    deadline.map_or(end, |deadline| deadline.min(end))
}

/// The state of admission control, as reported to operators.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct AdmissionStatus {
    /// The way in which the node limits its load, if it is overloaded.
    pub overload: Option<&'static str>,
    /// The predicted time until all admitted calls have run.
    pub queued_us: u64,
    /// Requests that were rejected as busy since startup.
    pub rejected: u64,
}

/// A period in which a condition keeps recurring. Times are in [`clock::stopwatch_us`] units.
#[derive(Default)]
struct Episode {
    first_us: AtomicU64,
    /// 0 if the condition has never occurred.
    last_us: AtomicU64,
}

impl Episode {
    /// The time without an occurrence that ends an episode.
    const GAP: Duration = Duration::from_millis(limits::QUEUE_WAIT_MAX_MS);

    fn record(&self, now_us: u64) {
        if !self.has_occurred_within(Episode::GAP, now_us) {
            self.first_us.store(now_us, Relaxed);
        }
        self.last_us.store(now_us.max(1), Relaxed);
    }

    fn has_occurred_within(&self, period: Duration, now_us: u64) -> bool {
        let last_us = self.last_us.load(Relaxed);
        last_us != 0 && Duration::from_micros(now_us.saturating_sub(last_us)) < period
    }

    fn has_lasted(&self, period: Duration, now_us: u64) -> bool {
        let lasted = Duration::from_micros(now_us.saturating_sub(self.first_us.load(Relaxed)));
        self.has_occurred_within(Episode::GAP, now_us) && lasted >= period
    }
}

/// The gate in front of a node's executors.
pub struct AdmissionControl {
    executors: Executors,
    /// Held by the paced caller that has waited longest.
    first_in_line: Mutex<()>,
    /// A lock for each procedure, held while a large bulk request is being queued. If such requests
    /// alternated, all would miss their callers' timeouts.
    bulk_turns: parking_lot::Mutex<FxHashMap<ProcedureId, Arc<Mutex<()>>>>,
    lateness: Episode,
    backpressure: Episode,
    rejections: Episode,
    rejected: AtomicU64,
}

impl AdmissionControl {
    pub(super) fn new(executors: Executors) -> AdmissionControl {
        AdmissionControl {
            executors,
            first_in_line: Mutex::default(),
            bulk_turns: parking_lot::Mutex::default(),
            lateness: Episode::default(),
            backpressure: Episode::default(),
            rejections: Episode::default(),
            rejected: AtomicU64::new(0),
        }
    }

    pub fn status(&self) -> AdmissionStatus {
        let now_us = clock::stopwatch_us();
        let overload = if self.rejections.has_occurred_within(REJECTION_REPORTED_FOR, now_us) {
            Some("calls arrive faster than they run, and the excess is rejected")
        } else if self.backpressure.has_lasted(BACKPRESSURE_REPORTED_AFTER, now_us) {
            Some("calls arrive faster than they run, and their senders are slowed down")
        } else {
            None
        };

        let queued_us = self.executors.load().drain_time_ns() / 1_000;
        AdmissionStatus { overload, queued_us, rejected: self.rejected.load(Relaxed) }
    }

    /// Returns the number of calls that one transaction can combine without holding up other callers.
    pub fn calls_per_transaction(&self, procedure: ProcedureId) -> usize {
        let call_ns = u64::from(self.executors.costs().estimate_ns(procedure));
        (PACED_WAIT_MAX_NS / 2 / call_ns).max(1) as usize
    }

    /// Queues `calls` in order. After [`AdmissionError::Busy`], none of them has been queued.
    pub(super) async fn submit(
        &self,
        mut calls: Submission,
        registry: &SharedRegistry,
        run_on: RunOn,
        when_busy: WhenBusy,
        mut give_up_at: Option<Instant>,
    ) -> Result<(), AdmissionError> {
        let (class, slice_ns) = match when_busy {
            WhenBusy::Reject { .. } => (Class::Rejectable, u64::MAX),
            WhenBusy::Wait | WhenBusy::WaitUntil(_) => (Class::Paced, SLICE_NS),
            WhenBusy::Proceed => {
                self.permits().acquire().await.map_err(|_| AdmissionError::Stopping)?.forget();
                return Ok(self.executors.put(Input::Calls(calls), run_on)?);
            }
        };

        let load = self.executors.load();
        let costs = self.executors.costs();
        let partitions = self.executors.partitions();
        let mut _turn = None;
        while !calls.is_empty() {
            let slice = Slice::take(&mut calls, class, slice_ns, &registry.get(), costs, partitions);
            if give_up_at.is_some() && !calls.is_empty() {
                let turn = self.bulk_turns.lock().entry(slice.procedure()).or_default().clone();
                _turn = Some(self.wait_until(give_up_at, turn.lock_owned()).await?);
            }
            if class == Class::Paced && !self.has_room(&slice, PACED_WAIT_MAX_NS / 2) {
                // Boxing keeps this wait out of the future of every submission.
                Box::pin(self.wait_until(give_up_at, self.wait_for_room(&slice))).await?;
            }

            let permit = self.wait_until(give_up_at, self.permits().acquire()).await?;
            let permit = permit.map_err(|_| AdmissionError::Stopping)?;
            if let WhenBusy::Reject { deadline } = when_busy
                && self.should_reject(&slice, deadline)
            {
                return Err(self.reject());
            }

            // Nothing may wait from here on, because dropping this future would leak the permit and the
            // charge. The scheduler returns the permit when the calls leave the mailbox.
            permit.forget();
            let admitted = if slice.is_abandoned() { slice.uncharged() } else { load.charge(slice) };
            self.executors.put(Input::Calls(admitted), run_on)?;

            // An error would now wrongly claim that nothing has run.
            give_up_at = None;
        }

        Ok(())
    }

    /// Returns the permits that bound the memory of the queue.
    fn permits(&self) -> &Semaphore {
        &self.executors.mailbox().permits
    }

    /// Awaits `work`, and rejects the request if it is not done by `give_up_at`.
    pub(super) async fn wait_until<F: Future>(
        &self,
        give_up_at: Option<Instant>,
        work: F,
    ) -> Result<F::Output, AdmissionError> {
        match give_up_at {
            Some(limit) => tokio::time::timeout_at(limit.into(), work).await.map_err(|_| self.reject()),
            None => Ok(work.await),
        }
    }

    #[cold]
    fn reject(&self) -> AdmissionError {
        self.rejected.fetch_add(1, Relaxed);
        self.rejections.record(clock::stopwatch_us());
        AdmissionError::Busy
    }

    fn should_reject(&self, slice: &Slice, deadline: Option<Instant>) -> bool {
        // A call's own time counts, which leaves room for cheaper calls when slow ones fill the queue.
        let load = self.executors.load();
        if load.delays(slice, WAIT_MAX_NS - slice.total_ns().min(WAIT_MAX_NS / 2)) {
            return true;
        }

        // The other half of the time is for the commit, and for the error of the prediction.
        let Some(deadline) = deadline else { return false };
        let usable_ns = deadline.saturating_duration_since(clock::now()).as_nanos() as u64 / 2;
        if !load.delays(slice, usable_ns.saturating_sub(slice.total_ns()).max(NEGLIGIBLE_WAIT_NS)) {
            return false;
        }

        // A late call still runs, because it counts toward limits. After a burst, that is harmless. Under
        // sustained overload, it would make every later call late too.
        let now_us = clock::stopwatch_us();
        self.lateness.record(now_us);
        self.lateness.has_lasted(BURST_MAX, now_us)
    }

    fn has_room(&self, slice: &Slice, limit_ns: u64) -> bool {
        !self.executors.load().delays(slice, limit_ns) || slice.is_abandoned() || self.permits().is_closed()
    }

    /// Waits until a paced slice may be queued. Only the first in line gets the whole limit, so newcomers
    /// cannot starve it. The others may pass it if their own partitions have plenty of room.
    async fn wait_for_room(&self, slice: &Slice) {
        let in_turn = async {
            let _first = self.first_in_line.lock().await;
            self.poll_for_room(slice, PACED_WAIT_MAX_NS, FIRST_POLL_INTERVAL).await;
        };

        tokio::select! {
            biased;
            () = in_turn => {}
            () = self.poll_for_room(slice, PACED_WAIT_MAX_NS / 2, OTHER_POLL_INTERVAL) => {}
        }
    }

    /// Polls, because executors signal only the end of slow jobs.
    async fn poll_for_room(&self, slice: &Slice, limit_ns: u64, interval: Duration) {
        while !self.has_room(slice, limit_ns) {
            self.backpressure.record(clock::stopwatch_us());
            let _ = tokio::time::timeout(interval, self.executors.mailbox().slow_job_ended.notified()).await;
        }
    }
}

const _: () = assert!(limits::EXECUTOR_TICK_MS * NS_PER_MS == tollgate_engine::limits::TICK_NS);
const _: () = assert!(limits::EXECUTOR_BATCHES_MAX <= Semaphore::MAX_PERMITS);
const _: () = assert!(2 * (PACED_WAIT_MAX_NS + SLICE_NS) <= WAIT_MAX_NS, "bulk loads would cause rejections");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn episode_lasts_while_the_condition_recurs() {
        let episode = Episode::default();
        assert!(!episode.has_occurred_within(REJECTION_REPORTED_FOR, 0));

        for now_us in [1_000_000, 1_200_000, 1_400_000] {
            episode.record(now_us);
            assert_eq!(episode.has_lasted(BURST_MAX, now_us), now_us == 1_400_000);
        }
        assert!(!episode.has_lasted(BURST_MAX, 2_000_000));

        episode.record(2_000_000);
        assert!(!episode.has_lasted(BURST_MAX, 2_000_000), "a gap starts a new episode");
    }
}
