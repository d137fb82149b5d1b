//! An executor's mailbox: its input queues, and the executor itself behind a lock.
//!
//! The design is flat combining. The thread that holds the lock processes all queued inputs, and checks the
//! queues again after unlocking. Which thread that is depends on the load:
//!
//! - Under light load, the network thread (the *helper*) runs the executors after reading its sockets, so a
//!   single call wakes only the log thread.
//! - When enough work is queued to justify a wake-up, the helper runs executor 0 while the other executors
//!   run on their own threads (the *owners*).
//! - When the helper cannot keep up, the owners take over and the network thread only queues inputs.

use super::thread;
use crossbeam::queue::SegQueue;
use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering, fence},
    },
    thread::Thread,
    time::Duration,
};
use tokio::sync::{Notify, Semaphore};
use tollgate_config::limits;
use tollgate_engine::partition::FatalError;
use tollgate_sys::clock;

/// The state behind a mailbox's lock, which processes its queues.
pub trait Worker: Sized + Send {
    /// A request to the worker.
    type Input: Send;
    /// A notification, which is processed before any inputs.
    type Notification: Send;

    /// Returns the approximate cost of an input, measured in calls.
    fn weight(input: &Self::Input) -> usize;

    /// Processes a bounded amount of queued work. An error terminates the process.
    fn step(&mut self, mailbox: &Mailbox<Self>) -> Result<StepOutcome, FatalError>;

    /// Performs periodic work. Always runs on the owner thread.
    fn on_tick(&mut self);
}

/// The worker's state after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    Continue,
    Stop,
}

/// The thread that should process a queued item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOn {
    /// The network thread, after its current task. This avoids a wake-up.
    NetThread,
    /// The worker's own thread, which keeps the network thread free.
    Owner,
    /// The worker's own thread at its next tick, for work that is not urgent.
    NextTick,
}

/// A worker and its queues. Any thread can enqueue, and the thread that holds the lock processes the queues.
pub struct Mailbox<W: Worker> {
    inputs: SegQueue<W::Input>,
    /// Total weight of the queued inputs. It may briefly be too high.
    weight: AtomicUsize,
    pub notifications: SegQueue<W::Notification>,
    /// Queue capacity, with one permit per batch. The worker releases the permit after dequeuing the batch.
    pub permits: Semaphore,
    worker: Mutex<Option<W>>,
    /// The worker's own thread, once it runs.
    owner: OnceLock<Thread>,
    helper: Arc<Helper>,
    closed: AtomicBool,
    /// Whether the worker can run at a reduced tick rate.
    is_idle: AtomicBool,
    idle_change: Notify,
    /// Set by each tick of the worker's own thread.
    heartbeat: AtomicBool,
}

/// Maximum consecutive steps that the helper runs for one executor, because it also serves sockets and other
/// executors.
const HELPER_STEPS_MAX: usize = 4;

/// Factor by which ticks slow down for an idle worker. Wake-ups account for nearly all CPU use of an idle
/// node.
const IDLE_TICKS: u32 = 10;

impl<W: Worker> Mailbox<W> {
    pub fn new(helper: Arc<Helper>) -> Mailbox<W> {
        Mailbox {
            inputs: SegQueue::new(),
            weight: AtomicUsize::new(0),
            notifications: SegQueue::new(),
            permits: Semaphore::new(limits::EXECUTOR_BATCHES_MAX),
            worker: Mutex::new(None),
            owner: OnceLock::new(),
            helper,
            closed: AtomicBool::new(false),
            is_idle: AtomicBool::new(false),
            idle_change: Notify::new(),
            heartbeat: AtomicBool::new(false),
        }
    }

    /// Installs the worker.
    pub fn set_worker(&self, worker: W) {
        *self.worker.lock() = Some(worker);
    }

    /// Queues an input. Returns `false` if the mailbox is closed.
    pub fn put(&self, input: W::Input, run_on: RunOn) -> bool {
        if self.closed.load(Ordering::Acquire) {
            return false;
        }
        self.weight.fetch_add(W::weight(&input), Ordering::Relaxed);
        self.inputs.push(input);
        self.wake(run_on);
        true
    }

    /// Dequeues the next input.
    pub fn take(&self) -> Option<W::Input> {
        let input = self.inputs.pop()?;
        self.weight.fetch_sub(W::weight(&input), Ordering::Relaxed);
        Some(input)
    }

    /// Returns the number of queued inputs.
    pub fn queue_depth(&self) -> usize {
        self.inputs.len()
    }

    /// Queues a notification. The worker processes notifications in order, at the start of each step.
    pub fn notify(&self, notification: W::Notification, run_on: RunOn) {
        self.notifications.push(notification);
        self.wake(run_on);
    }

