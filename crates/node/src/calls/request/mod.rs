//! The request context: the caller, the deadline, cancellation, and the CPU time and memory of one request.
//!
//! A front end creates a [`RequestContext`] for each request whose cost the client controls. Only through it
//! can the request obtain a thread ([`RequestContext::run`]), partitions ([`RequestContext::transact`]) or a
//! budget ([`RequestContext::monitor`]). Each of these measures the work, and ends it when a limit is
//! reached.
//!
//! HTTP handlers run in the [`scope`] of their context, so their system calls and [`run_blocking`] are
//! subject to the user's shares without the handler doing anything.

mod blocking;
mod shares;
mod slots;
mod transaction;

pub(super) use blocking::BlockingLimit;
pub(super) use shares::Admission;
pub use slots::{Lane, Slot, SlotError, run_at_low_priority};
pub(super) use transaction::QueuedWork;
pub use transaction::{Access, Monitor, TransactionOptions};

use super::{
    CallError,
    router::{AdmissionError, CallRouter},
};
use crate::security::Caller;
use parking_lot::Mutex;
use slots::Slots;
use std::{
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tollgate_config::{Limits, limits};
use tollgate_scalar::{
    ErrorKind, SqlError, Usage,
    budget::{interrupt, interruptible, meter},
};
use tollgate_sys::{
    clock,
    memory_pool::{MemoryPool, OutOfMemory, Reservation},
};

const QUERY_MAX: Duration = Duration::from_millis(limits::QUERY_MAX_MS);

/// The interval at which a waiting request checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The CPU time from which a request is logged.
const EXPENSIVE: Duration = Duration::from_secs(5);

/// A limit that is never reached, but is small enough to compute a deadline from.
const UNLIMITED: Duration = Duration::from_millis(u32::MAX as u64);

tokio::task_local! {
    static CURRENT: Option<RequestContext>;
}

/// Runs `work` on behalf of `request`. A task that continues a request must inherit its scope.
pub fn scope<F: Future>(request: Option<RequestContext>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(request, work)
}

/// Returns the request of the enclosing [`scope`], or `None` in a task that the server started itself.
pub fn current() -> Option<RequestContext> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Like [`RequestContext::run`], for the current request if there is one.
pub async fn run_blocking<T: Send + 'static>(
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SlotError> {
    match current() {
        Some(request) => request.run(lane, work).await,
        None => Ok(tokio::task::spawn_blocking(work).await?),
    }
}

/// Waits for a slot for the current request, if there is one. Use it for work that needs a dedicated thread.
///
/// # Errors
///
/// Fails if too many requests are waiting.
pub async fn acquire_slot(lane: Lane) -> Result<Option<Slot>, CallError> {
    let Some(request) = current() else { return Ok(None) };
    let slot = request.0.resources.slots[lane as usize].acquire(request.user()).await;
    slot.map(Some).map_err(|_| AdmissionError::Busy.into())
}

/// The resources that the requests of a node share.
pub struct RequestResources {
    router: Arc<CallRouter>,
    memory_pool: MemoryPool,
    /// The slots of each [`Lane`].
    slots: [Arc<Slots>; 4],
    shares: shares::Shares,
    /// The value of `limits.sql_timeout_ms`.
    timeout_max: Duration,
    /// The value of `limits.sql_blocking_ms`.
    blocking_max: Duration,
}

impl RequestResources {
    pub fn new(router: Arc<CallRouter>, memory_pool: MemoryPool, limits: &Limits) -> RequestResources {
        let duration = |ms: u64| if ms == 0 { UNLIMITED } else { Duration::from_millis(ms).min(UNLIMITED) };

        RequestResources {
            router,
            memory_pool,
            slots: Default::default(),
            shares: shares::Shares::default(),
            timeout_max: duration(limits.sql_timeout_ms),
            blocking_max: duration(limits.sql_blocking_ms),
        }
    }
}

/// A token that lets another task cancel a request. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub fn cancel(&self) {
        self.0.store(true, Relaxed);
    }
}

/// The identity, limits and resource usage of one request. Clones share the same state.
#[derive(Clone)]
pub struct RequestContext(Arc<Shared>);

struct Shared {
    resources: Arc<RequestResources>,
    caller: Caller,
    /// The caller's timeout, which includes all waiting.
    timeout: Option<Duration>,
    /// The server's limit on the running time.
    running_max: Duration,
    cancellation: Cancellation,
    timer: Mutex<Timer>,
    cpu_us: AtomicU64,
    peak_bytes: AtomicUsize,
}

