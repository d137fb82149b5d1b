//! The rule engine. A *pack* is a directory of policies, decision tables and the schema of their events. It
//! is stored in the catalog, and each policy with an event becomes a stored procedure.
//!
//! Each module depends only on those before it:
//! - [`model`]: a compiled policy as data.
//! - [`formats`]: decoding of events and encoding of responses.
//! - [`runtime`]: evaluation of an event, and the transaction that commits the decision.
//! - [`mod@compile`]: the compiler from pack files to policies.
//! - [`casework`]: explanations, entity histories, review queues and masking.
//! - [`analysis`]: backtests, reports and data erasure.
//! - [`deploy`]: deployment checks and history.
//!
//! The crate performs no IO and reads no clock.

pub mod analysis;
pub mod bundled;
pub mod casework;
pub mod compile;
pub mod deploy;
pub mod formats;
pub mod model;
pub mod runtime;
mod system_procedures;

pub use casework::exposure::Exposure;
pub use casework::historical_pack::HistoricalPack;
pub(crate) use compile::compiled_catalog::PackProcedures;
pub use compile::compiled_catalog::procedures;
pub use compile::diagnostic::error_lines;
pub use compile::lists_of;
pub use compile::{
    CompiledPack, NAME_RULE, TEST_SUFFIX, compile, compiled_catalog::CompiledCatalog, is_name, length_us,
    model_files, ruleset, sha256,
};
pub use compile::{costs::Cost, definition::is_attachment};
pub use compile::{
    diagnostic::{Diagnostic, PackError},
    pack_schema::{SCHEMA_FILE, rollback_warnings},
};
pub use model::{OnError, Policies, Policy, PolicyName, decision_id, hex, parse_id};
pub use runtime::retention::DecisionRetention;
pub use system_procedures::{own_procedures, policy_procedures};
pub use tollgate_cel::models::{file_bytes, model_text};
