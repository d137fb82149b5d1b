//! The rule engine. A *pack* is a directory of policies, decision tables and the schema of their events. It
//! is stored in the catalog, and each policy with an event becomes a stored procedure.
//!
//! [`compile()`] turns a pack into the data in [`model`]; [`decide`] evaluates an event and commits the
//! decision with its side effects.

pub mod analysis;
pub mod answer;
mod buffers;
pub mod cases;
mod cells;
pub mod change_warnings;
mod compile;
mod compiled_catalog;
pub(crate) mod conflicts;
mod consequences;
pub mod costs;
mod csv_file;
pub mod decide;
mod decision_table;
pub mod decisions;
mod definition;
pub mod deployments;
pub mod diff;
mod evaluation;
mod event_parameters;
pub mod explanation;
mod exposure;
mod facts;
mod finding;
pub mod formats;
mod former_pack;
pub mod guards;
pub mod histories;
pub mod labels;
pub mod language;
mod late;
pub mod ledgers;
mod lifetimes;
pub mod links;
pub mod lists;
pub mod masking;
pub mod message;
pub mod model;
mod models;
mod output_rows;
mod own_tables;
pub(crate) mod pack_schema;
pub(crate) mod paths;
mod precedence;
pub mod reviews;
pub mod schedules;
pub mod shadow;
pub mod stored;
pub mod suppression;
mod system_procedures;
pub mod timers;
pub mod tokens;
mod uncomputable;
pub(crate) mod warnings;

pub(crate) use compile::lists_of;
pub use compile::{
    CompiledPack, NAME_RULE, TEST_SUFFIX, compile, is_name, length_us, model_files, ruleset, sha256,
};
pub use compiled_catalog::CompiledCatalog;
pub(crate) use compiled_catalog::{PackProcedures, procedures};
pub use costs::Cost;
pub use definition::is_attachment;
pub use exposure::Exposure;
pub(crate) use finding::error_lines;
pub use finding::{Diagnostic, PackError};
pub use former_pack::HistoricalPack;
pub use lifetimes::DecisionRetention;
pub use model::{OnError, Policies, Policy, PolicyName, decision_id, hex, parse_id};
pub use models::{file_bytes, model_text};
pub use pack_schema::{SCHEMA_FILE, rollback_warnings};
pub(crate) use system_procedures::{own_procedures, policy_procedures};

#[cfg(test)]
mod tests;
