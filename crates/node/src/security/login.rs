//! Authentication by password, API key, certificate, single sign-on or session cookie. A successful login
//! produces a [`Caller`]. Both successes and failures are recorded in the audit log.

use super::{
    Caller, ChangeError, REFRESH_EVERY, Security,
    accounts::{Change, Identity, Session, UserId, check_name},
    api_key::{self, ApiKey},
    audit::{Kind, Origin},
    backlog::Duplicates,
    lockout::{Attempt, AttemptOutcome},
    random_secret,
    sasl::{Exchange, Step, Users},
    verifier::{Hash, ScramKeys, Verifier},
};
use crate::ports::client::{ClientIdentity, SIMULATORS};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use std::{
    cell::Cell,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use subtle::ConstantTimeEq;
use tollgate_config::limits;
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_sys::clock;

/// Maximum time that a follower waits for a newly created session to be replicated.
const SESSION_LAG_MAX_US: i64 = 2_000_000;

/// Subject of the audit event for a password login.
pub(super) const PASSWORD_LOGIN: &str = "password";
const API_KEY_LOGIN: &str = "API key";

/// The API key that was last verified on a connection whose requests each carry their own credentials.
#[derive(Default)]
pub struct KeyCache(Mutex<Option<VerifiedKey>>);

struct VerifiedKey {
    secret: String,
    expires_us: Option<i64>,
    caller: Caller,
    /// The audit counter of the repeated logins.
    logins: Option<Arc<Duplicates>>,
}

/// Evidence that a client knows a user's password.
#[derive(Clone, Copy)]
pub enum PasswordProof {
    Password(PasswordHash),
    /// The result of a SCRAM exchange using the keys from `Security::scram_keys`.
    Scram {
        is_valid: bool,
    },
}

/// The reason a login failed, as disclosed to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("invalid user name or password")]
    Credentials,
    #[error("too many failed login attempts; try again in {} minutes, or ask an administrator to run \
         `tollgate user unlock`", .0.as_secs().div_ceil(60))]
    LockedOut(Duration),
    #[error("{0}")]
    Other(String),
}

impl LoginError {
    /// Sleeps to slow down password guessing. Await it before reporting a failed login. The delay counts from
    /// `began`, the start of the check, so that the response time does not reveal how much work that was.
    pub async fn delay(began: Instant) {
        let end = began + Duration::from_millis(limits::LOGIN_FAILURE_DELAY_MS);
        tokio::time::sleep_until(end.into()).await;
    }
}

/// A `Users` implementation for one SASL step, which captures the login result.
struct SaslAuthenticator<'a> {
    security: &'a Arc<Security>,
    origin: Origin,
    outcome: Cell<Option<Result<Caller, LoginError>>>,
}

impl SaslAuthenticator<'_> {
    fn admits(&self, name: &str, proof: PasswordProof) -> bool {
        let outcome = self.security.log_in(name, proof, self.origin);
        let is_admitted = outcome.is_ok();
        self.outcome.set(Some(outcome));
        is_admitted
    }
}

impl Users for SaslAuthenticator<'_> {
    fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys {
        self.security.scram_keys(hash, name)
    }

    fn is_current(&self, hash: Hash, name: &str, keys: &ScramKeys) -> bool {
        // Storing the salt secret changes the keys of a configured user, but not their password.
        let security = self.security;
        let has_first_salt = keys.salt == ScramKeys::decoy(hash, &security.salt_seed(None, name)).salt;
        let accounts = security.accounts();
        let is_configured = accounts.users.get(name).is_some_and(|user| user.is_configured);
        self.scram_keys(hash, name) == *keys || has_first_salt && is_configured
    }

    fn admits_password(&self, name: &str, password: &str) -> bool {
        self.admits(name, PasswordProof::Password(PasswordHash::new(password)))
    }

    fn admits_proof(&self, name: &str, is_valid: bool) -> bool {
        self.admits(name, PasswordProof::Scram { is_valid })
    }
}

/// Returns the key under which a session is stored, which is the hash of its cookie.
fn session_key(cookie: &str) -> String {
    URL_SAFE_NO_PAD.encode(Hash::Sha256.digest(cookie.as_bytes()))
}

impl Security {
    /// Returns a caller for a client that has not logged in.
    pub fn anonymous(self: &Arc<Self>, origin: Origin) -> Caller {
        let (generation, privileges) = self.privileges_of(None);
        Caller {
            security: self.clone(),
            identity: None,
            origin,
            privileges,
            generation,
            read_counters: Arc::default(),
        }
    }

