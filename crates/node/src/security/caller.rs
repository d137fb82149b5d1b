//! Authorization for connections and requests. Every protocol checks permissions through [`Caller`], which
//! also records denials in the audit log.

use super::{
    Security,
    accounts::Identity,
    api_key,
    audit::{Kind, Origin},
    backlog::Duplicates,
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
    registry::{ProcedureId, RegisteredProcedure},
};
use tollgate_rules::{
    Policy,
    masking::{self, has_personal_features},
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    codec::ParamReader,
    mask::{Mask, PersonalReads},
    task::TaskDef,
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

/// The identity and privileges of a client. Cheap to clone.
#[derive(Clone)]
pub struct Caller {
    pub(super) security: Arc<Security>,
    /// `None` for an anonymous client, which has all privileges if authentication is disabled and none
    /// otherwise.
    pub(super) identity: Option<Arc<Identity>>,
    pub origin: Origin,
    pub(super) privileges: Arc<Privileges>,
    /// The generation of the accounts from which the privileges were computed.
    pub(super) generation: i64,
    pub(super) read_counters: Arc<Mutex<Vec<ReadCounter>>>,
}

/// The audit counter for a caller's reads of personal data through one procedure.
pub(super) struct ReadCounter {
    procedure_serial: u64,
    duplicates: Arc<Duplicates>,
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
        if self.caller.security.is_auth_disabled() {
            Vec::new()
        } else {
            std::mem::take(&mut *self.subjects.lock())
        }
    }

    /// Queues the subjects and returns whether there were any.
    fn record(&self, outcome: &str) -> bool {
        let subjects = self.take_subjects();
        for subject in &subjects {
            let event = self.caller.event(Kind::Change, format!("{outcome}: {subject}"));
            self.caller.security.audit.record(event);
        }

        !subjects.is_empty()
    }
}

impl ChangeRecord {
    /// Replaces the change's description with its actual effects, one audit row each. If `effects` returns an
    /// empty list, the original description is kept.
    pub fn describe(&self, effects: impl FnOnce() -> Vec<String>) {
        if self.0.caller.security.is_auth_disabled() {
            return;
        }

        let effects = effects();
        if !effects.is_empty() {
            *self.0.subjects.lock() = effects;
        }
    }

    /// Records the outcome. On success, waits for the audit row, so that an acknowledged change is in the
    /// audit log. Failures are cheap to provoke, so they are deduplicated.
    pub async fn finish(self, succeeded: bool) {
        let caller = &self.0.caller;
        if !succeeded {
            for subject in self.0.take_subjects() {
                caller.audit(Kind::Change, format_args!("failed: {subject}"));
            }
        } else if self.0.record("done") {
            caller.security.audit.flush().await;
        }
    }

