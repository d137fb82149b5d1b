//! Whom a connection or a request belongs to, and what he may do. Every port asks here, and every refusal is
//! recorded here. It never knows: how he has logged in, how a refusal is worded on the wire.

use super::{
    Security,
    accounts::Identity,
    audit::{Kind, Origin},
    subject,
};
use crate::{calls::schema_change::SchemaRejection, ports::client::ClientIdentity};
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::{
    collections::BTreeSet,
    fmt::Display,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};
use tollgate_procedures::builtin::audit::AuditEvent;
use tollgate_registry::{
    Registry,
    privileges::{Permission, Privileges},
    registry::ProcedureId,
};
use tollgate_rules::{Policy, casework::masking};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    codec::ParamReader,
    mask::Mask,
};

/// An authorization error that states the reason and the required permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PermissionDenied(String);

impl From<PermissionDenied> for SchemaRejection {
    fn from(denial: PermissionDenied) -> SchemaRejection {
        SchemaRejection::Forbidden(denial.0)
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Caller {
    pub(super) security: Arc<Security>,
    /// `None`: nobody has logged in, who may do everything on an open node and nothing on another.
    pub(super) identity: Option<Arc<Identity>>,
    pub origin: Origin,
    pub(super) rights: Arc<Privileges>,
    /// Of the accounts that the rights are from.
    pub(super) edition: i64,
}

/// The audit record of a change in flight. Clones share the record. If the last one is dropped unfinished,
/// because the client disconnected, the change is recorded with an unknown outcome.
#[derive(Clone)]
pub struct ChangeRecord(Arc<PendingChange>);

struct PendingChange {
    caller: Caller,
    subjects: Mutex<Vec<String>>,
}

impl PendingChange {
    fn take_subjects(&self) -> Vec<String> {
        if self.caller.security.is_open() { Vec::new() } else { std::mem::take(&mut *self.subjects.lock()) }
    }

    /// Queues the subjects and returns whether there were any.
    fn record(&self, outcome: &str) -> bool {
        let subjects = self.take_subjects();
        for subject in &subjects {
            self.caller
                .security
                .audit
                .record(self.caller.event(Kind::Change, format!("{outcome}: {subject}")));
        }
        !subjects.is_empty()
    }
}

impl ChangeRecord {
    /// Replaces the description once the effects are known, unless there are none. Each gets its own row.
    pub fn describe(&self, effects: impl FnOnce() -> Vec<String>) {
        if !self.0.caller.security.is_open()
            && let Some(effects) = Some(effects()).filter(|all| !all.is_empty())
        {
            *self.0.subjects.lock() = effects;
        }
    }

    /// Waits for the row, so that a change which is acknowledged is in the trail. Failures cost their caller
    /// nothing, so those that are repeated are counted.
    pub async fn finish(self, is_done: bool) {
        let caller = &self.0.caller;
        if !is_done {
            for subject in self.0.take_subjects() {
                caller.note(Kind::Change, format_args!("failed: {subject}"));
            }
        } else if self.0.record("done") {
            caller.security.audit.flush().await;
        }
    }

    pub async fn around<T, E>(self, change: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let outcome = change.await;
        self.finish(outcome.is_ok()).await;
        outcome
    }
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        self.record("outcome unknown");
    }
}

impl Caller {
    /// The user, if somebody has logged in.
    pub fn name(&self) -> Option<&str> {
        self.identity.as_ref().map(|identity| identity.name.as_str())
    }

    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_deref()
    }

    /// Returns the client identity that a follower sends along with forwarded requests.
    pub fn voucher(&self, address: SocketAddr) -> ClientIdentity {
        let user_id = self.identity().and_then(|identity| identity.user_id);
        ClientIdentity { address, user: self.name().map(str::to_string), user_id }
    }

    pub fn rights(&self) -> &Privileges {
        &self.rights
    }

    /// False: he has not logged in where he has to, or his user is disabled or gone by now.
    pub fn is_admitted(&self) -> bool {
        !Arc::ptr_eq(&self.rights, &self.security.nothing)
    }

    /// Follows changes of users and roles: a connection may last for months.
    #[inline]
    pub fn refresh(&mut self) {
        if self.edition != self.security.edition() {
            (self.edition, self.rights) = self.security.rights_of(self.identity.as_deref());
        }
    }

    /// Returns whether the user has lost a grant, or was disabled or removed, since the last refresh. It
    /// costs one atomic load while the accounts are unchanged.
    #[inline]
    pub fn is_revoked(&self) -> bool {
        if self.edition == self.security.edition() || !self.is_admitted() {
            return false;
        }
        let (_, current) = self.security.rights_of(self.identity());
        Arc::ptr_eq(&current, &self.security.nothing)
            || !current.includes(&self.rights, self.security.router.registry().catalog())
    }

    /// Fails if [`Caller::is_revoked`]. Any request that can wait or run for long calls this before it
    /// writes and before it returns data.
    pub fn check_revoked(&self) -> Result<(), PermissionDenied> {
        if !self.is_revoked() {
            return Ok(());
        }
        self.security.denials.fetch_add(1, Ordering::Relaxed);
        self.note(Kind::Refusal, "continue a request after a revocation");
        let user = self.name().unwrap_or("anonymous clients");
        Err(PermissionDenied(format!(
            "permissions of {user} were revoked while the request was in flight; send it again if it is still allowed"
        )))
    }

    /// Waits until [`Caller::is_revoked`].
    pub async fn revoked(&self) {
        loop {
            let changed = self.security.changed.notified();
            if self.is_revoked() {
                return;
            }
            changed.await;
        }
    }

