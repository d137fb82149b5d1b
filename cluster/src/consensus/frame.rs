//! What members send each other once they know who the other is (docs/FORMAT.md, "Between nodes"). The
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

/// How a member is, told to all others ten times a second. Fields that a version does not know are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    /// Its clock, in microseconds since 1970.
    pub wall_us: i64,
    /// The last entry that it knows to be committed; 0 of a node that asks to join.
    pub committed_index: u64,
    /// The state of its log; `None` from earlier versions and while its term is not durable.
    pub log: Option<LogStatus>,
    /// It is fetching a snapshot.
    pub is_receiving: bool,
    /// Its partitions are far behind its log, or it is blocked.
    pub is_applying: bool,
    /// One of its components is stalled, so calls would hang.
    pub is_blocked: bool,
    /// It leads but does not accept calls yet.
    pub is_taking_over: bool,
    /// The recent peak delay of each [`Component`](super::Component).
    pub peak_delays_ms: Vec<u64>,
    /// Why it should not lead.
    pub impediment: Option<Ineligibility>,
    /// It ignores a jump of its system clock. It can lead, but would not expire anything.
    pub has_clock_jumped: bool,
    /// What its operators should know.
    pub warnings: Vec<String>,
    /// All members, if it is the leader.
    pub members: Vec<u64>,
    /// The newest that it has heard.
    pub pause: Pause,
    /// How far its files are free of deleted rows.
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

/// Why a member should not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ineligibility {
    /// Its log has not answered for an election timeout.
    #[error("its disk stands still")]
    Disk,
    /// A majority agrees on another time.
    #[error("its clock is off")]
    Clock,
    /// It would refuse writes.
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
