//! Authentication, authorization and auditing (docs/operations/security.md). Users, roles and sessions are
//! stored as rows. Each node caches them in memory, so no check waits for a partition or the leader.
//!
//! In reading order:
//! - [`verifier`]: stored password verifiers.
//! - [`accounts`]: users, roles and sessions as plain data.
//! - [`api_key`]: revocable credentials for services.
//! - `lockout`: lockout after failed logins.
//! - `login` authenticates a client as a `caller`.
//! - [`sasl`]: password authentication exchanges.
//! - [`oidc`] and [`token`]: single sign-on.
//! - [`audit`] and `backlog` store audit events as rows.
//! - [`token_key`]: the keys for tokenizing card numbers.
//!
//! Role privileges are defined in `tollgate_registry::privileges`. This module runs on the network threads
//! and is independent of client protocols.

pub mod accounts;
pub mod api_key;
pub mod audit;
mod backlog;
mod binding;
mod caller;
mod claims;
mod lockout;
mod login;
pub mod oidc;
pub mod sasl;
pub mod subject;
pub mod token;
pub mod token_key;
pub mod verifier;

pub use audit::Origin;
pub use caller::{Caller, ChangeRecord, PermissionDenied};
pub use login::{KeyCache, LoginError, PasswordProof};

use crate::{
    background::Work,
    calls::{
        CallError,
        router::{AdmissionError, CallRouter},
        schema_change::SchemaDependent,
        system::SystemCalls,
    },
    peers::cluster::Cluster,
    ports::exposure,
    runtime::{
        executors::{ExecutorStopped, Executors, LocalCopy},
        replication::Replication,
    },
    settings::replicated::{ReplicatedConfig, UserRoles},
};
use accounts::{Accounts, AccountsError, Change, Identity, User};
use anyhow::{Context, Result, bail, ensure};
use api_key::ApiKey;
use audit::{Audit, Kind};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use lockout::LoginAttempts;
use oidc::Provider;
use parking_lot::{Mutex, RwLock};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};
use tollgate_config::{Config, UserConfig};
use tollgate_procedures::builtin::{
    accounts::{self as rows, AccountEntry, AccountsChange},
    audit::AuditEvent,
};
use tollgate_registry::{
    Registry,
    privileges::{Permission, Privileges},
    registry::{ProcedureId, RegisteredProcedure},
};
use tollgate_schema::{
    catalog::{Catalog, RoleDef, TableId},
    mask::PersonalReads,
    task::TaskDef,
};
use tollgate_storage::Store;
use tollgate_sys::{clock, password::Password};
use verifier::{Hash, Verifier};

/// Polling interval for account changes, which determines how long a follower takes to notice one.
const REFRESH_EVERY: Duration = Duration::from_millis(200);
/// Maximum interval between checks for expired API keys, which bounds the delay after a clock adjustment.
const EXPIRY_CHECK_EVERY_US: u64 = 1_000_000;
/// Maximum attempts for a change that conflicts with a newer version of the accounts.
const CHANGE_TRIES: usize = 5;
/// The name of the account entry that stores the replicated configuration.
const CONFIG_ENTRY: &str = "cluster/configuration";
/// The name of the account entry that stores the secret for the salts of unknown and configured users. It is
/// written with the first change, so that those salts are as stable as the salts of stored users.
const SALT_ENTRY: &str = "cluster/salt-secret";

/// The remedy for a reference to an unknown role or user.
const CREATE_FIRST: &str =
    "correct the name, or create it with CREATE ROLE, `tollgate role set` or `tollgate user add`";

/// The reason an account change failed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Refused(#[from] AccountsError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Revoked(#[from] PermissionDenied),
}

/// The security settings and counters reported to operators.
#[derive(Clone, Copy, Debug, serde::Serialize, utoipa::ToSchema)]
pub struct SecurityStatus {
    pub login_required: bool,
    pub tls: bool,
    /// Failed logins since startup.
    pub logins_refused: u64,
    /// Requests denied for lack of permission since startup.
    pub denials: u64,
    /// Audit events that are not yet written.
    pub audit_events_waiting: u64,
}

