//! Unit tests of the Raft driver. Messages are passed directly between members.

use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::{
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{GroupAppend, LogBatch, LogConfig, LogWriter, RecoveredGroup, open},
};

const GROUP: u32 = 3;

/// A member whose disk writes are triggered by the test.
struct Peer {
    replica: Replica,
    writer: LogWriter,
    disk: FaultyDisk,
    out: Outbox,
    applied: Vec<CommittedEntry>,
}

fn open_log(disk: &FaultyDisk) -> (LogWriter, RecoveredGroup) {
    let config = LogConfig { segment_bytes: 1 << 16, spares_at_open: 0, ..LogConfig::default() };
    let mut opened = open(Arc::new(disk.clone()), Path::new("log"), config).unwrap();
    let recovered = opened.take_group(GROUP);
    (opened.writer, recovered)
}

impl Peer {
    fn with_config(config: &GroupConfig, disk: FaultyDisk) -> Self {
        let (writer, recovered) = open_log(&disk);
        let replica = Replica::new(config, recovered, None, config.member).unwrap();
        Self { replica, writer, disk, out: Outbox::default(), applied: Vec::new() }
    }

    fn new(member: u64, voters: &[u64]) -> Self {
        Self::with_config(&GroupConfig::new(GROUP, member, voters.to_vec()), FaultyDisk::new(member))
    }

    /// Polls and applies, but writes nothing.
    fn poll(&mut self) {
        while self.replica.poll(&mut self.out) {}
        for entry in self.out.committed.drain(..) {
            self.replica.applied_to(entry.position.index);
            self.applied.push(entry);
        }
    }

    /// Writes and acknowledges all pending appends.
    fn write(&mut self) {
        while !self.out.appends.is_empty() {
            let batch = LogBatch { groups: std::mem::take(&mut self.out.appends) };
            self.writer.append(&batch).unwrap();
            self.replica.persisted(batch.ready_number());
            self.poll();
        }
    }

    fn settle(&mut self) {
        self.poll();
        self.write();
    }

    fn blocks(&self) -> Vec<&[u8]> {
        self.applied
            .iter()
            .filter(|entry| entry.kind == EntryKind::Block)
            .map(|entry| &entry.data[..])
            .collect()
    }
}

/// Delivers all messages until there are none.
fn exchange(peers: &mut [Peer]) {
    loop {
        let mut messages = Vec::new();
        for peer in peers.iter_mut() {
            peer.settle();
            messages.append(&mut peer.out.messages);
        }

        if messages.is_empty() {
            return;
        }

        for message in messages {
            let from = message.from();
            let to = message.to();
            let is_snapshot = message.snapshot().is_some();
            if let Some(receiver) = peers.iter_mut().find(|peer| peer.replica.member() == to) {
                receiver.replica.step(message).unwrap();
            }
            if is_snapshot && let Some(sender) = peers.iter_mut().find(|peer| peer.replica.member() == from) {
                sender.replica.report_snapshot(to, true);
            }
        }
    }
}

/// Creates three members and elects the first.
fn three_members() -> Vec<Peer> {
    let mut peers: Vec<Peer> = (1..=3).map(|member| Peer::new(member, &[1, 2, 3])).collect();
    peers[0].replica.campaign();
    exchange(&mut peers);
    assert!(peers[0].replica.ready_to_lead());
    peers
}

