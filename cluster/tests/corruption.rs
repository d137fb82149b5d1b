//! Corrupt log records and entries: protocol-aware recovery, repair of obsolete records, and checksums.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tollgate_cluster::{
    DatabaseId,
    consensus::{Actions, Consensus, Frame, GROUP, MemberConfig, ReplicatedLog, TICK_MS},
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{self, LogBatch, LogConfig, LogError, LogWriter, Membership, RecoveredGroup, Repair, SnapshotMeta},
};
use tollgate_disk::Disk;

const SECOND: u64 = 1_000 / TICK_MS;
const DATABASE: DatabaseId = DatabaseId(1);
const PAYMENT: &str = "an acknowledged payment";

fn directory() -> &'static Path {
    Path::new("log")
}

fn read_log(disk: &FaultyDisk) -> Result<RecoveredGroup, LogError> {
    log::verify(disk, directory()).map(|mut log| log.groups.remove(0))
}

/// Returns the file and offset of the last record that has an entry at or before `index`.
fn record_of(disk: &FaultyDisk, index: u64) -> (PathBuf, u64) {
    let mut found = None;
    let mut visit = |record: log::RecordSummary| {
        if record.groups.iter().flat_map(|part| &part.entries).any(|entry| entry.index <= index) {
            found = Some((directory().join(record.file), record.offset));
        }
    };

    log::inspect(disk, directory(), &mut visit).unwrap();
    found.unwrap()
}

struct Cluster {
    disks: Vec<FaultyDisk>,
    running: Vec<Option<(Consensus, LogWriter)>>,
    /// The number of frames with [`PAYMENT`] that are still to be corrupted in transit.
    frames_to_corrupt: u32,
}

impl Cluster {
    /// Returns a cluster led by node 0.
    fn new(size: usize) -> Cluster {
        let disks = (0..size).map(|_| FaultyDisk::new(1)).collect();
        let running = (0..size).map(|_| None).collect();
        let mut cluster = Cluster { disks, running, frames_to_corrupt: 0 };
        assert_eq!(cluster.start(0..size), Some(0));
        cluster
    }

    /// Starts nodes, and returns the leader after several election timeouts.
    fn start(&mut self, nodes: impl IntoIterator<Item = usize>) -> Option<usize> {
        for node in nodes {
            self.boot(node);
        }
        self.run(10 * SECOND)
    }

    fn boot(&mut self, node: usize) {
        let replicated_group = Some(GROUP);
        let config =
            LogConfig { segment_bytes: 1024, replicated_group, database: DATABASE, ..LogConfig::default() };
        let mut opened = log::open(Arc::new(self.disks[node].clone()), directory(), config).unwrap();
        let member = node as u64 + 1;
        let config = MemberConfig {
            member,
            name: member.to_string(),
            recent_bytes_max: 0,
            seed: member,
            election_timeout_ms: 500,
        };

        let mut consensus = Consensus::new(config, opened.take_group(GROUP)).unwrap();
        for other in (1..=self.disks.len() as u64).filter(|&other| other != member) {
            consensus.add_peer(other, &other.to_string());
        }

        self.running[node] = Some((consensus, opened.writer));
    }

    fn crash(&mut self, node: usize, retention: CrashRetention) {
        self.running[node] = None;
        self.disks[node] = self.disks[node].after_crash(retention, 1);
    }

    fn flip_in_last_record(&self, node: usize, offset_in_record: u64) {
        let (path, offset) = record_of(&self.disks[node], u64::MAX);
        self.disks[node].flip_bit(&path, offset + offset_in_record, 0);
    }

    fn run(&mut self, ticks: u64) -> Option<usize> {
        for _ in 0..ticks {
            for (consensus, _) in self.running.iter_mut().flatten() {
                consensus.tick();
            }

            for node in (0..self.disks.len()).cycle().take(4 * self.disks.len()) {
                self.step(node);
            }
        }

        self.running.iter().position(|node| node.as_ref().is_some_and(|node| node.0.leader_epoch().is_some()))
    }

