//! System procedures, whose names begin with `@`: answered by the front end, from what the node publishes and
//! from frozen views, never by an executor's turn. What is quick is answered at once, so that `@Ping` waits
//! for nothing; what waits or computes has a task of its own and a slot.
//!
//! In reading order: [`state`], what all connections share; [`subscribers`], who is told of changes;
//! [`info`] and [`stats`], what is gathered; [`operations`], what operators ask for; [`ad_hoc`], SQL. The
//! result tables are defined in [`crate::system_tables`].
//!
//! Runs on: net threads, and tokio's blocking threads for what is slow.

mod ad_hoc;
mod info;
mod operations;
mod state;
mod stats;
mod subscribers;

pub use state::SystemState;
pub use stats::answer_node;

use crate::{
    system_tables::{
        ResultTables, catalog, information, partition_keys,
        statistics::{self, Selector},
        subscribe,
    },
    writer::ConnectionSink,
};
use bytes::Bytes;
use std::{net::SocketAddr, pin::Pin, sync::Arc};
use subscribers::Subscriber;
use tollgate_engine::call::Arrival;
use tollgate_node::{
    calls::{
        forwarded,
        router::NAME_CHARS_SHOWN,
        volt::{self, SystemError},
    },
    security::{Caller, PermissionDenied},
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::privileges::Permission;
use tollgate_schema::{
    codec::{response, status::Status},
    suggest::did_you_mean,
    value::Value,
};
use tollgate_services::{
    sql::{Cancellation, system_procedures::SystemProcedures},
    status::connections::ConnectionMetrics,
};
use tollgate_sys::{clock, offload};

/// The system procedures as one connection calls them.
pub(crate) struct SystemCalls {
    scope: Scope,
    sink: Arc<ConnectionSink>,
}

/// Where a call comes from.
struct Scope {
    front: Arc<SystemState>,
    /// The address it connected to.
    local: SocketAddr,
    /// `None`: a caller without a connection of this port, which nobody can tell of changes.
    subscriber: Option<Arc<Subscriber>>,
}

impl SystemProcedures for SystemState {
    fn is_read_only(&self, name: &str, first: Option<&Value>) -> bool {
        let known = NAMES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        match known.map(|(_, procedure)| procedure) {
            Some(SystemProcedure::Slow(slow)) => match (slow(), first) {
                (AsyncProcedure::AdHoc, Some(Value::Varchar(text))) => tollgate_sql::only_reads(text),
                (AsyncProcedure::Explain(_), _) => true,
                _ => false,
            },
            Some(SystemProcedure::Pause(_)) => false,
            _ => true,
        }
    }

    fn call<'a>(
        self: Arc<Self>,
        caller: &'a Caller,
        local: SocketAddr,
        invocation: Bytes,
        cancellation: &'a Cancellation,
    ) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send + 'a>> {
        Box::pin(async move {
            let Ok(call) = Invocation::read(&invocation) else { return Vec::new() };
            let scope = Scope { front: self, local, subscriber: None };
            let outcome = match scope.begin(caller, &call) {
                Answer::Now(outcome) => outcome,
                Answer::Later(slow) => slow.run(&scope.front, caller, local, &invocation, cancellation).await,
            };
            written(call.handle, outcome)
        })
    }
}

/// Whether a node answers that procedure itself although another one leads.
pub(crate) fn is_about_this_node(name: &str) -> bool {
    const OWN: [&str; 5] = ["@Ping", "@Subscribe", "@Statistics", "@SystemInformation", "@SnapshotSave"];
    name.starts_with('@') && OWN.iter().any(|own| own.eq_ignore_ascii_case(name))
}

/// What is answered at once, or what has to be waited for.
enum Answer {
    Now(Result<ResultTables, SystemError>),
    Later(AsyncProcedure),
}

