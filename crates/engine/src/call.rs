//! The interface between protocol front ends and executors.
//!
//! A front end submits the calls from one socket read as a [`Batch`]. The executor returns their replies
//! through a [`ReplySink`], with one message per connection and flush.

use crate::{failure::FailedCall, forwarding::Forwarded, idempotency::KeyHash};
use bytes::Bytes;
use std::{ops::Range, sync::Arc};
use tollgate_procedures::{Kind, Procedure, interrupt::ReservationError};
use tollgate_registry::registry::{ProcedureId, RegisteredProcedure};

/// A zero-based partition number.
pub type PartitionId = u16;

/// The partitions on which a call runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Partition(PartitionId),
    /// All partitions, or those of the call's footprint if its procedure computes one.
    All,
}

/// The format of [`Call::parameters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PayloadKind {
    /// One parameter set.
    #[default]
    Parameters,
    /// An [ingest batch](crate::ingest_batch): a call for each of its records.
    Ingest,
}

/// What the caller has addressed, within which its idempotency key is unique. A repeated request therefore
/// has the same scope, whatever a deployment has put behind that address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyScope {
    /// The name of the procedure.
    Procedure,
    /// The HTTP path of the procedure's policy.
    Endpoint,
}

/// The idempotency key of a call. Its ranges refer to [`Batch::bytes`].
#[derive(Clone, Debug)]
pub struct IdempotencyKey {
    text: Range<u32>,
    scope: KeyScope,
    /// The parameter set that the caller sent, if the call has another. A deployment can change what is
    /// computed from it, so only this one identifies a retry.
    sent: Option<Range<u32>>,
}

impl IdempotencyKey {
    /// Creates a key whose data is appended to the `bytes` of a batch.
    pub fn append(bytes: &mut Vec<u8>, text: &[u8], scope: KeyScope, sent: Option<&[u8]>) -> IdempotencyKey {
        let mut append = |data: &[u8]| {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(data);
            start..bytes.len() as u32
        };

        IdempotencyKey { text: append(text), scope, sent: sent.map(append) }
    }

    /// Copies a key of `batch` to the `bytes` of another batch.
    pub(crate) fn copy(&self, batch: &Batch, bytes: &mut Vec<u8>) -> IdempotencyKey {
        let sent = self.sent.as_ref().map(|sent| batch.slice(sent));
        IdempotencyKey::append(bytes, batch.slice(&self.text), self.scope, sent)
    }
}

/// A stored procedure call. Its variable-length data is stored in its [`Batch`].
#[derive(Clone, Debug)]
pub struct Call {
    /// A correlation ID that is returned with the reply. On the VoltDB port, this is the client's handle.
    pub handle: i64,
    pub procedure: ProcedureId,
    pub target: Target,
    pub payload_kind: PayloadKind,
    /// The range of [`Batch::bytes`] that holds the encoded parameter set or ingest batch.
    pub parameters: Range<u32>,
    /// A retry with the same key gets the stored reply.
    pub idempotency_key: Option<IdempotencyKey>,
}

impl Call {
    /// Returns the plain hash of the call's idempotency key, which is `key`.
    pub(crate) fn key_hash(&self, registered: &RegisteredProcedure, key: &[u8]) -> KeyHash {
        let is_at_endpoint = self.idempotency_key.as_ref().is_some_and(|key| key.scope == KeyScope::Endpoint);
        let at_endpoint = is_at_endpoint.then(|| KeyHash::at_endpoint(registered, key)).flatten();
        let procedure = &registered.procedure;
        at_endpoint.unwrap_or_else(|| KeyHash::plain(&procedure.name, key, self.destination(procedure)))
    }

    /// Returns the partition that the caller chose, if `procedure` is directed.
    pub(crate) fn destination(&self, procedure: &Procedure) -> Option<PartitionId> {
        match self.target {
            Target::Partition(id) if procedure.kind == Kind::Directed => Some(id),
            _ => None,
        }
    }
}

