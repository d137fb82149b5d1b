//! How a node takes a dense stream of calls on a machine that stalls. A virtual processor that is woken every
//! fraction of a millisecond counts as busy for its host, and a machine that has spent its budget so stands
//! still until the next period. So the net thread pauses after each round of calls, and the log syncs once
//! for the round. The figures are in docs/DESIGN.md, "Where does the tail come from?".
//!
//! In a cluster a round wakes threads and disks on all nodes, so there a much slower stream is paced, also
//! on a machine without a [budget](super::budget).
//! A single node paces a slower stream of many small requests if a [`PacingTrial`] finds that harmless. One
//! whose idle processors poll is never paced.
//!
//! Time is an argument, in microseconds of the stopwatch. It never knows: what the calls are.

use super::pacing_trial::PacingTrial;
use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

/// It is longer than a host polls for a wake-up, and mostly longer than the round's sync.
const PAUSE: Duration = Duration::from_micros(500);

/// Small requests leave the net thread less time for it.
const REQUESTS_PAUSE: Duration = Duration::from_micros(250);

/// A leader begins a round so often. Its work counts towards that, so a busy one does not pause at all.
const CLUSTER_ROUND_EVERY_US: u64 = 1_300;

/// The log waits so long for the executors that are still at their part of a round.
pub(super) const ROUND_WAIT: Duration = Duration::from_micros(400);

/// Pacing ends the stalls that it was begun for, so they are remembered for long.
const STALL_MEMORY_US: u64 = 600_000_000;

/// Calls are counted over so long.
const PERIOD_US: u64 = 25_000;

/// Slower streams are not paced: their callers may wait for each reply, and would get less done.
const CALLS_PER_MS_MIN: u64 = 200;
const CLUSTER_CALLS_PER_MS_MIN: u64 = 5;

/// After a larger or a longer round the node is behind, and has no time for a pause.
const ROUND_CALLS_MAX: usize = 1_500;
const ROUND_US_MAX: u64 = 1_200;

/// What the net thread, the log thread and the executors tell each other about it.
#[derive(Debug, Default)]
pub struct Pacing {
    is_allowed: bool,
    is_in_cluster: bool,
    may_place_threads: bool,
    stalls_until_us: AtomicU64,
    on_until_us: AtomicU64,
    running_executors: AtomicUsize,
}

impl Pacing {
    pub(crate) fn of_single_node(may_place_threads: bool) -> Pacing {
        Pacing { is_allowed: true, may_place_threads, ..Pacing::default() }
    }

    /// A single node whose idle processors poll. It makes no pauses, for it would be busy in them.
    pub(crate) fn of_polling_node() -> Pacing {
        Pacing::default()
    }

    /// A larger machine has room for the wake-ups, and callers who wait for their replies would only lose.
    pub(crate) fn of_cluster(processors: u32) -> Pacing {
        Pacing { is_allowed: processors <= 2, is_in_cluster: true, ..Pacing::default() }
    }

    #[cfg(test)]
    pub(super) fn always_on(is_in_cluster: bool) -> Pacing {
        Pacing { is_in_cluster, on_until_us: u64::MAX.into(), ..Pacing::default() }
    }

    /// Whether fewer syncs would spare calls a short stall. `has_budget` is asked about the host if that
    /// matters: the rounds of a cluster cost so much that fewer of them help on any host.
    pub(super) fn gains_by_fewer_syncs(&self, has_budget: impl FnOnce() -> bool) -> bool {
        self.is_in_cluster || self.is_allowed && has_budget()
    }

    /// Syncs have stalled again and again, in a way that fewer of them would help against.
    pub(super) fn note_stalls(&self, now_us: u64) {
        if self.is_allowed {
            self.stalls_until_us.store(now_us + STALL_MEMORY_US, Relaxed);
        }
    }

    pub(super) fn is_on(&self, now_us: u64) -> bool {
        now_us < self.on_until_us.load(Relaxed)
    }

