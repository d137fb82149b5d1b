//! Looks after calls that take long, wherever they run: one that holds up others is interrupted, so that it
//! begins again alone; one that runs alone is ended at its limit. Says whose call it is, and what can't be
//! ended.
//!
//! Runs on: a thread of its own, a hundred times a second while calls come.

use super::thread::join;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use serde::Serialize;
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
use tollgate_procedures::Procedure;
use tollgate_registry::SharedRegistry;
use tollgate_schema::suggest::did_you_mean;
use tollgate_sys::{clock, memory_pool::MemoryPool, stop::StopSignal};

/// Interrupts and ends calls by how long it has seen them run.
pub struct Watchdog {
    memory_pool: MemoryPool,
    registry: Arc<SharedRegistry>,
    /// What a call may take at most; `None`: as long as it likes.
    limit: Option<Duration>,
    /// The same for some procedures, by their name in lower case.
    limits: FxHashMap<String, Option<Duration>>,
    watched: Mutex<Vec<Watched>>,
    stop: StopSignal,
    /// Calls have come since the last look.
    has_work: AtomicBool,
    thread: OnceLock<Thread>,
}

struct Watched {
    running: Arc<CallTracker>,
    seen: Option<ObservedCall>,
    /// Its call was canceled before its time limit.
    is_canceled: bool,
}

/// A call that was running at the previous check.
#[derive(Clone, Copy)]
struct ObservedCall {
    call: RunningCall,
    since: Instant,
    /// The last action taken.
    measure: Escalation,
}

/// The actions taken against a long-running call, in escalating order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Escalation {
    Nothing,
    /// Interrupt the call and restart it outside the executor, so that other calls can proceed.
    MakeWay,
    /// Log a warning that identifies the caller.
    Tell,
    /// Abort the call, which has reached its time limit.
    End,
    /// Report that the call is still running despite the interrupt.
    GiveUp,
}

/// A call that has run for a while, as operators see it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LongCall {
    pub procedure: String,
    /// `None`: all.
    pub partition: Option<PartitionId>,
    pub caller: String,
    pub running_ms: u64,
    /// It was to end and did not.
    pub cannot_be_ended: bool,
}

/// How often it looks.
const LOOK_EVERY: Duration = Duration::from_millis(limits::SHORT_CALL_MAX_MS);
/// The same on an idle node, unless it is woken.
const IDLE_LOOK_EVERY: Duration = Duration::from_millis(250);
/// A call that runs among others holds them up no longer than that: the next look ends it.
const MAKES_WAY_AFTER: Duration = LOOK_EVERY;
/// The same for a procedure whose work is bounded. It takes so long only where the machine has no time for
/// it, and a producer of Kafka's that has to send a batch again may send it behind a later one.
const BOUNDED_MAKES_WAY_AFTER: Duration = Duration::from_secs(1);
/// A call that runs longer is named in the log.
const TELL_AFTER: Duration = Duration::from_secs(1);
/// What was interrupted and still runs after that never looks.
const ENDS_WITHIN: Duration = Duration::from_secs(1);

impl Watchdog {
    /// # Errors
    /// If the configuration names a procedure that there is not.
    pub fn new(
        config: &ProceduresConfig,
        registry: Arc<SharedRegistry>,
        memory_pool: MemoryPool,
    ) -> Result<Watchdog> {
        let limit = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
        let known = registry.get();
        let mut limits = FxHashMap::default();
        for (name, &Milliseconds(ms)) in &config.time_limits_ms {
            let names = known.named().map(|registered| registered.procedure.name.as_str());
            anyhow::ensure!(
                known.find(name).is_some(),
                "procedures.time_limits_ms names {name}, and there is no such procedure{}",
                did_you_mean(name, names)
            );
            limits.insert(name.to_ascii_lowercase(), limit(ms));
        }
        drop(known);
        let limit = limit(config.time_limit_ms);
        let (watched, stop, has_work, thread) = Default::default();
        Ok(Watchdog { memory_pool, registry, limit, limits, watched, stop, has_work, thread })
    }

