//! The deterministic partition executor. It consumes calls and replicated log events, and produces replies
//! and log entries. The server and the simulator drive the same code, passing in time and I/O.
//!
//! An [`engine`] owns several [`partition`]s. Each [`call`] appends its effects to the partition's open
//! [`block`]. The blocks of one [`round`] form a log entry, and [`replies`] are held until it commits.
//!
//! [`idempotency`] and [`forwarding`] deduplicate retries. [`long_calls`] isolates slow procedures,
//! [`ingest_batch`] runs Kafka records as calls, and [`expiry`] enforces TTLs and stream retention.

pub mod block;
pub mod call;
pub mod counters;
pub mod engine;
pub mod expiry;
pub mod failure;
pub mod forwarding;
pub mod high_watermarks;
pub mod idempotency;
pub mod ingest_batch;
pub mod limits;
pub mod long_calls;
pub mod partition;
mod prefetch;
pub mod replies;
pub mod round;
pub mod running;
