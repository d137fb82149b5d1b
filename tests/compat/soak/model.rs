//! The reference model of `pay.toml`. It shares no code with the server.
//!
//! Each *source* of events, an HTTP client or a topic partition, has its own accounts and devices and is
//! applied in order. The model therefore knows their features as soon as it generates an event. Two values
//! depend on timing, and every later report of a decision must repeat those of the first:
//!
//! - The revision of the rules, which must have been active after the event was generated.
//! - The rank among the events of a merchant. All sources compete for the same merchant, so its ranks are
//!   consecutive only if the decisions are serializable.

use rand::{RngExt as _, rngs::SmallRng};
use rustc_hash::{FxHashMap, FxHashSet};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};
use tollgate_sys::clock;

const DELAY_US: i64 = 3_000_000;
/// The time for which all events go to one merchant. It is shorter than the window of `merchant_rank`.
const MERCHANT_US: i64 = 2_000_000;
const KEYS_PER_SOURCE: i64 = 1_000;

/// The fields that a caller sends. The ID is the event's index in the model.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Payment {
    pub(super) id: usize,
    pub(super) account_id: i64,
    device_id: i64,
    merchant_id: i64,
    cents: i64,
    pub(super) at: i64,
}

/// A decision as the server reports it. The fields are in the order of the stream `decided`.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub(super) struct Decision {
    pub(super) id: usize,
    account_id: i64,
    revision: i64,
    merchant_rank: i64,
    account_cents: i64,
    device_accounts: i64,
    device_frauds: i64,
    pub(super) action: Action,
}

/// The columns of `pays` that make up a [`Decision`].
pub(super) const DECISION_COLUMNS: &str =
    "id, account_id, revision, merchant_rank, account_cents, device_accounts, device_frauds, action";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Action {
    Block,
    Hold,
    Pass,
}

/// A row of the stream `findings`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Finding {
    id: usize,
    account_id: i64,
    account_pays: usize,
}

/// The number of decisions, their amount and the number of fraud labels.
pub(super) type Totals = [i64; 3];

#[derive(Debug)]
pub(super) struct Event {
    pub(super) payment: Payment,
    account_cents: i64,
    device_accounts: i64,
    device_frauds: i64,
    /// The history that the delayed rule counts, which includes the event.
    account_pays: usize,
    /// The revision that was known to be active when the event was generated.
    revision_min: i64,
    pub(super) is_fraud: bool,
    /// The first report of the decision.
    pub(super) decision: Option<Decision>,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) ttl_us: i64,
    window_us: i64,
    pub(super) events: Vec<Event>,
    by_account: FxHashMap<i64, Vec<usize>>,
    by_device: FxHashMap<i64, Vec<usize>>,
    /// The latest revision whose deployment was acknowledged. The next one may be in flight.
    pub(super) revision: i64,
}

impl Model {
    pub(super) fn new(ttl: Duration) -> Model {
        let ttl_us = ttl.as_secs() as i64 * 1_000_000;
        Model { ttl_us, window_us: ttl_us / 4, ..Model::default() }
    }

