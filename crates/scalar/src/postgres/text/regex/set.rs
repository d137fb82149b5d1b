//! The character sets of regular expressions.

use crate::postgres::text::character::{CLASSES, lower, upper};

/// A set of characters. Call [`Set::finish`] before testing membership.
#[derive(Default)]
pub(super) struct Set {
    ranges: Vec<(char, char)>,
    /// Indexes into [`CLASSES`], each with whether the class is complemented.
    classes: Vec<(usize, bool)>,
    is_negated: bool,
    /// The ASCII members, as a bitmap.
    ascii: u128,
}

impl Set {
    /// Adds an inclusive range. Ignoring case takes time proportional to its size.
    pub(super) fn add_range(&mut self, first: char, last: char, ignores_case: bool) {
        self.ranges.push((first, last));
        if ignores_case {
            let cases = (first..=last).flat_map(|letter| [lower(letter), upper(letter)]);
            self.ranges.extend(cases.filter(|case| !(first..=last).contains(case)).map(|case| (case, case)));
        }
    }

    /// Adds a class or its complement. Returns `None` if the name is unknown.
    pub(super) fn add_class(&mut self, name: &str, is_complement: bool) -> Option<()> {
        let class = (CLASSES.iter().position(|class| class.0 == name)?, is_complement);
        if !self.classes.contains(&class) {
            self.classes.push(class);
        }
        Some(())
    }

    pub(super) fn finish(mut self, is_negated: bool) -> Set {
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|next, merged| {
            let overlaps = next.0 <= merged.1;
            if overlaps {
                merged.1 = merged.1.max(next.1);
            }
            overlaps
        });

        self.is_negated = is_negated;
        self.ascii = (0..128_u8).map(|code| u128::from(self.search(code.into())) << code).sum();

        self
    }

    #[inline]
    pub(super) fn contains(&self, character: char) -> bool {
        if character.is_ascii() { (self.ascii >> character as u32) & 1 == 1 } else { self.search(character) }
    }

    fn search(&self, character: char) -> bool {
        let range = self.ranges.get(self.ranges.partition_point(|range| range.1 < character));
        let is_listed = range.is_some_and(|range| range.0 <= character)
            || self
                .classes
                .iter()
                .any(|&(class, is_complement)| CLASSES[class].1(character) != is_complement);
        is_listed != self.is_negated
    }
}
