//! Random packs of limits with the default settings, payments for them in any order, and a check that the
//! approved payments obey the limits.

use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use std::collections::BTreeSet;

const SECOND_US: i64 = 1_000_000;
const HOUR_US: i64 = 3600 * SECOND_US;

/// The age of the oldest payment, which is within the default `max_age`.
const AGE_MAX_US: i64 = 20 * HOUR_US;

pub(super) const SCHEMA: &str = "
CREATE TABLE pays (card BIGINT NOT NULL, device BIGINT NOT NULL, id BIGINT NOT NULL, at TIMESTAMP NOT NULL,
  cents BIGINT NOT NULL, shop BIGINT NOT NULL, action VARCHAR(8));
PARTITION TABLE pays ON COLUMN card;
CREATE INDEX pays_by_card ON pays (card, at);
CREATE INDEX pays_by_device ON pays (device, at);";

/// The fields of an event, in parameter order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Payment {
    pub(super) card: i64,
    pub(super) device: i64,
    pub(super) id: i64,
    pub(super) at_us: i64,
    pub(super) cents: i64,
    pub(super) shop: i64,
}

#[derive(Clone, Copy, Debug)]
enum Window {
    Sliding { seconds: i64 },
    Calendar { unit: &'static str, hours: i64 },
    Lifetime,
}

#[derive(Clone, Copy, Debug)]
enum Measure {
    Cents,
    Payments,
    Shops,
    /// The number of payments in a sliding window, written as the age of one of the most recent.
    RecentPayments,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    is_per_device: bool,
    window: Window,
    measure: Measure,
    most: i64,
}

impl Limit {
    fn random(random: &mut StdRng) -> Limit {
        let seconds = *[1, 60, 3600, 86_400].choose(random).expect("a length");
        let window = match random.random_range(0..6) {
            0 => Window::Lifetime,
            1 => Window::Calendar { unit: "hour", hours: 1 },
            2 => Window::Calendar { unit: "day", hours: 24 },
            _ => Window::Sliding { seconds },
        };
        let measure = match (random.random_range(0..4), window) {
            (0, Window::Sliding { .. }) => Measure::RecentPayments,
            (1, _) => Measure::Payments,
            (2, _) => Measure::Shops,
            _ => Measure::Cents,
        };

        let most = random.random_range(1..5) * if matches!(measure, Measure::Cents) { 100 } else { 1 };
        Limit { is_per_device: random.random_ratio(1, 3), window, measure, most }
    }

    fn condition(self) -> String {
        let Limit { window, measure, most, .. } = self;
        let entity = if self.is_per_device { "handset" } else { "holder" };
        let approved = format!("{entity}.pays.filter(p, p.action == \"APPROVE\")");
        let rows = match window {
            Window::Sliding { seconds } => format!("{approved}.within(\"{seconds}s\")"),
            Window::Calendar { unit, .. } => format!("{approved}.this(\"{unit}\")"),
            Window::Lifetime => approved.clone(),
        };

        match (measure, window) {
            (Measure::Cents, _) => format!("cents + {rows}.sum(p, p.cents) > {most}"),
            (Measure::Shops, _) => {
                format!("{rows}.filter(p, p.shop != shop).map(p, p.shop).distinct().size() >= {most}")
            }
            (Measure::RecentPayments, Window::Sliding { seconds }) => format!(
                "{approved}.recent({most}).filter(p, now - p.at < duration(\"{seconds}s\")).size() >= {most}"
            ),
            _ => format!("{rows}.size() >= {most}"),
        }
    }

    /// Returns whether two payments can count toward this limit together.
    fn relates(self, first: &Payment, second: &Payment) -> bool {
        let has_same_key =
            if self.is_per_device { first.device == second.device } else { first.card == second.card };
        has_same_key
            && match self.window {
                Window::Sliding { seconds } => (first.at_us - second.at_us).abs() < seconds * SECOND_US,
                Window::Calendar { hours, .. } => {
                    first.at_us / (hours * HOUR_US) == second.at_us / (hours * HOUR_US)
                }
                Window::Lifetime => true,
            }
    }

