//! Execution of ingest batches.
//!
//! Each record is a call that succeeds or fails independently. All records commit together with the
//! producer's sequence state, so a retried batch is not executed twice.
//!
//! The Kafka port splits only the first attempt of a batch. A retry locks all partitions, and runs the
//! records that none of them has applied.

use super::{
    Job, Request, Restart, Scope,
    transaction::{Rollback, check_effect_bytes},
};
use crate::{
    call::{Call, PartitionId, Target},
    ingest_batch::{IngestCall, IngestHeader, IngestReader, IngestRecord},
    partition::{
        CallOutcome,
        ingest::{DeadLetter, write_reply},
    },
    prefetch::{UpcomingCall, prefetch_rows},
    shares, submission,
};
use std::collections::BTreeSet;
use tollgate_procedures::{
    Abort, Footprint, PartitionSet,
    builtin::producers::{self, Admission, EMPTY_SHARE, NO_OFFSET},
    procedure::Code,
    transaction::Decision,
};
use tollgate_storage::{RowPrefetch, WriteError};

/// The time after which a delegation is renewed in all partitions, whose rows would otherwise expire.
const DELEGATION_US: i64 = 600_000_000;

impl Job {
    /// Runs the records of an ingest batch in order, and appends the response frame to the replies.
    ///
    /// Even in a multi-partition batch, each partition deduplicates its own share. A deployment can switch a
    /// procedure between single- and multi-partition between a partially applied batch and its retry.
    #[inline(never)]
    pub(super) fn run_ingest_batch(&mut self, request: &Request<'_>) -> Result<(), Rollback> {
        let Request { registered, batch, call, scope, now_us, .. } = *request;
        let (header, records) = IngestReader::new(request.parameters());
        let home = [request.home()];
        let is_multi = call.target == Target::All;
        let owners = if is_multi { &scope.ids[..] } else { &home[..] };
        let position = |partition| scope.set.position(partition).expect("the batch locks its shares");
        let share_of = |partition| if is_multi { position(partition) } else { 0 };
        let is_delegated = self.resolve_delegation(request, &header)?;

        // Check every share before running any record, because one rejection applies to the whole batch.
        let mut shares: Vec<_> = if is_delegated {
            vec![self.partition(header.home).admit(&header, now_us); owners.len()]
        } else {
            owners.iter().map(|id| self.partition(*id).admit(&header, now_us)).collect()
        };
        let find = |wanted| shares.iter().copied().find(|(admission, _)| *admission == wanted);
        if let Some(rejection) = find(Admission::Fenced).or(find(Admission::OutOfOrder)) {
            write_reply(&mut self.replies.bytes, call, rejection, 0);
            return Ok(());
        }

        let is_duplicate = shares.iter().any(|(admission, _)| *admission != Admission::New);
        let mut applied = None;
        if find(Admission::Rerouted).is_some() && find(Admission::New).is_some() {
            applied = self.applied_offsets(&header, owners, &shares);
            if applied.is_none() {
                write_reply(&mut self.replies.bytes, call, (Admission::Torn, NO_OFFSET), 0);
                return Ok(());
            }
        }

        // Duplicates store nothing, so they are acknowledged even during a shortage.
        if batch.shortage.is_some() && find(Admission::New).is_some() {
            return Err(Abort::Write(WriteError::NoSpace).into());
        }

        // A retry runs only the records that the earlier attempt did not commit (invariant 25).
        let split = (!is_multi).then(|| records.clone());
        let mut records = records.filter(|record| match &applied {
            Some(offsets) => !offsets.contains(&record.offset),
            None => shares[share_of(record.partition)].0 == Admission::New,
        });
        let mut letters: Vec<Vec<DeadLetter<'_>>> = owners.iter().map(|_| Vec::new()).collect();
        let mut narrow = Scope::default();
        let mut group = Vec::new();
        let registry = self.registry.get_owned();

        loop {
            group.extend(records.by_ref().take(RowPrefetch::KEYS).map(|record| {
                let route = || submission::record_footprint(&registry, registered, &self.ring, &record);
                (record, is_multi.then(route).flatten())
            }));
            if group.is_empty() {
                break;
            }

            let upcoming = group.iter().map(|(record, footprint)| {
                let partition = if is_multi { record.partition } else { home[0] };
                let parameters = record.call.parameters().unwrap_or_default();
                let event = footprint.as_ref().and_then(|footprint| footprint.event.as_ref());
                UpcomingCall::in_partition(registered, partition, parameters).with_event(event)
            });
            prefetch_rows(upcoming, &self.partitions[..]);

            for (record, footprint) in group.drain(..) {
                let registered = match record.call {
                    IngestCall::Other(procedure, _) => registry.get(procedure),
                    _ => registered,
                };
                let queued_us = header.is_import.then(|| record.timestamp_ms.saturating_mul(1000));

                // In a batch that is not split, a single-partition procedure runs in its record's partition.
                let is_single = is_multi && matches!(registered.procedure.code, Code::Single(_));
                let target = if is_single { Target::Partition(record.partition) } else { call.target };
                let call = &Call { procedure: registered.id, target, ..call.clone() };
                let request = &Request { registered, call, queued_us, ..*request };

                if let Some(letter) = self.run_record(request, record, footprint.as_ref(), &mut narrow)? {
                    letters[share_of(record.partition)].push(letter);
                }
            }
        }

        check_effect_bytes(self.effect_bytes(scope))?;
        for ((id, share), letters) in owners.iter().zip(&mut shares).zip(&letters) {
            if let (Admission::New, base_offset) = share {
                *base_offset =
                    self.partition(*id).finish_share(&header, split.clone(), is_delegated, now_us)?;
            }
            self.partition(*id).store_dead_letters(&header, letters, now_us)?;
        }

        // The next batch for a single-partition procedure is split, which would end the delegation.
        if is_multi && !is_delegated && matches!(registered.procedure.code, Code::Multi(_)) {
            self.delegate(request, &header)?;
        }

        let failed_records = letters.iter().map(Vec::len).sum::<usize>() as u32;
        let outcome = match shares[share_of(header.home)] {
            // The Kafka port relies on a new batch being new in every partition.
            (Admission::New, base_offset) if is_duplicate => (Admission::Repeated, base_offset),
            outcome => outcome,
        };
        write_reply(&mut self.replies.bytes, call, outcome, failed_records);
        Ok(())
    }

