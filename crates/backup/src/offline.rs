//! Access to a data directory without a server: recovery, which verifies its integrity, and log creation.

use crate::target::make_directory;
use anyhow::Result;
use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::Arc,
};
use tollgate_cluster::{
    DatabaseId,
    log::{self, LogConfig, LogWriter},
};
use tollgate_disk::RealDisk;
use tollgate_engine::partition::Partition;
use tollgate_node::runtime::{
    directory, log_repair, recover::Recovery, recovery_progress::RecoveryProgress,
    snapshot_files::SnapshotDirectory,
};
use tollgate_registry::schema_change::SchemaChange;
use tollgate_schema::catalog::TableId;

/// Row and table counts of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Rows in tables and streams, excluding system tables. Rows of a replicated table are counted once.
    pub rows: u64,
    /// Number of non-empty tables and streams.
    pub tables: usize,
}

/// Recovers the data directory of a standalone node, treating its entire log as committed, and counts the
/// rows.
///
/// Also rebuilds the marker for `compiled_schemas = "auto"`, which backups do not contain.
pub fn recover_and_count(data_dir: &Path, partitions: u16) -> Result<Contents> {
    let mut rows: BTreeMap<TableId, u64> = BTreeMap::new();
    for partition in recover(data_dir, partitions)? {
        if partition.id == 0 {
            directory::record_compiled_schemas(
                data_dir,
                SchemaChange::used_compiled_schemas(partition.store()),
            )?;
        }

        for memory in partition.store().memory() {
            let def = partition.store().catalog().table(memory.table);
            let is_counted = def.partition_column.is_some() || def.is_stream() || partition.id == 0;
            if is_counted && !def.is_internal() && !def.is_view() {
                *rows.entry(memory.table).or_default() += memory.rows;
            }
        }
    }

    Ok(Contents { rows: rows.values().sum(), tables: rows.values().filter(|&&rows| rows > 0).count() })
}

/// Recovers the partitions of a standalone node through the end of its log.
pub(crate) fn recover(data_dir: &Path, partitions: u16) -> Result<Vec<Partition>> {
    let snapshots = snapshots(data_dir);
    let recovery =
        Recovery { partitions, initial: Arc::default(), snapshots, progress: &RecoveryProgress::default() };
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let (_, log) = log_repair::open_log(&recovery.snapshots.disk, &data_dir.join("log"), &config, &recovery)?;
    Ok(recovery.run(&log, log.last_index())?.partitions)
}

pub(crate) fn snapshots(data_dir: &Path) -> SnapshotDirectory {
    /// The memory limit from which the disk tier sizes its caches and replay buffers.
    const MEMORY_BYTES: u64 = 512 << 20;
    SnapshotDirectory::open(data_dir.join("snapshots"), DatabaseId::UNKNOWN, MEMORY_BYTES, Default::default())
}

/// Creates an empty log. Its records are durable only after [`LogWriter::sync`].
pub(crate) fn create_log(directory: &Path) -> Result<LogWriter> {
    make_directory(directory)?;
    let config = LogConfig { durability: log::Durability::Async, spares_at_open: 0, ..LogConfig::default() };
    Ok(log::open(Arc::new(RealDisk), directory, config)?.writer)
}

/// Makes the files in `directory` accessible only to their owner.
pub(crate) fn restrict_to_owner(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        fs::set_permissions(&path, Permissions::from_mode(if path.is_dir() { 0o700 } else { 0o600 }))?;
    }
    Ok(())
}
