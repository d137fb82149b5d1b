//! Startup must reject an inconsistent copy of a running node's directory, whose files are from different
//! points in time. It must accept the similar states that a power loss leaves behind.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tollgate_cluster::{
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{self, Durability, LogBatch, LogConfig, LogError, LogWriter, SnapshotMeta},
    replica::{GroupConfig, Outbox, Replica, StartError},
    snapshot::{self, RetainedSnapshots, SnapshotWriter},
};
use tollgate_disk::Disk;

const GROUP: u32 = 3;
const LOG: &str = "data/log";
const SNAPSHOTS: &str = "data/snapshots";

/// The only member of a group, with its log and snapshots.
struct Member {
    disk: FaultyDisk,
    writer: LogWriter,
    replica: Replica,
    retained: RetainedSnapshots,
    out: Outbox,
}

#[derive(Debug)]
#[allow(dead_code, reason = "shown when a test fails")]
enum StartFailure {
    Log(LogError),
    Start(StartError),
}

impl Member {
    fn start(disk: &FaultyDisk, durability: Durability) -> Result<Self, StartFailure> {
        let config = LogConfig {
            segment_bytes: 1024,
            durability,
            spares_max: 2,
            spares_at_open: 0,
            ..LogConfig::default()
        };

        let mut opened =
            log::open(Arc::new(disk.clone()), Path::new(LOG), config).map_err(StartFailure::Log)?;
        let newest = snapshot::open_latest(disk, Path::new(SNAPSHOTS), GROUP, u64::MAX).unwrap().snapshot;
        let meta = newest.map(|newest| newest.head.meta);
        let settings = GroupConfig::new(GROUP, 1, vec![1]);
        let replica = Replica::new(&settings, opened.take_group(GROUP), meta.as_ref(), 1);
        let replica = replica.map_err(StartFailure::Start)?;
        let retained = RetainedSnapshots::recovered(GROUP, meta);

        Ok(Self { disk: disk.clone(), writer: opened.writer, replica, retained, out: Outbox::default() })
    }

    /// Writes and applies all pending work. Returns `None` on power loss.
    fn settle(&mut self) -> Option<()> {
        while self.replica.poll(&mut self.out) || !self.out.appends.is_empty() {
            let batch = LogBatch { groups: std::mem::take(&mut self.out.appends) };
            self.writer.append(&batch).ok()?;
            for part in batch.groups.iter() {
                self.replica.persisted(part.ready_number);
            }

            for entry in self.out.committed.drain(..) {
                self.replica.applied_to(entry.position.index);
            }
        }

        Some(())
    }

    fn snapshot(&mut self) -> Option<()> {
        self.writer.sync().ok()?;
        let index = self.replica.applied_index();
        let term = self.replica.term();
        let meta = SnapshotMeta { index, term, members: self.replica.members().clone() };
        let head = crate::minimal_header(GROUP, &meta);

        let mut throttle = |_| Ok(());
        let disk = Arc::new(self.disk.clone());
        let writer = SnapshotWriter::create(disk, Path::new(SNAPSHOTS), &head, &mut throttle).ok()?;
        writer.finish().ok()?;

        let compact_to = self.retained.finished(&self.disk, Path::new(SNAPSHOTS), meta.clone()).ok()?;
        self.replica.set_snapshot(&meta, Bytes::new());
        if let Some(meta) = &compact_to {
            self.replica.compact(meta);
        }

        self.settle()
    }

    /// Alternates between committing blocks and taking snapshots. Calls `observe` with the disk after each
    /// step.
    fn run_workload(&mut self, observe: &mut dyn FnMut(&FaultyDisk)) -> Option<()> {
        self.settle()?;
        for _ in 0..5 {
            for _ in 0..4 {
                self.replica.propose(Bytes::from(vec![7; 300])).unwrap();
                self.settle()?;
                observe(&self.disk);
            }

            self.snapshot()?;
            observe(&self.disk);
        }

        Some(())
    }
}

