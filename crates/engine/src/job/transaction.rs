//! Runs a call as a transaction on the partitions in its scope.
//!
//! A single-partition procedure accesses only its own partition. Its scope is larger if another partition
//! stores its idempotency key, or if it was restarted because its writes reach an entity copy.

use super::{Job, Request, Restart, Scope};
use crate::{
    call::{PartitionId, PayloadKind, Target},
    failure::{Failure, FailureKind},
    idempotency, limits,
    partition::{CallOutcome, Partition, panic_text},
};
use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::Ordering::Relaxed,
};
use tollgate_procedures::{
    Abort, MultiTx, PartitionSet, Results, Tx, interrupt::Interrupted, partitions::NeedsPartitions,
    procedure::Code, system_call::SystemCall, tasks::RunShortTaskEverywhere, transaction::Decision,
};
use tollgate_rules::runtime::orphans;
use tollgate_schema::codec::response;
use tollgate_storage::{
    DeliveryError, Scope as WriteScope, Store, WriteError, deliver_copies, replicated,
    tier::{DiskError, ReadLimit},
};

/// The reason that a transaction must be rolled back.
pub(super) enum Rollback {
    Abort(Abort),
    /// The call reached a limit of the engine, which is no verdict on the request.
    Limit(Abort),
    Restart(Restart),
}

impl From<Abort> for Rollback {
    fn from(abort: Abort) -> Rollback {
        Rollback::Abort(abort)
    }
}

impl Job {
    /// Runs a call and queues its reply.
    #[inline]
    pub(super) fn run_transaction(&mut self, request: &Request<'_>) -> Result<CallOutcome, Restart> {
        let Request { batch, call, scope, .. } = *request;
        debug_assert!(scope.set.is_subset(self.held), "the job lacks a partition in scope");

        self.share_replicated(scope)?;

        if let Some(key) = request.key
            && let Some(outcome) = self.deduplicate(request, key)?
        {
            return Ok(outcome);
        }

        let start = self.replies.bytes.len();
        let bytes_before = self.effect_bytes(scope);
        let replicated_version = self.partition(scope.ids[0]).store().replicated_version();
        self.statistics.roll_back(0);
        self.record_outcomes.clear();
        self.savepoints.clear();
        self.push_savepoints(scope);

        let outcome = match call.payload_kind {
            PayloadKind::Parameters => self.run_procedure(request),
            PayloadKind::Ingest => self.run_ingest_batch(request).map(|()| Decision::default()),
        };
        let decision = match outcome {
            Ok(decision) => decision,
            Err(rollback) => {
                self.replies.bytes.truncate(start);
                return self.fail(request, rollback);
            }
        };

        let effect_bytes = self.effect_bytes(scope) - bytes_before;
        if !self.spend_log_budget(request, effect_bytes as u64) {
            self.replies.bytes.truncate(start);
            self.roll_back(scope, 0);
            self.replies.fail(batch, call, Failure::no_log_space(effect_bytes));
            return Ok(CallOutcome::Failed);
        }

        debug_assert_eq!(self.savepoints.len(), scope.ids.len(), "unbalanced savepoints");
        self.replies.close_frame(&batch.sink, batch.received_us);

        // Reads in every partition must wait for a change to a replicated table to commit, so each gets a
        // block.
        let changed_replicated =
            self.partition(scope.ids[0]).store().replicated_version() != replicated_version;
        for (index, &id) in scope.ids.iter().enumerate() {
            let savepoint = self.savepoints[index];
            let partition = self.partition(id);
            if changed_replicated || partition.store().mark() != savepoint {
                partition.record_transaction();
            }
        }

        // Log the timestamp of a call on all partitions even if it wrote nothing.
        if call.target == Target::All && self.is_all(scope) {
            self.partition(0).record_transaction();
        }

        self.statistics.commit();
        for &(procedure, outcome) in &self.record_outcomes {
            self.counters.count(procedure, outcome);
        }

        self.round_bytes += effect_bytes;
        Ok(CallOutcome::Committed(decision))
    }

    /// Returns whether the log has space for a transaction. While the budget is ample, small ones only read
    /// it, because it is recomputed as the log grows.
    #[inline]
    pub(super) fn spend_log_budget(&self, request: &Request<'_>, bytes: u64) -> bool {
        const SMALL_BYTES_MAX: u64 = 256 << 10;
        const SCHEMA_BYTES_PER_PARTITION: u64 = 64 << 10;

        let Some(budget) = &self.log_budget else { return true };
        if bytes <= SMALL_BYTES_MAX
            && budget.load(Relaxed) > SMALL_BYTES_MAX
            && request.batch.shortage.is_none()
        {
            return true;
        }

        // Schema changes are the way out of a full disk, so they may use the rest of its reserve.
        budget.try_update(Relaxed, Relaxed, |left| left.checked_sub(bytes)).is_ok()
            || request.registered.procedure.name == RunShortTaskEverywhere::NAME
                && bytes <= SMALL_BYTES_MAX + SCHEMA_BYTES_PER_PARTITION * request.scope.ids.len() as u64
    }

