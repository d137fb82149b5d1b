//! A Protocol Buffers reader that decodes fields on demand. A generated decoder would allocate a struct for
//! every two-byte message in a file before any limit could be checked.

use crate::bounded::{LIST_MAX, collect};

pub(super) const CORRUPT: &str = "file is corrupt or not an ONNX model";

/// A message whose field boundaries are valid.
#[derive(Clone, Copy, Default)]
pub(super) struct Message<'a>(&'a [u8]);

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    let mut shift = 0;
    while let [byte, rest @ ..] = *bytes
        && shift < 64
    {
        value |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        *bytes = rest;
        if *byte < 0x80 {
            return Some(value);
        }
    }

    None
}

/// Reads a field's number and payload. A single number has the same payload as a packed list of one.
fn field<'a>(bytes: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let key = varint(bytes)?;
    let length = match key & 7 {
        0 => bytes.iter().position(|byte| *byte < 0x80)? + 1,
        1 => 8,
        2 => varint(bytes)?.try_into().ok()?,
        5 => 4,
        _ => return None,
    };

    let (payload, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some((key >> 3, payload))
}

pub(super) fn text(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|_| CORRUPT.into())
}

impl<'a> Message<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Message<'a>, String> {
        let mut rest = bytes;
        while !rest.is_empty() {
            field(&mut rest).ok_or(CORRUPT)?;
        }
        Ok(Message(bytes))
    }

    pub(super) fn fields(mut self, tag: u64) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || field(&mut self.0))
            .filter_map(move |(number, payload)| (number == tag).then_some(payload))
    }

    pub(super) fn bytes(self, tag: u64) -> &'a [u8] {
        self.fields(tag).next().unwrap_or_default()
    }

    pub(super) fn text(self, tag: u64) -> Result<&'a str, String> {
        text(self.bytes(tag))
    }

    pub(super) fn message(self, tag: u64) -> Result<Message<'a>, String> {
        Message::new(self.bytes(tag))
    }

    pub(super) fn integer(self, tag: u64) -> i64 {
        varint(&mut self.bytes(tag)).unwrap_or(0) as i64
    }

    pub(super) fn integers(self, tag: u64) -> Result<Vec<i64>, String> {
        let numbers = self.fields(tag).flat_map(|mut bytes| {
            std::iter::from_fn(move || {
                (!bytes.is_empty()).then(|| Ok(varint(&mut bytes).ok_or(CORRUPT)? as i64))
            })
        });
        collect("values in a list", LIST_MAX, numbers)
    }

    /// Decodes a list of numbers that have `N` bytes each.
    pub(super) fn fixed<const N: usize>(
        self,
        tag: u64,
        decode: fn([u8; N]) -> f64,
    ) -> Result<Vec<f64>, String> {
        let words = self.fields(tag).flat_map(|bytes| bytes.chunks(N));
        collect(
            "values in a list",
            LIST_MAX,
            words.map(|word| Ok(decode(word.try_into().map_err(|_| CORRUPT)?))),
        )
    }

    pub(super) fn floats(self, tag: u64) -> Result<Vec<f64>, String> {
        self.fixed(tag, |word| f32::from_le_bytes(word).into())
    }
}
