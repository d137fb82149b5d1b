//! What `@Statistics` may be asked about this node, as VoltDB tells it, for one question. In a cluster the
//! node that is asked has the others gather theirs.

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
    calls::volt::SystemError,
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

/// Executors are asked for what is newest, but not waited for longer.
const REFRESH_MAX: Duration = Duration::from_secs(1);
/// Another node sends its question as soon as it is connected.
const QUESTION_MAX: Duration = Duration::from_secs(3);

/// The rows of this node, then those of the others that answer, in the order of their host ids.
pub(super) async fn answer(
    front: &Arc<SystemState>,
    local: SocketAddr,
    request: Request,
) -> Result<ResultTables, SystemError> {
    let mut others: Vec<NodeStats> = match &front.context.cluster {
        Some(cluster) if request.selector.is_by_node() => {
            cluster.ask_others(Service::Statistics, request).await
        }
        _ => Vec::new(),
    };
    others.sort_by_key(|node| node.host_id);
    let (front, slots) = (front.clone(), front.context.sql.slots.clone());
    let write = move || {
        let cluster = info::cluster(&front, local);
        let tables_of =
            |node: &NodeStats| statistics::answer(request, &cluster, front.context.router.ring(), node);
        others
            .iter()
            .fold(tables_of(&gather(&front, request)), |all, node| all.with_rows_of(&tables_of(node)))
    };
    Ok(slots.run(write).await?)
}

/// Tells another node this one's part. That node has checked the caller's permission.
pub async fn answer_node(front: Arc<SystemState>, stream: Stream) -> anyhow::Result<()> {
    let (mut link, slots) = (Link::new(stream), front.context.sql.slots.clone());
    let request = tokio::time::timeout(QUESTION_MAX, link.receive_json()).await??;
    Ok(link.send_json(&slots.run(move || gather(&front, request)).await?).await?)
}

