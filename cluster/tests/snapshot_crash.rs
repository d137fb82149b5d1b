//! Snapshot files under power loss, bit flips and a full disk. Recovery must always select an intact
//! snapshot.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tollgate_cluster::{
    DatabaseId,
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{Membership, SnapshotMeta},
    snapshot::{
        self, RetainedSnapshots, Section, Snapshot, SnapshotError, SnapshotHeader, SnapshotWriter,
        open_latest,
    },
};
use tollgate_disk::Disk;

const DIRECTORY: &str = "snap";
const GROUP: u32 = 5;
const RETAINED: usize = 2;

fn head(index: u64) -> SnapshotHeader {
    let members = Membership { learners: vec![9], ..Membership::from_voters(&[1, 2, 3]) };
    SnapshotHeader {
        database: DatabaseId::UNKNOWN,
        group: GROUP,
        meta: SnapshotMeta { index, term: 4, members },
        created_us: 1_700_000_000_000_000,
        state_us: 1_600_000_000_000_000 + index as i64,
        manifest: Bytes::from(format!("manifest of {index}")),
        files: Vec::new(),
    }
}

fn sections(index: u64) -> Vec<Section> {
    let mut random = SmallRng::seed_from_u64(index);
    (0..4u32)
        .map(|kind| {
            let mut data = vec![0u8; [0, 13, 700, 1500][kind as usize]];
            random.fill(&mut data[..]);
            Section { kind, data: data.into() }
        })
        .collect()
}

fn write(disk: &FaultyDisk, index: u64) -> Result<Snapshot, SnapshotError> {
    let mut throttled_bytes = 0;
    let mut throttle = |bytes| {
        throttled_bytes += bytes;
        Ok(())
    };
    let mut writer =
        SnapshotWriter::create(Arc::new(disk.clone()), Path::new(DIRECTORY), &head(index), &mut throttle)?;

    for section in sections(index) {
        writer.section(section.kind)?;
        for piece in section.data.chunks(100) {
            writer.write(piece)?;
        }
    }

    let written = writer.finish()?;
    // Apply retention as a node would for its first snapshot after startup.
    let before = snapshot::open_latest(disk, Path::new(DIRECTORY), GROUP, index)?.snapshot;
    let mut retained = RetainedSnapshots::recovered(GROUP, before.map(|before| before.head.meta));
    retained.finished(disk, Path::new(DIRECTORY), head(index).meta)?;
    assert_eq!(throttled_bytes, written.file_bytes);
    Ok(written)
}

fn latest_index(disk: &FaultyDisk) -> (u64, usize) {
    let latest = open_latest(disk, Path::new(DIRECTORY), GROUP, u64::MAX).unwrap();
    let index = latest.snapshot.map_or(0, |found| {
        let index = found.head.meta.index;
        assert_eq!((found.head, found.sections), (head(index), sections(index)));
        index
    });
    (index, latest.invalid.len())
}

#[test]
fn snapshots_round_trip_and_newest_two_are_retained() {
    let disk = FaultyDisk::new(1);
    assert_eq!(latest_index(&disk), (0, 0));

    for index in [3, 10, 0x1_0000_0000, 0x1_0000_0001] {
        let written = write(&disk, index).unwrap();
        assert_eq!((&written.head, &written.sections), (&head(index), &sections(index)));
        assert_eq!(latest_index(&disk), (index, 0));
    }

    assert_eq!(disk.files().len(), RETAINED);
}

