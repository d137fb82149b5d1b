//! System procedures, whose names start with `@`.
//!
//! They run in the front end, using the node's published status and read snapshots, so they do not queue
//! behind transactions. Cheap ones such as `@Ping` run inline on the network thread. The others run in a
//! separate task and move blocking work to Tokio's blocking pool.
//!
//! The result tables are defined in [`crate::system_tables`].

mod ad_hoc;
mod info;
mod operations;
mod state;
mod stats;
mod subscribers;

pub use state::SystemState;
pub use stats::serve_peer_statistics;

use crate::{
    system_tables::{
        ResultTables, catalog, information, partition_keys,
        statistics::{self, Selector},
        subscribe,
    },
    writer::ConnectionSink,
};
use bytes::Bytes;
use std::{net::SocketAddr, pin::Pin, sync::Arc, time::Duration};
use subscribers::Subscriber;
use tollgate_engine::call::Arrival;
use tollgate_node::{
    calls::request::{Cancellation, Lane, RequestContext},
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
use tollgate_services::{sql::system_procedures::SystemProcedures, status::connections::ConnectionMetrics};
use tollgate_sql::Conventions;
use tollgate_sys::{clock, offload};

/// The system procedure handler of one connection.
pub(crate) struct SystemCalls {
    scope: Scope,
    sink: Arc<ConnectionSink>,
}

/// The context in which a system procedure is called.
struct Scope {
    state: Arc<SystemState>,
    /// The server address that the client connected to.
    local: SocketAddr,
    /// `None` if the caller has no VoltDB connection to push notifications to.
    subscriber: Option<Arc<Subscriber>>,
}

impl SystemProcedures for SystemState {
    fn is_read_only(&self, name: &str, first: Option<&Value>) -> bool {
        let known = NAMES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        match known.map(|(_, procedure)| procedure) {
            Some(SystemProcedure::Slow(slow)) => match (slow(), first) {
                (AsyncProcedure::AdHoc(_), Some(Value::Varchar(text))) => tollgate_sql::only_reads(text),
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
            let scope = Scope { state: self, local, subscriber: None };
            let outcome = match scope.begin(caller, &call) {
                Dispatch::Ready(outcome) => outcome,
                Dispatch::Deferred(slow) => {
                    slow.run(&scope.state, caller, local, &invocation, cancellation).await
                }
            };

            encode_response(call.handle, outcome)
        })
    }
}

/// Returns whether a follower runs this procedure itself instead of forwarding it to the leader.
pub(crate) fn is_node_local(name: &str) -> bool {
    const NODE_LOCAL: [&str; 5] =
        ["@Ping", "@Subscribe", "@Statistics", "@SystemInformation", "@SnapshotSave"];
    name.starts_with('@') && NODE_LOCAL.iter().any(|local_name| local_name.eq_ignore_ascii_case(name))
}

/// An immediate result, or a procedure that must run asynchronously.
enum Dispatch {
    Ready(Result<ResultTables, SystemError>),
    Deferred(AsyncProcedure),
}

/// System procedures that wait for executors, are CPU-intensive, or perform disk I/O.
enum AsyncProcedure {
    /// `@SystemCatalog COLUMNS`, which plans every virtual view.
    Columns,
    Statistics(statistics::Request),
    AdHoc(Conventions),
    Explain(ad_hoc::Subject),
    ConfirmPause(bool),
    Quiesce,
    SnapshotSave,
}

impl SystemCalls {
    pub(crate) fn new(
        state: Arc<SystemState>,
        sink: Arc<ConnectionSink>,
        client: Arc<ConnectionMetrics>,
    ) -> SystemCalls {
        let subscriber = Some(state.subscribers.add(sink.clone()));
        SystemCalls { scope: Scope { state, local: client.local, subscriber }, sink }
    }

    /// Runs a call, inline or in a new task, and sends its response. `frame` is a validated invocation
    /// without its length prefix.
    pub(crate) fn respond(&self, caller: &Caller, frame: Bytes, received_us: u64) {
        let Ok(call) = Invocation::read(&frame) else { return };
        let handle = call.handle;
        match self.scope.begin(caller, &call) {
            Dispatch::Ready(outcome) => {
                self.sink.send(encode_response(handle, outcome), &[Arrival::one(received_us)])
            }
            Dispatch::Deferred(slow) => {
                let state = self.scope.state.clone();
                let local = self.scope.local;
                let sink = self.sink.clone();
                let caller = caller.clone();

                tokio::spawn(offload::task(async move {
                    let request = sink
                        .channel
                        .as_ref()
                        .map(|channel| forwarded::Request::new(channel, handle as u64, None));
                    let work = slow.run(&state, &caller, local, &frame, &sink.cancellation);
                    let outcome = forwarded::scope(request, work).await;
                    sink.send(encode_response(handle, outcome), &[Arrival::one(received_us)]);
                }));
            }
        }
    }
}

impl Scope {
    fn begin(&self, caller: &Caller, call: &Invocation<'_>) -> Dispatch {
        let name = NAMES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(call.name));
        let Some((name, procedure)) = name else {
            return Dispatch::Ready(Err(unknown(call.name)));
        };

        if let Err(denial) = procedure.authorize(caller, name, call.params) {
            return Dispatch::Ready(Err(denial.into()));
        }

        let outcome = match procedure {
            SystemProcedure::Ping => Ok(ResultTables::new()),
            SystemProcedure::Subscribe => {
                let outcome = subscribe::respond(call.params);
                if outcome.is_ok() {
                    self.with_subscriber(Subscriber::subscribe);
                }
                outcome
            }
            SystemProcedure::Statistics => match statistics::Request::read(call.params) {
                Ok(request) if self.is_slow(request) => {
                    return Dispatch::Deferred(AsyncProcedure::Statistics(request));
                }
                Ok(request) => Ok(self.statistics(request)),
                Err(error) => Err(error),
            },
            SystemProcedure::SystemInformation => information::Selector::read(call.params).map(|selector| {
                let cluster = info::cluster(&self.state, self.local);
                information::respond(selector, &cluster, clock::wall_us() / 1000)
            }),
            SystemProcedure::SystemCatalog => match catalog::Selector::read(call.params) {
                Ok(catalog::Selector::Columns) => return Dispatch::Deferred(AsyncProcedure::Columns),
                selector => selector.map(|selector| self.catalog(selector)),
            },
            SystemProcedure::GetPartitionKeys => {
                partition_keys::respond(call.params, self.state.context.router.ring())
            }
            SystemProcedure::Pause(pause) => {
                operations::pause(&self.state.context, pause);
                return Dispatch::Deferred(AsyncProcedure::ConfirmPause(pause));
            }
            SystemProcedure::Slow(slow) => return Dispatch::Deferred(slow()),
            SystemProcedure::Unsupported(reason) => Err(SystemError::graceful(format!("{name}: {reason}"))),
        };

        Dispatch::Ready(outcome)
    }

    /// Returns whether the request is CPU-intensive or must query executors or other nodes.
    fn is_slow(&self, request: statistics::Request) -> bool {
        match request.selector {
            Selector::Topo => request.flag,
            Selector::PartitionCount => false,
            Selector::Latency | Selector::LiveClients | Selector::Limits | Selector::IoStats => {
                self.state.context.cluster.is_some()
            }
            _ => true,
        }
    }

    fn with_subscriber(&self, action: impl FnOnce(&Subscriber)) {
        if let Some(subscriber) = &self.subscriber {
            action(subscriber);
        }
    }

    fn statistics(&self, request: statistics::Request) -> ResultTables {
        let cluster = info::cluster(&self.state, self.local);
        if request.selector == Selector::Topo {
            self.with_subscriber(|subscriber| subscriber.mark_topology_sent(&cluster));
        }

        let stats = stats::gather(&self.state, request);
        statistics::respond(request, &cluster, self.state.context.router.ring(), &stats)
    }

    fn catalog(&self, selector: catalog::Selector) -> ResultTables {
        let context = &self.state.context;
        if selector == catalog::Selector::Procedures {
            self.with_subscriber(|subscriber| subscriber.mark_procedures_sent(&self.state.procedures()));
        }

        let settings = info::settings(&context.config);
        catalog::respond(selector, context.router.registry().catalog(), &self.state.procedures(), &settings)
    }
}

