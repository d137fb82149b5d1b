//! Log copies for backups: pinned files do not change while the log grows, and corrupt copies are detected.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tollgate_cluster::{
    faulty_disk::FaultyDisk,
    log::{self, CopiedLog, GroupAppend, LogBatch, LogConfig, LogFiles, LogStart, LogWriter, Membership},
};

const GROUP: u32 = 3;

fn writer(disk: &FaultyDisk) -> LogWriter {
    let config = LogConfig { segment_bytes: 4096, spares_max: 4, spares_at_open: 0, ..LogConfig::default() };
    log::open(Arc::new(disk.clone()), Path::new("log"), config).unwrap().writer
}

fn block(index: u64) -> Bytes {
    Bytes::from(format!("{index} {}", "x".repeat(500)))
}

fn append(writer: &mut LogWriter, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let part = GroupAppend::from_blocks(GROUP, 1, index, vec![block(index)]);
        writer.append(&LogBatch { groups: vec![part] }).unwrap();
    }
}

/// Compacts the log up to `index`.
fn compact(writer: &mut LogWriter, index: u64) {
    let start = LogStart { reset: false, index, term: 1, members: Membership::from_voters(&[1]) };
    let part = GroupAppend::from_blocks(GROUP, 1, 0, Vec::new()).with_start(start);
    writer.append(&LogBatch { groups: vec![part] }).unwrap();
}

fn copy(files: &LogFiles) -> Vec<Bytes> {
    let read = |file: &log::LogFile| {
        let mut bytes = vec![0; file.bytes as usize];
        file.file.read_at(0, &mut bytes).unwrap();
        Bytes::from(bytes)
    };
    files.segments.iter().map(read).collect()
}

/// Returns the entry payloads in the copied segments.
fn blocks(segments: &[Bytes]) -> Result<Vec<Bytes>, log::CopiedLogError> {
    let mut log = CopiedLog::default();
    let mut found = Vec::new();
    for segment in segments {
        log.read(segment, &mut |_, parts| {
            found.extend(parts.iter().flat_map(GroupAppend::blocks).map(|(_, data)| data.clone()));
        })?;
    }

    Ok(found)
}

#[test]
fn pinned_files_are_not_recycled() {
    let disk = FaultyDisk::new(1);
    let mut writer = writer(&disk);
    append(&mut writer, 1..40);
    let pinned = writer.pin_files().unwrap();
    assert!(pinned.segments.len() > 4);

    compact(&mut writer, 38);
    append(&mut writer, 40..80);
    compact(&mut writer, 78);
    assert_eq!(writer.stats().spares, 0, "pinned segments are not recycled");
    assert_eq!(blocks(&copy(&pinned)).unwrap(), (1..40).map(block).collect::<Vec<_>>());

    drop(pinned);
    append(&mut writer, 80..120);
    compact(&mut writer, 118);
    assert!(writer.stats().spares > 0, "recycling resumes after unpinning");
}

#[test]
fn corrupt_or_missing_copied_segment_is_detected() {
    let disk = FaultyDisk::new(1);
    let mut writer = writer(&disk);
    append(&mut writer, 1..25);

    let segments = copy(&writer.pin_files().unwrap());
    let written = blocks(&segments).unwrap();
    let [first, second, ..] = &segments[..] else { panic!("expected several segments") };
    assert!(blocks(&segments[1..]).is_ok(), "a log may begin anywhere");
    assert!(blocks(&[&segments[..1], &segments[2..]].concat()).is_err(), "a gap is rejected");
    assert!(blocks(&[second.clone(), first.clone()]).is_err());

    for offset in 0..first.len() {
        let mut flipped = first.to_vec();
        flipped[offset] ^= 1 << (offset % 8);

        // Only a flip in the padding after a record goes undetected.
        if let Ok(read) = blocks(&[&[Bytes::from(flipped)], &segments[1..]].concat()) {
            assert_eq!(read, written);
            assert_eq!(first[offset], 0);
        }

        let truncated = [&[first.slice(..offset)], &segments[1..]].concat();
        let padding = 8;
        assert!(blocks(&truncated).is_err() || offset + padding > first.len(), "truncated at {offset}");
    }
}
