//! Admission control for slow work, such as queries, that runs on Tokio's blocking threads.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::Semaphore;
use tollgate_config::limits;
use tollgate_sys::threads;

/// A concurrency limit with a bounded wait queue.
pub struct Slots {
    running: Semaphore,
    taken: AtomicUsize,
}

/// The reason a task produced no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SlotError {
    #[error("the server is busy; please try again")]
    Busy,
    #[error("{0}")]
    Panic(String),
}

impl From<tokio::task::JoinError> for SlotError {
    fn from(error: tokio::task::JoinError) -> SlotError {
        SlotError::Panic(error.to_string())
    }
}

/// A permit for a running or queued task.
struct Permit(Arc<Slots>);

impl Drop for Permit {
    fn drop(&mut self) {
        let before = self.0.taken.fetch_sub(1, Ordering::AcqRel);
        debug_assert!(before > 0, "the number of tasks is negative");
    }
}

impl Slots {
    pub fn new() -> Arc<Slots> {
        let running = Semaphore::new(limits::CONCURRENT_QUERIES_MAX);
        Arc::new(Slots { running, taken: AtomicUsize::new(0) })
    }

    /// Waits for a free slot and runs `work` on a blocking thread.
    ///
    /// # Errors
    ///
    /// Returns `Busy` if the wait queue is full, and `Panic` if `work` panics.
    pub async fn run<R: Send + 'static>(
        self: Arc<Slots>,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, SlotError> {
        let before = self.taken.fetch_add(1, Ordering::AcqRel);
        // Create the permit before the check, so that a rejection also undoes the increment.
        let taken = Permit(self.clone());
        if before >= limits::QUERIES_WAITING_MAX {
            return Err(SlotError::Busy);
        }

        let _permit = self.running.acquire().await.map_err(|_| SlotError::Busy)?;
        let done = tokio::task::spawn_blocking(move || {
            // The work continues if the caller is canceled, so it must still count as queued.
            let _taken = taken;
            work()
        });
        Ok(done.await?)
    }
}

/// Runs `work` on a new low-priority thread and blocks until it finishes. Tokio's pooled threads cannot be
/// used, because a thread cannot raise its priority again.
pub fn run_at_low_priority<R: Send>(work: impl FnOnce() -> R + Send) -> Result<R, SlotError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("query".to_string()).spawn_scoped(scope, || {
            threads::leave_inherited_cpu();
            threads::lower_priority();
            work()
        });

        let thread = thread.map_err(|_| SlotError::Busy)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn excess_work_is_rejected_and_panic_frees_slot() {
        let slots = Slots::new();
        assert_eq!(slots.clone().run(|| 1).await, Ok(1));
        let error = slots.clone().run(|| panic!("deliberate panic")).await.map(|(): ()| ()).unwrap_err();
        assert!(matches!(error, SlotError::Panic(_)));

        let (release, wait) = std::sync::mpsc::channel::<()>();
        let wait = Arc::new(std::sync::Mutex::new(wait));
        let mut tasks = Vec::new();
        for _ in 0..limits::QUERIES_WAITING_MAX {
            let slots = slots.clone();
            let wait = wait.clone();
            tasks.push(tokio::spawn(slots.run(move || wait.lock().unwrap().recv().unwrap())));
        }

        while slots.taken.load(Ordering::Acquire) < limits::QUERIES_WAITING_MAX {
            tokio::task::yield_now().await;
        }
        let refused = slots.clone().run(|| ()).await.unwrap_err();
        assert_eq!(refused, SlotError::Busy);

        for _ in &tasks {
            release.send(()).unwrap();
        }
        for task in tasks {
            assert_eq!(task.await.unwrap(), Ok(()));
        }
        assert_eq!(slots.clone().run(|| 2).await, Ok(2), "the slots should be free again");
    }
}
