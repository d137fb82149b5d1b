//! How somebody becomes a [`Caller`]: by a password, a certificate, single sign-on or a session's cookie.
//! Every login and every refusal is recorded here. It never knows: a protocol's bytes.

use super::{
    Caller, ChangeError, Security,
    accounts::{Change, Identity, Session, UserId, check_name},
    audit::{Kind, Origin},
    lockout::{Attempt, Verdict},
    random_text,
    sasl::{Exchange, Step, Users},
    verifier::{Hash, ScramKeys, Verifier},
};
use crate::ports::client::{ClientIdentity, SIMULATORS};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{
    cell::Cell,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use subtle::ConstantTimeEq;
use tollgate_config::limits;
use tollgate_protocol::volt::login::PasswordHash;
use tollgate_sys::clock;

/// A follower waits so long for the row of a session that its leader has just begun.
const SESSION_LAG_MAX_US: i64 = 2_000_000;

/// Subject of the audit event for a password login.
pub(super) const PASSWORD_LOGIN: &str = "password";

/// Evidence that a client knows a user's password.
#[derive(Clone, Copy)]
pub enum PasswordProof {
    Password(PasswordHash),
    /// The result of a SCRAM exchange using the keys from [`Security::scram_keys`].
    Scram {
        is_right: bool,
    },
}

/// The reason a login failed, as disclosed to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the user or the password is wrong")]
    Credentials,
    #[error("too many wrong passwords: try again in {} minutes, or have an administrator run `tollgate user unlock`", .0.as_secs().div_ceil(60))]
    LockedOut(Duration),
    #[error("{0}")]
    Other(String),
}

impl LoginError {
    /// Whoever tells a refusal waits for this, so that guessing is slow.
    pub async fn delay() {
        tokio::time::sleep(Duration::from_millis(limits::LOGIN_REFUSAL_MS)).await;
    }
}

/// The node's users as one step of an exchange asks them, and what they said.
struct Check<'a> {
    security: &'a Arc<Security>,
    origin: Origin,
    outcome: Cell<Option<Result<Caller, LoginError>>>,
}

impl Check<'_> {
    fn admits(&self, name: &str, proof: PasswordProof) -> bool {
        let outcome = self.security.log_in(name, proof, self.origin);
        let is_admitted = outcome.is_ok();
        self.outcome.set(Some(outcome));
        is_admitted
    }
}

impl Users for Check<'_> {
    fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys {
        self.security.scram_keys(hash, name)
    }

    fn admits_password(&self, name: &str, password: &str) -> bool {
        self.admits(name, PasswordProof::Password(PasswordHash::of(password)))
    }

    fn admits_proof(&self, name: &str, is_right: bool) -> bool {
        self.admits(name, PasswordProof::Scram { is_right })
    }
}

/// The name of a session's row.
fn session_key(cookie: &str) -> String {
    URL_SAFE_NO_PAD.encode(Hash::Sha256.digest(cookie.as_bytes()))
}

impl Security {
    /// Somebody who has not logged in.
    pub fn anonymous(self: &Arc<Self>, origin: Origin) -> Caller {
        let (edition, rights) = self.rights_of(None);
        Caller { security: self.clone(), identity: None, origin, rights, edition }
    }

    /// `None`: there is no such user, or he may not come in.
    fn caller(self: &Arc<Self>, identity: Identity, origin: Origin) -> Option<Caller> {
        let accounts = self.accounts();
        let (rights, edition) = (Arc::new(accounts.rights_of(&identity)?), accounts.edition);
        Some(Caller { security: self.clone(), identity: Some(Arc::new(identity)), origin, rights, edition })
    }

    /// Records a refusal. `user` and `reason` must not be a stranger's to choose: he could fill the trail.
    pub fn refuse(&self, user: &str, origin: Origin, reason: &str) -> LoginError {
        if !self.is_open() {
            self.logins_refused.fetch_add(1, Ordering::Relaxed);
            self.audit.note(Kind::LoginRefused, user, Some(origin), reason.to_string());
        }
        LoginError::Other(reason.to_string())
    }

