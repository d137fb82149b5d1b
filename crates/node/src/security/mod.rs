//! Authentication, authorization and auditing (docs/operations/security.md). Users, roles and sessions are stored as
//! rows. Each node caches them in memory, so no check waits for a partition or the leader.
//!
//! In reading order:
//! - [`verifier`]: stored password verifiers.
//! - [`accounts`]: users, roles and sessions as plain data.
//! - `lockout`: lockout after failed logins.
//! - `login` authenticates a client as a `caller`.
//! - [`sasl`]: password authentication exchanges.
//! - [`oidc`] and [`token`]: single sign-on.
//! - [`audit`] and `backlog` store audit events as rows.
//!
//! Role privileges are defined in `tollgate_registry::privileges`. This module runs on the network threads
//! and is independent of client protocols.

pub mod accounts;
pub mod audit;
mod backlog;
mod caller;
mod lockout;
mod login;
pub mod oidc;
pub mod sasl;
pub mod subject;
pub mod token;
pub mod verifier;

pub use audit::Origin;
pub use caller::{Caller, ChangeRecord, PermissionDenied};
pub use login::{LoginError, PasswordProof};

use crate::{
    calls::{
        CallError,
        router::{AdmissionError, CallRouter},
        system::SystemCalls,
    },
    peers::cluster::Cluster,
    ports::exposure,
    runtime::{
        executors::{ExecutorStopped, Executors, LocalCopy},
        replication::Replication,
    },
};
use accounts::{Accounts, AccountsError, Change, Identity, User};
use anyhow::{Context, Result, ensure};
use audit::{Audit, Kind};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use lockout::LoginAttempts;
use oidc::Provider;
use parking_lot::{Mutex, RwLock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};
use tollgate_config::{
    Config, UserConfig,
    replicated::{ReplicatedConfig, UserRoles},
};
use tollgate_procedures::builtin::{
    accounts::{self as rows, AccountEntry, AccountsChange},
    audit::AuditEvent,
};
use tollgate_registry::{
    Registry,
    privileges::{Permission, Privileges},
    registry::ProcedureId,
};
use tollgate_schema::{
    catalog::{Catalog, RoleDef},
    task::TaskDef,
};
use tollgate_storage::Store;
use tollgate_sys::{clock, password::Password};
use verifier::{Hash, Verifier};

/// A follower learns of a change of the accounts so late.
const REFRESH_EVERY: Duration = Duration::from_millis(200);
/// A change is tried so often while its node has not seen the newest rows.
const CHANGE_TRIES: usize = 5;
/// The name of the entry with a cluster's configuration.
const CONFIG_ENTRY: &str = "cluster/configuration";

/// For a user whose password is not in this node's file. Without any, single sign-on would lead to him.
static UNKNOWN_PASSWORD: LazyLock<Verifier> =
    LazyLock::new(|| Verifier::new(&random_text(), &clock::secret()));

/// Why the accounts are not changed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Refused(#[from] AccountsError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Revoked(#[from] PermissionDenied),
}

#[derive(Clone, Copy, Debug, serde::Serialize)]
pub struct SecurityStatus {
    pub login_required: bool,
    pub tls: bool,
    /// Since the start.
    pub logins_refused: u64,
    /// Of requests that their users may not make, since the start.
    pub denials: u64,
    /// They are no rows yet.
    pub audit_events_waiting: u64,
}

/// What all ports of a node share.
pub struct Security {
    config: Arc<Config>,
    data_config: Arc<ReplicatedConfig>,
    router: Arc<CallRouter>,
    executors: Executors,
    replication: Replication,
    /// Of the passwords in this node's file, by user.
    file_verifiers: BTreeMap<String, Verifier>,
    accounts: RwLock<Arc<Accounts>>,
    /// That of the accounts, for those who look at each call whether it is still theirs.
    edition: AtomicI64,
    /// Notified whenever `edition` changes.
    changed: tokio::sync::Notify,
    is_open: AtomicBool,
    /// One change at a time.
    changing: tokio::sync::Mutex<()>,
    attempts: Mutex<LoginAttempts>,
    /// By user: an HMAC of the password that was last found right, under `secret`. HTTP's clients send theirs
    /// with each request.
    proven: Mutex<BTreeMap<String, Vec<u8>>>,
    /// Only this process knows it.
    secret: String,
    /// What everybody may do on an open node, and on another.
    everything: Arc<Privileges>,
    nothing: Arc<Privileges>,
    logins_refused: AtomicU64,
    denials: AtomicU64,
    pub audit: Audit,
    pub provider: Option<Arc<Provider>>,
}

/// 256 bits that nobody can guess.
pub fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(clock::secret())
}

/// The keys of a new password. They take some milliseconds, which the net thread does not have.
pub async fn new_verifier(password: String) -> Result<Box<Verifier>, ChangeError> {
    accounts::check_password(&password)?;
    let made = tokio::task::spawn_blocking(move || Box::new(Verifier::new(&password, &clock::secret())));
    Ok(made.await.map_err(|_| CallError::from(AdmissionError::Stopping))?)
}

