//! The interface through which a PL/pgSQL procedure calls a policy inside its own transaction.

use crate::{Abort, MultiTx, parameter::Parameter};
use std::sync::Arc;
use tollgate_schema::{catalog::Catalog, mask::PersonalReads, types::Type, value::Value};
use tollgate_sql::SqlError;

pub use tollgate_sql::TokenRole;

/// The code of the [`Abort::Coded`] for an event that already has a decision.
pub const DUPLICATE_EVENT: &str = "duplicate_event";

/// Resolves a name to a callee.
pub type Resolver<'a> = &'a dyn Fn(&str) -> Result<Arc<dyn Callee>, SqlError>;

/// Code that a procedure can call, and that returns one row.
pub trait Callee: Send + Sync {
    /// Returns the parameters. A call may omit the nullable ones, for which NULL selects the default.
    fn parameters(&self) -> &[Parameter];

    /// Returns whether a parameter takes a token. See [`crate::plpgsql::SqlParameter::token_role`].
    fn token_role(&self, position: usize) -> TokenRole;

    /// Returns the lowercase names and the types of the result columns.
    fn columns(&self) -> &[(String, Type)];

    /// Returns whether a result column is a token.
    fn returns_token(&self, position: usize) -> bool;

    /// Returns the personal data that the result can contain.
    fn personal_reads(&self, catalog: &Catalog) -> PersonalReads;

    /// Runs with one argument for each parameter. It may restart the transaction with more partitions.
    ///
    /// # Errors
    ///
    /// Fails if an argument is invalid or a write fails, and with [`DUPLICATE_EVENT`] if the event's ID
    /// already has a decision. The caller must then roll back the callee's writes.
    fn call(&self, tx: &mut MultiTx<'_>, arguments: &[Value]) -> Result<CalleeResult, Abort>;
}

/// The result of [`Callee::call`].
pub struct CalleeResult {
    pub row: Vec<Value>,
    /// Updates in-memory statistics. Run it when the calling procedure succeeds, and drop it on a rollback.
    pub on_success: Box<dyn FnOnce()>,
}
