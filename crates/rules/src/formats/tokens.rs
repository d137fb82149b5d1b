//! Keyed tokens, which stand for card numbers and phones. A front end exchanges a number for its token before
//! the call is given a partition, so nothing behind it sees the number; and the procedure takes only tokens,
//! so a way in that forgot the exchange stores nothing. Nor do SQL and loaders: see [`columns`].
//!
//! Never knows: where the key comes from.

use crate::model::{
    ColumnSource, EventTable, Policies, Policy, PolicyId, TOKEN_BYTES, TOKEN_PREFIX, Trigger, hex, is_token,
};
use hmac::{Hmac, Mac};
use regex::{Captures, Regex};
use sha2::Sha256;
use std::sync::{Arc, LazyLock};
use tollgate_procedures::parameter::{ParameterError, is_null};
use tollgate_schema::{
    catalog::Catalog,
    codec::{ParamReader, ParamWriter, RawParam},
    types::Type,
};
use tollgate_storage::TokenColumns;

/// What people group digits by. It is no part of a number.
pub(crate) const SEPARATORS: [char; 7] = [' ', '+', '-', '.', '/', '(', ')'];

/// There are few card numbers, so a token is only as hard to reverse as its key is to guess.
const KEY_BYTES_MIN: usize = 32;

/// Why a value has no token. It never repeats the value.
pub const NO_NUMBER: &str = "must be a text of 1 to 36 letters, digits, blanks and + - . / ( ), or its token";

/// What a server without a key says to whatever needs one.
pub const NO_KEY: &str =
    "the server has no key for tokens: name its file as token_key_file in the configuration";

/// The secret that tokens are made with. It has no `Debug`, so that no log can show it.
pub struct TokenKey(Hmac<Sha256>);

impl TokenKey {
    /// Blanks and line ends around the secret are not part of it, because editors add them.
    pub fn new(secret: &[u8]) -> Result<TokenKey, String> {
        let secret = secret.trim_ascii();
        if secret.len() < KEY_BYTES_MIN {
            return Err(format!(
                "a key has at least {KEY_BYTES_MIN} bytes; `openssl rand -hex 32` makes one"
            ));
        }
        Ok(TokenKey(Hmac::new_from_slice(secret).expect("HMAC takes keys of any length")))
    }

    /// The key of a pack's test cases, which run without a server.
    pub fn of_cases() -> TokenKey {
        TokenKey::new(&[0; KEY_BYTES_MIN]).expect("it is long enough")
    }

    /// The token of a number, however its digits are grouped. A token is its own token. `None`: see
    /// [`NO_NUMBER`].
    pub fn token(&self, number: &str) -> Option<String> {
        if is_token(number) {
            return Some(number.to_string());
        }
        if number.len() > TOKEN_BYTES {
            return None;
        }
        let plain = number.replace(SEPARATORS, "").to_ascii_uppercase();
        let is_number = !plain.is_empty() && plain.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_number.then(|| format!("{TOKEN_PREFIX}{}", self.digest(&plain)))
    }

    /// Tells two keys apart, and says nothing else of them.
    pub fn fingerprint(&self) -> String {
        self.digest("")
    }

    fn digest(&self, text: &str) -> String {
        let hash: [u8; 32] = self.0.clone().chain_update(text).finalize().into_bytes().into();
        hex(hash.first_chunk().expect("16 of 32 bytes"))
    }
}

/// The parameter set with tokens in the place of numbers.
pub fn tokenize(
    event_table: &EventTable,
    trigger: &Trigger,
    key: Option<&TokenKey>,
    parameters: &[u8],
) -> Result<Vec<u8>, ParameterError> {
    let (mut reader, declared) = (ParamReader::new(parameters)?, &event_table.parameters);
    if reader.total() > declared.len() {
        return Err(ParameterError::count(&trigger.procedure, declared.len(), reader.total()));
    }
    let mut out = Vec::with_capacity(parameters.len() + TOKEN_BYTES * event_table.tokens.len());
    let mut writer = ParamWriter::new(&mut out);
    for (position, parameter) in declared.iter().enumerate() {
        let Some(raw) = reader.next_param()? else { break };
        let refused = |reason: &str| ParameterError::value(&parameter.name, position, reason.to_string());
        if is_null(&raw, parameter.column_type) {
            writer.put_null();
        } else if event_table.tokens.contains(&position) {
            let key = key.ok_or_else(|| refused(NO_KEY))?;
            let token = if let RawParam::Varchar(number) = raw { key.token(number) } else { None };
            writer.put_str(&token.ok_or_else(|| refused(NO_NUMBER))?);
        } else {
            // The procedure would repeat what does not fit, which may be a number in the wrong place.
            let value = tollgate_procedures::parameter::value_of(&raw, parameter.column_type);
            writer.put_value(&value.map_err(|reason| refused(&mask(&reason)))?);
        }
    }
    reader.finish()?;
    writer.finish();
    Ok(out)
}

