//! Keeps delayed rules and scheduled policies in step with imports.
//!
//! A rule that runs before the imports have reached its time would miss events, so it waits for them. In
//! turn, the slowest import waits for the timers that are due before its next record, so that the events of a
//! backlog see their side effects. Both apply only to the packs that an import feeds.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    thread::{self, Thread},
};
use tokio::sync::Notify;
use tollgate_config::import::{ImportConfig, ImportTarget};
use tollgate_registry::Registry;
use tollgate_rules::{Policy, runtime::backlog::BACKLOG_AGE_US};
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_sys::clock;

/// The time by which a backlog may overtake a timer. It bounds the number of commits that the backlog takes.
const LEAD_US: i64 = 600_000_000;

/// The same if delayed rules have side effects.
const LEAD_WITH_SIDE_EFFECTS_US: i64 = 1_000_000;

/// The time after which rules stop waiting for an import that makes no progress. Expiry waits a day longer,
/// so the overdue timers still find their events.
const WAIT_US_MAX: i64 = 6 * MICROS_PER_DAY;

/// The progress of an import that decides events.
struct ImportClock {
    config: ImportConfig,
    /// The time before which all records have been applied. It is 0 until the import has read its topic.
    reached_us: AtomicI64,
    /// The time at which rules stop waiting for the import.
    deadline_us: AtomicI64,
    reader: Mutex<Option<Thread>>,
}

impl ImportClock {
    /// Returns the policies that decide the import's events.
    fn targets<'r>(&self, registry: &'r Registry) -> Vec<&'r Arc<Policy>> {
        match self.config.target() {
            ImportTarget::Policy(name) => {
                registry.policies().iter().filter(|policy| policy.id.full_name == name).collect()
            }
            ImportTarget::Procedure(name) => registry.policies_called_by(name),
            ImportTarget::Table(_) | ImportTarget::Labels(_) | ImportTarget::List(_) => Vec::new(),
        }
    }

    /// Returns whether a pack decides the import's events, or reads them in a history.
    fn feeds(&self, registry: &Registry, pack: &str) -> bool {
        let reads = |policy: &Policy, table| {
            let entities = policy.sources.entities.iter().enumerate();
            let mut read = entities.flat_map(|(index, it)| it.histories_read(index, &policy.logic.program));
            read.any(|history| history.table == table)
        };

        self.targets(registry).into_iter().any(|target| {
            let mut readers = registry.policies().of_pack(pack).flat_map(|policy| policy.with_follow_ups());
            target.id.pack == pack || readers.any(|policy| reads(policy, target.event.table))
        })
    }

    fn is_abandoned(&self) -> bool {
        clock::wall_us() >= self.deadline_us.load(SeqCst)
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
    /// The release of each pack that has delayed rules.
    releases: Mutex<BTreeMap<String, Release>>,
    /// Signals that an import is waiting for the timers.
    pub(super) advanced: Notify,
}

impl ImportClocks {
    pub fn new(configured: &[ImportConfig]) -> ImportClocks {
        let imports = configured.iter().filter(|config| config.target().takes_events());
        let imports = imports.map(|config| ImportClock {
            config: config.clone(),
            reached_us: AtomicI64::new(0),
            deadline_us: AtomicI64::new(i64::MAX),
            reader: Mutex::default(),
        });

        ImportClocks { imports: imports.collect(), releases: Mutex::default(), advanced: Notify::new() }
    }

    fn find(&self, name: &str) -> Option<&ImportClock> {
        self.imports.iter().find(|import| import.config.name == name)
    }

    /// Returns the time before which a pack has received all its events. Without imports, it is the end of
    /// time.
    pub(super) fn reached_us(&self, registry: &Registry, pack: &str) -> i64 {
        let feeding = self.imports.iter().filter(|import| import.feeds(registry, pack));
        let awaited = feeding.filter(|import| !import.is_abandoned());
        awaited.map(|import| import.reached_us.load(SeqCst)).min().unwrap_or(i64::MAX)
    }

    /// Records when an import last made progress, which limits how long rules wait for it.
    pub fn record_progress(&self, name: &str, at_us: i64) {
        if let Some(import) = self.find(name) {
            import.deadline_us.store(at_us + WAIT_US_MAX, SeqCst);
        }
    }

