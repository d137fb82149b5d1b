//! Multi-partition calls. A call's changes form one block per partition, all in the same round, so they
//! commit atomically. Moving the partitions to this executor is the caller's responsibility.

use super::{Engine, NOT_LEADER, reject};
use crate::{
    call::{Batch, Call, PartitionId, PayloadKind, Target},
    failure::Failure,
    ingest_batch::{IngestCall, IngestReader, IngestRecord},
    partition::{
        self, CallOutcome, Partition,
        ingest::{self, DeadLetter},
    },
};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tollgate_procedures::{
    Abort, MultiTx, Results, builtin::producers::Admission, procedure::Code, transaction::Decision,
};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_schema::codec::response::{self, Tables};
use tollgate_storage::{Savepoint, Scope, WriteError};

impl Engine {
    pub(super) fn run_multi(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> CallOutcome {
        let leader_epoch = self.leader_epoch();
        if leader_epoch.is_none()
            || self.partitions.iter().any(|p| p.as_ref().is_none_or(|p| p.leader_epoch() != leader_epoch))
        {
            return reject(batch, call, NOT_LEADER);
        }
        let (savepoints, mut reply) = (self.savepoints(), Vec::new());
        if call.payload_kind == PayloadKind::Ingest {
            let result = self.ingest(registered, batch, call, now_us);
            let written = result.map(|result| ingest::write_reply(&mut reply, call, result));
            return self.finish_multi(
                &savepoints,
                written.map(|()| (reply, Decision::default())),
                batch,
                call,
            );
        }
        let home = self.session_partition(registered, batch, call);
        // Earlier releases stored all multi-partition replies in partition 0.
        for partition in std::iter::once(home).chain((home != 0).then_some(0)) {
            if let Some(outcome) = self.expect_partition(partition).deduplicate(registered, batch, call) {
                return outcome;
            }
        }
        let (timestamp_us, mut tables) = (self.next_timestamp_us(now_us), Vec::new());
        for partition in self.partitions.iter_mut().flatten() {
            partition.store_mut().allow_only_deletes(batch.allows_only_deletes(registered));
        }
        let outcome = self.execute(registered, batch.parameters(call), timestamp_us, &mut tables);
        let reply = outcome.and_then(|(count, decision)| {
            response::write_success(&mut reply, call.handle, Tables { count, bytes: &tables });
            partition::reserve_reply(batch, reply.len())?;
            self.expect_partition(home).store_session(registered, batch, call, &reply, timestamp_us)?;
            Ok((reply, decision))
        });
        self.finish_multi(&savepoints, reply, batch, call)
    }

    fn expect_partition(&mut self, id: PartitionId) -> &mut Partition {
        self.partition_mut(id).expect("all partitions are present")
    }

    fn savepoints(&self) -> Vec<Savepoint> {
        self.partitions().map(|partition| partition.store().mark()).collect()
    }

    fn roll_back(&mut self, savepoints: &[Savepoint]) {
        for (partition, savepoint) in self.partitions.iter_mut().flatten().zip(savepoints) {
            partition.store_mut().rollback_to(*savepoint);
        }
    }

    /// Advances all partitions to the same timestamp, so that later transactions in any partition sort after
    /// this one.
    fn next_timestamp_us(&mut self, now_us: i64) -> i64 {
        let timestamp_us =
            self.partitions().fold(now_us, |time_us, partition| partition.earliest_us(time_us));
        for partition in self.partitions.iter_mut().flatten() {
            partition.next_timestamp_us(timestamp_us);
        }
        timestamp_us
    }

    /// Runs a procedure. Returns the number of result tables appended to `tables`, and the decision. On
    /// error, the caller must roll back the writes.
    fn execute(
        &mut self,
        registered: &RegisteredProcedure,
        parameters: &[u8],
        timestamp_us: i64,
        tables: &mut Vec<u8>,
    ) -> Result<(u16, Decision), Abort> {
        let Code::Multi(code) = &registered.procedure.code else {
            unreachable!("the front end routes only multi-partition procedures here")
        };
        let stores = self.partitions.iter_mut().flatten().map(|partition| {
            let store = partition.store_mut();
            store.guard(Scope::All);
            store.guard_tokens(registered.token_columns.as_ref());
            store
        });
        let mut results = Results::new(tables);
        let number = self.running.begin(None, registered.id);
        let tx =
            MultiTx::new(stores.collect(), &self.ring, &registered.tables, timestamp_us, timestamp_us as u64);
        let mut tx = tx.interrupted_by(&self.running.interrupt, number);
        let outcome = catch_unwind(AssertUnwindSafe(|| code(&mut tx, parameters, &mut results)));
        self.running.finish();
        let decision = tx.decision();
        drop(tx);
        let unguard = |first: Option<WriteError>, p: &mut Partition| first.or(p.store_mut().unguard());
        let violation = self.partitions.iter_mut().flatten().fold(None, unguard);
        if violation != Some(WriteError::NoSpace) {
            outcome.unwrap_or_else(|panic| Err(partition::abort_from_panic(&*panic, &self.running)))?;
        }
        violation.map_or(Ok(()), Err)?;
        partition::check_effect_bytes(self.open_effect_bytes(Target::All))?;
        Ok((results.tables(), decision))
    }

    /// Runs the records of an ingest batch in order. Returns the admission and base offset from the batch's
    /// home partition.
    ///
    /// Each partition still deduplicates its own share of the batch. A deployment can switch a procedure
    /// between single- and multi-partition at any time, even between a partially applied batch and its retry.
    fn ingest(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> Result<(Admission, i64), Abort> {
        let (header, records) = IngestReader::new(batch.parameters(call));
        let shares = self.partitions.iter_mut().flatten().map(|partition| partition.admit(&header, now_us));
        let mut shares: Vec<(Admission, i64)> = shares.collect();
        for rejection in [Admission::Fenced, Admission::OutOfOrder] {
            if let Some(share) = shares.iter().find(|(admission, _)| *admission == rejection) {
                return Ok(*share);
            }
        }
        if batch.shortage.is_some() && shares.iter().any(|(admission, _)| *admission == Admission::New) {
            return Err(WriteError::NoSpace.into());
        }
        let mut dead_letters: Vec<Vec<DeadLetter<'_>>> = shares.iter().map(|_| Vec::new()).collect();
        for record in records.filter(|record| shares[usize::from(record.partition)].0 == Admission::New) {
            dead_letters[usize::from(record.partition)].extend(self.run_record(registered, record, now_us)?);
        }
        for ((partition, share), dead_letters) in
            self.partitions.iter_mut().flatten().zip(&mut shares).zip(&dead_letters)
        {
            if let (Admission::New, base_offset) = share {
                *base_offset = partition.finish_share(&header, dead_letters, now_us)?;
            }
        }
        Ok(shares[usize::from(header.home)])
    }

    /// Runs one record. A failed record is rolled back by itself and returned as a dead letter. `Err` means
    /// that the whole batch was interrupted and will be retried.
    fn run_record<'a>(
        &mut self,
        registered: &RegisteredProcedure,
        record: IngestRecord<'a>,
        now_us: i64,
    ) -> Result<Option<DeadLetter<'a>>, Abort> {
        let parameters = match record.call {
            IngestCall::Parameters(parameters) => parameters,
            IngestCall::Unreadable(reason) => {
                return Ok(Some(DeadLetter { record, reason: reason.to_string() }));
            }
        };
        let (savepoints, timestamp_us) = (self.savepoints(), self.next_timestamp_us(now_us));
        // Producers do not receive result tables.
        let (letter, outcome) = match self.execute(registered, parameters, timestamp_us, &mut Vec::new()) {
            Ok((_, decision)) => (None, CallOutcome::Committed(decision)),
            Err(abort) if partition::will_restart(&abort, &self.running) => return Err(abort),
            Err(abort) => {
                let (letter, outcome) = DeadLetter::from_abort(
                    record,
                    abort,
                    registered,
                    self.expect_partition(0).store().catalog(),
                );
                self.roll_back(&savepoints);
                (Some(letter), outcome)
            }
        };
        self.counters.count(registered.id, outcome);
        Ok(letter)
    }

