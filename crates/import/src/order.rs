//! Keeps related imports in timestamp order, so that the events of a backlog see the reference data and
//! labels of their own time.
//!
//! Each import publishes a clock, and applies only the records that are at most a given *lead* ahead of the
//! clocks of its peers. The leads along any cycle of imports have a positive sum, or are all zero, so they
//! cannot deadlock.
//! That sum is also the least progress per turn, which bounds the number of commits that a backlog takes.

use crate::merge::BACKLOG_AGE_MS;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    thread::Thread,
};
use tollgate_config::import::{ImportConfig, ImportTarget};

/// The clock of an import that has yet to read a record or reach the end of its topic.
pub(crate) const UNKNOWN_US: i64 = 0;

/// The time by which labels trail the events of their policy, which covers the latency of fetching those.
const LABEL_MARGIN_MS: i64 = 1_000;

/// The time by which two imports that wait for each other may differ from timestamp order.
const SLACK_MS: i64 = 1_000;

/// The age above which an event waits for its labels and for related events, even without `after`.
const ORDERED_AGE_MS: i64 = 60_000;

/// The time for which a new reader expects the imports of those to start too.
const STARTUP_MS: i64 = 10_000;

/// The amount by which a topic's timestamps trail the arrival of its records, as with a mirror or a replay.
/// The end of such a topic does not mean that the import has reached the present.
#[derive(Default)]
pub(crate) struct Lateness {
    /// The latest time that the import's clock has shown.
    clock_ms: i64,
    /// The timestamp of the last record and the time of its arrival, if the clock had already passed it.
    last: Option<(i64, i64)>,
}

impl Lateness {
    pub(crate) fn observe_clock(&mut self, clock_ms: i64) {
        self.clock_ms = self.clock_ms.max(clock_ms);
    }

    pub(crate) fn observe_record(&mut self, timestamp_ms: i64, now_ms: i64) {
        self.last = (timestamp_ms < self.clock_ms - BACKLOG_AGE_MS).then_some((timestamp_ms, now_ms));
    }

    /// Returns the expected age of the next record, or 0 if none has been late for `silence_ms`.
    pub(crate) fn expected_ms(&self, now_ms: i64, silence_ms: i64) -> i64 {
        let recent = self.last.filter(|(_, arrival_ms)| now_ms - arrival_ms < silence_ms);
        recent.map_or(0, |(timestamp_ms, arrival_ms)| arrival_ms - timestamp_ms)
    }
}

/// The state of an import that its peers observe.
#[derive(Default)]
pub(crate) struct Progress {
    /// The time before which all records have been applied, or [`UNKNOWN_US`].
    pub(crate) clock_us: AtomicI64,
    /// Whether the import runs, and reaches all of its partitions.
    pub(crate) is_running: AtomicBool,
    /// The time from which an unreachable partition may have records, if there is one.
    pub(crate) outage_since_us: Mutex<Option<i64>>,
    /// The thread to wake when a peer has advanced.
    pub(crate) reader: Mutex<Option<Thread>>,
}

/// Another import that an import must not overtake.
struct Peer {
    name: String,
    progress: Arc<Progress>,
    lead_ms: i64,
    /// Whether the peer holds up only old records, and only while it runs.
    is_optional: bool,
}

/// The imports that one import waits for.
pub(crate) struct Peers(Vec<Peer>);

/// Returns whether `other` imports the labels of the events that `import` decides.
fn has_labels_in(import: &ImportConfig, other: &ImportConfig) -> bool {
    match (import.target(), other.target()) {
        (ImportTarget::Policy(policy), ImportTarget::Labels(labeled)) => policy == labeled,
        (ImportTarget::Procedure(_), ImportTarget::Labels(_)) => true,
        _ => false,
    }
}