/// May block: see [`SystemState`].
pub(super) fn gather(front: &SystemState, request: Request) -> NodeStats {
    let context: &SystemContext = &front.context;
    let now_ms = clock::wall_us() / 1000;
    let mut stats = NodeStats {
        now_ms,
        host_id: context.identity.host_id(),
        hostname: front.hostname.clone(),
        ..NodeStats::default()
    };
    let all = request.selector == Selector::Management;
    let is = |selector| all || request.selector == selector;
    let asks_executors =
        [Selector::Table, Selector::Index, Selector::Memory, Selector::Procedure, Selector::Ttl];
    if asks_executors.into_iter().any(is) {
        context.executors.refresh(REFRESH_MAX);
    }
    if [Selector::Table, Selector::Index, Selector::Memory, Selector::Ttl].into_iter().any(is) {
        storage(context, &mut stats);
    }
    if is(Selector::Procedure) || is(Selector::ProcedureProfile) {
        stats.procedures = procedures(front, request.flag);
    }
    if is(Selector::Initiator) {
        stats.initiators = initiators(front, request.flag);
    }
    if is(Selector::Latency) {
        stats.latency = vec![latency(&RecentLatency::gather(&context.latency, now_ms))];
    }
    if is(Selector::LiveClients) || is(Selector::IoStats) {
        stats.connections = context.clients.list().iter().map(|facts| connection(facts)).collect();
    }
    if is(Selector::LiveClients) || is(Selector::Limits) {
        stats.limits = limits(context);
    }
    if is(Selector::Queue) || is(Selector::IdleTime) {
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
    // Asked last, it knows every table that was counted.
    let registry = context.router.registry();
    let catalog = registry.catalog();
    for partition in partitions {
        for taken in &partition.tables {
            let def = catalog.table(taken.id);
            memory.rows += taken.rows;
            memory.fixed_bytes += taken.row_bytes;
            memory.tail_bytes += taken.tail_bytes;
            memory.index_bytes += taken.index_bytes;
            memory.allocated_bytes += taken.row_bytes + taken.tail_bytes;
            stats.tables.push(table(partition.partition, def, taken));
            stats.indexes.extend(indexes(partition.partition, def, taken));
            stats.ttl.extend(ttl(partition.partition, taken));
        }
    }
    stats.memory = memory;
}

fn table(partition: u16, def: &TableDef, taken: &TableStatus) -> TableStats {
    TableStats {
        partition,
        name: taken.name.clone(),
        is_stream: def.is_stream(),
        rows: taken.rows,
        allocated_bytes: taken.row_bytes + taken.tail_bytes,
        fixed_bytes: taken.row_bytes,
        tail_bytes: taken.tail_bytes,
    }
}

/// `None`: the table has no TTL.
fn ttl(partition: u16, taken: &TableStatus) -> Option<TtlStats> {
    let expiry = taken.expiry?;
    Some(TtlStats {
        partition,
        table: taken.name.clone(),
        rows_deleted: expiry.rows,
        rows_deleted_last_round: expiry.last_rows,
        rows_remaining: taken.rows,
        last_round_ms: expiry.last_us / 1000,
    })
}

/// The store measures the indexes of a table together: each is shown with an even share.
fn indexes(partition: u16, def: &TableDef, taken: &TableStatus) -> Vec<IndexStats> {
    let keys = def.primary_key.iter().chain(&def.uniques).map(|key| (&key.name, true, false));
    let indexes = def.indexes.iter().map(|index| (&index.name, index.unique, true));
    let named: Vec<_> = keys.chain(indexes).collect();
    let share = taken.index_bytes / named.len().max(1) as u64;
    let stats = |(name, is_unique, is_ordered): (&String, bool, bool)| IndexStats {
        partition,
        name: name.clone(),
        table: def.name.clone(),
        is_unique,
        is_ordered,
        entries: taken.rows,
        bytes: share,
    };
    named.into_iter().map(stats).collect()
}

/// A row for each procedure that was called and each executor; an executor stands under the first of its
/// partitions.
fn procedures(front: &SystemState, since_last_time: bool) -> Vec<ProcedureStats> {
    let counted = front.context.board.counters();
    let shown = if since_last_time {
        let mut before = front.counted.lock();
        let nothing = Counters::default();
        let since = counted.iter().enumerate();
        let since = since.map(|(e, now)| now.since(before.get(e).unwrap_or(&nothing))).collect();
        *before = counted;
        since
    } else {
        counted
    };
    let registry = front.context.router.registry();
    shown
        .iter()
        .zip(0..)
        .flat_map(|(counters, executor)| of_executor(executor, counters, &registry))
        .collect()
}

fn of_executor(executor: u16, counters: &Counters, registry: &Registry) -> Vec<ProcedureStats> {
    let called = counters.procedures.iter().zip(registry.procedures()).filter(|(c, _)| c.invocations > 0);
    called
        .map(|(counted, registered)| ProcedureStats {
            partition: executor,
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

/// A row for each procedure that was called and each open connection that called it.
fn initiators(front: &SystemState, since_last_time: bool) -> Vec<InitiatorStats> {
    let connections = front.context.clients.list();
    let counted: BTreeMap<_, _> = connections
        .iter()
        .flat_map(|facts| {
            facts.initiated.calls().into_iter().map(move |(p, calls)| ((facts.id, p), (facts, calls)))
        })
        .collect();
    let before = if since_last_time {
        let now = counted.iter().map(|(key, (_, calls))| (*key, *calls)).collect();
        std::mem::replace(&mut *front.initiated.lock(), now)
    } else {
        BTreeMap::new()
    };
    let registry = front.context.router.registry();
    let nothing = Calls::default();
    let shown = counted.into_iter().map(|(key, (facts, calls))| {
        let calls = calls.since(before.get(&key).unwrap_or(&nothing));
        let ms = |us: u64| u32::try_from(us / 1000).unwrap_or(u32::MAX);
        InitiatorStats {
            connection_id: facts.id,
            hostname: hostname(facts),
            procedure: registry.get(key.1).procedure.name.clone(),
            calls: calls.invocations,
            mean_ms: ms(calls.mean_us()),
            min_ms: ms(calls.min_us),
            max_ms: ms(calls.max_us),
            aborts: calls.aborts,
            failures: calls.failures,
        }
    });
    shown.collect()
}

fn hostname(facts: &ConnectionMetrics) -> String {
    facts.peer.ip().to_canonical().to_string()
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

fn connection(facts: &ConnectionMetrics) -> ConnectionStats {
    let get = |figure: &std::sync::atomic::AtomicU64| figure.load(Ordering::Relaxed);
    let (calls, bytes) = (get(&facts.calls_read), get(&facts.bytes_read));
    let (made, written) = (get(&facts.replies_made), get(&facts.replies_written));
    let calls_waiting = calls.saturating_sub(made);
    ConnectionStats {
        connection_id: facts.id,
        hostname: hostname(facts),
        // There is one port for everything.
        is_admin: false,
        // Those that wait are taken for as long as the others were.
        request_bytes_waiting: bytes.checked_div(calls).unwrap_or(0) * calls_waiting,
        responses_waiting: made.saturating_sub(written),
        calls_waiting,
        bytes_read: bytes,
        messages_read: calls,
        bytes_written: get(&facts.bytes_written),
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
    let depths = context.executors.queue_depths().into_iter().zip(0..);
    depths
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

/// The last one.
fn snapshots(context: &SystemContext) -> Vec<SnapshotStats> {
    let facts = context.board.snapshots.lock().clone();
    let path = context.config.data_dir.display().to_string();
    let last = (facts.last_at_ms != 0).then(|| SnapshotStats {
        path: path.clone(),
        start_ms: facts.last_at_ms - facts.last_ms as i64,
        end_ms: facts.last_at_ms,
        bytes: facts.last_bytes,
        succeeded: true,
        ..SnapshotStats::default()
    });
    last.into_iter().collect()
}
