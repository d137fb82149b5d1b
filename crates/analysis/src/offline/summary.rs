//! Statistics of the events of a run, which are needed before the first one is evaluated.

use super::log::{Entry, NEVER_US, SortedLog};
use crate::{Period, histories_read};
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_rules::{Policy, compile::past_action, model::iso};

/// The number of distinct labels and actions that warnings can quote.
const TEXTS_MAX: usize = 100;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The number of duplicate events that were removed.
    pub(super) retries: u64,
    /// The times of the first and last events.
    pub(super) times_us: Option<(i64, i64)>,
    /// The time of the last event, arrival or label.
    pub(super) latest_us: Option<i64>,
    pub(super) skew: Skew,
    /// Whether an event of a backlog is followed by a change that was already due when it arrived. When that
    /// change applies depends on the events of all customers.
    pub(super) has_overdue_changes: bool,
    /// The number of events before the end of the period.
    pub(super) replayed: u64,
    /// The number of events in the period.
    pub(super) selected: u64,
    pub(super) selected_frauds: u64,
    pub(super) labels: BTreeSet<String>,
    /// The actions whose outcome is unknown.
    pub(super) unknown_actions: BTreeSet<String>,
    pub(super) policies: Vec<LabelCounts>,
    /// The indexes of a policy and of an entity key for which two events have the same key and time. It has
    /// only the keys of histories that depend on the order of such events.
    #[serde(skip)]
    pub(super) ties: BTreeSet<(usize, usize)>,
}

/// The bounds on the difference between the time of an event and the clock at its arrival.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Skew {
    pub(super) behind_us: i64,
    pub(super) ahead_us: i64,
}

impl Skew {
    /// Returns the most by which an event is older than one that arrived before it.
    pub(super) fn width_us(self) -> i64 {
        self.behind_us + self.ahead_us
    }

    fn include(&mut self, other: Skew) {
        self.behind_us = self.behind_us.max(other.behind_us);
        self.ahead_us = self.ahead_us.max(other.ahead_us);
    }
}

/// The numbers of a policy's labeled events before the end of the period.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct LabelCounts {
    pub(super) all: u64,
    pub(super) frauds: u64,
    pub(super) without_time: u64,
    pub(super) declined: u64,
    pub(super) declined_frauds: u64,
}

/// Adds a text, but retains only the first few in alphabetical order.
fn add_text(texts: &mut BTreeSet<String>, text: &str) {
    if !texts.contains(text) && texts.insert(text.to_owned()) && texts.len() > TEXTS_MAX {
        texts.pop_last();
    }
}

/// Returns the keys of the histories whose order on a server depends on the partitions.
fn ordered_keys(policy: &Policy) -> BTreeSet<usize> {
    let keys = histories_read(policy).filter_map(|(source @ (entity, history), _)| {
        let entity = &policy.sources.entities[entity];
        let is_ordered = policy.logic.program.history_use(source).depends_on_order;
        (is_ordered && entity.histories[history].is_scattered).then_some(entity.value)
    });
    keys.collect()
}

/// Returns whether a delayed rule, an expiry or a revocation of rewards was due before an event arrived.
fn is_overdue(policy: &Policy, entry: &Entry<'_>) -> bool {
    let arrival_us = entry.arrival_us();
    let delayed = policy.follow_ups.iter().filter(|follow_up| follow_up.rules.logic.has_side_effects());
    let gives_rewards = policy.with_follow_ups().any(|rules| rules.logic.gives_rewards());

    delayed.map(|follow_up| follow_up.delay_us).any(|delay_us| delay_us <= arrival_us - entry.now_us())
        || policy.event.ttl_from_event_us().is_some_and(|ttl_us| ttl_us <= arrival_us - entry.at_us)
        || gives_rewards && entry.known_us <= arrival_us && policy.event.is_fraud(entry.label)
}

