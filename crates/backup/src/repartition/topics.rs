//! Moves the Kafka topics that store their own records.
//!
//! Records keep their topic partition and offset. The exception is a topic with one partition per data
//! partition: if that count shrinks, each removed partition is appended to a remaining one.

use super::Mover;
use anyhow::Result;
use std::collections::BTreeMap;
use tollgate_formats::topic_identity::{dead_letters_of, declared_id, export_errors_of, number_of};
use tollgate_procedures::builtin::tables::{
    TollgateBatches, TollgateBatchesRef, TollgateLogsRef, TollgateOffsetsRef, TollgateTopicsRef,
};
use tollgate_schema::{
    catalog::{TableId, TopicSource},
    record::decode_row,
    row::RowRef,
    value::Value,
};

const LOGS: &str = "TOLLGATE_LOGS";
const BATCHES: &str = "TOLLGATE_BATCHES";
/// The tables that this module moves.
pub(super) const TABLES: &[&str] = &[LOGS, BATCHES];

/// A topic whose definition is in the database. Those from the configuration file are unknown here.
pub(super) struct StoredTopic {
    number: i64,
    /// Whether it has one partition per data partition.
    is_resized: bool,
}

/// Topics by name.
type StoredTopics = BTreeMap<String, StoredTopic>;

impl Mover<'_> {
    pub(super) fn stored_topics(&self) -> StoredTopics {
        let streams = self.catalog.tables.iter().filter(|table| table.is_stream());
        let mut declared = Vec::from_iter(streams.map(|stream| (export_errors_of(&stream.name), true)));
        for topic in &self.catalog.topics {
            declared.push((topic.name.clone(), topic.source != TopicSource::Opaque { partitioned: false }));
            if let TopicSource::Procedure(_) = topic.source {
                declared.push((dead_letters_of(&topic.name), true));
            }
        }

        let mut all = StoredTopics::new();
        for (name, is_resized) in declared {
            let number = number_of(&declared_id(&name));
            all.insert(name, StoredTopic { number, is_resized });
        }

        for row in self.catalog.find("TOLLGATE_TOPICS").into_iter().flat_map(|id| self.sources[0].scan(id)) {
            let topic = TollgateTopicsRef::from(row.row());
            let number = number_of(&topic.id().try_into().unwrap_or_default());
            all.insert(topic.name().to_string(), StoredTopic { number, is_resized: false });
        }

        all
    }

    /// Moves a consumer group's offset in a topic that is not known to be a stream.
    pub(super) fn move_offset(
        &mut self,
        topics: &StoredTopics,
        table: TableId,
        row: RowRef<'_>,
    ) -> Result<()> {
        let offset = TollgateOffsetsRef::from(row);
        match topics.get(offset.topic()) {
            Some(topic) if topic.is_resized && offset.part() as usize >= self.targets.len() => return Ok(()),
            Some(_) => {}
            None => self
                .warn(&format!("consumer offsets to reset if topic {} serves a stream", offset.topic()), 1),
        }

        self.insert(self.ring.partition_of_bytes(offset.group_id().as_bytes()).into(), table, row)
    }

    pub(super) fn topics(&mut self) -> Result<()> {
        let Some(table) = self.catalog.find(LOGS) else { return Ok(()) };
        let topics = self.stored_topics();
        let count = self.targets.len() as i32;
        let mut old = BTreeMap::new();
        let topics =
            BTreeMap::from_iter(topics.iter().map(|(name, topic)| (topic.number, (name, topic.is_resized))));

        self.each_row(LOGS, |_, _, _, row| {
            let log = TollgateLogsRef::from(row);
            old.insert((log.topic(), log.part()), [log.first_offset(), log.next_offset(), log.bytes()]);
            Ok(())
        })?;

        // A batch can begin before its log does, and must not overlap the one that it is appended to.
        let mut starts = BTreeMap::new();
        for row in self.sources.iter().flat_map(|store| store.scan(TollgateBatches::ID)) {
            let batch = TollgateBatchesRef::from(row.row());
            let start = starts.entry((batch.topic(), batch.part())).or_insert(i64::MAX);
            *start = batch.base_offset().min(*start);
        }

        // `shifts` has the amount to add to the offsets of each appended partition.
        let mut logs = BTreeMap::<_, [i64; 3]>::new();
        let mut shifts = BTreeMap::new();
        for ((topic, part), [first, next, bytes]) in old {
            let start = *starts.get(&(topic, part)).unwrap_or(&next);
            let records = (next - start) as u64;
            match topics.get(&topic) {
                Some((name, true)) if part >= count => {
                    let [_, end, total] = logs.entry((topic, part % count)).or_default();
                    shifts.insert((topic, part), *end - start);
                    *end += next - start;
                    *total += bytes;
                    self.warn(&format!("records of topic {name} that consumers will see as new"), records);
                    continue;
                }
                None if part >= count => self.warn(
                    "records that are hidden unless their [[kafka.topics]] section sets the old `partitions`",
                    records,
                ),
                _ => {}
            }

            logs.insert((topic, part), [first, next, bytes]);
        }

        for ((topic, part), [first, next, bytes]) in logs {
            let values = [topic, part.into(), first, next, bytes].map(Value::BigInt);
            self.upsert((part % count) as usize, table, &values)?;
        }

        self.each_row(BATCHES, |mover, table, _, row| {
            let batch = TollgateBatchesRef::from(row);
            let target = batch.part() % count;
            let Some(shift) = shifts.get(&(batch.topic(), batch.part())) else {
                return mover.insert(target as usize, table, row);
            };

            let mut values = decode_row(mover.catalog.table(table), row);
            let position = [target.into(), batch.next_offset() + shift, batch.base_offset() + shift];
            values[1..4].clone_from_slice(&position.map(Value::BigInt));
            mover.upsert(target as usize, table, &values)
        })
    }
}
