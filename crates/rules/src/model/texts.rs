//! A decision's reasons or advice, stored in one string so that a rule hit does not allocate.

use rustc_hash::FxBuildHasher;
use serde::{Serialize, Serializer};
use std::hash::BuildHasher as _;

/// Of all reasons of a decision together, and of its text for the customer. They may repeat what the caller
/// has sent, and a decision has to fit the row that keeps it.
pub(crate) const TEXTS_BYTES_MAX: usize = 128 << 10;

const SEPARATOR: &str = "; ";

/// Memory is taken for texts of this length, until they turn out longer.
const TEXT_BYTES_EXPECTED: usize = 48;

/// Repetitions are looked for among so many new texts at once: to read one that has just been written would
/// wait for its bytes.
const UNCHECKED_MAX: usize = 16;

/// Of a text's hash. Among fifteen texts, two have the same in one decision of twenty.
const HASH_BITS: u32 = 11;
const HASH_WORDS: usize = (1 << HASH_BITS) / 64;

/// Texts for people, in their order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Texts {
    /// A separator follows each of them.
    all: String,
    ends: Vec<u32>,
}

impl Texts {
    /// They become what `write` appends for each source: each text once, as far as there is room. Empty ones
    /// say nothing.
    #[inline]
    pub fn fill<T>(&mut self, sources: impl Iterator<Item = T>, mut write: impl FnMut(T, &mut String)) {
        self.clear();
        let (mut hashes, mut checked) = ([0; HASH_WORDS], 0);
        for source in sources {
            let start = self.all.len();
            write(source, &mut self.all);
            if self.all.len() > start {
                self.end_text();
            }
            if self.ends.len() - checked == UNCHECKED_MAX || self.all.len() > TEXTS_BYTES_MAX {
                self.remove_repetitions(checked, &mut hashes);
                checked = self.ends.len();
                if self.cut_last() {
                    return;
                }
            }
        }
        if self.ends.len() > 1 {
            self.remove_repetitions(checked, &mut hashes);
        }
    }

    #[inline]
    pub fn clear(&mut self) {
        self.all.clear();
        self.ends.clear();
    }

    /// Takes out the texts from `place` on that are there already. `hashes` has a bit for each text before
    /// it, which spares most comparisons.
    fn remove_repetitions(&mut self, mut place: usize, hashes: &mut [u64; HASH_WORDS]) {
        let mut start = self.start_of(place);
        while let Some(end) = self.ends.get(place).map(|end| *end as usize) {
            let (text, next) = (&self.all.as_bytes()[start..end], end + SEPARATOR.len());
            let hash = (rough_hash(text) >> (u64::BITS - HASH_BITS)) as usize;
            let (word, bit) = (&mut hashes[hash / 64], 1 << (hash % 64));
            if *word & bit != 0 && self.iter().take(place).any(|known| known.as_bytes() == text) {
                self.all.drain(start..next);
                self.ends.remove(place);
                self.ends[place..].iter_mut().for_each(|end| *end -= (next - start) as u32);
            } else {
                *word |= bit;
                (place, start) = (place + 1, next);
            }
        }
    }

    /// Cuts the last text if all of them are too long. Whether it had to.
    fn cut_last(&mut self) -> bool {
        let excess = (self.all.len() - self.ends.len() * SEPARATOR.len()).saturating_sub(TEXTS_BYTES_MAX);
        let Some(end) = self.ends.pop_if(|_| excess > 0) else { return false };
        self.all.truncate(self.all.floor_char_boundary(end as usize - excess));
        if self.all.len() > self.start_of(self.ends.len()) {
            self.end_text();
        }
        true
    }

    fn start_of(&self, place: usize) -> usize {
        self.ends[..place].last().map_or(0, |end| *end as usize + SEPARATOR.len())
    }

    #[inline]
    pub fn with_capacity(texts: usize) -> Texts {
        let bytes = TEXTS_BYTES_MAX.min(texts * TEXT_BYTES_EXPECTED);
        Texts { all: String::with_capacity(bytes), ends: Vec::with_capacity(texts) }
    }

    #[inline]
    pub fn push(&mut self, text: &str) {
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

/// Of the length, the beginning, the middle and the end, by which nearly all reasons of a decision differ.
#[inline]
fn rough_hash(text: &[u8]) -> u64 {
    match (text.first_chunk(), text[text.len() / 2..].first_chunk(), text.last_chunk()) {
        (Some(first), Some(middle), Some(last)) => {
            let [first, middle, last] = [first, middle, last].map(|word| u64::from_le_bytes(*word));
            let mix = |word: u64| {
                let product = u128::from(word) * 0x9E37_79B9_7F4A_7C15;
                (product >> 64) as u64 ^ product as u64
            };
            mix(mix(first ^ text.len() as u64) ^ mix(middle).rotate_left(32) ^ last)
        }
        _ => FxBuildHasher.hash_one(text),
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
        let mut filled = Texts::from_iter(["of the decision before"]);
        filled.fill(texts.into_iter(), |text, out| out.push_str(text.as_ref()));
        filled.iter().map(str::to_owned).collect()
    }

    #[test]
    fn texts_are_told_once_and_as_far_as_they_fit() {
        let numbers = || (0..300).map(|number: u32| number.to_string());
        assert_eq!(fitting(numbers().chain(["".into()]).chain(numbers())), Vec::from_iter(numbers()));
        assert_eq!(fitting(["a; b", "a", "b", "a"]), ["a; b", "a", "b"]);
        let long = "é".repeat(TEXTS_BYTES_MAX);
        assert_eq!(fitting(["a", &long, "b"]), ["a", &long[..TEXTS_BYTES_MAX - 2]]);
        let most = &long[..TEXTS_BYTES_MAX - 2];
        assert_eq!(fitting([most, most, "a", most, "b", "c"]), [most, "a", "b"]);
    }
}
