//! Execution of ingest batches.
//!
//! Each record is a call that succeeds or fails independently. All records commit together with the
//! producer's sequence state, so a retried batch is not executed twice.

use super::{
    Job, Request, Restart, Scope,
    transaction::{Rollback, check_effect_bytes},
};
use crate::{
    call::Target,
    ingest_batch::{IngestCall, IngestReader, IngestRecord},
    partition::{
        CallOutcome,
        ingest::{DeadLetter, write_reply},
    },
    prefetch::{Prefetcher, UpcomingCall},
    submission,
};
use tollgate_procedures::{
    Abort,
    builtin::producers::{self, Admission, NO_OFFSET},
    transaction::Decision,
};
use tollgate_storage::WriteError;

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
        debug_assert!(!is_multi || header.producer < 0 || self.is_all(scope), "a sequence would have a gap");

        // Check every share before running any record, because one rejection applies to the whole batch.
        let mut shares: Vec<_> = owners.iter().map(|id| self.partition(*id).admit(&header, now_us)).collect();
        let find = |wanted| shares.iter().copied().find(|(admission, _)| *admission == wanted);
        if let Some(rejection) = find(Admission::Fenced).or(find(Admission::OutOfOrder)) {
            write_reply(&mut self.replies.bytes, call, rejection);
            return Ok(());
        }

        if producers::is_torn(shares.iter().map(|(admission, _)| *admission)) {
            write_reply(&mut self.replies.bytes, call, (Admission::Torn, NO_OFFSET));
            return Ok(());
        }

        // Duplicates store nothing, so they are acknowledged even during a shortage.
        if batch.shortage.is_some() && find(Admission::New).is_some() {
            return Err(Abort::Write(WriteError::NoSpace).into());
        }

        // A retry runs only the shares that the earlier attempt did not commit (invariant 25).
        let records = records.filter(|record| shares[share_of(record.partition)].0 == Admission::New);
        let mut prefetcher = Prefetcher::new(records.clone().map(|record| {
            let partition = if is_multi { record.partition } else { home[0] };
            UpcomingCall::in_partition(registered, partition, record.call.parameters().unwrap_or_default())
        }));
        let mut letters: Vec<Vec<DeadLetter<'_>>> = owners.iter().map(|_| Vec::new()).collect();
        let mut narrow = Scope::default();

        for record in records {
            prefetcher.advance(&self.partitions[..]);
            if let Some(letter) = self.run_record(request, record, &mut narrow)? {
                letters[share_of(record.partition)].push(letter);
            }
        }

        check_effect_bytes(self.effect_bytes(scope))?;
        for ((id, share), letters) in owners.iter().zip(&mut shares).zip(&letters) {
            if let (Admission::New, base_offset) = share {
                *base_offset = self.partition(*id).finish_share(&header, letters, now_us)?;
            }
        }

        write_reply(&mut self.replies.bytes, call, shares[share_of(header.home)]);
        Ok(())
    }

    /// Runs one record. A failed record is rolled back by itself and returned as a dead letter. On `Err`, the
    /// whole batch must be rolled back. `narrow` is a buffer.
    fn run_record<'a>(
        &mut self,
        request: &Request<'_>,
        record: IngestRecord<'a>,
        narrow: &mut Scope,
    ) -> Result<Option<DeadLetter<'a>>, Rollback> {
        let parameters = match record.call {
            IngestCall::Parameters(parameters) => parameters,
            IngestCall::Unreadable(reason) => {
                return Ok(Some(DeadLetter { record, reason: reason.to_string() }));
            }
        };

        let registered = request.registered;
        let mut attempt = None;

        // Try the record's footprint first, so that its cost does not depend on the partition count.
        if request.call.target == Target::All
            && let Some(footprint) = submission::footprint(&registered.procedure, &self.ring, parameters)
            // A deployment may have changed the footprint since the batch was queued.
            && footprint.partitions.is_subset(request.scope.set)
        {
            narrow.assign(footprint.partitions);
            let decision_id = footprint.event.and_then(|event| event.decision_id);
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
            Err(error @ (Rollback::Restart(_) | Rollback::Abort(Abort::Unavailable(_)))) => {
                return Err(error);
            }
            Err(Rollback::Abort(abort)) => {
                let catalog = self.partition(request.home()).store().catalog();
                let (letter, outcome) = DeadLetter::from_abort(record, abort, registered, catalog);
                (Some(letter), outcome)
            }
        };

        self.counters.count(registered.id, outcome);
        Ok(letter)
    }

    /// Runs a record's procedure, and rolls it back on error.
    fn try_record(&mut self, request: &Request<'_>, parameters: &[u8]) -> Result<Decision, Rollback> {
        let first = self.savepoints.len();
        let replies_end = self.replies.bytes.len();
        self.push_savepoints(request.scope);

        let outcome = self.execute(request, parameters);
        if outcome.is_err() {
            self.roll_back(request.scope, first);
        }

        self.savepoints.truncate(first);
        // Producers do not receive result tables.
        self.replies.bytes.truncate(replies_end);
        outcome.map(|(.., decision)| decision)
    }
}
