//! Constructs the components of a node in two layers: the database core, and the services on top of it.
//! Both are private to `server`. Other modules receive only the components that they use.

use anyhow::Result;
use std::sync::Arc;
use tollgate_config::Config;
use tollgate_engine::{high_watermarks::HighWatermarks, long_calls::ShortProcedures};
use tollgate_export::{stats::ExportStats, webhooks::WebhookService};
use tollgate_import::Imports;
use tollgate_node::{
    calls::{
        change_control::ChangeControl, latency::Latency, request::RequestResources, router::CallRouter,
        schema_change::SchemaChanges,
    },
    peers::cluster::Cluster,
    ports::{
        client::ServerTls,
        port::{Ports, TlsFailureHook},
    },
    runtime::{
        clock_monitor::ClockMonitor, disk_tier::DiskTier, executors::Executors,
        format_version::FormatVersion, replication::Replication, snapshot_thread::SnapshotTrigger,
        status_board::StatusBoard, watchdog::Watchdog,
    },
    security::{Origin, Security, token_key::WrappingKey},
    settings::replicated::ReplicatedConfig,
    traces::Tracer,
};
use tollgate_registry::SharedRegistry;
use tollgate_schema::ring::Ring;
use tollgate_services::{
    rules::{RulesService, import_clocks::ImportClocks},
    schema_registry::Schemas,
    sql::SqlService,
    status::{
        identity::NodeIdentity,
        node_status::{ProcessMonitor, StatusSource},
        service::HealthMonitor,
    },
};
use tollgate_sys::{clock, memory_pool::MemoryPool, process::CpuLoad, usage};

/// Handles to the replicated database and its threads.
pub(super) struct Core {
    pub(super) config: Arc<Config>,
    /// Replicated settings, which override those in `config`.
    pub(super) data_config: Arc<ReplicatedConfig>,
    pub(super) identity: NodeIdentity,
    pub(super) router: Arc<CallRouter>,
    pub(super) executors: Executors,
    pub(super) replication: Replication,
    /// `None` on a single node.
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) format: Arc<FormatVersion>,
    pub(super) board: Arc<StatusBoard>,
    pub(super) high_watermarks: Arc<HighWatermarks>,
    pub(super) watchdog: Arc<Watchdog>,
    pub(super) clock: Arc<ClockMonitor>,
    pub(super) short_procedures: Arc<ShortProcedures>,
    pub(super) schema_changes: Arc<SchemaChanges>,
    pub(super) snapshots: SnapshotTrigger,
    pub(super) memory_pool: MemoryPool,
    /// The configured token key, which decrypts the data key.
    pub(super) token_key: Option<WrappingKey>,
}

impl Core {
    /// Creates the core of a single node. A cluster member sets `cluster` and `format` before it creates the
    /// services.
    pub(super) fn new(
        config: Config,
        identity: NodeIdentity,
        registry: Arc<SharedRegistry>,
        executors: Executors,
        replication: Replication,
        snapshots: SnapshotTrigger,
        clock: Arc<ClockMonitor>,
    ) -> Result<Core> {
        let ring = Arc::new(Ring::new(config.partitions).in_cell(config.cell.to_map()));
        let high_watermarks = Arc::new(HighWatermarks::new(config.partitions));
        let short_procedures = Arc::new(ShortProcedures::new(&registry.get()));
        let router = Arc::new(CallRouter::new(registry, ring, executors.clone()));

        let memory_max = usage::memory_max(usage::usage(&config.data_dir), config.limits.memory_bytes);
        if memory_max > 0 {
            tollgate_storage::set_summary_capacity(memory_max / 8);
        }

        let memory_pool = MemoryPool::new(memory_max);
        let watchdog =
            Arc::new(Watchdog::new(&config.procedures, router.shared_registry(), memory_pool.clone())?);

        let config = Arc::new(config);
        let board = Arc::new(StatusBoard::default());
        let data_config = Arc::new(ReplicatedConfig::new(&config));
        let schema_changes = Arc::new(SchemaChanges::new(
            router.clone(),
            executors.clone(),
            replication.clone(),
            board.clone(),
            &config.limits,
        ));

        Ok(Core {
            format: Arc::new(FormatVersion::read(&config.data_dir)?),
            config,
            data_config,
            identity,
            router,
            executors,
            replication,
            cluster: None,
            board,
            high_watermarks,
            watchdog,
            clock,
            short_procedures,
            schema_changes,
            snapshots,
            memory_pool,
            token_key: None,
        })
    }
}

