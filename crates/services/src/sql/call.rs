//! The CALL statement. It evaluates its arguments and then submits an ordinary procedure call, so it needs
//! permission to call the procedure rather than permission to run SQL.

use super::{Description, Reason, Request, SqlService, StatementResult, call_plans, prove_leadership};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_engine::failure::{Failure, FailureKind};
use tollgate_node::calls::{
    CallError,
    request::{Lane, Monitor, RequestContext, with_work_limit},
    router::AdmissionError,
    single::SingleCall,
};
use tollgate_procedures::{
    Procedure,
    plpgsql::{self, Diagnostic, ParameterMode},
};
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::{
    catalog::Catalog,
    codec::{CodecError, ParamWriter, code, response::Response, status::Status},
    lexer::Lexer,
    types::Type,
};
use tollgate_sql::{
    CallParameter, CallPlan, Column, Datum, Environment, ErrorKind, Partitions, PlanBudget, PlanContext,
    ProcedureCall, ResultSet, Script, SqlError, SqlType,
};
use tollgate_sys::{clock, offload};

/// The limit on the total size of the evaluated arguments, which can be far larger than the statement.
const ARGUMENT_BYTES_MAX: usize = 16 << 20;

/// The work, measured in rows, that the arguments of a cached plan may do on the network thread.
const CACHED_PLAN_ROWS_MAX: usize = 1_000;

/// The notices that a called procedure has raised. Clones share them.
pub type Notices = Arc<Mutex<Vec<Diagnostic>>>;

pub(super) fn is_call(text: &str) -> bool {
    Lexer::new(text).next().is_some_and(|first| first.is("CALL"))
}

/// Returns the placeholder types, and the columns of the procedure's last result set if they are known.
pub(super) async fn describe(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Request,
) -> Result<Description, Reason> {
    with_plan(service, context, Arc::new(request), false, |_, procedure, plan, _| {
        let columns = result_columns(procedure);
        let columns = if columns.is_empty() { None } else { Some(columns) };
        Ok(Description { parameters: plan.placeholders, columns, ..Description::default() })
    })
    .await
}

/// Returns the columns of the procedure's last result set, or none if they are unknown.
fn result_columns(procedure: &Procedure) -> Vec<Column> {
    match &procedure.signature {
        Some(signature) if signature.output.is_empty() => {
            signature.result_sets.last().cloned().unwrap_or_default()
        }
        Some(signature) => signature.output.clone(),
        None => {
            let columns = procedure.result_columns.iter();
            columns.map(|(name, declared)| column(procedure, name, *declared)).collect()
        }
    }
}

/// Returns the position of each described column among `columns`, or `None` if one is missing or ambiguous.
fn positions_of(described: &[Column], columns: &[Column]) -> Option<Vec<usize>> {
    let is_same =
        |(left, right): (&Column, &Column)| left.name == right.name && left.sql_type == right.sql_type;
    if described.len() <= columns.len() && described.iter().zip(columns).all(is_same) {
        return Some((0..described.len()).collect());
    }

    let position = |wanted: &Column| {
        let mut matches = (0..columns.len()).filter(|position| is_same((wanted, &columns[*position])));
        matches.next().filter(|_| matches.next().is_none())
    };
    described.iter().map(position).collect()
}

/// Omits the columns that were added since the client prepared the call, so that adding a field to a policy's
/// response does not interrupt its callers.
fn keep_described_columns(results: &mut [StatementResult], described: &[Column], width: usize) {
    for result in results {
        let StatementResult::Rows { rows: set, .. } = result else { continue };
        let Some(positions) = positions_of(described, &set.columns).filter(|_| set.columns.len() == width)
        else {
            continue;
        };
        if positions.iter().copied().eq(0..width) {
            continue;
        }

        set.columns = described.to_vec();
        for row in &mut set.rows {
            *row = positions.iter().map(|position| row[*position].clone()).collect();
        }
    }
}

