//! The threads of a server process around the state machines: recovery, executors, the log thread, snapshots,
//! front ends, shutdown. IO lives here and in `wire`; decisions don't.

mod leader;
mod security;
mod tasks;

use crate::{
    backup::continuous::{BackupParts, BackupThread},
    config::{Config, Durability},
    export::ExportedStreams,
    limits,
    node::{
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
        snapshot_thread::{Growth, SnapshotReport, SnapshotSource, SnapshotThread},
        status_board::RecoveryFacts,
        thread::{join, spawn},
        upgrade,
        watchdog::WatchdogThread,
    },
    os::{
        allocator, clock, logging, open_files,
        threads::{self, Processors},
        usage,
    },
    peers::{
        cluster::Cluster,
        comparer,
        outlet::Outlets,
        profile::Profile,
        relay::Arrival,
        transport::{PeersThread, TransportParts},
    },
    ports::{
        client::ServerTls,
        listeners::{self, Addresses, Listeners},
        reach,
    },
    status::{node::Shared, node_status::NodeStatus},
    wire::{self, volt::server::Front},
};
use anyhow::{Context, Result};
use crossbeam::channel::{Receiver, unbounded};
use leader::LeaderDuties;
use parking_lot::RwLock;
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
use tollgate_cluster::{
    consensus::{Actions, Consensus, FOUNDER, GROUP, MemberConfig},
    disk::RealDisk,
    log::{self, LogBatch, LogWriter},
};
use tollgate_engine::{engine::Engine, expiry::Retention, partition::Partition};
use tollgate_procedures::{Registry, SharedRegistry, rules::tokens};
use tollgate_schema::{fingerprint::LegacyCatalogs, ring::Ring};

/// A node alone that does not lead by then has a disk that does not answer.
const LEADING_MAX: Duration = Duration::from_secs(60);

