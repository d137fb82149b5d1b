//! Summarizes the lists and reference tables of a [cell](tollgate_schema::cell), so that cells can be
//! compared without transferring their rows.

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_procedures::builtin::tables::TollgateListsRef;
use tollgate_rules::{
    deploy::cells::written_tables,
    model::{LIST_MARKER, Policies},
};
use tollgate_schema::{catalog::TableId, cell::key_column, record::decode_row, token::KeyId, value::Value};
use tollgate_storage::{
    ReadSnapshot,
    meter::{self, STEPS_PER_ROW},
    tier::Direction,
};

/// The size above which a table is only counted. Lists need no limit, because they are in memory.
const CHECKSUM_ROWS_MAX: u64 = 1_000_000;

/// The summaries of the reference data, by a name such as `list blocked` or `table COUNTRIES`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReferenceData {
    pub summaries: BTreeMap<String, ContentSummary>,
}

/// The size and checksum of a list or a table.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ContentSummary {
    pub rows: u64,
    /// Null if the table is too large, or if the caller lacks the `PERSONAL` permission.
    pub checksum: Option<u32>,
    /// The ID of the data key, if there are tokens. Checksums with different keys are not comparable.
    pub data_key: Option<u32>,
}

impl ContentSummary {
    /// Returns whether the contents are known to differ.
    pub fn differs_from(&self, other: &ContentSummary) -> bool {
        let checksums = self.checksum.zip(other.checksum).filter(|_| self.data_key == other.data_key);
        self.rows != other.rows || checksums.is_some_and(|(left, right)| left != right)
    }

    /// Adds a row. The checksum does not depend on the order of the rows.
    fn add(&mut self, values: impl IntoIterator<Item = Value>) {
        let mut hash = Context::new(&SHA256);
        for value in values {
            let text = if value.is_null() { String::new() } else { value.to_string() };
            meter::charge(STEPS_PER_ROW + text.len());
            hash.update(&[value.is_null().into()]);
            hash.update(&(text.len() as u64).to_le_bytes());
            hash.update(text.as_bytes());
            self.data_key = self.data_key.max(KeyId::of(&text).map(|id| id.0));
        }

        let hash = u32::from_le_bytes(*hash.finish().as_ref().first_chunk().expect("a hash is longer"));
        self.rows += 1;
        self.checksum = Some(self.checksum.unwrap_or(0).wrapping_add(hash));
    }
}

impl ReferenceData {
    /// Summarizes the snapshots of all partitions. This must run inside `DiskError::catch`.
    pub fn gather(mut views: Vec<ReadSnapshot>, policies: &Policies, cell_key: &str, now_us: i64) -> Self {
        let catalog = views[0].catalog().clone();
        let lists = catalog.find("TOLLGATE_LISTS").expect("it is a system table");

        // Rules write only to the rows of their own cell's entities, so those tables are meant to differ.
        let written = written_tables(policies);
        let tables = (0..).zip(&catalog.tables).filter(|(id, table)| {
            let is_stored = !table.is_internal() && !table.is_view() && !table.is_stream();
            is_stored && key_column(table, cell_key).is_none() && !written.contains(id)
        });
        let tables = BTreeSet::from_iter(tables.map(|(id, _)| id));

        let needed = tables.iter().copied().chain([lists]).collect();
        views.iter_mut().for_each(|view| view.narrow(&needed));

        let mut summaries = summarize_lists(&views[0], lists, now_us);
        for id in tables {
            let views = if catalog.is_replicated(id) { &views[..1] } else { &views };
            summaries.insert(format!("table {}", catalog.table(id).name), summarize_table(views, id));
        }
        ReferenceData { summaries }
    }
}

/// Ignores times, authors and reasons, which differ when the same command is run on each cell.
fn summarize_lists(view: &ReadSnapshot, table: TableId, now_us: i64) -> BTreeMap<String, ContentSummary> {
    let mut summaries = BTreeMap::<String, ContentSummary>::new();
    for row in view.reader(table).rows(Direction::Forward) {
        let entry = TollgateListsRef::from(row.row());
        if entry.entry() != LIST_MARKER && entry.until().is_none_or(|until_us| until_us > now_us) {
            let expires = Value::BigInt(entry.until().is_some().into());
            summaries
                .entry(format!("list {}", entry.list()))
                .or_default()
                .add([entry.entry().into(), expires]);
        }
    }

    summaries
}

/// Ignores the columns that default to the time of the write.
fn summarize_table(views: &[ReadSnapshot], id: TableId) -> ContentSummary {
    let rows = views.iter().map(|view| view.reader(id).count()).sum();
    if rows > CHECKSUM_ROWS_MAX {
        return ContentSummary { rows, ..ContentSummary::default() };
    }

    let table = views[0].catalog().table(id);
    let mut summary = ContentSummary::default();
    for row in views.iter().flat_map(|view| view.reader(id).rows(Direction::Forward)) {
        let columns = table.columns.iter().zip(decode_row(table, row.row()));
        summary.add(columns.filter(|(column, _)| !column.default_now).map(|(_, value)| value));
    }

    summary
}
