//! An executor's mailbox: its inputs, and the executor itself behind a lock. Whoever holds the lock works on
//! all that waits, others' inputs too, and looks again after letting go (flat combining). Usually the net
//! thread does that itself once it has read what there is: a lone call wakes no other thread then but the
//! log's. Where more waits than a wake-up is worth, the owners of all executors but the first do theirs
//! meanwhile. When more has come than gets done so, the executors' own threads take over, and the net thread
//! only brings.
//!
//! Runs on: the net thread, the log thread, executor threads. It never knows: what the work is.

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

/// What a mailbox holds behind its lock.
pub trait Worker: Sized + Send {
    /// What it is asked.
    type Input: Send;
    /// What it is told about what it asked for; looked at first.
    type Answer: Send;

    /// How much there is to do for an input, about: in calls.
    fn weight(input: &Self::Input) -> usize;

    /// Does a bounded part of what waits in its mailbox. A failure ends the process.
    fn step(&mut self, mailbox: &Mailbox<Self>) -> Result<Done, FatalError>;

    /// Time has passed, on the worker's own thread.
    fn on_tick(&mut self);
}

/// Whether a worker has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    ForNow,
    ForGood,
}

/// Which thread is to do what was put into a mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOn {
    /// The helper, when it has done what it is about: nobody has to wake up.
    NetThread,
    /// The worker's own thread: the helper has enough to do.
    Owner,
    /// The same, when it next wakes by itself: nobody waits for it.
    NextTick,
}

/// The inputs of one worker, which are put in by many threads and done by whichever of them holds the worker.
pub struct Mailbox<W: Worker> {
    inputs: SegQueue<W::Input>,
    /// The weight of the inputs, or a little more.
    weight: AtomicUsize,
    pub answers: SegQueue<W::Answer>,
    /// A permit for each batch there is room for; the worker gives it back when it takes the batch.
    pub room: Semaphore,
    worker: Mutex<Option<W>>,
    /// The worker's own thread, once it runs.
    owner: OnceLock<Thread>,
    helper: Arc<Helper>,
    closed: AtomicBool,
    /// The worker has nothing that needs each tick.
    is_idle: AtomicBool,
    idle_change: Notify,
    /// Set by each tick of the worker's own thread.
    heartbeat: AtomicBool,
}

/// A helper does not stay longer with one executor: it has others, and sockets.
const HELPER_STEPS_MAX: usize = 4;

/// Nearly all that an idle node costs is its wake-ups.
const IDLE_TICKS: u32 = 10;

impl<W: Worker> Mailbox<W> {
    pub fn new(helper: Arc<Helper>) -> Mailbox<W> {
        Mailbox {
            inputs: SegQueue::new(),
            weight: AtomicUsize::new(0),
            answers: SegQueue::new(),
            room: Semaphore::new(limits::EXECUTOR_BATCHES_MAX),
            worker: Mutex::new(None),
            owner: OnceLock::new(),
            helper,
            closed: AtomicBool::new(false),
            is_idle: AtomicBool::new(false),
            idle_change: Notify::new(),
            heartbeat: AtomicBool::new(false),
        }
    }

    /// From now on somebody works here.
    pub fn seat(&self, worker: W) {
        *self.worker.lock() = Some(worker);
    }

    /// Puts an input down; false: nobody will ever work here again.
    pub fn put(&self, input: W::Input, by: RunOn) -> bool {
        if self.closed.load(Ordering::Acquire) {
            return false;
        }
        self.weight.fetch_add(W::weight(&input), Ordering::Relaxed);
        self.inputs.push(input);
        self.call(by);
        true
    }

    /// The next input.
    pub fn take(&self) -> Option<W::Input> {
        let input = self.inputs.pop()?;
        self.weight.fetch_sub(W::weight(&input), Ordering::Relaxed);
        Some(input)
    }

    /// How many inputs wait.
    pub fn waiting(&self) -> usize {
        self.inputs.len()
    }

    /// Puts an answer down. Who holds the executor takes answers in order, some between any two steps.
    pub fn answer(&self, answer: W::Answer, by: RunOn) {
        self.answers.push(answer);
        self.call(by);
    }

