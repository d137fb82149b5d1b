//! Progress tracking: replaces a leader that cannot serve, whichever of its components is at fault.
//!
//! Every member measures one delay per [`Component`] and sends the recent peaks with its heartbeats. A leader
//! transfers leadership when a delay exceeds its limit and a follower's recent peak is at most half as long.
//! The comparison keeps leadership stable when all nodes are slow or the workload is the cause.
//!
//! A busy component has no delay as long as it completes any work. Stalls are counted in ticks and checks, so
//! pausing the whole process is not attributed to one of its threads.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{Consensus, Heartbeat, Ineligibility, TICK_MS};

/// Interval between calls of [`Consensus::check_progress`].
pub const PROGRESS_CHECK_MS: u64 = 250;
/// Lower bound of the stall timeout. It is several times the tick interval of an idle executor.
const STALL_TIMEOUT_MIN_MS: u64 = 2_000;
/// Once the leader has been stalled for this many stall timeouts, it hands over even to a follower that has
/// recently had similar delays.
const STALL_TIMEOUTS_MAX: u64 = 5;
/// The process counts as starved of CPU if its ticks fall behind the clock by this many milliseconds per
/// second for `STARVED_SECONDS` seconds in a row.
const STARVED_MS: u64 = 250;
const STARVED_SECONDS: usize = 4;
/// Lifetime of a peak delay.
const PEAK_TICKS: u64 = 30_000 / TICK_MS;
/// Lifetime of a peak delay that exceeded its limit while this node was the leader. Such a peak is remembered
/// longer, because the problem may only appear under a leader's load.
const LEADER_PEAK_TICKS: u64 = 600_000 / TICK_MS;

/// A part of a node that requests depend on. The order is that of [`Heartbeat::peak_delays_ms`]: only append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// The thread that serves the client ports.
    Network,
    /// Any executor.
    Executor,
    /// Any partition that is held by a call that ignores cancellation.
    Partition,
    /// The thread that ticks the consensus and receives frames.
    Peers,
    /// The write-ahead log's thread and disk.
    Log,
    /// The operating system's scheduler. Its delay is the time lost per second.
    Scheduler,
}

impl Component {
    const ALL: [Component; 6] =
        [Self::Network, Self::Executor, Self::Partition, Self::Peers, Self::Log, Self::Scheduler];

    fn problem(self) -> &'static str {
        match self {
            Self::Network => "its network thread is stalled",
            Self::Executor => "one of its executors is stalled",
            Self::Partition => "one of its partitions is blocked by a call that cannot be canceled",
            Self::Peers => "its peer thread is stalled",
            Self::Log => "its write-ahead log is stalled",
            Self::Scheduler => "its process is starved of CPU time",
        }
    }
}

/// The reason why no decisions are being made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = ClusterOutage)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// This node is not in contact with a leader.
    #[error("there is no leader; a quorum of the voters must be running and connected")]
    NoLeader,
    /// The leader is taking over or handing over, or cannot commit.
    #[error(
        "the leader is not accepting calls; if this persists, check the disks, clocks and network of a quorum"
    )]
    NotServing,
    /// A component that calls depend on is stalled on the leader.
    #[error("the leader is stalled and no other node has taken over; if this persists, restart it")]
    Stalled,
    /// The leader has reached a memory or disk limit.
    #[error("the leader rejects writes at its memory or disk limit; free space or raise the limit")]
    WritesRejected,
    /// The leader has a [`TimeFault`](super::TimeFault).
    #[error("the leader cannot trust its clock; run `tollgate status` on it for the cause and the remedy")]
    WrongTime,
    /// An operator paused writes.
    #[error("an operator paused writes; run `tollgate call @Resume`")]
    Paused,
}

#[derive(Clone, Copy, Default)]
struct Peak {
    delay_ms: u64,
    expires_at_tick: u64,
}

#[derive(Default)]
pub(super) struct Progress {
    /// The time without progress of each source passed to [`Consensus::check_progress`].
    sources: Vec<(Component, u64)>,
    tick_at_last_check: u64,
    /// Monotonic time and tick at the start of the current second.
    second_start: Option<(u64, u64)>,
    /// Time lost in each of the last seconds, newest first.
    lost_ms: [u64; STARVED_SECONDS],
    log_wait_ms: u64,
    /// Durations of the last two log writes.
    log_write_ms: [u64; 2],
    peaks: [Peak; Component::ALL.len()],
    logged_problem: Option<&'static str>,
}

impl Progress {
    pub(super) fn delay_ms(&self, component: Component) -> u64 {
        let sources = self.sources.iter().filter(|source| source.0 == component);
        match component {
            Component::Log => self.log_wait_ms,
            // The minimum ignores a single pause: every one of the last seconds must have lost time.
            Component::Scheduler => self.lost_ms.into_iter().min().unwrap_or(0),
            _ => sources.map(|source| source.1).max().unwrap_or(0),
        }
    }

