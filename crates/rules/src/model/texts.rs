//! A decision's reasons or advice, packed into one string so that a rule match does not allocate.

use rustc_hash::FxBuildHasher;
use std::hash::BuildHasher as _;

/// The size limit for a decision's combined reasons, and for its customer message. Both can include caller
/// input, and the decision must fit in one row.
pub(crate) const TEXTS_BYTES_MAX: usize = 128 << 10;

const SEPARATOR: &str = "; ";

/// The estimated length of a string, used for preallocation.
const TEXT_BYTES_EXPECTED: usize = 48;

/// The number of strings to deduplicate in one batch. Reading each string right after writing it would stall
/// the CPU on pending stores.
const UNCHECKED_MAX: usize = 16;

/// The hash width of the duplicate filter. With 15 strings, about 5% of decisions have a collision.
const HASH_BITS: u32 = 11;
const HASH_WORDS: usize = (1 << HASH_BITS) / 64;

/// An ordered list of human-readable strings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Texts {
    /// The concatenated strings, each followed by `SEPARATOR`.
    buffer: String,
    ends: Vec<u32>,
}

impl Texts {
    /// Replaces the contents with the string that `write` appends for each source. Skips duplicates and empty
    /// strings, and truncates at the size limit.
    #[inline]
    pub fn fill<T>(&mut self, sources: impl Iterator<Item = T>, mut write: impl FnMut(T, &mut String)) {
        self.clear();

        let mut hashes = [0; HASH_WORDS];
        let mut checked = 0;
        for source in sources {
            let start = self.buffer.len();
            write(source, &mut self.buffer);
            if self.buffer.len() > start {
                self.end_text();
            }

            // Deduplicate before truncating, so that duplicates do not count toward the limit.
            if self.ends.len() - checked == UNCHECKED_MAX || self.buffer.len() > TEXTS_BYTES_MAX {
                self.remove_duplicates(checked, &mut hashes);
                checked = self.ends.len();
                if self.truncate_last() {
                    return;
                }
            }
        }

        if self.ends.len() > 1 {
            self.remove_duplicates(checked, &mut hashes);
        }
    }

    #[inline]
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.ends.clear();
    }

    /// Removes duplicates, starting at `index`. `hashes` has a bit set for each earlier string, which avoids
    /// most comparisons.
    fn remove_duplicates(&mut self, mut index: usize, hashes: &mut [u64; HASH_WORDS]) {
        debug_assert!(index <= self.ends.len(), "the first unchecked string is out of range");

        let mut start = self.start_of(index);
        while let Some(end) = self.ends.get(index).map(|end| *end as usize) {
            let text = &self.buffer.as_bytes()[start..end];
            let next = end + SEPARATOR.len();
            let hash = (rough_hash(text) >> (u64::BITS - HASH_BITS)) as usize;
            let word = &mut hashes[hash / 64];
            let bit = 1 << (hash % 64);

            if *word & bit != 0 && self.iter().take(index).any(|known| known.as_bytes() == text) {
                self.buffer.drain(start..next);
                self.ends.remove(index);
                for end in self.ends[index..].iter_mut() {
                    *end -= (next - start) as u32;
                }
            } else {
                *word |= bit;
                index += 1;
                start = next;
            }
        }
    }

    /// Truncates the last string if the total size exceeds the limit. Returns whether it did.
    fn truncate_last(&mut self) -> bool {
        let excess = (self.buffer.len() - self.ends.len() * SEPARATOR.len()).saturating_sub(TEXTS_BYTES_MAX);
        if excess == 0 {
            return false;
        }

        let Some(end) = self.ends.pop() else { return false };

        // `fill` checks the size after each string, so the excess lies within the last one.
        debug_assert!(
            end as usize - self.start_of(self.ends.len()) >= excess,
            "an earlier string is too long"
        );
        self.buffer.truncate(self.buffer.floor_char_boundary(end as usize - excess));
        if self.buffer.len() > self.start_of(self.ends.len()) {
            self.end_text();
        }

        true
    }

    fn start_of(&self, index: usize) -> usize {
        self.ends[..index].last().map_or(0, |end| *end as usize + SEPARATOR.len())
    }

    #[inline]
    pub fn with_capacity(texts: usize) -> Texts {
        let bytes = TEXTS_BYTES_MAX.min(texts * TEXT_BYTES_EXPECTED);
        Texts { buffer: String::with_capacity(bytes), ends: Vec::with_capacity(texts) }
    }

    #[inline]
    pub fn push(&mut self, text: &str) {
        self.buffer.push_str(text);
        self.end_text();
    }

    #[inline]
    fn end_text(&mut self) {
        self.ends.push(self.buffer.len() as u32);
        self.buffer.push_str(SEPARATOR);
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        let mut start = 0;
        let ends = self.ends.iter().map(|end| *end as usize);
        ends.map(move |end| {
            let text = &self.buffer[start..end];
            start = end + SEPARATOR.len();
            text
        })
    }

    /// Returns the strings joined with semicolons.
    #[inline]
    pub fn joined(&self) -> &str {
        &self.buffer[..self.buffer.len().saturating_sub(SEPARATOR.len())]
    }
}

/// Hashes only the length and the first, middle and last 8 bytes, which distinguish nearly all reasons.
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
    fn from_iter<I: IntoIterator<Item = &'a str>>(items: I) -> Texts {
        let mut texts = Texts::default();
        for text in items {
            texts.push(text);
        }
        texts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill_with(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
        let mut filled = Texts::from_iter(["of the decision before"]);
        filled.fill(texts.into_iter(), |text, out| out.push_str(text.as_ref()));
        filled.iter().map(str::to_owned).collect()
    }

    #[test]
    fn fill_deduplicates_and_truncates() {
        let numbers = || (0..300).map(|number: u32| number.to_string());
        assert_eq!(fill_with(numbers().chain(["".into()]).chain(numbers())), Vec::from_iter(numbers()));
        assert_eq!(fill_with(["a; b", "a", "b", "a"]), ["a; b", "a", "b"]);

        let long = "é".repeat(TEXTS_BYTES_MAX);
        assert_eq!(fill_with(["a", &long, "b"]), ["a", &long[..TEXTS_BYTES_MAX - 2]]);

        let most = &long[..TEXTS_BYTES_MAX - 2];
        assert_eq!(fill_with([most, most, "a", most, "b", "c"]), [most, "a", "b"]);
    }
}
