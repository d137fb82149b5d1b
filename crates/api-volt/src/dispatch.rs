//! Dispatches calls: stored procedures go to the executor of their partition, and system procedures to
//! `system`.

use crate::{
    VoltContext, batch_call,
    call_sink::CallSink,
    parameters::{self, Adapted},
    system::{SystemCalls, SystemState},
    writer::ConnectionSink,
};
use bytes::BytesMut;
use std::{io, ops::Range, sync::Arc};
use tollgate_config::limits;
use tollgate_engine::call::{Batch, Call, PayloadKind, Target};
use tollgate_node::{
    calls::{
        admission::WhenBusy,
        router::AdmissionError,
        volt::{SystemError, admit},
    },
    runtime::mailbox::RunOn,
    security::Caller,
};
use tollgate_procedures::{Procedure, loaders};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::Policy;
use tollgate_schema::codec::{
    frame::{self, Frame},
    status::Status,
};
use tollgate_services::status::connections::ConnectionMetrics;

/// The call dispatcher of one connection.
pub(crate) struct Dispatcher {
    context: Arc<VoltContext>,
    sink: Arc<ConnectionSink>,
    /// The sink for stored procedure responses.
    call_sink: Arc<CallSink>,
    system: SystemCalls,
    caller: Caller,
    /// The calls in the current socket read.
    calls: Vec<Call>,
}

/// The most recent procedure lookup, cached because a connection usually repeats the same procedure. The
/// cache lasts for one socket read, since a schema change can rebind the name.
type Lookup<'a> = Option<(&'a str, ProcedureId, Arc<Procedure>, Option<Arc<Policy>>)>;

impl Dispatcher {
    pub(crate) fn new(
        state: Arc<SystemState>,
        sink: Arc<ConnectionSink>,
        metrics: Arc<ConnectionMetrics>,
        caller: Caller,
    ) -> Dispatcher {
        let context = sink.context.clone();
        let call_sink = Arc::new(CallSink::new(context.clone(), sink.clone(), metrics.clone()));
        let system = SystemCalls::new(state, sink.clone(), metrics);
        Dispatcher { context, sink, call_sink, system, caller, calls: Vec::new() }
    }

    /// Dispatches the complete frames in `bytes`. `run_on` selects the thread that runs the calls.
    ///
    /// # Errors
    ///
    /// Fails if a frame has no readable handle to respond to. The caller must close the connection.
    pub(crate) async fn dispatch(
        &mut self,
        mut bytes: BytesMut,
        run_on: RunOn,
        received_us: u64,
    ) -> io::Result<()> {
        self.caller.refresh();
        let mut parsed = ParsedCalls::default();
        let mut last = None;
        let mut rest = &bytes[..];

        while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
            rest = after;
            parsed.calls += 1;
            match Invocation::read(body) {
                Ok(call) if call.name.starts_with('@') && !self.is_registered(call.name) => {
                    parsed.system.push(range_in(&bytes, body))
                }
                Ok(call) if call.batch => parsed.batches.push(range_in(&bytes, body)),
                Ok(call) => self.route_call(&call, &bytes, &mut last, &mut parsed),
                Err(error) => match error.handle {
                    Some(handle) => {
                        let status = Status::UnexpectedFailure;
                        let text = error.to_string();
                        parsed.malformed.push((handle, SystemError { status, text }));
                    }
                    None => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
                },
            }
        }

        for (offset, count) in &parsed.count_patches {
            bytes[*offset..*offset + 2].copy_from_slice(&count.to_be_bytes());
        }

        bytes.extend_from_slice(&parsed.appended);
        let mut bytes = bytes.freeze();

        // The executors' queues bound the total size of ordinary reads, but not of large frames.
        if bytes.len() > 2 * limits::READ_BYTES {
            bytes = self.context.memory_pool.force_reserve(bytes.len()).attach(bytes);
        }

        self.sink.add_pending(parsed.calls);
        if !parsed.calls_by_procedure.is_empty() {
            self.call_sink.metrics.call_stats.record_read(received_us, parsed.calls_by_procedure);
        }
        if !parsed.malformed.is_empty() {
            self.sink.fail(parsed.malformed);
        }
        if !parsed.rejections.is_empty() {
            self.call_sink.reject(parsed.rejections);
        }

        if !self.calls.is_empty() {
            let sink = self.call_sink.clone();
            let calls = std::mem::take(&mut self.calls);

            // The next read is likely to hold a similar number of calls.
            self.calls.reserve(calls.len().min(1024));
            let shortage = self.context.router.shortage();
            self.submit(Batch { sink, received_us, bytes: bytes.clone(), calls, shortage }, run_on).await;
        }

        for call in parsed.batches {
            self.caller.refresh();
            let body = &bytes[call.start as usize..call.end as usize];
            batch_call::submit(&self.call_sink, &self.caller, body, received_us).await;
        }

