//! The threads of a server process around the state machines: recovery, executors, the log thread, snapshots,
//! front ends, shutdown. IO lives here and in `wire`; decisions don't.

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
        relay::Arrival,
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
        snapshot_thread::{Growth, SnapshotReport, SnapshotSource, SnapshotThread, SnapshotTrigger},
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
    threads::{self, Processors},
    usage,
};

/// A node alone that does not lead by then has a disk that does not answer.
const LEADING_MAX: Duration = Duration::from_secs(60);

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
    duties: Arc<LeaderTasks>,
    _exported: Arc<ExportedStreams>,
    // Held as long as the server runs: one server per directory.
    _directory: DataDirectory,
}

struct NetThread {
    runtime: Handle,
    stop: tokio::sync::oneshot::Sender<()>,
    thread: JoinHandle<()>,
    monitor: ProgressMonitor,
}

impl Node {
    /// Recovers what the data directory holds and starts serving. Returns when calls can be taken; a node of
    /// a cluster may not have a leader for them yet.
    pub fn start(config: Config, registry: Arc<Registry>) -> Result<Node> {
        let started = clock::now();
        config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        registry.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        config.check_cluster()?;
        config.export.iter().try_for_each(tollgate_services::export::check_features)?;
        let token_key = config.token_key()?;
        tokens::check(&registry.decision_policies(), token_key.as_ref()).map_err(anyhow::Error::msg)?;
        open_files::allow_all(config.limits.connections, limits::EXTRA_CONNECTIONS);
        open_files::keep_private();
        let directory = DataDirectory::open(&config)?;
        if directory.is_new() {
            directory.record_compiled_schemas(&registry)?;
        }
        directory.hold_to_token_key(token_key.map(|key| key.fingerprint()).as_deref())?;
        // Data may have users, which is known only when it is read.
        exposure::check(&config, config.names_users() || !directory.is_new() || directory.member.is_some())?;
        BackupThread::check(&config)?;
        let listeners = Listeners::bind(&config.listen, config.net_core)?;
        let addresses = listeners.addresses()?;
        let peers = config
            .cluster
            .is_on()
            .then(|| listeners::bind(config.cluster.listen, "cluster.listen"))
            .transpose()?;
        let progress = Arc::new(RecoveryProgress::default());
        let (told, tls) = (progress.clone(), ServerTls::new(&config.tls)?);
        let listeners = listeners.meanwhile(async move |http| tell_recovery(http, tls, told).await)?;
        if !directory.is_new() {
            tracing::info!("recovering what is in {}", config.data_dir.display());
        }
        let data = recover(&config, &registry, &directory, &progress)?;
        prepare_memory(&config);
        let (to_net, relays) = mpsc::channel(limits::PEER_HANDSHAKES_MAX);
        let peers = peers.map(|socket| (socket, to_net));
        let (core, services, threads) =
            Threads::start(config, &registry, &directory, data, addresses, peers)?;
        let duties = LeaderTasks::new(core.clone(), &services);
        let exported = Arc::new(ExportedStreams(core.data_config.clone()));
        let user: Weak<ExportedStreams> = Arc::downgrade(&exported);
        core.schema_changes.tell(user);
        let listeners = listeners.recovered();
        if core.cluster.is_none() {
            // Rows are read through the executors' own threads: nobody helps them yet.
            listeners.runtime.block_on(async {
                let leading =
                    tokio::time::timeout(LEADING_MAX, core.replication.wait_for(|now| now.tenure.is_some()));
                leading.await.context(
                    "the log's disk does not answer, or the data is a cluster's and its cluster.toml is lost",
                )?;
                duties.begin(None).await
            })?;
            // The data may have packs that the configuration does not name.
            tokens::check(&core.router.registry().decision_policies(), core.router.token_key())
                .map_err(anyhow::Error::msg)?;
        } else if directory.member.is_none() {
            tracing::warn!(
                "this node has data of its own and serves alone: `tollgate cluster init` lets others join it"
            );
        }
        core.executors.refresh(LEADING_MAX);
        // A failed start must not change the setting of an existing database.
        directory.record_compiled_schemas(&registry)?;
        // Startup warnings are visible by the time the node reports that it is healthy.
        logging::flush();
        let net = start_net(listeners, core.clone(), services.clone(), &threads, duties.clone(), relays)?;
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
            duties,
            _exported: exported,
            _directory: directory,
        })
    }

    /// Has a snapshot of every partition taken and waits for it. An error means that nobody could be asked.
    pub fn take_snapshot(&self) -> Result<Result<SnapshotReport, String>> {
        self.core.snapshots.take()
    }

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

    /// Takes no more calls, finishes and makes durable what was taken, and ends every thread. What takes
    /// longer than [`STOPPING_MAX`] is left behind: whatever it was at, nobody was told that it is done.
    /// A node of a cluster is drained first.
    pub fn stop(self) {
        let Node { core, services, threads, net, duties, .. } = self;
        net.runtime.block_on(services.security.stop());
        if let Some(cluster) = &core.cluster {
            net.runtime.block_on(drain(cluster, &core.replication, &services.ports));
        }
        threads.snapshots.ask_to_stop();
        threads.watchdog.ask_to_stop();
        duties.stop_exports(clock::now() + STOPPING_MAX);
        // An export whose target does not answer must not take the time of the last sync.
        let deadline = clock::now() + STOPPING_MAX;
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
            .for_each(|backup| backup.stop(deadline.min(clock::now() + LAST_BACKUP_MAX)));
        threads.watchdog.stop(deadline);
        threads.peers.into_iter().for_each(|peers| peers.stop(deadline));
        core.replication.ask_log(log_thread::Request::Stop);
        join(threads.log, deadline);
        tracing::info!("stopped");
    }
}

