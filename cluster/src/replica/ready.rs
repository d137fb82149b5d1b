//! Converts each `Ready` from raft-rs into work in an [`Outbox`].
//!
//! Messages that depend on durable state, such as votes and acknowledgments, wait for the corresponding
//! append. Other messages are released immediately.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{GetEntriesContext, ReadState, Ready};

use super::outbox::{CommittedEntry, EntryKind, Outbox, ReadReady, RoleChange, SnapshotToInstall};
use super::outstanding::Unpersisted;
use super::{RaftMessage, Replica, fields, message, start};
use crate::log::{GroupAppend, LogStart, Membership, Position};

impl Replica {
    /// Appends pending work to `out` and returns whether there was any. After any input, call it until it
    /// returns `false`.
    pub fn poll(&mut self, out: &mut Outbox) -> bool {
        self.node.store().allow_read_back(true);

        // Released entries precede any that a new `Ready` commits, so they go first.
        let mut progress = self.release(out);
        if self.node.has_ready() {
            let ready = self.node.ready();
            self.handle_ready(ready, out);
            progress = true;
        } else if let Some(start) = self.new_start.take() {
            // Nothing waits for a compaction to become durable, so it needs no ready number.
            out.appends.push(self.build_append(0, Some(start), Vec::new()));
            progress = true;
        } else {
            progress |= self.deliver_before_local_sync(out);
        }

        self.report_role(out);
        progress
    }

    /// Delivers entries that a quorum of other members has synced before the local sync completes, so that
    /// one slow disk does not add latency. Membership changes still wait for the local disk (see
    /// `handle_ready`).
    fn deliver_before_local_sync(&mut self, out: &mut Outbox) -> bool {
        let from = self.delivered_index;
        let committed = self.committed_index();
        // While durable entries are undelivered, the regular path must deliver them first.
        if committed <= from || from < self.durable_index() {
            return false;
        }

        let log = &self.node.raft.raft_log;
        let entries = log.slice(from + 1, committed + 1, None, GetEntriesContext::empty(false));
        let entries = entries.expect("entries that are not durable are in memory").into_iter();
        self.deliver_new(entries.take_while(|entry| entry.entry_type == EntryType::EntryNormal), out);
        self.delivered_index > from
    }

    /// Outputs the messages and entries whose appends have become durable.
    fn release(&mut self, out: &mut Outbox) -> bool {
        if self.released.messages.is_empty() && self.released.committed.is_empty() {
            return false;
        }

        out.messages.extend(self.released.messages.drain(..).map(RaftMessage::outgoing));
        let committed = std::mem::take(&mut self.released.committed);
        self.deliver(committed, out);
        true
    }

    fn handle_ready(&mut self, mut ready: Ready, out: &mut Outbox) {
        let number = ready.number();
        let snapshot_index =
            if ready.snapshot().is_empty() { None } else { Some(self.install_snapshot(&ready, out)) };
        out.reads.extend(ready.take_read_states().iter().map(read_ready));

        // raft-rs reads these back from its storage as soon as the `Ready` is advanced.
        if let Some(hard_state) = ready.hs() {
            self.node.mut_store().set_hard_state(hard_state.clone());
        }
        let entries = ready.take_entries();
        self.appended_bytes += entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        self.node.mut_store().append(entries.iter().cloned());

        let committed = ready.take_committed_entries();
        let messages = ready.take_messages();
        let persisted_messages = ready.take_persisted_messages();

        // Once a membership change is active, the new members can form a quorum by themselves. Persist its
        // commit index first, so that a restart cannot revert to the old membership.
        let first_change = committed.iter().position(|entry| entry.entry_type != EntryType::EntryNormal);
        let must_append = ready.must_sync() || first_change.is_some() || self.new_start.is_some();
        self.node.advance_append_async(ready);

        if must_append {
            let start = self.new_start.take();
            out.appends.push(self.build_append(number, start, entries));
            self.outstanding.push(Unpersisted {
                number,
                up_to: number,
                snapshot_index,
                ..Unpersisted::default()
            });
        }

        let hold_committed = self.outstanding.holds_committed();
        let hold_messages = self.vote_unpersisted.is_some();
        let Some(last) = self.outstanding.last_mut() else {
            // Everything is durable, so nothing has to wait.
            self.node.on_persist_ready(number);
            debug_assert!(first_change.is_none(), "a membership change waits for its append");
            out.messages.extend(messages.into_iter().chain(persisted_messages).map(RaftMessage::outgoing));
            self.deliver(committed, out);
            return;
        };
        last.up_to = number;

        // A heartbeat response acknowledges no entries. Send it immediately, so that a slow disk does not
        // look like a failed member.
        let can_send_now =
            |message: &Message| !hold_messages && message.msg_type == MessageType::MsgHeartbeatResponse;
        let (immediate, deferred): (Vec<_>, Vec<_>) = persisted_messages.into_iter().partition(can_send_now);
        out.messages.extend(immediate.into_iter().map(RaftMessage::outgoing));
        last.messages.extend(deferred);

        if hold_messages {
            // A sole voter becomes leader before its vote is durable. Its messages to learners must wait for
            // the vote.
            last.messages.extend(messages);
        } else {
            out.messages.extend(messages.into_iter().map(RaftMessage::outgoing));
        }

        // Entries are delivered in order, so all that follow a held entry must wait too.
        let mut deliverable = committed;
        if hold_committed {
            last.committed.append(&mut deliverable);
        } else if let Some(first) = first_change {
            last.committed = deliverable.split_off(first);
        }
        self.deliver(deliverable, out);
    }

