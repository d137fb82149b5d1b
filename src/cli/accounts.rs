//! `tollgate user` and `tollgate role`: user and role management over the HTTP API.

use super::rules::api::{Api, cell, items, path, table};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use console::Term;
use serde_json::{Value as Json, json};
use std::{io::IsTerminal, process::ExitCode};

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
    #[command(name = "set-roles", alias = "roles")]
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
        grants: Vec<String>,
    },
    /// Delete a role that is not assigned to any user
    Remove(Name),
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

fn state(user: &Json) -> String {
    let words = [
        (user["disabled"] == true, "disabled"),
        (user["has_password"] == false, "no password"),
        (user["configured"] == true, "defined in configuration"),
    ];
    words.iter().filter(|(applies, _)| *applies).map(|(_, word)| *word).collect::<Vec<_>>().join(", ")
}

impl Name {
    fn user_exists(&self) -> Result<bool> {
        Ok(items(&self.api.get(&path(&["users"]))?["users"]).iter().any(|user| user["name"] == *self.name))
    }

    /// Updates a user. Checks that the user exists first, because the server would create a new user if the
    /// name were misspelled.
    fn change_user(&self, change: impl FnOnce() -> Result<Json>, outcome: &str) -> Result<ExitCode> {
        ensure!(self.user_exists()?, "user {} does not exist; see `tollgate user list`", self.name);
        let response = self.api.post(&path(&["users", &self.name]), &change()?)?;
        self.api.print(&response, |user| format!("{} {outcome}; roles: {}", self.name, cell(&user["roles"])))
    }

    fn add_user(&self, roles: &[String], has_password: bool) -> Result<ExitCode> {
        let Name { name, api } = self;
        ensure!(
            !self.user_exists()?,
            "user {name} already exists; use `tollgate user set-roles` or `tollgate user password` to \
             modify the user"
        );
        let is_first = api.get(&path(&["session"]))?["login_required"] == false;
        let password = has_password.then(new_password).transpose()?;
        let response = api.post(&path(&["users", name]), &json!({ "password": password, "roles": roles }))?;
        let advice = format!(
            "\nAuthentication is now required on every port. Set TOLLGATE_USER={name} and \
             TOLLGATE_PASSWORD for further commands."
        );
        api.print(&response, |user| {
            format!("{name} created; roles: {}{}", cell(&user["roles"]), if is_first { &advice } else { "" })
        })
    }

    fn remove(&self, kind: &str) -> Result<ExitCode> {
        self.api.print(&self.api.delete(&path(&[kind, &self.name]))?, |_| format!("{} removed", self.name))
    }
}

impl User {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            UserAction::List(api) => api.print(&api.get(&path(&["users"]))?, |response| {
                let row = |user: &Json| json!({ "name": user["name"], "roles": user["roles"], "state": state(user) });
                table(&items(&response["users"]).iter().map(row).collect::<Vec<_>>(), &["name", "roles", "state"])
            }),
            UserAction::Add { user, roles, no_password } => user.add_user(&roles, !no_password),
            UserAction::Roles { user, roles } => user.change_user(|| Ok(json!({ "roles": roles })), "updated"),
            UserAction::Password { name: Some(name), api } => {
                Name { name, api }.change_user(|| Ok(json!({ "password": new_password()? })), "has a new password")
            }
            UserAction::Password { name: None, api } => {
                let old = tollgate_client::Credentials::from_env()?.password;
                let response = api.post(&path(&["session", "password"]), &json!({ "old": old, "new": new_password()? }))?;
                api.print(&response, |_| "password changed; update TOLLGATE_PASSWORD".to_string())
            }
            UserAction::Disable(user) => user.change_user(|| Ok(json!({ "disabled": true })), "is disabled"),
            UserAction::Enable(user) => user.change_user(|| Ok(json!({ "disabled": false })), "is enabled"),
            // Any update to a user clears the lockout.
            UserAction::Unlock(user) => user.change_user(|| Ok(json!({})), "is unlocked"),
            UserAction::Remove(user) => user.remove("users"),
        }
    }
}

impl Role {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            RoleAction::List(api) => api.print(&api.get(&path(&["roles"]))?, |response| {
                let roles = table(items(&response["roles"]), &["name", "built_in", "grants"]);
                format!(
                    "{roles}\nPermissions (docs/operations/security.md): {}",
                    cell(&response["permissions"])
                )
            }),
            RoleAction::Set { role: Name { name, api }, grants } => {
                let response = api.post(&path(&["roles", &name]), &json!({ "grants": grants }))?;
                api.print(&response, |role| format!("{name} has the grants [{}]", cell(&role["grants"])))
            }
            RoleAction::Remove(role) => role.remove("roles"),
        }
    }
}