        for (position, call) in parsed.system.into_iter().enumerate() {
            // Yield and apply backpressure between calls, because one socket read can hold a thousand calls
            // that each return the whole catalog.
            if position > 0 {
                tokio::task::yield_now().await;
                self.sink.wait_for_capacity().await;
                if self.sink.is_closed() {
                    break;
                }
            }

            self.caller.refresh();
            let frame = bytes.slice(call.start as usize..call.end as usize);
            self.system.respond(&self.caller, frame, received_us);
        }

        Ok(())
    }

    /// Returns whether `name` is in the procedure registry, which includes system procedures that modify
    /// rows.
    fn is_registered(&self, name: &str) -> bool {
        self.context.router.registry().find(name).is_some()
    }

    fn route_call<'a>(
        &mut self,
        call: &Invocation<'a>,
        bytes: &[u8],
        last: &mut Lookup<'a>,
        parsed: &mut ParsedCalls,
    ) {
        let router = &self.context.router;
        let (_, id, procedure, policy) = match last {
            Some(last) if last.0 == call.name && !router.is_refusing() => last,
            _ => match admit(router, &self.caller, call.name) {
                Ok((id, procedure, policy)) => last.insert((call.name, id, procedure, policy)),
                Err(error) => {
                    parsed.rejections.push((call.handle, error));
                    return;
                }
            },
        };

        let mut id = *id;
        let routed = if procedure.takes_rows {
            self.route_load(&mut id, procedure, call)
        } else {
            parameters::adapt(router, procedure, policy.as_deref(), call)
        };

        let (target, adapted) = match routed {
            Ok(routed) => routed,
            Err(rejection) => {
                self.call_sink.metrics.call_stats.record_rejection(id);
                parsed.rejections.push((call.handle, (&rejection).into()));
                return;
            }
        };

        let mut parameters = range_in(bytes, call.params);
        match adapted {
            Adapted::AsSent => {}
            Adapted::SkipKey { bytes, count } => {
                parameters.start += bytes;
                parsed.count_patches.push((parameters.start as usize, count));
            }
            Adapted::Replaced(set) => {
                let start = (bytes.len() + parsed.appended.len()) as u32;
                parameters = start..start + set.len() as u32;
                parsed.appended.extend_from_slice(&set);
            }
        }

        parsed.count_call(id);
        self.calls.push(Call {
            handle: call.handle,
            procedure: id,
            target,
            payload_kind: PayloadKind::Parameters,
            parameters,
            idempotency_key: None,
        });
    }

    /// Audits and routes a bulk load. Replaces `id` if it needs the other loader, which has the same
    /// permission.
    #[cold]
    fn route_load(
        &self,
        id: &mut ProcedureId,
        procedure: &Procedure,
        call: &Invocation<'_>,
    ) -> Result<(Target, Adapted), AdmissionError> {
        let router = &self.context.router;
        self.caller.audit_bulk_load(call.params);

        if procedure.name == "@LoadSinglepartitionTable"
            && let Some(set) = loaders::redistributed(router.registry().catalog(), call.params)
        {
            *id = router.admit("@LoadMultipartitionTable")?;
            let prepared = router.prepare_for(*id, &set)?;
            return Ok((Target::All, Adapted::Replaced(prepared.unwrap_or(set))));
        }

        parameters::adapt(router, procedure, None, call)
    }

    async fn submit(&self, batch: Batch, run_on: RunOn) {
        if self.context.router.is_stopping() {
            self.sink.fail(batch.calls.iter().map(|call| (call.handle, (&AdmissionError::Stopping).into())));
            return;
        }

        // Submission fails only after the executor has stopped, and connections are closed before then.
        let _ = self.context.router.submit(batch, run_on, WhenBusy::Wait).await;
    }
}

/// The result of parsing one socket read, apart from the calls queued in `Dispatcher::calls`.
#[derive(Default)]
struct ParsedCalls {
    calls: u32,
    /// The handles and errors of calls that could not be decoded.
    malformed: Vec<(i64, SystemError)>,
    /// The handles and errors of calls rejected because of the schema or the node's state.
    rejections: Vec<(i64, SystemError)>,
    /// The byte ranges of system procedure calls.
    system: Vec<Range<u32>>,
    /// The byte ranges of batch calls.
    batches: Vec<Range<u32>>,
    /// The number of calls queued for executors, by procedure.
    calls_by_procedure: Vec<(ProcedureId, u32)>,
    /// Parameter counts to patch into the read buffer, as (offset, count).
    count_patches: Vec<(usize, i16)>,
    /// Rewritten parameter sets to append to the read buffer.
    appended: Vec<u8>,
}

impl ParsedCalls {
    fn count_call(&mut self, procedure: ProcedureId) {
        match self.calls_by_procedure.iter_mut().rev().find(|(known, _)| *known == procedure) {
            Some((_, count)) => *count += 1,
            None => self.calls_by_procedure.push((procedure, 1)),
        }
    }
}

/// Returns the byte range of the subslice `part` within `whole`.
fn range_in(whole: &[u8], part: &[u8]) -> Range<u32> {
    let start = part.as_ptr() as usize - whole.as_ptr() as usize;
    assert!(start + part.len() <= whole.len(), "`part` must be a subslice of `whole`");
    start as u32..(start + part.len()) as u32
}
