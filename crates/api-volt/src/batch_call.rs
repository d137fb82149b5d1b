//! Batch calls, which invoke a procedure once for each row of a table parameter.
//!
//! Each row runs as a separate transaction on the partition that owns its key. For a directed procedure, the
//! caller chooses the partition. The response is one table with a row per call, in request order:
//!
//! | Column | Contents |
//! |---|---|
//! | `STATUS` TINYINT | the response status code |
//! | `STATUS_STRING` STRING | the error message, or NULL on success |
//! | `RESULTS` VARBINARY | the result tables, or NULL on failure |
//!
//! `RESULTS` is encoded as in a normal response: a 2-byte table count followed by length-prefixed tables.

use crate::{call_sink::CallSink, parameters};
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
use tollgate_procedures::interrupt::ReservationError;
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

/// Submits each row of a batch call. The response is sent when the last row completes.
///
/// `body` is the body of a frame that the dispatcher has already validated.
pub(crate) async fn submit(sink: &Arc<CallSink>, caller: &Caller, body: &[u8], received_us: u64) {
    let Ok(call) = Invocation::read(body) else { return };
    let reject = |error: SystemError| {
        let mut frame = Vec::new();
        volt::write_failure(&mut frame, call.handle, &error);
        sink.connection.send(frame, &[Arrival::one(received_us)]);
    };

    let router = &sink.context.router;
    let id = match volt::admit(router, caller, call.name) {
        Ok((id, ..)) => id,
        Err(error) => {
            sink.reject(vec![(call.handle, error)]);
            return;
        }
    };

    // The rows are copied into parameter sets, and then into the executors' batches.
    let mut memory = sink.context.memory_pool.reservation();
    if let Err(error) = memory.resize(3 * body.len()).await {
        reject(error.into());
        return;
    }

    let rows = match parameter_sets(call.params) {
        Ok(rows) => rows,
        Err(text) => {
            reject(SystemError::graceful(text));
            return;
        }
    };

    let count = rows.len();
    memory.force_resize(memory.bytes() + count * (size_of::<Call>() + size_of::<RowResult>()));
    sink.metrics.call_stats.record_read(received_us, vec![(id, count as u32)]);
    let collector = Arc::new(ReplyCollector {
        sink: sink.clone(),
        handle: call.handle,
        received_us,
        memory: Mutex::new(memory),
        results: Mutex::new(RowResults { rows: vec![None; count], pending: count }),
    });
    if count == 0 {
        collector.finish(Vec::new());
        return;
    }

    let channel = sink.connection.channel.as_ref();
    let request = channel
        .map(|channel| forwarded::Request::new(channel, call.handle as u64, Some(volt::write_failures)));
    let (bytes, calls) = route_rows(&collector, id, &call, rows);
    let handles: Vec<i64> = calls.iter().map(|call| call.handle).collect();
    let bytes = Bytes::from(bytes);
    let shortage = router.shortage();
    let batch = Batch { sink: collector.clone(), received_us, bytes, calls, shortage };

    if !handles.is_empty()
        && let Err(rejection) = forwarded::scope(request, router.submit(batch, RunOn::Executor)).await
    {
        collector.record(&[], handles.into_iter().map(|row| (row, (&rejection).into())));
    }
}

