//! The bound on this node's time, and the faults that make the time unfit for decisions.
//!
//! The leader's clock timestamps all transactions, and timestamps never decrease. A time that is too late
//! would expire rows on all nodes, and one that is too early would stop time windows.

use serde::Serialize;

use super::{Consensus, Ineligibility, Now, leadership::CLOCK_OFFSET_MAX_US};

/// Two clocks that have never agreed can differ by this much. Both nodes then use the earlier one.
const DISAGREEMENT_MAX_US: u64 = 5_000_000;
/// The time by which the latest transaction may be ahead of this node's clock. It exceeds the tolerated skew
/// between members plus the backward step that a node follows at once.
const DATA_AHEAD_MAX_US: i64 = 2_000_000;

/// The reason a node must not make decisions at its current time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TimeFault {
    /// The node does not know how long it was down or paused.
    Unknown,
    /// The latest transaction is later than the node's clock.
    BehindData,
    /// The node's clock differs from those of its peers, and nothing shows which is right.
    Disputed,
}

#[derive(Default)]
pub(super) struct TimeState {
    is_unknown: bool,
    /// The time of the latest transaction.
    data_us: i64,
    /// A reading from which time may advance at the monotonic rate: the last one that a peer agreed with, or
    /// else the earlier of two clocks.
    bound: Option<Now>,
    /// Whether the bound is known to be about right, rather than only not too late.
    is_confirmed: bool,
}

impl Consensus {
    /// Records whether this node has lost track of the time, and the time of its latest transaction. Call it
    /// before the first frame, and then periodically.
    pub fn set_time_state(&mut self, is_unknown: bool, data_us: i64) {
        self.time.is_unknown = is_unknown;
        self.time.is_confirmed &= !is_unknown;
        self.time.data_us = self.time.data_us.max(data_us);
    }

    /// Returns the reason this node must not make decisions if it leads. It still serves reads.
    #[must_use]
    pub fn time_fault(&self) -> Option<TimeFault> {
        if self.time.is_unknown {
            Some(TimeFault::Unknown)
        } else if self.time.data_us.saturating_sub(self.now.wall_us) > DATA_AHEAD_MAX_US {
            Some(TimeFault::BehindData)
        } else if !self.time.is_confirmed && self.wall_offset_max_us().is_some() {
            Some(TimeFault::Disputed)
        } else {
            None
        }
    }

    /// Returns an upper bound on wall-clock time minus monotonic time, in microseconds, as confirmed by a
    /// peer. Returns `None` if no heartbeat has arrived yet or this node is the only voter.
    ///
    /// Detecting a clock jump takes time, and is impossible with only one follower. Transaction time never
    /// decreases, so without this bound a single wrong timestamp would expire rows on all nodes.
    pub fn wall_offset_max_us(&self) -> Option<i64> {
        if self.replica.is_sole_voter() {
            return None;
        }

        let Now { monotonic_us, wall_us } = self.time.bound?;
        Some(wall_us - monotonic_us as i64 + CLOCK_OFFSET_MAX_US as i64)
    }

    /// Updates the bound after a heartbeat from `member`.
    pub(super) fn compare_clock(&mut self, member: u64) {
        let peer = &self.peers[&member];
        let distance_us = peer.clock_offset_us.unsigned_abs();
        let agrees = distance_us <= CLOCK_OFFSET_MAX_US || self.replica.is_sole_voter();
        if self.time.is_confirmed && !agrees {
            return;
        }

        // A clock that a quorum has overruled, or that is behind the data, says nothing about this node's. A
        // bound that followed it would hold timestamps still until it has caught up.
        let is_refuted = peer.heartbeat.impediment == Some(Ineligibility::Clock)
            || peer.heartbeat.wall_us.saturating_add(CLOCK_OFFSET_MAX_US as i64) < self.time.data_us;

        // A peer that ignores a jump may have resumed from the time before its downtime, which refutes
        // nothing.
        let uses_own_clock = agrees || is_refuted && !peer.heartbeat.has_clock_jumped;

        // Otherwise the earlier clock is used, because transaction time can catch up but cannot go back.
        let lag_us = if uses_own_clock { 0 } else { peer.clock_offset_us.min(0) };
        let wall_us = self.now.wall_us.saturating_add(lag_us).max(self.time.data_us);
        self.time.bound = Some(Now { wall_us, ..self.now });
        self.time.is_confirmed =
            !self.time.is_unknown && (uses_own_clock || distance_us <= DISAGREEMENT_MAX_US);
    }
}
