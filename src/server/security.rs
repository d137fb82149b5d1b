//! What a server does about who comes in, beside its ports: it refuses to start open to strangers, renews its
//! certificates, and takes the clients that other nodes pass on.

use super::components::{Core, Services};
use anyhow::Result;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc::Receiver;
use tollgate_api_volt::{SystemState, answer_node};
use tollgate_config::Config;
use tollgate_node::{
    peers::{
        cluster::Cluster,
        relay::{Arrival, Service},
    },
    ports::{client::ServerTls, exposure, listeners::Addresses},
    runtime::directory::DataDirectory,
    security::{Security, audit},
};
use tollgate_storage::Store;

const RENEW_EVERY: Duration = Duration::from_secs(1);

/// Reads the accounts of partition 0, and says or refuses who can come in.
pub(super) fn check(
    config: &Config,
    security: &Arc<Security>,
    directory: &DataDirectory,
    store: &Store,
    at: &Addresses,
) -> Result<()> {
    security.read(store);
    // A node that has just joined gets its users with the data, and lets nobody in until then.
    let awaits_users = directory.member.is_some() && store.catalog().tables.is_empty() && !security.is_open();
    let has_users = security.has_users() || awaits_users;
    exposure::check(config, has_users)?;
    exposure::declare(config, at, has_users);
    Ok(())
}

/// Looks at the certificates' files until the task is ended.
pub(super) async fn renew_certificates(
    config: Arc<Config>,
    tls: Option<Arc<ServerTls>>,
    cluster: Option<Arc<Cluster>>,
) {
    while config.tls.is_on() || config.cluster.tls.is_on() {
        tokio::time::sleep(RENEW_EVERY).await;
        let (tls, cluster) = (tls.clone(), cluster.clone());
        let renew = move || {
            tls.iter().for_each(|tls| tls.renew());
            cluster.iter().for_each(|cluster| cluster.renew_certificates());
        };
        // It fails only while the node stops.
        let _ = tokio::task::spawn_blocking(renew).await;
    }
}

/// Gives each connection that another node has opened to the port whose protocol it speaks.
pub(super) async fn take_relays(
    core: Arc<Core>,
    services: Arc<Services>,
    front: Arc<SystemState>,
    mut arrivals: Receiver<Arrival>,
) {
    while let Some(arrival) = arrivals.recv().await {
        let (core, services, front) = (core.clone(), services.clone(), front.clone());
        tokio::spawn(async move {
            if let Err(error) = take_relay(&core, &services, &front, arrival).await {
                tracing::debug!("a connection that a node passed on has ended: {error:#}");
            }
        });
    }
}

async fn take_relay(
    core: &Core,
    services: &Services,
    front: &Arc<SystemState>,
    arrival: Arrival,
) -> Result<()> {
    let cluster = core.cluster.as_ref().expect("only a cluster has a peers' port");
    let (stream, service, voucher) = cluster.accept(arrival).await?;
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
        Service::Statistics => return answer_node(front.clone(), stream).await,
    };
    port.take_relayed(stream, voucher, channel).await;
    Ok(())
}
