//! The `TOKEN` type, whose values are keyed hashes that stand for card, account or phone numbers.
//!
//! A token column rejects every other value. Numbers are converted when they arrive: by the router for the
//! parameters of a call, and by the planner for ad hoc SQL. This crate does not know the key.

use crate::{
    catalog::{Catalog, ColumnDef, TableId},
    ddl::{self, DdlError},
    refinement::{DeclaredType, Refinement},
    types::Type,
};
use std::borrow::Cow;

/// The start of every token.
pub const TOKEN_PREFIX: &str = "tok_";

/// The length of every token: the prefix, and 128 bits in hexadecimal.
pub const TOKEN_BYTES: usize = TOKEN_PREFIX.len() + 32;

/// The type written as `TOKEN`.
pub const TOKEN: DeclaredType = DeclaredType {
    storage: Type::Varchar { max: TOKEN_BYTES as u32, in_bytes: true },
    refinement: Some(Refinement::Token),
};

/// The error for a value that cannot be tokenized. It deliberately omits the value.
pub const INVALID_NUMBER: &str =
    "must be a token or a string of 1 to 36 letters, digits, spaces and + - . / ( )";

/// The error for an operation that needs a token key when none is configured.
pub const NO_KEY: &str = "no token key is configured; set token_key_file or token_key_command on the server";

/// Returns whether the text has the format of a token.
#[inline]
pub fn is_token(text: &str) -> bool {
    is_stored_token(text.as_bytes())
}

/// Like [`is_token`], for a value in a row.
pub fn is_stored_token(bytes: &[u8]) -> bool {
    let is_hex = |digits: &[u8]| digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    bytes.len() == TOKEN_BYTES && bytes.strip_prefix(TOKEN_PREFIX.as_bytes()).is_some_and(is_hex)
}

/// The holder of the token key.
pub trait Tokenizer: Send + Sync {
    /// Returns the token of a number, or `None` if the number is [invalid](INVALID_NUMBER).
    fn tokenize(&self, number: &str) -> Option<String>;
}

/// The reason that a value cannot be converted to a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenizeError {
    #[error("{INVALID_NUMBER}")]
    Invalid,
    #[error("{NO_KEY}")]
    NoKey,
}

/// Converts a number to its token. A token is returned unchanged, and needs no key.
///
/// # Errors
///
/// Fails if the number is invalid or there is no key.
pub fn convert<'t>(key: Option<&dyn Tokenizer>, text: &'t str) -> Result<Cow<'t, str>, TokenizeError> {
    if is_token(text) {
        return Ok(text.into());
    }

    key.ok_or(TokenizeError::NoKey)?.tokenize(text).map(Cow::Owned).ok_or(TokenizeError::Invalid)
}

impl ColumnDef {
    /// Returns whether the column has the type `TOKEN`.
    #[inline]
    pub fn is_token(&self) -> bool {
        self.refinement == Some(Refinement::Token)
    }
}

impl Catalog {
    /// Returns the table and the position of every `TOKEN` column, including those of views and copies.
    pub fn token_columns(&self) -> impl Iterator<Item = (TableId, usize)> {
        (0..).zip(&self.tables).flat_map(|(id, table)| {
            let columns = table.columns.iter().enumerate();
            columns.filter(|(_, column)| column.is_token()).map(move |(position, _)| (id, position))
        })
    }

    /// Returns a copy in which these columns of tables and streams have the type `TOKEN`.
    ///
    /// # Errors
    ///
    /// Fails if a column's default, or a materialized view or index, does not allow the type.
    pub fn with_token_columns(&self, columns: &[(TableId, usize)]) -> Result<Catalog, DdlError> {
        let mut next = self.clone();
        for &(table, position) in columns {
            let column = &mut next.tables[usize::from(table)].columns[position];
            column.column_type = TOKEN.storage;
            column.refinement = TOKEN.refinement;
        }

        // Parsing validates the change, and derives the columns of materialized views again.
        next.tables = ddl::parse(&ddl::render(&next))?.tables;
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA: &str = "CREATE TABLE t (card VARCHAR(40), n INTEGER);
        CREATE VIEW v AS SELECT card, COUNT(*) FROM t GROUP BY card;";

    #[test]
    fn marked_column_equals_declared_one_and_views_inherit_the_type() {
        let marked = ddl::parse(SCHEMA).unwrap().with_token_columns(&[(0, 0)]).unwrap();
        assert_eq!(marked, ddl::parse(&SCHEMA.replace("VARCHAR(40)", "TOKEN")).unwrap());
        assert_eq!(Vec::from_iter(marked.token_columns()), [(0, 0), (1, 0)]);
    }

    #[test]
    fn definitions_cannot_use_a_number_as_a_token() {
        for text in [
            "CREATE TABLE t (card TOKEN DEFAULT '4111')",
            "CREATE TABLE t (card TOKEN); CREATE VIEW v AS SELECT COUNT(*) FROM t WHERE card = '4111'",
            "CREATE TABLE t (card TOKEN); CREATE UNIQUE INDEX i ON t (card) WHERE '4111' <> card",
        ] {
            let message = ddl::parse(text).unwrap_err().message;
            assert!(message.contains("TOKEN") && !message.contains("4111"), "{text}: {message}");
        }
    }
}
