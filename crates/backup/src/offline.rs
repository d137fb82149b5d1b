//! Access to a data directory without a server: recovery, which verifies its integrity, and the creation of
//! snapshots and the log.

use crate::target::make_directory;
use anyhow::Result;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::Arc,
};
use tollgate_cluster::{
    DatabaseId,
    consensus::{FOUNDER, GROUP},
    log::{self, GroupAppend, LogBatch, LogConfig, LogStart, LogWriter, Membership},
    replica::Position,
};
use tollgate_disk::RealDisk;
use tollgate_engine::partition::{Partition, PositionedSnapshot};
use tollgate_node::runtime::{
    directory, log_repair,
    recover::{NodeState, Recovery},
    recovery_progress::RecoveryProgress,
    snapshot_files::SnapshotDirectory,
};
use tollgate_registry::{schema_change::SchemaChange, stored_models};
use tollgate_rules::{CompiledCatalog, tiering};
use tollgate_schema::catalog::TableId;
use tollgate_storage::Store;
use tollgate_sys::clock;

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
            if !def.is_internal() && !def.is_view() {
                *rows.entry(memory.table).or_default() += memory.rows;
            }
        }
    }

    Ok(Contents { rows: rows.values().sum(), tables: rows.values().filter(|&&rows| rows > 0).count() })
}

/// Recovers the partitions of a standalone node through the end of its log.
pub(crate) fn recover(data_dir: &Path, partitions: u16) -> Result<Vec<Partition>> {
    Ok(recover_state(data_dir, partitions)?.0.partitions)
}

/// Like [`recover`], but also returns the snapshot files and the position of the last log entry.
pub(crate) fn recover_state(data_dir: &Path, partitions: u16) -> Result<(NodeState, Position)> {
    let snapshots = snapshots(data_dir);
    let recovery =
        Recovery { partitions, initial: Arc::default(), snapshots, progress: &RecoveryProgress::default() };
    let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
    let (_, log) = log_repair::open_log(&recovery.snapshots.disk, data_dir, &config, &recovery)?;

    let index = log.last_index();
    let term = log.term_of(index).unwrap_or(1);
    Ok((recovery.run(&log, index)?, Position { index, term }))
}

/// Returns the tables that the server would move to disk, and those that already have rows there.
pub(crate) fn tiered_tables(sources: &[&Store]) -> BTreeSet<TableId> {
    let catalog = sources[0].catalog();
    let _models = stored_models::load(sources[0]);
    let mut tables = tiering::tiered_tables(catalog, &CompiledCatalog::from(catalog.clone()).policies());
    let ids = 0..catalog.tables.len() as TableId;
    tables.extend(ids.filter(|id| sources.iter().any(|store| store.has_disk_rows(*id))));
    tables
}

/// Writes the snapshot of a standalone node's partition.
pub(crate) fn write_snapshot(
    directory: &SnapshotDirectory,
    partition: u16,
    store: &Store,
    position: Position,
    timestamp_us: i64,
) -> Result<()> {
    let view = PositionedSnapshot { partition, position, timestamp_us, rows: store.freeze() };
    directory.write(view, Membership::from_voters(&[FOUNDER]), clock::wall_us(), &mut |_| Ok(()))?;
    Ok(())
}

/// Creates an empty log that follows the snapshots at `position`, and restricts access to both.
pub(crate) fn start_log(data_dir: &Path, Position { index, term }: Position) -> Result<()> {
    let mut log = create_log(&data_dir.join("log"))?;
    let start = LogStart { reset: true, index, term, members: Membership::from_voters(&[FOUNDER]) };
    log.append(&LogBatch { groups: vec![GroupAppend::reset(GROUP, start)] })?;
    log.sync()?;

    restrict_to_owner(&data_dir.join("log"))?;
    restrict_to_owner(&data_dir.join("snapshots"))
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
