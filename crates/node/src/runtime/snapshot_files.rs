//! Snapshot files: loading the latest usable one, writing new ones, installing those received from another
//! node, and computing how far the WAL can be truncated.

use super::{disk_space::DiskSpace, disk_tier::DiskTier};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate_cluster::{
    DatabaseId,
    consensus::Consensus,
    log::{Membership, SnapshotMeta},
    planted_bug::PlantedBug,
    replica::{FOUNDING_INDEX, Position},
    snapshot::{self, RetainedSnapshots, Snapshot, SnapshotHeader, SnapshotWriter},
};
use tollgate_disk::{DataFile, Disk, WriteThrottle};
use tollgate_engine::{
    call::PartitionId,
    partition::{PartitionState, PositionedSnapshot},
};
use tollgate_schema::{catalog::Catalog, ddl};
use tollgate_storage::{
    Store,
    tier::{Flush, Trees},
};

/// Maximum size of the data files of one partition that recovery verifies in full.
const VERIFIED_BYTES_MAX: u64 = 16 << 20;

/// The treatment of a snapshot whose new data files are corrupt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CorruptFiles {
    /// The previous snapshot is used instead.
    Avoid,
    /// The snapshot is used, and the reads that need those files fail.
    Accept,
}

/// The snapshot directory and the context needed to read its files.
#[derive(Clone)]
pub struct SnapshotDirectory {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
    /// The ID written to new files. Files with a different ID are rejected.
    pub database: DatabaseId,
    /// The data files in the directory.
    pub tier: Arc<DiskTier>,
}

impl SnapshotDirectory {
    /// Returns the directory at `path`. `memory_limit_bytes` is the value of `limits.memory_bytes`.
    pub fn open(
        path: PathBuf,
        database: DatabaseId,
        memory_limit_bytes: u64,
        space: Arc<DiskSpace>,
    ) -> SnapshotDirectory {
        let tier = DiskTier::open(&path, memory_limit_bytes, space);
        SnapshotDirectory { disk: tier.files.disk.clone(), path, database, tier }
    }

    /// Loads the latest usable snapshot of a partition.
    ///
    /// A corrupt snapshot is counted in `skipped`, and the previous one is used instead. The WAL still has
    /// all entries after it.
    ///
    /// # Errors
    ///
    /// Fails if a snapshot belongs to another database or an unknown schema, because older ones would too.
    pub(super) fn newest_usable(
        &self,
        partition: PartitionId,
        corrupt_files: CorruptFiles,
        skipped: &mut u64,
    ) -> Result<Option<(PartitionState, SnapshotHeader)>> {
        let mut skip = |reason: &dyn std::fmt::Display| {
            *skipped += 1;
            tracing::error!(
                partition,
                "a snapshot is corrupt, so recovery uses an older one and replays more of the log; check \
                 the disk: {reason}"
            );
        };

        let mut below = u64::MAX;
        loop {
            let newest = snapshot::open_latest(&*self.disk, &self.path, u32::from(partition), below)?;
            for invalid in &newest.invalid {
                skip(invalid);
            }

            let Some(snapshot) = newest.snapshot else { return Ok(None) };
            let catalog = self.catalog_of(&snapshot)?;
            let loaded = self.load(&snapshot, catalog).and_then(|loaded| {
                if corrupt_files == CorruptFiles::Avoid {
                    self.verify_new_files(&snapshot.head, VERIFIED_BYTES_MAX)?;
                }
                Ok(loaded)
            });

            match loaded {
                Ok((state, trees)) => {
                    self.tier.set_trees(partition, trees);
                    return Ok(Some((state, snapshot.head)));
                }
                // An older snapshot would fail in the same way, and this one is not corrupt.
                Err(error) if is_environmental(&error) => {
                    return Err(
                        error.context(format!("cannot open the data files in {}", self.path.display()))
                    );
                }
                Err(error) => skip(&format_args!("{error:#}")),
            }

            below = snapshot.head.meta.index;
        }
    }

