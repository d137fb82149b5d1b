//! Cooperative cancellation and memory limits for transactions.
//!
//! The watchdog stores the number of the transaction to cancel. The transaction checks it whenever it
//! accesses a table, a history or the clock, and the executor does so whenever work is charged to the
//! thread's [meter](tollgate_storage::meter). Code that does none of these cannot be canceled.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

/// A transaction's working memory reservation. Call it with a size in bytes to resize it, and drop it to
/// release the memory. An error means that the transaction must abort.
pub type MemoryReservation = Box<dyn FnMut(usize) -> Result<(), ReservationError>>;

/// The error of the server's memory pool, on which the deterministic core does not depend.
pub type ReservationError = Box<dyn std::error::Error>;

type MemorySource = Box<dyn Fn() -> MemoryReservation + Send + Sync>;

/// The number of the transaction to cancel, and the source of working memory.
#[derive(Default)]
pub struct Interrupt {
    canceled: AtomicU64,
    memory: OnceLock<MemorySource>,
}

/// The unwind payload of a canceled transaction. It bypasses the panic hook, because cancellation is not a
/// bug.
pub struct Interrupted;

/// An interrupt that never fires, for transactions without a watchdog.
pub static NEVER: Interrupt = Interrupt { canceled: AtomicU64::new(0), memory: OnceLock::new() };

impl Interrupt {
    /// Makes transactions reserve their working memory from `source`. Only the first call has an effect.
    pub fn limit_memory(&self, source: impl Fn() -> MemoryReservation + Send + Sync + 'static) {
        self.memory.get_or_init(|| Box::new(source));
    }

    /// Cancels transaction `number` at its next check. Other transactions are unaffected.
    pub fn cancel(&self, number: u64) {
        self.canceled.store(number, Ordering::Relaxed);
    }

    /// Unwinds with [`Interrupted`] if transaction `number` was canceled.
    #[inline]
    pub fn check(&self, number: u64) {
        if self.canceled.load(Ordering::Relaxed) == number {
            interrupt();
        }
    }
}

/// A handle that lets long-running work check for cancellation while it borrows the tables.
#[derive(Clone, Copy)]
pub struct Checkpoint<'a>(pub &'a Interrupt, pub u64);

impl Checkpoint<'_> {
    /// A checkpoint that is never canceled.
    pub const NEVER: Checkpoint<'static> = Checkpoint(&NEVER, u64::MAX);

    /// Unwinds with [`Interrupted`] if the transaction was canceled.
    #[inline]
    pub fn check_canceled(self) {
        self.0.check(self.1);
    }

    /// Returns an empty reservation, or `None` if memory is not limited.
    pub fn memory(self) -> Option<MemoryReservation> {
        self.0.memory.get().map(|source| source())
    }
}

#[cold]
fn interrupt() -> ! {
    std::panic::resume_unwind(Box::new(Interrupted))
}
