//! Users, roles, API keys and browser sessions as a single value, and the validated changes to it. This
//! module performs no I/O and does not authorize the changes.

use super::{
    api_key::{self, ApiKey},
    binding::Binding,
    verifier::Verifier,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use tollgate_config::limits;
use tollgate_procedures::builtin::accounts::AccountEntry;
use tollgate_registry::privileges::{Grant, Permission, Privileges};
use tollgate_schema::{
    catalog::{Catalog, RoleDef},
    suggest::did_you_mean,
};

/// The built-in roles, described in `docs/operations/security.md`.
pub(crate) const BUILT_IN_ROLES: [(&str, &[Permission]); 7] = {
    use Permission::*;

    [
        ("admin", &[Admin]),
        ("analyst", &[Rules, Review, SqlRead, StreamRead, Monitor]),
        ("application", &[AllProc, DefaultProc, StreamRead, StreamWrite]),
        ("auditor", &[Audit]),
        ("monitor", &[Monitor]),
        ("operator", &[Operate]),
        ("reviewer", &[Review]),
    ]
};

/// Distinguishes users that have had the same name.
pub type UserId = i64;

/// The ID of users in `[[users]]`. Replacing one requires a restart, which closes their connections.
pub(super) const CONFIGURED_USER_ID: UserId = -1;

/// Minimum age of a stored login address before a new address can evict it. This limits the writes caused by
/// a user who logs in from more addresses than can be stored.
const ADDRESS_AGE_MIN_US: i64 = 24 * 3600 * 1_000_000;

/// A user account.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct User {
    /// Assigned at creation; never changed or reused.
    pub id: UserId,
    pub roles: Vec<String>,
    pub disabled: bool,
    /// `None` if the user authenticates with a certificate or single sign-on.
    pub verifier: Option<Verifier>,
    /// The time of the last change. Any change clears the user's lockout on every node.
    pub(crate) changed_us: i64,
    /// Whether the user is defined in `[[users]]` rather than stored in the database.
    #[serde(skip)]
    pub is_configured: bool,
}

/// An authenticated identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Identity {
    pub name: String,
    /// The user that had this name at login. `None` for a single sign-on identity without a local user.
    pub user_id: Option<UserId>,
    /// For single sign-on, the roles mapped from the user's groups at the identity provider.
    pub(crate) group_roles: Option<Vec<String>>,
}

/// A browser session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Session {
    pub identity: Identity,
    pub address: IpAddr,
    /// The idle expiry time, which is extended when the session is used.
    pub(crate) idle_end_us: i64,
    /// The absolute expiry time.
    pub(crate) end_us: i64,
}

impl Session {
    pub(crate) fn is_expired(&self, now_us: i64) -> bool {
        now_us >= self.idle_end_us.min(self.end_us)
    }
}

/// A change to the accounts.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates or updates a user. Fields that are `None` keep their value.
    PutUser {
        name: String,
        /// Whether the user must be new. Otherwise, they must exist.
        is_new: bool,
        verifier: Option<Box<Verifier>>,
        roles: Option<Vec<String>>,
        disabled: Option<bool>,
    },
    RemoveUser(String),
    /// Creates a role or replaces its grants.
    PutRole {
        name: String,
        /// Whether the role must be new or must exist. `None` allows both.
        is_new: Option<bool>,
        grants: Vec<Grant>,
    },
    RemoveRole(String),
    CreateApiKey(String, Box<ApiKey>),
    RevokeApiKey(String),
    /// Stores a session under the hash of its cookie, so that the stored rows and backups cannot be used to
    /// log in.
    BeginSession(String, Session),
    ExtendSession {
        key: String,
        idle_end_us: i64,
    },
    EndSession(String),
    /// User names, each with an address from which the user has logged in with a password.
    AddLoginAddresses(Vec<(String, IpAddr)>),
    /// Binds a user to an account of the identity provider.
    Bind(String, Binding),
}

impl Change {
    /// Returns whether this change disables or removes `user`.
    pub(super) fn locks_out(&self, user: &str) -> bool {
        match self {
            Change::RemoveUser(name) | Change::PutUser { name, disabled: Some(true), .. } => name == user,
            _ => false,
        }
    }
}

/// The reason an account change was rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AccountsError {
    /// The name of the invalid field, and the error message.
    #[error("{1}")]
    Invalid(&'static str, String),
    #[error("{0}")]
    Unknown(String),
    #[error("{0}")]
    Conflict(String),
}

