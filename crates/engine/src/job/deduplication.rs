//! The steps that a call with an [idempotency key](crate::idempotency) adds to its transaction.

use super::{Job, Request, Restart};
use crate::{
    call::{PartitionId, Target},
    failure::{Failure, FailureKind},
    idempotency::{self, KeyHash, KeyState, KeyedCall, StoredReply, TablesInUse, sessions},
    partition::CallOutcome,
    read_ahead::{self, DiskRead},
};
use tollgate_cluster::planted_bug::PlantedBug;
use tollgate_procedures::{Abort, PartitionSet};
use tollgate_schema::codec::response::{self, Tables};
use tollgate_storage::{dynamic::DynamicError, tier::DiskError};

/// The idempotency key of a call, with its hashes.
pub(super) struct Key<'a> {
    text: &'a [u8],
    /// The call as it is stored.
    call: KeyedCall<'a>,
    /// The partition that stores it.
    home: PartitionId,
    /// The hash that the call had before the database got a data key, if it has one.
    earlier: Option<KeyHash>,
}

impl Key<'_> {
    /// Returns whether a decline uses up the key. A task retries a failed run under the same key, so that the
    /// run commits at most once across failovers.
    pub(super) fn stores_declines(&self) -> bool {
        !idempotency::is_task_key(self.text)
    }
}