/// The authentication, authorization and audit state shared by all ports.
pub struct Security {
    config: Arc<Config>,
    data_config: Arc<ReplicatedConfig>,
    router: Arc<CallRouter>,
    executors: Executors,
    replication: Replication,
    /// The passwords in this node's configuration, by user name.
    file_passwords: BTreeMap<String, Password>,
    accounts: RwLock<Arc<Accounts>>,
    /// A copy of the accounts' generation, so that each call can check for changes without locking.
    generation: AtomicI64,
    /// Notified whenever `generation` changes.
    changed: tokio::sync::Notify,
    is_auth_disabled: AtomicBool,
    /// Serializes account changes.
    change_lock: tokio::sync::Mutex<()>,
    attempts: Mutex<LoginAttempts>,
    /// For each user, an HMAC of the last verified password, keyed with `secret`. HTTP clients send their
    /// password with every request.
    verified_passwords: Mutex<BTreeMap<String, Vec<u8>>>,
    /// A random key that never leaves this process.
    secret: String,
    /// The privileges of every client while authentication is disabled.
    all_privileges: Arc<Privileges>,
    no_privileges: Arc<Privileges>,
    logins_refused: AtomicU64,
    denials: AtomicU64,
    pub audit: Audit,
    pub provider: Option<Arc<Provider>>,
}

/// Returns 256 cryptographically random bits in URL-safe base64.
pub fn random_secret() -> String {
    URL_SAFE_NO_PAD.encode(clock::secret())
}

/// Validates a new password and derives its verifier. Derivation takes milliseconds, so it runs off the
/// network thread.
pub async fn new_verifier(password: String) -> Result<Box<Verifier>, ChangeError> {
    accounts::check_password(&password)?;
    let task = tokio::task::spawn_blocking(move || Box::new(Verifier::new(&password, &clock::secret())));
    Ok(task.await.map_err(|_| CallError::from(AdmissionError::Stopping))?)
}

/// Rejects a schema change that names an unknown role or user, or drops a role that is in use.
impl SchemaDependent for Security {
    fn check(&self, registry: &Registry) -> Result<()> {
        let accounts = self.accounts();
        let existing = accounts.dangling_references(self.router.registry().catalog());
        match accounts.dangling_references(registry.catalog()).difference(&existing).next() {
            Some(usage) => bail!("{usage}, which would not exist after this change; {CREATE_FIRST}"),
            None => Ok(()),
        }
    }

    fn on_schema_change(&self, _: &Registry) {}
}

impl Security {
    /// Creates the state without any accounts. Call [`Security::read`] to load them.
    pub fn new(
        config: Arc<Config>,
        data_config: Arc<ReplicatedConfig>,
        router: Arc<CallRouter>,
        executors: Executors,
        replication: Replication,
    ) -> Result<Security> {
        let lockout_us = i64::from(config.security.lockout_ms) * 1000;
        let mut security = Security {
            attempts: Mutex::new(LoginAttempts::new(config.security.login_attempts, lockout_us)),
            audit: Audit::new(&config.cluster.name),
            provider: Provider::new(&config.security.oidc).context("[security.oidc]")?,
            config,
            data_config,
            router,
            executors,
            replication,
            file_passwords: BTreeMap::new(),
            accounts: RwLock::default(),
            generation: AtomicI64::new(0),
            changed: tokio::sync::Notify::new(),
            is_auth_disabled: AtomicBool::new(false),
            change_lock: tokio::sync::Mutex::default(),
            verified_passwords: Mutex::default(),
            secret: random_secret(),
            all_privileges: Arc::new(Privileges::all()),
            no_privileges: Arc::default(),
            logins_refused: AtomicU64::new(0),
            denials: AtomicU64::new(0),
        };

        for user in &security.config.users {
            let password =
                Security::password_in_file(user).with_context(|| format!("users: {:?}", user.name))?;
            security.file_passwords.extend(password.map(|password| (user.name.clone(), password)));
        }

        Ok(security)
    }

