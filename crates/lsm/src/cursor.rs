//! Scans, which merge the runs of a tree. A run is first read when the scan reaches its key range.

use crate::{
    block::Block,
    distribution::Span,
    files::corrupt,
    filter::Probe,
    is_corruption,
    run::{Part, Run},
    table::Pointer,
};
use std::{io, ops::Range, sync::Arc};
use tollgate_storage::tier::{Change, Direction, DiskCursor, DiskError, Entry, Scan, time_of_key};

/// Number of blocks on the path from the root of a file to an entry.
const DEPTH: usize = 3;
/// Number of blocks that a read adds to the cache for each run. A long scan thus displaces little.
pub(crate) const CACHED_BLOCKS: usize = 4;

/// An owned [`Scan`].
struct Selection {
    from: Vec<u8>,
    to: Option<Vec<u8>>,
    probe: Option<Probe>,
    times: Span,
    direction: Direction,
}

impl Selection {
    fn step(&self, positions: &mut Range<usize>) -> Option<usize> {
        match self.direction {
            Direction::Forward => positions.next(),
            Direction::Backward => positions.next_back(),
        }
    }
}

/// A cursor over one run.
struct Source {
    /// The position of the run. Higher ones take precedence.
    run: usize,
    parts: Arc<[Part]>,
    remaining_parts: Range<usize>,
    part: usize,
    /// The blocks from the root down, each with its unvisited entries. It is empty until the first read.
    path: Vec<(Arc<Block>, Range<usize>)>,
    position: usize,
    blocks_to_cache: usize,
}

impl Source {
    /// Returns the current key, or a bound of the first key if nothing has been read yet.
    #[inline]
    fn key(&self, direction: Direction) -> &[u8] {
        match (self.path.last(), direction) {
            (Some((block, _)), _) => block.key(self.position),
            (None, Direction::Forward) => self.parts[self.remaining_parts.start].first_key(),
            (None, Direction::Backward) => self.parts[self.remaining_parts.end - 1].last_key(),
        }
    }

    #[inline]
    fn precedes(&self, other: &Source, direction: Direction) -> bool {
        let order = self.key(direction).cmp(other.key(direction));
        let order = if direction == Direction::Forward { order } else { order.reverse() };
        order.then(other.run.cmp(&self.run)).is_lt()
    }

    /// Moves to the next selected entry. Returns `false` at the end.
    fn advance(&mut self, selection: &Selection) -> io::Result<bool> {
        loop {
            let depth = self.path.len();
            let Some((block, positions)) = self.path.last_mut() else {
                let Some(next) = selection.step(&mut self.remaining_parts) else { return Ok(false) };
                self.part = next;
                let Part { table, times, .. } = &self.parts[next];
                if times.overlaps(selection.times)
                    && selection.probe.as_ref().is_none_or(|probe| table.probe(probe))
                {
                    self.descend(table.root()?, selection);
                }
                continue;
            };
            let Some(position) = selection.step(positions) else {
                self.path.pop();
                continue;
            };

            let part = &self.parts[self.part];
            let times = part.times.intersection(selection.times);
            if depth < DEPTH {
                let pointer = block.entry(position).value.and_then(Pointer::decode);
                let pointer = pointer.ok_or_else(|| corrupt("invalid index entry"))?;
                if pointer.times.overlaps(times) {
                    let child = part.table.block(pointer, self.blocks_to_cache > 0)?;
                    self.blocks_to_cache = self.blocks_to_cache.saturating_sub(1);
                    self.descend(child, selection);
                }
            } else if times.overlaps(Span::at(time_of_key(block.key(position)))) {
                self.position = position;
                return Ok(true);
            }
        }
    }

    fn descend(&mut self, block: Arc<Block>, selection: &Selection) {
        let start = block.rank(self.parts[self.part].first_key().max(&selection.from));
        // An index has the last key of each child, so the first child beyond the bound can still match.
        let beyond = usize::from(self.path.len() + 1 < DEPTH);
        let end = selection.to.as_ref().map_or(block.len(), |to| block.len().min(block.rank(to) + beyond));
        self.path.push((block, start..end));
    }
}

