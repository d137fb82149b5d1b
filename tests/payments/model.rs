//! The model of the payment policy. It replays the decisions in the order of their timestamps.
//!
//! Each feature must have exactly the model's value, with two exceptions: a row may or may not count once its
//! TTL has passed, and so may a label while it is in flight. All checks panic at the first violation.

use super::{ENTITIES, FEATURES, Keys, Versions, entities_of};
use std::collections::BTreeMap;

const SECOND_US: i64 = 1_000_000;

/// A request, including its retries. Its times are on the clients' clock, not on that of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) request: Request,
    pub(crate) sent_us: i64,
    /// The time and result of the response, or `None` if the request may or may not have been applied.
    pub(crate) reply: Option<(i64, i64)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    /// Returns the checksum of the decision.
    Pay { id: i64, keys: Keys },
    /// Returns 1, or 0 if the event is unknown. No event is labeled twice.
    Label { id: i64 },
    /// Returns the active version.
    Deploy,
}

impl Call {
    fn result(&self) -> Option<i64> {
        self.reply.map(|(_, result)| result)
    }

    /// Returns whether this call was acknowledged before `other` was sent.
    fn precedes(&self, other: &Call) -> bool {
        self.reply.is_some_and(|(replied_us, _)| replied_us < other.sent_us)
    }
}

/// A row of the audit stream.
#[derive(Debug)]
pub(crate) struct Decision {
    id: i64,
    at_us: i64,
    version: i64,
    features: [[i64; FEATURES.len()]; ENTITIES.len()],
}

impl Decision {
    /// Reads a row, given a function that returns the value of a column by its lowercase name.
    pub(crate) fn read(column: impl Fn(&str) -> i64) -> Decision {
        Decision {
            id: column("id"),
            at_us: column("at"),
            version: column("pack_version"),
            features: ENTITIES.map(|key| FEATURES.map(|(name, _)| column(&format!("{key}_{name}")))),
        }
    }

    fn checksum(&self) -> i64 {
        self.version + self.features.as_flattened().iter().sum::<i64>()
    }
}

/// A row of the event table or of an entity copy.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) id: i64,
    pub(crate) at_us: i64,
    pub(crate) card: i64,
    pub(crate) is_fraud: bool,
}

/// A decision, with the calls that concern it.
#[derive(Debug)]
struct Event {
    decision: Decision,
    keys: Keys,
    call: Call,
    /// The label that may have been applied.
    label: Option<Call>,
    is_label_certain: bool,
}

/// The features of a set of events.
#[derive(Default)]
struct Totals {
    count: i64,
    sum: i64,
    card_bits: u128,
    frauds: i64,
    recent: i64,
}

impl Totals {
    fn add(&mut self, event: &Event, is_fraud: bool, is_recent: bool) {
        self.count += 1;
        self.sum += event.decision.id;
        self.card_bits |= 1 << event.keys[0];
        self.frauds += i64::from(is_fraud);
        self.recent += i64::from(is_recent);
    }

    fn features(&self) -> [i64; FEATURES.len()] {
        [self.count, self.sum, self.card_bits.count_ones().into(), self.frauds, self.recent]
    }
}

/// A TTL, and bounds on the time during which it was active.
struct TtlPeriod {
    after_us: i64,
    until_us: i64,
    ttl_us: i64,
}

/// Counts that show how much a run has tested.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// The number of nonempty windows with only one correct result, by entity.
    pub(crate) exact_windows: [u64; ENTITIES.len()],
    pub(crate) windows_with_labels: u64,
    pub(crate) windows_with_expiry: u64,
}

pub(crate) struct Model {
    versions: Versions,
    /// All events, oldest first.
    events: Vec<Event>,
    deployments: Vec<Call>,
    /// The TTL of each version.
    ttl_periods: Vec<TtlPeriod>,
    end_us: i64,
}