fn block(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

#[test]
fn sole_voter_leads_immediately_and_commits_only_durable_entries() {
    let mut peer = Peer::new(1, &[1]);
    assert!(peer.replica.is_leader() && !peer.replica.ready_to_lead());

    peer.poll();
    assert_eq!(peer.out.role_changes, [RoleChange::BecameLeader { term: 2 }]);
    assert!(peer.applied.is_empty(), "its first entry is not durable yet");

    peer.write();
    assert!(peer.replica.ready_to_lead());

    let positions = [block("a"), block("b")].map(|data| peer.replica.propose(data).unwrap());
    assert_eq!(positions, [Position { term: 2, index: 3 }, Position { term: 2, index: 4 }]);

    peer.poll();
    assert!(peer.blocks().is_empty());

    peer.write();
    assert_eq!(peer.blocks(), [b"a", b"b"]);
    assert_eq!(peer.applied.last().map(|entry| entry.position), Some(positions[1]));
}

#[test]
fn votes_and_acknowledgments_are_sent_only_when_durable() {
    let mut peers = [Peer::new(1, &[1, 2]), Peer::new(2, &[1, 2])];
    for peer in &mut peers {
        peer.settle(); // the founding record
    }

    let [candidate, voter] = &mut peers;
    candidate.replica.campaign();
    candidate.settle();

    let request = candidate.out.messages.pop().unwrap();
    voter.replica.step(request).unwrap();
    voter.settle();
    candidate.replica.step(voter.out.messages.pop().unwrap()).unwrap(); // pre-votes need no sync
    candidate.poll();
    assert!(candidate.out.messages.is_empty(), "vote requests wait until the candidate's vote is durable");

    candidate.write();
    voter.replica.step(candidate.out.messages.pop().unwrap()).unwrap();
    voter.poll();
    assert!(voter.out.messages.is_empty(), "the vote is not durable");

    voter.write();
    candidate.replica.step(voter.out.messages.pop().unwrap()).unwrap();
    assert!(candidate.replica.is_leader());

    candidate.poll();
    let append = candidate.out.messages.pop().expect("a leader replicates before its local sync");
    voter.replica.step(append).unwrap();
    voter.poll();
    assert!(voter.out.messages.is_empty(), "the entry is not durable");

    voter.write();
    assert_eq!(voter.out.messages.len(), 1);
}

#[test]
fn sole_voter_sends_to_learners_only_after_vote_is_durable() {
    let config = GroupConfig { learners: vec![9], ..GroupConfig::new(GROUP, 1, vec![1]) };
    let mut peer = Peer::with_config(&config, FaultyDisk::new(1));
    assert!(peer.replica.is_leader());

    peer.poll();
    assert!(peer.out.messages.is_empty(), "a restart could use the same term for other entries");

    peer.write();
    assert_eq!(peer.out.messages.len(), 1);
}

#[test]
fn deposed_sole_voter_campaigns_only_after_log_is_durable() {
    let mut peer = Peer::new(1, &[1]);
    peer.settle();
    peer.replica.propose(block("a")).unwrap();

    let msg_type = raft::eraftpb::MessageType::MsgTimeoutNow;
    let request = raft::eraftpb::Message { msg_type, from: 9, to: 1, term: 3, ..Default::default() };
    peer.replica.step(RaftMessage(request)).unwrap();
    peer.replica.campaign();
    for _ in 0..100 {
        peer.replica.tick();
    }
    assert!(!peer.replica.is_leader());

    peer.settle();
    for _ in 0..100 {
        peer.replica.tick();
    }

    peer.settle();
    assert_eq!(peer.blocks(), [b"a"]);
}

#[test]
fn committed_entries_survive_leadership_transfer() {
    let mut peers = three_members();
    let position = peers[0].replica.propose(block("a")).unwrap();
    exchange(&mut peers);
    peers[0].replica.transfer_leader(2);
    assert_eq!(peers[0].replica.propose(block("x")), Err(ProposeError::Busy), "transfer in progress");

    exchange(&mut peers);
    assert!(peers[1].replica.ready_to_lead());
    assert_eq!(peers[0].replica.propose(block("x")), Err(ProposeError::NotLeader { leader: Some(2) }));
    assert_eq!(peers[0].out.role_changes.last(), Some(&RoleChange::SteppedDown { term: 2 }));

    let next = peers[1].replica.propose(block("b")).unwrap();
    assert!(next.term > position.term);

    exchange(&mut peers);
    peers[1].replica.tick();
    peers[1].replica.tick(); // the heartbeat carries the commit index
    exchange(&mut peers);

    for peer in &peers {
        assert_eq!(peer.blocks(), [b"a", b"b"]);
    }
}

#[test]
fn uncommitted_entries_cannot_be_read_from_the_log() {
    let mut peer = Peer::new(1, &[1]);
    peer.settle();
    let position = peer.replica.propose(block("a")).unwrap();
    peer.poll();
    assert_eq!(peer.replica.read_log(position.index, position.index), None);

    peer.write();
    assert_eq!(peer.replica.read_log(position.index, position.index), Some(vec![(position, block("a"))]));
}

#[test]
fn read_waits_for_leadership_confirmation() {
    let mut peer = Peer::new(1, &[1]);
    assert_eq!(peer.replica.read_index(7), Err(ProposeError::Busy), "no commit in this term yet");
    peer.settle();
    peer.replica.read_index(7).unwrap();
    peer.settle();
    assert_eq!(peer.out.reads, [ReadReady { context: 7, index: peer.replica.committed_index() }]);

    let mut peers = three_members();
    assert_eq!(peers[1].replica.read_index(8), Err(ProposeError::NotLeader { leader: Some(1) }));
    peers[0].replica.read_index(8).unwrap();
    peers[0].settle();
    assert!(peers[0].out.reads.is_empty(), "no follower has responded yet");
    exchange(&mut peers);
    assert_eq!(peers[0].out.reads, [ReadReady { context: 8, index: peers[0].replica.committed_index() }]);
    assert_eq!(peers[0].replica.read_index(9), Ok(()));
}

#[test]
fn membership_change_applies_only_when_commit_is_durable() {
    let mut peer = Peer::new(1, &[1]);
    peer.settle();
    peer.replica.propose_members(&[MemberChange::AddVoter(2)]).unwrap();
    assert_eq!(
        peer.replica.propose_members(&[MemberChange::AddVoter(3)]),
        Err(ProposeError::MembersChanging)
    );

    peer.replica.propose(block("behind")).unwrap();
    peer.poll();
    let entries = std::mem::take(&mut peer.out.appends);
    peer.writer.append(&LogBatch { groups: entries.clone() }).unwrap();
    peer.replica.persisted(entries[0].ready_number);
    peer.poll();
    assert!(peer.blocks().is_empty(), "later entries wait for the membership change");
    assert_eq!(peer.replica.members().voters, [1]);

    let commit = peer.out.appends.first().and_then(|part| part.hard_state.clone()).unwrap();
    assert!(commit.commit >= peer.replica.last_index() - 1, "the pending append includes the commit index");

    peer.write();
    assert_eq!(peer.replica.members().voters, [1, 2]);
    assert_eq!(peer.blocks(), [b"behind"]);

    // After a restart, the member must not act as the sole voter.
    let disk = peer.disk.after_crash(CrashRetention::Durable, 0);
    let mut restarted = Peer::with_config(&GroupConfig::new(GROUP, 1, vec![1]), disk);
    assert!(!restarted.replica.is_leader());
    restarted.settle();
    assert_eq!(restarted.replica.members().voters, [1, 2]);
    assert!(!restarted.replica.is_leader());
}

#[test]
fn new_member_catches_up_by_snapshot_and_becomes_voter() {
    let mut peers = vec![Peer::new(1, &[1])];
    peers[0].settle();
    for text in ["a", "b", "c"] {
        peers[0].replica.propose(block(text)).unwrap();
        peers[0].settle();
    }

    peers[0].replica.propose_members(&[MemberChange::AddLearner(2)]).unwrap();
    peers[0].settle();
    let index = peers[0].replica.applied_index();
    let members = peers[0].replica.members().clone();
    assert_eq!((members.voters.clone(), members.learners.clone()), (vec![1], vec![2]));

    let meta = SnapshotMeta { index, term: 2, members };
    peers[0].replica.set_snapshot(&meta, block("state"));
    peers[0].replica.compact(&meta);

    peers.push(Peer::new(2, &[]));
    for _ in 0..30 {
        for peer in peers.iter_mut() {
            peer.replica.tick();
        }
        exchange(&mut peers);
    }

    let installed = peers[1].out.snapshot_to_install.take().unwrap();
    assert_eq!((installed.meta, installed.manifest), (meta, block("state")));
    assert_eq!(peers[1].replica.applied_index(), index);

    peers[0].replica.propose_members(&[MemberChange::AddVoter(2)]).unwrap();
    exchange(&mut peers);
    peers[0].replica.propose(block("d")).unwrap();
    exchange(&mut peers);
    peers[0].replica.transfer_leader(2);
    exchange(&mut peers);
    assert!(peers[1].replica.ready_to_lead());
    assert_eq!(peers[1].blocks(), [b"d"]);
    assert_eq!(peers[1].replica.peers().len(), 1);

    // A member with a snapshot but no log fails to start.
    let (_, empty_log) = open_log(&FaultyDisk::new(5));
    let config = GroupConfig::new(GROUP, 2, vec![]);
    let error = Replica::new(&config, empty_log, Some(&SnapshotMeta { index, term: 2, ..meta_of(&[1]) }), 1);
    assert_eq!(error.map(|_| ()), Err(StartError::LogMissing { group: GROUP, snapshot: index }));
}

fn meta_of(voters: &[u64]) -> SnapshotMeta {
    SnapshotMeta { index: 1, term: 1, members: Membership::from_voters(voters) }
}

#[test]
fn restart_requires_snapshot_consistent_with_compacted_log() {
    let mut peer = Peer::new(1, &[1]);
    peer.settle();
    for text in ["a", "b", "c"] {
        peer.replica.propose(block(text)).unwrap();
        peer.settle();
    }

    let index = peer.replica.applied_index();
    let meta = SnapshotMeta { index, term: 2, ..meta_of(&[1]) };
    peer.replica.set_snapshot(&meta, Bytes::new());
    peer.replica.compact(&SnapshotMeta { index: index - 1, ..meta.clone() });
    assert!(!peer.replica.node.has_ready(), "the new log start must be written even without a Ready");

    peer.settle();
    let config = GroupConfig::new(GROUP, 1, vec![1]);
    let start = |snapshot: Option<&SnapshotMeta>| {
        let (_, recovered) = open_log(&peer.disk.after_crash(CrashRetention::Durable, 0));
        Replica::new(&config, recovered, snapshot, 1)
    };
    let missing = |snapshot| StartError::SnapshotMissing { group: GROUP, log_start: index - 1, snapshot };
    assert_eq!(start(None).map(|_| ()), Err(missing(0)));

    let older = SnapshotMeta { index: index - 2, term: 2, ..meta_of(&[1]) };
    assert_eq!(start(Some(&older)).map(|_| ()), Err(missing(index - 2)));

    let other = SnapshotMeta { term: 1, ..meta.clone() };
    let differ = StartError::TermsDiffer { group: GROUP, index, log_term: 2, snapshot_term: 1 };
    assert_eq!(start(Some(&other)).map(|_| ()), Err(differ));
    assert_eq!(start(Some(&meta)).unwrap().applied_index(), index);

    let newer = SnapshotMeta { index: index + 1, ..meta.clone() };
    let ahead = StartError::SnapshotAhead { group: GROUP, snapshot: index + 1, log_end: index };
    assert_eq!(start(Some(&newer)).map(|_| ()), Err(ahead), "a sole member writes its log first");

    let newer = SnapshotMeta { index: index + 5, members: Membership::from_voters(&[1, 2]), ..meta };
    assert_eq!(start(Some(&newer)).unwrap().start_index(), index + 5, "crash after snapshot install");
}

#[test]
fn start_fails_if_raft_rejects_the_configuration() {
    let (_, recovered) = open_log(&FaultyDisk::new(1));
    let config = GroupConfig { election_tick: 2, heartbeat_tick: 2, ..GroupConfig::new(GROUP, 1, vec![1]) };

    let error = Replica::new(&config, recovered, None, 1).map(drop).unwrap_err();
    let StartError::Config { group: GROUP, reason } = error else { panic!("{error}") };
    assert!(reason.contains("election tick"), "{reason}");
}

#[test]
fn start_fails_if_the_log_has_entries_but_no_start_position() {
    let disk = FaultyDisk::new(1);
    let (mut writer, _) = open_log(&disk);
    let part = GroupAppend::from_blocks(GROUP, 1, 1, vec![block("a")]);
    writer.append(&LogBatch { groups: vec![part] }).unwrap();

    let (_, recovered) = open_log(&disk.after_crash(CrashRetention::Durable, 0));
    let error = Replica::new(&GroupConfig::new(GROUP, 1, vec![1]), recovered, None, 1).map(drop).unwrap_err();
    let StartError::Config { group: GROUP, reason } = error else { panic!("{error}") };
    assert!(reason.contains("no start position"), "{reason}");
}

#[test]
fn proposals_over_uncommitted_limit_are_rejected() {
    let config = GroupConfig {
        uncommitted_bytes_max: 1000,
        message_bytes_max: 500,
        ..GroupConfig::new(GROUP, 1, vec![1])
    };

    let mut peer = Peer::with_config(&config, FaultyDisk::new(1));
    peer.settle();
    let data = Bytes::from(vec![1; 400]);
    let accepted =
        std::iter::repeat_with(|| peer.replica.propose(data.clone())).take(5).filter(Result::is_ok).count();
    assert_eq!(accepted, 2);
    assert_eq!(peer.replica.propose(data.clone()), Err(ProposeError::Busy));

    peer.settle();
    assert_eq!(peer.blocks().len(), 2);
    peer.replica.propose(data).unwrap();
}

#[test]
fn invalid_messages_are_rejected() {
    let mut peers = three_members();
    let message_of = |kind: MessageType| {
        RaftMessage(Message { msg_type: kind, from: 2, to: 1, term: 2, ..Message::default() })
    };
    let rejected = |peer: &mut Peer, message: RaftMessage| {
        let term = peer.replica.term();
        let last = peer.replica.last_index();
        let error = peer.replica.step(message).unwrap_err();
        assert_eq!((peer.replica.term(), peer.replica.last_index()), (term, last));
        error
    };

    for kind in [
        MessageType::MsgPropose,
        MessageType::MsgHup,
        MessageType::MsgBeat,
        MessageType::MsgReadIndex,
        MessageType::MsgTransferLeader,
        MessageType::MsgSnapStatus,
        MessageType::MsgUnreachable,
        MessageType::MsgCheckQuorum,
    ] {
        assert!(
            matches!(rejected(&mut peers[0], message_of(kind)), MessageError::Rejected { from: 2, .. }),
            "{kind:?}"
        );
    }

    let mut no_term = message_of(MessageType::MsgAppend);
    no_term.0.term = 0;
    let mut misaddressed = message_of(MessageType::MsgHeartbeat);
    misaddressed.0.to = 2;
    let mut gap = message_of(MessageType::MsgAppend);
    gap.0.entries = vec![Entry { index: 9, ..Entry::default() }].into();
    checksum::add(&mut gap.0.entries[0]);

    let mut no_checksum = message_of(MessageType::MsgAppend);
    no_checksum.0.entries = vec![Entry { index: 1, term: 1, ..Entry::default() }].into();

    let mut overflowing = message_of(MessageType::MsgAppend);
    overflowing.0.index = u64::MAX;
    overflowing.0.entries = vec![Entry::default()].into();

    for message in [no_term, misaddressed, gap, no_checksum, overflowing] {
        assert!(matches!(rejected(&mut peers[0], message), MessageError::Rejected { .. }));
    }

    let mut beyond = message_of(MessageType::MsgHeartbeat);
    beyond.0.commit = 1000;
    let last_index = peers[0].replica.last_index();
    assert_eq!(rejected(&mut peers[0], beyond), MessageError::LostEntries { commit: 1000, last_index });
}

#[test]
fn unsupported_entry_and_snapshot_without_index_do_not_affect_a_follower() {
    let mut peers = three_members();
    let follower = &mut peers[1].replica;
    let term = follower.term();
    let index = follower.last_index();

    // The sender claims a later term, which the follower would adopt from a valid message.
    let base = Message { from: 3, to: 2, term: term + 1, index, log_term: term, ..Message::default() };
    let entry_type = EntryType::EntryConfChange;
    let mut entry = Entry { entry_type, index: index + 1, term: term + 1, ..Entry::default() };
    checksum::add(&mut entry);
    let append = Message { msg_type: MessageType::MsgAppend, entries: vec![entry].into(), ..base.clone() };
    let snapshot = Message { msg_type: MessageType::MsgSnapshot, ..base };

    for (message, reason) in [(append, "unsupported entry type"), (snapshot, "its snapshot has no index")] {
        assert_eq!(follower.step(RaftMessage(message)), Err(MessageError::Rejected { from: 3, reason }));
        assert_eq!((follower.term(), follower.last_index()), (term, index));
    }
}

#[test]
fn replaced_entry_check_ignores_deposed_leaders() {
    let mut peers = three_members();
    let replica = &mut peers[0].replica;
    let term = replica.term();
    let index = replica.committed_index();
    let message_of = |msg_type, term| Message { msg_type, from: 2, to: 1, term, ..Message::default() };
    let other_entry =
        |term| RaftMessage(Message { index, log_term: 99, ..message_of(MessageType::MsgAppend, term) });
    assert_eq!(replica.step(other_entry(term - 1)), Ok(()), "the sender was deposed");
    assert_eq!(replica.step(other_entry(term + 1)), Err(MessageError::ReplacedEntry { index }));

    replica.step(RaftMessage(message_of(MessageType::MsgRequestPreVote, term + 3))).unwrap();
    assert_eq!(replica.step(other_entry(term + 1)), Ok(()), "a later leader may have committed it");
}

#[test]
fn replica_is_send() {
    fn is_send<T: Send>() {}
    is_send::<Replica>();
    is_send::<Outbox>();
    is_send::<LogWriter>();
}

proptest! {
    #[test]
    fn random_bytes_as_a_message_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(message) = RaftMessage::decode(&Bytes::from(bytes)) {
            let _ = message.check(1, 1, 10);
            let _ = message.snapshot();
        }
    }

    #[test]
    fn corrupt_message_never_panics(
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let entries = vec![Entry { index: 5, term: 2, data: block("data"), ..Entry::default() }];
        let whole = RaftMessage(Message {
            msg_type: MessageType::MsgAppend, from: 2, to: 1, term: 2, index: 4, entries: entries.into(),
            ..Message::default()
        });

        let mut bytes = Vec::new();
        whole.encode(&mut bytes);
        prop_assert_eq!(RaftMessage::decode(&Bytes::from(bytes.clone())), Ok(whole));

        for (position, value) in changes {
            let position = position.index(bytes.len());
            bytes[position] = value;
        }
        let _ = RaftMessage::decode(&Bytes::from(bytes));
    }
}

