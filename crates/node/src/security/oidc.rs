//! OpenID Connect single sign-on: the authorization code flow with PKCE for browsers, and bearer tokens for
//! API clients.
//!
//! The state of a login in progress is stored only in the browser's cookie, so any node can complete it.

pub use super::claims::OidcUser;

use super::{
    claims,
    token::{self, ExpectedClaims, KeySet, TokenError},
    verifier::Hash,
};
use anyhow::{Context, Result, anyhow, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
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

/// The path that the provider redirects browsers to after login.
pub const CALLBACK: &str = "/api/v1/session/oidc/callback";
/// Age at which the cached keys are refreshed.
const KEYS_AGE_MAX: Duration = Duration::from_secs(600);
/// Age up to which the cached keys remain valid while the provider is unavailable.
const STALE_KEYS_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time that a periodic refresh may delay requests before they fall back to the cached keys.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between refreshes, so that invalid tokens cannot be used to flood the provider.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// A client for the configured OpenID Connect provider.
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
            _ => Err(SignOnError::Provider(anyhow!("signing keys have not been fetched yet; try again"))),
        }
    }
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    jwks_uri: String,
    #[serde(skip)]
    keys: KeySet,
}

/// The reason single sign-on failed.
#[derive(Debug, thiserror::Error)]
pub enum SignOnError {
    /// The login was rejected. The message contains no client input.
    #[error("{0}")]
    Refused(String),
    #[error("single sign-on provider error: {0:#}")]
    Provider(anyhow::Error),
}

/// Derives a login parameter from the secret in the browser's cookie. `purpose` is `state`, `nonce`, or empty
/// for the PKCE challenge.
fn derive_parameter(purpose: &str, secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(Hash::Sha256.digest(format!("{purpose}{secret}").as_bytes()))
}

/// Returns a provider's error code (RFC 6749, section 5.2) for a message, unless it could be arbitrary text.
pub fn error_code(code: Option<&str>) -> &str {
    let is_code =
        |code: &&str| code.len() <= 40 && code.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
    code.filter(is_code).unwrap_or("an unknown error")
}

fn form<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