/// All users, roles, API keys and sessions.
#[derive(Clone, Default)]
pub struct Accounts {
    /// The time of the last change; 0 before the first.
    pub version: i64,
    pub users: BTreeMap<String, Arc<User>>,
    /// Stored roles, excluding the built-in ones.
    pub roles: BTreeMap<String, Vec<Grant>>,
    pub api_keys: BTreeMap<String, Arc<ApiKey>>,
    pub sessions: BTreeMap<String, Session>,
    /// For each user, the addresses of successful password logins with the time each was first seen, oldest
    /// first.
    pub(super) login_addresses: BTreeMap<String, Vec<(IpAddr, i64)>>,
    /// The identity provider's account of each user who has used single sign-on.
    pub(super) bindings: BTreeMap<String, Binding>,
    /// The secret from which all nodes derive the salts of unknown and configured users.
    pub(super) salt_secret: Option<String>,
    /// Roles declared with `CREATE ROLE`. A built-in or stored role with the same name takes precedence.
    pub(crate) declared_roles: Vec<RoleDef>,
    /// A process-local counter that identifies this version of the accounts.
    pub(crate) generation: i64,
    /// The time at which this generation began. API keys that had expired by then grant nothing.
    pub(super) as_of_us: i64,
}

pub(crate) fn check_name(name: &str) -> Result<(), AccountsError> {
    let max = limits::ACCOUNT_NAME_BYTES_MAX;
    // Colons are excluded, because they end the user name in HTTP Basic authentication.
    let is_plain = name.chars().all(|character| character.is_alphanumeric() || "-_.@+".contains(character));
    if is_plain && name.len() <= max && name.starts_with(char::is_alphanumeric) {
        return Ok(());
    }

    let reason = format!(
        "a name must start with a letter or digit, contain only letters, digits and - _ . @ +, and be \
             at most {max} bytes long"
    );
    Err(AccountsError::Invalid("name", reason))
}

pub(crate) fn check_password(password: &str) -> Result<(), AccountsError> {
    let min = limits::PASSWORD_CHARS_MIN;
    let max = limits::PASSWORD_BYTES_MAX;
    if password.chars().count() >= min && password.len() <= max && !password.contains(char::is_control) {
        return Ok(());
    }

    let reason = format!(
        "a password must have at least {min} characters, at most {max} bytes, and no control characters"
    );
    Err(AccountsError::Invalid("password", reason))
}

fn check_count(field: &'static str, count: usize) -> Result<(), AccountsError> {
    let max = limits::GRANTS_MAX;
    if count > max {
        return Err(AccountsError::Invalid(field, format!("too many {field}; the maximum is {max}")));
    }
    Ok(())
}

