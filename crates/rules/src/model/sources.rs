//! The stored data that rules read: entities, their histories, ledgers and lists.

use super::{computed_inputs::Normalizer, is_token, matching::Matching};
use std::sync::{Arc, OnceLock};
use tollgate_cel::Program;
use tollgate_procedures::{abort::Abort, builtin, parameter::ValueError, transaction::Tx};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind, TableOrganization},
    decision_tables::DecisionTable,
    derived::Wanted,
    ring::Ring,
    row::Slot,
    token::KeyId,
    types::Type,
    value::{Value, convert},
};
use tollgate_storage::Store;

/// The stored data that the rules of a policy read.
#[derive(Debug)]
pub struct DataSources {
    /// The entities that an event refers to. The first is stored in the event's partition.
    pub entities: Vec<EntityPath>,
    /// The lists that rules look up, in program order.
    pub lists: Vec<ListUse>,
    /// The histories whose labels the rules read.
    pub labeled: Vec<LabeledHistory>,
    pub(crate) lists_table: Option<ListsTable>,
    pub system_tables: SystemTables,
    pub records: RecordTables,
    /// The table that lists incomplete derived tables.
    pub(crate) backfills: Option<TableId>,
    /// The entity copies that the rules read once they exist.
    pub(crate) wanted_copies: Wanted,
    /// The name of the ledger that stores suppressions.
    pub suppressions: String,
}

/// The access path to an entity's rows.
#[derive(Debug)]
pub struct EntityPath {
    pub name: String,
    /// The index of its key among the event's values.
    pub value: usize,
    /// The name of the key column.
    pub column: String,
    /// The type of the key column.
    pub key_type: Type,
    pub normalizer: Normalizer,
    /// Whether the entity's rows are in the event's partition (the home partition).
    pub is_home: bool,
    /// The column that is declared to have the same value in all events of one entity.
    pub within: Option<String>,
    /// The table with one row per entity, if any.
    pub row: Option<TableId>,
    pub histories: Vec<HistoryPath>,
    /// The names of the histories in expressions.
    pub history_names: Vec<String>,
    /// Whether the key is tokenized.
    pub(crate) is_token: bool,
    /// The ID of the database's data key, which the registry sets once it is known.
    pub key_id: OnceLock<KeyId>,
    pub ledgers: Vec<Ledger>,
    /// The columns of its row that rules read, each with the hash that identifies it in a stored decision.
    pub row_columns: Vec<(usize, i64)>,
}

impl EntityPath {
    /// Returns the histories that a program reads. `number` is the entity's index.
    pub fn histories_read(&self, number: usize, program: &Program) -> impl Iterator<Item = &HistoryPath> {
        let histories = self.histories.iter().enumerate();
        histories.filter(move |(history, _)| program.reads_history(number, *history)).map(|(_, path)| path)
    }

    /// Rejects a plaintext key or a token of another database if the entity is tokenized.
    pub fn check_token(&self, text: &str) -> Result<(), ValueError> {
        if self.is_token && !is_token(text) {
            Err(ValueError::Invalid(format!(
                "{} keys are tokenized; get the token from POST /api/v1/tokens",
                self.name
            )))
        } else if let Some(id) = self.key_id.get().filter(|_| self.is_token) {
            id.check_lookup(text)
                .map_err(|reason| ValueError::Invalid(format!("the {} key {reason}", self.name)))
        } else {
            Ok(())
        }
    }

    /// Parses and normalizes a key entered by a user.
    pub fn key(&self, text: &str) -> Result<Value, Abort> {
        self.literal_key(&self.normalizer.apply(text))
    }

    /// Like [`EntityPath::key`], but also rejects a key that belongs to another cell.
    pub(crate) fn owned_key(&self, ring: &Ring, text: &str) -> Result<Value, Abort> {
        let key = self.key(text)?;
        if let Some(cell) = ring.cell().filter(|cell| cell.ownership.key.eq_ignore_ascii_case(&self.column)) {
            cell.check(&key)?;
        }
        Ok(key)
    }

    /// Parses a key without normalizing it.
    pub fn literal_key(&self, text: &str) -> Result<Value, Abort> {
        self.check_token(text).map_err(|error| Abort::user(error.to_string()))?;
        let key = convert(&Value::from(text), self.key_type).ok().filter(|key| *key != Value::Null);
        key.ok_or_else(|| {
            Abort::user(format!("invalid {} key '{text}': expected {}", self.name, self.key_type))
        })
    }
}

/// The access path to an entity's events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryPath {
    pub table: TableId,
    /// The index on key and time, or `None` if the table is clustered by them.
    pub index: Option<usize>,
    /// Byte offset of the time in the fixed part of a row.
    pub time_offset: usize,
    /// Whether the table is partitioned by another column, so that a key's rows can be in any partition.
    pub is_scattered: bool,
    /// Whether an entity copy can replace the index.
    pub(crate) wants_copy: bool,
    /// That copy, if it exists and holds the columns that the rules read.
    pub copy: Option<TableId>,
    /// Whether the rules depend on the order of rows with equal timestamps.
    pub(crate) is_ordered: bool,
}

impl HistoryPath {
    /// Returns the column of `table` in which the entity's key is looked up.
    pub fn key_column(&self, table: &TableDef) -> Option<usize> {
        match (self.index, &table.kind) {
            (Some(index), _) => table.indexes[index].columns.first().copied(),
            (None, TableKind::Table(TableOrganization::History { key, .. })) => Some(*key),
            (None, _) => None,
        }
    }