    /// Who is written down as the author of something. Only an open node takes anybody's word.
    pub fn author(&self, claim: Option<String>) -> Option<String> {
        self.name().map(str::to_string).or(claim)
    }

    pub(super) fn event(&self, kind: Kind, subject: String) -> AuditEvent {
        self.security.audit.event(kind, self.name().unwrap_or_default(), Some(self.origin), subject)
    }

    /// Has an event recorded, if anybody has to log in.
    fn note(&self, kind: Kind, subject: impl Display) {
        if !self.security.is_open() {
            self.security.audit.note(
                kind,
                self.name().unwrap_or_default(),
                Some(self.origin),
                subject.to_string(),
            );
        }
    }

    /// Begins a change that is recorded with its outcome.
    pub fn begin_change(&self, subject: String) -> ChangeRecord {
        ChangeRecord(Arc::new(PendingChange { caller: self.clone(), subjects: Mutex::new(vec![subject]) }))
    }

    /// Records a change of the kind that programs make many of.
    pub fn note_change(&self, subject: impl Display) {
        self.note(Kind::Write, subject);
    }

    /// Records the tables that a call of a bulk loader names in its parameters.
    #[cold]
    pub fn note_bulk_load(&self, parameters: &[u8]) {
        let (false, Ok(mut reader)) = (self.security.is_open(), ParamReader::new(parameters)) else { return };
        // An optional partition key precedes triples of table name, upsert flag and rows.
        let keys = reader.total() % 3;
        let names = std::iter::from_fn(|| reader.next_param().ok()?).skip(keys).step_by(3);
        let names: BTreeSet<_> =
            names.filter_map(|name| name.as_str().map(str::to_ascii_uppercase)).collect();
        let registry = self.security.router.registry();
        for table in registry.catalog().tables.iter().filter(|table| names.contains(&table.name)) {
            self.note_change(format_args!("bulk load into {}", table.name));
        }
    }

    pub fn note_personal_read(&self, source: impl Display) {
        self.note(Kind::PersonalRead, source);
    }

    /// Records a refusal. `action` follows "may not"; `need` follows "that takes".
    #[cold]
    pub fn deny(&self, action: impl Display, need: impl Display) -> PermissionDenied {
        self.security.denials.fetch_add(1, Ordering::Relaxed);
        self.note(Kind::Refusal, &action);
        PermissionDenied(match self.name() {
            Some(user) if !self.is_admitted() => format!("user {user} is disabled or removed"),
            Some(user) => format!("user {user} may not {action}: that takes {need} (docs/operations/security.md)"),
            None => format!("this node has users by now: connect again and log in, to {action}"),
        })
    }

    pub fn require(&self, permission: Permission, action: impl Display) -> Result<(), PermissionDenied> {
        match self.rights.has(permission) {
            true => Ok(()),
            false => Err(self.deny(action, format_args!("a role with {permission}"))),
        }
    }

    pub fn check_call(&self, registry: &Registry, id: ProcedureId) -> Result<(), PermissionDenied> {
        if self.security.is_open() {
            return Ok(());
        }
        let (catalog, registered) = (registry.catalog(), registry.get(id));
        let (name, permission) = (&registered.procedure.name, registered.permission());
        if !self.rights.may_call(catalog, registered) {
            let grant = if name.starts_with('@') { String::new() } else { format!(" or call:{name}") };
            return Err(
                self.deny(format_args!("call {name}"), format_args!("a role with {permission}{grant}"))
            );
        }
        match permission {
            _ if registered.is_audited() => self.note_change(name),
            // Its rows go from the partition to the socket as they are.
            Permission::DefaultProcRead
                if registered
                    .default_of(catalog)
                    .is_some_and(|table| self.mask(catalog, table).is_some()) =>
            {
                let need = "a role with PERSONAL, for it has personal columns; SELECT masks them";
                return Err(self.deny(format_args!("call {name}"), need));
            }
            // Whoever may call these sees everything.
            Permission::Admin => self.note_personal_read(name),
            _ => {}
        }
        Ok(())
    }

    /// Of a stream or a topic.
    pub fn deny_reading(&self, name: &str) -> PermissionDenied {
        let need = format_args!("a role with read:{name:.80}, or with STREAMREAD if its topic has no ALLOW");
        self.deny(format_args!("read {name:.80}"), need)
    }

    /// An answer as he may see it. `mask` hides what is personal in it, and says whether there was anything.
    /// If he sees personal values, the audit trail calls it `source`, followed by its key or id as the masked
    /// answer has that: auditors may see no personal value.
    pub fn view_of(&self, mask: impl FnOnce(&mut Json) -> bool, answer: Json, source: &str) -> Json {
        if self.security.is_open() {
            return answer;
        }
        let mut masked = answer.clone();
        if !mask(&mut masked) || !self.rights.has(Permission::Personal) {
            return masked;
        }
        match masked["key"].as_str().or(masked["id"].as_str()) {
            Some(name) => {
                self.note_personal_read(format_args!("{source} {:.100}", subject::redact(name.to_string())))
            }
            None => self.note_personal_read(source),
        }
        answer
    }

    /// Whether he may ask for an entity of a policy by its key.
    pub fn may_look_up(&self, policy: &Policy, catalog: &Catalog, entity: &str) -> bool {
        self.rights.has(Permission::Personal) || !masking::is_personal_key(policy, catalog, entity)
    }

    /// What hides the personal columns of a table that is about to be read. `None`: it has none, or he may
    /// see them, which is recorded.
    pub fn mask(&self, catalog: &Catalog, table: TableId) -> Option<Mask> {
        let mask = Mask::of(catalog, table)?;
        if !self.rights.has(Permission::Personal) {
            return Some(mask);
        }
        self.note_personal_read(&catalog.table(table).name);
        None
    }
}
