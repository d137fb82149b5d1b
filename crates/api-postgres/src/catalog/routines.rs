//! Presents stored procedures, users and roles as PostgreSQL objects with OIDs, filtered by the caller's
//! permissions.

use super::{CatalogContext, OWNER, OWNER_OID, relations::quote_name};
use crate::types;
use std::sync::Arc;
use tollgate_node::security::accounts::Accounts;
use tollgate_procedures::plpgsql::{Signature, SqlParameter};
use tollgate_registry::{
    privileges::{Grant, Permission},
    registry::RegisteredProcedure,
};

const PROCEDURE_OIDS: i64 = 6 << 28;
const ROLE_OIDS: i64 = 7 << 28;

pub(super) struct Routine {
    pub(super) oid: i64,
    pub(super) name: String,
    /// Parameter names and type OIDs.
    pub(super) parameters: Vec<(String, u32)>,
    /// The SQL body, or `None` for a compiled procedure.
    pub(super) sql: Option<String>,
    /// The parameters of a PL/pgSQL procedure, including its output.
    pub(super) signature: Option<Arc<Signature>>,
}

impl Routine {
    /// Formats the parameters as in PostgreSQL's CREATE PROCEDURE.
    pub(super) fn parameter_list(&self) -> String {
        if let Some(signature) = &self.signature {
            let parameter = |parameter: &SqlParameter| {
                let mode = format!("{:?}", parameter.mode).to_ascii_uppercase();
                format!("{mode} {} {}", quote_name(&parameter.name), parameter.sql_type.postgres_name())
            };
            return signature.parameters.iter().map(parameter).collect::<Vec<_>>().join(", ");
        }

        let parameter = |(name, oid): &(String, u32)| {
            format!("IN {} {}", quote_name(name), types::format(*oid, -1).unwrap_or_default())
        };
        self.parameters.iter().map(parameter).collect::<Vec<_>>().join(", ")
    }
}

/// A user or a role. PostgreSQL represents both as roles.
pub(super) struct Role {
    pub(super) oid: i64,
    pub(super) name: String,
    pub(super) is_admin: bool,
    pub(super) can_log_in: bool,
    /// OIDs of the roles granted to this one.
    pub(super) memberships: Vec<i64>,
}

/// Derives a stable OID from the name. The lowest bit distinguishes a user from a role of the same name.
fn role_oid(name: &str, is_user: bool) -> i64 {
    ROLE_OIDS + i64::from(crc32c::crc32c(name.as_bytes()) >> 5 << 1) + i64::from(is_user)
}

fn is_admin(accounts: &Accounts, role: &str) -> bool {
    accounts.grants_of(role).is_some_and(|grants| grants.contains(&Grant::Permission(Permission::Admin)))
}

impl CatalogContext {
    fn as_routine(&self, registered: &RegisteredProcedure) -> Option<Routine> {
        let catalog = self.registry.catalog();
        let procedure = &registered.procedure;
        let is_public = !procedure.internal && !procedure.name.starts_with('@') && !registered.is_retired();
        if !is_public
            || registered.default_procedure_table(catalog).is_some()
            || !self.viewer.caller.privileges().may_call(catalog, registered)
        {
            return None;
        }

        let declaration =
            catalog.procedures.iter().find(|known| known.name.eq_ignore_ascii_case(&procedure.name));

        Some(Routine {
            oid: PROCEDURE_OIDS + i64::from(registered.id),
            name: procedure.name.to_lowercase(),
            parameters: match &procedure.signature {
                Some(signature) => signature
                    .inputs()
                    .map(|input| (input.name.clone(), types::oid_of(input.sql_type)))
                    .collect(),
                None => procedure
                    .parameters
                    .iter()
                    .map(|input| (input.name.to_lowercase(), types::of_column(input.column_type).0))
                    .collect(),
            },
            signature: procedure.signature.clone(),
            sql: declaration
                .and_then(|declared| {
                    declared.plpgsql.as_ref().map(|source| &source.body.text).or(declared.sql.as_ref())
                })
                .cloned(),
        })
    }

    pub(super) fn routines(&self) -> impl Iterator<Item = Routine> {
        self.registry.procedures().iter().filter_map(|registered| self.as_routine(registered))
    }

    pub(super) fn routine(&self, oid: i64) -> Option<Routine> {
        let index = usize::try_from(oid.checked_sub(PROCEDURE_OIDS)?).ok()?;
        self.as_routine(self.registry.procedures().get(index)?)
    }

    /// Returns the CREATE PROCEDURE statement of a routine that has a body.
    pub(super) fn definition(&self, routine: Routine) -> Option<String> {
        if routine.signature.is_none() {
            return Some(format!("CREATE PROCEDURE {} AS {}", routine.name, routine.sql?));
        }

        let catalog = self.registry.catalog();
        let declaration =
            catalog.procedures.iter().find(|declared| declared.name.eq_ignore_ascii_case(&routine.name))?;
        let text = tollgate_schema::ddl::render::procedure_text(catalog, declaration);
        Some(text.trim_end_matches(";\n").replacen("CREATE", "CREATE OR REPLACE", 1) + "\n")
    }

    pub(super) fn user_oid(&self) -> i64 {
        role_oid(self.user(), true)
    }

    /// Returns the visible users and roles. Administrators see all of them. Other users see only themselves
    /// and their own roles.
    pub(super) fn roles(&self) -> Vec<Role> {
        let accounts = self.context.security.accounts();
        let sees_all = self.has_permission(Permission::Admin);
        let user = |name: &str, roles: &[String], is_admin, can_log_in| Role {
            oid: role_oid(name, true),
            name: name.to_string(),
            is_admin,
            can_log_in,
            memberships: roles.iter().map(|role| role_oid(role, false)).collect(),
        };

        let own_roles = self.viewer.caller.privileges().roles();
        let mut all = vec![
            Role { oid: OWNER_OID, ..user(OWNER, &[], false, false) },
            user(self.user(), own_roles, sees_all, true),
        ];

        for (name, other) in accounts.users.iter().filter(|(name, _)| sees_all && *name != self.user()) {
            let is_admin = other.roles.iter().any(|role| is_admin(&accounts, role));
            all.push(user(name, &other.roles, is_admin, !other.disabled));
        }

        for name in accounts.role_names().filter(|name| sees_all || own_roles.iter().any(|role| role == name))
        {
            all.push(Role {
                oid: role_oid(name, false),
                ..user(name, &[], is_admin(&accounts, name), false)
            });
        }

        all
    }
}