    /// Whether the net thread is to have a processor for itself, which then really sleeps in the pauses.
    pub(super) fn wants_net_core(&self, now_us: u64) -> bool {
        self.may_place_threads && self.is_on(now_us)
    }

    /// An executor runs calls in `work`, and proposes what they have changed right after it.
    pub(super) fn run_calls(&self, work: impl FnOnce()) {
        self.running_executors.fetch_add(1, Relaxed);
        work();
        self.running_executors.fetch_sub(1, Relaxed);
    }

    /// Whether more of a paced round is about to reach the log.
    pub(super) fn is_round_open(&self, now_us: u64) -> bool {
        self.is_on(now_us) && self.running_executors.load(Relaxed) > 0
    }
}

/// For how long the net thread reads no socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// It does nothing else either.
    Sleep(Duration),
    /// It is woken to send the replies of what is committed.
    RepliesOnly(Duration),
}

/// What waited for the executors when a round began.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoundSize {
    pub(super) calls: usize,
    /// In so many pieces they came.
    pub(super) requests: usize,
}

/// The calls that the net thread has taken in lately.
#[derive(Debug, Default)]
pub(super) struct Intake {
    since_us: u64,
    calls: u64,
    /// Until when they count as a dense stream.
    dense_until_us: u64,
    trial: PacingTrial,
    /// What the other threads were last told.
    on_until_us: u64,
    /// In a cluster: when the last round was over, with its pause.
    resumed_us: u64,
}