    pub(super) fn log_written(&mut self) {
        self.log_write_ms = [self.log_write_ms[1], std::mem::take(&mut self.log_wait_ms)];
    }

    pub(super) fn peak_delays_ms(&self) -> Vec<u64> {
        self.peaks.iter().map(|peak| peak.delay_ms).collect()
    }

    /// Measures how far ticks fall behind the monotonic clock.
    fn measure_scheduler(&mut self, now_us: u64, tick: u64) {
        let (start_us, start_tick) = *self.second_start.get_or_insert((now_us, tick));
        let elapsed_ms = now_us.saturating_sub(start_us) / 1_000;
        if elapsed_ms >= 1_000 {
            self.lost_ms.rotate_right(1);
            self.lost_ms[0] = elapsed_ms.saturating_sub((tick - start_tick) * TICK_MS) * 1_000 / elapsed_ms;
            self.second_start = Some((now_us, tick));
        }
    }
}

impl Heartbeat {
    /// Returns the sender's [`Consensus::progress_problem`], which travels as a warning.
    pub(super) fn progress_problem(&self) -> Option<String> {
        let is_problem = |warning: &&String| {
            Component::ALL.iter().any(|component| component.problem() == warning.as_str())
        };
        self.warnings.iter().find(is_problem).cloned()
    }

    fn peak_ms(&self, component: Component) -> u64 {
        self.peak_delays_ms.get(component as usize).copied().unwrap_or(0)
    }
}

impl Consensus {
    /// Records whether each source (a monitored thread or partition) has made progress since the previous
    /// check. Call it every [`PROGRESS_CHECK_MS`] with the sources in the same order, from a thread that is
    /// not itself monitored. The log, the peer thread and the scheduler are measured internally.
    pub fn check_progress(&mut self, sources: &[(Component, bool)]) {
        // A standalone node never ticks.
        let is_standalone = self.ticks == 0;
        if is_standalone {
            self.count_log_wait(PROGRESS_CHECK_MS);
        }

        let has_ticked = self.progress.tick_at_last_check != self.ticks;
        self.progress.tick_at_last_check = self.ticks;

        let peers = [(Component::Peers, has_ticked || is_standalone)];
        self.progress.sources.resize(sources.len() + 1, (Component::Peers, 0));
        let reports = peers.iter().chain(sources);
        for (source, &(component, has_progressed)) in self.progress.sources.iter_mut().zip(reports) {
            let (_, stalled_ms) = *source;
            *source = (component, if has_progressed { 0 } else { stalled_ms + PROGRESS_CHECK_MS });
        }

        let problem = self.progress_problem();
        if problem != self.progress.logged_problem {
            self.progress.logged_problem = problem;
            match problem {
                Some(problem) => tracing::warn!("this node is degraded: {problem}"),
                None => tracing::info!("this node is making normal progress again"),
            }
        }
    }

    fn count_log_wait(&mut self, elapsed_ms: u64) {
        let waited_ms = self.progress.log_wait_ms + elapsed_ms;
        self.progress.log_wait_ms = if self.replica.waits_for_disk() { waited_ms } else { 0 };
    }

    /// Updates the delays that are measured in ticks, and all peaks.
    pub(super) fn tick_progress(&mut self) {
        self.count_log_wait(TICK_MS);
        self.progress.measure_scheduler(self.now.monotonic_us, self.ticks);
        for component in Component::ALL {
            let delay_ms = match component {
                // Use only the last two seconds, so that a starved follower reports its delay before a
                // starved leader decides to hand over to it.
                Component::Scheduler => self.progress.lost_ms[0].min(self.progress.lost_ms[1]),
                _ => self.progress.delay_ms(component),
            };

            let failed_as_leader = self.replica.is_leader() && self.exceeds_limit(component);
            let lifetime = if failed_as_leader { LEADER_PEAK_TICKS } else { PEAK_TICKS };
            let peak = &mut self.progress.peaks[component as usize];

            if self.ticks >= peak.expires_at_tick {
                peak.delay_ms = 0;
            }
            // A delay of at least half the peak shows that the problem persists, so it renews the peak.
            if 2 * delay_ms >= peak.delay_ms {
                peak.delay_ms = peak.delay_ms.max(delay_ms);
                peak.expires_at_tick = peak.expires_at_tick.max(self.ticks + lifetime);
            }
        }
    }

    fn stall_timeout_ms(&self) -> u64 {
        STALL_TIMEOUT_MIN_MS.max(4 * self.election_timeout_ms())
    }

