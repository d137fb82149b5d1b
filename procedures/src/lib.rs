//! The stored procedure API, and the procedures that every server provides.
//!
//! A [`Procedure`] has a name, typed [`parameter`]s and a function. The function accesses one partition
//! through [`Tx`] or several through [`MultiTx`]. It returns [`results`], or an [`Abort`] that rolls the
//! transaction back. See `procedures/metro` for a complete example, and `procedures/packs` for rules that
//! need no Rust.
//!
//! The provided procedures are:
//! - [`defaults`]: `T.insert`, `T.update`, `T.upsert`, `T.delete` and `T.select` for each table.
//! - [`sql`] and [`plpgsql`]: procedures declared in SQL and PL/pgSQL.
//! - [`loaders`]: VoltDB's bulk loaders.
//! - [`builtin`]: system tables and system procedures, declared with [`mod@system_call`].
//! - [`tasks`]: transactions planned at run time, such as ad hoc SQL.
//!
//! This crate performs no I/O and reads no clock.

pub mod abort;
pub mod builtin;
pub mod callee;
pub mod defaults;
pub mod interrupt;
pub mod json;
pub mod loaders;
pub mod parameter;
pub mod partitions;
mod placement;
pub mod plpgsql;
pub mod procedure;
pub mod results;
pub mod sql;
pub mod statistics;
pub mod system_call;
pub mod tasks;
mod tokens;
pub mod transaction;

pub use abort::Abort;
pub use partitions::{Footprint, PartitionSet};
pub use procedure::{Kind, Procedure};
pub use results::{Results, ToResults};
pub use tollgate_schema as schema;
pub use tollgate_storage as storage;
pub use transaction::{MultiTx, Tx};

#[doc(hidden)]
pub use tollgate_schema_macros as macros;

/// Generates a module of typed rows and table handles from inline DDL or a DDL file.
///
/// Wraps [`tollgate_schema_macros::schema!`] so that callers only need to depend on this crate.
#[macro_export]
macro_rules! schema {
    ($($module:tt)*) => {
        $crate::macros::schema! { crate = $crate::storage; $($module)* }
    };
}

/// Common imports for writing stored procedures: `use tollgate::prelude::*;`.
pub mod prelude {
    pub use crate::{
        Abort, MultiTx, Procedure, Results, Tx,
        callee::{DUPLICATE_EVENT, Fields, PolicyDecision},
        parameter::Timestamp,
        results::{Rows, TableHeader},
        schema,
        transaction::{Decision, Outcome},
    };
    pub use tollgate_schema::{
        types::{Type, VARCHAR_DEFAULT},
        value::Decimal,
    };
    pub use tollgate_schema_macros::ToRow;
}