#[test]
fn sole_member_starts_after_crash_at_every_operation() {
    for durability in [Durability::Sync, Durability::Async] {
        let healthy = FaultyDisk::new(1);
        Member::start(&healthy, durability).unwrap().run_workload(&mut |_| ()).unwrap();
        assert!(healthy.operations() > 100);

        for operation in 1..=healthy.operations() {
            let disk = FaultyDisk::new(operation);
            disk.crash_at(operation);
            if let Ok(mut member) = Member::start(&disk, durability) {
                member.run_workload(&mut |_| ());
            }

            for retention in [
                CrashRetention::Durable,
                CrashRetention::Everything,
                CrashRetention::Subset,
                CrashRetention::Subset,
            ] {
                let after = disk.after_crash(retention, operation);
                let started = Member::start(&after, durability).map(|_| ());
                assert!(started.is_ok(), "{durability:?}, operation {operation}, {retention:?}: {started:?}");
            }
        }
    }
}

/// Combines the log directory of one disk with the snapshot directory of another.
fn copy(log: &FaultyDisk, snapshots: &FaultyDisk) -> FaultyDisk {
    let copied = FaultyDisk::new(1);
    for (disk, directory) in [(log, LOG), (snapshots, SNAPSHOTS)] {
        for path in disk.files().iter().filter(|path| path.starts_with(directory)) {
            copied.overwrite(path, &disk.read(path).unwrap());
        }
    }
    copied
}

fn newest(disk: &FaultyDisk) -> u64 {
    let latest = snapshot::open_latest(disk, Path::new(SNAPSHOTS), GROUP, u64::MAX).unwrap();
    latest.snapshot.map_or(0, |newest| newest.head.meta.index)
}

#[test]
fn copy_with_snapshot_ahead_of_log_is_rejected() {
    let mut disk_states = Vec::new();
    let mut member = Member::start(&FaultyDisk::new(1), Durability::Sync).unwrap();
    member
        .run_workload(&mut |disk| disk_states.push(disk.after_crash(CrashRetention::Everything, 0)))
        .unwrap();

    let log_end = |disk: &FaultyDisk| log::verify(disk, Path::new(LOG)).unwrap().groups[0].last_index();
    let mut ahead = 0;
    let mut behind = 0;
    for log in &disk_states {
        for snapshots in &disk_states {
            match Member::start(&copy(log, snapshots), Durability::Sync) {
                Ok(_) => assert!(newest(snapshots) <= log_end(log)),
                Err(StartFailure::Start(StartError::SnapshotAhead { snapshot, log_end: end, .. })) => {
                    assert_eq!((snapshot, end), (newest(snapshots), log_end(log)));
                    assert!(snapshot > end);
                    ahead += 1;
                }
                // The log was compacted beyond these snapshots.
                Err(StartFailure::Start(StartError::SnapshotMissing { .. })) => behind += 1,
                Err(other) => panic!("{other:?}"),
            }
        }
    }

    assert!(ahead > 100 && behind > 100, "{ahead} and {behind} of {}", disk_states.len().pow(2));
}

#[test]
fn copy_missing_first_or_last_segments_is_rejected() {
    let mut member = Member::start(&FaultyDisk::new(1), Durability::Sync).unwrap();
    member.run_workload(&mut |_| ()).unwrap();
    let intact = member.disk;
    let is_segment = |path: &&std::path::PathBuf| {
        path.starts_with(LOG) && !path.to_str().is_some_and(|path| path.contains("spare"))
    };
    let segments: Vec<_> = intact.files().iter().filter(is_segment).cloned().collect();
    assert!(segments.len() > 2, "{segments:?}");

    let start_without = |removed: &[std::path::PathBuf]| {
        let disk = intact.after_crash(CrashRetention::Everything, 0);
        for path in removed.iter() {
            disk.remove(path).unwrap();
        }
        (Member::start(&disk, Durability::Sync).is_ok(), log::verify(&disk, Path::new(LOG)))
    };

    for missing in 1..segments.len() {
        let (starts, _) = start_without(&segments[..missing]);
        assert!(!starts, "without the first {missing}");

        // Missing trailing segments go unnoticed if the remaining log still reaches the snapshot.
        let (starts, rest) = start_without(&segments[missing..]);
        let reaches = rest.is_ok_and(|rest| newest(&intact) <= rest.groups[0].last_index());
        assert_eq!(starts, reaches, "with only the first {missing} segments");
    }
}
