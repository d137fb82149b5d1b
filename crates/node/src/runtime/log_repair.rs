//! Repair of a WAL whose corrupt records are covered by snapshots.

use anyhow::Result;
use std::path::Path;
use tollgate_cluster::{DatabaseId, consensus::GROUP, log::Repair, snapshot};
use tollgate_disk::Disk;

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
    let Some(covered) = positions.iter().min_by_key(|meta| meta.index) else { return Ok(None) };
    Ok(Repair::plan(disk, log, database, GROUP, covered)?)
}
