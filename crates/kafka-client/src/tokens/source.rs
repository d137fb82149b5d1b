//! The places from which tokens come: an identity provider, or a command.

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::Deserialize;
use serde_json::Value as Json;
use std::{collections::BTreeMap, path::PathBuf, process::Command, time::Duration};
use tollgate_sys::{
    child,
    http_client::{Client, Request, Url},
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// The assumed lifetime of a token whose source does not state it.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(120);
const LIFETIME_MAX: Duration = Duration::from_hours(24);

/// The grant of KIP-768. librdkafka has it too, but only if it is linked with libcurl.
pub(super) struct ClientCredentials {
    endpoint: Url,
    id: String,
    secret: String,
    scope: Option<String>,
    authorities: Option<PathBuf>,
}

pub(super) enum TokenSource {
    Provider(Box<ClientCredentials>),
    Command(String),
}

/// A response of a token endpoint (RFC 6749, sections 5.1 and 5.2).
#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenResponse {
    access_token: Option<String>,
    /// Some providers send the number as a string.
    expires_in: Json,
    error: Option<String>,
    error_description: Option<String>,
}

impl TokenSource {
    /// Returns a new token and its lifetime.
    pub(super) fn fetch(&self) -> Result<(String, Duration)> {
        let (token, lifetime) = match self {
            TokenSource::Provider(credentials) => credentials.fetch().context("the token endpoint")?,
            TokenSource::Command(command) => (run(command).context("token_command")?, DEFAULT_LIFETIME),
        };

        ensure!(!token.is_empty(), "the token is empty");

        let is_word = token.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
        ensure!(is_word, "expected only the token, as one word without quotes");
        Ok((token, lifetime))
    }
}

impl ClientCredentials {
    /// Removes its settings from the librdkafka properties.
    pub(super) fn take_from(properties: &mut BTreeMap<String, String>) -> Result<ClientCredentials> {
        let mut take = |name: &str| {
            let property = format!("sasl.oauthbearer.{name}");
            let alias = properties.remove(&format!("sasl.oauthbearer.client.credentials.{name}"));
            let value = properties.remove(&property).or(alias).filter(|value| !value.is_empty());
            value.ok_or_else(|| anyhow!("properties: sasl.oauthbearer.method = \"oidc\" requires {property}"))
        };

        let endpoint = take("token.endpoint.url")?.parse::<Url>();
        let endpoint =
            endpoint.map_err(|error| anyhow!("properties: sasl.oauthbearer.token.endpoint.url {error}"))?;
        let id = take("client.id")?;
        let secret = take("client.secret")?;
        let scope = take("scope").ok();

        let grant = take("grant.type").ok().filter(|grant| grant != "client_credentials");
        ensure!(
            grant.is_none(),
            "properties: sasl.oauthbearer.grant.type: only client_credentials is built in; use token_command"
        );

        let authorities = properties.remove("https.ca.location").filter(|path| path != "probe");
        Ok(ClientCredentials { endpoint, id, secret, scope, authorities: authorities.map(PathBuf::from) })
    }

    fn fetch(&self) -> Result<(String, Duration)> {
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let request = Request::new("POST", self.endpoint.clone())
            .header("accept", "application/json")
            .oauth_client(&self.id, &self.secret)
            .form([("grant_type", "client_credentials")].into_iter().chain(scope));

        let client = Client::new(self.authorities.as_deref()).map_err(|error| anyhow!("{error}"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let response = runtime.block_on(client.send(request))?;

        let TokenResponse { access_token, expires_in, error, error_description } =
            serde_json::from_slice(&response.body).unwrap_or_default();
        let Some(token) = access_token.filter(|_| response.status == 200) else {
            let reasons = [error, error_description].into_iter().flatten();
            let reasons = reasons.map(|reason| reason.replace(&self.secret, "[secret]"));
            let details = String::from_iter(
                reasons.map(|reason| format!(": {:.300}", reason.escape_debug().to_string())),
            );
            bail!("status {} without a token{details}", response.status);
        };

        let seconds = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
        Ok((token, seconds.map_or(DEFAULT_LIFETIME, Duration::from_secs).min(LIFETIME_MAX)))
    }
}

fn run(command: &str) -> Result<String> {
    let output = child::output_within(Command::new("/bin/sh").args(["-c", command]), COMMAND_TIMEOUT)?;
    let details = output.details_without_secret("[token]");

    match output.status {
        None => bail!("it did not finish within {COMMAND_TIMEOUT:?}{details}"),
        Some(status) if !status.success() => bail!("it failed ({status}){details}"),
        Some(_) => Ok(String::from_utf8_lossy(output.stdout.trim_ascii()).into_owned()),
    }
}
