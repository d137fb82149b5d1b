//! The compaction policy, which uses only the metadata of runs.
//!
//! Each write adds a *layer* of a few runs, and layers of similar size are merged. Once the oldest layers
//! amount to a fixed share of the tree, they *settle* into time *windows*: new entries form a new window, and
//! late ones are added to the existing windows as small *delta* runs. The size of a window is proportional to
//! the tree, so the number of runs is bounded. At a constant size, a window expires without a rewrite.
//!
//! The time is part of the key, so runs with disjoint times share no key and can be merged independently.

use crate::{
    Sizes, Space,
    distribution::{Distribution, Span},
    run::{Part, Role, Run, SETTLED, Size},
};
use std::{cmp::Reverse, sync::atomic::Ordering::Relaxed};

/// A new window has one part in this many of the tree.
const WINDOWS: u64 = 20;
/// Number of windows above which neighbors are merged, unless a large gap separates them.
const WINDOWS_HIGH: usize = 24;
const WINDOWS_MAX: usize = 32;
/// Number of layers of similar size that are merged.
const FANOUT: usize = 6;
/// Number of layers above which some are merged whatever their size.
pub(crate) const LAYERS_MAX: usize = 16;
/// Expired entries may take one part in this many of a tree.
const EXPIRED_DIVISOR: u64 = 16;
/// Tombstones may be one part in this many of the entries.
const TOMBSTONE_DIVISOR: u64 = 12;
/// Deltas, which may overwrite entries, may have one part in this many of a window.
const DELTA_DIVISOR: u64 = 4;

/// The destination of a merge.
#[derive(Default)]
pub(crate) struct Target {
    pub(crate) layer: u64,
    /// The ascending times at which another output run starts.
    pub(crate) cuts: Vec<i64>,
    /// Whether the purpose is to free disk space.
    pub(crate) reclaims: bool,
}

/// The next action of compaction.
pub(crate) enum Plan {
    /// Continues the unfinished merge.
    Resume,
    /// Starts to merge the runs at these positions. No other run between them overlaps their times.
    Start(Vec<usize>, Target),
}

/// A layer, a window, or several of them.
struct Group {
    /// The ascending positions of the runs.
    runs: Vec<usize>,
    times: Span,
    size: Size,
}

