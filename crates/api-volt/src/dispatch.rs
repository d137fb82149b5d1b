//! What a call means: a procedure goes to the executor of its partition, a system procedure is answered here.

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
use tollgate_engine::call::{Batch, Call, PayloadKind};
use tollgate_node::{
    calls::{
        router::AdmissionError,
        volt::{SystemError, admit},
    },
    runtime::mailbox::RunOn,
    security::Caller,
};
use tollgate_procedures::Procedure;
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::registry::ProcedureId;
use tollgate_rules::Policy;
use tollgate_schema::codec::{
    frame::{self, Frame},
    status::Status,
};
use tollgate_services::status::connections::ConnectionMetrics;

/// Sorts the calls of one connection.
pub(crate) struct Dispatcher {
    context: Arc<VoltContext>,
    sink: Arc<ConnectionSink>,
    /// Where replies of procedures go.
    call_sink: Arc<CallSink>,
    system: SystemCalls,
    caller: Caller,
    /// Calls of the read at hand, by executor.
    by_executor: Vec<Vec<Call>>,
}

/// The name that was looked up last, and what it stands for: a connection mostly calls one procedure. It is
/// kept for one read only, because a schema change may give the name to another.
type Lookup<'a> = Option<(&'a str, ProcedureId, Arc<Procedure>, Option<Arc<Policy>>)>;

impl Dispatcher {
    pub(crate) fn new(
        front: Arc<SystemState>,
        sink: Arc<ConnectionSink>,
        facts: Arc<ConnectionMetrics>,
        caller: Caller,
    ) -> Dispatcher {
        let context = sink.context.clone();
        let call_sink = Arc::new(CallSink::new(context.clone(), sink.clone(), facts.clone()));
        let system = SystemCalls::new(front, sink.clone(), facts);
        let by_executor = (0..context.router.executors()).map(|_| Vec::new()).collect();
        Dispatcher { context, sink, call_sink, system, caller, by_executor }
    }