    /// Records the time that an import has reached, and returns the latest timestamp that it may apply. If
    /// that is too early, the calling thread is unparked when it changes.
    pub fn advance(&self, name: &str, reached_us: i64, registry: &Registry) -> i64 {
        let Some(import) = self.find(name) else { return i64::MAX };
        import.reached_us.store(reached_us, SeqCst);

        // An import that is further ahead of the slowest could be held up by one that is paused.
        let is_slowest =
            |pack: &str| reached_us - LEAD_WITH_SIDE_EFFECTS_US <= self.reached_us(registry, pack);
        let delayed = registry.policies().iter().filter(|policy| policy.has_follow_ups());
        let packs = delayed.map(|policy| &policy.id.pack);
        let packs = packs.filter(|pack| import.feeds(registry, pack) && is_slowest(pack));

        let releases = self.releases.lock();
        let limits_us = packs.map(|pack| {
            // A release says nothing about records that turn out to be much older.
            let release = releases.get(pack).copied().unwrap_or_default();
            if reached_us < release.reached_us - BACKLOG_AGE_US { reached_us } else { release.limit_us }
        });

        let limit_us = limits_us.min().unwrap_or(i64::MAX);
        if limit_us <= reached_us {
            *import.reader.lock() = Some(thread::current());
            self.advanced.notify_one();
        }

        limit_us
    }

    /// Describes how an import that is not running affects delayed and scheduled rules, if it does.
    pub fn describe_wait(&self, name: &str, registry: &Registry) -> Option<String> {
        let import = self.find(name)?;
        let waits = |policy: &&Arc<Policy>| policy.has_follow_ups() || policy.trigger.schedule.is_some();
        let mut packs = registry.policies().iter().filter(waits).map(|policy| &policy.id.pack);
        let pack = packs.find(|pack| import.feeds(registry, pack))?;

        let effect = if import.is_abandoned() { "run without the events of" } else { "are waiting for" };
        Some(format!("the delayed and scheduled rules of {pack} {effect} this import"))
    }

    /// Returns the policies that decide the events of an import.
    pub fn targets<'r>(&self, name: &str, registry: &'r Registry) -> Vec<&'r Arc<Policy>> {
        self.find(name).map(|import| import.targets(registry)).unwrap_or_default()
    }

    /// Lets the imports of a pack continue. `next_us` is the due time of its first timer for the events
    /// before `reached_us`.
    pub(super) fn release(&self, registry: &Registry, pack: &str, reached_us: i64, next_us: Option<i64>) {
        let follow_ups = || registry.policies().of_pack(pack).flat_map(|policy| &policy.follow_ups);
        let Some(delay_us) = follow_ups().map(|follow_up| follow_up.delay_us).min() else { return };

        let has_side_effects = follow_ups().any(|follow_up| follow_up.rules.logic.has_side_effects());
        let lead_us = if has_side_effects { LEAD_WITH_SIDE_EFFECTS_US } else { LEAD_US };

        // Later events set timers too.
        let limit_us = next_us.unwrap_or(i64::MAX).min(reached_us + delay_us) + lead_us;
        let release = Release { reached_us, limit_us };
        if self.releases.lock().insert(pack.to_string(), release) != Some(release) {
            for import in &self.imports {
                import.reader.lock().take().iter().for_each(Thread::unpark);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_registry::registry::check_pack;
    use tollgate_schema::catalog::PackDef;

    #[test]
    fn rules_stop_waiting_for_a_stalled_import_before_their_events_expire() {
        let schema = "CREATE TABLE pays (card BIGINT NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE pays ON COLUMN card; CREATE INDEX by_card ON pays (card, at);";
        let policy = "policy = 'pay'\nevent = { table = 'pays', time = 'at' }\nentities.buyer = 'card'
            otherwise.action = 'PASS'\nrule = [{ name = 'late', after = '1m', when = 'card > 0' }]";
        let files =
            [("pay.toml", policy), ("schema.sql", schema)].map(|(name, text)| (name.into(), text.into()));
        let pack = PackDef { name: "shop".into(), files: files.into() };
        let (registry, _) = check_pack(&Registry::new(), &pack).unwrap();

        let config =
            ImportConfig { name: "pays".into(), policy: "shop.pay".into(), ..ImportConfig::default() };
        let clocks = ImportClocks::new(&[config]);
        clocks.advance("pays", 7, &registry);
        assert_eq!(clocks.reached_us(&registry, "other"), i64::MAX);

        for (stalled_hours, reached_us, effect) in [(143, 7, "are waiting"), (145, i64::MAX, "run without")] {
            clocks.record_progress("pays", clock::wall_us() - stalled_hours * MICROS_PER_DAY / 24);
            assert_eq!(clocks.reached_us(&registry, "shop"), reached_us);
            assert!(clocks.describe_wait("pays", &registry).unwrap().contains(effect));
        }
    }
}
