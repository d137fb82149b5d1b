//! Bulk ingestion, compaction and checkpoints of one tree.

use crate::{
    Fill, Tree, TreeSize,
    engine::{TABLES, VERSION_FILE, WorkingTree},
    files::describe,
    io_error,
    table::TableFile,
    view::{Version, View},
};
use lsm_tree::{AbstractTree, SeqNo, Table, compaction::Leveled};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tollgate_disk::DataFile;
use tollgate_storage::tier::{DiskError, DiskView};

/// Number of flushed tables that starts a compaction. More tables mean fewer rewrites but slower reads.
const LEVEL_0_TABLES: u8 = 6;
/// Size ratio of adjacent levels.
const LEVEL_RATIO: f32 = 8.0;
/// Number of flushed runs at which the writer compacts, because the background thread is not keeping up.
const LEVEL_0_RUNS_BUSY: usize = 32;
/// Number of flushed runs at which writes fail. The engine's version file stores the count in one byte.
const LEVEL_0_RUNS_MAX: usize = 250;

pub(crate) struct LsmTree {
    state: Mutex<State>,
    /// Held in shared mode while the engine writes tables.
    writing: RwLock<()>,
    tree: Arc<WorkingTree>,
}

struct State {
    latest: Arc<View>,
    earlier: Vec<Weak<View>>,
    /// Whether the engine has a batch that `latest` lacks.
    has_new_content: bool,
    /// The tables that have been part of a version. The engine removes these, but not the output of a failed
    /// write or compaction.
    registered: BTreeSet<u64>,
    has_failed: bool,
    /// The watermark up to which versions were last released.
    released: SeqNo,
}

impl State {
    /// Returns the lowest sequence number that a view reads at.
    fn watermark(&mut self) -> SeqNo {
        self.earlier.retain(|view| view.strong_count() > 0);
        let oldest = self.earlier.iter().find_map(Weak::upgrade);
        oldest.as_ref().unwrap_or(&self.latest).version.read().seqno
    }
}

impl LsmTree {
    /// Wraps a tree that was opened from the checkpoint `list`.
    pub(crate) fn new(tree: WorkingTree, list: &[DataFile]) -> io::Result<LsmTree> {
        let tree = Arc::new(tree);
        let latest = Arc::new(View { version: RwLock::default(), tree: tree.clone() });
        let state = Mutex::new(State {
            latest,
            earlier: Vec::new(),
            has_new_content: false,
            registered: BTreeSet::new(),
            has_failed: false,
            released: 0,
        });
        let opened = LsmTree { state, writing: RwLock::default(), tree };

        opened.publish(&mut opened.state.lock(), list, &AtomicU64::new(0))?;
        Ok(opened)
    }

    fn version(&self) -> Arc<Version> {
        self.state.lock().latest.version.read().clone()
    }

    /// Makes the engine's current version visible, and adds the size of its new tables to `written`.
    fn publish(&self, state: &mut State, list: &[DataFile], written: &AtomicU64) -> io::Result<()> {
        let tree = &self.tree;
        let before = state.latest.version.read().clone();
        let (seqno, current) = loop {
            let seqno = tree.visible.get();
            let current = tree.engine.current_version();
            if seqno == tree.visible.get() {
                break (seqno, current);
            }
        };

        let listed: BTreeMap<_, _> = list.iter().map(|&file| (file.number, file)).collect();
        let mut old: BTreeMap<_, _> = before.tables().map(|file| (file.table.id(), file.clone())).collect();
        state.registered.extend(current.iter_tables().map(Table::id));

        let mut wrap = |table: &Table| -> io::Result<_> {
            if let Some(file) = old.remove(&table.id()) {
                return Ok(file);
            }

            let file = TableFile::new(tree, table, listed.get(&table.id()).copied())?;
            written.fetch_add(file.bytes, Relaxed);
            Ok(Arc::new(file))
        };

        let runs = current.iter_levels().flat_map(|level| level.iter());
        let runs = runs.map(|run| run.iter().map(&mut wrap).collect()).collect::<io::Result<_>>()?;
        let encoded = fs::read(tree.path.join(format!("v{}", current.id())))?;
        let version = Arc::new(Version { seqno, runs, encoded });
        tree.files.counters.replaced_bytes.fetch_add(old.values().map(|file| file.bytes).sum(), Relaxed);

        if std::mem::take(&mut state.has_new_content) {
            state.earlier.push(Arc::downgrade(&state.latest));
            state.latest = Arc::new(View { version: RwLock::new(version), tree: tree.clone() });
        } else {
            *state.latest.version.write() = version;
        }

        Ok(())
    }

    /// Runs an operation that writes tables, and removes its output if it fails.
    fn modify<T, E>(&self, operation: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let guard = self.writing.read();
        let outcome = operation();
        drop(guard);
        self.state.lock().has_failed |= outcome.is_err();

        // The next call repeats the cleanup and reports its errors.
        let _ = self.release();
        outcome
    }

    /// Runs `compact` with a table size and the watermark. Returns whether the tree changed.
    fn compact_with(&self, compact: impl FnOnce(u64, SeqNo) -> lsm_tree::Result<()>) -> io::Result<bool> {
        // The table size also determines the size of level 1, which every flush is merged into.
        let table_bytes = (self.size().bytes / 256).clamp(2 << 20, 64 << 20);
        self.modify(|| {
            let before = self.tree.visible.get();
            let watermark = self.state.lock().watermark();
            compact(table_bytes, watermark).map_err(io_error)?;
            if self.tree.visible.get() == before {
                return Ok(false);
            }

            self.publish(&mut self.state.lock(), &[], &self.tree.files.counters.compacted_bytes)?;
            // Verify the new tables now, so that the next checkpoint does not have to.
            for file in self.version().tables() {
                file.data_file(&*self.tree.files.disk)?;
            }
            Ok(true)
        })
    }

