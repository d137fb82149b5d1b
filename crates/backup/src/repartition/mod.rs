//! Redistributes a recovered database over another number of partitions, for `tollgate restore --partitions`,
//! and reduces it to the keys of one cell, for `--cell`.
//!
//! Tables are copied one at a time. Rows of the disk tier are streamed, and written to new data files as they
//! accumulate. The result is one snapshot per partition and an empty log. Anything that cannot be carried
//! over exactly is either an error or counted in a warning.

mod decisions;
mod homes;
mod producers;
mod split;
mod streams;
#[cfg(test)]
mod tests;
mod topics;

use crate::{Progress, offline, target::make_directory};
use anyhow::{Result, anyhow, bail};
use std::{collections::BTreeMap, path::Path};
use tollgate_cluster::replica::{FOUNDING_INDEX, Position};
use tollgate_engine::partition::Partition;
use tollgate_procedures::builtin::{
    cell, lake, replies,
    tables::{TollgateGroupsRef, TollgateRepliesRef},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    cell::CellMap,
    derived::{BACKFILLS, PENDING_DEPLOYMENTS},
    record::{column_value, decode_row},
    ring::Ring,
    row::RowRef,
    value::Value,
};
use tollgate_storage::{
    Store, WriteError, dynamic,
    tier::{Direction, DiskError},
};

/// The total size of newly copied rows at which the largest partition moves its share to disk.
const BUFFER_BYTES: usize = 32 << 20;

/// The options for changing the partition count, or the keys that a database holds.
#[derive(Clone, Copy, Debug)]
pub struct Repartition<'a> {
    pub partitions: u16,
    /// Whether to keep one of several decisions that have the same ID and new partition, instead of failing.
    pub drops_duplicate_ids: bool,
    /// The cell whose keys to keep. If `None`, all keys are kept.
    pub cell: Option<&'a CellMap>,
}

/// A function that moves the rows of a partition's tiered tables to disk.
type Spill<'a> = &'a dyn Fn(u16, &mut Store) -> Result<()>;

impl Repartition<'_> {
    /// Writes the snapshots and the log to `data_dir`, and returns the warnings.
    pub(crate) fn run(
        self,
        old: &[Partition],
        data_dir: &Path,
        progress: &mut dyn Progress,
    ) -> Result<Vec<String>> {
        make_directory(&data_dir.join("snapshots"))?;
        let directory = offline::snapshots(data_dir);
        let sources: Vec<_> = old.iter().map(Partition::store).collect();
        directory.tier.select(offline::tiered_tables(&sources), 0);

        let spill = |partition, store: &mut Store| directory.tier.spill(partition, store);
        let (stores, warnings) = DiskError::catch(|| self.redistribute(&sources, &spill, progress))??;

        let timestamp_us = old.iter().map(Partition::last_timestamp_us).max().unwrap_or(0);
        let position = Position { index: FOUNDING_INDEX + 1, term: 1 };
        for (partition, store) in (0..).zip(stores) {
            offline::write_snapshot(&directory, partition, &store, position, timestamp_us)?;
        }

        offline::start_log(data_dir, position)?;
        Ok(warnings)
    }

    fn redistribute(
        self,
        sources: &[&Store],
        spill: Spill<'_>,
        progress: &mut dyn Progress,
    ) -> Result<(Vec<Store>, Vec<String>)> {
        let catalog = sources[0].catalog();
        if lake::is_exporting_history(sources[0]) {
            bail!(
                "a Parquet export is still writing its history, which it would repeat in other partitions; \
                 restore without --partitions or a cell, let the export finish, and take a new backup"
            );
        }

        let tables = || (0..).zip(&catalog.tables).filter(|(_, table)| !table.is_view());
        let rows = |id| sources.iter().map(|store| store.count(id)).sum::<u64>();
        progress.begin_rows("moving", tables().map(|(id, _)| rows(id)).sum());

        let mut mover = Mover {
            catalog,
            sources,
            old_ring: &Ring::new(sources.len() as u16),
            ring: &Ring::new(self.partitions).in_cell(self.cell.cloned()),
            targets: (0..self.partitions).map(|_| Store::new(catalog.clone())).collect(),
            buffered: vec![0; usize::from(self.partitions)],
            spill,
            progress,
            warnings: BTreeMap::new(),
        };

        mover.begin_cell()?;
        for (id, table) in tables().filter(|(id, _)| rows(*id) > 0) {
            mover.table(id, table)?;
        }
        mover.decisions(self.drops_duplicate_ids)?;
        mover.totals()?;
        mover.streams()?;
        mover.topics()?;
        mover.producers()?;

        let warnings = mover.warnings.iter().map(|(what, count)| format!("{what}: {count}"));
        Ok((mover.targets, warnings.collect()))
    }
}

/// The state of a redistribution. *Sources* are the old partitions, and *targets* are the new ones.
struct Mover<'a> {
    catalog: &'a Catalog,
    sources: &'a [&'a Store],
    old_ring: &'a Ring,
    ring: &'a Ring,
    targets: Vec<Store>,
    /// The bytes that each target has received since it was last spilled.
    buffered: Vec<usize>,
    spill: Spill<'a>,
    progress: &'a mut dyn Progress,
    /// The number of affected items for each warning.
    warnings: BTreeMap<String, u64>,
}