#[test]
fn log_is_compacted_up_to_second_newest_snapshot() {
    let disk = FaultyDisk::new(1);
    let directory = Path::new(DIRECTORY);
    let mut retained = RetainedSnapshots::recovered(GROUP, None);
    let mut finished = |index: u64| {
        write(&disk, index).unwrap();
        let compact_to = retained.finished(&disk, directory, head(index).meta).unwrap();
        assert_eq!(retained.newest_index(), Some(index));
        (compact_to.map(|compact_to| compact_to.index), disk.files().len())
    };
    assert_eq!(finished(10), (None, 1), "no compaction with only one snapshot");
    assert_eq!(finished(20), (Some(10), 2));
    assert_eq!(finished(20), (Some(10), 2), "a snapshot at the same index replaces the file");
    assert_eq!(finished(30), (Some(20), 2));

    disk.remove(&directory.join(snapshot::file_name(GROUP, 30))).unwrap();
    assert_eq!(finished(40), (None, 1), "no compaction if the previous snapshot is missing");
    assert_eq!(finished(50), (Some(40), 2));

    // After a restart, a corrupt newest snapshot does not count as retained.
    let corrupt = snapshot::file_name(GROUP, 50);
    disk.overwrite(&directory.join(&corrupt), b"no snapshot");
    disk.overwrite(&directory.join("00000005-0000000000000033.snapshot.tmp"), b"unfinished");
    disk.overwrite(&directory.join("00000006-0000000000000033.snapshot.tmp"), b"another group's");

    let mut retained = RetainedSnapshots::recovered(GROUP, Some(head(40).meta));
    write(&disk, 60).unwrap();
    let compact_to = retained.finished(&disk, directory, head(60).meta).unwrap();
    assert_eq!(compact_to.map(|compact_to| compact_to.index), Some(40));

    let names: Vec<_> = disk.files().into_iter().map(|path| path.file_name().unwrap().to_owned()).collect();
    let expected = [snapshot::file_name(GROUP, 40), snapshot::file_name(GROUP, 60)];
    assert_eq!(names[..2], expected.map(std::ffi::OsString::from));
    assert_eq!(names.len(), 3, "the other group's file must remain: {names:?}");
}

#[test]
fn unfinished_snapshot_is_removed_on_failure_and_at_startup() {
    let disk = FaultyDisk::new(1);
    write(&disk, 3).unwrap();
    let intact = disk.files();
    let mut throttle = |_| Err(std::io::Error::other("the disk is full"));
    let writer =
        SnapshotWriter::create(Arc::new(disk.clone()), Path::new(DIRECTORY), &head(4), &mut throttle)
            .unwrap();
    assert_eq!(disk.files().len(), 2);
    assert!(writer.finish().is_err());
    assert_eq!(disk.files(), intact);

    // A killed process leaves its temporary files behind.
    for name in ["00000005-0000000000000033.snapshot.tmp", "00000006-0000000000000033.snapshot.tmp"] {
        disk.overwrite(&Path::new(DIRECTORY).join(name), b"unfinished");
    }
    snapshot::remove_unfinished(&disk, Path::new(DIRECTORY)).unwrap();
    assert_eq!(disk.files(), intact);
}

#[test]
fn sections_can_span_write_chunks() {
    let disk = FaultyDisk::new(1);
    let mut chunks = Vec::new();
    let mut throttle = |bytes| {
        chunks.push(bytes);
        Ok(())
    };
    let mut writer =
        SnapshotWriter::create(Arc::new(disk.clone()), Path::new(DIRECTORY), &head(8), &mut throttle)
            .unwrap();
    let data: Vec<u8> = (0..1_000_003u32).map(|number| (number * 7 % 251) as u8).collect();

    for (kind, piece) in [(1, 1_000_003), (2, 262_144), (3, 262_143), (4, 1)] {
        writer.section(kind).unwrap();
        for part in data.chunks(piece) {
            writer.write(part).unwrap();
        }
    }

    let written = writer.finish().unwrap();
    assert!(written.sections.iter().all(|section| section.data == data));

    let file = disk.read(&written.path).unwrap();
    assert_eq!(snapshot::check(&mut &file[..]).unwrap(), Ok(head(8)));
    assert!(chunks.len() > 10 && chunks.iter().all(|&bytes| bytes <= 262_144 + 64), "{chunks:?}");
}

#[test]
fn valid_snapshot_survives_crash_at_every_operation() {
    let before = FaultyDisk::new(1);
    write(&before, 10).unwrap();
    write(&before, 20).unwrap();

    let counted = before.after_crash(CrashRetention::Durable, 0);
    write(&counted, 30).unwrap();
    assert!(counted.operations() >= 6, "create, write, sync, rename, sync directory, remove");

    for operation in 1..=counted.operations() {
        let disk = before.after_crash(CrashRetention::Durable, operation);
        disk.crash_at(operation);
        assert!(write(&disk, 30).is_err());

        for (seed, retention) in [
            CrashRetention::Durable,
            CrashRetention::Everything,
            CrashRetention::Subset,
            CrashRetention::Subset,
        ]
        .into_iter()
        .enumerate()
        {
            let after = disk.after_crash(retention, seed as u64);
            let (index, invalid) = latest_index(&after);
            assert!(index == 20 || index == 30, "{index} at operation {operation}");
            assert_eq!(invalid, 0, "only complete files get their final name");
            assert_eq!(write(&after, 40).unwrap().head.meta.index, 40);
            assert!(after.files().len() <= RETAINED, "leftover files: {:?}", after.files());
        }
    }
}