/// The calls received in one socket read.
#[derive(Clone)]
pub struct Batch {
    pub sink: Arc<dyn ReplySink>,
    /// The receive time on the front end's monotonic clock. It is returned with the replies.
    pub received_us: u64,
    pub bytes: Bytes,
    pub calls: Vec<Call>,
    /// The resource shortage at the time of admission, if any. The calls may then read, free space and
    /// return stored replies. One that writes without leaving the tables smaller is rolled back.
    pub shortage: Option<Arc<str>>,
}

impl Batch {
    #[inline]
    fn slice(&self, range: &Range<u32>) -> &[u8] {
        &self.bytes[range.start as usize..range.end as usize]
    }

    /// Returns a call's encoded parameter set.
    #[inline]
    pub fn parameters(&self, call: &Call) -> &[u8] {
        self.slice(&call.parameters)
    }

    /// Returns the parameter set that the caller of a call with an idempotency key sent.
    pub(crate) fn sent_parameters(&self, call: &Call) -> &[u8] {
        let sent = call.idempotency_key.as_ref().and_then(|key| key.sent.as_ref());
        self.slice(sent.unwrap_or(&call.parameters))
    }

    /// Returns a call's idempotency key, if it has one.
    #[inline]
    pub fn idempotency_key(&self, call: &Call) -> Option<&[u8]> {
        Some(self.slice(&call.idempotency_key.as_ref()?.text))
    }

    /// Like [`Batch::idempotency_key`], but ignores the key of a read. That is safe to repeat, and storing
    /// its reply would turn it into a write.
    #[inline]
    pub(crate) fn effective_key(&self, call: &Call, registered: &RegisteredProcedure) -> Option<&[u8]> {
        self.idempotency_key(call).filter(|_| !registered.procedure.read_only)
    }
}

/// A count of calls with the same receive time, on the front end's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub received_us: u64,
    pub calls: u32,
}

impl Arrival {
    /// Creates the arrival of a single call.
    pub fn one(received_us: u64) -> Arrival {
        Arrival { received_us, calls: 1 }
    }
}

/// The destination of replies. Executors call its methods, so they must not block.
pub trait ReplySink: Send + Sync {
    /// Delivers replies, in no particular order.
    ///
    /// `frames` holds the concatenated response frames of the successful calls, encoded as in
    /// `tollgate_schema::codec::response` for all front ends. `failed` lists the failed calls. `arrivals`
    /// counts both kinds by receive time.
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]);

    /// Reserves memory for a reply of more than [`UNRESERVED_REPLY_BYTES_MAX`] bytes. On an error, the call
    /// is rolled back and fails with that message.
    ///
    /// [`UNRESERVED_REPLY_BYTES_MAX`]: crate::limits::UNRESERVED_REPLY_BYTES_MAX
    fn reserve_reply(&self, _bytes: usize) -> Result<(), ReservationError> {
        Ok(())
    }

    /// Returns the reason why the calls must not start or continue, such as a timeout. It is called before
    /// they run, and regularly during a long call.
    fn cancellation(&self) -> Option<String> {
        None
    }

    /// Returns whether the caller has gone. Its calls then fail without starting, but a running one is not
    /// interrupted. Once true, the result must stay true.
    fn is_abandoned(&self) -> bool {
        false
    }

    /// Returns whether a system call may start or restart now. If not, it fails without having run.
    fn admit_system_call(&self, _handle: i64) -> bool {
        true
    }

    /// Reports the time for which one attempt of a system call has held its partitions.
    fn charge_system_call(&self, _held_ns: u64) {}

    /// Returns the forwarding context, if a follower forwarded the calls.
    fn forwarded(&self) -> Option<&Forwarded> {
        None
    }

    /// Returns an empty buffer for the next frames, preferably a recycled one.
    fn buffer(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Reports that a call failed and was rolled back. `aborted` is true if the procedure itself aborted it.
    /// The reply is sent separately.
    fn on_rollback(&self, _procedure: ProcedureId, _aborted: bool) {}

    /// Returns a description of the client, for reports about long-running calls.
    fn caller(&self) -> String {
        "an internal task, or an HTTP or Kafka client".to_string()
    }

    /// Reports that a call is a duplicate and will receive the stored reply of the original call.
    fn on_duplicate(&self, _handle: i64) {}
}
