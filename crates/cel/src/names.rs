//! What an expression may name. Given by whoever compiles expressions; knows no meaning.

use tollgate_schema::{
    catalog::{Catalog, TableId},
    suggest::did_you_mean,
    types::Type,
};

/// Everything that expressions of one program can refer to.
#[derive(Clone, Debug)]
pub struct Names<'a> {
    /// Where the tables of entities and histories are described.
    pub catalog: &'a Catalog,
    /// The event's values, in the order in which they are given later.
    pub variables: Vec<Variable>,
    /// Whom or what the event is about.
    pub entities: Vec<Entity>,
    /// `lists.NAME`
    pub lists: Vec<String>,
    /// Texts by their names, among which `travel_time` finds its timetable.
    pub files: &'a [(String, String)],
}

/// The name and the text of one of a pack's files. An error says what may have been meant.
pub fn find_file<'a>(files: &'a [(String, String)], wanted: &str) -> Result<(&'a str, &'a str), String> {
    let mut all = files.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let names = all.clone().map(|(name, _)| name);
    all.find(|(name, _)| *name == wanted)
        .ok_or_else(|| format!("the pack has no file {wanted}{}", did_you_mean(wanted, names)))
}

/// A value of the event.
#[derive(Clone, Debug)]
pub struct Variable {
    pub name: String,
    pub column_type: Type,
    pub nullable: bool,
}

/// Whom or what an event is about: `account.risk_level`, `user.payments`.
#[derive(Clone, Debug)]
pub struct Entity {
    pub name: String,
    /// The table that has a row of its own for it.
    pub row: Option<TableId>,
    pub histories: Vec<EventHistory>,
    pub ledgers: Vec<LedgerName>,
}

/// Points that an entity holds: `account.strikes`.
#[derive(Clone, Debug)]
pub struct LedgerName {
    pub name: String,
    /// Rules see only whether there are any.
    pub is_tag: bool,
}

/// The earlier events of an entity.
#[derive(Clone, Debug)]
pub struct EventHistory {
    pub name: String,
    pub table: TableId,
    /// Position of the TIMESTAMP column that says when each was.
    pub time: usize,
}
