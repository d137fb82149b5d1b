//! What makes random statements, and how one text stands for both dialects. It never knows an answer.

use super::tables::Table;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

/// The types that both engines compute alike with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    /// FLOAT and DECIMAL. All are multiples of a small power of a half, so no sum depends on its order.
    Fraction,
    Text,
    /// SQLite has the microseconds.
    Time,
}

/// Something that an expression may name: a column, or after GROUP BY a key or an aggregate.
#[derive(Clone)]
pub(super) struct Term {
    pub(super) text: String,
    pub(super) kind: Kind,
    /// Only columns are named in subqueries.
    pub(super) is_column: bool,
}

pub(super) struct Generator {
    random: SmallRng,
    /// Views are last.
    pub(super) tables: Vec<Table>,
    /// What WITH has named in this statement.
    pub(super) named_queries: Vec<Table>,
    /// So many more tables may be read in this statement, which bounds its rows.
    pub(super) reads_left: usize,
    aliases: usize,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        let random = SmallRng::seed_from_u64(seed);
        Generator { random, tables: Vec::new(), named_queries: Vec::new(), reads_left: 0, aliases: 0 }
    }

    pub(super) fn begin_statement(&mut self) {
        (self.reads_left, self.aliases) = (1 + self.below(5), 0);
        self.named_queries.clear();
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.random.random_range(0..end)
    }

    pub(super) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    pub(super) fn kind(&mut self) -> Kind {
        use Kind::*;
        self.pick(&[Integer, Integer, Integer, Integer, Fraction, Text, Text, Time])
    }

    pub(super) fn alias(&mut self) -> String {
        self.aliases += 1;
        format!("r{}", self.aliases)
    }

    /// From one to `most` of them, with commas between.
    pub(super) fn list(&mut self, most: usize, mut one: impl FnMut(&mut Self) -> String) -> String {
        (0..=self.below(most)).map(|_| one(self)).collect::<Vec<_>>().join(", ")
    }

    /// There are few of each kind, so that keys meet.
    pub(super) fn literal(&mut self, kind: Kind) -> String {
        match kind {
            Kind::Integer => {
                self.pick(&["(-2)", "(-1)", "0", "0", "1", "1", "2", "2", "3", "4", "5", "7"]).into()
            }
            Kind::Fraction => self.pick(&["(-1.5)", "0.0", "0.25", "1.0", "1.5", "2.0", "2.75"]).into(),
            Kind::Text => {
                self.pick(&["''", "'a'", "'a'", "'ab'", "'B'", "'b'", "'b%'", "' c'", "'é'"]).into()
            }
            Kind::Time => {
                let second = self.below(6);
                either(&format!("TIMESTAMP '1970-01-01 00:00:0{second}'"), &format!("{second}000000"))
            }
        }
    }
}

/// A part of a statement that is written differently for the two.
pub(super) fn either(ours: &str, theirs: &str) -> String {
    format!("«{}¦{}»", dialects(ours)[0], dialects(theirs)[1])
}

/// Our text, and SQLite's.
pub(super) fn dialects(text: &str) -> [String; 2] {
    let mut texts = [String::new(), String::new()];
    let mut only = None;
    for letter in text.chars() {
        match (letter, only) {
            ('«', _) => only = Some(0),
            ('¦', _) => only = Some(1),
            ('»', _) => only = None,
            (_, Some(one)) => texts[one].push(letter),
            (_, None) => texts.iter_mut().for_each(|text| text.push(letter)),
        }
    }
    texts
}
