//! The node as its front ends hold it: what calls go through, and what is known of it. Threads, and rooms
//! below, get only the parts that they use.

use super::{connections::Connections, former_packs::FormerExposures, shared_views::SharedViews};
use crate::{
    backup::continuous::BackupStatus,
    calls::{
        latency::Latency,
        router::CallRouter,
        schema_change::{SchemaChanges, SchemaRefusal},
        slots::Slots,
    },
    config::{Config, replicated::ReplicatedConfig},
    export::{SourceNode, facts::ExportFacts},
    memory_pool::MemoryPool,
    node::{
        clock_monitor::ClockMonitor, executors::Executors, replication::Replication, snapshot_thread,
        status_board::StatusBoard, watchdog::Watchdog,
    },
    os::{clock, process::CpuLoad, usage},
    peers::cluster::Cluster,
    ports::{
        client::ServerTls,
        listeners::Addresses,
        port::{Ports, Witness},
    },
    schema_registry::Schemas,
    security::{Origin, Security},
    traces::Tracer,
};
use anyhow::Context;
use crossbeam::channel::Sender;
use parking_lot::Mutex;
use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};
use tollgate_engine::{high_watermarks::HighWatermarks, long_calls::ShortProcedures};
use tollgate_procedures::SharedRegistry;
use tollgate_schema::ring::Ring;

/// The whole node, for front ends only.
pub struct Shared {
    pub config: Arc<Config>,
    /// What it has counts in place of the same in `config`.
    pub(crate) data_config: Arc<ReplicatedConfig>,
    pub router: Arc<CallRouter>,
    pub executors: Executors,
    pub replication: Replication,
    /// `None`: this node is alone.
    pub cluster: Option<Arc<Cluster>>,
    pub host_id: i32,
    pub build: &'static str,
    /// Milliseconds since 1970; the same as long as the cluster lives.
    pub cluster_start_ms: i64,
    /// When this process started.
    pub started: Instant,
    pub started_ms: i64,
    /// Who has a place at each port.
    pub ports: Ports,
    /// Memory for the requests and responses of all ports.
    pub memory_pool: MemoryPool,
    pub(crate) security: Arc<Security>,
    /// Connections of the Volt port, one by one.
    pub clients: Connections,
    pub latency: Arc<Latency>,
    pub(crate) cpu_load: CpuLoad,
    /// How far each stream reaches.
    pub high_watermarks: Arc<HighWatermarks>,
    /// How far each export has come.
    pub exports: Arc<ExportFacts>,
    /// How the continuous backup is, while this node leads.
    pub backup: Arc<Mutex<BackupStatus>>,
    /// `None`: no spans are made.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// Schemas of Avro messages, kept here or by another registry.
    pub schemas: Arc<Schemas>,
    /// Looks after calls that take long.
    pub watchdog: Arc<Watchdog>,
    pub clock: Arc<ClockMonitor>,
    pub short_procedures: Arc<ShortProcedures>,
    pub schema_changes: Arc<SchemaChanges>,
    /// Admits queries over tables, and other slow work.
    pub(crate) slots: Arc<Slots>,
    /// Admits the planning of SQL, which does not wait for those.
    pub(crate) plan_slots: Arc<Slots>,
    pub(crate) views: Arc<SharedViews>,
    pub(crate) former_exposures: FormerExposures,
    /// What the node's threads publish.
    pub board: Arc<StatusBoard>,
    /// Known once the ports are bound.
    pub addresses: OnceLock<Addresses>,
    /// Asks the snapshot thread.
    pub snapshot_requests: Sender<snapshot_thread::Request>,
}

impl Shared {
    /// Measures memory and disk usage. Free slots inside tables do not count as live data.
    pub(crate) fn usage(&self) -> usage::Usage {
        let mut usage = usage::usage(&self.config.data_dir);
        usage.live_bytes =
            usage.live_bytes.saturating_sub(self.board.sum_tables(|table| table.reusable_bytes));
        usage
    }

