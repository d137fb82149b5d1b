//! Histories that are built before any event is evaluated.
//!
//! If rules read nothing that decisions write, the rows of each key can be laid out in one array up front. An
//! event sees the rows before its own, so events can be evaluated in any order and on any thread. A row has
//! two versions, without and with its label, which replaces the update that a store would need.

use super::log::{Entry, EventLog};
use rustc_hash::FxHashMap;
use std::ops::{Range, RangeInclusive};
use tollgate_cel::RuleInputs;
use tollgate_rules::{
    Policy,
    model::ColumnSource,
    runtime::inputs::{StoreInputs, Stores},
};
use tollgate_schema::{
    catalog::TableDef,
    record,
    row::{RowBuf, RowRef, Slot},
    value::Value,
};
use tollgate_storage::{Store, prefetch_line};

/// The average number of rows per scan above which the running totals of a store are faster.
const SCAN_ROWS_MAX: usize = 1000;

/// One version of all rows of a history. Only the columns that rules read have values.
#[derive(Default)]
struct Rows {
    width: usize,
    fixed: Vec<u8>,
    /// The index of each row's tail in `tails`. Empty if rules read no strings.
    tail_numbers: Vec<u32>,
    tails: Vec<Box<[u8]>>,
}

impl Rows {
    #[inline(always)]
    fn get(&self, index: usize) -> RowRef<'_> {
        let tail = self.tail_numbers.get(index).map_or(&[][..], |number| &self.tails[*number as usize]);
        RowRef { fixed: &self.fixed[index * self.width..][..self.width], tail }
    }

    /// Encodes `columns` of each event's row. `cell` returns a value in row encoding.
    fn new<'c>(
        log: &EventLog<'_>,
        spans: &[Range<u32>],
        table: &TableDef,
        columns: &[usize],
        cell: impl Fn(&Entry, usize) -> Option<&'c [u8]>,
    ) -> Rows {
        let mut fixed = Vec::new();
        let mut strings = Vec::new();
        let mut rows = Rows::default();
        for &column in columns {
            match (table.layout.slots[column], table.columns[column].column_type.fixed_width()) {
                (Slot::Fixed { offset }, width) => {
                    fixed.push((column, offset as usize));
                    rows.width = rows.width.max(offset as usize + width.unwrap_or(0));
                }
                (Slot::Tail { ordinal }, _) => {
                    strings.resize(strings.len().max(ordinal as usize + 1), None);
                    strings[ordinal as usize] = Some(column);
                }
            }
        }

        rows.fixed = vec![0; rows.width * spans.len()];
        rows.tail_numbers = vec![0; if strings.is_empty() { 0 } else { spans.len() }];

        let mut numbers = FxHashMap::<Vec<u8>, u32>::default();
        let mut row = RowBuf::default();
        for (event, (entry, span)) in log.entries.iter().zip(spans).enumerate() {
            if let Some(next) = spans.get(event + 16) {
                prefetch_line(&rows.fixed[next.end as usize * rows.width]);
            }

            let index = span.end as usize;
            for &(column, offset) in &fixed {
                let bytes = cell(entry, column).unwrap_or_default();
                rows.fixed[index * rows.width + offset..][..bytes.len()].copy_from_slice(bytes);
            }

            if !strings.is_empty() {
                row.tail.clear();
                for column in &strings {
                    row.push_tail(column.and_then(|column| cell(entry, column)));
                }

                rows.tail_numbers[index] = match numbers.get(&row.tail) {
                    Some(&number) => number,
                    None => {
                        let number = rows.tails.len() as u32;
                        rows.tails.push(row.tail[..].into());
                        numbers.insert(row.tail.clone(), number);
                        number
                    }
                };
            }
        }

        rows
    }
}

/// The rows of the event table, grouped by the key of one entity.
pub(crate) struct History {
    /// The indexes of the entity and its history.
    source: (usize, usize),
    time_offset: usize,
    /// The earlier rows with the same key, for each event. The event's own row follows them.
    spans: Vec<Range<u32>>,
    unlabeled: Rows,
    labeled: Rows,
    /// The time from which each row has its label. Empty if rules read no labels.
    known_us: Vec<i64>,
    /// The average number of rows in a scan.
    scan_rows: usize,
}

