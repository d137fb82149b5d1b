//! Size and time limits of the engine.

/// The interval between the ticks of a busy engine.
pub const TICK_NS: u64 = 50_000_000;

/// The effect size at which a round is cut, even if the log is busy.
pub const ROUND_CUT_BYTES: usize = 4 << 20;

/// Maximum number of a partition's calls that run as one job. This bounds the batching delay.
pub const JOB_CALLS_MAX: usize = 768;

/// The size of the parameters or effects that cost about as much to process as one small call.
pub const BYTES_PER_WEIGHT: usize = 128;

/// The predicted time that counts as one call. A job replies only when it ends, so this keeps one with slow
/// calls to about 50 ms, and leaves the other partitions to other executors.
pub const NS_PER_WEIGHT: usize = 64_000;

/// The total size of the queued calls above which front ends have to wait.
pub const QUEUED_BYTES_MAX: usize = 8 << 20;

/// Maximum size of the effects of a job after a call: half of the maximum WAL record size. An
/// oversized record would stop the leader, and then its successor when the call is retried.
pub const CALL_EFFECT_BYTES_MAX: usize = 512 << 20;

/// The total effect size of the open blocks above which calls are rejected until the blocks are cut. It
/// leaves space in a WAL record for the effects of one more call.
pub const ROUND_EFFECT_BYTES_MAX: usize = 256 << 20;

/// Maximum total size of the calls queued behind a long call. Further calls get a retryable error.
pub const LONG_CALL_WAITING_BYTES_MAX: usize = 16 << 20;

/// Maximum number of rows of `TOLLGATE_SESSIONS` that one transaction deletes or converts.
pub const SESSIONS_PER_TICK_MAX: usize = 1_000;

/// The size of the converted rows of `TOLLGATE_SESSIONS` at which a transaction ends early.
pub const SESSION_BYTES_PER_TICK_MAX: usize = 1 << 20;

/// Ticks for which a former leader waits for the outcome of its uncommitted blocks (two seconds). After that,
/// their calls fail with an unknown outcome.
pub const OUTCOME_TICKS_MAX: u32 = 40;

/// Largest reply that is buffered without reserving memory on the caller's connection.
pub const UNRESERVED_REPLY_BYTES_MAX: usize = 1 << 10;
