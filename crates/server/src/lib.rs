//! Node startup and shutdown. Recovers the data directory, then starts the executor, log, snapshot and
//! network threads that drive the deterministic core.
//!
//! An async function is compiled in the crate that spawns it, so this crate contains the machine code of the
//! front ends' connection loops and must be optimized.

mod components;
mod contexts;
mod leader;
mod net;
mod security;
mod tasks;
mod token_key;

use anyhow::{Context, Result};
use components::{Core, Services};
use crossbeam::channel::{Receiver, unbounded};
use leader::LeaderTasks;
use net::NetworkThreads;
use parking_lot::RwLock;
use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::mpsc,
};
use tollgate_api_http_admin::recovering;
use tollgate_backup::continuous::{BackupParts, BackupThread};
use tollgate_cluster::{
    consensus::{Actions, Consensus, FOUNDER, GROUP, MemberConfig},
    log::{self, LogBatch, LogWriter},
};
use tollgate_config::{Config, Durability, limits};
use tollgate_engine::{engine::Engine, expiry::Retention, partition::Partition};
use tollgate_export::ExportedStreams;
use tollgate_node::{
    calls::router::CallRouter,
    peers::{
        cluster::Cluster,
        digests,
        profile::Profile,
        relay::IncomingRelay,
        send_queue::SendQueues,
        transport::{PeersThread, TransportParts},
    },
    ports::{
        client::ServerTls,
        exposure,
        listeners::{self, Addresses, Listeners},
        port::Ports,
    },
    runtime::{
        clock_monitor::ClockMonitor,
        directory::DataDirectory,
        disk_space::{DiskSpace, Writer},
        executor::{self, ExecutorContext},
        executors::Executors,
        log_end, log_repair, log_thread,
        recover::{NodeState, Recovery},
        recovery_progress::RecoveryProgress,
        replication::Replication,
        snapshot_files::SnapshotDirectory,
        snapshot_thread::{
            LogGrowth, SnapshotFailure, SnapshotReport, SnapshotSource, SnapshotThread, SnapshotTrigger,
        },
        status_board::RecoveryMetrics,
        thread::{join, spawn},
        watchdog::WatchdogThread,
    },
    security::token_key::WrappingKey,
    settings,
};
use tollgate_procedures::builtin::cell;
use tollgate_registry::{Registry, SharedRegistry};
use tollgate_rules::{CompiledCatalog, deploy::cells, tiering};
use tollgate_services::{
    schema_registry::Schemas,
    status::{
        identity::NodeIdentity,
        node_status::{NodeStatus, ProcessMonitor},
    },
};
use tollgate_sys::{
    allocator, clock, logging, open_files,
    threads::{self, CpuSet},
    usage,
};

/// Time limit for a standalone node to become leader. Exceeding it usually indicates an unresponsive disk.
const LEADERSHIP_TIMEOUT: Duration = Duration::from_secs(60);

/// A running server.
pub struct Node {
    core: Arc<Core>,
    services: Arc<Services>,
    pub volt_address: SocketAddr,
    pub http_address: SocketAddr,
    pub kafka_address: SocketAddr,
    pub postgres_address: SocketAddr,
    threads: Threads,
    net: NetworkThreads,
    leader_tasks: Arc<LeaderTasks>,
    _exported: Arc<ExportedStreams>,
    // Holds the directory lock for the lifetime of the server.
    _directory: DataDirectory,
}