    /// Ensures that a thread will process the queued work.
    pub(super) fn wake(&self, run_on: RunOn) {
        // Pairs with the fence in `has_work`: if the lock is held, its holder sees the new work after
        // unlocking.
        fence(Ordering::SeqCst);
        if self.worker.is_locked() {
            return;
        }
        match run_on {
            RunOn::NextTick if !self.is_idle.load(Ordering::Relaxed) => {}
            RunOn::NetThread if self.helper.wake() => {}
            RunOn::NextTick | RunOn::NetThread | RunOn::Owner => self.wake_owner(),
        }
    }

    /// Sets whether the worker is idle, which slows its ticks by [`IDLE_TICKS`]. The caller must hold the
    /// lock.
    pub(super) fn set_idle(&self, is_idle: bool) {
        if self.is_idle.load(Ordering::Relaxed) != is_idle {
            self.is_idle.store(is_idle, Ordering::Relaxed);
            self.idle_change.notify_one();
            self.wake_owner();
        }
    }

    /// Waits until the worker is active. Returns immediately if it has been active since the previous call.
    /// Supports only one waiter.
    pub(crate) async fn wait_for_activity(&self) {
        if self.is_idle.load(Ordering::Relaxed) {
            self.idle_change.notified().await;
        }
    }

    /// Returns whether the worker has ticked since the last call. A tick needs both its thread and its lock.
    pub(super) fn take_heartbeat(&self) -> bool {
        self.heartbeat.swap(false, Ordering::Relaxed)
    }

    fn wake_owner(&self) {
        if let Some(owner) = self.owner.get() {
            owner.unpark();
        }
    }

    fn has_work(&self) -> bool {
        // Pairs with the fence in `wake`: either this thread sees the new work, or the producer sees that the
        // lock is free.
        fence(Ordering::SeqCst);
        !self.inputs.is_empty() || !self.notifications.is_empty()
    }

    /// Wakes the owner if enough work is queued to justify the cost.
    fn wake_owner_if_busy(&self) {
        if self.weight.load(Ordering::Relaxed) >= limits::EXECUTOR_WAKE_CALLS && !self.worker.is_locked() {
            self.wake_owner();
        }
    }

    /// Processes queued work on the calling thread, unless the worker is locked. Wakes the owner for any
    /// remaining work.
    pub fn help(&self) {
        for _ in 0..HELPER_STEPS_MAX {
            if !self.has_work() {
                return;
            }
            let Some(mut guard) = self.worker.try_lock() else { return };
            let Some(worker) = guard.as_mut() else { return };
            if thread::guarded("net", || worker.step(self)) == StepOutcome::Stop {
                self.close(&mut guard);
            }
        }
        if self.has_work() {
            self.wake_owner();
        }
    }

    /// Runs the owner thread's loop until the worker stops.
    pub fn work(&self, tick: Duration) {
        let _ = self.owner.set(std::thread::current());
        let mut last_tick = clock::now();
        while !self.closed.load(Ordering::Acquire) {
            let tick_due =
                last_tick + if self.is_idle.load(Ordering::Relaxed) { tick * IDLE_TICKS } else { tick };
            // Ticks must also run under load, when the queue is never empty.
            let is_tick = clock::now() >= tick_due;
            let guard = match is_tick {
                true => Some(self.worker.lock()),
                false => self.has_work().then(|| self.worker.try_lock()).flatten(),
            };
            let Some(mut guard) = guard else {
                std::thread::park_timeout(tick_due.saturating_duration_since(clock::now()));
                continue;
            };
            let Some(worker) = guard.as_mut() else { continue };
            // A failure exits with the lock held, so no thread uses the worker while stderr is flushed.
            let outcome = thread::guarded("executor", || {
                if is_tick {
                    last_tick = clock::now();
                    worker.on_tick();
                    self.heartbeat.store(true, Ordering::Relaxed);
                }
                // Step after a tick even if the queues are empty, to flush the tick's changes.
                worker.step(self)
            });
            if outcome == StepOutcome::Stop {
                self.close(&mut guard);
            }
        }
    }

    fn close(&self, worker: &mut Option<W>) {
        self.closed.store(true, Ordering::Release);
        *worker = None;
        while self.take().is_some() {}
        self.wake_owner();
    }

    /// Locks the worker, blocking if necessary. Call `after_unlock` after dropping the guard.
    pub fn lock_worker(&self) -> MutexGuard<'_, Option<W>> {
        self.worker.lock()
    }

    /// Wakes the owner for work that was queued while the guard from `lock_worker` was held.
    pub fn after_unlock(&self) {
        if self.has_work() {
            self.wake_owner();
        }
    }
}

/// The task that runs executors on the network thread. One wake-up covers any number of inputs.
#[derive(Default)]
pub struct Helper {
    wakeup: Notify,
    present: AtomicBool,
}

