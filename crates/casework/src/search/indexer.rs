//! The indexer's transaction, which applies label changes, folds in new decisions and repairs stale blocks.

use super::{
    blocks::{self, Block},
    cells::{self, Cells, MINUTE_US},
    filter::{EARLIEST_US, LATEST_US},
    keys,
    partition::{LOOKUP_WORK, Partition, Progress},
    terms::Terms,
    totals,
};
use std::ops::Range;
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        table_ids_in,
        tables::{Tables, TollgateIndexer, TollgateRelabeled, TollgateRelabeledRef, TollgateTotalsRef},
    },
    system_call::system_call,
    transaction::Tx,
};
use tollgate_rules::{
    Policies, Policy,
    model::DecisionId,
    runtime::{retention, stored_decision::DecisionHeader, system_tables::id_of},
};
use tollgate_schema::decision_tables::DecisionRow;
use tollgate_storage::{Store, tier::Direction};

/// The usual value of [`IndexStep::work`].
pub const STEP_WORK: u32 = 2048;
/// The number of blocks of height 0 that a full step writes.
const BLOCKS_PER_STEP: u32 = 8;
/// The factor by which a step may exceed its work to finish the decisions with one timestamp.
const TIES_FACTOR: u32 = 8;
/// The cost of updating a row of totals or a block.
const WRITE_WORK: u32 = 32;

system_call! {
    /// Advances the index of a partition, and returns whether more remains to be done.
    IndexStep("@IndexDecisions") -> bool {
        /// The approximate number of decisions to read.
        work: u32,
    }
}

system_call! {
    /// Only advances the watermark, for which expiry waits, and returns whether more remains. Unlike a full
    /// step, it reads no old decisions and is admitted when memory or disk space is short.
    CountStep("@CountDecisions") -> bool {
        work: u32,
    }
}

pub(super) fn count(
    policies: &Policies,
    tx: &mut Tx<'_>,
    CountStep { work }: CountStep,
) -> Result<bool, Abort> {
    let before = Partition::new(tx).progress();
    let now_us = tx.now_us();
    let block_size = i64::from(work / BLOCKS_PER_STEP);
    let mut fold = Fold::new(policies, before.clone(), Some(block_size));

    let rest = fold.decisions(Partition::new(tx), before.watermark_us..now_us, work)?;
    let applied = Vec::from_iter(queued(Partition::new(tx), before.watermark_us..rest.unwrap_or(now_us)));
    dequeue(tx, &applied)?;

    let mut tallies = Vec::new();
    for tally in Partition::new(tx).tallies() {
        fold.cells.extend(cells::of_tally(tally));
        tallies.push(tally.id());
    }
    for id in tallies {
        tx.tollgate_tallies().delete(id)?;
    }

    blocks::store(tx, &fold.blocks, block_size)?;
    totals::store_minutes(tx, &fold.cells)?;
    if let Some(last) = fold.blocks.last() {
        let started_us = before.started_us.min(now_us);
        save(tx, &Progress { started_us, watermark_us: last.times.end, ..before })?;
    }

    Ok(rest.is_some())
}

pub(super) fn step(
    policies: &Policies,
    tx: &mut Tx<'_>,
    IndexStep { work }: IndexStep,
) -> Result<bool, Abort> {
    let before = Partition::new(tx).progress();
    let block_size = i64::from(work / BLOCKS_PER_STEP);
    let mut fold = Fold::new(policies, before.clone(), Some(block_size));

    let counted = EARLIEST_US..before.watermark_us;
    let (applied, has_more_labels) = fold.label_changes(Partition::new(tx), counted, work / WRITE_WORK)?;
    dequeue(tx, &applied)?;
    blocks::amend(tx, &fold.amendments)?;
    for at_us in &fold.late_us {
        keys::record_import(tx, *at_us)?;
    }
    totals::store_minutes(tx, &fold.cells)?;

    let has_more_decisions = count(policies, tx, CountStep { work })?;
    let has_more_keys = keys::step(policies, tx, before.watermark_us, work)?;

    let mut progress = Partition::new(tx).progress();
    if !has_more_decisions && !before.stale.is_empty() {
        let mut repair = Fold::new(policies, before.clone(), Some(block_size));
        let rest = repair.decisions(Partition::new(tx), before.stale.clone(), work)?;
        blocks::store(tx, &repair.blocks, block_size)?;
        progress.stale = rest.map_or(Progress::NONE.stale, |rest_us| rest_us..before.stale.end);
        save(tx, &progress)?;
    }

    // This is the only background scan of decisions, and it runs after every schema change and failover.
    let is_rebasing = retention::rebase_step(policies, tx, (work / LOOKUP_WORK) as usize)?;

    Ok(is_rebasing || has_more_labels || has_more_decisions || has_more_keys || !progress.stale.is_empty())
}