    /// Returns the partition that stores a multi-partition call's reply for deduplication.
    ///
    /// A policy uses its event's partition, because a retry may run as a single-partition call after a
    /// deployment or the end of a shadow run. Other procedures use partition 0.
    fn session_partition(&self, registered: &RegisteredProcedure, batch: &Batch, call: &Call) -> PartitionId {
        let policy = registered.policy.as_ref().filter(|_| batch.idempotency_key(call).is_some());
        policy.and_then(|policy| policy.partition_of(&self.ring, batch.parameters(call))).unwrap_or(0)
    }

    /// Queues the reply of a multi-partition call. If `reply` is an error, rolls back to `savepoints` first.
    fn finish_multi(
        &mut self,
        savepoints: &[Savepoint],
        reply: Result<(Vec<u8>, Decision), Abort>,
        batch: &Batch,
        call: &Call,
    ) -> CallOutcome {
        // Save the catalog, because the error may refer to a table that the rollback removes.
        let catalog = self.expect_partition(0).store().catalog().clone();
        if reply.is_err() {
            self.roll_back(savepoints);
        }
        for (partition, savepoint) in self.partitions.iter_mut().flatten().zip(savepoints) {
            if reply.is_ok() && partition.store().mark() != *savepoint {
                partition.record_transaction();
            }
        }
        if reply.as_ref().is_err_and(|abort| partition::will_restart(abort, &self.running)) {
            return CallOutcome::Interrupted;
        }
        // The reply depends on all partitions. Attach it to a block of partition 0, even an empty one. That
        // block commits in the same round as the other open blocks, so the reply is sent only after
        // everything that it read has committed.
        let home = self.expect_partition(0);
        home.record_transaction();
        let replies = home.open_replies();
        match reply {
            Ok((reply, decision)) => {
                replies.bytes.extend_from_slice(&reply);
                replies.close_frame(&batch.sink, batch.received_us);
                CallOutcome::Committed(decision)
            }
            Err(abort) => partition::fail(replies, batch, call, Failure::from_abort(abort, &catalog)),
        }
    }
}
