//! `tollgate user`, `tollgate role` and `tollgate api-key`: account management over the HTTP API.

use super::rules::api::{Api, cell, path, table};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use console::Term;
use std::{io::IsTerminal, process::ExitCode};
use tollgate_api_http::arguments::{DurationArg, TimestampArg};
use tollgate_api_http_admin::{
    accounts::{RemovedAccount, RoleChange, RoleInfo, RoleList, UserChange, UserInfo, UserList},
    api_keys::{ApiKeyList, ApiKeyRequest, CreatedApiKey},
    session::{PasswordChange, SessionInfo},
};
use tollgate_registry::privileges::Grant;
use tollgate_schema::duration;

/// Manage users
///
/// Once the first user exists, every port requires authentication.
#[derive(Args)]
pub(super) struct User {
    #[command(subcommand)]
    action: UserAction,
}

#[derive(Subcommand)]
enum UserAction {
    /// List users
    List(Api),
    /// Create a user
    ///
    /// Prompts for the password, or reads it from the first line of standard input.
    Add {
        #[command(flatten)]
        user: Name,
        /// Comma-separated roles to grant
        #[arg(long, required = true, value_delimiter = ',')]
        roles: Vec<String>,
        /// Create the user without a password, for client certificates or single sign-on
        #[arg(long)]
        no_password: bool,
    },
    /// Replace a user's roles; takes effect immediately, including on open connections
    #[command(name = "set-roles")]
    Roles {
        #[command(flatten)]
        user: Name,
        /// Complete list of roles that the user should have
        #[arg(value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Change a user's password and end their sessions
    Password {
        /// User name [default: the current user]
        name: Option<String>,
        #[command(flatten)]
        api: Api,
    },
    /// Disable a user, including on open connections
    Disable(Name),
    /// Enable a disabled user
    Enable(Name),
    /// Unlock a user who is locked out after failed logins
    Unlock(Name),
    /// Delete a user permanently
    Remove(Name),
}

#[derive(Args)]
struct Name {
    /// Name of the user or role (letters, digits and `-_.@+`)
    name: String,
    #[command(flatten)]
    api: Api,
}

/// Manage roles and their permissions
#[derive(Args)]
pub(super) struct Role {
    #[command(subcommand)]
    action: RoleAction,
}

#[derive(Subcommand)]
enum RoleAction {
    /// List roles and available permissions
    List(Api),
    /// Create a role or replace its grants
    Set {
        #[command(flatten)]
        role: Name,
        /// Permissions such as `SQLREAD`, `call:PROCEDURE`, `read:TOPIC` or `write:TOPIC`; a role that is
        /// only used in `ALLOW` clauses needs none
        #[arg(value_delimiter = ',')]
        grants: Vec<Grant>,
    },
    /// Delete a role that is not assigned to any user or API key
    Remove(Name),
}

/// Manage API keys for services
#[derive(Args)]
pub(super) struct ApiKey {
    #[command(subcommand)]
    action: ApiKeyAction,
}

#[derive(Subcommand)]
enum ApiKeyAction {
    /// List API keys, without their secrets
    List(Api),
    /// Create an API key
    ///
    /// Prints the key to standard output. It cannot be retrieved later.
    Create {
        /// Name of the key (ASCII letters, digits and `-_.`)
        name: String,
        /// Comma-separated roles to grant
        #[arg(long, required = true, value_delimiter = ',')]
        roles: Vec<String>,
        /// Lifetime of the key, such as `90d` [default: no expiry]
        #[arg(long, value_name = "DURATION", value_parser = duration::parse_us)]
        expires_in: Option<i64>,
        /// Expiry time, such as `2030-01-01T00:00:00Z`
        #[arg(long, value_name = "TIMESTAMP", conflicts_with = "expires_in")]
        #[arg(value_parser = |text: &str| TimestampArg::try_from(text.to_string()))]
        expires_at: Option<TimestampArg>,
        #[command(flatten)]
        api: Api,
    },
    /// Revoke an API key permanently, including on open connections
    Revoke {
        /// Name of the key
        name: String,
        #[command(flatten)]
        api: Api,
    },
}

/// Reads a password from the terminal or standard input. Passwords are not accepted as command-line
/// arguments, because other local users can see those.
fn new_password() -> Result<String> {
    if !std::io::stdin().is_terminal() {
        let line = std::io::stdin().lines().next();
        return Ok(line.context("standard input is empty; expected the password on the first line")??);
    }

    let prompt =
        |question| Term::stderr().write_str(question).and_then(|()| Term::stderr().read_secure_line());
    let password = prompt("New password: ")?;
    ensure!(password == prompt("Confirm password: ")?, "passwords do not match; nothing was changed");
    Ok(password)
}

fn state(user: &UserInfo) -> String {
    let words = [
        (user.disabled, "disabled"),
        (!user.has_password, "no password"),
        (user.configured, "defined in configuration"),
    ];
    words.iter().filter(|(applies, _)| *applies).map(|(_, word)| *word).collect::<Vec<_>>().join(", ")
}

impl Name {
    fn change_user(&self, change: &UserChange, outcome: &str) -> Result<ExitCode> {
        let response: UserInfo = self.api.post(&path(&["users", &self.name]), change)?;
        self.api.print(&response, |user| format!("{} {outcome}; roles: {}", self.name, cell(&user.roles)))
    }