    /// Returns the caller for `identity`, or `None` if the user is unknown or denied access.
    fn caller(self: &Arc<Self>, identity: Identity, origin: Origin) -> Option<Caller> {
        let accounts = self.accounts();
        let privileges = Arc::new(accounts.privileges_of(&identity)?);
        Some(Caller {
            security: self.clone(),
            identity: Some(Arc::new(identity)),
            origin,
            privileges,
            generation: accounts.generation,
            read_counters: Arc::default(),
        })
    }

    /// Records a failed login and returns its error. `user` and `reason` must not be attacker-controlled, or
    /// they could be varied to flood the audit log.
    pub fn reject_login(&self, user: &str, origin: Origin, reason: &str) -> LoginError {
        if !self.is_auth_disabled() {
            self.logins_refused.fetch_add(1, Ordering::Relaxed);
            self.audit.record_or_count(Kind::LoginRefused, user, Some(origin), reason);
        }
        LoginError::Other(reason.to_string())
    }

    /// Returns the SCRAM keys for `name`, or decoy keys if there is no such user with a password.
    pub(crate) fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys {
        let accounts = self.accounts();
        // The decoy is computed for real users too, so that both cases do similar work.
        let decoy = ScramKeys::decoy(hash, &self.salt_seed(accounts.salt_secret.as_deref(), name));
        let verifier = accounts.users.get(name).and_then(|user| user.verifier.as_ref());
        let verifier = verifier.or_else(|| Some(&accounts.api_key(name)?.verifier));
        verifier.map_or(decoy, |verifier| verifier.scram(hash).clone())
    }

    /// Processes the client's next SASL message. Also returns the login result if this step checked the
    /// credentials.
    pub fn sasl_step(
        self: &Arc<Self>,
        exchange: &mut Exchange,
        message: &[u8],
        origin: Origin,
    ) -> (Step, Option<Result<Caller, LoginError>>) {
        let authenticator = SaslAuthenticator { security: self, origin, outcome: Cell::new(None) };
        (exchange.step(&authenticator, message), authenticator.outcome.take())
    }

    /// Authenticates a user by password. An API key is the password of its user name.
    ///
    /// # Errors
    ///
    /// Returns `LockedOut` after too many failures. Returns `Credentials` for a wrong password, and for an
    /// unknown or disabled user.
    pub fn log_in(
        self: &Arc<Self>,
        name: &str,
        proof: PasswordProof,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        let accounts = self.accounts();
        let now_us = clock::wall_us();
        if name.starts_with(api_key::USER_PREFIX) {
            let key = accounts.api_key(name).filter(|key| match proof {
                PasswordProof::Password(hash) => key.verifier.accepts(&hash),
                PasswordProof::Scram { is_valid } => is_valid,
            });
            return self.admit_api_key(name, key, origin).map_err(|_| LoginError::Credentials);
        }

        let user = accounts.users.get(name);
        let verifier = user.and_then(|user| user.verifier.as_ref());
        let is_valid = || match (verifier, proof) {
            (None, _) => false,
            (Some(verifier), PasswordProof::Password(hash)) => self.accepts(name, verifier, &hash),
            (Some(_), PasswordProof::Scram { is_valid }) => is_valid,
        };
        let attempt = Attempt {
            name,
            changed_us: user.map(|user| user.changed_us),
            address: origin.address,
            is_known_address: accounts.is_login_address(name, origin.address),
            now_us,
        };

        // The password is checked under the lock, so that parallel guesses cannot exceed the limit.
        let mut attempts = self.attempts.lock();
        let outcome = attempts.evaluate(attempt, is_valid);
        let lacks_derivation = verifier.is_none()
            && outcome == AttemptOutcome::WrongPassword
            && matches!(proof, PasswordProof::Password(_));
        // A concurrent request could otherwise observe that the check took no time.
        if lacks_derivation && attempts.admit_decoy(now_us) {
            Verifier::check_decoy();
        }
        drop(attempts);

        let (reason, error) = match outcome {
            AttemptOutcome::Accepted => match self.caller(accounts.identity(name, None), origin) {
                Some(caller) => return Ok(self.audit_login(caller, PASSWORD_LOGIN)),
                None => ("the user is disabled", LoginError::Credentials),
            },
            AttemptOutcome::WrongPassword => ("wrong password", LoginError::Credentials),
            AttemptOutcome::LockedOut(end_us) => {
                ("locked out", LoginError::LockedOut(Duration::from_micros(end_us.abs_diff(now_us))))
            }
        };

        // Do not record an unknown name, which is often a password typed into the wrong field.
        if user.is_some() {
            self.reject_login(name, origin, reason);
        } else {
            self.reject_login("", origin, "unknown user");
        }
        Err(error)
    }