    /// Rolls a call back, and queues its failure unless it will be restarted.
    #[cold]
    fn fail(&mut self, request: &Request<'_>, rollback: Rollback) -> Result<CallOutcome, Restart> {
        // Save the catalog, because the error may refer to a table that the rollback removes.
        let catalog = self.partition(request.home()).store().catalog().clone();
        self.roll_back(request.scope, 0);

        let is_verdict = matches!(rollback, Rollback::Abort(_));
        let mut failure = match rollback {
            Rollback::Abort(abort) | Rollback::Limit(abort) => Failure::from_abort(abort, &catalog),
            Rollback::Restart(restart) => return Err(restart),
        };

        if failure.kind == FailureKind::NoSpace {
            failure =
                request.batch.shortage.as_deref().map_or_else(Failure::memory_reserved, Failure::no_space);
        }

        if let Some(key) = request.key
            && is_verdict
            && key.stores_declines()
            && idempotency::is_decline(&failure)
            && let Err(transient) = self.store_decline(request, key, &failure)
        {
            failure = transient;
        }

        let outcome = CallOutcome::from_failure(&failure);
        self.replies.fail(request.batch, request.call, failure);
        Ok(outcome)
    }

    #[inline]
    pub(super) fn push_savepoints(&mut self, scope: &Scope) {
        for &id in &scope.ids {
            let savepoint = self.partition(id).store().mark();
            self.savepoints.push(savepoint);
        }
    }

    /// Rolls back to the savepoints that start at index `first`.
    pub(super) fn roll_back(&mut self, scope: &Scope, first: usize) {
        debug_assert_eq!(self.savepoints.len(), first + scope.ids.len(), "unbalanced savepoints");

        let savepoints = self.savepoints[first..].iter().copied();
        replicated::roll_back(&mut stores(&mut self.partitions, scope), savepoints);
    }

    /// Ensures that the partitions in `scope` can read the replicated tables. A node shares them at the start
    /// of a leader epoch, so a restart is rare.
    #[inline]
    fn share_replicated(&mut self, scope: &Scope) -> Result<(), Restart> {
        if scope.ids.iter().all(|id| self.partition(*id).store().can_read_replicated()) {
            return Ok(());
        }
        if !self.is_all(scope) {
            return Err(Restart::With(PartitionSet::all(self.ring.partitions())));
        }

        replicated::share(&mut stores(&mut self.partitions, scope));
        Ok(())
    }

    #[inline]
    pub(super) fn effect_bytes(&mut self, scope: &Scope) -> usize {
        scope.ids.iter().map(|id| self.partition(*id).store().effect_bytes()).sum()
    }

    /// Runs a procedure, appends its response frame to the replies, and stores it for the call's key.
    #[inline]
    fn run_procedure(&mut self, request: &Request<'_>) -> Result<Decision, Rollback> {
        let start = response::begin_success(&mut self.replies.bytes);
        let (tables, text, decision) = self.execute(request, request.parameters())?;
        let bytes = &mut self.replies.bytes;
        let handle = request.call.handle;
        match text {
            None => response::end_success(bytes, start, handle, tables),
            Some(text) => response::end_success_with_text(bytes, start, handle, tables, &text),
        }

        let reply = &self.replies.bytes[start..];
        // Small pipelined calls can have very large replies.
        if reply.len() > limits::UNRESERVED_REPLY_BYTES_MAX {
            request
                .batch
                .sink
                .reserve_reply(reply.len())
                .map_err(|error| Rollback::Limit(Abort::Statement(error.to_string())))?;
        }

        if let Some(key) = request.key {
            self.store_reply(request, key, start).map_err(Rollback::Limit)?;
        }

        Ok(decision)
    }

    /// Advances the partitions to a common timestamp that is later than their last ones (invariant 5).
    #[inline]
    fn next_timestamp_us(&mut self, scope: &Scope, now_us: i64) -> i64 {
        let time_us = scope.ids.iter().fold(now_us, |time_us, id| self.partition(*id).earliest_us(time_us));
        for &id in &scope.ids {
            let assigned_us = self.partition(id).next_timestamp_us(time_us);
            debug_assert_eq!(assigned_us, time_us, "partition {id} is ahead of the transaction");
        }
        time_us
    }