    fn step(&mut self, node: usize) {
        let Some((consensus, writer)) = &mut self.running[node] else { return };
        if consensus.needs_snapshots() {
            consensus.record_snapshots(consensus.committed_and_last_index().0, None);
        }

        let mut actions = Actions::default();
        consensus.poll(&mut actions);
        let batch = LogBatch { groups: actions.appends };
        writer.append(&batch).unwrap();
        consensus.persisted(batch.ready_number());

        if actions.fetch.is_some() {
            consensus.fetched(true).unwrap();
        }

        for (to, mut frame) in actions.frames {
            if self.frames_to_corrupt > 0 && frame.entry_bytes() == PAYMENT.len() {
                let mut bytes = Vec::new();
                frame.encode(&mut bytes);
                let offset = memchr::memmem::find(&bytes, PAYMENT.as_bytes()).unwrap();
                bytes[offset] ^= 1;
                frame = Frame::decode(&bytes.into()).unwrap();
                self.frames_to_corrupt -= 1;
            }

            if let Some((receiver, _)) = &mut self.running[to as usize - 1] {
                receiver.receive(node as u64 + 1, frame).unwrap();
            }
        }
    }

    fn commit(&mut self, data: &'static str) {
        let (leader, _) = self.running[0].as_mut().unwrap();
        let position = leader.propose(leader.leader_epoch().unwrap(), data.into()).unwrap();
        self.run(SECOND);
        assert_eq!(self.running[0].as_ref().unwrap().0.committed_and_last_index().0, position.index);
    }

    fn assert_recovered(&self) {
        for (disk, node) in self.disks.iter().zip(&self.running) {
            let Some((consensus, _)) = node else { continue };
            assert!(read_log(disk).unwrap().blocks().any(|(_, data)| data == PAYMENT));
            assert!(!consensus.is_recovering() && consensus.view().members[0].warnings.is_empty());
        }
    }

    /// Returns three stopped nodes, of which node 2 lacks the payment.
    fn with_two_copies(retention: CrashRetention) -> Cluster {
        let mut cluster = Cluster::new(3);
        cluster.crash(2, retention);
        cluster.commit(PAYMENT);
        for node in 0..2 {
            cluster.crash(node, retention);
        }

        cluster
    }
}

#[test]
fn truncated_member_does_not_elect_leader_missing_its_entries() {
    // The offsets are those of the magic number, length, checksum, sequence numbers and payload.
    for (offset, corrupt) in [0, 4, 8, 16, 24, 40].into_iter().flat_map(|offset| [(offset, 0), (offset, 1)]) {
        for retention in [CrashRetention::Everything, CrashRetention::Durable] {
            let mut cluster = Cluster::with_two_copies(retention);
            cluster.flip_in_last_record(corrupt, offset);
            assert_eq!(cluster.start([corrupt, 2]), None, "offset {offset}, {retention:?}");

            cluster.crash(corrupt, CrashRetention::Durable);
            assert_eq!(cluster.start([corrupt]), None, "the restriction survives a restart");
            assert_eq!(cluster.start([1 - corrupt]), Some(1 - corrupt));
            cluster.assert_recovered();
        }
    }
}

#[test]
fn lost_record_is_detected_and_restored_from_one_replica() {
    let mut cluster = Cluster::with_two_copies(CrashRetention::Everything);
    let (path, offset) = record_of(&cluster.disks[1], u64::MAX);
    cluster.disks[1].open(&path).unwrap().set_len(offset).unwrap();
    assert_eq!(cluster.start([1, 2]), None);

    cluster.crash(2, CrashRetention::Everything);
    assert_eq!(cluster.start([0]), Some(0));
    cluster.assert_recovered();
}

#[test]
fn member_that_lost_all_segments_does_not_start_as_a_new_member() {
    let mut cluster = Cluster::new(1);
    cluster.commit(PAYMENT);
    cluster.crash(0, CrashRetention::Everything);

    let disk = &cluster.disks[0];
    for path in disk.files().iter().filter(|path| path.extension().is_some_and(|found| found == "log")) {
        disk.remove(path).unwrap();
    }

    // The first attempt must not reset the receipt.
    for _ in 0..2 {
        let config = LogConfig { segment_bytes: 1024, replicated_group: Some(GROUP), ..LogConfig::default() };
        let error = log::open(Arc::new(disk.clone()), directory(), config).map(drop).unwrap_err();
        let LogError::Corrupt { path, reason, .. } = error else { panic!("{error}") };
        assert_eq!(path, directory().join("receipt"));
        assert!(reason.ends_with("records are missing"), "{reason}");
    }
}