impl Model {
    /// Matches the decisions with the calls, which must be in the order of sending and omit those that were
    /// definitely rejected. `last_version` and `end_us` are the server's final version and time.
    pub(crate) fn new(
        versions: Versions,
        calls: &[Call],
        mut decisions: Vec<Decision>,
        last_version: i64,
        end_us: i64,
    ) -> Model {
        decisions.sort_by_key(|decision| decision.at_us);
        assert!(
            decisions.is_sorted_by_key(|decision| decision.version),
            "replaced rules became active again"
        );

        let ttl_period = |version| {
            let before = decisions.iter().rfind(|decision| decision.version < version);
            let after = decisions.iter().find(|decision| decision.version > version);
            TtlPeriod {
                after_us: before.map_or(i64::MIN, |decision| decision.at_us),
                until_us: after.map_or(i64::MAX, |decision| decision.at_us),
                ttl_us: versions.ttl_seconds(version) * SECOND_US,
            }
        };
        let ttl_periods = (0..=last_version).map(ttl_period).collect();

        let mut payments = BTreeMap::new();
        for call in calls {
            if let Request::Pay { id, keys } = call.request {
                payments.entry(id).or_insert((keys, *call));
            }
        }

        let events = decisions.into_iter().map(|decision| {
            let Some(&(keys, call)) = payments.get(&decision.id) else {
                panic!("a payment was rejected or never sent, but applied: {decision:?}")
            };
            Event { decision, keys, call, label: None, is_label_certain: false }
        });

        let mut model =
            Model { versions, events: events.collect(), deployments: Vec::new(), ttl_periods, end_us };
        model.match_calls(calls);
        model
    }

    /// Returns the time before which rows may have expired when a partition's clock shows `now_us`.
    fn cutoff_us(&self, now_us: i64) -> i64 {
        let begun = self.ttl_periods.iter().filter(|period| period.after_us < now_us);
        begun.map(|period| period.until_us.min(now_us) - period.ttl_us).max().expect("version 0 has begun")
    }

    /// Returns an upper bound on the time of all partitions when `call` completed.
    fn server_time_after(&self, call: &Call, first_event: usize) -> i64 {
        /// Partition clocks differ after a failover, but this many decisions involve every partition.
        const DECISIONS: usize = 20;

        let mut later = self.events[first_event..].iter().filter(|event| call.precedes(&event.call));
        later.nth(DECISIONS).map_or(self.end_us, |event| event.decision.at_us)
    }

    /// Checks that each acknowledged payment was applied once, and attaches the labels to their events.
    fn match_calls(&mut self, calls: &[Call]) {
        let mut by_id: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        for index in 0..self.events.len() {
            let Decision { id, at_us, .. } = self.events[index].decision;
            let indexes = by_id.entry(id).or_default();

            // A retry is a new event once the original has expired. The first reply may be older than that.
            if let Some(&original) = indexes.last() {
                let has_expired = self.events[original].decision.at_us < self.cutoff_us(at_us);
                assert!(has_expired, "payment {id} was applied twice");
                self.events[index].call.reply = None;
            }
            indexes.push(index);
        }

        let events_of = |id: i64| by_id.get(&id).map(Vec::as_slice).unwrap_or_default();
        for call in calls {
            match call.request {
                Request::Pay { id, .. } => {
                    let Some(result) = call.result() else { continue };
                    let is_match = |index: &usize| self.events[*index].decision.checksum() == result;
                    assert!(events_of(id).iter().any(is_match), "a decision is lost or changed: {call:?}");
                }
                Request::Label { id } => self.attach_label(call, events_of(id)),
                Request::Deploy => {
                    assert!(
                        call.result() < Some(self.ttl_periods.len() as i64),
                        "a deployment is lost: {call:?}"
                    );
                    self.deployments.push(*call);
                }
            }
        }
    }

    fn attach_label(&mut self, label: &Call, events: &[usize]) {
        assert!(label.result() != Some(1) || !events.is_empty(), "a missing event was labeled: {label:?}");

        for &index in events {
            let cutoff_us = self.cutoff_us(self.server_time_after(label, index));
            let event = &mut self.events[index];
            let is_retained = events.len() == 1 && event.decision.at_us >= cutoff_us;

            // If the event has expired, an earlier attempt of the call may still have found it.
            if is_retained && label.result() == Some(0) {
                assert!(!event.call.precedes(label), "a label missed its event: {event:?}");
            } else {
                event.label = Some(*label);
                event.is_label_certain = is_retained && label.result() == Some(1);
            }
        }
    }

    /// Checks the version and every feature of every decision.
    pub(crate) fn check_decisions(&self) -> Coverage {
        let mut coverage = Coverage::default();
        let mut histories: BTreeMap<(usize, i64), Vec<&Event>> = BTreeMap::new();
        let mut unseen_by_key = BTreeMap::new();

        for event in &self.events {
            self.check_version(event);

            for (entity, key) in event.keys.into_iter().enumerate() {
                let history = histories.entry((entity, key)).or_default();
                if entity < entities_of(event.decision.version).len() {
                    self.check_window(event, entity, history, &mut coverage);

                    let unseen = history.len() as i64 - event.decision.features[entity][0];
                    let unseen_before = unseen_by_key.insert((entity, key), unseen).unwrap_or(0);
                    assert!(unseen >= unseen_before, "expired rows reappeared: {event:?}");
                }
                history.push(event);
            }
        }

        coverage
    }

