//! Batch calls: one call whose only parameter is a table, each row of which holds the parameters of a call of
//! its own. Each is a transaction like any other and runs where its key belongs (a directed procedure: where
//! the caller says); the answer is one table with a row for each, in the order of the rows:
//!
//! | column | |
//! |---|---|
//! | `STATUS` TINYINT | as of a response |
//! | `STATUS_STRING` STRING | NULL for a success |
//! | `RESULTS` VARBINARY | the result tables; NULL for a failure |
//!
//! The tables are as a response has them: their number (2 bytes), then each with its length in front.

use crate::{
    call_sink::CallSink,
    parameters::{self, Adapted},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use tollgate_config::limits;
use tollgate_engine::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink},
    failure::FailedCall,
};
use tollgate_node::{
    calls::{
        forwarded,
        volt::{self, SystemError},
    },
    runtime::mailbox::RunOn,
    security::Caller,
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::{
    codec::{
        ParamReader, ParamWriter, RawParam, RowReader, TableHeader, TableReader, TableWriter,
        frame::{self, Frame},
        response::{self, Response, Tables},
        status::Status,
    },
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
};
use tollgate_sys::{clock, memory_pool::Reservation};

/// Makes the calls of a batch call; the answer goes to the connection when the last of them is answered.
/// `body`: the frame's, read before.
pub(crate) async fn make(sink: &Arc<CallSink>, caller: &Caller, body: &[u8], received_us: u64) {
    let Ok(call) = Invocation::read(body) else { return };
    let refuse = |error: SystemError| {
        let mut frame = Vec::new();
        volt::write_failure(&mut frame, call.handle, &error);
        sink.connection.send(frame, &[Arrival::one(received_us)]);
    };
    let router = &sink.context.router;
    let id = match volt::admit(router, caller, call.name) {
        Ok((id, ..)) => id,
        Err(error) => return sink.refuse(vec![(call.handle, error)]),
    };
    // The rows are copied into parameter sets, and then into the executors' batches.
    let mut memory = sink.context.memory_pool.reservation();
    if let Err(error) = memory.resize(3 * body.len()).await {
        return refuse(error.into());
    }
    let rows = match parameter_sets(call.params) {
        Ok(rows) => rows,
        Err(text) => return refuse(SystemError::graceful(text)),
    };
    let count = rows.len();
    memory.force_resize(memory.bytes() + count * (size_of::<Call>() + size_of::<Answer>()));
    sink.facts.initiated.read(received_us, vec![(id, count as u32)]);
    let gather = Arc::new(ReplyCollector {
        sink: sink.clone(),
        handle: call.handle,
        received_us,
        memory: Mutex::new(memory),
        answers: Mutex::new(Answers { rows: vec![None; count], waiting: count }),
    });
    if count == 0 {
        return gather.finish(Vec::new());
    }
    let channel = sink.connection.channel.as_ref();
    let request =
        channel.map(|it| forwarded::Request::new(it, call.handle as u64, Some(volt::write_failures)));
    for (executor, (bytes, calls)) in sort(&gather, id, &call, rows).into_iter().enumerate() {
        if calls.is_empty() {
            continue;
        }
        let handles: Vec<i64> = calls.iter().map(|call| call.handle).collect();
        let batch = Batch {
            sink: gather.clone(),
            received_us,
            bytes: Bytes::from(bytes),
            calls,
            shortage: router.shortage(),
        };
        let submitted = forwarded::scope(request.clone(), router.submit(executor, batch, RunOn::Owner));
        if let Err(refusal) = submitted.await {
            gather.take(&[], handles.into_iter().map(|row| (row, (&refusal).into())));
        }
    }
}

/// A parameter set for each row of the table, or why it is no batch call.
fn parameter_sets(params: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let malformed = |error: &dyn std::fmt::Display| format!("a batch call's table cannot be read: {error}");
    let mut reader = ParamReader::new(params).map_err(|error| malformed(&error))?;
    let only = reader.next_param().map_err(|error| malformed(&error))?;
    let (Some(RawParam::Table(table)), 1) = (only, reader.total()) else {
        return Err("a batch call has one parameter, a table of the calls' parameters".to_string());
    };
    let table = TableReader::new(table).map_err(|error| malformed(&error))?;
    if table.row_count() > limits::BATCH_CALLS_MAX {
        let (rows, max) = (table.row_count(), limits::BATCH_CALLS_MAX);
        return Err(format!("a batch call has at most {max} rows, this one has {rows}"));
    }
    let set = |row: Result<_, _>| -> Result<Vec<u8>, String> {
        let row: RowReader<'_> = row.map_err(|error| malformed(&error))?;
        let mut bytes = Vec::new();
        let mut writer = ParamWriter::new(&mut bytes);
        for value in row.to_values().map_err(|error| malformed(&error))? {
            writer.put_value(&value);
        }
        writer.finish();
        Ok(bytes)
    };
    table.rows().map(set).collect()
}

/// The calls for each executor, in their bytes; what is refused at the door is answered.
fn sort(
    gather: &ReplyCollector,
    id: ProcedureId,
    batch: &Invocation<'_>,
    rows: Vec<Vec<u8>>,
) -> Vec<(Vec<u8>, Vec<Call>)> {
    let router = &gather.sink.context.router;
    let mut by_executor: Vec<(Vec<u8>, Vec<Call>)> = vec![Default::default(); router.executors()];
    for (mut set, handle) in rows.into_iter().zip(0..) {
        // The key in each row is the row's own: none is given another.
        let one = Invocation { params: &set, all_partitions: false, ..*batch };
        let registry = router.registry();
        let registered = registry.get(id);
        match parameters::adapt(router, &registered.procedure, registered.policy.as_deref(), &one) {
            Err(refusal) => gather.take(&[], [(handle, (&refusal).into())]),
            Ok((target, adapted)) => {
                if let Adapted::From { bytes, count } = adapted {
                    set.drain(..bytes as usize);
                    set[..2].copy_from_slice(&count.to_be_bytes());
                } else if let Adapted::Replaced(other) = adapted {
                    set = other;
                }
                let call = Call {
                    handle,
                    procedure: id,
                    target,
                    form: PayloadKind::Parameters,
                    parameters: 0..0,
                    identity: None,
                };
                let (bytes, calls) = &mut by_executor[router.executor_of(&call)];
                let start = bytes.len() as u32;
                bytes.extend_from_slice(&set);
                calls.push(Call { parameters: start..bytes.len() as u32, ..call });
            }
        }
    }
    by_executor
}

/// A collector for the replies to a batch call. The handle of each call is its row number.
struct ReplyCollector {
    sink: Arc<CallSink>,
    handle: i64,
    received_us: u64,
    memory: Mutex<Reservation>,
    answers: Mutex<Answers>,
}

struct Answers {
    rows: Vec<Option<Answer>>,
    waiting: usize,
}

/// The number of tables, then the tables.
type Answer = Result<Vec<u8>, SystemError>;

impl Answers {
    fn put(&mut self, row: i64, answer: Answer) {
        let row = usize::try_from(row).expect("a row's number");
        assert!(self.rows[row].replace(answer).is_none(), "row {row} was answered before");
        self.waiting -= 1;
    }
}

impl ReplyCollector {
    /// Response frames, and rows whose calls failed; the last one that was waited for ends the batch call.
    fn take(&self, mut frames: &[u8], failed: impl IntoIterator<Item = (i64, SystemError)>) {
        let mut answers = self.answers.lock();
        failed.into_iter().for_each(|(row, error)| answers.put(row, Err(error)));
        while let Ok(Frame::Whole { body, rest }) = frame::split(frames) {
            frames = rest;
            let response = Response::read(body).expect("our own frames are well formed");
            let answer = match response.status {
                Status::Success => Ok([&response.tables.count.to_be_bytes(), response.tables.bytes].concat()),
                status => {
                    let text = response.status_text.unwrap_or_default().to_string();
                    Err(SystemError { status, text })
                }
            };
            answers.put(response.handle, answer);
        }
        if answers.waiting == 0 {
            let rows = std::mem::take(&mut answers.rows);
            drop(answers);
            self.finish(rows.into_iter().map(|answer| answer.expect("every row is answered")).collect());
        }
    }

    fn finish(&self, answers: Vec<Answer>) {
        let header = TableHeader::new([
            ("STATUS", Type::TinyInt),
            ("STATUS_STRING", VARCHAR_DEFAULT),
            ("RESULTS", Type::Varbinary { max: VALUE_BYTES_MAX }),
        ]);
        let mut bytes = Vec::new();
        let mut table = TableWriter::new(&mut bytes, &header);
        for answer in &answers {
            table.row(|row| {
                match answer {
                    Ok(tables) => row.put_i8(Status::Success.code()).put_null().put_bytes(tables),
                    Err(error) => row.put_i8(error.status.code()).put_str(&error.text).put_null(),
                };
            });
        }
        table.finish();
        let mut frame = Vec::new();
        response::write_success(&mut frame, self.handle, Tables { count: 1, bytes: &bytes });
        let now_us = clock::stopwatch_us();
        let calls = answers.len() as u32;
        self.sink.facts.initiated.answered(&[Arrival { received_us: self.received_us, calls }], now_us);
        self.sink.connection.send(frame, &[Arrival::one(self.received_us)]);
    }
}

impl ReplySink for ReplyCollector {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        self.take(&frames, failed.into_iter().map(|(row, failure)| (row, failure.into())));
    }

    fn reserve_reply(&self, bytes: usize) -> Result<(), String> {
        // The reply is copied into its row, the table and the frame.
        self.memory.lock().try_grow(4 * bytes).map_err(|error| error.to_string())
    }

    fn caller(&self) -> String {
        self.sink.caller()
    }

    fn refused(&self, procedure: ProcedureId, aborted: bool) {
        self.sink.refused(procedure, aborted);
    }
}