/// A cursor over the newest entry of each key, including tombstones.
pub(crate) struct Merge {
    selection: Selection,
    sources: Vec<Source>,
    /// The positions of the unfinished sources. The last one has the current entry.
    queue: Vec<usize>,
    previous_key: Vec<u8>,
}

impl Merge {
    /// Starts a scan of `runs`, which are ordered oldest first. Returns `None` if no file can match.
    pub(crate) fn new<'a>(
        runs: impl IntoIterator<Item = &'a Run>,
        scan: &Scan<'_>,
        blocks_to_cache: usize,
    ) -> Option<Merge> {
        let times = Span::from(&scan.times);
        let probe = scan.prefix.map(Probe::new);
        let may_match =
            |part: &Part| probe.as_ref().and_then(|probe| part.table.probe_cached(probe)).unwrap_or(true);

        let mut sources = Vec::new();
        for (index, run) in runs.into_iter().enumerate().filter(|(_, run)| run.times.overlaps(times)) {
            let remaining_parts = run.select(scan.from, scan.to);
            if run.parts[remaining_parts.clone()].iter().any(may_match) {
                let parts = run.parts.clone();
                sources.push(Source {
                    run: index,
                    parts,
                    remaining_parts,
                    part: 0,
                    path: Vec::new(),
                    position: 0,
                    blocks_to_cache,
                });
            }
        }
        if sources.is_empty() {
            return None;
        }

        let selection = Selection {
            from: scan.from.into(),
            to: scan.to.map(Vec::from),
            probe,
            times,
            direction: scan.direction,
        };
        let mut merge =
            Merge { selection, queue: Vec::with_capacity(sources.len()), sources, previous_key: Vec::new() };
        for index in 0..merge.sources.len() {
            merge.enqueue(index);
        }
        Some(merge)
    }

    fn enqueue(&mut self, index: usize) {
        let precedes =
            |&other: &usize| self.sources[index].precedes(&self.sources[other], self.selection.direction);
        // Consecutive entries often come from the same run.
        match self.queue.split_last() {
            Some((next, rest)) if !precedes(next) => self.queue.insert(rest.partition_point(precedes), index),
            _ => self.queue.push(index),
        }
    }

    /// Moves to the next key. Returns `false` at the end. The cursor must not be used after an error.
    pub(crate) fn advance(&mut self) -> io::Result<bool> {
        while let Some(index) = self.queue.pop() {
            if self.sources[index].advance(&self.selection)? {
                self.enqueue(index);
            }

            let Some(&next) = self.queue.last() else { break };
            let source = &self.sources[next];
            let key = source.key(self.selection.direction);
            if !source.path.is_empty() && key != self.previous_key {
                key.clone_into(&mut self.previous_key);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn current(&self) -> &Source {
        &self.sources[*self.queue.last().expect("the cursor is at an entry")]
    }

    pub(crate) fn entry(&self) -> Change<'_> {
        let source = self.current();
        source.path[DEPTH - 1].0.entry(source.position)
    }

    /// Returns the position of the run that has the current entry.
    pub(crate) fn run(&self) -> usize {
        self.current().run
    }
}

/// A cursor over the entries that have not been deleted.
pub(crate) struct Cursor {
    pub(crate) merge: Merge,
    /// An error is permanent, because continuing after it would skip entries.
    pub(crate) error: Option<DiskError>,
}

impl DiskCursor for Cursor {
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }

        while self.merge.advance().map_err(|error| self.error.insert(with_remedy(&error)).clone())? {
            if self.merge.entry().value.is_some() {
                let Change { key, value, .. } = self.merge.entry();
                return Ok(value.map(|value| (key, value)));
            }
        }
        Ok(None)
    }
}

fn with_remedy(error: &io::Error) -> DiskError {
    let remedy = if is_corruption(error) { "; `tollgate status` shows the remedy" } else { "" };
    DiskError(format!("{error}{remedy}"))
}

/// A cursor without entries, which needs no allocation.
pub(crate) struct EmptyCursor;

impl DiskCursor for EmptyCursor {
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError> {
        Ok(None)
    }
}
