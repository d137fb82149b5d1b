//! Administrative requests. Unlike the `rdkafka` crate's, they use an existing client, keep the broker's
//! explanation of an error, and can avoid a broker that is down.

#![allow(unsafe_code, reason = "calls librdkafka directly")]

use crate::{
    Client, ClientError, REQUEST_TIMEOUT, TopicMetadata,
    native::{ErrorText, Owned, array, c_string, string},
};
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka_sys::bindings as native;
use std::collections::BTreeMap;

const TIMEOUT_MS: i32 = REQUEST_TIMEOUT.as_millis() as i32;

/// An error code with the broker's explanation.
type Failure = (Code, String);

/// A topic to create.
pub struct NewTopic<'a> {
    pub name: &'a str,
    pub partitions: i32,
    /// `None` selects the brokers' default.
    pub replicas: Option<usize>,
    pub settings: &'a [(&'a str, &'a str)],
}

/// Returns the ID of a topic. It is all zeros if the brokers assign none.
///
/// # Errors
///
/// Fails if the broker that gave the metadata no longer answers, or the topic is gone.
pub fn topic_id(client: &impl Client, topic: &TopicMetadata) -> Result<[u8; 16], ClientError> {
    let name = c_string(&topic.name);

    // SAFETY: The collection copies the name, and the request copies the collection. The event owns all that
    // is read from it, and each pointer that can be null is checked.
    let read = || unsafe {
        let names = native::rd_kafka_TopicCollection_of_topic_names([name.as_ptr()].as_mut_ptr(), 1);
        let names = Owned(names, native::rd_kafka_TopicCollection_destroy);
        let event = request(client, topic.broker, |handle, options, queue| {
            native::rd_kafka_DescribeTopics(handle, names.0, options, queue);
        })?;

        let result = native::rd_kafka_event_DescribeTopics_result(event.0);
        let description = only(array(|count| native::rd_kafka_DescribeTopics_result_topics(result, count)))?;
        let error = native::rd_kafka_TopicDescription_error(description);
        if !error.is_null() {
            check(native::rd_kafka_error_code(error), string(native::rd_kafka_error_string(error)))?;
        }

        let uuid = native::rd_kafka_TopicDescription_topic_id(description);
        let mut id = [0; 16];
        if !uuid.is_null() {
            id[..8].copy_from_slice(&native::rd_kafka_Uuid_most_significant_bits(uuid).to_be_bytes());
            id[8..].copy_from_slice(&native::rd_kafka_Uuid_least_significant_bits(uuid).to_be_bytes());
        }
        Ok(id)
    };

    read().map_err(|(code, reason): Failure| client.explain("describe", &topic.name, code, reason))
}

/// Returns the settings of a topic, including those that it inherits.
///
/// # Errors
///
/// Fails like [`topic_id`], or if the user lacks the permission `DescribeConfigs`.
pub fn topic_settings(
    client: &impl Client,
    topic: &TopicMetadata,
) -> Result<BTreeMap<String, String>, ClientError> {
    let name = c_string(&topic.name);

    // SAFETY: The resource copies the name, which is not empty because the topic exists. The request copies
    // the resource. The event owns all that is read from it.
    let read = || unsafe {
        let kind = native::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
        let wanted = native::rd_kafka_ConfigResource_new(kind, name.as_ptr());
        let wanted = Owned(wanted, native::rd_kafka_ConfigResource_destroy);
        let event = request(client, topic.broker, |handle, options, queue| {
            native::rd_kafka_DescribeConfigs(handle, [wanted.0].as_mut_ptr(), 1, options, queue);
        })?;

        let result = native::rd_kafka_event_DescribeConfigs_result(event.0);
        let found = only(array(|count| native::rd_kafka_DescribeConfigs_result_resources(result, count)))?;
        let reason = string(native::rd_kafka_ConfigResource_error_string(found));
        check(native::rd_kafka_ConfigResource_error(found), reason)?;

        let entries = array(|count| native::rd_kafka_ConfigResource_configs(found, count));
        let setting = |entry| {
            (
                string(native::rd_kafka_ConfigEntry_name(entry)),
                string(native::rd_kafka_ConfigEntry_value(entry)),
            )
        };
        Ok(entries.into_iter().map(setting).collect())
    };

    read()
        .map_err(|(code, reason): Failure| client.explain("read the settings of", &topic.name, code, reason))
}

