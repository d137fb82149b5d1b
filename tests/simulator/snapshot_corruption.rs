//! Snapshot corruption while a member is down, and tests of recovery from it. Only a partition's newest
//! snapshot is corrupted, and only if the previous one is intact.

use super::{
    member::{Member, PARTITIONS, SNAPSHOTS},
    workload::{self, Operation},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate_cluster::{
    faulty_disk::{CrashRetention, FaultyDisk},
    snapshot::{self, SnapshotWriter},
};
use tollgate_disk::Disk;
use tollgate_engine::call::{PartitionId, Target};
use tollgate_schema::ring::Ring;

/// A kind of snapshot file corruption.
#[derive(Clone, Copy, Debug)]
pub(super) enum Corruption {
    FlippedBit,
    Truncated,
    Missing,
    /// Valid checksums, but undecodable rows.
    InvalidContents,
}

pub(super) const KINDS: [Corruption; 4] =
    [Corruption::FlippedBit, Corruption::Truncated, Corruption::Missing, Corruption::InvalidContents];

/// Returns the snapshots of a partition, newest first.
fn snapshots_of(disk: &FaultyDisk, partition: PartitionId) -> Vec<PathBuf> {
    let start = Path::new(SNAPSHOTS).join(format!("{partition:08x}-"));
    let is_match = |path: &PathBuf| {
        let path = path.to_str().expect("names are ASCII");
        path.starts_with(start.to_str().expect("names are ASCII")) && path.ends_with(".snapshot")
    };
    let mut found: Vec<PathBuf> = disk.files().into_iter().filter(is_match).collect();

    found.sort();
    found.reverse();
    found
}

/// Corrupts a partition's newest snapshot. Returns `None` unless the two newest snapshots exist and are
/// intact, because recovery is only guaranteed in that case.
pub(super) fn corrupt_newest(
    disk: &FaultyDisk,
    partition: PartitionId,
    corrupted: &mut BTreeSet<PathBuf>,
    kind: Corruption,
    rng: &mut SmallRng,
) -> Option<()> {
    let found = snapshots_of(disk, partition);
    let newest = found.first()?;
    let before = found.get(1)?;
    if corrupted.contains(newest) || corrupted.contains(before) {
        return None;
    }

    let content = disk.read(newest).expect("the file was just listed");
    match kind {
        Corruption::FlippedBit => {
            disk.flip_bit(newest, rng.random_range(0..content.len() as u64), rng.random_range(0..8));
        }
        Corruption::Truncated => disk.overwrite(newest, &content[..rng.random_range(0..content.len())]),
        Corruption::Missing => disk.remove(newest).expect("the file was just listed"),
        Corruption::InvalidContents => write_invalid_contents(disk, newest),
    }

    corrupted.insert(newest.clone());
    Some(())
}

/// Replaces a snapshot with a well-formed file that contains an invalid section.
fn write_invalid_contents(disk: &FaultyDisk, path: &Path) {
    let head = snapshot::open_file(disk, path).expect("valid snapshot").head;
    let mut pace = |_| Ok(());
    let mut writer =
        SnapshotWriter::create(Arc::new(disk.clone()), Path::new(SNAPSHOTS), &head, &mut pace).unwrap();
    writer.section(1).unwrap();
    writer.write(b"no rows").unwrap();
    writer.finish().unwrap();
}

/// A standalone node that the test drives step by step.
struct Harness {
    member: Member,
    ring: Arc<Ring>,
    calls: i64,
}

impl Harness {
    fn new(seed: u64) -> Harness {
        let ring = Arc::new(Ring::new(PARTITIONS));
        let member = Member::new(1, seed, Arc::new(workload::registry()), ring.clone());
        let mut harness = Harness { member, ring, calls: 0 };
        harness.start();
        harness
    }

    fn start(&mut self) {
        self.member.start(1);
        self.settle();
    }

    fn power_cut(&mut self) {
        self.member.crash(CrashRetention::Durable, 1);
    }

    fn run_appends(&mut self, calls: i64) {
        for number in self.calls + 1..=self.calls + calls {
            let key = number % 20;
            let operation = Operation::Append { key };
            let target = Target::Partition(self.ring.partition_of_int(key));
            let sink = self.member.up.as_ref().expect("the member is running").inbox.clone();
            let batch = workload::batch(self.member.registry(), operation, number, target, sink);

            self.member.call(&batch, number);
            self.member.pump(false);
        }

        self.calls += calls;
        self.settle();
    }

    fn snapshot(&mut self) {
        self.member.freeze(Target::All);
        self.settle();
    }

    /// Runs until no work is pending.
    fn settle(&mut self) {
        loop {
            self.member.pump(false);
            self.member.write_snapshots().expect("no disk faults are injected");
            if self.member.up.as_ref().expect("the member is running").actions.appends.is_empty() {
                return;
            }

            self.member.write_log().expect("no disk faults are injected");
        }
    }

    fn digests(&self) -> Vec<u64> {
        let partitions = self.member.up.as_ref().expect("the member is running").engine.partitions();
        partitions.map(|partition| partition.store().state_digest()).collect()
    }

    fn rejected_snapshots(&self) -> u64 {
        self.member.up.as_ref().expect("the member is running").snapshots_rejected
    }
}

#[test]
fn recovers_from_corrupt_newest_snapshot() {
    for (kind, seed) in KINDS.into_iter().zip(0..) {
        let mut harness = Harness::new(seed);
        let mut rng = SmallRng::seed_from_u64(seed);

        // After three snapshots, the log reaches back only to the second newest.
        for _ in 0..3 {
            harness.run_appends(50);
            harness.snapshot();
        }
        harness.run_appends(50);
        let before = harness.digests();

        harness.power_cut();
        let mut corrupted = BTreeSet::new();
        for partition in 0..PARTITIONS {
            corrupt_newest(&harness.member.disk, partition, &mut corrupted, kind, &mut rng)
                .expect("two intact snapshots exist");
        }

        harness.start();
        assert_eq!(harness.digests(), before, "{kind:?}");
        let expected = if matches!(kind, Corruption::Missing) { 0 } else { u64::from(PARTITIONS) };
        assert_eq!(harness.rejected_snapshots(), expected, "{kind:?}");

        // The next snapshot replaces the corrupt one and restores redundancy.
        harness.run_appends(50);
        harness.snapshot();
        let before = harness.digests();
        harness.power_cut();
        harness.start();
        assert_eq!((harness.digests(), harness.rejected_snapshots()), (before, 0), "{kind:?}");
        assert!((0..PARTITIONS).all(|partition| snapshots_of(&harness.member.disk, partition).len() == 2));
    }
}

/// Compacting the log after the first snapshot would make that snapshot the only copy of the data.
#[test]
fn log_is_retained_until_second_snapshot() {
    let mut harness = Harness::new(1);
    harness.run_appends(500);
    harness.snapshot();
    harness.run_appends(100);

    let before = harness.digests();
    harness.power_cut();
    for partition in 0..PARTITIONS {
        let [only] = &snapshots_of(&harness.member.disk, partition)[..] else {
            panic!("expected exactly one snapshot")
        };
        harness.member.disk.remove(only).unwrap();
    }

    harness.start();
    assert_eq!(harness.digests(), before);
}
