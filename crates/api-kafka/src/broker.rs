//! State shared by all Kafka connections: topics, consumer groups and the batch cache.

use crate::{
    KafkaContext,
    attempts::Attempts,
    batch_cache::BatchCache,
    coordinator::Coordinator,
    login_delay::RecentFailures,
    removal::Removals,
    settings::Settings,
    topics::{Content, Topic, Topics},
};
use anyhow::Context;
use parking_lot::Mutex;
use std::{
    ops::Range,
    sync::{Arc, Weak},
};
use tollgate_engine::call::PartitionId;
use tollgate_node::calls::{CallError, schema_change::SchemaDependent, system};
use tollgate_procedures::builtin::{
    streams::StreamTime,
    topics::{IdsAllocate, StoredTopic, TopicList},
};
use tollgate_registry::Registry;
use tollgate_schema::catalog::TableId;

/// The state shared by all Kafka connections of the node.
pub(crate) struct KafkaBroker {
    pub(crate) context: Arc<KafkaContext>,
    pub(crate) topics: Topics,
    pub(crate) groups: Coordinator,
    pub(crate) batch_cache: BatchCache,
    pub(crate) attempts: Attempts,
    pub(crate) recent_failures: RecentFailures,
    /// Producer IDs that are reserved but not yet assigned.
    producer_ids: Mutex<Range<i64>>,
    /// Serializes the creation and alteration of topics.
    pub(crate) admin_lock: tokio::sync::Mutex<()>,
    /// Held to prevent topics from being deleted.
    pub(crate) deletion_lock: tokio::sync::RwLock<()>,
    pub(crate) removals: Removals,
    /// Set when this node loses leadership or starts to transfer it. A broker serves only one leader epoch.
    is_closed: tokio::sync::watch::Sender<bool>,
}

/// The leader epoch reported to Kafka clients. It is constant, because committed records are never truncated
/// and so clients need not distinguish leaders.
pub(crate) const LEADER_EPOCH: i32 = 0;
/// The number of producer IDs reserved at a time.
const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;

impl KafkaBroker {
    /// Returns the Kafka broker ID of this node.
    pub(crate) fn node_id(&self) -> i32 {
        self.context.identity.member as i32
    }

    /// Creates the broker with the declared topics, and loads the stored topics and consumer groups.
    pub(crate) async fn open(context: Arc<KafkaContext>) -> anyhow::Result<Arc<KafkaBroker>> {
        let config = &context.config;
        let registry = context.router.registry();
        let topics = Topics::new(context.high_watermarks.clone());
        topics.declare(&registry, &context.data_config.get().topics, config.partitions)?;

        let catalog = registry.catalog();
        let exports = context.data_config.exports();
        let exported = exports.iter().filter(|export| !export.is_lake()).flat_map(|export| &export.streams);
        let exported =
            exported.filter_map(|name| catalog.find(name)).map(|id| catalog.table(id).name.as_str());
        topics.add_export_errors(exported, context.config.partitions);

        topics.add_import_errors(config.import.iter().map(|import| import.name.as_str()), config.partitions);

        let groups = Coordinator::new(&context.config.kafka);
        let broker = KafkaBroker {
            context,
            topics,
            groups,
            batch_cache: BatchCache::default(),
            attempts: Attempts::default(),
            recent_failures: RecentFailures::default(),
            producer_ids: Mutex::new(0..0),
            admin_lock: tokio::sync::Mutex::default(),
            deletion_lock: tokio::sync::RwLock::default(),
            removals: Removals::default(),
            is_closed: tokio::sync::watch::Sender::default(),
        };

        broker.load_topics().await.context("cannot load Kafka topics")?;
        broker.groups.load(&broker.context.router).await.context("cannot load consumer groups")?;

        let broker = Arc::new(broker);
        let dependent: Weak<dyn SchemaDependent> =
            Arc::downgrade(&(broker.clone() as Arc<dyn SchemaDependent>));
        broker.context.schema_changes.add_dependent(dependent);
        Ok(broker)
    }

    pub(crate) fn close(&self) {
        self.is_closed.send_replace(true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    /// Completes when the broker is closed.
    pub(crate) async fn closed(&self) {
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    }

    /// Fails unless this node is still the leader. End offsets are read from memory, so a recently deposed
    /// leader could otherwise report a stale one.
    pub(crate) async fn prove_leadership(&self, stream: TableId, part: i32) -> Result<(), CallError> {
        if self.context.cluster.is_some() {
            let any_read = StreamTime { stream, time_us: i64::MAX };
            system::call(&self.context.router, Some(self.data_partition(part)), any_read).await?;
        }
        Ok(())
    }

    async fn load_topics(&self) -> Result<(), CallError> {
        for StoredTopic { name, id, partitions, configs } in
            system::call(&self.context.router, Some(0), TopicList {}).await?
        {
            if self.removals.restore_marker(&name, id, &configs) {
                continue;
            }
            let content = Content::Log { client_created: true };
            self.topics.put(Topic::new(&name, id, partitions, content, Settings::from_json(&configs)));
        }

        Ok(())
    }

    /// Returns the data partition that stores a topic partition.
    pub(crate) fn data_partition(&self, part: i32) -> PartitionId {
        (part as u32 % u32::from(self.context.config.partitions)) as PartitionId
    }

    /// Returns the offset after the last committed record of a topic partition.
    pub(crate) fn high_watermark(&self, topic: &Topic, part: i32) -> i64 {
        match &topic.content {
            Content::Stream(stream) => stream.ends.end(part as PartitionId) as i64,
            _ => topic.log.end(part),
        }
    }

    /// Allocates a unique producer ID.
    pub(crate) async fn producer_id(&self) -> Result<i64, CallError> {
        if let Some(id) = self.producer_ids.lock().next() {
            return Ok(id);
        }

        let call = IdsAllocate { name: "producer id".to_string(), count: PRODUCER_ID_BLOCK_SIZE };
        let first = system::call(&self.context.router, Some(0), call).await?;
        let mut ids = self.producer_ids.lock();
        if ids.is_empty() {
            *ids = first..first + PRODUCER_ID_BLOCK_SIZE;
        }

        Ok(ids.next().expect("the ID range was just refilled"))
    }

    /// Returns the cluster ID reported to clients.
    pub(crate) fn cluster_id(&self) -> String {
        format!("tollgate-{:x}", self.context.identity.cluster_start_ms)
    }
}

/// Declared topics are backed by streams and procedures, so they must track schema changes.
impl SchemaDependent for KafkaBroker {
    fn check(&self, registry: &Registry) -> anyhow::Result<()> {
        let config = &self.context.config;
        Ok(self.topics.check(registry, &self.context.data_config.get().topics, config.partitions)?)
    }

    fn on_schema_change(&self, registry: &Registry) {
        let config = &self.context.config;
        if let Err(error) =
            self.topics.declare(registry, &self.context.data_config.get().topics, config.partitions)
        {
            tracing::error!(
                "cannot update topics after the schema change; keeping the previous topics: {error}"
            );
        }

        // The change may have dropped a topic whose dead letters an import shared.
        self.topics
            .add_import_errors(config.import.iter().map(|import| import.name.as_str()), config.partitions);
    }
}