impl Node {
    /// Recovers the data directory and starts serving. Returns once the ports accept calls, which in a
    /// cluster can be before a leader is elected.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, a port or the data directory is unavailable, or recovery fails.
    pub fn start(config: Config, registry: Arc<Registry>) -> Result<Node> {
        tollgate_rules::runtime::control_group::set_secret(&tollgate_sys::clock::secret());

        let started = clock::now();
        for warning in &config.warnings {
            tracing::warn!("{warning}");
        }
        for warning in registry.warnings().iter() {
            tracing::warn!("{warning}");
        }

        config.check_cluster()?;
        check_features(&config)?;
        let token_key = WrappingKey::load(&config)?;
        registry.check_token_key(token_key.is_some())?;
        configure_process(&config);

        let directory = DataDirectory::open(&config)?;
        if directory.is_new() {
            directory.record_compiled_schemas(&registry)?;
        }

        // Existing data may contain users, so assume for now that it does. The check is repeated after
        // recovery, when the users are known.
        exposure::check(
            &config,
            config.has_configured_logins() || !directory.is_new() || directory.member.is_some(),
        )?;
        BackupThread::check(&config)?;

        let listeners = Listeners::bind(&config.listen, config.net_core)?;
        let addresses = listeners.addresses()?;
        let peers = if config.cluster.is_enabled() {
            Some(listeners::bind(config.cluster.listen, "cluster.listen")?)
        } else {
            None
        };

        let progress = Arc::new(RecoveryProgress::default());
        let reported_progress = progress.clone();
        let tls = ServerTls::new(&config.tls)?;
        let listeners = listeners
            .serve_during_recovery(async move |http| report_recovery(http, tls, reported_progress).await)?;
        if !directory.is_new() {
            tracing::info!("recovering data from {}", config.data_dir.display());
        }

        let data = recover(&config, &directory, &progress)?;
        prepare_memory(&config);

        let (to_net, relays) = mpsc::channel(limits::PEER_HANDSHAKES_MAX);
        let peers = peers.map(|socket| (socket, to_net));
        let (core, services, threads) =
            Threads::start(config, &registry, &directory, data, token_key, addresses, peers)?;

        let leader_tasks = LeaderTasks::new(core.clone(), &services);
        let exported = Arc::new(ExportedStreams(core.data_config.clone()));
        let observer: Weak<ExportedStreams> = Arc::downgrade(&exported);
        core.schema_changes.add_dependent(observer);
        let security = Arc::downgrade(&services.security);
        core.schema_changes.add_dependent(security);

        let listeners = listeners.recovered();
        if core.cluster.is_none() {
            // The network thread has not started yet, so reads run on the executor threads.
            listeners.runtime.block_on(async {
                wait_for_leadership(&core).await?;
                leader_tasks.begin(None).await
            })?;
        } else if directory.member.is_none() {
            tracing::warn!(
                "this node has existing data and is running standalone; run `tollgate cluster init` so \
                 that other nodes can join"
            );
        }

        core.executors.refresh(LEADERSHIP_TIMEOUT);
        // Record whether compiled schemas are used only now, so that a failed start does not change that
        // setting for an existing database.
        directory.record_compiled_schemas(&registry)?;

        // Startup warnings are visible by the time the node reports that it is healthy.
        logging::flush();
        let net =
            NetworkThreads::start(listeners, core.clone(), services.clone(), leader_tasks.clone(), relays)?;

        let Addresses {
            volt: volt_address,
            http: http_address,
            kafka: kafka_address,
            postgres: postgres_address,
        } = addresses;
        let recovery_ms = started.elapsed().as_millis() as u64;
        core.board.recovery.lock().ms = recovery_ms;
        tracing::info!(%volt_address, %http_address, %kafka_address, %postgres_address, recovery_ms, "serving");
        Ok(Node {
            core,
            services,
            volt_address,
            http_address,
            kafka_address,
            postgres_address,
            threads,
            net,
            leader_tasks,
            _exported: exported,
            _directory: directory,
        })
    }

    /// Takes a snapshot of every partition and waits for the result.
    pub fn take_snapshot(&self) -> Result<SnapshotReport, SnapshotFailure> {
        self.core.snapshots.take()
    }

    /// Returns the node's current status and statistics.
    pub fn status(&self) -> NodeStatus {
        NodeStatus::gather(&self.services.status)
    }

    /// Returns the router, for calling procedures from within this process.
    pub fn router(&self) -> &Arc<CallRouter> {
        &self.core.router
    }

    /// Returns the executors that run the partitions.
    pub fn executors(&self) -> &Executors {
        &self.core.executors
    }

    /// Returns the Avro schema registry.
    pub fn schemas(&self) -> &Arc<Schemas> {
        &self.services.schemas
    }