    /// Has what was put down done.
    pub(super) fn call(&self, by: RunOn) {
        // The work was put down before; whoever lets go of the executor looks at it after that.
        fence(Ordering::SeqCst);
        if self.worker.is_locked() {
            return;
        }
        match by {
            RunOn::NextTick if !self.is_idle.load(Ordering::Relaxed) => {}
            RunOn::NetThread if self.helper.call() => {}
            RunOn::NextTick | RunOn::NetThread | RunOn::Owner => self.wake_owner(),
        }
    }

    /// An idle worker gets only one tick in [`IDLE_TICKS`]. Whoever holds it says so.
    pub(super) fn set_idle(&self, is_idle: bool) {
        if self.is_idle.load(Ordering::Relaxed) != is_idle {
            self.is_idle.store(is_idle, Ordering::Relaxed);
            self.idle_change.notify_one();
            self.wake_owner();
        }
    }

    /// Waits for as long as the worker has been idle ever since the last such wait. For one waiter only.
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
        // The mailbox was left before: either we see what was put down, or who put it down sees that nobody
        // is here.
        fence(Ordering::SeqCst);
        !self.inputs.is_empty() || !self.answers.is_empty()
    }

    /// Calls the owner if more waits than a wake-up costs.
    fn share(&self) {
        if self.weight.load(Ordering::Relaxed) >= limits::CALLS_WORTH_A_WAKE && !self.worker.is_locked() {
            self.wake_owner();
        }
    }

    /// Does what waits, on the calling thread, if nobody holds the executor; what stays is the owner's.
    pub fn help(&self) {
        for _ in 0..HELPER_STEPS_MAX {
            if !self.has_work() {
                return;
            }
            let Some(mut seat) = self.worker.try_lock() else { return };
            let Some(worker) = seat.as_mut() else { return };
            if thread::guarded("net", || worker.step(self)) == Done::ForGood {
                self.close(&mut seat);
            }
        }
        if self.has_work() {
            self.wake_owner();
        }
    }

    /// Works until the worker is done for good, or fails. On the worker's own thread.
    pub fn work(&self, tick: Duration) {
        let _ = self.owner.set(std::thread::current());
        let mut last_tick = clock::now();
        while !self.closed.load(Ordering::Acquire) {
            let tick_due =
                last_tick + if self.is_idle.load(Ordering::Relaxed) { tick * IDLE_TICKS } else { tick };
            // Under load there is always work: time passes all the same.
            let is_tick = clock::now() >= tick_due;
            let seat = match is_tick {
                true => Some(self.worker.lock()),
                false => self.has_work().then(|| self.worker.try_lock()).flatten(),
            };
            let Some(mut seat) = seat else {
                std::thread::park_timeout(tick_due.saturating_duration_since(clock::now()));
                continue;
            };
            let Some(worker) = seat.as_mut() else { continue };
            // A failure exits with the lock held, so no thread uses the worker while stderr is flushed.
            let done = thread::guarded("executor", || {
                if is_tick {
                    last_tick = clock::now();
                    worker.on_tick();
                    self.heartbeat.store(true, Ordering::Relaxed);
                }
                // After a tick too: what it changed has to leave, though nobody put anything down.
                worker.step(self)
            });
            if done == Done::ForGood {
                self.close(&mut seat);
            }
        }
    }

    fn close(&self, seat: &mut Option<W>) {
        self.closed.store(true, Ordering::Release);
        *seat = None;
        while self.take().is_some() {}
        self.wake_owner();
    }

    /// The worker, when whoever holds the executor leaves it. Call [`Mailbox::visited`] after it is given
    /// back.
    pub fn visit(&self) -> MutexGuard<'_, Option<W>> {
        self.worker.lock()
    }

    /// Who put something down during a visit found the mailbox taken.
    pub fn visited(&self) {
        if self.has_work() {
            self.wake_owner();
        }
    }
}

/// Whoever helps the executors, told once for any number of inputs.
#[derive(Default)]
pub struct Helper {
    called: Notify,
    present: AtomicBool,
}

