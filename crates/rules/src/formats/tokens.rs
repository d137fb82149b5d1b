//! Tokenization of card and phone numbers with a keyed hash (HMAC-SHA256).
//!
//! See [`tollgate_schema::token`] for the type of the columns and parameters that hold tokens.

use crate::model::{ColumnSource, Policy, TOKEN_BYTES, TOKEN_PREFIX, hex};
use regex::{Captures, Regex};
use ring::hmac;
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    token::{KeyId, TokenizeError, Tokenizer},
    types::Type,
};

pub use tollgate_schema::token::NO_KEY;

/// Digit group separators, which are removed before hashing.
pub(crate) const SEPARATORS: [char; 7] = [' ', '+', '-', '.', '/', '(', ')'];

/// The minimum key length. Card numbers are easy to enumerate, so tokens are only as strong as the key.
const KEY_BYTES_MIN: usize = 32;

const COMPOSITE_BYTES_MAX: usize = 1024;

/// The database's data key, from which tokens are derived. It does not implement `Debug`, so it cannot be
/// logged.
#[derive(Clone)]
pub struct TokenKey {
    secret: hmac::Key,
    id: KeyId,
    accepts: Accepts,
}

/// The tokens that a key accepts in place of numbers.
#[derive(Clone)]
enum Accepts {
    Own,
    /// Those with the key ID of the first value.
    Consistent(Arc<OnceLock<KeyId>>),
    All,
}

/// The reason that fields cannot be tokenized.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error(
        "token key must be at least {KEY_BYTES_MIN} bytes long; generate one with `openssl rand -hex 32`"
    )]
    ShortKey,
    #[error("{0}, but {NO_KEY}")]
    MissingKey(String),
    #[error("{0} {1}")]
    Literal(String, TokenizeError),
}

impl TokenKey {
    /// Creates a key, ignoring leading and trailing whitespace, which editors often add.
    ///
    /// # Errors
    ///
    /// Returns an error if the secret is shorter than 32 bytes.
    pub fn new(secret: &[u8], id: KeyId) -> Result<TokenKey, TokenError> {
        let secret = secret.trim_ascii();
        if secret.len() < KEY_BYTES_MIN {
            return Err(TokenError::ShortKey);
        }
        Ok(TokenKey { secret: hmac::Key::new(hmac::HMAC_SHA256, secret), id, accepts: Accepts::Own })
    }

    /// Creates a key for files that contain either numbers or the tokens of any one database.
    ///
    /// # Errors
    ///
    /// Returns an error if the secret is shorter than 32 bytes.
    pub fn for_files(secret: &[u8]) -> Result<TokenKey, TokenError> {
        Ok(TokenKey { accepts: Accepts::Consistent(Arc::default()), ..TokenKey::new(secret, KeyId(0))? })
    }

    /// Returns the key ID of the first token that a key [for files](TokenKey::for_files) has handled.
    pub fn first_id(&self) -> Option<KeyId> {
        if let Accepts::Consistent(first) = &self.accepts { first.get().copied() } else { None }
    }

    /// Returns the fixed key for pack test cases, which run without a server but can quote its tokens.
    pub fn for_test_cases() -> TokenKey {
        let key = TokenKey::new(&[0; KEY_BYTES_MIN], KeyId(0)).expect("the key is long enough");
        TokenKey { accepts: Accepts::All, ..key }
    }

    /// Returns the ID that all tokens must have, if this is the key of a database.
    pub fn required_id(&self) -> Option<KeyId> {
        matches!(self.accepts, Accepts::Own).then_some(self.id)
    }

    /// Returns the token for a number, ignoring separators. An existing token is returned unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the number is invalid, or is a token of another key.
    pub fn token(&self, number: &str) -> Result<String, TokenizeError> {
        self.tokenize(number).map(Cow::into_owned)
    }