    /// Stops accepting calls, makes in-flight calls durable and stops all threads. A cluster member is
    /// drained first. Work that exceeds the shutdown timeout is abandoned, which is safe because it is
    /// unacknowledged.
    pub fn stop(self) {
        let Node { core, services, threads, net, leader_tasks, .. } = self;
        net.runtime.block_on(services.security.stop());
        if let Some(cluster) = &core.cluster {
            net.runtime.block_on(drain(cluster, &core.replication, &services.ports));
        }

        threads.snapshots.request_stop();
        threads.watchdog.request_stop();
        leader_tasks.stop(clock::now() + SHUTDOWN_TIMEOUT);

        // Use a new deadline so that an unresponsive export cannot use up the time for the final sync.
        let deadline = clock::now() + SHUTDOWN_TIMEOUT;
        core.router.stop();
        if let Some(cluster) = &core.cluster {
            cluster.stop();
        }

        net.stop(deadline);
        threads.snapshots.stop(deadline);
        core.executors.stop();
        for thread in threads.executors {
            join(thread, deadline);
        }

        if let Some(backup) = threads.backup {
            backup.stop(deadline.min(clock::now() + FINAL_BACKUP_TIMEOUT));
        }
        threads.watchdog.stop(deadline);
        if let Some(peers) = threads.peers {
            peers.stop(deadline);
        }

        core.replication.send_to_log(log_thread::Request::Stop);
        join(threads.log, deadline);
        if let Some(tracer) = &services.tracer {
            tracer.stop();
        }

        tracing::info!("stopped");
    }
}

/// Sets the open file limit, the umask and the use of huge pages.
fn configure_process(config: &Config) {
    const MEMORY_LIMIT_BYTES_MIN: u64 = 128 << 20;

    open_files::raise_for_connections(config.limits.connections, config.extra_files_per_port());
    open_files::restrict_umask();

    let usage = usage::usage(&config.data_dir);
    let limit_bytes = usage::memory_max(usage, config.limits.memory_bytes);
    allocator::adapt_to_limit(limit_bytes);

    let partition_bytes = u64::from(config.partitions) * limits::EMPTY_PARTITION_BYTES;
    let needed_bytes = MEMORY_LIMIT_BYTES_MIN.max(2 * partition_bytes);
    if limit_bytes < needed_bytes {
        tracing::warn!(
            "the memory limit is {} MiB, which a server with {} partitions may fill without any data; raise \
             limits.memory_bytes to at least {} MiB",
            limit_bytes >> 20,
            config.partitions,
            needed_bytes >> 20
        );
    }

    if (1..limit_bytes).contains(&usage.fatal_bytes) {
        tracing::warn!(
            "limits.memory_bytes exceeds the {} MiB of the machine or container, so the kernel may kill the \
             server; remove the setting",
            usage.fatal_bytes >> 20
        );
    }
}

/// Checks that this build has the Cargo features that the configuration requires.
fn check_features(config: &Config) -> Result<()> {
    config.import.iter().try_for_each(tollgate_import::check)?;
    config.export.iter().try_for_each(tollgate_export::check_features)?;
    tollgate_node::traces::check_features(&config.traces)
}

/// Time limit for stopping the exports, and then again for stopping the rest of the node.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The part of the shutdown timeout that the final backup can use.
const FINAL_BACKUP_TIMEOUT: Duration = Duration::from_millis(800);
/// Time that a cluster member waits for its clients to disconnect before it shuts down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that a stopping leader waits for a follower that can take over.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(1);