    fn limit_of(&self, procedure: &Procedure) -> Option<Duration> {
        *self.limits.get(&procedure.name.to_ascii_lowercase()).unwrap_or(&self.limit)
    }

    /// Calls that run there are looked after, until nobody else knows the place.
    pub fn watch(&self, running: &Arc<CallTracker>) {
        let pool = self.memory_pool.clone();
        running.interrupt.limit_memory(move || {
            let mut memory = pool.reservation();
            Box::new(move |bytes| memory.try_resize(bytes).map_err(|error| error.to_string()))
        });
        self.watched.lock().push(Watched { running: running.clone(), seen: None, is_canceled: false });
        self.wake();
    }

    /// Calls are about to run.
    pub fn wake(&self) {
        if !self.has_work.load(Ordering::Relaxed) {
            self.has_work.store(true, Ordering::Relaxed);
            self.thread.get().into_iter().for_each(Thread::unpark);
        }
    }

    fn is_idle(&self) -> bool {
        !self.has_work.swap(false, Ordering::Relaxed)
            && self.watched.lock().iter().all(|place| place.seen.is_none())
    }

    /// Looks until it is told to stop.
    pub fn start(self: &Arc<Watchdog>) -> Result<WatchdogThread> {
        let watchdog = self.clone();
        let work = move || {
            watchdog.thread.get_or_init(std::thread::current);
            while !watchdog.stop.wait_until(clock::now() + LOOK_EVERY) {
                watchdog.look(clock::now());
                if watchdog.is_idle() {
                    std::thread::park_timeout(IDLE_LOOK_EVERY);
                }
            }
            // Executors wait for the partitions of long calls before they end.
            let give_up = clock::now() + ENDS_WITHIN;
            while clock::now() < give_up && watchdog.end_all("nothing was done: the node stops") {
                std::thread::park_timeout(Duration::from_millis(1));
            }
        };
        let thread = std::thread::Builder::new().name("watchdog".to_string()).spawn(work);
        let thread = thread.context("the watchdog could not be started")?;
        Ok(WatchdogThread { watchdog: self.clone(), thread })
    }

    fn look(&self, now: Instant) {
        let mut watched = self.watched.lock();
        // Of a long call that is over nobody else has the place.
        watched.retain(|watched| !watched.running.is_alone() || Arc::strong_count(&watched.running) > 1);
        for Watched { running, seen, .. } in watched.iter_mut() {
            let call = running.call();
            let Some(found) = seen.as_mut().filter(|seen| Some(seen.call) == call) else {
                *seen = call.map(|call| ObservedCall { call, since: now, measure: Escalation::Nothing });
                continue;
            };
            let registry = self.registry.get();
            let procedure = &registry.get(found.call.procedure).procedure;
            let limit = self.limit_of(procedure);
            let make_way_after = (!running.is_alone()).then(|| make_way_after(procedure));
            let due = measure(now.duration_since(found.since), make_way_after, limit);
            if due > found.measure {
                found.measure = due;
                self.take(due, running, found.call);
            }
        }
    }

    fn take(&self, measure: Escalation, running: &CallTracker, call: RunningCall) {
        let registry = self.registry.get();
        let (called, caller) = (&registry.get(call.procedure).procedure, running.caller());
        let procedure = &called.name;
        let place = match call.partition {
            Some(partition) => format!("partition {partition}"),
            None => "all partitions".to_string(),
        };
        let limit = self.limit_of(called).unwrap_or_default();
        match notice(measure, procedure, &place, limit) {
            Some(notice) if measure == Escalation::Tell => tracing::warn!(%caller, "{notice}"),
            Some(notice) => tracing::error!(%caller, "{notice}"),
            None => {}
        }
        match measure {
            Escalation::MakeWay => running.end(call.number, "it makes way for others"),
            Escalation::End => {
                let reason = format!(
                    "{procedure} ran for {limit:?} and was ended; nothing was done. If it may take longer, raise \
                     procedures.time_limits_ms"
                );
                running.end(call.number, &reason);
            }
            Escalation::Nothing | Escalation::Tell | Escalation::GiveUp => {}
        }
    }

