//! Single sign-on by OpenID Connect: the code flow with PKCE for browsers, and bearer tokens for programs.
//! Between the two steps of a login nothing is kept here but in the browser's cookie, so any node can finish
//! what another has begun. It never knows: users, sessions.

use super::{
    token::{self, ExpectedClaims, KeySet, TokenError},
    verifier::Hash,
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
use tokio::{sync::watch, time::timeout};
use tollgate_config::OidcConfig;
use tollgate_sys::{
    clock,
    http_client::{Client, Request, Url},
    password::Password,
};

/// Where the provider sends browsers back to.
pub const CALLBACK: &str = "/api/v1/session/oidc/callback";
/// Age at which the cached keys are refreshed.
const KEYS_AGE_MAX: Duration = Duration::from_secs(600);
/// Age up to which the cached keys remain valid while the provider is unavailable.
const STALE_KEYS_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time that a periodic refresh may delay requests before they fall back to the cached keys.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(1);
/// Whatever tokens strangers send, the provider is not asked more often.
const ASKED_EVERY: Duration = Duration::from_secs(5);

pub struct Provider {
    config: OidcConfig,
    secret: Option<Password>,
    client: Client,
    cache: watch::Sender<Cache>,
}

/// The provider's metadata and keys, and the state of their refresh.
#[derive(Default)]
struct Cache {
    /// Result and time of the last successful refresh. A failed refresh does not replace it.
    discovery: Option<(Arc<Discovery>, Instant)>,
    /// Error and time of the last refresh, if it failed.
    failure: Option<(String, Instant)>,
    refreshing_since: Option<Instant>,
}

impl Cache {
    fn get(&self, age_max: Duration) -> Result<Arc<Discovery>, SignOnError> {
        match (&self.discovery, &self.failure) {
            (Some((discovery, fetched)), _) if fetched.elapsed() < age_max => Ok(discovery.clone()),
            (_, Some((error, _))) => Err(SignOnError::Provider(anyhow!("{error}"))),
            _ => Err(SignOnError::Provider(anyhow!("its keys have not been fetched yet; try again"))),
        }
    }
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    #[serde(skip)]
    keys: KeySet,
}

/// A user identified by the OIDC provider.
pub struct OidcUser {
    pub name: String,
    pub groups: Vec<String>,
}

/// Why the provider names nobody.
#[derive(Debug, thiserror::Error)]
pub enum SignOnError {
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
    pub(super) fn new(config: &OidcConfig) -> Result<Option<Arc<Provider>>> {
        if !config.is_on() {
            return Ok(None);
        }
        let client = Client::new(Some(&*config.ca).filter(|ca| !ca.as_os_str().is_empty()))?;
        let secret = Password::read(&config.client_secret_file)?;
        Ok(Some(Arc::new(Provider {
            config: config.clone(),
            secret,
            client,
            cache: watch::Sender::default(),
        })))
    }

    fn redirect_uri(&self) -> String {
        format!("{}{CALLBACK}", self.config.public_url.trim_end_matches('/'))
    }

    /// Where a browser logs in whose cookie has that secret.
    pub async fn login_url(self: &Arc<Self>, secret: &str) -> Result<String, SignOnError> {
        let endpoint = &self.discover().await?.authorization_endpoint;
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
    pub async fn finish_login(
        self: &Arc<Self>,
        secret: &str,
        state: &str,
        code: &str,
    ) -> Result<OidcUser, SignOnError> {
        let refused = |reason: &str| SignOnError::Refused(format!("{reason}: begin the login again"));
        if state != derived("state", secret) {
            return Err(refused("the login was begun in another browser"));
        }
        let discovery = self.discover().await?;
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
    pub async fn bearer(self: &Arc<Self>, token: &str) -> Result<OidcUser, SignOnError> {
        self.person(&self.verify(token).await?)
    }

    async fn verify(self: &Arc<Self>, token: &str) -> Result<Json, SignOnError> {
        let OidcConfig { issuer, client_id, .. } = &self.config;
        let expected = ExpectedClaims { issuer, audience: client_id, now_s: clock::system_us() as f64 / 1e6 };
        let mut claims = token::verify(token, &self.discover().await?.keys, expected);
        if claims == Err(TokenError::Signature) {
            // The provider may have a new key.
            claims = token::verify(token, &self.rediscover().await?.keys, expected);
        }
        claims.map_err(|error| SignOnError::Refused(error.to_string()))
    }

    fn person(&self, claims: &Json) -> Result<OidcUser, SignOnError> {
        let OidcConfig { user_claim, groups_claim, .. } = &self.config;
        // Some providers omit the claim, and some send it as a string.
        let is_verified = claims.get("email_verified").is_none_or(|claim| *claim == true || *claim == "true");
        if user_claim == "email" && !is_verified {
            return Err(SignOnError::Refused("the provider has not verified the user's email".to_string()));
        }
        let lacks =
            || SignOnError::Refused(format!("the token has no {user_claim}: see security.oidc.user_claim"));
        let name = claims[user_claim].as_str().ok_or_else(lacks)?.to_string();
        Ok(OidcUser { name, groups: token::texts(&claims[groups_claim]).map(str::to_string).collect() })
    }

    /// Returns the provider's metadata and keys. Falls back to the cache if a refresh fails or hangs.
    async fn discover(self: &Arc<Self>) -> Result<Arc<Discovery>, SignOnError> {
        if let Ok(fresh) = self.cache.borrow().get(KEYS_AGE_MAX) {
            return Ok(fresh);
        }
        let wait = match &*self.cache.borrow() {
            cache if cache.get(STALE_KEYS_AGE_MAX).is_err() => Duration::MAX,
            Cache { refreshing_since: Some(since), .. } => REFRESH_WAIT_MAX.saturating_sub(since.elapsed()),
            _ => REFRESH_WAIT_MAX,
        };
        let _ = timeout(wait, self.rediscover()).await;
        self.cache.borrow().get(STALE_KEYS_AGE_MAX)
    }

    /// Refreshes the cache, at most once per [`ASKED_EVERY`]. The refresh continues if the caller gives up.
    async fn rediscover(self: &Arc<Self>) -> Result<Arc<Discovery>, SignOnError> {
        self.cache.send_if_modified(|cache| {
            let is_due = cache.refreshing_since.is_none()
                && cache.get(ASKED_EVERY).is_err()
                && cache.failure.as_ref().is_none_or(|(_, failed)| failed.elapsed() >= ASKED_EVERY);
            if is_due {
                cache.refreshing_since = Some(clock::now());
                tokio::spawn(self.clone().refresh());
            }
            is_due
        });
        let _ = self.cache.subscribe().wait_for(|cache| cache.refreshing_since.is_none()).await;
        let cache = self.cache.borrow();
        cache.get(if cache.failure.is_some() { Duration::ZERO } else { KEYS_AGE_MAX })
    }

    async fn refresh(self: Arc<Self>) {
        let outcome = self.fetch_discovery().await;
        self.cache.send_modify(|cache| match outcome {
            Ok(discovery) => {
                *cache = Cache { discovery: Some((Arc::new(discovery), clock::now())), ..Cache::default() };
            }
            Err(error) => {
                tracing::warn!("cannot refresh the keys of the OpenID Connect provider: {error:#}");
                cache.failure = Some((format!("{error:#}"), clock::now()));
                cache.refreshing_since = None;
            }
        });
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
        let keys: KeySet = self.ask(request("GET", &discovery.jwks_uri)?, &[200]).await?;
        ensure!(!keys.is_empty(), "{} returned no keys", discovery.jwks_uri);
        Ok(Discovery { keys, ..discovery })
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn provider(issuer: String) -> Arc<Provider> {
        Provider::new(&OidcConfig { issuer, ..OidcConfig::default() }).unwrap().unwrap()
    }

    #[tokio::test]
    async fn cached_keys_survive_a_refresh_that_hangs_and_then_fails() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let provider = provider(format!("http://{}", silent.local_addr().unwrap()));
        let document =
            json!({ "issuer": "", "authorization_endpoint": "", "token_endpoint": "", "jwks_uri": "" });
        let cached: Arc<Discovery> = Arc::new(serde_json::from_value(document).unwrap());
        let set_age = |age: Duration| {
            provider.cache.send_modify(|cache| cache.discovery = Some((cached.clone(), clock::now() - age)));
        };
        set_age(KEYS_AGE_MAX);
        assert!(Arc::ptr_eq(&provider.discover().await.unwrap(), &cached));
        drop(silent);
        assert!(provider.rediscover().await.is_err());
        assert!(Arc::ptr_eq(&provider.discover().await.unwrap(), &cached));
        set_age(STALE_KEYS_AGE_MAX);
        assert!(provider.discover().await.is_err());
    }

    #[test]
    fn email_verified_must_be_true_if_present() {
        let provider = provider("http://localhost".to_string());
        let accepts =
            |claim: Json| provider.person(&json!({ "email": "a@b", "email_verified": claim })).is_ok();
        assert_eq!([json!(true), json!("true")].map(accepts), [true; 2]);
        assert_eq!(
            [json!(false), json!("false"), json!("False"), json!(0), Json::Null].map(accepts),
            [false; 5]
        );
    }
}