    /// Verifies the newest of the data files that the previous snapshot does not need, because falling back
    /// to it repairs them. Corruption in other files is detected when they are read.
    fn verify_new_files(&self, head: &SnapshotHeader, bytes_max: u64) -> Result<()> {
        if head.files.is_empty() {
            return Ok(());
        }

        let shared = self.files_below(head.group, head.meta.index)?;
        let mut budget = bytes_max;
        for &file in head.files.iter().rev() {
            let is_selected = file.bytes <= budget || self.tier.files.is_reported(file.id);
            if is_selected && shared.iter().all(|other| other.id != file.id) {
                budget = budget.saturating_sub(file.bytes);
                self.tier.verify(head.group, file)?;
            }
        }

        Ok(())
    }

    /// Returns the data files of a partition's last snapshot before `index`, if there is a readable one.
    pub(super) fn files_below(&self, partition: u32, index: u64) -> Result<Vec<DataFile>> {
        let name = self.newest_below(partition, index)?;
        Ok(name.and_then(|name| self.tier.files_of(&name).ok()).unwrap_or_default())
    }

    /// Loads a snapshot file from another node without retaining it.
    pub(super) fn load_received(&self, partition: PartitionId, file: &Path) -> Result<PartitionState> {
        let snapshot = snapshot::open_file(&*self.disk, file)?;
        ensure!(snapshot.head.group == u32::from(partition), "received the snapshot of another partition");

        let (state, trees) = self.load(&snapshot, self.catalog_of(&snapshot)?)?;
        self.tier.set_trees(partition, trees);
        Ok(state)
    }

    fn load(&self, snapshot: &Snapshot, catalog: Arc<Catalog>) -> Result<(PartitionState, Trees)> {
        let Snapshot { head, sections, path, .. } = snapshot;
        let trees = self.tier.engine.open(head.group, &head.files)?;
        let disk = (!head.files.is_empty()).then(|| (trees.clone(), self.tier.cache.clone()));

        let sections = sections.iter().map(|section| (section.kind, section.data.clone()));
        let store = Store::load_tiered(catalog, sections, disk);
        let store = store.with_context(|| path.display().to_string())?;
        let SnapshotMeta { index, term, .. } = head.meta;

        Ok((PartitionState { store, position: Position { term, index }, timestamp_us: head.state_us }, trees))
    }

    /// Returns the catalog of a snapshot. An error means that the file is intact but does not match this
    /// database.
    fn catalog_of(&self, snapshot: &Snapshot) -> Result<Arc<Catalog>> {
        check_database(snapshot, self.database)?;
        catalog_of(&snapshot.head.manifest)
            .with_context(|| format!("{} was written for an unknown schema", snapshot.path.display()))
    }

    /// Writes a read snapshot to a file, atomically and durably. `members` is the cluster membership at its
    /// log position.
    pub fn write(
        &self,
        view: PositionedSnapshot,
        members: Membership,
        created_us: i64,
        throttle: &mut WriteThrottle<'_>,
    ) -> Result<Snapshot> {
        let flush = self.tier.flush(view.partition, &view.rows, throttle)?;
        self.write_flushed(view, flush.as_ref(), members, created_us, throttle)
    }

