//! Single sign-on by OpenID Connect: the code flow with PKCE for browsers, and bearer tokens for programs.
//! Between the two steps of a login nothing is kept here but in the browser's cookie, so any node can finish
//! what another has begun. It never knows: users, sessions.

use super::{
    token::{self, Expectation, KeySet, TokenError},
    verifier::Hash,
};
use crate::{
    config::{OidcConfig, Password},
    os::clock,
    outgoing::{Client, Request, Url},
};
use anyhow::{Context, Result, anyhow, ensure};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value as Json;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Mutex;

/// Where the provider sends browsers back to.
pub(crate) const CALLBACK: &str = "/api/v1/session/oidc/callback";
/// A key that the provider has withdrawn is taken for so long.
const KEYS_AGE_MAX: Duration = Duration::from_secs(600);
/// Whatever tokens strangers send, the provider is not asked more often.
const ASKED_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct Provider {
    config: OidcConfig,
    secret: Option<Password>,
    client: Client,
    discovery: Mutex<Option<Inquiry>>,
}

/// When the provider was last asked about itself, and what came of that.
type Inquiry = (Instant, Result<Arc<Discovery>, String>);

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    #[serde(skip)]
    keys: KeySet,
}

/// Whom the provider names.
pub(crate) struct Person {
    pub(crate) name: String,
    pub(crate) groups: Vec<String>,
}

/// Why the provider names nobody.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignOnError {
    /// The text is none of the client's.
    #[error("{0}")]
    Refused(String),
    #[error("the provider of single sign-on: {0:#}")]
    Provider(anyhow::Error),
}

/// What a login's secret, which only its browser has, stands for in one place: `state` or `nonce`; with no
/// purpose, PKCE's challenge.
fn derived(purpose: &str, secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(Hash::Sha256.digest(format!("{purpose}{secret}").as_bytes()))
}

fn form<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

impl Provider {
    /// `None`: there is none. It is first asked when somebody logs in, so a node starts without it.
    pub(super) fn new(config: &OidcConfig) -> Result<Option<Provider>> {
        if !config.is_on() {
            return Ok(None);
        }
        let client = Client::new(Some(&*config.ca).filter(|ca| !ca.as_os_str().is_empty()))?;
        let secret = Password::read(&config.client_secret_file)?;
        Ok(Some(Provider { config: config.clone(), secret, client, discovery: Mutex::default() }))
    }

    fn redirect_uri(&self) -> String {
        format!("{}{CALLBACK}", self.config.public_url.trim_end_matches('/'))
    }

