//! Moves the retained rows of streams, the views over them, and the positions of their readers.
//!
//! Rows are merged by time and get offsets that the stream has never used, so an offset that a client has
//! stored elsewhere cannot skip rows unnoticed. In each partition, an export or consumer group resumes at the
//! first row that it had not read.

use super::{Mover, target_of};
use anyhow::{Result, anyhow};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};
use tollgate_procedures::builtin::{
    audit,
    exports::INHERITED_US,
    tables::{TollgateExportsRef, TollgateOffsetsRef},
};
use tollgate_schema::{
    catalog::{TableId, TableKind, TopicSource},
    row::RowRef,
    value::Value,
};

const EXPORTS: &str = "TOLLGATE_EXPORTS";
const OFFSETS: &str = "TOLLGATE_OFFSETS";
/// The tables that this module moves.
pub(super) const TABLES: &[&str] = &[EXPORTS, OFFSETS];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Export(String),
    Group { group: String, topic: String },
}

/// The positions of one reader in one stream.
#[derive(Default)]
struct Positions {
    /// The table that stores the positions, and the time of the latest one.
    table: TableId,
    at_us: i64,
    /// The offset of the first unread row, by source and by target.
    old: BTreeMap<usize, i64>,
    new: BTreeMap<usize, u64>,
    /// The number of rows that were read, but now follow an unread row.
    repeated: u64,
    unread: u64,
}

type Readers = BTreeMap<Reader, Positions>;