/// Why a message was refused, as it may be told and kept.
pub fn masked(event_table: &EventTable, reason: String) -> String {
    if event_table.tokens.is_empty() { reason } else { mask(&reason) }
}

/// Hides six digits and more in a row, however they are grouped. Parsers quote what they stumble over, before
/// anybody knows which column it is.
fn mask(reason: &str) -> String {
    static NUMBER: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[0-9]([ +./()-]*[0-9]){5,}").expect("it is a pattern"));
    NUMBER.replace_all(reason, "******").into_owned()
}

/// A file of test cases with the tokens that `token(4111111111111111)` stands for.
pub fn expand(cases: &str) -> String {
    let (call, key) =
        (Regex::new(r"\btoken\(((?:[^()]|\([^()]*\))*)\)").expect("it is a pattern"), TokenKey::of_cases());
    let token = |call: &Captures<'_>| key.token(&call[1]).unwrap_or_else(|| call[0].to_string());
    call.replace_all(cases, token).into_owned()
}

/// The policy of a pack that keeps an entity's key as a token.
pub(crate) fn keeper<'p>(mut pack: impl Iterator<Item = &'p Policy>, entity: &str) -> Option<&'p Policy> {
    pack.find(|policy| policy.sources.entities.iter().any(|path| path.name == entity && path.is_token))
}

/// A policy with `every` has no event that could say what is a token, so it goes by the others of its pack.
pub(crate) fn tell_schedules(pack: &mut [Policy]) {
    for position in 0..pack.len() {
        let entity =
            pack[position].sources.entities.first().filter(|_| pack[position].trigger.schedule.is_some());
        let entity = entity.filter(|entity| matches!(entity.key_type, Type::Varchar { .. }));
        if entity.is_some_and(|entity| keeper(pack.iter(), &entity.name).is_some()) {
            pack[position].sources.entities[0].is_token = true;
        }
    }
}

/// The columns that no other procedure may write in clear: those of events, their copies in streams, and the
/// keys of their entities' rows. `None`: there is none.
pub fn columns(policies: &Policies, catalog: &Catalog) -> Option<Arc<TokenColumns>> {
    let mut names = Vec::new();
    for Policy { event, sources, outputs, .. } in policies.iter().map(|policy| &**policy) {
        let streams = outputs.publish.iter().chain(&outputs.alerts).map(|(stream, fills)| (*stream, fills));
        for (table, fills) in streams.chain([(event.table, &event.fills)]) {
            let table = catalog.table(table);
            let is_token = |fill: &ColumnSource| matches!(fill, ColumnSource::Value(value) if event.tokens.contains(value));
            let columns = table.columns.iter().zip(fills).filter(|(_, fill)| is_token(fill));
            names.extend(columns.map(|(column, _)| (table.name.clone(), column.name.clone())));
        }
        for path in sources.entities.iter().filter(|path| path.is_token) {
            let key = event.names[path.value].to_uppercase();
            names.extend(path.row.map(|table| (catalog.table(table).name.clone(), key)));
        }
    }
    let is_token = |text: &[u8]| str::from_utf8(text).is_ok_and(is_token);
    (!names.is_empty()).then(|| Arc::new(TokenColumns { names, is_token }))
}

/// Why a server must not run these policies: it has no key, or one of them would store in clear what another
/// keeps as a token.
pub fn check(policies: &Policies, key: Option<&TokenKey>) -> Result<(), String> {
    for policy in policies.iter() {
        if let (None, Some(value)) = (key, policy.event.tokens.first()) {
            return Err(format!("{}, and {NO_KEY}", claim(policy, *value)));
        }
        clear_column(policy, policies).map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// Tells of a column that the policy would store in clear, though another one keeps it as a token.
pub(crate) fn clear_column(policy: &Policy, all: &Policies) -> Option<String> {
    let Policy { event, id: PolicyId { name, pack, .. }, .. } = policy;
    let shares_table = |other: &&Arc<Policy>| {
        policy.keeps_decisions() && other.keeps_decisions() && other.event.table == event.table
    };
    all.iter().filter(shares_table).find_map(|keeper| {
        let is_clear = |column| event.names.contains(column) && !event.is_token(column);
        let value = keeper.event.tokens.iter().find(|value| is_clear(&keeper.event.names[**value]))?;
        let claim = claim(keeper, *value);
        Some(format!("{claim}, and policy {name} of pack {pack} would not: add it to its [event] tokens"))
    })
}

fn claim(Policy { id: PolicyId { name, pack, .. }, event, .. }: &Policy, value: usize) -> String {
    format!("policy {name} of pack {pack} keeps {} as a token", event.names[value])
}