    fn add_user(&self, roles: Vec<String>, has_password: bool) -> Result<ExitCode> {
        let Name { name, api } = self;
        let is_first = !api.get::<SessionInfo>(&path(&["session"]))?.login_required;
        let password = if has_password { Some(new_password()?) } else { None };
        let change = UserChange { password, roles: Some(roles), disabled: None, create: Some(true) };
        let response: UserInfo = api.post(&path(&["users", name]), &change)?;

        let advice = format!(
            "\nAuthentication is now required on every port. Set TOLLGATE_USER={name} and \
             TOLLGATE_PASSWORD for further commands."
        );
        api.print(&response, |user| {
            format!("{name} created; roles: {}{}", cell(&user.roles), if is_first { &advice } else { "" })
        })
    }

    fn remove(&self, kind: &str) -> Result<ExitCode> {
        self.api.print(&self.api.delete::<RemovedAccount>(&path(&[kind, &self.name]))?, |_| {
            format!("{} removed", self.name)
        })
    }
}

impl User {
    pub(super) fn run(self) -> Result<ExitCode> {
        let unchanged = UserChange { create: Some(false), ..UserChange::default() };
        match self.action {
            UserAction::List(api) => api.print(&api.get(&path(&["users"]))?, |list: &UserList| {
                table(
                    &list.users,
                    &[
                        ("name", |user| cell(&user.name)),
                        ("roles", |user| cell(&user.roles)),
                        ("state", state),
                    ],
                )
            }),
            UserAction::Add { user, roles, no_password } => user.add_user(roles, !no_password),
            UserAction::Roles { user, roles } => {
                user.change_user(&UserChange { roles: Some(roles), ..unchanged }, "updated")
            }
            UserAction::Password { name: Some(name), api } => {
                let change = UserChange { password: Some(new_password()?), ..unchanged };
                Name { name, api }.change_user(&change, "has a new password")
            }
            UserAction::Password { name: None, api } => {
                let old = tollgate_client::Credentials::from_env()?.password;
                let change = PasswordChange { old, new: new_password()? };
                let session: SessionInfo = api.post(&path(&["session", "password"]), &change)?;
                api.print(&session, |_| "password changed; update TOLLGATE_PASSWORD".to_string())
            }
            UserAction::Disable(user) => {
                user.change_user(&UserChange { disabled: Some(true), ..unchanged }, "is disabled")
            }
            UserAction::Enable(user) => {
                user.change_user(&UserChange { disabled: Some(false), ..unchanged }, "is enabled")
            }
            // Any update to a user clears the lockout.
            UserAction::Unlock(user) => user.change_user(&unchanged, "is unlocked"),
            UserAction::Remove(user) => user.remove("users"),
        }
    }
}

impl Role {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            RoleAction::List(api) => api.print(&api.get(&path(&["roles"]))?, |list: &RoleList| {
                let roles = table(
                    &list.roles,
                    &[
                        ("name", |role| cell(&role.name)),
                        ("built in", |role| cell(&role.built_in)),
                        ("grants", |role| cell(&role.grants)),
                    ],
                );

                format!("{roles}\nPermissions (docs/operations/security.md): {}", cell(&list.permissions))
            }),
            RoleAction::Set { role: Name { name, api }, grants } => {
                let response: RoleInfo =
                    api.post(&path(&["roles", &name]), &RoleChange { grants, create: None })?;
                api.print(&response, |role| format!("{name} has the grants [{}]", cell(&role.grants)))
            }
            RoleAction::Remove(role) => role.remove("roles"),
        }
    }
}

impl ApiKey {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            ApiKeyAction::List(api) => api.print(&api.get(&path(&["api-keys"]))?, |list: &ApiKeyList| {
                table(
                    &list.api_keys,
                    &[
                        ("name", |key| cell(&key.name)),
                        ("roles", |key| cell(&key.roles)),
                        ("created by", |key| cell(&key.created_by)),
                        ("created at", |key| cell(&key.created_at)),
                        ("expires at", |key| cell(&key.expires_at)),
                        ("state", |key| cell(&key.expired.then_some("expired"))),
                    ],
                )
            }),
            ApiKeyAction::Create { name, roles, expires_in, expires_at, api } => {
                let request = ApiKeyRequest {
                    name: name.clone(),
                    roles: roles.into_iter().collect(),
                    expires_in: expires_in.map(DurationArg),
                    expires_at,
                };

                api.print(&api.post(&path(&["api-keys"]), &request)?, |created: &CreatedApiKey| {
                    eprintln!(
                        "{name} created; roles: {}\nStore the key now, because it is not shown again. Send it \
                         as a bearer token, or as the password of {}.",
                        cell(&created.info.roles),
                        cell(&created.info.user)
                    );
                    cell(&created.key)
                })
            }
            ApiKeyAction::Revoke { name, api } => {
                let removed: RemovedAccount = api.delete(&path(&["api-keys", &name]))?;
                api.print(&removed, |_| format!("{name} revoked"))
            }
        }
    }
}
