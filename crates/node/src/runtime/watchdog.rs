//! The watchdog for long-running calls.
//!
//! A call that blocks its executor is interrupted and restarted on a dedicated thread. There it is aborted if
//! it reaches its time limit or its request is canceled. Slow calls, and calls that ignore the interrupt, are
//! logged with their caller. The watchdog thread checks 100 times per second while the node is active.

use super::thread::join;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::{JoinHandle, Thread},
    time::{Duration, Instant},
};
use tollgate_config::{Milliseconds, ProceduresConfig, limits};
use tollgate_engine::{
    call::PartitionId,
    running::{CallTracker, RunningCall},
};
use tollgate_procedures::{Procedure, system_call::SystemCall};
use tollgate_registry::SharedRegistry;
use tollgate_rules::runtime::{schedules::ScheduleStep, timers::TimersFire};
use tollgate_schema::suggest::did_you_mean;
use tollgate_sys::{clock, memory_pool::MemoryPool, stop::StopSignal};

/// A monitor that interrupts and aborts calls based on their observed running time.
pub struct Watchdog {
    memory_pool: MemoryPool,
    registry: Arc<SharedRegistry>,
    /// The default time limit for a call, or `None` for no limit.
    limit: Option<Duration>,
    /// Per-procedure overrides of `limit`, keyed by lowercase name.
    limits: FxHashMap<String, Option<Duration>>,
    watched: Mutex<Vec<Watched>>,
    stop: StopSignal,
    /// Whether any calls have started since the last check.
    has_work: AtomicBool,
    thread: OnceLock<Thread>,
}

struct Watched {
    running: Arc<CallTracker>,
    seen: Option<ObservedCall>,
    /// Whether the call was canceled before its time limit.
    is_canceled: bool,
}

/// A call that was running at the previous check.
#[derive(Clone, Copy)]
struct ObservedCall {
    call: RunningCall,
    since: Instant,
    /// The last action taken.
    escalation: Escalation,
}

/// The actions taken against a long-running call, in escalating order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Escalation {
    Nothing,
    /// Interrupt the call and restart it outside the executor, so that other calls can proceed.
    Preempt,
    /// Log a warning that identifies the caller.
    Warn,
    /// Abort the call, which has reached its time limit.
    Abort,
    /// Report that the call is still running despite the interrupt.
    ReportStuck,
}

/// The status of a long-running call, as reported to operators.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LongCall {
    pub procedure: String,
    /// `None` for a multi-partition call.
    #[schema(value_type = Option<u16>)]
    pub partition: Option<PartitionId>,
    pub caller: String,
    pub running_ms: u64,
    /// Whether the call is still running despite being interrupted.
    pub cannot_be_ended: bool,
}

const CHECK_INTERVAL: Duration = Duration::from_millis(limits::SHORT_CALL_MAX_MS);
/// Check interval on an idle node. A new call wakes the watchdog earlier.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a call may block its executor before it is preempted.
const PREEMPT_AFTER: Duration = CHECK_INTERVAL;
/// Preemption threshold for procedures that do bounded work. They are slow only on an overloaded machine, and
/// interrupting them could make a Kafka producer resend a batch out of order.
const BOUNDED_PREEMPT_AFTER: Duration = Duration::from_secs(1);
/// Default time limit for delayed and scheduled rules, which block other calls and can be retried.
const BACKGROUND_RULES_MS: u64 = 1_000;
/// Running time after which a call is logged.
const WARN_AFTER: Duration = Duration::from_secs(1);
/// Time after an interrupt at which a call that is still running is considered stuck.
const INTERRUPT_GRACE: Duration = Duration::from_secs(1);