    fn password_in_file(config: &UserConfig) -> Result<Option<Password>> {
        accounts::check_name(&config.name)?;
        let password = Password::read(&config.password_file)?.or_else(|| config.password.clone());
        let Some(password) = password else { return Ok(None) };

        accounts::check_password(password.reveal())?;
        Ok(Some(password))
    }

    /// Applies the replicated configuration found in `entries`, and returns the stored accounts merged with
    /// its users.
    fn read_entries(&self, version: i64, entries: &[AccountEntry]) -> Accounts {
        self.data_config
            .apply(entries.iter().find(|entry| entry.name == CONFIG_ENTRY).map(|entry| &*entry.json));

        let salt_entry = entries.iter().find(|entry| entry.name == SALT_ENTRY);
        let salt_secret = salt_entry.map(|entry| entry.json.clone());
        let user = |(name, user): (&String, &UserRoles)| {
            let verifier = || self.configured_verifier(salt_secret.as_deref(), name);
            let roles = user.roles.clone();
            let verifier = user.has_password.then(verifier);
            let id = accounts::CONFIGURED_USER_ID;
            (name.clone(), Arc::new(User { id, roles, verifier, is_configured: true, ..User::default() }))
        };

        let configured = self.data_config.get().users.iter().map(user).collect();
        Accounts { salt_secret, ..Accounts::read(version, entries, &configured) }
    }

    /// Returns the verifier of a configured user. It is derived only if the current one cannot be reused.
    fn configured_verifier(&self, salt_secret: Option<&str>, name: &str) -> Verifier {
        let current = self.accounts();
        if current.salt_secret.as_deref() == salt_secret
            && let Some(user) = current.users.get(name).filter(|user| user.is_configured)
            && let Some(verifier) = &user.verifier
        {
            return verifier.clone();
        }

        // The password can be missing from this node's file. Without a verifier, single sign-on could log in
        // as that user.
        let unknown = random_secret();
        let password = self.file_passwords.get(name).map_or(unknown.as_str(), Password::reveal);
        Verifier::new(password, &self.salt_seed(salt_secret, name))
    }

    /// Stores `json` as the replicated configuration. It is stored with the accounts because it defines
    /// users.
    pub async fn store_config(&self, json: String) -> Result<()> {
        let _guard = self.change_lock.lock().await;
        let put = vec![AccountEntry { name: CONFIG_ENTRY.to_string(), json }];
        let call = AccountsChange { version: self.accounts().version, put, remove: Vec::new(), event: None };
        let is_stored = SystemCalls::essential(&self.router).run_with(Some(0), call).await?;
        self.read_changes().await;
        ensure!(is_stored, "the accounts were changed concurrently");

        tracing::info!("updated the cluster configuration from the nodes' matching configuration files");
        Ok(())
    }

    /// Returns the salt seed for a name that is not a stored user. It must be secret, or a client could
    /// distinguish decoy salts from real ones.
    fn salt_seed(&self, salt_secret: Option<&str>, name: &str) -> Vec<u8> {
        Hash::Sha256.hmac(salt_secret.unwrap_or(&self.secret).as_bytes(), &[b"seed of ", name.as_bytes()])
    }

    /// Loads the accounts from the recovered store of partition 0, and warns about unknown roles in the
    /// configuration.
    pub fn read(&self, store: &Store) {
        let rows = self.read_entries(rows::version(store), &rows::entries(store));
        self.install(rows, store.catalog().roles.clone());

        let accounts = self.accounts();
        let named =
            self.config.users.iter().map(|user| &user.roles).chain(self.config.security.groups.values());
        for role in named.flatten().filter(|role| accounts.grants_of(role).is_none()) {
            tracing::warn!(
                "the configuration references unknown role {role}, which grants nothing until you create \
                 it with `tollgate role set`"
            );
        }
    }