    /// Replaces the log with a received snapshot and returns the snapshot's index.
    fn install_snapshot(&mut self, ready: &Ready, out: &mut Outbox) -> u64 {
        let snapshot = ready.snapshot();
        let meta = message::snapshot_meta(snapshot.get_metadata());
        self.node.mut_store().reset(&meta);
        self.new_start = Some(start::start_at(&meta));
        self.members = meta.members.clone();
        self.outstanding.drop_committed(); // the snapshot includes these entries
        self.released.committed.clear();

        let index = meta.index;
        self.delivered_index = index;
        out.snapshot_to_install = Some(SnapshotToInstall { meta, manifest: snapshot.data.clone() });
        index
    }

    /// Builds this group's part of the next record. It always includes the hard state, so the commit index is
    /// persisted without a separate write.
    fn build_append(&mut self, number: u64, start: Option<LogStart>, entries: Vec<Entry>) -> GroupAppend {
        let hard_state = self.node.store().hard_state().clone();
        if self.logged_vote != (hard_state.term, hard_state.vote) {
            self.logged_vote = (hard_state.term, hard_state.vote);
            self.vote_unpersisted = Some(number);
        }
        GroupAppend { group: self.group, ready_number: number, start, entries, hard_state: Some(hard_state) }
    }

    /// Delivers committed entries from raft-rs, skipping those that were delivered early.
    fn deliver(&mut self, committed: Vec<Entry>, out: &mut Outbox) {
        let Some(last) = committed.last() else { return };
        self.durable_delivered_index = last.index;
        // The caller may have applied these entries early, but raft-rs can record that only now.
        self.advance_applied(self.reported_applied_index);
        let delivered = self.delivered_index;
        self.deliver_new(committed.into_iter().filter(|entry| entry.index > delivered), out);
    }

    fn deliver_new(&mut self, committed: impl Iterator<Item = Entry>, out: &mut Outbox) {
        for entry in committed {
            debug_assert!(entry.index > self.delivered_index, "entries are delivered once, in order");
            self.delivered_index = entry.index;

            let position = Position { term: entry.term, index: entry.index };
            let (kind, data) = match entry.entry_type {
                EntryType::EntryNormal if entry.data.is_empty() => (EntryKind::Empty, Bytes::new()),
                EntryType::EntryNormal => (EntryKind::Block, entry.data),
                EntryType::EntryConfChangeV2 | EntryType::EntryConfChange => {
                    self.change_members(&entry.data);
                    (EntryKind::Members(self.members.clone()), Bytes::new())
                }
            };
            out.committed.push(CommittedEntry { position, data, kind });
        }
    }

    /// Applies a committed membership change. An invalid change is ignored, which is safe because every
    /// member ignores it.
    fn change_members(&mut self, data: &[u8]) {
        let mut change = ConfChangeV2::default();
        if fields::check_conf_change(data).is_err() || change.merge_from_bytes(data).is_err() {
            return;
        }
        if let Ok(conf_state) = self.node.apply_conf_change(&change) {
            self.members = Membership::from_conf_state(&conf_state);
        }
    }

    fn report_role(&mut self, out: &mut Outbox) {
        let leader_term = self.is_leader().then(|| self.term());
        if leader_term == self.reported_leader_term {
            return;
        }

        if let Some(term) = self.reported_leader_term {
            out.role_changes.push(RoleChange::SteppedDown { term });
        }
        if let Some(term) = leader_term {
            out.role_changes.push(RoleChange::BecameLeader { term });
        }

        self.reported_leader_term = leader_term;
    }
}

fn read_ready(state: &ReadState) -> ReadReady {
    let context = state.request_ctx.as_slice().try_into().expect("read index contexts have 8 bytes");
    ReadReady { context: u64::from_le_bytes(context), index: state.index }
}