    /// Ends every call that runs alone, with that reason for its caller; false: there is none.
    pub fn end_all(&self, reason: &str) -> bool {
        let mut any = false;
        for Watched { running, is_canceled, .. } in
            self.watched.lock().iter_mut().filter(|watched| watched.running.is_alone())
        {
            if let Some(call) = running.call() {
                running.end(call.number, reason);
                *is_canceled = true;
                any = true;
            }
        }
        any
    }

    /// Returns whether a long call still holds its partitions although it was canceled.
    pub(super) fn has_canceled_call(&self) -> bool {
        self.watched.lock().iter().any(|Watched { running, seen, is_canceled }| {
            let has_timed_out = seen.is_some_and(|seen| seen.measure >= Escalation::End);
            running.is_alone() && running.call().is_some() && (*is_canceled || has_timed_out)
        })
    }

    /// Calls that have run for a second and more.
    pub fn long_calls(&self) -> Vec<LongCall> {
        let now = clock::now();
        let watched = self.watched.lock();
        let long = watched.iter().filter_map(|Watched { running, seen, .. }| {
            let ObservedCall { call, since, measure } = (*seen)?;
            (running.call() == Some(call) && measure >= Escalation::Tell).then(|| LongCall {
                procedure: self.registry.get().get(call.procedure).procedure.name.clone(),
                partition: call.partition,
                caller: running.caller(),
                running_ms: now.duration_since(since).as_millis() as u64,
                cannot_be_ended: measure == Escalation::GiveUp,
            })
        });
        long.collect()
    }
}

/// How long a call may hold up others.
fn make_way_after(procedure: &Procedure) -> Duration {
    if procedure.is_bounded { BOUNDED_MAKES_WAY_AFTER } else { MAKES_WAY_AFTER }
}

/// What the log says of a measure. Whether a call that is to end does so shows only afterwards.
fn notice(measure: Escalation, procedure: &str, place: &str, limit: Duration) -> Option<String> {
    match measure {
        Escalation::Nothing | Escalation::MakeWay => None,
        Escalation::Tell => {
            Some(format!("a call of {procedure} has run for a second; other calls of {place} wait for it"))
        }
        Escalation::End => Some(format!(
            "a call of {procedure} has run for {limit:?}: it is being ended, and what it did will be undone"
        )),
        Escalation::GiveUp => Some(format!(
            "a call of {procedure} can't be ended, for it never asks for a table or the time: {place} will answer \
             nobody until it ends by itself or the node is restarted"
        )),
    }
}

/// What is due for a call that has run so long. `make_way_after`: how long it may hold up others; `None`: it
/// runs alone.
fn measure(running: Duration, make_way_after: Option<Duration>, limit: Option<Duration>) -> Escalation {
    let limit = limit.unwrap_or(Duration::MAX);
    match make_way_after {
        Some(after) if running >= after + ENDS_WITHIN => Escalation::GiveUp,
        Some(after) if running >= after => Escalation::MakeWay,
        Some(_) => Escalation::Nothing,
        None if running >= limit.saturating_add(ENDS_WITHIN) => Escalation::GiveUp,
        None if running >= limit => Escalation::End,
        None if running >= TELL_AFTER => Escalation::Tell,
        None => Escalation::Nothing,
    }
}

/// Its thread's handle.
pub struct WatchdogThread {
    watchdog: Arc<Watchdog>,
    thread: JoinHandle<()>,
}

