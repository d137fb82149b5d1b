//! The built-in schema registry. Each change is committed as a row in partition 0 before the response is
//! sent.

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
use tollgate_procedures::builtin::registry::{SchemaAppend, SchemaChanges};
use tollgate_sys::offload;

/// Maximum number of attempts for a request that conflicts with concurrent changes.
const ATTEMPTS_MAX: u32 = 10;

/// A registry that is stored as a log of changes and cached in memory.
pub(super) struct LocalRegistry {
    router: Arc<CallRouter>,
    /// The lazily loaded state. Requests clone the `Arc`, so they do not hold the lock while they run.
    state: RwLock<Option<Arc<Registry>>>,
    /// A lock that serializes requests that may change the registry.
    write_lock: Mutex<()>,
}

impl LocalRegistry {
    pub(super) fn new(router: Arc<CallRouter>) -> LocalRegistry {
        LocalRegistry { router, state: RwLock::default(), write_lock: Mutex::default() }
    }

    pub(super) fn invalidate(&self) {
        *self.state.write() = None;
    }

    pub(super) async fn handle(&self, request: Request) -> Result<RegistryResponse, SchemasError> {
        let _guard = match request.method.as_str() {
            "GET" => None,
            _ => Some(self.write_lock.lock().await),
        };

        for _ in 0..ATTEMPTS_MAX {
            let registry = self.state().await?;
            let number = registry.changes() as i64;
            let Request { method, path, query, body } = &request;
            let decided = offload::run(async move { registry.decide(method, path, query, body) }).await;
            let response = RegistryResponse { status: decided.status, body: decided.body.into_bytes() };
            let Some(change) = decided.change else { return Ok(response) };

            let call = SchemaAppend { number, change: change.to_bytes().into() };
            match system::call(&self.router, Some(0), call).await {
                Ok(()) => {
                    offload::run(async { self.apply(number, &[change]) }).await?;
                    return Ok(response);
                }
                // Retry only if the failure was caused by a concurrent change with the same sequence number.
                Err(error @ CallError::Failed(_)) if self.catch_up().await? == 0 => {
                    return Err(error.into());
                }
                Err(CallError::Failed(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }

        Err(CallError::from(AdmissionError::Busy).into())
    }

    async fn state(&self) -> Result<Arc<Registry>, SchemasError> {
        let state = self.state.read().clone();
        if let Some(registry) = state {
            return Ok(registry);
        }

        self.catch_up().await?;
        Ok(self.state.read().clone().unwrap_or_default())
    }

    /// Loads and applies new stored changes. Returns their number.
    async fn catch_up(&self) -> Result<usize, SchemasError> {
        let mut count = 0;
        loop {
            let from = self.state.read().as_ref().map_or(0, |registry| registry.changes()) as i64;
            let page = system::call(&self.router, Some(0), SchemaChanges { from }).await?;
            let first = page.first().map(|stored| stored.number);
            let changes: Result<Vec<Change>, _> =
                page.iter().map(|stored| Change::from_bytes(&stored.change)).collect();
            let changes = changes.map_err(|error| SchemasError::Corrupt(error.to_string()))?;

            offload::run(async { self.apply(first.unwrap_or(from), &changes) }).await?;
            count += changes.len();
            if changes.is_empty() {
                return Ok(count);
            }
        }
    }

    /// Applies changes starting at sequence number `first`, unless a concurrent request has already applied
    /// them.
    fn apply(&self, first: i64, changes: &[Change]) -> Result<(), SchemasError> {
        let mut state = self.state.write();
        let registry = state.get_or_insert_default();
        if registry.changes() as i64 != first {
            return Ok(());
        }

        // This clones the registry only if another request is using it.
        let registry = Arc::make_mut(registry);
        for change in changes {
            registry.apply(change).map_err(|error| SchemasError::Corrupt(error.to_string()))?;
        }

        Ok(())
    }
}
