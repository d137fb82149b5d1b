//! Authorization: permissions, grants on individual procedures and topics, and `ALLOW` clauses in DDL. All
//! ports use these checks, so the result does not depend on the protocol or the authentication method.

use crate::registry::RegisteredProcedure;
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    str::FromStr,
    sync::atomic::{AtomicU64, Ordering},
};
use tollgate_schema::catalog::{Catalog, TableId, TableKind, TopicSource};

/// A class of operations that a role can be granted. The first six use VoltDB's names. See
/// `docs/operations/security.md` for what each one allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    Admin,
    AllProc,
    DefaultProc,
    DefaultProcRead,
    Sql,
    SqlRead,
    Monitor,
    Operate,
    Decisions,
    Review,
    Rules,
    StreamRead,
    StreamWrite,
    Personal,
    Audit,
    Backup,
}

impl Permission {
    pub const ALL: [Permission; 16] = {
        use Permission::*;

        [
            Admin,
            AllProc,
            DefaultProc,
            DefaultProcRead,
            Sql,
            SqlRead,
            Monitor,
            Operate,
            Decisions,
            Review,
            Rules,
            StreamRead,
            StreamWrite,
            Personal,
            Audit,
            Backup,
        ]
    };

    /// Returns the bit mask of this permission and all permissions that it implies.
    fn bits(self) -> u16 {
        use Permission::*;

        let included: &[Permission] = match self {
            Admin => return u16::MAX,
            Sql => &[SqlRead, DefaultProc],
            SqlRead | DefaultProc => &[DefaultProcRead],
            Operate => &[Monitor],
            Review => &[Decisions],
            // Rule authors can copy any column into a decision's reason text, so personal data cannot be
            // hidden from them.
            Rules => &[Decisions, Personal],
            _ => &[],
        };

        included.iter().fold(1 << self as u16, |bits, other| bits | other.bits())
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_uppercase())
    }
}

/// A privilege granted to a role, such as `SQLREAD`, `call:ValidateEntry`, `read:FRAUD` or `write:RECHARGE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Grant {
    Permission(Permission),
    /// Allows calling the named procedure.
    Call(String),
    /// Allows reading the named topic or stream.
    Read(String),
    /// Allows writing to the named topic.
    Write(String),
}

/// Text that does not name a grant.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "invalid grant {0:.80}; expected one of call:PROCEDURE, read:TOPIC, write:TOPIC, {names}",
    names = Permission::ALL.map(|permission| permission.to_string()).join(", ")
)]
pub struct InvalidGrant(String);

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Grant, InvalidGrant> {
        match text.split_once(':').filter(|(_, name)| (1..=256).contains(&name.len())) {
            Some(("call", name)) if !name.starts_with('@') => Ok(Grant::Call(name.into())),
            Some(("read", name)) => Ok(Grant::Read(name.into())),
            Some(("write", name)) => Ok(Grant::Write(name.into())),
            _ => {
                let found = Permission::ALL
                    .into_iter()
                    .find(|permission| permission.to_string().eq_ignore_ascii_case(text));
                found.map(Grant::Permission).ok_or_else(|| InvalidGrant(text.to_string()))
            }
        }
    }
}

impl TryFrom<String> for Grant {
    type Error = InvalidGrant;

    fn try_from(text: String) -> Result<Grant, InvalidGrant> {
        text.parse()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> String {
        match grant {
            Grant::Permission(permission) => permission.to_string(),
            Grant::Call(name) => format!("call:{name}"),
            Grant::Read(name) => format!("read:{name}"),
            Grant::Write(name) => format!("write:{name}"),
        }
    }
}

/// The number of procedures whose authorization [`Privileges`] caches.
pub const CALL_CACHE_SLOTS: usize = 32;

/// The combined privileges of a set of roles. The default grants nothing.
#[derive(Debug, Default)]
pub struct Privileges {
    permissions: u16,
    roles: Vec<String>,
    procedures: Vec<String>,
    readable: Vec<String>,
    writable: Vec<String>,
    /// A cache of the procedures that have passed the authorization check. The procedure ID selects a slot,
    /// which holds that procedure's `serial`. A cache hit avoids comparing the procedure's name with every
    /// grant.
    allowed: [AtomicU64; CALL_CACHE_SLOTS],
}

#[inline]
fn contains_name(names: &[String], wanted: &str) -> bool {
    names.iter().any(|name| name == wanted || name.eq_ignore_ascii_case(wanted))
}

impl Privileges {
    /// Combines the grants of the given roles.
    pub fn new(roles: Vec<String>, grants: impl IntoIterator<Item = Grant>) -> Privileges {
        let mut privileges = Privileges { roles, ..Privileges::default() };
        for grant in grants {
            match grant {
                Grant::Permission(permission) => privileges.permissions |= permission.bits(),
                Grant::Call(name) => privileges.procedures.push(name),
                Grant::Read(name) => privileges.readable.push(name),
                Grant::Write(name) => privileges.writable.push(name),
            }
        }

        privileges
    }