/// System procedures that wait for executors, are CPU-intensive, or perform disk I/O.
enum AsyncProcedure {
    /// `@SystemCatalog COLUMNS`, which plans every virtual view.
    Columns,
    Statistics(statistics::Request),
    AdHoc,
    Explain(ad_hoc::Subject),
    ConfirmPause(bool),
    Quiesce,
    SnapshotSave,
}

impl SystemCalls {
    pub(crate) fn new(
        front: Arc<SystemState>,
        sink: Arc<ConnectionSink>,
        client: Arc<ConnectionMetrics>,
    ) -> SystemCalls {
        let subscriber = Some(front.subscribers.add(sink.clone()));
        SystemCalls { scope: Scope { front, local: client.local, subscriber }, sink }
    }

    /// Answers one call, perhaps later. `frame`: a frame's body that was read as an invocation before.
    pub(crate) fn answer(&self, caller: &Caller, frame: Bytes, received_us: u64) {
        let Ok(call) = Invocation::read(&frame) else { return };
        let handle = call.handle;
        match self.scope.begin(caller, &call) {
            Answer::Now(outcome) => self.sink.send(written(handle, outcome), &[Arrival::one(received_us)]),
            Answer::Later(slow) => {
                let (front, local, sink) = (self.scope.front.clone(), self.scope.local, self.sink.clone());
                let caller = caller.clone();
                tokio::spawn(offload::task(async move {
                    let request =
                        sink.channel.as_ref().map(|it| forwarded::Request::new(it, handle as u64, None));
                    let work = slow.run(&front, &caller, local, &frame, &sink.cancellation);
                    let outcome = forwarded::scope(request, work).await;
                    sink.send(written(handle, outcome), &[Arrival::one(received_us)]);
                }));
            }
        }
    }
}

impl Scope {
    fn begin(&self, caller: &Caller, call: &Invocation<'_>) -> Answer {
        let name = NAMES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(call.name));
        let Some((name, procedure)) = name else {
            return Answer::Now(Err(unknown(call.name)));
        };
        if let Err(denial) = procedure.check(caller, name, call.params) {
            return Answer::Now(Err(denial.into()));
        }
        let outcome = match procedure {
            SystemProcedure::Ping => Ok(ResultTables::new()),
            SystemProcedure::Subscribe => {
                subscribe::answer(call.params).inspect(|_| self.told(Subscriber::subscribe))
            }
            SystemProcedure::Statistics => match statistics::Request::read(call.params) {
                Ok(request) if self.is_slow(request) => {
                    return Answer::Later(AsyncProcedure::Statistics(request));
                }
                Ok(request) => Ok(self.statistics(request)),
                Err(error) => Err(error),
            },
            SystemProcedure::SystemInformation => information::Selector::read(call.params).map(|selector| {
                let cluster = info::cluster(&self.front, self.local);
                information::answer(selector, &cluster, clock::wall_us() / 1000)
            }),
            SystemProcedure::SystemCatalog => match catalog::Selector::read(call.params) {
                Ok(catalog::Selector::Columns) => return Answer::Later(AsyncProcedure::Columns),
                selector => selector.map(|selector| self.catalog(selector)),
            },
            SystemProcedure::GetPartitionKeys => {
                partition_keys::answer(call.params, self.front.context.router.ring())
            }
            SystemProcedure::Pause(pause) => {
                operations::pause(&self.front.context, pause);
                return Answer::Later(AsyncProcedure::ConfirmPause(pause));
            }
            SystemProcedure::Slow(slow) => return Answer::Later(slow()),
            SystemProcedure::Refused(why) => Err(SystemError::graceful(format!("{name}: {why}"))),
        };
        Answer::Now(outcome)
    }

    /// Whether executors or other nodes have to be asked, or much is to be computed.
    fn is_slow(&self, request: statistics::Request) -> bool {
        match request.selector {
            Selector::Topo => request.flag,
            Selector::PartitionCount => false,
            Selector::Latency | Selector::LiveClients | Selector::Limits | Selector::IoStats => {
                self.front.context.cluster.is_some()
            }
            _ => true,
        }
    }

    fn told(&self, what: impl FnOnce(&Subscriber)) {
        if let Some(subscriber) = &self.subscriber {
            what(subscriber);
        }
    }

    fn statistics(&self, request: statistics::Request) -> ResultTables {
        let cluster = info::cluster(&self.front, self.local);
        if request.selector == Selector::Topo {
            self.told(|subscriber| subscriber.was_told_topology(&cluster));
        }
        let stats = stats::gather(&self.front, request);
        statistics::answer(request, &cluster, self.front.context.router.ring(), &stats)
    }

    fn catalog(&self, selector: catalog::Selector) -> ResultTables {
        let context = &self.front.context;
        if selector == catalog::Selector::Procedures {
            self.told(|subscriber| subscriber.was_told_procedures(&self.front.procedures()));
        }
        let settings = info::settings(&context.config);
        catalog::answer(selector, context.router.registry().catalog(), &self.front.procedures(), &settings)
    }
}