/// Brings the totals up to date with a decision that this transaction deletes, because no later step can.
/// The event's row must still exist, as it holds the label.
pub fn count_before_delete(policies: &Policies, tx: &mut Tx<'_>, id: &DecisionId) -> Result<(), Abort> {
    let partition = Partition::new(tx);
    let Some(row) = partition.decision(id) else { return Ok(()) };
    let decision = DecisionRow(row.row());
    let is_counted = decision.at() < partition.progress().watermark_us
        || DecisionHeader::from_row(decision, partition.store)?.extras()?.import.is_some();
    let counted_label =
        tx.read().tollgate_relabeled().get(id, decision.at()).map(|change| change.was_fraud());
    if is_counted && counted_label.is_none() {
        return Ok(());
    }

    let mut entry = partition.entry(policies, decision)?;
    let mut cells = Cells::default();
    if entry.load_label(partition.store)? == 0 && is_counted {
        return Ok(());
    }
    if is_counted {
        cells.count(&entry, counted_label.flatten().map(|flag| flag != 0), -1);
    }
    cells.count(&entry, entry.is_fraud(), 1);

    drop(entry);
    totals::store_minutes(tx, &cells)
}

fn save(tx: &mut Tx<'_>, progress: &Progress) -> Result<(), Abort> {
    tx.tollgate_indexer().upsert(TollgateIndexer {
        id: 0,
        started_us: progress.started_us,
        watermark_us: progress.watermark_us,
        stale_from_us: progress.stale.start,
        stale_to_us: progress.stale.end,
    })?;

    Ok(())
}

/// Returns the queued label changes of the decisions in a time range.
fn queued(partition: Partition<'_>, times: Range<i64>) -> impl Iterator<Item = ChangeKey> {
    partition.rows(TollgateRelabeled::ID, None, times, Direction::Forward).map(|row| {
        let row = TollgateRelabeledRef::from(row.row());
        (id_of(row.id()), row.at())
    })
}

fn dequeue(tx: &mut Tx<'_>, changes: &[ChangeKey]) -> Result<(), Abort> {
    for (id, at_us) in changes {
        tx.tollgate_relabeled().delete(id, *at_us)?;
    }
    Ok(())
}

/// Adds imported events to the totals. Their times can be before the watermark, so no step counts them.
pub fn count_imports(policies: &Policies, tx: &mut Tx<'_>, ids: &[DecisionId]) -> Result<(), Abort> {
    let partition = Partition::new(tx);
    let mut cells = Cells::default();
    for row in ids.iter().filter_map(|id| partition.decision(id)) {
        let mut entry = partition.entry(policies, DecisionRow(row.row()))?;
        entry.load_label(partition.store)?;
        cells.count(&entry, entry.is_fraud(), 1);
    }

    totals::store_minutes(tx, &cells)
}

/// Notifies the indexer of an imported event, whose time can be before the watermark.
pub fn record_import(policy: &Policy, tx: &mut Tx<'_>, at_us: i64) -> Result<(), Abort> {
    policy.stats.record_revision();
    let progress = Partition::new(tx).progress();
    if at_us >= progress.watermark_us {
        return Ok(());
    }

    keys::record_import(tx, at_us)?;
    if progress.stale.contains(&at_us) {
        return Ok(());
    }

    let old = if progress.stale.is_empty() { at_us..at_us } else { progress.stale.clone() };
    save(tx, &Progress { stale: old.start.min(at_us)..old.end.max(at_us + 1), ..progress })
}

/// The changes that a part of a partition's backlog makes to its totals and blocks.
pub(super) struct Fold<'a> {
    policies: &'a Policies,
    progress: Progress,
    /// The number of decisions per block, or `None` to compute only totals.
    block_size: Option<i64>,
    pub(super) cells: Cells,
    /// The time after the last decision that is counted. Unlike imports, decisions are never in the future.
    counted_us: i64,
    blocks: Vec<Block>,
    /// The times and new terms of relabeled decisions.
    amendments: Vec<(i64, Terms)>,
    /// The times of those among them that were stored only when they were labeled.
    late_us: Vec<i64>,
}

