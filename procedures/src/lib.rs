//! What may change data. This crate never knows: IO, clocks, the log, sockets.
//!
//! In reading order:
//! - [`procedure`]: what a procedure is: a name, typed parameters, where it runs, and its code.
//! - [`parameter`]: how a caller's parameters become the code's arguments, converted as VoltDB converts them.
//! - [`json`]: the same of JSON values;
//! - [`transaction`]: what the code sees: one partition's tables ([`Tx`]), or all of them ([`MultiTx`]).
//! - [`results`]: how its answer becomes result tables; [`abort`]: how it refuses.
//! - [`registry`]: the one explicit list of schemas and procedures.
//! - [`testing`]: procedures run without a server, for their tests.
//! - [`defaults`]: `T.insert`, `T.update`, `T.upsert`, `T.delete` and `T.select` of each table.
//! - [`sql`]: procedures that the DDL gives as SQL.
//! - [`loaders`]: VoltDB's bulk loading procedures.
//! - [`tasks`]: transactions that are planned while the server runs; [`schema_change`]: the one that changes
//!   what tables there are;
//! - [`own_call`]: how the server calls procedures of its own;
//! - [`builtin`]: what every server has: its own tables and procedures, and how a stream is read;
//! - [`rights`]: who may call what;
//! - [`rules`]: rules that users bring, and the procedures that decide by them; [`packs`] come along;
//! - [`transit`]: the metro's procedures: where a tap is judged.

pub mod abort;
pub mod builtin;
pub(crate) mod defaults;
pub mod first_rows;
pub mod interrupt;
pub mod json;
pub(crate) mod loaders;
pub mod own_call;
pub mod packs;
pub mod parameter;
pub mod procedure;
pub mod registry;
pub mod results;
pub mod rights;
pub mod rules;
pub mod schema_change;
pub mod sql;
pub mod tasks;
pub mod testing;
pub mod transaction;
pub mod transit;

pub use abort::Abort;
pub use procedure::{Kind, Procedure};
pub use registry::{Registry, SharedRegistry};
pub use results::{Results, ToResults};
pub use tollgate_schema as schema;
pub use transaction::{MultiTx, Tx};

#[doc(hidden)]
pub use tollgate_schema_macros as macros;

/// Makes a module of typed rows and table handles from DDL, inline or in a file:
/// [`tollgate_schema_macros::schema!`], for crates that have no other dependency than this one.
#[macro_export]
macro_rules! schema {
    ($($module:tt)*) => {
        $crate::macros::schema! { crate = $crate::schema; $($module)* }
    };
}

/// What a crate with procedures of its own needs: `use tollgate::prelude::*;`.
pub mod prelude {
    pub use crate::{
        Abort, MultiTx, Procedure, Registry, Results, Tx,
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
