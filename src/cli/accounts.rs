//! `tollgate user` and `tollgate role`: who may log in, and what he may do.

use super::rules::api::{Api, cell, items, path, table};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use console::Term;
use serde_json::{Value as Json, json};
use std::{io::IsTerminal, process::ExitCode};

/// Make, change and remove users; with the first one, every port asks for a login
#[derive(Args)]
pub(super) struct User {
    #[command(subcommand)]
    action: UserAction,
}

#[derive(Subcommand)]
enum UserAction {
    /// Show the users
    List(Api),
    /// Make a user; the password is asked for, or is the first line of the input
    Add {
        #[command(flatten)]
        user: Name,
        /// His roles, with commas between them
        #[arg(long, required = true, value_delimiter = ',')]
        roles: Vec<String>,
        /// He comes by a certificate or by single sign-on
        #[arg(long)]
        no_password: bool,
    },
    /// Replace a user's roles; connections that he has follow at once
    Roles {
        #[command(flatten)]
        user: Name,
        /// All that he is to have
        #[arg(value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Give a user a new password, which ends his sessions; without a name, change your own
    Password {
        /// Whose
        name: Option<String>,
        #[command(flatten)]
        api: Api,
    },
    /// Keep a user out, on the connections that he has, too
    Disable(Name),
    /// Let a disabled user in again
    Enable(Name),
    /// End a lockout after wrong passwords
    Unlock(Name),
    /// Remove a user for good
    Remove(Name),
}

#[derive(Args)]
struct Name {
    /// Letters, digits and - _ . @ +
    name: String,
    #[command(flatten)]
    api: Api,
}

/// Make, change and remove roles: sets of permissions that users are given
#[derive(Args)]
pub(super) struct Role {
    #[command(subcommand)]
    action: RoleAction,
}

#[derive(Subcommand)]
enum RoleAction {
    /// Show the roles, and the permissions that there are
    List(Api),
    /// Make a role, or replace its grants
    Set {
        #[command(flatten)]
        role: Name,
        /// Permissions such as SQLREAD; call:PROCEDURE, read:TOPIC, write:TOPIC. A role for ALLOW needs none
        #[arg(value_delimiter = ',')]
        grants: Vec<String>,
    },
    /// Remove a role that no user has
    Remove(Name),
}

/// A password is never an argument, which other users of the machine could read.
fn new_password() -> Result<String> {
    if !std::io::stdin().is_terminal() {
        let line = std::io::stdin().lines().next();
        return Ok(line.context("the input is empty: its first line has to be the password")??);
    }
    let ask = |question| Term::stderr().write_str(question).and_then(|()| Term::stderr().read_secure_line());
    let password = ask("New password: ")?;
    ensure!(password == ask("Once more: ")?, "the two differ; nothing was changed");
    Ok(password)
}

fn state(user: &Json) -> String {
    let words = [
        (user["disabled"] == true, "disabled"),
        (user["has_password"] == false, "no password"),
        (user["configured"] == true, "of the configuration"),
    ];
    words.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect::<Vec<_>>().join(", ")
}

impl Name {
    fn is_user(&self) -> Result<bool> {
        Ok(items(&self.api.get(&path(&["users"]))?["users"]).iter().any(|user| user["name"] == *self.name))
    }

    /// The server makes a user whom it does not have, so a typo is caught here.
    fn change_user(&self, change: impl FnOnce() -> Result<Json>, outcome: &str) -> Result<ExitCode> {
        ensure!(self.is_user()?, "there is no user {}: `tollgate user list` shows them", self.name);
        let answer = self.api.post(&path(&["users", &self.name]), &change()?)?;
        self.api.print(&answer, |user| format!("{} {outcome}; roles: {}", self.name, cell(&user["roles"])))
    }

    fn add_user(&self, roles: &[String], has_password: bool) -> Result<ExitCode> {
        let Name { name, api } = self;
        ensure!(
            !self.is_user()?,
            "there is a user {name} already: `tollgate user roles|password` change him"
        );
        let is_first = api.get(&path(&["session"]))?["login_required"] == false;
        let password = has_password.then(new_password).transpose()?;
        let answer = api.post(&path(&["users", name]), &json!({ "password": password, "roles": roles }))?;
        let advice = format!(
            "\nEvery port asks for a login now: set TOLLGATE_USER={name} and TOLLGATE_PASSWORD for this command."
        );
        api.print(&answer, |user| {
            format!("{name} is made; roles: {}{}", cell(&user["roles"]), if is_first { &advice } else { "" })
        })
    }

    fn remove(&self, kind: &str) -> Result<ExitCode> {
        self.api.print(&self.api.delete(&path(&[kind, &self.name]))?, |_| format!("{} is removed", self.name))
    }
}

impl User {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            UserAction::List(api) => api.print(&api.get(&path(&["users"]))?, |answer| {
                let row = |user: &Json| json!({ "name": user["name"], "roles": user["roles"], "state": state(user) });
                table(&items(&answer["users"]).iter().map(row).collect::<Vec<_>>(), &["name", "roles", "state"])
            }),
            UserAction::Add { user, roles, no_password } => user.add_user(&roles, !no_password),
            UserAction::Roles { user, roles } => user.change_user(|| Ok(json!({ "roles": roles })), "is changed"),
            UserAction::Password { name: Some(name), api } => {
                Name { name, api }.change_user(|| Ok(json!({ "password": new_password()? })), "has a new password")
            }
            UserAction::Password { name: None, api } => {
                let old = tollgate_client::Credentials::of_environment()?.password;
                let answer = api.post(&path(&["session", "password"]), &json!({ "old": old, "new": new_password()? }))?;
                api.print(&answer, |_| "you have a new password: set TOLLGATE_PASSWORD to it".to_string())
            }
            UserAction::Disable(user) => user.change_user(|| Ok(json!({ "disabled": true })), "is disabled"),
            UserAction::Enable(user) => user.change_user(|| Ok(json!({ "disabled": false })), "is enabled"),
            // Any change of a user ends his lockout.
            UserAction::Unlock(user) => user.change_user(|| Ok(json!({})), "is not locked out"),
            UserAction::Remove(user) => user.remove("users"),
        }
    }
}

impl Role {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            RoleAction::List(api) => api.print(&api.get(&path(&["roles"]))?, |answer| {
                let roles = table(items(&answer["roles"]), &["name", "built_in", "grants"]);
                format!("{roles}\nPermissions (docs/operations/security.md): {}", cell(&answer["permissions"]))
            }),
            RoleAction::Set { role: Name { name, api }, grants } => {
                let answer = api.post(&path(&["roles", &name]), &json!({ "grants": grants }))?;
                api.print(&answer, |role| format!("{name} has the grants [{}]", cell(&role["grants"])))
            }
            RoleAction::Remove(role) => role.remove("roles"),
        }
    }
}