impl Helper {
    /// Wakes the helper. Returns `false` if it is not running.
    fn wake(&self) -> bool {
        let present = self.present.load(Ordering::Acquire);
        if present {
            self.wakeup.notify_one();
        }
        present
    }

    /// Runs queued work in `mailboxes` until the future is dropped. Work that is queued just as it is dropped
    /// waits for the next tick. `gather` wraps a pass over all executors so that they share one WAL sync.
    pub async fn help<W: Worker>(&self, mailboxes: &[Arc<Mailbox<W>>], gather: impl Fn(&dyn Fn())) {
        self.present.store(true, Ordering::Release);
        let _present = PresenceGuard(&self.present);
        loop {
            self.wakeup.notified().await;
            run_round(mailboxes, &gather);
        }
    }
}

/// Runs the queued work of each executor once.
fn run_round<W: Worker>(mailboxes: &[Arc<Mailbox<W>>], gather: impl Fn(&dyn Fn())) {
    let weights = mailboxes.iter().map(|mailbox| mailbox.weight.load(Ordering::Relaxed));
    let (calls, heaviest) =
        weights.fold((0, 0), |(sum, heaviest), weight| (sum + weight, weight.max(heaviest)));
    // The other executors can run in parallel while the helper runs executor 0.
    mailboxes.iter().skip(1).for_each(|mailbox| mailbox.wake_owner_if_busy());
    let help_all = || mailboxes.iter().for_each(|mailbox| mailbox.help());
    // If several executors each have a little work, waiting for all of them is cheaper than an extra sync.
    match heaviest < calls && heaviest < limits::EXECUTOR_WAKE_CALLS {
        true => gather(&help_all),
        false => help_all(),
    }
}

struct PresenceGuard<'a>(&'a AtomicBool);

