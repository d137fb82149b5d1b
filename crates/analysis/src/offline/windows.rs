//! The open windows of histories whose rows do not depend on decisions.
//!
//! Such rows need no indexes, undo log or updates, so each key has one byte array, which is much faster than
//! a store. A row has up to two versions, without and with its label.

use super::{
    log::{Codec, Entry, NEVER_US},
    summary::Skew,
};
use crate::scope::CLOCK_SHIFT_MAX_US;
use rustc_hash::FxHashMap;
use std::{cell::Cell, ops::RangeInclusive};
use tollgate_cel::RuleInputs;
use tollgate_rules::{
    Policy,
    model::{ColumnSource, OutputField},
    runtime::inputs::{StoreInputs, Stores},
};
use tollgate_schema::{
    catalog::{TableDef, TableKind, TableOrganization},
    record,
    row::{RowBuf, RowRef, Slot},
    value::Value,
};
use tollgate_storage::Store;

/// The average number of rows per history and event above which the running totals of a store are faster.
const SCAN_ROWS_MAX: usize = 1000;
/// The number of rows by which scans may exceed that average.
const EXCESS_ROWS_MAX: usize = 2_000_000;
/// The minimum number of events between two removals of old rows.
const SWEEP_EVENTS_MIN: usize = 256;
/// The number of distinct labels and actions whose encoding is cached.
const CACHED_TEXTS_MAX: usize = 256;

/// The size of the label time and the lengths of both versions, which end each row.
const TRAILER_BYTES: usize = 16;
/// The bit of the last length that marks a label without a time. Its label time is then that of its arrival.
const UNTIMED: u32 = 1 << 31;

/// The source of a column that rules read.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Value(usize),
    Label,
    /// The action in the input.
    Action,
}

/// The rows of the event table, grouped by the key of one entity. Only columns that rules read have values.
struct History {
    /// The indexes of the entity and its history.
    source: (usize, usize),
    /// The index of the key among the event's values.
    key: usize,
    time_offset: usize,
    /// The age from which no arriving event reads a row.
    retention_us: Option<i64>,
    columns: Vec<(usize, Source)>,
    /// The length of the fixed part of a row.
    width: usize,
    /// The column at each position of a row's tail, if rules read it.
    strings: Vec<Option<(usize, Source)>>,
    /// The rows of each key, oldest first.
    rows: FxHashMap<Box<[u8]>, Vec<u8>>,
    /// The number of events until old rows are removed.
    sweep_in: usize,
    /// The row encoding of labels and actions, for each column of the table. No text stands for the default.
    texts: Vec<FxHashMap<String, Option<Vec<u8>>>>,
}

/// Returns whether a table stores its rows by key and time, and not by row ID.
pub(super) fn is_clustered(table: &TableDef) -> bool {
    matches!(table.kind, TableKind::Table(TableOrganization::History { .. }))
}

/// Splits off the newest row, and returns the version that the event `reader` sees.
#[inline(always)]
fn pop<'a>(rows: &mut &'a [u8], width: usize, reader: &Entry<'_>) -> Option<RowRef<'a>> {
    let (rest, trailer) = rows.split_last_chunk::<TRAILER_BYTES>()?;
    let trailer = u128::from_le_bytes(*trailer);
    let last = (trailer >> 96) as u32;
    let (rest, labeled) = rest.split_at(rest.len() - (last & !UNTIMED) as usize);
    let (rest, unlabeled) = rest.split_at(rest.len() - (trailer >> 64) as u32 as usize);
    *rows = rest;

    let at_us = if last & UNTIMED == 0 { reader.at_us } else { reader.arrival_us() };
    let (fixed, tail) = if trailer as i64 <= at_us { labeled } else { unlabeled }.split_at(width);
    Some(RowRef { fixed, tail })
}

