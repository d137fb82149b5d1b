//! Directories with files of different nodes.

use super::*;
use std::path::Path;
use tollgate_cluster::{
    DatabaseId,
    consensus::{FOUNDER, GROUP},
    disk::FaultyDisk,
    log::{self, GroupAppend, LogBatch, LogConfig, LogStart, Membership},
};

/// The log of a node with so many partitions and a few blocks of the first, made at a moment.
fn log_of(partitions: u16, first_us: i64) -> RecoveredGroup {
    let disk = Arc::new(FaultyDisk::new(1));
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let mut writer = log::open(disk.clone(), Path::new("log"), config.clone()).expect("an empty disk").writer;
    let block = |time_us| {
        let mut block = Vec::new();
        block::begin(&mut block);
        block::finish(&mut block, 0, time_us, 1);
        let mut round = round::RoundWriter::new(partitions, 0);
        round.add(0, false, |out| out.extend(block));
        round.finish()
    };
    let members = Membership::of_voters(&[FOUNDER]);
    let part = |group| {
        let start = LogStart { reset: true, index: 1, term: 1, members: members.clone() };
        let blocks = (0..5).map(|number| block(first_us + 10 * number)).collect();
        GroupAppend::of_blocks(group, 2, 2, blocks).with_start(start)
    };
    writer.append(&LogBatch { groups: vec![part(GROUP)] }).expect("no fault");
    drop(writer);
    log::open(disk, Path::new("log"), config).expect("it is whole").take_group(GROUP)
}

#[test]
fn the_identity_of_another_node_is_refused() {
    let check =
        |partitions, log| blocks_by_partition(&log, partitions).map(drop).map_err(|error| error.to_string());
    assert_eq!(check(4, log_of(4, 0)), Ok(()));
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let mut empty = log::open(Arc::new(FaultyDisk::new(1)), Path::new("log"), config).expect("an empty disk");
    assert_eq!(check(4, empty.take_group(GROUP)), Ok(()), "a new one");
    for (partitions, logged) in [(4, 2), (2, 4)] {
        let error = check(partitions, log_of(logged, 0)).expect_err("rows would be where nobody looks");
        assert!(error.contains(&format!("{logged} partitions, identity.toml says {partitions}")), "{error}");
    }
}

#[test]
fn a_snapshot_of_another_node_is_refused() {
    let group = log_of(1, 1_000);
    let blocks = &blocks_by_partition(&group, 1).expect("rounds")[0];
    let head = |index: u64, state_us: i64| SnapshotHeader {
        database: DatabaseId::UNKNOWN,
        group: 0,
        meta: SnapshotMeta { index, term: 2, members: Membership::of_voters(&[FOUNDER]) },
        created_us: 0,
        state_us,
        manifest: Bytes::new(),
    };
    // Block 4 is of 1,020. Reads may have taken the time further, up to the next block's.
    for (state_us, fits) in [(1_019, false), (1_020, true), (1_030, true), (1_031, false)] {
        assert_eq!(check(&group, blocks, Some(&head(4, state_us))).is_ok(), fits, "{state_us}");
    }
    assert!(check(&group, blocks, Some(&head(6, 9_999))).is_ok(), "nothing came later");
    let error = check(&group, blocks, Some(&head(7, 9_999))).expect_err("the log lacks a block").to_string();
    assert!(error.contains("tollgate backup"), "{error}");
}