impl Job {
    /// Returns the idempotency key of a call, if it has one that counts.
    #[inline]
    pub(super) fn key_of<'a>(&self, request: &Request<'a>) -> Option<Key<'a>> {
        let text = request.batch.effective_key(request.call, request.registered)?;
        let procedure = &request.registered.procedure;
        let registry = self.registry.get();
        let data_key = registry.token_key();

        let destination = request.call.destination(procedure);
        let plain = request.call.key_hash(request.registered, text);
        let hash = plain.protect(data_key);
        let call = KeyedCall {
            procedure: &procedure.name,
            hash,
            parameters: idempotency::digest(request.batch.sent_parameters(request.call)),
            destination,
        };

        Some(Key { text, call, home: hash.partition(&self.ring), earlier: data_key.and(Some(plain)) })
    }

    /// Returns the disk read that the lookup of a call's key needs, if any.
    pub(super) fn read_for_key(&self, request: &Request<'_>) -> Option<DiskRead> {
        let key = request.key?;
        let store = self.partitions[usize::from(key.home)].as_ref()?.store();
        read_ahead::missing_reply(store, &key.call.hash)
    }

    /// Queues the stored outcome or an error if the key was already used. Returns `None` if the call should
    /// run.
    pub(super) fn deduplicate(
        &mut self,
        request: &Request<'_>,
        key: &Key<'_>,
    ) -> Result<Option<CallOutcome>, Restart> {
        let Request { batch, call, .. } = *request;
        let tables = self.require_partitions(request, key)?;

        let failure = match self.find(request, key, tables) {
            // A front end submits an invalid call without parameters, only to look up its key.
            Ok(KeyState::Unused) if request.parameters().is_empty() => {
                Failure::new(FailureKind::Parameter, "the call has no parameter set")
            }
            Ok(KeyState::Unused) => return Ok(None),
            Ok(KeyState::Reply(reply)) => {
                reply.write(&mut self.replies.bytes, call.handle);
                self.replies.close_frame(&batch.sink, batch.received_us);
                batch.sink.on_duplicate(call.handle);
                return Ok(Some(CallOutcome::Duplicate));
            }
            Ok(KeyState::Declined(failure)) => {
                self.replies.fail(batch, call, failure);
                return Ok(Some(CallOutcome::Duplicate));
            }
            Ok(KeyState::Conflict) => Failure::new(FailureKind::KeyReused, idempotency::REUSED),
            Err(reason) => Failure::new(FailureKind::Unavailable, format!("not applied: {reason}")),
        };

        self.replies.fail(batch, call, failure);
        Ok(Some(CallOutcome::Failed))
    }

    /// Ensures that the call holds every partition that can have its key. Returns the tables to search.
    fn require_partitions(&mut self, request: &Request<'_>, key: &Key<'_>) -> Result<TablesInUse, Restart> {
        let epoch = self.leader_epoch.expect("only a leader runs calls");
        let mut tables = self.tables_in_use;
        for &id in &request.scope.ids {
            tables = tables.union(self.partition(id).tables_in_use(epoch));
        }

        let mut needed = PartitionSet::one(key.home);
        if tables.sessions {
            needed = PartitionSet::all(self.ring.partitions());
        } else if let Some(earlier) = key.earlier.filter(|_| tables.plain) {
            needed.insert(earlier.partition(&self.ring));
        }

        if needed.is_subset(request.scope.set) { Ok(tables) } else { Err(Restart::With(needed)) }
    }

    /// Searches all tables that can have the key. Returns the reason if that is impossible.
    fn find(
        &mut self,
        request: &Request<'_>,
        key: &Key<'_>,
        tables: TablesInUse,
    ) -> Result<KeyState, String> {
        if tables.protected && key.earlier.is_none() {
            return Err(
                "the leader cannot look up idempotency keys, because it lacks the token key; restart it \
                        with that key, or transfer the leadership"
                    .to_string(),
            );
        }
        if key.call.hash.table(self.partition(key.home).store()).is_none() {
            return Err("the leader is still starting; please try again".to_string());
        }

        let mut search = |call: KeyedCall<'_>| {
            let mut state = KeyState::Unused;

            // Sessions come first, because the release that writes them runs a declined call again.
            if tables.sessions {
                for id in call.destination.map_or(request.scope.set, PartitionSet::one).iter() {
                    state = state.or_else(|| sessions::find(self.partition(id).store(), &call, key.text));
                }
            }
            if let Some(hash) = key.earlier.filter(|_| tables.plain) {
                let id = hash.partition(&self.ring);
                state = state.or_else(|| KeyedCall { hash, ..call }.find(self.partition(id).store()));
            }

            state.or_else(|| call.find(self.partition(key.home).store()))
        };

        let state = DiskError::catch(|| match search(key.call) {
            KeyState::Conflict => other_digests(request)
                .into_iter()
                .map(|parameters| KeyedCall { parameters, ..key.call })
                .fold(KeyState::Conflict, |state, call| state.or_else(|| search(call))),
            state => state,
        });

        for &id in &request.scope.ids {
            self.partition(id).store_mut().release_pins();
        }

        state.map_err(|error| error.to_string())
    }

    /// Stores the response frame that starts at `start` in the replies. This is part of the call's
    /// transaction, so the row exists exactly if the effects do (invariant 18).
    pub(super) fn store_reply(
        &mut self,
        request: &Request<'_>,
        key: &Key<'_>,
        start: usize,
    ) -> Result<(), Abort> {
        if PlantedBug::DuplicateExecution.is_planted() {
            return Ok(());
        }

        let reply = if request.registered.procedure.internal {
            // The encoding of a system call's result can change, so it must not be persisted.
            let mut frame = Vec::new();
            response::write_success(&mut frame, 0, Tables { count: 0, bytes: &[] });
            StoredReply::from_frame(&frame)
        } else {
            StoredReply::from_frame(&self.replies.bytes[start..])
        };

        let home = self.partition(key.home);
        home.before_reply(&key.call.hash);
        let at_us = home.last_timestamp_us();
        if home.sessions_max() > Some(0) && !request.registered.procedure.internal {
            let id = self.session_partition(request);
            let store = self.partition(id).store_mut();
            let call = KeyedCall { parameters: idempotency::digest(request.parameters()), ..key.call };
            write(|| sessions::store_reply(store, &call, key.text, reply.clone(), at_us))?;
        }

        write(|| key.call.store_reply(self.partition(key.home).store_mut(), reply, at_us))
    }

    /// Stores a decline in a transaction of its own, after the call was rolled back. If that is impossible,
    /// returns a transient failure to report instead, because a duplicate could still succeed.
    pub(super) fn store_decline(
        &mut self,
        request: &Request<'_>,
        key: &Key<'_>,
        decline: &Failure,
    ) -> Result<(), Failure> {
        if let Some(shortage) = &request.batch.shortage {
            return Err(Failure::no_space(shortage));
        }

        let home = self.partition(key.home);
        home.before_reply(&key.call.hash);
        let at_us = home.next_timestamp_us(request.now_us);
        let store = home.store_mut();
        let savepoint = store.mark();
        let bytes_before = store.effect_bytes();

        let written = write(|| key.call.store_decline(store, decline, at_us));
        let bytes = store.effect_bytes() - bytes_before;
        let mut outcome = written.map_err(|abort| Failure::from_abort(abort, store.catalog()));
        if outcome.is_ok() && !self.spend_log_budget(request, bytes as u64) {
            outcome = Err(Failure::no_log_space(bytes));
        }

        if outcome.is_ok() {
            self.partition(key.home).record_transaction();
            self.round_bytes += bytes;
        } else {
            self.partition(key.home).store_mut().rollback_to(savepoint);
        }
        outcome
    }

    /// Returns the partition in which the previous release looks for the session of a call.
    fn session_partition(&self, request: &Request<'_>) -> PartitionId {
        match (request.call.target, &request.registered.policy) {
            (Target::Partition(id), _) => id,
            (Target::All, Some(policy)) => policy.partition_of(&self.ring, request.parameters()).unwrap_or(0),
            (Target::All, None) => 0,
        }
    }
}

/// Returns the further digests under which the original of a call can be stored. That of a session covers the
/// computed parameters.
fn other_digests(request: &Request<'_>) -> Vec<i64> {
    let sent = request.batch.sent_parameters(request.call);
    let computed = request.parameters();

    let mut digests = idempotency::earlier_digests(sent);
    if computed != sent {
        digests.push(idempotency::digest(computed));
        digests.extend(idempotency::earlier_digests(computed));
    }

    digests
}

/// Runs the insertion of a reply, whose check of the primary key may read the disk.
fn write(insert: impl FnOnce() -> Result<(), DynamicError>) -> Result<(), Abort> {
    DiskError::catch(insert)
        .map_err(|error| Abort::Unavailable(error.to_string()))?
        .map_err(|error| Abort::Row(format!("cannot store the reply for the idempotency key: {error}")))
}
