//! The snapshots of a node's partitions as files: the newest that can be used, new ones, those of another
//! node, and how far the log may go for them. It never knows: when a snapshot is due.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tollgate_cluster::{
    DatabaseId,
    consensus::Consensus,
    disk::{Disk, Pace},
    log::{Membership, SnapshotMeta},
    planted_bug::PlantedBug,
    replica::{FOUNDING_INDEX, Position},
    snapshot::{self, RetainedSnapshots, Snapshot, SnapshotHeader, SnapshotWriter},
};
use tollgate_engine::{
    call::PartitionId,
    partition::{PartitionState, PositionedSnapshot},
};
use tollgate_schema::{catalog::Catalog, ddl, fingerprint::LegacyCatalogs};
use tollgate_storage::Store;

/// Where snapshots are, and what it takes to read them.
#[derive(Clone)]
pub struct SnapshotDirectory {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
    /// New files name it, and those of another one are refused.
    pub database: DatabaseId,
    /// For data of before catalogues were part of it.
    pub legacy: Arc<LegacyCatalogs>,
}

impl SnapshotDirectory {
    /// The newest snapshot of a partition that can be used. A damaged one, or one whose rows are not what
    /// rows are, is counted in `refused` and passed over for the one before: the log still holds what came
    /// after that. One for another database or schema is no damage, and older ones would be no better.
    pub(super) fn newest_usable(
        &self,
        partition: PartitionId,
        refused: &mut u64,
    ) -> Result<Option<(PartitionState, SnapshotHeader)>> {
        let mut refuse = |reason: &dyn std::fmt::Display| {
            *refused += 1;
            tracing::error!(
                partition,
                "a snapshot is damaged: an older one and more of the log are used instead. Have the disk checked. {reason}"
            );
        };
        let mut below = u64::MAX;
        loop {
            let newest = snapshot::open_latest(&*self.disk, &self.path, u32::from(partition), below)?;
            newest.invalid.iter().for_each(|invalid| refuse(invalid));
            let Some(snapshot) = newest.snapshot else { return Ok(None) };
            match load(&snapshot, self.catalog_of(&snapshot)?) {
                Ok(state) => return Ok(Some((state, snapshot.head))),
                Err(error) => refuse(&format_args!("{error:#}")),
            }
            below = snapshot.head.meta.index;
        }
    }

    /// An error means that the file is whole, and not for this database.
    fn catalog_of(&self, snapshot: &Snapshot) -> Result<Arc<Catalog>> {
        ensure!(
            !snapshot.head.database.contradicts(self.database),
            "{} belongs to another database than this data directory: if the snapshots are on a disk of their own, \
             mount the right one",
            snapshot.path.display()
        );
        catalog_of(&snapshot.head.manifest, &self.legacy).with_context(|| {
            format!("{} was written for a schema that nobody knows any more", snapshot.path.display())
        })
    }

    /// Writes a view as a file, whole and durable. `members`: those of the cluster at its position.
    pub(super) fn write(
        &self,
        view: PositionedSnapshot,
        members: Membership,
        created_us: i64,
        pace: &mut Pace<'_>,
    ) -> Result<Snapshot> {
        let Position { index, term } = view.position;
        let index = index + u64::from(PlantedBug::SnapshotBeyondRows.is_planted());
        let head = SnapshotHeader {
            database: self.database,
            group: u32::from(view.partition),
            meta: SnapshotMeta { index, term, members },
            created_us,
            state_us: view.timestamp_us,
            manifest: Bytes::from(manifest(view.rows.catalog())),
        };
        let mut writer = SnapshotWriter::create(self.disk.clone(), &self.path, &head, pace)?;
        view.rows.write(&mut |kind, section| {
            writer.section(kind)?;
            writer.write(section)
        })?;
        // Frees the pages that the executor has replaced since.
        drop(view.rows);
        Ok(writer.finish()?)
    }

    /// The name of a partition's newest file, whole or not.
    pub fn newest_name(&self, partition: PartitionId) -> Result<String> {
        let is_its =
            |name: &String| snapshot::of_file_name(name).is_some_and(|(of, _)| of == u32::from(partition));
        let newest = self.disk.list(&self.path)?.into_iter().rfind(is_its);
        newest.with_context(|| format!("there is no snapshot of partition {partition}"))
    }
}

fn load(snapshot: &Snapshot, catalog: Arc<Catalog>) -> Result<PartitionState> {
    let sections = snapshot.sections.iter().map(|section| (section.kind, section.data.clone()));
    let store = Store::load(catalog, sections).with_context(|| snapshot.path.display().to_string())?;
    let SnapshotMeta { index, term, .. } = snapshot.head.meta;
    Ok(PartitionState { store, position: Position { term, index }, timestamp_us: snapshot.head.state_us })
}