impl Provider {
    /// Creates the client, or returns `None` if OIDC is not configured. The provider is not contacted until
    /// the first login, so a node can start while it is down.
    pub(super) fn new(config: &OidcConfig) -> Result<Option<Arc<Provider>>> {
        if !config.is_enabled() {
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

    /// Returns the provider's login URL for the browser whose cookie holds `secret`.
    pub async fn login_url(self: &Arc<Self>, secret: &str) -> Result<String, SignOnError> {
        let endpoint = &self.discover().await?.authorization_endpoint;
        let query = form([
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", &self.redirect_uri()),
            ("scope", &self.config.scopes),
            ("state", &derive_parameter("state", secret)),
            ("nonce", &derive_parameter("nonce", secret)),
            ("code_challenge", &derive_parameter("", secret)),
            ("code_challenge_method", "S256"),
        ]);

        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    /// Completes a browser login, given the `state` and `code` of the callback.
    pub async fn finish_login(
        self: &Arc<Self>,
        secret: &str,
        state: &str,
        code: &str,
    ) -> Result<OidcUser, SignOnError> {
        let refused = |reason: &str| SignOnError::Refused(format!("{reason}; start the login again"));
        // This prevents login CSRF, in which a victim's browser completes an attacker's login.
        if state != derive_parameter("state", secret) {
            return Err(refused("the login was started in another browser"));
        }

        let discovery = self.discover().await?;
        let response = self.redeem(&discovery, secret, code).await.map_err(SignOnError::Provider)?;
        let Some(id_token) = response["id_token"].as_str() else {
            let error = error_code(response["error"].as_str());
            let description = format!("{:.300}", response["error_description"].as_str().unwrap_or_default());
            tracing::warn!(error, ?description, "the OpenID Connect provider rejected a login");
            return Err(refused(&format!("the provider rejected the authorization code with {error}")));
        };

        let claims = self.verify(id_token, &[&self.config.client_id]).await?;
        if claims["nonce"] != derive_parameter("nonce", secret) {
            return Err(refused("the token belongs to another login"));
        }

        let user_info = self.user_info(&discovery, &claims, response["access_token"].as_str()).await?;
        OidcUser::new(&self.config, &claims, user_info.as_ref())
    }

    /// Fetches the claims that an ID token lacks, which is usual in the code flow (OpenID Connect Core, 5.4).
    async fn user_info(
        &self,
        discovery: &Discovery,
        claims: &Json,
        access_token: Option<&str>,
    ) -> Result<Option<Json>, SignOnError> {
        let has_name = claims::name(&self.config, claims).is_ok();
        let is_complete = has_name && !claims[&self.config.groups_claim].is_null();
        let source = discovery.userinfo_endpoint.as_ref().zip(access_token).filter(|_| !is_complete);
        let Some((endpoint, token)) = source else { return Ok(None) };

        let fetch = async {
            let request = request("GET", endpoint)?.header("authorization", &format!("Bearer {token}"));
            self.fetch_json(request, &[200]).await
        };
        match fetch.await {
            Ok(user_info) => Ok(Some(user_info)),
            // Groups only add roles, and many providers have none.
            Err(error) if has_name => {
                tracing::warn!("cannot read a user's groups from the OpenID Connect provider: {error:#}");
                Ok(None)
            }
            Err(error) => Err(SignOnError::Provider(error)),
        }
    }

    async fn redeem(&self, discovery: &Discovery, secret: &str, code: &str) -> Result<Json> {
        let client_id = self.config.client_id.as_str();
        let redirect_uri = self.redirect_uri();
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &redirect_uri),
            ("code_verifier", secret),
        ];

        // Some providers reject a client that identifies itself twice.
        let fields = grant.into_iter().chain(self.secret.is_none().then_some(("client_id", client_id)));
        let mut request = request("POST", &discovery.token_endpoint)?.form(fields);
        if let Some(password) = &self.secret {
            request = request.oauth_client(client_id, password.reveal());
        }

        // Errors have these statuses (RFC 6749, section 5.2).
        self.fetch_json(request, &[200, 400, 401]).await
    }

    /// Verifies a bearer token and returns its user.
    pub async fn bearer(self: &Arc<Self>, token: &str) -> Result<OidcUser, SignOnError> {
        let mut audiences = vec![self.config.client_id.as_str()];
        audiences.extend(Some(self.config.audience.as_str()).filter(|audience| !audience.is_empty()));
        OidcUser::new(&self.config, &self.verify(token, &audiences).await?, None)
    }

    async fn verify(self: &Arc<Self>, token: &str, audiences: &[&str]) -> Result<Json, SignOnError> {
        let expected = ExpectedClaims { issuer: &self.config.issuer, audiences };
        let mut claims = token::verify(token, &self.discover().await?.keys, expected);
        if claims == Err(TokenError::Signature) {
            // The provider may have a new key.
            claims = token::verify(token, &self.rediscover().await?.keys, expected);
        }

        claims.map_err(|error| SignOnError::Refused(error.to_string()))
    }

    /// Returns the provider's metadata and keys. Falls back to the cache if a refresh fails or hangs.
    async fn discover(self: &Arc<Self>) -> Result<Arc<Discovery>, SignOnError> {
        if let Ok(fresh) = self.cache.borrow().get(KEYS_AGE_MAX) {
            return Ok(fresh);
        }

        // Without usable keys, there is nothing to fall back to. Otherwise, requests share one deadline.
        let wait = match &*self.cache.borrow() {
            cache if cache.get(STALE_KEYS_AGE_MAX).is_err() => Duration::MAX,
            Cache { refreshing_since: Some(since), .. } => REFRESH_WAIT_MAX.saturating_sub(since.elapsed()),
            _ => REFRESH_WAIT_MAX,
        };

        let _ = timeout(wait, self.rediscover()).await;
        self.cache.borrow().get(STALE_KEYS_AGE_MAX)
    }

    /// Refreshes the cache, at most once per `REFRESH_INTERVAL_MIN`. The refresh continues if the caller is
    /// canceled.
    async fn rediscover(self: &Arc<Self>) -> Result<Arc<Discovery>, SignOnError> {
        // The channel's lock makes the check and the claim atomic, so only one refresh runs at a time.
        self.cache.send_if_modified(|cache| {
            let is_due = cache.refreshing_since.is_none()
                && cache.get(REFRESH_INTERVAL_MIN).is_err()
                && cache.failure.as_ref().is_none_or(|(_, failed)| failed.elapsed() >= REFRESH_INTERVAL_MIN);
            if is_due {
                cache.refreshing_since = Some(clock::now());
                tokio::spawn(self.clone().refresh());
            }

            is_due
        });

        let _ = self.cache.subscribe().wait_for(|cache| cache.refreshing_since.is_none()).await;
        let cache = self.cache.borrow();
        // After a failed refresh, a maximum age of zero yields its error instead of the old keys.
        cache.get(if cache.failure.is_some() { Duration::ZERO } else { KEYS_AGE_MAX })
    }

    async fn refresh(self: Arc<Self>) {
        debug_assert!(self.cache.borrow().refreshing_since.is_some(), "the refresh was not claimed");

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
        let discovery: Discovery = self.fetch_json(request("GET", &document)?, &[200]).await?;
        ensure!(
            discovery.issuer == *issuer,
            "the provider's issuer is {:?}; set security.oidc.issuer to exactly this value",
            discovery.issuer
        );

        let keys: KeySet = self.fetch_json(request("GET", &discovery.jwks_uri)?, &[200]).await?;
        ensure!(!keys.is_empty(), "{} returned no supported signing keys", discovery.jwks_uri);
        Ok(Discovery { keys, ..discovery })
    }

    async fn fetch_json<T: DeserializeOwned>(&self, request: Request, statuses: &[u16]) -> Result<T> {
        let url = request.url.to_string();
        let response = self.client.send(request).await.with_context(|| url.clone())?;
        ensure!(statuses.contains(&response.status), "{url} returned status {}", response.status);
        serde_json::from_slice(&response.body).with_context(|| format!("invalid response from {url}"))
    }
}

fn request(method: &str, url: &str) -> Result<Request> {
    let url: Url = url.parse().context("invalid provider URL")?;
    ensure!(url.is_secure(), "{url} is not encrypted");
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
    async fn cached_keys_survive_hung_and_failed_refresh() {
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
}
