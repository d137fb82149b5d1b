//! The key index, with which an erasure finds an entity's decisions regardless of their event rows.
//!
//! A *span* is a few consecutive decisions, and a *key block* stores the fingerprints of the entity keys in
//! consecutive spans. Blocks only rule ranges out, so a missing or outdated one never hides a decision.

use super::{
    filter::{EARLIEST_US, LATEST_US},
    partition::{LOOKUP_WORK, Partition},
    varint,
};
use std::{
    collections::BTreeSet,
    ops::{Bound, Range},
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        Tables, TollgateKeyBlocks, TollgateKeyBlocksRef, TollgateKeyIndexer, TollgateKeyIndexerRef,
    },
    transaction::Tx,
};
use tollgate_rules::{
    Policies,
    model::{EventTable, SystemTables, text_of},
    runtime::stored_decision::{DecisionHeader, DecisionOutline},
};
use tollgate_schema::{codec::RawParam, decision_tables::DecisionRow, types::Type};
use tollgate_storage::{ReadSnapshot, key, tier::Direction};

/// The number of spans in a full block.
const SPANS: usize = 64;
/// The number of entries at which a block is full, regardless of its spans.
const ENTRIES_MAX: usize = 1 << 15;
/// The factor by which a span may exceed its size to finish the decisions with one timestamp.
const TIES_FACTOR: u32 = 32;
const FINGERPRINT_BITS: u32 = 20;
/// The low bits of a fingerprint, which are stored. The others select one of the block's rows, or *shards*.
const STORED_BITS: u32 = 14;
const STORED_MASK: u32 = (1 << STORED_BITS) - 1;
/// The greatest distance between the spans of consecutive entries in a shard, which fills their 16 bits.
const ADVANCE_MAX: u32 = 3;
/// The shard number of a block's [`Header`]. Its content is empty if the block is outdated.
const HEADER: i64 = -1;

/// Returns a stable hash that is too short to identify a person.
pub(crate) fn fingerprint(text: &str) -> u32 {
    let mix = |hash: u64, byte| (hash.rotate_left(26) ^ u64::from(byte)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (text.bytes().fold(1, mix) >> (u64::BITS - FINGERPRINT_BITS)) as u32
}

/// Returns the hash by which decisions identify one of an event's values.
pub fn column_hash(event: &EventTable, value: usize) -> Option<u32> {
    event.columns.as_chunks().0.get(value).copied().map(u32::from_le_bytes)
}

struct Span {
    length_us: i64,
    /// False if so many decisions share a timestamp that some were left out.
    is_complete: bool,
}

#[derive(Default)]
struct Header {
    /// The columns that occur in the decisions but have no fingerprints.
    skipped: BTreeSet<u32>,
    spans: Vec<Span>,
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        varint::write(self.skipped.len() as u64, &mut out);
        for column in &self.skipped {
            varint::write(*column, &mut out);
        }
        for span in &self.spans {
            varint::write(if span.is_complete { span.length_us } else { -span.length_us }, &mut out);
        }
        out
    }

    /// Returns `None` if the block is outdated or lacks one of `columns`.
    fn decode(mut bytes: &[u8], columns: &BTreeSet<u32>) -> Option<Header> {
        let mut header = Header::default();
        for _ in 0..varint::read::<usize>(&mut bytes)? {
            header.skipped.insert(varint::read(&mut bytes)?);
        }
        while !bytes.is_empty() {
            let signed: i64 = varint::read(&mut bytes)?;
            header.spans.push(Span { length_us: signed.abs(), is_complete: signed > 0 });
        }

        header.skipped.is_disjoint(columns).then_some(header)
    }
}

/// The block that is being filled. It starts where a stored block starts, or outside all of them.
#[derive(Default)]
struct OpenBlock {
    times: Range<i64>,
    ttl_base_us: i64,
    header: Header,
    /// The fingerprints, each below the number of its span, in ascending order.
    entries: Vec<u32>,
}

impl OpenBlock {
    fn starting_at(from_us: i64) -> OpenBlock {
        OpenBlock { times: from_us..from_us, ..OpenBlock::default() }
    }

    fn decode(row: TollgateKeyIndexerRef<'_>, columns: &BTreeSet<u32>) -> Option<OpenBlock> {
        Some(OpenBlock {
            times: row.from_us()..row.to_us(),
            ttl_base_us: row.ttl_base(),
            header: Header::decode(row.header(), columns)?,
            entries: row.entries().as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
        })
    }

    fn save(&self, tx: &mut Tx<'_>, columns_hash: i64) -> Result<(), Abort> {
        tx.tollgate_key_indexer().upsert(TollgateKeyIndexer {
            id: 0,
            columns_hash,
            from_us: self.times.start,
            to_us: self.times.end,
            ttl_base: self.ttl_base_us,
            header: &self.header.encode(),
            entries: &Vec::from_iter(self.entries.iter().flat_map(|entry| entry.to_le_bytes())),
        })?;

        Ok(())
    }

