//! The rule engine. A *pack* is a directory of policies, decision tables and the schema of their events. It
//! is stored in the catalog, and each policy with an event becomes a stored procedure.
//!
//! Each module depends only on those before it:
//! - [`model`]: a compiled policy as data.
//! - [`model_store`]: the files of machine learning models, by content hash.
//! - [`formats`]: decoding of events and encoding of responses.
//! - [`runtime`]: evaluation of an event, and the transaction that commits the decision.
//! - [`event_reader`]: domain-specific descriptions of events.
//! - [`masking`]: the outputs that derive from personal data, and their removal from responses.
//! - [`mod@compile`]: the compiler from pack files to policies.
//! - [`deploy`]: deployment checks and history.
//! - [`tiering`]: the choice of the tables that move to disk.
//!
//! The crate performs no I/O and reads no clock.

pub mod bundled;
pub mod compile;
pub mod deploy;
pub mod event_reader;
pub mod formats;
pub mod masking;
pub mod model;
pub mod model_store;
pub mod runtime;
mod system_procedures;
pub mod tiering;

pub use compile::{
    CompiledPack, NAME_RULE, TEST_SUFFIX, compile,
    compiled_catalog::{CompiledCatalog, PackProcedures, procedures},
    costs::Cost,
    definition::is_attachment,
    diagnostic::{Diagnostic, PackError, error_lines},
    is_name, lists_of, model_files,
    pack_schema::{SCHEMA_FILE, rollback_warnings},
    ruleset, sha256,
};
pub use model::{OnError, Policies, Policy, PolicyName, decision_id, hex, parse_id};
pub use model_store::{file_bytes, model_text};

pub use system_procedures::{
    ProcedureFactory, policy_procedures, system_procedures, with_footprint, with_policies,
};
