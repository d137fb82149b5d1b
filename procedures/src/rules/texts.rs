//! The reasons of a decision, or its advice. They lie in one string, so that a rule that hits costs no
//! allocation. Never knows: what they say.

use rustc_hash::FxBuildHasher;
use serde::{Serialize, Serializer};
use smallvec::SmallVec;
use std::hash::BuildHasher as _;

/// Of all reasons of a decision together, and of its text for the customer. They may repeat what the caller
/// has sent, and a decision has to fit the row that keeps it.
pub(super) const TEXTS_BYTES_MAX: usize = 128 << 10;

const SEPARATOR: &str = "; ";

/// Memory is taken for texts of this length, until they turn out longer.
const TEXT_BYTES_EXPECTED: usize = 48;

/// Texts for people, in their order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Texts {
    /// A separator follows each of them.
    all: String,
    ends: SmallVec<[u32; 4]>,
}

impl Texts {
    /// What `write` appends for each source: each text once, as far as there is room. Empty ones say nothing.
    #[inline]
    pub(super) fn fitting<T>(sources: impl Iterator<Item = T>, write: impl Fn(T, &mut String)) -> Texts {
        // A bit for each hash spares most comparisons.
        let (mut texts, mut hashes, mut room) = (Texts::default(), [0_u64; 16], TEXTS_BYTES_MAX);
        let most = sources.size_hint().1.unwrap_or(0);
        for source in sources {
            if texts.all.capacity() == 0 {
                texts = Texts::with_capacity(most);
            }
            let start = texts.all.len();
            write(source, &mut texts.all);
            let text = &texts.all[start..];
            let hash = FxBuildHasher.hash_one(text) as usize;
            let (word, bit) = (&mut hashes[hash / 64 % 16], 1 << (hash % 64));
            if *word & bit != 0 && texts.iter().any(|known| known == text) {
                texts.all.truncate(start);
                continue;
            }
            *word |= bit;
            let left = room.checked_sub(text.len());
            if left.is_none() {
                texts.all.truncate(start + text.floor_char_boundary(room));
            }
            if texts.all.len() > start {
                texts.end_text();
            }
            let Some(left) = left else { break };
            room = left;
        }
        texts
    }

    #[inline]
    pub(super) fn with_capacity(texts: usize) -> Texts {
        let bytes = TEXTS_BYTES_MAX.min(texts * TEXT_BYTES_EXPECTED);
        Texts { all: String::with_capacity(bytes), ends: SmallVec::with_capacity(texts) }
    }

    #[inline]
    pub(super) fn push(&mut self, text: &str) {
        self.all.push_str(text);
        self.end_text();
    }

    #[inline]
    fn end_text(&mut self) {
        self.ends.push(self.all.len() as u32);
        self.all.push_str(SEPARATOR);
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        let (mut start, ends) = (0, self.ends.iter().map(|end| *end as usize));
        ends.map(move |end| &self.all[std::mem::replace(&mut start, end + SEPARATOR.len())..end])
    }

    /// All of them, with semicolons between.
    #[inline]
    pub fn joined(&self) -> &str {
        &self.all[..self.all.len().saturating_sub(SEPARATOR.len())]
    }
}

impl<'a> FromIterator<&'a str> for Texts {
    fn from_iter<I: IntoIterator<Item = &'a str>>(all: I) -> Texts {
        let mut texts = Texts::default();
        all.into_iter().for_each(|text| texts.push(text));
        texts
    }
}

impl Serialize for Texts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitting(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
        let texts = Texts::fitting(texts.into_iter(), |text, out| out.push_str(text.as_ref()));
        texts.iter().map(str::to_owned).collect()
    }

    #[test]
    fn texts_are_told_once_and_as_far_as_they_fit() {
        let numbers = || (0..300).map(|number: u32| number.to_string());
        assert_eq!(fitting(numbers().chain(["".into()]).chain(numbers())), Vec::from_iter(numbers()));
        assert_eq!(fitting(["a; b", "a", "b", "a"]), ["a; b", "a", "b"]);
        let long = "é".repeat(TEXTS_BYTES_MAX);
        assert_eq!(fitting(["a", &long, "b"]), ["a", &long[..TEXTS_BYTES_MAX - 2]]);
    }
}