impl AsyncProcedure {
    /// `frame`: the call's, read before.
    async fn run(
        self,
        front: &Arc<SystemState>,
        caller: &Caller,
        local: SocketAddr,
        frame: &Bytes,
        cancellation: &Cancellation,
    ) -> Result<ResultTables, SystemError> {
        match self {
            AsyncProcedure::Statistics(request) => stats::answer(front, local, request).await,
            AsyncProcedure::Columns => {
                let scope = Scope { front: front.clone(), local, subscriber: None };
                Ok(front
                    .context
                    .sql
                    .plan_slots
                    .clone()
                    .run(move || scope.catalog(catalog::Selector::Columns))
                    .await?)
            }
            AsyncProcedure::Explain(subject) => {
                let call = Invocation::read(frame).expect("it was read before");
                ad_hoc::explain(front, caller, subject, call.params, cancellation).await
            }
            AsyncProcedure::AdHoc => {
                let call = Invocation::read(frame).expect("it was read before");
                ad_hoc::answer(front, caller, call.params, call.query_timeout_ms, cancellation).await
            }
            AsyncProcedure::ConfirmPause(pause) => {
                let record = caller.begin_change(if pause { "@Pause" } else { "@Resume" }.to_string());
                record.around(operations::confirm_pause(&front.context, pause)).await
            }
            AsyncProcedure::Quiesce => operations::quiesce(front).await,
            AsyncProcedure::SnapshotSave => {
                caller
                    .begin_change("@SnapshotSave".to_string())
                    .around(operations::snapshot_save(front))
                    .await
            }
        }
    }
}