    /// What SCRAM works with for a name, be there a user of that name or not.
    pub(crate) fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys {
        let decoy = ScramKeys::decoy(hash, &self.seed_of(name));
        let accounts = self.accounts();
        let verifier = accounts.users.get(name).and_then(|user| user.verifier.as_ref());
        verifier.map_or(decoy, |verifier| verifier.scram(hash).clone())
    }

    /// Takes a client's next message of SASL. The second is there once his proof has been looked at.
    pub fn step(
        self: &Arc<Self>,
        exchange: &mut Exchange,
        message: &[u8],
        origin: Origin,
    ) -> (Step, Option<Result<Caller, LoginError>>) {
        let check = Check { security: self, origin, outcome: Cell::new(None) };
        (exchange.step(&check, message), check.outcome.take())
    }

    pub fn log_in(
        self: &Arc<Self>,
        name: &str,
        proof: PasswordProof,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        let (accounts, now_us) = (self.accounts(), clock::wall_us());
        let user = accounts.users.get(name);
        let is_right = || match (user.and_then(|user| user.verifier.as_ref()), proof) {
            (None, _) => false,
            (Some(verifier), PasswordProof::Password(hash)) => self.accepts(name, verifier, &hash),
            (Some(_), PasswordProof::Scram { is_right }) => is_right,
        };
        let name = &name[..name.floor_char_boundary(limits::ACCOUNT_NAME_BYTES_MAX)];
        let attempt = Attempt {
            name,
            changed_us: user.map(|user| user.changed_us),
            address: origin.address,
            is_known_address: accounts.is_login_address(name, origin.address),
            now_us,
        };
        let verdict = self.attempts.lock().judge(attempt, is_right);
        let (reason, refusal) = match verdict {
            Verdict::Right => match self.caller(accounts.identity(name, None), origin) {
                Some(caller) => return Ok(self.admit(caller, PASSWORD_LOGIN)),
                None => ("the user is disabled", LoginError::Credentials),
            },
            Verdict::Wrong => ("wrong password", LoginError::Credentials),
            Verdict::LockedOut(end_us) => {
                ("locked out", LoginError::LockedOut(Duration::from_micros(end_us.abs_diff(now_us))))
            }
        };
        // A name that nobody has is often a password in the wrong field.
        let (name, reason) = if user.is_some() { (name, reason) } else { ("", "unknown user") };
        self.refuse(name, origin, reason);
        Err(refusal)
    }

    /// The slow check is made once for a right password, and the lockout bounds it for wrong ones, so it may
    /// run on the net thread.
    fn accepts(&self, name: &str, verifier: &Verifier, given: &PasswordHash) -> bool {
        let hash: &[u8] = match given {
            PasswordHash::Sha1(hash) => hash,
            PasswordHash::Sha256(hash) => hash,
        };
        let digest =
            Hash::Sha256.hmac(self.secret.as_bytes(), &[&verifier.scram(Hash::Sha256).server_key, hash]);
        let mut proven = self.proven.lock();
        if proven.get(name).is_some_and(|known| known.ct_eq(&digest).into()) {
            return true;
        }
        let is_right = verifier.accepts(given);
        if is_right {
            proven.insert(name.to_string(), digest);
        }
        is_right
    }

    fn admit(&self, caller: Caller, method: &str) -> Caller {
        self.audit.note(
            Kind::Login,
            caller.name().unwrap_or_default(),
            Some(caller.origin),
            method.to_string(),
        );
        caller
    }

    /// A demo's simulator, if the voucher is of one. It has a name from its start, so that its connection
    /// outlasts the first password.
    pub fn simulator(self: &Arc<Self>, voucher: &ClientIdentity, origin: Origin) -> Option<Caller> {
        if !self.config.security.admits_simulators || voucher.user.as_deref() != Some(SIMULATORS) {
            return None;
        }
        let roles = ["application", "analyst"].map(str::to_string).to_vec();
        self.caller(self.accounts().identity(SIMULATORS, Some(roles)), origin)
    }