    /// Authenticates an API key that was sent as a bearer token. A failure is delayed, which gives a new key
    /// time to reach a follower. `cache` saves hashing the same key again.
    pub async fn log_in_with_api_key(
        self: &Arc<Self>,
        secret: &str,
        origin: Origin,
        cache: &KeyCache,
    ) -> Result<Caller, LoginError> {
        if let Some(caller) = self.repeat_login(secret, origin, cache) {
            return Ok(caller);
        }

        let user = api_key::user_name(secret).unwrap_or_default();
        let hash = PasswordHash::new(secret);
        let login = async {
            loop {
                let changed = self.changed.notified();
                if let Some(key) = self.accounts().api_key(&user).filter(|key| key.verifier.accepts(&hash)) {
                    let caller = self.admit_api_key(&user, Some(key), origin)?;
                    *cache.0.lock() = Some(VerifiedKey {
                        secret: secret.to_string(),
                        expires_us: key.expires_us,
                        caller: caller.clone(),
                        logins: None,
                    });
                    return Ok(caller);
                }
                changed.await;
            }
        };

        let outcome = tokio::time::timeout(2 * REFRESH_EVERY, login).await;
        outcome.unwrap_or_else(|_| self.admit_api_key(&user, None, origin))
    }

    /// Returns the caller of the cached key, unless the key, the client or any account has changed.
    fn repeat_login(&self, secret: &str, origin: Origin, cache: &KeyCache) -> Option<Caller> {
        let mut cached = cache.0.lock();
        let VerifiedKey { caller, logins, .. } = cached.as_mut().filter(|key| {
            // A proxy or a follower sends the requests of several clients over one connection.
            bool::from(key.secret.as_bytes().ct_eq(secret.as_bytes()))
                && key.caller.origin.address == origin.address
                && key.caller.generation == self.generation()
                && key.expires_us.is_none_or(|expires_us| clock::wall_us() < expires_us)
        })?;

        if !logins.as_ref().is_some_and(|logins| logins.count()) {
            let name = caller.name().unwrap_or_default();
            *logins = Some(self.audit.record_or_count(Kind::Login, name, Some(origin), API_KEY_LOGIN));
        }
        Some(caller.clone())
    }

    /// Completes a login with an API key. `verified` is `None` if the secret was wrong. Keys cannot be
    /// guessed, so a lockout would only let an attacker disable a service.
    fn admit_api_key(
        self: &Arc<Self>,
        user: &str,
        verified: Option<&ApiKey>,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        if verified.is_some_and(|key| key.is_expired(clock::wall_us())) {
            return Err(self.reject_login(user, origin, "the API key has expired; create a new one"));
        }

        let identity =
            verified.map(|key| Identity { name: user.to_string(), user_id: Some(key.id), group_roles: None });
        match identity.and_then(|identity| self.caller(identity, origin)) {
            Some(caller) => Ok(self.audit_login(caller, API_KEY_LOGIN)),
            None => {
                let user = if self.accounts().api_key(user).is_some() { user } else { "" };
                Err(self.reject_login(user, origin, "the API key is invalid or has been revoked"))
            }
        }
    }

    /// Verifies a password. The slow key derivation is acceptable on the network thread, because correct
    /// passwords are cached and the lockout limits wrong ones.
    fn accepts(&self, name: &str, verifier: &Verifier, password: &PasswordHash) -> bool {
        let hash: &[u8] = match password {
            PasswordHash::Sha1(hash) => hash,
            PasswordHash::Sha256(hash) => hash,
        };
        // The server key changes with the password, which invalidates the cached digest.
        let digest =
            Hash::Sha256.hmac(self.secret.as_bytes(), &[verifier.scram(Hash::Sha256).server_key(), hash]);

        let mut verified = self.verified_passwords.lock();
        if verified.get(name).is_some_and(|known| known.ct_eq(&digest).into()) {
            return true;
        }

        let is_valid = verifier.accepts(password);
        if is_valid {
            verified.insert(name.to_string(), digest);
        }

        is_valid
    }

    fn audit_login(&self, caller: Caller, method: &str) -> Caller {
        self.audit.record_or_count(
            Kind::Login,
            caller.name().unwrap_or_default(),
            Some(caller.origin),
            method,
        );
        caller
    }

    /// Returns a caller if `client` is a demo simulator. Simulators always have an identity, so their
    /// connections keep working after authentication is enabled.
    pub fn simulator(self: &Arc<Self>, client: &ClientIdentity, origin: Origin) -> Option<Caller> {
        if !self.config.security.admits_simulators || client.user.as_deref() != Some(SIMULATORS) {
            return None;
        }

        let roles = ["application", "analyst"].map(str::to_string).to_vec();
        self.caller(self.accounts().identity(SIMULATORS, Some(roles)), origin)
    }

