//! A simulated member: a replica, its log on a faulty disk, and a state machine that records every applied
//! block.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tollgate_cluster::{
    faulty_disk::FaultyDisk,
    log::{self, LogBatch, LogConfig, LogWriter, SnapshotMeta},
    replica::{EntryKind, GroupConfig, Outbox, RaftMessage, Replica, RoleChange},
    snapshot::{RetainedSnapshots, SnapshotWriter, open_latest},
};

use super::oracle::Oracle;

const GROUP: u32 = 1;

/// The in-memory state of a running member.
pub(crate) struct Running {
    pub(crate) replica: Replica,
    writer: LogWriter,
    /// Batches waiting to be written.
    unwritten: VecDeque<LogBatch>,
    pub(crate) applied_index: u64,
    /// Blocks applied since the group was founded.
    pub(crate) applied: Vec<Bytes>,
    committed_index: u64,
    retained: RetainedSnapshots,
}

fn log_config() -> LogConfig {
    LogConfig { segment_bytes: 4096, spares_max: 1, spares_at_open: 0, ..LogConfig::default() }
}

fn encode_state(blocks: &[Bytes]) -> Bytes {
    let mut state = BytesMut::new();
    for block in blocks {
        state.put_u32(block.len() as u32);
        state.put_slice(block);
    }
    state.freeze()
}

fn decode_state(mut state: Bytes) -> Vec<Bytes> {
    let mut blocks = Vec::new();
    while state.has_remaining() {
        let block_bytes = state.get_u32() as usize;
        blocks.push(state.split_to(block_bytes));
    }
    blocks
}

/// The snapshot up to which the log may be compacted.
type CompactionPoint = Option<SnapshotMeta>;

/// Writes `state` as a snapshot file. Returns `None` on power loss.
fn write_snapshot(
    disk: &FaultyDisk,
    retained: &mut RetainedSnapshots,
    meta: &SnapshotMeta,
    state: &Bytes,
) -> Option<CompactionPoint> {
    let head = crate::minimal_header(GROUP, meta);
    let directory = Path::new("snap");
    let mut throttle = |_| Ok(());
    let written = SnapshotWriter::create(Arc::new(disk.clone()), directory, &head, &mut throttle).and_then(
        |mut writer| {
            writer.section(1)?;
            writer.write(state)?;
            writer.finish()?;
            retained.finished(disk, directory, meta.clone())
        },
    );

    written.ok()
}

impl Running {
    /// Recovers a member from its disk. Returns `None` on power loss.
    pub(crate) fn start(disk: &FaultyDisk, member: u64, voters: &[u64], seed: u64) -> Option<Self> {
        let latest = open_latest(disk, Path::new("snap"), GROUP, u64::MAX).ok()?;
        let opened = log::open(Arc::new(disk.clone()), Path::new("log"), log_config());
        let mut opened = match opened {
            Err(log::LogError::Io { .. }) if disk.is_crashed() => return None,
            opened => opened.unwrap(),
        };

        let snapshot =
            latest.snapshot.map(|snapshot| (snapshot.head.meta, snapshot.sections[0].data.clone()));
        let meta = snapshot.as_ref().map(|(meta, _)| meta);
        let config =
            GroupConfig { recent_bytes_max: 2000, ..GroupConfig::new(GROUP, member, voters.to_vec()) };
        let replica = Replica::new(&config, opened.take_group(GROUP), meta, seed).unwrap();

        let mut running = Self {
            applied_index: replica.applied_index(),
            committed_index: replica.committed_index(),
            replica,
            writer: opened.writer,
            unwritten: VecDeque::new(),
            applied: Vec::new(),
            retained: RetainedSnapshots::recovered(GROUP, meta.cloned()),
        };
        if let Some((meta, state)) = snapshot {
            running.applied = decode_state(state.clone());
            running.replica.set_snapshot(&meta, state);
        }

        Some(running)
    }

    /// Polls the replica, applies committed entries and queues appends. Returns the messages to send.
    pub(crate) fn process(&mut self, oracle: &mut Oracle) -> Vec<RaftMessage> {
        let mut out = Outbox::default();
        while self.replica.poll(&mut out) {}
        if let Some(snapshot) = out.snapshot_to_install {
            self.applied = decode_state(snapshot.manifest.clone());
            self.applied_index = snapshot.meta.index;
        }

        for entry in out.committed {
            if entry.position.index <= self.applied_index {
                continue;
            }

            assert_eq!(entry.position.index, self.applied_index + 1, "entries must be consecutive");
            oracle.check_commit(entry.position, &entry.data);
            self.applied_index = entry.position.index;
            if entry.kind == EntryKind::Block {
                self.applied.push(entry.data);
            }
        }

        self.replica.applied_to(self.applied_index);
        for change in out.role_changes {
            if let RoleChange::BecameLeader { term } = change
                && self.replica.is_leader()
            {
                oracle.check_leader(&self.replica, term);
            }
        }

        assert!(self.replica.committed_index() >= self.committed_index, "a commit index never decreases");
        self.committed_index = self.replica.committed_index();
        if !out.appends.is_empty() {
            self.unwritten.push_back(LogBatch { groups: out.appends });
        }

        out.messages
    }

    /// Writes up to `batches` queued batches as one record. Returns `false` on power loss.
    pub(crate) fn write(&mut self, batches: usize) -> bool {
        let batches = batches.min(self.unwritten.len());
        let groups: Vec<_> = self.unwritten.drain(..batches).flat_map(|batch| batch.groups).collect();
        let batch = LogBatch { groups };
        if self.writer.append(&batch).is_err() {
            return false;
        }

        self.replica.persisted(batch.ready_number());
        true
    }

    /// Takes a snapshot and compacts the log, up to that snapshot if `to_newest` is set and up to the
    /// previous one otherwise. Returns `false` on power loss.
    pub(crate) fn snapshot(&mut self, disk: &FaultyDisk, to_newest: bool) -> bool {
        let index = self.applied_index;
        if self.replica.applied_index() != index || index <= self.replica.start_index() {
            return true;
        }

        let term = self.replica.term_of(index).unwrap();
        let meta = SnapshotMeta { index, term, members: self.replica.members().clone() };
        let state = encode_state(&self.applied);
        let Some(previous) = write_snapshot(disk, &mut self.retained, &meta, &state) else { return false };
        self.replica.set_snapshot(&meta, state);
        let compact_to = if to_newest { Some(meta) } else { previous };
        if let Some(compact_to) = compact_to {
            self.replica.compact(&compact_to);
        }

        true
    }

    /// Processes a message. Returns `false` on power loss.
    pub(crate) fn receive(&mut self, disk: &FaultyDisk, message: RaftMessage) -> bool {
        if let Some((meta, state)) = message.snapshot()
            && meta.index > self.applied_index
            && write_snapshot(disk, &mut self.retained, &meta, &state).is_none()
        {
            return false;
        }

        // Encode and decode the message, as the transport would.
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        let decoded = RaftMessage::decode(&Bytes::from(bytes)).unwrap();
        assert_eq!(decoded, message);

        self.replica.step(decoded).unwrap();
        true
    }
}