    pub fn new(
        config: Config,
        registry: Arc<SharedRegistry>,
        ring: Arc<Ring>,
        executors: Executors,
        replication: Replication,
        snapshot_requests: Sender<snapshot_thread::Request>,
        (cluster_start_ms, clock): (i64, Arc<ClockMonitor>),
    ) -> anyhow::Result<Shared> {
        let now_ms = clock::wall_us() / 1000;
        let high_watermarks = Arc::new(HighWatermarks::new(config.partitions));
        let exports = Arc::new(ExportFacts::default());
        let short_procedures = Arc::new(ShortProcedures::new(&registry.get()));
        let router = Arc::new(CallRouter::new(registry, ring, executors.clone(), config.token_key()?));
        let memory_pool =
            MemoryPool::new(usage::memory_max(usage::usage(&config.data_dir), config.limits.memory_bytes));
        let watchdog =
            Arc::new(Watchdog::new(&config.procedures, router.shared_registry(), memory_pool.clone())?);
        let schemas = Arc::new(Schemas::new(&config.schema_registry, router.clone())?);
        let (config, board) = (Arc::new(config), Arc::new(StatusBoard::new(executors.count())));
        let data_config = Arc::new(ReplicatedConfig::new(&config));
        let security = Security::new(
            config.clone(),
            data_config.clone(),
            router.clone(),
            executors.clone(),
            replication.clone(),
        );
        let security = Arc::new(security?);
        let recorder = security.clone();
        let witness: Witness = Arc::new(move |protocol, peer, reason| {
            recorder.refuse("", Origin::new(protocol, peer.ip()), &format!("TLS: {reason}"));
        });
        Ok(Shared {
            ports: Ports::new(&config, ServerTls::new(&config.tls)?, &witness),
            memory_pool,
            security,
            tracer: Tracer::start(&config)?.map(Arc::new),
            config,
            data_config,
            schema_changes: Arc::new(SchemaChanges::new(
                router.clone(),
                executors.clone(),
                replication.clone(),
                board.clone(),
            )),
            router,
            board,
            executors,
            host_id: host_id(replication.member()),
            replication,
            cluster: None,
            build: concat!("tollgate-", env!("CARGO_PKG_VERSION")),
            cluster_start_ms,
            started: clock::now(),
            started_ms: now_ms,
            clients: Connections::default(),
            latency: Arc::new(Latency::new(now_ms)),
            cpu_load: CpuLoad::new(),
            high_watermarks,
            exports,
            backup: Arc::default(),
            schemas,
            watchdog,
            clock,
            short_procedures,
            slots: Slots::new(),
            plan_slots: Slots::new(),
            views: Arc::default(),
            former_exposures: FormerExposures::default(),
            addresses: OnceLock::new(),
            snapshot_requests,
        })
    }

    /// What exports use of it.
    pub fn source(&self) -> SourceNode {
        SourceNode {
            cluster_start_ms: self.cluster_start_ms,
            is_in_cluster: self.cluster.is_some(),
            router: self.router.clone(),
            executors: self.executors.clone(),
            high_watermarks: self.high_watermarks.clone(),
            schemas: self.schemas.clone(),
            facts: self.exports.clone(),
        }
    }

    /// Has a snapshot of every partition taken and waits for it. An error means that nobody could be asked.
    pub fn take_snapshot(&self) -> anyhow::Result<Result<snapshot_thread::SnapshotReport, String>> {
        let (reply, taken) = crossbeam::channel::bounded(1);
        self.snapshot_requests
            .send(snapshot_thread::Request::Take(reply))
            .ok()
            .context("the snapshot thread is gone")?;
        taken.recv().context("the snapshot thread is gone")
    }

    /// Whether this node or any other member wants them: a failover must not switch a control off.
    pub(crate) fn wants_four_eyes(&self) -> bool {
        self.config.four_eyes
            || self.data_config.get().four_eyes
            || self.cluster.as_ref().is_some_and(|cluster| cluster.differs_in_four_eyes())
    }

    /// Whether another node was given schemas or packs after this one.
    pub(crate) fn has_older_files(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.schemas_given_us().is_none())
    }

    /// Refuses a user's DDL or rules while some member could not read all that this program takes. What was
    /// in force before, as for a rollback, needs no such check.
    pub(crate) fn admit_new_text(&self) -> Result<(), SchemaRefusal> {
        let upgrade = self.cluster.as_ref().and_then(|cluster| cluster.unfinished_upgrade());
        upgrade.map(SchemaRefusal::Upgrade).map_or(Ok(()), Err)
    }
}

/// VoltDB's number of a member: its hosts count from 0.
pub(crate) fn host_id(member: u64) -> i32 {
    (member as i32).wrapping_sub(1)
}
