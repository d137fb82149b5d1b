//! Messages that members exchange after the handshake (see `docs/internals/storage-format.md`). The transport
//! prefixes each frame with its length.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::replica::{MessageError, Position, RaftMessage};

/// A message between two members.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "nearly all frames are Raft messages")]
pub enum Frame {
    /// A Raft protocol message.
    Raft(RaftMessage),
    /// The sender's periodic status report.
    Heartbeat(Heartbeat),
    /// Checksums of the sender's replica of a partition.
    Digest(Digest),
}

/// The state of a member's log, as reported in its heartbeats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStatus {
    /// The durable term. The member accepts no more entries from leaders of earlier terms.
    pub(super) term: u64,
    pub(super) last: Position,
    /// The last term that the member has led since it started.
    pub(super) led_term: u64,
    pub(super) is_recovering: bool,
}

/// A node's progress in removing deleted rows from its files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeProgress {
    /// Rows deleted up to this log index must be removed.
    pub wanted_index: u64,
    /// Rows deleted up to this log index have been removed.
    pub done_index: u64,
}

/// A member's status, broadcast to all other members ten times per second. Unknown fields are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender's wall clock, in microseconds since the Unix epoch.
    pub wall_us: i64,
    /// The sender's commit index, or 0 for a node that is requesting to join.
    pub committed_index: u64,
    /// The state of its log; `None` while its term is not durable.
    pub log: Option<LogStatus>,
    /// Whether the sender is fetching a snapshot.
    pub is_receiving: bool,
    /// Whether its partitions lag far behind its log, or it is blocked.
    pub is_applying: bool,
    /// Whether one of its components is stalled, so that calls would hang.
    pub is_blocked: bool,
    /// Whether it is building an index on disk.
    pub is_indexing: bool,
    /// If its disk is nearly full, the size of the entries that it still has space for.
    pub log_budget_bytes: Option<u64>,
    /// Whether it ignores the leader's entries for lack of disk space.
    pub is_skipping_entries: bool,
    /// Whether it has received entries that it cannot acknowledge yet.
    #[serde(default)]
    pub is_storing_entries: bool,
    /// Whether it is the leader but does not accept calls yet.
    pub is_taking_over: bool,
    /// The recent peak delay of each [`Component`](super::Component).
    pub peak_delays_ms: Vec<u64>,
    /// The reason it should not be the leader, if any.
    pub impediment: Option<Ineligibility>,
    /// The number of its open request to be drained, if any.
    pub drain_request: Option<i64>,
    /// The member ID and number of each such request that it has received. `None` during an upgrade from a
    /// release that does not acknowledge them.
    pub seen_drain_requests: Option<Vec<(u64, i64)>>,
    /// Whether the sender is ignoring a system clock jump. It can still become the leader, but it does not
    /// expire rows by age while it ignores the jump.
    pub has_clock_jumped: bool,
    /// Whether the sender has a [`TimeFault`](super::TimeFault), so that it rejects writes if it leads.
    #[serde(default)]
    pub has_time_fault: bool,
    /// Warnings for operators.
    pub warnings: Vec<String>,
    /// All members, if it is the leader.
    pub members: Vec<u64>,
    /// The latest pause state that the sender has seen.
    pub pause: Pause,
    /// Its progress in removing deleted rows from its files.
    pub purge: PurgeProgress,
    /// The last entry that continuous backup is known to have.
    pub backup_index: u64,
    /// Whether the compaction of its log waits for the next backup.
    pub awaits_backup: bool,
}

impl Heartbeat {
    /// Returns the ineligibility reason to show to operators. A clock jump or time fault counts as one.
    pub(super) fn reported_ineligibility(&self) -> Option<Ineligibility> {
        self.impediment.or((self.has_clock_jumped || self.has_time_fault).then_some(Ineligibility::Clock))
    }
}

/// The versioned state of an operator's write pause. Newer states compare greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pause {
    pub(super) term: u64,
    pub(super) number: u64,
    pub(super) is_on: bool,
}

/// The reason a member should not be the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Ineligibility {
    /// Its log has been unresponsive for an election timeout.
    #[error("its disk is stalled")]
    Disk,
    /// Its clock disagrees with the majority.
    #[error("its clock is skewed")]
    Clock,
    /// It would reject writes for lack of memory or disk space.
    #[error("it is low on memory or disk space")]
    Space,
    /// It is about to stop.
    #[error("it is drained")]
    Drain,
    /// It cannot read some of its rows.
    #[error("its data is corrupt")]
    Corruption,
    /// It cannot compute the tokens that the database uses.
    #[error("its token key is wrong or missing")]
    Key,
}

/// Checksums of the rows of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The partition number.
    pub partition: u8,
    /// The index of the last log entry applied to the rows.
    pub index: u64,
    /// Name and checksum of each table.
    pub tables: Vec<(String, u64)>,
}

/// An error decoding a [`Frame`].
#[derive(Debug, Error)]
pub enum FrameError {
    /// The first byte is missing or unknown.
    #[error("missing or unknown frame type")]
    Kind,
    /// See [`MessageError`].
    #[error(transparent)]
    Raft(#[from] MessageError),
    /// A heartbeat or digest is malformed.
    #[error("malformed frame: {0}")]
    Json(#[from] serde_json::Error),
}

const RAFT: u8 = 1;
const HEARTBEAT: u8 = 2;
const DIGEST: u8 = 3;

impl Frame {
    /// Returns whether the frame uses the bulk connection, where it cannot delay heartbeats and votes.
    #[must_use]
    pub fn is_bulk(&self) -> bool {
        matches!(self, Frame::Raft(message) if message.is_append())
    }

    /// Returns the total payload size of the log entries in the frame.
    #[must_use]
    pub fn entry_bytes(&self) -> usize {
        if let Frame::Raft(message) = self { message.entry_bytes() } else { 0 }
    }

    /// Appends the encoded frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fn json(kind: u8, value: &impl Serialize, out: &mut Vec<u8>) {
            out.push(kind);
            serde_json::to_writer(out, value).expect("strings and numbers serialize to JSON");
        }

        match self {
            Frame::Raft(message) => {
                out.push(RAFT);
                message.encode(out);
            }
            Frame::Heartbeat(heartbeat) => json(HEARTBEAT, heartbeat, out),
            Frame::Digest(digest) => json(DIGEST, digest, out),
        }
    }

    /// Decodes a frame received from a peer. Entry payloads reference `bytes` without copying.
    ///
    /// # Errors
    ///
    /// Fails if the frame type is unknown or the body is malformed.
    pub fn decode(bytes: &Bytes) -> Result<Frame, FrameError> {
        match bytes.split_first() {
            Some((&RAFT, _)) => Ok(Frame::Raft(RaftMessage::decode(&bytes.slice(1..))?)),
            Some((&HEARTBEAT, json)) => Ok(Frame::Heartbeat(serde_json::from_slice(json)?)),
            Some((&DIGEST, json)) => Ok(Frame::Digest(serde_json::from_slice(json)?)),
            _ => Err(FrameError::Kind),
        }
    }
}
