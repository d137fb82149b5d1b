//! Moves expensive parts of a request off the network thread.
//!
//! A task wrapped in [`task`] normally runs on the network thread. While it awaits [`run`], the whole task is
//! polled on a worker thread instead. Unlike a closure for `spawn_blocking`, offloaded code can therefore
//! borrow and await. The code occupies a worker only while it computes: whenever it is suspended at an await,
//! the worker is free for other requests. Dropping the task cancels the code at its next suspension.
//!
//! Front ends offload the work that they know to be expensive. Two measured limits cover the rest. A task
//! yields at its next socket read once its time slice is over, and a task that has blocked the network thread
//! anyway runs entirely on the workers for a while.

use crate::clock;
use std::{
    cell::Cell,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Wake, Waker, ready},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, ReadBuf},
    sync::{Notify, Semaphore},
};

/// Largest input that the network thread decodes or encodes in one step; about a millisecond of work.
pub const NETWORK_THREAD_BYTES_MAX: usize = 128 << 10;

/// Number of threads that decode and encode larger inputs. They share CPUs with the executors.
pub const REQUEST_WORKERS: usize = 2;

/// The time after which a task yields instead of reading more input.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// The CPU time from which one poll counts as blocking the thread.
const BLOCKING: Duration = Duration::from_millis(25);

/// The time that a blocking task spends on the workers, as a multiple of the time for which it blocked.
const DEMOTION_FACTOR: u32 = 20;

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
    /// The start of the current poll of a [`task`].
    static POLL_START: Cell<Option<Instant>> = const { Cell::new(None) };
    /// A recent reading of this thread's CPU time, which is too slow to read for every poll.
    static CPU_SAMPLE: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// A guard for one poll of a task. It resets the thread's state even if the task panics.
struct Turn {
    start: Instant,
    /// The thread's CPU time, at most one [`TIME_SLICE`] before the start.
    cpu_before: Duration,
}

impl Turn {
    fn begin(start: Instant, mode: Mode) -> Turn {
        let sample = CPU_SAMPLE.get().filter(|(taken, _)| start - *taken < TIME_SLICE);
        let sample = sample.unwrap_or_else(|| (start, clock::thread_time()));

        CPU_SAMPLE.set(Some(sample));
        POLL_START.set(Some(start));
        MODE.set(mode);
        Turn { start, cpu_before: sample.1 }
    }

    /// Returns the time until which the task must stay on the workers, if this poll has blocked the thread.
    fn demotion(&self) -> Option<Instant> {
        let now = clock::now();
        if now - self.start < BLOCKING {
            return None;
        }

        // On a busy machine, the thread may not have been running.
        let cpu_time = clock::thread_time().saturating_sub(self.cpu_before);
        (cpu_time >= BLOCKING).then(|| now + cpu_time * DEMOTION_FACTOR)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        MODE.set(Mode::MayCompute);
        POLL_START.set(None);
    }
}

/// Yields if the current [`task`] has used up its time slice.
pub(crate) fn poll_time_slice(context: &mut Context<'_>) -> Poll<()> {
    if POLL_START.get().is_none_or(|start| start.elapsed() < TIME_SLICE) {
        return Poll::Ready(());
    }

    // Unlike an immediate wake-up, this lets the runtime check the other sockets first.
    pin!(tokio::task::yield_now()).poll(context)
}

/// A reader that yields once its task has used up its time slice.
pub(crate) struct TimeSliced<R>(pub(crate) R);

impl<R: AsyncRead + Unpin> AsyncRead for TimeSliced<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        ready!(poll_time_slice(context));
        Pin::new(&mut self.0).poll_read(context, buffer)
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
    let mut demoted_until = None;
    loop {
        let inline = poll_fn(|context| {
            let now = clock::now();
            if demoted_until.is_some_and(|until| now < until) {
                return Poll::Ready(None);
            }

            let turn = Turn::begin(now, Mode::Network);
            let poll = task.as_mut().poll(context);
            demoted_until = turn.demotion();
            match poll {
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
            let turn = Turn::begin(clock::now(), Mode::MayCompute);
            (task.as_mut().poll(&mut Context::from_waker(&waker)), turn.demotion(), task)
        });

        task = match step.await {
            Ok((Poll::Ready(output), ..)) => return output,
            Ok((Poll::Pending, demotion, task)) => {
                // Work that was offloaded on purpose does not count against a task.
                demoted_until =
                    demoted_until.filter(|until| clock::now() < *until).and(demotion.max(demoted_until));
                task
            }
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

    fn compute(time: Duration) {
        let end = clock::thread_time() + time;
        while clock::thread_time() < end {}
    }

    #[tokio::test]
    async fn a_task_that_blocks_the_network_thread_moves_to_a_worker() {
        let network = thread::current().id();
        let locations = task(async move {
            tokio::task::yield_now().await;
            let before = thread::current().id() == network;

            compute(8 * BLOCKING);
            tokio::task::yield_now().await;
            (before, thread::current().id() == network)
        });
        assert_eq!(locations.await, (true, false));
    }

    #[tokio::test]
    async fn a_task_with_endless_input_lets_other_tasks_run() {
        let reader = task(async {
            let other = tokio::spawn(async {});
            compute(TIME_SLICE);
            tokio::io::AsyncReadExt::read_u8(&mut TimeSliced(&[0_u8][..])).await.unwrap();
            other.is_finished()
        });
        assert!(tokio::spawn(reader).await.unwrap());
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
