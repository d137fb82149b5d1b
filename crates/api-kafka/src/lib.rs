//! The Kafka protocol front end. Each `connection` has one task that reads requests and one that writes
//! responses in the same order, both on one network thread. `dispatch` selects the handler.
//!
//! - Security: `login`, `access`.
//! - Writing: `produce` appends to a log, and `inbound` turns records into procedure calls.
//! - Reading: `fetch`, `offsets`.
//! - Consumer groups: `coordinator`, `groups`, `offset_commits`.
//! - Topics: `topics`, `metadata`, `admin`, `configs`, `retention`, `compaction`.

mod access;
mod admin;
mod attempts;
mod batch_cache;
mod broker;
mod compaction;
mod configs;
mod connection;
mod consumer_lag;
mod context;
mod coordinator;
mod dispatch;
mod fetch;
mod group_retention;
mod groups;
mod inbound;
mod login;
mod login_delay;
mod metadata;
mod offset_commits;
mod offsets;
mod produce;
mod produce_budget;
mod removal;
mod retention;
mod schemas;
mod settings;
mod spans;
mod topics;

use broker::KafkaBroker;
pub use context::KafkaContext;
use parking_lot::Mutex;
use std::{io, pin::Pin, sync::Arc};
use tokio::net::TcpListener;
use tollgate_node::{
    calls::CallError,
    peers::relay::Service,
    ports::{client::Client, port::RejectMessages},
};
use tollgate_services::status::consumer_lag::{ConsumerLag, ConsumerLagSource};
use tollgate_sys::offload;

/// The Kafka listener.
///
/// The leader is the broker for every topic and the coordinator for every group. Followers proxy their
/// connections to it. Connections close when the leader changes, which makes clients refresh their metadata.
pub struct KafkaPort {
    context: Arc<KafkaContext>,
    /// The broker, which exists only while this node is the leader.
    broker: Mutex<Option<Arc<KafkaBroker>>>,
}

impl KafkaPort {
    /// Creates a closed port. Call `open` when this node becomes the leader.
    pub fn new(context: Arc<KafkaContext>) -> KafkaPort {
        KafkaPort { context, broker: Mutex::default() }
    }

    /// Opens the broker, and runs its background tasks until the port is closed.
    ///
    /// # Errors
    ///
    /// Fails if a declared topic is invalid, or if the stored topics or groups cannot be loaded.
    pub async fn open(&self) -> anyhow::Result<()> {
        let broker = KafkaBroker::open(self.context.clone()).await?;
        *self.broker.lock() = Some(broker.clone());
        tokio::spawn(offload::task(async move {
            let background_tasks = async {
                tokio::join!(
                    broker.groups.run(&broker.context.router),
                    retention::run(&broker),
                    schemas::register_all(&broker)
                )
            };

            tokio::select! {
                _ = background_tasks => {}
                () = broker.closed() => {}
            }
        }));

        Ok(())
    }

    /// Stops reading requests. Producers still get responses to requests that were already read.
    pub fn close(&self) {
        if let Some(broker) = self.broker.lock().take() {
            broker.close();
        }
    }

    fn broker(&self) -> Option<Arc<KafkaBroker>> {
        self.broker.lock().clone()
    }

    /// Accepts connections until the task is canceled.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        // The Kafka protocol has no unsolicited errors, so rejected connections are just closed. Clients then
        // retry.
        let port = self.context.port.clone();
        port.accept(listener, RejectMessages::default(), move |client| self.clone().route(client)).await;
    }

    async fn route(self: Arc<Self>, client: Client) -> io::Result<()> {
        if let Some(cluster) = &self.context.cluster
            && let Some((leader, upstream)) =
                cluster.connect_to_leader(Service::Kafka, &client.identity).await.map_err(io::Error::other)?
        {
            return cluster.proxy(client.stream, leader, upstream).await;
        }

        match self.broker() {
            Some(broker) => connection::run(client, broker).await,
            None => Ok(()),
        }
    }
}

impl ConsumerLagSource for KafkaPort {
    fn consumer_lag(&self) -> Pin<Box<dyn Future<Output = Result<ConsumerLag, CallError>> + Send + '_>> {
        Box::pin(async move {
            match self.broker() {
                Some(broker) => broker.lags().await,
                None => Ok(ConsumerLag::default()),
            }
        })
    }
}