    fn install(&self, accounts: Accounts, declared_roles: Vec<RoleDef>) {
        let mut current = self.accounts.write();
        let is_new = |role: &&RoleDef| !current.declared_roles.contains(role);
        for RoleDef { name, .. } in
            declared_roles.iter().filter(is_new).filter(|role| accounts.shadows_declared_role(&role.name))
        {
            tracing::warn!(
                "CREATE ROLE {name} is ignored because an existing role with that name takes precedence \
                 (see `tollgate role list`)"
            );
        }

        // The flag changes under the write lock, so `privileges_of` sees it with the matching generation.
        let has_users =
            !accounts.users.is_empty() || !accounts.api_keys.is_empty() || self.config.has_sign_on();
        self.is_auth_disabled
            .store(!has_users && exposure::may_disable_auth(&self.config), Ordering::Release);
        self.begin_generation(&mut current, Accounts { declared_roles, ..accounts });
    }

    /// Replaces the accounts, which makes every caller recompute its privileges.
    fn begin_generation(&self, current: &mut Arc<Accounts>, accounts: Accounts) {
        let accounts =
            Accounts { generation: current.generation + 1, as_of_us: clock::wall_us(), ..accounts };
        self.generation.store(accounts.generation, Ordering::Release);
        *current = Arc::new(accounts);
        self.changed.notify_waiters();
    }

    /// Begins a generation whenever an API key expires, so that expiry acts like a revocation and calls need
    /// not read the clock.
    async fn expire_api_keys(&self) {
        loop {
            let changed = self.changed.notified();
            let accounts = self.accounts();
            let now_us = clock::wall_us();
            let valid = accounts.api_keys.values().filter(|key| !key.is_expired(accounts.as_of_us));
            let next_us = valid.filter_map(|key| key.expires_us).min();

            match next_us {
                None => changed.await,
                Some(next_us) if next_us > now_us => {
                    let wait = Duration::from_micros(next_us.abs_diff(now_us).min(EXPIRY_CHECK_EVERY_US));
                    let _ = tokio::time::timeout(wait, changed).await;
                }
                Some(_) => {
                    let mut current = self.accounts.write();
                    let unchanged = Accounts::clone(&current);
                    self.begin_generation(&mut current, unchanged);
                }
            }
        }
    }

    /// Reloads the accounts if they have changed.
    pub async fn refresh(&self) {
        let _guard = self.change_lock.lock().await;
        self.read_changes().await;
    }

    /// Like `refresh`, but first waits until partition 0 has applied `copy.index`.
    pub async fn refresh_from(&self, copy: LocalCopy) -> Result<(), ExecutorStopped> {
        self.executors.wait_for(move |engine| engine.committed_index() >= copy.index).await?;
        self.refresh().await;
        Ok(())
    }

    async fn read_changes(&self) {
        let cached = self.accounts();
        let found = self.executors.read(0, move |store| {
            let version = rows::version(store);
            let roles = &store.catalog().roles;
            // Declared roles are part of the catalog, and change without a new version of the accounts.
            (version != cached.version || *roles != cached.declared_roles)
                .then(|| (version, rows::entries(store), roles.clone()))
        });
        if let Ok(Some((version, entries, roles))) = found.await {
            self.install(self.read_entries(version, &entries), roles);
        }
    }

    pub fn accounts(&self) -> Arc<Accounts> {
        self.accounts.read().clone()
    }

    #[inline]
    fn generation(&self) -> i64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns whether `user` may call a procedure. Scheduled tasks use it, because they run on behalf of a
    /// user without logging in.
    pub fn may_call(&self, user: &str, registry: &Registry, id: ProcedureId) -> bool {
        let (_, privileges) = self.privileges_of(Some(&self.accounts().identity(user, None)));
        privileges.may_call(registry.catalog(), registry.get(id))
    }

    /// Returns whether an identity from an earlier request currently has a permission.
    pub fn permits(&self, identity: Option<&Identity>, permission: Permission) -> bool {
        self.privileges_of(identity).1.has(permission)
    }