#[test]
fn followers_commit_while_leader_disk_is_stalled() {
    let mut peers = three_members();
    let position = peers[0].replica.propose(block("a")).unwrap();
    peers[0].poll();
    for message in std::mem::take(&mut peers[0].out.messages) {
        assert!(peers[0].blocks().is_empty(), "one follower is not a quorum");

        let follower = &mut peers[message.to() as usize - 1];
        follower.replica.step(message).unwrap();
        follower.settle();
        for response in std::mem::take(&mut follower.out.messages) {
            peers[0].replica.step(response).unwrap();
        }

        peers[0].poll();
    }

    assert_eq!(peers[0].blocks(), [b"a"]);
    assert!(peers[0].replica.applied_index() < position.index, "the entry is not durable locally yet");

    peers[0].write();
    assert_eq!(peers[0].blocks(), [b"a"], "the entry is delivered once");
    assert_eq!(peers[0].replica.applied_index(), position.index);
}

#[test]
fn vote_survives_power_loss_with_async_durability() {
    let disk = FaultyDisk::new(2);
    let durability = crate::log::Durability::Async;
    let config = LogConfig { spares_at_open: 0, segment_bytes: 1 << 16, durability, ..LogConfig::default() };
    let mut peers =
        [Peer::new(1, &[1, 2, 3]), Peer::with_config(&GroupConfig::new(GROUP, 2, vec![1, 2, 3]), disk)];

    peers[1].writer = open(Arc::new(peers[1].disk.clone()), Path::new("log"), config).unwrap().writer;
    peers[0].replica.campaign();
    exchange(&mut peers);

    let (_, recovered) = open_log(&peers[1].disk.after_crash(CrashRetention::Durable, 1));
    let stored = recovered.state.hard_state;
    assert_eq!((stored.term, stored.vote), (peers[0].replica.term(), 1));
}

#[test]
fn received_snapshot_replaces_deposed_leader_tail_after_crash() {
    let mut peers = three_members();
    for text in ["a", "b", "c", "d"] {
        peers[0].replica.propose(block(text)).unwrap();
        peers[0].settle();
    }

    let deposed = &peers[0].replica;
    let members = deposed.members().clone();
    let received = SnapshotMeta { index: deposed.last_index() - 1, term: deposed.term() + 1, members };
    let (_, recovered) = open_log(&peers[0].disk.after_crash(CrashRetention::Durable, 0));
    let config = GroupConfig::new(GROUP, 1, vec![1, 2, 3]);
    let replica = Replica::new(&config, recovered, Some(&received), 1).unwrap();
    assert_eq!((replica.last_index(), replica.term()), (received.index, received.term));
}

#[test]
fn forget_leader_allows_election_without_timeout() {
    let mut peers = three_members().split_off(1);
    peers[0].replica.campaign();
    exchange(&mut peers);
    assert!(!peers[0].replica.is_leader(), "the other member still follows the old leader");

    for peer in peers.iter_mut() {
        peer.replica.forget_leader();
    }

    peers[0].replica.campaign();
    exchange(&mut peers);
    assert!(peers[0].replica.ready_to_lead());
}