impl AsyncProcedure {
    /// Runs the procedure. `frame` must be a valid invocation.
    async fn run(
        self,
        state: &Arc<SystemState>,
        caller: &Caller,
        local: SocketAddr,
        frame: &Bytes,
        cancellation: &Cancellation,
    ) -> Result<ResultTables, SystemError> {
        let call = Invocation::read(frame).expect("the invocation was already validated");
        let timeout_ms = call.query_timeout_ms.and_then(|ms| u64::try_from(ms).ok()).filter(|&ms| ms > 0);
        let timeout = timeout_ms.map(Duration::from_millis);
        let request = &RequestContext::new(&state.context.sql.resources, caller, timeout, cancellation);

        match self {
            AsyncProcedure::Statistics(selection) => stats::respond(state, request, local, selection).await,
            AsyncProcedure::Columns => {
                let scope = Scope { state: state.clone(), local, subscriber: None };
                Ok(request.run(Lane::Plan, move || scope.catalog(catalog::Selector::Columns)).await?)
            }
            AsyncProcedure::Explain(subject) => ad_hoc::explain(state, request, subject, call.params).await,
            AsyncProcedure::AdHoc(conventions) => {
                ad_hoc::execute(state, request, conventions, call.params).await
            }
            AsyncProcedure::ConfirmPause(pause) => {
                let record = caller.begin_change(if pause { "@Pause" } else { "@Resume" }.to_string());
                record.around(operations::confirm_pause(&state.context, pause)).await
            }
            AsyncProcedure::Quiesce => operations::quiesce(state, request).await,
            AsyncProcedure::SnapshotSave => {
                caller
                    .begin_change("@SnapshotSave".to_string())
                    .around(operations::snapshot_save(state, request, call.params))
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
    Unsupported(&'static str),
}

impl SystemProcedure {
    /// Checks the caller's permissions. The calls that client libraries make automatically to discover nodes
    /// and procedures require only a login.
    fn authorize(self, caller: &Caller, name: &str, params: &[u8]) -> Result<(), PermissionDenied> {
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
                if matches!(slow(), AsyncProcedure::AdHoc(_) | AsyncProcedure::Explain(_)) =>
            {
                Some(Permission::SqlRead)
            }
            SystemProcedure::Slow(_) | SystemProcedure::Pause(_) => Some(Permission::Operate),
            SystemProcedure::Ping
            | SystemProcedure::Subscribe
            | SystemProcedure::SystemInformation
            | SystemProcedure::SystemCatalog
            | SystemProcedure::GetPartitionKeys
            | SystemProcedure::Unsupported(_) => None,
        };

        match permission {
            Some(permission) => caller.require(permission, format_args!("call {name}")),
            None if caller.is_admitted() => Ok(()),
            None => Err(caller.deny(format_args!("call {name}"), "a login")),
        }
    }
}

const NO_JAVA_CLASSES: &str = "Java classes are not supported; define procedures in SQL with CREATE PROCEDURE … AS, or compile them \
     into the server";
const USE_SIGTERM: &str = "not supported; send SIGTERM to shut the server down gracefully";
const AUTOMATIC_SNAPSHOTS: &str =
    "not supported; the server manages snapshots automatically and loads the latest one at startup";

const NAMES: [(&str, SystemProcedure); 27] = [
    ("@Ping", SystemProcedure::Ping),
    ("@Subscribe", SystemProcedure::Subscribe),
    ("@Statistics", SystemProcedure::Statistics),
    ("@SystemInformation", SystemProcedure::SystemInformation),
    ("@SystemCatalog", SystemProcedure::SystemCatalog),
    ("@GetPartitionKeys", SystemProcedure::GetPartitionKeys),
    ("@AdHoc", SystemProcedure::Slow(|| AsyncProcedure::AdHoc(Conventions::VoltDb))),
    ("@AdHocLarge", SystemProcedure::Slow(|| AsyncProcedure::AdHoc(Conventions::VoltDb))),
    ("@AdHocPostgreSQL", SystemProcedure::Slow(|| AsyncProcedure::AdHoc(Conventions::PostgreSql))),
    ("@Quiesce", SystemProcedure::Slow(|| AsyncProcedure::Quiesce)),
    ("@SnapshotSave", SystemProcedure::Slow(|| AsyncProcedure::SnapshotSave)),
    ("@Pause", SystemProcedure::Pause(true)),
    ("@Resume", SystemProcedure::Pause(false)),
    ("@Explain", SystemProcedure::Slow(|| AsyncProcedure::Explain(ad_hoc::Subject::Statements))),
    ("@ExplainProc", SystemProcedure::Slow(|| AsyncProcedure::Explain(ad_hoc::Subject::Procedure))),
    ("@ExplainView", SystemProcedure::Slow(|| AsyncProcedure::Explain(ad_hoc::Subject::View))),
    ("@UpdateClasses", SystemProcedure::Unsupported(NO_JAVA_CLASSES)),
    ("@UpdateApplicationCatalog", SystemProcedure::Unsupported(NO_JAVA_CLASSES)),
    (
        "@UpdateSettings",
        SystemProcedure::Unsupported("not supported; edit the configuration file and restart the server"),
    ),
    (
        "@UpdateLogging",
        SystemProcedure::Unsupported(
            "not supported; logging is configured by environment variables at startup",
        ),
    ),
    ("@SnapshotRestore", SystemProcedure::Unsupported(AUTOMATIC_SNAPSHOTS)),
    ("@SnapshotScan", SystemProcedure::Unsupported(AUTOMATIC_SNAPSHOTS)),
    ("@SnapshotDelete", SystemProcedure::Unsupported(AUTOMATIC_SNAPSHOTS)),
    ("@Shutdown", SystemProcedure::Unsupported(USE_SIGTERM)),
    ("@PrepareShutdown", SystemProcedure::Unsupported(USE_SIGTERM)),
    ("@StopNode", SystemProcedure::Unsupported(USE_SIGTERM)),
    ("@SwapTables", SystemProcedure::Unsupported("swapping tables is not supported")),
];

fn unknown(name: &str) -> SystemError {
    // The name is untrusted and may be arbitrarily long.
    let shown: String = name.chars().take(NAME_CHARS_SHOWN).collect();
    let known = NAMES.iter().filter(|(_, known)| !matches!(known, SystemProcedure::Unsupported(_)));
    let hint = did_you_mean(name, known.map(|(name, _)| *name));
    SystemError { status: Status::UnexpectedFailure, text: format!("Procedure {shown} was not found{hint}") }
}

/// Encodes a result or an error as a response frame.
fn encode_response(handle: i64, outcome: Result<ResultTables, SystemError>) -> Vec<u8> {
    let mut out = Vec::new();
    match &outcome {
        Ok(tables) => {
            let success = response::Response::success(handle, tables.tables());
            response::Response { app_status_text: tables.app_status_text.as_deref(), ..success }
                .write(&mut out);
        }
        Err(error) => volt::write_failure(&mut out, handle, error),
    }

    out
}
