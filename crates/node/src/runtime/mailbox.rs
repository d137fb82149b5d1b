//! The scheduler's input queues, and the signals that wake a thread to process them.
//!
//! Queuing never takes the scheduler's lock, so it is safe while that lock or the consensus lock is held.

use super::backlog::EventBatch;
use crossbeam::{channel::Sender, queue::SegQueue};
use parking_lot::{Condvar, Mutex};
use std::{
    cell::RefCell,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering, fence},
    },
    thread::Thread,
};
use tokio::sync::{Notify, Semaphore};
use tollgate_config::limits;
use tollgate_engine::{
    call::PartitionId,
    engine::{Engine, Visit},
    job::Job,
    partition::PartitionState,
    read_ahead::ParkedCall,
    submission::Submission,
};

/// The thread that should process a queued item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOn {
    /// A network thread, after its current task. This avoids a wake-up.
    NetThread,
    /// An executor thread, which keeps the network threads free.
    Executor,
    /// An executor thread after the next tick, for work that is not urgent.
    NextTick,
}

/// A request to the scheduler.
pub(crate) enum Input {
    /// Calls that hold one of the mailbox's permits.
    Calls(Submission),
    Visit(Visit),
    /// Publishes statistics immediately, including memory usage, and then drops the sender.
    PublishStats(Sender<()>),
    Inspect(Box<dyn FnOnce(&Engine) + Send>),
    LongCallFinished(Box<Job>),
    Resume(ParkedCall),
    Stop,
}

/// A notification from the replicated log, delivered in order and ahead of any inputs.
pub(super) enum LogNotification {
    Log(Arc<EventBatch>),
    /// A snapshot of a partition, received from another node.
    Snapshot(PartitionId, Box<PartitionState>),
}

thread_local! {
    /// The signal of the task that runs jobs on this network thread.
    static HELPER: RefCell<Weak<Notify>> = const { RefCell::new(Weak::new()) };
}

pub(crate) struct Mailbox {
    pub(super) inputs: SegQueue<Input>,
    pub(super) notifications: SegQueue<LogNotification>,
    /// One permit per batch. The scheduler withholds them while the queue is at its memory limit.
    pub(crate) permits: Semaphore,
    /// Signals that a job has ended which may have been most of the load.
    pub(crate) slow_job_ended: Notify,
    /// Whether an executor should check for work. It stays set until one does, so no wake-up is lost.
    is_signaled: Mutex<bool>,
    executors: Condvar,
    /// The executors that are woken only if all others are busy.
    reserve: Condvar,
    /// The helper of the network thread that queued work last, and is thus likely to await the next commit.
    last_helper: Mutex<Weak<Notify>>,
    pub(super) ticker: OnceLock<Thread>,
    closed: AtomicBool,
    /// Whether the node can run at a reduced tick rate.
    is_idle: AtomicBool,
    idle_change: Notify,
}

impl Mailbox {
    pub(super) fn new() -> Mailbox {
        Mailbox {
            inputs: SegQueue::new(),
            notifications: SegQueue::new(),
            permits: Semaphore::new(limits::EXECUTOR_BATCHES_MAX),
            slow_job_ended: Notify::new(),
            is_signaled: Mutex::new(false),
            executors: Condvar::new(),
            reserve: Condvar::new(),
            last_helper: Mutex::default(),
            ticker: OnceLock::new(),
            closed: AtomicBool::new(false),
            is_idle: AtomicBool::new(false),
            idle_change: Notify::new(),
        }
    }

    /// Queues an input. Returns `false` if the mailbox is closed.
    pub(super) fn put(&self, input: Input, run_on: RunOn) -> bool {
        // Push first. Checking first could strand an input, and its sender, in a mailbox that just closed.
        self.inputs.push(input);
        if self.discard_if_closed() {
            return false;
        }

        self.wake(run_on);
        true
    }

