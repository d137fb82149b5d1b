//! Call routing and admission control: resolves procedure names, picks the target partition and decides
//! whether a call may run.
//!
//! Every front end uses the router, so limits are enforced in one place, before a call reaches the state
//! machine. It runs on the network threads.

use super::admission::{AdmissionControl, WhenBusy};
use crate::ports::log_throttle::ThrottledLog;
use crate::runtime::{
    backpressure::Backpressure,
    executors::{ExecutorStopped, Executors},
    mailbox::RunOn,
};
use parking_lot::RwLock;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};
use tollgate_engine::{
    call::{Batch, Call, PartitionId, Target},
    memory_budget::MemoryBudget,
    submission::Submission,
};
use tollgate_procedures::{
    Kind, Procedure,
    parameter::{ParameterError, partition_of},
};
use tollgate_registry::{
    Registry, SharedRegistry,
    registry::{self, ProcedureId},
};
use tollgate_rules::{
    Policy,
    formats::{json_event::MessageError, tokens::TokenKey},
};
use tollgate_schema::{
    codec::{ParamReader, RawParam},
    ring::Ring,
};

/// The reason a call was not admitted.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AdmissionError {
    /// `hint` suggests a similar name and is appended to the message. It is empty if there is no close match.
    #[error("Procedure {name} was not found{hint}")]
    UnknownProcedure { name: String, hint: String },
    /// The procedure is declared in a schema but cannot run here, for the given reason.
    #[error("{0}")]
    DeclaredOnly(String),
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    #[error("{0} is a directed procedure; use an all-partition call or specify a partition")]
    NeedsDestination(String),
    #[error("partition {0} does not exist")]
    NoSuchPartition(i32),
    #[error("Server is paused and is available in read-only mode - please try again later. ({0})")]
    WritesRefused(String),
    #[error("partition {0} has no leader on this node; please try again")]
    NoLeader(PartitionId),
    #[error("cannot read the stream: {0}")]
    Unreadable(tollgate_storage::tier::DiskError),
    #[error("the server is busy; please try again")]
    Busy,
    #[error("the server is shutting down")]
    Stopping,
}

impl From<ExecutorStopped> for AdmissionError {
    fn from(_: ExecutorStopped) -> AdmissionError {
        AdmissionError::Stopping
    }
}

/// Maximum number of characters of an unknown procedure name that an error message includes.
pub const NAME_CHARS_SHOWN: usize = 100;

/// Resolves and admits the calls of every front end, and hands them to their executors.
pub struct CallRouter {
    registry: Arc<SharedRegistry>,
    ring: Arc<Ring>,
    executors: Executors,
    pub admission: AdmissionControl,
    pub backpressure: Arc<Backpressure>,
    /// The reason writes are currently rejected, if any.
    writes_refused: RwLock<Option<String>>,
    /// The reason that this node's time is unfit for writes, if any.
    time_fault: RwLock<Option<String>>,
    refusing: AtomicBool,
    /// Whether an operator has paused writes.
    paused: AtomicBool,
    stopping: AtomicBool,
    round_robin: AtomicUsize,
    /// An upper bound on the arrival time of the latest client call, in [`Batch::received_us`] units.
    last_call_us: AtomicU64,
    erasure_epoch: AtomicU64,
    token_key: OnceLock<TokenKey>,
    misspelling_logs: RwLock<std::collections::BTreeMap<String, ThrottledLog>>,
}

impl CallRouter {
    pub fn new(registry: Arc<SharedRegistry>, ring: Arc<Ring>, executors: Executors) -> CallRouter {
        CallRouter {
            registry,
            ring,
            admission: AdmissionControl::new(executors.clone()),
            executors,
            backpressure: Arc::default(),
            writes_refused: RwLock::new(None),
            time_fault: RwLock::new(None),
            refusing: AtomicBool::new(false),
            paused: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            round_robin: AtomicUsize::new(0),
            last_call_us: AtomicU64::new(0),
            erasure_epoch: AtomicU64::new(0),
            token_key: OnceLock::new(),
            misspelling_logs: RwLock::default(),
        }
    }