impl<'a> Fold<'a> {
    pub(super) fn new(policies: &'a Policies, progress: Progress, block_size: Option<i64>) -> Fold<'a> {
        Fold {
            policies,
            counted_us: progress.watermark_us,
            progress,
            block_size,
            cells: Cells::default(),
            blocks: vec![],
            amendments: vec![],
            late_us: vec![],
        }
    }

    /// Adds the oldest decisions in `times`. Returns the start of the remainder if `work_max` is not enough.
    pub(super) fn decisions(
        &mut self,
        partition: Partition<'_>,
        times: Range<i64>,
        work_max: u32,
    ) -> Result<Option<i64>, Abort> {
        let mut work = 0;
        let mut end_us = times.start;
        let tracked_us = self.progress.started_us.max(self.progress.watermark_us);
        for row in partition.decisions(&times, Direction::Forward) {
            let row = DecisionRow(row.row());
            let is_tie = row.at() < end_us;
            let limit = if is_tie { work_max * TIES_FACTOR } else { work_max };
            if work >= limit {
                // Only imports have this many equal timestamps. They are already counted, and searches
                // scan them.
                if let Some(block) = self.blocks.last_mut() {
                    block.terms.is_saturated = is_tie;
                }
                return Ok(Some(end_us));
            }

            let mut entry = partition.entry(self.policies, row)?;
            let is_imported = entry.outline.is_imported;
            let counted_label = partition.label_before_change(row);
            let may_have_label = counted_label.is_some()
                || if is_imported { self.block_size.is_some() } else { row.at() < tracked_us };

            work += 1;
            if may_have_label {
                work += entry.load_label(partition.store)?;
            }

            // An import has counted its event with the label that it had then.
            if let Some(was_fraud) = counted_label.filter(|_| is_imported) {
                self.cells.count(&entry, was_fraud, -1);
            }
            if !is_imported || counted_label.is_some() {
                self.cells.count(&entry, entry.is_fraud(), 1);
            }

            if let Some(size) = self.block_size {
                if row.at() / MINUTE_US != end_us / MINUTE_US {
                    work += LOOKUP_WORK;
                }
                if self.blocks.last().is_none_or(|block| block.decisions >= size && !is_tie) {
                    self.blocks.push(Block { times: end_us..end_us, ..Block::default() });
                }

                let block = self.blocks.last_mut().expect("a block was added");
                block.times.end = row.at() + 1;
                block.ttl_base_us = block.ttl_base_us.max(row.ttl_base());
                block.decisions += 1;
                block.terms.add(&entry);
            }

            end_us = row.at() + 1;
            if !is_imported {
                self.counted_us = end_us;
            }
        }

        Ok(None)
    }

    /// Adds up to `limit` label changes of decisions that are already counted. Returns their keys,
    /// and whether more remain.
    pub(super) fn label_changes(
        &mut self,
        partition: Partition<'_>,
        times: Range<i64>,
        limit: u32,
    ) -> Result<(Vec<ChangeKey>, bool), Abort> {
        let mut changes = partition.rows(TollgateRelabeled::ID, None, times, Direction::Forward);
        let mut keys = Vec::new();
        for change in changes.by_ref().take(limit.max(1) as usize) {
            let change = TollgateRelabeledRef::from(change.row());
            keys.push((id_of(change.id()), change.at()));

            let row = partition.decision(change.id());
            let row = row.as_ref().map(|row| DecisionRow(row.row()));
            let Some(row) = row.filter(|row| row.at() == change.at()) else { continue };
            let mut entry = partition.entry(self.policies, row)?;
            if entry.load_label(partition.store)? > 0 {
                self.cells.count(&entry, change.was_fraud().map(|flag| flag != 0), -1);
                self.cells.count(&entry, entry.is_fraud(), 1);
            }

            if entry.outline.is_from_row {
                self.late_us.push(row.at());
            }
            if self.block_size.is_some() {
                let mut terms = Terms::default();
                terms.add(&entry);
                self.amendments.push((row.at(), terms));
            }
        }

        Ok((keys, changes.next().is_some()))
    }
}

/// The primary key of `TOLLGATE_RELABELED`.
type ChangeKey = (DecisionId, i64);

/// A function that makes a small change to one of the new partitions.
pub type Change<'a> = &'a dyn Fn(&mut Tx<'_>) -> Result<(), Abort>;

/// Carries the totals over to another number of partitions, whose blocks the indexer then rebuilds. `apply`
/// must run a change in the partition with the given number.
pub fn repartition<E: From<Abort>>(
    policies: &Policies,
    sources: &[&Store],
    targets: usize,
    mut apply: impl FnMut(usize, Change<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let tables = &table_ids_in(sources[0].catalog());
    let sources: Vec<_> = sources.iter().map(|store| Partition { store, tables }).collect();
    if sources.iter().all(|source| source.store.count(tables[usize::from(TollgateIndexer::ID)]) == 0) {
        return Ok(());
    }

    let mut end_us = EARLIEST_US;
    for (source, target) in sources.into_iter().zip((0..targets).cycle()) {
        for width_us in totals::WIDTHS_US {
            for row in totals::rows(source, width_us, EARLIEST_US..LATEST_US) {
                let cells = cells::decode(TollgateTotalsRef::from(row.row()).cells())?;
                apply(target, &|tx| totals::store(tx, width_us, &cells))?;
            }
        }

        // The new partitions mix the decisions of the old ones, so all must be counted up to the same time.
        let mut fold = Fold::new(policies, source.progress(), None);
        let watermark_us = fold.progress.watermark_us;
        fold.label_changes(source, EARLIEST_US..watermark_us, u32::MAX)?;

        fold.cells.extend(source.tallies().flat_map(cells::of_tally));

        let mut rest = Some(watermark_us);
        while let Some(from_us) = rest {
            rest = fold.decisions(source, from_us..LATEST_US, STEP_WORK)?;
            let cells = std::mem::take(&mut fold.cells);
            apply(target, &|tx| totals::store_minutes(tx, &cells))?;
        }

        end_us = end_us.max(fold.counted_us);
    }

    let progress = Progress { started_us: end_us, watermark_us: end_us, stale: EARLIEST_US..end_us };
    (0..targets).try_for_each(|target| apply(target, &|tx| save(tx, &progress)))
}
