//! The limits on the rows that a schema change reads from disk while its transaction blocks all calls.

use super::{Planner, SchemaRejection};
use crate::runtime::status_board::StatusBoard;
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::catalog::Catalog;
use tollgate_storage::tier::{DiskScan, ScanReason};

impl Planner {
    /// Rejects a change to the catalog `next` if it would read or load too many rows from disk.
    pub(super) fn check_disk_cost(&self, next: &Arc<Catalog>) -> Result<(), SchemaRejection> {
        if !self.executors.is_tiered() || next.tables == self.registry.catalog().tables {
            return Ok(());
        }

        let (reply, replies) = crossbeam::channel::unbounded();
        for id in 0..self.partitions {
            let reply = reply.clone();
            let next = next.clone();
            let visit = self.executors.visit(id, move |partition| {
                let _ = reply.send(partition.store().disk_scans(&next));
            });
            visit.map_err(|error| SchemaRejection::User(error.to_string()))?;
        }

        // The replies end once every sender is gone.
        drop(reply);

        // Constraints are validated in the background, and followers do not repeat that.
        let scans = Vec::from_iter(replies.iter().flatten().filter(|scan| scan.reason != ScanReason::Check));
        check(&scans, next, &self.board, self.disk_rows_max)
    }
}

/// Rejects the `scans` of a change to the catalog `next` if they exceed `rows_max` or the available memory.
pub(super) fn check(
    scans: &[DiskScan],
    next: &Catalog,
    board: &StatusBoard,
    rows_max: u64,
) -> Result<(), SchemaRejection> {
    let reasons = scans.iter().map(|scan| format!("{} {}", scan.reason, next.table(scan.table).name));
    let reasons = Vec::from_iter(BTreeSet::from_iter(reasons)).join(" and ");

    let bytes: u64 = scans.iter().map(|scan| scan.loaded_bytes).sum();
    let bytes_max = board.disk_tier.lock().cache_capacity_bytes;
    if bytes > bytes_max {
        return Err(SchemaRejection::User(format!(
            "{reasons} would load {} MiB of rows from disk back into memory, but only {} MiB are \
             available; add a new column or table instead, delete rows, or raise limits.memory_bytes",
            bytes >> 20,
            bytes_max >> 20
        )));
    }

    let rows: u64 = scans.iter().map(|scan| scan.rows).sum();
    if rows_max > 0 && rows > rows_max {
        return Err(SchemaRejection::User(format!(
            "{reasons} would block all calls while about {rows} rows are read from disk, and the limit \
             is {rows_max}; use a new table instead, delete rows, or raise \
             limits.schema_change_disk_rows to accept the pause"
        )));
    }

    Ok(())
}
