//! The calls to librdkafka that the `rdkafka` crate lacks, or cannot make safely.

#![allow(unsafe_code, reason = "calls librdkafka directly")]

use rdkafka::{ClientContext, client::Client, error::RDKafkaErrorCode as Code, message::BorrowedMessage};
use rdkafka_sys::bindings as native;
use std::{
    ffi::{CStr, CString},
    ptr, slice,
    time::Duration,
};

/// A native object that is destroyed with its owner.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: The pointer came from the constructor that this destructor belongs to, and has no other
            // owner.
            unsafe { (self.1)(self.0) }
        }
    }
}

/// Returns the end of a partition as of its last fetch, including the records of open transactions.
pub(crate) fn high_watermark<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    let name = CString::new(topic).ok()?;
    let mut low = 0;
    let mut high = 0;

    // SAFETY: `client` keeps its handle valid, and the call retains none of the pointers.
    let code = unsafe {
        native::rd_kafka_get_watermark_offsets(
            client.native_ptr(),
            name.as_ptr(),
            partition,
            &raw mut low,
            &raw mut high,
        )
    };
    (Code::from(code) == Code::NoError).then_some(high)
}

/// Returns the ID and the partition count of a topic. The ID is all zeros if the brokers assign none.
pub(crate) fn describe<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    timeout: Duration,
) -> Result<([u8; 16], i32), Code> {
    let name = CString::new(topic).map_err(|_| Code::InvalidTopic)?;
    let timeout_ms = timeout.as_millis() as i32;
    let handle = client.native_ptr();

    // SAFETY: `client` keeps `handle` valid. The collection copies the name, and the request copies the
    // collection and the options and holds its own reference to the queue. The error buffer has the given
    // size.
    let event = unsafe {
        let topics = native::rd_kafka_TopicCollection_of_topic_names([name.as_ptr()].as_mut_ptr(), 1);
        let topics = Owned(topics, native::rd_kafka_TopicCollection_destroy);

        let operation = native::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
        let options = Owned(
            native::rd_kafka_AdminOptions_new(handle, operation),
            native::rd_kafka_AdminOptions_destroy,
        );
        let mut error = [0; 128];
        native::rd_kafka_AdminOptions_set_request_timeout(
            options.0,
            timeout_ms,
            error.as_mut_ptr(),
            error.len(),
        );

        let queue = Owned(native::rd_kafka_queue_new(handle), native::rd_kafka_queue_destroy);
        native::rd_kafka_DescribeTopics(handle, topics.0, options.0, queue.0);
        Owned(native::rd_kafka_queue_poll(queue.0, 2 * timeout_ms), native::rd_kafka_event_destroy)
    };
    if event.0.is_null() {
        return Err(Code::OperationTimedOut);
    }

    // SAFETY: The event is the only kind that this queue receives, and it owns everything that is read here.
    // Each pointer is checked before it is followed.
    unsafe {
        let code = Code::from(native::rd_kafka_event_error(event.0));
        if code != Code::NoError {
            return Err(code);
        }

        let result = native::rd_kafka_event_DescribeTopics_result(event.0);
        let mut count = 0;
        let topics = native::rd_kafka_DescribeTopics_result_topics(result, ptr::from_mut(&mut count));
        if count == 0 {
            return Err(Code::UnknownTopicOrPartition);
        }

        let error = native::rd_kafka_TopicDescription_error(*topics);
        if !error.is_null() {
            return Err(native::rd_kafka_error_code(error).into());
        }

        let uuid = native::rd_kafka_TopicDescription_topic_id(*topics);
        let mut id = [0; 16];
        if !uuid.is_null() {
            id[..8].copy_from_slice(&native::rd_kafka_Uuid_most_significant_bits(uuid).to_be_bytes());
            id[8..].copy_from_slice(&native::rd_kafka_Uuid_least_significant_bits(uuid).to_be_bytes());
        }

        native::rd_kafka_TopicDescription_partitions(*topics, ptr::from_mut(&mut count));
        Ok((id, count as i32))
    }
}

/// Visits the name and value of each header. Unlike `Message::headers`, it does not panic on a name that is
/// not UTF-8, which any producer can send.
pub(crate) fn visit_headers(message: &BorrowedMessage<'_>, mut visit: impl FnMut(&str, Option<&[u8]>)) {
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
