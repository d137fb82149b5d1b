//! The buffered entries of a batch or a COPY, in the encoding that is also used between nodes.

use super::codec;
use crate::error::Result;
use bytes::{BufMut, Bytes};
use std::sync::Arc;
use tollgate_schema::codec::Cursor;
use tollgate_services::sql::{Batch, BatchEntry, BatchMode, BatchStatement, Trial};
use tollgate_sql::Datum;
use tollgate_sys::memory_pool::Reservation;

/// The size at which a chunk is complete. Chunks are forwarded and decoded one at a time.
const CHUNK_BYTES: usize = 32 << 10;

pub(super) struct Entries {
    chunks: Vec<Bytes>,
    open: Vec<u8>,
    pub(super) count: usize,
    pub(super) memory: Reservation,
}

impl Entries {
    pub(super) fn new(memory: Reservation) -> Entries {
        Entries { chunks: Vec::new(), open: Vec::new(), count: 0, memory }
    }

    pub(super) fn push(&mut self, number: usize, values: &[Datum]) -> Result<()> {
        let start = self.open.len();
        self.open.put_u64(number as u64);
        codec::write_values(&mut self.open, values);
        self.memory.try_grow(self.open.len() - start)?;
        self.count += 1;
        if self.open.len() >= CHUNK_BYTES {
            self.end_chunk();
        }

        Ok(())
    }

    fn end_chunk(&mut self) {
        if !self.open.is_empty() {
            self.chunks.push(std::mem::take(&mut self.open).into_boxed_slice().into());
        }
    }

    /// Returns a batch that shares the entries so far.
    pub(super) fn batch(
        &mut self,
        mode: BatchMode,
        statements: Vec<BatchStatement>,
        trial: Option<Trial>,
    ) -> Arc<Batch> {
        self.end_chunk();
        Arc::new(Batch { mode, statements, chunks: self.chunks.clone(), decode, trial })
    }

    /// Returns the values of the first entry.
    pub(super) fn first(&self) -> Vec<Datum> {
        let chunk = self.chunks.first().map_or(&self.open[..], |chunk| chunk);
        decode(chunk).into_iter().next().unwrap_or_default().1
    }
}

pub(super) fn decode(chunk: &[u8]) -> Vec<BatchEntry> {
    const VALID: &str = "chunks are written by `Entries::push`";

    let mut from = Cursor::new(chunk);
    let mut entries = Vec::new();
    while !from.is_empty() {
        entries.push((from.i64("entry").expect(VALID) as usize, codec::read_values(&mut from).expect(VALID)));
    }

    entries
}
