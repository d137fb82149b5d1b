//! InitProducerId: allocates the ID and epoch of an idempotent producer.

use super::{codes::ErrorCode, message::message};

message! {
    struct InitProducerIdRequest {
        /// `None` for a producer that is idempotent but not transactional.
        transactional_id: Option<String>;
        transaction_timeout_ms: i32;
        /// The current producer ID, or -1 if there is none yet.
        producer_id: i64 [3..] = -1;
        producer_epoch: i16 [3..] = -1;
    }

    struct InitProducerIdResponse {
        throttle_time_ms: i32;
        error: ErrorCode;
        producer_id: i64 = -1;
        producer_epoch: i16;
    }
}