    /// The user whom a verified certificate names, or whom another node of the cluster has let in.
    pub fn log_in_vouched(
        self: &Arc<Self>,
        name: &str,
        user_id: Option<UserId>,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        let current = self.accounts().identity(name, None);
        match self.caller(Identity { user_id: user_id.or(current.user_id), ..current }, origin) {
            Some(caller) => Ok(self.admit(caller, "certificate, or another node's word")),
            None => Err(self.refuse(name, origin, "the certificate names no user, or one who is disabled")),
        }
    }

    /// Somebody whom a trusted proxy or the provider of single sign-on names, with his groups there.
    pub fn log_in_external<'a>(
        self: &Arc<Self>,
        name: &str,
        groups: impl Iterator<Item = &'a str>,
        origin: Origin,
        method: &str,
    ) -> Result<Caller, LoginError> {
        check_name(name).map_err(|refusal| self.refuse("", origin, &format!("{method}: {refusal}")))?;
        let config = self.data_config.get();
        let roles = groups.filter_map(|group| config.groups.get(group)).flatten();
        let roles: std::collections::BTreeSet<String> = roles.cloned().collect();
        let identity = self.accounts().identity(name, Some(roles.into_iter().collect()));
        let reason = "he is in none of security.groups and is no user without a password, or is disabled";
        match self.caller(identity, origin) {
            Some(caller) => Ok(self.admit(caller, method)),
            None => Err(self.refuse(name, origin, &format!("{method} names {name}, but {reason}"))),
        }
    }

    /// Begins a browser's session, and returns its cookie: the time, and what nobody can guess.
    pub async fn begin_session(&self, caller: &Caller) -> Result<String, ChangeError> {
        let identity = caller.identity.as_deref().expect("somebody has logged in").clone();
        let (config, now_us) = (&self.config.security, clock::wall_us());
        let [idle_end_us, end_us] =
            [config.session_idle_ms, config.session_ms].map(|ms| now_us + i64::from(ms) * 1000);
        let cookie = format!("{now_us}.{}", random_text());
        let session = Session { identity, address: caller.origin.address, idle_end_us, end_us };
        let change = Change::BeginSession(session_key(&cookie), session);
        self.change(change, Some(caller.event(Kind::Login, "a browser's session begins".to_string())))
            .await?;
        Ok(cookie)
    }

    pub async fn end_session(&self, caller: &Caller, cookie: &str) -> Result<(), ChangeError> {
        let event = caller.event(Kind::Logout, "a browser's session ends".to_string());
        self.change(Change::EndSession(session_key(cookie)), Some(event)).await
    }

    /// The user whose session has that cookie. On the leader, the session is prolonged.
    pub async fn resume_session(
        self: &Arc<Self>,
        cookie: &str,
        origin: Origin,
    ) -> Result<Caller, LoginError> {
        let (key, config) = (session_key(cookie), &self.config.security);
        let begun_us = cookie.split('.').next().and_then(|time| time.parse::<i64>().ok()).unwrap_or(0);
        let deadline_us = clock::wall_us().min(begun_us).saturating_add(SESSION_LAG_MAX_US);
        while !self.accounts().sessions.contains_key(&key) && clock::wall_us() < deadline_us {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let now_us = clock::wall_us();
        let session = self.accounts().sessions.get(&key).filter(|session| !session.is_over(now_us)).cloned();
        let session =
            session.ok_or_else(|| self.refuse("", origin, "the session has ended: log in again"))?;
        let name = session.identity.name.clone();
        if config.bind_sessions && session.address != origin.address {
            return Err(self.refuse(&name, origin, "the session was begun at another address: log in again"));
        }
        // A row is written only now and then, so a session may end a little early.
        let idle_us = i64::from(config.session_idle_ms) * 1000;
        if session.idle_end_us - now_us < idle_us - idle_us / 8 && self.replication.leadership().is_serving {
            let prolonged =
                self.change(Change::ProlongSession { key, idle_end_us: now_us + idle_us }, None).await;
            prolonged.unwrap_or_else(|error| tracing::debug!(%error, "a session is not prolonged"));
        }
        self.caller(session.identity, origin)
            .ok_or_else(|| self.refuse(&name, origin, "the user is disabled"))
    }
}
