//! The output of a replica: log appends, messages and committed entries.

use bytes::Bytes;

use super::message::RaftMessage;
use crate::log::{GroupAppend, Membership, Position, SnapshotMeta};

/// Work produced by [`super::Replica::poll`]. The replica appends to the lists, and the caller drains them.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Log writes to make durable in order. Afterward, call `persisted(ready_number)`.
    pub appends: Vec<GroupAppend>,
    /// Messages to send now. Delivery need not be reliable.
    pub messages: Vec<RaftMessage>,
    /// Consecutive committed entries to apply. Afterward, call `applied_to(index)`.
    pub committed: Vec<CommittedEntry>,
    /// Changes of this member's role, in order.
    pub role_changes: Vec<RoleChange>,
    /// A snapshot that replaces the state machine's state. Install it before applying any later entry in
    /// `committed`. It already includes the entries up to its index.
    pub snapshot_to_install: Option<SnapshotToInstall>,
    /// Reads that are now known to be linearizable at an index.
    pub reads: Vec<ReadReady>,
}

/// An entry that is durable on a quorum, though not necessarily on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The entry's term and index.
    pub position: Position,
    /// The payload, which is empty unless the kind is [`EntryKind::Block`].
    pub data: Bytes,
    /// The entry type.
    pub kind: EntryKind,
}

/// The type of a committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// A block proposed by a leader.
    Block,
    /// The no-op entry with which a leader begins its term.
    Empty,
    /// A membership change that the replica has already applied, with the resulting membership.
    Members(Membership),
}

/// A change of this member's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleChange {
    /// This member became the leader. It may propose once `ready_to_lead()` returns true.
    BecameLeader {
        /// The term.
        term: u64,
    },
    /// This member is no longer the leader. Its proposals may still commit under a successor, so compare
    /// their positions with those of committed entries.
    SteppedDown {
        /// The term in which it was the leader.
        term: u64,
    },
}

/// A snapshot from the leader whose data is already durable locally (see [`RaftMessage::snapshot`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotToInstall {
    /// The snapshot's position and membership.
    pub meta: SnapshotMeta,
    /// The manifest that the leader passed to `set_snapshot`.
    pub manifest: Bytes,
}

/// A confirmed read index request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadReady {
    /// The value passed to `read_index`.
    pub context: u64,
    /// The index that must be applied before the read is served.
    pub index: u64,
}