impl Watchdog {
    /// Creates a watchdog without starting its thread.
    ///
    /// # Errors
    ///
    /// Fails if `config` sets a limit for an unknown procedure.
    pub fn new(
        config: &ProceduresConfig,
        registry: Arc<SharedRegistry>,
        memory_pool: MemoryPool,
    ) -> Result<Watchdog> {
        let limit = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
        let current = registry.get();
        let mut limits = FxHashMap::default();
        for name in [TimersFire::NAME, ScheduleStep::NAME] {
            limits.insert(name.to_ascii_lowercase(), limit(config.time_limit_ms.min(BACKGROUND_RULES_MS)));
        }

        for (name, &Milliseconds(ms)) in &config.time_limits_ms {
            let names = current.named().map(|registered| registered.procedure.name.as_str());
            anyhow::ensure!(
                current.find(name).is_some() || limits.contains_key(&name.to_ascii_lowercase()),
                "procedures.time_limits_ms references unknown procedure {name}{}",
                did_you_mean(name, names)
            );
            limits.insert(name.to_ascii_lowercase(), limit(ms));
        }

        drop(current);
        Ok(Watchdog {
            memory_pool,
            registry,
            limit: limit(config.time_limit_ms),
            limits,
            watched: Mutex::default(),
            stop: StopSignal::default(),
            has_work: AtomicBool::new(false),
            thread: OnceLock::new(),
        })
    }

    fn limit_of(&self, procedure: &Procedure) -> Option<Duration> {
        *self.limits.get(&procedure.name.to_ascii_lowercase()).unwrap_or(&self.limit)
    }

    /// Starts monitoring the calls of `running` and limits their memory. A long call's tracker is removed
    /// once all other references to it are dropped.
    pub fn watch(&self, running: &Arc<CallTracker>) {
        let pool = self.memory_pool.clone();
        running.interrupt.limit_memory(move || {
            let mut memory = pool.reservation();
            Box::new(move |bytes| Ok(memory.try_resize(bytes)?))
        });
        self.watched.lock().push(Watched { running: running.clone(), seen: None, is_canceled: false });
        self.wake();
    }

    /// Signals that calls are about to run.
    pub fn wake(&self) {
        // This runs for every job, so avoid writing to the shared flag when it is already set.
        if !self.has_work.load(Ordering::Relaxed) {
            self.has_work.store(true, Ordering::Relaxed);
            if let Some(thread) = self.thread.get() {
                thread.unpark();
            }
        }
    }

    fn is_idle(&self) -> bool {
        !self.has_work.swap(false, Ordering::Relaxed)
            && self.watched.lock().iter().all(|entry| entry.seen.is_none())
    }

    /// Starts the watchdog thread.
    pub fn start(self: &Arc<Watchdog>) -> Result<WatchdogThread> {
        let watchdog = self.clone();
        let work = move || {
            watchdog.thread.get_or_init(std::thread::current);
            while !watchdog.stop.wait_until(clock::now() + CHECK_INTERVAL) {
                watchdog.check(clock::now());
                if watchdog.is_idle() {
                    std::thread::park_timeout(IDLE_CHECK_INTERVAL);
                }
            }

            // Cancel long calls, because executors wait for their partitions before stopping.
            let deadline = clock::now() + INTERRUPT_GRACE;
            while clock::now() < deadline
                && watchdog.cancel_long_calls("not applied: the node is shutting down")
            {
                std::thread::park_timeout(Duration::from_millis(1));
            }
        };

        let thread = std::thread::Builder::new().name("watchdog".to_string()).spawn(work);
        let thread = thread.context("cannot spawn the watchdog thread")?;
        Ok(WatchdogThread { watchdog: self.clone(), thread })
    }

    fn check(&self, now: Instant) {
        let mut watched = self.watched.lock();
        // Once a long call has finished, the watchdog holds the only reference to its tracker.
        watched.retain(|watched| !watched.running.is_isolated() || Arc::strong_count(&watched.running) > 1);

        for Watched { running, seen, .. } in watched.iter_mut() {
            // Executors read no clock, so a call's time counts from the first check that sees it.
            let call = running.call();
            let Some(observed) = seen.as_mut().filter(|seen| Some(seen.call) == call) else {
                *seen = call.map(|call| ObservedCall { call, since: now, escalation: Escalation::Nothing });
                continue;
            };

            if let Some(reason) = running.cancellation() {
                running.cancel(observed.call.number, &reason);
            }

            let registry = self.registry.get();
            let procedure = &registry.get(observed.call.procedure).procedure;
            let limit = self.limit_of(procedure);
            let preempt_after = (!running.is_isolated()).then(|| preempt_after(procedure));
            let due = escalation(now.duration_since(observed.since), preempt_after, limit);
            if due > observed.escalation {
                observed.escalation = due;
                self.escalate(due, running, observed.call);
            }
        }
    }