/// Creates a topic, unless it exists by now.
///
/// # Errors
///
/// Fails if the cluster does not answer, or refuses the topic.
pub fn create_topic(client: &impl Client, topic: &NewTopic<'_>) -> Result<(), ClientError> {
    let name = c_string(topic.name);
    let replicas = topic.replicas.map_or(-1, |count| count as i32);

    // SAFETY: The new topic copies its name and settings, and the request copies the topic. The error buffer
    // has the given size. The event owns all that is read from it.
    let create = || unsafe {
        let mut error: ErrorText = [0; _];
        let new = native::rd_kafka_NewTopic_new(
            name.as_ptr(),
            topic.partitions,
            replicas,
            error.as_mut_ptr(),
            error.len(),
        );
        let new = Owned(new, native::rd_kafka_NewTopic_destroy);
        if new.0.is_null() {
            return Err((Code::InvalidArgument, string(error.as_ptr())));
        }
        for (setting, value) in topic.settings {
            native::rd_kafka_NewTopic_set_config(new.0, c_string(setting).as_ptr(), c_string(value).as_ptr());
        }

        // With ZooKeeper, only the controller creates topics.
        let event = request(client, None, |handle, options, queue| {
            native::rd_kafka_CreateTopics(handle, [new.0].as_mut_ptr(), 1, options, queue);
        })?;

        let result = native::rd_kafka_event_CreateTopics_result(event.0);
        let created = only(array(|count| native::rd_kafka_CreateTopics_result_topics(result, count)))?;
        let reason = string(native::rd_kafka_topic_result_error_string(created));
        check(native::rd_kafka_topic_result_error(created), reason)
    };

    match create() {
        Ok(()) | Err((Code::TopicAlreadyExists, _)) => Ok(()),
        Err((code, reason)) => Err(client.explain("create the missing", topic.name, code, reason)),
    }
}

/// Makes the request that `send` starts, and returns the event with its result.
///
/// Without a `broker`, it goes to the controller. KRaft names a random broker as that, and librdkafka keeps
/// waiting for it after it has died.
fn request(
    client: &impl Client,
    broker: Option<i32>,
    send: impl FnOnce(
        *mut native::rd_kafka_t,
        *const native::rd_kafka_AdminOptions_t,
        *mut native::rd_kafka_queue_t,
    ),
) -> Result<Owned<native::rd_kafka_event_t>, Failure> {
    let handle = client.inner().native_ptr();
    let mut error: ErrorText = [0; _];

    // SAFETY: `client` keeps `handle` valid. A request copies the options, and holds its own reference to the
    // queue. The error buffer has the given size.
    unsafe {
        let options =
            native::rd_kafka_AdminOptions_new(handle, native::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY);
        let options = Owned(options, native::rd_kafka_AdminOptions_destroy);
        native::rd_kafka_AdminOptions_set_request_timeout(
            options.0,
            TIMEOUT_MS,
            error.as_mut_ptr(),
            error.len(),
        );
        if let Some(broker) = broker {
            native::rd_kafka_AdminOptions_set_broker(options.0, broker, error.as_mut_ptr(), error.len());
        }

        let queue = Owned(native::rd_kafka_queue_new(handle), native::rd_kafka_queue_destroy);
        send(handle, options.0, queue.0);

        let event =
            Owned(native::rd_kafka_queue_poll(queue.0, 2 * TIMEOUT_MS), native::rd_kafka_event_destroy);
        if event.0.is_null() {
            return Err((Code::OperationTimedOut, Code::OperationTimedOut.to_string()));
        }

        check(native::rd_kafka_event_error(event.0), string(native::rd_kafka_event_error_string(event.0)))?;
        Ok(event)
    }
}

fn check(error: native::rd_kafka_resp_err_t, reason: String) -> Result<(), Failure> {
    match Code::from(error) {
        Code::NoError => Ok(()),
        code if reason.is_empty() => Err((code, code.to_string())),
        code => Err((code, reason)),
    }
}

/// Returns the result for the one topic of a request.
fn only<T>(mut results: Vec<T>) -> Result<T, Failure> {
    results.pop().ok_or_else(|| (Code::BadMessage, "the response is empty".to_string()))
}