impl History {
    /// Returns `None` if the history needs a store.
    fn new(
        policy: &Policy,
        table: &TableDef,
        source: (usize, usize),
        keeps_actions: bool,
        skew: Skew,
    ) -> Option<History> {
        let Policy { event, sources, logic, .. } = policy;
        let entity = &sources.entities[source.0];
        let usage = logic.program.history_use(source);
        let path = entity.histories[source.1];
        let time = event.column_of(event.time)?;

        // An index orders rows with equal timestamps by their clustering key, if the table has one.
        if usage.depends_on_order && path.index.is_some() && is_clustered(table)
            || table.layout.slots[time] != (Slot::Fixed { offset: path.time_offset as u32 })
            || path.key_column(table) != event.column_of(entity.value)
        {
            return None;
        }

        let mut history = History {
            source,
            key: entity.value,
            time_offset: path.time_offset,
            retention_us: usage
                .reach_us
                .map(|reach_us| reach_us.saturating_add(CLOCK_SHIFT_MAX_US + skew.behind_us)),
            columns: Vec::new(),
            width: 0,
            strings: Vec::new(),
            rows: FxHashMap::default(),
            sweep_in: SWEEP_EVENTS_MIN,
            texts: vec![FxHashMap::default(); table.columns.len()],
        };

        let read = logic.program.history_columns(source, table);
        for column in
            (0..event.column_sources.len()).filter(|column| *column == time || read.contains(column))
        {
            let origin = match (event.column_sources[column], event.label == Some(column)) {
                _ if event.is_replaced_on_decline(column) => return None,
                (ColumnSource::Value(value), false) => Source::Value(value),
                (ColumnSource::Default, true) => Source::Label,
                (ColumnSource::Output(OutputField::Action), false) if keeps_actions => Source::Action,
                _ => return None,
            };

            history.columns.push((column, origin));
            match table.layout.slots[column] {
                Slot::Fixed { offset } => {
                    let end = offset as usize + table.columns[column].column_type.fixed_width()?;
                    history.width = history.width.max(end);
                }
                Slot::Tail { ordinal } => {
                    history.strings.resize(history.strings.len().max(ordinal as usize + 1), None);
                    history.strings[ordinal as usize] = Some((column, origin));
                }
            }
        }

        Some(history)
    }

    /// Caches the encoding of an event's label and action. Returns `None` if one does not fit its column.
    fn cache_texts(&mut self, table: &TableDef, entry: &Entry<'_>) -> Option<()> {
        for &(column, source) in &self.columns {
            let text = match source {
                Source::Value(_) => continue,
                Source::Label => entry.label,
                Source::Action => entry.action,
            };

            let cache = &mut self.texts[column];
            let column = &table.columns[column];
            if cache.len() > CACHED_TEXTS_MAX {
                cache.clear();
            }

            for text in ["", text.unwrap_or_default()] {
                if !cache.contains_key(text) {
                    let value = if text.is_empty() { column.default.clone() } else { text.into() };
                    let RowBuf { mut fixed, mut tail } = RowBuf::default();
                    record::encode(table, column, &value, &mut fixed, &mut tail).ok()?;

                    let string = || RowRef { fixed: &[], tail: &tail }.tail_value(0).map(Vec::from);
                    cache.insert(text.to_owned(), if tail.is_empty() { Some(fixed) } else { string() });
                }
            }
        }

        Some(())
    }

    /// Replaces `row` with one version of an event's row.
    fn encode(&self, codec: &Codec<'_>, table: &TableDef, entry: &Entry<'_>, row: &mut RowBuf) {
        let cell = |(column, source): (usize, Source)| match source {
            Source::Value(value) => codec.encoded(entry, value),
            Source::Label => self.texts[column][entry.label.unwrap_or_default()].as_deref(),
            Source::Action => self.texts[column][entry.action.unwrap_or_default()].as_deref(),
        };

        row.fixed.resize(self.width, 0);
        for &(column, source) in &self.columns {
            if let Slot::Fixed { offset } = table.layout.slots[column] {
                let bytes = cell((column, source)).unwrap_or_default();
                row.fixed[offset as usize..][..bytes.len()].copy_from_slice(bytes);
            }
        }

        row.tail.clear();
        for column in &self.strings {
            row.push_tail(column.and_then(cell));
        }
    }

    /// Removes the rows that no event after `latest` can read.
    fn sweep(&mut self, latest: &Entry<'_>) {
        let History { rows, width, time_offset, retention_us: Some(retention_us), .. } = self else {
            self.sweep_in = usize::MAX;
            return;
        };

        let cutoff_us = latest.arrival_us().saturating_sub(*retention_us);
        let mut count = 0;
        rows.retain(|_, rows| {
            let mut rest = &rows[..];
            let mut old_bytes = rest.len();
            while pop(&mut rest, *width, latest).is_some_and(|row| row.integer(*time_offset, 8) > cutoff_us) {
                old_bytes = rest.len();
                count += 1;
            }

            rows.drain(..old_bytes);
            rows.shrink_to(rows.len() * 2);
            !rows.is_empty()
        });

        self.sweep_in = SWEEP_EVENTS_MIN.max(count / 4);
    }
}

/// The histories of the only policy of a run.
pub(crate) struct Windows<'r> {
    codec: &'r Codec<'r>,
    table: &'r TableDef,
    histories: Vec<History>,
    /// The number of rows that scans have read beyond [`SCAN_ROWS_MAX`].
    excess_rows: Cell<usize>,
    versions: [RowBuf; 2],
}

