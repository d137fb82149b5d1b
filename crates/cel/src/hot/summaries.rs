//! The summaries that the store maintains for a query: its values, or the times of its candidate rows.

use super::{
    Query,
    conditions::with_row,
    layout::{ALWAYS, Key, Layout, Payload, Ranges, VALUE, ordered_value},
    multiset::{Mode, Multiset, Statistics, Tracked, last_number, push_number},
};
use crate::{
    budget,
    code::Reducer,
    evaluate::{NoValue, Outcome},
    sample::Sample,
    scalar::{Kind, Scalar},
    syntax::Operator,
};
use std::sync::Arc;
use tollgate_schema::row::RowRef;
use tollgate_storage::Summary;

const SET: Mode = Mode { tracked: Tracked::Nothing, is_distinct: true };

/// The keys of the rows in a window. See [`Layout`].
#[derive(Debug)]
pub(super) struct Values {
    query: Arc<Query>,
    keys: Multiset,
    /// With [`Layout::deduplication`], the rows ordered by group, payload and pivot. `keys` then has one
    /// entry for each group and payload, whose pivot passes exactly if that of any of its rows does.
    duplicates: Multiset,
    /// The number of irregular rows. A window that has any must be scanned.
    pub(super) irregular_rows: i64,
    scratch: Key,
}

fn layout_of(query: &Query) -> &Layout {
    query.layout.as_ref().expect("a query with a summary of values has a layout")
}

/// Returns the pivot that represents all rows whose group and payload are `prefix`, if there are any.
fn representative(duplicates: &mut Multiset, prefix: &[u8], operator: Operator) -> Option<Vec<u8>> {
    let [start, end] = [VALUE, ALWAYS].map(|tag| duplicates.rank(&[prefix, &[tag]].concat()));
    let rank = match operator {
        _ if start == end => return None,
        Operator::NotEqual if end - start > 1 => return Some(vec![ALWAYS]),
        Operator::Less | Operator::LessOrEqual => start,
        _ => end - 1,
    };

    Some(duplicates.select(rank)?[prefix.len()..].to_vec())
}

impl Summary for Values {
    fn change(&mut self, row: RowRef<'_>, sign: i64) {
        let query = &*self.query;
        let key = &mut self.scratch;
        let layout = layout_of(query);
        let aggregate = query.aggregate();
        let is_selectable = with_row(&query.code, aggregate, row, |scope| {
            layout.encode(aggregate, &query.conditions, scope, key)
        });

        match (is_selectable, layout.deduplication) {
            (Err(_), _) => self.irregular_rows += sign,
            (Ok(false), _) => {}
            (Ok(true), None) => self.keys.change(&key.concat(), sign),
            (Ok(true), Some(operator)) => {
                let [group, pivot, payload] = key.each_ref().map(Vec::as_slice);
                let prefix = [group, payload].concat();
                let before = representative(&mut self.duplicates, &prefix, operator);
                self.duplicates.change(&[&prefix, pivot].concat(), sign);

                let after = representative(&mut self.duplicates, &prefix, operator);
                if let Some(pivot) = after {
                    self.keys.change(&[group, &pivot, payload].concat(), 1);
                }
                if let Some(pivot) = before {
                    self.keys.change(&[group, &pivot, payload].concat(), -1);
                }
            }
        }
    }

    fn bytes(&self) -> usize {
        self.keys.bytes() + self.duplicates.bytes() + self.scratch.iter().map(Vec::capacity).sum::<usize>()
    }
}

impl Values {
    pub(super) fn new(query: Arc<Query>) -> Values {
        let keys = Multiset::new(layout_of(&query).mode);
        let duplicates = Multiset::new(SET);
        Values { query, keys, duplicates, irregular_rows: 0, scratch: Key::default() }
    }

