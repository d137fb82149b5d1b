//! Collects the data for an `@Statistics` call. In a cluster, the node that receives the call also queries
//! the other nodes.

use super::{info, state::SystemState};
use crate::{
    SystemContext,
    system_tables::{
        ResultTables,
        info::{
            ConnectionStats, ExecutorStats, IndexStats, InitiatorStats, LatencyStats, LimitStats, LogStats,
            MemoryStats, NodeStats, ProcedureStats, SizeStats, SnapshotStats, TableStats, TtlStats,
        },
        statistics::{self, Request, Selector},
    },
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tollgate_engine::counters::{self, Counters};
use tollgate_node::{
    calls::{
        request::{Lane, RequestContext},
        volt::SystemError,
    },
    peers::{link::Link, relay::Service},
};
use tollgate_registry::Registry;
use tollgate_schema::catalog::TableDef;
use tollgate_services::status::{
    call_stats::Calls,
    calls::RecentLatency,
    connections::ConnectionMetrics,
    node_status::{self, MachineStatus, PortsStatus, ProcessStatus},
    storage::{StorageStatus, TableStatus},
};
use tollgate_sys::{clock, tls::Stream};

/// The maximum wait for executors to publish fresh statistics.
const REFRESH_MAX: Duration = Duration::from_secs(1);
/// The maximum wait for a peer's request, which it sends immediately after connecting.
const PEER_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns this node's rows, followed by those of the reachable peers in host ID order.
pub(super) async fn respond(
    state: &Arc<SystemState>,
    context: &RequestContext,
    local: SocketAddr,
    request: Request,
) -> Result<ResultTables, SystemError> {
    let mut others: Vec<NodeStats> = match &state.context.cluster {
        Some(cluster) if request.selector.is_per_node() => {
            cluster.query_peers(Service::Statistics, request).await
        }
        _ => Vec::new(),
    };
    others.sort_by_key(|node| node.host_id);

    let state = state.clone();
    let write = move || {
        let cluster = info::cluster(&state, local);
        let tables_of =
            |node: &NodeStats| statistics::respond(request, &cluster, state.context.router.ring(), node);

        others
            .iter()
            .fold(tables_of(&gather(&state, request)), |all, node| all.with_rows_of(&tables_of(node)))
    };

    Ok(context.run(Lane::Query, write).await?)
}

/// Sends this node's statistics to a peer, which has already authorized the caller.
pub async fn serve_peer_statistics(state: Arc<SystemState>, stream: Stream) -> anyhow::Result<()> {
    let mut link = Link::new(stream);
    let request = tokio::time::timeout(PEER_REQUEST_TIMEOUT, link.receive_json()).await??;
    let statistics = tokio::task::spawn_blocking(move || gather(&state, request)).await?;
    Ok(link.send_json(&statistics).await?)
}

/// Collects this node's statistics for `request`. Blocks for up to `REFRESH_MAX` if it needs the executors.
pub(super) fn gather(state: &SystemState, request: Request) -> NodeStats {
    let context: &SystemContext = &state.context;
    let now_ms = clock::wall_us() / 1000;
    let mut stats = NodeStats {
        now_ms,
        host_id: context.identity.host_id(),
        hostname: state.hostname.clone(),
        ..NodeStats::default()
    };

    let all = request.selector == Selector::Management;
    let is_selected = |selector| all || request.selector == selector;
    let executor_selectors =
        [Selector::Table, Selector::Index, Selector::Memory, Selector::Procedure, Selector::Ttl];
    if executor_selectors.into_iter().any(is_selected) {
        context.executors.refresh(REFRESH_MAX);
    }
    if [Selector::Table, Selector::Index, Selector::Memory, Selector::Ttl].into_iter().any(is_selected) {
        storage(context, &mut stats);
    }

    if is_selected(Selector::Procedure) || is_selected(Selector::ProcedureProfile) {
        stats.procedures = procedures(state, request.flag);
    }
    if is_selected(Selector::Initiator) {
        stats.initiators = initiators(state, request.flag);
    }
    if is_selected(Selector::Latency) {
        stats.latency = vec![latency(&RecentLatency::gather(&context.latency, now_ms))];
    }

    if is_selected(Selector::LiveClients) || is_selected(Selector::IoStats) {
        stats.connections = context.clients.list().iter().map(|metrics| connection(metrics)).collect();
    }
    if is_selected(Selector::LiveClients) || is_selected(Selector::Limits) {
        stats.limits = limits(context);
    }
    if is_selected(Selector::Queue) || is_selected(Selector::IdleTime) {
        stats.executors = executors(context);
    }

    stats.log = log(context);
    stats.snapshots = snapshots(context);
    stats.cpu_percent = context.process.cpu_load.percent() as i64;
    stats
}

fn storage(context: &SystemContext, stats: &mut NodeStats) {
    let mut memory = MemoryStats {
        resident_bytes: ProcessStatus::gather(&context.process).resident_bytes,
        physical_bytes: MachineStatus::gather(&context.config).memory_bytes,
        ..MemoryStats::default()
    };

    let partitions = StorageStatus::gather(&context.board, &context.router).partitions;
    // Load the registry after the statistics, so that its catalog includes every table they mention.
    let registry = context.router.registry();
    let catalog = registry.catalog();
    for partition in partitions {
        for status in &partition.tables {
            let def = catalog.table(status.id);
            memory.rows += status.rows;
            memory.fixed_bytes += status.row_bytes;
            memory.tail_bytes += status.tail_bytes;
            memory.index_bytes += status.index_bytes;
            memory.allocated_bytes += status.row_bytes + status.tail_bytes;

            stats.tables.push(table(partition.partition, def, status));
            stats.indexes.extend(indexes(partition.partition, def, status));
            stats.ttl.extend(ttl(partition.partition, status));
        }
    }

    stats.memory = memory;
}

fn table(partition: u16, def: &TableDef, status: &TableStatus) -> TableStats {
    TableStats {
        partition,
        name: status.name.clone(),
        is_stream: def.is_stream(),
        rows: status.rows,
        allocated_bytes: status.row_bytes + status.tail_bytes,
        fixed_bytes: status.row_bytes,
        tail_bytes: status.tail_bytes,
    }
}

/// Returns `None` if the table has no TTL.
fn ttl(partition: u16, status: &TableStatus) -> Option<TtlStats> {
    let expiry = status.expiry?;
    Some(TtlStats {
        partition,
        table: status.name.clone(),
        rows_deleted: expiry.rows,
        rows_deleted_last_round: expiry.last_rows,
        rows_remaining: status.rows,
        last_round_ms: expiry.last_us / 1000,
    })
}

/// Returns one entry per index. Index memory is only measured per table, so it is divided evenly among them.
fn indexes(partition: u16, def: &TableDef, status: &TableStatus) -> Vec<IndexStats> {
    let keys = def.primary_key.iter().chain(&def.uniques).map(|key| (&key.name, true, false));
    let indexes = def.indexes.iter().map(|index| (&index.name, index.unique, true));
    let named: Vec<_> = keys.chain(indexes).collect();
    let share = status.index_bytes / named.len().max(1) as u64;
    let stats = |(name, is_unique, is_ordered): (&String, bool, bool)| IndexStats {
        partition,
        name: name.clone(),
        table: def.name.clone(),
        is_unique,
        is_ordered,
        entries: status.rows,
        bytes: share,
    };

    named.into_iter().map(stats).collect()
}

/// Returns one row per called procedure. Calls are counted per node, and listed under partition 0.
fn procedures(state: &SystemState, is_delta: bool) -> Vec<ProcedureStats> {
    let mut last = state.last_counters.lock();
    let mut counters = state.context.board.counters();
    if is_delta {
        counters = counters.since(&std::mem::replace(&mut *last, counters.clone()));
    }

    called_procedures(&counters, &state.context.router.registry())
}

fn called_procedures(counters: &Counters, registry: &Registry) -> Vec<ProcedureStats> {
    let called =
        counters.procedures.iter().zip(registry.procedures()).filter(|(counted, _)| counted.invocations > 0);
    called
        .map(|(counted, registered)| ProcedureStats {
            partition: 0,
            name: registered.procedure.name.clone(),
            calls: counted.invocations,
            timed_calls: counted.timed.calls,
            min_ns: counted.timed.execution_ns.min,
            max_ns: counted.timed.execution_ns.max,
            total_ns: counted.timed.execution_ns.sum,
            result_bytes: size(counted.timed.result_bytes, counted.timed.calls),
            parameter_bytes: size(counted.timed.parameter_bytes, counted.timed.calls),
            aborts: counted.aborts,
            failures: counted.failures,
            transactional: true,
        })
        .collect()
}

fn size(range: counters::Range, calls: u64) -> SizeStats {
    let int = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    SizeStats {
        min: int(range.min),
        max: int(range.max),
        mean: int(range.sum.checked_div(calls).unwrap_or(0)),
    }
}

/// Returns one row per open connection and procedure that it has called.
fn initiators(state: &SystemState, is_delta: bool) -> Vec<InitiatorStats> {
    // Lock first, as in `procedures`.
    let mut baseline = state.last_connection_counters.lock();
    let connections = state.context.clients.list();
    let counted: BTreeMap<_, _> = connections
        .iter()
        .flat_map(|metrics| {
            metrics
                .call_stats
                .calls()
                .into_iter()
                .map(move |(id, calls)| ((metrics.id, id), (metrics, calls)))
        })
        .collect();

    let before = if is_delta {
        let now = counted.iter().map(|(key, (_, calls))| (*key, *calls)).collect();
        std::mem::replace(&mut *baseline, now)
    } else {
        BTreeMap::new()
    };

    let registry = state.context.router.registry();
    let zero = Calls::default();
    let rows = counted.into_iter().map(|(key, (metrics, calls))| {
        let calls = calls.since(before.get(&key).unwrap_or(&zero));
        let ms = |us: u64| u32::try_from(us / 1000).unwrap_or(u32::MAX);
        InitiatorStats {
            connection_id: metrics.id,
            hostname: hostname(metrics),
            procedure: registry.get(key.1).procedure.name.clone(),
            calls: calls.invocations,
            mean_ms: ms(calls.mean_us()),
            min_ms: ms(calls.min_us),
            max_ms: ms(calls.max_us),
            aborts: calls.aborts,
            failures: calls.failures,
        }
    });

    rows.collect()
}

fn hostname(metrics: &ConnectionMetrics) -> String {
    metrics.peer.ip().to_canonical().to_string()
}

fn latency(recent: &RecentLatency) -> LatencyStats {
    LatencyStats {
        at_ms: recent.end_ms,
        interval_ms: recent.length_ms,
        calls: recent.calls,
        p50_us: recent.p50_us,
        p95_us: recent.p95_us,
        p99_us: recent.p99_us,
        p99_9_us: recent.p99_9_us,
        p99_99_us: recent.p99_99_us,
        p99_999_us: recent.p99_999_us,
        max_us: recent.max_us,
    }
}

fn connection(metrics: &ConnectionMetrics) -> ConnectionStats {
    let get = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let calls = get(&metrics.calls_read);
    let bytes = get(&metrics.bytes_read);
    let replies = get(&metrics.replies_made);
    let written = get(&metrics.replies_written);
    let calls_waiting = calls.saturating_sub(replies);

    ConnectionStats {
        connection_id: metrics.id,
        hostname: hostname(metrics),
        // There is no separate admin port.
        is_admin: false,
        // This is an estimate based on the connection's mean request size.
        request_bytes_waiting: bytes.checked_div(calls).unwrap_or(0) * calls_waiting,
        responses_waiting: replies.saturating_sub(written),
        calls_waiting,
        bytes_read: bytes,
        messages_read: calls,
        bytes_written: get(&metrics.bytes_written),
        messages_written: written,
    }
}

fn limits(context: &SystemContext) -> LimitStats {
    let int = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    let process = ProcessStatus::gather(&context.process);
    let port = PortsStatus::gather(&context.ports).volt;

    LimitStats {
        files_max: process.open_files_max,
        files_open: process.open_files.unwrap_or(0),
        connections_max: int(port.connections_max as u64),
        connections_open: int(port.connections as u64),
        connections_accepted: int(context.clients.accepted_since_start()),
        connections_refused: int(port.refused.iter().map(|of_reason| of_reason.connections).sum()),
    }
}

fn executors(context: &SystemContext) -> Vec<ExecutorStats> {
    // The executors share one queue, which is listed under the first.
    let depths = std::iter::once(context.executors.queue_depth()).chain(std::iter::repeat(0));
    depths
        .zip(0..)
        .take(context.executors.count())
        .map(|(depth, partition)| ExecutorStats { partition, queue_depth: depth, ..Default::default() })
        .collect()
}

fn log(context: &SystemContext) -> LogStats {
    let log = node_status::LogStatus::gather(&context.board, &context.config);
    let int = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
    LogStats {
        bytes_waiting: 0,
        calls_waiting: 0,
        segments: int(log.segments + log.spare_segments),
        segments_in_use: int(log.segments),
        sync_interval_ms: u32::try_from(log.sync_interval_ms).unwrap_or(u32::MAX),
    }
}

/// Returns the most recent snapshot, if any.
fn snapshots(context: &SystemContext) -> Vec<SnapshotStats> {
    let status = context.board.snapshots.lock().clone();
    if status.last_at_ms == 0 {
        return Vec::new();
    }

    vec![SnapshotStats {
        path: context.config.data_dir.display().to_string(),
        start_ms: status.last_at_ms - status.last_ms as i64,
        end_ms: status.last_at_ms,
        bytes: status.last_bytes,
        succeeded: true,
        ..SnapshotStats::default()
    }]
}