    /// Takes whole frames, one after another; `by`: who is to run them. An error ends the connection: nobody
    /// can be told.
    pub(crate) async fn dispatch(
        &mut self,
        mut bytes: BytesMut,
        by: RunOn,
        received_us: u64,
    ) -> io::Result<()> {
        self.caller.refresh();
        let mut sorted = Sorted::default();
        let mut last = None;
        let mut rest = &bytes[..];
        while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
            rest = after;
            sorted.calls += 1;
            match Invocation::read(body) {
                Ok(call) if call.name.starts_with('@') && !self.is_registered(call.name) => {
                    sorted.system.push(range_in(&bytes, body))
                }
                Ok(call) if call.batch => sorted.batches.push(range_in(&bytes, body)),
                Ok(call) => self.procedure(&call, &bytes, &mut last, &mut sorted),
                Err(error) => match error.handle {
                    Some(handle) => {
                        let (status, text) = (Status::UnexpectedFailure, error.to_string());
                        sorted.unreadable.push((handle, SystemError { status, text }));
                    }
                    None => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
                },
            }
        }
        for (at, count) in &sorted.counts {
            bytes[*at..*at + 2].copy_from_slice(&count.to_be_bytes());
        }
        bytes.extend_from_slice(&sorted.appended);
        let mut bytes = bytes.freeze();
        // The executors' queues bound the total size of ordinary reads, but not of large frames.
        if bytes.len() > 2 * limits::READ_BYTES {
            bytes = self.context.memory_pool.force_reserve(bytes.len()).attach(bytes);
        }
        self.sink.expect(sorted.calls);
        if !sorted.called.is_empty() {
            self.call_sink.facts.initiated.read(received_us, sorted.called);
        }
        if !sorted.unreadable.is_empty() {
            self.sink.fail(sorted.unreadable);
        }
        if !sorted.refusals.is_empty() {
            self.call_sink.refuse(sorted.refusals);
        }
        for executor in 0..self.by_executor.len() {
            let calls = std::mem::take(&mut self.by_executor[executor]);
            if calls.is_empty() {
                continue;
            }
            // The next read will bring about as many.
            self.by_executor[executor].reserve(calls.len().min(1024));
            let shortage = self.context.router.shortage();
            self.submit(
                executor,
                Batch { sink: self.call_sink.clone(), received_us, bytes: bytes.clone(), calls, shortage },
                by,
            )
            .await;
        }
        for call in sorted.batches {
            self.caller.refresh();
            let body = &bytes[call.start as usize..call.end as usize];
            batch_call::make(&self.call_sink, &self.caller, body, received_us).await;
        }
        for (position, call) in sorted.system.into_iter().enumerate() {
            // One read can hold a thousand calls that each return the whole catalog.
            if position > 0 {
                tokio::task::yield_now().await;
                self.sink.room().await;
                if self.sink.is_closed() {
                    break;
                }
            }
            self.caller.refresh();
            let frame = bytes.slice(call.start as usize..call.end as usize);
            self.system.answer(&self.caller, frame, received_us);
        }
        Ok(())
    }

    /// Some system procedures are registered like any other: those that change rows.
    fn is_registered(&self, name: &str) -> bool {
        self.context.router.registry().find(name).is_some()
    }

    fn procedure<'a>(
        &mut self,
        call: &Invocation<'a>,
        bytes: &[u8],
        last: &mut Lookup<'a>,
        sorted: &mut Sorted,
    ) {
        let router = &self.context.router;
        let (_, id, procedure, policy) = match last {
            Some(last) if last.0 == call.name && !router.is_paused() => last,
            _ => match admit(router, &self.caller, call.name) {
                Ok((id, procedure, policy)) => last.insert((call.name, id, procedure, policy)),
                Err(error) => return sorted.refusals.push((call.handle, error)),
            },
        };
        let id = *id;
        if procedure.name.starts_with("@Load") {
            self.caller.note_bulk_load(call.params);
        }
        let mut parameters = range_in(bytes, call.params);
        let target =
            parameters::adapt(router, procedure, policy.as_deref(), call).map(|(target, adapted)| {
                match adapted {
                    Adapted::AsSent => {}
                    Adapted::From { bytes, count } => {
                        parameters.start += bytes;
                        sorted.counts.push((parameters.start as usize, count));
                    }
                    Adapted::Replaced(set) => {
                        let start = (bytes.len() + sorted.appended.len()) as u32;
                        parameters = start..start + set.len() as u32;
                        sorted.appended.extend_from_slice(&set);
                    }
                }
                target
            });
        match target {
            Err(refusal) => {
                self.call_sink.facts.initiated.turned_away(id);
                sorted.refusals.push((call.handle, (&refusal).into()));
            }
            Ok(target) => {
                sorted.called(id);
                let call = Call {
                    handle: call.handle,
                    procedure: id,
                    target,
                    form: PayloadKind::Parameters,
                    parameters,
                    identity: None,
                };
                self.by_executor[router.executor_of(&call)].push(call);
            }
        }
    }

    async fn submit(&self, executor: usize, batch: Batch, by: RunOn) {
        if self.context.router.is_stopping() {
            return self
                .sink
                .fail(batch.calls.iter().map(|call| (call.handle, (&AdmissionError::Stopping).into())));
        }
        // An executor refuses only once it has stopped, and connections are cut before that.
        let _ = self.context.router.submit(executor, batch, by).await;
    }
}

/// What one read brought besides calls for executors.
#[derive(Default)]
struct Sorted {
    calls: u32,
    /// Calls that can't be read, each with its handle.
    unreadable: Vec<(i64, SystemError)>,
    /// The same of those that the schema or the state of this node turns away.
    refusals: Vec<(i64, SystemError)>,
    /// Bodies of calls of system procedures.
    system: Vec<Range<u32>>,
    /// Bodies of batch calls.
    batches: Vec<Range<u32>>,
    /// Calls for executors, by procedure.
    called: Vec<(ProcedureId, u32)>,
    /// Parameter counts to be written, and where.
    counts: Vec<(usize, i16)>,
    /// Parameter sets that take the place of some that came, behind what was read.
    appended: Vec<u8>,
}

impl Sorted {
    fn called(&mut self, procedure: ProcedureId) {
        match self.called.iter_mut().rev().find(|(known, _)| *known == procedure) {
            Some((_, count)) => *count += 1,
            None => self.called.push((procedure, 1)),
        }
    }
}

/// Where a part of `whole` lies in it.
fn range_in(whole: &[u8], part: &[u8]) -> Range<u32> {
    let start = part.as_ptr() as usize - whole.as_ptr() as usize;
    assert!(start + part.len() <= whole.len(), "a call's parameters lie in its batch");
    start as u32..(start + part.len()) as u32
}