    /// Returns unrestricted privileges, which every client has when authentication is disabled.
    pub fn all() -> Privileges {
        Privileges::new(Vec::new(), [Grant::Permission(Permission::Admin)])
    }

    pub fn roles(&self) -> &[String] {
        &self.roles
    }

    #[inline]
    pub fn has(&self, permission: Permission) -> bool {
        self.permissions & 1 << permission as u16 != 0
    }

    /// Returns whether these privileges include every grant of `other`, including those from `ALLOW` clauses.
    pub fn includes(&self, other: &Privileges, catalog: &Catalog) -> bool {
        let has_all = |granted: &[String], names: &[String]| {
            granted == names || names.iter().all(|name| contains_name(granted, name))
        };
        let topic_clauses = catalog.topics.iter().map(|topic| &topic.allow);
        let mut clauses = topic_clauses.chain(catalog.procedures.iter().map(|procedure| &procedure.allow));

        self.has(Permission::Admin)
            || other.permissions & !self.permissions == 0
                && has_all(&self.procedures, &other.procedures)
                && has_all(&self.readable, &other.readable)
                && has_all(&self.writable, &other.writable)
                && clauses.all(|roles| self.has_any_role(roles) || !other.has_any_role(roles))
    }

    /// Returns whether `procedure` may be called. `catalog` must come from the procedure's registry.
    #[inline]
    pub fn may_call(&self, catalog: &Catalog, procedure: &RegisteredProcedure) -> bool {
        let slot = &self.allowed[usize::from(procedure.id) % self.allowed.len()];
        if slot.load(Ordering::Relaxed) == procedure.serial {
            return true;
        }

        let is_granted = self.is_granted(catalog, procedure);
        if is_granted {
            slot.store(procedure.serial, Ordering::Relaxed);
        }

        is_granted
    }

    #[cold]
    fn is_granted(&self, catalog: &Catalog, procedure: &RegisteredProcedure) -> bool {
        let name = &procedure.procedure.name;
        self.has(procedure.permission())
            || contains_name(&self.procedures, name)
            || (catalog.procedures.iter()).any(|declared| {
                self.has_any_role(&declared.allow) && declared.name.eq_ignore_ascii_case(name)
            })
    }

    /// Returns whether the named topic or stream may be read.
    pub fn may_read(&self, catalog: &Catalog, name: &str) -> bool {
        contains_name(&self.readable, name)
            || self.check_allow_clause(catalog, name).unwrap_or(self.has(Permission::StreamRead))
    }

    /// Returns whether `topic` may be written to. `procedure` is the procedure that its records invoke, if
    /// any.
    pub fn may_write(&self, catalog: &Catalog, topic: &str, procedure: Option<&RegisteredProcedure>) -> bool {
        let by_permission = || match procedure {
            Some(procedure) => self.may_call(catalog, procedure),
            None => self.has(Permission::StreamWrite),
        };
        contains_name(&self.writable, topic)
            || self.check_allow_clause(catalog, topic).unwrap_or_else(by_permission)
    }

    /// Returns whether an `ALLOW` clause denies access to a stream or to a view over it. Such a clause
    /// overrides general read permissions.
    pub fn is_denied_by_allow_clause(&self, catalog: &Catalog, table: TableId) -> bool {
        let table = catalog.table(table);
        let name = match &table.kind {
            TableKind::View(view) => &catalog.table(view.source).name,
            _ => &table.name,
        };
        let is_stream = catalog.find(name).is_some_and(|source| catalog.table(source).is_stream());
        is_stream && !self.has_read_grant(name) && self.check_allow_clause(catalog, name) == Some(false)
    }

    /// Returns whether there is an explicit `read:` grant for `topic`.
    pub fn has_read_grant(&self, topic: &str) -> bool {
        contains_name(&self.readable, topic)
    }

    /// Returns whether any topic is readable, which is required to use consumer groups and schemas.
    pub fn is_consumer(&self, catalog: &Catalog) -> bool {
        self.has(Permission::StreamRead)
            || !self.readable.is_empty()
            || catalog.topics.iter().any(|topic| self.has_any_role(&topic.allow))
    }

    /// Returns whether the `ALLOW` clause of a topic, or of a stream's topic, grants access. Returns `None`
    /// if there is no such clause.
    fn check_allow_clause(&self, catalog: &Catalog, name: &str) -> Option<bool> {
        let topic = catalog.topics.iter().filter(|topic| !topic.allow.is_empty()).find(|topic| {
            topic.name.eq_ignore_ascii_case(name)
                || matches!(&topic.source, TopicSource::Stream(stream) if stream.eq_ignore_ascii_case(name))
        })?;
        Some(self.has(Permission::Admin) || self.has_any_role(&topic.allow))
    }

    #[inline]
    fn has_any_role(&self, roles: &[String]) -> bool {
        roles.iter().any(|role| contains_name(&self.roles, role))
    }
}
