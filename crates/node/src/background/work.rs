//! Runs one piece of background work, restarts it after a panic, and records its outcomes.

use super::{Backoff, WorkKind, WorkState, WorkStatus, promotion::Promotion};
use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt::Display,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::Arc,
    task::Poll,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use tollgate_sys::{clock, stop::StopSignal};

/// The minimum interval between two log messages about failures of the same work.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The time for which restarted work must run without another failure to count as recovered.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// The interval at which a thread checks whether its work is still withheld.
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

const PANICKED: &str = "it panicked; see the server log";

/// A handle to registered work. Its clones share one state.
#[derive(Clone, Debug)]
pub struct Work(Arc<Member>);

#[derive(Debug)]
struct Member {
    group: Arc<Group>,
    id: u64,
}

/// The handles that have the same kind and name.
#[derive(Debug)]
pub(super) struct Group {
    kind: WorkKind,
    name: String,
    promotion: watch::Receiver<Promotion>,
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    last_member: u64,
    /// The current problem of each member that has one.
    problems: BTreeMap<u64, Problem>,
    failures: u64,
    logged_at: Option<Instant>,
}

/// An unbroken series of failures.
#[derive(Debug)]
struct Problem {
    error: String,
    since_us: i64,
    backoff: Backoff,
    is_stopped: bool,
    is_logged: bool,
    /// The time at which the problem ends even without a success.
    ends_at: Option<Instant>,
}

impl Record {
    fn remove_ended(&mut self) {
        self.problems.retain(|_, problem| problem.ends_at.is_none_or(|end| clock::now() < end));
    }

    /// Counts a failure, and returns the problem that it starts or continues.
    fn add(&mut self, member: &Member, error: String) -> &mut Problem {
        self.remove_ended();
        self.failures += 1;

        let problem = self.problems.entry(member.id).or_insert_with(|| Problem {
            error: String::new(),
            since_us: clock::wall_us(),
            backoff: member.group.kind.backoff(),
            is_stopped: false,
            is_logged: false,
            ends_at: None,
        });
        problem.error = error;
        problem.is_stopped = false;
        problem.ends_at = None;
        problem
    }
}

impl Group {
    pub(super) fn new(kind: WorkKind, name: &str, promotion: watch::Receiver<Promotion>) -> Arc<Group> {
        Arc::new(Group { kind, name: name.to_string(), promotion, record: Mutex::default() })
    }

    fn allows(&self, promotion: Promotion) -> bool {
        promotion == Promotion::Granted || !self.kind.reaches_outside()
    }

    pub(super) fn status(&self) -> WorkStatus {
        let is_withheld = self.kind.reaches_outside() && *self.promotion.borrow() == Promotion::Awaited;
        let mut record = self.record.lock();
        record.remove_ended();

        let worst = record.problems.values().min_by_key(|problem| (!problem.is_stopped, problem.since_us));
        let state = match worst {
            Some(problem) if problem.is_stopped => WorkState::Stopped,
            Some(_) => WorkState::Failing,
            None if is_withheld => WorkState::Withheld,
            None => WorkState::Running,
        };

        WorkStatus {
            kind: self.kind,
            name: self.name.clone(),
            state,
            failing_since_us: worst.map(|problem| problem.since_us),
            error: worst.map(|problem| problem.error.clone()),
            failures: record.failures,
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.group.record.lock().problems.remove(&self.id);
    }
}

impl Work {
    pub(super) fn new(group: Arc<Group>) -> Work {
        let mut record = group.record.lock();
        record.last_member += 1;
        let id = record.last_member;
        drop(record);

        Work(Arc::new(Member { group, id }))
    }

    /// Returns whether the work must not run yet, because it reaches the outside.
    pub fn is_withheld(&self) -> bool {
        let group = &self.0.group;
        !group.allows(*group.promotion.borrow())
    }