    /// Adds a span of about `size` decisions before `end_us`, and returns their number. If there are no more
    /// than that, it adds them only if `is_final` is set.
    fn add_span(
        &mut self,
        partition: Partition<'_>,
        columns: &BTreeSet<u32>,
        size: u32,
        end_us: i64,
        is_final: bool,
    ) -> Result<Option<u32>, Abort> {
        let mut fingerprints = Vec::new();
        let mut count = 0;
        let mut to_us = self.times.end;
        let mut next_us = None;

        for row in partition.decisions(&(self.times.end..end_us), Direction::Forward) {
            let row = DecisionRow(row.row());
            if count >= size && row.at() >= to_us || count >= size * TIES_FACTOR {
                next_us = Some(row.at());
                break;
            }

            let outline = DecisionOutline::new(&DecisionHeader::from_row(row, partition.store)?)?;
            for (column, value) in outline.values() {
                if !columns.contains(&column) {
                    self.header.skipped.insert(column);
                } else if let RawParam::Varchar(text) = value {
                    fingerprints.push(fingerprint(text));
                } else if let Some(value) = value.to_value() {
                    fingerprints.extend(text_of(&value).as_deref().map(fingerprint));
                }
            }

            count += 1;
            to_us = row.at() + 1;
            self.ttl_base_us = self.ttl_base_us.max(row.ttl_base());
        }

        match next_us {
            None if is_final => to_us = end_us,
            None => return Ok(None),
            Some(_) => {}
        }

        fingerprints.sort_unstable();
        fingerprints.dedup();
        let number = self.header.spans.len() as u32;
        self.entries.extend(fingerprints.iter().map(|fingerprint| number << FINGERPRINT_BITS | fingerprint));

        let is_complete = next_us.is_none_or(|next_us| next_us >= to_us);
        self.header.spans.push(Span { length_us: to_us - self.times.end, is_complete });
        self.times.end = to_us;
        Ok(Some(count))
    }

    /// Writes all rows of the block, which replace those of an outdated one.
    fn store(&self, tx: &mut Tx<'_>) -> Result<(), Abort> {
        let mut shards = vec![(0u32, Vec::<u8>::new()); 1 << (FINGERPRINT_BITS - STORED_BITS)];
        for entry in &self.entries {
            let span = entry >> FINGERPRINT_BITS;
            let shard = (entry >> STORED_BITS) as usize % shards.len();
            let (reached, content) = &mut shards[shard];

            // An entry is repeated to bridge a longer distance, which only adds false matches.
            loop {
                let advance = (span - *reached).min(ADVANCE_MAX);
                content.extend(((advance << STORED_BITS | (entry & STORED_MASK)) as u16).to_le_bytes());
                *reached += advance;
                if *reached == span {
                    break;
                }
            }
        }

        let contents =
            [self.header.encode()].into_iter().chain(shards.into_iter().map(|(_, content)| content));
        for (shard, content) in (HEADER..).zip(contents) {
            tx.tollgate_key_blocks().upsert(TollgateKeyBlocks {
                shard,
                from_us: self.times.start,
                to_us: self.times.end,
                ttl_base: self.ttl_base_us,
                content: &content,
            })?;
        }

        Ok(())
    }
}

/// Extends the index toward the watermark, and returns whether more remains. The decisions from `recent_us`
/// on do not count as work, because the transaction has just read them.
pub(super) fn step(
    policies: &Policies,
    tx: &mut Tx<'_>,
    recent_us: i64,
    work_max: u32,
) -> Result<bool, Abort> {
    let columns = BTreeSet::from_iter(policies.iter().flat_map(|policy| {
        policy.sources.entities.iter().filter_map(|entity| column_hash(&policy.event, entity.value))
    }));

    // When the entities change, all blocks are checked again.
    let columns_hash = columns.iter().copied().map(i64::from).sum::<i64>();
    let read = tx.read();
    let saved = read.tollgate_key_indexer().get(0).filter(|row| row.columns_hash() == columns_hash);
    let saved = saved.and_then(|row| OpenBlock::decode(row, &columns));
    let mut open = saved.unwrap_or_else(|| OpenBlock::starting_at(EARLIEST_US));

    let watermark_us = Partition::new(tx).progress().watermark_us;
    let size = work_max.div_ceil(SPANS as u32);
    let start_us = open.times.end;
    let mut work = 0;

    'blocks: while work < work_max {
        let mut next_us = None;
        let later = open.times.start..LATEST_US;
        for row in Partition::new(tx).rows(TollgateKeyBlocks::ID, Some(HEADER), later, Direction::Forward) {
            let row = TollgateKeyBlocksRef::from(row.row());
            if row.from_us() > open.times.start {
                next_us = Some(row.from_us());
                break;
            }
            if Header::decode(row.content(), &columns).is_some() {
                open = OpenBlock::starting_at(row.to_us());
                work += LOOKUP_WORK;
                continue 'blocks;
            }
        }

        let end_us = next_us.unwrap_or(watermark_us);
        while open.header.spans.len() < SPANS
            && open.entries.len() < ENTRIES_MAX
            && next_us.is_none_or(|next_us| open.times.end < next_us)
        {
            if work >= work_max {
                break 'blocks;
            }

            match open.add_span(Partition::new(tx), &columns, size, end_us, next_us.is_some())? {
                Some(count) if open.times.end <= recent_us => work += (count + 1) * LOOKUP_WORK,
                Some(_) => {}
                None => break 'blocks,
            }
        }

        open.store(tx)?;
        open = OpenBlock::starting_at(open.times.end);
    }

    if open.times.end != start_us {
        open.save(tx, columns_hash)?;
    }
    Ok(work >= work_max)
}

