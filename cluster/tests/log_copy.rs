//! The log's files as a backup copies them: they stay as they are while the log goes on, and copied segments
//! are believed only if they are what was written.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tollgate_cluster::disk::FaultyDisk;
use tollgate_cluster::log::{
    self, CopiedLog, GroupAppend, LogBatch, LogConfig, LogFiles, LogStart, LogWriter, Membership,
};

const GROUP: u32 = 3;

fn writer(disk: &FaultyDisk) -> LogWriter {
    let config = LogConfig { segment_bytes: 4096, spares_kept: 4, spares_at_open: 0, ..LogConfig::default() };
    log::open(Arc::new(disk.clone()), Path::new("log"), config).unwrap().writer
}

fn block(index: u64) -> Bytes {
    Bytes::from(format!("{index} {}", "x".repeat(500)))
}

fn append(writer: &mut LogWriter, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let part = GroupAppend::of_blocks(GROUP, 1, index, vec![block(index)]);
        writer.append(&LogBatch { groups: vec![part] }).unwrap();
    }
}

/// Lets the log go up to `index`.
fn compact(writer: &mut LogWriter, index: u64) {
    let start = LogStart { reset: false, index, term: 1, members: Membership::of_voters(&[1]) };
    let part = GroupAppend::of_blocks(GROUP, 1, 0, Vec::new()).with_start(start);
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

/// The blocks in copied segments.
fn blocks(segments: &[Bytes]) -> Result<Vec<Bytes>, String> {
    let (mut log, mut found) = (CopiedLog::default(), Vec::new());
    for segment in segments {
        log.read(segment, &mut |_, parts| {
            found.extend(parts.iter().flat_map(GroupAppend::blocks).map(|(_, data)| data.clone()));
        })?;
    }
    Ok(found)
}

#[test]
fn lent_files_stay_as_they_are_while_the_log_goes_on() {
    let disk = FaultyDisk::new(1);
    let mut writer = writer(&disk);
    append(&mut writer, 1..40);
    let lent = writer.lend().unwrap();
    assert!(lent.segments.len() > 4);
    compact(&mut writer, 38);
    append(&mut writer, 40..80);
    compact(&mut writer, 78);
    assert_eq!(writer.stats().spares, 0, "none of their files is written anew");
    assert_eq!(blocks(&copy(&lent)).unwrap(), (1..40).map(block).collect::<Vec<_>>());

    drop(lent);
    append(&mut writer, 80..120);
    compact(&mut writer, 118);
    assert!(writer.stats().spares > 0, "then they are again");
}

#[test]
fn a_copied_segment_that_was_changed_or_is_missing_is_found() {
    let disk = FaultyDisk::new(1);
    let mut writer = writer(&disk);
    append(&mut writer, 1..25);
    let whole = copy(&writer.lend().unwrap());
    let written = blocks(&whole).unwrap();
    let [first, second, ..] = &whole[..] else { panic!("several segments") };
    assert!(blocks(&whole[1..]).is_ok(), "a log may begin anywhere");
    assert!(blocks(&[&whole[..1], &whole[2..]].concat()).is_err(), "but has no gap");
    assert!(blocks(&[second.clone(), first.clone()]).is_err());
    for at in 0..first.len() {
        let mut flipped = first.to_vec();
        flipped[at] ^= 1 << (at % 8);
        // What comes through are the zeros behind a record.
        if let Ok(read) = blocks(&[&[Bytes::from(flipped)], &whole[1..]].concat()) {
            assert_eq!(read, written);
            assert_eq!(first[at], 0);
        }
        let cut = [&[first.slice(..at)], &whole[1..]].concat();
        let padding = 8;
        assert!(blocks(&cut).is_err() || at + padding > first.len(), "cut at {at}");
    }
}