/// Encodes each row of the table parameter as a parameter set. Fails if the batch is malformed or too large.
fn parameter_sets(params: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let malformed = |error: &dyn std::fmt::Display| format!("malformed table in batch call: {error}");
    let mut reader = ParamReader::new(params).map_err(|error| malformed(&error))?;
    let table = match reader.next_param().map_err(|error| malformed(&error))? {
        Some(RawParam::Table(table)) if reader.total() == 1 => table,
        _ => {
            let text = "a batch call takes exactly one parameter: a table with one row per call";
            return Err(text.to_string());
        }
    };

    let table = TableReader::new(table).map_err(|error| malformed(&error))?;
    if table.row_count() > limits::BATCH_CALLS_MAX {
        let rows = table.row_count();
        let max = limits::BATCH_CALLS_MAX;
        return Err(format!("batch call has {rows} rows, but the limit is {max}"));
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

/// Returns the encoded parameters and the calls. Rows that cannot be routed fail immediately.
fn route_rows(
    collector: &ReplyCollector,
    id: ProcedureId,
    batch: &Invocation<'_>,
    rows: Vec<Vec<u8>>,
) -> (Vec<u8>, Vec<Call>) {
    let router = &collector.sink.context.router;
    let mut bytes = Vec::new();
    let mut calls = Vec::new();
    for (set, handle) in rows.into_iter().zip(0..) {
        // Clearing `all_partitions` prevents `adapt` from replacing the row's partition key.
        let invocation = Invocation { params: &set, all_partitions: false, ..*batch };
        let registry = router.registry();
        let registered = registry.get(id);
        match parameters::adapt(router, &registered.procedure, registered.policy.as_deref(), &invocation) {
            Err(rejection) => collector.record(&[], [(handle, (&rejection).into())]),
            Ok((target, adapted)) => {
                let start = bytes.len() as u32;
                bytes.extend_from_slice(&adapted.apply(&set));
                calls.push(Call {
                    handle,
                    procedure: id,
                    target,
                    payload_kind: PayloadKind::Parameters,
                    parameters: start..bytes.len() as u32,
                    idempotency_key: None,
                });
            }
        }
    }

    (bytes, calls)
}

/// A collector for the replies to a batch call. The handle of each call is its row number.
struct ReplyCollector {
    sink: Arc<CallSink>,
    handle: i64,
    received_us: u64,
    memory: Mutex<Reservation>,
    results: Mutex<RowResults>,
}

struct RowResults {
    rows: Vec<Option<RowResult>>,
    pending: usize,
}

/// The outcome of one row. On success, it holds the table count followed by the encoded tables.
type RowResult = Result<Vec<u8>, SystemError>;

impl RowResults {
    fn put(&mut self, row: i64, result: RowResult) {
        let row = usize::try_from(row).expect("the handle is a row index");
        assert!(self.rows[row].replace(result).is_none(), "row {row} already has a result");
        self.pending -= 1;
    }
}

impl ReplyCollector {
    /// Records response frames and failed rows, and sends the batch response once no row is pending.
    fn record(&self, mut frames: &[u8], failed: impl IntoIterator<Item = (i64, SystemError)>) {
        let mut results = self.results.lock();
        for (row, error) in failed {
            results.put(row, Err(error));
        }

        while let Ok(Frame::Whole { body, rest }) = frame::split(frames) {
            frames = rest;
            let response = Response::read(body).expect("executors produce well-formed frames");
            let result = match response.status {
                Status::Success => Ok([&response.tables.count.to_be_bytes(), response.tables.bytes].concat()),
                status => {
                    let text = response.status_text.unwrap_or_default().to_string();
                    Err(SystemError { status, text })
                }
            };
            results.put(response.handle, result);
        }

        if results.pending == 0 {
            let rows = std::mem::take(&mut results.rows);
            drop(results);
            self.finish(rows.into_iter().map(|result| result.expect("every row has a result")).collect());
        }
    }

    fn finish(&self, results: Vec<RowResult>) {
        let header = TableHeader::new([
            ("STATUS", Type::TinyInt),
            ("STATUS_STRING", VARCHAR_DEFAULT),
            ("RESULTS", Type::Varbinary { max: VALUE_BYTES_MAX }),
        ]);

        let mut bytes = Vec::new();
        let mut table = TableWriter::new(&mut bytes, &header);
        for result in &results {
            table.row(|row| {
                match result {
                    Ok(tables) => row.put_i8(Status::Success.code()).put_null().put_bytes(tables),
                    Err(error) => row.put_i8(error.status.code()).put_str(&error.text).put_null(),
                };
            });
        }

        table.finish();

        let mut frame = Vec::new();
        response::write_success(&mut frame, self.handle, Tables { count: 1, bytes: &bytes });

        let now_us = clock::stopwatch_us();
        let calls = results.len() as u32;
        self.sink
            .metrics
            .call_stats
            .record_replies(&[Arrival { received_us: self.received_us, calls }], now_us);
        self.sink.connection.send(frame, &[Arrival::one(self.received_us)]);
    }
}

impl ReplySink for ReplyCollector {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        self.record(&frames, failed.into_iter().map(|(row, failure)| (row, failure.into())));
    }

    fn reserve_reply(&self, bytes: usize) -> Result<(), ReservationError> {
        // The reply is copied into its row, the table and the frame.
        Ok(self.memory.lock().try_grow(4 * bytes)?)
    }

    fn caller(&self) -> String {
        self.sink.caller()
    }

    fn on_rollback(&self, procedure: ProcedureId, aborted: bool) {
        self.sink.on_rollback(procedure, aborted);
    }
}