impl History {
    /// Builds a history of the only policy in `log`. Returns `None` if it needs a store.
    pub(super) fn new(log: &EventLog<'_>, table: &TableDef, source: (usize, usize)) -> Option<History> {
        let Policy { event, sources, logic, .. } = log.policies[0];
        let entity = &sources.entities[source.0];
        let usage = logic.program.history_use(source);
        let path = entity.histories[source.1];
        let time = event.column_of(event.time)?;

        let is_read = |column: &usize| *column == time || logic.program.reads_column(source, table, *column);
        let columns: Vec<_> = (0..event.column_sources.len()).filter(is_read).collect();
        let is_label = |column: usize| event.label == Some(column);
        let is_input = |column: usize| match event.column_sources[column] {
            ColumnSource::Value(_) => !is_label(column),
            source => source == ColumnSource::Default && is_label(column),
        };

        // An index does not return rows with equal timestamps in the order of their events.
        if usage.depends_on_order && path.index.is_some()
            || table.layout.slots[time] != (Slot::Fixed { offset: path.time_offset as u32 })
            || !columns.iter().copied().all(is_input)
        {
            return None;
        }

        let labels = match columns.iter().find(|column| is_label(**column)) {
            Some(column) => encoded_labels(log, table, *column)?,
            None => Vec::new(),
        };

        let spans = group(log, entity.value);
        let rows = |has_labels: bool| {
            Rows::new(log, &spans, table, &columns, |entry, column| match event.column_sources[column] {
                ColumnSource::Value(value) => log.encoded(entry, value),
                _ => labels[if has_labels { entry.label as usize } else { 0 }].as_deref(),
            })
        };

        let unlabeled = rows(false);
        let mut labeled = Rows::default();
        let mut known_us = Vec::new();
        if labels.len() > 1 {
            labeled = rows(true);
            known_us = vec![0; spans.len()];
            for (entry, span) in log.entries.iter().zip(&spans) {
                known_us[span.end as usize] = entry.known_us;
            }
        }

        let time_offset = path.time_offset;
        let mut history = History { source, time_offset, spans, unlabeled, labeled, known_us, scan_rows: 0 };
        history.scan_rows = history.sample_scans(log, entity.value, usage.reach_us.unwrap_or(i64::MAX));
        (history.scan_rows <= SCAN_ROWS_MAX).then_some(history)
    }

    /// Estimates the average number of rows within `reach_us` before an event.
    fn sample_scans(&self, log: &EventLog<'_>, key: usize, reach_us: i64) -> usize {
        let sample = log.entries.iter().zip(&self.spans).step_by(1 + self.spans.len() / 1000);
        let known = sample.clone().filter(|(entry, _)| !log.value(entry, key).is_null());
        let counts = known.map(|(entry, span)| {
            let rows = span.clone().rev().map(|index| self.unlabeled.get(index as usize));
            rows.take_while(|row| entry.at_us - row.integer(self.time_offset, 8) < reach_us).count()
        });
        counts.sum::<usize>() / sample.len()
    }

    /// Prefetches the rows that the event at `index` is likely to scan.
    #[inline]
    fn prefetch(&self, index: usize) {
        let Some(span) = self.spans.get(index) else { return };
        let end = span.end as usize;
        let count = span.len().min(self.scan_rows).min(32);
        let rows = if self.known_us.is_empty() { &self.unlabeled } else { &self.labeled };

        for byte in rows.fixed[(end - count) * rows.width..end * rows.width].iter().step_by(64) {
            prefetch_line(byte);
        }
        for known_us in self.known_us.get(end - count..end).into_iter().flatten().step_by(8) {
            prefetch_line(known_us);
        }
    }
}

/// Returns the column's default, followed by each label of `log`, in row encoding.
fn encoded_labels(log: &EventLog<'_>, table: &TableDef, column: usize) -> Option<Vec<Option<Vec<u8>>>> {
    let column = &table.columns[column];
    let labels = log.labels.texts.iter().map(|label| Value::from(label.as_str()));
    let encode = |label: Value| {
        let mut row = RowBuf::default();
        record::encode(table, column, &label, &mut row.fixed, &mut row.tail).ok()?;
        Some(if row.tail.is_empty() { Some(row.fixed) } else { row.as_ref().tail_value(0).map(Vec::from) })
    };

    [column.default.clone()].into_iter().chain(labels).map(encode).collect()
}

