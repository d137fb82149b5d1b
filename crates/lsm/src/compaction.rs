//! The execution of merges and purges.
//!
//! Both proceed in steps of about one file. Each step leaves a valid tree and releases the files that it has
//! consumed, so neither needs much free space, and a failure loses little work.

use crate::{
    Engine, TEMPORARY, Tree,
    block::COMPACTION_LEVEL,
    cursor::{CACHED_BLOCKS, Merge},
    is_corruption,
    plan::{LAYERS_MAX, Plan, Planner},
    run::{Part, Role, Run, may_hold},
    table_writer::{Output, Pacer},
    tree::Version,
};
use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tollgate_disk::WriteThrottle;
use tollgate_storage::tier::Scan;

/// The disk space that a compaction step may use.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The limit for merges that speed up reads.
    pub merge_bytes: u64,
    /// The limit for merges that free space.
    pub reclaim_bytes: u64,
}

/// The entries that a purge removes from the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    Expired,
    /// Expired, deleted and overwritten entries, and tombstones.
    All,
}

impl Engine {
    /// Makes all existing trees [need a purge](Tree::needs_purge).
    pub fn request_purge(&self, purge: Purge) {
        self.purges[purge as usize].fetch_add(1, Relaxed);
    }
}

impl Tree {
    /// Returns whether compaction has fallen so far behind that the writer should help.
    pub fn has_backlog(&self) -> bool {
        self.version().runs.chunk_by(|left, right| left.layer == right.layer).count() > 2 * LAYERS_MAX
    }

    /// Runs one step of compaction, which also applies to the trees derived from this one. Returns `false` if
    /// there is nothing to do in `space`, or if a related tree is being compacted or purged.
    pub fn compact(&self, space: Space, throttle: &mut WriteThrottle<'_>) -> io::Result<bool> {
        let Some(_guard) = self.family.compaction.try_lock() else { return Ok(false) };
        let mut version = Version::clone(&self.version());
        let planner = Planner::new(&version.runs, self.engine.sizes, space);
        let Some(plan) = planner.plan(&version.target, self.partition == TEMPORARY) else { return Ok(false) };

        if let Plan::Start(inputs, target) = plan {
            version.target = Arc::new(target);
            for (position, run) in version.runs.iter_mut().enumerate() {
                run.role = if inputs.contains(&position) { Role::Input } else { Role::Idle };
            }
        }

        let runs = self.merge_step(&version, &mut Pacer::start(throttle)?)?;
        self.publish(Version { runs, ..version });
        Ok(true)
    }

    /// Moves the lowest keys of the inputs to the outputs, and returns the resulting runs.
    fn merge_step(&self, version: &Version, pacer: &mut Pacer<'_>) -> io::Result<Vec<Run>> {
        let is_input = |run: &Run| run.role == Role::Input;
        let (older, rest) =
            version.runs.split_at(version.runs.iter().position(is_input).expect("a merge has inputs"));
        let mut merge =
            Merge::new(rest.iter().filter(|run| is_input(run)), &Scan::ALL, 0).expect("a run has files");
        let mut output = Output::new(&self.engine, self.partition, &version.target.cuts, COMPACTION_LEVEL)?;

        let next_key = loop {
            if !merge.advance()? {
                break None;
            }
            let entry = merge.entry();
            if output.is_full() {
                break Some(entry.key);
            }

            pacer.count(entry)?;
            if entry.value.is_some() || may_hold(older, entry.key) {
                output.push(entry)?;
            }
        };

        // The outputs precede the inputs, so those of earlier steps are among the older runs.
        let mut runs = older.to_vec();
        for (piece, parts) in
            output.finish(&self.engine.files.counters.compacted_bytes)?.into_iter().enumerate()
        {
            let role = Role::Output { piece };
            if let Some(run) = runs.iter_mut().find(|run| run.role == role) {
                *run = Run::new(run.layer, role, run.parts.iter().cloned().chain(parts))
                    .expect("a run has files");
            } else {
                runs.extend(Run::new(version.target.layer, role, parts));
            }
        }

        runs.extend(
            rest.iter()
                .filter_map(|run| if is_input(run) { run.starting_at(next_key?) } else { Some(run.clone()) }),
        );
        Ok(runs)
    }

