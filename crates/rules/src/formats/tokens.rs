//! Tokenization of card and phone numbers with a keyed hash (HMAC-SHA256).
//!
//! See [`tollgate_schema::token`] for the type of the columns and parameters that hold tokens.

use crate::model::{ColumnSource, Policy, TOKEN_BYTES, TOKEN_PREFIX, hex, is_token};
use regex::{Captures, Regex};
use ring::hmac;
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    token::Tokenizer,
    types::Type,
};

pub use tollgate_schema::token::{INVALID_NUMBER, NO_KEY};

/// Digit group separators, which are removed before hashing.
pub(crate) const SEPARATORS: [char; 7] = [' ', '+', '-', '.', '/', '(', ')'];

/// The minimum key length. Card numbers are easy to enumerate, so tokens are only as strong as the key.
const KEY_BYTES_MIN: usize = 32;

const COMPOSITE_BYTES_MAX: usize = 1024;

/// The database's data key, from which tokens are derived. It does not implement `Debug`, so it cannot be
/// logged.
#[derive(Clone)]
pub struct TokenKey(hmac::Key);

/// The reason that fields cannot be tokenized.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error(
        "token key must be at least {KEY_BYTES_MIN} bytes long; generate one with `openssl rand -hex 32`"
    )]
    ShortKey,
    #[error("{0}, but {NO_KEY}")]
    MissingKey(String),
}

impl TokenKey {
    /// Creates a key, ignoring leading and trailing whitespace, which editors often add.
    ///
    /// # Errors
    ///
    /// Returns an error if the secret is shorter than 32 bytes.
    pub fn new(secret: &[u8]) -> Result<TokenKey, TokenError> {
        let secret = secret.trim_ascii();
        if secret.len() < KEY_BYTES_MIN {
            return Err(TokenError::ShortKey);
        }
        Ok(TokenKey(hmac::Key::new(hmac::HMAC_SHA256, secret)))
    }

    /// Returns the fixed key for pack test cases, which run without a server.
    pub fn for_test_cases() -> TokenKey {
        TokenKey::new(&[0; KEY_BYTES_MIN]).expect("the key is long enough")
    }

    /// Returns the token for a number, ignoring separators. An existing token is returned unchanged. Returns
    /// `None` if the input is invalid (see `INVALID_NUMBER`).
    pub fn token(&self, number: &str) -> Option<String> {
        if is_token(number) {
            return Some(number.to_string());
        }

        // The parts of a key from `join_key`, such as a bank and an account, can be any text.
        let is_composite = number.contains('|');
        let bytes_max = if is_composite { COMPOSITE_BYTES_MAX } else { TOKEN_BYTES };
        if number.len() > bytes_max {
            return None;
        }

        let plain = number.replace(SEPARATORS, "").to_ascii_uppercase();
        let is_number = !plain.is_empty() && plain.bytes().all(|byte| byte.is_ascii_alphanumeric());
        (is_number || is_composite).then(|| format!("{TOKEN_PREFIX}{}", self.digest(&plain)))
    }

    fn digest(&self, text: &str) -> String {
        let hash = hmac::sign(&self.0, text.as_ref());
        hex(hash.as_ref().first_chunk().expect("a SHA-256 hash has at least 16 bytes"))
    }
}

impl Tokenizer for TokenKey {
    fn tokenize(&self, number: &str) -> Option<String> {
        self.token(number)
    }
}

/// Replaces each `token(4111111111111111)` in a test case file with the token.
pub fn expand(cases: &str) -> String {
    let call = Regex::new(r"\btoken\(((?:[^()]|\([^()]*\))*)\)").expect("the regex is valid");
    let key = TokenKey::for_test_cases();
    let token = |call: &Captures<'_>| key.token(&call[1]).unwrap_or_else(|| call[0].to_string());
    call.replace_all(cases, token).into_owned()
}

/// Returns a policy of the pack that tokenizes the entity's key.
pub(crate) fn tokenizing_policy<'p>(
    mut pack: impl Iterator<Item = &'p Policy>,
    entity: &str,
) -> Option<&'p Policy> {
    pack.find(|policy| policy.sources.entities.iter().any(|path| path.name == entity && path.is_token))
}

/// Marks the entity of each scheduled policy as tokenized if another policy in the pack tokenizes it.
/// Scheduled policies have no `[event]` section in which to declare this.
pub(crate) fn mark_scheduled_tokens(pack: &mut [Policy]) {
    for position in 0..pack.len() {
        if pack[position].trigger.schedule.is_some()
            && let Some(entity) = pack[position].sources.entities.first()
            && matches!(entity.key_type, Type::Varchar { .. })
            && tokenizing_policy(pack.iter(), &entity.name).is_some()
        {
            pack[position].sources.entities[0].is_token = true;
        }
    }
}

/// Returns the columns that must become `TOKEN` columns, because the policies store tokens in them. These are
/// the tokenized event columns, their copies in streams, and the keys of tokenized entities.
pub fn unmarked_columns(policies: &[Arc<Policy>], catalog: &Catalog) -> Vec<(TableId, usize)> {
    let mut columns = Vec::new();
    for Policy { event, sources, outputs, .. } in policies.iter().map(|policy| &**policy) {
        let streams =
            outputs.publish.iter().chain(&outputs.alerts).map(|(stream, sources)| (*stream, sources));
        for (table, column_sources) in streams.chain([(event.table, &event.column_sources)]) {
            let is_token = |position: &usize| match &column_sources[*position] {
                ColumnSource::Value(value) => event.tokens.contains(value),
                _ => false,
            };
            columns.extend((0..column_sources.len()).filter(is_token).map(|position| (table, position)));
        }

        for path in sources.entities.iter().filter(|path| path.is_token) {
            let key = |table| Some((table, catalog.table(table).column(&event.names[path.value])?));
            columns.extend(path.row.and_then(key));
        }
    }

    columns.retain(|&(table, position)| {
        let column = &catalog.table(table).columns[position];
        !column.is_token() && matches!(column.column_type, Type::Varchar { .. })
    });
    columns
}