    /// Takes a checkpoint of the flushed trees, and writes the snapshot file that lists it.
    fn write_flushed(
        &self,
        view: PositionedSnapshot,
        flush: Option<&Flush>,
        members: Membership,
        created_us: i64,
        throttle: &mut WriteThrottle<'_>,
    ) -> Result<Snapshot> {
        // Data files must be durable before a snapshot lists them (invariant 16).
        let files = match flush {
            Some(flush) => self.tier.engine.checkpoint(view.partition.into(), &flush.trees())?,
            None => Vec::new(),
        };

        let Position { index, term } = view.position;
        let index = if PlantedBug::SnapshotBeyondRows.is_planted() { index + 1 } else { index };
        let head = SnapshotHeader {
            database: self.database,
            group: u32::from(view.partition),
            meta: SnapshotMeta { index, term, members },
            created_us,
            state_us: view.timestamp_us,
            manifest: Bytes::from(ddl::render(view.rows.catalog())),
            files,
        };

        let mut writer = SnapshotWriter::create(self.disk.clone(), &self.path, &head, throttle)?;
        let mut sink = |kind, section: &[u8]| writer.section(kind).and_then(|()| writer.write(section));
        match flush {
            Some(flush) => view.rows.write_flushed(flush, &mut sink)?,
            None => view.rows.write(&mut sink)?,
        }

        // Frees the old versions of pages that the executor has modified since the snapshot.
        drop(view.rows);
        Ok(writer.finish()?)
    }

    /// Returns the name of a partition's latest snapshot file, without verifying the file.
    pub fn newest_name(&self, partition: PartitionId) -> Result<String> {
        let newest = self.newest_below(partition.into(), u64::MAX)?;
        newest.with_context(|| format!("there is no snapshot of partition {partition}"))
    }

    fn newest_below(&self, partition: u32, below: u64) -> Result<Option<String>> {
        let is_match = |name: &String| {
            snapshot::parse_file_name(name).is_some_and(|(group, index)| group == partition && index < below)
        };
        Ok(self.disk.list(&self.path)?.into_iter().rfind(is_match))
    }
}

/// Fails if `snapshot` does not belong to `database`.
pub fn check_database(snapshot: &Snapshot, database: DatabaseId) -> Result<()> {
    ensure!(
        !snapshot.head.database.conflicts_with(database),
        "{} belongs to another database; if the snapshots are on a separate disk, check that the \
         correct one is mounted",
        snapshot.path.display()
    );

    Ok(())
}

/// Returns whether an error is due to permissions or resources, and so does not indicate corruption.
fn is_environmental(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| !tollgate_lsm::is_corruption(error))
}

/// Parses a snapshot manifest, which is the catalog's canonical DDL.
fn catalog_of(manifest: &[u8]) -> Option<Arc<Catalog>> {
    tollgate_storage::parse_shared_catalog(std::str::from_utf8(manifest).ok()?).ok()
}

/// The retained snapshots, which are the last two of each partition.
pub struct SnapshotFiles {
    pub directory: SnapshotDirectory,
    /// For each partition, its snapshots and the index up to which they allow WAL truncation.
    retained: Vec<(RetainedSnapshots, Option<u64>)>,
}

impl SnapshotFiles {
    /// Creates the set from the snapshot that each partition was recovered from.
    pub(super) fn new(directory: SnapshotDirectory, recovered: Vec<Option<SnapshotMeta>>) -> SnapshotFiles {
        let retained = (0..)
            .zip(recovered)
            .map(|(partition, meta)| (RetainedSnapshots::recovered(partition, meta), None));
        SnapshotFiles { directory, retained: retained.collect() }
    }

    /// Returns the log index of a partition's latest snapshot, or 0 if it has none.
    pub fn newest_index(&self, partition: PartitionId) -> u64 {
        self.retained[usize::from(partition)].0.newest_index().unwrap_or(0)
    }

    /// Writes and retains a snapshot, and returns the file size in bytes. Writes nothing and returns 0 if the
    /// log has no entries yet, or if a newer snapshot was received from another node.
    ///
    /// If rows were flushed, `install` must pass the flush to the partition's store, whatever the result.
    pub fn write(
        &mut self,
        view: PositionedSnapshot,
        members: Membership,
        created_us: i64,
        throttle: &mut WriteThrottle<'_>,
        install: impl FnOnce(Flush),
    ) -> Result<u64> {
        if view.position.index <= FOUNDING_INDEX || view.position.index < self.newest_index(view.partition) {
            return Ok(0);
        }

        let flush = self.directory.tier.flush(view.partition, &view.rows, throttle)?;
        let written = self.directory.write_flushed(view, flush.as_ref(), members, created_us, throttle);
        // The flush frees memory even if writing the file failed.
        if let Some(flush) = flush {
            install(flush);
        }

        let written = written?;
        self.retain(&written.head)?;
        Ok(written.file_bytes)
    }

