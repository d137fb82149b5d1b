//! Multi-partition calls. A call's changes form one block per partition, all in the same round, so they
//! commit atomically. Moving the partitions to this executor is the caller's responsibility.

use super::{Engine, NOT_LEADER, refuse};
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
        let tenure = self.tenure();
        if tenure.is_none() || self.partitions.iter().any(|p| p.as_ref().is_none_or(|p| p.tenure() != tenure))
        {
            return refuse(batch, call, NOT_LEADER);
        }
        let (marks, mut reply) = (self.marks(), Vec::new());
        if call.form == PayloadKind::Ingest {
            let answer = self.ingest(registered, batch, call, now_us);
            let written = answer.map(|answer| ingest::write_reply(&mut reply, call, answer));
            return self.finish_multi(&marks, written.map(|()| (reply, Decision::default())), batch, call);
        }
        let home = self.session_partition(registered, batch, call);
        // Earlier releases kept all such replies in the first partition.
        for partition in std::iter::once(home).chain((home != 0).then_some(0)) {
            if let Some(ran) = self.here(partition).repeat(registered, batch, call) {
                return ran;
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
            self.here(home).keep_session(registered, batch, call, &reply, timestamp_us)?;
            Ok((reply, decision))
        });
        self.finish_multi(&marks, reply, batch, call)
    }

    fn here(&mut self, id: PartitionId) -> &mut Partition {
        self.partition_mut(id).expect("all partitions are here")
    }

    fn marks(&self) -> Vec<Savepoint> {
        self.partitions().map(|partition| partition.store().mark()).collect()
    }

    fn roll_back(&mut self, marks: &[Savepoint]) {
        for (partition, mark) in self.partitions.iter_mut().flatten().zip(marks) {
            partition.store_mut().rollback_to(*mark);
        }
    }

    /// All partitions take the same time, so that whatever follows in any of them is later.
    fn next_timestamp_us(&mut self, now_us: i64) -> i64 {
        let timestamp_us =
            self.partitions().fold(now_us, |time_us, partition| partition.earliest_us(time_us));
        for partition in self.partitions.iter_mut().flatten() {
            partition.next_timestamp_us(timestamp_us);
        }
        timestamp_us
    }

    /// Runs a procedure's code, and answers how many result tables it has appended to `tables` and what it
    /// has decided. After an error its writes are still there, to be undone.
    fn execute(
        &mut self,
        registered: &RegisteredProcedure,
        parameters: &[u8],
        timestamp_us: i64,
        tables: &mut Vec<u8>,
    ) -> Result<(u16, Decision), Abort> {
        let Code::Multi(code) = &registered.procedure.code else {
            unreachable!("the front end sends only procedures of all partitions here")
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
        self.running.over();
        let decision = tx.decision();
        drop(tx);
        let unguard = |first: Option<WriteError>, p: &mut Partition| first.or(p.store_mut().unguard());
        let refused = self.partitions.iter_mut().flatten().fold(None, unguard);
        if refused != Some(WriteError::NoSpace) {
            outcome.unwrap_or_else(|panic| Err(partition::abort_of_panic(&*panic, &self.running)))?;
        }
        refused.map_or(Ok(()), Err)?;
        partition::check_effect_bytes(self.open_effect_bytes(Target::All))?;
        Ok((results.tables(), decision))
    }

    /// Carries out the records of an ingest batch in their order, and answers what its home would.
    ///
    /// Each partition still knows its own share of the producer's batches. A deployment may make the same
    /// procedure need one partition or all at any time, also between a batch of which some shares were
    /// carried out and its repetition.
    fn ingest(
        &mut self,
        registered: &RegisteredProcedure,
        batch: &Batch,
        call: &Call,
        now_us: i64,
    ) -> Result<(Admission, i64), Abort> {
        let (head, records) = IngestReader::new(batch.parameters(call));
        let shares = self.partitions.iter_mut().flatten().map(|partition| partition.admit(&head, now_us));
        let mut shares: Vec<(Admission, i64)> = shares.collect();
        for refusal in [Admission::Fenced, Admission::OutOfOrder] {
            if let Some(share) = shares.iter().find(|(admission, _)| *admission == refusal) {
                return Ok(*share);
            }
        }
        if batch.shortage.is_some() && shares.iter().any(|(admission, _)| *admission == Admission::New) {
            return Err(WriteError::NoSpace.into());
        }
        let mut dead: Vec<Vec<DeadLetter<'_>>> = shares.iter().map(|_| Vec::new()).collect();
        for record in records.filter(|record| shares[usize::from(record.partition)].0 == Admission::New) {
            dead[usize::from(record.partition)].extend(self.run_record(registered, record, now_us)?);
        }
        for ((partition, share), dead) in self.partitions.iter_mut().flatten().zip(&mut shares).zip(&dead) {
            if let (Admission::New, base_offset) = share {
                *base_offset = partition.close_share(&head, dead, now_us)?;
            }
        }
        Ok(shares[usize::from(head.home)])
    }

    /// A record stands or falls by itself. An error: its whole batch begins again.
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
        let (marks, timestamp_us) = (self.marks(), self.next_timestamp_us(now_us));
        // A producer is not told the results of its records.
        let (letter, outcome) = match self.execute(registered, parameters, timestamp_us, &mut Vec::new()) {
            Ok((_, decision)) => (None, CallOutcome::Committed(decision)),
            Err(abort) if partition::begins_again(&abort, &self.running) => return Err(abort),
            Err(abort) => {
                let (letter, outcome) =
                    DeadLetter::of(record, abort, registered, self.here(0).store().catalog());
                self.roll_back(&marks);
                (Some(letter), outcome)
            }
        };
        self.counters.count(registered.id, outcome);
        Ok(letter)
    }

    /// Where the reply to a call over all partitions is kept. A policy's is in the partition of its event: it
    /// may run there alone when the call comes again, after a deployment or the end of a shadow.
    fn session_partition(&self, registered: &RegisteredProcedure, batch: &Batch, call: &Call) -> PartitionId {
        let policy = registered.policy.as_ref().filter(|_| batch.identity(call).is_some());
        policy.and_then(|policy| policy.partition_of(&self.ring, batch.parameters(call))).unwrap_or(0)
    }

    /// `reply`: a frame and what was decided, or why everything back to `marks` is to be undone.
    fn finish_multi(
        &mut self,
        marks: &[Savepoint],
        reply: Result<(Vec<u8>, Decision), Abort>,
        batch: &Batch,
        call: &Call,
    ) -> CallOutcome {
        // An error may name a table that goes with the transaction.
        let catalog = self.here(0).store().catalog().clone();
        if reply.is_err() {
            self.roll_back(marks);
        }
        for (partition, mark) in self.partitions.iter_mut().flatten().zip(marks) {
            if reply.is_ok() && partition.store().mark() != *mark {
                partition.joined();
            }
        }
        if reply.as_ref().is_err_and(|abort| partition::begins_again(abort, &self.running)) {
            return CallOutcome::Interrupted;
        }
        // The reply depends on all partitions. Its home's block is made even if it is empty, and goes into
        // the same round as theirs, behind all that they had before: when it is committed, so is everything
        // the reply saw.
        let home = self.here(0);
        home.joined();
        let replies = home.open_replies();
        match reply {
            Ok((reply, decision)) => {
                replies.bytes.extend_from_slice(&reply);
                replies.close_frame(&batch.sink, batch.received_us);
                CallOutcome::Committed(decision)
            }
            Err(abort) => partition::fail(replies, batch, call, Failure::of(abort, &catalog)),
        }
    }
}