    pub(super) fn stall_timeout_max_ms(&self) -> u64 {
        STALL_TIMEOUTS_MAX * self.stall_timeout_ms()
    }

    /// Returns how long to wait for a log write or a commit: longer on a disk that is consistently slow.
    pub(super) fn commit_timeout_ms(&self) -> u64 {
        // The faster of two writes counts, so that a single stall does not extend the timeout.
        let [previous_ms, last_ms] = self.progress.log_write_ms;
        (3 * previous_ms.min(last_ms)).clamp(self.stall_timeout_ms(), self.stall_timeout_max_ms())
    }

    /// Returns whether the component's delay is a reason to look for a better leader.
    pub(super) fn exceeds_limit(&self, component: Component) -> bool {
        let limit_ms = match component {
            Component::Log => self.election_timeout_ms(),
            Component::Scheduler => STARVED_MS,
            _ => self.stall_timeout_ms(),
        };
        self.progress.delay_ms(component) >= limit_ms
    }

    pub(super) fn is_stalled(&self, component: Component) -> bool {
        match component {
            Component::Log => self.progress.log_wait_ms >= self.commit_timeout_ms(),
            Component::Scheduler => false,
            _ => self.exceeds_limit(component),
        }
    }

    /// Returns whether calls would hang on this node. A quorum can commit without the leader's log.
    pub(super) fn is_blocked(&self) -> bool {
        let is_needed = |component| component != Component::Log || self.replica.is_sole_voter();
        Component::ALL.into_iter().any(|component| is_needed(component) && self.is_stalled(component))
    }

    /// Describes this node's stalled or starved component, if it has one.
    #[must_use]
    pub fn progress_problem(&self) -> Option<&'static str> {
        let stalled = Component::ALL.into_iter().find(|&component| self.is_stalled(component));
        let starved = self.exceeds_limit(Component::Scheduler).then_some(Component::Scheduler);
        stalled.or(starved).map(Component::problem)
    }

    /// Returns a follower to hand over to if a component of this node exceeds its delay limit and the same
    /// component performs clearly better on that follower.
    pub(super) fn healthier_successor(&self) -> Option<u64> {
        let own_log_ms = self.progress.peaks[Component::Log as usize].delay_ms;
        let successor_for = |component| {
            let delay_ms = self.progress.delay_ms(component);
            self.best_follower(|_, heartbeat| {
                let is_better =
                    heartbeat.peak_ms(component) <= delay_ms / 2 || delay_ms >= self.stall_timeout_max_ms();

                // Even a full or drained node is a better leader than a blocked one.
                let is_eligible = heartbeat
                    .impediment
                    .is_none_or(|reason| reason != Ineligibility::Clock && self.is_blocked());

                // A follower with a much slower disk would apply this same rule and return the leadership.
                let would_hand_back = component == Component::Scheduler
                    && heartbeat.peak_ms(Component::Log) >= self.election_timeout_ms().max(2 * own_log_ms);
                is_better && is_eligible && !would_hand_back
            })
        };

        Component::ALL.into_iter().filter(|&component| self.exceeds_limit(component)).find_map(successor_for)
    }

    /// Returns whether the other voters that report no problem form a quorum without this node.
    pub(super) fn has_healthy_quorum_of_followers(&self) -> bool {
        let voters = &self.replica.members().voters;
        let healthy = voters.iter().filter_map(|voter| self.peers.get(voter)).filter(|peer| {
            peer.is_alive(self.ticks)
                && matches!(
                    peer.heartbeat,
                    Heartbeat { impediment: None, is_applying: false, is_receiving: false, .. }
                )
        });

        healthy.count() > voters.len() / 2
    }

    /// Returns why no decisions are being made, as seen from this node, or `None` if they are.
    #[must_use]
    pub fn outage(&self) -> Option<Outage> {
        let Some(leader) = self.leader() else { return Some(Outage::NoLeader) };
        // Without the peer thread, the last known leader may be out of date.
        if self.is_stalled(Component::Peers) {
            return Some(Outage::NoLeader);
        }

        let heartbeat =
            self.peers.get(&leader).map_or_else(|| self.heartbeat(), |peer| peer.heartbeat.clone());
        if heartbeat.is_blocked {
            Some(Outage::Stalled)
        } else if heartbeat.members.is_empty() || heartbeat.is_taking_over {
            Some(Outage::NotServing)
        } else if heartbeat.has_time_fault {
            Some(Outage::WrongTime)
        } else if heartbeat.impediment == Some(Ineligibility::Space) {
            Some(Outage::WritesRejected)
        } else if self.is_paused() {
            Some(Outage::Paused)
        } else {
            None
        }
    }
}
