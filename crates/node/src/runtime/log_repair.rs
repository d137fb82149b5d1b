//! Opens the WAL, and repairs it if its corrupt records are covered by snapshots.

use super::{log_end, recover::Recovery};
use anyhow::{Context, Result};
use std::{path::Path, sync::Arc};
use tollgate_cluster::{
    DatabaseId,
    consensus::GROUP,
    log::{self, LogConfig, LogError, LogWriter, RecoveredGroup, Repair},
    snapshot,
};
use tollgate_disk::Disk;

/// Opens the WAL of a data directory, repairing it if necessary. Fails if the WAL has lost committed entries.
pub fn open_log(
    disk: &Arc<dyn Disk>,
    data_dir: &Path,
    config: &LogConfig,
    recovery: &Recovery<'_>,
) -> Result<(LogWriter, RecoveredGroup)> {
    let path = &data_dir.join("log");
    let check_end = |last_index| log_end::check(data_dir, last_index);
    let open = || {
        log::open_checked(disk.clone(), path, config.clone(), GROUP, check_end).context("cannot open the log")
    };

    let mut opened = match open() {
        Err(error) => {
            let Some(LogError::Corrupt { path: file, offset, reason }) = error.downcast_ref() else {
                return Err(error);
            };

            let plan = plan(&**disk, path, &recovery.snapshots.path, config.database, recovery.partitions);
            // Without a lossless repair, report the corruption rather than the reason that planning failed.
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

/// Returns a lossless repair for the WAL in directory `log`, if one is possible.
pub fn plan<'a>(
    disk: &'a dyn Disk,
    log: &Path,
    snapshots: &Path,
    database: DatabaseId,
    partitions: u16,
) -> Result<Option<Repair<'a>>> {
    let mut positions = Vec::new();
    for partition in 0..u32::from(partitions) {
        match snapshot::open_latest(disk, snapshots, partition, u64::MAX)?.snapshot {
            Some(newest) if !newest.head.database.conflicts_with(database) => {
                positions.push(newest.head.meta)
            }
            _ => return Ok(None),
        }
    }

    // Only the entries that the snapshots of all partitions cover may be discarded.
    let Some(covered) = positions.iter().min_by_key(|meta| meta.index) else { return Ok(None) };
    Ok(Repair::plan(disk, log, database, GROUP, covered)?)
}