    /// Returns the offsets of the records that the split attempt of a batch has applied, or `None` if a
    /// partition has not stored them. `admissions` has the result of checking the batch in each of `owners`.
    #[cold]
    fn applied_offsets(
        &mut self,
        header: &IngestHeader<'_>,
        owners: &[PartitionId],
        admissions: &[(Admission, i64)],
    ) -> Option<BTreeSet<i64>> {
        let batch =
            header.producer_batch().expect("only the batches of an idempotent producer are duplicates");
        let mut applied = BTreeSet::new();

        for (&id, &(admission, base_offset)) in owners.iter().zip(admissions) {
            if admission != Admission::New && base_offset != EMPTY_SHARE {
                applied.extend(shares::offsets(self.partition(id).store(), &batch)?);
            }
        }

        Some(applied)
    }

    /// Returns whether the home partition alone tracks the producer for this batch. If not, ensures that the
    /// partitions in scope have current states, which may take a restart with all partitions.
    fn resolve_delegation(
        &mut self,
        request: &Request<'_>,
        header: &IngestHeader<'_>,
    ) -> Result<bool, Rollback> {
        let Some(batch) = &header.producer_batch() else { return Ok(false) };
        let Request { call, scope, now_us, .. } = *request;
        let mut delegated_at = |id| producers::delegated_at(&self.partition(id).system_tx(now_us), batch);

        match call.target {
            Target::All if delegated_at(header.home).is_some_and(|at_us| now_us - at_us < DELEGATION_US) => {
                return Ok(true);
            }
            Target::Partition(id) if delegated_at(id).is_none() => return Ok(false),
            _ if !self.is_all(scope) => {
                return Err(Rollback::Restart(Restart::With(PartitionSet::all(self.ring.partitions()))));
            }
            _ => {}
        }

        let state = producers::state(&self.partition(header.home).system_tx(now_us), batch);
        for &id in &scope.ids {
            let tx = &mut self.partition(id).system_tx(now_us);
            match producers::delegated_at(tx, batch) {
                None => Ok(()),
                Some(_) if id == header.home => producers::set_delegated_at(tx, batch, None),
                Some(_) => producers::set_state(tx, batch, state.as_ref()),
            }
            .map_err(Abort::from)?;
        }

        Ok(false)
    }

