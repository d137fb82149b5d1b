//! The threads of a server process around the state machines: recovery, executors, the log thread, snapshots,
//! front ends, shutdown. IO lives here and in `wire`; decisions don't.

use crate::{
    config::{Config, Durability},
    export::{self, ExportedStreams, Exports},
    limits,
    node::{
        directory::DataDirectory,
        executor::{Executor, ExecutorContext, ExecutorMailbox, Input},
        executors::Executors,
        log_thread,
        mailbox::{Helper, RunOn},
        recover::{self, Recovered},
        recovery_progress::RecoveryProgress,
        snapshot_thread::{self, Growth, SnapshotFiles, SnapshotReport, SnapshotSource, SnapshotThread},
        status_board::RecoveryFacts,
        thread::{join, spawn},
        watchdog::WatchdogThread,
    },
    os::{
        clock,
        memory::MemoryThread,
        open_files,
        threads::{self, Processors},
        usage,
    },
    ports::{
        listeners::{self, Addresses, Listeners},
        reach,
    },
    status::{node::Shared, node_status::NodeStatus},
    wire::{self, kafka::server::KafkaFront, volt::server::Front},
};
use anyhow::{Context, Result};
use crossbeam::channel::{Receiver, Sender, unbounded};
use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Duration,
};
use tokio::net::TcpListener;
use tollgate_cluster::{
    disk::{Disk, RealDisk},
    log::{self, LogWriter},
};
use tollgate_engine::{engine::Engine, partition::Partition};
use tollgate_procedures::{Registry, SharedRegistry};
use tollgate_schema::{fingerprint::LegacyCatalogs, ring::Ring};

/// A node that does not lead its own partitions by then has a disk that does not answer.
const LEADING_MAX: Duration = Duration::from_secs(60);

/// A running server.
pub struct Node {
    pub(crate) shared: Arc<Shared>,
    pub volt_address: SocketAddr,
    pub http_address: SocketAddr,
    pub kafka_address: SocketAddr,
    executor_threads: Vec<JoinHandle<()>>,
    log_thread: JoinHandle<()>,
    snapshots: SnapshotThread,
    watchdog: WatchdogThread,
    memory: Option<MemoryThread>,
    net: NetThread,
    exports: Exports,
    _exported: Arc<ExportedStreams>,
    // Held as long as the server runs: one server per directory.
    _directory: DataDirectory,
}

