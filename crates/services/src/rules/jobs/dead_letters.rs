//! Blanks the dead letters that are about the subject of an erasure.

use super::Job;
use anyhow::Result;
use bytes::Bytes;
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
use tollgate_schema::catalog::Catalog;

/// The number of places with strays beyond which further records are not named.
const STRAYS_MAX: usize = 20;

impl Job {
    /// Blanks the matching records of all dead-letter topics, and adds the results to `matches`.
    pub(super) fn blank_dead_letters(&mut self, matches: &mut ErasureMatches) -> Result<()> {
        let (views, registry) = self.snapshot()?;
        let topics = self.dead_letter_topics(registry.catalog());
        let Some(table) = registry.catalog().find("TOLLGATE_BATCHES") else { return Ok(()) };

        for (partition, view) in (0..).zip(&views) {
            for row in view.stream_rows(table) {
                self.step()?;
                let stored = TollgateBatchesRef::from(row.row());
                let Some(name) = topics.get(&stored.topic()) else { continue };
                let Findings { replacement, strays } = search(stored.batch(), &matches.records)?;
                for distance in strays {
                    let part = stored.part();
                    let offset = stored.next_offset() - distance;
                    matches.strays.insert(if matches.strays.len() < STRAYS_MAX {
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

    /// Returns the names of the dead-letter topics by the numbers of their logs.
    fn dead_letter_topics(&self, catalog: &Catalog) -> BTreeMap<i64, String> {
        let config = &self.service.config;
        let imports = config.import.iter().map(|import| &import.name);
        let configured = config.kafka.topics.iter().map(|topic| &topic.name);
        let inputs = catalog.topics.iter().map(|topic| &topic.name).chain(configured).chain(imports);
        let streams = catalog.tables.iter().filter(|table| table.is_stream());

        let names = inputs.map(|name| dead_letters_of(name));
        let names = names.chain(streams.map(|stream| export_errors_of(&stream.name)));
        names.map(|name| (number_of(&declared_id(&name)), name)).collect()
    }
}

/// The results of searching one batch.
#[derive(Default)]
struct Findings {
    /// A batch in which the matching records are empty, and their number. `None` if none match.
    replacement: Option<(Bytes, u64)>,
    /// The distance of each [stray](Relation::Stray) from the offset that follows the batch.
    strays: Vec<i64>,
}

fn search(bytes: &[u8], filter: &RecordFilter) -> Result<Findings> {
    let Some(batch) = Batches::new(Bytes::copy_from_slice(bytes)).next().transpose()? else {
        return Ok(Findings::default());
    };
    let mut writer = BatchWriter::new();
    let mut count = 0;
    let mut strays = Vec::new();

    // Dead letters are not compacted, so rewriting them in order keeps their offsets.
    for record in batch.records(BATCH_BYTES_MAX)? {
        let Record { offset_delta, timestamp_delta_ms, key, value, headers, .. } = record?;
        let timestamp_ms = batch.head.time_ms(timestamp_delta_ms);

        let header_values = headers.iter().map(|header| &header.value);
        let other_parts = header_values.chain([&key]).flatten().map(|part| &part[..]);
        let relation = filter.relation(value.as_deref().unwrap_or_default(), other_parts);
        if relation == Relation::Own {
            let headers = &[("tollgate.erased", Some(&b"true"[..]))];
            writer.push(&NewRecord { timestamp_ms, key: None, value: None, headers });
            count += 1;
            continue;
        }

        if relation == Relation::Stray {
            strays.push(i64::from(batch.head.last_offset_delta - offset_delta) + 1);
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