    fn escalate(&self, escalation: Escalation, running: &CallTracker, call: RunningCall) {
        let registry = self.registry.get();
        let called = &registry.get(call.procedure).procedure;
        let caller = running.caller();
        let procedure = &called.name;

        let scope = match call.partition {
            Some(partition) => format!("partition {partition}"),
            None => "all partitions that it uses".to_string(),
        };
        let limit = self.limit_of(called).unwrap_or_default();
        match notice(escalation, procedure, &scope, limit) {
            Some(notice) if escalation == Escalation::Warn => tracing::warn!(%caller, "{notice}"),
            Some(notice) => tracing::error!(%caller, "{notice}"),
            None => {}
        }

        // The call may have finished meanwhile. Its number keeps the next call from being canceled.
        match escalation {
            Escalation::Preempt => running.cancel(call.number, "interrupted to let other calls run"),
            Escalation::Abort => {
                let reason = format!(
                    "{procedure} exceeded its time limit of {limit:?} and was rolled back; raise \
                     procedures.time_limits_ms to allow more time"
                );
                running.cancel(call.number, &reason);
            }
            Escalation::Nothing | Escalation::Warn | Escalation::ReportStuck => {}
        }
    }

    /// Cancels all calls that run on dedicated threads, with `reason` as the error message. Returns whether
    /// there were any.
    pub fn cancel_long_calls(&self, reason: &str) -> bool {
        let mut has_calls = false;
        for Watched { running, is_canceled, .. } in
            self.watched.lock().iter_mut().filter(|watched| watched.running.is_isolated())
        {
            if let Some(call) = running.call() {
                running.cancel(call.number, reason);
                *is_canceled = true;
                has_calls = true;
            }
        }

        has_calls
    }

    /// Returns whether a long call still holds its partitions although it was canceled.
    pub(super) fn has_canceled_call(&self) -> bool {
        self.watched.lock().iter().any(|Watched { running, seen, is_canceled }| {
            let has_timed_out = seen.is_some_and(|seen| seen.escalation >= Escalation::Abort);
            running.is_isolated() && running.call().is_some() && (*is_canceled || has_timed_out)
        })
    }

    /// Returns the calls that have been running for at least a second.
    pub fn long_calls(&self) -> Vec<LongCall> {
        let now = clock::now();
        let watched = self.watched.lock();
        let long = watched.iter().filter_map(|Watched { running, seen, .. }| {
            let ObservedCall { call, since, escalation } = (*seen)?;
            (running.call() == Some(call) && escalation >= Escalation::Warn).then(|| LongCall {
                procedure: self.registry.get().get(call.procedure).procedure.name.clone(),
                partition: call.partition,
                caller: running.caller(),
                running_ms: now.duration_since(since).as_millis() as u64,
                cannot_be_ended: escalation == Escalation::ReportStuck,
            })
        });

        long.collect()
    }
}

/// Returns how long a call to `procedure` may block its executor.
fn preempt_after(procedure: &Procedure) -> Duration {
    if procedure.is_bounded { BOUNDED_PREEMPT_AFTER } else { PREEMPT_AFTER }
}

/// Returns the log message for an escalation step. It must not claim that the call has stopped, because that
/// is not known yet.
fn notice(escalation: Escalation, procedure: &str, scope: &str, limit: Duration) -> Option<String> {
    match escalation {
        Escalation::Nothing | Escalation::Preempt => None,
        Escalation::Warn => {
            Some(format!("a call to {procedure} has run for 1s and is blocking other calls on {scope}"))
        }
        Escalation::Abort => Some(format!(
            "a call to {procedure} has run for {limit:?}; canceling it and rolling back its changes"
        )),
        Escalation::ReportStuck => Some(format!(
            "a call to {procedure} cannot be canceled because it does not access a table or the clock; \
             {scope} will be unavailable until it returns or the node is restarted"
        )),
    }
}

/// Returns the action for a call with the given running time. `preempt_after` is `None` if the call already
/// runs on a dedicated thread.
fn escalation(running: Duration, preempt_after: Option<Duration>, limit: Option<Duration>) -> Escalation {
    let limit = limit.unwrap_or(Duration::MAX);
    match preempt_after {
        Some(after) if running >= after + INTERRUPT_GRACE => Escalation::ReportStuck,
        Some(after) if running >= after => Escalation::Preempt,
        Some(_) => Escalation::Nothing,
        None if running >= limit.saturating_add(INTERRUPT_GRACE) => Escalation::ReportStuck,
        None if running >= limit => Escalation::Abort,
        None if running >= WARN_AFTER => Escalation::Warn,
        None => Escalation::Nothing,
    }
}