/// Calls the procedure, and returns its result sets.
pub(super) async fn run(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Request,
) -> Result<Vec<StatementResult>, Reason> {
    let request = Arc::new(request);
    let bind = |id, procedure: &Arc<Procedure>, plan: CallPlan, monitor: Monitor<'_>| {
        Ok((id, procedure.clone(), evaluate_arguments(procedure, &plan, &[], monitor)?))
    };

    let (id, procedure, parameters) = match bind_cached_plan(service, context, &request) {
        Some(bound) => {
            context.caller().check_call(&service.router.registry(), bound.0)?;
            bound
        }
        None => with_plan(service, context, request.clone(), true, bind).await?,
    };
    context.check()?;

    // This must fail before the call commits, because the client could not receive its result.
    let described = request.described_columns.as_deref().unwrap_or_default();
    let columns = result_columns(&procedure);
    if positions_of(described, &columns).is_none() {
        let message = "the result columns have changed since the statement was prepared; prepare it again";
        return Err(SqlError::coded("0A000", message).into());
    }

    let call = SingleCall { procedure: id, parameters, destination: None, identity: None };
    let reply = call.run_for(context, &service.router, &service.latency).await?;
    if let Err(CallError::Refused(error)) = reply {
        return Err(rejection(error));
    }

    if !procedure.read_only {
        service.views.invalidate();
    }
    if let Err(CallError::Failed(Failure { exception: Some(exception), .. })) = &reply {
        request.notices.lock().clone_from(&exception.notices);
    }

    let frame = reply?.frame;
    let results =
        offload::if_large(frame.len(), async { results(service, &procedure, &frame, &request.notices) });

    let mut results = results.await.map_err(|error| {
        let text = format!("the call has committed, but its result cannot be returned: {error}");
        CallError::Failed(Failure::new(FailureKind::OutcomeUnknown, text))
    })?;

    if !described.is_empty() {
        keep_described_columns(&mut results, described, columns.len());
    }
    Ok(results)
}

/// Returns the procedure and its encoded parameters, if the statement has a valid cached plan. Returns `None`
/// for every error too, because planning the statement again reports it with its position.
fn bind_cached_plan(
    service: &SqlService,
    context: &RequestContext,
    request: &Request,
) -> Option<(ProcedureId, Arc<Procedure>, Vec<u8>)> {
    let prepared = service.call_plans.get(request)?;
    let values = call_plans::typed_values(request)?;

    let id = service.router.admit(&prepared.name).ok()?;
    let procedure = service.router.registry().get(id).procedure.clone();
    if !prepared.is_for(&procedure) || request.is_read_only && !procedure.read_only {
        return None;
    }

    let mut monitor = with_work_limit(CACHED_PLAN_ROWS_MAX, context.monitor());
    let parameters = evaluate_arguments(&procedure, &prepared.plan, &values, &mut monitor).ok()?;
    Some((id, procedure, parameters))
}

/// Returns the encoded parameters of a call. `values` are those of the placeholders that the plan lacks.
fn evaluate_arguments(
    procedure: &Procedure,
    plan: &CallPlan,
    values: &[Datum],
    monitor: Monitor<'_>,
) -> Result<Vec<u8>, SqlError> {
    let mut environment = Environment {
        parameters: values,
        now_us: clock::wall_us(),
        random: super::random(),
        clock: Some(&super::CLOCK),
        ring: None,
        memory_bytes: limits::QUERY_BYTES_MAX,
        watch: monitor,
    };

    let row = plan.arguments.execute(Partitions::Stores(&[]), &mut environment, 1)?.rows.remove(0);
    encode(procedure, &plan.positions, row)
}

