//! Recovers a data directory without a server, to verify its integrity and count its rows.

use anyhow::Result;
use std::{collections::BTreeMap, path::Path, sync::Arc};
use tollgate_cluster::{DatabaseId, disk::RealDisk, log::LogConfig};
use tollgate_node::runtime::{
    directory, recover::Recovery, recovery_progress::RecoveryProgress, snapshot_files::SnapshotDirectory,
    upgrade,
};
use tollgate_registry::schema_change::SchemaChange;
use tollgate_schema::{catalog::TableId, fingerprint::LegacyCatalogs};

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
/// Also upgrades a layout 1 directory and rebuilds the marker for `compiled_schemas = "auto"`, which backups
/// do not contain.
pub fn recover_and_count(data_dir: &Path, partitions: u16) -> Result<Contents> {
    let legacy = Arc::new(LegacyCatalogs::new(directory::legacy_schema(data_dir)));
    let snapshots = SnapshotDirectory {
        disk: Arc::new(RealDisk),
        path: data_dir.join("snapshots"),
        database: DatabaseId::UNKNOWN,
        legacy,
    };
    let recovery =
        Recovery { partitions, initial: Arc::default(), snapshots, progress: &RecoveryProgress::default() };
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let (_, log) = upgrade::open_log(&data_dir.join("log"), &config, &recovery)?;
    let mut rows: BTreeMap<TableId, u64> = BTreeMap::new();
    for partition in recovery.run(&log, log.last_index())?.partitions {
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