/// The services that the front ends share.
pub(super) struct Services {
    pub(super) security: Arc<Security>,
    pub(super) ports: Arc<Ports>,
    pub(super) schemas: Arc<Schemas>,
    pub(super) latency: Arc<Latency>,
    /// `None` if tracing is off.
    pub(super) tracer: Option<Arc<Tracer>>,
    pub(super) change_control: ChangeControl,
    pub(super) sql: Arc<SqlService>,
    pub(super) rules: Arc<RulesService>,
    pub(super) status: Arc<StatusSource>,
    pub(super) imports: Arc<Imports>,
    pub(super) export_stats: Arc<ExportStats>,
    pub(super) webhooks: Arc<WebhookService>,
}

impl Services {
    pub(super) fn new(core: &Core, disk_tier: Arc<DiskTier>) -> Result<Services> {
        let security = Arc::new(Security::new(
            core.config.clone(),
            core.data_config.clone(),
            core.router.clone(),
            core.executors.clone(),
            core.replication.clone(),
        )?);

        let ports = Arc::new(ports(&core.config, security.clone())?);
        let schemas = Arc::new(Schemas::new(&core.config.schema_registry, core.router.clone())?);
        let latency = Arc::new(Latency::new(core.identity.started_ms));
        let tracer = Tracer::start(&core.config)?.map(Arc::new);
        let change_control = ChangeControl {
            config: core.config.clone(),
            data_config: core.data_config.clone(),
            cluster: core.cluster.clone(),
        };

        let process = Arc::new(ProcessMonitor {
            config: core.config.clone(),
            board: core.board.clone(),
            memory_pool: core.memory_pool.clone(),
            cpu_load: CpuLoad::start(),
            growth: Default::default(),
            started_ms: core.identity.started_ms,
        });

        let sql = Arc::new(sql_service(core, change_control.clone(), latency.clone()));
        let rules = Arc::new(RulesService {
            disk_tier,
            config: core.config.clone(),
            router: core.router.clone(),
            executors: core.executors.clone(),
            replication: core.replication.clone(),
            cluster: core.cluster.clone(),
            board: core.board.clone(),
            security: security.clone(),
            schema_changes: core.schema_changes.clone(),
            schemas: schemas.clone(),
            change_control: change_control.clone(),
            process: process.clone(),
            drift: Default::default(),
            import_clocks: Arc::new(ImportClocks::new(&core.config.import)),
        });

        let imports =
            Arc::new(Imports::new(&core.config.import, &core.router, &schemas, &rules.import_clocks)?);
        let export_stats = Arc::new(ExportStats::default());
        let status = Arc::new(StatusSource {
            health: health_monitor(core),
            process,
            config: core.config.clone(),
            router: core.router.clone(),
            replication: core.replication.clone(),
            cluster: core.cluster.clone(),
            board: core.board.clone(),
            latency: latency.clone(),
            short_procedures: core.short_procedures.clone(),
            high_watermarks: core.high_watermarks.clone(),
            imports: imports.clone(),
            exports: export_stats.clone(),
            tracer: tracer.clone(),
            ports: ports.clone(),
            security: security.clone(),
        });

        let webhooks = WebhookService::new(
            core.router.clone(),
            core.high_watermarks.clone(),
            security.clone(),
            core.board.supervisor.clone(),
        );
        Ok(Services {
            security,
            ports,
            schemas,
            latency,
            tracer,
            change_control,
            sql,
            rules,
            status,
            imports,
            export_stats,
            webhooks,
        })
    }
}

fn sql_service(core: &Core, change_control: ChangeControl, latency: Arc<Latency>) -> SqlService {
    SqlService {
        latency,
        router: core.router.clone(),
        executors: core.executors.clone(),
        cluster: core.cluster.clone(),
        board: core.board.clone(),
        memory_pool: core.memory_pool.clone(),
        schema_changes: core.schema_changes.clone(),
        change_control,
        resources: Arc::new(RequestResources::new(
            core.router.clone(),
            core.memory_pool.clone(),
            &core.config.limits,
        )),
        views: Arc::default(),
        call_plans: Arc::default(),
        statement_plans: Default::default(),
    }
}

fn health_monitor(core: &Core) -> HealthMonitor {
    HealthMonitor {
        started: clock::now(),
        router: core.router.clone(),
        replication: core.replication.clone(),
        cluster: core.cluster.clone(),
        board: core.board.clone(),
        watchdog: core.watchdog.clone(),
        clock: core.clock.clone(),
    }
}

/// Creates the client ports, which report failed TLS handshakes to the audit log.
fn ports(config: &Config, security: Arc<Security>) -> Result<Ports> {
    let on_tls_failure: TlsFailureHook = Arc::new(move |protocol, peer, reason| {
        security.reject_login("", Origin::new(protocol, peer.ip()), &format!("TLS: {reason}"));
    });
    Ok(Ports::new(config, ServerTls::new(&config.tls)?, &on_tls_failure))
}