    /// Runs `body` once the work is no longer withheld, and again after each panic.
    pub async fn run<F: Future<Output = ()>>(self, mut body: impl FnMut(Work) -> F) {
        let group = &self.0.group;
        let mut promotion = group.promotion.clone();
        if promotion.wait_for(|promotion| group.allows(*promotion)).await.is_err() {
            return;
        }

        while has_panicked(body(self.clone())).await {
            tokio::time::sleep(self.interrupted(PANICKED)).await;
        }
    }

    /// Runs `body` once the work is no longer withheld, and again after each error or panic. Returns when it
    /// succeeds, or when it fails after `stop` was set.
    pub fn run_blocking(&self, stop: &StopSignal, mut body: impl FnMut() -> Result<()>) {
        while self.is_withheld() {
            if stop.wait_until(clock::now() + PROMOTION_POLL_INTERVAL) {
                return;
            }
        }

        loop {
            let outcome = catch_unwind(AssertUnwindSafe(&mut body));
            let Err(error) = outcome.unwrap_or_else(|_| Err(anyhow!(PANICKED))) else { return };
            if stop.is_stopped() || stop.wait_until(clock::now() + self.interrupted(error)) {
                return;
            }
        }
    }

    /// Calls [`Work::run_blocking`] on a new thread, which is named after the kind of work.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be started.
    pub fn spawn_thread(
        self,
        stop: Arc<StopSignal>,
        body: impl FnMut() -> Result<()> + Send + 'static,
    ) -> Result<JoinHandle<()>> {
        let name = self.0.group.kind.name();
        let thread = std::thread::Builder::new().name(name.to_string());
        let thread = thread.spawn(move || self.run_blocking(&stop, body));
        thread.with_context(|| format!("cannot start the {name} thread"))
    }

    /// Runs one step of a periodic operation and records its outcome. A withheld step is skipped.
    ///
    /// # Errors
    ///
    /// Returns the error of `step`.
    pub fn attempt<E: Display>(&self, step: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if self.is_withheld() {
            return Ok(());
        }

        let outcome = step();
        match &outcome {
            Ok(()) => self.succeeded(),
            Err(error) => _ = self.failed(error),
        }
        outcome
    }

    /// Ends the current problem, if there is one.
    pub fn succeeded(&self) {
        let Member { group, id } = &*self.0;
        let problem = group.record.lock().problems.remove(id);
        if problem.is_some_and(|problem| problem.is_logged) {
            tracing::info!("{} {} has recovered", group.kind.name(), group.name);
        }
    }

    /// Records a failure, which is reported until the next success. Returns the delay before the retry.
    pub fn failed(&self, error: impl Display) -> Duration {
        let group = &self.0.group;
        let error = format!("{error:#}");
        let mut record = group.record.lock();

        let should_log = record.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if should_log {
            tracing::warn!("{} {} failed and will be retried: {error}", group.kind.name(), group.name);
            record.logged_at = Some(clock::now());
        }

        let problem = record.add(&self.0, error);
        problem.is_logged |= should_log;
        problem.backoff.failed()
    }

    /// Like [`Work::failed`], for work that may never report a success. The problem also ends if it does not
    /// recur soon after the retry.
    pub fn interrupted(&self, error: impl Display) -> Duration {
        let delay = self.failed(error);
        if let Some(problem) = self.0.group.record.lock().problems.get_mut(&self.0.id) {
            problem.ends_at = Some(clock::now() + delay + RECOVERY_TIME);
        }
        delay
    }

    /// Records that the work cannot continue without an operator. Has no effect if it has already stopped.
    pub fn stopped(&self, error: impl Display) {
        let Member { group, id } = &*self.0;
        let mut record = group.record.lock();
        if record.problems.get(id).is_some_and(|problem| problem.is_stopped) {
            return;
        }

        tracing::error!("{} {} has stopped: {error:#}", group.kind.name(), group.name);
        let problem = record.add(&self.0, format!("{error:#}"));
        problem.is_stopped = true;
        problem.is_logged = true;
    }
}

/// Runs a future until it completes or panics.
async fn has_panicked(future: impl Future<Output = ()>) -> bool {
    let mut future = pin!(future);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(|()| false),
        Err(_) => Poll::Ready(true),
    })
    .await
}
