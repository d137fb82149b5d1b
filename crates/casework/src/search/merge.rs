//! Merges the matches of several *sources*, such as partitions, into pages with stable cursors.

use super::filter::{EARLIEST_US, Filter, LATEST_US};
use bytes::Bytes;
use std::{collections::VecDeque, fmt, ops::Range};
use tollgate_procedures::system_call::message;
use tollgate_rules::model::{DecisionId, hex, parse_id};

message! {
    /// A place in the total order of decisions. Searches proceed from high positions to low ones.
    #[derive(Copy, PartialOrd, Ord)]
    struct Position {
        at_us: i64,
        id: DecisionId,
        partition: u16,
    }
}

impl Position {
    /// Returns the position below all decisions at a time.
    pub fn start_of(at_us: i64) -> Position {
        Position { at_us, id: DecisionId::default(), partition: 0 }
    }

    /// Parses a cursor, which is the display form of a position.
    pub fn parse(cursor: &str) -> Option<Position> {
        let (at_us, rest) = cursor.split_once('_')?;
        let (id, partition) = rest.split_once('_')?;
        // The bound keeps the time within the years that can be formatted.
        let at_us = at_us.parse().ok().filter(|at_us| (EARLIEST_US / 8..LATEST_US / 8).contains(at_us))?;
        Some(Position { at_us, id: parse_id(id)?, partition: partition.parse().ok()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}", self.at_us, hex(&self.id), self.partition)
    }
}

message! {
    /// A matching decision.
    struct Hit {
        position: Position,
        /// The encoded `StoredDecision`.
        decision: Bytes,
        label: Option<String>,
        is_fraud: Option<bool>,
        /// The description of the event, if its table has a reader.
        description: Option<String>,
        /// The value of the field to group by, unless it is missing.
        group: Option<String>,
    }
}

message! {
    /// A request for the next matches of a source.
    struct Probe {
        filter: Filter,
        partition: u16,
        /// The exclusive position at which to continue.
        before: Position,
        limit: u32,
        /// The approximate number of decisions to read.
        work: u32,
    }
}

impl Probe {
    /// Returns the times that remain to be searched. Future-dated events are excluded.
    pub(super) fn times(&self, now_us: i64) -> Range<i64> {
        let end_us = self.before.at_us + i64::from(self.before != Position::start_of(self.before.at_us));
        self.filter.from_us..end_us.min(self.filter.to_us).min(now_us + 1)
    }
}

message! {
    /// The response to a [`Probe`].
    #[derive(Default)]
    struct Matches {
        /// The matches, newest first.
        hits: Vec<Hit>,
        /// The position down to which the source was searched, or `None` if it is exhausted.
        frontier: Option<Position>,
        work: u32,
        /// The partition's time. All of its future decisions are later.
        read_us: i64,
    }
}

struct Source {
    hits: VecDeque<Hit>,
    frontier: Option<Position>,
}

/// The state of a search. A match is released once every source has been searched down to it.
pub struct Merge {
    sources: Vec<Source>,
    /// The position down to which all matches have been released.
    position: Position,
}

impl Merge {
    /// Starts a search at a cursor, or at the newest decision.
    pub fn new(sources: usize, cursor: Option<Position>) -> Merge {
        let position = cursor.unwrap_or(Position::start_of(LATEST_US));
        let source = |_| Source { hits: VecDeque::new(), frontier: Some(position) };
        Merge { sources: (0..sources).map(source).collect(), position }
    }

    /// Returns the sources that have run out of matches, and the positions at which they continue.
    pub fn starved(&self) -> Vec<(usize, Position)> {
        let empty = self.sources.iter().enumerate().filter(|(_, source)| source.hits.is_empty());
        empty.filter_map(|(index, source)| Some((index, source.frontier?))).collect()
    }

    /// Records the response of a starved source.
    pub fn supply(&mut self, source: usize, matches: Matches) {
        self.sources[source] = Source { hits: matches.hits.into(), frontier: matches.frontier };
    }

    /// Returns the next match, or `None` if the search has ended or must wait for a starved source.
    pub fn pop(&mut self) -> Option<Hit> {
        let head = |source: &Source| source.hits.front().map(|hit| hit.position).or(source.frontier);
        let source = self.sources.iter_mut().max_by_key(|source| (head(source), !source.hits.is_empty()))?;
        self.position = head(source)?;
        source.hits.pop_front()
    }

    /// Returns the position at which another search can continue, or `None` if no matches remain.
    pub fn cursor(&self) -> Option<Position> {
        self.sources
            .iter()
            .any(|source| source.frontier.is_some() || !source.hits.is_empty())
            .then_some(self.position)
    }
}
