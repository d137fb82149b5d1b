//! The interface through which a stored procedure calls a policy inside its own transaction.

use crate::{
    Abort, MultiTx, Tx,
    parameter::Parameter,
    transaction::{AnyTx, Outcome},
};
use std::{borrow::Cow, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    mask::PersonalReads,
    row::RowRef,
    types::Type,
    value::Value,
};
use tollgate_sql::SqlError;
use tollgate_storage::typed::TableRow;

pub use tollgate_sql::TokenRole;

/// The code of the [`Abort::Coded`] for an event that already has a decision.
pub const DUPLICATE_EVENT: &str = "duplicate_event";

/// Resolves a name to a callee.
pub type Resolver<'a> = &'a dyn Fn(&str) -> Result<Arc<dyn Callee>, SqlError>;

/// A deployed policy, as a procedure sees it.
pub trait Callee: Send + Sync {
    /// Returns the parameters. A call may omit the nullable ones, for which NULL selects the default.
    fn parameters(&self) -> &[Parameter];

    /// Returns whether a parameter takes a token. See [`crate::plpgsql::SqlParameter::token_role`].
    fn token_role(&self, position: usize) -> TokenRole;

    /// Returns the table columns that store a parameter, or a value that is computed from it.
    fn stored_in(&self, position: usize) -> Vec<(TableId, usize)>;

    /// Returns the lowercase names and the types of the result columns.
    fn columns(&self) -> &[(String, Type)];

    /// Returns whether a result column is a token.
    fn returns_token(&self, position: usize) -> bool;

    /// Returns whether each result column can contain a personal value.
    fn personal_columns(&self, catalog: &Catalog) -> Vec<bool>;

    /// Returns the personal data that the result can contain.
    fn personal_reads(&self, catalog: &Catalog) -> PersonalReads;

    /// Decides an event, and writes its row, its decision and the side effects. With a `refusal`, the event
    /// is rejected for that reason instead of being evaluated. The transaction may restart with more
    /// partitions.
    ///
    /// # Errors
    ///
    /// Fails if the event is invalid or a write fails, and with [`DUPLICATE_EVENT`] if the event's ID
    /// already has a decision. Nothing is written then.
    fn call<'p>(
        &'p self,
        tx: AnyTx<'_, '_>,
        event: EventRef<'_>,
        refusal: Option<&'static str>,
    ) -> Result<PolicyDecision<'p>, Abort>;
}

/// A policy that a compiled procedure has declared with [`Procedure::calling`](crate::Procedure::calling).
#[derive(Clone)]
pub struct CalledPolicy {
    pub name: String,
    /// The policy, or `None` if it is not deployed.
    pub callee: Option<Arc<dyn Callee>>,
}

/// An event in one of the forms that a policy accepts.
#[derive(Clone, Copy)]
pub enum EventRef<'e> {
    /// The values of [`Callee::parameters`].
    Fields(&'e [Value]),
    /// A row of the policy's event table. It also supplies the columns that are not part of the event.
    Row(TableId, RowRef<'e>),
}

/// An argument for [`Tx::decide`]: a generated row of the policy's event table, or [`Fields`].
pub trait ToEvent {
    #[doc(hidden)]
    fn with_event<R>(
        self,
        tables: &[TableId],
        now_us: i64,
        consume: impl FnOnce(EventRef<'_>) -> Result<R, Abort>,
    ) -> Result<R, Abort>;
}

impl<T: TableRow> ToEvent for T {
    #[inline]
    fn with_event<R>(
        self,
        tables: &[TableId],
        now_us: i64,
        consume: impl FnOnce(EventRef<'_>) -> Result<R, Abort>,
    ) -> Result<R, Abort> {
        self.with_image(tables, now_us, |table, row| consume(EventRef::Row(table, row)))?
    }
}

/// The arguments of a policy's procedure, in order. NULL selects a default.
pub struct Fields<'e>(pub &'e [Value]);

impl ToEvent for Fields<'_> {
    fn with_event<R>(
        self,
        _: &[TableId],
        _: i64,
        consume: impl FnOnce(EventRef<'_>) -> Result<R, Abort>,
    ) -> Result<R, Abort> {
        consume(EventRef::Fields(self.0))
    }
}

/// The decision of a policy on an event.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyDecision<'p> {
    /// The decision ID, or `None` if the policy stores only flagged decisions and this is not one.
    pub id: Option<String>,
    pub action: Cow<'p, str>,
    pub outcome: Outcome,
    /// The score from 0 to 100, if the policy has one and could compute it.
    pub score: Option<u8>,
    /// The names of the rules that matched.
    pub rules: Vec<Cow<'p, str>>,
    pub reasons: Vec<String>,
    /// The response fields, in order. For an event that was passed as a row, this is empty unless the policy
    /// computes some of them.
    pub response: Vec<Value>,
}

#[inline]
fn find<'a>(policies: &'a [CalledPolicy], name: &str) -> Result<&'a dyn Callee, Abort> {
    match policies.iter().find(|policy| policy.name == name) {
        Some(CalledPolicy { callee: Some(callee), .. }) => Ok(&**callee),
        Some(_) => Err(Abort::user(format!("policy {name} is not deployed; deploy its pack"))),
        None => Err(Abort::Internal(format!(
            "cannot call policy {name} here; declare it with Procedure::calling, and call it on the \
             procedure's own transaction"
        ))),
    }
}

macro_rules! policy_calls {
    ($transaction:ident, $variant:path) => {
        impl<'a> $transaction<'a> {
            /// Has a policy decide an event, exactly as if a client had sent it. The event's row, the
            /// decision and its side effects commit or roll back with this transaction.
            ///
            /// `policy` is a name that the procedure has declared with
            /// [`Procedure::calling`](crate::Procedure::calling).
            ///
            /// # Errors
            ///
            /// Fails if the event is invalid or a write fails, and with the code [`DUPLICATE_EVENT`] if the
            /// event's ID already has a decision. Nothing is written then.
            #[inline]
            pub fn decide(&mut self, policy: &str, event: impl ToEvent) -> Result<PolicyDecision<'a>, Abort> {
                self.call_policy(policy, event, None)
            }

            /// Records an event that the procedure itself has rejected, without evaluating the rules. Its
            /// decision has the action `REFUSE` and this `reason`.
            ///
            /// # Errors
            ///
            /// Fails like [`Self::decide`].
            #[inline]
            pub fn refuse(
                &mut self,
                policy: &str,
                event: impl ToEvent,
                reason: &'static str,
            ) -> Result<(), Abort> {
                self.call_policy(policy, event, Some(reason)).map(drop)
            }

            #[inline]
            fn call_policy(
                &mut self,
                policy: &str,
                event: impl ToEvent,
                refusal: Option<&'static str>,
            ) -> Result<PolicyDecision<'a>, Abort> {
                let callee = find(self.policies, policy)?;
                let decision = event.with_event(self.tables, self.now_us(), |event| {
                    callee.call($variant(self), event, refusal)
                })?;

                // The hit mask is reported under rule names only if they all belong to one policy.
                if self.policies.len() > 1 {
                    self.decision.hits = 0;
                }

                Ok(decision)
            }
        }
    };
}

policy_calls!(Tx, AnyTx::Single);
policy_calls!(MultiTx, AnyTx::Multi);