impl Helper {
    /// False: there is none.
    fn call(&self) -> bool {
        let present = self.present.load(Ordering::Acquire);
        if present {
            self.called.notify_one();
        }
        present
    }

    /// Helps these executors for as long as it is polled. What is put down in the moment that it ends waits
    /// for the next tick. `gather` runs a round so that its parts share one sync.
    pub async fn help<W: Worker>(&self, mailboxes: &[Arc<Mailbox<W>>], gather: impl Fn(&dyn Fn())) {
        self.present.store(true, Ordering::Release);
        let _present = Present(&self.present);
        loop {
            self.called.notified().await;
            run_round(mailboxes, &gather);
        }
    }
}

/// Runs the queued work of each executor once.
fn run_round<W: Worker>(mailboxes: &[Arc<Mailbox<W>>], gather: impl Fn(&dyn Fn())) {
    let weights = mailboxes.iter().map(|mailbox| mailbox.weight.load(Ordering::Relaxed));
    let (calls, most) = weights.fold((0, 0), |(sum, most), weight| (sum + weight, weight.max(most)));
    // While the helper has the first executor.
    mailboxes.iter().skip(1).for_each(|mailbox| mailbox.share());
    let help_all = || mailboxes.iter().for_each(|mailbox| mailbox.help());
    // The rest of a small round takes less time than a sync.
    match most < calls && most < limits::CALLS_WORTH_A_WAKE {
        true => gather(&help_all),
        false => help_all(),
    }
}

struct Present<'a>(&'a AtomicBool);

