//! Raft's messages between members, as the transport sees them: opaque bytes with a sender and a receiver.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{EntryType, Message, MessageType};
use thiserror::Error;

use super::fields;
use crate::log::{Membership, SnapshotMeta, checksum};

/// No log gets there: one can be added to an index that is not beyond it.
const INDEX_MAX: u64 = i64::MAX as u64;

/// A message from one member of a group to another.
#[derive(Debug, Clone, PartialEq)]
pub struct RaftMessage(pub(super) Message);

/// Why a message was not accepted.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum MessageError {
    /// The bytes are no message.
    #[error("the bytes are not a raft message: {0}")]
    Malformed(String),
    /// The message is not of a kind that members send each other, or contradicts itself.
    #[error("a raft message from member {from} was refused: {reason}")]
    Refused {
        /// Who sent it.
        from: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The group believes that this member has entries which it does not have.
    #[error(
        "the group counts on entries up to {commit} of this member, its log ends at {last_index}: it lost \
         acknowledged data and must not go on under this member id; remove its data and join under a new id"
    )]
    LostEntries {
        /// The commit index the leader sent.
        commit: u64,
        /// The last index here.
        last_index: u64,
    },
    /// The leader has another entry in the place of one that this member knows to be committed. Only a
    /// member that forgot what it had acknowledged can have elected it.
    #[error(
        "the leader has replaced entry {index}, which was committed: some member was started on an old or damaged copy of \
         its data, and the cluster has lost decisions that this node still has. Keep this data directory, and start \
         the node with an empty one"
    )]
    ReplacedEntry {
        /// The entry's index.
        index: u64,
    },
}

impl RaftMessage {
    /// The member it goes to.
    #[must_use]
    pub fn to(&self) -> u64 {
        self.0.to
    }

    /// The member it comes from.
    #[must_use]
    pub fn from(&self) -> u64 {
        self.0.from
    }

    /// Whether it may carry entries, and so be long. Such messages have to keep their order.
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

    /// Adds checksums to the entries that have none because Raft created them or they were read from disk.
    pub(crate) fn add_checksums(&mut self) {
        self.0.entries.iter_mut().for_each(checksum::add);
    }

    /// Whether the leader asks its receiver to take over.
    #[must_use]
    pub fn is_handover(&self) -> bool {
        self.0.msg_type == MessageType::MsgTimeoutNow
    }

    /// Appends the message's bytes to `buffer`.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        self.0.write_to_vec(buffer).expect("writing a message into a vector has no failure");
    }

    /// A message from bytes a peer sent; entries share them instead of copying.
    pub fn decode(bytes: &Bytes) -> Result<Self, MessageError> {
        fields::check_message(bytes).map_err(|reason| MessageError::Malformed(reason.to_owned()))?;
        Message::parse_from_carllerche_bytes(bytes)
            .map(Self)
            .map_err(|error| MessageError::Malformed(error.to_string()))
    }

    /// The snapshot this message announces. The sender transfers the snapshot's state beside raft and reports
    /// the outcome; the receiver steps the message only once that state is durable on its own disk.
    #[must_use]
    pub fn snapshot(&self) -> Option<(SnapshotMeta, Bytes)> {
        (self.0.msg_type == MessageType::MsgSnapshot).then(|| {
            let snapshot = self.0.get_snapshot();
            (snapshot_meta(snapshot.get_metadata()), snapshot.data.clone())
        })
    }

    /// The entries that the sender's log has, as far as the message tells: index and term of each.
    pub(super) fn claimed_entries(&self) -> impl Iterator<Item = (u64, u64)> {
        let message = self.is_append().then_some(&self.0).into_iter();
        message.flat_map(|message| {
            let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
            std::iter::once((message.index, message.log_term)).chain(entries)
        })
    }

    /// Whether members send each other such a message at all. Proposals and reads are answered by the
    /// leader's own clients, never forwarded: a forwarded proposal could commit after its fate was reported.
    pub(super) fn check(&self, member: u64, term: u64, last_index: u64) -> Result<(), MessageError> {
        let message = &self.0;
        let refuse = |reason| Err(MessageError::Refused { from: message.from, reason });
        if message.to != member || message.from == member || message.from == 0 {
            return refuse("it is not for this member");
        }
        if message.term == 0 {
            return refuse("it has no term"); // raft would take it for one of its own
        }
        if message.index > INDEX_MAX {
            return refuse("its index is larger than any");
        }
        if message.entries.iter().any(checksum::is_corrupt) {
            return refuse("an entry does not match its checksum; check the network and both nodes' memory");
        }
        match message.msg_type {
            MessageType::MsgAppend => {
                let consecutive = (message.index + 1..)
                    .zip(message.entries.iter())
                    .all(|(index, entry)| entry.index == index);
                let known_kinds =
                    message.entries.iter().all(|entry| entry.entry_type != EntryType::EntryConfChange);
                match (consecutive, known_kinds) {
                    (true, true) => Ok(()),
                    (false, _) => refuse("its entries are not consecutive"),
                    (_, false) => refuse("it has an entry of a kind that is never proposed"),
                }
            }
            MessageType::MsgHeartbeat if message.term >= term && message.commit > last_index => {
                Err(MessageError::LostEntries { commit: message.commit, last_index })
            }
            MessageType::MsgSnapshot if message.get_snapshot().get_metadata().index == 0 => {
                refuse("its snapshot has no index")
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
            _ => refuse("members do not send each other this kind"),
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