    /// Returns whether the files may have entries that the latest request for a purge covers.
    pub fn needs_purge(&self, purge: Purge) -> bool {
        self.version().purged[purge as usize] < self.engine.purges[purge as usize].load(Relaxed)
    }

    /// Rewrites the files that have entries to purge, in this tree and in those derived from it.
    pub fn purge(&self, purge: Purge, throttle: &mut WriteThrottle<'_>) -> io::Result<()> {
        let _guard = self.family.compaction.lock();
        let request = self.engine.purges[purge as usize].load(Relaxed);
        let mut pacer = Pacer::start(throttle)?;
        let mut version = Version::clone(&self.version());

        // Older runs come first, so that a tombstone is dropped only after the entries that it hides.
        // Positions count from the end, because a rewrite can remove the current part or run.
        for later_runs in (0..version.runs.len()).rev() {
            let position = version.runs.len() - 1 - later_runs;
            for later_parts in (0..version.runs[position].parts.len()).rev() {
                let run = &version.runs[position];
                let index = run.parts.len() - 1 - later_parts;
                let newer = if purge == Purge::All { &version.runs[position + 1..] } else { &[] };
                let rewritten = match self.purge_part(&run.parts[index], newer, purge, &mut pacer) {
                    // A corrupt file expires as a whole, and must not hold up the others.
                    Err(error) if purge == Purge::Expired && is_corruption(&error) => None,
                    outcome => outcome?,
                };
                let Some(rewritten) = rewritten else { continue };

                let parts = [&run.parts[..index], &rewritten, &run.parts[index + 1..]].concat();
                let run = Run::new(run.layer, run.role, parts);
                version.runs.splice(position..=position, run);
                self.publish(version.clone());
            }
        }

        version.purged[purge as usize] = request;
        self.publish(version);
        Ok(())
    }

    /// Returns the replacement of a file, or `None` if it has nothing to purge.
    fn purge_part(
        &self,
        part: &Part,
        newer: &[Run],
        purge: Purge,
        pacer: &mut Pacer<'_>,
    ) -> io::Result<Option<Vec<Part>>> {
        let alone = Run::new(0, Role::Idle, [part.clone()]).expect("a run has files");
        let end = successor(part.last_key());
        let scan = Scan {
            from: part.first_key(),
            to: Some(&end),
            times: part.times.first..=part.times.last,
            ..Scan::ALL
        };

        let has_garbage = part.has_expired_entries()
            || part.from.is_some()
            || purge == Purge::All && part.table.footer.tombstones > 0
            || is_overridden(&alone, newer, &scan, pacer)?;
        if !has_garbage {
            return Ok(None);
        }

        let mut merge =
            Merge::new([&alone].into_iter().chain(newer), &scan, 0).expect("the part is selected");
        let mut output = Output::new(&self.engine, self.partition, &[], COMPACTION_LEVEL)?;
        while merge.advance()? {
            let entry = merge.entry();
            pacer.count(entry)?;
            if merge.run() == 0 && (entry.value.is_some() || purge == Purge::Expired) {
                output.push(entry)?;
            }
        }
        Ok(Some(output.finish(&self.engine.files.counters.compacted_bytes)?.concat()))
    }
}

/// Returns whether `run` has any of the keys that `scan` selects from `newer`.
fn is_overridden(run: &Run, newer: &[Run], scan: &Scan<'_>, pacer: &mut Pacer<'_>) -> io::Result<bool> {
    let Some(mut changes) = Merge::new(newer, scan, 0) else { return Ok(false) };
    while changes.advance()? {
        let change = changes.entry();
        pacer.count(change)?;

        let end = successor(change.key);
        let prefix = (change.prefix_len > 0).then(|| &change.key[..change.prefix_len]);
        let lookup = Scan { from: change.key, to: Some(&end), prefix, ..Scan::ALL };
        if let Some(mut found) = Merge::new([run], &lookup, CACHED_BLOCKS)
            && found.advance()?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the least key that is greater than `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
