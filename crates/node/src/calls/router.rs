//! The door of the server: which procedure a name means, where a call runs, whether it may come in now. Every
//! front end goes through here, so that overload and limits are refused in one place, before the state
//! machine.
//!
//! Runs on: net threads. It never knows: a protocol.

use crate::runtime::{
    executor::Input,
    executors::{ExecutorStopped, Executors},
    mailbox::RunOn,
};
use parking_lot::RwLock;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};
use tokio::sync::Semaphore;
use tollgate_config::limits;
use tollgate_engine::call::{Batch, Call, PartitionId, Target};
use tollgate_procedures::{
    Kind, Procedure,
    parameter::{ParameterError, partition_of},
};
use tollgate_registry::{Registry, SharedRegistry, registry::ProcedureId};
use tollgate_rules::{
    Policy,
    formats::tokens::{self, TokenKey},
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
    #[error("{0} is a directed procedure: call it through the all-partition call, or name a partition")]
    NeedsDestination(String),
    #[error("there is no partition {0}")]
    NoSuchPartition(i32),
    #[error("Server is paused and is available in read-only mode - please try again later. ({0})")]
    WritesRefused(String),
    #[error("partition {0} has no leader here; please try again")]
    NoLeader(PartitionId),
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

/// As much of a procedure's name that is not known is repeated.
pub const NAME_CHARS_SHOWN: usize = 100;

/// Resolves and admits the calls of every front end, and hands them to their executors.
pub struct CallRouter {
    registry: Arc<SharedRegistry>,
    ring: Arc<Ring>,
    executors: Executors,
    /// Why writes are refused, while they are.
    writes_refused: RwLock<Option<String>>,
    refusing: AtomicBool,
    /// An operator wants writes refused.
    paused: AtomicBool,
    stopping: AtomicBool,
    anywhere: AtomicUsize,
    token_key: Option<TokenKey>,
}

impl CallRouter {
    pub fn new(
        registry: Arc<SharedRegistry>,
        ring: Arc<Ring>,
        executors: Executors,
        token_key: Option<TokenKey>,
    ) -> CallRouter {
        CallRouter {
            registry,
            ring,
            executors,
            writes_refused: RwLock::new(None),
            refusing: AtomicBool::new(false),
            paused: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            anywhere: AtomicUsize::new(0),
            token_key,
        }
    }

    /// The procedures and tables as they are now.
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.get_owned()
    }

    /// The same, for whoever follows them.
    pub fn shared_registry(&self) -> Arc<SharedRegistry> {
        self.registry.clone()
    }

    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The same, for whoever decides by it later.
    pub fn shared_ring(&self) -> Arc<Ring> {
        self.ring.clone()
    }

    /// The procedure of that name, if a client may call it and it may run now.
    #[inline]
    pub fn admit(&self, name: &str) -> Result<ProcedureId, AdmissionError> {
        let registry = self.registry.get();
        let found = registry.find(name).filter(|&id| !registry.get(id).procedure.internal);
        self.admit_id(found.ok_or_else(|| self.unknown(name))?)
    }

    #[cold]
    fn unknown(&self, name: &str) -> AdmissionError {
        let registry = self.registry.get();
        if let Some(reason) = registry.missing(name) {
            return AdmissionError::DeclaredOnly(reason);
        }
        // An outside text as long as it likes is not repeated whole.
        let shown = name.chars().take(NAME_CHARS_SHOWN).collect();
        AdmissionError::UnknownProcedure { name: shown, hint: registry.did_you_mean(name) }
    }

    /// The server's own procedure of that name.
    ///
    /// # Panics
    /// If there is none: their names are written in this program.
    pub fn own(&self, name: &str) -> ProcedureId {
        self.registry.get().find(name).expect("a procedure of the server's own")
    }

    /// Returns the procedure, unless it writes and an operator has paused writes.
    #[inline]
    pub fn admit_id(&self, id: ProcedureId) -> Result<ProcedureId, AdmissionError> {
        if self.is_paused() && !self.registry.get().get(id).procedure.read_only {
            return Err(AdmissionError::WritesRefused("an operator paused it".to_string()));
        }
        Ok(id)
    }

    /// Returns the value of [`Batch::shortage`] for calls that are admitted now.
    #[inline]
    pub fn shortage(&self) -> Option<Arc<str>> {
        if self.is_refusing() { self.writes_refused.read().as_deref().map(Arc::from) } else { None }
    }

    /// From now on writes are refused for this reason, or admitted again.
    pub fn refuse_writes(&self, reason: Option<String>) {
        let mut refused = self.writes_refused.write();
        self.refusing.store(reason.is_some() || self.is_paused(), Ordering::Relaxed);
        *refused = reason;
    }

    /// Writes are refused, whatever else there is to say, or no longer for this.
    pub fn pause(&self, pause: bool) {
        let refused = self.writes_refused.write();
        self.paused.store(pause, Ordering::Relaxed);
        self.refusing.store(pause || refused.is_some(), Ordering::Relaxed);
    }

    /// Whether an operator paused writes.
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn is_refusing(&self) -> bool {
        self.refusing.load(Ordering::Relaxed)
    }

    /// Why writes are refused, while they are.
    pub fn writes_refused(&self) -> Option<String> {
        self.writes_refused.read().clone()
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub fn token_key(&self) -> Option<&TokenKey> {
        self.token_key.as_ref()
    }

    /// The parameters with tokens for numbers, if the procedure keeps any. It comes before
    /// [`CallRouter::target`], because a token has another partition than its number.
    #[inline]
    pub fn tokenize(
        &self,
        policy: Option<&Policy>,
        parameters: &[u8],
    ) -> Result<Option<Vec<u8>>, AdmissionError> {
        match policy {
            Some(policy) if policy.has_tokens() => {
                Ok(Some(tokens::tokenize(&policy.event, &policy.trigger, self.token_key(), parameters)?))
            }
            _ => Ok(None),
        }
    }

    /// The same, for whoever knows the procedure by its id.
    pub fn tokenize_for(&self, id: ProcedureId, parameters: Vec<u8>) -> Result<Vec<u8>, AdmissionError> {
        Ok(self.tokenize(self.registry.get().get(id).policy.as_deref(), &parameters)?.unwrap_or(parameters))
    }

    /// Where a call runs. `destination`: the partition the caller names.
    #[inline]
    pub fn target(
        &self,
        id: ProcedureId,
        parameters: &[u8],
        destination: Option<i32>,
    ) -> Result<Target, AdmissionError> {
        self.target_of(&self.registry.get().get(id).procedure, parameters, destination)
    }

    /// The same, for whoever has the procedure at hand for many calls.
    #[inline(always)]
    pub fn target_of(
        &self,
        procedure: &Procedure,
        parameters: &[u8],
        destination: Option<i32>,
    ) -> Result<Target, AdmissionError> {
        // Most calls begin with their key, a number.
        if let Kind::Single { parameter: 0 } = procedure.kind
            && procedure.parameters[0].column_type.is_integer()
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
                let partition = u16::try_from(number).ok().filter(|&p| p < self.ring.partitions());
                partition.map(Target::Partition).ok_or(AdmissionError::NoSuchPartition(number))
            }
            Kind::Anywhere => {
                let turn = self.anywhere.fetch_add(1, Ordering::Relaxed);
                Ok(Target::Partition((turn % usize::from(self.ring.partitions())) as u16))
            }
            Kind::Multi => Ok(Target::All),
        }
    }

    /// The partition of a call's key, which is the parameter at that position.
    pub fn partition_by(
        &self,
        procedure: &Procedure,
        position: usize,
        parameters: &[u8],
    ) -> Result<PartitionId, ParameterError> {
        let key = &procedure.parameters[position];
        let mut reader = ParamReader::new(parameters)?;
        for _ in 0..position {
            reader.next_param()?;
        }
        let Some(raw) = reader.next_param()? else {
            return Err(ParameterError::count(&procedure.name, procedure.parameters.len(), reader.total()));
        };
        let raw = if raw == RawParam::Omitted { namesake(procedure, position, parameters)? } else { raw };
        partition_of(&self.ring, key.column_type, &raw)
            .map_err(|reason| ParameterError::value(&key.name, position, reason))
    }

    /// The executor that a call goes to. Transactions over all partitions are coordinated by the first.
    pub fn executor_of(&self, call: &Call) -> usize {
        match call.target {
            Target::Partition(partition) => self.executors.owner_of(partition),
            Target::All => 0,
        }
    }

    pub fn executors(&self) -> usize {
        self.executors.count()
    }

    /// Hands a batch over, waiting while the executor's queue is full: so a front end stops reading its
    /// socket.
    pub async fn submit(&self, executor: usize, mut batch: Batch, by: RunOn) -> Result<(), AdmissionError> {
        let permit = self.executors.mailboxes()[executor]
            .room
            .acquire()
            .await
            .map_err(|_| AdmissionError::Stopping)?;
        if let Some(request) = super::forwarded::current() {
            request.intercept(self, &mut batch);
            if batch.calls.is_empty() {
                return Ok(());
            }
        }
        permit.forget();
        Ok(self.executors.put(executor, Input::Calls(batch), by)?)
    }
}

/// What stands for a parameter that was left out: the first one of its name.
#[cold]
fn namesake<'a>(
    procedure: &Procedure,
    omitted: usize,
    parameters: &'a [u8],
) -> Result<RawParam<'a>, ParameterError> {
    let name = &procedure.parameters[omitted].name;
    let first = procedure.parameters.iter().position(|parameter| parameter.name == *name).unwrap_or(omitted);
    let given = ParamReader::new(parameters)?.nth(first).transpose()?;
    Ok(given.unwrap_or(RawParam::Omitted))
}

const _: () = assert!(limits::EXECUTOR_BATCHES_MAX <= Semaphore::MAX_PERMITS);