pub(crate) struct Planner<'a> {
    runs: &'a [Run],
    sizes: Sizes,
    space: Space,
    total: Size,
    window_bytes: u64,
    /// In time order.
    windows: Vec<Group>,
    /// Oldest first.
    layers: Vec<Group>,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(runs: &'a [Run], sizes: Sizes, space: Space) -> Planner<'a> {
        let total: Size = runs.iter().map(|run| run.size).sum();
        let window_bytes = sizes.window_bytes_min.max(total.bytes / WINDOWS);
        let mut planner =
            Planner { runs, sizes, space, total, window_bytes, windows: Vec::new(), layers: Vec::new() };

        let (mut settled, recent): (Vec<_>, Vec<_>) =
            (0..runs.len()).partition(|&run| runs[run].layer == SETTLED);
        for layer in recent.chunk_by(|&left, &right| runs[left].layer == runs[right].layer) {
            planner.layers.push(planner.group(layer.iter().copied()));
        }

        settled.sort_by_key(|&run| runs[run].times.first);
        for run in settled {
            let overlapping = planner.windows.pop_if(|window| window.times.overlaps(runs[run].times));
            let members = overlapping.into_iter().flat_map(|window| window.runs).chain([run]);
            planner.windows.push(planner.group(members));
        }
        planner
    }

    /// Returns the most urgent action for which there is space. `latest` is the target of the last merge.
    pub(crate) fn plan(mut self, latest: &Target, is_temporary: bool) -> Option<Plan> {
        let unfinished = self.group((0..self.runs.len()).filter(|&run| self.runs[run].role == Role::Input));
        if !unfinished.runs.is_empty() && !self.is_corrupt(&unfinished) {
            if self.fits(&unfinished, latest.reclaims) {
                return Some(Plan::Resume);
            }
            // Abandoning a merge wastes work, which only freeing space justifies.
            self.space.merge_bytes = 0;
        }

        if is_temporary {
            return self.merge_layers();
        }

        self.drop_expired()
            .or_else(|| self.windows.iter().find_map(|window| self.merge_window(window)))
            .or_else(|| self.join_windows())
            .or_else(|| self.settle())
            .or_else(|| self.merge_layers())
    }

    /// Rewrites a run with many expired bytes, if dropping whole files has left too many.
    fn drop_expired(&self) -> Option<Plan> {
        let Size { bytes, expired_bytes, .. } = self.total;
        if expired_bytes <= (bytes / EXPIRED_DIVISOR).max(self.sizes.negligible_bytes().min(bytes)) {
            return None;
        }

        let mut runs: Vec<_> =
            self.runs.iter().enumerate().filter(|(_, run)| run.size.expired_bytes > 0).collect();
        runs.sort_by_key(|(_, run)| Reverse(run.size.expired_bytes));
        runs.into_iter()
            .find_map(|(position, run)| self.start(&self.group([position]), run.layer, Vec::new(), true))
    }

    /// Splits a window that is too large, or reduces its deltas.
    fn merge_window(&self, window: &Group) -> Option<Plan> {
        let deltas = self.group(window.runs[1..].iter().copied());
        let reclaims = window.size.tombstones > window.size.entries / TOMBSTONE_DIVISOR;
        let has_large_deltas = deltas.size.bytes > window.size.bytes / DELTA_DIVISOR
            || deltas.size.entries > window.size.entries / DELTA_DIVISOR;
        let is_oversized = window.size.bytes > self.window_bytes / 4 * 9 && window.times.width() > 0;

        if (reclaims || has_large_deltas || is_oversized) && !self.is_corrupt(window) {
            let cuts = self.window_cuts(window);
            if reclaims || has_large_deltas || !cuts.is_empty() {
                return self.start(window, SETTLED, cuts, reclaims);
            }
        }

        // Small deltas are cheap to rewrite, so they are merged sooner.
        let deltas_max = if deltas.size.bytes < window.size.bytes / 16 { 1 } else { 2 };
        if deltas.runs.len() > deltas_max { self.start(&deltas, SETTLED, Vec::new(), false) } else { None }
    }

    /// Merges the smallest neighbors among the windows that the tree has outgrown.
    fn join_windows(&self) -> Option<Plan> {
        let bytes_max = if self.windows.len() > WINDOWS_HIGH {
            2 * self.window_bytes
        } else {
            self.sizes.negligible_bytes()
        };
        let is_eligible = |pair: &&[Group]| {
            let larger = &pair[usize::from(pair[1].size.bytes > pair[0].size.bytes)];
            let is_close = pair[0].times.union(pair[1].times).width() / 8 <= larger.times.width();
            self.windows.len() > WINDOWS_MAX || is_close && bytes_of(pair) <= bytes_max
        };

        let is_intact = |pair: &&[Group]| !pair.iter().any(|window| self.is_corrupt(window));
        let pair = self
            .windows
            .windows(2)
            .filter(is_eligible)
            .filter(is_intact)
            .min_by_key(|pair| bytes_of(pair))?;
        self.start(&self.union(pair), SETTLED, Vec::new(), false)
    }

    /// Moves the oldest layers into windows.
    fn settle(&self) -> Option<Plan> {
        let all = self.union(&self.layers);
        let reclaims = all.size.tombstones > self.total.entries / TOMBSTONE_DIVISOR;
        let inputs = if reclaims || all.size.bytes >= 3 * self.window_bytes {
            all
        } else {
            // The newest layer stays apart, because queries for recent times are the most common.
            let mut oldest = (1..self.layers.len()).map(|count| &self.layers[..count]);
            self.union(oldest.find(|layers| bytes_of(layers) >= self.window_bytes)?)
        };

        let mut cuts = self.window_cuts(&inputs);
        cuts.retain(|&cut| !self.windows.iter().any(|window| window.times.is_divided_by(cut)));
        for (index, window) in self.windows.iter().enumerate() {
            // Entries between two windows that almost touch extend the earlier one.
            let [start, end] = window.times.edges();
            let next = self.windows.get(index + 1);
            let is_touching =
                next.is_some_and(|next| next.times.first.abs_diff(end) < window.times.width() / 8);
            cuts.push(start);
            cuts.extend((!is_touching).then_some(end));
        }
        self.start(&inputs, SETTLED, cuts, reclaims)
    }

    /// Merges consecutive layers, except for the newest.
    fn merge_layers(&self) -> Option<Plan> {
        let intact = self.layers.rsplit(|layer| self.is_corrupt(layer)).next()?;
        let (_, older) = intact.split_last()?;

        // A rewrite must at least triple the size of an entry's layer, which bounds the number of rewrites.
        let is_balanced = |layers: &&[Group]| {
            let bytes = bytes_of(layers);
            bytes < self.sizes.negligible_bytes() || layers.iter().all(|layer| layer.size.bytes <= bytes / 3)
        };

        let lengths = (FANOUT..=older.len().min(2 * LAYERS_MAX)).rev();
        let layers = match lengths.flat_map(|length| older.windows(length)).find(is_balanced) {
            Some(layers) => layers,
            None if intact.len() > LAYERS_MAX => {
                older.windows(FANOUT / 2).min_by_key(|layers| bytes_of(layers))?
            }
            None => return None,
        };

        let inputs = self.union(layers);
        let cuts = self.distribution(&inputs).outlier_cuts(self.sizes.negligible_bytes());
        self.start(&inputs, self.runs[inputs.runs[0]].layer, cuts, false)
    }

    fn window_cuts(&self, group: &Group) -> Vec<i64> {
        let distribution = self.distribution(group);
        let mut cuts = distribution.outlier_cuts(self.sizes.negligible_bytes());
        cuts.extend(distribution.even_cuts(self.window_bytes));
        cuts.retain(|&cut| group.times.is_divided_by(cut));
        cuts
    }

    fn start(&self, inputs: &Group, layer: u64, mut cuts: Vec<i64>, reclaims: bool) -> Option<Plan> {
        cuts.sort_unstable();
        (self.fits(inputs, reclaims) && !self.is_corrupt(inputs))
            .then(|| Plan::Start(inputs.runs.clone(), Target { layer, cuts, reclaims }))
    }

    fn is_corrupt(&self, group: &Group) -> bool {
        let mut parts = group.runs.iter().flat_map(|&run| self.runs[run].parts.iter());
        parts.any(|part| part.table.file.is_corrupt.load(Relaxed))
    }

    /// Returns whether the disk has space for one step of a merge.
    fn fits(&self, inputs: &Group, reclaims: bool) -> bool {
        let Size { entries, tombstones, file_bytes, .. } = inputs.size;
        let surviving = entries.saturating_sub(2 * tombstones) as f64 / entries.max(1) as f64;
        let step_bytes = self.sizes.file_bytes.min((file_bytes as f64 * surviving) as u64);
        step_bytes < if reclaims { self.space.reclaim_bytes } else { self.space.merge_bytes }
    }

    fn distribution(&self, group: &Group) -> Distribution {
        Distribution::new(
            group.runs.iter().flat_map(|&run| self.runs[run].parts.iter()).flat_map(Part::samples),
        )
    }

    fn group(&self, runs: impl IntoIterator<Item = usize>) -> Group {
        let mut runs = Vec::from_iter(runs);
        runs.sort_unstable();
        let times = runs.iter().map(|&run| self.runs[run].times).fold(Span::default(), Span::union);
        Group { times, size: runs.iter().map(|&run| self.runs[run].size).sum(), runs }
    }

    fn union(&self, groups: &[Group]) -> Group {
        self.group(groups.iter().flat_map(|group| group.runs.iter().copied()))
    }
}

fn bytes_of(groups: &[Group]) -> u64 {
    groups.iter().map(|group| group.size.bytes).sum()
}
