//! The undo log, stored in a single buffer. Writes append records, rollback pops them from the end, and
//! committing a block discards them from the front.

use crate::cpu_cache::prefetch_past_end;
use tollgate_schema::catalog::TableId;

/// Capacity that the undo and effect buffers keep after a large transaction.
const BUFFER_BYTES_RETAINED: usize = 256 << 10;

pub(crate) fn shrink(buffer: &mut Vec<u8>) {
    buffer.shrink_to(BUFFER_BYTES_RETAINED.max(2 * buffer.len()));
}

/// The operation of an undo record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Inverse {
    /// Removes a row. Payload: row ID.
    Remove,
    /// Reinserts a row under its former ID. Payload: row image, row ID.
    Insert,
    /// Restores a row. Payload: row image, row ID.
    Replace,
    /// Restores a row's fixed part. Payload: fixed part, row ID.
    ReplaceFixed,
    /// Removes the last history row with the given key and timestamp. Payload: row image.
    HistoryRemove,
    /// Reinserts a history row. Payload: row image, number of following rows with the same timestamp.
    HistoryInsert,
    /// Removes the last row of a stream. No payload.
    Pop,
    /// Makes trimmed stream rows visible again. Payload: former first offset.
    Untrim,
    /// Restores a row of a view over a stream. Payload: stored row, row ID.
    ViewRow,
    /// Reinserts a deleted group of a view over a stream. Payload: stored row.
    ViewInsert,
    /// Restores the previous catalog. No payload.
    Catalog,
    /// Reverts the deletion or move of a disk row. Payload: row image, locator, length of the locator.
    DiskRestore,
    /// Makes expired disk rows visible again. Payload: former cutoff.
    Cutoff,
    /// Restores an overwritten stream row. Payload: row image, offset, timestamp, change of the hash.
    Overwrite,
}

const ALL: [Inverse; 14] = [
    Inverse::Remove,
    Inverse::Insert,
    Inverse::Replace,
    Inverse::ReplaceFixed,
    Inverse::HistoryRemove,
    Inverse::HistoryInsert,
    Inverse::Pop,
    Inverse::Untrim,
    Inverse::ViewRow,
    Inverse::ViewInsert,
    Inverse::Catalog,
    Inverse::DiskRestore,
    Inverse::Cutoff,
    Inverse::Overwrite,
];

/// Size of the trailer after each payload: length (4 bytes), table ID (2), operation (1) and padding (1).
const TRAILER: usize = 8;

/// The buffer is compacted once the discarded bytes exceed both this size and half of the buffer.
const SLACK_BYTES: usize = 1 << 16;

#[derive(Debug, Default)]
pub(crate) struct UndoLog {
    bytes: Vec<u8>,
    /// The number of discarded bytes at the front of `bytes`.
    discarded: usize,
    /// The logical offset of the start of `bytes`.
    base: u64,
}

impl UndoLog {
    /// Returns the position after the last record.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.bytes.len() as u64
    }

    /// Returns the position of the first retained record.
    pub(crate) fn start(&self) -> u64 {
        self.base + self.discarded as u64
    }

    /// Appends a record whose payload is the concatenation of `parts`.
    #[inline(always)]
    pub(crate) fn push(&mut self, inverse: Inverse, table: TableId, parts: &[&[u8]]) {
        debug_assert_eq!(ALL[inverse as usize], inverse, "`pop` decodes the operation through `ALL`");

        let length: usize = parts.iter().map(|part| part.len()).sum();
        prefetch_past_end(&self.bytes);
        for part in parts {
            if !part.is_empty() {
                self.bytes.extend_from_slice(part);
            }
        }

        let mut trailer = [0; TRAILER];
        trailer[..4].copy_from_slice(&(length as u32).to_le_bytes());
        trailer[4..6].copy_from_slice(&table.to_le_bytes());
        trailer[6] = inverse as u8;
        self.bytes.extend_from_slice(&trailer);
    }

    /// Removes the last record and copies its payload into `payload`.
    pub(crate) fn pop(&mut self, payload: &mut Vec<u8>) -> (Inverse, TableId) {
        let end = self.bytes.len() - TRAILER;
        let [length @ .., low, high, inverse, _] =
            *self.bytes.last_chunk::<TRAILER>().expect("a record ends with a trailer");
        let start = end - u32::from_le_bytes(length) as usize;
        assert!(start >= self.discarded, "the undo record was already discarded");

        payload.clear();
        payload.extend_from_slice(&self.bytes[start..end]);
        self.bytes.truncate(start);
        (ALL[usize::from(inverse)], TableId::from_le_bytes([low, high]))
    }

    pub(crate) fn shrink(&mut self) {
        shrink(&mut self.bytes);
    }

    /// Discards the records before `position`.
    pub(crate) fn discard_before(&mut self, position: u64) {
        assert!(position <= self.end(), "position {position} is past the end of the undo log");

        // The position may precede records that are already discarded, which must stay so.
        self.discarded = self.discarded.max(position.saturating_sub(self.base) as usize);

        if self.discarded == self.bytes.len() {
            self.base += self.bytes.len() as u64;
            self.bytes.clear();
            self.discarded = 0;
        } else if self.discarded > SLACK_BYTES && self.discarded * 2 > self.bytes.len() {
            // Fewer bytes are moved than were discarded, so the amortized cost is constant.
            self.base += self.discarded as u64;
            self.bytes.drain(..self.discarded);
            self.discarded = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pops_from_end_and_discards_from_front() {
        let mut undo = UndoLog::default();
        let mut marks = vec![undo.end()];
        for number in 0..20_000u32 {
            undo.push(ALL[number as usize % ALL.len()], number as u16, &[&number.to_le_bytes(), &[7]]);
            marks.push(undo.end());
        }

        undo.discard_before(marks[9_000]);
        undo.discard_before(marks[5_000]);
        assert_eq!(undo.start(), marks[9_000]);

        let mut payload = Vec::new();
        for number in (9_000..20_000u32).rev() {
            assert_eq!(undo.pop(&mut payload), (ALL[number as usize % ALL.len()], number as u16));
            assert_eq!(payload, [&number.to_le_bytes()[..], &[7]].concat());
            assert_eq!(undo.end(), marks[number as usize]);
        }

        undo.push(Inverse::Pop, 3, &[]);
        undo.discard_before(undo.end());
        assert_eq!(undo.start(), undo.end());
    }

    #[test]
    #[should_panic(expected = "already discarded")]
    fn popping_discarded_record_panics() {
        let mut undo = UndoLog::default();
        undo.push(Inverse::Pop, 0, &[]);
        let mark = undo.end();
        undo.push(Inverse::Pop, 0, &[]);
        undo.discard_before(mark);

        let mut payload = Vec::new();
        undo.pop(&mut payload);
        undo.pop(&mut payload);
    }
}