    /// Logs in a user who was authenticated by a client certificate or by another cluster node.
    pub fn log_in_trusted(
        self: &Arc<Self>,
        name: &str,
        user_id: Option<UserId>,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        // Prefer the ID from the original login, so that it cannot pass to a recreated user (invariant 31).
        let current = self.accounts().identity(name, None);
        match self.caller(Identity { user_id: user_id.or(current.user_id), ..current }, origin) {
            Some(caller) => Ok(self.audit_login(caller, "certificate or cluster peer")),
            None => Err(self.reject_login(name, origin, "the certificate's user is unknown or disabled")),
        }
    }

    /// Logs in a user who was authenticated by a trusted proxy or by single sign-on. `groups` are mapped to
    /// roles.
    pub fn log_in_external<'a>(
        self: &Arc<Self>,
        name: &str,
        groups: impl Iterator<Item = &'a str>,
        origin: Origin,
        method: &str,
    ) -> Result<Caller, LoginError> {
        check_name(name).map_err(|error| self.reject_login("", origin, &format!("{method}: {error}")))?;
        let config = self.data_config.get();
        let roles = groups.filter_map(|group| config.groups.get(group)).flatten();
        let roles: std::collections::BTreeSet<String> = roles.cloned().collect();

        let identity = self.accounts().identity(name, Some(roles.into_iter().collect()));
        let reason = "access requires a group in security.groups or an enabled user without a password";
        match self.caller(identity, origin) {
            Some(caller) => Ok(self.audit_login(caller, method)),
            None => {
                Err(self.reject_login(name, origin, &format!("{method} identified {name}, but {reason}")))
            }
        }
    }

    /// Creates a browser session and returns its cookie, which consists of the creation time and a random
    /// secret.
    ///
    /// # Panics
    ///
    /// Panics if `caller` is anonymous.
    pub async fn begin_session(&self, caller: &Caller) -> Result<String, ChangeError> {
        caller.require_user("start a browser session")?;
        let identity = caller.identity.as_deref().expect("the caller is authenticated").clone();
        let config = &self.config.security;
        let now_us = clock::wall_us();
        let idle_end_us = now_us + i64::from(config.session_idle_ms) * 1000;
        let end_us = now_us + i64::from(config.session_ms) * 1000;

        let cookie = format!("{now_us}.{}", random_secret());
        let session = Session { identity, address: caller.origin.address, idle_end_us, end_us };
        let change = Change::BeginSession(session_key(&cookie), session);
        self.change(change, Some(caller.event(Kind::Login, "browser session started".to_string()))).await?;
        Ok(cookie)
    }

    pub async fn end_session(&self, caller: &Caller, cookie: &str) -> Result<(), ChangeError> {
        let event = caller.event(Kind::Logout, "browser session ended".to_string());
        self.change(Change::EndSession(session_key(cookie)), Some(event)).await
    }

    /// Authenticates a session cookie. On the leader, also extends the session's idle timeout.
    pub async fn resume_session(
        self: &Arc<Self>,
        cookie: &str,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        let key = session_key(cookie);
        let config = &self.config.security;
        let created_us = cookie.split('.').next().and_then(|time| time.parse::<i64>().ok()).unwrap_or(0);
        // The client supplies the creation time, so a future one must not extend the wait.
        let deadline_us = clock::wall_us().min(created_us).saturating_add(SESSION_LAG_MAX_US);

        // A session that was just created may not have reached this node yet.
        while !self.accounts().sessions.contains_key(&key) && clock::wall_us() < deadline_us {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        let now_us = clock::wall_us();
        let session =
            self.accounts().sessions.get(&key).filter(|session| !session.is_expired(now_us)).cloned();
        let session =
            session.ok_or_else(|| self.reject_login("", origin, "the session has ended; log in again"))?;
        let name = session.identity.name.clone();
        if config.bind_sessions && session.address != origin.address {
            return Err(self.reject_login(
                &name,
                origin,
                "the session was started from another address; log in again",
            ));
        }

        // To limit writes, extend only after an eighth of the idle timeout has passed. A session may
        // therefore expire slightly early.
        let idle_us = i64::from(config.session_idle_ms) * 1000;
        if session.idle_end_us - now_us < idle_us - idle_us / 8 && self.replication.leadership().is_serving {
            let extension = Change::ExtendSession { key, idle_end_us: now_us + idle_us };
            if let Err(error) = self.change(extension, None).await {
                tracing::debug!(%error, "cannot extend a session");
            }
        }

        self.caller(session.identity, origin)
            .ok_or_else(|| self.reject_login(&name, origin, "the user is disabled"))
    }
}
