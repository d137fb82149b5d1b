//! The compile-time environment: the event fields, entities, lists and files that expressions can refer to.

use tollgate_schema::{
    catalog::{Catalog, TableId},
    suggest::did_you_mean,
    types::Type,
};

/// The names in scope for all expressions of a program.
#[derive(Clone, Debug)]
pub struct Names<'a> {
    /// The catalog that defines the entity and history tables.
    pub catalog: &'a Catalog,
    /// The event fields, in the order in which their values are passed at evaluation time.
    pub variables: Vec<Variable>,
    /// The entities that an event refers to.
    pub entities: Vec<Entity>,
    /// The lists that are available as `lists.NAME`.
    pub lists: Vec<String>,
    /// The name and contents of each pack file, from which `travel_time` loads timetables.
    pub files: &'a [(String, String)],
}

/// A reference to a file that is not in the pack.
#[derive(Debug, thiserror::Error)]
#[error("the pack has no file {name}{hint}")]
pub struct MissingFile {
    name: String,
    hint: String,
}

/// Returns the name and contents of the pack file `wanted`.
///
/// # Errors
///
/// Returns a message with a spelling suggestion if the file does not exist.
pub fn find_file<'a>(files: &'a [(String, String)], wanted: &str) -> Result<(&'a str, &'a str), MissingFile> {
    let mut all = files.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let names = all.clone().map(|(name, _)| name);
    all.find(|(name, _)| *name == wanted)
        .ok_or_else(|| MissingFile { name: wanted.to_string(), hint: did_you_mean(wanted, names) })
}

/// An event field.
#[derive(Clone, Debug)]
pub struct Variable {
    pub name: String,
    pub column_type: Type,
    pub nullable: bool,
}

/// A subject of an event, such as `account` in `account.risk_level`.
#[derive(Clone, Debug)]
pub struct Entity {
    pub name: String,
    /// The table that holds one row per entity, if any.
    pub row: Option<TableId>,
    pub histories: Vec<EventHistory>,
    pub ledgers: Vec<LedgerName>,
}

/// A ledger of an entity, such as `strikes` in `account.strikes`.
#[derive(Clone, Debug)]
pub struct LedgerName {
    pub name: String,
    /// Whether rules see the ledger as a boolean that is true for a positive balance.
    pub is_tag: bool,
}

/// The earlier events of an entity.
#[derive(Clone, Debug)]
pub struct EventHistory {
    pub name: String,
    pub table: TableId,
    /// The index of the TIMESTAMP column that holds the event time.
    pub time: usize,
}