/// Marks the block that covers an imported decision as outdated, and makes the indexer return to it.
pub(super) fn record_import(tx: &mut Tx<'_>, at_us: i64) -> Result<(), Abort> {
    let previous = Partition::new(tx)
        .rows(TollgateKeyBlocks::ID, Some(HEADER), EARLIEST_US..at_us + 1, Direction::Backward)
        .next()
        .map(|row| row.row().to_buf());
    let previous = previous.as_ref().map(|row| TollgateKeyBlocksRef::from(row.as_ref()));
    let from_us = previous.as_ref().map_or(EARLIEST_US, |row| row.from_us());

    if let Some(row) = previous.filter(|row| at_us < row.to_us() && !row.content().is_empty()) {
        tx.tollgate_key_blocks().upsert(TollgateKeyBlocks {
            shard: HEADER,
            from_us,
            to_us: row.to_us(),
            ttl_base: row.ttl_base(),
            content: &[],
        })?;
    }

    let open = tx.read().tollgate_key_indexer().get(0).map(|row| (row.to_us(), row.columns_hash()));
    match open {
        Some((to_us, columns_hash)) if at_us < to_us => {
            OpenBlock::starting_at(from_us).save(tx, columns_hash)
        }
        _ => Ok(()),
    }
}

/// Returns ascending ranges of decision times. They contain all decisions of a partition that have `key` in
/// one of `columns`.
pub fn candidates<'a>(
    snapshot: &'a ReadSnapshot,
    tables: &SystemTables,
    columns: &'a BTreeSet<u32>,
    key: &str,
) -> impl Iterator<Item = Range<i64>> + use<'a> {
    let wanted = fingerprint(key);
    let blocks = snapshot.reader(tables.table_id(TollgateKeyBlocks::ID));
    let prefix = encode(&[HEADER]);
    let headers =
        blocks.index_range(0, Bound::Included(&prefix), Bound::Included(&prefix), Direction::Forward);

    // Each block has its start, its header, and a bit for each span with the fingerprint.
    let stored = headers.filter_map(move |row| {
        let row = TollgateKeyBlocksRef::from(row.row());
        let header = Header::decode(row.content(), columns)?;
        let shard = blocks.get(&encode(&[(wanted >> STORED_BITS).into(), row.from_us()]))?;

        let mut span = 0;
        let mut matches = 0;
        for entry in TollgateKeyBlocksRef::from(shard.row()).content().as_chunks::<2>().0 {
            let entry = u32::from(u16::from_le_bytes(*entry));
            span += entry >> STORED_BITS;
            matches |= u64::from(entry & STORED_MASK == wanted & STORED_MASK) << span;
        }
        Some((row.from_us(), header, matches))
    });

    let open = snapshot.stream_rows(tables.table_id(TollgateKeyIndexer::ID)).find_map(|row| {
        let open = OpenBlock::decode(row.row().into(), columns)?;
        let entries = open.entries.iter().filter(|entry| *entry % (1 << FINGERPRINT_BITS) == wanted);
        let matches = entries.fold(0u64, |matches, entry| matches | 1 << (entry >> FINGERPRINT_BITS));
        Some((open.times.start, open.header, matches))
    });

    let excluded = stored.chain(open).flat_map(|(mut end_us, header, matches): (i64, Header, u64)| {
        header.spans.into_iter().enumerate().filter_map(move |(number, span)| {
            end_us += span.length_us;
            (span.is_complete && (matches >> number) & 1 == 0).then_some((end_us - span.length_us, end_us))
        })
    });

    // During a rebuild, the open block is out of order, and excludes nothing.
    let mut reached_us = i64::MIN + 1;
    excluded.chain([(i64::MAX, i64::MAX)]).filter_map(move |(start_us, end_us)| {
        let gap = reached_us..start_us;
        reached_us = reached_us.max(end_us);
        (!gap.is_empty()).then_some(gap)
    })
}

/// Encodes a key of BIGINT and TIMESTAMP columns.
pub fn encode(numbers: &[i64]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for number in numbers {
        key::push_integer(*number, Type::BigInt, &mut encoded);
    }
    encoded
}
