//! The bounds of the engine, each with its reason.

/// Effects in one block; the block is cut when it is reached, whatever the log is doing.
pub const BLOCK_EFFECT_BYTES_MAX: usize = 4 << 20;

/// Effects that a call may leave in the open blocks: half of what a record of the log takes. More would end
/// the node, and its successor when the call comes again.
pub const CALL_EFFECT_BYTES_MAX: usize = 512 << 20;

/// Effects in all open blocks, beyond which no call begins until they are cut. With those of one more call
/// they still fit a record of the log.
pub const ROUND_EFFECT_BYTES_MAX: usize = 256 << 20;

/// Calls that wait for a partition whose long call runs. The next is told to try again.
pub const LONG_CALL_WAITING_BYTES_MAX: usize = 16 << 20;

/// Sessions that a partition knows, unless the config says otherwise; then the oldest makes room.
pub const SESSIONS_MAX: u64 = 250_000;

/// Old sessions deleted in each partition at each tick.
pub const SESSIONS_EXPIRED_PER_TICK_MAX: usize = 1_000;

/// Ticks for which a node that no longer leads waits to hear what became of its last blocks: two seconds.
/// Then their callers are told that the outcome is unknown.
pub const OUTCOME_TICKS_MAX: u32 = 40;

/// Largest reply that is buffered without asking the caller's connection for memory.
pub const UNRESERVED_REPLY_BYTES_MAX: usize = 1 << 10;