#[derive(Clone, Copy)]
struct Timer {
    start: Instant,
    /// Time that does not count toward the server's limit on the running time.
    excluded: Duration,
}

impl Timer {
    fn start() -> Timer {
        Timer { start: clock::now(), excluded: Duration::ZERO }
    }
}

impl RequestContext {
    /// Starts a request. Only front ends and background jobs may call this.
    ///
    /// `timeout` replaces [`limits::QUERY_MAX_MS`] as the limit on the running time of SQL.
    pub fn new(
        resources: &Arc<RequestResources>,
        caller: &Caller,
        timeout: Option<Duration>,
        cancellation: &Cancellation,
    ) -> RequestContext {
        let running_max = timeout.unwrap_or(QUERY_MAX).min(resources.timeout_max);
        Self::start(resources, caller, timeout, running_max, cancellation.clone())
    }

    /// Starts a request to which the SQL timeouts do not apply, such as a search or a backtest. Only front
    /// ends may call this.
    pub fn without_deadline(resources: &Arc<RequestResources>, caller: &Caller) -> RequestContext {
        Self::start(resources, caller, None, UNLIMITED, Cancellation::default())
    }

    fn start(
        resources: &Arc<RequestResources>,
        caller: &Caller,
        timeout: Option<Duration>,
        running_max: Duration,
        cancellation: Cancellation,
    ) -> RequestContext {
        RequestContext(Arc::new(Shared {
            resources: resources.clone(),
            caller: caller.clone(),
            timeout,
            running_max,
            cancellation,
            timer: Mutex::new(Timer::start()),
            cpu_us: AtomicU64::new(0),
            peak_bytes: AtomicUsize::new(0),
        }))
    }

    pub fn caller(&self) -> &Caller {
        &self.0.caller
    }

    /// Returns the name under which the request shares resources. All anonymous clients count as one user.
    fn user(&self) -> &str {
        self.0.caller.name().unwrap_or_default()
    }

    /// Restarts the timeout, for the next statement of a script.
    pub fn restart_timeout(&self) {
        *self.0.timer.lock() = Timer::start();
    }

    /// Makes the time so far count only toward the caller's timeout.
    pub fn restart_running_time(&self) {
        let mut timer = self.0.timer.lock();
        timer.excluded = timer.start.elapsed();
    }

    /// Excludes time spent queued or throttled from the server's limit on the running time.
    pub fn exclude_wait(&self, pause: Duration) {
        self.0.timer.lock().excluded += pause;
    }

    /// Returns the time from the start to the deadline.
    fn time_limit(&self) -> Duration {
        let excluded = self.0.timer.lock().excluded;
        (self.0.running_max + excluded).min(self.0.timeout.unwrap_or(Duration::MAX))
    }

    fn elapsed(&self) -> Duration {
        self.0.timer.lock().start.elapsed()
    }

    /// Returns the time until the deadline.
    pub fn remaining(&self) -> Duration {
        self.time_limit().saturating_sub(self.elapsed())
    }

    /// Fails if the request was canceled, has timed out or is no longer authorized.
    pub fn check(&self) -> Result<(), SqlError> {
        self.check_client()?;
        if self.0.caller.is_revoked() {
            return Err(SqlError::new(ErrorKind::Cancellation, "the user's permissions were revoked"));
        }

        if self.remaining().is_zero() { Err(self.timeout_error()) } else { Ok(()) }
    }

    /// Fails if the client has canceled the request or its own timeout has passed. Unlike the server's limit,
    /// these also apply to waiting, to procedure calls and to DDL.
    pub fn check_client(&self) -> Result<(), SqlError> {
        if self.0.cancellation.0.load(Relaxed) {
            let message = "the query was canceled because the client requested it or disconnected";
            return Err(SqlError::new(ErrorKind::Cancellation, message));
        }

        match self.0.timeout {
            Some(timeout) if self.elapsed() >= timeout => Err(self.timeout_error()),
            _ => Ok(()),
        }
    }

    fn timeout_error(&self) -> SqlError {
        let seconds = self.time_limit().as_secs_f64();
        let setting = if self.0.running_max < self.0.timeout.unwrap_or(QUERY_MAX) {
            "the server's limits.sql_timeout_ms"
        } else {
            "statement_timeout or the request's timeout"
        };

        let message = format!(
            "the query was canceled after {seconds:.3} seconds because it exceeded the query timeout; to \
             allow more time, raise {setting}"
        );
        SqlError::new(ErrorKind::Cancellation, message)
    }

