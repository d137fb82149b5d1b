//! The rows of `TOLLGATE_SEARCH_BLOCKS`.
//!
//! A block has at least the terms of all decisions in its time range. Blocks of one height do not overlap. A
//! search reads any range that no block covers, so a missing block costs time but never hides a match.

use super::{filter::EARLIEST_US, partition::Partition, terms::Terms};
use std::ops::Range;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateSearchBlocks, TollgateSearchBlocksRef},
    transaction::Tx,
};
use tollgate_storage::{RowCow, tier::Direction};

/// The number of block sizes.
pub(super) const HEIGHTS: i64 = 4;
/// The ratio between the sizes of consecutive heights.
const FANOUT: i64 = 16;

/// A summary of the decisions in a time range.
#[derive(Clone, Default)]
pub(super) struct Block {
    pub(super) times: Range<i64>,
    pub(super) decisions: i64,
    /// The latest time from which the TTL of one of the decisions counts.
    pub(super) ttl_base_us: i64,
    pub(super) terms: Terms,
}

impl Block {
    fn read(row: &RowCow<'_>) -> Result<Block, Abort> {
        let row = TollgateSearchBlocksRef::from(row.row());
        let times = row.from_us()..row.to_us();
        let terms = Terms::decode(row.terms())?;
        Ok(Block { times, decisions: row.decisions(), ttl_base_us: row.ttl_base(), terms })
    }

    fn write(&self, tx: &mut Tx<'_>, height: i64) -> Result<(), Abort> {
        tx.tollgate_search_blocks().upsert(TollgateSearchBlocks {
            height,
            from_us: self.times.start,
            to_us: self.times.end,
            decisions: self.decisions,
            ttl_base: self.ttl_base_us,
            terms: &self.terms.encode(),
        })?;

        Ok(())
    }

    fn append(&mut self, next: &Block, height: i64) {
        self.times.end = next.times.end;
        self.ttl_base_us = self.ttl_base_us.max(next.ttl_base_us);
        self.decisions += next.decisions;
        self.terms.merge(&next.terms, height);
    }
}

/// Streams the blocks that overlap `times`, newest first.
pub(super) fn overlapping(
    partition: Partition<'_>,
    height: i64,
    times: Range<i64>,
) -> impl Iterator<Item = RowCow<'_>> {
    let rows =
        partition.rows(TollgateSearchBlocks::ID, Some(height), EARLIEST_US..times.end, Direction::Backward);
    rows.take_while(move |row| TollgateSearchBlocksRef::from(row.row()).to_us() > times.start)
}

/// Stores consecutive blocks of height 0 with about `size` decisions, and their union at other heights.
pub(super) fn store(tx: &mut Tx<'_>, blocks: &[Block], size: i64) -> Result<(), Abort> {
    let Some(first) = blocks.first() else { return Ok(()) };
    let mut union = Block { times: first.times.clone(), ..Block::default() };
    for block in blocks {
        replace(tx, 0, block, size)?;
        union.append(block, 1);
    }

    for height in 1..HEIGHTS {
        replace(tx, height, &union, size * FANOUT.pow(height as u32))?;
    }
    Ok(())
}

/// Cuts the range of `new` out of the existing blocks, and appends `new` to its predecessor if that has room.
fn replace(tx: &mut Tx<'_>, height: i64, new: &Block, size: i64) -> Result<(), Abort> {
    let Range { start, end } = new.times;
    let touched = overlapping(Partition::new(tx), height, start - 1..end).map(|row| Block::read(&row));
    for mut old in touched.collect::<Result<Vec<_>, _>>()? {
        if old.times.end > end {
            Block { times: end..old.times.end, ..old.clone() }.write(tx, height)?;
        }

        if old.times.start >= start {
            tx.tollgate_search_blocks().delete(height, old.times.start)?;
        } else if old.decisions + new.decisions <= size {
            old.append(new, height);
            return old.write(tx, height);
        } else if old.times.end > start {
            old.times.end = start;
            old.write(tx, height)?;
        }
    }

    new.write(tx, height)
}

/// Adds terms to the blocks that cover their times, which must be ascending.
pub(super) fn amend(tx: &mut Tx<'_>, additions: &[(i64, Terms)]) -> Result<(), Abort> {
    for height in 0..HEIGHTS {
        let mut changed = Vec::<Block>::new();
        for (at_us, terms) in additions {
            if changed.last().is_none_or(|block| !block.times.contains(at_us))
                && let Some(row) = overlapping(Partition::new(tx), height, *at_us..at_us + 1).next()
            {
                changed.push(Block::read(&row)?);
            }
            if let Some(block) = changed.last_mut().filter(|block| block.times.contains(at_us)) {
                block.terms.merge(terms, height);
            }
        }

        for block in &changed {
            block.write(tx, height)?;
        }
    }

    Ok(())
}
