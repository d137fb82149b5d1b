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
use std::{borrow::Cow, fmt};

/// The start of every token.
pub const TOKEN_PREFIX: &str = "tok_";

/// The length of every token: the prefix, and a 96-bit hash and a [`KeyId`] in hexadecimal.
pub const TOKEN_BYTES: usize = TOKEN_PREFIX.len() + 32;

/// The type written as `TOKEN`.
pub const TOKEN: DeclaredType = DeclaredType {
    storage: Type::Varchar { max: TOKEN_BYTES as u32, in_bytes: true },
    refinement: Some(Refinement::Token),
};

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

/// Returns the tokens that occur in a text.
pub fn find_all(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_')
        .filter(|word| is_token(word))
}

/// The random, public ID of a data key, with which each of its tokens ends. A token reset keeps the upper
/// half, so that a database recognizes its earlier tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub u32);

impl KeyId {
    /// Returns the ID of the key that computed a token, or `None` if the text is not a token.
    pub fn of(text: &str) -> Option<KeyId> {
        let digits = text.get(TOKEN_BYTES - 8..).filter(|_| is_token(text))?;
        u32::from_str_radix(digits, 16).ok().map(KeyId)
    }

    /// Returns the ID of the key that replaces this one in a token reset.
    pub fn successor(self, random: u16) -> KeyId {
        KeyId(self.0 ^ u32::from(random.max(1)))
    }

    /// Checks that a token of the key `found` can stand for a number.
    ///
    /// # Errors
    ///
    /// Fails unless that is this key.
    pub fn check(self, found: KeyId) -> Result<(), TokenizeError> {
        match self.0 ^ found.0 {
            0 => Ok(()),
            1..=0xffff => Err(TokenizeError::Retired),
            _ => Err(TokenizeError::Foreign { found, expected: self }),
        }
    }

    /// Checks that a value can be looked up. Rows from before a token reset can still be found and erased.
    ///
    /// # Errors
    ///
    /// Fails if the value is a token of another database.
    pub fn check_lookup(self, text: &str) -> Result<(), TokenizeError> {
        match KeyId::of(text).map(|found| self.check(found)) {
            Some(foreign @ Err(TokenizeError::Foreign { .. })) => foreign,
            _ => Ok(()),
        }
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// The holder of the data key.
pub trait Tokenizer: Send + Sync {
    /// Returns the token of a number. A token of this key is returned unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the number is invalid, or is a token of another key.
    fn tokenize<'t>(&self, text: &'t str) -> Result<Cow<'t, str>, TokenizeError>;
}

/// The reason that a value cannot be converted to a token. The messages deliberately omit the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenizeError {
    #[error("must be a token or a string of 1 to 36 letters, digits, spaces and + - . / ( )")]
    Invalid,
    #[error("is written as a floating-point number, which can lose digits; send the digits as a string")]
    FloatingPoint,
    #[error("looks like a token that has lost its prefix; send the token unchanged")]
    AlteredToken,
    #[error("{NO_KEY}")]
    NoKey,
    #[error(
        "is a token of another database (key ID {found}, expected {expected}); use the number, or share \
         the data key with token_data_key"
    )]
    Foreign { found: KeyId, expected: KeyId },
    #[error("is a token from before a token reset; use the number")]
    Retired,
    #[error("would not match the earlier rows; use only numbers, or only the tokens of one database")]
    Mixed,
}

/// Converts a number to its token. A token is returned unchanged, and needs no key.
///
/// # Errors
///
/// Fails if the key rejects the value, or if it is a number and there is no key.
pub fn convert<'t>(key: Option<&dyn Tokenizer>, text: &'t str) -> Result<Cow<'t, str>, TokenizeError> {
    match key {
        Some(key) => key.tokenize(text),
        None if is_token(text) => Ok(text.into()),
        None => Err(TokenizeError::NoKey),
    }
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
            "CREATE TABLE t (card TOKEN, n INT); CREATE INDEX i ON t (n) WHERE card <> '4111111111111111'",
        ] {
            let message = ddl::parse(text).unwrap_err().message;
            assert!(message.contains("TOKEN") && !message.contains("4111"), "{text}: {message}");
        }
    }
}
