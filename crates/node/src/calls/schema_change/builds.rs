//! The transactions that observe and advance the builds of pending deployments.

use super::SchemaChanges;
use crate::{
    calls::{CallError, system::SystemCalls},
    runtime::mailbox::RunOn,
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tollgate_cluster::consensus::Consensus;
use tollgate_procedures::{
    Abort,
    tasks::{RunShortTaskEverywhere, Task},
};
use tollgate_registry::schema_change::builds::{self, Builds};
use tollgate_rules::runtime::backfill::{self, BackfillError};
use tollgate_schema::catalog::TableId;
use tollgate_storage::Store;
use tollgate_sys::clock;

/// The time after which a backfill transaction releases the partitions.
const HOLD_MAX: Duration = Duration::from_millis(4);

/// The number of rows between two checks of that time. Each row can take a disk read.
const BATCH_ROWS: usize = 64;

/// The outcome of a backfill transaction.
pub enum Backfill {
    /// More rows remain. The transaction blocked the partitions for this long.
    Advanced(Duration),
    /// No backfill can advance any further.
    Idle,
    /// The deployments that need this copy must fail.
    Impossible { copy: TableId, reason: String },
}

/// A task that runs a closure and stores its result.
struct Closure<F, T> {
    work: F,
    result: Arc<Mutex<Option<T>>>,
}

impl<F: FnMut(&mut [&mut Store]) -> Result<T, Abort> + Send, T: Send> Task for Closure<F, T> {
    fn run(&mut self, stores: &mut [&mut Store]) -> Result<Vec<i64>, Abort> {
        *self.result.lock() = Some((self.work)(stores)?);
        Ok(Vec::new())
    }
}

impl SchemaChanges {
    /// Returns the pending deployments and the state of their builds.
    pub async fn builds(&self) -> Result<Builds, CallError> {
        let mut builds =
            self.transact(SystemCalls::essential(&self.router), |stores| Ok(Builds::read(stores))).await?;
        builds.is_follower_indexing = self.replication.read(Consensus::is_follower_indexing);
        Ok(builds)
    }

    /// Transfers leadership to a member that has built all its indexes, if there is one.
    pub fn hand_over_to_indexed(&self) {
        self.replication.change(Consensus::hand_over_to_indexed);
    }

    /// Returns the `CREATE PACK` statement of a pack's pending deployment.
    pub async fn pending_ddl(&self, pack: String) -> Result<Option<String>, CallError> {
        self.transact(SystemCalls::new(&self.router), move |stores| Ok(builds::pending_ddl(stores[0], &pack)))
            .await
    }

    /// Waits until the schema change in progress, if any, has been announced to all dependents.
    pub async fn settle(&self) {
        drop(self.change_lock.lock().await);
    }

    /// Runs one short backfill transaction.
    pub async fn backfill(&self) -> Result<Backfill, CallError> {
        let router = self.router.clone();
        let work = move |stores: &mut [&mut Store]| -> Result<Backfill, Abort> {
            let started = clock::now();
            let registry = router.registry();
            while started.elapsed() < HOLD_MAX {
                match backfill::step(registry.policies(), stores, BATCH_ROWS) {
                    Ok(true) => {}
                    Ok(false) => return Ok(Backfill::Idle),
                    Err(BackfillError::Impossible { copy, reason }) => {
                        return Ok(Backfill::Impossible { copy, reason });
                    }
                    Err(BackfillError::Abort(abort)) => return Err(abort),
                }
            }

            Ok(Backfill::Advanced(started.elapsed()))
        };

        self.transact(SystemCalls::new(&self.router), work).await
    }

    async fn transact<T: Send + 'static>(
        &self,
        mut calls: SystemCalls<'_>,
        work: impl FnMut(&mut [&mut Store]) -> Result<T, Abort> + Send + 'static,
    ) -> Result<T, CallError> {
        let result = Arc::new(Mutex::new(None::<T>));
        let registry = self.router.registry();
        let ticket = registry.tasks().put(Closure { work, result: result.clone() });

        let handle = calls.add(None, &RunShortTaskEverywhere { number: ticket.number() })?;
        calls.submit(RunOn::Executor).await?.results().await?.take(handle)?;
        Ok(result.lock().take().expect("the task has run"))
    }
}