impl Drop for Present<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};
    use std::sync::mpsc::{Sender, channel};

    /// Says in a step that there was a tick before.
    struct Ticking {
        seen: Sender<()>,
        ticked: bool,
    }

    impl Worker for Ticking {
        type Input = ();
        type Answer = ();

        fn weight((): &()) -> usize {
            1
        }

        fn step(&mut self, mailbox: &Mailbox<Ticking>) -> Result<Done, FatalError> {
            if std::mem::take(&mut self.ticked) {
                self.seen.send(()).expect("somebody waits");
            }
            Ok(if mailbox.take().is_some() { Done::ForGood } else { Done::ForNow })
        }

        fn on_tick(&mut self) {
            self.ticked = true;
        }
    }

    /// Or rows that a tick lets go would not be durably gone before the next call.
    #[test]
    fn a_tick_is_followed_by_a_step_though_nothing_was_put_down() {
        let mailbox = Mailbox::new(Arc::default());
        let (seen, steps) = channel();
        mailbox.seat(Ticking { seen, ticked: false });
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.work(Duration::from_millis(1)));
            let stepped = (0..3).all(|_| steps.recv_timeout(Duration::from_secs(60)).is_ok());
            assert!(mailbox.put((), RunOn::Owner));
            assert!(stepped);
        });
    }

    /// Waits in a step until another one is in a step, too.
    struct Meeting {
        here: Sender<()>,
        there: std::sync::mpsc::Receiver<()>,
        met: Sender<bool>,
    }

    impl Worker for Meeting {
        type Input = bool;
        type Answer = ();

        fn weight(_: &bool) -> usize {
            1
        }

        fn step(&mut self, mailbox: &Mailbox<Meeting>) -> Result<Done, FatalError> {
            let inputs: Vec<bool> = std::iter::from_fn(|| mailbox.take()).collect();
            if !inputs.is_empty() {
                let _ = self.here.send(());
                let _ = self.met.send(self.there.recv_timeout(Duration::from_secs(60)).is_ok());
            }
            Ok(if inputs.contains(&true) { Done::ForGood } else { Done::ForNow })
        }

        fn on_tick(&mut self) {
            panic!("the test is over before the first tick");
        }
    }

    #[test]
    fn what_is_worth_a_wake_is_done_while_the_helper_has_the_first_executor() {
        let helper = Arc::new(Helper::default());
        let mailboxes = [(); 2].map(|()| Arc::new(Mailbox::new(helper.clone())));
        let (met, meetings) = channel();
        let ((first, at_second), (second, at_first)) = (channel(), channel());
        mailboxes[0].seat(Meeting { here: first, there: at_first, met: met.clone() });
        mailboxes[1].seat(Meeting { here: second, there: at_second, met });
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
            for number in 1..=limits::CALLS_WORTH_A_WAKE {
                mailboxes.iter().for_each(|mailbox| mailbox.inputs.push(number == 1));
                mailboxes.iter().for_each(|mailbox| _ = mailbox.weight.fetch_add(1, Ordering::Relaxed));
            }
            assert!(helper.call());
            assert_eq!([meetings.recv(), meetings.recv()], [Ok(true); 2]);
            let _ = stop.send(());
            helping.join().expect("no panic");
        });
    }

    /// Hands on what it gets, a few at a time, as the executor does.
    struct Counting {
        seen: Sender<u64>,
        ends: bool,
    }

    impl Worker for Counting {
        type Input = Option<u64>;
        type Answer = u64;

        fn weight(_: &Option<u64>) -> usize {
            1
        }

        fn step(&mut self, mailbox: &Mailbox<Counting>) -> Result<Done, FatalError> {
            while let Some(number) = mailbox.answers.pop() {
                self.seen.send(number).expect("somebody counts");
            }
            for _ in 0..3 {
                match mailbox.take() {
                    Some(Some(number)) => self.seen.send(number).expect("somebody counts"),
                    Some(None) => self.ends = true,
                    None => break,
                }
            }
            Ok(if self.ends && !mailbox.has_work() { Done::ForGood } else { Done::ForNow })
        }

        fn on_tick(&mut self) {
            panic!("the test is over before the first tick");
        }
    }

    const AN_HOUR: Duration = Duration::from_secs(3600);

    /// Puts down some of `numbers` for each of the two, sometimes visits in between.
    fn bring(mailbox: &Mailbox<Counting>, numbers: std::ops::Range<u64>) {
        let mut rng = SmallRng::seed_from_u64(numbers.start);
        let only = rng.random_ratio(1, 2).then_some(RunOn::NetThread);
        for number in numbers {
            let by = only.unwrap_or(if rng.random() { RunOn::Owner } else { RunOn::NetThread });
            match rng.random_range(0..10) {
                0 => mailbox.answer(number, by),
                _ => assert!(mailbox.put(Some(number), by)),
            }
            if rng.random_ratio(1, 20) {
                drop(mailbox.visit());
                mailbox.visited();
            }
        }
    }

    /// Again and again some threads put things down at once, a helper helps, visitors come: all of it is
    /// done, once, although no tick ever finds what nobody was woken for.
    #[test]
    fn whatever_is_put_down_is_done_without_a_tick() {
        const ROUNDS: u64 = 1000;
        const EACH: u64 = 24;
        let helper = Arc::new(Helper::default());
        let mailbox = Arc::new(Mailbox::new(helper.clone()));
        let (seen, numbers) = channel();
        mailbox.seat(Counting { seen, ends: false });
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let longest = Duration::from_secs(60);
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
                std::thread::scope(|bringing| {
                    for _ in 0..=round % 3 {
                        let some = next..next + 1 + (round * 7) % EACH;
                        next = some.end;
                        let mailbox = &mailbox;
                        bringing.spawn(move || bring(mailbox, some));
                    }
                });
                let got = (first..next).map(|_| {
                    numbers.recv_timeout(longest).unwrap_or_else(|_| {
                        // Or its thread, and so the test, would never end.
                        mailbox.put(None, RunOn::Owner);
                        panic!("nobody was woken for what was put down in round {round}");
                    })
                });
                let mut got: Vec<u64> = got.collect();
                got.sort_unstable();
                assert!(got.into_iter().eq(first..next), "each of them once");
            }
            let _ = stop.send(());
            helping.join().expect("no panic");
            assert!(mailbox.put(Some(next), RunOn::NetThread), "the owner is woken when there is no helper");
            assert_eq!(numbers.recv_timeout(longest), Ok(next));
            assert!(mailbox.put(None, RunOn::Owner));
        });
        assert!(!mailbox.put(Some(0), RunOn::NetThread), "nobody will ever be there again");
        assert!(numbers.recv().is_err());
    }
}