/// Transfers leadership, then forwards calls until the clients have disconnected.
async fn drain(cluster: &Cluster, replication: &Replication, ports: &Ports) {
    let deadline = clock::now() + SUCCESSOR_TIMEOUT;
    while cluster.drain_unchecked().await.is_err() {
        // Retry, because followers can lag briefly under load.
        if cluster.advertised_nodes().len() == 1 || clock::now() >= deadline {
            tracing::warn!("the leader is stopping, but no other node could take over");
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let deadline = clock::now() + DRAIN_TIMEOUT;
    let has_clients = || ports.volt.connection_count() + ports.http.connection_count() > 0;
    while has_clients() && replication.leadership().remote_leader.is_some() && clock::now() < deadline {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The state recovered from a data directory.
struct NodeData {
    state: NodeState,
    member: u64,
    consensus: Consensus,
    writer: LogWriter,
    clock: Arc<ClockMonitor>,
}

/// Maximum size of the log tail cached in memory for replication to followers.
const RECENT_LOG_BYTES: usize = 64 << 20;

fn recover(config: &Config, directory: &DataDirectory, progress: &RecoveryProgress) -> Result<NodeData> {
    let space = Arc::new(DiskSpace::new(&config.data_dir, config.limits.disk_free_bytes));
    space.refill_reserve();

    let log_disk = space.disk(Writer::Log);
    let log_config = log_config(config, directory, &space);
    let snapshots = SnapshotDirectory::open(
        directory.snapshots(),
        directory.database(),
        config.limits.memory_bytes,
        space,
    );
    let recent_log_bytes = RECENT_LOG_BYTES.min(snapshots.tier.memory_limit_bytes as usize / 16);
    // The catalog starts empty. The first transaction applies the schemas.
    let recovery = Recovery { partitions: config.partitions, initial: Arc::default(), snapshots, progress };
    let (mut writer, log) = log_repair::open_log(&log_disk, &config.data_dir, &log_config, &recovery)?;

    let mut state = match directory.member {
        Some(_) => recovery.run_as_member(&log, log.committed_index())?,
        // A standalone node commits its entire log as soon as it becomes leader.
        None => recovery.run(&log, log.last_index())?,
    };

    // A member with peers must vote without delay, and leaves the decisions to them meanwhile.
    if !log.has_peers()
        && let Err(error) = recovery.build_indexes(&mut state.partitions)
    {
        tracing::warn!("cannot build indexes during recovery: {error:#}");
    }

    let member = directory.member.as_ref().map_or(FOUNDER, |identity| identity.member);
    let member_config = MemberConfig {
        member,
        name: config.cluster.name.clone(),
        recent_bytes_max: if config.cluster.is_enabled() { recent_log_bytes } else { 0 },
        election_timeout_ms: config.cluster.election_timeout_ms,
        seed: clock::entropy(),
    };
    let mut consensus = Consensus::new(member_config, log)?;

    // Create the log before this member votes or acknowledges entries, so that a lost log can be detected.
    let mut first = Actions::default();
    consensus.poll(&mut first);
    assert!(first.events.is_empty(), "nothing can commit before the first log write");

    let batch = LogBatch { groups: first.appends };
    writer.append(&batch)?;
    writer.sync()?;
    directory.mark_log_started()?;
    consensus.persisted(batch.ready_number());

    let data_us = state.partitions.iter().map(Partition::last_timestamp_us).max().unwrap_or(0);
    let clock = ClockMonitor::start(&config.data_dir, &mut consensus, data_us);
    Ok(NodeData { state, member, consensus, writer, clock })
}

/// Waits until a standalone node has elected itself.
async fn wait_for_leadership(core: &Core) -> Result<()> {
    let elected = core.replication.wait_for(|state| state.leader_epoch.is_some());
    tokio::time::timeout(LEADERSHIP_TIMEOUT, elected).await.map(drop).context(
        "timed out waiting to become leader: the WAL disk is unresponsive, or the data belongs to a cluster \
         and cluster.toml is missing",
    )
}

/// Configures the allocator and prefaults `memory.ready_bytes`, as far as the memory limit allows.
fn prepare_memory(config: &Config) {
    // The buffers of recovery would otherwise stay resident for the whole purge delay.
    allocator::purge();
    allocator::set_purge_delay(usage::memory_max(usage::usage(&config.data_dir), config.limits.memory_bytes));
    let available = usage::prefault_bytes_max(usage::usage(&config.data_dir), config.limits.memory_bytes);
    let bytes = config.memory.ready_bytes.min(available);
    if bytes > 0 {
        let started = clock::now();
        allocator::prefault(bytes);
        tracing::info!(bytes, ms = started.elapsed().as_millis() as u64, "memory is ready");
    }
}

/// Handles to all threads except the network threads.
struct Threads {
    executors: Vec<JoinHandle<()>>,
    log: JoinHandle<()>,
    snapshots: SnapshotThread,
    backup: Option<BackupThread>,
    watchdog: WatchdogThread,
    peers: Option<PeersThread>,
}

impl Threads {
    /// Starts the threads. In a cluster, `peers` holds the peer socket and the channel for forwarded clients.
    fn start(
        config: Config,
        registry: &Registry,
        directory: &DataDirectory,
        data: NodeData,
        token_key: Option<WrappingKey>,
        addresses: Addresses,
        peers: Option<(TcpSocket, mpsc::Sender<IncomingRelay>)>,
    ) -> Result<(Arc<Core>, Arc<Services>, Threads)> {
        let NodeData { state, member, consensus, writer, clock } = data;
        let NodeState { partitions, snapshots: files, report } = state;
        let executors = Executors::new(config.executor_count(), config.partitions);
        let (to_log, log_requests) = unbounded();
        let (to_snapshots, snapshot_requests) = unbounded();
        let send_queues = Arc::new(SendQueues::default());
        let (to_fetch, offers) = mpsc::unbounded_channel();

        let replication =
            Replication::new(member, consensus, to_log, executors.clone(), send_queues.clone(), to_fetch);

        // Only internal calls run until the schemas have been applied.
        let procedures = registry
            .without_tables()
            .with_factory(tollgate_casework::PROCEDURES)
            .with_factory(tollgate_analysis::PROCEDURES)
            .with_models_of(partitions[0].store());

        let procedures = Arc::new(SharedRegistry::from(procedures));
        let start_ms = directory.cluster_start_ms;
        let identity = NodeIdentity {
            member,
            addresses,
            cluster_start_ms: start_ms,
            instance: directory.member.as_ref().map_or_else(clock::entropy, |member| member.cluster) as u32,
            started_ms: clock::wall_us() / 1000,
        };

        let trigger = SnapshotTrigger(to_snapshots.clone());
        let mut core =
            Core::new(config, identity, procedures, executors.clone(), replication.clone(), trigger, clock)?;
        core.token_key = token_key;
        token_key::check(&core, partitions[0].store())?;
        check_cell(&core, registry, &partitions)?;

        let config = core.config.clone();
        let board = core.board.clone();
        if let Some((socket, _)) = &peers {
            let profile = Profile::new(
                member,
                &config,
                registry,
                core.token_key.as_ref(),
                addresses,
                socket.local_addr()?,
            );
            let cluster = Cluster::new(
                profile,
                directory.member.as_ref(),
                start_ms,
                &config,
                core.data_config.clone(),
                replication.clone(),
                executors.clone(),
            )?;

            core.format = cluster.format.clone();
            core.cluster = Some(Arc::new(cluster));
            leader::check(&core, partitions[0].store())?;
        }

        let services = Services::new(&core, files.directory.tier.clone())?;
        security::check(&config, &services.security, directory, partitions[0].store(), &addresses)?;
        let retention =
            core.cluster.as_deref().map_or_else(|| settings::retention(&config), Cluster::retention);
        let retention = Arc::new(RwLock::new(retention));

        *board.recovery.lock() =
            RecoveryMetrics { ms: 0, blocks: report.blocks, snapshots_refused: report.snapshots_refused };
        let transport = peers.zip(core.cluster.clone()).map(|((socket, relays), cluster)| TransportParts {
            relays,
            board: board.clone(),
            config: config.clone(),
            cluster,
            socket,
            send_queues,
            offers,
            backpressure: core.router.backpressure.clone(),
            snapshots: files.directory.clone(),
            snapshot_requests: to_snapshots.clone(),
            retention: retention.clone(),
        });

        for partition in &partitions {
            board.publish(partition, false);
        }

        let source = snapshot_source(&core, &writer, files.directory.tier.space.clone());
        let growth = LogGrowth::new(report.log_bytes);
        let threads = Threads {
            log: start_log(&core, writer, log_requests)?,
            executors: start_executors(&core, partitions, retention)?,
            snapshots: SnapshotThread::start(source, files, growth, (to_snapshots, snapshot_requests))?,
            backup: start_backup(&core, &services)?,
            watchdog: core.watchdog.start()?,
            peers: transport.map(PeersThread::start).transpose()?,
        };

        Ok((Arc::new(core), Arc::new(services), threads))
    }
}

/// Checks that the recovered data and the configured packs match `[cell]`, so that errors surface before a
/// failover.
fn check_cell(core: &Core, registry: &Registry, partitions: &[Partition]) -> Result<()> {
    let ownership = core.router.ring().cell().map(|cell| &cell.ownership);
    cell::check(&Vec::from_iter(partitions.iter().map(Partition::store)), ownership)?;

    if let Some(ownership) = ownership {
        let declared = CompiledCatalog::from(registry.declared().clone());
        cells::check(&declared, &declared.policies(), &ownership.key)?;
    }
    Ok(())
}

fn snapshot_source(core: &Core, writer: &LogWriter, space: Arc<DiskSpace>) -> SnapshotSource {
    let router = core.router.clone();
    let has_been_low = std::cell::Cell::new(false);
    let tiered_tables = move || {
        // Selected rows count as free memory, so the selection must outlast the condition that caused it.
        has_been_low.update(|was_low| was_low || router.memory_budget().is_low());
        let select = if has_been_low.get() { tiering::tiered_when_low } else { tiering::tiered_tables };

        let registry = router.registry();
        select(registry.catalog(), registry.policies())
    };

    SnapshotSource {
        config: core.config.clone(),
        executors: core.executors.clone(),
        board: core.board.clone(),
        replication: core.replication.clone(),
        spares: writer.preallocator(space.disk(Writer::Background)),
        space,
        backpressure: core.router.backpressure.clone(),
        tiered_tables: Box::new(tiered_tables),
    }
}

fn start_log(
    core: &Core,
    writer: LogWriter,
    requests: Receiver<log_thread::Request>,
) -> Result<JoinHandle<()>> {
    let replication = core.replication.clone();
    let board = core.board.clone();
    let config = core.config.clone();
    board.log.lock().stats = writer.stats();

    spawn("log", move || {
        if config.net_core {
            threads::pin_to(CpuSet::Others);
        }

        let persisted = |number| replication.change(|consensus| consensus.persisted(number));
        log_thread::run(writer, requests, persisted, board, config.log.commit_delay, config.sync_every())?;

        // The whole log is synced now, so record where it ends. An error is ignored, because it only weakens
        // the check for a truncated log at the next start.
        let _ = log_end::record(&config.data_dir, log_end::committed_index(&replication));
        Ok(())
    })
}

fn start_backup(core: &Core, services: &Services) -> Result<Option<BackupThread>> {
    BackupThread::start(BackupParts {
        disk_tier: services.rules.disk_tier.clone(),
        config: core.config.clone(),
        replication: core.replication.clone(),
        cluster_start_ms: core.identity.cluster_start_ms,
        board: core.board.clone(),
    })
}

fn start_executors(
    core: &Core,
    mut partitions: Vec<Partition>,
    retention: Arc<RwLock<Retention>>,
) -> Result<Vec<JoinHandle<()>>> {
    let Core { config, executors, replication, router, .. } = core;
    let compare_every = Duration::from_millis(config.cluster.compare_every_ms);
    let comparer = if config.cluster.is_enabled() {
        Some(digests::start(replication.clone(), executors.clone(), compare_every)?)
    } else {
        None
    };

    for partition in &mut partitions {
        partition.digest_publisher.clone_from(&comparer);
        partition.attach_high_watermarks(core.high_watermarks.clone());
    }

    let engine = Engine::new(router.shared_registry(), router.shared_ring(), partitions);
    let context = ExecutorContext {
        executors: executors.clone(),
        registry: router.shared_registry(),
        board: core.board.clone(),
        watchdog: core.watchdog.clone(),
        short_procedures: core.short_procedures.clone(),
        retention,
        is_in_cluster: config.cluster.is_enabled(),
        net_core: config.net_core,
    };

    executor::start(engine, Box::new(replication.clone()), context)
}

fn log_config(config: &Config, directory: &DataDirectory, space: &DiskSpace) -> log::LogConfig {
    let durability = match config.durability {
        Durability::Sync => log::Durability::Sync,
        Durability::Async => log::Durability::Async,
    };
    let defaults = log::LogConfig::default();

    log::LogConfig {
        segment_bytes: config.log.segment_bytes,
        durability,
        spares_max: defaults.spares_max.max(config.log.ready_segments),
        spares_at_open: config
            .log
            .ready_segments
            .min((space.available_bytes() / config.log.segment_bytes) as usize),
        replicated_group: config.cluster.is_enabled().then_some(GROUP),
        database: directory.database(),
    }
}

/// Reports recovery progress on the HTTP port and in the server log.
async fn report_recovery(http: &TcpListener, tls: Option<Arc<ServerTls>>, progress: Arc<RecoveryProgress>) {
    tokio::select! {
        () = recovering::serve(http, tls, progress.clone()) => {}
        () = progress.log() => {}
    }
}

/// Periodically checks resource usage, clocks, the pause state and configuration changes.
async fn run_maintenance(
    space: Arc<DiskSpace>,
    core: Arc<Core>,
    process: Arc<ProcessMonitor>,
    leader_tasks: Arc<LeaderTasks>,
) {
    let mut ticker = tokio::time::interval(Duration::from_millis(500));
    let mut buffers = usage::WriteBuffers::default();
    let mut peak = usage::PeakTolerance::default();
    loop {
        let is_tick = tokio::select! {
            _ = ticker.tick() => true,
            () = space.consumed.notified() => false,
        };
        let full_peer = update_log_budget(&core, &space);
        if is_tick
            || core.router.writes_refused().is_none() && (full_peer.is_some() || space.available_bytes() == 0)
        {
            check_usage(&core, &space, full_peer, process.usage(), &mut buffers, &mut peak);
        }
        if !is_tick {
            continue;
        }

        process.sample_growth(&core.router.registry());
        core.clock.check(&core.replication, &core.router, core.board.last_timestamp_us());
        leader::sync_pause_state(&core);
        if let Some(cluster) = &core.cluster {
            cluster.check_clock_skew();
        }
        leader_tasks.finish_upgrade();
        leader_tasks.apply_file_changes().await;
    }
}

/// Limits the log to what this node and a quorum have space for. Returns the name of a nearly full peer that
/// the quorum needs.
fn update_log_budget(core: &Core, space: &DiskSpace) -> Option<String> {
    let bytes = space.log_budget_bytes();
    let is_critical = space.is_critical();
    let (full_peer, peer_bytes) = core.replication.change(|consensus| {
        consensus.set_log_budget(is_critical.then_some(bytes));
        consensus.full_quorum_member().unzip()
    });

    core.executors.set_log_budget(bytes.min(peer_bytes.unwrap_or(u64::MAX)));
    full_peer
}

/// Compares memory and disk usage with the limits and enables or disables writes accordingly.
fn check_usage(
    core: &Core,
    space: &DiskSpace,
    full_peer: Option<String>,
    usage: usage::Usage,
    buffers: &mut usage::WriteBuffers,
    peak: &mut usage::PeakTolerance,
) {
    let limits = &core.config.limits;
    let before = core.router.writes_refused();
    let limit = usage::memory_max(usage, limits.memory_bytes);
    core.memory_pool.update_capacity(usage.used_bytes(limit));
    if usage.anonymous_bytes > limit / 10 * 9 {
        tokio::task::spawn_blocking(allocator::purge);
    }

    // The disk tier gives way to other data, unless writes have outrun its flushes.
    let tier = *core.board.disk_tier.lock();
    let tier_bytes = tier.unflushed_bytes + tier.cache_bytes;
    let free_bytes = limit.checked_sub(usage.used_bytes(limit)).map_or(0, |unused| unused + tier_bytes);
    if limit > 0 {
        core.router.memory_budget().update(limit, free_bytes);
    }
    if usage.fatal_bytes > 0 {
        core.router.memory_budget().set_spare_bytes(usage.spare_bytes(limit));
    }

    // A flush needs memory before it frees any. Backpressure already delays writes at that point, so a brief
    // excess is tolerated while the disk tier holds more than its minimum.
    let reclaimable = tier_bytes.saturating_sub(limit / 10);
    let flush_bytes = reclaimable.min(limit / 10).min(usage.fatal_bytes.saturating_sub(limit) / 2);
    let peak_bytes = peak.excess_bytes(usage, limit, core.memory_pool.used() as u64, before.is_some());
    let excess_max = flush_bytes.max(peak_bytes);

    let (disk_free_bytes, disk_bytes_min) = space.free_and_minimum_bytes();
    let usage = usage::Usage { disk_free_bytes, ..usage };
    let reason = |limit| usage::write_rejection_reason(usage, limit, disk_bytes_min, before.is_some());
    let rejection = reason(limit + excess_max).and_then(|_| reason(limit));

    let rejection = rejection.or_else(|| {
        full_peer.map(|name| format!("disk: node {name} is nearly full, and the quorum needs it"))
    });

    let would_refill =
        buffers.would_refill(before.is_some(), usage.used_bytes(limit), limit, core.board.row_bytes());

    if before.is_some() != rejection.is_some() && !would_refill {
        match &rejection {
            Some(reason) => tracing::error!(%reason, "writes are rejected"),
            None => tracing::info!("writes are accepted again"),
        }

        core.replication.change(|consensus| consensus.set_low_on_space(rejection.is_some()));
        core.router.refuse_writes(rejection);
    }
}