#[test]
fn corrupt_newest_snapshot_falls_back_to_previous() {
    let healthy = FaultyDisk::new(1);
    write(&healthy, 10).unwrap();
    let newest = write(&healthy, 20).unwrap().path;
    let length = healthy.read(&newest).unwrap().len() as u64;
    let mut rejected = 0;
    let mut harmless = 0;

    for offset in 0..length {
        let disk = healthy.after_crash(CrashRetention::Durable, 0);
        disk.flip_bit(&newest, offset, (offset % 8) as u32);
        let found = open_latest(&disk, Path::new(DIRECTORY), GROUP, u64::MAX);
        match found {
            Err(SnapshotError::Version { .. }) => rejected += 1,
            Err(other) => panic!("{other}"),
            Ok(_) => match latest_index(&disk) {
                (10, 1) => rejected += 1,
                (20, 0) => harmless += 1, // padding
                other => panic!("a flipped bit at {offset}: {other:?}"),
            },
        }
    }

    assert!(
        rejected as u64 > length - 40 && harmless < 40,
        "{rejected} rejected, {harmless} harmless of {length}"
    );
}

#[test]
fn snapshot_whose_metadata_does_not_match_its_file_name_is_skipped() {
    let disk = FaultyDisk::new(1);
    let directory = Path::new(DIRECTORY);
    let bytes = disk.read(&write(&disk, 10).unwrap().path).unwrap();

    disk.overwrite(&directory.join(snapshot::file_name(GROUP, 20)), &bytes);
    assert_eq!(latest_index(&disk), (10, 1));

    disk.overwrite(&directory.join(snapshot::file_name(GROUP + 1, 10)), &bytes);
    let latest = open_latest(&disk, directory, GROUP + 1, u64::MAX).unwrap();
    assert!(latest.snapshot.is_none());

    let [SnapshotError::Invalid { reason, .. }] = &latest.invalid[..] else { panic!("{latest:?}") };
    assert!(reason.contains("does not match the file name"), "{reason}");
}

#[test]
fn disk_error_preserves_previous_snapshot() {
    let before = FaultyDisk::new(1);
    write(&before, 10).unwrap();
    for capacity_bytes in (0..6000).step_by(333) {
        let disk = before.after_crash(CrashRetention::Durable, 0);
        disk.set_capacity_bytes(2500 + capacity_bytes);
        let expected = if write(&disk, 20).is_ok() { 20 } else { 10 };
        assert_eq!(latest_index(&disk).0, expected);
    }

    for operation in 1..8 {
        let disk = before.after_crash(CrashRetention::Durable, 0);
        disk.fail_at(operation);
        let _ = write(&disk, 20);
        assert!(latest_index(&disk.after_crash(CrashRetention::Durable, 0)).0 >= 10);
    }
}

#[test]
fn random_corruption_is_detected_without_panic() {
    let healthy = FaultyDisk::new(1);
    let path = write(&healthy, 10).unwrap().path;
    let intact = healthy.read(&path).unwrap();
    let mut random = SmallRng::seed_from_u64(4);

    for _ in 0..2000 {
        let mut content = intact.to_vec();
        match random.random_range(0..3) {
            0 => content.truncate(random.random_range(0..intact.len())),
            1 => {
                let from = random.random_range(0..intact.len() - 8);
                random.fill(&mut content[from..from + 8]);
            }
            _ => {
                content = vec![0; random.random_range(0..3000)];
                random.fill(&mut content[..]);
                let magic = content.len().min(8);
                content[..magic].copy_from_slice(&b"TOLLSNAP"[..magic]);
            }
        }

        let disk = FaultyDisk::new(1);
        disk.overwrite(&path, &content);
        let checked = snapshot::check(&mut &content[..]).unwrap();
        let read = snapshot::open_file(&disk, &path);
        assert_eq!(checked.is_ok(), read.is_ok(), "{checked:?}, {read:?}");

        if let Ok(read) = read {
            assert_eq!(
                (read.head, read.sections),
                (head(10), sections(10)),
                "an accepted snapshot must match the original"
            );
        }
    }
}