/// Returns whether two imports decide events that may affect each other.
fn shares_events(import: &ImportConfig, other: &ImportConfig) -> bool {
    let is_related = match (import.target(), other.target()) {
        (ImportTarget::Policy(first), ImportTarget::Policy(second)) => {
            first.split('.').next() == second.split('.').next()
        }
        (first, second) => first.takes_events() && second.takes_events(),
    };
    is_related && import.name != other.name
}

/// Returns how far `import` may be ahead of `other`, or `None` if it does not wait for it.
fn lead_ms(import: &ImportConfig, other: &ImportConfig) -> Option<i64> {
    let is_after = import.after.contains(&other.name);
    match (import.target(), other.target()) {
        // A label would otherwise fail because its event is unknown.
        (ImportTarget::Labels(labeled), ImportTarget::Policy(policy)) if labeled == policy => {
            Some(-LABEL_MARGIN_MS)
        }
        (ImportTarget::Labels(_), ImportTarget::Procedure(_)) => Some(-LABEL_MARGIN_MS),
        (_, ImportTarget::Labels(_)) if is_after || has_labels_in(import, other) => {
            Some(LABEL_MARGIN_MS + SLACK_MS)
        }
        _ if is_after => Some(0),
        _ => (other.after.contains(&import.name) || shares_events(import, other)).then_some(SLACK_MS),
    }
}

impl Peer {
    /// Returns the latest timestamp that this peer allows. Only labels wait for a peer that has no backlog,
    /// because waiting would delay every decision.
    fn limit_ms(&self, now_ms: i64) -> i64 {
        let clock_ms = self.progress.clock_us.load(Relaxed) / 1000;
        let has_backlog = clock_ms < now_ms - BACKLOG_AGE_MS;
        if has_backlog || self.lead_ms < 0 { clock_ms + self.lead_ms } else { i64::MAX }
    }
}

impl Peers {
    pub(crate) fn new(import: &ImportConfig, all: &[(&ImportConfig, Arc<Progress>)]) -> Peers {
        let peer = |(other, progress): &(&ImportConfig, Arc<Progress>)| {
            let is_named = import.after.contains(&other.name) || other.after.contains(&import.name);
            Some(Peer {
                lead_ms: lead_ms(import, other)?,
                is_optional: !is_named && import.target().takes_events(),
                name: other.name.clone(),
                progress: progress.clone(),
            })
        };
        Peers(all.iter().filter_map(peer).collect())
    }

    /// Returns the latest timestamp of the records that may be applied now, by a reader that has run for
    /// `uptime_ms` and has reached `clock_ms`.
    ///
    /// The clock is `None` while a partition is unavailable. Peers may be waiting for that partition, so
    /// waiting for them would stop the other partitions too.
    pub(crate) fn limit_ms(&self, now_ms: i64, uptime_ms: i64, clock_ms: Option<i64>) -> i64 {
        let has_old_records = clock_ms.is_some_and(|clock_ms| clock_ms < now_ms - ORDERED_AGE_MS);
        let is_awaited = |peer: &&Peer| {
            let is_available = peer.progress.is_running.load(Relaxed) || uptime_ms < STARTUP_MS;
            !peer.is_optional || is_available && has_old_records
        };
        self.0.iter().filter(is_awaited).map(|peer| peer.limit_ms(now_ms)).min().unwrap_or(i64::MAX)
    }

    /// Returns a peer that is not running, and holds back a record with the timestamp `next_ms`.
    pub(crate) fn stalled(&self, next_ms: i64, now_ms: i64) -> Option<&str> {
        let is_stalled =
            |peer: &&Peer| !peer.progress.is_running.load(Relaxed) && peer.limit_ms(now_ms) < next_ms;
        self.0.iter().filter(|peer| !peer.is_optional).find(is_stalled).map(|peer| peer.name.as_str())
    }

    /// Lets the peers check whether they can continue.
    pub(crate) fn wake(&self) {
        for peer in &self.0 {
            if let Some(reader) = &*peer.progress.reader.lock() {
                reader.unpark();
            }
        }
    }
}
