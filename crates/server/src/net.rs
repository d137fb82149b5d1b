//! The network threads. Each has its own Tokio runtime, serves a share of the client connections and also
//! runs executor work. The first one accepts all connections and runs the node's background tasks.

use super::{
    components::{Core, Services},
    contexts,
    leader::LeaderTasks,
    run_maintenance, security, tasks,
};
use anyhow::{Context, Result};
use std::{
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::{
    net::{TcpListener, TcpSocket},
    runtime::{Builder, Handle, Runtime},
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
};
use tollgate_api_volt::SystemState;
use tollgate_config::Durability;
use tollgate_engine::engine::Engine;
use tollgate_node::{
    background::{WorkKind, promotion},
    peers::relay::IncomingRelay,
    ports::{
        balancer::Balancer,
        listeners::{self, Listeners},
        port::Ports,
    },
    runtime::{
        log_end,
        progress_monitor::ProgressMonitor,
        thread::{join, spawn},
    },
};
use tollgate_services::rules::background;
use tollgate_sys::threads::{self, CpuSet};

/// Time limit for responding to in-flight calls at shutdown.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_millis(300);

/// The running network threads. Dropping this value makes them stop.
pub(super) struct NetworkThreads {
    /// The runtime of the first thread.
    pub(super) runtime: Handle,
    stop: oneshot::Sender<()>,
    threads: Vec<JoinHandle<()>>,
    monitor: ProgressMonitor,
}

impl NetworkThreads {
    pub(super) fn start(
        listeners: Listeners,
        core: Arc<Core>,
        services: Arc<Services>,
        leader_tasks: Arc<LeaderTasks>,
        relays: mpsc::Receiver<IncomingRelay>,
    ) -> Result<NetworkThreads> {
        let Listeners { runtime: first, volt, http, kafka, postgres } = listeners;
        let ports =
            [listen(&first, volt, "listen.volt")?, http, listen(&first, kafka, "listen.kafka")?, postgres];

        let net_core = core.config.net_core;
        let mut runtimes = vec![first.handle().clone()];
        let mut threads = Vec::new();

        // The other threads keep serving until the first one has waited for the in-flight calls.
        let serving = watch::Sender::new(());
        for number in 1..core.config.network_thread_count() {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build()
                .context("cannot start a network thread")?;
            let mut serving = serving.subscribe();
            runtimes.push(runtime.handle().clone());

            let work = async move {
                let _ = serving.changed().await;
            };
            threads.push(start_thread(
                &format!("net-{number}"),
                runtime,
                net_core.then_some(CpuSet::Others),
                work,
            )?);
        }

        for runtime in &runtimes {
            runtime.spawn(core.executors.clone().help());
        }

        services.ports.serve_on(&runtimes);

        let runtime = first.handle().clone();
        let balancer = Balancer::new(&runtimes, 0);
        let Core { executors, watchdog, replication, .. } = &*core;
        let monitor =
            ProgressMonitor::start(runtimes, executors.clone(), watchdog.clone(), replication.clone())?;

        let (stop, stopped) = oneshot::channel();
        let work = async move {
            let call_sources = spawn_tasks(&core, &services, &leader_tasks, ports, relays, balancer);
            // This completes when the node is stopped or dropped.
            let _ = stopped.await;
            drop(call_sources);
            leader_tasks.kafka.close();

            let _ =
                tokio::time::timeout(IN_FLIGHT_TIMEOUT, finish_in_flight_calls(&core, &services.ports)).await;
            drop(serving);
        };

        threads.push(start_thread("net", first, net_core.then_some(CpuSet::First), work)?);
        Ok(NetworkThreads { runtime, stop, threads, monitor })
    }

    /// Stops accepting connections, responds to in-flight calls and closes all connections.
    pub(super) fn stop(self, deadline: Instant) {
        drop(self.monitor);
        drop(self.stop);
        for thread in self.threads {
            join(thread, deadline);
        }
    }
}

fn listen(runtime: &Runtime, socket: TcpSocket, key: &str) -> Result<TcpListener> {
    let _context = runtime.enter();
    let address = socket.local_addr()?;
    socket.listen(listeners::BACKLOG).with_context(|| listeners::address_in_use(address, key))
}

/// Starts a thread that drives `runtime` until `work` completes.
fn start_thread(
    name: &str,
    runtime: Runtime,
    cpus: Option<CpuSet>,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<JoinHandle<()>> {
    spawn(name, move || {
        if let Some(cpus) = cpus {
            threads::pin_to(cpus);
        }
        runtime.block_on(work);
        // Close the remaining connections and give blocking tasks a short grace period.
        runtime.shutdown_timeout(Duration::from_millis(200));
        Ok(())
    })
}

/// Spawns the tasks of the first thread. Returns those that bring in new work, which stop first at shutdown.
fn spawn_tasks(
    core: &Arc<Core>,
    services: &Arc<Services>,
    leader_tasks: &Arc<LeaderTasks>,
    [volt, http, kafka, postgres]: [TcpListener; 4],
    relays: mpsc::Receiver<IncomingRelay>,
    balancer: Balancer,
) -> JoinSet<()> {
    let volt_context = contexts::volt(core, services);
    let system_state =
        SystemState::new(contexts::system_procedures(core, services, volt_context.clients.clone()));
    let admin = contexts::http_admin(core, services, leader_tasks.kafka.clone());
    let http_context = contexts::http(core, services);
    let mut routes =
        tollgate_api_http::routes(&http_context, system_state.clone(), admin.identity.addresses.http);
    tollgate_api_http_admin::add_routes(&mut routes, &http_context, &admin);

    let mut sources = JoinSet::new();
    tokio::spawn(run_maintenance(
        services.rules.disk_tier.space.clone(),
        core.clone(),
        services.status.process.clone(),
        leader_tasks.clone(),
    ));
    tokio::spawn(system_state.clone().watch());
    sources.spawn(tollgate_api_volt::serve(volt, volt_context, system_state.clone()));
    sources.spawn(tollgate_api_http::serve(http, http_context, routes));
    sources.spawn(leader_tasks.kafka.clone().serve(kafka));
    sources.spawn(tollgate_api_postgres::serve(postgres, contexts::postgres(core, services)));

    if core.cluster.is_some() {
        tokio::spawn(leader_tasks.clone().follow_leadership());
        tokio::spawn(promotion::follow(
            core.board.supervisor.clone(),
            core.executors.clone(),
            core.replication.clone(),
        ));
    }
    if core.config.durability == Durability::Sync {
        tokio::spawn(log_end::keep_current(core.config.data_dir.clone(), core.replication.clone()));
    }

    sources.spawn(background::run(services.rules.clone()));
    sources.spawn(services.webhooks.clone().run(core.replication.clone()));
    sources.spawn(tasks::run(tasks::Scheduler::new(core, services)));
    sources.spawn(security::accept_relays(core.clone(), services.clone(), system_state, relays, balancer));

    let tls = services.ports.tls.clone();
    tokio::spawn(security::renew_certificates(core.clone(), tls));

    let audit = core.board.supervisor.register(WorkKind::Storage, "audit log");
    tokio::spawn(services.security.clone().run(core.cluster.clone(), audit));
    sources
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