    fn check_version(&self, event: &Event) {
        for deployment in &self.deployments {
            let Some(version) = deployment.result() else { continue };
            let is_stale = event.decision.version < version && deployment.precedes(&event.call);
            let is_early = event.decision.version > version && event.call.precedes(deployment);
            assert!(!is_stale && !is_early, "wrong rules: {event:?} contradicts {deployment:?}");
        }
    }

    /// Checks the features of one entity, whose earlier events are `history`.
    fn check_window(&self, event: &Event, entity: usize, history: &[&Event], coverage: &mut Coverage) {
        let now_us = event.decision.at_us;
        let cutoff_us = self.cutoff_us(now_us);
        let start_us = now_us - self.versions.window_seconds() * SECOND_US;

        let mut least = Totals::default();
        let mut most = Totals::default();
        for earlier in history.iter().rev().take_while(|earlier| earlier.decision.at_us > start_us) {
            assert!(!event.call.precedes(&earlier.call), "{event:?} is ordered after the later {earlier:?}");

            let is_recent = earlier.decision.at_us > now_us - self.versions.unit_seconds * SECOND_US;
            most.add(earlier, earlier.label.is_some_and(|label| !event.call.precedes(&label)), is_recent);
            if earlier.decision.at_us >= cutoff_us {
                let is_known = earlier.label.is_some_and(|label| label.precedes(&event.call));
                least.add(earlier, earlier.is_label_certain && is_known, is_recent);
            }
        }

        let seen = event.decision.features[entity];
        for (feature, (name, _)) in FEATURES.iter().enumerate() {
            let expected = least.features()[feature]..=most.features()[feature];
            assert!(
                expected.contains(&seen[feature]),
                "wrong feature: {}_{name} is {}, expected {expected:?}: {event:?}",
                ENTITIES[entity],
                seen[feature]
            );
        }

        coverage.exact_windows[entity] += u64::from(least.count > 0 && least.features() == most.features());
        coverage.windows_with_labels += u64::from(least.frauds > 0);
        coverage.windows_with_expiry += u64::from(seen[0] < most.count);
    }

    /// Checks the final rows of the event table or of a complete entity copy.
    pub(crate) fn check_rows(&self, table: &str, rows: impl IntoIterator<Item = Row>) {
        let mut stored = BTreeMap::new();
        for row in rows {
            let duplicate = stored.insert((row.id, row.at_us), row);
            assert!(duplicate.is_none(), "duplicate row in {table}: {duplicate:?}");
        }

        let cutoff_us = self.cutoff_us(self.end_us);
        for event in &self.events {
            let Some(row) = stored.remove(&(event.decision.id, event.decision.at_us)) else {
                assert!(event.decision.at_us < cutoff_us, "missing row in {table}: {event:?}");
                continue;
            };

            let is_label_valid = if row.is_fraud { event.label.is_some() } else { !event.is_label_certain };
            assert!(
                is_label_valid && row.card == event.keys[0],
                "wrong row in {table}: {row:?} for {event:?}"
            );
        }

        assert!(stored.is_empty(), "rows without a decision in {table}: {stored:?}");
    }
}

/// Checks payments on one card that follow a deployment of `version`. Each is an ID and a time in seconds,
/// was decided by version 0, and saw no earlier rows.
fn check_empty_windows(version: i64, payments: &[(i64, i64)]) {
    let mut calls = vec![Call { request: Request::Deploy, sent_us: 0, reply: Some((0, version)) }];
    let mut decisions = Vec::new();
    for &(id, seconds) in payments {
        let at_us = seconds * SECOND_US;
        calls.push(Call {
            request: Request::Pay { id, keys: [0; 4] },
            sent_us: at_us,
            reply: Some((at_us, 0)),
        });
        decisions.push(Decision { id, at_us, ..Decision::read(|_| 0) });
    }

    Model::new(Versions { unit_seconds: 1 }, &calls, decisions, version, i64::MAX).check_decisions();
}

#[test]
fn retry_after_expiry_is_a_new_event() {
    check_empty_windows(0, &[(7, 1), (7, 6)]);
}

#[test]
#[should_panic(expected = "payment 7 was applied twice")]
fn forgotten_id_is_detected() {
    check_empty_windows(0, &[(7, 1), (7, 5)]);
}

#[test]
#[should_panic(expected = "card_count is 0, expected 1..=1")]
fn early_expiry_is_detected() {
    check_empty_windows(0, &[(7, 1), (8, 3)]);
}

#[test]
#[should_panic(expected = "wrong rules")]
fn decision_by_replaced_rules_is_detected() {
    check_empty_windows(1, &[(7, 1)]);
}