/// A handle to the watchdog thread.
pub struct WatchdogThread {
    watchdog: Arc<Watchdog>,
    thread: JoinHandle<()>,
}

impl WatchdogThread {
    /// Signals the watchdog to cancel all long calls and exit. [`WatchdogThread::stop`] also waits for it.
    pub fn request_stop(&self) {
        self.watchdog.stop.stop();
        self.thread.thread().unpark();
    }

    pub fn stop(self, deadline: Instant) {
        self.request_stop();
        join(self.thread, deadline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_procedures::{builtin::logs::LogAppend, system_call::SystemCall, tasks::RunTaskInPartition};

    #[test]
    fn escalation_follows_running_time() {
        let ms = Duration::from_millis;
        let on_executor = [
            (0, Escalation::Nothing),
            (10, Escalation::Preempt),
            (999, Escalation::Preempt),
            (1010, Escalation::ReportStuck),
        ];
        for (running, expected) in on_executor {
            assert_eq!(
                escalation(ms(running), Some(PREEMPT_AFTER), Some(ms(5000))),
                expected,
                "{running} ms"
            );
        }

        let bounded =
            [(999, Escalation::Nothing), (1000, Escalation::Preempt), (2000, Escalation::ReportStuck)];
        for (running, expected) in bounded {
            assert_eq!(escalation(ms(running), Some(BOUNDED_PREEMPT_AFTER), None), expected, "{running} ms");
        }

        let alone = [
            (999, Escalation::Nothing),
            (1000, Escalation::Warn),
            (4999, Escalation::Warn),
            (5000, Escalation::Abort),
            (6000, Escalation::ReportStuck),
        ];
        for (running, expected) in alone {
            assert_eq!(escalation(ms(running), None, Some(ms(5000))), expected, "{running} ms");
        }

        assert_eq!(escalation(ms(u64::MAX), None, None), Escalation::Warn, "no time limit");
        assert_eq!(escalation(ms(100), None, Some(ms(100))), Escalation::Abort, "a limit below a second");
    }

    #[test]
    fn bounded_procedures_are_preempted_later() {
        let registry = tollgate_metro::registry();
        let after =
            |name| preempt_after(&registry.get(registry.find(name).expect("the procedure exists")).procedure);
        assert_eq!(after(LogAppend::NAME), BOUNDED_PREEMPT_AFTER);
        assert_eq!(after("CARDS.insert"), BOUNDED_PREEMPT_AFTER);
        assert_eq!(after("ValidateEntry"), BOUNDED_PREEMPT_AFTER);
        assert_eq!(after(RunTaskInPartition::NAME), PREEMPT_AFTER);
    }

    #[test]
    fn log_message_does_not_claim_call_has_stopped() {
        let notice = |escalation| {
            notice(escalation, "Stuck", "partition 3", Duration::from_secs(10)).expect("a message")
        };
        let first = notice(Escalation::Abort);
        assert_eq!(first, "a call to Stuck has run for 10s; canceling it and rolling back its changes");
        assert!(notice(Escalation::ReportStuck).starts_with("a call to Stuck cannot be canceled"));
    }

    #[test]
    fn limit_for_unknown_procedure_is_rejected() {
        let mut config = ProceduresConfig::default();
        config.time_limits_ms.insert("validateentry".to_string(), Milliseconds(5));
        let registry = Arc::new(SharedRegistry::from(tollgate_metro::registry()));
        let watchdog =
            Watchdog::new(&config, registry.clone(), MemoryPool::new(0)).expect("names are case-insensitive");
        let current = registry.get();
        let limit_of = |name| {
            watchdog.limit_of(&current.get(current.find(name).expect("the procedure exists")).procedure)
        };
        assert_eq!(limit_of("ValidateEntry"), Some(Duration::from_millis(5)));
        assert_eq!(limit_of("RechargeCard"), Some(Duration::from_millis(config.time_limit_ms)));

        config.time_limits_ms.insert("ValidateEntri".to_string(), Milliseconds(5));
        let error = Watchdog::new(&config, registry, MemoryPool::new(0)).err().expect("an error").to_string();
        assert!(error.contains("did you mean ValidateEntry?"), "{error}");
    }
}