impl Intake {
    /// Counts a round, and answers the pause that follows it.
    pub(super) fn after_round(
        &mut self,
        pacing: &Pacing,
        RoundSize { calls, requests }: RoundSize,
        began_us: u64,
        ended_us: u64,
    ) -> Option<Pause> {
        let keeps_up = calls <= ROUND_CALLS_MAX && ended_us - began_us <= ROUND_US_MAX;
        if keeps_up {
            self.calls += calls as u64;
        }
        let stalls = ended_us < pacing.stalls_until_us.load(Relaxed);
        self.trial.count(requests, stalls && !pacing.is_in_cluster, ended_us);
        let elapsed_us = ended_us - self.since_us;
        if elapsed_us >= PERIOD_US {
            let calls_per_ms_min =
                if pacing.is_in_cluster { CLUSTER_CALLS_PER_MS_MIN } else { CALLS_PER_MS_MIN };
            let is_dense = self.calls * 1_000 >= calls_per_ms_min * elapsed_us;
            if is_dense && stalls {
                // It outlasts a stall and the backlog behind it.
                self.dense_until_us = ended_us + 4 * PERIOD_US;
            }
            (self.since_us, self.calls) = (ended_us, 0);
        }
        let on_until_us = self.dense_until_us.max(self.trial.paced_until_us());
        if std::mem::replace(&mut self.on_until_us, on_until_us) != on_until_us {
            pacing.on_until_us.store(on_until_us, Relaxed);
        }
        if calls == 0 || !keeps_up || !pacing.is_on(ended_us) {
            return None;
        }
        if !pacing.is_in_cluster {
            return Some(Pause::Sleep(if ended_us < self.dense_until_us { PAUSE } else { REQUESTS_PAUSE }));
        }
        let pause_us = (self.resumed_us + CLUSTER_ROUND_EVERY_US).saturating_sub(ended_us);
        self.resumed_us = ended_us + pause_us;
        (pause_us > 0).then(|| Pause::RepliesOnly(Duration::from_micros(pause_us)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 200 rounds, 2 ms apart, are followed by a pause.
    fn pauses(pacing: &Pacing, from_us: u64, calls: usize, round_us: u64) -> usize {
        pauses_after(RoundSize { calls, requests: 1 }, pacing, from_us, round_us)
    }

    fn pauses_after(size: RoundSize, pacing: &Pacing, from_us: u64, round_us: u64) -> usize {
        let mut intake = Intake { since_us: from_us, ..Intake::default() };
        let ends_us = (1..=200).map(|round| from_us + round * 2_000);
        ends_us.filter_map(|end_us| intake.after_round(pacing, size, end_us - round_us, end_us)).count()
    }

    fn after_stalls(pacing: Pacing) -> Pacing {
        pacing.note_stalls(0);
        pacing
    }

    #[test]
    fn only_a_dense_stream_on_a_machine_that_stalls_is_paced() {
        let stalling = || after_stalls(Pacing::of_single_node(true));
        assert_eq!(pauses(&stalling(), 0, 400, 500), 188, "from the end of the first period");
        assert_eq!(pauses(&stalling(), 0, 399, 500), 0, "a slow stream");
        assert_eq!(pauses(&stalling(), STALL_MEMORY_US, 400, 500), 0, "stalls of long ago");
        assert_eq!(pauses(&Pacing::of_single_node(true), 0, 400, 500), 0, "a calm machine");
    }

    #[test]
    fn a_node_whose_processors_poll_holds_nothing_back_for_a_budget() {
        assert_eq!(pauses(&after_stalls(Pacing::of_polling_node()), 0, 400, 500), 0);
        let gains =
            |pacing: Pacing| [false, true].map(|has_budget| pacing.gains_by_fewer_syncs(|| has_budget));
        assert_eq!(gains(Pacing::of_polling_node()), [false, false]);
        assert_eq!(gains(Pacing::of_single_node(true)), [false, true]);
        assert_eq!(gains(Pacing::of_cluster(4)), [true, true]);
    }

    #[test]
    fn many_small_requests_are_paced_after_a_trial() {
        let pauses =
            |pacing, requests| pauses_after(RoundSize { calls: requests, requests }, &pacing, 0, 100);
        let stalling = || after_stalls(Pacing::of_single_node(true));
        assert_eq!([15, 16].map(|requests| pauses(stalling(), requests)), [0, 151]);
        assert_eq!(pauses(Pacing::of_single_node(true), 20), 0, "a calm machine");
    }

    #[test]
    fn a_leader_pauses_for_what_its_work_leaves_of_a_round() {
        let last_pause = |calls, work_us| {
            let (pacing, mut intake, mut now_us) =
                (after_stalls(Pacing::of_cluster(2)), Intake::default(), 0);
            let mut pause_us = 0;
            while now_us < 1_000_000 {
                now_us += pause_us + work_us;
                let size = RoundSize { calls, requests: 1 };
                pause_us = match intake.after_round(&pacing, size, now_us - 100, now_us) {
                    Some(Pause::RepliesOnly(pause)) => pause.as_micros() as u64,
                    _ => 0,
                };
            }
            pause_us
        };
        assert_eq!([300, 1_000, 1_400].map(|work_us| last_pause(13, work_us)), [1_000, 300, 0]);
        assert_eq!(last_pause(1, 300), 0, "a caller who waits for each reply");
        let large = after_stalls(Pacing::of_cluster(4));
        pauses(&large, 0, 400, 500);
        assert!(!large.is_on(400_000));
    }

    #[test]
    fn pauses_end_at_once_when_the_node_is_behind_and_soon_when_calls_are_few() {
        for (calls, round_us, expected) in [(1_501, 500, 0), (400, 1_201, 0), (0, 5, 0), (1, 5, 44)] {
            let pacing = after_stalls(Pacing::of_single_node(true));
            pauses(&pacing, 0, 400, 500);
            assert!(pacing.wants_net_core(400_000));
            assert_eq!(pauses(&pacing, 400_000, calls, round_us), expected, "{calls} calls");
            assert!(!pacing.wants_net_core(500_000));
        }
    }

    #[test]
    fn the_log_waits_only_for_an_executor_that_runs_paced_calls() {
        let pacing = after_stalls(Pacing::of_single_node(false));
        pacing.run_calls(|| assert!(!pacing.is_round_open(0)));
        pauses(&pacing, 0, 400, 500);
        pacing.run_calls(|| assert!(pacing.is_round_open(400_000)));
        assert!(!pacing.is_round_open(400_000) && !pacing.wants_net_core(400_000));
    }
}
