//! What decides: calls and events of the replicated log come in; replies and entries for that log come
//! out. The server's executors and the simulator drive the same code.
//!
//! In reading order: [`call`], a call on its way in; [`partition`], where it runs, and when its reply may
//! leave; [`block`] and [`round`], what is logged of it; [`replies`], those that wait; [`failure`], why a
//! call was not done; [`idempotency`], what was answered before; [`partition::ingest`] and [`ingest_batch`],
//! many records as one call; [`prefetch`], rows that calls to come will need; [`long_calls`], which run
//! alone, and [`running`], what the watchdog sees of them; [`expiry`], what goes by itself;
//! [`high_watermarks`], how far streams reach; [`counters`]; [`records`], Kafka's record batches; [`engine`],
//! the partitions of one executor; [`forwarding`], receipts for forwarded calls.
//!
//! It never knows: sockets, files, clocks, threads.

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
pub mod records;
pub mod replies;
pub mod round;
pub mod running;
