//! Typed rows and table handles from DDL. Runs in the compiler, and never knows a store's contents.
//!
//! - [`input`]: the macro's own syntax; [`names`]: names of SQL as names of Rust.
//! - [`column`]: what a column is in Rust; [`row`]: a table's row types; [`handle`]: its handles.
//! - [`module`]: all of it, put together; [`diagnostic`]: DDL that is wrong, and where.
//! - [`to_row`]: structs as rows of a procedure's answer.

mod column;
mod diagnostic;
mod handle;
mod input;
mod module;
mod names;
mod row;
mod to_row;

use proc_macro::TokenStream;

/// Makes a module of typed rows and table handles from DDL: from a file whose path is relative to the crate's
/// directory, or from the text itself.
///
/// ```
/// tollgate_schema_macros::schema! {
///     pub mod notes {
///         "CREATE TABLE notes (id INTEGER NOT NULL PRIMARY KEY, note VARCHAR(64));"
///     }
/// }
/// use notes::{Notes, Tables};
/// use tollgate_storage::{WriteError, typed::Access};
///
/// fn shorten(tx: &mut impl Access, id: i32) -> Result<(), WriteError> {
///     tx.notes().upsert(Notes { id: id + 1, note: Some("the next") })?;
///     if tx.notes().get(id).is_some_and(|note| note.note().is_some()) {
///         tx.notes().update(id, |note| note.set_note(None))?;
///     }
///     Ok(())
/// }
/// # fn main() {}
/// ```
///
/// A file is named as in `pub mod metro = "../schema/metro.sql";`.
///
/// The module has
/// - `DDL`, the text, and `TABLE_COUNT`;
/// - for each table, stream and view, here `cards`: `CardsRef`, a row to read, with a method for each column;
///   `Cards`, a row to write, with a field for each column (`Cards::default()` has the DDL's defaults, zero
///   or empty where there are none; `DEFAULT NOW` becomes the transaction's time when the row is written);
///   `CardsMut`, a row being updated; `CardsRows` and `CardsTable`, the
///   handles; `Cards::ID`, its place in the schema;
/// - `Tables`, implemented for every `tollgate_storage::typed::Access`: `tx.cards()` is the handle that
///   writes and reads, `tx.read().cards()` one that only reads and so lets rows of several tables be held at
///   once;
/// - `ReadTables`, which reads from any store.
///
/// A nullable column is an `Option`. VARCHAR is `&str`, VARBINARY `&[u8]`, TIMESTAMP an `i64` of
/// microseconds. A line `crate = path;` before the module says where `tollgate_storage` is found, if not at
/// `::tollgate_storage`; the path begins with `::` or `crate`.
///
/// DDL that is wrong is a compile error with its line and column. What the DDL says and a server does not do,
/// a `LOAD CLASSES` say, is no matter of the compiler: `Registry::schema` reads `DDL` again, and the server's
/// log has the warnings when it starts.
#[proc_macro]
pub fn schema(input: TokenStream) -> TokenStream {
    match module::expand(input.into()) {
        Ok(module) => module.into(),
        Err(error) => error.into_compile_error().into(),
    }
}

/// Makes a struct with named fields a row of a procedure's answer: each field is a column, called as the
/// field is.
///
/// The code it makes finds everything at `::tollgate::results`. A crate that uses `tollgate_procedures`
/// without the server says `extern crate tollgate_procedures as tollgate;`.
#[proc_macro_derive(ToRow)]
pub fn to_row(input: TokenStream) -> TokenStream {
    match to_row::expand(input.into()) {
        Ok(implementation) => implementation.into(),
        Err(error) => error.into_compile_error().into(),
    }
}
