//! Node startup and shutdown. Recovers the data directory, then starts the executor, log, snapshot and
//! network threads that drive the deterministic core.

mod components;
mod contexts;
mod leader;
mod security;
mod tasks;

use anyhow::{Context, Result};
use components::{Core, Services};
use crossbeam::channel::{Receiver, unbounded};
use leader::LeaderTasks;
use parking_lot::{Mutex, RwLock};
use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket},
    runtime::Handle,
    sync::mpsc,
};
use tollgate_api_http::recovering;
use tollgate_api_volt::SystemState;
use tollgate_cluster::{
    consensus::{Actions, Consensus, FOUNDER, GROUP, MemberConfig},
    disk::RealDisk,
    log::{self, LogBatch, LogWriter},
};
use tollgate_config::{Config, Durability, limits};
use tollgate_engine::{engine::Engine, expiry::Retention, partition::Partition};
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
        executor::{Executor, ExecutorContext, ExecutorMailbox, Input},
        executors::Executors,
        log_end, log_thread,
        mailbox::{Helper, RunOn},
        progress_monitor::ProgressMonitor,
        recover::{NodeState, Recovery},
        recovery_progress::RecoveryProgress,
        replication::Replication,
        snapshot_files::SnapshotDirectory,
        snapshot_thread::{LogGrowth, SnapshotReport, SnapshotSource, SnapshotThread, SnapshotTrigger},
        status_board::RecoveryMetrics,
        thread::{join, spawn},
        upgrade,
        watchdog::WatchdogThread,
    },
};
use tollgate_registry::{Registry, SharedRegistry};
use tollgate_rules::formats::tokens;
use tollgate_schema::{fingerprint::LegacyCatalogs, ring::Ring};
use tollgate_services::{
    backup::continuous::{BackupParts, BackupStatus, BackupThread},
    export::ExportedStreams,
    rules::background,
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
    net: NetThread,
    leader_tasks: Arc<LeaderTasks>,
    _exported: Arc<ExportedStreams>,
    // Holds the directory lock for the lifetime of the server.
    _directory: DataDirectory,
}

struct NetThread {
    runtime: Handle,
    stop: tokio::sync::oneshot::Sender<()>,
    thread: JoinHandle<()>,
    monitor: ProgressMonitor,
}

