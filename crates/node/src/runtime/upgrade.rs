//! Opens the WAL, upgrading data directories from layout 1, in which each partition had its own Raft group.
//!
//! The upgrade writes a snapshot of each partition that includes all of its blocks. It then appends one
//! record that starts the single new log and discards the old ones. The old logs remain authoritative until
//! that record is durable.

use super::{
    log_repair,
    recover::{self, Blocks, Recovery, ReplayReport},
};
use anyhow::{Context, Result, ensure};
use std::path::Path;
use tollgate_cluster::{
    consensus::{FOUNDER, GROUP},
    log::{
        self, GroupAppend, LogBatch, LogConfig, LogError, LogStart, LogWriter, Membership, OpenedLog,
        RecoveredGroup,
    },
    replica::Position,
};
use tollgate_engine::{call::PartitionId, partition::PositionedSnapshot, round::RoundError};
use tollgate_sys::clock;

/// Opens the WAL, repairing or upgrading it if necessary.
pub fn open_log(
    path: &Path,
    config: &LogConfig,
    recovery: &Recovery<'_>,
) -> Result<(LogWriter, RecoveredGroup)> {
    let disk = &recovery.snapshots.disk;
    let open = || log::open(disk.clone(), path, config.clone()).context("cannot open the log");
    let mut opened = match open() {
        Err(error) => {
            let Some(LogError::Corrupt { path: file, offset, reason }) = error.downcast_ref() else {
                return Err(error);
            };
            let plan = log_repair::plan(
                &**disk,
                path,
                &recovery.snapshots.path,
                config.database,
                recovery.partitions,
            );
            let Ok(Some(repair)) = plan else { return Err(error) };
            tracing::warn!(
                file = %file.display(),
                offset,
                reason,
                "discarding corrupt log records that the snapshots cover; no data is lost, but check the disk"
            );
            repair.apply()?;
            open()?
        }
        Ok(opened) => opened,
    };
    if !opened.groups().is_empty() && !opened.groups().contains(&GROUP) {
        tracing::info!("upgrading the data directory from an earlier layout");
        upgrade(opened, recovery)?;
        opened = open()?;
    }
    if let Some((file, offset)) = &opened.report.torn {
        tracing::warn!(
            file,
            offset,
            "truncated an incomplete write at the end of the log, which is expected after a crash"
        );
    }
    let group = opened.take_group(GROUP);
    Ok((opened.writer, group))
}

/// Returns the blocks of a layout 1 group, which belongs to a single partition.
pub fn blocks_of(group: &RecoveredGroup) -> Blocks {
    group.blocks().map(|(index, data)| (index, data.clone())).collect()
}

fn upgrade(mut log: OpenedLog, recovery: &Recovery<'_>) -> Result<()> {
    let numbers = log.groups();
    ensure!(
        numbers.iter().copied().eq(0..u32::from(recovery.partitions)),
        RoundError::Partitions { found: numbers.len() as u16, expected: recovery.partitions }
    );
    let groups: Vec<RecoveredGroup> = numbers.iter().map(|&number| log.take_group(number)).collect();
    let start = LogStart {
        reset: true,
        index: 1 + groups.iter().map(RecoveredGroup::last_index).max().unwrap_or(0),
        term: 1 + groups.iter().filter_map(|group| group.term_of(group.last_index())).max().unwrap_or(0),
        members: Membership::from_voters(&[FOUNDER]),
    };
    for (id, group) in (0..).zip(&groups) {
        write_snapshot(id, group, &start, recovery)
            .with_context(|| format!("cannot recover partition {id}"))?;
    }
    let parts = numbers.into_iter().chain([GROUP]).map(|number| GroupAppend::reset(number, start.clone()));
    log.writer.append(&LogBatch { groups: parts.collect() })?;
    Ok(log.writer.sync()?)
}

fn write_snapshot(
    id: PartitionId,
    group: &RecoveredGroup,
    start: &LogStart,
    recovery: &Recovery<'_>,
) -> Result<()> {
    let position = Position { term: start.term, index: start.index };
    let mut report = ReplayReport::default();
    let (mut partition, head) = recovery.load_snapshot(id, &mut report)?;
    // An interrupted upgrade has already written this snapshot.
    if partition.read_snapshot().position == position {
        return Ok(());
    }
    let blocks = blocks_of(group);
    recover::check(group, &blocks, head.as_ref())?;
    // The group had one voter, so all of its entries are committed.
    recovery.replay(&mut partition, group, &blocks, group.last_index(), &mut report)?;
    let view = PositionedSnapshot { position, ..partition.read_snapshot() };
    recovery.snapshots.write(view, start.members.clone(), clock::wall_us(), &mut |_| Ok(())).map(drop)
}