    /// Awaits `work` until [`RequestContext::check_client`] fails. It must be safe to abandon.
    async fn until_canceled<T>(&self, work: impl Future<Output = T>) -> Result<T, SqlError> {
        let mut work = std::pin::pin!(work);
        loop {
            self.check_client()?;

            let remaining = self.0.timeout.unwrap_or(Duration::MAX).saturating_sub(self.elapsed());
            if let Ok(output) = tokio::time::timeout(remaining.min(POLL_INTERVAL), &mut work).await {
                return Ok(output);
            }
        }
    }

    /// Returns a callback for a budget, which enforces the deadline and cancellation. It reserves the
    /// reported memory until it is dropped.
    pub fn monitor(&self) -> impl FnMut(Usage) -> Result<(), SqlError> + use<> {
        let request = self.clone();
        let mut memory = self.0.resources.memory_pool.reservation();
        move |usage| request.check().and_then(|()| request.resize(&mut memory, usage.bytes))
    }

    /// Reserves memory that outlives the request's work, such as that of a result.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation, SqlError> {
        let mut memory = self.0.resources.memory_pool.reservation();
        self.resize(&mut memory, bytes).map(|()| memory)
    }

    fn resize(&self, memory: &mut Reservation, bytes: usize) -> Result<(), SqlError> {
        self.0.peak_bytes.fetch_max(bytes, Relaxed);
        memory.try_resize(bytes).map_err(|error| {
            let is_busy = matches!(error, OutOfMemory::Busy { .. });
            SqlError::new(if is_busy { ErrorKind::Busy } else { ErrorKind::Limit }, error.to_string())
        })
    }

    /// Waits for a slot in `lane`, and runs `work` on a blocking thread. The work must be safe to abandon.
    ///
    /// # Errors
    ///
    /// Fails if too many requests are waiting, if the request is canceled or times out, or if `work` panics.
    pub async fn run<T: Send + 'static>(
        &self,
        lane: Lane,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, SlotError> {
        let queued = clock::now();
        let running = async {
            let slot = self.0.resources.slots[lane as usize].acquire(self.user()).await?;
            self.exclude_wait(queued.elapsed());

            // The work may outlive an abandoned request, so it owns the slot.
            let request = self.clone();
            let done = tokio::task::spawn_blocking(move || {
                let _slot = slot;
                request.metered(work)
            });
            Ok(done.await??)
        };

        self.until_canceled(running).await?
    }

    /// Like [`run_at_low_priority`], on behalf of this request.
    pub fn run_at_low_priority<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, SlotError> {
        Ok(run_at_low_priority(|| self.metered(work))??)
    }

    /// Runs `work` on the current thread, with a meter that enforces the deadline and cancellation.
    fn metered<T>(&self, work: impl FnOnce() -> T) -> Result<T, SqlError> {
        let request = self.clone();
        let _meter =
            meter::install(Some(Rc::new(move |_| request.check().unwrap_or_else(|error| interrupt(error)))));

        let cpu_before = clock::thread_time();
        let outcome = interruptible(work);
        self.add_cpu_time(clock::thread_time().saturating_sub(cpu_before));
        outcome
    }

    /// Records CPU time that a thread has spent on this request.
    pub fn add_cpu_time(&self, time: Duration) {
        self.0.cpu_us.fetch_add(time.as_micros() as u64, Relaxed);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let cpu_time = Duration::from_micros(*self.cpu_us.get_mut());
        if cpu_time >= EXPENSIVE {
            let user = self.caller.name();
            let cpu_ms = cpu_time.as_millis() as u64;
            tracing::info!(user, cpu_ms, peak_bytes = *self.peak_bytes.get_mut(), "expensive request");
        }
    }
}

/// Wraps `monitor` with a work limit equivalent to reading `rows_max` rows, for work that others wait for.
pub fn with_work_limit(
    rows_max: usize,
    mut monitor: impl FnMut(Usage) -> Result<(), SqlError>,
) -> impl FnMut(Usage) -> Result<(), SqlError> {
    let mut rows = 0_usize;
    move |usage| {
        rows = rows.saturating_add(usage.rows);
        if rows <= rows_max {
            return monitor(usage);
        }

        let message = format!(
            "a transaction may examine at most {rows_max} rows because it blocks other calls; filter by a \
             key or an index, or split it into smaller statements"
        );
        Err(SqlError::new(ErrorKind::Limit, message))
    }
}
