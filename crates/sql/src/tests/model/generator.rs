//! Random generator state, and a notation that encodes the Tollgate and SQLite forms of a statement in one
//! string.

use super::tables::Table;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

/// A type whose operations behave the same in both engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    /// FLOAT and DECIMAL. Values are exact binary fractions, so sums do not depend on row order.
    Fraction,
    Text,
    /// TIMESTAMP, represented as microseconds in SQLite.
    Time,
}

/// An operand that is in scope: a column or, after GROUP BY, a grouping key or an aggregate.
#[derive(Clone)]
pub(super) struct Term {
    pub(super) text: String,
    pub(super) kind: Kind,
    /// Whether this is a plain column. Subqueries reference only those.
    pub(super) is_column: bool,
}

pub(super) struct Generator {
    random: SmallRng,
    /// Tables, followed by views.
    pub(super) tables: Vec<Table>,
    /// The CTEs of the current statement.
    pub(super) named_queries: Vec<Table>,
    /// Number of table references that the current statement may still add. This bounds its row count.
    pub(super) reads_left: usize,
    aliases: usize,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        let random = SmallRng::seed_from_u64(seed);
        Generator { random, tables: Vec::new(), named_queries: Vec::new(), reads_left: 0, aliases: 0 }
    }

    pub(super) fn begin_statement(&mut self) {
        self.reads_left = 1 + self.below(5);
        self.aliases = 0;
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

    /// Returns a comma-separated list of 1 to `max` items.
    pub(super) fn list(&mut self, max: usize, mut item: impl FnMut(&mut Self) -> String) -> String {
        (0..=self.below(max)).map(|_| item(self)).collect::<Vec<_>>().join(", ")
    }

    /// Returns a literal from a small set, so that keys often match.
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

/// Encodes a fragment that is `ours` in Tollgate and `theirs` in SQLite.
pub(super) fn either(ours: &str, theirs: &str) -> String {
    format!("«{}¦{}»", dialects(ours)[0], dialects(theirs)[1])
}

/// Expands `text` into its Tollgate and SQLite forms.
pub(super) fn dialects(text: &str) -> [String; 2] {
    let mut texts = [String::new(), String::new()];
    let mut only = None;
    for character in text.chars() {
        match (character, only) {
            ('«', _) => only = Some(0),
            ('¦', _) => only = Some(1),
            ('»', _) => only = None,
            (_, Some(index)) => texts[index].push(character),
            (_, None) => {
                texts[0].push(character);
                texts[1].push(character);
            }
        }
    }

    texts
}