    /// Returns the access path by key and time, or `None` if only a full scan would work.
    pub fn find(table: &TableDef, id: TableId, key: usize, time: usize) -> Option<HistoryPath> {
        let Slot::Fixed { offset } = table.layout.slots[time] else { return None };
        let index = if table.kind == TableKind::Table(TableOrganization::History { key, time }) {
            None
        } else {
            Some(table.history_index(key, time)?)
        };

        let is_scattered = table.partition_column.is_some_and(|column| column != key);
        Some(HistoryPath {
            table: id,
            index,
            time_offset: offset as usize,
            is_scattered,
            ..HistoryPath::default()
        })
    }
}

/// A history whose label columns a policy reads.
#[derive(Debug)]
pub struct LabeledHistory {
    /// The indexes of the entity and its history.
    pub(crate) source: (usize, usize),
    pub path: HistoryPath,
    /// The table column that holds the event ID.
    pub(crate) id: Option<usize>,
    /// The label columns that are read.
    pub(crate) columns: Vec<usize>,
    /// The names of the counters that bound the table's label times.
    pub(crate) counters: [String; 2],
    /// The index of the timestamp among the values of the reading event.
    pub(crate) time: usize,
    /// The time after that timestamp at which the rules run.
    pub(crate) delay_us: i64,
    /// The longest lookback of the rules, if it has a fixed limit.
    pub(crate) reach_us: Option<i64>,
}

/// Returns whether the rules read outside the event's partition.
pub(crate) fn reads_other_partitions(entities: &[EntityPath], program: &Program) -> bool {
    entities.iter().enumerate().any(|(entity, path)| {
        !path.is_home && program.reads_entity(entity)
            || path.histories_read(entity, program).any(|history| history.is_scattered)
    })
}

/// The table that stores list entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListsTable {
    pub(crate) table: TableId,
    /// The byte offset of the expiry time in the fixed part of a row.
    pub(crate) until_offset: usize,
}

/// A list that a policy looks up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListUse {
    pub name: String,
    /// The initial entries.
    pub initial_entries: Vec<String>,
    pub matching: Matching,
    /// The name of the event column whose values the list holds.
    pub column: String,
    /// The type of that column, if it is numeric. Entries use the canonical format of this type.
    pub(crate) number_type: Option<Type>,
    /// Set for shadow rules, which do not create lists. They use `initial_entries` until the list exists.
    pub(crate) is_provisional: bool,
}

/// The type of a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LedgerKind {
    Penalty,
    Reward,
    Tag,
}

/// The declaration of a ledger.
#[derive(Clone, Debug)]
pub struct Ledger {
    /// The table with all entries, most of which are on disk.
    pub(crate) table: TableId,
    /// The table with the entries that have not expired.
    pub(crate) active_table: TableId,
    pub name: String,
    /// `pack.name`, as stored in rows.
    pub full_name: String,
    pub entity: String,
    pub kind: LedgerKind,
    pub duration_us: i64,
    /// Whether an entry's points decay linearly to zero over its lifetime.
    pub decays: bool,
    pub max_points: i64,
    pub(crate) max_points_per_day: Option<i64>,
    pub counterpart: Option<String>,
}

/// The [decision tables](tollgate_schema::decision_tables) of a policy's event table. The IDs are
/// `TableId::MAX` if the catalog lacks them, in which case the policy cannot store decisions.
#[derive(Clone, Copy, Debug)]
pub struct RecordTables {
    pub decisions: TableId,
    pub labels: TableId,
    pub review_times: TableId,
}

impl RecordTables {
    pub(crate) fn new(catalog: &Catalog, events: &str) -> RecordTables {
        let find = |kind| catalog.decision_table_of(kind, events).unwrap_or(TableId::MAX);
        RecordTables {
            decisions: find(DecisionTable::Decisions),
            labels: find(DecisionTable::Labels),
            review_times: find(DecisionTable::ReviewTimes),
        }
    }
}

/// The IDs of the system tables in a catalog.
#[derive(Clone, Debug)]
pub struct SystemTables {
    builtin: Arc<[TableId]>,
    decisions: Arc<[TableId]>,
    labels: Arc<[TableId]>,
}

impl SystemTables {
    pub fn new(catalog: &Catalog) -> SystemTables {
        SystemTables {
            builtin: builtin::table_ids_in(catalog).into(),
            decisions: catalog.decision_tables(DecisionTable::Decisions).collect(),
            labels: catalog.decision_tables(DecisionTable::Labels).collect(),
        }
    }

    /// Returns the decision table of each event table. No two of them share a decision ID.
    pub fn decisions(&self) -> &[TableId] {
        &self.decisions
    }

    /// Returns the label table of each event table.
    pub fn labels(&self) -> &[TableId] {
        &self.labels
    }

    /// Maps the `ID` of a generated row type to the table's ID in the catalog.
    #[inline]
    pub fn table_id(&self, table: TableId) -> TableId {
        self.builtin[usize::from(table)]
    }

    /// Returns the catalog IDs of all system tables, as [`Tx::tables`] does.
    #[inline]
    pub(crate) fn ids(&self) -> &[TableId] {
        &self.builtin
    }

    #[inline]
    pub fn tx<'a>(&'a self, store: &'a mut Store, now_us: i64) -> Tx<'a> {
        Tx::new(store, &self.builtin, now_us, now_us as u64)
    }
}
