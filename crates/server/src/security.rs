//! Node-level security tasks: the startup check against insecure exposure, certificate reloading, and
//! accepting connections that other nodes forward.

use super::components::{Core, Services};
use anyhow::Result;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc::Receiver;
use tollgate_api_volt::{SystemState, serve_peer_statistics};
use tollgate_config::Config;
use tollgate_node::{
    background::WorkKind,
    peers::relay::{IncomingRelay, Service},
    ports::{
        balancer::{Assignment, Balancer},
        client::ServerTls,
        exposure,
        listeners::Addresses,
    },
    runtime::directory::DataDirectory,
    security::{Security, audit},
};
use tollgate_storage::Store;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Loads the accounts from partition 0 and logs how the node's ports are exposed to the network. Fails if
/// they are exposed insecurely.
pub(super) fn check(
    config: &Config,
    security: &Arc<Security>,
    directory: &DataDirectory,
    store: &Store,
    addresses: &Addresses,
) -> Result<()> {
    security.read(store);
    // A new member receives its users through replication and rejects all logins until then.
    let awaits_users =
        directory.member.is_some() && store.catalog().tables.is_empty() && !security.is_auth_disabled();
    let has_users = security.has_users() || awaits_users;
    exposure::check(config, has_users)?;
    exposure::log_exposure(config, addresses, has_users);
    Ok(())
}

/// Reloads changed certificate files until the task is aborted.
pub(super) async fn renew_certificates(core: Arc<Core>, tls: Option<Arc<ServerTls>>) {
    if !core.config.tls.is_enabled() && !core.config.cluster.tls.is_enabled() {
        return;
    }

    let work = core.board.supervisor.register(WorkKind::Storage, "certificates");
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let tls = tls.clone();
        let cluster = core.cluster.clone();
        let work = work.clone();
        let renew = move || {
            let clients = tls.map_or(Ok(()), |tls| tls.reload());
            let peers = cluster.map_or(Ok(()), |cluster| cluster.reload_certificates());
            let explain = |error| format!("cannot reload the certificate, keeping the current one: {error}");
            clients.and(peers).map_err(explain)
        };

        // The supervisor reports a failure, and the next round retries.
        let _ = tokio::task::spawn_blocking(move || work.attempt(renew)).await;
    }
}

/// Dispatches each connection forwarded by another node to the port for its protocol.
pub(super) async fn accept_relays(
    core: Arc<Core>,
    services: Arc<Services>,
    system_state: Arc<SystemState>,
    mut arrivals: Receiver<IncomingRelay>,
    balancer: Balancer,
) {
    while let Some(arrival) = arrivals.recv().await {
        let core = core.clone();
        let services = services.clone();
        let system_state = system_state.clone();
        balancer.assign().spawn(|thread| async move {
            if let Err(error) = accept_relay(&core, &services, &system_state, arrival, thread).await {
                tracing::debug!("forwarded connection closed: {error:#}");
            }
        });
    }
}

async fn accept_relay(
    core: &Core,
    services: &Services,
    system_state: &Arc<SystemState>,
    arrival: IncomingRelay,
    thread: Assignment,
) -> Result<()> {
    let cluster = core.cluster.as_ref().expect("only cluster members have a peer port");
    let (stream, service, client_identity) = cluster.accept(arrival).await?;
    let (stream, service, channel) = match service {
        Service::Forwarding => {
            let barrier = async { core.schema_changes.confirm().await.map_err(std::io::Error::other) };
            let Some((stream, service, channel)) = cluster.serve_command(stream, barrier).await? else {
                return Ok(());
            };
            (stream, service, Some(channel))
        }
        _ => (stream, service, None),
    };

    let port = match service {
        Service::Forwarding => anyhow::bail!("forwarding channels cannot be nested"),
        Service::Volt => &services.ports.volt,
        Service::Http => &services.ports.http,
        Service::Kafka => &services.ports.kafka,
        Service::Postgres => &services.ports.postgres,
        Service::Audit => return audit::receive(&services.security, stream).await,
        Service::Statistics => return serve_peer_statistics(system_state.clone(), stream).await,
    };

    port.serve_relayed(stream, client_identity, channel, thread).await;
    Ok(())
}