    /// Where a browser logs in whose cookie has that secret.
    pub(crate) async fn login_url(&self, secret: &str) -> Result<String, SignOnError> {
        let endpoint = &self.discover(KEYS_AGE_MAX).await?.authorization_endpoint;
        let query = form([
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", &self.redirect_uri()),
            ("scope", &self.config.scopes),
            ("state", &derived("state", secret)),
            ("nonce", &derived("nonce", secret)),
            ("code_challenge", &derived("", secret)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    /// Ends the login of the browser that has come back with that code and state.
    pub(crate) async fn finish_login(
        &self,
        secret: &str,
        state: &str,
        code: &str,
    ) -> Result<Person, SignOnError> {
        let refused = |reason: &str| SignOnError::Refused(format!("{reason}: begin the login again"));
        if state != derived("state", secret) {
            return Err(refused("the login was begun in another browser"));
        }
        let discovery = self.discover(KEYS_AGE_MAX).await?;
        let answer = self.redeem(&discovery, secret, code).await.map_err(SignOnError::Provider)?;
        let id_token =
            answer["id_token"].as_str().ok_or_else(|| refused("the provider does not take the code"))?;
        let claims = self.verify(id_token).await?;
        if claims["nonce"] != derived("nonce", secret) {
            return Err(refused("the token is of another login"));
        }
        self.person(&claims)
    }

    async fn redeem(&self, discovery: &Discovery, secret: &str, code: &str) -> Result<Json> {
        let client_id = self.config.client_id.as_str();
        let body = form([
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_uri()),
            ("code_verifier", secret),
            ("client_id", client_id),
        ]);
        let mut request = request("POST", &discovery.token_endpoint)?
            .header("content-type", "application/x-www-form-urlencoded")
            .body(body);
        if let Some(password) = &self.secret {
            let escaped = [client_id, password.reveal()]
                .map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
            request =
                request.header("authorization", &format!("Basic {}", STANDARD.encode(escaped.join(":"))));
        }
        // A code that is used up is answered with 400 (RFC 6749, 5.2).
        self.ask(request, &[200, 400]).await
    }

    /// Whom a program's token names.
    pub(crate) async fn bearer(&self, token: &str) -> Result<Person, SignOnError> {
        self.person(&self.verify(token).await?)
    }

    async fn verify(&self, token: &str) -> Result<Json, SignOnError> {
        let OidcConfig { issuer, client_id, .. } = &self.config;
        let expected = Expectation { issuer, audience: client_id, now_s: clock::system_us() as f64 / 1e6 };
        let mut claims = token::verify(token, &self.discover(KEYS_AGE_MAX).await?.keys, expected);
        if claims == Err(TokenError::Signature) {
            // The provider may have a new key.
            claims = token::verify(token, &self.discover(ASKED_EVERY).await?.keys, expected);
        }
        claims.map_err(|error| SignOnError::Refused(error.to_string()))
    }

    fn person(&self, claims: &Json) -> Result<Person, SignOnError> {
        let OidcConfig { user_claim, groups_claim, .. } = &self.config;
        if user_claim == "email" && claims["email_verified"] == false {
            return Err(SignOnError::Refused("the provider has not verified the user's email".to_string()));
        }
        let lacks =
            || SignOnError::Refused(format!("the token has no {user_claim}: see security.oidc.user_claim"));
        let name = claims[user_claim].as_str().ok_or_else(lacks)?.to_string();
        Ok(Person { name, groups: token::texts(&claims[groups_claim]).map(str::to_string).collect() })
    }

    /// What the provider says of itself, no older than that.
    async fn discover(&self, age_max: Duration) -> Result<Arc<Discovery>, SignOnError> {
        let mut known = self.discovery.lock().await;
        let is_fresh = known.as_ref().is_some_and(|(asked, outcome)| {
            asked.elapsed() < if outcome.is_ok() { age_max } else { ASKED_EVERY }
        });
        if !is_fresh {
            let outcome = self.fetch_discovery().await.map(Arc::new).map_err(|error| format!("{error:#}"));
            *known = Some((clock::now(), outcome));
        }
        let (_, outcome) = known.clone().expect("it was just asked");
        outcome.map_err(|text| SignOnError::Provider(anyhow!(text)))
    }

    async fn fetch_discovery(&self) -> Result<Discovery> {
        let issuer = &self.config.issuer;
        let document = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let discovery: Discovery = self.ask(request("GET", &document)?, &[200]).await?;
        ensure!(
            discovery.issuer == *issuer,
            "it calls itself {:?}: write security.oidc.issuer so",
            discovery.issuer
        );
        Ok(Discovery { keys: self.ask(request("GET", &discovery.jwks_uri)?, &[200]).await?, ..discovery })
    }

    async fn ask<T: DeserializeOwned>(&self, request: Request, statuses: &[u16]) -> Result<T> {
        let url = request.url.to_string();
        let response = self.client.send(request).await.with_context(|| url.clone())?;
        ensure!(statuses.contains(&response.status), "{url} answers with status {}", response.status);
        serde_json::from_slice(&response.body).with_context(|| format!("the answer of {url}"))
    }
}

fn request(method: &str, url: &str) -> Result<Request> {
    let url: Url = url.parse().context("an address that it gives")?;
    ensure!(url.is_private(), "{url} is not encrypted");
    Ok(Request::new(method, url).header("accept", "application/json"))
}
