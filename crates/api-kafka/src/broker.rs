//! State shared by all Kafka connections: topics, consumer groups and the batch cache.

use crate::{
    KafkaContext,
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
    topics::{KeptTopic, NumbersTake, TopicList},
};
use tollgate_registry::Registry;
use tollgate_schema::catalog::TableId;

/// The state shared by all Kafka connections of the node.
pub(crate) struct KafkaBroker {
    pub(crate) context: Arc<KafkaContext>,
    pub(crate) topics: Topics,
    pub(crate) groups: Coordinator,
    pub(crate) encoded: BatchCache,
    pub(crate) refusals: RecentFailures,
    /// Producer IDs that are reserved but not yet assigned.
    producer_ids: Mutex<Range<i64>>,
    /// Serializes the creation and alteration of topics.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Held to prevent topics from being deleted.
    pub(crate) topics_stay: tokio::sync::RwLock<()>,
    pub(crate) removals: Removals,
    /// Set when the leader epoch in which the broker was opened has ended or leadership is being transferred.
    is_closed: tokio::sync::watch::Sender<bool>,
}

/// Of every leader: a committed record is never cut off again, so no client needs to tell leaders apart.
pub(crate) const LEADER_EPOCH: i32 = 0;
/// Producer ids taken at a time.
const PRODUCER_IDS_AT_ONCE: i64 = 1000;

impl KafkaBroker {
    /// Kafka's number of this node.
    pub(crate) fn node_id(&self) -> i32 {
        self.context.identity.member as i32
    }

    /// Knows what is declared, and reads what was made before.
    pub(crate) async fn open(context: Arc<KafkaContext>) -> anyhow::Result<Arc<KafkaBroker>> {
        let (config, registry) = (&context.config, context.router.registry());
        let topics = Topics::new(context.high_watermarks.clone());
        topics.declare(&registry, &context.data_config.get().topics, config.partitions)?;
        let (catalog, exports) = (registry.catalog(), context.data_config.exports());
        let exported = exports.iter().filter(|export| !export.is_lake()).flat_map(|export| &export.streams);
        let exported =
            exported.filter_map(|name| catalog.find(name)).map(|id| catalog.table(id).name.as_str());
        topics.add_export_errors(exported, context.config.partitions);
        let groups = Coordinator::new(&context.config.kafka);
        let front = KafkaBroker {
            context,
            topics,
            groups,
            encoded: BatchCache::default(),
            refusals: RecentFailures::default(),

            producer_ids: Mutex::new(0..0),
            changing: tokio::sync::Mutex::default(),

            topics_stay: tokio::sync::RwLock::default(),
            removals: Removals::default(),
            is_closed: tokio::sync::watch::Sender::default(),
        };
        front.load_topics().await.context("the topics could not be read")?;
        front.groups.load(&front.context.router).await.context("the consumer groups could not be read")?;
        let front = Arc::new(front);
        let user: Weak<dyn SchemaDependent> = Arc::downgrade(&(front.clone() as Arc<dyn SchemaDependent>));
        front.context.schema_changes.tell(user);
        Ok(front)
    }

    pub(crate) fn close(&self) {
        self.is_closed.send_replace(true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    /// Ends when it is closed.
    pub(crate) async fn closed(&self) {
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    }

    /// Fails unless this node still leads. The end of a stream is told without the log, and a leader that
    /// was deposed a moment ago would tell an earlier one than its successor has.
    pub(crate) async fn prove_leadership(&self, stream: TableId, part: i32) -> Result<(), CallError> {
        if self.context.cluster.is_some() {
            let any_read = StreamTime { stream, time_us: i64::MAX };
            system::call(&self.context.router, Some(self.home(part)), any_read).await?;
        }
        Ok(())
    }

    async fn load_topics(&self) -> Result<(), CallError> {
        for KeptTopic { name, id, partitions, configs } in
            system::call(&self.context.router, Some(0), TopicList {}).await?
        {
            if self.removals.takes(&name, id, &configs) {
                continue;
            }
            let content = Content::Log { made: true };
            self.topics.put(Topic::new(&name, id, partitions, content, Settings::of_json(&configs)));
        }
        Ok(())
    }

    /// The partition of the data that has a topic's partition.
    pub(crate) fn home(&self, part: i32) -> PartitionId {
        (part as u32 % u32::from(self.context.config.partitions)) as PartitionId
    }

    /// Where a topic's partition ends, as far as it is committed.
    pub(crate) fn end(&self, topic: &Topic, part: i32) -> i64 {
        match &topic.content {
            Content::Stream(stream) => stream.ends.end(part as PartitionId) as i64,
            _ => topic.log.end(part),
        }
    }

    /// A number for a producer, never given out before.
    pub(crate) async fn producer_id(&self) -> Result<i64, CallError> {
        if let Some(id) = self.producer_ids.lock().next() {
            return Ok(id);
        }
        let call = NumbersTake { name: "producer id".to_string(), count: PRODUCER_IDS_AT_ONCE };
        let first = system::call(&self.context.router, Some(0), call).await?;
        let mut ids = self.producer_ids.lock();
        if ids.is_empty() {
            *ids = first..first + PRODUCER_IDS_AT_ONCE;
        }
        Ok(ids.next().expect("some were just taken"))
    }

    /// As text, for clients.
    pub(crate) fn cluster_id(&self) -> String {
        format!("tollgate-{:x}", self.context.identity.cluster_start_ms)
    }
}

/// Its topics are made of streams and procedures.
impl SchemaDependent for KafkaBroker {
    fn check(&self, registry: &Registry) -> Result<(), String> {
        let config = &self.context.config;
        let checked = self.topics.check(registry, &self.context.data_config.get().topics, config.partitions);
        checked.map_err(|error| error.to_string())
    }

    fn follow(&self, registry: &Registry) {
        let config = &self.context.config;
        if let Err(error) =
            self.topics.declare(registry, &self.context.data_config.get().topics, config.partitions)
        {
            tracing::error!("the topics are as they were before the schema was changed: {error}");
        }
    }
}