/// What a snapshot's manifest says of the catalogue that its rows go by: its fingerprint, then its canonical
/// DDL. The first versions wrote only the fingerprint.
fn manifest(catalog: &Catalog) -> Vec<u8> {
    let fingerprint = tollgate_schema::fingerprint::fingerprint(catalog).to_le_bytes();
    [&fingerprint[..], ddl::render(catalog).as_bytes()].concat()
}

fn catalog_of(manifest: &[u8], legacy: &LegacyCatalogs) -> Option<Arc<Catalog>> {
    let (fingerprint, text) = manifest.split_first_chunk()?;
    if text.is_empty() {
        return legacy.find(u32::from_le_bytes(*fingerprint));
    }
    ddl::parse(std::str::from_utf8(text).ok()?).ok().map(Arc::new)
}

/// The snapshots that a node keeps: the last two of each partition.
pub struct SnapshotFiles {
    pub directory: SnapshotDirectory,
    /// By partition, with the index that the log may be cut at for its sake.
    kept: Vec<(RetainedSnapshots, Option<u64>)>,
}

impl SnapshotFiles {
    /// `recovered`: the snapshot that each partition began from.
    pub(super) fn new(directory: SnapshotDirectory, recovered: Vec<Option<SnapshotMeta>>) -> SnapshotFiles {
        let kept = (0..)
            .zip(recovered)
            .map(|(partition, meta)| (RetainedSnapshots::recovered(partition, meta), None));
        SnapshotFiles { directory, kept: kept.collect() }
    }

    /// Where a partition's newest snapshot stands; 0 without one.
    pub fn newest_index(&self, partition: PartitionId) -> u64 {
        self.kept[usize::from(partition)].0.newest_index().unwrap_or(0)
    }

    /// Keeps a view, unless it has no entry yet or another node's snapshot has overtaken it. How many bytes
    /// that took.
    pub fn write(
        &mut self,
        view: PositionedSnapshot,
        members: Membership,
        created_us: i64,
        pace: &mut Pace<'_>,
    ) -> Result<u64> {
        if view.position.index <= FOUNDING_INDEX || view.position.index < self.newest_index(view.partition) {
            return Ok(0);
        }
        let written = self.directory.write(view, members, created_us, pace)?;
        self.keep(&written.head)?;
        Ok(written.file_bytes)
    }

    /// Verifies a durable file of another node's, which has to reach `index`, and keeps it. Returns its rows.
    pub fn adopt(&mut self, partition: PartitionId, index: u64, file: &Path) -> Result<PartitionState> {
        let SnapshotDirectory { disk, path, .. } = &self.directory;
        let snapshot = snapshot::open_file(&**disk, file)?;
        let head = &snapshot.head;
        ensure!(
            head.group == u32::from(partition) && head.meta.index >= index,
            "it is not the one that was offered"
        );
        let state = load(&snapshot, self.directory.catalog_of(&snapshot)?)?;
        disk.rename(file, &path.join(snapshot::file_name(head.group, head.meta.index)))?;
        disk.sync_dir(path)?;
        // From here on the partition must get the rows, or it would be behind its own snapshot.
        if let Err(error) = self.keep(head) {
            tracing::warn!("an old snapshot could not be removed: {error:#}");
        }
        Ok(state)
    }

    fn keep(&mut self, head: &SnapshotHeader) -> Result<()> {
        let (kept, cut_index) = &mut self.kept[head.group as usize];
        let cut = kept.finished(&*self.directory.disk, &self.directory.path, head.meta.clone())?;
        let is_early = PlantedBug::EarlyLogCut.is_planted();
        *cut_index = if is_early { kept.newest_index() } else { cut.map(|cut| cut.index) };
        Ok(())
    }

    /// Tells the log how far all partitions reach.
    pub fn report(&self, consensus: &mut Consensus) {
        // `None` is the least of options, and one partition without a snapshot holds back all.
        let newest_index = self.kept.iter().map(|(kept, _)| kept.newest_index()).min().flatten();
        newest_index.into_iter().for_each(|index| consensus.snapshots_reach(index, self.cut_index()));
    }

    /// Where the oldest snapshot that is kept stands, if every partition has two.
    pub fn cut_index(&self) -> Option<u64> {
        self.kept.iter().map(|&(_, cut_index)| cut_index).min().flatten()
    }
}
