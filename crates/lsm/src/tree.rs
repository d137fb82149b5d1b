//! Immutable trees, and the propagation of a compaction to the trees that were written meanwhile.

use crate::{
    Engine,
    cursor::{CACHED_BLOCKS, Cursor, EmptyCursor, Merge},
    distribution::Span,
    filter::Probe,
    plan::Target,
    run::{Part, Role, Run},
};
use parking_lot::{Mutex, RwLock};
use std::{
    any::Any,
    fmt,
    ops::RangeInclusive,
    ptr,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
};
use tollgate_disk::DataFile;
use tollgate_storage::tier::{DiskCursor, DiskTree, Scan};

/// An ordered map whose entries never change. Compaction replaces its files.
pub struct Tree {
    pub(crate) engine: Arc<Engine>,
    pub(crate) partition: u32,
    pub(crate) family: Arc<Family>,
    /// A number that is greater than that of the tree's base, and not less than any of its layers.
    generation: u64,
    version: RwLock<Arc<Version>>,
}

/// The files of a tree between two compaction steps.
#[derive(Clone, Default)]
pub(crate) struct Version {
    /// The runs, with ascending layers. An entry overrides those with the same key in earlier runs.
    pub(crate) runs: Vec<Run>,
    /// The target of the latest merge, which is unfinished if any run is an input.
    pub(crate) target: Arc<Target>,
    /// For each kind of purge, the number of the last request that this tree satisfies.
    pub(crate) purged: [u64; 2],
}

impl Version {
    /// Applies a cutoff, and then adds newer runs.
    fn extended(&self, cutoff: i64, newer: impl Iterator<Item = Run>) -> Version {
        let runs = self.runs.iter().filter_map(|run| run.since(cutoff)).chain(newer).collect();
        Version { runs, target: self.target.clone(), purged: self.purged }
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.runs.iter().flat_map(|run| run.parts.iter())
    }
}

/// The state that a tree shares with all trees derived from it.
#[derive(Default)]
pub(crate) struct Family {
    /// Held while a member is compacted.
    pub(crate) compaction: Mutex<()>,
    /// Also serializes changes to the members' versions. It is never held during a merge.
    links: Mutex<Vec<Link>>,
}

/// A record that `descendant` consists of the runs of `ancestor` since `cutoff`, followed by newer layers.
struct Link {
    ancestor: Weak<Tree>,
    descendant: Weak<Tree>,
    cutoff: i64,
}

impl Tree {
    pub(crate) fn new(engine: &Arc<Engine>, partition: u32, version: Version) -> Arc<Tree> {
        Arc::new(Tree {
            engine: engine.clone(),
            partition,
            family: Arc::default(),
            generation: version.runs.last().map_or(0, |run| run.layer),
            version: RwLock::new(Arc::new(version)),
        })
    }

    /// Recovers the concrete type of a tree.
    ///
    /// # Panics
    ///
    /// Panics if the tree does not come from an [`Engine`].
    pub fn downcast(tree: &Arc<dyn DiskTree>) -> Arc<Tree> {
        let tree: Arc<dyn Any + Send + Sync> = tree.clone();
        tree.downcast().expect("the tree comes from this engine")
    }

    pub(crate) fn version(&self) -> Arc<Version> {
        self.version.read().clone()
    }

    /// Returns the files that currently hold the entries.
    pub fn files(&self) -> Vec<DataFile> {
        self.version().parts().map(|part| part.table.file.entry).collect()
    }

    /// Returns a tree with the entries since `cutoff`, and a new layer that has a run for each piece.
    pub(crate) fn derive(self: &Arc<Self>, cutoff: i64, pieces: Vec<Vec<Part>>) -> Arc<Tree> {
        let mut links = self.family.links.lock();
        let generation = self.generation + 1;
        let layer = pieces.into_iter().filter_map(|parts| Run::new(generation, Role::Idle, parts));
        let derived = Arc::new(Tree {
            engine: self.engine.clone(),
            partition: self.partition,
            family: self.family.clone(),
            generation,
            version: RwLock::new(Arc::new(self.version().extended(cutoff, layer))),
        });

        links.retain(|link| link.ancestor.strong_count() > 0 && link.descendant.strong_count() > 0);
        let inherited = links.iter().filter(|link| self.is(&link.descendant));
        let inherited: Vec<_> =
            inherited.map(|link| (link.ancestor.clone(), link.cutoff.max(cutoff))).collect();
        for (ancestor, cutoff) in inherited.into_iter().chain([(Arc::downgrade(self), cutoff)]) {
            links.push(Link { ancestor, descendant: Arc::downgrade(&derived), cutoff });
        }
        derived
    }

    /// Switches this tree and its descendants to other files with the same entries. The caller holds the
    /// family's compaction lock.
    pub(crate) fn publish(&self, version: Version) {
        assert!(version.runs.is_sorted_by_key(|run| run.layer), "the layers are out of order");

        let mut links = self.family.links.lock();
        let mut descendants = Vec::new();
        for link in links.iter().filter(|link| self.is(&link.ancestor)) {
            let Some(descendant) = link.descendant.upgrade() else { continue };
            let before = descendant.version();
            let newer = before.runs.iter().filter(|run| run.layer > self.generation).cloned();
            *descendant.version.write() = Arc::new(version.extended(link.cutoff, newer));
            descendants.push(descendant);
        }
        let replaced = std::mem::replace(&mut *self.version.write(), Arc::new(version));

        // The new runs may mix the entries of an older ancestor with later ones.
        let has_changed = |tree: &Weak<Tree>| self.is(tree) || descendants.iter().any(|other| other.is(tree));
        links.retain(|link| has_changed(&link.ancestor) == has_changed(&link.descendant));

        // Removing files must not block reads or writes.
        drop(links);
        drop(replaced);
    }

    fn is(&self, other: &Weak<Tree>) -> bool {
        ptr::eq(self, other.as_ptr())
    }
}

impl DiskTree for Tree {
    fn scan(&self, scan: &Scan<'_>) -> Box<dyn DiskCursor + '_> {
        let Some(merge) = Merge::new(&self.version.read().runs, scan, CACHED_BLOCKS) else {
            return Box::new(EmptyCursor);
        };

        self.engine.files.counters.reads.fetch_add(1, Relaxed);
        Box::new(Cursor { merge, error: None })
    }

    fn has_corrupt_file(&self) -> bool {
        self.engine.files.has_seen_corruption.load(Relaxed)
            && self.version().parts().any(|part| part.table.file.is_corrupt.load(Relaxed))
    }

    fn may_contain(&self, prefix: &[u8], times: &RangeInclusive<i64>) -> bool {
        let probe = Probe::new(prefix);
        let may_match = |part: &Part| prefix.is_empty() || part.table.probe_cached(&probe).unwrap_or(true);
        let times = Span::from(times);
        self.version
            .read()
            .runs
            .iter()
            .any(|run| run.times.overlaps(times) && run.covering(prefix).any(may_match))
    }
}

impl fmt::Debug for Tree {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "tree of partition {} at generation {}", self.partition, self.generation)
    }
}
