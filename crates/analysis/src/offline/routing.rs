//! Assigns events to the buckets of a distributed run, and packs them into blocks.
//!
//! A bucket has all events of its keys. A key with too many events is cut into time slices instead, which go
//! to different buckets. Each of those also receives the events that the windows of its slices reach,
//! including those that can have overtaken one of its events.

use super::{
    log::{Codec, Entry, Position, push_slice, take, take_slice},
    summary::Skew,
};
use crate::scope::CLOCK_SHIFT_MAX_US;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    hash::{BuildHasher, Hash},
};
use tollgate_procedures::abort::Abort;
use tollgate_rules::compile::batch_plan::Stage;

/// The size at which a block ends. Spark passes 10,000 rows at a time, whatever their size.
const BLOCK_BYTES: usize = 4096;

/// The number of slices into which the events of an average bucket would be cut.
const SLICES_PER_BUCKET: usize = 4;

/// The first byte of a block of events.
pub(super) const EVENTS: u8 = 0;

/// A consumer of blocks, each with the bucket for which it is destined.
pub type BlockSink<'s> = &'s mut dyn FnMut(i32, &[u8]) -> Result<(), Abort>;

/// Returns a hash whose bits are all usable, and which is the same in all processes of one executable.
pub(super) fn hash(value: impl Hash) -> u64 {
    let hash = FxBuildHasher.hash_one(value);
    let hash = (hash ^ hash >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    hash ^ hash >> 32
}

/// A buffer for one block per bucket.
pub(super) struct Blocks<'s> {
    buffers: Vec<Vec<u8>>,
    entry: Vec<u8>,
    pub(super) sink: BlockSink<'s>,
}

impl<'s> Blocks<'s> {
    pub(super) fn new(buckets: u32, sink: BlockSink<'s>) -> Blocks<'s> {
        Blocks { buffers: vec![vec![EVENTS]; buckets as usize], entry: Vec::new(), sink }
    }

    /// Adds an event to the bucket that a hash selects.
    pub(super) fn push(&mut self, hash: u64, entry: &Entry<'_>) -> Result<(), Abort> {
        let bucket = (hash % self.buffers.len() as u64) as usize;
        let buffer = &mut self.buffers[bucket];
        self.entry.clear();
        entry.write(&mut self.entry);
        buffer.extend_from_slice(entry.position.map(u64::to_le_bytes).as_flattened());
        push_slice(&self.entry, buffer);

        if buffer.len() >= BLOCK_BYTES {
            (self.sink)(bucket as i32, buffer)?;
            buffer.truncate(1);
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), Abort> {
        for (bucket, buffer) in (0..).zip(&mut self.buffers).filter(|(_, buffer)| buffer.len() > 1) {
            (self.sink)(bucket, buffer)?;
            buffer.truncate(1);
        }
        Ok(())
    }
}

/// Returns the arguments of [`Entry::read`] for each event in a block, without its first byte.
pub(super) fn events_in(mut block: &[u8]) -> impl Iterator<Item = (Position, &[u8])> {
    std::iter::from_fn(move || {
        block.first()?;
        let position = [(); 4].map(|()| u64::from_le_bytes(take(&mut block)));
        Some((position, take_slice(&mut block)))
    })
}

/// Returns the hash of an event's key in a stage, or `None` if the key is NULL.
pub(super) fn key_hash(codec: &Codec<'_>, stage: &Stage, entry: &Entry<'_>) -> Option<u64> {
    (!codec.value(entry, stage.key).is_null()).then(|| hash(codec.encoded(entry, stage.key)))
}

/// The hot keys of one stage: the times at which a new slice starts, by the hash of the key.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Slices(BTreeMap<u64, Vec<i64>>);

impl Slices {
    /// Finds the hot keys in a uniform sample of key hashes and times.
    pub(super) fn new(
        stage: &Stage,
        skew: Skew,
        buckets: u32,
        mut sample: Vec<(Option<u64>, i64)>,
    ) -> Slices {
        let Some(overlap_us) = stage.overlap_us.filter(|_| buckets > 1) else { return Slices::default() };
        let bucket_size = sample.len().div_ceil(buckets as usize);
        let mut slices = BTreeMap::new();
        sample.sort_unstable();

        for events in sample.chunk_by(|left, right| left.0 == right.0) {
            let Some(key) = events[0].0.filter(|_| 2 * events.len() > bucket_size) else { continue };
            let count = (SLICES_PER_BUCKET * events.len()).div_ceil(bucket_size).min(buckets as usize);

            // Slices that are much shorter than their overlap would multiply the work without dividing it.
            let mut start_us = events[0].1;
            let mut starts_us =
                Vec::from_iter((1..count).map(|slice| events[slice * events.len() / count].1));
            starts_us.retain(|at_us| {
                let is_distant =
                    at_us.saturating_sub(start_us) > overlap_us.saturating_add(skew.width_us()) / 2;
                start_us = if is_distant { *at_us } else { start_us };
                is_distant
            });
            slices.insert(key, starts_us);
        }

        Slices(slices)
    }

    /// Adds an event to its bucket, and as history to the buckets of the other slices that reach it.
    pub(super) fn route(
        &self,
        codec: &Codec<'_>,
        stage: &Stage,
        skew: Skew,
        entry: &Entry<'_>,
        blocks: &mut Blocks<'_>,
    ) -> Result<(), Abort> {
        // An event without a key has no history and is in none, so any bucket will do.
        let Some(key) = key_hash(codec, stage, entry) else { return blocks.push(entry.position[3], entry) };
        let Some((starts_us, overlap_us)) = self.0.get(&key).zip(stage.overlap_us) else {
            return blocks.push(key, entry);
        };

        // A key has at most one slice per bucket, so no bucket receives an event twice.
        let slice_at = |at_us: i64| starts_us.partition_point(|start_us| *start_us <= at_us) as u64;
        let own = slice_at(entry.at_us);
        let first = slice_at(entry.at_us - skew.width_us());

        // The overlap can be a TTL, which has removed fewer rows for an event that is ahead of the clock.
        let last = slice_at(
            entry.at_us.saturating_add(overlap_us).saturating_add(CLOCK_SHIFT_MAX_US + skew.ahead_us),
        );
        (first..=last).try_for_each(|slice| {
            blocks.push((key >> 1) + slice, &Entry { is_overlap: slice != own, ..*entry })
        })
    }
}