/// Returns the target of a row by its partitioning column. A row without one stays with the other rows of
/// its source.
fn target_of(ring: &Ring, table: &TableDef, source: usize, row: RowRef<'_>) -> usize {
    let by_key =
        table.partition_column.and_then(|key| ring.partition_of_value(&column_value(table, row, key)));
    by_key.map_or(source % usize::from(ring.partitions()), usize::from)
}

impl Mover<'_> {
    /// Returns whether a derived table awaits its backfill. An entity copy must be empty when that starts.
    fn is_incomplete(&self, id: TableId) -> bool {
        self.catalog
            .find(BACKFILLS)
            .is_some_and(|backfills| self.sources[0].find_int(backfills, id.into()).is_some())
    }

    /// Copies a table, unless another module is responsible for it.
    fn table(&mut self, id: TableId, table: &TableDef) -> Result<()> {
        let name = table.name.as_str();
        let ring = self.ring;
        let all = self.targets.len();
        match name {
            _ if table.is_stream() || table.decision_table().is_some() => Ok(()),
            _ if table.copy_source().is_some() && self.is_incomplete(id) => Ok(()),
            _ if self.needs_rebuild(table) => self.restart_backfill(Value::Integer(id.into())),
            _ if table.partition_column.is_some() => self.each_row(name, |mover, _, source, row| {
                if !mover.keeps_row(table, row) {
                    return Ok(());
                }
                mover.insert(target_of(ring, table, source, row), id, row)
            }),
            // See `Mover::begin_cell`.
            cell::TABLE => Ok(()),
            "TOLLGATE_DELIVERIES" if !self.is_heir() => Ok(()),
            _ if self.catalog.is_replicated(id) => self.route(name, |_, _| 0),
            "TOLLGATE_BACKLOG_ENTRIES"
            | "TOLLGATE_DECLARATIONS"
            | "TOLLGATE_IMPORT_CLOCKS"
            | "TOLLGATE_JOURNALED" => self.copy_to_all(name),
            "TOLLGATE_COUNTERS" => self.counters(table),
            // A queue may start before its first timer.
            "TOLLGATE_TIMER_QUEUES" => self.each_row(name, |mover, _, _, row| {
                let values = [column_value(table, row, 0), Value::Timestamp(0)];
                (0..all).try_for_each(|target| mover.upsert(target, id, &values))
            }),
            "TOLLGATE_LAYOUTS" => self.each_row(name, |mover, _, _, row| {
                let values = decode_row(table, row);
                (0..all).try_for_each(|target| mover.upsert(target, id, &values))
            }),
            "TOLLGATE_TOPICS"
            | "TOLLGATE_SCHEMAS"
            | "TOLLGATE_RULESETS"
            | "TOLLGATE_DEPLOYMENTS"
            | PENDING_DEPLOYMENTS
            | "TOLLGATE_DRAFTS"
            | "TOLLGATE_FORMER_ENTRIES"
            | "TOLLGATE_RUNS"
            | "TOLLGATE_ACCOUNTS"
            | "TOLLGATE_DATA_KEY"
            | "TOLLGATE_WEBHOOKS"
            | "TOLLGATE_DELIVERIES"
            | "TOLLGATE_IMPORTS"
            | "TOLLGATE_IMPORT_EPOCHS"
            | "TOLLGATE_IMPORT_OFFSETS"
            | "TOLLGATE_LAKES"
            | "TOLLGATE_MODELS"
            | "TOLLGATE_MODEL_CHUNKS" => self.route(name, |_, _| 0),
            "TOLLGATE_GROUPS" => self.route(name, |_, row| {
                ring.partition_of_bytes(TollgateGroupsRef::from(row).group_id().as_bytes()).into()
            }),
            // Cases move with their decisions.
            "TOLLGATE_CASES" | "TOLLGATE_CASE_COUNTS" | "TOLLGATE_COMMENTS" | "TOLLGATE_COMMENT_WORDS" => {
                Ok(())
            }
            // See `Mover::totals`.
            "TOLLGATE_INDEXER"
            | "TOLLGATE_RELABELED"
            | "TOLLGATE_SEARCH_BLOCKS"
            | "TOLLGATE_TOTALS"
            | "TOLLGATE_ROLLUPS"
            | "TOLLGATE_TALLIES"
            | "TOLLGATE_KEY_BLOCKS"
            | "TOLLGATE_KEY_INDEXER" => Ok(()),
            // The daily budget is split by partition, so it starts over.
            "TOLLGATE_CONTROL_DRAWS" => Ok(()),
            replies::PLAIN | replies::PROTECTED => self.route(name, |_, row| {
                replies::partition_of(ring, TollgateRepliesRef::from(row).hash()).into()
            }),
            "TOLLGATE_SESSIONS" => self.sessions(table),
            // Cursors refer to the old partitions, so a backfill starts over.
            BACKFILLS => {
                self.each_row(name, |mover, _, _, row| mover.restart_backfill(column_value(table, row, 0)))
            }
            "TOLLGATE_REBASES" => self.each_row(name, |mover, _, _, row| {
                let values = [column_value(table, row, 0), Value::Null];
                (0..all).try_for_each(|target| mover.upsert(target, id, &values))
            }),
            _ if [decisions::TABLES, producers::TABLES, streams::TABLES, topics::TABLES]
                .concat()
                .contains(&name) =>
            {
                Ok(())
            }
            _ => {
                bail!("cannot redistribute the unknown system table {name}; use a newer version of tollgate")
            }
        }
    }

    /// Calls `visit` with the table's ID, the source and the row, for each row of a table if it exists.
    fn each_row(
        &mut self,
        table: &str,
        mut visit: impl FnMut(&mut Self, TableId, usize, RowRef<'_>) -> Result<()>,
    ) -> Result<()> {
        let Some(id) = self.catalog.find(table) else { return Ok(()) };
        for (source, store) in self.sources.iter().enumerate() {
            for row in store.reader(id).rows(Direction::Forward) {
                visit(self, id, source, row.row())?;
                self.progress.add(1);
            }
        }

        Ok(())
    }

    fn route(&mut self, table: &str, target_of: impl Fn(usize, RowRef<'_>) -> usize) -> Result<()> {
        self.each_row(table, |mover, id, source, row| mover.insert(target_of(source, row), id, row))
    }

    /// Copies the rows of source 0 to every target.
    fn copy_to_all(&mut self, table: &str) -> Result<()> {
        self.each_row(table, |mover, id, source, row| match source {
            0 => (0..mover.targets.len()).try_for_each(|target| mover.insert(target, id, row)),
            _ => Ok(()),
        })
    }

    /// Copies the highest value of each counter to all targets, because some are read in every partition.
    fn counters(&mut self, table: &TableDef) -> Result<()> {
        self.each_row(&table.name, |mover, id, _, row| {
            let values = decode_row(table, row);
            let known = dynamic::find(&mover.targets[0], id, &values[..1])?;
            if known.is_some_and(|known| known[1].as_integer() >= values[1].as_integer()) {
                return Ok(());
            }

            (0..mover.targets.len()).try_for_each(|target| mover.upsert(target, id, &values))
        })
    }

    /// Copies the responses that release 0.1.0 has stored. The server searches all partitions for them, so
    /// each can go to any target that does not have its key yet.
    fn sessions(&mut self, table: &TableDef) -> Result<()> {
        let all = self.targets.len();
        self.each_row(&table.name, |mover, id, source, row| {
            let values = decode_row(table, row);
            for target in (source..source + all).map(|target| target % all) {
                match dynamic::find(&mover.targets[target], id, &values[..1])? {
                    None => return mover.insert(target, id, row),
                    Some(found) if found == values => return Ok(()),
                    Some(_) => {}
                }
            }

            mover.warn("idempotency keys whose responses were dropped; do not retry their calls", 1);
            Ok(())
        })
    }

    fn insert(&mut self, target: usize, table: TableId, row: RowRef<'_>) -> Result<()> {
        let Some(duplicate) = self.insert_unique(target, table, row)? else { return Ok(()) };
        let values = decode_row(self.catalog.table(table), row);
        bail!(
            "{}: the row ({:.200}) conflicts with a row of another partition; change one of them and take a \
             new backup",
            duplicate.message(self.catalog),
            Vec::from_iter(values.iter().map(Value::to_string)).join(", ")
        )
    }

    /// Inserts a row, or returns the error for the unique constraint that it violates.
    fn insert_unique(
        &mut self,
        target: usize,
        table: TableId,
        row: RowRef<'_>,
    ) -> Result<Option<WriteError>> {
        match self.targets[target].insert(table, row) {
            Ok(()) => self.commit(target).map(|()| None),
            Err(error @ WriteError::Duplicate { .. }) => Ok(Some(error)),
            Err(error) => Err(anyhow!(error.message(self.catalog))),
        }
    }

    fn upsert(&mut self, target: usize, table: TableId, values: &[Value]) -> Result<()> {
        dynamic::upsert(&mut self.targets[target], table, values, &[], 0)?;
        self.commit(target)
    }

    /// Discards the undo records and effects of a write, and keeps the buffered rows within their limit.
    fn commit(&mut self, target: usize) -> Result<()> {
        let store = &mut self.targets[target];
        store.release_to(store.mark());
        self.buffered[target] += store.take_effects().len();
        if self.buffered.iter().sum::<usize>() > BUFFER_BYTES {
            let largest = (0..self.targets.len()).max_by_key(|index| self.buffered[*index]).unwrap_or(target);
            (self.spill)(largest as u16, &mut self.targets[largest])?;
            self.buffered[largest] = 0;
        }

        Ok(())
    }

    fn warn(&mut self, what: &str, count: u64) {
        if count > 0 {
            *self.warnings.entry(what.to_string()).or_default() += count;
        }
    }
}
