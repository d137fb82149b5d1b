//! Reads of a tree at a sequence number.

use crate::{engine::WorkingTree, io_error, table::TableFile};
use lsm_tree::{AbstractTree, Guard, KvPair, SeqNo};
use parking_lot::RwLock;
use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tollgate_storage::tier::{Direction, DiskCursor, DiskError, DiskView, Entry};

/// The state of a tree after a write or a compaction.
#[derive(Default)]
pub(crate) struct Version {
    pub(crate) seqno: SeqNo,
    /// The tables of each sorted run, in key order.
    pub(crate) runs: Vec<Vec<Arc<TableFile>>>,
    /// The content of the engine's version file.
    pub(crate) encoded: Vec<u8>,
}

impl Version {
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Arc<TableFile>> {
        self.runs.iter().flatten()
    }
}

/// The content of a tree between two writes.
pub(crate) struct View {
    /// Compactions advance the version of the latest view, which releases the tables that they replaced. A
    /// reader holds the lock until the engine has looked up the sequence number.
    pub(crate) version: RwLock<Arc<Version>>,
    pub(crate) tree: Arc<WorkingTree>,
}

impl View {
    #[cold]
    fn read_error(&self, error: lsm_tree::Error) -> DiskError {
        self.tree.files.counters.read_errors.fetch_add(1, Relaxed);
        DiskError(format!(
            "cannot read partition {}: {}; `tollgate log verify` identifies corrupt files",
            self.tree.partition,
            io_error(error)
        ))
    }
}

impl fmt::Debug for View {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} at {}", self.tree.path.display(), self.version.read().seqno)
    }
}

impl DiskView for View {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.tree.files.counters.reads.fetch_add(1, Relaxed);
        // The engine blocks reads while it syncs a new version. Lookups of new IDs need not wait for that.
        if !self.may_contain(key) {
            return Ok(None);
        }

        let version = self.version.read();
        let value = self.tree.engine.get(key, version.seqno).map_err(|error| self.read_error(error))?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn range(&self, from: &[u8], to: &[u8], direction: Direction) -> Box<dyn DiskCursor + '_> {
        self.tree.files.counters.reads.fetch_add(1, Relaxed);
        let version = self.version.read();
        let entries = self.tree.engine.range(from..to, version.seqno, None);
        let entries = entries.map(|entry| entry.into_inner().map_err(|error| self.read_error(error)));

        match direction {
            Direction::Forward => Box::new(Cursor { entries, current: Ok(None) }),
            Direction::Backward => Box::new(Cursor { entries: entries.rev(), current: Ok(None) }),
        }
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        self.version.read().runs.iter().any(|run| {
            let position = run.partition_point(|file| file.table.metadata.key_range.max()[..] < *key);
            run.get(position).is_some_and(|file| file.may_contain(key))
        })
    }
}

struct Cursor<I> {
    entries: I,
    /// An error is permanent, because continuing after it would skip entries.
    current: Result<Option<KvPair>, DiskError>,
}

impl<I: Iterator<Item = Result<KvPair, DiskError>>> DiskCursor for Cursor<I> {
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError> {
        if self.current.is_ok() {
            self.current = self.entries.next().transpose();
        }
        let current = self.current.as_ref().map_err(DiskError::clone)?;
        Ok(current.as_ref().map(|(key, value)| (&key[..], &value[..])))
    }
}
