//! An output buffer that references large payloads instead of copying them, for use with vectored writes.

use bytes::{Buf, Bytes};
use std::{collections::VecDeque, io::IoSlice};

/// The size below which copying a piece is cheaper than sending it as a separate slice.
const PIECE_BYTES_MIN: usize = 4 << 10;

/// Encoded output, made of owned bytes interleaved with shared pieces.
#[derive(Debug, Default)]
pub struct Out {
    pub(super) bytes: Vec<u8>,
    /// Shared pieces, each with its insertion offset in `bytes`.
    pieces: Vec<(usize, Bytes)>,
    piece_bytes: usize,
}

impl Out {
    pub fn len(&self) -> usize {
        self.bytes.len() + self.piece_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn put(&mut self, piece: &Bytes) {
        if piece.len() < PIECE_BYTES_MIN {
            self.bytes.extend_from_slice(piece);
            return;
        }
        self.piece_bytes += piece.len();
        self.pieces.push((self.bytes.len(), piece.clone()));
    }

    /// Appends the contents of `other`.
    pub fn append(&mut self, other: Out) {
        if self.is_empty() {
            *self = other;
            return;
        }

        let before = self.bytes.len();
        self.pieces.extend(other.pieces.into_iter().map(|(offset, piece)| (before + offset, piece)));
        self.piece_bytes += other.piece_bytes;
        self.bytes.extend_from_slice(&other.bytes);
    }

    /// Returns the current position, for use with `truncate_to`.
    pub(super) fn mark(&self) -> (usize, usize) {
        (self.bytes.len(), self.pieces.len())
    }

    /// Discards everything written after a `mark`.
    pub(super) fn truncate_to(&mut self, (bytes, pieces): (usize, usize)) {
        self.bytes.truncate(bytes);
        self.piece_bytes -= self.pieces.drain(pieces..).map(|(_, piece)| piece.len()).sum::<usize>();
    }

    /// Converts the output to a sequence of buffers in wire order.
    pub fn into_parts(self) -> Parts {
        let bytes = Bytes::from(self.bytes);
        let mut parts = VecDeque::with_capacity(2 * self.pieces.len() + 1);
        let mut from = 0;
        for (offset, piece) in self.pieces {
            parts.push_back(bytes.slice(from..offset));
            parts.push_back(piece);
            from = offset;
        }

        parts.push_back(bytes.slice(from..));
        parts.retain(|part| !part.is_empty());
        Parts { parts, left: bytes.len() + self.piece_bytes }
    }

    /// Copies the output into one contiguous vector.
    pub fn into_vec(self) -> Vec<u8> {
        self.into_parts().parts.iter().flatten().copied().collect()
    }
}

impl From<Vec<u8>> for Out {
    fn from(bytes: Vec<u8>) -> Out {
        Out { bytes, ..Out::default() }
    }
}

/// A `Buf` over a sequence of non-empty buffers.
#[derive(Debug)]
pub struct Parts {
    parts: VecDeque<Bytes>,
    left: usize,
}

impl Buf for Parts {
    fn remaining(&self) -> usize {
        self.left
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| part)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let count = self.parts.len().min(slices.len());
        for (slice, part) in slices.iter_mut().zip(&self.parts) {
            *slice = IoSlice::new(part);
        }
        count
    }

    fn advance(&mut self, mut bytes: usize) {
        assert!(bytes <= self.left, "cannot advance past the end of the buffer");
        self.left -= bytes;
        while bytes > 0
            && let Some(part) = self.parts.front_mut()
        {
            let step = bytes.min(part.len());
            part.advance(step);
            bytes -= step;
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    #[test]
    fn random_operations_match_vec_model() {
        let mut random = SmallRng::seed_from_u64(4);
        for _ in 0..300 {
            let mut out = Out::default();
            let mut model = Vec::new();
            for _ in 0..random.random_range(0..20) {
                let length = random.random_range(0..3 * PIECE_BYTES_MIN);
                let bytes: Vec<u8> = (0..length).map(|index| (index * 7 + model.len()) as u8).collect();
                let mark = out.mark();
                match random.random_range(0..5) {
                    0 => out.bytes.extend_from_slice(&bytes),
                    1 => out.put(&bytes.clone().into()),
                    2 => {
                        let mut other = Out::from(bytes.clone());
                        other.put(&bytes.clone().into());
                        model.extend_from_slice(&bytes);
                        out.append(other);
                    }
                    _ => {
                        out.put(&bytes.into());
                        out.truncate_to(mark);
                        continue;
                    }
                }

                model.extend_from_slice(&bytes);
            }

            assert_eq!(out.len(), model.len());

            let mut parts = out.into_parts();
            let mut sent = Vec::new();
            while parts.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 3];
                let count = parts.chunks_vectored(&mut slices);
                let all: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.to_vec()).collect();
                assert!(all.starts_with(parts.chunk()) && !parts.chunk().is_empty());

                let taken = random.random_range(1..=all.len());
                sent.extend_from_slice(&all[..taken]);
                parts.advance(taken);
            }

            assert_eq!(sent, model);
        }
    }
}