    /// Returns whether authentication is disabled, which gives every client all privileges.
    #[inline]
    pub fn is_auth_disabled(&self) -> bool {
        self.is_auth_disabled.load(Ordering::Acquire)
    }

    pub fn status(&self) -> SecurityStatus {
        SecurityStatus {
            login_required: !self.is_auth_disabled(),
            tls: self.config.tls.is_enabled(),
            logins_refused: self.logins_refused.load(Ordering::Relaxed),
            denials: self.denials.load(Ordering::Relaxed),
            audit_events_waiting: self.audit.pending(),
        }
    }

    /// Returns whether any users are configured or stored.
    pub fn has_users(&self) -> bool {
        self.config.has_configured_logins() || !self.accounts().users.is_empty()
    }

    /// Returns the current generation of the accounts and the privileges of `identity`.
    fn privileges_of(&self, identity: Option<&Identity>) -> (i64, Arc<Privileges>) {
        let accounts = self.accounts.read();
        let privileges = match identity {
            _ if self.is_auth_disabled() => self.all_privileges.clone(),
            Some(identity) => {
                accounts.privileges_of(identity).map_or_else(|| self.no_privileges.clone(), Arc::new)
            }
            None => self.no_privileges.clone(),
        };

        (accounts.generation, privileges)
    }

    /// Creates an API key. Returns its description and the key itself, which is not stored.
    pub async fn create_api_key(
        &self,
        caller: &Caller,
        name: &str,
        roles: BTreeSet<String>,
        expires_us: Option<i64>,
    ) -> Result<(ApiKey, String), ChangeError> {
        api_key::check_name(name)?;
        let secret = api_key::encode(name, clock::secret());
        let task =
            tokio::task::spawn_blocking(|| (Verifier::for_random_secret(&secret, &clock::secret()), secret));
        let (verifier, secret) = task.await.map_err(|_| CallError::from(AdmissionError::Stopping))?;

        let roles = Vec::from_iter(roles);
        let created_by = caller.author(None).unwrap_or_default();
        let expiry = expires_us.map_or("never".to_string(), tollgate_rules::model::iso);
        let subject = format!("API key {name}: created, roles [{}], expires {expiry}", roles.join(", "));
        let key = ApiKey { id: 0, roles, created_by, created_us: clock::wall_us(), expires_us, verifier };

        self.administer(caller, Change::CreateApiKey(name.to_string(), key.clone().into()), subject).await?;
        Ok((key, secret))
    }

    /// Changes a user, a role or an API key, and writes the audit event in the same transaction.
    pub async fn administer(
        &self,
        caller: &Caller,
        change: Change,
        subject: String,
    ) -> Result<(), ChangeError> {
        caller.require_user("change users, roles or API keys")?;
        if caller.name().is_some_and(|name| change.locks_out(name)) {
            let reason = "you cannot disable or remove your own account; log in as another administrator";
            return Err(AccountsError::Conflict(reason.to_string()).into());
        }

        let guard = self.change_lock.lock().await;
        // The change that held the lock before may have revoked the caller's permission.
        caller.check_revoked()?;

        let parts = subject::split(&tollgate_schema::redact::text(&subject));
        let mut events = parts.into_iter().map(|part| caller.event(Kind::Change, part));
        self.change_locked(guard, change, events.next()).await?;
        if events.len() > 0 {
            // Only the first row of a long subject is part of the transaction.
            for event in events {
                self.audit.record(event);
            }
            self.audit.flush().await;
        }

        Ok(())
    }

    /// Records a call by a scheduled task.
    pub fn audit_task(&self, task: &TaskDef, called: &RegisteredProcedure) {
        if !self.is_auth_disabled() {
            let user = task.user.as_deref().unwrap_or_default();
            self.audit.record_call(user, None, called, Some(("task", &task.name)));
        }
    }