    /// Runs a procedure and updates the entity copies. Returns the number of result tables appended to the
    /// replies, the application status text and the decision. On error, the caller must roll back the writes
    /// and discard those tables.
    #[inline]
    pub(super) fn execute(
        &mut self,
        request: &Request<'_>,
        parameters: &[u8],
    ) -> Result<(u16, Option<String>, Decision), Rollback> {
        let rows_max = if request.registered.has_read_limit() {
            self.partition(request.home()).disk_rows_max
        } else {
            0
        };
        let limit = ReadLimit::start(rows_max);
        let outcome = self.execute_guarded(request, parameters);

        // Unlike other failed reads, this one would fail again on a retry.
        if limit.is_exceeded() {
            return Err(Rollback::Limit(Abort::Statement(format!(
                "the transaction would block other calls while it reads too many rows from disk; filter by a \
                 key or by an index that has finished building, change at most {} rows at a time, or raise \
                 limits.transaction_disk_rows above {rows_max}",
                rows_max.div_ceil(100)
            ))));
        }

        outcome
    }

    #[inline]
    fn execute_guarded(
        &mut self,
        request: &Request<'_>,
        parameters: &[u8],
    ) -> Result<(u16, Option<String>, Decision), Rollback> {
        let Request { registered, scope, .. } = *request;
        if let Some(mismatch) = &registered.mismatch {
            return Err(Abort::Unavailable(mismatch.to_string()).into());
        }
        registered.procedure.check_tokens(parameters).map_err(Abort::from)?;

        // The write guard would not notice a call that only reads, or that fails for lack of its rows.
        if let Some(cell) = self.ring.cell() {
            let home = self.partitions[usize::from(request.home())].as_ref().expect("it is in scope");
            if let Some(key) = registered.cell_key(&cell.ownership.key, home.store().catalog(), parameters) {
                cell.check(&key).map_err(Abort::from)?;
            }
        }

        let time_us = self.next_timestamp_us(scope, request.now_us);
        let is_all = self.is_all(scope);
        let growth_start = self.limit_growth(request);
        let guard = |store: &mut Store, scope| {
            store.guard(scope);
            store.allow_window_wait(request.now_us);
        };

        let mut results = Results::new(&mut self.replies.bytes);
        let running = &*self.running;

        // A panic in one procedure must not take down the partition.
        let (outcome, decision, policy_decisions) = match (&registered.procedure.code, request.call.target) {
            (Code::Single(code), Target::Partition(id)) => {
                let store = self.partitions[usize::from(id)].as_mut().expect("it is in scope").store_mut();
                guard(store, WriteScope::One);
                let savepoint = store.mark();
                let mut tx = Tx::new(store, &registered.tables, time_us, time_us as u64)
                    .in_partition(id.into())
                    .interrupted_by(&running.interrupt, running.begin(Some(id), registered.id))
                    .with_policies(&registered.callees)
                    .counting_in(&mut self.statistics);
                tx.decision_id = request.decision_id;
                tx.queued_us = request.queued_us;
                let mut outcome = catch_unwind(AssertUnwindSafe(|| code(&mut tx, parameters, &mut results)));
                let decision = tx.decision();
                let policy_decisions = tx.policy_decisions;

                if registered.procedure.read_only
                    && store.mark() != savepoint
                    && matches!(outcome, Ok(Ok(())))
                {
                    outcome = Ok(Err(Abort::Internal("a read-only procedure attempted a write".to_string())));
                }

                (outcome, decision, policy_decisions)
            }
            (Code::Multi(code), Target::All) => {
                let mut stores = stores(&mut self.partitions, scope);
                // Any other partition may be reading the replicated tables (invariant 23).
                let write_scope = if is_all { WriteScope::All } else { WriteScope::One };
                for store in &mut stores {
                    guard(store, write_scope);
                }

                let mut tx = MultiTx::new(stores, &self.ring, &registered.tables, time_us, time_us as u64)
                    .holding(scope.set)
                    .interrupted_by(&running.interrupt, running.begin(None, registered.id))
                    .with_policies(&registered.callees)
                    .counting_in(&mut self.statistics);
                tx.decision_id = request.decision_id;
                tx.queued_us = request.queued_us;
                let outcome = catch_unwind(AssertUnwindSafe(|| code(&mut tx, parameters, &mut results)));
                (outcome, tx.decision(), tx.policy_decisions)
            }
            _ => unreachable!("the router derives a call's target from its procedure"),
        };

        running.finish();
        let tables = results.tables();
        let text = results.app_status_text;

        // Each further decision has used another microsecond (invariant 5).
        if policy_decisions > 1 {
            self.next_timestamp_us(scope, time_us + i64::from(policy_decisions - 1));
        }

        // Remove the guards before any early return, or they would apply to later work.
        let mut violation = None;
        let mut has_copy_changes = false;
        let mut must_wait = false;
        for &id in &scope.ids {
            let store = self.partition(id).store_mut();
            violation = violation.or(store.unguard());
            has_copy_changes |= store.has_copy_changes();
            must_wait |= store.take_window_wait();
            store.release_pins();
        }
        if must_wait {
            return Err(Rollback::Restart(Restart::Windows(request.now_us)));
        }

        match violation {
            // Report `NoSpace` even if the procedure returned a different error, so that the client knows
            // that a retry can succeed.
            Some(WriteError::NoSpace) => {}
            Some(WriteError::OtherCell { partition, .. }) => {
                let cell = self.ring.cell().expect("only a cell rejects the rows of other cells");
                return Err(Abort::WrongCell(cell.wrong_cell(partition)).into());
            }
            // The write is legal, but needs more locks than the footprint predicted.
            Some(WriteError::Replicated { .. }) if request.call.target == Target::All && !is_all => {
                return Err(self.restart_with(scope, PartitionSet::all(self.ring.partitions())));
            }
            _ => outcome.map_err(|panic| self.rollback_from_panic(request, &*panic))??,
        }

        // A violation fails the call even if the procedure ignored the error.
        if let Some(error) = violation {
            return Err(Abort::Write(error).into());
        }
        if growth_start.is_some_and(|start| !self.accepts_growth(request, start)) {
            return Err(Abort::Write(WriteError::NoSpace).into());
        }

        if has_copy_changes {
            self.deliver_copies(request)?;
        }
        for &id in &scope.ids {
            orphans::record_edits(self.partition(id).store_mut(), time_us)?;
        }

        check_effect_bytes(self.effect_bytes(scope)).map_err(Rollback::Limit)?;
        Ok((tables, text, decision))
    }