    fn compact_level(&self) -> io::Result<bool> {
        let leveled =
            Leveled::default().with_l0_threshold(LEVEL_0_TABLES).with_level_ratio_policy(vec![LEVEL_RATIO]);
        self.compact_with(|table_bytes, watermark| {
            self.tree.engine.compact(Arc::new(leveled.with_table_target_size(table_bytes)), watermark)
        })
    }

    fn write_error(&self, error: impl std::fmt::Display) -> DiskError {
        DiskError(format!("cannot write to {}: {error}", self.tree.path.display()))
    }
}

impl Tree for LsmTree {
    fn view(&self) -> io::Result<Arc<dyn DiskView>> {
        let mut state = self.state.lock();
        if state.has_new_content {
            self.publish(&mut state, &[], &self.tree.files.counters.flushed_bytes)?;
        }
        Ok(state.latest.clone())
    }

    fn write(&self, fill: Fill<'_>) -> Result<(), DiskError> {
        let engine = &self.tree.engine;
        let failed = |error| self.write_error(io_error(error));

        // The background thread reports compaction errors.
        while engine.l0_run_count() >= LEVEL_0_RUNS_BUSY && self.compact_level().unwrap_or(false) {}
        if engine.l0_run_count() >= LEVEL_0_RUNS_MAX {
            return Err(self.write_error("too many tables are waiting for compaction"));
        }

        self.modify(|| {
            // An ingestion without entries would leave an empty file behind.
            let mut started = None;
            fill(&mut |key, value| {
                let ingestion = match &mut started {
                    Some(ingestion) => ingestion,
                    none => none.insert(engine.ingestion().map_err(failed)?),
                };

                match value {
                    Some(value) => ingestion.write(key, value).map_err(failed),
                    None => ingestion.write_tombstone(key).map_err(failed),
                }
            })?;

            let Some(ingestion) = started else { return Ok(()) };
            // The lock keeps a compaction from advancing the latest view past this batch.
            let mut state = self.state.lock();
            ingestion.finish().map_err(failed)?;
            state.has_new_content = true;

            self.publish(&mut state, &[], &self.tree.files.counters.flushed_bytes)
                .map_err(|error| self.write_error(error))
        })
    }

    fn checkpoint(&self) -> io::Result<Vec<DataFile>> {
        let WorkingTree { files, partition, .. } = &*self.tree;
        let version = self.version();
        let link = |file: &Arc<TableFile>| {
            let path = files.path(*partition, file.id);
            match fs::hard_link(&*file.table.path, &path) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    Err(describe("link", &path, &error))
                }
                _ => file.data_file(&*files.disk),
            }
        };

        let mut list = version.tables().map(link).collect::<io::Result<Vec<_>>>()?;
        list.sort_by_key(|file| file.number);

        // This also syncs the directory, and with it the links.
        list.push(files.write(*partition, VERSION_FILE, &version.encoded)?);
        Ok(list)
    }

    fn compact(&self) -> io::Result<bool> {
        let size = self.size();
        if self.compact_level()? {
            return Ok(true);
        }

        // Without further writes, leveled compaction would never free the space of a mass deletion.
        if size.live_bytes < size.bytes / 3 { self.purge() } else { Ok(false) }
    }

    fn purge(&self) -> io::Result<bool> {
        if self.state.lock().earlier.iter().any(|view| view.strong_count() > 0) {
            return Ok(false);
        }
        self.compact_with(|table_bytes, watermark| self.tree.engine.major_compact(table_bytes, watermark))?;
        Ok(true)
    }

    fn release(&self) -> io::Result<()> {
        let engine = &self.tree.engine;
        let mut state = self.state.lock();
        let watermark = state.watermark();
        if watermark == state.released && !state.has_failed {
            return Ok(());
        }

        engine.get_version_history_lock().maintenance(&self.tree.path, watermark).map_err(io_error)?;
        state.released = watermark;

        let Some(_idle) = self.writing.try_write() else { return Ok(()) };
        state.registered.extend(engine.current_version().iter_tables().map(Table::id));
        for (_, path) in self.tree.table_files().filter(|(number, _)| !state.registered.contains(number)) {
            fs::remove_file(path)?;
        }

        let tables = self.tree.path.join(TABLES);
        state.registered.retain(|number| fs::exists(tables.join(number.to_string())).unwrap_or(true));
        state.has_failed = false;
        Ok(())
    }

    fn size(&self) -> TreeSize {
        let version = self.version();
        let sum = |measure: fn(&TableFile) -> u64| version.tables().map(|file| measure(file)).sum::<u64>();
        let bytes = sum(|file| file.bytes);
        let entries = sum(|file| file.table.metadata.item_count);
        let live = entries.saturating_sub(2 * sum(|file| file.table.tombstone_count()));

        TreeSize {
            files: sum(|_| 1),
            bytes,
            live_bytes: (bytes as f64 * live as f64 / entries as f64) as u64,
        }
    }

    fn paths(&self) -> Vec<PathBuf> {
        let WorkingTree { files, partition, .. } = &*self.tree;
        let paths = |file: &Arc<TableFile>| [file.table.path.to_path_buf(), files.path(*partition, file.id)];
        self.version().tables().flat_map(paths).collect()
    }
}
