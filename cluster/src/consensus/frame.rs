//! What members send each other once they know who the other is (docs/internals/storage-format.md, "Between nodes"). The
//! transport puts a length before each frame.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::replica::{MessageError, Position, RaftMessage};

/// A message between two members.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "nearly all frames are raft's")]
pub enum Frame {
    /// Raft's own.
    Raft(RaftMessage),
    /// How the sender is.
    Beat(Heartbeat),
    /// What the sender's copy of a partition held at a position.
    Digest(Digest),
}

/// The state of a member's log, as reported in its beats.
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
pub struct Scrub {
    /// Rows deleted up to this log index must be removed.
    pub wanted_index: u64,
    /// Rows deleted up to this log index have been removed.
    pub done_index: u64,
}

/// A member's status, broadcast to all other members ten times per second. Unknown fields are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    /// The sender's wall clock, in microseconds since the Unix epoch.
    pub wall_us: i64,
    /// The sender's commit index, or 0 for a node that is requesting to join.
    pub committed_index: u64,
    /// The state of its log; `None` from earlier versions and while its term is not durable.
    pub log: Option<LogStatus>,
    /// Whether the sender is fetching a snapshot.
    pub is_receiving: bool,
    /// Whether its partitions lag far behind its log, or it is blocked.
    pub is_applying: bool,
    /// Whether one of its components is stalled, so that calls would hang.
    pub is_blocked: bool,
    /// Whether it is the leader but does not accept calls yet.
    pub is_taking_over: bool,
    /// The recent peak delay of each [`Component`](super::Component).
    pub peak_delays_ms: Vec<u64>,
    /// The reason it should not be the leader, if any.
    pub impediment: Option<Ineligibility>,
    /// Whether it is ignoring a system clock jump. It can still lead, but would not expire any rows.
    pub has_clock_jumped: bool,
    /// Warnings for operators.
    pub warnings: Vec<String>,
    /// All members, if it is the leader.
    pub members: Vec<u64>,
    /// The latest pause state that the sender has seen.
    pub pause: Pause,
    /// Its progress in removing deleted rows from its files.
    pub scrub: Scrub,
}

impl Heartbeat {
    /// Returns the impediment to show to operators, which includes a clock jump.
    pub(super) fn reported_impediment(&self) -> Option<Ineligibility> {
        self.impediment.or(self.has_clock_jumped.then_some(Ineligibility::Clock))
    }
}

/// An operator's word that writes are paused or resumed. The greater of two is the newer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pause {
    pub(super) term: u64,
    pub(super) number: u64,
    pub(super) is_on: bool,
}

/// The reason a member should not be the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ineligibility {
    /// Its log has been unresponsive for an election timeout.
    #[error("its disk stands still")]
    Disk,
    /// Its clock disagrees with the majority.
    #[error("its clock is off")]
    Clock,
    /// It would reject writes for lack of memory or disk space.
    #[error("it is short of memory or of room on its disk")]
    Space,
    /// It is about to stop.
    #[error("it is drained")]
    Drain,
}

/// Checksums of the rows of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The partition.
    pub partition: u8,
    /// The last entry in those rows.
    pub index: u64,
    /// Name and checksum of each table.
    pub tables: Vec<(String, u64)>,
}

/// Why bytes are no frame.
#[derive(Debug, Error)]
pub enum FrameError {
    /// The first byte is missing or unknown.
    #[error("a frame is of no kind that this version knows")]
    Kind,
    /// See [`MessageError`].
    #[error(transparent)]
    Raft(#[from] MessageError),
    /// A beat or a digest is malformed.
    #[error("a frame is malformed: {0}")]
    Json(#[from] serde_json::Error),
}

const RAFT: u8 = 1;
const BEAT: u8 = 2;
const DIGEST: u8 = 3;

impl Frame {
    /// Whether it travels on the connection for entries, where it holds up nothing urgent.
    #[must_use]
    pub fn is_bulk(&self) -> bool {
        matches!(self, Frame::Raft(message) if message.is_append())
    }

    /// How much data the entries in it have.
    #[must_use]
    pub fn entry_bytes(&self) -> usize {
        if let Frame::Raft(message) = self { message.entry_bytes() } else { 0 }
    }

    /// Appends its bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fn json(kind: u8, value: &impl Serialize, out: &mut Vec<u8>) {
            out.push(kind);
            serde_json::to_writer(out, value).expect("texts and numbers are JSON");
        }
        match self {
            Frame::Raft(message) => {
                out.push(RAFT);
                message.encode(out);
            }
            Frame::Beat(beat) => json(BEAT, beat, out),
            Frame::Digest(digest) => json(DIGEST, digest, out),
        }
    }

    /// A frame from the bytes of a peer; entries share them.
    pub fn decode(bytes: &Bytes) -> Result<Frame, FrameError> {
        match bytes.split_first() {
            Some((&RAFT, _)) => Ok(Frame::Raft(RaftMessage::decode(&bytes.slice(1..))?)),
            Some((&BEAT, json)) => Ok(Frame::Beat(serde_json::from_slice(json)?)),
            Some((&DIGEST, json)) => Ok(Frame::Digest(serde_json::from_slice(json)?)),
            _ => Err(FrameError::Kind),
        }
    }
}
