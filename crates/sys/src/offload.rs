//! Moves expensive parts of a request off the network thread.
//!
//! A task wrapped in [`task`] normally runs on the network thread. While it awaits [`run`], the whole task is
//! polled on a worker thread instead. Unlike a closure for `spawn_blocking`, offloaded code can therefore
//! borrow and await. The code occupies a worker only while it computes: whenever it is suspended at an await,
//! the worker is free for other requests. Dropping the task cancels the code at its next suspension.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};
use tokio::sync::{Notify, Semaphore};

/// Largest input that the network thread decodes or encodes in one step; about a millisecond of work.
pub const NETWORK_THREAD_BYTES_MAX: usize = 128 << 10;

/// Number of threads that decode and encode larger inputs. They share CPUs with the executors.
pub const REQUEST_WORKERS: usize = 2;

static WORKERS: Semaphore = Semaphore::const_new(REQUEST_WORKERS);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// On a worker, or outside any [`task`].
    MayCompute,
    Network,
    /// On the network thread, and the task has reached offloaded code.
    NeedsWorker,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::MayCompute) };
}

/// Resets the mode after a poll, even if the task panics.
struct ResetMode;

impl Drop for ResetMode {
    fn drop(&mut self) {
        MODE.set(Mode::MayCompute);
    }
}

/// Remembers a wake-up that arrives while the task is still on a worker.
#[derive(Default)]
struct WakeUp(Notify);

impl Wake for WakeUp {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Wraps the top-level future of a task so that it can use [`run`].
pub fn task<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> + Send {
    drive(Box::pin(future))
}

async fn drive<T: Send + 'static>(mut task: Task<T>) -> T {
    loop {
        let inline = poll_fn(|context| {
            let _reset = ResetMode;
            MODE.set(Mode::Network);
            match task.as_mut().poll(context) {
                Poll::Pending if MODE.get() == Mode::NeedsWorker => Poll::Ready(None),
                poll => poll.map(Some),
            }
        });
        if let Some(output) = inline.await {
            return output;
        }

        let permit = WORKERS.acquire().await.expect("the semaphore is never closed");
        let wake_up = Arc::new(WakeUp::default());
        let waker = Waker::from(wake_up.clone());
        let step = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            (task.as_mut().poll(&mut Context::from_waker(&waker)), task)
        });

        task = match step.await {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, task)) => task,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and drops this task next.
            Err(_) => return std::future::pending().await,
        };
        wake_up.0.notified().await;
    }
}

/// Runs `work` on a worker thread. Outside a [`task`], runs it on the current thread.
pub fn run<F: Future>(work: F) -> impl Future<Output = F::Output> {
    when(true, Box::pin(work))
}

/// Runs `work`, whose cost is proportional to `bytes`, on a worker thread unless it is small.
pub fn if_large<F: Future>(bytes: usize, work: F) -> impl Future<Output = F::Output> {
    when(bytes > NETWORK_THREAD_BYTES_MAX, work)
}

/// Runs `work` on a worker thread if `is_expensive`, and on the current thread otherwise.
pub fn when<F: Future>(is_expensive: bool, work: F) -> impl Future<Output = F::Output> {
    whenever(move || is_expensive, work)
}

/// Like [`when`], for work whose cost is not known in advance: `is_expensive` is called each time `work` is
/// polled.
pub async fn whenever<F: Future>(is_expensive: impl Fn() -> bool, work: F) -> F::Output {
    let mut work = pin!(work);
    let output = poll_fn(|context| {
        if is_expensive() && MODE.get() != Mode::MayCompute {
            MODE.set(Mode::NeedsWorker);
            return Poll::Pending;
        }
        work.as_mut().poll(context)
    })
    .await;

    if is_expensive() {
        // Releases the worker.
        tokio::task::yield_now().await;
    }

    output
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn only_offloaded_code_leaves_the_network_thread() {
        let network = thread::current().id();
        let is_inline = move || thread::current().id() == network;
        let locations = task(async move {
            let small = if_large(1, async { is_inline() }).await;
            let offloaded = run(async {
                let before = is_inline();
                tokio::spawn(async {}).await.unwrap();
                (before, is_inline())
            });
            (small, offloaded.await, is_inline())
        });
        assert_eq!(locations.await, (true, (false, false), true));
    }

    #[tokio::test]
    async fn endless_work_shares_the_workers_and_stops_when_aborted() {
        let mut running = Vec::new();
        for _ in 0..=REQUEST_WORKERS {
            let (start, started) = oneshot::channel();
            let (alive, dropped) = oneshot::channel::<()>();
            let handle = tokio::spawn(task(run(async move {
                start.send(()).unwrap();
                while !alive.is_closed() {
                    tokio::task::yield_now().await;
                }
            })));

            started.await.unwrap();
            running.push((handle, dropped));
        }

        for (handle, dropped) in running {
            handle.abort();
            assert!(dropped.await.is_err());
        }
    }
}