    /// Returns the current registry of procedures and tables.
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.get_owned()
    }

    /// Returns a handle to the registry that reflects later schema changes.
    pub fn shared_registry(&self) -> Arc<SharedRegistry> {
        self.registry.clone()
    }

    /// Returns the hash ring that maps keys to partitions.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Returns a shared handle to the hash ring.
    pub fn shared_ring(&self) -> Arc<Ring> {
        self.ring.clone()
    }

    /// Resolves the name of a client-callable procedure and checks that it may run now.
    #[inline]
    pub fn admit(&self, name: &str) -> Result<ProcedureId, AdmissionError> {
        let registry = self.registry.get();
        let found = registry.find(name).filter(|&id| !registry.get(id).procedure.internal);
        self.admit_id(found.ok_or_else(|| self.unknown(name))?)
    }

    #[cold]
    fn unknown(&self, name: &str) -> AdmissionError {
        let registry = self.registry.get();
        if let Some(reason) = registry.unavailable_reason(name) {
            return AdmissionError::DeclaredOnly(reason);
        }

        // The client controls the length of the name, so truncate it.
        let shown = name.chars().take(NAME_CHARS_SHOWN).collect();
        AdmissionError::UnknownProcedure { name: shown, hint: registry.did_you_mean(name) }
    }

    /// Returns the ID of the system procedure `name`.
    ///
    /// # Panics
    ///
    /// Panics if the procedure does not exist.
    pub fn system_procedure(&self, name: &str) -> ProcedureId {
        self.registry.get().find(name).expect("system procedures are always registered")
    }

    /// Returns the procedure, unless it writes while an operator has paused writes, or writes or evaluates
    /// rules while the time is wrong.
    #[inline]
    pub fn admit_id(&self, id: ProcedureId) -> Result<ProcedureId, AdmissionError> {
        if self.is_refusing()
            && let Some(reason) = self.refusal(id)
        {
            return Err(AdmissionError::WritesRefused(reason));
        }

        Ok(id)
    }

    #[cold]
    fn refusal(&self, id: ProcedureId) -> Option<String> {
        let registry = self.registry.get();
        let registered = registry.get(id);
        let writes = !registered.procedure.read_only;
        if writes && self.is_paused() {
            return Some("paused by an operator".to_string());
        }

        self.time_fault.read().clone().filter(|_| writes || registered.dry_run_policy().is_some())
    }

    /// Returns the value of [`Batch::shortage`] for calls that are admitted now.
    #[inline]
    pub fn shortage(&self) -> Option<Arc<str>> {
        // The flag keeps the lock off the hot path.
        if self.is_refusing() { self.writes_refused.read().as_deref().map(Arc::from) } else { None }
    }

    /// Returns the memory that writes other than decisions may still take.
    pub fn memory_budget(&self) -> &MemoryBudget {
        self.executors.memory_budget()
    }

    /// Starts rejecting writes with `reason`, or stops doing so if it is `None`.
    pub fn refuse_writes(&self, reason: Option<String>) {
        *self.writes_refused.write() = reason;
        self.update_refusing();
    }

    /// Pauses or resumes writes on behalf of an operator. This is independent of `refuse_writes`.
    pub fn pause(&self, pause: bool) {
        self.paused.store(pause, Ordering::Relaxed);
        self.update_refusing();
    }

    /// Rejects writes as a pause does while there is a `reason`, because they would get a wrong timestamp.
    pub fn set_time_fault(&self, reason: Option<String>) {
        *self.time_fault.write() = reason;
        self.update_refusing();
    }

    fn update_refusing(&self) {
        // The exclusive lock orders concurrent updates, so that the last one sees every cause.
        let refused = self.writes_refused.write();
        let is_refusing = refused.is_some() || self.is_paused() || self.time_fault.read().is_some();
        self.refusing.store(is_refusing, Ordering::Relaxed);
    }

    /// Returns whether an operator has paused writes.
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    /// Returns whether writes are rejected, because of a pause, a time fault or a resource shortage.
    #[inline]
    pub fn is_refusing(&self) -> bool {
        self.refusing.load(Ordering::Relaxed)
    }

    /// Returns the reason set by `refuse_writes`, if any.
    pub fn writes_refused(&self) -> Option<String> {
        self.writes_refused.read().clone()
    }

    /// Marks the node as shutting down, so that front ends reject new calls.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Returns a number that increases after an erasure has overwritten stream rows. Copies that were read
    /// before then must be discarded.
    pub fn erasure_epoch(&self) -> u64 {
        self.erasure_epoch.load(Ordering::Acquire)
    }

    pub fn advance_erasure_epoch(&self) {
        self.erasure_epoch.fetch_add(1, Ordering::Release);
    }

    /// Returns the database's data key. A leader has it before it serves, if its token key is the right one.
    pub fn token_key(&self) -> Option<&TokenKey> {
        self.token_key.get()
    }

    /// Sets the data key, which must be committed, because later calls have no effect.
    pub fn set_token_key(&self, key: TokenKey) {
        self.registry.get().set_token_key(self.token_key.get_or_init(|| key));
    }

    /// Logs that an event had a misspelled field. The rate is limited for each policy.
    pub fn log_misspelling(&self, policy: &Policy, warning: &MessageError) {
        let policy = &policy.id.full_name;
        let now_us = tollgate_sys::clock::stopwatch_us();
        let due = self.misspelling_logs.write().entry(policy.clone()).or_default().try_acquire(now_us);
        if let Some(suppressed) = due {
            let warning = warning.to_string();
            tracing::warn!(%policy, suppressed, "ignored a field of an event: {}", warning.escape_default());
        }
    }

    /// Computes a policy's inputs, and converts numbers to tokens. Returns `None` if nothing changes.
    ///
    /// Call this exactly once, and before [`CallRouter::target`], because it can change the partitioning key.
    #[inline]
    pub fn prepare(
        &self,
        procedure: &Procedure,
        policy: Option<&Policy>,
        parameters: &[u8],
    ) -> Result<Option<Vec<u8>>, ParameterError> {
        let catalog = || self.registry.get().catalog().clone();
        registry::prepare(procedure, policy, self.token_key(), catalog, parameters)
    }

    /// Like `prepare`, but looks up the procedure by ID.
    pub fn prepare_for(&self, id: ProcedureId, parameters: &[u8]) -> Result<Option<Vec<u8>>, ParameterError> {
        let registry = self.registry.get();
        let registered = registry.get(id);
        self.prepare(&registered.procedure, registered.policy.as_deref(), parameters)
    }

    /// Returns the target partition of a call. `destination` is the partition that the caller specified, if
    /// any.
    #[inline]
    pub fn target(
        &self,
        id: ProcedureId,
        parameters: &[u8],
        destination: Option<i32>,
    ) -> Result<Target, AdmissionError> {
        self.target_of(&self.registry.get().get(id).procedure, parameters, destination)
    }

    /// Like `target`, but skips the registry lookup.
    #[inline(always)]
    pub fn target_of(
        &self,
        procedure: &Procedure,
        parameters: &[u8],
        destination: Option<i32>,
    ) -> Result<Target, AdmissionError> {
        // Fast path: the first parameter is usually an integer partition key.
        if let Kind::Single { parameter: 0 } = procedure.kind
            && procedure.routed_parameters()[0].column_type.is_integer()
            && let Some(key) = ParamReader::new(parameters).ok().and_then(|mut reader| reader.take_integer())
        {
            return Ok(Target::Partition(self.ring.partition_of_int(key)));
        }

        self.target_of_any(procedure, parameters, destination)
    }

    fn target_of_any(
        &self,
        procedure: &Procedure,
        parameters: &[u8],
        destination: Option<i32>,
    ) -> Result<Target, AdmissionError> {
        match procedure.kind {
            Kind::Single { parameter } => {
                Ok(Target::Partition(self.partition_by(procedure, parameter, parameters)?))
            }
            Kind::Directed => {
                let number =
                    destination.ok_or_else(|| AdmissionError::NeedsDestination(procedure.name.clone()))?;
                let partition = u16::try_from(number).ok().filter(|&id| id < self.ring.partitions());
                partition.map(Target::Partition).ok_or(AdmissionError::NoSuchPartition(number))
            }
            Kind::Anywhere => {
                let counter = self.round_robin.fetch_add(1, Ordering::Relaxed);
                Ok(Target::Partition((counter % usize::from(self.ring.partitions())) as u16))
            }
            Kind::Multi => Ok(Target::All),
        }
    }

    /// Returns the partition that the parameter at `position` hashes to.
    pub fn partition_by(
        &self,
        procedure: &Procedure,
        position: usize,
        parameters: &[u8],
    ) -> Result<PartitionId, ParameterError> {
        let key = &procedure.routed_parameters()[position];
        let mut reader = ParamReader::new(parameters)?;
        for _ in 0..position {
            reader.next_param()?;
        }

        let Some(raw) = reader.next_param()? else {
            return Err(ParameterError::count(&procedure.name, procedure.parameters.len(), reader.total()));
        };
        let raw =
            if raw == RawParam::Omitted { resolve_omitted(procedure, position, parameters)? } else { raw };
        partition_of(&self.ring, key.column_type, &raw)
            .map_err(|reason| ParameterError::value(&key.name, position, reason))
    }

    /// Returns whether a client has called a procedure since `time_us`, give or take a millisecond.
    pub(super) fn has_calls_since(&self, time_us: u64) -> bool {
        self.last_call_us.load(Ordering::Relaxed) > time_us
    }

    fn record_arrival(&self, batch: &Batch) {
        // All network threads share the value, so it is written at most once per interval.
        const INTERVAL_US: u64 = 1_000;

        let is_client_call = |call: &Call| !self.registry.get().get(call.procedure).procedure.internal;
        if !self.has_calls_since(batch.received_us) && batch.calls.first().is_some_and(is_client_call) {
            self.last_call_us.fetch_max(batch.received_us + INTERVAL_US, Ordering::Relaxed);
        }
    }

    /// Submits a batch to the executors, subject to [admission control](super::admission).
    pub async fn submit(
        &self,
        mut batch: Batch,
        run_on: RunOn,
        mut when_busy: WhenBusy,
    ) -> Result<(), AdmissionError> {
        self.record_arrival(&batch);

        // Rejecting a request that has partly committed would make its outcome unknown.
        if super::forwarded::has_committed() {
            when_busy = WhenBusy::Proceed;
        }

        let give_up_at = when_busy.give_up_at(self.backpressure.delay_max());
        if self.backpressure.is_active()
            && batch.calls.iter().any(|call| !self.registry.get().get(call.procedure).procedure.read_only)
        {
            // Boxing keeps this rare wait out of the future of every submission.
            Box::pin(self.admission.wait_until(give_up_at, self.backpressure.admit_write())).await?;
        }

        if let Some(request) = super::forwarded::current() {
            request.intercept(self, &mut batch);
            if batch.calls.is_empty() {
                return Ok(());
            }
        }

        let mut calls = Submission::new(batch, &self.registry.get(), &self.ring, self.executors.is_tiered());
        calls.needs_executor |= run_on != RunOn::NetThread;
        self.admission.submit(calls, &self.registry, run_on, when_busy, give_up_at).await
    }
}

/// Returns the value to use for an omitted parameter, which is that of the first parameter with the same
/// name.
#[cold]
fn resolve_omitted<'a>(
    procedure: &Procedure,
    omitted: usize,
    parameters: &'a [u8],
) -> Result<RawParam<'a>, ParameterError> {
    let name = &procedure.routed_parameters()[omitted].name;
    let first = procedure.parameters.iter().position(|parameter| parameter.name == *name).unwrap_or(omitted);
    let value = ParamReader::new(parameters)?.nth(first).transpose()?;
    Ok(value.unwrap_or(RawParam::Omitted))
}
