//! Supplies the tokens of SASL/OAUTHBEARER. The clients of one import or export share a token, which a
//! background thread renews, so that a slow identity provider delays no record.

#![allow(unsafe_code, reason = "the `rdkafka` crate cannot set SASL extensions")]

mod source;

#[cfg(test)]
mod tests;

use crate::{
    Events,
    native::{ErrorText, c_string, string},
};
use anyhow::{Result, anyhow, bail, ensure};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rdkafka::{client::Client, error::RDKafkaErrorCode as Code};
use source::{ClientCredentials, TokenSource};
use std::{
    collections::BTreeMap,
    ffi::CString,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};
use tollgate_sys::clock;

/// The time until the next attempt after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two tokens, however short their lifetime is.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

struct Token {
    value: CString,
    expires: Instant,
}

pub(crate) struct Tokens {
    source: TokenSource,
    /// The names and values of the SASL extensions, alternating.
    extensions: Vec<CString>,
    state: Mutex<State>,
    fetched: Condvar,
}

#[derive(Default)]
struct State {
    token: Option<Arc<Token>>,
    /// The error of the last attempt, if it failed.
    error: Option<String>,
    next_attempt: Option<Instant>,
    is_fetching: bool,
}

impl State {
    fn valid_token(&self) -> Result<Arc<Token>, String> {
        let token = self.token.clone().filter(|token| clock::now() < token.expires);
        token.ok_or_else(|| self.error.clone().unwrap_or_else(|| "the last one has expired".to_string()))
    }
}

impl Tokens {
    /// Removes the settings of tokens from the librdkafka properties. Returns `None` if none are needed.
    pub(crate) fn configure(
        properties: &mut BTreeMap<String, String>,
        command: &str,
    ) -> Result<Option<Tokens>> {
        let is_set = |property: &str, wanted: &str| {
            properties.get(property).is_some_and(|value| value.eq_ignore_ascii_case(wanted))
        };
        let is_oauth = is_set("sasl.mechanism", "OAUTHBEARER") || is_set("sasl.mechanisms", "OAUTHBEARER");
        let is_sasl =
            is_set("security.protocol", "sasl_ssl") || is_set("security.protocol", "sasl_plaintext");
        let is_unsigned = is_set("enable.sasl.oauthbearer.unsecure.jwt", "true");

        let has_known_method =
            ["oidc", "default"].iter().any(|method| is_set("sasl.oauthbearer.method", method));
        ensure!(
            has_known_method || !properties.contains_key("sasl.oauthbearer.method"),
            "properties: sasl.oauthbearer.method: expected \"oidc\" or \"default\""
        );

        let source = match (is_set("sasl.oauthbearer.method", "oidc"), command) {
            (false, "") if is_oauth && !is_unsigned => {
                bail!("OAUTHBEARER needs token_command, or the property sasl.oauthbearer.method = \"oidc\"")
            }
            (false, "") => return Ok(None),
            (false, command) => TokenSource::Command(command.to_string()),
            (true, "") => TokenSource::Provider(Box::new(ClientCredentials::take_from(properties)?)),
            (true, _) => bail!("token_command and sasl.oauthbearer.method are both set; remove one of them"),
        };
        ensure!(
            is_oauth && is_sasl,
            "a token requires the properties sasl.mechanism = \"OAUTHBEARER\" and security.protocol = \"sasl_ssl\""
        );

        properties.remove("sasl.oauthbearer.method");
        let extensions =
            parse_extensions(&properties.remove("sasl.oauthbearer.extensions").unwrap_or_default())?;
        Ok(Some(Tokens { source, extensions, state: Mutex::default(), fetched: Condvar::new() }))
    }

    /// Starts fetching a token if that is due, and returns the state without waiting for it.
    fn poll(self: &Arc<Self>) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if state.is_fetching || state.next_attempt.is_some_and(|due| clock::now() < due) {
            return state;
        }