    /// Verifies and retains a snapshot received from another node, and returns its state. The file must
    /// be at or after `index`. It and its data files must already be durable.
    pub fn adopt(&mut self, partition: PartitionId, index: u64, file: &Path) -> Result<PartitionState> {
        let SnapshotDirectory { disk, path, .. } = &self.directory;
        let snapshot = snapshot::open_file(&**disk, file)?;
        let head = &snapshot.head;
        ensure!(
            head.group == u32::from(partition) && head.meta.index >= index,
            "the received snapshot does not match the offer"
        );

        // Load the file first, so that recovery never finds an unusable snapshot under its final name.
        let (state, trees) = self.directory.load(&snapshot, self.directory.catalog_of(&snapshot)?)?;
        disk.rename(file, &path.join(snapshot::file_name(head.group, head.meta.index)))?;
        disk.sync_dir(path)?;
        self.directory.tier.adopt(partition, trees);

        // Only log errors after the rename. Returning one would leave the partition's in-memory state older
        // than its snapshot file.
        if let Err(error) = self.retain(head) {
            tracing::warn!("cannot remove an old snapshot: {error:#}");
        }

        Ok(state)
    }

    /// Verifies a partition's latest snapshot and removes the others, which frees more of the WAL.
    pub(super) fn drop_previous(&mut self, partition: PartitionId) -> Result<()> {
        let (retained, cut_index) = &mut self.retained[usize::from(partition)];
        let Some(index) = retained.newest_index().filter(|&index| Some(index) != *cut_index) else {
            return Ok(());
        };

        let SnapshotDirectory { disk, path, tier, .. } = &self.directory;
        let head =
            snapshot::open_file(&**disk, &path.join(snapshot::file_name(partition.into(), index)))?.head;
        if self.directory.newest_below(head.group, index)?.is_some() {
            self.directory.verify_new_files(&head, u64::MAX)?;
        }

        tier.uncollected.lock().insert(partition.into());
        retained.retain_only(&**disk, path, head.meta)?;
        *cut_index = Some(index);
        Ok(())
    }

    fn retain(&mut self, head: &SnapshotHeader) -> Result<()> {
        let (retained, cut_index) = &mut self.retained[head.group as usize];
        let cut = retained.finished(&*self.directory.disk, &self.directory.path, head.meta.clone())?;
        let is_early = PlantedBug::EarlyLogCompaction.is_planted();
        *cut_index = if is_early { retained.newest_index() } else { cut.map(|cut| cut.index) };
        Ok(())
    }

    /// Reports to `consensus` the log index that the snapshots of all partitions cover.
    pub fn report(&self, consensus: &mut Consensus) {
        // `None` sorts first, so nothing is reported unless every partition has a snapshot.
        let newest_index = self.retained.iter().map(|(retained, _)| retained.newest_index()).min().flatten();
        if let Some(index) = newest_index {
            consensus.record_snapshots(index, self.cut_index());
        }
    }

    /// Returns the index of the oldest retained snapshot, up to which the WAL can be truncated. Returns
    /// `None` unless every partition has two snapshots, or has dropped its previous one.
    pub fn cut_index(&self) -> Option<u64> {
        self.retained.iter().map(|&(_, cut_index)| cut_index).min().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_of_an_empty_catalog_is_valid() {
        assert!(catalog_of(ddl::render(&Catalog::default()).as_bytes()).unwrap().tables.is_empty());
        assert!(catalog_of(&[1, 2, 3, 4]).is_none());
    }
}
