//! Rules that users bring, without Rust. A *pack* is a folder of files: policies, decision tables, the tables
//! of its events. The catalogue keeps it like a table, and each policy with an event is a procedure.
//!
//! In reading order:
//! - [`definition`] is what the files say, [`decision_table`] what a [`csv_file`] of rules says;
//! - [`compile`] makes a [`policy`] of it, over the tables of a catalogue, and tells each error with its
//!   place ([`finding`]); [`language`] compiles the expressions, and [`models`] reads trained models;
//! - [`pack_schema`] brings its tables, [`compiled_catalog`] passes on what is compiled, [`paths`] lets no
//!   two packs have the same, and [`conflicts`] finds what else would keep rules from working;
//! - [`decide`] is the procedure: it looks at the store through [`facts`], judges, and keeps a [`stored`]
//!   decision for as long as [`lifetimes`] says; [`uncomputable`] says how rules without a result count,
//!   [`precedence`] who loses where they disagree, [`scoring`] what their points come to, and [`counters`]
//!   how often they hit;
//! - [`input`] says where an event's columns are in a message, [`message`] reads it, [`answer`] writes what
//!   comes of it; [`formats`] does both for the messages of banks, and [`tokens`] hides their numbers;
//! - [`decisions`] looks at decisions again, [`explanation`] says why they were made, by a [`former_pack`] if
//!   need be, and [`masking`] hides what their [`exposure`] says is personal; [`histories`] reads the events
//!   of one entity, and [`lists`] has the lists that rules ask;
//! - [`consequences`] is what rules write: lists, rows, and [`ledgers`] of penalties, rewards and tags;
//!   [`suppression`] lets one customer through; [`own_tables`] is how all of them reach their rows;
//! - behind a decision come [`timers`], [`late`] events, [`labels`] and [`reviews`]; [`schedules`] run by
//!   the clock; [`links`] says who shares a device; [`policies`] makes procedures of all that;
//! - rules change by [`deployments`], after a [`diff`], a time in the [`shadow`], and under [`guards`];
//! - [`analysis`] reads the whole past: back-tests, reports, and what is to be erased;
//! - [`cases`] runs the test cases of a pack, [`warnings`] finds what it probably does not mean, and
//!   [`costs`] says what its rules cost.
//!
//! Never knows: files, protocols, clocks.

pub mod analysis;
pub mod answer;
mod buffers;
pub mod cases;
mod cells;
mod compile;
mod compiled_catalog;
pub(crate) mod conflicts;
mod consequences;
mod costs;
pub mod counters;
mod csv_file;
mod decide;
mod decision_table;
pub mod decisions;
mod definition;
pub mod deployments;
pub mod diff;
mod event_time;
pub mod explanation;
mod exposure;
mod facts;
mod finding;
pub mod formats;
mod former_pack;
pub mod guards;
pub mod histories;
pub mod input;
pub mod labels;
pub mod language;
mod late;
pub mod ledgers;
mod lifetimes;
pub mod links;
pub mod lists;
pub mod masking;
pub mod message;
mod models;
mod own_tables;
pub(crate) mod pack_schema;
pub(crate) mod paths;
mod policies;
pub mod policy;
mod precedence;
pub mod reviews;
pub mod schedules;
mod scoring;
pub mod shadow;
pub mod stored;
pub mod suppression;
pub mod texts;
pub mod timers;
pub mod tokens;
mod uncomputable;
pub(crate) mod warnings;

pub use compile::{
    CompiledPack, NAME_RULE, TEST_SUFFIX, compile, is_name, length_us, model_files, ruleset, sha256,
};
pub use compiled_catalog::CompiledCatalog;
pub(crate) use compiled_catalog::{PackProcedures, procedures};
pub use costs::Cost;
pub use decide::{decision_id, hex, parse_id};
pub use exposure::Exposure;
pub(crate) use finding::error_lines;
pub use finding::{Finding, PackError};
pub use former_pack::FormerPack;
pub use input::OnError;
pub use lifetimes::Lifetimes;
pub use models::{file_bytes, model_text};
pub use pack_schema::{SCHEMA_FILE, rollback_warnings};
pub use policies::{Policies, PolicyName};
pub use policy::Policy;

use crate::procedure::Procedure;
use tollgate_schema::catalog::Catalog;

/// Whether the server has put a file into a pack: it keeps the [`shadow`], the [`guards`], the schema of
/// its tables and the list of its topics there, so that they change at one position of the log like the rules
/// themselves. They are no part of the ruleset.
pub fn is_attachment(file: &str) -> bool {
    file.starts_with('@')
}

/// The server's own procedures for decisions and lists.
pub(crate) fn own_procedures() -> Vec<Procedure> {
    decisions::procedures().into_iter().chain(lists::procedures()).chain(deployments::procedures()).collect()
}

/// The lists that the packs of a catalogue name.
pub(crate) fn lists_of(catalog: &Catalog) -> Vec<policy::ListUse> {
    catalog.packs.iter().flat_map(compile::lists_of).collect()
}

#[cfg(test)]
mod tests;
