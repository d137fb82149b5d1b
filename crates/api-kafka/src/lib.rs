//! The Kafka protocol front end. Each `connection` has one task that reads requests and one that writes
//! responses in the same order, both on the network thread. `dispatch` selects the handler.
//!
//! - Security: `login`, `access`.
//! - Writing: `produce` appends to a log, and `inbound` turns records into procedure calls.
//! - Reading: `fetch`, `offsets`.
//! - Consumer groups: `coordinator`, `groups`, `offset_commits`.
//! - Topics: `topics`, `metadata`, `admin`, `configs`, `retention`, `compaction`.

mod access;
mod admin;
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

/// The port. The leader is the broker of every topic and the coordinator of every group; other nodes pass
/// their connections on to it, byte for byte. A connection ends when the leader changes, which has its client
/// ask for metadata again.
pub struct KafkaPort {
    context: Arc<KafkaContext>,
    /// While this node leads.
    front: Mutex<Option<Arc<KafkaBroker>>>,
}

impl KafkaPort {
    pub fn new(context: Arc<KafkaContext>) -> KafkaPort {
        KafkaPort { context, front: Mutex::default() }
    }

    /// Reads topics and groups, and keeps them in order until the port is closed.
    pub async fn open(&self) -> anyhow::Result<()> {
        let front = KafkaBroker::open(self.context.clone()).await?;
        *self.front.lock() = Some(front.clone());
        tokio::spawn(offload::task(async move {
            let duties = async {
                tokio::join!(
                    front.groups.run(&front.context.router),
                    retention::run(&front),
                    schemas::register_all(&front)
                )
            };
            tokio::select! {
                _ = duties => {}
                () = front.closed() => {}
            }
        }));
        Ok(())
    }

    /// No more requests are read. Producers still get the answers to those that were.
    pub fn close(&self) {
        self.front.lock().take().iter().for_each(|front| front.close());
    }

    fn front(&self) -> Option<Arc<KafkaBroker>> {
        self.front.lock().clone()
    }

    /// Accepts connections until the task is ended.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        // Kafka's protocol has no words for whoever asked nothing: hanging up has its clients try again.
        let port = self.context.port.clone();
        port.accept(listener, RejectMessages::default(), move |client| self.clone().route(client)).await;
    }

    async fn route(self: Arc<Self>, client: Client) -> io::Result<()> {
        if let Some(cluster) = &self.context.cluster
            && let Some((leader, upstream)) =
                cluster.way_to_leader(Service::Kafka, &client.voucher).await.map_err(io::Error::other)?
        {
            return cluster.pass_on(client.stream, leader, upstream).await;
        }
        match self.front() {
            Some(front) => connection::run(client, front).await,
            None => Ok(()),
        }
    }
}

impl ConsumerLagSource for KafkaPort {
    fn consumer_lag(&self) -> Pin<Box<dyn Future<Output = Result<ConsumerLag, CallError>> + Send + '_>> {
        Box::pin(async move {
            match self.front() {
                Some(front) => front.lags().await,
                None => Ok(ConsumerLag::default()),
            }
        })
    }
}