impl<'r> Windows<'r> {
    /// Creates empty histories for `sources`. Returns `None` if one needs a store.
    pub(super) fn new(
        codec: &'r Codec<'r>,
        table: &'r TableDef,
        sources: impl Iterator<Item = (usize, usize)>,
        keeps_actions: bool,
        skew: Skew,
    ) -> Option<Windows<'r>> {
        let histories =
            sources.map(|source| History::new(codec.policies[0], table, source, keeps_actions, skew));
        let histories = histories.collect::<Option<_>>()?;
        Some(Windows { codec, table, histories, excess_rows: Cell::new(0), versions: Default::default() })
    }

    /// Adds the row of the latest event, whose values are `event`. Returns `None` if the run must switch to a
    /// store, usually because the windows are too long to scan.
    pub(super) fn push(&mut self, entry: &Entry<'_>, event: &[Value]) -> Option<()> {
        let Windows { codec, table, histories, excess_rows, versions: [unlabeled, labeled] } = self;
        excess_rows.set(excess_rows.get().saturating_sub(SCAN_ROWS_MAX * histories.len()));

        for history in histories.iter_mut().filter(|history| !event[history.key].is_null()) {
            history.cache_texts(table, entry)?;
            history.encode(codec, table, &Entry { label: None, ..*entry }, unlabeled);

            let reads_labels = history.columns.iter().any(|(_, source)| *source == Source::Label);
            let known_us = if reads_labels { entry.known_us } else { NEVER_US };
            if known_us == NEVER_US {
                labeled.fixed.clear();
                labeled.tail.clear();
            } else {
                history.encode(codec, table, entry, labeled);
            }

            let key = codec.encoded(entry, history.key).unwrap_or_default();
            let rows = match history.rows.get_mut(key) {
                Some(rows) => rows,
                None => history.rows.entry(key.into()).or_default(),
            };

            // The row of a late event goes before those that overtook it.
            let mut older = &rows[..];
            let mut offset = older.len();
            while pop(&mut older, history.width, entry)
                .is_some_and(|row| row.integer(history.time_offset, 8) > entry.at_us)
            {
                offset = older.len();
                excess_rows.set(excess_rows.get() + 1);
            }
            let newer = rows.split_off(offset);

            for version in [&*unlabeled, labeled] {
                rows.extend_from_slice(&version.fixed);
                rows.extend_from_slice(&version.tail);
            }
            rows.extend(known_us.to_le_bytes());
            let flag = if entry.has_untimed_label { UNTIMED } else { 0 };
            for (version, flag) in [(&*unlabeled, 0), (labeled, flag)] {
                rows.extend(((version.fixed.len() + version.tail.len()) as u32 | flag).to_le_bytes());
            }
            rows.extend(newer);

            history.sweep_in -= 1;
            if history.sweep_in == 0 {
                history.sweep(entry);
            }
        }

        (excess_rows.get() <= EXCESS_ROWS_MAX).then_some(())
    }

    /// Returns the windows of the event that arrives next.
    pub(super) fn of<'a>(&'a self, entry: &'a Entry<'a>) -> EventWindows<'a> {
        EventWindows { windows: self, entry }
    }
}

/// The windows that one event sees.
#[derive(Clone, Copy)]
pub(crate) struct EventWindows<'a> {
    windows: &'a Windows<'a>,
    entry: &'a Entry<'a>,
}

impl<'a> EventWindows<'a> {
    /// Returns the event's rule inputs. Everything but the histories comes from a store that never changes.
    pub(crate) fn inputs(self, store: &'a Store, event: &'a [Value]) -> WindowInputs<'a> {
        let sources = &self.windows.codec.policies[0].sources;
        let stores = Stores::without_transaction(store, &[], self.entry.now_us());
        WindowInputs { store: StoreInputs::new(sources, stores, event), event: self }
    }
}

pub(crate) struct WindowInputs<'a> {
    store: StoreInputs<'a>,
    event: EventWindows<'a>,
}

impl RuleInputs for WindowInputs<'_> {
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
        let EventWindows { windows: Windows { codec, histories, excess_rows, .. }, entry } = self.event;
        let Some(history) = histories.iter().find(|known| known.source == (entity, history)) else { return };
        let Some(rows) = codec.encoded(entry, history.key).and_then(|key| history.rows.get(key)) else {
            return;
        };

        let mut rest = &rows[..];
        let mut count = 0;
        while let Some(row) = pop(&mut rest, history.width, entry) {
            count += 1;
            let time_us = row.integer(history.time_offset, 8);
            if time_us < *times.start() || time_us <= *times.end() && !visit(row) {
                break;
            }
        }

        excess_rows.set(excess_rows.get() + count);
    }
}