impl Summary {
    pub(super) fn new(log: &SortedLog<'_>, period: &Period) -> Summary {
        let policies = &log.codec.policies;
        let mut summary =
            Summary { policies: vec![LabelCounts::default(); policies.len()], ..Summary::default() };
        let mut watched = Vec::from_iter(policies.iter().map(|policy| ordered_keys(policy)));
        let mut simultaneous = FxHashSet::default();
        let mut previous_us = None;

        for (position, bytes) in log.iter() {
            let entry = &Entry::read(position, &bytes);
            if previous_us.replace(entry.at_us) != Some(entry.at_us) {
                simultaneous.clear();
            }
            summary.add(log.codec.policy(entry), entry, period);

            watched[entry.policy].retain(|key| {
                let value = log.codec.encoded(entry, *key).map(Vec::from);
                let is_tied = entry.at_us < period.end && !simultaneous.insert((entry.policy, *key, value));
                summary.ties.extend(is_tied.then_some((entry.policy, *key)));
                !is_tied
            });
        }

        summary
    }

    fn add(&mut self, policy: &Policy, entry: &Entry<'_>, period: &Period) {
        let at_us = entry.at_us;
        let known_us = Some(entry.known_us).filter(|known_us| *known_us != NEVER_US);
        let (first_us, last_us) = self.times_us.unwrap_or((at_us, at_us));
        self.times_us = Some((first_us.min(at_us), last_us.max(at_us)));
        self.latest_us = self.latest_us.max(Some(at_us.max(entry.arrival_us()))).max(known_us);
        self.skew.include(Skew { behind_us: entry.arrival_us() - at_us, ahead_us: at_us - entry.now_us() });
        self.has_overdue_changes |= entry.backlog_us != NEVER_US && is_overdue(policy, entry);

        self.replayed += u64::from(at_us < period.end);
        if entry.is_refusal {
            return;
        }

        let outcome = entry.action.map(|action| past_action(&policy.logic, action).1);
        if let Some(action) = entry.action.filter(|_| outcome == Some(Outcome::None)) {
            add_text(&mut self.unknown_actions, action);
        }
        if let Some(label) = entry.label {
            add_text(&mut self.labels, label);
        }

        let is_fraud = policy.event.is_fraud(entry.label);
        self.selected += u64::from(period.contains(&at_us));
        self.selected_frauds += u64::from(period.contains(&at_us) && is_fraud);

        if at_us < period.end && entry.label.is_some() {
            let is_declined = outcome.is_some_and(|outcome| outcome.is_declined());
            let counts = &mut self.policies[entry.policy];
            counts.all += 1;
            counts.frauds += u64::from(is_fraud);
            counts.without_time += u64::from(known_us.is_none());
            counts.declined += u64::from(is_declined);
            counts.declined_frauds += u64::from(is_declined && is_fraud);
        }
    }

    /// Adds the statistics of other events of the same policies.
    pub(super) fn merge(&mut self, other: &Summary) {
        let times_us = self.times_us.into_iter().chain(other.times_us);
        self.times_us = times_us.reduce(|left, right| (left.0.min(right.0), left.1.max(right.1)));
        self.has_overdue_changes |= other.has_overdue_changes;
        self.latest_us = self.latest_us.max(other.latest_us);
        self.skew.include(other.skew);
        self.retries += other.retries;
        self.replayed += other.replayed;
        self.selected += other.selected;
        self.selected_frauds += other.selected_frauds;

        for label in &other.labels {
            add_text(&mut self.labels, label);
        }
        for action in &other.unknown_actions {
            add_text(&mut self.unknown_actions, action);
        }

        self.policies.resize(self.policies.len().max(other.policies.len()), LabelCounts::default());
        for (counts, other) in self.policies.iter_mut().zip(&other.policies) {
            counts.all += other.all;
            counts.frauds += other.frauds;
            counts.without_time += other.without_time;
            counts.declined += other.declined;
            counts.declined_frauds += other.declined_frauds;
        }
    }

    /// Returns the time from which an arriving event can neither be in `period` nor affect one that is.
    pub(super) fn arrivals_end_us(&self, period: &Period) -> i64 {
        period.end.saturating_add(self.skew.behind_us)
    }

    /// Fails if no event is in the period.
    pub(super) fn require_events(&self) -> Result<(), Abort> {
        match self.times_us.map(|(first_us, last_us)| (iso(first_us), iso(last_us))) {
            None => Err(Abort::user("there are no events to evaluate: the input has no valid rows")),
            Some((first, last)) if self.selected == 0 => Err(Abort::user(format!(
                "there are no events in the period; the input has events from {first} to {last}"
            ))),
            Some(_) => Ok(()),
        }
    }
}