impl WatchdogThread {
    /// Ends the calls that run alone. [`WatchdogThread::stop`] waits for that.
    pub fn ask_to_stop(&self) {
        self.watchdog.stop.stop();
        self.thread.thread().unpark();
    }

    pub fn stop(self, deadline: Instant) {
        self.ask_to_stop();
        join(self.thread, deadline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_procedures::{builtin::logs::LogAppend, system_call::SystemCall, tasks::RunTaskInPartition};

    #[test]
    fn one_measure_after_the_other() {
        let ms = Duration::from_millis;
        let among_others = [
            (0, Escalation::Nothing),
            (10, Escalation::MakeWay),
            (999, Escalation::MakeWay),
            (1010, Escalation::GiveUp),
        ];
        for (running, expected) in among_others {
            assert_eq!(measure(ms(running), Some(MAKES_WAY_AFTER), Some(ms(5000))), expected, "{running} ms");
        }
        let bounded = [(999, Escalation::Nothing), (1000, Escalation::MakeWay), (2000, Escalation::GiveUp)];
        for (running, expected) in bounded {
            assert_eq!(measure(ms(running), Some(BOUNDED_MAKES_WAY_AFTER), None), expected, "{running} ms");
        }
        let alone = [
            (999, Escalation::Nothing),
            (1000, Escalation::Tell),
            (4999, Escalation::Tell),
            (5000, Escalation::End),
            (6000, Escalation::GiveUp),
        ];
        for (running, expected) in alone {
            assert_eq!(measure(ms(running), None, Some(ms(5000))), expected, "{running} ms");
        }
        assert_eq!(measure(ms(u64::MAX), None, None), Escalation::Tell, "it may take as long as it likes");
        assert_eq!(measure(ms(100), None, Some(ms(100))), Escalation::End, "a limit below a second");
    }

    #[test]
    fn what_a_client_sends_in_order_is_not_interrupted_soon() {
        let registry = tollgate_metro::registry();
        let after = |name| make_way_after(&registry.get(registry.find(name).expect("it is there")).procedure);
        assert_eq!(after(LogAppend::NAME), BOUNDED_MAKES_WAY_AFTER);
        assert_eq!(after("CARDS.insert"), BOUNDED_MAKES_WAY_AFTER);
        assert_eq!(after("ValidateEntry"), BOUNDED_MAKES_WAY_AFTER);
        assert_eq!(after(RunTaskInPartition::NAME), MAKES_WAY_AFTER);
    }

    #[test]
    fn a_call_is_not_said_to_have_ended_before_it_has() {
        let notice =
            |measure| notice(measure, "Stuck", "partition 3", Duration::from_secs(10)).expect("told");
        let first = notice(Escalation::End);
        assert_eq!(
            first,
            "a call of Stuck has run for 10s: it is being ended, and what it did will be undone"
        );
        assert!(notice(Escalation::GiveUp).starts_with("a call of Stuck can't be ended"));
    }

    #[test]
    fn a_limit_for_a_procedure_that_is_not_there_is_refused() {
        let mut config = ProceduresConfig::default();
        config.time_limits_ms.insert("validateentry".to_string(), Milliseconds(5));
        let registry = Arc::new(SharedRegistry::from(tollgate_metro::registry()));
        let watchdog =
            Watchdog::new(&config, registry.clone(), MemoryPool::new(0)).expect("it is there, in any case");
        let known = registry.get();
        let limit_of = |name| watchdog.limit_of(&known.get(known.find(name).expect("it is there")).procedure);
        assert_eq!(limit_of("ValidateEntry"), Some(Duration::from_millis(5)));
        assert_eq!(limit_of("RechargeCard"), Some(Duration::from_millis(config.time_limit_ms)));
        config.time_limits_ms.insert("ValidateEntri".to_string(), Milliseconds(5));
        let error = Watchdog::new(&config, registry, MemoryPool::new(0)).err().expect("refused").to_string();
        assert!(error.contains("did you mean ValidateEntry?"), "{error}");
    }
}
