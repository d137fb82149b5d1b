//! A builder for a row's variable-length values that keeps short tails on the stack.

use tollgate_schema::row::{RowRef, TAIL_NULL};

/// Maximum tail size that needs no heap allocation.
const INLINE_BYTES: usize = 256;

/// A row's tail, written value by value.
pub struct Tail {
    inline: [u8; INLINE_BYTES],
    inline_length: usize,
    /// The entire tail, once it has outgrown `inline`.
    spilled: Vec<u8>,
}

impl Default for Tail {
    fn default() -> Tail {
        Tail::new()
    }
}

impl Tail {
    #[inline]
    pub fn new() -> Tail {
        Tail { inline: [0; INLINE_BYTES], inline_length: 0, spilled: Vec::new() }
    }

    /// Appends a value, or NULL for `None`. The caller must have checked its length.
    pub fn push(&mut self, value: Option<&[u8]>) {
        let length = value.map_or(TAIL_NULL, |value| value.len() as u32);
        self.extend(&length.to_le_bytes());
        self.extend(value.unwrap_or_default());
    }

    fn extend(&mut self, bytes: &[u8]) {
        if self.spilled.is_empty() {
            let end = self.inline_length + bytes.len();
            if let Some(target) = self.inline.get_mut(self.inline_length..end) {
                target.copy_from_slice(bytes);
                self.inline_length = end;
                return;
            }

            self.spilled.reserve(end);
            self.spilled.extend_from_slice(&self.inline[..self.inline_length]);
        }

        self.spilled.extend_from_slice(bytes);
    }

    #[inline]
    pub fn bytes(&self) -> &[u8] {
        if self.spilled.is_empty() { &self.inline[..self.inline_length] } else { &self.spilled }
    }

    /// Appends the values of `old` with `changes` applied. There is one change per value.
    pub fn push_changed(&mut self, old: RowRef<'_>, changes: &[Change<'_>]) {
        for (ordinal, change) in changes.iter().enumerate() {
            match change {
                Change::Keep => self.push(old.tail_value(ordinal)),
                Change::Set(value) => self.push(*value),
            }
        }
    }
}

/// An update to one variable-length column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Change<'s> {
    #[default]
    Keep,
    /// The new value, `None` for NULL.
    Set(Option<&'s [u8]>),
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tollgate_schema::row::RowBuf;

    fn any_value() -> impl Strategy<Value = Option<Vec<u8>>> {
        proptest::option::of(proptest::collection::vec(any::<u8>(), 0..150))
    }

    proptest! {
        #[test]
        fn encoding_matches_row_buf(values in proptest::collection::vec(any_value(), 0..5)) {
            let mut tail = Tail::new();
            let mut expected = RowBuf::default();
            for value in &values {
                tail.push(value.as_deref());
                expected.push_tail(value.as_deref());
            }
            prop_assert_eq!(tail.bytes(), &expected.tail);

            let changes: Vec<Change<'_>> = values.iter().enumerate()
                .map(|(ordinal, _)| if ordinal % 2 == 0 { Change::Keep } else { Change::Set(Some(b"new")) })
                .collect();
            let mut changed = Tail::new();
            changed.push_changed(expected.as_ref(), &changes);
            let changed = RowRef { fixed: &[], tail: changed.bytes() };
            for (ordinal, value) in values.iter().enumerate() {
                let expected = if ordinal % 2 == 0 { value.as_deref() } else { Some(&b"new"[..]) };
                prop_assert_eq!(changed.tail_value(ordinal), expected);
            }
        }
    }
}
