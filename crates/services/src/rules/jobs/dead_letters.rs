//! Blanks the dead letters that are about the subject of an erasure.

use super::{
    Job,
    record_fields::{FieldReader, Layout},
};
use crate::schema_registry::SchemasError;
use anyhow::Result;
use bytes::Bytes;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use tollgate_analysis::{
    Progress,
    erasure::{ErasureMatches, RecordFilter, Relation},
};
use tollgate_formats::topic_identity::{dead_letters_of, declared_id, export_errors_of, number_of};
use tollgate_procedures::builtin::{
    logs::{BATCH_BYTES_MAX, LogReplace},
    tables::TollgateBatchesRef,
};
use tollgate_protocol::kafka::records::{BatchWriter, Batches, Compression, NewRecord, Record};
use tollgate_registry::Registry;
use tollgate_schema::catalog::TopicSource;

/// The number of places with strays beyond which further records are not named.
const STRAYS_MAX: usize = 20;

impl Job {
    /// Blanks the matching records of all dead-letter topics, and adds the results to `matches`. Those
    /// that are [unowned](Relation::Unowned) are only named, unless `blanks_unowned` is set.
    pub(super) fn blank_dead_letters(
        &mut self,
        matches: &mut ErasureMatches,
        blanks_unowned: bool,
    ) -> Result<()> {
        let (views, registry) = self.snapshot()?;
        let mut topics = self.dead_letter_topics(&registry, &matches.records);
        let Some(table) = registry.catalog().find("TOLLGATE_BATCHES") else { return Ok(()) };

        for (partition, view) in (0..).zip(&views) {
            for row in view.stream_rows(table) {
                self.step()?;
                let stored = TollgateBatchesRef::from(row.row());
                let Some(Topic { name, reader }) = topics.get_mut(&stored.topic()) else { continue };
                let key_fields = |record: &Record| match reader {
                    Some(reader) => self.runtime.block_on(reader.read(record, &self.service.schemas)),
                    None => Ok(Vec::new()),
                };

                // An outage of the schema registry must not keep the rest from being erased.
                let Findings { replacement, strays } =
                    match search(stored.batch(), &matches.records, blanks_unowned, key_fields) {
                        Err(error) if error.is::<SchemasError>() => {
                            matches.unread_topics.insert(name.clone(), error.to_string());
                            topics.remove(&stored.topic());
                            continue;
                        }
                        findings => findings?,
                    };
                for (distance, relation) in strays {
                    let part = stored.part();
                    let offset = stored.next_offset() - distance;
                    let is_unowned = relation == Relation::Unowned;
                    let places = if is_unowned { &mut matches.unowned_records } else { &mut matches.strays };
                    places.insert(if places.len() < STRAYS_MAX {
                        format!("topic {name} at offset {offset} of partition {part}")
                    } else {
                        format!("topic {name}, in a further record")
                    });
                }

                let Some((batch, records)) = replacement else { continue };
                self.check_revoked()?;
                self.submitter_to(Some(partition))(LogReplace {
                    topic: stored.topic(),
                    part: stored.part(),
                    next_offset: stored.next_offset(),
                    batch,
                })?;
                *matches.blanked.entry(name.clone()).or_default() += records;
            }
        }

        Ok(())
    }

    /// Returns the dead-letter topics by the numbers of their logs.
    fn dead_letter_topics(&self, registry: &Registry, filter: &RecordFilter) -> BTreeMap<i64, Topic> {
        let config = &self.service.config;
        let catalog = registry.catalog();
        let mut topics = Vec::new();

        for topic in &catalog.topics {
            let procedure = match &topic.source {
                TopicSource::Procedure(name) => Some(name.as_str()),
                TopicSource::Stream(_) | TopicSource::Opaque { .. } => None,
            };
            let layout = Layout::of_topic(registry, procedure, &topic.properties);
            topics.push((dead_letters_of(&topic.name), layout));
        }
        for topic in &config.kafka.topics {
            let properties = Vec::from_iter(topic.properties.clone());
            let layout = Layout::of_topic(registry, topic.procedure.as_deref(), &properties);
            topics.push((dead_letters_of(&topic.name), layout));
        }
        for import in &config.import {
            topics.push((dead_letters_of(&import.name), Layout::of_import(registry, import)));
        }
        for stream in catalog.tables.iter().filter(|table| table.is_stream()) {
            topics.push((export_errors_of(&stream.name), Layout::of_export(&config.export, stream)));
        }

        let numbered = topics.into_iter().map(|(name, layout)| {
            let reader = layout.and_then(|layout| layout.reader(|column| filter.is_key_field(column)));
            (number_of(&declared_id(&name)), Topic { name, reader })
        });
        numbered.collect()
    }
}

/// A dead-letter topic.
struct Topic {
    name: String,
    /// `None` if the records are not known to have a key column.
    reader: Option<FieldReader>,
}

/// The results of searching one batch.
#[derive(Default)]
struct Findings {
    /// A batch in which the matching records are empty, and their number. `None` if none match.
    replacement: Option<(Bytes, u64)>,
    /// The related records that stay, each with its distance from the offset that follows the batch.
    strays: Vec<(i64, Relation)>,
}

fn search(
    bytes: &[u8],
    filter: &RecordFilter,
    blanks_unowned: bool,
    mut key_fields: impl FnMut(&Record) -> Result<Vec<Json>, SchemasError>,
) -> Result<Findings> {
    let Some(batch) = Batches::new(Bytes::copy_from_slice(bytes)).next().transpose()? else {
        return Ok(Findings::default());
    };
    let mut writer = BatchWriter::new();
    let mut count = 0;
    let mut strays = Vec::new();

    // Dead letters are not compacted, so rewriting them in order keeps their offsets.
    for record in batch.records(BATCH_BYTES_MAX)? {
        let record = record?;
        let key_fields = key_fields(&record)?;
        let Record { offset_delta, timestamp_delta_ms, key, value, headers, .. } = record;
        let timestamp_ms = batch.head.time_ms(timestamp_delta_ms);

        let header_values = headers.iter().map(|header| &header.value);
        let other_parts = header_values.chain([&key]).flatten().map(|part| &part[..]);
        let relation = filter.relation(value.as_deref().unwrap_or_default(), other_parts, key_fields);
        if relation == Relation::Own || relation == Relation::Unowned && blanks_unowned {
            let headers = &[("tollgate.erased", Some(&b"true"[..]))];
            writer.push(&NewRecord { timestamp_ms, key: None, value: None, headers });
            count += 1;
            continue;
        }

        if relation != Relation::Unrelated {
            strays.push((i64::from(batch.head.last_offset_delta - offset_delta) + 1, relation));
        }

        let names = Vec::from_iter(headers.iter().map(|header| String::from_utf8_lossy(&header.key)));
        let headers = names.iter().zip(&headers).map(|(name, header)| (&**name, header.value.as_deref()));
        let headers = &Vec::from_iter(headers);
        writer.push(&NewRecord { timestamp_ms, key: key.as_deref(), value: value.as_deref(), headers });
    }

    let replacement =
        if count == 0 { None } else { Some((writer.finish(Compression::None, None)?.into(), count)) };
    Ok(Findings { replacement, strays })
}
