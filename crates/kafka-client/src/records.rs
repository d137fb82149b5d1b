//! The parts of consuming that the `rdkafka` crate lacks, or cannot do safely.

#![allow(unsafe_code, reason = "calls librdkafka directly")]

use crate::{
    Client, Consumer,
    native::{Owned, c_string},
};
use rdkafka::{
    TopicPartitionList,
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
};
use rdkafka_sys::bindings as native;
use std::{ffi::CStr, ptr, slice, time::Duration};

/// Returns the end of a partition as of its last fetch, including the records of open transactions.
pub fn high_watermark(consumer: &Consumer, topic: &str, partition: i32) -> Option<i64> {
    let name = c_string(topic);
    let mut low = 0;
    let mut high = 0;

    // SAFETY: `consumer` keeps its handle valid, and the call retains none of the pointers.
    let code = unsafe {
        native::rd_kafka_get_watermark_offsets(
            consumer.inner().native_ptr(),
            name.as_ptr(),
            partition,
            &raw mut low,
            &raw mut high,
        )
    };
    (Code::from(code) == Code::NoError).then_some(high)
}

/// Visits the name and value of each header. Unlike `Message::headers`, it does not panic on a name that is
/// not UTF-8, which any producer can send.
pub fn visit_headers(message: &BorrowedMessage<'_>, mut visit: impl FnMut(&str, Option<&[u8]>)) {
    let is_ok = |error| Code::from(error) == Code::NoError;
    let mut headers = ptr::null_mut();

    // SAFETY: The message owns its headers, and outlives each visit. After a successful call, the name is a C
    // string, and the value is null or has `size` bytes.
    unsafe {
        if !is_ok(native::rd_kafka_message_headers(message.ptr(), &raw mut headers)) {
            return;
        }

        let mut name = ptr::null();
        let mut value = ptr::null();
        let mut size = 0;
        for index in 0.. {
            if !is_ok(native::rd_kafka_header_get_all(
                headers,
                index,
                &raw mut name,
                &raw mut value,
                &raw mut size,
            )) {
                break;
            }

            let value = (!value.is_null()).then(|| slice::from_raw_parts(value.cast(), size));
            visit(&CStr::from_ptr(name).to_string_lossy(), value);
        }
    }
}

/// Returns the epoch of the leader that wrote a record, if the brokers have epochs.
pub fn leader_epoch(message: &BorrowedMessage<'_>) -> Option<i32> {
    // SAFETY: The message is valid while it is borrowed.
    let epoch = unsafe { native::rd_kafka_message_leader_epoch(message.ptr()) };
    (epoch >= 0).then_some(epoch)
}

/// Returns the leader epoch of each offset in a list.
pub fn leader_epochs(list: &TopicPartitionList) -> impl Iterator<Item = Option<i32>> {
    (0..list.count()).map(|index| {
        // SAFETY: The list has that many elements, and cannot change while it is borrowed.
        let epoch =
            unsafe { native::rd_kafka_topic_partition_get_leader_epoch((*list.ptr()).elems.add(index)) };
        (epoch >= 0).then_some(epoch)
    })
}

/// Sets the leader epoch of each offset in a list. A seek to such an offset fails with
/// [`Code::AutoOffsetReset`] in the partition's queue if the log has been truncated before it.
pub fn set_leader_epochs(list: &mut TopicPartitionList, epochs: impl IntoIterator<Item = Option<i32>>) {
    for (index, epoch) in (0..list.count()).zip(epochs) {
        // SAFETY: The list has that many elements, and is borrowed exclusively.
        unsafe {
            native::rd_kafka_topic_partition_set_leader_epoch(
                (*list.ptr()).elems.add(index),
                epoch.unwrap_or(-1),
            );
        }
    }
}

/// A reader of one partition that belongs to no consumer group, and so needs no permission on one.
pub struct PartitionReader {
    /// Dropped before the consumer that it belongs to.
    topic: Owned<native::rd_kafka_topic_t>,
    name: String,
    partition: i32,
    consumer: Consumer,
}

impl PartitionReader {
    /// Starts fetching at `offset`. The consumer must have no `group.id`.
    ///
    /// # Errors
    ///
    /// Fails if an argument is invalid.
    pub fn start(
        consumer: Consumer,
        name: &str,
        partition: i32,
        offset: i64,
    ) -> KafkaResult<PartitionReader> {
        let handle = consumer.inner().native_ptr();

        // SAFETY: `consumer` keeps `handle` valid, and outlives the topic. The topic copies its name, and the
        // partition holds its own reference to the queue, which is the one that such a consumer polls.
        unsafe {
            let topic = native::rd_kafka_topic_new(handle, c_string(name).as_ptr(), ptr::null_mut());
            let topic = Owned(topic, native::rd_kafka_topic_destroy);
            let queue = Owned(native::rd_kafka_queue_get_main(handle), native::rd_kafka_queue_destroy);
            if topic.0.is_null()
                || native::rd_kafka_consume_start_queue(topic.0, partition, offset, queue.0) != 0
            {
                return Err(KafkaError::MessageConsumption(native::rd_kafka_last_error().into()));
            }

            Ok(PartitionReader { topic, name: name.to_string(), partition, consumer })
        }
    }

    pub fn poll(&self, timeout: Duration) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        self.consumer.poll(timeout)
    }

    /// Returns the offset after the last record or transaction marker that was polled, if there is one.
    pub fn position(&self) -> Option<i64> {
        let mut list = TopicPartitionList::new();
        list.add_partition(&self.name, self.partition);

        // SAFETY: The consumer keeps its handle valid, and the call does not retain the list.
        unsafe { native::rd_kafka_position(self.consumer.inner().native_ptr(), list.ptr()) };
        list.elements()[0].offset().to_raw().filter(|offset| *offset >= 0)
    }
}

impl Drop for PartitionReader {
    fn drop(&mut self) {
        // SAFETY: The topic is still valid, and its partition was started.
        unsafe { native::rd_kafka_consume_stop(self.topic.0, self.partition) };
    }
}
