//! Decides whether a node's snapshots make the corrupt records of its log unnecessary.

use anyhow::Result;
use std::path::Path;
use tollgate_cluster::{DatabaseId, consensus::GROUP, disk::Disk, log::Repair, snapshot};

/// Returns a repair of the log in directory `log` that loses nothing, if there is one.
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
            Some(newest) if !newest.head.database.contradicts(database) => positions.push(newest.head.meta),
            _ => return Ok(None),
        }
    }
    let Some(covered) = positions.iter().min_by_key(|meta| meta.index) else { return Ok(None) };
    Ok(Repair::plan(disk, log, database, GROUP, covered)?)
}
