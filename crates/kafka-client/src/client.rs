//! The requests that producers and consumers share.

use crate::{ClientError, Events, REQUEST_TIMEOUT};
use rdkafka::{
    consumer::{BaseConsumer, Consumer as _},
    error::RDKafkaErrorCode as Code,
    producer::{BaseProducer, Producer as _},
};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};

/// A poll also returns nothing after some kinds of event, so a single empty result proves little.
const EMPTY_POLLS_MAX: usize = 8;

pub type Producer = BaseProducer<Events>;
pub type Consumer = BaseConsumer<Events>;

/// One broker's view of a topic.
pub struct TopicMetadata {
    pub name: String,
    /// The ID of the broker that answered, unless it is known only by its configured address.
    pub(crate) broker: Option<i32>,
    /// The number of live brokers in the cluster.
    pub brokers: usize,
    /// The ID of each partition's leader, if it has one.
    pub leaders: Vec<Option<i32>>,
    /// The smallest number of replicas that a partition has.
    pub replicas: usize,
}

/// A producer or a consumer.
pub trait Client {
    fn inner(&self) -> &rdkafka::client::Client<Events>;

    /// Handles at most one event, without waiting.
    fn poll_once(&self);

    /// Renews the client's token, and runs the callbacks of its [`Events`]. Call this every few seconds.
    fn handle_events(&self) {
        let events = self.inner().context();
        if let Some(login) = &events.login {
            login.renew(self.inner());
        }

        let mut empty_polls = 0;
        while empty_polls < EMPTY_POLLS_MAX {
            let before = events.callbacks.load(Relaxed);
            self.poll_once();
            empty_polls += usize::from(events.callbacks.load(Relaxed) == before);
        }
    }

    /// Asks any reachable broker about a topic. This also updates the leaders that the client knows.
    ///
    /// # Errors
    ///
    /// Fails if no broker answers, or if the topic does not exist or may not be described.
    fn topic(&self, name: &str) -> Result<TopicMetadata, ClientError> {
        let fetch = || self.inner().fetch_metadata(Some(name), REQUEST_TIMEOUT);
        let failed = |code: Code| self.explain("describe", name, code, code.to_string());

        // The first answer comes from a configured address, which no further request can be directed to.
        let metadata = fetch().and_then(|first| if first.orig_broker_id() < 0 { fetch() } else { Ok(first) });
        self.handle_events();
        let metadata = metadata.map_err(|error| failed(error.rdkafka_error_code().unwrap_or(Code::Fail)))?;
        self.inner().context().take_error();

        let topic = metadata.topics().iter().find(|topic| topic.name() == name);
        if let Some(error) = topic.and_then(|topic| topic.error()) {
            return Err(failed(error.into()));
        }

        let mut partitions = Vec::from_iter(topic.into_iter().flat_map(|topic| topic.partitions()));
        partitions.sort_by_key(|partition| partition.id());
        let replicas = partitions.iter().map(|partition| partition.replicas().len()).min();
        let known = |id: i32| (id >= 0).then_some(id);

        Ok(TopicMetadata {
            name: name.to_string(),
            broker: known(metadata.orig_broker_id()),
            brokers: metadata.brokers().len(),
            leaders: partitions.iter().map(|partition| known(partition.leader())).collect(),
            replicas: replicas.ok_or_else(|| failed(Code::UnknownTopicOrPartition))?,
        })
    }

    /// Converts the error of a request about a topic. A request that merely timed out gets the reason for
    /// which the connection failed.
    fn explain(&self, operation: &'static str, topic: &str, code: Code, reason: String) -> ClientError {
        match code {
            Code::UnknownTopicOrPartition => ClientError::NoTopic(topic.to_string()),
            Code::OperationTimedOut
            | Code::TimedOutQueue
            | Code::BrokerTransportFailure
            | Code::DestroyBroker => {
                self.handle_events();
                ClientError::Unreachable(self.inner().context().last_error.lock().clone().unwrap_or(reason))
            }
            _ => ClientError::Refused { operation, topic: topic.to_string(), code, reason },
        }
    }
}

impl Client for Producer {
    fn inner(&self) -> &rdkafka::client::Client<Events> {
        self.client()
    }

    fn poll_once(&self) {
        self.poll(Duration::ZERO);
    }
}

impl Client for Consumer {
    fn inner(&self) -> &rdkafka::client::Client<Events> {
        self.client()
    }

    fn poll_once(&self) {
        let event = self.poll(Duration::ZERO);
        assert!(!matches!(event, Some(Ok(_))), "a record would be lost; give its partition a queue");
    }
}
