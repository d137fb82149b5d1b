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
use std::sync::Arc;
use tollgate_config::limits;
use tollgate_engine::{
    call::{Arrival, Call, ReplySink},
    failure::FailureKind,
};
use tollgate_node::{
    calls::{
        CallError,
        admission::WhenBusy,
        batch::{BatchClient, CallBatch, NumberedOutcome, Replies},
        forwarded,
        volt::{self, SystemError},
    },
    security::Caller,
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::{
    codec::{
        ParamReader, ParamWriter, RawParam, RowReader, TableHeader, TableReader, TableWriter,
        response::{self, Response, Tables},
        status::Status,
    },
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
};
use tollgate_sys::{clock, offload};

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
    memory.force_resize(memory.bytes() + count * (size_of::<Call>() + size_of::<NumberedOutcome>()));
    sink.metrics.call_stats.record_read(received_us, vec![(id, count as u32)]);

    let (batch, mut rejected) = route_rows(sink, id, &call, rows);
    let handle = call.handle;
    let channel = sink.connection.channel.as_ref();
    let request =
        channel.map(|channel| forwarded::Request::new(channel, handle as u64, Some(volt::write_failures)));
    let connection = sink.connection.clone();
    let has_gone = Box::new(move || connection.is_closed());
    let client = BatchClient { name: sink.caller(), when_busy: WhenBusy::Wait, has_gone };
    let pending = match forwarded::scope(request, batch.submit(router, client, memory)).await {
        Ok(pending) => pending,
        Err(rejection) => {
            reject((&rejection).into());
            return;
        }
    };

    // The connection goes on to read further calls meanwhile.
    let sink = sink.clone();
    tokio::spawn(async move {
        let Some(Replies { mut outcomes, memory }) = pending.replies().await else { return };
        for (_, outcome) in &outcomes {
            if let Err(CallError::Failed(failure)) = outcome {
                sink.on_rollback(id, failure.kind == FailureKind::Aborted);
            }
        }

        outcomes.append(&mut rejected);
        let frame = offload::if_large(memory.bytes(), async { response_frame(handle, outcomes) }).await;

        let arrival = Arrival { received_us, calls: count as u32 };
        sink.metrics.call_stats.record_replies(&[arrival], clock::stopwatch_us());
        sink.connection.send(frame, &[Arrival::one(received_us)]);
    });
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

/// Returns the calls, numbered by row, and the errors of the rows that cannot be routed.
fn route_rows(
    sink: &CallSink,
    id: ProcedureId,
    call: &Invocation<'_>,
    rows: Vec<Vec<u8>>,
) -> (CallBatch, Vec<NumberedOutcome>) {
    let router = &sink.context.router;
    let registry = router.registry();
    let registered = registry.get(id);

    let mut batch = CallBatch::new(id);
    let mut rejected = Vec::new();
    for (set, number) in rows.into_iter().zip(0..) {
        // Clearing `all_partitions` prevents `adapt` from replacing the row's partition key.
        let invocation = Invocation { params: &set, all_partitions: false, ..*call };
        match parameters::adapt(router, &registered.procedure, registered.policy.as_deref(), &invocation) {
            Ok((target, adapted)) => batch.push(number, target, &adapted.apply(&set)),
            Err(rejection) => rejected.push((number, Err(rejection.into()))),
        }
    }

    (batch, rejected)
}

/// Encodes the response, with the rows in request order.
fn response_frame(handle: i64, mut outcomes: Vec<NumberedOutcome>) -> Vec<u8> {
    outcomes.sort_unstable_by_key(|(number, _)| *number);
    assert!(outcomes.iter().zip(0..).all(|((number, _), row)| *number == row), "each row has one outcome");

    let header = TableHeader::new([
        ("STATUS", Type::TinyInt),
        ("STATUS_STRING", VARCHAR_DEFAULT),
        ("RESULTS", Type::Varbinary { max: VALUE_BYTES_MAX }),
    ]);

    let mut bytes = Vec::new();
    let mut table = TableWriter::new(&mut bytes, &header);
    for (_, outcome) in outcomes {
        let result = outcome.map_err(SystemError::from).and_then(|reply| result_tables(&reply.frame));
        table.row(|row| {
            match &result {
                Ok(tables) => row.put_i8(Status::Success.code()).put_null().put_bytes(tables),
                Err(error) => row.put_i8(error.status.code()).put_str(&error.text).put_null(),
            };
        });
    }
    table.finish();

    let mut frame = Vec::new();
    response::write_success(&mut frame, handle, Tables { count: 1, bytes: &bytes });
    frame
}

/// Returns the table count and the tables of a reply. A recorded reply to a forwarded call can be a failure.
fn result_tables(frame: &[u8]) -> Result<Vec<u8>, SystemError> {
    let response = Response::from_frame(frame).expect("executors produce well-formed frames");
    match response.status {
        Status::Success => Ok([&response.tables.count.to_be_bytes(), response.tables.bytes].concat()),
        status => Err(SystemError { status, text: response.status_text.unwrap_or_default().to_string() }),
    }
}
