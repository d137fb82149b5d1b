//! A subset of PL/pgSQL for stored procedures. See `docs/reference/plpgsql.md` for the language.
//!
//! [`compile()`] parses a body in one pass, resolves its variables to slots and plans all of its SQL. The
//! resulting [`Program`] runs against a [`Host`], which provides the transaction and receives the results.
//! This crate performs no I/O and reads no clock.

mod compile;
mod conditions;
mod exception;
mod program;
mod run;

pub use compile::{Resolver, Routine, compile};
pub use exception::{Cause, Diagnostic, Exception};
pub use program::{Program, Signature, SqlParameter};
pub use run::Host;