/// A running server.
pub struct Node {
    pub(crate) shared: Arc<Shared>,
    pub volt_address: SocketAddr,
    pub http_address: SocketAddr,
    pub kafka_address: SocketAddr,
    pub postgres_address: SocketAddr,
    threads: Threads,
    net: NetThread,
    duties: Arc<LeaderDuties>,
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
        config.export.iter().try_for_each(crate::export::check_features)?;
        let token_key = config.token_key()?;
        tokens::check(&registry, token_key.as_ref()).map_err(anyhow::Error::msg)?;
        open_files::allow_all(config.limits.connections, limits::EXTRA_CONNECTIONS);
        open_files::keep_private();
        let directory = DataDirectory::open(&config)?;
        if directory.is_new() {
            directory.record_compiled_schemas(&registry)?;
        }
        directory.hold_to_token_key(token_key.map(|key| key.fingerprint()).as_deref())?;
        // Data may have users, which is known only when it is read.
        reach::check(&config, config.names_users() || !directory.is_new() || directory.member.is_some())?;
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
        let (shared, threads) = Threads::start(config, &registry, &directory, data, addresses, peers)?;
        let duties = LeaderDuties::new(shared.clone());
        let exported = Arc::new(ExportedStreams(shared.data_config.clone()));
        let user: Weak<ExportedStreams> = Arc::downgrade(&exported);
        shared.schema_changes.tell(user);
        let listeners = listeners.recovered();
        if shared.cluster.is_none() {
            // Rows are read through the executors' own threads: nobody helps them yet.
            listeners.runtime.block_on(async {
                let leading = tokio::time::timeout(
                    LEADING_MAX,
                    shared.replication.wait_for(|now| now.tenure.is_some()),
                );
                leading.await.context(
                    "the log's disk does not answer, or the data is a cluster's and its cluster.toml is lost",
                )?;
                duties.begin(None).await
            })?;
            // The data may have packs that the configuration does not name.
            tokens::check(&shared.router.registry(), shared.router.token_key())
                .map_err(anyhow::Error::msg)?;
        } else if directory.member.is_none() {
            tracing::warn!(
                "this node has data of its own and serves alone: `tollgate cluster init` lets others join it"
            );
        }
        shared.executors.refresh(LEADING_MAX);
        // A failed start must not change the setting of an existing database.
        directory.record_compiled_schemas(&registry)?;
        // Startup warnings are visible by the time the node reports that it is healthy.
        logging::flush();
        let net = start_net(listeners, shared.clone(), &threads, duties.clone(), relays)?;
        let Addresses {
            volt: volt_address,
            http: http_address,
            kafka: kafka_address,
            postgres: postgres_address,
        } = addresses;
        let recovery_ms = started.elapsed().as_millis() as u64;
        shared.board.recovery.lock().ms = recovery_ms;
        tracing::info!(%volt_address, %http_address, %kafka_address, %postgres_address, recovery_ms, "serving");
        Ok(Node {
            shared,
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
        self.shared.take_snapshot()
    }

    pub fn status(&self) -> NodeStatus {
        NodeStatus::gather(&self.shared)
    }

    /// Takes no more calls, finishes and makes durable what was taken, and ends every thread. What takes
    /// longer than [`STOPPING_MAX`] is left behind: whatever it was at, nobody was told that it is done.
    /// A node of a cluster is drained first.
    pub fn stop(self) {
        let Node { shared, threads, net, duties, .. } = self;
        net.runtime.block_on(shared.security.stop());
        if let Some(cluster) = &shared.cluster {
            net.runtime.block_on(drain(cluster, &shared));
        }
        threads.snapshots.ask_to_stop();
        threads.watchdog.ask_to_stop();
        duties.stop_exports(clock::now() + STOPPING_MAX);
        // An export whose target does not answer must not take the time of the last sync.
        let deadline = clock::now() + STOPPING_MAX;
        shared.router.stop();
        shared.cluster.iter().for_each(|cluster| cluster.stop());
        drop(net.monitor);
        let _ = net.stop.send(());
        join(net.thread, deadline);
        threads.snapshots.stop(deadline);
        for mailbox in shared.executors.mailboxes() {
            mailbox.put(Input::Stop, RunOn::Owner);
        }
        threads.executors.into_iter().for_each(|thread| join(thread, deadline));
        threads
            .backup
            .into_iter()
            .for_each(|backup| backup.stop(deadline.min(clock::now() + LAST_BACKUP_MAX)));
        threads.watchdog.stop(deadline);
        threads.peers.into_iter().for_each(|peers| peers.stop(deadline));
        shared.replication.ask_log(log_thread::Request::Stop);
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
async fn drain(cluster: &Cluster, shared: &Shared) {
    let deadline = clock::now() + SUCCESSOR_WAIT_MAX;
    while cluster.drain().await.is_err() {
        // Under load, followers are at times behind for a moment.
        if cluster.for_clients().len() == 1 || clock::now() >= deadline {
            return tracing::warn!("the leader stops, and no other node could take over");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let deadline = clock::now() + DRAIN_MAX;
    let has_clients = || shared.ports.volt.open() + shared.ports.http.open() > 0;
    while has_clients() && shared.replication.leadership().other.is_some() && clock::now() < deadline {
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
    ) -> Result<(Arc<Shared>, Threads)> {
        let NodeData { state, member, consensus, writer, clock } = data;
        let NodeState { partitions, snapshots: files, report } = state;
        let ring = Arc::new(Ring::new(config.partitions));
        let helper = Arc::new(Helper::default());
        let mailboxes = (0..config.executor_count()).map(|_| Arc::new(ExecutorMailbox::new(helper.clone())));
        let executors = Executors::new(mailboxes.collect(), config.partitions);
        let ((to_log, log_requests), (to_snapshots, snapshot_requests)) = (unbounded(), unbounded());
        let (outlets, (to_fetch, offers)) = (Arc::new(Outlets::default()), mpsc::unbounded_channel());
        let replication =
            Replication::new(member, consensus, to_log, executors.clone(), outlets.clone(), to_fetch);
        // Until the schemas are brought into the data, only the server itself calls.
        let procedures = Arc::new(SharedRegistry::from(registry.without_tables()));
        let start_ms = directory.cluster_start_ms;
        let mut shared = Shared::new(
            config,
            procedures,
            ring,
            executors.clone(),
            replication.clone(),
            to_snapshots.clone(),
            (start_ms, clock),
        )?;
        let (config, board) = (shared.config.clone(), shared.board.clone());
        let _ = shared.addresses.set(addresses);
        if let Some((socket, _)) = &peers {
            let own = Profile::new(member, &config, registry, addresses, socket.local_addr()?);
            let data_config = shared.data_config.clone();
            let cluster = Cluster::new(
                own,
                directory.member.as_ref(),
                start_ms,
                &config,
                data_config,
                replication.clone(),
                executors.clone(),
            )?;
            shared.cluster = Some(Arc::new(cluster));
            leader::check(&shared, partitions[0].store())?;
        }
        security::check(&shared, directory, partitions[0].store(), &addresses)?;
        let retention = shared.cluster.as_deref().map_or_else(|| config.retention(), Cluster::retention);
        let retention = Arc::new(RwLock::new(retention));
        *board.recovery.lock() =
            RecoveryFacts { ms: 0, blocks: report.blocks, snapshots_refused: report.snapshots_refused };
        let transport = peers.zip(shared.cluster.clone()).map(|((socket, relays), cluster)| TransportParts {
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
            log: start_log(&shared, writer, log_requests)?,
            executors: start_executors(&shared, partitions, retention)?,
            snapshots: SnapshotThread::start(source, files, growth, (to_snapshots, snapshot_requests))?,
            backup: start_backup(&shared)?,
            watchdog: shared.watchdog.start()?,
            peers: transport.map(PeersThread::start).transpose()?,
        };
        Ok((Arc::new(shared), threads))
    }
}

fn start_log(
    shared: &Shared,
    writer: LogWriter,
    requests: Receiver<log_thread::Request>,
) -> Result<JoinHandle<()>> {
    let (replication, board, config) =
        (shared.replication.clone(), shared.board.clone(), shared.config.clone());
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

fn start_backup(shared: &Shared) -> Result<Option<BackupThread>> {
    BackupThread::start(BackupParts {
        config: shared.config.clone(),
        replication: shared.replication.clone(),
        cluster_start_ms: shared.cluster_start_ms,
        status: shared.backup.clone(),
    })
}

fn start_executors(
    shared: &Shared,
    mut partitions: Vec<Partition>,
    retention: Arc<RwLock<Retention>>,
) -> Result<Vec<JoinHandle<()>>> {
    let Shared { config, executors, replication, router, .. } = shared;
    let compare_every = Duration::from_millis(config.cluster.compare_every_ms);
    let comparer = || comparer::start(replication.clone(), executors.clone(), compare_every);
    let comparer = config.cluster.is_on().then(comparer).transpose()?;
    for partition in &mut partitions {
        partition.comparer.clone_from(&comparer);
        partition.tell_high_watermarks(shared.high_watermarks.clone());
    }
    let engines = deal(partitions, executors.count(), &router.shared_registry(), &router.shared_ring());
    let context = Arc::new(ExecutorContext {
        executors: executors.clone(),
        board: shared.board.clone(),
        high_watermarks: shared.high_watermarks.clone(),
        watchdog: shared.watchdog.clone(),
        short_procedures: shared.short_procedures.clone(),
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
        () = wire::http::recovering::serve(http, tls, progress.clone()) => {}
        () = progress.log() => {}
    }
}

/// Serves the ports on one thread, which helps the executors, too.
fn start_net(
    listeners: Listeners,
    shared: Arc<Shared>,
    threads: &Threads,
    duties: Arc<LeaderDuties>,
    relays: mpsc::Receiver<Arrival>,
) -> Result<NetThread> {
    let (net_core, helper) = (shared.config.net_core, threads.helper.clone());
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
    let Shared { executors, watchdog, replication, .. } = &*shared;
    let monitor =
        ProgressMonitor::start(handle.clone(), executors.clone(), watchdog.clone(), replication.clone())?;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let thread = spawn("net", move || {
        if net_core {
            threads::keep_to(Processors::First);
        }
        runtime.block_on(async move {
            let front = Front::new(shared.clone());
            let (executors, replication) = (shared.executors.clone(), shared.replication.clone());
            let help = tokio::spawn(async move {
                helper.help(executors.mailboxes(), |round| replication.gather(round)).await
            });
            let front_watch = tokio::spawn(front.clone().watch());
            let volt = tokio::spawn(wire::volt::server::serve(volt, front.clone()));
            let http =
                tokio::spawn(wire::http::serve(http, shared.clone(), front.clone(), duties.kafka.clone()));
            let kafka = tokio::spawn(duties.kafka.clone().serve(kafka));
            let postgres = tokio::spawn(wire::postgres::serve(postgres, shared.clone()));
            if shared.cluster.is_some() {
                tokio::spawn(duties.clone().follow_leadership());
            }
            if shared.config.durability == Durability::Sync {
                tokio::spawn(log_end::keep_current(
                    shared.config.data_dir.clone(),
                    shared.replication.clone(),
                ));
            }
            let rules = tokio::spawn(crate::rules::duties::run(shared.clone()));
            let tasks = tokio::spawn(tasks::run(shared.clone()));
            let watch = tokio::spawn(keep_up(shared.clone(), duties.clone()));
            let relays = tokio::spawn(security::take_relays(front, relays));
            tokio::spawn(security::renew_certificates(shared.clone()));
            tokio::spawn(shared.security.clone().run(shared.cluster.clone()));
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
            let _ = tokio::time::timeout(LAST_ANSWERS_MAX, last_answers(&shared)).await;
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
async fn last_answers(shared: &Shared) {
    const WRITING: Duration = Duration::from_millis(20);
    // Nobody counts the calls that were passed on.
    if shared.replication.leadership().other.is_some() {
        return std::future::pending().await;
    }
    let _ = shared.executors.wait_for(Engine::is_settled).await;
    tokio::time::sleep(WRITING).await;
    while shared.ports.kafka.open() + shared.ports.postgres.open() > 0 {
        tokio::time::sleep(WRITING).await;
    }
}

async fn keep_up(shared: Arc<Shared>, duties: Arc<LeaderDuties>) {
    let mut every = tokio::time::interval(Duration::from_millis(500));
    let mut buffers = usage::WriteBuffers::default();
    loop {
        every.tick().await;
        check_usage(&shared, &mut buffers);
        shared.clock.check(&shared.replication, shared.board.last_timestamp_us());
        leader::follow_pause(&shared);
        shared.cluster.iter().for_each(|cluster| cluster.warn_of_clocks());
        duties.follow_files().await;
    }
}

/// Looks once what the process uses, and has the router take or refuse writes.
fn check_usage(shared: &Arc<Shared>, buffers: &mut usage::WriteBuffers) {
    let limits = &shared.config.limits;
    let before = shared.router.writes_refused();
    let usage = shared.usage();
    let limit = usage::memory_max(usage, limits.memory_bytes);
    shared.memory_pool.update_capacity(usage.used_bytes(limit));
    if usage.own_bytes > limit / 10 * 9 {
        tokio::task::spawn_blocking(allocator::purge);
    }
    let now = usage::verdict(usage, limits.memory_bytes, limits.disk_free_bytes, before.is_some());
    let would_refill =
        buffers.would_refill(before.is_some(), usage.used_bytes(limit), limit, shared.board.row_bytes());
    if before.is_some() != now.is_some() && !would_refill {
        match &now {
            Some(reason) => tracing::error!(%reason, "writes are refused"),
            None => tracing::info!("writes are admitted again"),
        }
        shared.replication.change(|consensus| consensus.set_short_of_space(now.is_some()));
        shared.router.refuse_writes(now);
    }
}
