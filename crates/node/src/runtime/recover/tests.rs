//! Tests that recovery rejects a data directory containing files from different nodes.

use super::*;
use std::path::Path;
use tollgate_cluster::{
    DatabaseId,
    consensus::{FOUNDER, GROUP},
    faulty_disk::FaultyDisk,
    log::{self, GroupAppend, LogBatch, LogConfig, LogStart, Membership},
};

/// Builds a WAL with five blocks for partition 0, with timestamps starting at `first_us`.
fn log_of(partitions: u16, first_us: i64) -> RecoveredGroup {
    let disk = Arc::new(FaultyDisk::new(1));
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let mut writer = log::open(disk.clone(), Path::new("log"), config.clone()).expect("an empty disk").writer;
    let block = |time_us| {
        let mut block = Vec::new();
        block::begin(&mut block);
        block::finish(&mut block, 0, time_us, 1);

        let mut round = round::RoundWriter::new(partitions, 0, &[]);
        round.add(0, false, |out| out.extend(block));
        round.finish()
    };

    let members = Membership::from_voters(&[FOUNDER]);
    let part = |group| {
        let start = LogStart { reset: true, index: 1, term: 1, members: members.clone() };
        let blocks = (0..5).map(|number| block(first_us + 10 * number)).collect();
        GroupAppend::from_blocks(group, 2, 2, blocks).with_start(start)
    };

    writer.append(&LogBatch { groups: vec![part(GROUP)] }).expect("no fault");
    drop(writer);
    log::open(disk, Path::new("log"), config).expect("the log is valid").take_group(GROUP)
}

#[test]
fn mismatched_partition_count_is_rejected() {
    let check =
        |partitions, log| blocks_by_partition(&log, partitions).map(drop).map_err(|error| error.to_string());
    assert_eq!(check(4, log_of(4, 0)), Ok(()));

    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let mut empty = log::open(Arc::new(FaultyDisk::new(1)), Path::new("log"), config).expect("an empty disk");
    assert_eq!(check(4, empty.take_group(GROUP)), Ok(()), "an empty log matches any count");

    for (partitions, logged) in [(4, 2), (2, 4)] {
        let error = check(partitions, log_of(logged, 0)).expect_err("the partition counts differ");
        assert!(
            error.contains(&format!("{logged} partitions, but identity.toml specifies {partitions}")),
            "{error}"
        );
    }
}

#[test]
fn snapshot_from_another_node_is_rejected() {
    let group = log_of(1, 1_000);
    let blocks = &blocks_by_partition(&group, 1).expect("rounds")[0];
    let head = |index: u64, state_us: i64| SnapshotHeader {
        database: DatabaseId::UNKNOWN,
        group: 0,
        meta: SnapshotMeta { index, term: 2, members: Membership::from_voters(&[FOUNDER]) },
        created_us: 0,
        state_us,
        manifest: Bytes::new(),
        files: Vec::new(),
    };

    // Block 4 has timestamp 1,020. Reads may advance the snapshot's timestamp as far as that of the next
    // block.
    for (state_us, fits) in [(1_019, false), (1_020, true), (1_030, true), (1_031, false)] {
        assert_eq!(check(&group, blocks, Some(&head(4, state_us))).is_ok(), fits, "{state_us}");
    }

    assert!(check(&group, blocks, Some(&head(6, 9_999))).is_ok(), "the log has no later block");

    let error = check(&group, blocks, Some(&head(7, 9_999))).expect_err("the log lacks a block").to_string();
    assert!(error.contains("tollgate backup"), "{error}");
}