        let tokens = self.clone();
        match thread::Builder::new().name("kafka-token".to_string()).spawn(move || tokens.fetch()) {
            Ok(_) => state.is_fetching = true,
            Err(error) => state.error = Some(format!("cannot start a thread: {error}")),
        }
        state
    }

    fn fetch(&self) {
        let started = clock::now();
        let fetched = self.source.fetch();

        let mut state = self.state.lock();
        match fetched {
            // The other half of the lifetime bridges an outage of the source.
            Ok((value, lifetime)) => {
                state.token = Some(Arc::new(Token { value: c_string(&value), expires: started + lifetime }));
                state.error = None;
                state.next_attempt = Some(started + RENEWAL_INTERVAL_MIN.max(lifetime / 2));
            }
            Err(error) => {
                let error = format!("{error:#}");
                if state.error.is_none() {
                    tracing::warn!("cannot get an OAuth token for Kafka: {error}");
                }
                state.error = Some(error);
                state.next_attempt = Some(clock::now() + RETRY_INTERVAL);
            }
        }

        state.is_fetching = false;
        self.fetched.notify_all();
    }

    /// Returns a valid token, and waits for the source only if there is none.
    fn wait(self: &Arc<Self>) -> Result<Arc<Token>, String> {
        let mut state = self.poll();
        self.fetched.wait_while(&mut state, |state| state.is_fetching && state.valid_token().is_err());
        state.valid_token()
    }
}

/// Parses a list such as `logicalCluster=lkc-1,identityPoolId=pool-1`.
fn parse_extensions(list: &str) -> Result<Vec<CString>> {
    let mut extensions = Vec::new();
    for pair in list.split(',').filter(|pair| !pair.trim().is_empty()) {
        let malformed =
            || anyhow!("properties: sasl.oauthbearer.extensions: expected NAME=VALUE, with commas between");
        let (name, value) = pair.split_once('=').ok_or_else(malformed)?;
        extensions.extend([name, value].map(|text| c_string(text.trim())));
    }

    Ok(extensions)
}

/// One client's use of the shared tokens.
pub(crate) struct Login {
    tokens: Arc<Tokens>,
    /// The token that the client has.
    given: Mutex<Option<Arc<Token>>>,
}

impl Login {
    /// Waits until there is a token for a new client.
    pub(crate) fn start(tokens: &Arc<Tokens>) -> Result<Login, String> {
        tokens.wait()?;
        Ok(Login { tokens: tokens.clone(), given: Mutex::default() })
    }

    /// Gives the client the newest token, or the reason that there is none as its connection error.
    pub(crate) fn renew(&self, client: &Client<Events>) {
        let token = self.tokens.poll().valid_token();
        if let Err(reason) = token.and_then(|token| self.give(client, token)) {
            *client.context().last_error.lock() = Some(format!("cannot get an OAuth token: {reason}"));
        }
    }

    fn give(&self, client: &Client<Events>, token: Arc<Token>) -> Result<(), String> {
        let mut given = self.given.lock();
        if given.as_ref().is_some_and(|given| Arc::ptr_eq(given, &token)) {
            return Ok(());
        }

        let remaining = token.expires.saturating_duration_since(clock::now());
        let expires_ms = clock::wall_us() / 1000 + remaining.as_millis() as i64;
        let mut extensions = Vec::from_iter(self.tokens.extensions.iter().map(|text| text.as_ptr()));
        let mut error: ErrorText = [0; _];

        // SAFETY: `client` keeps its handle valid, the arrays have the given sizes, and the call copies the
        // strings. It leaves a C string in the error buffer.
        unsafe {
            let code = rdkafka_sys::rd_kafka_oauthbearer_set_token(
                client.native_ptr(),
                token.value.as_ptr(),
                expires_ms,
                c"tollgate".as_ptr(),
                extensions.as_mut_ptr(),
                extensions.len(),
                error.as_mut_ptr(),
                error.len(),
            );
            if Code::from(code) != Code::NoError {
                return Err(string(error.as_ptr()));
            }
        }

        *given = Some(token);
        Ok(())
    }
}