    fn deliver_copies(&mut self, request: &Request<'_>) -> Result<(), Rollback> {
        let mut stores = stores(&mut self.partitions, request.scope);
        match catch_unwind(AssertUnwindSafe(|| deliver_copies(&mut stores))) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(DeliveryError::Write(error))) => Err(Abort::Write(error).into()),
            Ok(Err(DeliveryError::Missing(ids))) => {
                Err(self.restart_with(request.scope, ids.into_iter().collect()))
            }
            Err(panic) => Err(self.rollback_from_panic(request, &*panic)),
        }
    }

    /// Requests a restart, unless it would add no partition and therefore repeat forever.
    fn restart_with(&self, scope: &Scope, needed: PartitionSet) -> Rollback {
        let added = needed.difference(scope.set).iter().filter(|id| *id < self.ring.partitions());
        match added.collect() {
            PartitionSet::EMPTY => {
                Abort::Internal("the procedure requested partitions that it already holds".to_string()).into()
            }
            added => Rollback::Restart(Restart::With(added)),
        }
    }

    #[cold]
    fn rollback_from_panic(&self, request: &Request<'_>, panic: &(dyn Any + Send)) -> Rollback {
        // Missing partitions, disk errors and interrupts also unwind, but are not bugs in the procedure.
        if let Some(NeedsPartitions(needed)) = panic.downcast_ref() {
            self.restart_with(request.scope, *needed)
        } else if let Some(error) = panic.downcast_ref::<DiskError>() {
            Abort::Unavailable(error.to_string()).into()
        } else if !panic.is::<Interrupted>() {
            Abort::Internal(panic_text(panic)).into()
        } else if self.running.is_isolated() {
            Abort::Interrupted(self.running.reason()).into()
        } else {
            // The call ran too long on a shared executor. Later calls start on a thread of their own.
            if let Some(short) = &self.short_procedures {
                short.record(request.call.procedure, false);
            }
            Rollback::Restart(Restart::Long)
        }
    }
}

/// Returns the stores of the partitions in scope, in ascending order.
fn stores<'a>(partitions: &'a mut [Option<Box<Partition>>], scope: &Scope) -> Vec<&'a mut Store> {
    debug_assert!(scope.ids.is_sorted(), "the scope is out of order");

    // A single pass lets the borrow checker see that the stores are distinct.
    let mut slots = partitions.iter_mut();
    let mut next = 0;
    let store = |&id: &PartitionId| {
        let slot = slots.nth(usize::from(id - next));
        next = id + 1;
        slot.and_then(Option::as_mut).expect("the job holds the partition").store_mut()
    };
    scope.ids.iter().map(store).collect()
}

/// Rejects a call whose effects are too large for the log.
#[inline]
pub(super) fn check_effect_bytes(bytes: usize) -> Result<(), Abort> {
    const MIB: usize = limits::CALL_EFFECT_BYTES_MAX >> 20;

    if bytes <= limits::CALL_EFFECT_BYTES_MAX {
        return Ok(());
    }

    Err(Abort::user(format!(
        "the call changes more than {MIB} MiB across all partitions; split it into smaller calls"
    )))
}
