//! The registry that this node keeps: each change is a row in partition 0 before it is answered.

use super::{
    RegistryResponse, Request, SchemasError,
    core::{Change, Registry},
};
use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::Mutex;
use tollgate_node::calls::{
    CallError,
    router::{AdmissionError, CallRouter},
    system,
};
use tollgate_procedures::builtin::registry::{SchemaChanges, SchemaKeep};
use tollgate_sys::offload;

/// Somebody else's changes may come first so often.
const ATTEMPTS_MAX: u32 = 10;

/// Keeps the schemas as rows and decides each change in memory before it is written.
pub(super) struct LocalRegistry {
    router: Arc<CallRouter>,
    /// Read when it is first asked for. Whoever decides has it to himself: nobody waits for him.
    known: RwLock<Option<Arc<Registry>>>,
    /// Changes are made one after the other.
    changing: Mutex<()>,
}

impl LocalRegistry {
    pub(super) fn new(router: Arc<CallRouter>) -> LocalRegistry {
        LocalRegistry { router, known: RwLock::default(), changing: Mutex::default() }
    }

    pub(super) fn forget(&self) {
        *self.known.write() = None;
    }

    pub(super) async fn answer(&self, request: Request) -> Result<RegistryResponse, SchemasError> {
        let _alone = match request.method.as_str() {
            "GET" => None,
            _ => Some(self.changing.lock().await),
        };
        for _ in 0..ATTEMPTS_MAX {
            let registry = self.known().await?;
            let number = registry.changes() as i64;
            let Request { method, path, query, body } = &request;
            let decided = offload::run(async move { registry.decide(method, path, query, body) }).await;
            let answer = RegistryResponse { status: decided.status, body: decided.body.into_bytes() };
            let Some(change) = decided.change else { return Ok(answer) };
            let call = SchemaKeep { number, change: change.to_bytes().into() };
            match system::call(&self.router, Some(0), call).await {
                Ok(()) => {
                    offload::run(async { self.apply(number, &[change]) }).await?;
                    return Ok(answer);
                }
                // The number is taken, unless it is another failure.
                Err(error @ CallError::Failed(_)) if self.catch_up().await? == 0 => {
                    return Err(error.into());
                }
                Err(CallError::Failed(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(CallError::from(AdmissionError::Busy).into())
    }

    async fn known(&self) -> Result<Arc<Registry>, SchemasError> {
        let known = self.known.read().clone();
        if let Some(registry) = known {
            return Ok(registry);
        }
        self.catch_up().await?;
        Ok(self.known.read().clone().unwrap_or_default())
    }

    /// Reads the changes that are not known yet: how many there were.
    async fn catch_up(&self) -> Result<usize, SchemasError> {
        let mut count = 0;
        loop {
            let from = self.known.read().as_ref().map_or(0, |registry| registry.changes()) as i64;
            let page = system::call(&self.router, Some(0), SchemaChanges { from }).await?;
            let first = page.first().map(|kept| kept.number);
            let changes: Result<Vec<Change>, _> =
                page.iter().map(|kept| Change::of_bytes(&kept.change)).collect();
            let changes = changes.map_err(|error| SchemasError::Damaged(error.to_string()))?;
            offload::run(async { self.apply(first.unwrap_or(from), &changes) }).await?;
            count += changes.len();
            if changes.is_empty() {
                return Ok(count);
            }
        }
    }

    /// Makes changes in order, unless somebody else did: two may read the same at once.
    fn apply(&self, first: i64, changes: &[Change]) -> Result<(), SchemasError> {
        let mut known = self.known.write();
        let registry = known.get_or_insert_default();
        if registry.changes() as i64 != first {
            return Ok(());
        }
        // Copied only if somebody decides at this moment.
        let registry = Arc::make_mut(registry);
        for change in changes {
            registry.apply(change).map_err(|error| SchemasError::Damaged(error.to_string()))?;
        }
        Ok(())
    }
}
