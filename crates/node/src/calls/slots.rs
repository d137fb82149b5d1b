//! How much slow work runs at once, and how much may wait for its turn. It runs on tokio's blocking threads,
//! and never knows what it is.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::Semaphore;
use tollgate_config::limits;
use tollgate_sys::threads;

/// Admits slow work: some of it runs, some waits, and the rest is refused.
pub struct Slots {
    running: Semaphore,
    taken: AtomicUsize,
}

/// Why work has no result.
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
        self.0.taken.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Slots {
    pub fn new() -> Arc<Slots> {
        let running = Semaphore::new(limits::QUERIES_AT_ONCE_MAX);
        Arc::new(Slots { running, taken: AtomicUsize::new(0) })
    }

    /// Runs the work when its turn comes, on a thread that may block; refuses when too much waits already.
    pub async fn run<R: Send + 'static>(
        self: Arc<Slots>,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, SlotError> {
        let before = self.taken.fetch_add(1, Ordering::AcqRel);
        let taken = Permit(self.clone());
        if before >= limits::QUERIES_WAITING_MAX {
            return Err(SlotError::Busy);
        }
        let _permit = self.running.acquire().await.map_err(|_| SlotError::Busy)?;
        let done = tokio::task::spawn_blocking(move || {
            let _taken = taken;
            work()
        });
        Ok(done.await?)
    }
}

/// Does long work on a thread that leaves the processors to calls, and waits for it. A thread can't get its
/// priority back, so it is none of tokio's, which do short things too.
pub fn beside_calls<R: Send>(work: impl FnOnce() -> R + Send) -> Result<R, SlotError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("query".to_string()).spawn_scoped(scope, || {
            threads::leave_inherited_processor();
            threads::lower_priority();
            work()
        });
        Ok(thread
            .map_err(|_| SlotError::Busy)?
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_beyond_the_bound_is_refused_and_a_panic_frees_its_slot() {
        let slots = Slots::new();
        assert_eq!(slots.clone().run(|| 1).await, Ok(1));
        let error = slots.clone().run(|| panic!("as it happens")).await.map(|(): ()| ()).unwrap_err();
        assert!(matches!(error, SlotError::Panic(_)));

        let (release, wait) = std::sync::mpsc::channel::<()>();
        let wait = Arc::new(std::sync::Mutex::new(wait));
        let mut tasks = Vec::new();
        for _ in 0..limits::QUERIES_WAITING_MAX {
            let (slots, wait) = (slots.clone(), wait.clone());
            tasks.push(tokio::spawn(slots.run(move || wait.lock().unwrap().recv().unwrap())));
        }
        while slots.taken.load(Ordering::Acquire) < limits::QUERIES_WAITING_MAX {
            tokio::task::yield_now().await;
        }
        let refused = slots.clone().run(|| ()).await.unwrap_err();
        assert_eq!(refused, SlotError::Busy);
        tasks.iter().for_each(|_| release.send(()).unwrap());
        for task in tasks {
            assert_eq!(task.await.unwrap(), Ok(()));
        }
        assert_eq!(slots.clone().run(|| 2).await, Ok(2), "there is room again");
    }
}