/// A system procedure, resolved from its name.
#[derive(Clone, Copy)]
enum SystemProcedure {
    Ping,
    Subscribe,
    Statistics,
    SystemInformation,
    SystemCatalog,
    GetPartitionKeys,
    Pause(bool),
    Slow(fn() -> AsyncProcedure),
    /// An unsupported VoltDB procedure, with the reason.
    Refused(&'static str),
}

impl SystemProcedure {
    /// What clients ask by themselves, to find nodes and procedures, needs no permission.
    fn check(self, caller: &Caller, name: &str, params: &[u8]) -> Result<(), PermissionDenied> {
        let permission = match self {
            SystemProcedure::Statistics => {
                match statistics::Request::read(params).map(|request| request.selector) {
                    Ok(Selector::Topo | Selector::PartitionCount) => None,
                    _ => Some(Permission::Monitor),
                }
            }
            SystemProcedure::SystemCatalog
                if matches!(catalog::Selector::read(params), Ok(catalog::Selector::Schema)) =>
            {
                Some(Permission::SqlRead)
            }
            SystemProcedure::Slow(slow)
                if matches!(slow(), AsyncProcedure::AdHoc | AsyncProcedure::Explain(_)) =>
            {
                Some(Permission::SqlRead)
            }
            SystemProcedure::Slow(_) | SystemProcedure::Pause(_) => Some(Permission::Operate),
            SystemProcedure::Ping
            | SystemProcedure::Subscribe
            | SystemProcedure::SystemInformation
            | SystemProcedure::SystemCatalog
            | SystemProcedure::GetPartitionKeys
            | SystemProcedure::Refused(_) => None,
        };
        match permission {
            Some(permission) => caller.require(permission, format_args!("call {name}")),
            None if caller.is_admitted() => Ok(()),
            None => Err(caller.deny(format_args!("call {name}"), "a login")),
        }
    }
}

const COMPILED_IN: &str = "there are no Java classes here: write procedures in SQL, by CREATE PROCEDURE … AS, or build the server with yours";
const BY_SIGNAL: &str = "end the server by SIGTERM; it makes everything durable first";
const BY_ITSELF: &str = "snapshots are the server's own: it loads the newest when it starts";

const NAMES: [(&str, SystemProcedure); 26] = [
    ("@Ping", SystemProcedure::Ping),
    ("@Subscribe", SystemProcedure::Subscribe),
    ("@Statistics", SystemProcedure::Statistics),
    ("@SystemInformation", SystemProcedure::SystemInformation),
    ("@SystemCatalog", SystemProcedure::SystemCatalog),
    ("@GetPartitionKeys", SystemProcedure::GetPartitionKeys),
    ("@AdHoc", SystemProcedure::Slow(|| AsyncProcedure::AdHoc)),
    ("@AdHocLarge", SystemProcedure::Slow(|| AsyncProcedure::AdHoc)),
    ("@Quiesce", SystemProcedure::Slow(|| AsyncProcedure::Quiesce)),
    ("@SnapshotSave", SystemProcedure::Slow(|| AsyncProcedure::SnapshotSave)),
    ("@Pause", SystemProcedure::Pause(true)),
    ("@Resume", SystemProcedure::Pause(false)),
    ("@Explain", SystemProcedure::Slow(|| AsyncProcedure::Explain(ad_hoc::Subject::Statements))),
    ("@ExplainProc", SystemProcedure::Slow(|| AsyncProcedure::Explain(ad_hoc::Subject::Procedure))),
    ("@ExplainView", SystemProcedure::Slow(|| AsyncProcedure::Explain(ad_hoc::Subject::View))),
    ("@UpdateClasses", SystemProcedure::Refused(COMPILED_IN)),
    ("@UpdateApplicationCatalog", SystemProcedure::Refused(COMPILED_IN)),
    (
        "@UpdateSettings",
        SystemProcedure::Refused("settings are read from the configuration file at the start"),
    ),
    ("@UpdateLogging", SystemProcedure::Refused("logging is set by the environment at the start")),
    ("@SnapshotRestore", SystemProcedure::Refused(BY_ITSELF)),
    ("@SnapshotScan", SystemProcedure::Refused(BY_ITSELF)),
    ("@SnapshotDelete", SystemProcedure::Refused(BY_ITSELF)),
    ("@Shutdown", SystemProcedure::Refused(BY_SIGNAL)),
    ("@PrepareShutdown", SystemProcedure::Refused(BY_SIGNAL)),
    ("@StopNode", SystemProcedure::Refused(BY_SIGNAL)),
    ("@SwapTables", SystemProcedure::Refused("tables cannot be swapped")),
];

fn unknown(name: &str) -> SystemError {
    // An outside text as long as it likes is not repeated whole.
    let shown: String = name.chars().take(NAME_CHARS_SHOWN).collect();
    let known = NAMES.iter().filter(|(_, known)| !matches!(known, SystemProcedure::Refused(_)));
    let hint = did_you_mean(name, known.map(|(name, _)| *name));
    SystemError { status: Status::UnexpectedFailure, text: format!("Procedure {shown} was not found{hint}") }
}

/// The response as a frame.
fn written(handle: i64, outcome: Result<ResultTables, SystemError>) -> Vec<u8> {
    let mut out = Vec::new();
    match &outcome {
        Ok(tables) => response::write_success(&mut out, handle, tables.tables()),
        Err(error) => volt::write_failure(&mut out, handle, error),
    }
    out
}