impl Security {
    /// It knows no rows until [`Security::read`] is called.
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
            file_verifiers: BTreeMap::new(),
            accounts: RwLock::default(),
            edition: AtomicI64::new(0),
            changed: tokio::sync::Notify::new(),
            is_open: AtomicBool::new(false),
            changing: tokio::sync::Mutex::default(),
            proven: Mutex::default(),
            secret: random_text(),
            everything: Arc::new(Privileges::all()),
            nothing: Arc::default(),
            logins_refused: AtomicU64::new(0),
            denials: AtomicU64::new(0),
        };
        for user in &security.config.users {
            let verifier =
                security.verifier_in_file(user).with_context(|| format!("users: {:?}", user.name))?;
            security.file_verifiers.extend(verifier.map(|verifier| (user.name.clone(), verifier)));
        }
        Ok(security)
    }

    fn verifier_in_file(&self, config: &UserConfig) -> Result<Option<Verifier>> {
        accounts::check_name(&config.name)?;
        let password = Password::read(&config.password_file)?.or_else(|| config.password.clone());
        let password = password.as_ref().map(Password::reveal);
        password.map(accounts::check_password).transpose()?;
        Ok(password.map(|password| Verifier::new(password, &self.seed_of(&config.name))))
    }

    /// Follows the cluster's configuration, which is one of the entries, and adds its users to the others.
    fn read_entries(&self, version: i64, entries: &[AccountEntry]) -> Accounts {
        self.data_config
            .follow(entries.iter().find(|entry| entry.name == CONFIG_ENTRY).map(|entry| &*entry.json));
        let user = |(name, user): (&String, &UserRoles)| {
            let verifier = || self.file_verifiers.get(name).unwrap_or_else(|| &*UNKNOWN_PASSWORD).clone();
            let (roles, verifier) = (user.roles.clone(), user.has_password.then(verifier));
            let id = accounts::CONFIGURED_USER_ID;
            (name.clone(), Arc::new(User { id, roles, verifier, is_configured: true, ..User::default() }))
        };
        Accounts::read(version, entries, &self.data_config.get().users.iter().map(user).collect())
    }

    /// Makes that the cluster's configuration. It is kept with the accounts, for it names users.
    pub async fn store_config(&self, json: String) -> Result<()> {
        let _turn = self.changing.lock().await;
        let put = vec![AccountEntry { name: CONFIG_ENTRY.to_string(), json }];
        let call = AccountsChange { version: self.accounts().version, put, remove: Vec::new(), event: None };
        let is_stored = SystemCalls::in_need(&self.router).run_with(Some(0), call).await?;
        self.read_changes().await;
        ensure!(is_stored, "the accounts have changed meanwhile");
        tracing::info!("what the nodes' files agree on is the cluster's configuration now");
        Ok(())
    }

    /// What the salts of a name are made of that has no row. Who could compute that could tell them from
    /// those of users.
    fn seed_of(&self, name: &str) -> Vec<u8> {
        Hash::Sha256.hmac(self.secret.as_bytes(), &[b"seed of ", name.as_bytes()])
    }

    /// Takes the accounts of partition 0 as a start has found them, and says what is wrong with them.
    pub fn read(&self, store: &Store) {
        let rows = self.read_entries(rows::version(store), &rows::entries(store));
        self.install(rows, store.catalog().roles.clone());
        let accounts = self.accounts();
        let named =
            self.config.users.iter().map(|user| &user.roles).chain(self.config.security.groups.values());
        for role in named.flatten().filter(|role| accounts.grants_of(role).is_none()) {
            tracing::warn!(
                "the configuration names the role {role}, which allows nothing until `tollgate role set` makes it"
            );
        }
    }

    fn install(&self, accounts: Accounts, declared_roles: Vec<RoleDef>) {
        let mut current = self.accounts.write();
        let is_new = |role: &&RoleDef| !current.declared_roles.contains(role);
        for RoleDef { name, .. } in
            declared_roles.iter().filter(is_new).filter(|role| accounts.hides(&role.name))
        {
            tracing::warn!(
                "CREATE ROLE {name} is passed over: there is such a role (`tollgate role list`), which allows what it did"
            );
        }
        let accounts = Accounts { declared_roles, edition: current.edition + 1, ..accounts };
        let has_users = !accounts.users.is_empty() || self.config.has_sign_on();
        self.is_open.store(!has_users && exposure::may_be_open(&self.config), Ordering::Release);
        self.edition.store(accounts.edition, Ordering::Release);
        *current = Arc::new(accounts);
        self.changed.notify_waiters();
    }

    /// Reads the rows if they have changed.
    pub async fn refresh(&self) {
        let _turn = self.changing.lock().await;
        self.read_changes().await;
    }

    /// The same, once the rows here are as far as that copy.
    pub async fn refresh_from(&self, copy: LocalCopy) -> Result<(), ExecutorStopped> {
        self.executors
            .wait_for(move |engine| {
                engine.partition(0).is_none_or(|first| first.applied_index() >= copy.index)
            })
            .await?;
        self.refresh().await;
        Ok(())
    }

    async fn read_changes(&self) {
        let known = self.accounts();
        let found = self.executors.read(0, move |store| {
            let version = rows::version(store);
            let roles = &store.catalog().roles;
            (version != known.version || *roles != known.declared_roles)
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
    fn edition(&self) -> i64 {
        self.edition.load(Ordering::Acquire)
    }

    /// Whether a user may call a procedure who has not logged in: a task does it in his name.
    pub fn may_call(&self, user: &str, registry: &Registry, id: ProcedureId) -> bool {
        let (_, rights) = self.rights_of(Some(&self.accounts().identity(user, None)));
        rights.may_call(registry.catalog(), registry.get(id))
    }

    /// Returns whether an identity from an earlier request currently has a permission.
    pub fn permits(&self, identity: Option<&Identity>, permission: Permission) -> bool {
        self.rights_of(identity).1.has(permission)
    }

    /// Whether everybody may do everything without a login.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub fn status(&self) -> SecurityStatus {
        SecurityStatus {
            login_required: !self.is_open(),
            tls: self.config.tls.is_on(),
            logins_refused: self.logins_refused.load(Ordering::Relaxed),
            denials: self.denials.load(Ordering::Relaxed),
            audit_events_waiting: self.audit.waiting(),
        }
    }

    /// Whether anybody could log in.
    pub fn has_users(&self) -> bool {
        self.config.names_users() || !self.accounts().users.is_empty()
    }

    /// With the edition of the accounts that they are from.
    fn rights_of(&self, identity: Option<&Identity>) -> (i64, Arc<Privileges>) {
        let accounts = self.accounts.read();
        let rights = match identity {
            _ if self.is_open() => self.everything.clone(),
            Some(identity) => accounts.rights_of(identity).map_or_else(|| self.nothing.clone(), Arc::new),
            None => self.nothing.clone(),
        };
        (accounts.edition, rights)
    }

    /// Changes a user or a role, and records that in the same transaction.
    pub async fn administer(
        &self,
        caller: &Caller,
        change: Change,
        subject: String,
    ) -> Result<(), ChangeError> {
        let turn = self.changing.lock().await;
        caller.check_revoked()?;
        let parts = subject::split(&subject::redact(subject));
        let mut events = parts.into_iter().map(|part| caller.event(Kind::Change, part));
        self.change_locked(turn, change, events.next()).await?;
        if events.len() > 0 {
            events.for_each(|event| self.audit.record(event));
            self.audit.flush().await;
        }
        Ok(())
    }

    /// Records a write by a scheduled task.
    pub fn note_task_write(&self, task: &TaskDef) {
        if !self.is_open() {
            let subject = format!("{} through task {}", task.procedure, task.name);
            self.audit.note(Kind::Write, task.user.as_deref().unwrap_or_default(), None, subject);
        }
    }

    /// Records the changes that this node's schema and pack files have made to an existing catalog.
    pub fn record_file_changes(&self, before: &Catalog) {
        let after = self.router.registry().catalog().clone();
        if !self.is_open() && !before.tables.is_empty() && *before != *after {
            for change in subject::catalog_changes(before, &after) {
                self.audit.record(self.audit.event(Kind::Change, "", None, format!("from files: {change}")));
            }
        }
    }

    /// It is made even while writes are paused: somebody has to log in to resume them.
    async fn change(&self, change: Change, event: Option<AuditEvent>) -> Result<(), ChangeError> {
        self.change_locked(self.changing.lock().await, change, event).await
    }

    async fn change_locked(
        &self,
        _turn: tokio::sync::MutexGuard<'_, ()>,
        change: Change,
        event: Option<AuditEvent>,
    ) -> Result<(), ChangeError> {
        for _ in 0..CHANGE_TRIES {
            self.read_changes().await;
            let before = self.accounts();
            let (put, remove) =
                before.with(change.clone(), self.is_open(), clock::wall_us())?.changes_since(&before);
            let call = AccountsChange { version: before.version, put, remove, event: event.clone() };
            if SystemCalls::in_need(&self.router).run_with(Some(0), call).await? {
                self.read_changes().await;
                return Ok(());
            }
        }
        Err(CallError::from(AdmissionError::Busy).into())
    }

    /// Follows the rows and writes the audit trail, until the task is ended.
    pub async fn run(self: Arc<Self>, cluster: Option<Arc<Cluster>>) {
        if !self.is_open() {
            self.audit.note(Kind::Node, "", None, format!("version {} starts", env!("CARGO_PKG_VERSION")));
        }
        let follow = async {
            loop {
                self.executors.mailboxes()[self.executors.owner_of(0)].wait_for_activity().await;
                tokio::time::sleep(REFRESH_EVERY).await;
                self.refresh().await;
            }
        };
        tokio::join!(follow, self.audit.write_all(&self, cluster.as_deref()));
    }

    /// Records that the node stops, and writes what waits.
    pub async fn stop(&self) {
        if !self.is_open() {
            self.audit.note(Kind::Node, "", None, "it stops".to_string());
            self.audit.close().await;
        }
    }
}