/// Groups the events by the value at index `key`, and returns `History::spans`.
fn group(log: &EventLog<'_>, key: usize) -> Vec<Range<u32>> {
    let mut integers = FxHashMap::default();
    let mut strings = FxHashMap::default();
    let mut counts = Vec::new();
    let is_integer = log.policies[0].event.parameters[key].column_type.is_integer();
    let mut ranks = Vec::with_capacity(log.entries.len());
    for entry in &log.entries {
        let number = if is_integer {
            *integers.entry(log.value(entry, key).as_integer()).or_insert(counts.len())
        } else {
            *strings.entry(log.encoded(entry, key)).or_insert(counts.len())
        };

        counts.resize(counts.len().max(number + 1), 0_u32);
        counts[number] += 1;
        ranks.push((number as u32, counts[number] - 1));
    }

    let starts =
        Vec::from_iter(counts.iter().scan(0, |end, count| Some(std::mem::replace(end, *end + count))));
    ranks.into_iter().map(|(number, rank)| starts[number as usize]..starts[number as usize] + rank).collect()
}

/// The rule inputs of one event. Everything but the histories comes from a store that never changes.
pub(crate) struct PrebuiltInputs<'a> {
    store: StoreInputs<'a>,
    histories: &'a [History],
    /// The index of the event.
    index: usize,
    at_us: i64,
}

impl<'a> PrebuiltInputs<'a> {
    /// Creates the inputs of the event at `index`, and prefetches those of the next event.
    #[inline]
    pub(crate) fn new(
        policy: &'a Policy,
        store: &'a Store,
        histories: &'a [History],
        index: usize,
        event: &'a [Value],
        at_us: i64,
    ) -> PrebuiltInputs<'a> {
        for history in histories {
            history.prefetch(index + 1);
        }
        let store = StoreInputs::new(&policy.sources, Stores::without_transaction(store, &[], at_us), event);
        PrebuiltInputs { store, histories, index, at_us }
    }
}

impl RuleInputs for PrebuiltInputs<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.store.is_known(entity)
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        self.store.row(entity)
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        self.store.balance(entity, ledger)
    }

    fn window_limit(&self) -> usize {
        self.store.window_limit()
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        self.store.is_listed(list, value)
    }

    #[inline(always)]
    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        times: RangeInclusive<i64>,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let found = self.histories.iter().find(|known| known.source == (entity, history));
        let Some(history) = found else { return };
        if !self.is_known(entity) {
            return;
        }

        let History { unlabeled, labeled, known_us, spans, time_offset, .. } = history;
        let start = spans[self.index].start as usize;
        let mut end = spans[self.index].end as usize;
        let timed = if known_us.is_empty() { unlabeled } else { labeled };

        while end > start && timed.get(end - 1).integer(*time_offset, 8) > *times.end() {
            end -= 1;
        }

        let width = timed.width;
        let at_us = self.at_us;
        let mut known_us = known_us.get(start..end).unwrap_or_default().iter().rev();
        if !timed.tail_numbers.is_empty() {
            for index in (start..end).rev() {
                let is_labeled = known_us.next().is_some_and(|known_us| *known_us <= at_us);
                let rows = if is_labeled { labeled } else { unlabeled };
                if !visit(rows.get(index)) {
                    break;
                }
            }
            return;
        }

        let mut rest = &unlabeled.fixed[start * width..end * width];
        let labeled = &timed.fixed[start * width..end * width];
        while let Some(offset) = rest.len().checked_sub(width) {
            let is_labeled = known_us.next().is_some_and(|known_us| *known_us <= at_us);
            let rows = if is_labeled { &labeled[..rest.len()] } else { rest };
            if !visit(RowRef { fixed: &rows[offset..], tail: &[] }) {
                return;
            }

            rest = &rest[..offset];
        }
    }
}