    /// Delegates the producer's state to the home partition if all partitions agree on it.
    fn delegate(&mut self, request: &Request<'_>, header: &IngestHeader<'_>) -> Result<(), Abort> {
        let Some(batch) = &header.producer_batch() else { return Ok(()) };
        let Request { scope, now_us, .. } = *request;
        debug_assert!(self.is_all(scope), "a partition would miss the batch");

        let mut state = |id| producers::state(&self.partition(id).system_tx(now_us), batch);
        let expected = state(header.home);
        if scope.ids.iter().all(|id| state(*id) == expected) {
            for &id in &scope.ids {
                producers::set_delegated_at(&mut self.partition(id).system_tx(now_us), batch, Some(now_us))?;
            }
        }

        Ok(())
    }

    /// Runs one record. A failed record is rolled back by itself and returned as a dead letter. On `Err`, the
    /// whole batch must be rolled back. `narrow` is a buffer.
    fn run_record<'a>(
        &mut self,
        request: &Request<'_>,
        record: IngestRecord<'a>,
        footprint: Option<&Footprint>,
        narrow: &mut Scope,
    ) -> Result<Option<DeadLetter<'a>>, Rollback> {
        let parameters = match record.call {
            IngestCall::Parameters(parameters) | IngestCall::Other(_, parameters) => parameters,
            IngestCall::Unreadable(reason) => {
                return Ok(Some(DeadLetter { record, reason: reason.to_string() }));
            }
        };

        let registered = request.registered;
        if registered.is_retired() {
            return Err(Abort::Unavailable("a record's procedure is being replaced".to_string()).into());
        }

        let mut attempt = None;

        // Try the record's footprint first, so that its cost does not depend on the partition count.
        if let Some(footprint) = footprint
            // A deployment may have changed the footprint since the batch was queued.
            && footprint.partitions.is_subset(request.scope.set)
        {
            narrow.assign(footprint.partitions);
            let decision_id = footprint.event.as_ref().and_then(|event| event.decision_id);
            attempt = Some(self.try_record(&Request { scope: narrow, decision_id, ..*request }, parameters));
        }

        // If the footprint was too small, the other partitions of the batch may be enough.
        let result = match attempt {
            None | Some(Err(Rollback::Restart(Restart::With(_)))) => self.try_record(request, parameters),
            Some(result) => result,
        };
        let (letter, outcome) = match result {
            Ok(decision) => (None, CallOutcome::Committed(decision)),
            // The record is not at fault.
            Err(
                error @ (Rollback::Restart(_)
                | Rollback::Abort(Abort::Unavailable(_) | Abort::Write(WriteError::NoSpace))),
            ) => {
                return Err(error);
            }
            Err(Rollback::Abort(abort) | Rollback::Limit(abort)) => {
                let catalog = self.partition(request.home()).store().catalog();
                let (letter, outcome) = DeadLetter::from_abort(record, abort, registered, catalog);
                (Some(letter), outcome)
            }
        };

        self.record_outcomes.push((registered.id, outcome));
        Ok(letter)
    }

    /// Runs a record's procedure, and rolls it back on error.
    fn try_record(&mut self, request: &Request<'_>, parameters: &[u8]) -> Result<Decision, Rollback> {
        let first = self.savepoints.len();
        let replies_end = self.replies.bytes.len();
        let statistics = self.statistics.mark();
        self.push_savepoints(request.scope);

        let outcome = self.execute(request, parameters);
        if outcome.is_err() {
            self.roll_back(request.scope, first);
            self.statistics.roll_back(statistics);
        }

        self.savepoints.truncate(first);
        // Producers do not receive result tables.
        self.replies.bytes.truncate(replies_end);
        outcome.map(|(.., decision)| decision)
    }
}