    fn is_exceeded_by<'p>(self, payments: impl Iterator<Item = &'p Payment>) -> bool {
        let total = match self.measure {
            Measure::Cents => payments.map(|payment| payment.cents).sum(),
            Measure::Shops => BTreeSet::from_iter(payments.map(|payment| payment.shop)).len() as i64,
            Measure::Payments | Measure::RecentPayments => payments.count() as i64,
        };
        total > self.most
    }
}

/// A policy with random limits, and payments that would exceed them.
#[derive(Debug)]
pub(super) struct Scenario {
    seed: u64,
    limits: Vec<Limit>,
    /// The payments in their order of arrival. Some arrive more than once.
    pub(super) arrivals: Vec<Payment>,
}

impl Scenario {
    /// Generates `count` payments from before `now_us`. Their IDs and keys are unique to `seed`.
    pub(super) fn new(seed: u64, count: i64, now_us: i64) -> Scenario {
        let random = &mut StdRng::seed_from_u64(seed);
        let limits = Vec::from_iter((0..random.random_range(1..3)).map(|_| Limit::random(random)));
        let first = seed as i64 * count;

        // Bursts fill the short windows, and whole seconds produce ties and payments on a window's edge.
        let bursts_us = [(); 3].map(|()| now_us - random.random_range(HOUR_US..AGE_MAX_US));
        let mut arrivals = Vec::from_iter((first..first + count).map(|id| {
            let spread_us = *[2 * SECOND_US, 200 * SECOND_US, HOUR_US].choose(random).expect("a spread");
            let at_us = bursts_us[random.random_range(0..3)] + random.random_range(0..spread_us);
            Payment {
                card: first + random.random_range(0..3),
                device: first + random.random_range(0..2),
                id,
                at_us: if random.random_bool(0.5) { at_us } else { at_us - at_us % SECOND_US },
                cents: random.random_range(1..120),
                shop: random.random_range(0..6),
            }
        }));

        let duplicates = Vec::from_iter(arrivals.sample(random, count as usize / 4).copied());
        arrivals.extend(duplicates);
        match random.random_range(0..3) {
            0 => arrivals.shuffle(random),
            1 => arrivals.sort_by_key(|payment| -payment.at_us),
            _ => {
                arrivals.sort_by_cached_key(|payment| payment.at_us + random.random_range(0..100 * SECOND_US))
            }
        }

        Scenario { seed, limits, arrivals }
    }

    /// Returns the policy `pay`, which has the HTTP path `/pay` and the topic `pays`.
    pub(super) fn policy(&self) -> String {
        let mut policy = "policy = 'pay'
            event = { table = 'pays', time = 'at', id = 'id' }
            entities = { holder = 'card', handset = 'device' }
            http = { path = '/pay' }
            kafka = { topic = 'pays' }
            otherwise = { action = 'APPROVE' }\n"
            .to_string();
        for (number, limit) in self.limits.iter().enumerate() {
            policy += &format!(
                "[[rule]]\nname = 'limit{number}'\nwhen = '{}'\naction = 'REJECT'\n",
                limit.condition()
            );
        }

        policy
    }

    /// Checks the IDs of the approved payments.
    ///
    /// # Panics
    ///
    /// Panics if they exceed a limit in any window, or if a payment was rejected although no limit was near.
    pub(super) fn check(&self, approved_ids: &BTreeSet<i64>) {
        let mut payments = self.arrivals.clone();
        payments.sort_by_key(|payment| payment.id);
        payments.dedup_by_key(|payment| payment.id);
        let (approved, rejected): (Vec<_>, Vec<_>) =
            payments.iter().partition(|payment| approved_ids.contains(&payment.id));

        for (limit, last) in
            self.limits.iter().flat_map(|limit| approved.iter().map(move |last| (limit, last)))
        {
            let window =
                approved.iter().filter(|other| limit.relates(last, other) && other.at_us <= last.at_us);
            assert!(!limit.is_exceeded_by(window), "seed {}: {last:?} exceeds {limit:?}", self.seed);
        }

        for payment in &rejected {
            let is_needed = |limit: &Limit| {
                limit.is_exceeded_by(
                    approved.iter().filter(|other| limit.relates(payment, other)).chain([payment]),
                )
            };
            assert!(
                self.limits.iter().any(is_needed),
                "seed {}: {payment:?} is within {:?}",
                self.seed,
                self.limits
            );
        }
    }
}