    /// Calls `read` while some rows are removed (-1) or added (1).
    pub(super) fn corrected<T>(
        &mut self,
        rows: &[(RowRef<'_>, i64)],
        read: impl FnOnce(&mut Values) -> T,
    ) -> T {
        if rows.is_empty() {
            return read(self);
        }

        // An exhausted budget would make the corrections permanent.
        let result = budget::limit(u64::MAX, || {
            for &(row, sign) in rows {
                self.change(row, sign);
            }
            let result = read(self);
            for &(row, sign) in rows.iter().rev() {
                self.change(row, -sign);
            }
            result
        });
        result.expect("the budget is unlimited")
    }

    /// Reduces the keys in `ranges` for one of the queries that share this summary. For `first` and `last`,
    /// returns the timestamp of the selected row.
    pub(super) fn reduce(&mut self, query: &Query, ranges: &Ranges) -> Outcome<Scalar<'static>> {
        let aggregate = query.aggregate();
        let payload = layout_of(query).payload;
        let kind = aggregate.element.map_or(Kind::Integer, |element| query.code.kind(element));

        let mut total = Statistics::default();
        for (from, to) in ranges {
            self.keys.add_range(from, to, &mut total);
        }

        let Statistics { count, extremes, moments } = total;
        let is_least = matches!(aggregate.reducer, Reducer::Least | Reducer::Oldest | Reducer::OfOldestRow);
        match (aggregate.reducer, payload) {
            (Reducer::Size, _) => Ok(Scalar::Integer(count)),
            (Reducer::Exists, _) => Ok(Scalar::Bool(count > 0)),
            (reducer, Payload::Summand) => moments.result(reducer, kind, count),
            _ if count == 0 => Err(NoValue::Row),
            (Reducer::Percentile(rank), _) => Sample::percentile_of_sorted(kind, rank, count, |index| {
                ordered_value(last_number(self.select(ranges, index)), kind)
            }),
            (_, Payload::Bytes) => {
                // Without a pivot, a bound is as long as the group and the tag.
                let bytes = &self.select(ranges, if is_least { 0 } else { count - 1 })[ranges[0].0.len()..];
                Ok(match kind {
                    Kind::Text => Scalar::Text(String::from_utf8_lossy(bytes)).into_owned(),
                    _ => Scalar::Binary(bytes.to_vec().into()),
                })
            }
            _ => {
                let (least, greatest) = extremes.expect("the multiset tracks extremes");
                let kind = if payload == Payload::Ordered { kind } else { Kind::Time };
                Ok(ordered_value(if is_least { least } else { greatest }, kind))
            }
        }
    }

    /// Returns the key at `index` among those in `ranges`.
    fn select(&mut self, ranges: &Ranges, mut index: i64) -> &[u8] {
        let rank = ranges.iter().find_map(|(from, to)| {
            let rank = self.keys.rank(from) + index;
            let end = self.keys.rank(to);
            index = rank - end;
            (rank < end).then_some(rank)
        });
        rank.and_then(|rank| self.keys.select(rank)).expect("the index is less than the count")
    }
}

/// The timestamps of the rows in a window that pass a query's prefilter.
#[derive(Debug)]
pub(super) struct Candidates {
    query: Arc<Query>,
    times: Multiset,
}

fn time_key(time_us: i128) -> Vec<u8> {
    let mut key = Vec::new();
    push_number(time_us, &mut key);
    key
}

impl Summary for Candidates {
    fn change(&mut self, row: RowRef<'_>, sign: i64) {
        if self.query.is_candidate(row) {
            self.times.change(&time_key(self.query.aggregate().time_of(row).into()), sign);
        }
    }

    fn bytes(&self) -> usize {
        self.times.bytes()
    }
}

impl Candidates {
    pub(super) fn new(query: Arc<Query>) -> Candidates {
        Candidates { query, times: Multiset::new(SET) }
    }

    /// Returns the latest timestamp at or before `until_us`.
    pub(super) fn latest(&mut self, until_us: i64) -> Option<i64> {
        let rank = self.times.rank(&time_key(i128::from(until_us) + 1));
        self.times.select(rank - 1).map(|key| last_number(key) as i64)
    }
}