    /// Returns the files of the pack's next revision by name.
    pub(super) fn next_pack(&self, ttl_us: i64) -> BTreeMap<&'static str, String> {
        let schema = include_str!("schema.sql").replace("$TTL", &(ttl_us / 1_000_000).to_string());
        let policy = include_str!("pay.toml")
            .replace("$WINDOW", &format!("{}ms", self.window_us / 1000))
            .replace("$DELAY", &format!("{}ms", DELAY_US / 1000))
            .replace("$REVISION", &(self.revision + 1).to_string());
        BTreeMap::from([("schema.sql", schema), ("pay.toml", policy)])
    }

    /// Returns the time within which a synchronous call must succeed. After that, its windows lose rows.
    pub(super) fn latency_max(&self) -> Duration {
        Duration::from_micros((self.ttl_us - self.window_us) as u64)
    }

    /// Generates the next event of a source.
    pub(super) fn generate(&mut self, source: i64, random: &mut SmallRng) -> Payment {
        let at = clock::wall_us().max(self.events.last().map_or(0, |event| event.payment.at + 1));
        let payment = Payment {
            id: self.events.len(),
            account_id: skewed_key(source, random),
            device_id: skewed_key(source, random),
            merchant_id: at / MERCHANT_US,
            cents: random.random_range(1..10_000),
            at,
        };

        let start_us = at - self.window_us;
        let account = || self.history(&self.by_account, payment.account_id, start_us);
        let device = || self.history(&self.by_device, payment.device_id, start_us);
        let event = Event {
            payment,
            account_cents: account().map(|event| event.payment.cents).sum(),
            device_accounts: FxHashSet::from_iter(device().map(|event| event.payment.account_id)).len()
                as i64,
            device_frauds: device().filter(|event| event.is_fraud).count() as i64,
            account_pays: 1 + account().filter(|event| event.payment.at > start_us + DELAY_US).count(),
            revision_min: self.revision,
            is_fraud: false,
            decision: None,
        };

        self.events.push(event);
        self.by_account.entry(payment.account_id).or_default().push(payment.id);
        self.by_device.entry(payment.device_id).or_default().push(payment.id);
        payment
    }

    /// Returns the events of a key that are later than `start_us`, newest first.
    fn history<'m>(
        &'m self,
        index: &'m FxHashMap<i64, Vec<usize>>,
        key: i64,
        start_us: i64,
    ) -> impl Iterator<Item = &'m Event> {
        let events = index.get(&key).into_iter().flatten().rev().map(|id| &self.events[*id]);
        events.take_while(move |event| event.payment.at > start_us)
    }

    /// Returns the events of an account that are known to be decided and have not expired, newest first.
    pub(super) fn retained(&self, account_id: i64) -> Vec<Payment> {
        let events = self.history(&self.by_account, account_id, clock::wall_us() - self.ttl_us);

        // A decision implies those of the account's earlier events.
        events.skip_while(|event| event.decision.is_none()).map(|event| event.payment).collect()
    }

    /// Asserts that a reported decision is correct, and equal to any earlier report.
    #[track_caller]
    pub(super) fn observe(&mut self, origin: &str, decision: Decision) {
        let event = self.events.get_mut(decision.id);
        let event = event.unwrap_or_else(|| panic!("{origin}: {decision:?} has no event"));

        let action = if (event.account_cents + event.payment.cents + decision.revision) % 5 == 0 {
            Action::Block
        } else if (event.device_accounts + event.device_frauds + decision.merchant_rank) % 4 == 0 {
            Action::Hold
        } else {
            Action::Pass
        };
        let expected = *event.decision.get_or_insert(Decision {
            id: decision.id,
            account_id: event.payment.account_id,
            revision: decision.revision.clamp(event.revision_min, self.revision + 1),
            merchant_rank: decision.merchant_rank,
            account_cents: event.account_cents,
            device_accounts: event.device_accounts,
            device_frauds: event.device_frauds,
            action,
        });

        assert_eq!(decision, expected, "{origin}: wrong decision for {:?}", event.payment);
    }

    /// Returns all events with their decisions, which must have been observed.
    fn decided(&self) -> impl Iterator<Item = (&Event, Decision)> {
        self.events.iter().map(|event| (event, event.decision.unwrap_or_else(|| panic!("lost {event:?}"))))
    }

    /// Asserts that each decision saw exactly the earlier decisions of its merchant, and no older rules.
    pub(super) fn check_serial_order(&self) {
        for events in
            self.events.chunk_by(|left, right| left.payment.merchant_id == right.payment.merchant_id)
        {
            let mut decisions = Vec::from_iter(events.iter().map(|event| event.decision.unwrap()));
            decisions.sort_by_key(|decision| decision.merchant_rank);

            let ranks = decisions.iter().map(|decision| decision.merchant_rank);
            assert!(ranks.eq(0..events.len() as i64), "the ranks are not consecutive: {decisions:?}");
            assert!(
                decisions.is_sorted_by_key(|decision| decision.revision),
                "rules reverted: {decisions:?}"
            );
        }
    }

    /// Returns the findings of the delayed rule, ordered by ID.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let blocked = self.decided().filter(|(_, decision)| decision.action == Action::Block);
        let finding = |(event, decision): (&Event, Decision)| Finding {
            id: decision.id,
            account_id: decision.account_id,
            account_pays: event.account_pays,
        };
        blocked.map(finding).collect()
    }

    pub(super) fn totals(&self) -> BTreeMap<Action, Totals> {
        let mut totals = BTreeMap::<Action, Totals>::new();
        for (event, decision) in self.decided() {
            let [count, cents, frauds] = totals.entry(decision.action).or_default();
            *count += 1;
            *cents += event.payment.cents;
            *frauds += i64::from(event.is_fraud);
        }

        totals
    }
}

/// Returns one of a source's keys. A few are hot, and many are rare.
fn skewed_key(source: i64, random: &mut SmallRng) -> i64 {
    let count = KEYS_PER_SOURCE >> random.random_range(0..10);
    source * KEYS_PER_SOURCE + random.random_range(0..count)
}
