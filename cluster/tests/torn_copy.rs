//! Copies of a running node's directory whose files are of different moments, and power cuts, which look much
//! alike: the ones are refused, the others never.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tollgate_cluster::disk::{CrashRetention, Disk, FaultyDisk};
use tollgate_cluster::log::{self, Durability, LogBatch, LogConfig, LogError, LogWriter, SnapshotMeta};
use tollgate_cluster::replica::{GroupConfig, Outbox, Replica, StartError};
use tollgate_cluster::snapshot::{self, RetainedSnapshots, SnapshotWriter};

const GROUP: u32 = 3;
const LOG: &str = "data/log";
const SNAPSHOTS: &str = "data/snapshots";

/// A lone member with its log and its snapshots.
struct Member {
    disk: FaultyDisk,
    writer: LogWriter,
    replica: Replica,
    kept: RetainedSnapshots,
    out: Outbox,
}

/// Why a member does not start.
#[derive(Debug)]
#[allow(dead_code, reason = "shown when a test fails")]
enum Refusal {
    Log(LogError),
    Start(StartError),
}

impl Member {
    fn start(disk: &FaultyDisk, durability: Durability) -> Result<Self, Refusal> {
        let config = LogConfig {
            segment_bytes: 1024,
            durability,
            spares_kept: 2,
            spares_at_open: 0,
            ..LogConfig::default()
        };
        let mut opened = log::open(Arc::new(disk.clone()), Path::new(LOG), config).map_err(Refusal::Log)?;
        let newest = snapshot::open_latest(disk, Path::new(SNAPSHOTS), GROUP, u64::MAX).unwrap().snapshot;
        let meta = newest.map(|newest| newest.head.meta);
        let settings = GroupConfig::new(GROUP, 1, vec![1]);
        let replica = Replica::new(&settings, opened.take_group(GROUP), meta.as_ref(), 1);
        let replica = replica.map_err(Refusal::Start)?;
        let kept = RetainedSnapshots::recovered(GROUP, meta);
        Ok(Self { disk: disk.clone(), writer: opened.writer, replica, kept, out: Outbox::default() })
    }

    /// Makes durable and applies what there is. `None`: the disk is gone.
    fn settle(&mut self) -> Option<()> {
        while self.replica.poll(&mut self.out) || !self.out.appends.is_empty() {
            let batch = LogBatch { groups: std::mem::take(&mut self.out.appends) };
            self.writer.append(&batch).ok()?;
            batch.groups.iter().for_each(|part| self.replica.persisted(part.ready_number));
            self.out.committed.drain(..).for_each(|entry| self.replica.applied_to(entry.position.index));
        }
        Some(())
    }

    fn snapshot(&mut self) -> Option<()> {
        self.writer.sync().ok()?;
        let (index, term) = (self.replica.applied_index(), self.replica.term());
        let meta = SnapshotMeta { index, term, members: self.replica.members().clone() };
        let head = crate::plain_head(GROUP, &meta);
        let mut pace = |_| Ok(());
        let disk = Arc::new(self.disk.clone());
        let writer = SnapshotWriter::create(disk, Path::new(SNAPSHOTS), &head, &mut pace).ok()?;
        writer.finish().ok()?;
        let cut = self.kept.finished(&self.disk, Path::new(SNAPSHOTS), meta.clone()).ok()?;
        self.replica.set_snapshot(&meta, Bytes::new());
        cut.iter().for_each(|cut| self.replica.compact(cut));
        self.settle()
    }

    /// Blocks, and a snapshot each time; `seen` is shown the disk after each step.
    fn work(&mut self, seen: &mut dyn FnMut(&FaultyDisk)) -> Option<()> {
        self.settle()?;
        for _ in 0..5 {
            for _ in 0..4 {
                self.replica.propose(Bytes::from(vec![7; 300])).unwrap();
                self.settle()?;
                seen(&self.disk);
            }
            self.snapshot()?;
            seen(&self.disk);
        }
        Some(())
    }
}

#[test]
fn after_a_power_cut_at_every_operation_a_lone_member_starts() {
    for durability in [Durability::Sync, Durability::Async] {
        let healthy = FaultyDisk::new(1);
        Member::start(&healthy, durability).unwrap().work(&mut |_| ()).unwrap();
        assert!(healthy.operations() > 100);
        for operation in 1..=healthy.operations() {
            let disk = FaultyDisk::new(operation);
            disk.crash_at(operation);
            if let Ok(mut member) = Member::start(&disk, durability) {
                member.work(&mut |_| ());
            }
            for keep in [
                CrashRetention::Durable,
                CrashRetention::Everything,
                CrashRetention::Subset,
                CrashRetention::Subset,
            ] {
                let after = disk.after_crash(keep, operation);
                let started = Member::start(&after, durability).map(|_| ());
                assert!(started.is_ok(), "{durability:?}, operation {operation}, {keep:?}: {started:?}");
            }
        }
    }
}

/// The files of one directory as they were at one moment, those of the other at another.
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
fn a_copy_whose_snapshot_is_ahead_of_its_log_is_refused() {
    let mut moments = Vec::new();
    let mut member = Member::start(&FaultyDisk::new(1), Durability::Sync).unwrap();
    member.work(&mut |disk| moments.push(disk.after_crash(CrashRetention::Everything, 0))).unwrap();
    let log_end = |disk: &FaultyDisk| log::verify(disk, Path::new(LOG)).unwrap().groups[0].last_index();
    let (mut ahead, mut cut) = (0, 0);
    for log in &moments {
        for snapshots in &moments {
            match Member::start(&copy(log, snapshots), Durability::Sync) {
                Ok(_) => assert!(newest(snapshots) <= log_end(log)),
                Err(Refusal::Start(StartError::SnapshotAhead { snapshot, log_end: end, .. })) => {
                    assert_eq!((snapshot, end), (newest(snapshots), log_end(log)));
                    assert!(snapshot > end);
                    ahead += 1;
                }
                // Older snapshots than the log was cut for.
                Err(Refusal::Start(StartError::SnapshotMissing { .. })) => cut += 1,
                Err(other) => panic!("{other:?}"),
            }
        }
    }
    assert!(ahead > 100 && cut > 100, "{ahead} and {cut} of {}", moments.len().pow(2));
}

#[test]
fn a_copy_without_its_first_or_last_segments_is_refused() {
    let mut member = Member::start(&FaultyDisk::new(1), Durability::Sync).unwrap();
    member.work(&mut |_| ()).unwrap();
    let whole = member.disk;
    let is_segment = |path: &&std::path::PathBuf| {
        path.starts_with(LOG) && !path.to_str().is_some_and(|path| path.contains("spare"))
    };
    let segments: Vec<_> = whole.files().iter().filter(is_segment).cloned().collect();
    assert!(segments.len() > 2, "{segments:?}");
    let start_without = |gone: &[std::path::PathBuf]| {
        let disk = whole.after_crash(CrashRetention::Everything, 0);
        gone.iter().for_each(|path| disk.remove(path).unwrap());
        (Member::start(&disk, Durability::Sync).is_ok(), log::verify(&disk, Path::new(LOG)))
    };
    for missing in 1..segments.len() {
        let (starts, _) = start_without(&segments[..missing]);
        assert!(!starts, "without the first {missing}");
        // An end that only says what the snapshot says is not missed.
        let (starts, rest) = start_without(&segments[missing..]);
        let reaches = rest.is_ok_and(|rest| newest(&whole) <= rest.groups[0].last_index());
        assert_eq!(starts, reaches, "the first {missing} alone");
    }
}