    /// Records that the server sends rows of `table` to `destination`, if it has personal columns.
    pub fn audit_delivery(&self, table: TableId, destination: impl Display) {
        if self.is_auth_disabled() {
            return;
        }

        let reads = PersonalReads::of_table(self.router.registry().catalog(), table);
        if !reads.is_empty() {
            self.audit.record_or_count(
                Kind::PersonalRead,
                "",
                None,
                format!("{reads} through {destination}"),
            );
        }
    }

    /// Records the changes that this node's schema and pack files have made to an existing catalog, and warns
    /// about unknown roles and users. Files may name those, because creating them requires a running server.
    pub fn record_file_changes(&self, before: &Catalog) {
        let after = self.router.registry().catalog().clone();
        for usage in self.accounts().dangling_references(&after) {
            tracing::warn!("{usage}, which does not exist; {CREATE_FIRST}");
        }

        if !self.is_auth_disabled() && !before.tables.is_empty() && *before != *after {
            for change in subject::catalog_changes(before, &after) {
                self.audit.record(self.audit.event(Kind::Change, "", None, format!("from files: {change}")));
            }
        }
    }

    /// Applies an account change. This works even while writes are paused, because an operator must log in to
    /// resume them.
    async fn change(&self, change: Change, event: Option<AuditEvent>) -> Result<(), ChangeError> {
        self.change_locked(self.change_lock.lock().await, change, event).await
    }

    async fn change_locked(
        &self,
        _guard: tokio::sync::MutexGuard<'_, ()>,
        change: Change,
        event: Option<AuditEvent>,
    ) -> Result<(), ChangeError> {
        for _ in 0..CHANGE_TRIES {
            self.read_changes().await;
            let before = self.accounts();
            let after = before.apply(change.clone(), self.is_auth_disabled(), clock::wall_us())?;
            if matches!(change, Change::RemoveRole(_) | Change::RemoveUser(_)) {
                self.check_unused(&before, &after)?;
            }

            let (mut put, remove) = after.changes_since(&before);
            if before.salt_secret.is_none() {
                put.push(AccountEntry {
                    name: SALT_ENTRY.to_string(),
                    json: format!("{:?}", random_secret()),
                });
            }

            let call = AccountsChange { version: before.version, put, remove, event: event.clone() };
            // The call changes nothing if the stored accounts have another version.
            if SystemCalls::essential(&self.router).run_with(Some(0), call).await? {
                // The change must be in effect on this node by the time that it is acknowledged.
                self.read_changes().await;
                return Ok(());
            }
        }

        Err(CallError::from(AdmissionError::Busy).into())
    }

    /// Fails if the schema uses a removed role or user, whose successor would inherit that use.
    fn check_unused(&self, before: &Accounts, after: &Accounts) -> Result<(), AccountsError> {
        let registry = self.router.registry();
        let existing = before.dangling_references(registry.catalog());
        match after.dangling_references(registry.catalog()).difference(&existing).next() {
            Some(usage) => Err(AccountsError::Conflict(format!("{usage}; change or drop it first"))),
            None => Ok(()),
        }
    }

    /// Keeps the accounts up to date and writes the audit log, until the task is aborted.
    pub async fn run(self: Arc<Self>, cluster: Option<Arc<Cluster>>, audit: Work) {
        if !self.is_auth_disabled() {
            self.audit.record_or_count(
                Kind::Node,
                "",
                None,
                format!("version {} started", env!("CARGO_PKG_VERSION")),
            );
        }

        let follow = async {
            loop {
                // Accounts change only through the log, so an idle node need not poll.
                self.executors.mailbox().wait_for_activity().await;
                tokio::time::sleep(REFRESH_EVERY).await;
                self.refresh().await;
            }
        };
        tokio::join!(follow, self.expire_api_keys(), self.audit.write_all(&self, cluster.as_deref(), &audit));
    }

    /// Records the shutdown and flushes the audit log.
    pub async fn stop(&self) {
        if !self.is_auth_disabled() {
            self.audit.record_or_count(Kind::Node, "", None, "shutting down");
            self.audit.close().await;
        }
    }
}
