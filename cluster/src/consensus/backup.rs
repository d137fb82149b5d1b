//! Retention of the log for continuous backup.
//!
//! Any member may become the leader and continue the backup, so each retains the entries that it lacks.
//! Heartbeats carry the backup's position.

use super::Consensus;

#[derive(Default)]
pub(super) struct BackupState {
    retains_log: bool,
    index: u64,
}

impl Consensus {
    /// Sets whether compaction of the log waits for the backup.
    pub fn retain_log_for_backup(&mut self, retains: bool) {
        self.backup.retains_log = retains;
    }

    /// Records that the backup has the entries up to `index`.
    pub fn record_backup(&mut self, index: u64) {
        self.backup.index = self.backup.index.max(index);
    }

    /// Returns the index of the last entry that the backup is known to have.
    #[must_use]
    pub fn backup_index(&self) -> u64 {
        self.backup.index
    }

    /// Returns the index up to which the backup allows compaction. Its last entry stays, and with it the
    /// segment from which it continues.
    pub(super) fn compaction_limit(&self) -> u64 {
        if self.backup.retains_log { self.backup.index.saturating_sub(1) } else { u64::MAX }
    }

    /// Returns whether another backup would let this member compact its log further.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        self.backup.index < self.replica.committed_index()
            && self.snapshots.pending_compaction.is_some_and(|(index, _)| index > self.compaction_limit())
    }

    /// Returns whether any live member [awaits a backup](Consensus::awaits_backup).
    #[must_use]
    pub fn is_backup_awaited(&self) -> bool {
        self.awaits_backup()
            || self.peers.values().any(|peer| peer.is_alive(self.ticks) && peer.heartbeat.awaits_backup)
    }
}