struct NetThread {
    stop: tokio::sync::oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Node {
    /// Recovers what the data directory holds and starts serving. Returns when calls can be taken.
    pub fn start(config: Config, registry: Arc<Registry>) -> Result<Node> {
        let started = clock::now();
        registry.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        reach::check(&config)?;
        open_files::allow_all(&config);
        open_files::keep_private();
        let directory = DataDirectory::open(&config)?;
        let listeners = Listeners::bind(&config.listen, config.net_core)?;
        reach::declare(&config, &listeners.addresses()?);
        let progress = Arc::new(RecoveryProgress::default());
        let told = progress.clone();
        let listeners = listeners.meanwhile(async move |http| tell_recovery(http, told).await)?;
        if !directory.is_new() {
            tracing::info!("recovering what is in {}", config.data_dir.display());
        }
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let mut opened = log::open(disk.clone(), &directory.log(), log_config(&config))
            .context("the log could not be opened")?;
        let legacy = directory.legacy_schema().into_iter().chain([registry.declared().clone()]);
        let legacy = LegacyCatalogs::new(legacy);
        let mut recovered =
            recover::partitions(&config, legacy, &disk, &directory.snapshots(), &mut opened, &progress)?;
        let growth = Growth::new(recovered.log_bytes);
        let kept = std::mem::take(&mut recovered.kept);
        let spares = opened.writer.spare_maker();
        let threads = Threads::start(config, &registry, &directory, recovered, opened.writer)?;
        let log = threads.log_requests;
        let files = SnapshotFiles { disk, directory: directory.snapshots(), kept, spares, log };
        let shared = threads.shared;
        let config = &shared.config;
        let source = SnapshotSource {
            config: config.clone(),
            executors: shared.executors.clone(),
            board: shared.board.clone(),
        };
        let requests = (shared.snapshot_requests.clone(), threads.snapshot_requests);
        let snapshots = SnapshotThread::start(source, files, growth, requests)?;
        let watchdog = shared.watchdog.start()?;
        let board = shared.board.clone();
        let syncs = move || board.log.lock().syncs;
        let memory =
            MemoryThread::start(&config.memory, config.limits.memory_bytes, config.data_dir.clone(), syncs)?;
        shared.wait_until_leading(LEADING_MAX)?;
        directory.log_has_begun()?;
        let listeners = listeners.recovered();
        listeners.runtime.block_on(bring_in_schemas(&shared))?;
        let (addresses, net) = start_net(listeners, shared.clone(), threads.helper)?;
        let Addresses { volt: volt_address, http: http_address, kafka: kafka_address } = addresses;
        let exports = Exports::start(&config.export, &shared.source())?;
        let exported = Arc::new(ExportedStreams(config.clone()));
        let user: Weak<ExportedStreams> = Arc::downgrade(&exported);
        shared.schema_changes.tell(user);
        let recovery_ms = started.elapsed().as_millis() as u64;
        shared.board.recovery.lock().ms = recovery_ms;
        tracing::info!(%volt_address, %http_address, %kafka_address, recovery_ms, "serving");
        Ok(Node {
            shared,
            volt_address,
            http_address,
            kafka_address,
            executor_threads: threads.executors,
            log_thread: threads.log,
            snapshots,
            watchdog,
            memory,
            net,
            exports,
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
    pub fn stop(self) {
        let deadline = clock::now() + STOPPING_MAX;
        self.snapshots.ask_to_stop();
        self.watchdog.ask_to_stop();
        self.exports.stop(deadline);
        self.shared.router.stop();
        let _ = self.net.stop.send(());
        join(self.net.thread, deadline);
        self.snapshots.stop(deadline);
        if let Some(memory) = self.memory {
            memory.stop();
        }
        for mailbox in self.shared.executors.mailboxes() {
            mailbox.put(Input::Stop, RunOn::Owner);
        }
        self.executor_threads.into_iter().for_each(|thread| join(thread, deadline));
        self.watchdog.stop(deadline);
        join(self.log_thread, deadline);
        tracing::info!("stopped");
    }
}

/// Has the data go on with what the server's schemas declare now, and everything that is configured by it.
async fn bring_in_schemas(shared: &Arc<Shared>) -> Result<()> {
    let brought_in = shared.schema_changes.by_schemas().await;
    brought_in.context("the data cannot go on with the server's schemas")?;
    let (config, registry) = (&shared.config, shared.router.registry());
    registry.path_warnings().for_each(|warning| tracing::warn!("{warning}"));
    export::check(&config.export, registry.catalog())?;
    shared.exports.begin(&config.export, registry.catalog(), config.partitions);
    Ok(())
}

/// How long a node takes to stop, whatever runs.
const STOPPING_MAX: Duration = Duration::from_millis(1_500);

/// The executors and the log thread, wired to each other.
struct Threads {
    shared: Arc<Shared>,
    helper: Arc<Helper>,
    executors: Vec<JoinHandle<()>>,
    log: JoinHandle<()>,
    log_requests: Sender<log_thread::Request>,
    snapshot_requests: Receiver<snapshot_thread::Request>,
}

impl Threads {
    fn start(
        config: Config,
        registry: &Registry,
        directory: &DataDirectory,
        recovered: Recovered,
        writer: LogWriter,
    ) -> Result<Threads> {
        let ring = Arc::new(Ring::new(config.partitions));
        // Until the schemas are brought into the data, only the server itself calls.
        let registry = Arc::new(SharedRegistry::from(registry.without_tables()));
        let count = config.executor_count();
        let helper = Arc::new(Helper::default());
        let mailboxes = (0..count).map(|_| Arc::new(ExecutorMailbox::new(helper.clone()))).collect();
        let executors = Executors::new(mailboxes, config.partitions);
        let (snapshots, snapshot_requests) = unbounded();
        let start_ms = directory.cluster_start_ms;
        let shared = Shared::new(config, registry.clone(), ring.clone(), executors, snapshots, start_ms)?;
        let shared = Arc::new(shared);
        *shared.board.recovery.lock() =
            RecoveryFacts { ms: 0, blocks: recovered.blocks, snapshots_refused: recovered.snapshots_refused };

        let (log_sender, log_requests) = unbounded();
        let (executors, board) = (shared.executors.clone(), shared.board.clone());
        let (net_core, sync_every) = (shared.config.net_core, shared.config.sync_every());
        let log = spawn("log", move || {
            threads::short_slices();
            if net_core {
                threads::keep_to(Processors::Others);
            }
            log_thread::run(writer, log_requests, executors, board, sync_every).map_err(anyhow::Error::from)
        })?;
        let mut partitions = recovered.partitions;
        for partition in &mut partitions {
            partition.sessions_max = shared.config.sessions.rows;
            partition.tell_high_watermarks(shared.high_watermarks.clone());
        }
        let mut engines = deal(partitions, count, &registry, &ring).into_iter();
        let mut first = Some(recovered.first);
        let mut executors = Vec::new();
        let tick = Duration::from_millis(limits::TICK_MS);
        let context = Arc::new(ExecutorContext {
            executors: shared.executors.clone(),
            board: shared.board.clone(),
            high_watermarks: shared.high_watermarks.clone(),
            watchdog: shared.watchdog.clone(),
            short_procedures: shared.short_procedures.clone(),
            retention: shared.config.retention(),
        });
        for (number, mailbox) in shared.executors.mailboxes().iter().cloned().enumerate() {
            let engine = engines.next().expect("one engine an executor");
            let mut executor = Executor::new(number, engine, log_sender.clone(), context.clone());
            if let Some(first) = first.take() {
                executor.submit(first);
            }
            mailbox.seat(executor);
            executors.push(spawn("executor", move || {
                // The net thread helps the first executor before any other: its owner works where there is
                // room.
                if net_core && number > 0 {
                    threads::keep_to(Processors::Others);
                }
                mailbox.work(tick).map_err(anyhow::Error::from)
            })?);
        }
        Ok(Threads { shared, helper, executors, log, log_requests: log_sender, snapshot_requests })
    }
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

fn log_config(config: &Config) -> log::LogConfig {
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
    }
}

/// Has the HTTP port, and the log, say how far recovery is.
async fn tell_recovery(http: &TcpListener, progress: Arc<RecoveryProgress>) {
    tokio::select! {
        () = wire::http::recovering::serve(http, progress.clone()) => {}
        () = progress.log() => {}
    }
}

/// Serves the ports on one thread, which helps the executors, too.
fn start_net(
    listeners: Listeners,
    shared: Arc<Shared>,
    helper: Arc<Helper>,
) -> Result<(Addresses, NetThread)> {
    let net_core = shared.config.net_core;
    let addresses = listeners.addresses()?;
    let Listeners { runtime, volt, http, kafka } = listeners;
    let (volt, kafka) = {
        let _context = runtime.enter();
        let volt = volt
            .listen(listeners::BACKLOG)
            .with_context(|| listeners::taken(addresses.volt, "listen.volt"))?;
        let kafka = kafka.listen(listeners::BACKLOG);
        (volt, kafka.with_context(|| listeners::taken(addresses.kafka, "listen.kafka"))?)
    };
    let _ = shared.addresses.set(addresses);
    // Its rows are read through the executors' own threads: nobody helps them yet.
    let kafka_front = runtime.block_on(KafkaFront::open(shared.clone()))?;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let thread = spawn("net", move || {
        threads::short_slices();
        if net_core {
            threads::keep_to(Processors::First);
        }
        runtime.block_on(async move {
            let front = Front::new(shared.clone());
            let executors = shared.executors.clone();
            let help = tokio::spawn(async move { helper.help(executors.mailboxes()).await });
            let front_watch = tokio::spawn(front.clone().watch());
            let volt = tokio::spawn(wire::volt::server::serve(volt, front.clone()));
            let http = tokio::spawn(wire::http::serve(http, shared.clone(), front, kafka_front.clone()));
            let kafka = tokio::spawn(wire::kafka::server::serve(kafka, kafka_front));
            let watch = tokio::spawn(watch_usage(shared));
            // Ends when told to, or when the node is dropped.
            let _ = stopped.await;
            volt.abort();
            http.abort();
            kafka.abort();
            watch.abort();
            front_watch.abort();
            help.abort();
        });
        // Replies on their way get a moment; then connections are cut.
        runtime.shutdown_timeout(Duration::from_millis(200));
        Ok(())
    })?;
    Ok((addresses, NetThread { stop, thread }))
}

async fn watch_usage(shared: Arc<Shared>) {
    let mut every = tokio::time::interval(Duration::from_millis(500));
    loop {
        every.tick().await;
        check_usage(&shared);
    }
}

/// Looks once what the process uses, and has the router take or refuse writes.
fn check_usage(shared: &Arc<Shared>) {
    let limits = &shared.config.limits;
    let before = shared.router.writes_refused();
    let now = usage::verdict(
        usage::usage(&shared.config.data_dir),
        limits.memory_bytes,
        limits.disk_free_bytes,
        before.is_some(),
    );
    if before.is_some() != now.is_some() {
        match &now {
            Some(reason) => tracing::error!(%reason, "writes are refused"),
            None => tracing::info!("writes are admitted again"),
        }
        shared.router.refuse_writes(now);
    }
}