    /// Checks the tokens that are written in a schema or a pack.
    ///
    /// # Errors
    ///
    /// Fails if one of them belongs to another database.
    pub fn check_literals<'t>(&self, mut tokens: impl Iterator<Item = &'t str>) -> Result<(), TokenError> {
        tokens.try_for_each(|token| {
            self.id.check_lookup(token).map_err(|reason| TokenError::Literal(token.to_string(), reason))
        })
    }

    /// Returns the keyed hash of an idempotency key's plain hash.
    pub fn sign_idempotency_key(&self, hash: &[u8; 32]) -> [u8; 32] {
        // Numbers are hashed in uppercase, so no token reveals one of these hashes.
        let mut context = hmac::Context::with_key(&self.secret);
        context.update(b"idempotency key");
        context.update(hash);
        context.sign().as_ref().try_into().expect("a SHA-256 hash has 32 bytes")
    }

    fn compute(&self, number: &str) -> Result<String, TokenizeError> {
        // The parts of a key from `join_key`, such as a bank and an account, can be any text.
        let is_composite = number.contains('|');
        let bytes_max = if is_composite { COMPOSITE_BYTES_MAX } else { TOKEN_BYTES };
        if number.len() > bytes_max {
            return Err(TokenizeError::Invalid);
        }

        // Such a value would get the token of another number, and so escape its history and the blocklists.
        if is_floating_point(number.trim()) {
            return Err(TokenizeError::FloatingPoint);
        }

        let plain = number.replace(SEPARATORS, "").to_ascii_uppercase();
        let is_number = !plain.is_empty() && plain.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if !is_number && !is_composite {
            return Err(TokenizeError::Invalid);
        }
        if self.is_altered_token(&plain) {
            return Err(TokenizeError::AlteredToken);
        }

        Ok(format!("{TOKEN_PREFIX}{}", self.digest(&plain)))
    }

    /// Returns whether a normalized value consists of the digits of one of this database's tokens.
    fn is_altered_token(&self, plain: &str) -> bool {
        let digits = plain.strip_prefix("TOK").unwrap_or(plain);
        digits.len() == TOKEN_BYTES - TOKEN_PREFIX.len()
            && self.required_id().is_some_and(|id| digits.ends_with(&id.to_string().to_ascii_uppercase()))
    }

    fn digest(&self, text: &str) -> String {
        let hash = hmac::sign(&self.secret, text.as_ref());
        let mut bytes: [u8; 16] = *hash.as_ref().first_chunk().expect("a SHA-256 hash has 32 bytes");

        // The ID comes last, so that comparisons of different tokens end early.
        bytes[12..].copy_from_slice(&self.id.0.to_be_bytes());
        hex(&bytes)
    }
}

impl Tokenizer for TokenKey {
    fn tokenize<'t>(&self, text: &'t str) -> Result<Cow<'t, str>, TokenizeError> {
        let (token, id) = match KeyId::of(text) {
            Some(id) => (Cow::from(text), id),
            None => (self.compute(text)?.into(), self.id),
        };

        match &self.accepts {
            Accepts::Own => self.id.check(id).map(|()| token),
            Accepts::Consistent(first) if *first.get_or_init(|| id) != id => Err(TokenizeError::Mixed),
            Accepts::Consistent(_) | Accepts::All => Ok(token),
        }
    }
}

/// Returns whether a text is an integer as JSON encoders, pandas or spreadsheets print a floating-point
/// value, such as `4111111111111111.0` or `4.11111E+15`. A phone number such as `+1.5550100` is not.
fn is_floating_point(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let (mantissa, exponent) = text.split_once(['e', 'E']).map_or((text, None), |(a, b)| (a, Some(b)));
    let Some((whole, fraction)) = mantissa.split_once('.') else { return false };

    is_digits(whole)
        && is_digits(fraction)
        && exponent.map_or(["0", "00"].contains(&fraction), |power| is_digits(power.trim_start_matches('+')))
}

/// Replaces each `token(4111111111111111)` in a test case file with the token.
pub fn expand(cases: &str) -> String {
    let call = Regex::new(r"\btoken\(((?:[^()]|\([^()]*\))*)\)").expect("the regex is valid");
    let key = TokenKey::for_test_cases();
    let token = |call: &Captures<'_>| key.token(&call[1]).unwrap_or_else(|_| call[0].to_string());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_would_get_the_wrong_token_are_rejected() {
        let key = TokenKey::new(&[7; KEY_BYTES_MIN], KeyId(0x12ab_34cd)).unwrap();
        for number in ["4111111111111111.0", " 41.00", "4.111111111111111e15", "4.11111E+15"] {
            assert_eq!(key.token(number), Err(TokenizeError::FloatingPoint), "{number}");
        }

        let token = key.token("4111111111111111").unwrap();
        for altered in [token.replace("tok_", ""), token.replace('_', "-")] {
            assert_eq!(key.token(&altered), Err(TokenizeError::AlteredToken), "{altered}");
        }

        assert_eq!(key.token("4111.1111.1111.1111"), Ok(token));
        for number in ["+1.5550100", "555.0000", "1E5", "DE89370400440532013000", &"a1".repeat(16)] {
            assert!(key.token(number).is_ok(), "{number}");
        }
    }
}
