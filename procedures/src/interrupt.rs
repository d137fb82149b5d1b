//! How a transaction is ended from outside that takes too long. Whoever watches it writes its number here,
//! and the transaction looks whenever its procedure asks for a table or for the time, or its rules for a
//! history. One that asks for none of them can't be ended. It never knows: how long is too long.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

/// A transaction's reservation of working memory. Calling it sets the size in bytes, or returns why the
/// transaction has to end. Dropping it releases the memory.
pub type MemoryReservation = Box<dyn FnMut(usize) -> Result<(), String>>;

type MemorySource = Box<dyn Fn() -> MemoryReservation + Send + Sync>;

/// The number of the transaction that has to end, and the source of working memory.
#[derive(Default)]
pub struct Interrupt(AtomicU64, OnceLock<MemorySource>);

/// What the code of a transaction that was ended panics with, past the panic hook: nothing is wrong with it.
pub struct Interrupted;

/// Of transactions that nobody watches.
pub static NEVER: Interrupt = Interrupt(AtomicU64::new(0), OnceLock::new());

impl Interrupt {
    /// Makes transactions reserve their working memory from `source`. Only the first call has an effect.
    pub fn limit_memory(&self, source: impl Fn() -> MemoryReservation + Send + Sync + 'static) {
        self.1.get_or_init(|| Box::new(source));
    }

    /// The transaction of that number ends at its next look. Another one is not touched.
    pub fn end(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    #[inline]
    pub fn check(&self, number: u64) {
        if self.0.load(Ordering::Relaxed) == number {
            interrupt();
        }
    }
}

/// Where long work that holds the tables looks whether its transaction has to end.
#[derive(Clone, Copy)]
pub struct Checkpoint<'a>(pub &'a Interrupt, pub u64);

impl Checkpoint<'_> {
    /// Of work that nobody watches.
    pub const NEVER: Checkpoint<'static> = Checkpoint(&NEVER, u64::MAX);

    #[inline]
    pub fn pass(self) {
        self.0.check(self.1);
    }

    /// Returns an empty reservation, or `None` if memory is not limited.
    pub fn memory(self) -> Option<MemoryReservation> {
        self.0.1.get().map(|source| source())
    }
}

#[cold]
fn interrupt() -> ! {
    std::panic::resume_unwind(Box::new(Interrupted))
}