/// Resolves, authorizes and plans the call off the network thread, and passes the plan to `finish` there.
///
/// The first attempt has a work limit, so that payments do not wait for a CALL with slow arguments. Such a
/// call starts over in the queue for table scans.
async fn with_plan<T: Send + 'static>(
    service: &Arc<SqlService>,
    context: &RequestContext,
    request: Arc<Request>,
    will_run: bool,
    finish: fn(ProcedureId, &Arc<Procedure>, CallPlan, Monitor<'_>) -> Result<T, SqlError>,
) -> Result<T, Reason> {
    let router = service.router.clone();
    let call_plans = service.call_plans.clone();
    let planner = context.clone();

    let plan = move |rows_max: usize| -> Result<T, Reason> {
        let caller = planner.caller();
        let budget = PlanBudget::new(with_work_limit(rows_max, planner.monitor()));
        let script = Script::parse_as(&request.text, request.conventions, &budget)?.expect("CALL is not DDL");
        let call = ProcedureCall::new(&script)?;
        let id = router.admit(&call.name()).map_err(rejection)?;
        let registry = router.registry();
        let procedure = &registry.get(id).procedure;
        let is_rejected = will_run && request.is_read_only && !procedure.read_only;

        // The check also writes to the audit log, which must not report a call that will not run.
        if will_run && !is_rejected || !caller.privileges().may_call(registry.catalog(), registry.get(id)) {
            caller.check_call(&registry, id)?;
        }
        if is_rejected {
            let message = format!("{} writes, but this request is read-only", procedure.name);
            return Err(SqlError::coded("25006", message).into());
        }

        // Arguments cannot read tables, and the caller may lack permission to learn their names.
        let no_tables = Catalog::default();
        let context = PlanContext {
            conventions: request.conventions,
            time_zone: &request.time_zone,
            types: &request.types,
            values: will_run.then_some(&request.values[..]),
            ..PlanContext::new(&no_tables)
        };

        let parameters = parameters(procedure);
        let plan = call.plan(&parameters, &context)?;
        if will_run
            && call_plans::typed_values(&request).is_some()
            && call.has_simple_arguments(&parameters)
            && let Ok(generic) = call.plan(&parameters, &PlanContext { values: None, ..context })
        {
            call_plans.insert(&request, call.name(), procedure, generic);
        }

        Ok(finish(id, procedure, plan, &mut with_work_limit(rows_max, planner.monitor()))?)
    };

    let first_attempt = plan.clone();
    let mut outcome =
        context.run(Lane::Call, move || first_attempt(limits::TABLELESS_QUERY_ROWS_MAX)).await?;
    if let Err(Reason::Statement(SqlError { kind: ErrorKind::Limit, .. })) = outcome {
        let runner = context.clone();
        outcome = context.run(Lane::Query, move || runner.run_at_low_priority(|| plan(usize::MAX))).await??;
    }

    if outcome.is_err() {
        prove_leadership(service).await?;
    }

    outcome
}

/// Reports the caller's mistakes as SQL errors. The other rejections are temporary.
fn rejection(error: AdmissionError) -> Reason {
    let kind = match error {
        AdmissionError::UnknownProcedure { .. } | AdmissionError::DeclaredOnly(_) => {
            ErrorKind::UnknownFunction
        }
        AdmissionError::Parameter(_) => ErrorKind::Value,
        AdmissionError::NeedsDestination(_) => ErrorKind::Unsupported,
        _ => return CallError::from(error).into(),
    };

    SqlError::new(kind, error.to_string()).into()
}

/// Returns the parameters of CALL. As in PostgreSQL, they include the OUT parameters.
fn parameters(procedure: &Procedure) -> Vec<CallParameter> {
    let parameter =
        |name: &str, sql_type, is_optional| CallParameter { name: name.to_string(), sql_type, is_optional };
    match &procedure.signature {
        Some(signature) => signature
            .parameters
            .iter()
            .map(|formal| {
                parameter(
                    &formal.name,
                    formal.sql_type,
                    formal.has_default || formal.mode == ParameterMode::Out,
                )
            })
            .collect::<Vec<_>>(),
        None => procedure
            .parameters
            .iter()
            .map(|formal| parameter(&formal.name, formal.column_type.into(), formal.omittable))
            .collect(),
    }
}

