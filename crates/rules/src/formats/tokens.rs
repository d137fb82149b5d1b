//! Tokenization of card and phone numbers with a keyed hash (HMAC-SHA256).
//!
//! The front end replaces a number with its token before routing the call, so later stages never see the
//! plaintext. As a second line of defense, the policy's procedure accepts only tokens. [`columns`] extends
//! this check to SQL and bulk loaders.

use crate::model::{
    ColumnSource, EventTable, Policies, Policy, PolicyId, TOKEN_BYTES, TOKEN_PREFIX, Trigger, hex, is_token,
};
use regex::{Captures, Regex};
use ring::hmac;
use std::sync::{Arc, LazyLock};
use tollgate_procedures::parameter::{ParameterError, is_null};
use tollgate_schema::{
    catalog::Catalog,
    codec::{ParamReader, ParamWriter, RawParam},
    types::Type,
};
use tollgate_storage::TokenColumns;

/// Digit group separators, which are removed before hashing.
pub(crate) const SEPARATORS: [char; 7] = [' ', '+', '-', '.', '/', '(', ')'];

/// The minimum key length. Card numbers are easy to enumerate, so tokens are only as strong as the key.
const KEY_BYTES_MIN: usize = 32;

const COMPOSITE_BYTES_MAX: usize = 1024;

/// The error for a value that cannot be tokenized. It deliberately omits the value.
pub const INVALID_NUMBER: &str =
    "must be a token or a string of 1 to 36 letters, digits, spaces and + - . / ( )";

/// The error for an operation that needs a token key when none is configured.
pub const NO_KEY: &str = "no token key is configured; set token_key_file or token_key_command on the server";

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
    /// One policy would store a column in plaintext that another one tokenizes.
    #[error("{0}")]
    Plaintext(String),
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

/// Returns a copy of the parameter set with the values of tokenized columns replaced by tokens.
pub(super) fn tokenize(
    event_table: &EventTable,
    trigger: &Trigger,
    key: Option<&TokenKey>,
    parameters: &[u8],
) -> Result<Vec<u8>, ParameterError> {
    let mut reader = ParamReader::new(parameters)?;
    let declared = &event_table.parameters;
    if reader.total() > declared.len() {
        return Err(ParameterError::count(&trigger.procedure, declared.len(), reader.total()));
    }

    let mut out = Vec::with_capacity(parameters.len() + TOKEN_BYTES * event_table.tokens.len());
    let mut writer = ParamWriter::new(&mut out);
    for (position, parameter) in declared.iter().enumerate() {
        let Some(raw) = reader.next_param()? else { break };
        let invalid = |reason: &str| ParameterError::value(&parameter.name, position, reason);
        if is_null(&raw, parameter.column_type) {
            writer.put_null();
        } else if event_table.tokens.contains(&position) {
            let key = key.ok_or_else(|| invalid(NO_KEY))?;
            let token = if let RawParam::Varchar(number) = raw { key.token(number) } else { None };
            writer.put_str(&token.ok_or_else(|| invalid(INVALID_NUMBER))?);
        } else {
            // Validate here, because the procedure's error would quote the value, which may be a misplaced
            // card number.
            let value = tollgate_procedures::parameter::value_of(&raw, parameter.column_type);
            writer.put_value(&value.map_err(|reason| invalid(&mask(&reason.to_string())))?);
        }
    }

    reader.finish()?;
    writer.finish();
    Ok(out)
}

/// Masks long numbers in an error message if the policy uses tokens, so that it is safe to return and store.
pub fn masked(event_table: &EventTable, reason: String) -> String {
    if event_table.tokens.is_empty() { reason } else { mask(&reason) }
}

/// Masks runs of six or more digits, with or without separators. All such runs are masked, because a parser
/// may quote invalid input without knowing whether it belongs to a tokenized column.
fn mask(reason: &str) -> String {
    static NUMBER: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[0-9]([ +./()-]*[0-9]){5,}").expect("the regex is valid"));
    NUMBER.replace_all(reason, "******").into_owned()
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

/// Returns the columns that no procedure may write in plaintext, or `None` if there are none. These are the
/// tokenized event columns, their copies in streams, and the keys of tokenized entities.
pub fn columns(policies: &Policies, catalog: &Catalog) -> Option<Arc<TokenColumns>> {
    let mut names = Vec::new();
    for Policy { event, sources, outputs, .. } in policies.iter().map(|policy| &**policy) {
        let streams = outputs
            .publish
            .iter()
            .chain(&outputs.alerts)
            .map(|(stream, column_sources)| (*stream, column_sources));

        for (table, column_sources) in streams.chain([(event.table, &event.column_sources)]) {
            let table = catalog.table(table);
            let is_token = |source: &ColumnSource| match source {
                ColumnSource::Value(value) => event.tokens.contains(value),
                _ => false,
            };
            let columns = table.columns.iter().zip(column_sources).filter(|(_, source)| is_token(source));
            names.extend(columns.map(|(column, _)| (table.name.clone(), column.name.clone())));
        }

        for path in sources.entities.iter().filter(|path| path.is_token) {
            if let Some(table) = path.row {
                names.push((catalog.table(table).name.clone(), event.names[path.value].to_uppercase()));
            }
        }
    }

    let is_token = |text: &[u8]| str::from_utf8(text).is_ok_and(is_token);
    (!names.is_empty()).then(|| Arc::new(TokenColumns { names, is_token }))
}

/// Checks that the server can run these policies without storing plaintext.
///
/// # Errors
///
/// Returns an error if a required key is missing, or if one policy would store in plaintext a column that
/// another tokenizes.
pub fn check(policies: &Policies, has_key: bool) -> Result<(), TokenError> {
    for policy in policies.iter() {
        if !has_key && let Some(value) = policy.event.tokens.first() {
            return Err(TokenError::MissingKey(token_description(policy, *value)));
        }
        if let Some(conflict) = plaintext_conflict(policy, policies) {
            return Err(TokenError::Plaintext(conflict));
        }
    }

    Ok(())
}

/// Returns an error message if `policy` would store in plaintext a column that another policy tokenizes.
pub(crate) fn plaintext_conflict(policy: &Policy, all: &Policies) -> Option<String> {
    let Policy { event, id: PolicyId { name, pack, .. }, .. } = policy;
    let shares_table = |other: &&Arc<Policy>| {
        policy.stores_decisions() && other.stores_decisions() && other.event.table == event.table
    };

    all.iter().filter(shares_table).find_map(|tokenizing_policy| {
        let is_plaintext = |column| event.names.contains(column) && !event.is_token(column);
        let value = tokenizing_policy
            .event
            .tokens
            .iter()
            .find(|value| is_plaintext(&tokenizing_policy.event.names[**value]))?;

        let token_description = token_description(tokenizing_policy, *value);
        Some(format!(
            "{token_description}, but policy {name} of pack {pack} would store it in plaintext; add it to \
             tokens in that policy's [event]"
        ))
    })
}

fn token_description(Policy { id: PolicyId { name, pack, .. }, event, .. }: &Policy, value: usize) -> String {
    format!("policy {name} of pack {pack} tokenizes {}", event.names[value])
}
