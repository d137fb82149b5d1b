//! Keeps delayed rules and scheduled policies in step with imports.
//!
//! A rule that runs before the imports have reached its time would miss events, so it waits for them. In
//! turn, the slowest import waits for the timers that are due before its next record, so that the events of a
//! backlog see their side effects.

use parking_lot::Mutex;
use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    thread::{self, Thread},
};
use tokio::sync::Notify;
use tollgate_config::import::{ImportConfig, ImportTarget};
use tollgate_rules::{Policies, Policy, runtime::backlog::BACKLOG_AGE_US};

/// The time by which a backlog may overtake a timer. It bounds the number of commits that the backlog takes.
const LEAD_US: i64 = 600_000_000;

/// The same if delayed rules have side effects.
const LEAD_WITH_SIDE_EFFECTS_US: i64 = 1_000_000;

/// The progress of an import that decides events.
struct ImportClock {
    name: String,
    /// The pack of the import's policy, or `None` for a procedure, which can call any policy.
    pack: Option<String>,
    /// The time before which all records have been applied. It is 0 until the import has read its topic.
    reached_us: AtomicI64,
    reader: Mutex<Option<Thread>>,
}

impl ImportClock {
    fn feeds(&self, policies: &[Arc<Policy>]) -> bool {
        policies.iter().any(|policy| self.pack.as_ref().is_none_or(|pack| *pack == policy.id.pack))
    }
}

/// The permission for the slowest import to continue.
#[derive(Clone, Copy, Default, PartialEq)]
struct Release {
    /// The time that the import had reached when the timers were examined.
    reached_us: i64,
    /// The latest timestamp that it may apply.
    limit_us: i64,
}

/// The progress of a node's imports and timers.
pub struct ImportClocks {
    imports: Vec<ImportClock>,
    release: Mutex<Release>,
    /// Signals that an import is waiting for the timers.
    pub(super) advanced: Notify,
}

impl ImportClocks {
    pub fn new(configured: &[ImportConfig]) -> ImportClocks {
        let imports = configured.iter().filter(|import| import.target().takes_events()).map(|import| {
            let pack = match import.target() {
                ImportTarget::Policy(policy) => policy.split_once('.').map(|(pack, _)| pack.to_string()),
                _ => None,
            };
            let name = import.name.clone();
            ImportClock { name, pack, reached_us: AtomicI64::new(0), reader: Mutex::default() }
        });

        ImportClocks { imports: imports.collect(), release: Mutex::default(), advanced: Notify::new() }
    }

    /// Returns the time before which `policies` have received all their events. Without imports, it is the
    /// end of time.
    pub(super) fn reached_us(&self, policies: &[Arc<Policy>]) -> i64 {
        let feeding = self.imports.iter().filter(|import| import.feeds(policies));
        feeding.map(|import| import.reached_us.load(SeqCst)).min().unwrap_or(i64::MAX)
    }

    /// Records the time that an import has reached, and returns the latest timestamp that it may apply. If
    /// that is too early, the calling thread is unparked when it changes.
    /// `delayed` holds the policies that have delayed rules.
    pub fn advance(&self, name: &str, reached_us: i64, delayed: &[Arc<Policy>]) -> i64 {
        let Some(import) = self.imports.iter().find(|import| import.name == name) else { return i64::MAX };
        import.reached_us.store(reached_us, SeqCst);

        // An import that is further ahead of the slowest could be held up by one that is paused.
        if !import.feeds(delayed) || reached_us - LEAD_WITH_SIDE_EFFECTS_US > self.reached_us(delayed) {
            return i64::MAX;
        }

        // A release says nothing about records that turn out to be much older.
        let release = self.release.lock();
        let is_outdated = reached_us < release.reached_us - BACKLOG_AGE_US;
        let limit_us = if is_outdated { reached_us } else { release.limit_us };
        if limit_us <= reached_us {
            *import.reader.lock() = Some(thread::current());
            self.advanced.notify_one();
        }

        limit_us
    }

    /// Returns whether any of `policies` has delayed or scheduled rules that wait for an import.
    pub fn is_awaited(&self, name: &str, policies: &Policies) -> bool {
        let waits = |policy: &&Arc<Policy>| policy.has_follow_ups() || policy.trigger.schedule.is_some();
        let waiting = Vec::from_iter(policies.iter().filter(waits).cloned());
        self.imports.iter().any(|import| import.name == name && import.feeds(&waiting))
    }

    /// Lets the imports continue. `next_us` is the due time of the first timer of the events before
    /// `reached_us`.
    pub(super) fn release(&self, delayed: &[Arc<Policy>], reached_us: i64, next_us: Option<i64>) {
        let follow_ups = || delayed.iter().flat_map(|policy| &policy.follow_ups);
        let Some(delay_us) = follow_ups().map(|follow_up| follow_up.delay_us).min() else { return };

        let has_side_effects = follow_ups().any(|follow_up| follow_up.rules.logic.has_side_effects());
        let lead_us = if has_side_effects { LEAD_WITH_SIDE_EFFECTS_US } else { LEAD_US };

        // Later events set timers too.
        let limit_us = next_us.unwrap_or(i64::MAX).min(reached_us + delay_us) + lead_us;
        let release = Release { reached_us, limit_us };
        if mem::replace(&mut *self.release.lock(), release) != release {
            for import in &self.imports {
                import.reader.lock().take().iter().for_each(Thread::unpark);
            }
        }
    }
}
