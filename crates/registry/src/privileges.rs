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

/// A kind of things to do. The first six have VoltDB's names; docs/operations/security.md says what each allows.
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

    /// Its own bit, and those of the permissions that come with it.
    fn bits(self) -> u16 {
        use Permission::*;
        let included: &[Permission] = match self {
            Admin => return u16::MAX,
            Sql => &[SqlRead, DefaultProc],
            SqlRead | DefaultProc => &[DefaultProcRead],
            Operate => &[Monitor],
            Review => &[Decisions],
            // A rule can put any column into its reason, so a mask would only make believe.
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

/// What a role is given: `SQLREAD`, `call:ValidateEntry`, `read:FRAUD` or `write:RECHARGE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Grant {
    Permission(Permission),
    /// Of a procedure.
    Call(String),
    /// Of a topic or a stream.
    Read(String),
    /// Of a topic.
    Write(String),
}

impl FromStr for Grant {
    type Err = String;

    fn from_str(text: &str) -> Result<Grant, String> {
        match text.split_once(':').filter(|(_, name)| (1..=256).contains(&name.len())) {
            Some(("call", name)) if !name.starts_with('@') => Ok(Grant::Call(name.into())),
            Some(("read", name)) => Ok(Grant::Read(name.into())),
            Some(("write", name)) => Ok(Grant::Write(name.into())),
            _ => {
                let names = Permission::ALL.map(|permission| permission.to_string());
                let found = names.iter().position(|name| name.eq_ignore_ascii_case(text));
                found.map(|at| Grant::Permission(Permission::ALL[at])).ok_or_else(|| {
                    let names = names.join(", ");
                    format!(
                        "{text:.80} is no grant; there are call:PROCEDURE, read:TOPIC, write:TOPIC, {names}"
                    )
                })
            }
        }
    }
}

impl TryFrom<String> for Grant {
    type Error = String;

    fn try_from(text: String) -> Result<Grant, String> {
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
    /// A cache of the serials of authorized procedures, in slots chosen by procedure ID. Names are compared
    /// only on a procedure's first call, regardless of the number of grants.
    allowed: [AtomicU64; CALL_CACHE_SLOTS],
}

#[inline]
fn is_among(names: &[String], wanted: &str) -> bool {
    names.iter().any(|name| name == wanted || name.eq_ignore_ascii_case(wanted))
}

impl Privileges {
    pub fn new(roles: Vec<String>, grants: impl IntoIterator<Item = Grant>) -> Privileges {
        let mut rights = Privileges { roles, ..Privileges::default() };
        for grant in grants {
            match grant {
                Grant::Permission(permission) => rights.permissions |= permission.bits(),
                Grant::Call(name) => rights.procedures.push(name),
                Grant::Read(name) => rights.readable.push(name),
                Grant::Write(name) => rights.writable.push(name),
            }
        }
        rights
    }

    /// Of everybody, on a node without users.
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

    /// Returns whether these rights include every grant of `other`, including those from `ALLOW` clauses.
    pub fn includes(&self, other: &Privileges, catalog: &Catalog) -> bool {
        let has_all =
            |own: &[String], names: &[String]| own == names || names.iter().all(|name| is_among(own, name));
        let of_topics = catalog.topics.iter().map(|topic| &topic.allow);
        let mut clauses = of_topics.chain(catalog.procedures.iter().map(|procedure| &procedure.allow));
        self.has(Permission::Admin)
            || other.permissions & !self.permissions == 0
                && has_all(&self.procedures, &other.procedures)
                && has_all(&self.readable, &other.readable)
                && has_all(&self.writable, &other.writable)
                && clauses.all(|roles| self.is_allowed(roles) || !other.is_allowed(roles))
    }

    /// `catalog`: that of the procedure's registry.
    #[inline]
    pub fn may_call(&self, catalog: &Catalog, procedure: &RegisteredProcedure) -> bool {
        let place = &self.allowed[usize::from(procedure.id) % self.allowed.len()];
        if place.load(Ordering::Relaxed) == procedure.serial {
            return true;
        }
        let is_granted = self.is_granted(catalog, procedure);
        if is_granted {
            place.store(procedure.serial, Ordering::Relaxed);
        }
        is_granted
    }

    #[cold]
    fn is_granted(&self, catalog: &Catalog, procedure: &RegisteredProcedure) -> bool {
        let name = &procedure.procedure.name;
        self.has(procedure.permission())
            || is_among(&self.procedures, name)
            || (catalog.procedures.iter())
                .any(|declared| self.is_allowed(&declared.allow) && declared.name.eq_ignore_ascii_case(name))
    }

    /// Of a topic or a stream.
    pub fn may_read(&self, catalog: &Catalog, name: &str) -> bool {
        is_among(&self.readable, name)
            || self.by_topic(catalog, name).unwrap_or(self.has(Permission::StreamRead))
    }

    /// `procedure`: the one that the topic's records call, if they do.
    pub fn may_write(&self, catalog: &Catalog, topic: &str, procedure: Option<&RegisteredProcedure>) -> bool {
        let in_general = || match procedure {
            Some(procedure) => self.may_call(catalog, procedure),
            None => self.has(Permission::StreamWrite),
        };
        is_among(&self.writable, topic) || self.by_topic(catalog, topic).unwrap_or_else(in_general)
    }

    /// Whether `ALLOW` keeps him from the rows of a stream, or of a view over it, whatever else he may read.
    pub fn is_kept_from(&self, catalog: &Catalog, table: TableId) -> bool {
        let table = catalog.table(table);
        let name = match &table.kind {
            TableKind::View(view) => &catalog.table(view.source).name,
            _ => &table.name,
        };
        let is_stream = catalog.find(name).is_some_and(|source| catalog.table(source).is_stream());
        is_stream && !self.names_readable(name) && self.by_topic(catalog, name) == Some(false)
    }

    /// Whether a role was given that topic by its name.
    pub fn names_readable(&self, topic: &str) -> bool {
        is_among(&self.readable, topic)
    }

    /// Whether there may be any topic to read, so that consumer groups and schemas are of use.
    pub fn is_consumer(&self, catalog: &Catalog) -> bool {
        self.has(Permission::StreamRead)
            || !self.readable.is_empty()
            || catalog.topics.iter().any(|topic| self.is_allowed(&topic.allow))
    }

    /// A topic with `ALLOW`, and its stream, are only for the roles that it names. `None`: it has none.
    fn by_topic(&self, catalog: &Catalog, name: &str) -> Option<bool> {
        let topic = catalog.topics.iter().filter(|topic| !topic.allow.is_empty()).find(|topic| {
            topic.name.eq_ignore_ascii_case(name)
                || matches!(&topic.source, TopicSource::Stream(stream) if stream.eq_ignore_ascii_case(name))
        })?;
        Some(self.has(Permission::Admin) || self.is_allowed(&topic.allow))
    }

    #[inline]
    fn is_allowed(&self, roles: &[String]) -> bool {
        roles.iter().any(|role| is_among(&self.roles, role))
    }
}
