//! What a member knows of another one, from its beats and from the transport.

use super::frame::Heartbeat;

/// Another node of the cluster, or one that asks to join.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) beat: Heartbeat,
    pub(super) commits: RecentCommits,
    /// The tick of its last beat.
    pub(super) heard_at: Option<u64>,
    /// It counts as silent after this many ticks without a beat.
    pub(super) timeout_ticks: u64,
    /// How far its clock is ahead of ours.
    pub(super) clock_offset_us: i64,
    /// Nobody listens at its address.
    pub(super) is_gone: bool,
    /// For how many ticks it has been offered a snapshot and does not fetch one.
    pub(super) idle_offer_ticks: u64,
    /// How many offers came to nothing.
    pub(super) failed_offers: u64,
}

impl Peer {
    pub(super) fn hear(&mut self, beat: Heartbeat, tick: u64, wall_us: i64) {
        match self.is_alive(tick) {
            true => self.commits.note(beat.committed_index),
            false => self.commits = RecentCommits::at(beat.committed_index),
        }
        self.clock_offset_us = beat.wall_us.saturating_sub(wall_us);
        (self.beat, self.heard_at, self.is_gone) = (beat, Some(tick), false);
    }

    /// Returns whether it has sent beats and then stopped.
    pub(super) fn has_timed_out(&self, tick: u64) -> bool {
        self.heard_at.is_some_and(|heard_at| tick - heard_at >= self.timeout_ticks)
    }

    pub(super) fn is_alive(&self, tick: u64) -> bool {
        !self.is_gone && self.heard_at.is_some() && !self.has_timed_out(tick)
    }
}

/// A member's committed index at each of its last beats. Whoever has the oldest of them keeps up with it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecentCommits([u64; 4]);

impl RecentCommits {
    pub(super) fn at(index: u64) -> RecentCommits {
        RecentCommits([index; 4])
    }

    pub(super) fn note(&mut self, index: u64) {
        self.0[0] = index;
        self.0.rotate_left(1);
    }

    pub(super) fn oldest(self) -> u64 {
        self.0[0]
    }
}