/// How long a node takes to stop, whatever runs; and its exports before that.
const STOPPING_MAX: Duration = Duration::from_millis(1_500);
/// Of that, a last backup may take so much.
const LAST_BACKUP_MAX: Duration = Duration::from_millis(800);
/// Before that, a node of a cluster gives its clients so long to leave.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// And before that, a leader waits so long for a follower that can take over.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(1);
/// The calls that a node has taken have so long to be answered when it stops.
const LAST_ANSWERS_MAX: Duration = Duration::from_millis(300);

/// Hands over, and passes calls on until the clients have left.
async fn drain(cluster: &Cluster, replication: &Replication, ports: &Ports) {
    let deadline = clock::now() + SUCCESSOR_WAIT_MAX;
    while cluster.drain().await.is_err() {
        // Under load, followers are at times behind for a moment.
        if cluster.for_clients().len() == 1 || clock::now() >= deadline {
            return tracing::warn!("the leader stops, and no other node could take over");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let deadline = clock::now() + DRAIN_MAX;
    let has_clients = || ports.volt.open() + ports.http.open() > 0;
    while has_clients() && replication.leadership().other.is_some() && clock::now() < deadline {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// What a data directory holds, ready to be worked on.
struct NodeData {
    state: NodeState,
    member: u64,
    consensus: Consensus,
    writer: LogWriter,
    clock: Arc<ClockMonitor>,
}

/// Followers that are less behind than this are sent their entries from memory.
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
    // The first transaction brings the schemas in.
    let recovery = Recovery { partitions: config.partitions, initial: Arc::default(), snapshots, progress };
    let (mut writer, log) = upgrade::open_log(&directory.log(), &log_config(config, directory), &recovery)?;
    log_end::check(&config.data_dir, log.last_index())?;
    // All that a node alone has written is committed as soon as it leads.
    let through_index = if directory.member.is_none() { log.last_index() } else { log.committed_index() };
    let state = recovery.run(&log, through_index)?;
    let member = directory.member.as_ref().map_or(FOUNDER, |identity| identity.member);
    let recent_bytes_max = if config.cluster.is_on() { RECENT_LOG_BYTES } else { 0 };
    let (name, election_timeout_ms) = (config.cluster.name.clone(), config.cluster.election_timeout_ms);
    let mut consensus = Consensus::new(
        MemberConfig { member, name, recent_bytes_max, election_timeout_ms, seed: clock::entropy() },
        log,
    )?;
    // The log has to be there before this member promises anything, so that its loss is noticed.
    let mut first = Actions::default();
    consensus.poll(&mut first);
    assert!(first.events.is_empty(), "nothing new is committed before the log has answered");
    let batch = LogBatch { groups: first.appends };
    writer.append(&batch).and_then(|()| writer.sync())?;
    directory.log_has_begun()?;
    consensus.persisted(batch.ready_number());
    let data_us = state.partitions.iter().map(Partition::last_timestamp_us).max().unwrap_or(0);
    Ok(NodeData { state, member, consensus, writer, clock: ClockMonitor::start(&config.data_dir, data_us) })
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

/// Every thread but the front ends'.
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
    /// `peers`: in a cluster, the port for other nodes, and who takes the clients that they pass on.
    fn start(
        config: Config,
        registry: &Registry,
        directory: &DataDirectory,
        data: NodeData,
        addresses: Addresses,
        peers: Option<(TcpSocket, mpsc::Sender<Arrival>)>,
    ) -> Result<(Arc<Core>, Arc<Services>, Threads)> {
        let NodeData { state, member, consensus, writer, clock } = data;
        let NodeState { partitions, snapshots: files, report } = state;
        let helper = Arc::new(Helper::default());
        let mailboxes = (0..config.executor_count()).map(|_| Arc::new(ExecutorMailbox::new(helper.clone())));
        let executors = Executors::new(mailboxes.collect(), config.partitions);
        let ((to_log, log_requests), (to_snapshots, snapshot_requests)) = (unbounded(), unbounded());
        let (outlets, (to_fetch, offers)) = (Arc::new(SendQueues::default()), mpsc::unbounded_channel());
        let replication =
            Replication::new(member, consensus, to_log, executors.clone(), outlets.clone(), to_fetch);
        // Until the schemas are brought into the data, only the server itself calls.
        let procedures = Arc::new(SharedRegistry::from(registry.without_tables()));
        let start_ms = directory.cluster_start_ms;
        let identity = NodeIdentity {
            member,
            addresses,
            cluster_start_ms: start_ms,
            started_ms: clock::wall_us() / 1000,
        };
        let trigger = SnapshotTrigger(to_snapshots.clone());
        let mut core =
            Core::new(config, identity, procedures, executors.clone(), replication.clone(), trigger, clock)?;
        let (config, board) = (core.config.clone(), core.board.clone());
        if let Some((socket, _)) = &peers {
            let own = Profile::new(member, &config, registry, addresses, socket.local_addr()?);
            let data_config = core.data_config.clone();
            let cluster = Cluster::new(
                own,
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
            outlets,
            offers,
            snapshots: files.directory.clone(),
            snapshot_requests: to_snapshots.clone(),
            retention: retention.clone(),
        });
        let spares = writer.spare_maker();
        let source = SnapshotSource { config: config.clone(), executors, board, replication, spares };
        let growth = Growth::new(report.log_bytes);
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
            threads::keep_to(Processors::Others);
        }
        let persisted = |number| replication.change(|consensus| consensus.persisted(number));
        log_thread::run(writer, requests, persisted, board, config.log.commit_delay, config.sync_every())?;
        // The whole log is synced now. A failure only weakens the check at the next start.
        let _ = log_end::note(&config.data_dir, log_end::committed_index(&replication));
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
    let comparer = config.cluster.is_on().then(comparer).transpose()?;
    for partition in &mut partitions {
        partition.comparer.clone_from(&comparer);
        partition.tell_high_watermarks(core.high_watermarks.clone());
    }
    let engines = deal(partitions, executors.count(), &router.shared_registry(), &router.shared_ring());
    let context = Arc::new(ExecutorContext {
        executors: executors.clone(),
        board: core.board.clone(),
        high_watermarks: core.high_watermarks.clone(),
        watchdog: core.watchdog.clone(),
        short_procedures: core.short_procedures.clone(),
        retention,
        is_in_cluster: config.cluster.is_on(),
        holds_long_calls: false.into(),
    });
    let start = |(number, engine): (usize, Engine)| {
        let (mailbox, net_core) = (executors.mailboxes()[number].clone(), config.net_core);
        mailbox.seat(Executor::new(number, engine, Box::new(replication.clone()), context.clone()));
        spawn("executor", move || {
            // The net thread helps the first executor before any other: its owner works where there is room.
            if net_core && number > 0 {
                threads::keep_to(Processors::Others);
            }
            mailbox.work(Duration::from_millis(limits::EXECUTOR_TICK_MS));
            Ok(())
        })
    };
    engines.into_iter().enumerate().map(start).collect()
}

/// Partition p goes to executor `p % count`.
fn deal(
    partitions: Vec<Partition>,
    count: usize,
    registry: &Arc<SharedRegistry>,
    ring: &Arc<Ring>,
) -> Vec<Engine> {
    let total = partitions.len();
    let mut places: Vec<Vec<Option<Partition>>> =
        (0..count).map(|_| (0..total).map(|_| None).collect()).collect();
    for partition in partitions {
        let id = usize::from(partition.id);
        places[id % count][id] = Some(partition);
    }
    places.into_iter().map(|places| Engine::new(registry.clone(), ring.clone(), places)).collect()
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
        spares_kept: defaults.spares_kept.max(config.log.ready_segments),
        spares_at_open: config.log.ready_segments,
        replicated_group: config.cluster.is_on().then_some(GROUP),
        database: directory.database(),
    }
}

/// Has the HTTP port, and the log, say how far recovery is.
async fn tell_recovery(http: &TcpListener, tls: Option<Arc<ServerTls>>, progress: Arc<RecoveryProgress>) {
    tokio::select! {
        () = recovering::serve(http, tls, progress.clone()) => {}
        () = progress.log() => {}
    }
}

/// Serves the ports on one thread, which helps the executors, too.
fn start_net(
    listeners: Listeners,
    core: Arc<Core>,
    services: Arc<Services>,
    threads: &Threads,
    duties: Arc<LeaderTasks>,
    relays: mpsc::Receiver<Arrival>,
) -> Result<NetThread> {
    let (net_core, helper) = (core.config.net_core, threads.helper.clone());
    let addresses = listeners.addresses()?;
    let Listeners { runtime, volt, http, kafka, postgres } = listeners;
    let (volt, kafka) = {
        let _context = runtime.enter();
        let volt = volt
            .listen(listeners::BACKLOG)
            .with_context(|| listeners::taken(addresses.volt, "listen.volt"))?;
        let kafka = kafka.listen(listeners::BACKLOG);
        (volt, kafka.with_context(|| listeners::taken(addresses.kafka, "listen.kafka"))?)
    };
    let handle = runtime.handle().clone();
    let Core { executors, watchdog, replication, .. } = &*core;
    let monitor =
        ProgressMonitor::start(handle.clone(), executors.clone(), watchdog.clone(), replication.clone())?;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let thread = spawn("net", move || {
        if net_core {
            threads::keep_to(Processors::First);
        }
        runtime.block_on(async move {
            let volt_context = contexts::volt(&core, &services);
            let front =
                SystemState::new(contexts::system_procedures(&core, &services, volt_context.clients.clone()));
            let admin = contexts::http_admin(&core, &services, duties.kafka.clone());
            let (executors, replication) = (core.executors.clone(), core.replication.clone());
            let help = tokio::spawn(async move {
                helper.help(executors.mailboxes(), |round| replication.gather(round)).await
            });
            let front_watch = tokio::spawn(front.clone().watch());
            let volt = tokio::spawn(tollgate_api_volt::serve(volt, volt_context, front.clone()));
            let http = tokio::spawn(tollgate_api_http::serve(
                http,
                contexts::http(&core, &services),
                front.clone(),
                admin,
            ));
            let kafka = tokio::spawn(duties.kafka.clone().serve(kafka));
            let postgres =
                tokio::spawn(tollgate_api_postgres::serve(postgres, contexts::postgres(&core, &services)));
            if core.cluster.is_some() {
                tokio::spawn(duties.clone().follow_leadership());
            }
            if core.config.durability == Durability::Sync {
                tokio::spawn(log_end::keep_current(core.config.data_dir.clone(), core.replication.clone()));
            }
            let rules = tokio::spawn(background::run(services.rules.clone()));
            let tasks = tokio::spawn(tasks::run(tasks::Scheduler::new(&core, &services)));
            let watch = tokio::spawn(keep_up(core.clone(), services.status.process.clone(), duties.clone()));
            let relays = tokio::spawn(security::take_relays(core.clone(), services.clone(), front, relays));
            let tls = services.ports.tls.clone();
            tokio::spawn(security::renew_certificates(core.config.clone(), tls, core.cluster.clone()));
            tokio::spawn(services.security.clone().run(core.cluster.clone()));
            // Ends when told to, or when the node is dropped.
            let _ = stopped.await;
            rules.abort();
            tasks.abort();
            relays.abort();
            volt.abort();
            http.abort();
            kafka.abort();
            postgres.abort();
            duties.kafka.close();
            let _ = tokio::time::timeout(LAST_ANSWERS_MAX, last_answers(&core, &services.ports)).await;
            watch.abort();
            front_watch.abort();
            help.abort();
        });
        // Connections are cut, and blocking work gets a moment.
        runtime.shutdown_timeout(Duration::from_millis(200));
        Ok(())
    })?;
    Ok(NetThread { runtime: handle, stop, thread, monitor })
}

/// Ends when the calls that a node took before it stopped have their answers.
async fn last_answers(core: &Core, ports: &Ports) {
    const WRITING: Duration = Duration::from_millis(20);
    // Nobody counts the calls that were passed on.
    if core.replication.leadership().other.is_some() {
        return std::future::pending().await;
    }
    let _ = core.executors.wait_for(Engine::is_settled).await;
    tokio::time::sleep(WRITING).await;
    while ports.kafka.open() + ports.postgres.open() > 0 {
        tokio::time::sleep(WRITING).await;
    }
}

async fn keep_up(core: Arc<Core>, process: Arc<ProcessMonitor>, duties: Arc<LeaderTasks>) {
    let mut every = tokio::time::interval(Duration::from_millis(500));
    let mut buffers = usage::WriteBuffers::default();
    loop {
        every.tick().await;
        check_usage(&core, process.usage(), &mut buffers);
        core.clock.check(&core.replication, core.board.last_timestamp_us());
        leader::follow_pause(&core);
        core.cluster.iter().for_each(|cluster| cluster.warn_of_clocks());
        duties.follow_files().await;
    }
}

/// Looks once what the process uses, and has the router take or refuse writes.
fn check_usage(core: &Core, usage: usage::Usage, buffers: &mut usage::WriteBuffers) {
    let limits = &core.config.limits;
    let before = core.router.writes_refused();
    let limit = usage::memory_max(usage, limits.memory_bytes);
    core.memory_pool.update_capacity(usage.used_bytes(limit));
    if usage.own_bytes > limit / 10 * 9 {
        tokio::task::spawn_blocking(allocator::purge);
    }
    let now = usage::verdict(usage, limits.memory_bytes, limits.disk_free_bytes, before.is_some());
    let would_refill =
        buffers.would_refill(before.is_some(), usage.used_bytes(limit), limit, core.board.row_bytes());
    if before.is_some() != now.is_some() && !would_refill {
        match &now {
            Some(reason) => tracing::error!(%reason, "writes are refused"),
            None => tracing::info!("writes are admitted again"),
        }
        core.replication.change(|consensus| consensus.set_short_of_space(now.is_some()));
        core.router.refuse_writes(now);
    }
}
