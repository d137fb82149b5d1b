//! The deterministic partition executor. It consumes calls and replicated log events, and produces replies
//! and log entries. The server and the simulator drive the same code, passing in time and I/O.
//!
//! The [`engine`] owns the [`partition`]s and lends them to [`job`]s, which run [`call`]s in parallel. A
//! job's effects join the open [`block`] of each of its partitions. The blocks of one [`round`] form a log
//! entry, and [`replies`] are held until it commits.
//!
//! [`idempotency`] and [`forwarding`] deduplicate retries. [`long_calls`] isolates slow procedures,
//! [`ingest_batch`] runs Kafka records as calls, and [`expiry`] enforces TTLs and stream retention. [`costs`]
//! and [`load`] predict how long a new call would wait.

pub mod block;
pub mod call;
mod commit;
pub mod costs;
pub mod counters;
pub mod engine;
pub mod expiry;
pub mod failure;
pub mod forwarding;
pub mod high_watermarks;
pub mod idempotency;
pub mod ingest_batch;
pub mod job;
pub mod limits;
pub mod load;
pub mod long_calls;
pub mod memory_budget;
pub mod partition;
mod prefetch;
mod queue;
pub mod read_ahead;
pub mod replies;
pub mod round;
pub mod running;
pub mod shares;
pub mod submission;

#[cfg(test)]
mod tests;