impl Drop for PresenceGuard<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};
    use std::sync::mpsc::{Sender, channel};

    /// A worker that reports each step that follows a tick.
    struct Ticking {
        seen: Sender<()>,
        ticked: bool,
    }

    impl Worker for Ticking {
        type Input = ();
        type Notification = ();

        fn weight((): &()) -> usize {
            1
        }

        fn step(&mut self, mailbox: &Mailbox<Ticking>) -> Result<StepOutcome, FatalError> {
            if std::mem::take(&mut self.ticked) {
                self.seen.send(()).expect("the receiver is alive");
            }
            Ok(if mailbox.take().is_some() { StepOutcome::Stop } else { StepOutcome::Continue })
        }

        fn on_tick(&mut self) {
            self.ticked = true;
        }
    }

    /// Without a step after each tick, the deletion of expired rows would not become durable until the next
    /// call.
    #[test]
    fn tick_triggers_step_with_empty_queue() {
        let mailbox = Mailbox::new(Arc::default());
        let (seen, steps) = channel();
        mailbox.set_worker(Ticking { seen, ticked: false });
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.work(Duration::from_millis(1)));
            let stepped = (0..3).all(|_| steps.recv_timeout(Duration::from_secs(60)).is_ok());
            assert!(mailbox.put((), RunOn::Owner));
            assert!(stepped);
        });
    }

    /// A worker whose step waits for another worker to enter its step.
    struct Rendezvous {
        here: Sender<()>,
        there: std::sync::mpsc::Receiver<()>,
        met: Sender<bool>,
    }

    impl Worker for Rendezvous {
        type Input = bool;
        type Notification = ();

        fn weight(_: &bool) -> usize {
            1
        }

        fn step(&mut self, mailbox: &Mailbox<Rendezvous>) -> Result<StepOutcome, FatalError> {
            let inputs: Vec<bool> = std::iter::from_fn(|| mailbox.take()).collect();
            if !inputs.is_empty() {
                let _ = self.here.send(());
                let _ = self.met.send(self.there.recv_timeout(Duration::from_secs(60)).is_ok());
            }
            Ok(if inputs.contains(&true) { StepOutcome::Stop } else { StepOutcome::Continue })
        }

        fn on_tick(&mut self) {
            panic!("unexpected tick");
        }
    }

    #[test]
    fn busy_executor_runs_in_parallel_with_helper() {
        let helper = Arc::new(Helper::default());
        let mailboxes = [(); 2].map(|()| Arc::new(Mailbox::new(helper.clone())));
        let (met, meetings) = channel();
        let ((first, at_second), (second, at_first)) = (channel(), channel());
        mailboxes[0].set_worker(Rendezvous { here: first, there: at_first, met: met.clone() });
        mailboxes[1].set_worker(Rendezvous { here: second, there: at_second, met });
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        std::thread::scope(|scope| {
            scope.spawn(|| mailboxes[1].work(AN_HOUR));
            let (stop, stopped) = tokio::sync::oneshot::channel();
            let (helped, all) = (&helper, mailboxes.clone());
            let helping = scope.spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        () = helped.help(&all, |round| round()) => {}
                        _ = stopped => {}
                    }
                })
            });
            while !helper.present.load(Ordering::Acquire) || mailboxes[1].owner.get().is_none() {
                std::thread::yield_now();
            }
            for number in 1..=limits::EXECUTOR_WAKE_CALLS {
                mailboxes.iter().for_each(|mailbox| mailbox.inputs.push(number == 1));
                mailboxes.iter().for_each(|mailbox| _ = mailbox.weight.fetch_add(1, Ordering::Relaxed));
            }
            assert!(helper.wake());
            assert_eq!([meetings.recv(), meetings.recv()], [Ok(true); 2]);
            let _ = stop.send(());
            helping.join().expect("no panic");
        });
    }

    /// A worker that forwards its inputs, a few per step.
    struct Counting {
        seen: Sender<u64>,
        ends: bool,
    }

    impl Worker for Counting {
        type Input = Option<u64>;
        type Notification = u64;

        fn weight(_: &Option<u64>) -> usize {
            1
        }

        fn step(&mut self, mailbox: &Mailbox<Counting>) -> Result<StepOutcome, FatalError> {
            while let Some(number) = mailbox.notifications.pop() {
                self.seen.send(number).expect("the receiver is alive");
            }
            for _ in 0..3 {
                match mailbox.take() {
                    Some(Some(number)) => self.seen.send(number).expect("the receiver is alive"),
                    Some(None) => self.ends = true,
                    None => break,
                }
            }
            Ok(if self.ends && !mailbox.has_work() { StepOutcome::Stop } else { StepOutcome::Continue })
        }

        fn on_tick(&mut self) {
            panic!("unexpected tick");
        }
    }

    const AN_HOUR: Duration = Duration::from_secs(3600);

    /// Queues `numbers` as a random mix of inputs and notifications, occasionally locking the worker.
    fn produce(mailbox: &Mailbox<Counting>, numbers: std::ops::Range<u64>) {
        let mut rng = SmallRng::seed_from_u64(numbers.start);
        let fixed = rng.random_ratio(1, 2).then_some(RunOn::NetThread);
        for number in numbers {
            let run_on = fixed.unwrap_or(if rng.random() { RunOn::Owner } else { RunOn::NetThread });
            match rng.random_range(0..10) {
                0 => mailbox.notify(number, run_on),
                _ => assert!(mailbox.put(Some(number), run_on)),
            }
            if rng.random_ratio(1, 20) {
                drop(mailbox.lock_worker());
                mailbox.after_unlock();
            }
        }
    }

    /// Races producers, the helper and `lock_worker`. Every item must be processed exactly once. Ticks are
    /// disabled, so that they cannot hide a lost wake-up.
    #[test]
    fn no_wakeup_is_lost() {
        const ROUNDS: u64 = 1000;
        const EACH: u64 = 24;
        let helper = Arc::new(Helper::default());
        let mailbox = Arc::new(Mailbox::new(helper.clone()));
        let (seen, numbers) = channel();
        mailbox.set_worker(Counting { seen, ends: false });
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let timeout = Duration::from_secs(60);
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.work(AN_HOUR));
            let (stop, stopped) = tokio::sync::oneshot::channel();
            let (helped, mailboxes) = (&helper, [mailbox.clone()]);
            let helping = scope.spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        () = helped.help(&mailboxes, |round| round()) => {}
                        _ = stopped => {}
                    }
                })
            });
            let mut next = 0;
            for round in 0..ROUNDS {
                let first = next;
                std::thread::scope(|producers| {
                    for _ in 0..=round % 3 {
                        let range = next..next + 1 + (round * 7) % EACH;
                        next = range.end;
                        let mailbox = &mailbox;
                        producers.spawn(move || produce(mailbox, range));
                    }
                });
                let got = (first..next).map(|_| {
                    numbers.recv_timeout(timeout).unwrap_or_else(|_| {
                        // Stop the owner thread, or the test would hang.
                        mailbox.put(None, RunOn::Owner);
                        panic!("lost wake-up in round {round}");
                    })
                });
                let mut got: Vec<u64> = got.collect();
                got.sort_unstable();
                assert!(got.into_iter().eq(first..next), "each item is processed exactly once");
            }
            let _ = stop.send(());
            helping.join().expect("no panic");
            assert!(mailbox.put(Some(next), RunOn::NetThread), "the owner is woken when there is no helper");
            assert_eq!(numbers.recv_timeout(timeout), Ok(next));
            assert!(mailbox.put(None, RunOn::Owner));
        });
        assert!(!mailbox.put(Some(0), RunOn::NetThread), "the mailbox is closed");
        assert!(numbers.recv().is_err());
    }
}
