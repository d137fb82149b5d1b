//! The receipt: a small file that describes the last synced record of a cluster member's log.
//!
//! Recovery compares it with the log to find out what a truncated tail may have contained. It is written
//! after every sync and before any acknowledgment, but synced only when the term changes. After a process
//! crash it is therefore exact; after a power cut its term is exact and the rest may be stale.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tollgate_disk::{Disk, DiskFile};

use super::batch::{GroupAppend, Position};
use super::error::LogError;
use super::format::{read_u32, read_u64};
use super::recover::GroupReplay;

const FILE: &str = "receipt";
/// Six numbers and their checksum. They fit in one sector, so a write is atomic.
const BYTES: usize = 52;

#[derive(Clone, Copy, Default)]
struct Receipt {
    sequence: u64,
    term: u64,
    last: Position,
    /// Upper bound of the entries lost in earlier recoveries; zero once the log has reached it again.
    vote_floor: Position,
}

impl Receipt {
    fn encode(self) -> [u8; BYTES] {
        let Self { sequence, term, last, vote_floor } = self;
        let numbers = [sequence, term, last.term, last.index, vote_floor.term, vote_floor.index];
        let mut bytes = [0; BYTES];
        let (content, crc) = bytes.split_at_mut(BYTES - 4);
        content.copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        crc.copy_from_slice(&crc32c::crc32c(content).to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are corrupt. A file that was never written reads as zeros.
    fn decode(bytes: &[u8; BYTES]) -> Option<Self> {
        let position =
            |offset| Position { term: read_u64(bytes, offset), index: read_u64(bytes, offset + 8) };
        let is_valid = crc32c::crc32c(&bytes[..BYTES - 4]) == read_u32(bytes, BYTES - 4);
        (is_valid || *bytes == [0; BYTES]).then(|| Self {
            sequence: read_u64(bytes, 0),
            term: read_u64(bytes, 8),
            last: position(16),
            vote_floor: position(32),
        })
    }
}

/// The open receipt of one Raft group.
pub(super) struct ReceiptFile {
    group: u32,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    receipt: Receipt,
    synced_term: Option<u64>,
}

impl ReceiptFile {
    /// Opens the file, creating it if necessary.
    pub(super) fn open(disk: &dyn Disk, directory: &Path, group: u32) -> Result<Self, LogError> {
        let path = directory.join(FILE);
        let file = match disk.open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                disk.create(&path).and_then(|file| disk.sync_dir(directory).map(|()| file))
            }
            opened => opened,
        };

        let file = file.map_err(LogError::io("open", &path))?;
        Ok(Self { group, path, file, receipt: Receipt::default(), synced_term: None })
    }

    /// Sets the term and the vote floor of a log whose valid records end at `sequence`, and makes both
    /// durable. The vote floor is an upper bound on the entries that may have been acknowledged and then
    /// lost.
    ///
    /// Must be called before a torn tail is truncated, because the torn record may be the only sign that
    /// entries were lost.
    pub(super) fn recover(
        &mut self,
        log: Option<&mut GroupReplay>,
        sequence: u64,
        is_torn: bool,
    ) -> Result<(), LogError> {
        let mut bytes = [0; BYTES];
        let length = self.file.len().map_err(LogError::io("read", &self.path))?.min(BYTES as u64);
        self.file.read_at(0, &mut bytes[..length as usize]).map_err(LogError::io("read", &self.path))?;

        let decoded = Receipt::decode(&bytes);
        let stored = decoded.unwrap_or_default();
        let Some(log) = log else {
            return match stored.sequence {
                0 => Ok(()),
                count => Err(LogError::corrupt(&self.path, 0, format!("all {count} records are missing"))),
            };
        };

        let term = stored.term.max(log.hard_state.term);
        let lost = if stored.sequence > sequence {
            // Records that were synced are gone, and the receipt names their last entry.
            Some(stored.last)
        } else if is_torn || decoded.is_none() {
            // The extent of the loss is unknown, so any entry of the last term may be affected.
            Some(Position { term, index: u64::MAX })
        } else {
            None
        };

        // The member may have voted and acknowledged entries in its last term, so it advances to the next.
        let term = if lost.is_some() { term + 1 } else { term };
        if term > log.hard_state.term {
            log.hard_state.term = term;
            log.hard_state.vote = 0;
        }

        let last = Position { term: log.term_of(log.last_index()).unwrap_or(0), index: log.last_index() };
        // The floor of an earlier recovery still applies if the log has not caught up with it.
        let vote_floor = stored.vote_floor.max(lost.unwrap_or_default());
        log.vote_floor = (vote_floor > last).then_some(vote_floor);
        debug_assert_eq!(log.hard_state.term, term, "the log and the receipt resume in the same term");
        self.receipt = Receipt { sequence, term, last, vote_floor };
        self.write(sequence)
    }

    /// Tracks a part that was appended to the log.
    pub(super) fn track(&mut self, part: &GroupAppend) {
        if part.group != self.group {
            return;
        }
        if let Some(state) = &part.hard_state {
            self.receipt.term = state.term;
        }

        if let Some(entry) = part.entries.last() {
            self.receipt.last = Position { term: entry.term, index: entry.index };
        } else if let Some(start) = part.start.as_ref().filter(|start| start.reset) {
            self.receipt.last = Position { term: start.term, index: start.index };
        }
    }

    /// Records that all tracked parts, up to record `sequence`, are durable.
    pub(super) fn write(&mut self, sequence: u64) -> Result<(), LogError> {
        let receipt = &mut self.receipt;
        receipt.sequence = sequence;
        if receipt.last >= receipt.vote_floor {
            receipt.vote_floor = Position::default();
        }

        let mut outcome = self.file.write_at(0, &receipt.encode());
        // Recovery bounds an unknown loss by the term, so the term must survive a power cut.
        if self.synced_term.replace(receipt.term) != Some(receipt.term) {
            outcome = outcome.and_then(|()| self.file.sync());
        }

        outcome.map_err(|error| LogError::io("write", &self.path)(error))
    }
}