fn encode(procedure: &Procedure, positions: &[usize], values: Vec<Datum>) -> Result<Vec<u8>, SqlError> {
    if values.iter().map(Datum::bytes).sum::<usize>() > ARGUMENT_BYTES_MAX {
        let message = format!("the arguments exceed {} MiB; split the call", ARGUMENT_BYTES_MAX >> 20);
        return Err(SqlError::new(ErrorKind::Limit, message));
    }

    let signature = procedure.signature.as_ref();
    let count = signature.map_or(procedure.parameters.len(), |signature| signature.parameters.len());
    let mut arguments = vec![None; count];
    for (position, value) in positions.iter().zip(values) {
        arguments[*position] = Some(value);
    }

    if let Some(signature) = signature {
        let inputs = arguments
            .into_iter()
            .zip(&signature.parameters)
            .filter(|(_, formal)| formal.mode != ParameterMode::Out);
        return plpgsql::encode_call(signature, &Vec::from_iter(inputs.map(|(argument, _)| argument)));
    }

    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    for argument in arguments {
        match argument {
            None => writer.put_omitted(),
            // The binary encoding would turn these into NULL or round them. Strings are range-checked.
            Some(Datum::Integer(i64::MIN)) => writer.put_str(&i64::MIN.to_string()),
            Some(Datum::Decimal(number)) => writer.put_str(&number.to_string()),
            Some(datum) => writer.put_value(&datum.to_value()),
        };
    }

    writer.finish();
    Ok(bytes)
}

/// Returns a result column. An unnamed one is named after the procedure.
fn column(procedure: &Procedure, name: &str, column_type: Type) -> Column {
    Column::new(
        if name.is_empty() { &procedure.name } else { name }.to_lowercase(),
        SqlType::from(column_type),
    )
}

/// Decodes a response frame, after reserving the memory for its rows.
fn results(
    service: &SqlService,
    procedure: &Procedure,
    frame: &[u8],
    notices: &Notices,
) -> anyhow::Result<Vec<StatementResult>> {
    let response = Response::from_frame(frame)?;
    anyhow::ensure!(response.status == Status::Success, "the reply was too large to keep for a retry");

    let cells = response.tables.iter().flatten().map(|table| table.row_count() * (table.column_count() + 1));
    let mut memory = service.memory_pool.reservation();
    memory.try_resize(frame.len() + cells.sum::<usize>() * size_of::<Datum>())?;

    let (sets, raised) = match procedure.signature {
        Some(_) => plpgsql::decode_reply(&response)?,
        None => (decode_tables(procedure, &response)?, Vec::new()),
    };
    *notices.lock() = raised;

    let reservations: Vec<_> = (1..sets.len()).map(|_| service.memory_pool.reservation()).collect();
    // The last result is freed last, so it holds the whole reservation.
    let results = sets.into_iter().zip(reservations.into_iter().chain([memory]));
    let is_write = !procedure.read_only;

    Ok(results
        .map(|(rows, memory)| StatementResult::Rows { rows, age: Duration::ZERO, is_write, memory })
        .collect())
}

fn decode_tables(procedure: &Procedure, response: &Response<'_>) -> Result<Vec<ResultSet>, CodecError> {
    let mut sets = Vec::new();
    for table in response.tables.iter() {
        let table = table?;
        // The table has only physical types, which do not include BOOLEAN and UUID.
        let declared = procedure.result_types.get(sets.len()).cloned();
        let declared =
            declared.unwrap_or_else(|| procedure.result_columns.iter().map(|column| column.1).collect());
        let mut columns = Vec::new();
        let mut types = Vec::new();

        for (position, (name, physical)) in table.columns().enumerate() {
            let declared =
                declared.get(position).copied().filter(|logical| code::from_type(*logical) == physical);
            types.push(declared.or(code::to_type(physical)).expect("procedures return column types"));
            columns.push(column(procedure, name, types[position]));
        }

        let rows = table.rows().map(|row| {
            let values = row?.to_values()?;
            Ok(values
                .iter()
                .zip(&types)
                .map(|(value, logical)| Datum::from_column(value, *logical))
                .collect())
        });
        sets.push(ResultSet { columns, rows: rows.collect::<Result<_, CodecError>>()? });
    }

    Ok(sets)
}
