//! Golden files of the log and snapshot formats. They must remain readable, and the writers must reproduce
//! them exactly.
//!
//! `UPDATE_EXPECT=1 cargo test --workspace golden` regenerates them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tollgate_cluster::{
    DatabaseId, UnsupportedVersion,
    faulty_disk::FaultyDisk,
    log::{self, GroupAppend, LogBatch, LogConfig, LogStart, Membership, SnapshotMeta},
    replica::{GroupConfig, MemberChange, Outbox, Replica},
    snapshot::{self, SnapshotHeader, SnapshotWriter},
};
use tollgate_disk::{DataFile, Disk};

fn golden(name: &str, written: &[u8]) -> Vec<u8> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, written).unwrap();
    }

    let golden = std::fs::read(&path).unwrap();
    assert_eq!(written, golden, "{name}: the format changed without a new version");
    golden
}

fn log_config() -> LogConfig {
    LogConfig { spares_at_open: 0, ..LogConfig::default() }
}

fn members() -> Membership {
    Membership {
        voters: vec![1, 2, 3],
        voters_outgoing: vec![1, 2],
        learners: vec![4],
        learners_next: vec![2],
        auto_leave: true,
    }
}

/// Writes a log that uses every record feature, from both a replica and hand-built parts.
fn write_log(disk: &FaultyDisk) {
    let mut opened = log::open(Arc::new(disk.clone()), Path::new("log"), log_config()).unwrap();
    let mut replica = Replica::new(&GroupConfig::new(1, 1, vec![1]), opened.take_group(1), None, 1).unwrap();
    let mut out = Outbox::default();
    let mut settle = |replica: &mut Replica| {
        while replica.poll(&mut out) {
            for part in out.appends.drain(..) {
                let ready_number = part.ready_number;
                opened.writer.append(&LogBatch { groups: vec![part] }).unwrap();
                replica.persisted(ready_number);
            }

            for entry in out.committed.drain(..) {
                replica.applied_to(entry.position.index);
            }
        }
    };

    settle(&mut replica);
    replica.propose(Bytes::from_static(b"a block")).unwrap();
    settle(&mut replica);
    replica.propose_members(&[MemberChange::AddLearner(4)]).unwrap();
    settle(&mut replica);

    let blocks = vec![Bytes::from_static(b"one"), Bytes::new(), Bytes::from(vec![0xee; 100])];
    let start = LogStart { reset: true, index: 40, term: 6, members: members() };
    let first = GroupAppend::from_blocks(2, 7, 41, blocks).with_start(start.clone());
    let replaced = GroupAppend::from_blocks(2, 8, 42, vec![Bytes::from_static(b"two")])
        .with_start(LogStart { reset: false, ..start });
    opened.writer.append(&LogBatch { groups: vec![first, replaced] }).unwrap();
}

#[test]
fn log_matches_golden_file() {
    let disk = FaultyDisk::new(1);
    write_log(&disk);
    let path = Path::new("log/0000000000000001.log");
    let golden = golden("log.segment", &disk.read(path).unwrap());

    let disk = FaultyDisk::new(2);
    disk.overwrite(path, &golden);
    let mut opened = log::open(Arc::new(disk.clone()), Path::new("log"), log_config()).unwrap();
    assert_eq!(opened.groups(), [1, 2]);

    let first = opened.take_group(1);
    let entries: Vec<_> = first.entries().map(|(index, term, data)| (index, term, data.len())).collect();
    assert_eq!(entries, [(2, 2, 0), (3, 2, 7), (4, 2, 6)]);

    let second = opened.take_group(2);
    assert_eq!(second.start(), Some(&LogStart { reset: false, index: 40, term: 6, members: members() }));
    let entries: Vec<_> = second.entries().map(|(index, term, data)| (index, term, &data[..])).collect();
    assert_eq!(entries, [(41, 7, &b"one"[..]), (42, 8, b"two")]);

    let mut records = Vec::new();
    let report = log::inspect(&disk, Path::new("log"), &mut |record| records.push(record)).unwrap();
    assert_eq!((report.records, records.len(), report.torn), (records.len() as u64, records.len(), None));
    assert!(
        records.iter().any(|record| record
            .groups
            .iter()
            .any(|group| group.entries.iter().any(|entry| entry.membership)))
    );

    // A replica can start from the golden log.
    let replica = Replica::new(&GroupConfig::new(1, 1, vec![1]), first, None, 1).unwrap();
    assert!(!replica.is_leader(), "the committed membership change must be applied first");
}

#[test]
fn snapshot_of_another_version_is_not_skipped_as_corrupt() {
    let disk = FaultyDisk::new(1);
    let directory = Path::new("snap");
    disk.overwrite(
        &directory.join(snapshot::file_name(2, 40)),
        include_bytes!("golden/unsupported.snapshot"),
    );

    let error = snapshot::open_latest(&disk, directory, 2, u64::MAX).map(drop).unwrap_err();
    assert!(error.to_string().contains("unsupported format version 1 (this build uses version "), "{error}");
}

#[test]
fn snapshot_header_of_another_version_is_not_reported_as_corrupt() {
    let disk = FaultyDisk::new(1);
    let path = Path::new("snap").join(snapshot::file_name(2, 40));
    disk.overwrite(&path, include_bytes!("golden/unsupported.snapshot"));

    let error = snapshot::read_header(&*disk.open(&path).unwrap()).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::Other);
    assert_eq!(error.downcast::<UnsupportedVersion>().unwrap(), UnsupportedVersion(1));
}

#[test]
fn snapshot_matches_golden_file() {
    let disk = FaultyDisk::new(1);
    let head = SnapshotHeader {
        database: DatabaseId::UNKNOWN,
        group: 2,
        meta: SnapshotMeta { index: 40, term: 6, members: members() },
        created_us: 1_700_000_000_123_456,
        state_us: -1,
        manifest: Bytes::from_static(b"the manifest"),
        files: vec![DataFile { id: u64::MAX, bytes: 2, crc: 3 }],
    };

    let mut throttle = |_| Ok(());
    let mut writer =
        SnapshotWriter::create(Arc::new(disk.clone()), Path::new("snap"), &head, &mut throttle).unwrap();
    for (kind, data) in [(1, &b"rows of one table"[..]), (0xffff_0000, b""), (2, &[7; 64])] {
        writer.section(kind).unwrap();
        writer.write(data).unwrap();
    }
    let path = writer.finish().unwrap().path;
    let golden = golden("partition.snapshot", &disk.read(&path).unwrap());

    let disk = FaultyDisk::new(2);
    disk.overwrite(&path, &golden);
    let read = snapshot::open_file(&disk, &path).unwrap();
    assert_eq!(read.head, head);
    let sections: Vec<_> = read.sections.iter().map(|section| (section.kind, &section.data[..])).collect();
    assert_eq!(sections, [(1, &b"rows of one table"[..]), (0xffff_0000, b""), (2, &[7; 64])]);
}