impl Accounts {
    /// Builds the accounts from stored entries. An entry that cannot be parsed grants nothing. A configured
    /// user overrides a stored user with the same name.
    pub(super) fn read(
        version: i64,
        entries: &[AccountEntry],
        configured: &BTreeMap<String, Arc<User>>,
    ) -> Accounts {
        fn of_kind<'a, T: DeserializeOwned>(
            entries: &'a [AccountEntry],
            kind: &'a str,
        ) -> impl Iterator<Item = (String, Option<T>)> + 'a {
            entries.iter().filter_map(move |entry| {
                Some((entry.name.strip_prefix(kind)?.to_string(), serde_json::from_str(&entry.json).ok()))
            })
        }

        // An unreadable user still exists, so that corruption cannot make the set of users empty.
        let users = of_kind(entries, "user/").map(|(name, user)| (name, Arc::new(user.unwrap_or_default())));
        Accounts {
            version,
            users: users.chain(configured.clone()).collect(),
            roles: of_kind(entries, "role/")
                .map(|(name, grants)| (name, grants.unwrap_or_default()))
                .collect(),
            api_keys: of_kind(entries, "api-key/")
                .filter_map(|(name, key)| Some((name, Arc::new(key?))))
                .collect(),
            sessions: of_kind(entries, "session/")
                .filter_map(|(key, session)| Some((key, session?)))
                .collect(),
            login_addresses: of_kind(entries, "addresses/")
                .map(|(name, addresses)| (name, addresses.unwrap_or_default()))
                .collect(),
            bindings: of_kind(entries, "binding/").filter_map(|(name, found)| Some((name, found?))).collect(),
            ..Accounts::default()
        }
    }

    /// Returns the entries to write and the names to delete to turn `before` into `self`.
    pub(super) fn changes_since(&self, before: &Accounts) -> (Vec<AccountEntry>, Vec<String>) {
        fn compare<T: PartialEq>(
            kind: &str,
            (before, after): (&BTreeMap<String, T>, &BTreeMap<String, T>),
            json: impl Fn(&T) -> serde_json::Value,
            (put, remove): &mut (Vec<AccountEntry>, Vec<String>),
        ) {
            for (name, value) in after.iter().filter(|(name, value)| before.get(*name) != Some(value)) {
                put.push(AccountEntry { name: format!("{kind}{name}"), json: json(value).to_string() });
            }
            let removed = before.keys().filter(|name| !after.contains_key(*name));
            remove.extend(removed.map(|name| format!("{kind}{name}")));
        }

        let mut changes = Default::default();
        compare("user/", (&before.users, &self.users), |user| serde_json::json!(**user), &mut changes);
        compare("role/", (&before.roles, &self.roles), |grants| serde_json::json!(grants), &mut changes);
        compare(
            "session/",
            (&before.sessions, &self.sessions),
            |session| serde_json::json!(session),
            &mut changes,
        );
        compare("api-key/", (&before.api_keys, &self.api_keys), |key| serde_json::json!(**key), &mut changes);

        let addresses = (&before.login_addresses, &self.login_addresses);
        compare("addresses/", addresses, |addresses| serde_json::json!(addresses), &mut changes);

        let bindings = (&before.bindings, &self.bindings);
        compare("binding/", bindings, |binding| serde_json::json!(binding), &mut changes);
        changes
    }

    /// Returns an identity that is bound to the user who currently has this name.
    pub(super) fn identity(&self, name: &str, group_roles: Option<Vec<String>>) -> Identity {
        Identity { name: name.to_string(), user_id: self.users.get(name).map(|user| user.id), group_roles }
    }

    /// Returns the API key that has the user name `user`.
    pub(super) fn api_key(&self, user: &str) -> Option<&ApiKey> {
        self.api_keys.get(user.strip_prefix(api_key::USER_PREFIX)?).map(|key| &**key)
    }

    pub(super) fn is_login_address(&self, name: &str, address: IpAddr) -> bool {
        self.login_addresses.get(name).is_some_and(|all| all.iter().any(|(known, _)| *known == address))
    }

    /// Returns whether [`Change::AddLoginAddresses`] would store this address.
    pub(super) fn accepts_login_address(&self, name: &str, address: IpAddr, now_us: i64) -> bool {
        let has_capacity = self.login_addresses.get(name).is_none_or(|all| {
            all.len() < limits::LOGIN_ADDRESSES_MAX || now_us - all[0].1 >= ADDRESS_AGE_MIN_US
        });
        has_capacity && self.users.contains_key(name) && !self.is_login_address(name, address)
    }

    fn add_login_addresses(&mut self, logins: Vec<(String, IpAddr)>, now_us: i64) {
        for (name, address) in logins {
            if self.accepts_login_address(&name, address, now_us) {
                let all = self.login_addresses.entry(name).or_default();
                all.push((address, now_us));
                all.drain(..all.len().saturating_sub(limits::LOGIN_ADDRESSES_MAX));
            }
        }
    }

    pub fn role_names(&self) -> impl Iterator<Item = &str> + Clone {
        let declared = self.declared_roles.iter().map(|role| role.name.as_str());
        let managed =
            BUILT_IN_ROLES.iter().map(|(name, _)| *name).chain(self.roles.keys().map(String::as_str));
        managed.chain(declared.filter(|name| !self.shadows_declared_role(name)))
    }

    /// Returns whether a built-in or stored role has this name, and so overrides a role declared in the
    /// schema.
    pub(super) fn shadows_declared_role(&self, role: &str) -> bool {
        BUILT_IN_ROLES.iter().any(|(name, _)| *name == role) || self.roles.contains_key(role)
    }

    /// Returns the schema role with this name (case-insensitive), unless it is overridden.
    pub(crate) fn declared_role(&self, name: &str) -> Option<&RoleDef> {
        self.declared_roles
            .iter()
            .find(|role| role.name.eq_ignore_ascii_case(name) && !self.shadows_declared_role(&role.name))
    }

    /// Returns the grants of a role, or `None` if the role does not exist.
    pub fn grants_of(&self, role: &str) -> Option<Vec<Grant>> {
        if let Some((_, permissions)) = BUILT_IN_ROLES.iter().find(|(name, _)| *name == role) {
            return Some(permissions.iter().copied().map(Grant::Permission).collect());
        }
        if let Some(grants) = self.roles.get(role) {
            return Some(grants.clone());
        }

        let declared = self.declared_role(role)?;
        Some(declared.permissions.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Returns the privileges of `identity`, or `None` if it is denied access.
    ///
    /// Single sign-on never maps to a user with a password, because a different person may be named `admin`
    /// at the identity provider.
    pub(super) fn privileges_of(&self, identity: &Identity) -> Option<Privileges> {
        if let Some(key) = self.api_key(&identity.name) {
            // Only a login with the secret yields the ID, so a certificate or task cannot act as a key.
            let is_valid = identity.user_id == Some(key.id) && !key.is_expired(self.as_of_us);
            return is_valid.then(|| self.privileges_of_roles(key.roles.clone()));
        }

        let user = self.users.get(&identity.name);
        // The user was removed after the login, even if the name has been reused.
        if identity.user_id.is_some() && identity.user_id != user.map(|user| user.id) {
            return None;
        }

        let roles = match (user, &identity.group_roles) {
            (Some(user), _) if user.disabled => return None,
            (Some(user), None) => user.roles.clone(),
            (Some(user), Some(roles)) if user.verifier.is_none() => [&user.roles[..], roles].concat(),
            (None, Some(roles)) if !roles.is_empty() => roles.clone(),
            _ => return None,
        };

        Some(self.privileges_of_roles(roles))
    }

    fn privileges_of_roles(&self, mut roles: Vec<String>) -> Privileges {
        // A role that was dropped or never created must not match an `ALLOW` clause.
        roles.retain(|role| self.grants_of(role).is_some());
        let grants: Vec<Grant> = roles.iter().filter_map(|role| self.grants_of(role)).flatten().collect();
        Privileges::new(roles, grants)
    }

    /// Describes each use in `catalog` of a role or user that does not exist, as in "topic NEWS allows role
    /// vip". Users are not checked while there are none, because tasks then run without authorization.
    pub(super) fn dangling_references(&self, catalog: &Catalog) -> BTreeSet<String> {
        let built_in = BUILT_IN_ROLES.iter().map(|(name, _)| *name);
        let declared = catalog.roles.iter().map(|role| role.name.as_str());
        let known = built_in.chain(self.roles.keys().map(String::as_str)).chain(declared);
        let known = BTreeSet::from_iter(known.map(str::to_ascii_lowercase));

        let topics = catalog.topics.iter().map(|topic| ("topic", &topic.name, &topic.allow));
        let procedures =
            catalog.procedures.iter().map(|procedure| ("procedure", &procedure.name, &procedure.allow));
        let mut found = BTreeSet::new();
        for (kind, name, roles) in topics.chain(procedures) {
            let roles = roles.iter().map(|role| role.to_ascii_lowercase());
            let unknown = roles.filter(|role| !known.contains(role));
            found.extend(unknown.map(|role| format!("{kind} {name} allows role {role}")));
        }

        for task in catalog.tasks.iter().filter(|_| !self.users.is_empty()) {
            if let Some(user) = task.user.as_ref().filter(|user| !self.users.contains_key(*user)) {
                found.insert(format!("task {} runs as user {user}", task.name));
            }
        }

        found
    }

    /// Returns whether an administrator can log in. Schema roles are ignored, because `DROP ROLE` bypasses
    /// this check.
    fn has_administrator(&self) -> bool {
        let managed =
            Accounts { users: self.users.clone(), roles: self.roles.clone(), ..Accounts::default() };
        let privileges = |name: &String| managed.privileges_of(&managed.identity(name, None));
        let candidates = self.users.iter().filter(|(_, user)| user.verifier.is_some() || user.is_configured);
        candidates
            .filter_map(|(name, _)| privileges(name))
            .any(|privileges| privileges.has(Permission::Admin))
    }

    /// Returns the accounts with `change` applied and expired sessions removed.
    ///
    /// # Errors
    ///
    /// Fails if the change is invalid, exceeds a limit, or would leave no administrator.
    pub(super) fn apply(
        &self,
        change: Change,
        is_auth_disabled: bool,
        now_us: i64,
    ) -> Result<Accounts, AccountsError> {
        let conflict = |text: &str| Err(AccountsError::Conflict(text.to_string()));
        let mut next = self.clone();
        next.sessions.retain(|_, session| !session.is_expired(now_us));

        match change {
            Change::PutUser { name, is_new, verifier, roles, disabled } => {
                self.check_user_exists(&name, !is_new)?;
                next.put_user(name, verifier.map(|verifier| *verifier), roles, disabled, now_us)?;
            }
            Change::RemoveUser(name) => next.remove_user(&name)?,
            Change::PutRole { name, is_new, grants } => next.put_role(name, is_new, grants)?,
            Change::RemoveRole(name) => next.remove_role(&name)?,
            Change::CreateApiKey(..) if is_auth_disabled => {
                return conflict(
                    "authentication is disabled, so an API key would have no effect; first create an \
                     administrator with `tollgate user add`",
                );
            }
            Change::CreateApiKey(name, key) => next.create_api_key(name, *key)?,
            Change::RevokeApiKey(name) => next.revoke_api_key(&name)?,
            Change::BeginSession(key, session) => next.begin_session(key, session),
            Change::ExtendSession { key, idle_end_us } => {
                // A session that has ended meanwhile must not be revived.
                if let Some(session) = next.sessions.get_mut(&key) {
                    session.idle_end_us = idle_end_us;
                }
            }
            Change::EndSession(key) => {
                next.sessions.remove(&key);
            }
            Change::AddLoginAddresses(logins) => next.add_login_addresses(logins, now_us),
            Change::Bind(name, binding) => next.bind(name, binding),
        }

        // This also covers the users that have left the configuration.
        next.bindings.retain(|name, _| next.users.contains_key(name));

        let count =
            |accounts: &Accounts| accounts.users.len() + accounts.roles.len() + accounts.api_keys.len();
        // Above the limit, changes that add nothing must remain possible.
        if count(&next) > count(self).max(limits::ACCOUNTS_MAX) {
            conflict(&format!(
                "the limit of {} users, roles and API keys has been reached; remove unused ones",
                limits::ACCOUNTS_MAX
            ))
        } else if next.has_administrator() {
            Ok(next)
        } else if is_auth_disabled && !next.users.is_empty() {
            conflict(
                "creating the first user enables authentication, so that user needs a password and the \
                 role admin",
            )
        } else if self.has_administrator() {
            conflict(
                "no user with a password and the ADMIN permission would be left; create another \
                 administrator first",
            )
        } else {
            // There was no local administrator before, so the change locks nobody out.
            Ok(next)
        }
    }

    /// Returns the stored user `name`, if any. Fails for a configured user, which cannot be changed at
    /// runtime.
    fn stored_user(&self, name: &str) -> Result<Option<&User>, AccountsError> {
        match self.users.get(name) {
            Some(user) if user.is_configured => Err(AccountsError::Conflict(format!(
                "user {name} is defined in [[users]]; change it in the configuration of every node"
            ))),
            user => Ok(user.map(|user| &**user)),
        }
    }

    /// Fails unless the user `name` exists exactly if `must_exist` is set.
    fn check_user_exists(&self, name: &str, must_exist: bool) -> Result<(), AccountsError> {
        check_name(name)?;
        match self.stored_user(name)? {
            Some(_) if !must_exist => Err(AccountsError::Conflict(format!(
                "user {name} already exists; change their roles or their password, or choose another name"
            ))),
            None if must_exist => {
                let hint = did_you_mean(name, self.users.keys().map(String::as_str));
                Err(AccountsError::Unknown(format!("user {name} does not exist{hint}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns `roles` sorted and without duplicates. Fails if a role does not exist.
    fn checked_roles(&self, mut roles: Vec<String>) -> Result<Vec<String>, AccountsError> {
        roles.sort();
        roles.dedup();
        check_count("roles", roles.len())?;

        let Some(role) = roles.iter().find(|role| self.grants_of(role).is_none()) else { return Ok(roles) };
        let known = self.role_names().take(30).collect::<Vec<_>>().join(", ");
        Err(AccountsError::Invalid("roles", format!("unknown role {role:.80}; available roles: {known}")))
    }

    fn put_user(
        &mut self,
        name: String,
        verifier: Option<Verifier>,
        roles: Option<Vec<String>>,
        disabled: Option<bool>,
        now_us: i64,
    ) -> Result<(), AccountsError> {
        // Every change increases the version, so no earlier user had this ID.
        let user =
            self.stored_user(&name)?.cloned().unwrap_or(User { id: self.version + 1, ..User::default() });
        let roles = self.checked_roles(roles.unwrap_or(user.roles))?;
        let disabled = disabled.unwrap_or(user.disabled);

        // Sessions opened with the old password must end.
        if verifier.is_some() || disabled {
            self.sessions.retain(|_, session| session.identity.name != name);
        }

        let verifier = verifier.or(user.verifier);
        self.users.insert(
            name,
            Arc::new(User {
                id: user.id,
                roles,
                disabled,
                verifier,
                changed_us: now_us,
                is_configured: false,
            }),
        );

        Ok(())
    }

    fn remove_user(&mut self, name: &str) -> Result<(), AccountsError> {
        if self.stored_user(name)?.is_none() {
            let hint = did_you_mean(name, self.users.keys().map(String::as_str));
            return Err(AccountsError::Unknown(format!("unknown user {name:.80}{hint}")));
        }

        self.users.remove(name);
        self.login_addresses.remove(name);
        self.sessions.retain(|_, session| session.identity.name != name);
        Ok(())
    }

    fn put_role(
        &mut self,
        name: String,
        is_new: Option<bool>,
        mut grants: Vec<Grant>,
    ) -> Result<(), AccountsError> {
        check_name(&name)?;
        // `ALLOW` in DDL is case-insensitive, so role names must differ by more than case.
        let existing = self.role_names().find(|known| known.eq_ignore_ascii_case(&name));
        if let Some(known) = existing
            && (is_new == Some(true) || !self.roles.contains_key(&name))
        {
            let kind = match self.declared_role(known) {
                Some(_) => "is declared in the schema",
                None if self.roles.contains_key(known) => "already exists",
                None => "is built in",
            };
            return Err(AccountsError::Conflict(format!("role {known} {kind}; choose another name")));
        }

        if is_new == Some(false) && existing.is_none() {
            return Err(AccountsError::Unknown(format!("unknown role {name}")));
        }

        grants.sort();
        grants.dedup();
        check_count("grants", grants.len())?;
        self.roles.insert(name, grants);
        Ok(())
    }

    fn remove_role(&mut self, name: &str) -> Result<(), AccountsError> {
        if self.roles.remove(name).is_none() {
            return Err(match self.grants_of(name) {
                Some(_) if self.declared_role(name).is_some() => AccountsError::Conflict(format!(
                    "role {name} is declared in the schema; use DROP ROLE to remove it"
                )),
                Some(_) => AccountsError::Conflict(format!("role {name} is built in and cannot be removed")),
                None => AccountsError::Unknown(format!("unknown role {name:.80}")),
            });
        }

        // `apply` works on a copy, so an error here also undoes the removal.
        let has_role = |roles: &[String]| roles.iter().any(|role| role == name);
        if let Some((user, _)) = self.users.iter().find(|(_, user)| has_role(&user.roles)) {
            Err(AccountsError::Conflict(format!("user {user} has the role {name}; revoke it first")))
        } else if let Some((key, _)) = self.api_keys.iter().find(|(_, key)| has_role(&key.roles)) {
            Err(AccountsError::Conflict(format!("API key {key} has the role {name}; revoke the key first")))
        } else {
            Ok(())
        }
    }

    fn create_api_key(&mut self, name: String, key: ApiKey) -> Result<(), AccountsError> {
        if self.api_keys.contains_key(&name) {
            let reason = format!("API key {name} already exists; choose another name, or revoke it first");
            return Err(AccountsError::Conflict(reason));
        }
        if key.roles.is_empty() {
            return Err(AccountsError::Invalid("roles", "an API key needs at least one role".to_string()));
        }

        let key = ApiKey { id: self.version + 1, roles: self.checked_roles(key.roles)?, ..key };
        self.api_keys.insert(name, Arc::new(key));
        Ok(())
    }

    fn revoke_api_key(&mut self, name: &str) -> Result<(), AccountsError> {
        api_key::check_name(name)?;
        if self.api_keys.remove(name).is_none() {
            let hint = did_you_mean(name, self.api_keys.keys().map(String::as_str));
            return Err(AccountsError::Unknown(format!("unknown API key {name}{hint}")));
        }
        Ok(())
    }

    fn begin_session(&mut self, key: String, session: Session) {
        let name = &session.identity.name;
        let user_sessions: Vec<_> =
            self.sessions.iter().filter(|(_, other)| other.identity.name == *name).collect();
        // A user at their limit loses one of their own sessions, not another user's.
        let candidates = if user_sessions.len() >= limits::BROWSER_SESSIONS_PER_USER_MAX {
            user_sessions
        } else if self.sessions.len() >= limits::BROWSER_SESSIONS_MAX {
            self.sessions.iter().collect()
        } else {
            Vec::new()
        };

        if let Some(oldest) =
            candidates.into_iter().min_by_key(|(_, other)| other.idle_end_us).map(|(key, _)| key.clone())
        {
            self.sessions.remove(&oldest);
        }

        self.sessions.insert(key, session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::sync::LazyLock;

    static VERIFIER: LazyLock<Verifier> = LazyLock::new(|| Verifier::new("pencil", b"seed"));

    fn user(name: &str, roles: &[&str], has_password: bool) -> Change {
        let verifier = has_password.then(|| VERIFIER.clone().into());
        let roles = roles.iter().map(|role| role.to_string());
        Change::PutUser {
            name: name.into(),
            is_new: true,
            verifier,
            roles: Some(roles.collect()),
            disabled: None,
        }
    }

    fn update(name: &str, roles: &[&str], has_password: bool) -> Change {
        let Change::PutUser { name, verifier, roles, disabled, .. } = user(name, roles, has_password) else {
            unreachable!()
        };
        Change::PutUser { name, is_new: false, verifier, roles, disabled }
    }

    fn key(roles: &[&str]) -> Change {
        let key = ApiKey {
            id: 0,
            roles: roles.iter().map(|role| role.to_string()).collect(),
            created_by: "ann".into(),
            created_us: 0,
            expires_us: Some(10),
            verifier: VERIFIER.clone(),
        };

        Change::CreateApiKey("ci".into(), key.into())
    }

    fn session(key: &str, name: &str, idle_end_us: i64) -> Change {
        let identity = Identity { name: name.into(), user_id: None, group_roles: None };
        Change::BeginSession(
            key.into(),
            Session { identity, address: [10, 0, 0, 1].into(), idle_end_us, end_us: 1000 },
        )
    }

    fn apply_all(changes: impl IntoIterator<Item = Change>) -> Result<Accounts, AccountsError> {
        changes.into_iter().try_fold(Accounts::default(), |accounts, change| {
            accounts.apply(change, accounts.users.is_empty(), 0)
        })
    }

    #[test]
    fn invalid_changes_have_actionable_errors() {
        let ann = || user("ann", &["admin"], true);
        let put_role = |name: &str, is_new| Change::PutRole { name: name.into(), is_new, grants: Vec::new() };
        let role = |name: &str| put_role(name, None);
        for (changes, part) in [
            (vec![user("ann", &["analyst"], true)], "needs a password and the role admin"),
            (vec![user("ann", &["admin"], false)], "needs a password and the role admin"),
            (vec![ann(), Change::RemoveUser("ann".into())], "would be left"),
            (vec![ann(), Change::RemoveUser("anne".into())], "did you mean"),
            (vec![ann(), ann()], "user ann already exists"),
            (vec![ann(), update("anne", &[], false)], "user anne does not exist"),
            (vec![role("gate"), put_role("gate", Some(true))], "role gate already exists"),
            (vec![put_role("gate", Some(false))], "unknown role gate"),
            (vec![user("a:b", &["admin"], true)], "a name must start"),
            (vec![user("ann", &["boss"], true)], "unknown role boss; available roles: admin"),
            (vec![key(&["admin"])], "first create an administrator"),
            (vec![ann(), key(&[])], "at least one role"),
            (vec![ann(), key(&["boss"])], "unknown role boss"),
            (vec![ann(), key(&["monitor"]), key(&["admin"])], "already exists"),
            (vec![ann(), key(&["admin"]), Change::RemoveUser("ann".into())], "would be left"),
            (vec![ann(), role("r"), key(&["r"]), Change::RemoveRole("r".into())], "ci has the role"),
            (vec![role("Admin")], "built in"),
            (vec![role("gate"), role("GATE")], "already exists"),
            (vec![Change::RemoveRole("admin".into())], "built in"),
            (
                vec![ann(), role("r"), user("bob", &["r"], false), Change::RemoveRole("r".into())],
                "bob has the role",
            ),
        ] {
            let error = apply_all(changes).err().expect(part).to_string();
            assert!(error.contains(part), "{error}");
        }

        assert!(check_password("eleven char").is_err() && check_password("twelve chars").is_ok());
    }

    #[test]
    fn api_key_grants_nothing_by_name_alone_or_after_expiry() {
        let accounts = apply_all([user("ann", &["admin"], true), key(&["monitor"])]).unwrap();
        let by_name = accounts.identity("api-key/ci", None);
        assert!(accounts.privileges_of(&by_name).is_none());

        let logged_in = Identity { user_id: Some(accounts.api_keys["ci"].id), ..by_name };
        let is_valid =
            |as_of_us| Accounts { as_of_us, ..accounts.clone() }.privileges_of(&logged_in).is_some();
        assert_eq!([9, 10].map(is_valid), [true, false]);
    }

    #[test]
    fn sso_never_maps_to_password_user() {
        let accounts = apply_all([user("ann", &["admin"], true), user("bob", &["auditor"], false)]).unwrap();
        let roles = |name: &str, roles: &[&str]| {
            let group_roles = Some(roles.iter().map(|role| role.to_string()).collect());
            accounts
                .privileges_of(&accounts.identity(name, group_roles))
                .map(|privileges| privileges.roles().join(" "))
        };

        assert_eq!(roles("ann", &["monitor"]), None);
        assert_eq!(roles("bob", &["monitor"]).unwrap(), "auditor monitor");
        assert_eq!(roles("eve", &["monitor"]).unwrap(), "monitor");
        assert_eq!(roles("eve", &[]), None);
    }

    #[test]
    fn sessions_end_on_expiry_password_change_or_limit() {
        let many = (0..30).map(|number| session(&format!("{number:02}"), "bob", 100 + number));
        let accounts =
            apply_all([user("ann", &["admin"], true), session("a", "ann", 50)].into_iter().chain(many))
                .unwrap();
        let keys = |accounts: &Accounts| accounts.sessions.keys().cloned().collect::<Vec<_>>();
        assert_eq!(
            keys(&accounts),
            (10..30).map(|key| key.to_string()).chain(["a".into()]).collect::<Vec<_>>()
        );
        assert_eq!(keys(&accounts.apply(user("bob", &[], true), false, 0).unwrap()), ["a"]);
        assert_eq!(keys(&accounts.apply(update("ann", &["admin"], true), false, 0).unwrap()).len(), 20);
        assert_eq!(keys(&accounts.apply(user("bob", &[], false), false, 128).unwrap()), ["29"]);
    }

    fn any_change() -> impl Strategy<Value = Change> {
        let name = || prop_oneof!["ann", "bob"];
        let role = || prop_oneof!["admin", "own", "monitor"];
        let grants = prop::sample::subsequence(
            vec![Grant::Permission(Permission::Admin), Grant::Call("P".into())],
            0..=2,
        );

        prop_oneof![
            3 => (name(), role(), any::<bool>()).prop_map(|(name, role, password)| user(&name, &[&role], password)),
            3 => (name(), role(), any::<bool>())
                .prop_map(|(name, role, password)| update(&name, &[&role], password)),
            1 => (name(), any::<Option<bool>>()).prop_map(|(name, disabled)| {
                Change::PutUser { name, is_new: false, verifier: None, roles: None, disabled }
            }),
            1 => name().prop_map(Change::RemoveUser),
            2 => (role(), grants).prop_map(|(name, grants)| Change::PutRole { name, is_new: None, grants }),
            1 => role().prop_map(Change::RemoveRole),
            1 => ("[xy]", name()).prop_map(|(key, name)| session(&key, &name, 9)),
        ]
    }

    proptest! {
        #[test]
        fn changes_round_trip_and_preserve_an_administrator(changes in prop::collection::vec(any_change(), 0..30)) {
            let mut accounts = Accounts::default();
            let mut rows = BTreeMap::new();
            for (change, now_us) in changes.into_iter().zip(0..) {
                let Ok(next) = accounts.apply(change, accounts.users.is_empty(), now_us) else { continue };
                let (put, remove) = next.changes_since(&accounts);
                rows.extend(put.into_iter().map(|entry| (entry.name.clone(), entry)));
                rows.retain(|name, _| !remove.contains(name));
                let read = Accounts::read(0, &rows.values().cloned().collect::<Vec<_>>(), &BTreeMap::new());
                prop_assert!(read.users == next.users && read.roles == next.roles && read.sessions == next.sessions);
                prop_assert!(next.has_administrator() || accounts.users.is_empty() && next.users.is_empty());
                accounts = read;
            }
        }
    }
}