impl Mover<'_> {
    pub(super) fn streams(&mut self) -> Result<()> {
        let mut readers = self.readers()?;
        let catalog = self.catalog;
        let ring = self.ring;
        for (id, table) in (0..).zip(&catalog.tables) {
            match &table.kind {
                TableKind::Stream { .. } => {
                    let mut readers = readers.remove(&id).unwrap_or_default();
                    self.stream(id, &mut readers)?;
                    for (reader, positions) in &readers {
                        self.store_positions(id, reader, positions)?;
                    }
                }
                TableKind::View(view) if catalog.table(view.source).is_stream() => {
                    let is_heir = self.is_heir();
                    let mut targets = std::mem::take(&mut self.targets);
                    for (source, store) in self.sources.iter().enumerate() {
                        let target = |row: RowRef<'_>| {
                            let is_kept = self.keeps_message(catalog.table(view.source), table, row);
                            is_kept.unwrap_or(is_heir).then(|| target_of(ring, table, source, row))
                        };
                        store
                            .copy_groups(id, &mut targets, &target)
                            .map_err(|error| anyhow!(error.message(catalog)))?;
                    }
                    self.targets = targets;
                }
                _ => {}
            }
        }

        Ok(())
    }

    /// Returns the readers of each stream, and copies the positions that do not refer to a stream.
    fn readers(&mut self) -> Result<BTreeMap<TableId, Readers>> {
        let mut all = BTreeMap::<TableId, Readers>::new();
        let catalog = self.catalog;
        let stream_named = |name: &str| catalog.find(name).filter(|id| catalog.table(*id).is_stream());
        let mut add = |stream, reader, table, source, offset, at_us: i64| {
            let positions = all.entry(stream).or_default().entry(reader).or_default();
            positions.table = table;
            positions.at_us = at_us.max(positions.at_us);
            positions.old.insert(source, offset);
        };

        self.each_row(EXPORTS, |mover, table, source, row| {
            let export = TollgateExportsRef::from(row);
            match (export.name().split_once('/'), stream_named(export.stream())) {
                (Some((_, "picture")), _) => mover.insert(0, table, row)?,
                (None, Some(id)) => add(
                    id,
                    Reader::Export(export.name().into()),
                    table,
                    source,
                    export.next_offset(),
                    export.at(),
                ),
                // A dropped stream has no rows.
                _ => {}
            }

            Ok(())
        })?;

        let stored_topics = self.stored_topics();
        self.each_row(OFFSETS, |mover, table, _, row| {
            let offset = TollgateOffsetsRef::from(row);
            let declared = catalog.topics.iter().find(|topic| topic.name == offset.topic());
            let stream = match declared.map(|topic| &topic.source) {
                Some(TopicSource::Stream(name)) => stream_named(name),
                Some(_) => None,
                None => stream_named(offset.topic()).filter(|id| catalog.table(*id).is_notification_stream()),
            };

            if let Some(stream) = stream {
                let reader = Reader::Group { group: offset.group_id().into(), topic: offset.topic().into() };
                add(stream, reader, table, offset.part() as usize, offset.next_offset(), offset.at());
                return Ok(());
            }

            mover.move_offset(&stored_topics, table, row)
        })?;

        Ok(all)
    }

    fn stream(&mut self, id: TableId, readers: &mut Readers) -> Result<()> {
        let table = self.catalog.table(id);
        let sources = self.sources;
        let is_audit_log = table.name == audit::STREAM;
        if is_audit_log {
            // The audit log is in partition 0, and its hash chain includes the offsets.
            self.targets[0].reset_stream(id, sources[0].stream_bounds(id).0);
        } else if let Some(end @ 1..) = sources.iter().map(|store| store.stream_bounds(id).1).max() {
            for store in &mut self.targets {
                store.reset_stream(id, end + 1);
            }
        }

        // Every cell keeps the audit log.
        let keeps_unkeyed = self.is_heir() || is_audit_log;
        let mut rows: Vec<_> =
            sources.iter().map(|store| store.stream_read(id, 0, usize::MAX).peekable()).collect();
        let firsts =
            rows.iter_mut().zip(0..).filter_map(|(rows, source)| Some(Reverse((rows.peek()?.1, source))));
        let mut next: BinaryHeap<Reverse<(i64, usize)>> = firsts.collect();

        while let Some(Reverse((_, source))) = next.pop()
            && let Some((old_offset, at_us, row)) = rows[source].next()
        {
            if let Some((_, next_us, _)) = rows[source].peek() {
                next.push(Reverse((*next_us, source)));
            }

            let row = row.row();
            self.progress.add(1);
            if !self.keeps_message(table, table, row).unwrap_or(keeps_unkeyed) {
                continue;
            }

            let target = target_of(self.ring, table, source, row);
            let offset = self.targets[target].load_stream_row(id, row, at_us);
            let offset = offset.map_err(|error| anyhow!(error.message(self.catalog)))?;

            for positions in readers.values_mut() {
                if positions.old.get(&source).is_some_and(|unread| (old_offset as i64) < *unread) {
                    positions.repeated += u64::from(positions.new.contains_key(&target));
                } else {
                    positions.new.entry(target).or_insert(offset);
                    positions.unread += 1;
                }
            }

            self.buffered[target] += size_of_val(&at_us) + row.fixed.len() + row.tail.len();
            self.commit(target)?;
        }

        Ok(())
    }

    fn store_positions(&mut self, stream: TableId, reader: &Reader, positions: &Positions) -> Result<()> {
        let name = self.catalog.table(stream).name.as_str();
        for target in 0..self.targets.len() {
            let end = self.targets[target].stream_bounds(stream).1;
            let offset = Value::BigInt(*positions.new.get(&target).unwrap_or(&end) as i64);
            match reader {
                Reader::Export(export) => {
                    let at = Value::Timestamp(INHERITED_US);
                    self.upsert(target, positions.table, &[export.as_str().into(), name.into(), offset, at])?;
                }
                Reader::Group { group, topic } => {
                    let at = Value::Timestamp(positions.at_us);
                    let part = Value::Integer(target as i32);
                    let epoch = Value::Integer(-1);
                    let values =
                        [group.as_str().into(), topic.as_str().into(), part, offset, epoch, "".into(), at];
                    self.upsert(
                        self.ring.partition_of_bytes(group.as_bytes()).into(),
                        positions.table,
                        &values,
                    )?;
                }
            }
        }

        let what = match reader {
            Reader::Export(export) => format!("rows of {name} that export {export} will send again"),
            Reader::Group { group, .. } => {
                format!("rows of {name} that consumer group {group} will read again")
            }
        };

        self.warn(&what, positions.repeated);

        if let (Reader::Export(export), Some(_)) = (reader, self.ring.cell()) {
            let what = format!(
                "rows of {name} that export {export} has yet to send, and repeats if the original cell sent \
                 them after the backup"
            );
            self.warn(&what, positions.unread);
        }

        Ok(())
    }
}