    /// Runs `change` and records its outcome.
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
    /// Returns the user name, or `None` for an anonymous client.
    pub fn name(&self) -> Option<&str> {
        self.identity.as_ref().map(|identity| identity.name.as_str())
    }

    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_deref()
    }

    /// Returns the client identity that a follower sends along with forwarded requests.
    pub fn client_identity(&self, address: SocketAddr) -> ClientIdentity {
        let user_id = self.identity().and_then(|identity| identity.user_id);
        ClientIdentity { address, user: self.name().map(str::to_string), user_id }
    }

    pub fn privileges(&self) -> &Privileges {
        &self.privileges
    }

    /// Returns `false` if a required login is missing, or if the user is disabled or removed.
    pub fn is_admitted(&self) -> bool {
        // Compare pointers, because an admitted user without roles has empty privileges too.
        !Arc::ptr_eq(&self.privileges, &self.security.no_privileges)
    }

    /// Reloads the privileges if users or roles have changed. A connection can stay open for months.
    #[inline]
    pub fn refresh(&mut self) {
        if self.generation != self.security.generation() {
            (self.generation, self.privileges) = self.security.privileges_of(self.identity.as_deref());
        }
    }

    /// Returns whether the user has lost a grant, or was disabled or removed, since the last refresh. It
    /// costs one atomic load while the accounts are unchanged.
    #[inline]
    pub fn is_revoked(&self) -> bool {
        if self.generation == self.security.generation() || !self.is_admitted() {
            return false;
        }

        let (_, current) = self.security.privileges_of(self.identity());
        Arc::ptr_eq(&current, &self.security.no_privileges)
            || !current.includes(&self.privileges, self.security.router.registry().catalog())
    }

    /// Fails if [`Caller::is_revoked`]. Any request that can wait or run for long calls this before it
    /// writes and before it returns data.
    pub fn check_revoked(&self) -> Result<(), PermissionDenied> {
        if !self.is_revoked() {
            return Ok(());
        }

        self.security.denials.fetch_add(1, Ordering::Relaxed);
        self.audit(Kind::Refusal, "continue a request after a revocation");
        let user = self.name().unwrap_or("anonymous clients");

        Err(PermissionDenied(format!(
            "permissions of {user} were revoked while the request was in flight; send it again if it is \
             still allowed"
        )))
    }

    /// Waits until [`Caller::is_revoked`].
    pub async fn revoked(&self) {
        loop {
            // Subscribe before the check, so that a change in between is not missed.
            let changed = self.security.changed.notified();
            if self.is_revoked() {
                return;
            }
            changed.await;
        }
    }

    /// Returns the name to record as an author. The client's `claim` is used only if authentication is
    /// disabled.
    pub fn author(&self, claim: Option<String>) -> Option<String> {
        self.name().map(str::to_string).or(claim)
    }

    pub(super) fn event(&self, kind: Kind, subject: String) -> AuditEvent {
        self.security.audit.event(kind, self.name().unwrap_or_default(), Some(self.origin), subject)
    }

    /// Records an audit event if authentication is enabled.
    fn audit(&self, kind: Kind, subject: impl Display) {
        if !self.security.is_auth_disabled() {
            self.security.audit.record_or_count(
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

    /// Records a routine data write in the audit log, with deduplication.
    pub fn audit_write(&self, subject: impl Display) {
        self.audit(Kind::Write, subject);
    }

    /// Records the target tables of a bulk load call in the audit log.
    #[cold]
    pub fn audit_bulk_load(&self, parameters: &[u8]) {
        if self.security.is_auth_disabled() {
            return;
        }
        let Ok(mut reader) = ParamReader::new(parameters) else { return };

        // An optional partition key precedes triples of table name, upsert flag and rows.
        let keys = reader.total() % 3;
        let names = std::iter::from_fn(|| reader.next_param().ok()?).skip(keys).step_by(3);
        let names: BTreeSet<_> =
            names.filter_map(|name| name.as_str().map(str::to_ascii_uppercase)).collect();
        let registry = self.security.router.registry();

        for table in registry.catalog().tables.iter().filter(|table| names.contains(&table.name)) {
            self.audit_write(format_args!("bulk load into {}", table.name));
        }
    }

    /// Records a read of data that has no schema to mark it as personal, such as dead letters.
    pub fn audit_personal_read(&self, source: impl Display) {
        self.audit(Kind::PersonalRead, source);
    }

    /// Records the personal columns that a plan reads, if there are any.
    pub fn audit_reads(&self, reads: &PersonalReads) {
        if !reads.is_empty() {
            self.audit_personal_read(reads);
        }
    }

    /// Records the calls that the caller makes by writing to `topic`.
    pub fn audit_topic_call(&self, called: &RegisteredProcedure, topic: &str) {
        if !self.security.is_auth_disabled() {
            let user = self.name().unwrap_or_default();
            self.security.audit.record_call(user, Some(self.origin), called, Some(("topic", topic)));
        }
    }

    /// Records a denial and returns its error, which reads "may not `action`: requires `need`".
    #[cold]
    pub fn deny(&self, action: impl Display, need: impl Display) -> PermissionDenied {
        self.security.denials.fetch_add(1, Ordering::Relaxed);
        self.audit(Kind::Refusal, &action);
        PermissionDenied(match self.name() {
            Some(key) if !self.is_admitted() && self.is_api_key() => {
                format!("{key} is revoked or has expired")
            }
            Some(user) if !self.is_admitted() => format!("user {user} is disabled or removed"),
            Some(user) => {
                format!("user {user} may not {action}: requires {need} (see docs/operations/security.md)")
            }
            None => format!("authentication is now enabled; reconnect and log in to {action}"),
        })
    }

    /// Fails unless the caller has `permission`. `action` is a verb phrase for the error message.
    pub fn require(&self, permission: Permission, action: impl Display) -> Result<(), PermissionDenied> {
        if self.privileges.has(permission) {
            Ok(())
        } else {
            Err(self.deny(action, format_args!("a role with {permission}")))
        }
    }

    fn is_api_key(&self) -> bool {
        self.name().is_some_and(|name| name.starts_with(api_key::USER_PREFIX))
    }

    /// Fails if the caller is an API key. A key must not create credentials that outlive its revocation.
    pub(super) fn require_user(&self, action: &str) -> Result<(), PermissionDenied> {
        if self.is_api_key() { Err(self.deny(action, "a user login instead of an API key")) } else { Ok(()) }
    }

    /// Fails if an API key changes the roles that the schema declares, or determines what a task does as a
    /// user. Either would outlive the key. A key may disable or drop such a task.
    pub fn check_schema_change(&self, before: &Catalog, after: &Catalog) -> Result<(), PermissionDenied> {
        if before.roles != after.roles {
            self.require_user("create, change or drop roles")?;
        }

        for task in &after.tasks {
            let Some(user) = &task.user else { continue };
            let is_same_task = before
                .tasks
                .iter()
                .any(|old| *task == TaskDef { is_enabled: old.is_enabled && task.is_enabled, ..old.clone() });
            let [old_code, new_code] = [before, after].map(|catalog| {
                let mut declared = catalog.procedures.iter();
                let found = declared.find(|found| found.name.eq_ignore_ascii_case(&task.procedure));
                found.map(|found| (&found.sql, &found.plpgsql))
            });

            if !is_same_task || old_code != new_code {
                self.require_user(&format!("make task {} run as user {user}", task.name))?;
            }
        }

        Ok(())
    }

    /// Returns whether the caller counts as a second person for a proposal by `proposer`. One person can hold
    /// several API keys, and the creator of a key has seen its secret.
    pub fn may_approve(&self, proposer: &str) -> bool {
        let creator = self.security.accounts().api_key(proposer).map(|key| key.created_by.to_lowercase());
        !self.is_api_key() && (creator.is_none() || creator != self.name().map(str::to_lowercase))
    }

    /// Fails unless the caller may call the procedure. Records audited calls.
    pub fn check_call(&self, registry: &Registry, id: ProcedureId) -> Result<(), PermissionDenied> {
        if self.security.is_auth_disabled() {
            return Ok(());
        }

        let catalog = registry.catalog();
        let registered = registry.get(id);
        let name = &registered.procedure.name;
        let permission = registered.permission();
        if !self.privileges.may_call(catalog, registered) {
            let grant = if name.starts_with('@') { String::new() } else { format!(" or call:{name}") };
            return Err(
                self.deny(format_args!("call {name}"), format_args!("a role with {permission}{grant}"))
            );
        }

        if registered.personal_reads.is_some() && !self.privileges.has(Permission::Personal) {
            self.check_unmaskable(catalog, registered)?;
        }

        self.audit_call(registered);
        Ok(())
    }

    /// Records a call. Policies and compiled procedures are the application's regular traffic, so their
    /// repeated reads are counted without the lock that all connections share.
    #[inline]
    fn audit_call(&self, called: &RegisteredProcedure) {
        let record = || {
            self.security.audit.record_call(self.name().unwrap_or_default(), Some(self.origin), called, None)
        };
        if called.personal_reads.is_none() || called.is_audited() {
            record();
            return;
        }

        let procedure_serial = called.serial;
        let mut counters = self.read_counters.lock();
        let counter = counters.iter().find(|counter| counter.procedure_serial == procedure_serial);
        if !counter.is_some_and(|counter| counter.duplicates.count()) {
            counters.retain(|counter| counter.duplicates.is_open());
            counters.extend(record().map(|duplicates| ReadCounter { procedure_serial, duplicates }));
        }
    }

    /// Fails for the generated procedures that return personal data, because results cannot be masked. The
    /// author of any other procedure has chosen what it returns.
    fn check_unmaskable(
        &self,
        catalog: &Catalog,
        called: &RegisteredProcedure,
    ) -> Result<(), PermissionDenied> {
        let need = if called.dry_run_policy().is_some_and(|policy| has_personal_features(policy, catalog)) {
            "a role with PERSONAL because the policy's features derive from personal columns"
        } else if called.permission() == Permission::DefaultProcRead {
            "a role with PERSONAL because the table has personal columns; use SELECT to read masked values"
        } else {
            return Ok(());
        };

        Err(self.deny(format_args!("call {}", called.procedure.name), need))
    }

    /// Records and returns a denial for reading the stream or topic `name`.
    pub fn deny_reading(&self, name: &str) -> PermissionDenied {
        let need = format_args!("a role with read:{name:.80}, or with STREAMREAD if its topic has no ALLOW");
        self.deny(format_args!("read {name:.80}"), need)
    }

    /// Returns `response`, masked unless the caller may see personal data. `mask` hides the personal values
    /// and returns whether there were any.
    ///
    /// An unmasked read is audited as `source` followed by the key or ID. These are taken from the masked
    /// response, because auditors must not see personal values.
    pub fn mask_response(&self, mask: impl FnOnce(&mut Json) -> bool, response: Json, source: &str) -> Json {
        if self.security.is_auth_disabled() {
            return response;
        }

        // Mask even for a privileged caller, to learn whether the read has to be audited.
        let mut masked = response.clone();
        if !mask(&mut masked) || !self.privileges.has(Permission::Personal) {
            return masked;
        }

        match masked["key"].as_str().or(masked["id"].as_str()) {
            Some(name) => self
                .audit_personal_read(format_args!("{source} {:.100}", tollgate_schema::redact::text(name))),
            None => self.audit_personal_read(source),
        }

        response
    }

    /// Returns whether the caller may look up `entity` by its key.
    pub fn may_look_up(&self, policy: &Policy, catalog: &Catalog, entity: &str) -> bool {
        self.privileges.has(Permission::Personal) || !masking::is_personal_key(policy, catalog, entity)
    }

    /// Returns the mask to apply when reading `table`. Returns `None` if the table has no personal columns,
    /// or if the caller may see them, in which case the read is audited.
    pub fn mask(&self, catalog: &Catalog, table: TableId) -> Option<Mask> {
        let mask = Mask::for_table(catalog, table)?;
        if !self.privileges.has(Permission::Personal) {
            return Some(mask);
        }

        self.audit_reads(&PersonalReads::of_table(catalog, table));
        None
    }
}