impl Node {
    /// Recovers the data directory and starts serving. Returns once the ports accept calls, which in a
    /// cluster can be before a leader is elected.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, a port or the data directory is unavailable, or recovery fails.
    pub fn start(config: Config, registry: Arc<Registry>) -> Result<Node> {
        let started = clock::now();
        config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        registry.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        config.check_cluster()?;
        check_features(&config)?;
        let token_key = config.token_key()?;
        tokens::check(&registry.decision_policies(), token_key.as_ref()).map_err(anyhow::Error::msg)?;
        open_files::raise_for_connections(config.limits.connections, limits::EXTRA_CONNECTIONS);
        open_files::restrict_umask();
        let directory = DataDirectory::open(&config)?;
        if directory.is_new() {
            directory.record_compiled_schemas(&registry)?;
        }
        directory.pin_token_key(token_key.map(|key| key.fingerprint()).as_deref())?;
        // Existing data may contain users, so assume for now that it does. The check is repeated after
        // recovery, when the users are known.
        exposure::check(
            &config,
            config.has_configured_logins() || !directory.is_new() || directory.member.is_some(),
        )?;
        BackupThread::check(&config)?;
        let listeners = Listeners::bind(&config.listen, config.net_core)?;
        let addresses = listeners.addresses()?;
        let peers = config
            .cluster
            .is_enabled()
            .then(|| listeners::bind(config.cluster.listen, "cluster.listen"))
            .transpose()?;
        let progress = Arc::new(RecoveryProgress::default());
        let (reported_progress, tls) = (progress.clone(), ServerTls::new(&config.tls)?);
        let listeners = listeners
            .serve_during_recovery(async move |http| report_recovery(http, tls, reported_progress).await)?;
        if !directory.is_new() {
            tracing::info!("recovering data from {}", config.data_dir.display());
        }
        let data = recover(&config, &registry, &directory, &progress)?;
        prepare_memory(&config);
        let (to_net, relays) = mpsc::channel(limits::PEER_HANDSHAKES_MAX);
        let peers = peers.map(|socket| (socket, to_net));
        let (core, services, threads) =
            Threads::start(config, &registry, &directory, data, addresses, peers)?;
        let leader_tasks = LeaderTasks::new(core.clone(), &services);
        let exported = Arc::new(ExportedStreams(core.data_config.clone()));
        let observer: Weak<ExportedStreams> = Arc::downgrade(&exported);
        core.schema_changes.add_dependent(observer);
        let listeners = listeners.recovered();
        if core.cluster.is_none() {
            // The network thread has not started yet, so reads run on the executor threads.
            listeners.runtime.block_on(async {
                wait_for_leadership(&core).await?;
                leader_tasks.begin(None).await
            })?;
            // The database may contain deployed packs that are not in the configuration.
            tokens::check(&core.router.registry().decision_policies(), core.router.token_key())
                .map_err(anyhow::Error::msg)?;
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
            start_net(listeners, core.clone(), services.clone(), &threads, leader_tasks.clone(), relays)?;
        let (volt_address, http_address, kafka_address, postgres_address) =
            (addresses.volt, addresses.http, addresses.kafka, addresses.postgres);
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
    ///
    /// # Errors
    ///
    /// The outer error means that the snapshot thread is unavailable, and the inner one that the snapshot
    /// failed.
    pub fn take_snapshot(&self) -> Result<Result<SnapshotReport, String>> {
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
        leader_tasks.stop_exports(clock::now() + SHUTDOWN_TIMEOUT);
        // Use a new deadline so that an unresponsive export cannot use up the time for the final sync.
        let deadline = clock::now() + SHUTDOWN_TIMEOUT;
        core.router.stop();
        core.cluster.iter().for_each(|cluster| cluster.stop());
        drop(net.monitor);
        let _ = net.stop.send(());
        join(net.thread, deadline);
        threads.snapshots.stop(deadline);
        for mailbox in core.executors.mailboxes() {
            mailbox.put(Input::Stop, RunOn::Owner);
        }
        threads.executors.into_iter().for_each(|thread| join(thread, deadline));
        threads
            .backup
            .into_iter()
            .for_each(|backup| backup.stop(deadline.min(clock::now() + FINAL_BACKUP_TIMEOUT)));
        threads.watchdog.stop(deadline);
        threads.peers.into_iter().for_each(|peers| peers.stop(deadline));
        core.replication.send_to_log(log_thread::Request::Stop);
        join(threads.log, deadline);
        services.tracer.iter().for_each(|tracer| tracer.stop());
        tracing::info!("stopped");
    }
}

/// Checks that this build has the Cargo features that the configuration requires.
fn check_features(config: &Config) -> Result<()> {
    config.export.iter().try_for_each(tollgate_services::export::check_features)?;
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
/// Time limit for responding to in-flight calls at shutdown.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_millis(300);

/// Transfers leadership, then forwards calls until the clients have disconnected.
async fn drain(cluster: &Cluster, replication: &Replication, ports: &Ports) {
    let deadline = clock::now() + SUCCESSOR_TIMEOUT;
    while cluster.drain().await.is_err() {
        // Retry, because followers can lag briefly under load.
        if cluster.advertised_nodes().len() == 1 || clock::now() >= deadline {
            return tracing::warn!("the leader is stopping, but no other node could take over");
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

/// Size of the log tail cached in memory for replication to followers.
const RECENT_LOG_BYTES: usize = 64 << 20;

fn recover(
    config: &Config,
    registry: &Registry,
    directory: &DataDirectory,
    progress: &RecoveryProgress,
) -> Result<NodeData> {
    let legacy =
        LegacyCatalogs::new(directory.legacy_schema().into_iter().chain([registry.declared().clone()]));
    let snapshots = SnapshotDirectory {
        disk: Arc::new(RealDisk),
        path: directory.snapshots(),
        database: directory.database(),
        legacy: Arc::new(legacy),
    };
    // The catalog starts empty. The first transaction applies the schemas.
    let recovery = Recovery { partitions: config.partitions, initial: Arc::default(), snapshots, progress };
    let (mut writer, log) = upgrade::open_log(&directory.log(), &log_config(config, directory), &recovery)?;
    log_end::check(&config.data_dir, log.last_index())?;
    // A standalone node commits its entire log as soon as it becomes leader.
    let through_index = if directory.member.is_none() { log.last_index() } else { log.committed_index() };
    let state = recovery.run(&log, through_index)?;
    let member = directory.member.as_ref().map_or(FOUNDER, |identity| identity.member);
    let recent_bytes_max = if config.cluster.is_enabled() { RECENT_LOG_BYTES } else { 0 };
    let (name, election_timeout_ms) = (config.cluster.name.clone(), config.cluster.election_timeout_ms);
    let mut consensus = Consensus::new(
        MemberConfig { member, name, recent_bytes_max, election_timeout_ms, seed: clock::entropy() },
        log,
    )?;
    // Create the log before this member votes or acknowledges entries, so that a lost log can be detected.
    let mut first = Actions::default();
    consensus.poll(&mut first);
    assert!(first.events.is_empty(), "nothing can commit before the first log write");
    let batch = LogBatch { groups: first.appends };
    writer.append(&batch).and_then(|()| writer.sync())?;
    directory.mark_log_started()?;
    consensus.persisted(batch.ready_number());
    let data_us = state.partitions.iter().map(Partition::last_timestamp_us).max().unwrap_or(0);
    Ok(NodeData { state, member, consensus, writer, clock: ClockMonitor::start(&config.data_dir, data_us) })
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
    allocator::retain_freed_memory();
    let available = usage::prefault_bytes_max(usage::usage(&config.data_dir), config.limits.memory_bytes);
    let bytes = config.memory.ready_bytes.min(available);
    if bytes > 0 {
        let started = clock::now();
        allocator::prefault(bytes);
        tracing::info!(bytes, ms = started.elapsed().as_millis() as u64, "memory is ready");
    }
}

/// Handles to all threads except the network thread.
struct Threads {
    helper: Arc<Helper>,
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
        addresses: Addresses,
        peers: Option<(TcpSocket, mpsc::Sender<IncomingRelay>)>,
    ) -> Result<(Arc<Core>, Arc<Services>, Threads)> {
        let NodeData { state, member, consensus, writer, clock } = data;
        let NodeState { partitions, snapshots: files, report } = state;
        let helper = Arc::new(Helper::default());
        let mailboxes = (0..config.executor_count()).map(|_| Arc::new(ExecutorMailbox::new(helper.clone())));
        let executors = Executors::new(mailboxes.collect(), config.partitions);
        let ((to_log, log_requests), (to_snapshots, snapshot_requests)) = (unbounded(), unbounded());
        let (send_queues, (to_fetch, offers)) = (Arc::new(SendQueues::default()), mpsc::unbounded_channel());
        let replication =
            Replication::new(member, consensus, to_log, executors.clone(), send_queues.clone(), to_fetch);
        // Only internal calls run until the schemas have been applied.
        let procedures = registry.without_tables().with_models_of(partitions[0].store());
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
        let (config, board) = (core.config.clone(), core.board.clone());
        if let Some((socket, _)) = &peers {
            let profile = Profile::new(member, &config, registry, addresses, socket.local_addr()?);
            let data_config = core.data_config.clone();
            let cluster = Cluster::new(
                profile,
                directory.member.as_ref(),
                start_ms,
                &config,
                data_config,
                replication.clone(),
                executors.clone(),
            )?;
            core.cluster = Some(Arc::new(cluster));
            leader::check(&core, partitions[0].store())?;
        }
        let services = Services::new(&core)?;
        security::check(&config, &services.security, directory, partitions[0].store(), &addresses)?;
        let retention = core.cluster.as_deref().map_or_else(|| config.retention(), Cluster::retention);
        let retention = Arc::new(RwLock::new(retention));
        *board.recovery.lock() =
            RecoveryMetrics { ms: 0, blocks: report.blocks, snapshots_refused: report.snapshots_refused };
        let transport = peers.zip(core.cluster.clone()).map(|((socket, relays), cluster)| TransportParts {
            relays,
            config: config.clone(),
            cluster,
            socket,
            send_queues,
            offers,
            snapshots: files.directory.clone(),
            snapshot_requests: to_snapshots.clone(),
            retention: retention.clone(),
        });
        let spares = writer.preallocator();
        let source = SnapshotSource { config: config.clone(), executors, board, replication, spares };
        let growth = LogGrowth::new(report.log_bytes);
        let threads = Threads {
            helper,
            log: start_log(&core, writer, log_requests)?,
            executors: start_executors(&core, partitions, retention)?,
            snapshots: SnapshotThread::start(source, files, growth, (to_snapshots, snapshot_requests))?,
            backup: start_backup(&core, services.status.backup.clone())?,
            watchdog: core.watchdog.start()?,
            peers: transport.map(PeersThread::start).transpose()?,
        };
        Ok((Arc::new(core), Arc::new(services), threads))
    }
}

fn start_log(
    core: &Core,
    writer: LogWriter,
    requests: Receiver<log_thread::Request>,
) -> Result<JoinHandle<()>> {
    let (replication, board, config) = (core.replication.clone(), core.board.clone(), core.config.clone());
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

fn start_backup(core: &Core, status: Arc<Mutex<BackupStatus>>) -> Result<Option<BackupThread>> {
    BackupThread::start(BackupParts {
        config: core.config.clone(),
        replication: core.replication.clone(),
        cluster_start_ms: core.identity.cluster_start_ms,
        status,
    })
}

fn start_executors(
    core: &Core,
    mut partitions: Vec<Partition>,
    retention: Arc<RwLock<Retention>>,
) -> Result<Vec<JoinHandle<()>>> {
    let Core { config, executors, replication, router, .. } = core;
    let compare_every = Duration::from_millis(config.cluster.compare_every_ms);
    let comparer = || digests::start(replication.clone(), executors.clone(), compare_every);
    let comparer = config.cluster.is_enabled().then(comparer).transpose()?;
    for partition in &mut partitions {
        partition.digest_publisher.clone_from(&comparer);
        partition.attach_high_watermarks(core.high_watermarks.clone());
    }
    let engines =
        assign_partitions(partitions, executors.count(), &router.shared_registry(), &router.shared_ring());
    let context = Arc::new(ExecutorContext {
        executors: executors.clone(),
        board: core.board.clone(),
        high_watermarks: core.high_watermarks.clone(),
        watchdog: core.watchdog.clone(),
        short_procedures: core.short_procedures.clone(),
        retention,
        is_in_cluster: config.cluster.is_enabled(),
        defers_long_calls: false.into(),
    });
    let start = |(number, engine): (usize, Engine)| {
        let (mailbox, net_core) = (executors.mailboxes()[number].clone(), config.net_core);
        mailbox.set_worker(Executor::new(number, engine, Box::new(replication.clone()), context.clone()));
        spawn("executor", move || {
            // The network thread does much of the first executor's work, so that executor is not pinned.
            if net_core && number > 0 {
                threads::pin_to(CpuSet::Others);
            }
            mailbox.work(Duration::from_millis(limits::EXECUTOR_TICK_MS));
            Ok(())
        })
    };
    engines.into_iter().enumerate().map(start).collect()
}

/// Creates one engine per executor and assigns partition `p` to executor `p % count`.
fn assign_partitions(
    partitions: Vec<Partition>,
    count: usize,
    registry: &Arc<SharedRegistry>,
    ring: &Arc<Ring>,
) -> Vec<Engine> {
    let total = partitions.len();
    let mut slots: Vec<Vec<Option<Partition>>> =
        (0..count).map(|_| (0..total).map(|_| None).collect()).collect();
    for partition in partitions {
        let id = usize::from(partition.id);
        slots[id % count][id] = Some(partition);
    }
    slots.into_iter().map(|slots| Engine::new(registry.clone(), ring.clone(), slots)).collect()
}

fn log_config(config: &Config, directory: &DataDirectory) -> log::LogConfig {
    let durability = match config.durability {
        Durability::Sync => log::Durability::Sync,
        Durability::Async => log::Durability::Async,
    };
    let defaults = log::LogConfig::default();
    log::LogConfig {
        segment_bytes: config.log.segment_bytes,
        durability,
        spares_max: defaults.spares_max.max(config.log.ready_segments),
        spares_at_open: config.log.ready_segments,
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

/// Starts the network thread, which serves all client ports and also runs executor work.
fn start_net(
    listeners: Listeners,
    core: Arc<Core>,
    services: Arc<Services>,
    threads: &Threads,
    leader_tasks: Arc<LeaderTasks>,
    relays: mpsc::Receiver<IncomingRelay>,
) -> Result<NetThread> {
    let (net_core, helper) = (core.config.net_core, threads.helper.clone());
    let addresses = listeners.addresses()?;
    let Listeners { runtime, volt, http, kafka, postgres } = listeners;
    let (volt, kafka) = {
        let _context = runtime.enter();
        let volt = volt
            .listen(listeners::BACKLOG)
            .with_context(|| listeners::address_in_use(addresses.volt, "listen.volt"))?;
        let kafka = kafka.listen(listeners::BACKLOG);
        (volt, kafka.with_context(|| listeners::address_in_use(addresses.kafka, "listen.kafka"))?)
    };
    let handle = runtime.handle().clone();
    let Core { executors, watchdog, replication, .. } = &*core;
    let monitor =
        ProgressMonitor::start(handle.clone(), executors.clone(), watchdog.clone(), replication.clone())?;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let thread = spawn("net", move || {
        if net_core {
            threads::pin_to(CpuSet::First);
        }
        runtime.block_on(async move {
            let volt_context = contexts::volt(&core, &services);
            let system_state =
                SystemState::new(contexts::system_procedures(&core, &services, volt_context.clients.clone()));
            let admin = contexts::http_admin(&core, &services, leader_tasks.kafka.clone());
            let (executors, replication) = (core.executors.clone(), core.replication.clone());
            let help = tokio::spawn(async move {
                helper.help(executors.mailboxes(), |round| replication.gather(round)).await
            });
            let system_watch = tokio::spawn(system_state.clone().watch());
            let volt = tokio::spawn(tollgate_api_volt::serve(volt, volt_context, system_state.clone()));
            let http = tokio::spawn(tollgate_api_http::serve(
                http,
                contexts::http(&core, &services),
                system_state.clone(),
                admin,
            ));
            let kafka = tokio::spawn(leader_tasks.kafka.clone().serve(kafka));
            let postgres =
                tokio::spawn(tollgate_api_postgres::serve(postgres, contexts::postgres(&core, &services)));
            if core.cluster.is_some() {
                tokio::spawn(leader_tasks.clone().follow_leadership());
            }
            if core.config.durability == Durability::Sync {
                tokio::spawn(log_end::keep_current(core.config.data_dir.clone(), core.replication.clone()));
            }
            let rules = tokio::spawn(background::run(services.rules.clone()));
            let tasks = tokio::spawn(tasks::run(tasks::Scheduler::new(&core, &services)));
            let watch = tokio::spawn(run_maintenance(
                core.clone(),
                services.status.process.clone(),
                leader_tasks.clone(),
            ));
            let relays =
                tokio::spawn(security::accept_relays(core.clone(), services.clone(), system_state, relays));
            let tls = services.ports.tls.clone();
            tokio::spawn(security::renew_certificates(core.config.clone(), tls, core.cluster.clone()));
            tokio::spawn(services.security.clone().run(core.cluster.clone()));
            // This completes when the node is stopped or dropped.
            let _ = stopped.await;
            rules.abort();
            tasks.abort();
            relays.abort();
            volt.abort();
            http.abort();
            kafka.abort();
            postgres.abort();
            leader_tasks.kafka.close();
            let _ =
                tokio::time::timeout(IN_FLIGHT_TIMEOUT, finish_in_flight_calls(&core, &services.ports)).await;
            watch.abort();
            system_watch.abort();
            help.abort();
        });
        // Close the remaining connections and give blocking tasks a short grace period.
        runtime.shutdown_timeout(Duration::from_millis(200));
        Ok(())
    })?;
    Ok(NetThread { runtime: handle, stop, thread, monitor })
}

/// Waits until the calls accepted before shutdown have received their responses.
async fn finish_in_flight_calls(core: &Core, ports: &Ports) {
    const FLUSH_DELAY: Duration = Duration::from_millis(20);
    // Forwarded calls are not tracked, so a follower waits for the full timeout.
    if core.replication.leadership().remote_leader.is_some() {
        return std::future::pending().await;
    }
    let _ = core.executors.wait_for(Engine::is_settled).await;
    tokio::time::sleep(FLUSH_DELAY).await;
    while ports.kafka.connection_count() + ports.postgres.connection_count() > 0 {
        tokio::time::sleep(FLUSH_DELAY).await;
    }
}

/// Periodically checks resource usage, clocks, the pause state and configuration changes.
async fn run_maintenance(core: Arc<Core>, process: Arc<ProcessMonitor>, leader_tasks: Arc<LeaderTasks>) {
    let mut ticker = tokio::time::interval(Duration::from_millis(500));
    let mut buffers = usage::WriteBuffers::default();
    loop {
        ticker.tick().await;
        check_usage(&core, process.usage(), &mut buffers);
        core.clock.check(&core.replication, core.board.last_timestamp_us());
        leader::sync_pause_state(&core);
        core.cluster.iter().for_each(|cluster| cluster.check_clock_skew());
        leader_tasks.apply_file_changes().await;
    }
}

/// Compares memory and disk usage with the limits and enables or disables writes accordingly.
fn check_usage(core: &Core, usage: usage::Usage, buffers: &mut usage::WriteBuffers) {
    let limits = &core.config.limits;
    let before = core.router.writes_refused();
    let limit = usage::memory_max(usage, limits.memory_bytes);
    core.memory_pool.update_capacity(usage.used_bytes(limit));
    if usage.anonymous_bytes > limit / 10 * 9 {
        tokio::task::spawn_blocking(allocator::purge);
    }
    let rejection =
        usage::write_rejection_reason(usage, limits.memory_bytes, limits.disk_free_bytes, before.is_some());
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