#[test]
fn cluster_restarts_after_torn_write_on_every_node() {
    for size in [1, 2, 3, 5] {
        let mut cluster = Cluster::new(size);
        cluster.commit(PAYMENT);
        cluster.commit("torn");
        for node in 0..size {
            cluster.crash(node, CrashRetention::Durable);
            cluster.flip_in_last_record(node, 40);
        }

        assert!(cluster.start(0..size).is_some(), "{size} nodes");
        cluster.assert_recovered();
    }
}

#[test]
fn quorum_with_intact_logs_restarts_after_power_loss() {
    let mut cluster = Cluster::with_two_copies(CrashRetention::Durable);
    assert_eq!(cluster.start([1, 2]), Some(1));
}

#[test]
fn leader_repairs_truncated_follower() {
    for (is_third_down, ticks) in [(false, 12), (true, 10 * SECOND)] {
        let mut cluster = Cluster::new(3);
        cluster.commit(PAYMENT);
        if is_third_down {
            cluster.crash(2, CrashRetention::Durable);
        }

        cluster.crash(1, CrashRetention::Durable);
        cluster.flip_in_last_record(1, 40);
        cluster.boot(1);
        assert_eq!(cluster.run(ticks), Some(0));
        cluster.assert_recovered();
    }
}

#[test]
fn entry_corrupted_in_transit_is_rejected_and_resent() {
    let mut cluster = Cluster::new(3);
    cluster.frames_to_corrupt = 3;
    cluster.commit(PAYMENT);
    assert_eq!(cluster.frames_to_corrupt, 0);
    cluster.assert_recovered();
}

/// Repairs the log if necessary, given a snapshot at `index`. Returns whether the log is usable.
fn repair(disk: &FaultyDisk, index: u64) -> Result<bool, LogError> {
    if read_log(disk).is_ok() {
        return Ok(true);
    }

    let snapshot = SnapshotMeta { index, term: 2, members: Membership::from_voters(&[1]) };
    let plan = Repair::plan(disk, directory(), DatabaseId::UNKNOWN, GROUP, &snapshot)?;
    let Some(plan) = plan else { return Ok(false) };
    plan.apply()?;
    Ok(true)
}

#[test]
fn corrupt_records_are_discarded_only_if_a_snapshot_covers_them() {
    let mut cluster = Cluster::new(1);
    for _ in 3..=20 {
        cluster.commit(PAYMENT);
    }

    for (corrupt, snapshot) in (2..20).flat_map(|corrupt| [(corrupt, 9), (corrupt, 20)]) {
        for operation in 1.. {
            let disk = cluster.disks[0].after_crash(CrashRetention::Durable, 1);
            let (path, offset) = record_of(&disk, corrupt);
            disk.flip_bit(&path, offset + 40, 0);
            disk.crash_at(disk.operations() + operation);

            let was_interrupted = repair(&disk, snapshot).is_err();
            let disk = disk.after_crash(CrashRetention::Subset, operation);
            assert_eq!(repair(&disk, snapshot).unwrap(), corrupt <= snapshot, "entry {corrupt}");

            let span = read_log(&disk).ok().map(|log| (log.start().unwrap().index, log.last_index()));
            assert_eq!(span, (corrupt <= snapshot).then_some((snapshot, 20)));

            if !was_interrupted {
                break;
            }
        }
    }
}

#[test]
fn corrupt_record_with_newest_entries_is_not_discarded() {
    let mut cluster = Cluster::new(1);
    for _ in 3..=4 {
        cluster.commit(PAYMENT);
    }

    let (consensus, _) = cluster.running[0].as_mut().unwrap();
    consensus.record_snapshots(3, Some(3));
    cluster.run(1);
    cluster.flip_in_last_record(0, 40);
    assert!(!repair(&cluster.disks[0], 3).unwrap());
}

#[test]
fn segments_of_another_database_are_not_repaired() {
    let mut cluster = Cluster::new(1);
    for _ in 3..=6 {
        cluster.commit(PAYMENT);
    }

    let disk = &cluster.disks[0];
    let (path, offset) = record_of(disk, 3);
    disk.flip_bit(&path, offset + 40, 0);

    let snapshot = SnapshotMeta { index: 6, term: 2, members: Membership::from_voters(&[1]) };
    let plan = |database| Repair::plan(disk, directory(), database, GROUP, &snapshot).unwrap();
    assert!(plan(DATABASE).is_some());
    assert!(plan(DatabaseId(2)).is_none());
}
