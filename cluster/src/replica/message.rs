//! Encoding and validation of Raft messages. To the transport, a message is opaque bytes with a sender and a
//! recipient.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{EntryType, Message, MessageType};
use thiserror::Error;

use super::fields;
use crate::log::{Membership, SnapshotMeta, checksum};

/// Maximum accepted log index. The limit ensures that index arithmetic cannot overflow.
const INDEX_MAX: u64 = i64::MAX as u64;

/// A message from one member of a group to another.
#[derive(Debug, Clone, PartialEq)]
pub struct RaftMessage(pub(super) Message);

/// The reason a Raft message was rejected.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum MessageError {
    /// The message cannot be decoded.
    #[error("malformed Raft message: {0}")]
    Malformed(String),
    /// The message has an unexpected type or inconsistent fields.
    #[error("rejected a Raft message from member {from}: {reason}")]
    Rejected {
        /// The sender's member ID.
        from: u64,
        /// A description of the problem.
        reason: &'static str,
    },
    /// This member no longer has entries that it acknowledged.
    #[error(
        "this member lost acknowledged data: the leader expects entries up to {commit}, but the log ends \
         at {last_index}; remove its data and rejoin under a new member ID"
    )]
    LostEntries {
        /// The commit index the leader sent.
        commit: u64,
        /// The index of the last entry in the local log.
        last_index: u64,
    },
    /// The leader's log conflicts with an entry that this member knows to be committed. This is possible only
    /// if a member that lost acknowledged entries voted for that leader.
    #[error(
        "the leader has replaced entry {index}, which was committed: a member was started on an old or \
         corrupt copy of its data, and the cluster has lost decisions that this node still has. Save this \
         data directory and restart the node with an empty one"
    )]
    ReplacedEntry {
        /// The entry's index.
        index: u64,
    },
}

impl RaftMessage {
    /// Returns the recipient's member ID.
    #[must_use]
    pub fn to(&self) -> u64 {
        self.0.to
    }

    /// Returns the sender's member ID.
    #[must_use]
    pub fn from(&self) -> u64 {
        self.0.from
    }

    /// Returns whether this is an append. Appends can be large and must be delivered in order.
    #[must_use]
    pub fn is_append(&self) -> bool {
        self.0.msg_type == MessageType::MsgAppend
    }

    /// Returns whether it is a leader's heartbeat or append, which restart the receiver's election timer.
    pub(crate) fn asserts_leadership(&self) -> bool {
        self.is_append() || self.0.msg_type == MessageType::MsgHeartbeat
    }

    pub(crate) fn entry_bytes(&self) -> usize {
        self.0.entries.iter().map(|entry| entry.data.len()).sum()
    }

    /// Returns the size of the entries that a quorum has already stored.
    pub(crate) fn committed_entry_bytes(&self) -> usize {
        let committed = self.0.entries.iter().filter(|entry| entry.index <= self.0.commit);
        committed.map(|entry| entry.data.len()).sum()
    }

    /// Wraps a message for sending. Adds checksums to the entries that have none yet, such as those that Raft
    /// created or that were read from disk.
    pub(super) fn outgoing(mut message: Message) -> Self {
        for entry in message.entries.iter_mut() {
            checksum::add(entry);
        }
        Self(message)
    }

    /// Returns whether this message requests that the recipient take over as leader.
    #[must_use]
    pub fn is_handover(&self) -> bool {
        self.0.msg_type == MessageType::MsgTimeoutNow
    }

    /// Appends the message's bytes to `buffer`.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        self.0.write_to_vec(buffer).expect("serializing into a Vec cannot fail");
    }

    /// Decodes a message from a peer. Entry payloads reference `bytes` without copying.
    ///
    /// # Errors
    ///
    /// Returns [`MessageError::Malformed`] if the encoding is invalid.
    pub fn decode(bytes: &Bytes) -> Result<Self, MessageError> {
        fields::check_message(bytes).map_err(|reason| MessageError::Malformed(reason.to_owned()))?;
        Message::parse_from_carllerche_bytes(bytes)
            .map(Self)
            .map_err(|error| MessageError::Malformed(error.to_string()))
    }

    /// Returns the metadata and manifest of the snapshot that this message announces, if any.
    ///
    /// The sender transfers the snapshot data outside Raft and reports the outcome. The recipient must not
    /// pass the message to `Replica::step` until that data is durable on its disk.
    #[must_use]
    pub fn snapshot(&self) -> Option<(SnapshotMeta, Bytes)> {
        if self.0.msg_type != MessageType::MsgSnapshot {
            return None;
        }

        let snapshot = self.0.get_snapshot();
        Some((snapshot_meta(snapshot.get_metadata()), snapshot.data.clone()))
    }

    /// Returns the index and term of each entry that this message shows to be in the sender's log.
    pub(super) fn claimed_entries(&self) -> impl Iterator<Item = (u64, u64)> {
        let message = self.is_append().then_some(&self.0).into_iter();
        message.flat_map(|message| {
            let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
            std::iter::once((message.index, message.log_term)).chain(entries)
        })
    }

    /// Validates a message received by `member`.
    ///
    /// Forwarded proposals and reads are rejected, because a forwarded proposal could commit after it was
    /// reported as failed.
    pub(super) fn check(&self, member: u64, term: u64, last_index: u64) -> Result<(), MessageError> {
        let message = &self.0;
        let reject = |reason| Err(MessageError::Rejected { from: message.from, reason });

        if message.to != member || message.from == member || message.from == 0 {
            return reject("invalid sender or recipient");
        }
        if message.term == 0 {
            return reject("the term is missing"); // raft-rs would treat it as a local message
        }
        if message.index > INDEX_MAX {
            return reject("the index is out of range");
        }
        if !message.entries.iter().all(checksum::is_valid) {
            return reject("an entry does not match its checksum; check the network and both nodes' memory");
        }

        match message.msg_type {
            MessageType::MsgAppend => {
                let consecutive = (message.index + 1..)
                    .zip(message.entries.iter())
                    .all(|(index, entry)| entry.index == index);
                if !consecutive {
                    return reject("its entries are not consecutive");
                }
                if message.entries.iter().any(|entry| entry.entry_type == EntryType::EntryConfChange) {
                    return reject("unsupported entry type");
                }
                Ok(())
            }
            // A leader caps a heartbeat's commit index at what this member acknowledged. raft-rs would panic.
            MessageType::MsgHeartbeat if message.term >= term && message.commit > last_index => {
                Err(MessageError::LostEntries { commit: message.commit, last_index })
            }
            MessageType::MsgSnapshot if message.get_snapshot().get_metadata().index == 0 => {
                reject("its snapshot has no index")
            }
            MessageType::MsgAppendResponse
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgSnapshot
            | MessageType::MsgHeartbeat
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgTimeoutNow => Ok(()),
            _ => reject("unexpected message type"),
        }
    }
}

pub(super) fn snapshot_meta(metadata: &raft::eraftpb::SnapshotMetadata) -> SnapshotMeta {
    SnapshotMeta {
        index: metadata.index,
        term: metadata.term,
        members: Membership::from_conf_state(metadata.get_conf_state()),
    }
}