    /// Ensures that a thread will process the queues.
    pub(super) fn wake(&self, run_on: RunOn) {
        let is_handled = match run_on {
            // An idle node ticks too rarely to wait for.
            RunOn::NextTick => !self.is_idle(),
            RunOn::NetThread => self.wake_helper(),
            RunOn::Executor => false,
        };
        if is_handled {
            return;
        }

        // One pending signal is enough, because the executor that takes it wakes another if necessary.
        let was_signaled = std::mem::replace(&mut *self.is_signaled.lock(), true);
        if !was_signaled && !self.executors.notify_one() {
            self.reserve.notify_one();
        }
    }

    fn wake_helper(&self) -> bool {
        // Prefer the current thread, which is already awake.
        let local = HELPER.with_borrow(Weak::upgrade);
        let Some(helper) = local.or_else(|| self.last_helper.lock().upgrade()) else { return false };
        helper.notify_one();
        true
    }

    fn wake_ticker(&self) {
        if let Some(ticker) = self.ticker.get() {
            ticker.unpark();
        }
    }

    /// Registers the calling thread as a helper for as long as the returned signal exists.
    pub(super) fn register_helper() -> Arc<Notify> {
        let signal = Arc::new(Notify::new());
        HELPER.set(Arc::downgrade(&signal));
        signal
    }

    /// Waits until the helper with this signal is woken.
    pub(super) async fn wait_as_helper(&self, signal: &Arc<Notify>) {
        signal.notified().await;
        *self.last_helper.lock() = Arc::downgrade(signal);
    }

    /// Blocks until this executor is woken. Returns `false` once the mailbox is closed.
    pub(super) fn wait_as_executor(&self, is_reserve: bool) -> bool {
        let signal = if is_reserve { &self.reserve } else { &self.executors };
        let mut is_signaled = self.is_signaled.lock();
        while !std::mem::take(&mut *is_signaled) && !self.is_closed() {
            signal.wait(&mut is_signaled);
        }

        !self.is_closed()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::Relaxed)
    }

    pub(super) fn set_idle(&self, is_idle: bool) {
        if self.is_idle() != is_idle {
            self.is_idle.store(is_idle, Ordering::Relaxed);
            self.idle_change.notify_one();
            self.wake_ticker();
        }
    }

    /// Waits until the node is active. Returns immediately if it has been active since the previous call.
    /// Supports only one waiter.
    pub(crate) async fn wait_for_activity(&self) {
        if self.is_idle() {
            self.idle_change.notified().await;
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Rejects further inputs and stops all threads.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.permits.close();
        self.discard_if_closed();

        // Under the lock, every executor either is waiting or has yet to check the flag.
        drop(self.is_signaled.lock());
        self.executors.notify_all();
        self.reserve.notify_all();
        self.wake_ticker();
    }

    fn discard_if_closed(&self) -> bool {
        // Either `put` sees the flag, or `close` sees the input.
        fence(Ordering::SeqCst);
        if !self.is_closed() {
            return false;
        }

        // Dropping the inputs closes their reply channels, which releases anyone who waits on them.
        while self.inputs.pop().is_some() {}
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Races producers against executors that go to sleep. There are no ticks to hide a lost wake-up.
    #[test]
    fn no_wakeup_is_lost() {
        let mailbox = Mailbox::new();
        let execute = |is_reserve| {
            while mailbox.wait_as_executor(is_reserve) {
                while let Some(Input::PublishStats(done)) = mailbox.inputs.pop() {
                    let _ = done.send(());
                }
            }
        };

        let round_trip = |run_on| {
            let (done, finished) = crossbeam::channel::bounded(1);
            mailbox.put(Input::PublishStats(done), run_on)
                && finished.recv_timeout(Duration::from_secs(60)).is_ok()
        };

        std::thread::scope(|scope| {
            for number in 0..3 {
                scope.spawn(move || execute(number > 0));
            }

            let produce = |run_on| scope.spawn(move || (0..2000).all(|_| round_trip(run_on)));
            let results =
                [RunOn::Executor, RunOn::NetThread].map(produce).map(|thread| thread.join().unwrap());
            mailbox.close();
            assert_eq!(results, [true; 2]);
        });
        assert!(!mailbox.put(Input::Stop, RunOn::Executor));
    }
}
